//! The observed state of a cluster: plain data, without connections and without secrets.
//!
//! A plan is a pure function of a [`ClusterState`]. The state starts empty. Where a plan meets a
//! fact that was not read yet, it stops and names it. The [`StateReader`] reads that fact, and calls
//! the plan again. So an operation reads only what its decisions need, and the same plan can be made
//! from the file of `doctor --report`.
//!
//! To add a fact, give it a field, a variant of [`StateNeed`] or [`HostNeed`], a method that returns
//! it, and an arm in the reader.

mod host;
mod known;
mod reader;
mod recording;

pub(crate) use host::{ClusterHost, HostComponents, HostNeed};
pub(crate) use known::{PlanChecks, PlanResult, PlanStop, collect_all};
pub(crate) use reader::StateReader;
pub use recording::StateRecording;

use crate::engine::StepFailure;
use crate::facts::admission::AdmissionFault;
use crate::facts::etcd::corruption::DataAgreement;
use crate::facts::node;
use crate::facts::pod_census::PodCensus;
use crate::facts::recent_backup::BackupAges;
use crate::facts::volumes::ClaimedVolumes;
use crate::facts::workloads::pod_label;
use host::ObservedHost;
use known::Known;
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::kube::{DisruptionBudget, Node, Pod, Redacted, cordoned_by};
use recording::EtcdView;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Everything that has been read about one cluster. The methods say what each fact means.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterState {
    /// By inventory name.
    hosts: BTreeMap<String, ObservedHost>,

    nodes: Known<Redacted<Vec<Node>>>,
    named_nodes: BTreeMap<String, Known<Redacted<Option<Node>>>>,
    cordoned_nodes: Known<Redacted<Vec<Node>>>,
    api_endpoint: Known<Option<String>>,
    maintenance_tools: Known<Vec<String>>,
    stalled_controllers: Known<Vec<String>>,

    /// By [`PodSelection::to_key`].
    pods: BTreeMap<String, Known<Redacted<Vec<Pod>>>>,
    pod_census: Known<PodCensus>,
    idle_templates: Known<Redacted<Vec<Pod>>>,
    /// By workload.
    admission: BTreeMap<String, Known<Option<AdmissionFault>>>,
    budgets: Known<Redacted<Vec<DisruptionBudget>>>,
    volumes: Known<ClaimedVolumes>,
    /// By node.
    attachments: Known<BTreeMap<String, Vec<String>>>,

    etcd: Known<EtcdView>,
    events_etcd: Known<Option<EtcdView>>,
    etcd_split: Known<Option<String>>,
    etcd_data: Known<DataAgreement>,
    backups: Known<BackupAges>,
}

/// A fact that a plan needs, and that has not been read yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StateNeed {
    Host(String, HostNeed),
    Nodes,
    NamedNode(String),
    CordonedNodes,
    ApiEndpoint,
    MaintenanceTools,
    StalledControllers,
    Pods(PodSelection),
    PodCensus,
    IdleTemplates,
    /// `pod` is the `namespace/name` of the workload's pod that is tried.
    Admission {
        workload: String,
        pod: String,
    },
    Budgets,
    Volumes,
    Attachments,
    Etcd,
    EventsEtcd,
    EtcdSplit,
    EtcdData,
    Backups,
}

/// The pods of one node that match a label selector. An empty selector matches all.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PodSelection {
    node: String,
    selector: String,
}

impl PodSelection {
    fn to_key(&self) -> String {
        let key = format!("{} {}", self.node, self.selector);
        key.trim_end().to_owned()
    }
}

fn look_up<'a, T>(facts: &'a BTreeMap<String, Known<T>>, key: &str) -> &'a Known<T> {
    facts.get(key).unwrap_or(&Known::NotAsked)
}

/// The hosts and the nodes.
impl ClusterState {
    pub(crate) fn host<'a>(&'a self, name: &'a str) -> ClusterHost<'a> {
        ClusterHost::new(name, self.hosts.get(name))
    }

    pub(crate) fn nodes(&self) -> PlanResult<&[Node]> {
        Ok(self.nodes.require(StateNeed::Nodes)?)
    }

    /// Returns the node that has the name of this host, without listing all nodes. `None` proves
    /// nothing: the host may be a node with another name.
    pub(crate) fn node_named(&self, host: &str) -> PlanResult<Option<&Node>> {
        if !self.nodes.is_not_asked() {
            let mut nodes = self.nodes()?.iter();
            return Ok(nodes.find(|node| node::name(node).eq_ignore_ascii_case(host)));
        }
        let need = StateNeed::NamedNode(host.to_owned());
        Ok(look_up(&self.named_nodes, host).require(need)?.as_ref())
    }

