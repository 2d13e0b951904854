//! A machine that has left the cluster for good loses the cluster's keys.
//!
//! This is the last step on that machine: until then the operation may need its keys, to sign or to reach etcd.

use super::leave::STEP_FILE;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::vars;
use crate::engine::{RunContext, SharedStep, StepCheck, StepFailure, groups, host_files};
use crate::facts::certs::host_credentials::{CredentialFile, CredentialFiles, HostCredentials};
use crate::facts::certs::leftover_keys::{ClusterKeys, KeyFate, has_keys};
use crate::facts::certs::rotation;
use crate::facts::node;
use crate::wording::{count_of, list_some};
use futures::future::join_all;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_journal::EventSink;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(crate) const TAG: &str = "remove-keys";
const CONNECT: Duration = Duration::from_secs(10);

struct KeyRemoval {
    cx: RunContext,
    host: String,
    /// A step is checked several times, and the operator is told once what stays.
    has_warned: AtomicBool,
}

/// The keys on the machine, now.
#[derive(Default)]
struct LeftoverKeys {
    /// For `rm -rf`.
    to_delete: Vec<String>,
    /// A sentence for each reason.
    staying: Vec<String>,
}

pub(crate) fn step(cx: &RunContext, host: &str) -> SharedStep {
    let removal = KeyRemoval {
        cx: cx.clone(),
        host: host.to_owned(),
        has_warned: AtomicBool::new(false),
    };
    StepDefinition::new(TAG, check, run)
        .title(format!("Delete the cluster's keys on {host}"))
        .sentence(format!("on {host}: delete the private keys of the cluster, but never the last copy of a CA's key"))
        .bind_context(&Arc::new(removal))
}

async fn check(removal: &KeyRemoval) -> Result<StepCheck, StepFailure> {
    let found = find_keys(&removal.cx.site, &removal.host).await?;
    if !found.to_delete.is_empty() {
        return Ok(StepCheck::Needed);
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

async fn run(removal: &KeyRemoval) -> Result<(), StepFailure> {
    let found = find_keys(&removal.cx.site, &removal.host).await?;
    let variables = vars([("node_keys", json!(found.to_delete))]);
    removal
        .cx
        .step_file(STEP_FILE)
        .run(&removal.host, TAG, variables)
        .await
}

async fn find_keys(site: &ClusterSite, host: &str) -> Result<LeftoverKeys, StepFailure> {
    let credentials = HostCredentials::read(site, host).await?;
    let is_node = node::is_node(&credentials.remote).await?;
    let mut components = credentials
        .machine
        .components
        .iter()
        .filter(|one| is_node || one.kind != ComponentKind::Kubelet);
    let running = components
        .find(|one| one.is_in_use())
        .map(|one| one.kind.program());
    let files = read_files(credentials).await?;
    if !has_keys(&files) {
        return Ok(LeftoverKeys::default());
    }
    let keep_all = |why: String| LeftoverKeys {
        to_delete: Vec::new(),
        staying: vec![format!("its keys stay, because {why}")],
    };
    if let Some(program) = running {
        return Ok(keep_all(format!("{program} still runs there")));
    }
    let Some(cluster) = read_staying_hosts(site, host).await else {
        return Ok(keep_all(
            "no other control-plane or etcd host can be read".to_owned(),
        ));
    };
    Ok(sort_fates(&cluster.judge_files(&files), &files))
}

/// Also those of a rotation that is under way.
async fn read_files(credentials: HostCredentials) -> Result<CredentialFiles, StepFailure> {
    let of_rotation = host_files::files(&credentials.remote, &[rotation::DIRECTORY]).await?;
    let mut files = credentials.files;
    files.extend(credentials.foreign);
    files.extend(
        of_rotation
            .into_iter()
            .map(|(path, file)| (path, CredentialFile::parse(file))),
    );
    Ok(files)
}

/// A host that can't be read counts as one without keys, so more stays. None: none can be read.
async fn read_staying_hosts(site: &ClusterSite, leaving: &str) -> Option<ClusterKeys> {
    let mut servers = groups::servers(site);
    servers.retain(|host| host != leaving);
    let each = servers.iter().map(async |host| {
        site.host_within(host, CONNECT).await?.ok()?;
        read_files(HostCredentials::read(site, host).await.ok()?)
            .await
            .ok()
    });

    let mut cluster = None;
    for files in join_all(each).await.into_iter().flatten() {
        cluster
            .get_or_insert_with(ClusterKeys::default)
            .add_host(&files);
    }
    cluster
}

fn sort_fates(fates: &BTreeMap<String, KeyFate>, files: &CredentialFiles) -> LeftoverKeys {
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
    if files.keys().any(is_of_rotation) && !last_copies.iter().any(is_of_rotation) {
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
            "keys of the cluster stay in {} that others may need: {}",
            count_of(shared.len(), "file"),
            list_some(&shared)
        ));
    }
    found
}
