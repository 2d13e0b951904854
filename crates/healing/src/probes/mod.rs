//! Probes the nodes in two independent ways: through the Kubernetes API and over SSH.

mod alert;
mod http;
mod silent_hosts;
mod ssh;
mod stuck_pods;

use super::environment::NodeReading;
use super::notify::FiringAlerts;
use super::policy::{ApiStatus, CheckResult, CordonStatus, NodeObservation, SshStatus};
use super::settings::{HealSettings, HealthCheck, ProbeKind};
use super::state_store::CORDON_PREFIX;
use futures::future::{join, join_all};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{
    KubeClient, Node, annotations, conditions, cordoned_by, is_ready, labels, ready, taints,
};
use kopsrun_cluster::pki::{port_certificate, reissue::IssuedCertificate};
use kopsrun_cluster::{ClusterView, ObservedMember as Member, RemoteHost};
use kopsrun_facts::addresses;
use kopsrun_facts::etcd::host_members::identify_member;
use kopsrun_facts::node;
use kopsrun_health::certificate::{CertificateState, ExpiryLimits};
use kopsrun_language::inventory::UnknownNamePolicy;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::groups::etcd_hosts;
use kopsrun_step_engine::host_addresses::HostAddresses;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Time limit for connecting to a host over SSH and getting an answer.
const HOST_LIMIT: Duration = Duration::from_secs(12);
/// Taints that show that an autoscaler or a cloud is removing or shutting down the node.
const LEAVING: [&str; 2] = [
    "ToBeDeletedByClusterAutoscaler",
    "node.cloudprovider.kubernetes.io/shutdown",
];
/// The label or annotation with which operators exclude a node from healing.
pub const IGNORE: &str = "heal.kopsrun.io/ignore";

/// A node that matches a rule.
#[derive(Debug, Clone)]
pub struct WatchedNode {
    /// The name of the Node, or the inventory's host name while there is no Node.
    pub name: String,
    /// The name of the host in the inventory, or `None` if there is no SSH access.
    pub host: Option<String>,
    /// The etcd host that this Node may be. Its member counts for the node even if `host` is unset.
    /// A kubelet can claim any address, so no action goes to this host.
    pub etcd_host: Option<String>,
    pub rule: usize,
    pub node: Option<Node>,
    /// True if this node and another one claim the address of the same host. The node then gets no
    /// remediation, and an incident that it has stays open.
    pub is_contested: bool,
}

/// An inventory host, a Node, or both.
type HostAndNode<'a> = (Option<String>, Option<&'a Node>);

pub struct NodeProber {
    site: ClusterSite,
    settings: Arc<HealSettings>,
    /// The node of this agent, which is the only one that it probes. Other nodes count with their
    /// stored state. `None` for a daemon that probes all nodes.
    own: Option<String>,
    pub alerts: FiringAlerts,
    web: http::HttpProber,
    pods: stuck_pods::PodStartProber,
    silent: silent_hosts::SilentHosts,
    /// The time of each check's last run, by node and check index.
    last_runs: Mutex<BTreeMap<(String, usize), Instant>>,
}

impl NodeProber {
    pub fn new(
        site: ClusterSite,
        settings: Arc<HealSettings>,
        own: Option<String>,
        alerts: FiringAlerts,
        may_start_pods: bool,
    ) -> Self {
        Self {
            pods: stuck_pods::PodStartProber::new(
                may_start_pods.then(|| settings.namespace.clone()),
            ),
            site,
            settings,
            own,
            alerts,
            web: http::HttpProber::default(),
            silent: silent_hosts::SilentHosts::default(),
            last_runs: Mutex::default(),
        }
    }

    pub fn site(&self) -> &ClusterSite {
        &self.site
    }

    /// Returns true if this daemon decides about the node. An agent decides only about its own.
    pub fn is_responsible_for(&self, node: &str) -> bool {
        self.own.as_ref().is_none_or(|own| own == node)
    }

