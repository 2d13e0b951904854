//! Builds the overview from the state of the cluster. No I/O.

use super::{
    BackupOverview, ClusterOverview, ExpiringCertificate, KubernetesOverview, NodeLine,
    RunningOperation, WORKER_LIMIT, api_hosts, problems,
};
use crate::finding::DoctorFinding;
use kopsrun_cluster::kube::{Node, cordoned_by, kubelet_version, labels, ready, taints};
use kopsrun_facts::api_route::{self, NodeRoute};
use kopsrun_facts::backup_catalog::{HistoryCheck, ListedSet, SetCatalog};
use kopsrun_facts::certs::list_certs::{
    CertificateLine, CertificateListing, CertificateState, EXPIRY_WARNING_PERIOD, ExpiryLimits,
};
use kopsrun_facts::node;
use kopsrun_facts::open_runs::OpenRun;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_steps::create::{ClusterPresence, find_cluster};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Returns the overview, and every certificate that was read. It leaves out the `workers` that
/// take longer than `worker_limit`.
///
/// All facts that may wait for a dead host are asked for in the first round. Each part that can't
/// be read becomes a finding.
pub(crate) fn build_overview(
    site: &ClusterSite,
    workers: &[String],
    worker_limit: Option<Duration>,
    state: &ClusterState,
) -> PlanResult<(ClusterOverview, CertificateListing)> {
    let etcd = state.etcd_status().attempt();
    let kubernetes = describe_kubernetes(site, state).attempt();
    let certificates = list_certificates(site, workers, worker_limit, state);
    let is_rotating = state.is_rotation_under_way();
    let backup = find_newest_backup(state).attempt();
    let unreadable = list_unreadable_backups(state);
    let runs = state.open_runs();

    let etcd = etcd?;
    let kubernetes = kubernetes?;
    let (listing, unread_workers) = certificates?;
    let is_rotating = is_rotating?;
    let jobs = state.scheduled_jobs().attempt()?.unwrap_or_default();

    // The disks are checked only if neither etcd nor Kubernetes has answered.
    let has_no_cluster =
        etcd.is_err() && kubernetes.is_err() && are_machines_empty(site, &listing, state)?;
    let mut findings = if has_no_cluster {
        vec![problems::describe_no_cluster()]
    } else {
        problems::list_unread_parts(
            site,
            &listing,
            kubernetes.as_ref().err(),
            etcd.as_ref().err(),
        )
    };
    findings.extend(kubernetes.iter().flat_map(problems::check_kubernetes));
    findings.extend(problems::check_certificates(&listing, is_rotating));
    findings.extend(etcd.iter().flat_map(problems::check_etcd));
    findings.extend(problems::check_backups(&unreadable?, jobs));

    findings.extend(find_older_data(state)?);
    let catalog = state.newest_sets().attempt()?;
    let soon = |line: &&CertificateLine| line.is_relied_on() && line.state > CertificateState::Fine;
    let (remote_runs, own_runs): (Vec<_>, Vec<_>) = runs?.iter().partition(|run| run.is_remote);
    // The process of another controller is known to be alive while it holds the cluster lock.
    let lock = etcd.as_ref().ok().and_then(|etcd| etcd.lock.as_ref());
    let holder = lock.map(|holder| format!("{}@{}", holder.user, holder.host));
    let describe_remote = |run: &OpenRun| RunningOperation {
        waits: holder.is_none() || run.by != holder,
        ..describe_run(run)
    };

    let overview = ClusterOverview {
        has_no_cluster,
        is_unidentified: matches!(state.expected_cluster().attempt()?, Ok(None)),
        certificate: find_first_expiring(&listing),
        certificates_soon: listing.certificates.iter().filter(soon).count(),
        workers_not_read: count_unread_hosts(&unread_workers, &listing),
        unread_workers,
        is_rotating,
        kubernetes: kubernetes.ok(),
        etcd: etcd.ok(),
        backup: backup?.unwrap_or_default(),
        unread_stores: catalog.map_or_else(|_| Vec::new(), SetCatalog::describe_unread_stores),
        jobs: jobs.to_vec(),
        runs: own_runs.into_iter().map(describe_run).collect(),
        remote_runs: remote_runs.into_iter().map(describe_remote).collect(),
        findings,
    };
    Ok((overview, listing))
}

