//! Fits a rebuild to an external etcd that runs. Its data is newer than the backup set, so the
//! version, the settings and the members come from there. Only files come from the set.

use super::configuration::RecordedCluster;
use super::set_contents::SetContents;
use kopsrun_backup::BackupSet;
use kopsrun_backup::manifest::SetManifest;
use kopsrun_cluster::{ClusterView, ReleaseVersion};
use kopsrun_facts::backup_catalog::uses_external_etcd;
use kopsrun_facts::cluster_identity::check_same_cluster;
use kopsrun_facts::encryption::{EncryptionFile, EncryptionKey, SECRETS_FOLDER, describe_key};
use kopsrun_facts::registry_prefix::RegistryPrefix;
use kopsrun_facts::settings::{items, list_extra_flags};
use kopsrun_facts::stored_control_plane::StoredControlPlane;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, StateReader};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::report::OperationStop;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use kopsrun_steps::lock_if_serving;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

const SERVERS_FLAG: &str = "etcd-servers";

/// Takes the cluster lock if the backup set `name` has an external etcd. A stacked one doesn't run
/// yet, or may still have the lock and the alarms of the snapshot.
pub(super) async fn lock_cluster(cx: &RunContext, name: &str) -> Result<(), OperationStop> {
    if cx.mode.plan_only {
        return Ok(());
    }

    let is_external = |state: &ClusterState| -> PlanResult<bool> {
        let manifest = &state.backup_set(name)?.manifest;
        let hosts = groups::control_plane_hosts(&cx.site);
        let archives = manifest.control_planes(&hosts);
        let lacks_member = archives.iter().any(|node| uses_external_etcd(node));
        Ok(lacks_member && !manifest.has_stacked_control_plane())
    };
    if !StateReader::new(cx).decide(is_external).await? {
        return Ok(());
    }
    let locked = lock_if_serving(cx).await;
    locked.map_err(|stop| stop.hint_refusal(|| Some(advise_recovery())))
}

fn advise_recovery() -> OperatorHint {
    suggest_command("bring etcd back first", "kopsrun recover")
}

/// Changes `contents` to the cluster that the running etcd describes. Refuses if the files of the set
/// can't serve that data.
pub(super) fn adopt_live_data(
    site: &ClusterSite,
    contents: &mut SetContents,
    state: &ClusterState,
) -> PlanResult<()> {
    refuse_worker_members(site)?;
    let view = require_own_etcd(&contents.set, state)?;
    let registry = RegistryPrefix::from_api_server(&contents.cluster.command);
    let keys = require_encryption_keys(&contents.set, &registry, state);
    let stored = state.stored_control_plane()?;

    let members = contents.snapshot_manifest.members.iter();
    let peer_urls: BTreeSet<_> = members.flat_map(|one| one.peer_urls.clone()).collect();
    let endpoints = choose_endpoints(&contents.cluster, &peer_urls, view);
    let notes = adopt_settings(&mut contents.cluster, stored);
    contents.notes.extend(notes);
    set_etcd_access(&mut contents.cluster, &endpoints);

    PlanChecks::default()
        .and(&keys)
        .and(&require_same_authority(contents, stored))
        .and(&require_client_files(contents, state))
        .finish()
}

/// Refuses unless etcd works, has the set's cluster, and has no Secret whose key the set lacks.
pub(crate) fn check_living_etcd(set: &BackupSet, state: &ClusterState) -> PlanResult<()> {
    require_own_etcd(set, state)?;
    require_encryption_keys(set, &RegistryPrefix::default(), state)
}

/// Returns the notes with which the plan begins.
pub(super) fn describe_sources(set: &SetManifest) -> Vec<String> {
    vec![
        "etcd is external and keeps its data: no object goes back to the backup set".to_owned(),
        format!(
            "the CAs, keys and other files of the control plane come back as they were at {}",
            super::format_time(set.taken)
        ),
        "control-plane nodes that are not in the inventory will be deleted, with their labels and unmanaged pods".to_owned(),
        "the lost machines must stay powered off: they have the same CAs and names".to_owned(),
    ]
}