    /// Returns the nodes that match a rule, each with the first rule that it matches.
    pub async fn select_watched_nodes(
        &self,
        kube: &KubeClient,
        all: &[Node],
    ) -> Result<Vec<WatchedNode>, OperationError> {
        let etcd_hosts_by_node = map_etcd_hosts(&self.site, all);
        let mut known = BTreeSet::new();
        let mut watched = Vec::new();
        for (index, rule) in self.settings.rules.iter().enumerate() {
            let found = match (&rule.hosts, &rule.nodes) {
                (Some(pattern), _) => self.by_pattern(pattern, all)?,
                (None, Some(labels)) => self.by_labels(kube, labels, all).await?,
                (None, None) => Vec::new(),
            };

            for (host, node) in found {
                let name = node
                    .map(node::name)
                    .map(str::to_owned)
                    .or_else(|| host.clone());
                let Some(name) = name.filter(|name| known.insert(name.clone())) else {
                    continue;
                };
                watched.push(WatchedNode {
                    // A rule with `hosts` yields a node without a host only if several nodes report
                    // that host's address.
                    is_contested: rule.hosts.is_some() && host.is_none(),
                    etcd_host: etcd_hosts_by_node.get(name.as_str()).cloned(),
                    name,
                    host,
                    rule: index,
                    node: node.cloned(),
                });
            }
        }
        Ok(watched)
    }