/// Like [`build_overview`], and also asks each API server. One that answers hides those that don't.
pub(super) fn build_status(
    site: &ClusterSite,
    workers: &[String],
    state: &ClusterState,
) -> PlanResult<(ClusterOverview, CertificateListing)> {
    let (mut overview, listing) = build_overview(site, workers, Some(WORKER_LIMIT), state)?;
    if overview.kubernetes.is_some() {
        // A host that can't be read is reported already, and one without a node has no API server yet.
        let nodes = state.nodes()?;
        let mut hosts = api_hosts(site);
        hosts.retain(|host| {
            !listing.unread.iter().any(|(unread, _)| unread == host)
                && state.find_node(site, nodes, host).is_some()
        });
        overview
            .findings
            .extend(find_unready_api_servers(&hosts, state)?);
    }
    Ok((overview, listing))
}

/// Returns a finding for each API server on `hosts` that fails two probes. The first one runs
/// together with other checks of that host, and an API server gives etcd only two seconds.
pub(crate) fn find_unready_api_servers(
    hosts: &[String],
    state: &ClusterState,
) -> PlanResult<Vec<DoctorFinding>> {
    let findings = collect_all(hosts.iter().map(|host| {
        if state.host(host).is_api_server_ready()? {
            return Ok(None);
        }
        let why = state.host(host).why_api_server_unready()?;
        Ok(why.map(|why| problems::describe_unready_api_server(host, why)))
    }))?;
    Ok(findings.into_iter().flatten().collect())
}

/// Returns the inventory host of each node that has one, by the node's name.
pub(super) fn map_nodes_to_hosts(
    site: &ClusterSite,
    state: &ClusterState,
) -> PlanResult<BTreeMap<String, String>> {
    let nodes = state.nodes()?;
    let names: BTreeSet<&str> = nodes.iter().map(node::name).collect();

    let mut hosts = BTreeMap::new();
    for host in groups::control_planes_and_workers(site) {
        // A search reads all nodes, so it is kept for the hosts that need it.
        if names.contains(host.as_str()) {
            hosts.insert(host.clone(), host);
        } else if let Some(found) = state.find_node(site, nodes, &host) {
            hosts.entry(node::name(found).to_owned()).or_insert(host);
        }
    }
    Ok(hosts)
}

/// Returns lines that describe how nodes reach the API server. Slow hosts are left out.
pub(super) fn describe_routes(site: &ClusterSite, state: &ClusterState) -> PlanResult<Vec<String>> {
    let hosts = api_route::sample_hosts(site, api_route::SAMPLE_COUNT);
    Ok(api_route::summarize_routes(
        site,
        &list_routes(&hosts, state)?,
    ))
}

/// Returns the routes of those `hosts` that can be read. Other checks report the others.
pub(crate) fn list_routes(
    hosts: &BTreeSet<String>,
    state: &ClusterState,
) -> PlanResult<Vec<NodeRoute>> {
    let routes = collect_all(hosts.iter().map(|host| state.host(host).route().attempt()))?;
    Ok(routes.into_iter().flatten().cloned().collect())
}

