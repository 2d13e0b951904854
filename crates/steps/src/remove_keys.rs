//! The step that deletes the cluster's keys from a machine that has left the cluster for good.
//!
//! It is the last step on that machine, because earlier steps may need the keys to sign
//! certificates or to reach etcd.

use super::leave::STEP_FILE;
use futures::future::join_all;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::{KUBE_DIR, KUBESPRAY_ETCD_DIR};
use kopsrun_facts::certs::host_credentials::{
    CredentialFiles, HostCredentials, read_credential_files,
};
use kopsrun_facts::certs::leftover_keys::{ClusterKeys, KeyFate, LAST_COPIES, has_keys};
use kopsrun_facts::certs::{kubelet_files, rotation};
use kopsrun_facts::host::list_on_network;
use kopsrun_facts::node;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, RunContext, SharedStep, StepCheck, groups};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(crate) const TAG: &str = "remove-keys";
const CONNECT_LIMIT: Duration = Duration::from_secs(10);

struct KeyRemoval {
    cx: RunContext,
    host: String,
    /// True after the first attempt. The node is gone and its machine may be hostile, so keys that
    /// are still there cause a warning, not a failure.
    has_tried: AtomicBool,
    /// True once the warnings were shown. The step is checked several times, but warns only once.
    has_warned: AtomicBool,
}

/// The keys that are still on the machine.
#[derive(Default)]
struct LeftoverKeys {
    /// The paths to pass to `rm -rf`.
    to_delete: Vec<String>,
    /// The reasons why other keys stay, one sentence each.
    staying: Vec<String>,
}

impl LeftoverKeys {
    fn keep_all(why: &str) -> Self {
        Self {
            to_delete: Vec::new(),
            staying: vec![format!("its keys stay: {why}")],
        }
    }
}

pub fn step(cx: &RunContext, host: &str) -> SharedStep {
    let removal = KeyRemoval {
        cx: cx.clone(),
        host: host.to_owned(),
        has_tried: AtomicBool::new(false),
        has_warned: AtomicBool::new(false),
    };
    StepDefinition::new(TAG, check, run)
        .title(format!("Delete the cluster's keys on {host}"))
        .sentence(format!("on {host}: delete the private keys of the cluster, but never the last copy of a CA's key"))
        .bind_context(&Arc::new(removal))
}

async fn check(removal: &KeyRemoval) -> Result<StepCheck, OperationError> {
    let found = find_keys(&removal.cx.site, &removal.host).await;
    let mut found = found.unwrap_or_else(|why| {
        LeftoverKeys::keep_all(&format!(
            "{why}; to try again: kopsrun remove-node {}",
            removal.host
        ))
    });

    if !found.to_delete.is_empty() {
        if !removal.has_tried.load(Ordering::Relaxed) {
            return Ok(StepCheck::Needed);
        }
        found.staying.push(format!(
            "these keys could not be deleted: {}",
            list_some(&found.to_delete)
        ));
    }
    if found.staying.is_empty() {
        return Ok(StepCheck::Done(
            "none is left in the usual places".to_owned(),
        ));
    }

    if !removal.has_warned.swap(true, Ordering::Relaxed) {
        for sentence in found.staying {
            removal.cx.warn(Some(&removal.host), sentence);
        }
    }
    Ok(StepCheck::Done("some stay: see the warning".to_owned()))
}

async fn run(removal: &KeyRemoval) -> Result<(), OperationError> {
    let KeyRemoval { cx, host, .. } = removal;
    let delete = async {
        let variables = vars([(
            "node_keys",
            json!(find_keys(&cx.site, host).await?.to_delete),
        )]);
        cx.step_file(STEP_FILE).run(host, TAG, variables).await
    };
    if let Err(why) = delete.await {
        cx.warn(Some(host), why.message);
    }
    removal.has_tried.store(true, Ordering::Relaxed);
    Ok(())
}

/// Lists this host's files with a key that the cluster needs and that no other host has.
///
/// # Errors
/// The host can't be read.
pub(crate) async fn list_last_copies(
    site: &ClusterSite,
    host: &str,
) -> Result<Vec<String>, OperationError> {
    let credentials = HostCredentials::read(site, host).await?;
    let files = read_files(site, &credentials).await?;
    let mut cluster = read_staying_hosts(site, &credentials)
        .await
        .unwrap_or_default();

    // The reachable hosts may not know all CAs. For example, an etcd host doesn't.
    cluster.add_signers(&files);
    let mut fates = cluster.judge_files(&files);
    fates.retain(|path, fate| *fate == KeyFate::KeepLastCopy && !path.starts_with(LAST_COPIES));
    Ok(fates.into_keys().collect())
}