    fn by_pattern<'a>(
        &self,
        pattern: &str,
        all: &'a [Node],
    ) -> Result<Vec<HostAndNode<'a>>, OperationError> {
        let selection = self
            .site
            .inventory
            .select(pattern, None, UnknownNamePolicy::Fault);
        let selection = selection.map_err(|fault| OperationError::new(fault.message))?;

        let mut found = Vec::new();
        let mut contested = Vec::new();
        for host in selection.hosts.iter().map(ToString::to_string) {
            match node::list_candidates(&self.site, all, &host)[..] {
                [] => found.push((Some(host), None)),
                [only] => found.push((Some(host), Some(only))),
                ref several => contested.extend(several.iter().map(|&node| (None, Some(node)))),
            }
        }
        // Append these last, so that a node that also has a host of its own is watched with it.
        found.extend(contested);
        Ok(found)
    }

    async fn by_labels<'a>(
        &self,
        kube: &KubeClient,
        labels: &str,
        all: &'a [Node],
    ) -> Result<Vec<HostAndNode<'a>>, OperationError> {
        let names: BTreeSet<String> = kube.nodes_by_selector(labels).await?.into_iter().collect();
        let chosen = all.iter().filter(|node| names.contains(node::name(node)));
        Ok(chosen
            .map(|node| {
                // A kubelet chooses its labels and addresses. Matching by address would let it
                // direct an action at any host of the inventory that has no Node.
                let name = node::name(node);
                let host = self.site.inventory.has_host(name).then(|| name.to_owned());
                (host, Some(node))
            })
            .collect())
    }

    /// Probes all nodes concurrently. If `only_due` is true, runs only the checks that are due.
    pub async fn probe_all(
        &self,
        kube: &KubeClient,
        watched: &[WatchedNode],
        etcd: Option<&ClusterView>,
        only_due: bool,
    ) -> Vec<NodeReading> {
        let queries = self.web.queries(&self.settings).await;
        let probes = watched
            .iter()
            .map(|node| self.probe_node(kube, node, etcd, &queries, only_due));
        join_all(probes).await
    }

    async fn probe_node(
        &self,
        kube: &KubeClient,
        watched: &WatchedNode,
        etcd: Option<&ClusterView>,
        queries: &http::PrometheusResults,
        only_due: bool,
    ) -> NodeReading {
        let rule = &self.settings.rules[watched.rule];
        let readiness =
            evaluate_condition(watched.node.as_ref(), "Ready", &[], &["True".to_owned()]);
        if !self.is_responsible_for(&watched.name) {
            return NodeReading {
                observation: self.observation(watched, SshStatus::Unasked, None),
                ready: readiness,
                check_results: vec![None; rule.checks.len()],
            };
        }

        let due = rule.checks.iter().enumerate();
        let due = due.map(|(index, check)| !only_due || self.is_due(&watched.name, index, check));
        let due: Vec<bool> = due.collect();

        let begin = tokio::time::Instant::now();
        // A regular pass skips a host that is known to hang. The check just before an action
        // (`only_due` is false) contacts it anyway.
        let silent = match &watched.host {
            Some(host) if only_due => self.silent.reason(host),
            _ => None,
        };
        let remote = match &watched.host {
            None => None,
            Some(_) if silent.is_some() => silent.map(Err),
            Some(host) => Some(match timeout(HOST_LIMIT, self.site.host(host)).await {
                Ok(Ok(remote)) => Ok(remote),
                Ok(Err(why)) => Err(OperationError::from(why).message),
                Err(_) => Err(format!("no answer within {} s", HOST_LIMIT.as_secs())),
            }),
        };

        let node_is_ready = watched.node.as_ref().is_some_and(is_ready);
        let known_member = self.member(watched, etcd);
        let member = known_member.as_ref().ok().copied().flatten();

        let host_probe = async {
            match &remote {
                None => (SshStatus::Unasked, ssh::HostReadings::default()),
                Some(Err(why)) => (SshStatus::Closed(why.clone()), ssh::HostReadings::default()),
                Some(Ok(remote)) => ssh::probe_host(remote, rule, !node_is_ready).await,
            }
        };
        let open = remote.as_ref().and_then(|remote| remote.as_ref().ok());
        let slow_checks = join_all(rule.checks.iter().zip(&due).map(|(check, due)| async move {
            match (due, &check.probe) {
                (false, _) => None,
                (true, ProbeKind::Script { .. }) => Some((ssh::script(open, check).await, None)),
                (true, ProbeKind::Certificate { port, within }) => {
                    Some((certificate(open, *port, *within).await, None))
                }
                _ => None,
            }
        }));
        let ((ssh, facts), slow_checks) = join(host_probe, slow_checks).await;

        if let (Some(host), SshStatus::Closed(why)) = (&watched.host, &ssh)
            && silent_hosts::was_slow(begin)
        {
            self.silent.add(&self.site, host, why);
        }

        let mut check_results = Vec::new();
        for ((check, due), ran) in rule.checks.iter().zip(&due).zip(slow_checks) {
            check_results.push(match (due, ran) {
                (false, _) => None,
                (true, Some(ran)) => Some(ran),
                (true, None) => Some(match &check.probe {
                    ProbeKind::Condition { condition, is, not } => {
                        evaluate_condition(watched.node.as_ref(), condition, is, not)
                    }
                    ProbeKind::Pods { stuck } => {
                        (self.pods.probe(kube, &watched.name, *stuck).await, None)
                    }
                    ProbeKind::Etcd {} => (evaluate_member(member), None),
                    ProbeKind::Http { .. } | ProbeKind::Tcp { .. } => {
                        let host = watched.host.as_deref();
                        let addresses = host.map(|host| self.site().addresses(host));
                        let address = addresses.as_ref().and_then(HostAddresses::private);
                        (self.web.probe(kube, watched, address, check).await, None)
                    }
                    ProbeKind::Prometheus { url, query } => {
                        (queries.result_for_node(watched, url, query), None)
                    }
                    ProbeKind::Alert { alert } => {
                        alert::evaluate_alert(&self.alerts, watched, alert)
                    }
                    _ => (facts.evaluate_check(&ssh, check), None),
                }),
            });
        }

        let mut observation = self.observation(watched, ssh, member);
        if known_member.is_err() {
            // Membership is unknown, so assume a healthy voter, which quorum may depend on.
            observation.member = Some(true);
        }
        NodeReading {
            observation,
            ready: readiness,
            check_results,
        }
    }

    /// Returns true if the check's interval has passed, and then records that it runs now.
    fn is_due(&self, node: &str, index: usize, check: &HealthCheck) -> bool {
        let every = Duration::try_from(check.every).unwrap_or_default();
        let mut last_runs = self
            .last_runs
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let key = (node.to_owned(), index);
        let due = last_runs
            .get(&key)
            .is_none_or(|last| last.elapsed() >= every);
        if due {
            last_runs.insert(key, Instant::now());
        }
        due
    }

    /// Returns true if the inventory lists the node's host as an etcd host.
    fn has_member(&self, watched: &WatchedNode) -> bool {
        let host = watched.host.as_ref();
        host.is_some_and(|host| etcd_hosts(&self.site).contains(host))
    }

    /// Returns the etcd member on the node's machine, or `None` if it has none.
    ///
    /// # Errors
    /// etcd is unreachable, or the member can't be identified.
    fn member<'a>(
        &self,
        watched: &WatchedNode,
        etcd: Option<&'a ClusterView>,
    ) -> Result<Option<&'a Member>, OperationError> {
        let host = match (&watched.host, &watched.etcd_host) {
            (Some(host), _) if self.has_member(watched) => {
                if let Some(node) = &watched.node {
                    addresses::note_node(&self.site, host, node);
                }
                host
            }
            (_, Some(host)) => host,
            (_, None) => return Ok(None),
        };

        let etcd = etcd.ok_or_else(|| OperationError::new("etcd doesn't answer"))?;
        identify_member(&self.site, etcd, host)
    }

    fn observation(
        &self,
        watched: &WatchedNode,
        ssh: SshStatus,
        member: Option<&Member>,
    ) -> NodeObservation {
        let node = watched.node.as_ref();
        let control_plane_hosts = groups::control_plane_hosts(&self.site);
        let is_control_plane_host = watched
            .host
            .as_ref()
            .is_some_and(|host| control_plane_hosts.contains(host));

        NodeObservation {
            node: watched.name.clone(),
            rule: watched.rule,
            zone: node.map(node::zone).unwrap_or_default(),
            control_plane: is_control_plane_host || node.is_some_and(node::is_control_plane),
            member: member
                .filter(|seen| !seen.member.learner)
                .map(Member::healthy),
            created: node.and_then(|n| Some(n.metadata.creation_timestamp.as_ref()?.0)),
            api: match node.map(ready) {
                None => ApiStatus::Gone,
                Some("True") => ApiStatus::Ready,
                Some("False") => ApiStatus::NotReady,
                Some(_) => ApiStatus::Silent,
            },
            // The reconciler sets this, because it knows for how long the node has failed.
            is_long_unready: false,
            ssh,
            findings: Vec::new(),
            cordon: match node.and_then(cordoned_by) {
                None => CordonStatus::None,
                // A cordon of another kopsrun operation is not healing's own.
                Some(cordon) if cordon.ours && cordon.by.starts_with(CORDON_PREFIX) => {
                    CordonStatus::Ours
                }
                Some(cordon) => CordonStatus::Others(cordon.by),
            },
            has_other_daemon: !self.is_responsible_for(&watched.name),
            skip_reason: if watched.is_contested {
                Some("another node reports the address of its host too".to_owned())
            } else {
                node.and_then(find_skip_reason)
            },
        }
    }
}

