//! Reads the keys and the progress of their rotation. Changes nothing.

use super::context::{RotateContext, RotationState};
use super::key_store::KeyStore;
use super::new_keys::{SuppliedAuthority, extend_authority};
use super::{RotateCertsOptions, RotationGoal, find_keys};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::fan_out::{join_hosts, try_join_hosts};
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{RunContext, StepFailure, groups};
use crate::facts::addresses;
use crate::facts::certs::host_credentials::HostCredentials;
use crate::facts::certs::rotation::{
    FINISH_HINT, KeyPurpose, RotatedKey, RotationRecord, UNDER_WAY,
};
use crate::facts::etcd::status;
use crate::facts::node;
use crate::steps::reconfigure::replace_files::read_due_restarts;
use crate::wording::list_some;
use jiff::Timestamp;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::machine::ComponentKind;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// The time limit for the only API server or etcd member to come back from a restart that an
/// interrupted run began.
const RESTART_LIMIT: Duration = Duration::from_secs(120);

/// Connects to all hosts, and returns those with an unfinished restart. Fails if any can't be read.
async fn connect_hosts(cx: &RunContext, hosts: &[String]) -> Result<Vec<String>, StepFailure> {
    let reads = hosts
        .iter()
        .map(async |host| read_due_restarts(&cx.site.host(host).await?).await);
    let mut begun = Vec::new();
    let mut unread = Vec::new();
    for (host, result) in hosts.iter().cloned().zip(join_hosts(reads.collect()).await) {
        match result {
            Ok(due) if due.is_empty() => {}
            Ok(_) => begun.push(host),
            Err(why) => unread.push((host, why)),
        }
    }
    if unread.is_empty() {
        return Ok(begun);
    }

    let names = list_some(unread.iter().map(|(host, _)| host));
    Err(StepFailure::new(format!(
        "{names} can't be read, and would be locked out of the cluster"
    ))
    .with_causes(&unread)
    .hint("repair those hosts, or remove them from the cluster and the inventory"))
}

/// Returns the state of the rotation that is under way, or of a new one for the selected keys.
/// Stops the operation if the options don't fit that state.
async fn choose_keys(
    options: &RotateCertsOptions,
    cx: &RunContext,
    servers: &[HostCredentials],
) -> Result<RotationState, OperationStop> {
    let store = KeyStore::read(servers).await?;
    let is_renewal = options.goal == RotationGoal::Extend;
    let is_wanted = |purpose| {
        (options.only.is_empty() || options.only.contains(&purpose))
            && !(is_renewal && purpose == KeyPurpose::ServiceAccount)
    };
    let find_missing = |record: &RotationRecord| {
        options
            .only
            .iter()
            .find(|purpose| record.find_key(**purpose).is_none())
    };

    match (store.parse_record()?, options.goal) {
        (Some(_), RotationGoal::Extend) => {
            return Err(StepFailure::new(UNDER_WAY).hint(FINISH_HINT).into());
        }
        (Some(record), _)
            if find_missing(&record).is_some()
                || record
                    .keys
                    .iter()
                    .any(|key| !key.purposes.iter().copied().any(is_wanted)) =>
        {
            let keys: Vec<_> = record.keys.iter().map(RotatedKey::describe).collect();
            let keys = keys.join(", ");
            return Err(
                StepFailure::new(format!("a rotation of other keys is under way: {keys}"))
                    .hint(FINISH_HINT)
                    .into(),
            );
        }
        (Some(record), _) => return Ok(RotationState { record, store }),
        (None, RotationGoal::Back) => {
            return Err(StepFailure::new(
                "no rotation is under way, and one that was committed can't be undone",
            )
            .into());
        }
        (None, RotationGoal::Commit) => {
            return Err(
                OperationReport::done("no rotation is under way; nothing was changed").into(),
            );
        }
        (None, _) => {}
    }

    let mut record = RotationRecord {
        began: Timestamp::now(),
        keys: find_keys::find_keys(servers, cx.site.roles(), is_wanted)?,
    };
    let missing = if is_renewal {
        None
    } else {
        find_missing(&record).map(|purpose| purpose.describe())
    };
    if let Some(key) = missing.or(record.keys.is_empty().then_some("a CA")) {
        return Err(StepFailure::new(format!(
            "no API server or etcd member of the inventory has TLS settings with {key}"
        ))
        .into());
    }

    if !is_renewal {
        return Ok(RotationState { record, store });
    }
    for key in &mut record.keys {
        extend_authority(key, servers, options.days).await?;
    }
    Ok(RotationState {
        record,
        store: KeyStore::from_live_files(servers),
    })
}

