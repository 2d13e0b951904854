//! Decides whether a pod's successor may start before the pod is evicted. As in a rollout, its
//! Deployment then has a pod more for a while.

use crate::capacity::{ResourceAmount, parse_quantity, resource_limits, resource_requests};
use crate::classify_pods::ignores_cordon;
use crate::pod_census::parse_selector;
use crate::volumes::ClaimedVolumes;
use crate::workloads::workload_name;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{
    DisruptionBudget, KubeClient, KubeError, Node, Pod, TEMPLATE_HASH, controller, is_object_name,
    kubelet_version,
};
use kube::core::{ResourceExt, Selector, SelectorExt};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// With the value `false` on a Deployment or its pod template, its pods are evicted first.
const ANNOTATION: &str = "kopsrun.io/successor-first";

/// The first minor version in which a budget that counts its controllers' replicas allows evictions
/// beside a pod without a controller (<https://github.com/kubernetes/kubernetes/pull/103414>).
const FIRST_TOLERANT_MINOR: u32 = 22;

/// The reason why a pod must end before its successor starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SurgeObstacle {
    NoDeployment,
    /// The Deployment is gone, or a report lacks it.
    Unknown,
    TurnedOff,
    Strategy,
    /// Its owner allows no disruption at all.
    Veto,
    /// A budget can't count a detached pod.
    Budget,
    ToleratesCordon,
    Volume,
    Quota,
    /// The scheduler's reasons.
    Placement(String),
}

impl fmt::Display for SurgeObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoDeployment => f.write_str("only a Deployment can run an extra pod"),
            Self::Unknown => f.write_str("its strategy is unknown"),
            Self::TurnedOff => write!(f, "it has the annotation {ANNOTATION}: false"),
            Self::Strategy => f.write_str("its strategy allows no extra pod"),
            Self::Veto => f.write_str("its PodDisruptionBudget allows no disruption"),
            Self::Budget => f.write_str("its PodDisruptionBudget would not count an extra pod"),
            Self::ToleratesCordon => f.write_str("its successor may come to the cordoned node"),
            Self::Volume => f.write_str("only one node may mount its volume"),
            Self::Quota => f.write_str("a ResourceQuota has no room for an extra pod"),
            Self::Placement(why) => write!(f, "no node takes an extra pod: {why}"),
        }
    }
}

/// The settings of a Deployment that concern an extra pod.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SurgeSettings {
    pub replicas: usize,
    /// The number of pods that it may have beyond `replicas`.
    pub max_surge: usize,
    is_turned_off: bool,
}

impl SurgeSettings {
    fn parse(deployment: &Value) -> Self {
        let spec = &deployment["spec"];
        let count = |value: &Value| usize::try_from(value.as_u64()?).ok();
        let replicas = count(&spec["replicas"]).unwrap_or(1);

        // The API server fills in the default, except for the strategy Recreate.
        let surge = &spec["strategy"]["rollingUpdate"]["maxSurge"];
        let share = || {
            let percent: usize = surge.as_str()?.strip_suffix('%')?.parse().ok()?;
            Some(replicas.saturating_mul(percent).div_ceil(100))
        };

        let is_turned_off = [deployment, &spec["template"]].iter().any(|object| {
            let value = object["metadata"]["annotations"][ANNOTATION].as_str();
            value.is_some_and(|value| value.eq_ignore_ascii_case("false"))
        });
        Self {
            replicas,
            max_surge: count(surge).or_else(share).unwrap_or(0),
            is_turned_off,
        }
    }
}

/// The Deployment of a pod, as a drain needs it.
pub struct PodDeployment {
    /// Its [`workload_name`].
    pub name: String,
    pub settings: SurgeSettings,
    selector: Selector,
    /// The time for which a new pod must be Ready before it counts as available.
    pub min_ready: Duration,
}