/// Returns the etcd hosts by node name. If several nodes claim the address of a host, each of them
/// gets it, because each may run its member.
fn map_etcd_hosts<'a>(site: &ClusterSite, nodes: &'a [Node]) -> BTreeMap<&'a str, String> {
    let mut hosts = BTreeMap::new();
    for host in etcd_hosts(site) {
        for candidate in node::list_candidates(site, nodes, &host) {
            hosts.insert(node::name(candidate), host.clone());
        }
    }
    hosts
}

/// Returns why healing must leave the node alone, if a label, annotation or taint says so.
fn find_skip_reason(node: &Node) -> Option<String> {
    let ignored = annotations(node)
        .use_for_this_node_only()
        .iter()
        .chain(labels(node).use_for_this_node_only())
        .any(|(key, value)| key == IGNORE && value != "false");
    if ignored {
        return Some(format!("the node has the label or annotation {IGNORE}"));
    }
    let taint = taints(node)
        .into_iter()
        .find(|t| LEAVING.contains(&t.key.as_str()))?;
    Some(format!(
        "the node is being removed or shut down (taint {})",
        taint.key
    ))
}

/// Evaluates the node condition `kind`. It fails if its status is in `is`, or is missing from a
/// non-empty `not`. A failure comes with the time of the last transition.
fn evaluate_condition(
    node: Option<&Node>,
    kind: &str,
    is: &[String],
    not: &[String],
) -> (CheckResult, Option<Timestamp>) {
    let conditions = node.map(|node| conditions(node).use_for_this_node_only());
    let condition = conditions.and_then(|all| all.iter().find(|c| c.type_ == kind));
    let Some(condition) = condition else {
        // A condition may be missing because no node problem detector is installed. Only Ready has
        // to exist, because the kubelet reports it.
        return match node {
            Some(_) if kind == "Ready" => (
                CheckResult::Bad("the node has no Ready condition yet".to_owned()),
                None,
            ),
            _ => (CheckResult::Fine, None),
        };
    };

    let status = &condition.status;
    let bad = is.contains(status) || !not.is_empty() && !not.contains(status);
    let since = condition.last_transition_time.as_ref().map(|time| time.0);
    if !bad {
        (CheckResult::Fine, None)
    } else {
        let reason = condition.reason.as_deref().unwrap_or_default();
        (
            CheckResult::Bad(format!("{kind} is {status} ({reason})")),
            since,
        )
    }
}