/// Refuses an etcd host that is also a worker, because a rebuild can neither keep nor join it.
fn refuse_worker_members(site: &ClusterSite) -> Result<(), OperationError> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let mut workers = groups::workers(site).into_iter();
    match workers.find(|host| groups::is_member(site, host) && !control_plane_hosts.contains(host)) {
        Some(host) => Err(OperationError::new(format!(
            "{host} is an etcd host and a worker, and a rebuild can't keep such a node"
        ))
        .hint("remove it from the group 'kube_node' until the rebuild has ended. Its Node object stays")),
        None => Ok(()),
    }
}

/// Returns the members of etcd. Refuses unless it has a quorum, no alarm, and the data of the set's
/// cluster.
fn require_own_etcd<'a>(set: &BackupSet, state: &'a ClusterState) -> PlanResult<&'a ClusterView> {
    let name = &set.manifest.set;
    let refuse = |why: &str| {
        OperationError::new(format!(
            "the cluster of {name} has an external etcd, which must work before a rebuild: {why}"
        ))
        .hint(advise_recovery())
    };

    let cluster = state.expected_cluster();
    let view = state.etcd().map_refusals(|why| refuse(&why.message))?;
    if view.stale {
        return Err(refuse("it has no quorum").into());
    }
    if let Some(alarm) = view.alarms.first() {
        return Err(refuse(&format!("it has the alarm {alarm}")).into());
    }

    let comparison = match cluster? {
        Some(live) if live.fingerprint.kube_system_uid.is_some() => check_same_cluster(set, live),
        _ => Err("it has no Kubernetes objects".to_owned()),
    };
    comparison.map_err(|why| {
        OperationError::new(format!("etcd doesn't have the cluster of {name}: {why}"))
            .hint("check the group 'etcd' in the inventory")
            .hint(suggest_command(
                "or choose another set",
                "kopsrun backup list",
            ))
    })?;
    Ok(view)
}

fn refuse_outdated_set(message: String) -> OperationError {
    OperationError::new(message).hint(suggest_command("find a newer set", "kopsrun backup list"))
}

/// Refuses if a Secret in etcd is encrypted with a key that the set lacks.
fn require_encryption_keys(
    set: &BackupSet,
    registry: &RegistryPrefix,
    state: &ClusterState,
) -> PlanResult<()> {
    let secrets = state.stored_values(registry, SECRETS_FOLDER);
    let file = state.archived_encryption(set)?;
    // A KMS keeps its keys itself.
    if file.is_some_and(EncryptionFile::has_kms) {
        return Ok(());
    }

    let known = file.into_iter().flat_map(EncryptionFile::keys);
    let known: Vec<_> = known.map(EncryptionKey::id).collect();
    let mut used = secrets?.iter().filter_map(|count| count.key.as_ref());
    let Some(key) = used.find(|key| !known.contains(*key)) else {
        return Ok(());
    };

    let name = &set.manifest.set;
    let message = format!(
        "etcd has Secrets that are encrypted with the key {}, which {name} lacks",
        describe_key(Some(key)).escape_debug()
    );
    let rollback = suggest_command("or lose all writes since this set", "kopsrun restore etcd");
    Err(refuse_outdated_set(message)
        .hint(rollback.value(name).words("--rollback"))
        .into())
}

/// Refuses if the pods no longer trust the CA of the set.
fn require_same_authority(
    contents: &SetContents,
    stored: &StoredControlPlane,
) -> Result<(), OperationError> {
    let mut keys = contents.list_authorities().into_iter();
    if stored.authorities.is_empty() || keys.any(|key| stored.authorities.contains(&key)) {
        return Ok(());
    }
    Err(refuse_outdated_set(format!(
        "{} would bring back a CA that the ConfigMap kube-root-ca.crt no longer has",
        contents.set.manifest.set
    )))
}