impl PodDeployment {
    /// Returns `None` if the pod has no Deployment.
    pub async fn read(kube: &KubeClient, pod: &Pod) -> Result<Option<Self>, KubeError> {
        let owner = controller(pod);
        let owner = owner.filter(|(kind, name)| kind == "Deployment" && is_object_name(name));
        let Some(((_, name), namespace)) = owner.zip(pod.namespace()) else {
            return Ok(None);
        };
        let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/{name}");

        Ok(kube.object(&path).await?.and_then(|deployment| {
            let spec = &deployment["spec"];
            let selector = serde_json::from_value(spec["selector"].clone()).ok();
            Some(Self {
                name: workload_name(pod)?,
                settings: SurgeSettings::parse(&deployment),
                selector: parse_selector(selector.as_ref())?,
                min_ready: Duration::from_secs(spec["minReadySeconds"].as_u64().unwrap_or(0)),
            })
        }))
    }

    /// Lists its pods, also the detached ones. `pod` is any of them.
    pub async fn list_pods(&self, kube: &KubeClient, pod: &Pod) -> Result<Vec<Pod>, KubeError> {
        let pods = kube.pods_beside(pod, &self.selector).await?;
        let mut pods = pods.use_for_this_object_only();
        pods.retain(|pod| workload_name(pod).as_ref() == Some(&self.name));
        Ok(pods)
    }
}

/// The rest of a namespace's quotas. Those with a scope are left to the API server.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct QuotaRoom {
    requests: ResourceAmount,
    limits: ResourceAmount,
}

impl QuotaRoom {
    const UNLIMITED: Self = Self {
        requests: ResourceAmount::UNLIMITED,
        limits: ResourceAmount::UNLIMITED,
    };

    /// Returns the room in the pod's namespace, or `None` if that has no quota.
    pub async fn read(kube: &KubeClient, pod: &Pod) -> Result<Option<Self>, KubeError> {
        let namespace = pod.namespace().unwrap_or_default();
        let path = format!("/api/v1/namespaces/{namespace}/resourcequotas");
        Ok(Self::read_all(kube, &path).await?.remove(&namespace))
    }

    async fn read_all(kube: &KubeClient, path: &str) -> Result<BTreeMap<String, Self>, KubeError> {
        let mut rooms = BTreeMap::new();
        kube.for_each_object(path, |quota| {
            let quota = quota.use_for_this_object_only();
            let namespace = quota["metadata"]["namespace"].as_str().unwrap_or_default();
            let room = rooms.entry(namespace.to_owned());
            room.or_insert(Self::UNLIMITED).narrow(&quota);
        })
        .await?;
        Ok(rooms)
    }

    fn narrow(&mut self, quota: &Value) {
        if !quota["spec"]["scopes"].is_null() || !quota["spec"]["scopeSelector"].is_null() {
            return;
        }
        let parse = |value: &Value| parse_quantity(value.as_str().unwrap_or_default());
        let status = &quota["status"];
        for (resource, hard) in status["hard"].as_object().into_iter().flatten() {
            let (room, factor) = match resource.as_str() {
                "pods" | "count/pods" => (&mut self.requests.pods, 1.0),
                "cpu" | "requests.cpu" => (&mut self.requests.cpu, 1000.0),
                "memory" | "requests.memory" => (&mut self.requests.memory, 1.0),
                "limits.cpu" => (&mut self.limits.cpu, 1000.0),
                "limits.memory" => (&mut self.limits.memory, 1.0),
                _ => continue,
            };
            let rest = (parse(hard) - parse(&status["used"][resource])) * factor;
            *room = room.min(rest.round());
        }
    }

    /// Returns true if a successor for each of these pods fits.
    pub fn has_room_for<'a>(mut self, pods: impl IntoIterator<Item = &'a Pod>) -> bool {
        pods.into_iter().all(|pod| {
            let (requests, limits) = (resource_requests(pod), resource_limits(pod));
            let fits = self.requests.covers(requests) && self.limits.covers(limits);
            self.requests.subtract(requests);
            self.limits.subtract(limits);
            fits
        })
    }
}

/// The settings of Deployments, and the quotas of their namespaces.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SurgeRules {
    /// By [`workload_name`].
    pub deployments: BTreeMap<String, SurgeSettings>,
    /// By namespace.
    pub quotas: BTreeMap<String, QuotaRoom>,
}

