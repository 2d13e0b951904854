//! The picture of the cluster: a tile for each machine, by role and zone. No I/O.

use super::charts::{self, NodeGrid, RingArc, StatusTone, ToneCounts};
use super::forecast::{LossSummary, summarize_loss};
use crate::cluster_cache::ClusterSnapshot;
use kopsrun_cluster::{MemberHealth, ObservedMember};
use kopsrun_facts::etcd::host_members::find_member_host;
use kopsrun_operations::patch::PendingUpdates;
use kopsrun_reports::cluster_status::NodeLine;
use kopsrun_reports::doctor::{LossOutlook, LossScope};
use kopsrun_reports::finding::{FindingCheck, FindingSubject};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// With more workers than this, only those with a problem get a tile.
const MOST_WORKER_TILES: usize = 24;
/// The tiles of one zone of a big cluster.
const MOST_PROBLEM_TILES: usize = 4;
/// A kubelet can label its own node, so the number of zones has no other limit.
const MOST_ZONES: usize = 6;
const OTHER_ZONES: &str = "other zones";

#[derive(Debug, Serialize)]
pub(super) struct MachineTile {
    /// The name of the node or, if there is none, of the host.
    pub(super) name: String,
    pub(super) host: Option<String>,
    pub(super) tone: StatusTone,
    state: &'static str,
    /// The kubelet's version.
    version: Option<String>,
    zone: String,
    is_control_plane: bool,
    /// True if the inventory gives the host a member, whether or not etcd has answered.
    is_etcd_host: bool,
    member: Option<MemberBadge>,
    updates: Option<PendingUpdates>,
    /// The number of replicated data sets with a copy on the node.
    copies: usize,
    loss: Option<LossSummary>,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct MemberBadge {
    name: String,
    tone: StatusTone,
    /// Such as `leader`, or `unhealthy`.
    state: &'static str,
    is_learner: bool,
    is_leader: bool,
}

impl MemberBadge {
    pub(super) fn new(seen: &ObservedMember, leader: Option<u64>) -> Self {
        let is_leader = leader == Some(seen.member.id);
        let (tone, state) = match seen.health {
            MemberHealth::Healthy { .. } if is_leader => (StatusTone::Good, "leader"),
            MemberHealth::Healthy { .. } => (StatusTone::Good, "voter"),
            MemberHealth::Learning => (StatusTone::Busy, "learner"),
            MemberHealth::Unstarted => (StatusTone::Warn, "unstarted"),
            MemberHealth::Sick { .. } => (StatusTone::Bad, "unhealthy"),
        };
        Self {
            name: seen.member.label().to_owned(),
            tone,
            state,
            is_learner: seen.member.learner,
            is_leader,
        }
    }
}

impl MachineTile {
    fn new(name: &str, tone: StatusTone, state: &'static str) -> Self {
        Self {
            name: name.to_owned(),
            host: None,
            tone,
            state,
            version: None,
            zone: String::new(),
            is_control_plane: false,
            is_etcd_host: false,
            member: None,
            updates: None,
            copies: 0,
            loss: None,
        }
    }

    fn from_node(node: &NodeLine, host: Option<&String>) -> Self {
        let (tone, state) = match node.ready.as_str() {
            "True" if node.cordoned.is_some() => (StatusTone::Warn, "cordoned"),
            "True" => (StatusTone::Good, "Ready"),
            "False" => (StatusTone::Bad, "NotReady"),
            _ => (StatusTone::Bad, "not reporting"),
        };
        let mut roles = node.roles.iter();
        Self {
            host: host.cloned(),
            version: Some(node.version.clone()),
            zone: node.zone.clone(),
            is_control_plane: roles.any(|role| role == "control-plane" || role == "master"),
            ..Self::new(&node.name, tone, state)
        }
    }

    /// Keeps the worse of the two states.
    fn add_state(&mut self, tone: StatusTone, state: &'static str) {
        if tone < self.tone {
            self.tone = tone;
            self.state = state;
        }
    }