/// Returns the certificates of servers and `workers`, and the workers' entries of `unread`.
/// The listing has only servers as unread: the state of a worker's node says enough.
fn list_certificates(
    site: &ClusterSite,
    workers: &[String],
    worker_limit: Option<Duration>,
    state: &ClusterState,
) -> PlanResult<(CertificateListing, Vec<(String, String)>)> {
    let limits = ExpiryLimits::warn_within(EXPIRY_WARNING_PERIOD);
    let of_servers = state.certificate_listing(site, &groups::servers(site), &[], limits, None);
    let of_workers = state.certificate_listing(site, workers, &[], limits, worker_limit)?;
    let mut listing = of_servers?;

    listing.certificates.extend(of_workers.certificates);
    listing.sort();
    Ok((listing, of_workers.unread))
}

/// Returns the number of hosts in `unread` that gave no certificate at all.
fn count_unread_hosts(unread: &[(String, String)], listing: &CertificateListing) -> usize {
    let mut hosts: BTreeSet<&String> = unread.iter().map(|(host, _)| host).collect();
    for line in &listing.certificates {
        hosts.remove(&line.node);
    }
    hosts.len()
}

/// Returns the certificate in use that expires first, if any. `listing` must be sorted.
fn find_first_expiring(listing: &CertificateListing) -> Option<ExpiringCertificate> {
    let mut lines = listing.certificates.iter();
    let line = lines.find(|line| line.is_relied_on())?;
    Some(ExpiringCertificate {
        node: line.node.clone(),
        place: line.found.place.clone(),
        days: line.days,
    })
}

/// Returns true if every machine was read, and no cluster has been created on them.
fn are_machines_empty(
    site: &ClusterSite,
    listing: &CertificateListing,
    state: &ClusterState,
) -> PlanResult<bool> {
    let mut lines = listing.certificates.iter();
    Ok(listing.unread.is_empty()
        && !lines.any(CertificateLine::is_relied_on)
        && site.kubeconfig.is_none()
        && !groups::control_plane_hosts(site).is_empty()
        && find_cluster(site, state).attempt()? == Ok(ClusterPresence::Absent))
}

fn describe_kubernetes(site: &ClusterSite, state: &ClusterState) -> PlanResult<KubernetesOverview> {
    let nodes = state.nodes();
    // The rest of the overview is useful even without the Leases.
    let stalled = state.stalled_controllers_now().attempt();
    let server = state.answering_server()?;
    let stalled = stalled?;

    let roles = InventoryRoles::new(site);
    let describe_node = |node: &Node| {
        let address = node::addresses(node).use_for_display().next();
        NodeLine {
            name: node::name(node).to_owned(),
            ready: ready(node).to_owned(),
            roles: roles.list_roles(node),
            version: kubelet_version(node).use_for_display().to_owned(),
            address: address.unwrap_or_default().to_owned(),
            zone: node::zone(node),
            cordoned: cordoned_by(node),
            taints: taints(node),
        }
    };

    Ok(KubernetesOverview {
        version: server.version.clone(),
        through: server.through.clone(),
        nodes: nodes?.iter().map(describe_node).collect(),
        leases_unread: stalled.as_ref().err().map(|why| why.message.clone()),
        stalled: stalled.unwrap_or_default().to_vec(),
    })
}

/// The hosts of the groups that give a role.
struct InventoryRoles<'a> {
    site: &'a ClusterSite,
    control_plane: Vec<String>,
    members: Vec<String>,
    workers: Vec<String>,
}

impl<'a> InventoryRoles<'a> {
    fn new(site: &'a ClusterSite) -> Self {
        Self {
            site,
            control_plane: groups::control_plane_hosts(site),
            members: groups::etcd_hosts(site),
            workers: groups::workers(site),
        }
    }