/// Decides which of the host's keys can be deleted, and why the others must stay.
async fn find_keys(site: &ClusterSite, host: &str) -> Result<LeftoverKeys, OperationError> {
    let credentials = HostCredentials::read(site, host).await?;
    let remote = site.host(host).await?;
    let is_node = node::has_kubeconfig(&remote, &credentials.machine).await?;
    let mut components = credentials
        .machine
        .components
        .iter()
        .filter(|component| is_node || component.kind != ComponentKind::Kubelet);
    let running = components
        .find(|component| component.is_in_use())
        .map(|component| component.kind.program());

    let files = read_files(site, &credentials).await?;
    if !has_keys(&files) {
        return Ok(LeftoverKeys::default());
    }
    if let Some(program) = running {
        return Ok(LeftoverKeys::keep_all(&format!(
            "{program} is still in use there"
        )));
    }

    let Some(cluster) = read_staying_hosts(site, &credentials).await else {
        return Ok(LeftoverKeys::keep_all(
            "no other control-plane or etcd host can be read",
        ));
    };

    let mut fates = cluster.judge_files(&files);
    // The copy that another host shows of a file on a network file system is the same file.
    let paths: Vec<_> = fates.keys().map(String::as_str).collect();
    let shared = list_on_network(&remote, &paths).await?;
    for path in shared {
        fates
            .entry(path)
            .and_modify(|fate| *fate = KeyFate::KeepShared.max(*fate));
    }
    Ok(sort_fates(&fates))
}

/// Reads the host's credential files, including those that no component uses: the files of an
/// unfinished rotation, the kubelet's earlier keys, and hidden copies left by editors.
async fn read_files(
    site: &ClusterSite,
    credentials: &HostCredentials,
) -> Result<CredentialFiles, OperationError> {
    let remote = site.host(&credentials.name).await?;
    let find = [
        "find",
        KUBE_DIR,
        KUBESPRAY_ETCD_DIR,
        "-name",
        ".*",
        "-type",
        "f",
        "-size",
        "-1024k",
    ];
    let hidden = remote.query(&find).await?.output;
    let mut paths = vec![rotation::DIRECTORY, kubelet_files::DIRECTORY, LAST_COPIES];
    paths.extend(hidden.lines());
    let unused = read_credential_files(&remote, &paths).await?;

    let mut files = credentials.files.clone();
    files.extend(credentials.foreign.clone());
    files.extend(unused);
    Ok(files)
}

/// Reads the keys of the other control-plane and etcd hosts. A host that can't be read counts as
/// having no keys, so that fewer keys are deleted. Returns `None` if no host can be read.
async fn read_staying_hosts(site: &ClusterSite, leaving: &HostCredentials) -> Option<ClusterKeys> {
    let mut servers = groups::servers(site);
    servers.retain(|host| *host != leaving.name);
    let boot_id = &leaving.machine.kernel().boot_id;
    let reads = servers.iter().map(async |host| {
        site.host_within(host, CONNECT_LIMIT).await?.ok()?;
        let other = HostCredentials::read(site, host).await.ok()?;
        // An inventory may list one machine twice.
        if !boot_id.is_empty() && other.machine.kernel().boot_id == *boot_id {
            return None;
        }
        read_files(site, &other).await.ok()
    });

    let mut cluster = None;
    for files in join_all(reads).await.into_iter().flatten() {
        cluster
            .get_or_insert_with(ClusterKeys::default)
            .add_host(&files);
    }
    cluster
}

/// Splits the files into paths to delete and warnings about those that stay.
fn sort_fates(fates: &BTreeMap<String, KeyFate>) -> LeftoverKeys {
    let select = |wanted| -> Vec<String> {
        fates
            .iter()
            .filter(|(_, fate)| **fate == wanted)
            .map(|(path, _)| path.clone())
            .collect()
    };
    let mut found = LeftoverKeys {
        to_delete: select(KeyFate::Delete),
        staying: Vec::new(),
    };

    let last_copies = select(KeyFate::KeepLastCopy);
    let is_of_rotation = |path: &String| Path::new(path).starts_with(rotation::DIRECTORY);
    if found.to_delete.iter().any(is_of_rotation) && !last_copies.iter().any(is_of_rotation) {
        found.to_delete.push(rotation::DIRECTORY.to_owned());
    }

    if !last_copies.is_empty() {
        found.staying.push(format!(
            "no other host that answers has the keys in {}, so they stay: copy them before you wipe the disk",
            list_some(&last_copies)
        ));
    }

    let shared = select(KeyFate::KeepShared);
    if !shared.is_empty() {
        found.staying.push(format!(
            "keys or tokens stay in {} that others may need: {}",
            count_of(shared.len(), "file"),
            list_some(&shared)
        ));
    }
    found
}