/// Refuses if the set has no valid files with which an API server can connect to etcd.
fn require_client_files(
    contents: &SetContents,
    state: &ClusterState,
) -> Result<(), OperationError> {
    let manifest = &contents.set.manifest;
    let archive = manifest.node(&contents.source_node);
    for path in contents.cluster.list_etcd_files() {
        let entry = archive.and_then(|archive| archive.file(path));
        let certificate = entry.and_then(|entry| entry.certificate.as_ref());
        let fault = if !contents.unpacked.files.contains_key(path) {
            "is missing"
        } else if certificate.is_some_and(|one| one.not_after < state.now()) {
            "has expired"
        } else {
            continue;
        };
        return Err(refuse_outdated_set(format!(
            "the API server needs {path} for etcd, but that file {fault} in {}",
            manifest.set
        )));
    }
    Ok(())
}

/// Returns the URLs at which the API servers reach etcd. The old ones stay if the members are the
/// same as at the set's `peer_urls`. kubeadm refuses a URL that doesn't answer.
fn choose_endpoints(
    old: &RecordedCluster,
    peer_urls: &BTreeSet<String>,
    view: &ClusterView,
) -> Vec<String> {
    let healthy = view.members.iter().filter(|seen| seen.healthy());
    let voters: Vec<_> = healthy.filter(|seen| !seen.member.learner).collect();
    let now = voters.iter().flat_map(|seen| seen.member.peer_urls.clone());
    let is_unchanged = now.collect::<BTreeSet<_>>() == *peer_urls;

    match old.command.flag(SERVERS_FLAG) {
        Some(list) if is_unchanged => list.split(',').map(str::to_owned).collect(),
        _ => voters
            .iter()
            .flat_map(|seen| seen.member.client_urls.clone())
            .collect(),
    }
}

/// Writes the `endpoints`, and the files that the API server has really used, into the configuration.
fn set_etcd_access(cluster: &mut RecordedCluster, endpoints: &[String]) {
    let find_file = |flag: &str| cluster.command.flag(flag).unwrap_or_default();
    let external = json!({
        "endpoints": endpoints,
        "caFile": find_file("etcd-cafile"),
        "certFile": find_file("etcd-certfile"),
        "keyFile": find_file("etcd-keyfile"),
    });
    cluster.configuration["etcd"] = json!({ "external": external });

    for (name, value) in &mut cluster.command.flags {
        if name.as_str() == SERVERS_FLAG {
            *value = endpoints.join(",");
        }
    }
}

/// Takes the version, the settings and the addresses from etcd. kubeadm writes its ConfigMaps again,
/// so those of the set would replace newer ones. Returns notes for the plan.
fn adopt_settings(cluster: &mut RecordedCluster, stored: &StoredControlPlane) -> Vec<String> {
    cluster.addresses.clone_from(&stored.addresses);
    let own_address = cluster.command.flag("advertise-address").map(str::to_owned);
    cluster.addresses.extend(own_address);
    if stored.kubelet.is_some() {
        cluster.kubelet.clone_from(&stored.kubelet);
    }

    let Some(live) = &stored.configuration else {
        return vec![
            "UNKNOWN: changes of the version and the settings since the backup. The ConfigMap kubeadm-config in etcd can't be read, and is replaced".to_owned(),
        ];
    };
    adopt_flags(cluster, &live["apiServer"]);
    adopt_mounts(cluster, &live["apiServer"]);
    cluster.configuration = live.clone();

    let version = live["kubernetesVersion"].as_str();
    match version.and_then(ReleaseVersion::parse) {
        Some(version) if version > cluster.version => {
            let before = std::mem::replace(&mut cluster.version, version);
            vec![format!(
                "the control plane gets v{version}, as the data in etcd has it, and not the backup set's v{before}"
            )]
        }
        _ => Vec::new(),
    }
}