fn evaluate_member(member: Option<&Member>) -> CheckResult {
    match member {
        Some(member) if member.healthy() => CheckResult::Fine,
        Some(member) => match &member.health {
            kopsrun_cluster::MemberHealth::Sick { reason } => CheckResult::Bad(reason.clone()),
            other => CheckResult::Bad(format!("{other:?}").to_lowercase()),
        },
        None => CheckResult::Broken("no etcd member was found for this host".to_owned()),
    }
}

async fn certificate(
    remote: Option<&RemoteHost>,
    port: u16,
    within: SignedDuration,
) -> CheckResult {
    let Some(remote) = remote else {
        return CheckResult::Broken("the host is unreachable".to_owned());
    };
    let Some(shown) = port_certificate::server_certificate(remote, "127.0.0.1", port).await else {
        return CheckResult::Broken(format!("no certificate is served on port {port}"));
    };
    let Some(end) = IssuedCertificate::der(&shown).map(|issued| issued.not_after) else {
        return CheckResult::Broken(format!("port {port} serves an invalid certificate"));
    };

    match ExpiryLimits::warn_within(within).state(end.duration_since(Timestamp::now())) {
        CertificateState::Fine => CheckResult::Fine,
        _ => CheckResult::Bad(format!(
            "the certificate expires at {}",
            end.strftime("%F %T UTC")
        )),
    }
}

/// Returns all names and addresses of the node, by which alerts and series may refer to it.
fn names(watched: &WatchedNode) -> Vec<&str> {
    let addresses = watched
        .node
        .iter()
        .flat_map(|one| node::addresses(one).use_for_this_node_only());
    let host = watched.host.as_deref();
    std::iter::once(watched.name.as_str())
        .chain(host)
        .chain(addresses)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::{TestCluster, view_of};
    use serde_json::json;

    fn make_node(name: &str, address: &str) -> Node {
        let node = json!({
            "metadata": { "name": name },
            "status": { "addresses": [{ "type": "InternalIP", "address": address }] },
        });
        serde_json::from_value(node).expect("a node")
    }

    #[test]
    fn a_node_with_another_name_than_its_etcd_host_counts_as_a_member() {
        let cluster = TestCluster::new();
        let site = &cluster.cx.site;
        let nodes = [
            make_node("server-b", "10.0.0.2"),
            make_node("worker-a", "10.0.0.4"),
        ];
        let hosts = map_etcd_hosts(site, &nodes);
        // A rule that selects by label gives no host to a node whose name is not in the inventory.
        let [server, worker] = nodes.each_ref().map(|one| WatchedNode {
            name: node::name(one).to_owned(),
            host: None,
            etcd_host: hosts.get(node::name(one)).cloned(),
            rule: 0,
            node: Some(one.clone()),
            is_contested: false,
        });

        let alerts = FiringAlerts::new(Duration::ZERO);
        let prober = NodeProber::new(site.clone(), Arc::default(), None, alerts, false);
        let view = view_of("+++");
        let find_id = |watched: &WatchedNode, etcd: Option<&ClusterView>| {
            let member = prober.member(watched, etcd);
            member.map(|found| found.map(|seen| seen.member.id))
        };

        assert_eq!(find_id(&server, Some(&view)), Ok(Some(2)));
        assert_eq!(find_id(&worker, Some(&view)), Ok(None));
        assert!(find_id(&server, None).is_err(), "the member is unknown");
        assert_eq!(find_id(&worker, None), Ok(None));
    }
}
