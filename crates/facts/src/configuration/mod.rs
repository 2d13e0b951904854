//! The settings of a running cluster in their three states: the inventory, kubeadm's ConfigMaps, and the files on each node.
//!
//! `kubeadm upgrade` writes the files again from the ConfigMaps, so a setting lasts only if both have it:
//! <https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/kubeadm-reconfigure/>.

pub mod changes;
pub mod declared;
pub mod documents;
pub mod installed;
pub mod kubeadm;
pub mod pod;
pub mod preview;
pub mod rules;
pub mod running_kubelet;
pub mod update;

use crate::settings;
use crate::spec::ClusterSpec;
use changes::SettingChange;
use documents::DocumentKind;
use indexmap::IndexMap;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::layout::KUBESPRAY_PKI;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;
use serde_json::Value as Json;

/// The name that is shown in place of a host if a difference concerns the whole cluster.
pub const CLUSTER: &str = "cluster";
/// An annotation of kube-proxy's ConfigMap that holds the previous configuration. It stays until
/// all pods run with the new one.
pub const PREVIOUS_PROXY_CONFIGURATION: &str = "kopsrun.io/previous-configuration";

/// Returns one line `hosts: text` for each distinct text, with all hosts that have it.
pub fn group_by_text<'a>(all: impl IntoIterator<Item = (&'a str, String)>) -> Vec<String> {
    let mut hosts = IndexMap::<String, Vec<&str>>::new();
    for (host, text) in all {
        hosts.entry(text).or_default().push(host);
    }
    let line = |(text, hosts): (String, Vec<&str>)| format!("{}: {text}", hosts.join(", "));
    hosts.into_iter().map(line).collect()
}

/// Returns hints with the inventory lines that would keep the manual edits of these hosts.
pub fn advise_keeping<'a>(
    all: impl Iterator<Item = (&'a str, &'a [SettingChange])>,
) -> Vec<String> {
    let lines = all.flat_map(|(host, edits)| {
        let lines = changes::list_inventory_lines(edits.iter()).into_iter();
        lines.map(move |line| (host, line))
    });
    let lines = group_by_text(lines).into_iter();
    lines
        .map(|line| format!("to keep the edits, add to the inventory for {line}"))
        .collect()
}

/// Returns why kopsrun must not write the cluster's settings, or `None` if it may.
pub fn find_foreign_owner(
    site: &ClusterSite,
    spec: &ClusterSpec,
    cluster: &Json,
) -> Result<Option<&'static str>, OperationError> {
    let provisioner = site.variable(&spec.control_plane_hosts[0], variables::PROVISIONER)?;
    if provisioner.as_deref() == Some("kubespray") || cluster["certificatesDir"] == KUBESPRAY_PKI {
        return Ok(Some(
            "kubespray writes this cluster's settings, and its next run would undo a change: change them in its inventory",
        ));
    }
    Ok(cluster.is_null().then_some(
        "kubeadm has not made this cluster, so apply writes no settings: change them on the nodes",
    ))
}

/// Returns the document in [`PREVIOUS_PROXY_CONFIGURATION`], or `None` if there is none.
pub async fn read_previous_proxy(kube: &KubeClient) -> Result<Option<Json>, OperationError> {
    let map = kube
        .config_map("kube-system", DocumentKind::Proxy.config_map().0)
        .await?;
    let text = map.and_then(|map| {
        map.metadata
            .annotations?
            .remove(PREVIOUS_PROXY_CONFIGURATION)
    });
    Ok(text.and_then(|text| settings::parse_document(text.as_bytes())))
}

/// Returns the first line that etcd prints for `flags` and `--version`. It parses its flags before
/// it prints its version.
pub async fn try_etcd_flags(
    remote: &RemoteHost,
    program: &str,
    flags: &[String],
) -> Result<String, OperationError> {
    let mut words = vec![quote(program)];
    words.extend(flags.iter().map(|flag| quote(flag)));
    let script = format!("{} --version 2>&1 | head -n 1", words.join(" "));
    Ok(remote.script(&script).await?)
}
