//! Plays the drain of one node through: the budgets and pods that would never allow it to end, and the
//! workloads that it would interrupt. No I/O.

use crate::classify_pods::describe_owner;
use crate::placement::{PodPlacement, StrandedPod};
use crate::pod_census::PodCensus;
use crate::surge::{SurgeObstacle, SurgeSurroundings};
use crate::workloads::{
    awaits_only_finalizers, has_finished, is_terminating, pod_label, workload_name,
};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{
    DisruptionBudget, Node, Pod, controller, is_unreachable, pod_is_ready,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The controllers that do nothing about a cordon. An operator may move its pods, and lift its own
/// budget: those of CloudNativePG, Longhorn, Rook and Strimzi do.
const PLAIN_CONTROLLERS: [&str; 4] = [
    "Deployment",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
];

/// A pod that still runs so long after its grace period will not end by itself.
const STUCK_LIMIT: SignedDuration = SignedDuration::from_mins(10);

/// A budget that has lacked healthy pods for so long is not just waiting for a rollout.
const SHORTAGE_LIMIT: SignedDuration = SignedDuration::from_mins(5);

/// The effects of the drains of some nodes, one node at a time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainOutlook {
    /// A sentence for each reason why a drain would wait for ever.
    pub endless_waits: BTreeSet<String>,
    /// The deleted pods that their kubelet can't stop, each with its node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stuck_pods: BTreeSet<String>,
    /// The workloads that have no Ready pod until their successors have started on other nodes, each
    /// with the reason why those can't start first.
    pub interrupted: BTreeSet<String>,
    /// The workloads whose budgets allow evictions only because their successors start first.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unblocked: BTreeSet<String>,
}

/// The pods that leave one node.
pub struct NodeEvictions<'a> {
    pods: &'a [Pod],
    /// Those of them that fit on no other node.
    pub stranded: Vec<StrandedPod>,
    /// For each pod that must end before its successor starts, by its [`pod_label`], the reason.
    obstacles: BTreeMap<String, SurgeObstacle>,
}

impl<'a> NodeEvictions<'a> {
    /// Finds out which of the node's `pods` get their successors first. `stranded` are those that
    /// fit on no other node once they are evicted.
    pub fn new(
        node: &Node,
        pods: &'a [Pod],
        mut stranded: Vec<StrandedPod>,
        budgets: &[DisruptionBudget],
        placement: &PodPlacement<'_>,
        census: &PodCensus,
    ) -> Self {
        let around = SurgeSurroundings {
            node,
            budgets,
            volumes: placement.volumes,
        };
        let find = |pod| {
            Some((
                pod_label(pod),
                census.surge_rules.find_obstacle(pod, &around)?,
            ))
        };
        let mut obstacles: BTreeMap<_, _> = pods.iter().filter_map(find).collect();

        if obstacles.len() < pods.len() {
            for (pod, why) in placement.find_crowded(pods, crate::node::name(node)) {
                let entry = obstacles.entry(pod_label(pod));
                entry.or_insert(SurgeObstacle::Placement(why));
            }
        }
        // A spread may take the successor only while the old pod still counts.
        stranded.retain(|one| obstacles.contains_key(&one.pod));
        Self {
            pods,
            stranded,
            obstacles,
        }
    }

    fn find_obstacle(&self, pod: &Pod) -> Option<&SurgeObstacle> {
        self.obstacles.get(&pod_label(pod))
    }

    fn is_stranded(&self, pod: &Pod) -> bool {
        let label = pod_label(pod);
        self.stranded.iter().any(|one| one.pod == label)
    }
}

impl DrainOutlook {
    /// Notes those of the node's `pods` that should have ended long ago. A drain doesn't wait for the
    /// pods of an unreachable kubelet.
    pub fn add_stuck_pods(&mut self, node: &Node, pods: &[Pod], now: Timestamp) {
        let is_stuck = |pod: &&Pod| {
            let due = pod.metadata.deletion_timestamp.as_ref();
            due.is_some_and(|due| now.duration_since(due.0) > STUCK_LIMIT)
                && !awaits_only_finalizers(pod)
                && !is_unreachable(node)
        };
        let describe = |pod| format!("{} on {}", pod_label(pod), crate::node::name(node));
        self.stuck_pods
            .extend(pods.iter().filter(is_stuck).map(describe));
    }