    /// Returns the cordoned nodes, without listing all nodes.
    pub(crate) fn cordoned_nodes(&self) -> PlanResult<impl Iterator<Item = &Node>> {
        let nodes: &[Node] = if self.nodes.is_not_asked() {
            self.cordoned_nodes.require(StateNeed::CordonedNodes)?
        } else {
            self.nodes()?
        };
        Ok(nodes.iter().filter(|node| cordoned_by(node).is_some()))
    }

    /// Returns the URL to which the cluster sends new nodes, or `None` if each node has a local
    /// load balancer.
    pub(crate) fn api_endpoint(&self) -> PlanResult<Option<&str>> {
        let endpoint = self.api_endpoint.require(StateNeed::ApiEndpoint)?;
        Ok(endpoint.as_deref())
    }

    /// Returns a sentence for each activity of kured, system-upgrade-controller and Cluster API.
    pub(crate) fn maintenance_tools(&self) -> PlanResult<&[String]> {
        Ok(self
            .maintenance_tools
            .require(StateNeed::MaintenanceTools)?)
    }

    /// Returns the scheduler and the controller manager, if nobody renews their Leases.
    pub(crate) fn stalled_controllers(&self) -> PlanResult<&[String]> {
        let need = StateNeed::StalledControllers;
        Ok(self.stalled_controllers.require(need)?)
    }
}

/// The applications.
impl ClusterState {
    /// Returns the pods of a node that match the label selector. An empty one matches all.
    pub(crate) fn pods_on(&self, node: &str, selector: &str) -> PlanResult<&[Pod]> {
        let selection = PodSelection {
            node: node.to_owned(),
            selector: selector.to_owned(),
        };
        Ok(look_up(&self.pods, &selection.to_key()).require(StateNeed::Pods(selection))?)
    }

    /// Returns the sums over all pods of the cluster. In a big cluster this is the slowest fact.
    pub(crate) fn pod_census(&self) -> PlanResult<&PodCensus> {
        self.volumes()?;
        self.pod_census.require(StateNeed::PodCensus)
    }

    /// Returns the pod templates of workloads that may have no pod now, and that keep data on
    /// whichever node they run.
    pub(crate) fn idle_templates(&self) -> PlanResult<&[Pod]> {
        self.volumes()?;
        Ok(self.idle_templates.require(StateNeed::IdleTemplates)?)
    }

    /// Returns why the workload would get no new pod, or `None` if it would get one. `pod` is one
    /// of its pods, from [`Self::pods_on`].
    pub(crate) fn admission_fault(
        &self,
        workload: &str,
        pod: &Pod,
    ) -> PlanResult<Option<&AdmissionFault>> {
        let need = StateNeed::Admission {
            workload: workload.to_owned(),
            pod: pod_label(pod),
        };
        Ok(look_up(&self.admission, workload).require(need)?.as_ref())
    }

    pub(crate) fn budgets(&self) -> PlanResult<&[DisruptionBudget]> {
        Ok(self.budgets.require(StateNeed::Budgets)?)
    }

    pub(crate) fn volumes(&self) -> PlanResult<&ClaimedVolumes> {
        self.volumes.require(StateNeed::Volumes)
    }

    /// Returns the names of the volumes that have a VolumeAttachment for the node.
    pub(crate) fn attachments(&self, node: &str) -> PlanResult<&[String]> {
        let by_node = self.attachments.require(StateNeed::Attachments)?;
        Ok(by_node.get(node).map_or(&[], Vec::as_slice))
    }
}

/// etcd and its backups.
impl ClusterState {
    pub(crate) fn etcd(&self) -> PlanResult<&ClusterView> {
        self.try_etcd()?.map_err(|why| why.clone().into())
    }

    /// Returns etcd's members, or the reason why they can't be read.
    pub(crate) fn try_etcd(&self) -> PlanResult<Result<&ClusterView, &StepFailure>> {
        Ok(self.etcd.attempt(StateNeed::Etcd)?.map(|etcd| &etcd.0))
    }

    /// Returns the members of kubespray's etcd for events, or `None` if the cluster has none.
    pub(crate) fn events_etcd(&self) -> PlanResult<Option<&ClusterView>> {
        let etcd = self.events_etcd.require(StateNeed::EventsEtcd)?;
        Ok(etcd.as_ref().map(|etcd| &etcd.0))
    }

    /// Returns a description of the split if the etcd hosts have different member lists.
    pub(crate) fn etcd_split(&self) -> PlanResult<Option<&str>> {
        self.etcd()?;
        Ok(self.etcd_split.require(StateNeed::EtcdSplit)?.as_deref())
    }

    pub(crate) fn etcd_data(&self) -> PlanResult<&DataAgreement> {
        self.etcd()?;
        self.etcd_data.require(StateNeed::EtcdData)
    }

    pub(crate) fn backups(&self) -> PlanResult<&BackupAges> {
        self.backups.require(StateNeed::Backups)
    }
}