/// The node that a pod leaves, and the objects that may keep the pod there.
pub struct SurgeSurroundings<'a> {
    pub node: &'a Node,
    pub budgets: &'a [DisruptionBudget],
    pub volumes: &'a ClaimedVolumes,
}

impl SurgeRules {
    /// Reads those of the whole cluster.
    pub(crate) async fn read(kube: &KubeClient) -> Result<Self, KubeError> {
        let mut deployments = BTreeMap::new();
        kube.for_each_object("/apis/apps/v1/deployments", |deployment| {
            let deployment = deployment.use_for_this_object_only();
            let [namespace, name] = ["namespace", "name"]
                .map(|field| deployment["metadata"][field].as_str().unwrap_or_default());
            let settings = SurgeSettings::parse(&deployment);
            deployments.insert(format!("Deployment {namespace}/{name}"), settings);
        })
        .await?;

        let quotas = QuotaRoom::read_all(kube, "/api/v1/resourcequotas").await?;
        Ok(Self {
            deployments,
            quotas,
        })
    }

    /// Returns `None` if the pod's successor may start first, provided that a node takes it.
    pub fn find_obstacle(
        &self,
        pod: &Pod,
        around: &SurgeSurroundings<'_>,
    ) -> Option<SurgeObstacle> {
        if controller(pod).is_none_or(|(kind, _)| kind != "Deployment") {
            return Some(SurgeObstacle::NoDeployment);
        }
        let Some(settings) = workload_name(pod).and_then(|name| self.deployments.get(&name)) else {
            return Some(SurgeObstacle::Unknown);
        };
        let guards = around.budgets.iter().filter(|budget| budget.guards(pod));
        let guards: Vec<_> = guards.collect();
        let quota = pod.namespace().and_then(|name| self.quotas.get(&name));

        Some(if guards.iter().any(|budget| budget.is_veto()) {
            SurgeObstacle::Veto
        } else if settings.is_turned_off {
            SurgeObstacle::TurnedOff
        } else if settings.max_surge == 0 {
            SurgeObstacle::Strategy
        } else if !can_count_detached(&guards, pod, around.node) {
            SurgeObstacle::Budget
        } else if ignores_cordon(pod) {
            SurgeObstacle::ToleratesCordon
        } else if !around.volumes.are_shared_by_nodes(pod) {
            SurgeObstacle::Volume
        } else if quota.is_some_and(|room| !room.has_room_for([pod])) {
            SurgeObstacle::Quota
        } else {
            return None;
        })
    }
}