    /// Notes the budgets that keep one of the node's `pods` because their workload is broken.
    pub fn add_broken_budgets(
        &mut self,
        node: &Node,
        pods: &[Pod],
        budgets: &[DisruptionBudget],
        now: Timestamp,
    ) {
        if is_unreachable(node) {
            return;
        }
        let asking = pods
            .iter()
            .filter(|pod| !has_finished(pod) && !is_terminating(pod) && !is_pending(pod));
        for pod in asking {
            let guards = budgets.iter().filter(|budget| budget.guards(pod));
            self.endless_waits
                .extend(guards.filter_map(|budget| describe_broken_budget(budget, pod, now)));
        }
    }

    pub fn add_node(
        &mut self,
        evictions: &NodeEvictions<'_>,
        budgets: &[DisruptionBudget],
        census: &PodCensus,
    ) {
        let mut guarded = BTreeMap::<usize, Vec<&Pod>>::new();
        let mut unprotected = BTreeMap::<String, (usize, &SurgeObstacle)>::new();
        let running = evictions.pods.iter();
        for pod in running.filter(|pod| !has_finished(pod) && !is_terminating(pod)) {
            let guards: Vec<usize> = (0..budgets.len())
                .filter(|index| budgets[*index].guards(pod))
                .collect();
            if guards.len() > 1 && !is_pending(pod) {
                let names: Vec<_> = guards.iter().map(|index| budgets[*index].name()).collect();
                self.endless_waits.insert(format!(
                    "Kubernetes never evicts the pods of {}, because several PodDisruptionBudgets select them: {}",
                    describe_owner(pod),
                    names.join(", ")
                ));
            }
            if !pod_is_ready(pod) {
                continue;
            }

            match guards[..] {
                [index] if budgets[index].status.desired_healthy > 0 => {
                    guarded.entry(index).or_default().push(pod);
                }
                _ if evictions.is_stranded(pod) => {}
                _ => {
                    if let Some(workload) = workload_name(pod)
                        && let Some(obstacle) = evictions.find_obstacle(pod)
                    {
                        unprotected.entry(workload).or_insert((0, obstacle)).0 += 1;
                    }
                }
            }
        }

        for (index, pods) in guarded {
            let budget = &budgets[index];
            let status = &budget.status;
            let mut hindered = pods
                .iter()
                .filter_map(|pod| Some((*pod, evictions.find_obstacle(pod)?)));
            let (pod, obstacle) = match hindered.next() {
                Some((pod, obstacle)) => (pod, Some(obstacle)),
                None => (pods[0], None),
            };
            if obstacle.is_none() && status.current_healthy == status.desired_healthy {
                self.unblocked
                    .extend(pods.iter().map(|pod| describe_owner(pod)));
            }

            let stranded = pods.iter().filter(|pod| evictions.is_stranded(pod));
            let wait = describe_endless_wait(budget, pod, stranded.count(), obstacle);
            self.endless_waits.extend(wait);
        }

        for (workload, (count, obstacle)) in unprotected {
            if census.ready_counts.get(&workload) == Some(&count) {
                self.interrupted.insert(format!("{workload} ({obstacle})"));
            }
        }
    }
}

/// Kubernetes evicts a Pending pod without asking any budget.
fn is_pending(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    status.and_then(|status| status.phase.as_deref()) == Some("Pending")
}

/// Returns true if an operator may lift the budget when the pod's node is cordoned.
fn may_be_lifted(budget: &DisruptionBudget, pod: &Pod) -> bool {
    let is_plain = controller(pod).is_some_and(|(kind, _)| PLAIN_CONTROLLERS.contains(&&*kind));
    !is_plain || budget.metadata.owner_references.is_some()
}

/// Says why the budget keeps the pod until somebody repairs its workload, or returns `None` if it
/// doesn't.
fn describe_broken_budget(budget: &DisruptionBudget, pod: &Pod, now: Timestamp) -> Option<String> {
    let status = &budget.status;
    let evicts_unhealthy =
        budget.spec.unhealthy_pod_eviction_policy.as_deref() == Some("AlwaysAllow");
    let is_kept = if pod_is_ready(pod) {
        status.disruptions_allowed == 0 && status.current_healthy < status.expected_pods
    } else {
        status.current_healthy < status.desired_healthy && !evicts_unhealthy
    };

    let mut changes = status
        .conditions
        .iter()
        .flat_map(|one| &one.last_transition_time);
    let is_old = changes.any(|time| now.duration_since(time.0) > SHORTAGE_LIMIT);
    let mut containers = pod
        .status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten());
    let crashes = containers.any(|container| !container.ready && container.restart_count > 1);
    if !is_kept || !(is_old || crashes) || may_be_lifted(budget, pod) {
        return None;
    }

    let remedy = if pod_is_ready(pod) {
        "repair the others"
    } else {
        "repair them, or set its `unhealthyPodEvictionPolicy: AlwaysAllow`"
    };
    Some(format!(
        "PodDisruptionBudget {} of {} has only {} of {} pods healthy: {remedy}",
        budget.name(),
        describe_owner(pod),
        status.current_healthy,
        status.expected_pods
    ))
}

