//! Decides from the hosts' files which keys a run changes. It needs neither etcd nor Kubernetes,
//! which may be down. No I/O.

use super::context::RotationState;
use super::key_store::KeyStore;
use super::new_keys::{SuppliedAuthority, extend_authority};
use super::{RotateCertsOptions, RotationGoal, find_keys};
use jiff::Timestamp;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_facts::certs::rotation::{
    KeyPurpose, RotatedKey, RotationRecord, UNDER_WAY, advise_finishing,
};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::OperationReport;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, groups};

/// The keys that a run changes, and the hosts that have them.
pub(super) struct SelectedKeys<'a> {
    pub(super) rotation: RotationState,
    pub(super) supplied: Option<SuppliedAuthority>,
    /// The control-plane and etcd hosts, in the order in which they are changed.
    pub(super) servers: Vec<&'a HostCredentials>,
    pub(super) workers: Vec<String>,
    pub(super) has_kubernetes: bool,
    /// True if a copy of a CA has expired that a control-plane or etcd host uses.
    pub(super) has_expired: bool,
    /// True if an earlier run has left a restart unfinished.
    pub(super) is_restart_due: bool,
}

/// Returns the keys of the run. Refuses if a host can't be read, or if the options don't fit the
/// rotation that is under way.
pub(super) fn select_keys<'a>(
    options: &RotateCertsOptions,
    site: &ClusterSite,
    state: &'a ClusterState,
) -> PlanResult<SelectedKeys<'a>> {
    check_site(site)?;
    let supplied = read_supplied(options, state)?;

    let hosts = groups::servers(site);
    let mut workers = groups::plain_workers(site);
    workers.retain(|host| !hosts.contains(host));
    let credentials = collect_all(hosts.iter().map(|host| state.credentials_of(host)));
    let store = KeyStore::from_state(&hosts, state);
    let restarting = list_restarting(&[&hosts[..], &workers].concat(), state)?;

    // Hosts with an unfinished restart come first: no other host may restart while one is down.
    let mut servers = credentials?;
    servers.sort_by_key(|host| !restarting.contains(&host.name));
    workers.sort_by_key(|host| !restarting.contains(host));

    let rotation = choose_keys(options, site, &servers, store?, state)?;
    let has_expired = has_expired_copy(&rotation.record, &servers, state.now());
    if has_expired && options.goal != RotationGoal::Extend {
        return Err(OperationError::new("a CA has expired")
            .hint(suggest_command(
                "renew it first",
                "kopsrun certs renew --ca",
            ))
            .into());
    }

    let has_kubernetes = servers
        .iter()
        .any(|host| host.machine.component(ComponentKind::ApiServer).is_some());
    Ok(SelectedKeys {
        rotation,
        supplied,
        servers,
        workers,
        has_kubernetes,
        has_expired,
        is_restart_due: !restarting.is_empty(),
    })
}

/// Refuses `--kubeconfig`, and an inventory without etcd hosts.
pub(super) fn check_site(site: &ClusterSite) -> Result<(), OperationError> {
    if site.kubeconfig.is_some() {
        return Err(OperationError::new(
            "--kubeconfig can't be used here: its credentials may stop working during the run",
        ));
    }
    groups::require_etcd_hosts(site)?;
    Ok(())
}

/// Returns the CA of `--ca-cert`, or `None` without that option.
fn read_supplied(
    options: &RotateCertsOptions,
    state: &ClusterState,
) -> PlanResult<Option<SuppliedAuthority>> {
    let Some(certificate) = options.ca_cert.clone() else {
        return Ok(None);
    };
    let key = options.ca_key.clone();
    let paths = format!("{:?}", (&certificate, &key));
    let supplied = state.read_input(&["supplied_authority", &paths], move |_| {
        SuppliedAuthority::read(&certificate, key.as_deref())
    })?;
    Ok(Some(supplied.clone()))
}

/// Returns the hosts with an unfinished restart. Refuses if any host can't be read.
pub(super) fn list_restarting(hosts: &[String], state: &ClusterState) -> PlanResult<Vec<String>> {
    // The hosts that can't be read are named in one refusal.
    let results = collect_all(
        hosts
            .iter()
            .map(|host| state.host(host).due_restarts().attempt()),
    )?;

    let mut restarting = Vec::new();
    let mut unread = Vec::new();
    for (host, result) in hosts.iter().cloned().zip(results) {
        match result {
            Ok([]) => {}
            Ok(_) => restarting.push(host),
            Err(why) => unread.push((host, why)),
        }
    }
    if unread.is_empty() {
        return Ok(restarting);
    }

    let names = list_some(unread.iter().map(|(host, _)| host));
    Err(OperationError::new(format!(
        "{names} can't be read, and would be locked out of the cluster"
    ))
    .with_causes(&unread)
    .hint("repair those hosts, or remove them from the cluster and the inventory")
    .into())
}

/// Returns the state of the rotation that is under way, or of a new one for the selected keys.
/// Stops the operation if the options don't fit that state.
fn choose_keys(
    options: &RotateCertsOptions,
    site: &ClusterSite,
    servers: &[&HostCredentials],
    store: KeyStore,
    state: &ClusterState,
) -> PlanResult<RotationState> {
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

    match (store.find_record()?, options.goal) {
        (Some(_), RotationGoal::Extend) => {
            return Err(OperationError::new(UNDER_WAY)
                .hint(advise_finishing())
                .into());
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
            return Err(OperationError::new(format!(
                "a rotation of other keys is under way: {keys}"
            ))
            .hint(advise_finishing())
            .into());
        }
        (Some(record), _) => return Ok(RotationState { record, store }),
        (None, RotationGoal::Back) => {
            return Err(OperationError::new(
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
        began: state.now(),
        keys: find_keys::find_keys(servers, site.roles(), is_wanted)?,
    };
    let missing = if is_renewal {
        None
    } else {
        find_missing(&record).map(|purpose| purpose.describe())
    };
    if let Some(key) = missing.or(record.keys.is_empty().then_some("a CA")) {
        return Err(OperationError::new(format!(
            "no API server or etcd member of the inventory has TLS settings with {key}"
        ))
        .into());
    }

    if !is_renewal {
        return Ok(RotationState { record, store });
    }
    let extend = |key: &RotatedKey| extend_authority(key, servers, options.days, state);
    record.keys = collect_all(record.keys.iter().map(extend))?;
    Ok(RotationState {
        record,
        store: KeyStore::from_live_files(servers.iter().copied()),
    })
}

/// Returns true if any copy of a CA that these hosts use has expired.
fn has_expired_copy(record: &RotationRecord, servers: &[&HostCredentials], now: Timestamp) -> bool {
    let blocks = servers
        .iter()
        .flat_map(|host| host.files.iter().filter(|(path, _)| host.is_used(path)))
        .flat_map(|(_, file)| file.blocks());
    let mut copies =
        blocks.filter(|block| record.keys.iter().any(|key| block.has_same_key(&key.new)));
    copies.any(|block| {
        block
            .certificate
            .as_ref()
            .is_some_and(|certificate| certificate.not_after <= now)
    })
}