    fn is_server(&self) -> bool {
        self.is_control_plane || self.is_etcd_host || self.member.is_some()
    }
}

/// Returns a tile for each node, for each host of the inventory without a node, and for each etcd
/// member without a host. Before the first check, all are unknown.
pub(super) fn list_tiles(site: &ClusterSite, seen: Option<&ClusterSnapshot>) -> Vec<MachineTile> {
    let kubernetes = seen.and_then(|seen| seen.overview.kubernetes.as_ref());
    let find_host = |node: &NodeLine| seen?.node_hosts.get(&node.name);
    let nodes = kubernetes.iter().flat_map(|kubernetes| &kubernetes.nodes);
    let mut tiles: Vec<_> = nodes
        .map(|node| MachineTile::from_node(node, find_host(node)))
        .collect();

    let control_plane = groups::control_plane_hosts(site);
    let etcd_hosts = groups::etcd_hosts(site);
    let node_hosts = groups::control_planes_and_workers(site);
    let mut missing: BTreeSet<&String> = node_hosts.iter().chain(&etcd_hosts).collect();
    for host in tiles.iter().filter_map(|tile| tile.host.as_ref()) {
        missing.remove(host);
    }
    for host in missing {
        let is_absent = kubernetes.is_some() && node_hosts.contains(host);
        let state = if is_absent { "not a node" } else { "unknown" };
        let mut tile = MachineTile::new(host, StatusTone::Unknown, state);
        tile.host = Some(host.clone());
        tiles.push(tile);
    }
    for tile in &mut tiles {
        if let Some(host) = &tile.host {
            tile.is_control_plane |= control_plane.contains(host);
            tile.is_etcd_host = etcd_hosts.contains(host);
            tile.updates = seen.and_then(|seen| seen.updates.get(host).copied());
        }
    }

    if let Some(seen) = seen {
        // Without a quorum all members are unhealthy. A host that can't be read must stand out, so
        // it gets its state first.
        add_host_faults(seen, &mut tiles);
        add_members(site, seen, &node_hosts, &mut tiles);
    }
    tiles.sort_by(|a, b| a.name.cmp(&b.name));
    tiles
}

/// Marks the hosts on which the last check has seen a fault, although Kubernetes may call them Ready.
fn add_host_faults(seen: &ClusterSnapshot, tiles: &mut [MachineTile]) {
    let mut unread = BTreeMap::new();
    for (host, _) in &seen.overview.unread_workers {
        unread.insert(host, (StatusTone::Warn, "not read over SSH"));
    }
    for (host, _) in &seen.certificates.unread {
        unread.insert(host, (StatusTone::Bad, "can't be read"));
    }
    for tile in tiles.iter_mut() {
        if let Some(&(tone, state)) = tile.host.as_ref().and_then(|host| unread.get(host)) {
            tile.add_state(tone, state);
        }
    }

    for finding in &seen.overview.findings {
        if let (FindingCheck::Api, FindingSubject::Host(host)) = (finding.check, &finding.subject)
            && let Some(tile) = find_tile(tiles, host)
        {
            // A kubelet that uses this API server stops reporting too. The tile names the cause.
            tile.tone = tile.tone.min(StatusTone::Warn);
            tile.state = "API server not ready";
        }
    }
}

fn find_tile<'a>(tiles: &'a mut [MachineTile], host: &str) -> Option<&'a mut MachineTile> {
    tiles
        .iter_mut()
        .find(|tile| tile.host.as_deref() == Some(host))
}

fn add_members(
    site: &ClusterSite,
    seen: &ClusterSnapshot,
    node_hosts: &BTreeSet<String>,
    tiles: &mut Vec<MachineTile>,
) {
    let Some(etcd) = &seen.overview.etcd else {
        return;
    };
    for member in &etcd.view.members {
        let badge = MemberBadge::new(member, etcd.view.leader);
        let host = find_member_host(site, &etcd.view, member.member.id);
        let Some(tile) = host.as_ref().and_then(|host| find_tile(tiles, host)) else {
            let tone = badge.tone.min(StatusTone::Warn);
            let mut tile = MachineTile::new(&badge.name, tone, "no host in the inventory");
            tile.member = Some(badge);
            tiles.push(tile);
            continue;
        };

        // A host that only runs etcd is as healthy as its member.
        let is_only_etcd = host.is_some_and(|host| !node_hosts.contains(&host));
        if is_only_etcd && badge.tone == StatusTone::Good && tile.tone == StatusTone::Unknown {
            tile.tone = StatusTone::Good;
            tile.state = "healthy";
        }
        if badge.tone == StatusTone::Bad {
            tile.add_state(StatusTone::Bad, "etcd is unhealthy");
        }
        tile.member = Some(badge);
    }
}

