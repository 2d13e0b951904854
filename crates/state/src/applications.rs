//! The facts about pods, workloads and volumes.

use super::{ClusterState, PlanChecks, PlanResult, StateReader};
use kopsrun_cluster::kube::{DisruptionBudget, Node, Pod, Redacted};
use kopsrun_facts::admission::{self, AdmissionFault};
use kopsrun_facts::api_extensions::list_webhooks;
use kopsrun_facts::data_copies::ApplicationData;
use kopsrun_facts::kubeadm_add_ons::AddOnState;
use kopsrun_facts::leaving_pods::{FragilePods, LeavingPods, PodSurroundings};
use kopsrun_facts::local_images::{find_missing_image, list_local_images};
use kopsrun_facts::node;
use kopsrun_facts::pod_census::PodCensus;
use kopsrun_facts::volumes::ClaimedVolumes;
use kopsrun_facts::workloads::{pod_label, read_idle_templates};
use kopsrun_step_engine::OperationError;
use std::cell::RefCell;
use std::collections::BTreeMap;
use tokio::sync::{OnceCell, Semaphore};

/// The input of the dry runs that show whether a workload would get a new pod.
pub(super) struct AdmissionTrials {
    /// The pods of the state with all their fields, by `namespace/name`.
    whole_pods: RefCell<BTreeMap<String, Pod>>,
    permits: Semaphore,
    webhooks: OnceCell<Vec<serde_json::Value>>,
    /// Read only if a pod never pulls its image.
    places: OnceCell<(Vec<Node>, ClaimedVolumes)>,
}

impl Default for AdmissionTrials {
    fn default() -> Self {
        Self {
            whole_pods: RefCell::default(),
            permits: Semaphore::new(admission::AT_ONCE),
            webhooks: OnceCell::new(),
            places: OnceCell::new(),
        }
    }
}

impl AdmissionTrials {
    /// Keeps those of the pods that [`ClusterState::admission_fault`] may be asked about.
    fn keep_samples(&self, pods: &[Pod]) {
        let samples = admission::choose_samples(pods).into_values();
        let by_label = samples.map(|pod| (pod_label(pod), pod.clone()));
        self.whole_pods.borrow_mut().extend(by_label);
    }
}

impl StateReader {
    /// Starts with pods that the caller has just listed, for [`ClusterState::admission_fault`].
    pub fn with_pods(self, pods: &[Pod]) -> Self {
        self.state.admission.keep_samples(pods);
        self
    }
}

impl ClusterState {
    /// Returns the pods of a node that match the label selector. An empty one matches all.
    pub fn pods_on(&self, node: &str, selector: &str) -> PlanResult<&[Pod]> {
        if self.is_lost_node(node) {
            return Ok(&[]);
        }

        let selection = format!("{node} {selector}");
        let node = node.to_owned();
        let selector = selector.to_owned();
        let pods = self.observe(&["pods", selection.trim_end()], async move |reader| {
            let pods = reader.kube().await?.pods_on(&node, &selector).await?;
            let pods = pods.use_for_this_object_only();

            let by_label = pods.iter().map(|pod| (pod_label(pod), pod.clone()));
            let trials = &reader.state.admission;
            trials.whole_pods.borrow_mut().extend(by_label);
            Ok(Redacted::new(pods))
        })?;
        Ok(pods)
    }

    /// Returns the pods of these nodes that can't be evicted without a loss. It is much faster than
    /// [`Self::leaving_pods`].
    pub fn fragile_pods(&self, nodes: &[&str], selector: &str) -> PlanResult<&FragilePods> {
        let key = ["fragile_pods", &nodes.join(","), selector];
        let names: Vec<_> = nodes.iter().map(ToString::to_string).collect();
        let selector = selector.to_owned();
        self.observe(&key, async move |reader| {
            FragilePods::read(reader.kube().await?, &names, &selector).await
        })
    }

    /// Returns the sums over the pods that leave these nodes in a drain. Unlike [`Self::pods_on`],
    /// it can be used for thousands of nodes. Those of them for which `returns_first` is true count
    /// as uncordoned.
    pub fn leaving_pods(
        &self,
        nodes: &[&str],
        selector: &str,
        returns_first: fn(&Node) -> bool,
    ) -> PlanResult<&LeavingPods> {
        PlanChecks::default()
            .and(&self.nodes())
            .and(&self.budgets())
            .and(&self.volumes())
            .finish()?;

        let key = ["leaving_pods", &nodes.join(","), selector];
        let names: Vec<_> = nodes.iter().map(ToString::to_string).collect();
        let selector = selector.to_owned();
        self.observe(&key, async move |reader| {
            let kube = reader.kube().await?;
            let mut all = reader.state.nodes()?.to_vec();
            for node in &mut all {
                if returns_first(node) && names.iter().any(|name| name == node::name(node)) {
                    node.spec.get_or_insert_default().unschedulable = None;
                }
            }
            let around = PodSurroundings {
                nodes: &all,
                budgets: reader.state.budgets()?,
                volumes: reader.state.volumes()?,
            };
            let keep_whole = |pods: &[Pod]| reader.state.admission.keep_samples(pods);

            reader.show_progress("checking the pods of the nodes");
            let pods = LeavingPods::read(kube, &names, &selector, &around, keep_whole).await;
            reader.show_progress("");
            pods
        })
    }