/// Repeats on the old API server's flags each change that kubeadm's configuration has had since the
/// set. `live` is its section `apiServer`. Flags that were only in the manifest stay.
fn adopt_flags(cluster: &mut RecordedCluster, live: &Json) {
    let before = list_extra_flags(&cluster.configuration["apiServer"]);
    let now = list_extra_flags(live);
    let mut added = now.clone();
    added.retain(|flag| !before.contains(flag));

    let flags = &mut cluster.command.flags;
    flags.retain(|flag| {
        let is_replaced = added.iter().any(|other| other.0 == flag.0);
        now.contains(flag) || !before.contains(flag) && !is_replaced
    });
    added.retain(|flag| !flags.contains(flag));
    flags.extend(added);
}

/// Gives the old API server the mounts that it has got since the set.
fn adopt_mounts(cluster: &mut RecordedCluster, live: &Json) {
    let before = cluster.api_server.mounts();
    let pod = &mut cluster.api_server.0;
    for mount in items(&live["extraVolumes"]) {
        let name = &mount["name"];
        if before.iter().any(|old| old["name"] == *name) {
            continue;
        }

        if let Some(Json::Array(volumes)) = pod.pointer_mut("/spec/volumes") {
            let source = json!({ "path": mount["hostPath"], "type": mount["pathType"] });
            volumes.push(json!({ "name": name, "hostPath": source }));
        }
        if let Some(Json::Array(mounts)) = pod.pointer_mut("/spec/containers/0/volumeMounts") {
            mounts.push(mount.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::configuration::tests::recorded_cluster;
    use super::*;
    use kopsrun_step_engine::test_cluster::view_of;

    #[test]
    fn the_version_and_the_settings_in_etcd_win_over_the_set() {
        let mut cluster = recorded_cluster();
        cluster.configuration["apiServer"]["extraArgs"] =
            json!([{ "name": "audit-log-path", "value": "/enc/audit.log" }]);
        let mut live = cluster.configuration.clone();
        live["kubernetesVersion"] = json!("v1.36.1");
        live["apiServer"] = json!({
            "extraArgs": [{ "name": "authorization-mode", "value": "Node,RBAC,Webhook" }],
            "extraVolumes": [{ "name": "hook", "hostPath": "/srv/hook", "mountPath": "/hook" }],
        });
        let stored = StoredControlPlane {
            configuration: Some(live),
            addresses: ["10.0.0.2".to_owned()].into(),
            ..StoredControlPlane::default()
        };

        let notes = adopt_settings(&mut cluster, &stored);

        assert!(notes[0].contains("gets v1.36.1"), "{notes:?}");
        assert_eq!(json!(cluster.addresses), json!(["10.0.0.1", "10.0.0.2"]));
        let flag = |name: &str| cluster.command.flag(name);
        assert_eq!(flag("audit-log-path"), None);
        assert_eq!(flag("authorization-mode"), Some("Node,RBAC,Webhook"));
        assert_eq!(flag("encryption-provider-config"), Some("/enc/keys.yaml"));
        assert_eq!(cluster.api_server.mounts()[2]["hostPath"], "/srv/hook");
    }

    #[test]
    fn the_old_endpoints_stay_only_while_all_old_members_answer() {
        let mut cluster = recorded_cluster();
        let balancer = "https://etcd.example.org:2379";
        let flag = (SERVERS_FLAG.to_owned(), balancer.to_owned());
        cluster.command.flags.push(flag);
        let mut view = view_of("++");
        for (index, seen) in view.members.iter_mut().enumerate() {
            seen.member.peer_urls = vec![format!("peer{index}")];
            seen.member.client_urls = vec![format!("client{index}")];
        }

        let mut then: BTreeSet<_> = ["peer0", "peer1"].map(str::to_owned).into();
        assert_eq!(choose_endpoints(&cluster, &then, &view), [balancer]);
        then.insert("peer2".to_owned());
        let endpoints = choose_endpoints(&cluster, &then, &view);
        assert_eq!(endpoints, ["client0", "client1"]);
    }
}