/// Adds to each tile its copies of data, and the result of its loss.
pub(super) fn add_forecast(tiles: &mut [MachineTile], outlook: &LossOutlook) {
    let mut losses = BTreeMap::new();
    for loss in &outlook.losses {
        if let LossScope::Host(host) = &loss.scope {
            losses.insert(host, loss);
        }
    }
    let mut copies = BTreeMap::<&String, usize>::new();
    for set in outlook.data.iter().flat_map(|data| data.sets.values()) {
        for node in set.copies.iter().filter_map(|copy| copy.node.as_ref()) {
            *copies.entry(node).or_default() += 1;
        }
    }

    for tile in tiles {
        let loss = tile.host.as_ref().and_then(|host| losses.get(host));
        tile.loss = loss.map(|loss| summarize_loss(loss));
        tile.copies = copies.get(&tile.name).copied().unwrap_or_default();
    }
}

#[derive(Debug, Serialize)]
pub(super) struct ClusterPicture {
    zones: Vec<ZoneColumn>,
    /// The machines of each tone.
    counts: ToneCounts,
    ring: Vec<RingArc>,
    /// True if the updates of at least one host are known.
    has_updates: bool,
}

#[derive(Debug, Default, Serialize)]
struct ZoneColumn {
    /// Empty for the machines without a zone.
    name: String,
    servers: Vec<MachineTile>,
    workers: Vec<MachineTile>,
    /// It stands for all workers of the zone, if the cluster is big.
    summary: Option<WorkerSummary>,
    loss: Option<LossSummary>,
}

