//! Settings that the inventory declares and the cluster doesn't have. `apply` sets them only when it creates a cluster, so it reports them.

use super::compare::{DifferenceKind, HostDifference};
use super::facts::{DeclaredHost, MachineFinding};
use crate::cluster::settings::{self, COMPONENTS, KUBELET_FILE, SettingDifference, find_missing};
use crate::cluster::spec::ClusterSpec;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use futures::future::try_join_all;
use kopsrun_cluster::kube::KubeClient;
use serde_json::{Value as Json, json};

/// Stands for a host where a difference is the whole cluster's.
const CLUSTER: &str = "cluster";

/// In kubeadm's ConfigMaps, and in the files of the nodes, which a changed ConfigMap doesn't reach.
pub(super) async fn find_differences(
    site: &ClusterSite,
    kube: &KubeClient,
    spec: &ClusterSpec,
    hosts: &[DeclaredHost],
) -> Result<Vec<HostDifference>, StepFailure> {
    let mut texts = Vec::new();
    let cluster = settings::read_config_map(kube, settings::CLUSTER_CONFIGURATION).await?;
    if let Some(live) = &cluster {
        texts.extend(compare_variables(site, spec, live));
    }
    for (variable, declared, place) in [
        (
            "kubeadm_cluster_configuration",
            &spec.cluster_overrides,
            settings::CLUSTER_CONFIGURATION,
        ),
        (
            "kubelet_configuration",
            &spec.kubelet_overrides,
            settings::KUBELET_CONFIGURATION,
        ),
        (
            "kube_proxy_configuration",
            &spec.proxy_overrides,
            settings::PROXY_CONFIGURATION,
        ),
    ] {
        if declared.as_object().is_none_or(serde_json::Map::is_empty) {
            continue;
        }
        let name = place.0;
        match settings::read_config_map(kube, place).await? {
            Some(live) => {
                let found = find_missing(declared, &live);
                texts.extend(
                    found
                        .iter()
                        .map(|found| describe(variable, found, &format!("the ConfigMap {name}"))),
                );
            }
            None => texts.push(format!(
                "{variable} can't be compared: there is no ConfigMap {name}"
            )),
        }
    }
    let difference = |host: &str, text| HostDifference {
        host: host.to_owned(),
        kind: DifferenceKind::Configure,
        text,
    };
    let mut found = Vec::from_iter(texts.into_iter().map(|text| difference(CLUSTER, text)));
    // While the ConfigMaps differ, every node would only say the same again.
    if found.is_empty() {
        let nodes = hosts
            .iter()
            .filter(|host| host.machine == MachineFinding::Reachable && host.node.is_some());
        let reads = nodes.map(|host| async move {
            let texts = compare_files(site, spec, host).await?.into_iter();
            Ok::<_, StepFailure>(Vec::from_iter(
                texts.map(|text| difference(&host.name, text)),
            ))
        });
        let reads = Vec::from_iter(reads);
        found.extend(try_join_all(reads).await?.into_iter().flatten());
    }
    Ok(found)
}

fn describe(variable: &str, found: &SettingDifference, place: &str) -> String {
    let SettingDifference { path, own, other } = found;
    match other {
        Json::Null | Json::Array(_) => format!("{variable}.{path} has {own}, but {place} doesn't"),
        other => format!("{variable}.{path} is {own}, but {other} in {place}"),
    }
}

/// Those with a variable of their own. Their defaults say nothing about a cluster that another tool made.
fn compare_variables(site: &ClusterSite, spec: &ClusterSpec, live: &Json) -> Vec<String> {
    let is_declared =
        |name| (spec.planes.first()).is_some_and(|host| (site.variable)(host, name).is_some());
    let mut texts = Vec::new();
    for (variable, declared, place) in [
        ("cluster_name", &spec.name, "/clusterName"),
        ("dns_domain", &spec.dns_domain, "/networking/dnsDomain"),
        (
            "kube_pods_subnet",
            &spec.pod_subnet,
            "/networking/podSubnet",
        ),
        (
            "kube_service_addresses",
            &spec.service_subnet,
            "/networking/serviceSubnet",
        ),
        (
            "kube_image_repo",
            &spec.image_repository,
            "/imageRepository",
        ),
    ] {
        let own = live
            .pointer(place)
            .and_then(Json::as_str)
            .unwrap_or_default();
        // A dual-stack cluster has two ranges, for which kubespray has two variables.
        let is_there = own == declared || own.split(',').any(|range| range == declared);
        if is_declared(variable) && !is_there && spec.cluster_overrides.pointer(place).is_none() {
            texts.push(format!(
                "{variable} is '{declared}', but the cluster has '{own}'"
            ));
        }
    }
    for found in find_missing(&json!(spec.extra_names), &live["apiServer"]["certSANs"]) {
        texts.push(format!(
            "the API server's certificate is not configured for {}",
            found.own
        ));
    }
    texts
}

async fn compare_files(
    site: &ClusterSite,
    spec: &ClusterSpec,
    host: &DeclaredHost,
) -> Result<Vec<String>, StepFailure> {
    let mut texts = Vec::new();
    if spec
        .kubelet_overrides
        .as_object()
        .is_some_and(|declared| !declared.is_empty())
    {
        let live = settings::read_file(&site.host(&host.name).await?, KUBELET_FILE).await?;
        let found = find_missing(&spec.kubelet_overrides, &live.unwrap_or_default());
        texts.extend(
            found
                .iter()
                .map(|found| describe("kubelet_configuration", found, KUBELET_FILE)),
        );
    }
    for (name, section) in COMPONENTS.into_iter().filter(|_| host.wants_plane) {
        let declared = settings::list_extra_flags(&spec.cluster_overrides[section]);
        if declared.is_empty() {
            continue;
        }
        let live = settings::read_file(
            &site.host(&host.name).await?,
            &settings::manifest_path(name),
        )
        .await?;
        let live = live.unwrap_or_default();
        let flags = settings::list_flags(&live);
        let missing = declared
            .iter()
            .filter(|flag| !flags.contains(&flag.as_str()));
        texts.extend(missing.map(|flag| format!("{name} runs without {flag}")));
    }
    Ok(texts)
}