/// Returns true if the pod's budgets would still guard it when it is detached, and could allow its
/// eviction.
fn can_count_detached(guards: &[&DisruptionBudget], pod: &Pod, node: &Node) -> bool {
    let [budget] = guards else {
        return guards.is_empty();
    };
    let mut labels = pod.labels().clone();
    labels.remove(TEMPLATE_HASH);
    let selector = parse_selector(budget.spec.selector.as_ref());

    // No kubelet is newer than the control plane.
    let version = ReleaseVersion::parse(kubelet_version(node).use_for_this_node_only());
    let is_tolerant = version.is_none_or(|version| version.minor >= FIRST_TOLERANT_MINOR);
    selector.is_some_and(|selector| selector.matches(&labels))
        && (is_tolerant || !budget.counts_replicas())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_objects::{make_node, make_replica, make_volume, use_claim};
    use serde_json::{from_value, json};

    struct Situation {
        deployment: Value,
        pod: Value,
        budget: Value,
        quota: Value,
        access_mode: &'static str,
        kubelet: &'static str,
    }

    fn find_obstacle(change: impl FnOnce(&mut Situation)) -> Option<SurgeObstacle> {
        let strategy = json!({ "rollingUpdate": { "maxSurge": "25%" } });
        let mut given = Situation {
            deployment: json!({ "spec": { "replicas": 1, "strategy": strategy } }),
            pod: use_claim(),
            budget: json!({ "selector": { "matchLabels": { "app": "web" } } }),
            quota: Value::Null,
            access_mode: "ReadWriteMany",
            kubelet: "v1.34.3",
        };
        change(&mut given);

        let mut room = QuotaRoom::UNLIMITED;
        room.narrow(&given.quota);
        let settings = SurgeSettings::parse(&given.deployment);
        let rules = SurgeRules {
            deployments: [("Deployment default/web".to_owned(), settings)].into(),
            quotas: [("default".to_owned(), room)].into(),
        };
        let budget = json!({ "metadata": { "namespace": "default" }, "spec": given.budget });
        let volume = make_volume(json!({ "accessModes": [given.access_mode] }), "zone", "a");
        let mut node = make_node("a", json!({}));
        let info = node
            .status
            .get_or_insert_default()
            .node_info
            .insert(Default::default());
        info.kubelet_version = given.kubelet.to_owned();

        let around = SurgeSurroundings {
            node: &node,
            budgets: &[from_value(budget).expect("a budget")],
            volumes: &ClaimedVolumes::new(vec![volume]),
        };
        rules.find_obstacle(&make_replica("web", "a", given.pod), &around)
    }

    #[test]
    fn the_deployment_and_its_volumes_must_allow_an_extra_pod() {
        assert_eq!(find_obstacle(|_| {}), None);

        for strategy in [
            json!({ "type": "Recreate" }),
            json!({ "rollingUpdate": { "maxSurge": 0 } }),
        ] {
            let found = find_obstacle(|given| given.deployment["spec"]["strategy"] = strategy);
            assert_eq!(found, Some(SurgeObstacle::Strategy));
        }
        let off = json!({ "annotations": { ANNOTATION: "False" } });
        let found = find_obstacle(|given| given.deployment["spec"]["template"]["metadata"] = off);
        assert_eq!(found, Some(SurgeObstacle::TurnedOff));

        let found = find_obstacle(|given| given.access_mode = "ReadWriteOnce");
        assert_eq!(found, Some(SurgeObstacle::Volume));
        let disk = json!([{ "name": "d", "iscsi": { "iqn": "i", "lun": 0, "targetPortal": "t" } }]);
        let found = find_obstacle(|given| given.pod["volumes"] = disk);
        assert_eq!(found, Some(SurgeObstacle::Volume));
    }

    #[test]
    fn only_a_budget_that_allows_no_disruption_is_a_veto() {
        let find = |field: &str, value, kubelet| {
            find_obstacle(|given| {
                given.budget[field] = value;
                given.kubelet = kubelet;
            })
        };
        for (field, value) in [
            ("maxUnavailable", json!(0)),
            ("maxUnavailable", json!("0%")),
            ("minAvailable", json!("100%")),
        ] {
            assert_eq!(find(field, value, "v1.34.3"), Some(SurgeObstacle::Veto));
        }
        assert_eq!(find("minAvailable", json!(1), "v1.21.0"), None);
        assert_eq!(find("minAvailable", json!("50%"), "v1.22.0"), None);

        let uncounted = Some(SurgeObstacle::Budget);
        assert_eq!(find("maxUnavailable", json!(1), "v1.21.0"), uncounted);
        let by_hash = json!({ "matchLabels": { TEMPLATE_HASH: "5d4f" } });
        assert_eq!(find("selector", by_hash, "v1.34.3"), uncounted);
    }

    #[test]
    fn a_quota_must_have_room_for_the_whole_pod() {
        let find = |resource: &str, used: &str, spec: Value| {
            find_obstacle(|given| {
                let resources = json!({ "limits": { "cpu": "100m" } });
                given.pod["containers"] = json!([{ "name": "web", "resources": resources }]);
                let status = json!({ "hard": { resource: "1" }, "used": { resource: used } });
                given.quota = json!({ "spec": spec, "status": status });
            })
        };
        let full = Some(SurgeObstacle::Quota);
        assert_eq!(find("pods", "1", json!({})), full);
        assert_eq!(find("limits.cpu", "901m", json!({})), full);
        assert_eq!(find("limits.cpu", "900m", json!({})), None);
        assert_eq!(
            find("pods", "1", json!({ "scopes": ["Terminating"] })),
            None
        );
    }
}