#[derive(Debug, Serialize)]
struct WorkerSummary {
    total: usize,
    grid: NodeGrid,
    /// The number of workers in each state, the worst first.
    states: Vec<(StatusTone, &'static str, usize)>,
    /// The number of workers with each version, the most common first.
    versions: Vec<(String, usize)>,
    with_updates: usize,
    /// The number of workers whose loss would lose data, or has no recovery path.
    at_risk: usize,
}

impl WorkerSummary {
    fn new(workers: &[MachineTile], columns: usize) -> Self {
        let mut states = BTreeMap::<_, usize>::new();
        let mut versions = BTreeMap::<_, usize>::new();
        for tile in workers {
            *states.entry((tile.tone, tile.state)).or_default() += 1;
            if let Some(version) = &tile.version {
                *versions.entry(version.clone()).or_default() += 1;
            }
        }
        let mut versions: Vec<_> = versions.into_iter().collect();
        versions.sort_by_key(|(_, count)| std::cmp::Reverse(*count));

        let tones = charts::count_tones(workers.iter().map(|tile| tile.tone));
        let updates = workers.iter().filter_map(|tile| tile.updates);
        let losses = workers.iter().filter_map(|tile| tile.loss.as_ref());
        Self {
            total: workers.len(),
            grid: charts::draw_grid(&tones, columns),
            states: states
                .into_iter()
                .map(|((tone, state), count)| (tone, state, count))
                .collect(),
            versions,
            with_updates: updates.filter(|updates| updates.count > 0).count(),
            at_risk: losses.filter(|loss| loss.tone <= StatusTone::Warn).count(),
        }
    }
}

/// Arranges the tiles by zone. The size of the result does not grow with the number of workers.
pub(super) fn arrange_tiles(
    tiles: Vec<MachineTile>,
    outlook: Option<&LossOutlook>,
) -> ClusterPicture {
    let counts = charts::count_tones(tiles.iter().map(|tile| tile.tone));
    let has_updates = tiles.iter().any(|tile| tile.updates.is_some());
    let shown_zones = select_zones(&tiles);

    let mut columns = BTreeMap::<String, ZoneColumn>::new();
    for tile in tiles {
        let is_shown = shown_zones.contains(&tile.zone);
        let name = if is_shown { &tile.zone } else { OTHER_ZONES };
        let column = columns.entry(name.to_owned()).or_default();
        if tile.is_server() {
            column.servers.push(tile);
        } else {
            column.workers.push(tile);
        }
    }

    let sizes = columns.values().map(|column| column.workers.len());
    let is_big = sizes.clone().sum::<usize>() > MOST_WORKER_TILES;
    let ratio = (8 / columns.len().max(1)).max(2);
    let width = charts::count_columns(sizes.max().unwrap_or_default(), ratio);

    let mut zones = Vec::new();
    for (name, mut column) in columns {
        if is_big && !column.workers.is_empty() {
            column.summary = Some(WorkerSummary::new(&column.workers, width));
            column
                .workers
                .retain(|tile| tile.tone < StatusTone::Unknown);
            column.workers.sort_by_key(|tile| tile.tone);
            column.workers.truncate(MOST_PROBLEM_TILES);
        }
        let scope = LossScope::Zone(name.clone());
        let mut losses = outlook.iter().flat_map(|outlook| &outlook.losses);
        column.loss = losses.find(|loss| loss.scope == scope).map(summarize_loss);
        zones.push(ZoneColumn { name, ..column });
    }
    zones.sort_by_key(|zone| zone.name.is_empty() || zone.name == OTHER_ZONES);

    ClusterPicture {
        zones,
        ring: charts::draw_ring(&counts),
        counts,
        has_updates,
    }
}

/// Returns the zones that get a column of their own: the largest ones.
fn select_zones(tiles: &[MachineTile]) -> BTreeSet<String> {
    let mut sizes = BTreeMap::<&String, usize>::new();
    for tile in tiles {
        *sizes.entry(&tile.zone).or_default() += 1;
    }
    let mut zones: Vec<_> = sizes.into_iter().collect();
    if zones.len() > MOST_ZONES {
        zones.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
        zones.truncate(MOST_ZONES - 1);
    }
    zones.into_iter().map(|(zone, _)| zone.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_cache::tests::{make_node, make_snapshot};
    use kopsrun_reports::finding::{DoctorFinding, FindingSeverity};
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn nothing_is_green_while_kubernetes_does_not_answer() {
        let cluster = TestCluster::new();
        for seen in [None, Some(make_snapshot(None))] {
            let tiles = list_tiles(&cluster.cx.site, seen.as_ref());
            assert!(!tiles.is_empty());
            assert!(
                tiles.iter().all(|tile| tile.state == "unknown"),
                "{tiles:?}"
            );
        }
    }

    #[test]
    fn a_host_without_a_node_is_shown() {
        let cluster = TestCluster::new();
        let seen = make_snapshot(Some(vec![make_node("node4")]));
        let tiles = list_tiles(&cluster.cx.site, Some(&seen));
        let find_state = |name: &str| {
            tiles
                .iter()
                .find(|tile| tile.name == name)
                .map(|tile| tile.state)
        };
        assert_eq!(find_state("node4"), Some("Ready"));
        assert_eq!(find_state("node5"), Some("not a node"));
    }

    #[test]
    fn a_tile_names_the_fault_that_the_check_has_seen_on_its_host() {
        let cluster = TestCluster::new();
        let mut nodes = ["node1", "node2", "node3", "node4"].map(make_node);
        nodes[0].ready = "Unknown".to_owned();
        let mut seen = make_snapshot(Some(nodes.into()));
        seen.overview.findings.push(DoctorFinding {
            subject: FindingSubject::Host("node1".to_owned()),
            check: FindingCheck::Api,
            severity: FindingSeverity::Bad,
            message: String::new(),
            advice: Vec::new(),
        });
        seen.certificates
            .unread
            .push(("node2".to_owned(), String::new()));
        seen.overview
            .unread_workers
            .push(("node4".to_owned(), String::new()));

        let tiles = list_tiles(&cluster.cx.site, Some(&seen));

        let states: Vec<_> = tiles.iter().map(|tile| (tile.tone, tile.state)).collect();
        assert_eq!(
            states[..4],
            [
                (StatusTone::Bad, "API server not ready"),
                (StatusTone::Bad, "can't be read"),
                (StatusTone::Good, "Ready"),
                (StatusTone::Warn, "not read over SSH"),
            ]
        );
    }

    #[test]
    fn the_picture_of_thousands_of_nodes_and_zones_is_small_and_names_the_failed_one() {
        let cluster = TestCluster::new();
        let mut nodes: Vec<_> = (0..5000)
            .map(|number| make_node(&format!("w{number}")))
            .collect();
        for node in &mut nodes {
            node.zone = format!("zone-of-{}", node.name);
        }
        nodes[4321].ready = "Unknown".to_owned();

        let tiles = list_tiles(&cluster.cx.site, Some(&make_snapshot(Some(nodes))));
        let picture = arrange_tiles(tiles, None);

        let text = serde_json::json!(picture).to_string();
        assert_eq!(picture.zones.len(), MOST_ZONES);
        assert!(text.contains("w4321") && text.len() < 10_000, "{text}");
    }
}