    /// Returns the roles from the node's labels, such as `node-role.kubernetes.io/control-plane`,
    /// and those that the inventory adds.
    fn list_roles(&self, node: &Node) -> Vec<String> {
        let is_among = |hosts: &[String]| {
            let only = std::slice::from_ref(node);
            let mut hosts = hosts.iter();
            hosts.any(|host| node::find(self.site, only, host).is_some())
        };
        let keys = labels(node).use_for_display().keys();
        let mut roles: Vec<&str> = keys
            .filter_map(|key| key.strip_prefix("node-role.kubernetes.io/"))
            .collect();

        let has_label = roles.contains(&"control-plane") || roles.contains(&"master");
        if !has_label && is_among(&self.control_plane) {
            roles.push("control-plane");
        }
        if is_among(&self.members) {
            // The role `etcd` alone would suggest a node that takes no pods.
            if roles.is_empty() && is_among(&self.workers) {
                roles.push("worker");
            }
            if !roles.contains(&"etcd") {
                roles.push("etcd");
            }
        }
        roles.into_iter().map(str::to_owned).collect()
    }
}

/// Returns the newest backups of the cluster, or `None` if there are none.
fn find_newest_backup(state: &ClusterState) -> PlanResult<Option<BackupOverview>> {
    let mut sets = state.newest_sets()?.list_sets_of(state.expected_cluster()?);
    sets.retain(|set| !set.lacks_essentials);
    Ok(summarize_sets(&sets))
}

/// Returns a finding if the running etcd has lost data that the cluster had.
pub(crate) fn find_older_data(state: &ClusterState) -> PlanResult<Option<DoctorFinding>> {
    // Each part that can't be read has a finding of its own.
    let loss = state.lost_data(HistoryCheck::Everywhere).attempt()?;
    Ok(loss.unwrap_or_default().map(problems::describe_lost_data))
}

/// Summarises `sets`, which are ordered from oldest to newest. Returns `None` if there are none.
fn summarize_sets(sets: &[&ListedSet]) -> Option<BackupOverview> {
    let newest = sets.last()?;
    let verified = sets.iter().rfind(|set| set.verification.is_some());
    let recoveries = sets
        .iter()
        .filter_map(|set| set.verification.as_ref()?.recovery);
    Some(BackupOverview {
        newest: newest.name.clone(),
        taken: newest.taken,
        verified: verified.map(|set| set.name.clone()),
        verified_taken: verified.map(|set| set.taken),
        etcd_only: verified.is_some_and(|set| set.lacks_api_check),
        lacks_control_plane: verified.is_some_and(|set| set.lacks_control_plane),
        missing_hosts: newest.missing_hosts.clone(),
        recovery: recoveries.max_by_key(|time| time.at),
    })
}

/// Returns a sentence if the backup sets can't be read, and one if the scheduled jobs can't.
pub(crate) fn list_unreadable_backups(state: &ClusterState) -> PlanResult<Vec<String>> {
    let jobs = state.scheduled_jobs().attempt();
    let mut unreadable = Vec::new();
    if let Err(why) = find_newest_backup(state).attempt()? {
        unreadable.push(format!("the backup sets can't be read: {why}"));
    }
    if let Err(why) = jobs? {
        unreadable.push(format!("the scheduled jobs can't be read: {why}"));
    }
    Ok(unreadable)
}

fn describe_run(run: &OpenRun) -> RunningOperation {
    RunningOperation {
        id: run.id.clone(),
        command: run.command_line.as_ref().unwrap_or(&run.command).clone(),
        by: run.by.as_deref().unwrap_or("an operator").to_owned(),
        waits: run.waits,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use serde_json::json;

    #[test]
    fn a_directory_in_place_of_a_workers_certificate_is_kept_for_doctor() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let mut planted = PlantedState::new(&cluster.cx);
        let stored = json!({
            "files": [], "authorities": [], "damaged": [], "misplaced_directories": ["/ca.crt"],
        });
        planted.plant_json(&["hosts", "node4", "certificates", "[]"], stored);
        let workers = ["node4".to_owned()];

        let (listing, unread) =
            planted.result(|state| list_certificates(&cluster.cx.site, &workers, None, state));

        let why = "/ca.crt is a directory, not a file";
        assert_eq!(unread, [("node4".to_owned(), why.to_owned())]);
        assert!(listing.unread.is_empty());
    }
}