    /// Returns the state of one of [`ADD_ONS`](kopsrun_facts::kubeadm_add_ons::ADD_ONS).
    pub fn kubeadm_add_on(
        &self,
        name: &'static str,
        resource: &'static str,
    ) -> PlanResult<&AddOnState> {
        self.observe(&["kubeadm_add_ons", resource, name], async move |reader| {
            AddOnState::read(reader.kube().await?, name, resource).await
        })
    }

    /// Returns the names of the CSI drivers that are registered on the node.
    pub fn csi_drivers(&self, node: &str) -> PlanResult<&[String]> {
        let name = node.to_owned();
        self.observe(&["csi_drivers", node], async move |reader| {
            Ok(reader.kube().await?.drivers(&name).await?)
        })
        .map(Vec::as_slice)
    }

    /// Returns the sums over all pods of the cluster. In a big cluster this is the slowest fact.
    pub fn pod_census(&self) -> PlanResult<&PodCensus> {
        self.volumes()?;
        self.observe(&["pod_census"], async |reader| {
            PodCensus::read(reader.kube().await?, reader.state.volumes()?).await
        })
    }

    /// Returns the pod templates of workloads that may have no pod now, and that keep data on
    /// whichever node they run.
    pub fn idle_templates(&self) -> PlanResult<&[Pod]> {
        self.volumes()?;
        let templates = self.observe(&["idle_templates"], async |reader| {
            let volumes = reader.state.volumes()?;
            let kube = reader.kube().await?;
            let templates = read_idle_templates(kube, &|pod| volumes.has_unpinned(pod)).await?;
            Ok(Redacted::new(templates))
        })?;
        Ok(templates)
    }

    /// Returns why the workload would get no new pod, or `None` if it would get one. `pod` is one
    /// of its pods, from [`Self::pods_on`], [`Self::leaving_pods`] or [`StateReader::with_pods`].
    pub fn admission_fault(
        &self,
        workload: &str,
        pod: &Pod,
    ) -> PlanResult<Option<&AdmissionFault>> {
        let label = pod_label(pod);
        self.observe(&["admission", workload], async move |reader| {
            let trials = &reader.state.admission;
            let pod = trials.whole_pods.borrow().get(&label).cloned();
            let pod =
                pod.ok_or_else(|| OperationError::new(format!("the pod {label} was not read")))?;

            let kube = reader.kube().await?;
            let webhooks = trials
                .webhooks
                .get_or_try_init(|| list_webhooks(kube))
                .await?;
            let _permit = trials.permits.acquire().await;
            if !list_local_images(&pod).is_empty() {
                let read = async || {
                    Ok::<_, OperationError>((
                        kube.nodes().await?,
                        ClaimedVolumes::read(kube).await?,
                    ))
                };
                let (nodes, volumes) = trials.places.get_or_try_init(read).await?;
                if let Some(image) = find_missing_image(kube, &pod, nodes, volumes).await? {
                    return Ok(Some(AdmissionFault::MissingImage { image }));
                }
            }
            admission::find_fault(kube, &pod, webhooks).await
        })
        .map(Option::as_ref)
    }

    /// Returns the applications' data sets with their copies.
    pub fn data_copies(&self) -> PlanResult<&ApplicationData> {
        self.observe(&["data_copies"], async |reader| {
            ApplicationData::read(&reader.site, reader.kube().await?).await
        })
    }

    pub fn budgets(&self) -> PlanResult<&[DisruptionBudget]> {
        let budgets = self.observe(&["budgets"], async |reader| {
            let budgets = reader.kube().await?.budgets().await?;
            Ok(Redacted::new(budgets.use_to_refuse_or_wait()))
        })?;
        Ok(budgets)
    }

    pub fn volumes(&self) -> PlanResult<&ClaimedVolumes> {
        self.observe(&["volumes"], async |reader| {
            ClaimedVolumes::read(reader.kube().await?).await
        })
    }

    /// Returns the names of the volumes that have a VolumeAttachment for the node.
    pub fn attachments(&self, node: &str) -> PlanResult<&[String]> {
        let by_node = self.observe(&["attachments"], async |reader| {
            Ok(reader.kube().await?.list_attachments().await?)
        })?;
        Ok(by_node.get(node).map_or(&[], Vec::as_slice))
    }
}