/// Says why the budget never lets its pods leave a node, or returns `None` if it may. `pod` is one
/// of these pods, of which `stranded` fit on no other node. `obstacle` is `None` if all get their
/// successors first.
fn describe_endless_wait(
    budget: &DisruptionBudget,
    pod: &Pod,
    stranded: usize,
    obstacle: Option<&SurgeObstacle>,
) -> Option<String> {
    let status = &budget.status;
    if may_be_lifted(budget, pod) || status.expected_pods == 0 {
        return None;
    }

    let subject = format!(
        "PodDisruptionBudget {} of {} requires {} of {} pods",
        budget.name(),
        describe_owner(pod),
        status.desired_healthy,
        status.expected_pods
    );
    let cause = match obstacle {
        None | Some(SurgeObstacle::NoDeployment | SurgeObstacle::Unknown | SurgeObstacle::Veto) => {
            String::new()
        }
        Some(obstacle) => format!(" ({obstacle})"),
    };
    let pods = status
        .expected_pods
        .saturating_add(obstacle.is_none().into());
    match usize::try_from(pods.saturating_sub(status.desired_healthy)) {
        Ok(0) | Err(_) => Some(format!("{subject}, so it never allows an eviction{cause}")),
        Ok(spare) if stranded > spare => Some(format!(
            "{subject}, and {stranded} on one node fit on no other node"
        )),
        Ok(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_objects::{make_node, make_pod, make_replica};
    use crate::volumes::ClaimedVolumes;
    use kopsrun_cluster::kube::node_of;
    use serde_json::{from_value, json};

    fn make_budget(desired: i32, expected: i32) -> DisruptionBudget {
        let budget = json!({
            "metadata": { "name": "keep", "namespace": "default" },
            "spec": { "selector": { "matchLabels": { "app": "web" } } },
            "status": { "desiredHealthy": desired, "expectedPods": expected },
        });
        from_value(budget).expect("a budget")
    }

    /// Drains the node `a`. The workload has a pod on each of `nodes`.
    fn drain(nodes: &[&str], is_stranded: bool, budgets: &[DisruptionBudget]) -> DrainOutlook {
        let all: Vec<_> = nodes
            .iter()
            .map(|node| make_pod("web", node, json!({})))
            .collect();
        let stranded = is_stranded.then(|| StrandedPod {
            pod: "default/web-a".to_owned(),
            workload: String::new(),
            description: String::new(),
        });
        play(&all, stranded.into_iter().collect(), budgets)
    }

    /// Drains the node `a` of a cluster with two nodes. The Deployment `web` allows an extra pod.
    fn play(all: &[Pod], stranded: Vec<StrandedPod>, budgets: &[DisruptionBudget]) -> DrainOutlook {
        let mut census = PodCensus::from_pods(all);
        let settings = json!({ "replicas": 1, "max_surge": 1, "is_turned_off": false });
        let rules = json!({ "deployments": { "Deployment default/web": settings }, "quotas": {} });
        census.surge_rules = from_value(rules).expect("rules");
        let mut nodes = ["a", "b"].map(|name| make_node(name, json!({})));
        for node in &mut nodes {
            node.metadata
                .labels
                .get_or_insert_default()
                .insert("zone".into(), "1".into());
        }
        let volumes = ClaimedVolumes::default();
        let placement = PodPlacement::new(&nodes, &census, &volumes);

        let mut pods = all.to_vec();
        pods.retain(|pod| node_of(pod) == Some("a"));
        let evictions =
            NodeEvictions::new(&nodes[0], &pods, stranded, budgets, &placement, &census);
        let mut outlook = DrainOutlook::default();
        outlook.add_node(&evictions, budgets, &census);
        outlook
    }

    #[test]
    fn a_budget_that_can_never_be_met_is_found() {
        let find = |nodes: &[&str], is_stranded, budgets: &[DisruptionBudget]| {
            drain(nodes, is_stranded, budgets)
                .endless_waits
                .into_iter()
                .collect::<String>()
        };
        let one_of_two = make_budget(1, 2);
        let twice = [one_of_two.clone(), one_of_two.clone()];

        assert!(find(&["a"], false, &[make_budget(1, 1)]).contains("never allows an eviction"));
        assert!(find(&["a", "a"], true, &twice[..1]).contains("2 on one node fit on no other"));
        assert!(find(&["a", "b"], false, &twice).contains("several PodDisruptionBudgets"));
        assert_eq!(find(&["a", "a"], false, &twice[..1]), "");
        assert_eq!(find(&["a", "b"], true, &twice[..1]), "");
    }

    #[test]
    fn a_successor_that_starts_first_spares_the_budget_and_the_downtime() {
        let drain = |spec, budgets: &[DisruptionBudget]| {
            let outlook = play(&[make_replica("web", "a", spec)], Vec::new(), budgets);
            let lines = outlook.endless_waits.into_iter().chain(outlook.interrupted);
            lines.collect::<String>()
        };
        assert_eq!(drain(json!({}), &[]), "");
        assert_eq!(drain(json!({}), &[make_budget(1, 1)]), "");
        assert!(drain(json!({}), &[make_budget(2, 1)]).ends_with("never allows an eviction"));

        let term =
            json!({ "topologyKey": "zone", "labelSelector": { "matchLabels": { "app": "web" } } });
        let apart = json!({ "affinity": { "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [term] } } });
        let why = "(no node takes an extra pod: pod anti-affinity)";
        assert_eq!(
            drain(apart.clone(), &[]),
            format!("Deployment default/web {why}")
        );
        assert!(drain(apart, &[make_budget(1, 1)]).ends_with(&format!("an eviction {why}")));
    }

    #[test]
    fn a_pod_is_stuck_if_it_outlasts_its_grace_period_for_long() {
        let is_stuck = |grace: i64, minutes| {
            let mut pod = make_pod("web", "a", json!({}));
            pod.metadata.deletion_timestamp = from_value(json!("1970-01-01T00:00:00Z")).ok();
            pod.metadata.deletion_grace_period_seconds = Some(grace);
            let now = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes);
            let mut outlook = DrainOutlook::default();
            outlook.add_stuck_pods(&make_node("a", json!({})), &[pod], now);
            !outlook.stuck_pods.is_empty()
        };
        assert!(is_stuck(30, 11));
        assert!(!is_stuck(30, 9));
        assert!(!is_stuck(0, 11), "only a finalizer keeps it");
    }

    #[test]
    fn a_budget_that_has_long_lacked_a_pod_keeps_the_others() {
        let mut budget = make_budget(1, 2);
        budget.status.current_healthy = 1;
        let since = json!([{ "lastTransitionTime": "1970-01-01T00:00:00Z" }]);
        budget.status.conditions = from_value(since).expect("conditions");
        let healthy = make_pod("web", "a", json!({}));
        let mut broken = healthy.clone();
        broken.status = None;
        let describe = |budget: &DisruptionBudget, pod, minutes| {
            let now = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes);
            describe_broken_budget(budget, pod, now).unwrap_or_default()
        };

        assert!(describe(&budget, &healthy, 6).ends_with("1 of 2 pods healthy: repair the others"));
        assert_eq!(describe(&budget, &healthy, 4), "");
        assert_eq!(describe(&budget, &broken, 6), "");

        budget.status.current_healthy = 0;
        assert!(describe(&budget, &broken, 6).contains("AlwaysAllow"));
        budget.spec.unhealthy_pod_eviction_policy = Some("AlwaysAllow".to_owned());
        assert_eq!(describe(&budget, &broken, 6), "");
    }

    #[test]
    fn an_operator_may_lift_its_own_budget() {
        let mut budget = make_budget(1, 1);
        budget.metadata.owner_references = Some(vec![Default::default()]);
        assert_eq!(drain(&["a"], false, &[budget]), DrainOutlook::default());
    }

    #[test]
    fn a_workload_with_all_its_pods_on_the_node_is_interrupted() {
        let count = |nodes: &[&str], budgets: &[DisruptionBudget]| {
            drain(nodes, false, budgets).interrupted.len()
        };
        assert_eq!(count(&["a"], &[]), 1);
        assert_eq!(count(&["a"], &[make_budget(0, 1)]), 1);
        assert_eq!(count(&["a", "a"], &[]), 1);
        assert_eq!(count(&["a", "a"], &[make_budget(1, 2)]), 0);
        assert_eq!(count(&["a", "b"], &[]), 0);
    }
}