fn list_api_names(servers: &[HostCredentials]) -> Vec<String> {
    let files = servers
        .iter()
        .filter_map(|host| host.find_by_flag(ComponentKind::ApiServer, "tls-cert-file"));
    files
        .filter_map(|(_, file)| CertificateInfo::read(file.found.bytes.expose()))
        .flat_map(|info| info.sans)
        .collect()
}

/// Returns a map from each name and address of a node, in lower case, to its host. `nodes` maps
/// hosts to the names of their nodes.
fn map_hosts_by_name(
    site: &ClusterSite,
    nodes: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut hosts = BTreeMap::new();
    for (host, node) in nodes {
        for name in [node.clone()].into_iter().chain(node::address(site, host)) {
            hosts.insert(name.to_lowercase(), host.clone());
        }
    }
    hosts
}

/// Returns true if any copy of a CA that these hosts use has expired.
fn has_expired_copy(state: &RotationState, servers: &[HostCredentials]) -> bool {
    let blocks = servers
        .iter()
        .flat_map(|host| host.files.iter().filter(|(path, _)| host.is_used(path)))
        .flat_map(|(_, file)| file.blocks());
    let mut copies = blocks.filter(|block| {
        state
            .record
            .keys
            .iter()
            .any(|key| block.has_same_key(&key.new))
    });
    copies.any(|block| {
        block
            .certificate
            .as_ref()
            .is_some_and(|certificate| certificate.not_after <= Timestamp::now())
    })
}

/// Returns the context of the rotation, and the credentials of the control-plane and etcd hosts.
pub(super) async fn read_context(
    options: &RotateCertsOptions,
    cx: &RunContext,
) -> Result<(RotateContext, Vec<HostCredentials>), OperationStop> {
    let site = &cx.site;
    if site.kubeconfig.is_some() {
        return Err(StepFailure::new(
            "--kubeconfig can't be used here: its credentials would end on the way",
        )
        .into());
    }
    groups::require_etcd_hosts(site)?;
    let supplied = options
        .ca_cert
        .as_deref()
        .map(|path| SuppliedAuthority::read(path, options.ca_key.as_deref()))
        .transpose()?;

    let mut servers = groups::servers(site);
    let mut workers = groups::plain_workers(site);
    workers.retain(|host| !servers.contains(host));
    let begun = connect_hosts(cx, &[&servers[..], &workers].concat()).await?;
    // Hosts with an unfinished restart come first: no other host may restart while one is down.
    for hosts in [&mut servers, &mut workers] {
        hosts.sort_by_key(|host| !begun.contains(host));
    }

    let files = try_join_hosts(
        servers
            .iter()
            .map(|host| Box::pin(HostCredentials::read(site, host)))
            .collect(),
    )
    .await?;
    let state = choose_keys(options, cx, &files).await?;
    let has_expired = has_expired_copy(&state, &files);
    if has_expired && options.goal != RotationGoal::Extend {
        return Err(StepFailure::new("a CA has expired")
            .hint("renew it first: kopsrun certs renew --ca")
            .into());
    }

    let has_kubernetes = files
        .iter()
        .any(|host| host.machine.component(ComponentKind::ApiServer).is_some());
    let read = async || {
        status::open(site).await?.0.members().await?;
        Ok::<_, StepFailure>(if has_kubernetes {
            addresses::list_nodes(site, &node::open(site).await?).await?
        } else {
            Vec::new()
        })
    };
    // The cluster may still be up: perhaps only the front proxy CA has expired, or only the copy on
    // the last host.
    let is_cluster_down = has_expired && read().await.is_err();
    let mut nodes = BTreeMap::new();
    if !is_cluster_down {
        let probe = async || match read().await {
            Err(why) if !begun.is_empty() => Ok(Err(why.message)),
            read => read.map(Ok),
        };
        let on_timeout = |why| StepFailure::new(why).hint("find the cause: kopsrun doctor");
        let all = cx
            .wait()
            .until(
                "the restart of an earlier run",
                Duration::from_secs(1),
                RESTART_LIMIT,
                probe,
                on_timeout,
            )
            .await?;
        nodes = node::map_all_hosts(site, &all)?;
        cx.lock_etcd(&Arc::new(status::open(site).await?.0)).await?;
    }

    let context = RotateContext {
        cx: cx.clone(),
        options: options.clone(),
        supplied,
        servers,
        workers,
        hosts_by_name: map_hosts_by_name(site, &nodes),
        nodes,
        has_kubernetes,
        is_cluster_down,
        api_names: list_api_names(&files),
        state: Mutex::new(Arc::new(state)),
        proof: OnceLock::new(),
    };
    Ok((context, files))
}
