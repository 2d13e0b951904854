//! The losses of applications when a node leaves: pods that no other node can take, and data that
//! is stored on the node's machine.

use super::{RemoveFacts, RemoveGoal, RemoveOptions};
use crate::data_gate::refuse_last_copies;
use crate::drain::{self, PodSurvey, advise_downtime};
use kopsrun_cluster::kube::{Node, Pod, controller, node_of};
use kopsrun_facts::data_copies::{DataSet, NodeDisks};
use kopsrun_facts::drain_outlook::{DrainOutlook, NodeEvictions};
use kopsrun_facts::node::{self, selector::HOSTNAME};
use kopsrun_facts::placement::{PodPlacement, StrandedPod};
use kopsrun_facts::pod_census::PodCensus;
use kopsrun_facts::volumes::{ClaimedVolumes, LocalVolume, list_host_paths};
use kopsrun_facts::workloads::{is_bound_to_node, pod_label};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanResult};
use kopsrun_step_engine::hint::{OperatorHint, quote_value, suggest_command, suggest_options};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanEffects, PlanImpact};

#[derive(Debug, Clone, Default)]
pub struct NodeLosses {
    pub(super) stranded: Vec<StrandedPod>,
    pub(super) outlook: DrainOutlook,
    /// The volumes with data on the node's machine. Empty for a drain.
    pub(super) volumes: Vec<LocalVolume>,
    /// Volumes that have a VolumeAttachment for the node.
    pub(super) attachments: Vec<String>,
    /// The side effects of the evictions, one sentence each.
    pub(super) side_effects: Vec<String>,
    /// The hostPath volumes of DaemonSet pods. Every node has its own, so they need no consent.
    pub(super) daemon_volumes: Vec<String>,
    /// The node's static pods that are not part of Kubernetes itself.
    pub(super) static_pods: Vec<String>,
}

fn is_of_kind(pod: &Pod, wanted: &str) -> bool {
    controller(pod).is_some_and(|(kind, _)| kind == wanted)
}

/// Finds the files and directories on the machine with data of pods that may have run there. This
/// includes pods that an earlier drain has moved away, and workloads that have no pod now.
fn find_left_behind(
    machine: ClusterHost<'_>,
    state: &ClusterState,
) -> PlanResult<Vec<LocalVolume>> {
    let census = state.pod_census();
    let idle = state.idle_templates();
    PlanChecks::default().and(&census).and(&idle).finish()?;
    let pods: Vec<_> = census?.with_host_data.iter().chain(idle?).collect();

    let mut candidates = state.volumes()?.list_unpinned(&pods);
    let paths: Vec<_> = candidates.iter().map(|(path, _)| *path).collect();
    let with_data = machine.list_with_data(&paths)?;
    candidates.retain(|(path, _)| with_data.contains(path));
    Ok(candidates.into_iter().map(|(_, volume)| volume).collect())
}

/// Returns an uncordoned node called `name`, with the labels, taints and capacity of `like`.
fn rename_node(like: Option<&Node>, name: &str) -> Node {
    let mut node = like.cloned().unwrap_or_default();
    node.metadata.name = Some(name.to_owned());
    node.metadata
        .labels
        .get_or_insert_default()
        .insert(HOSTNAME.to_owned(), name.to_lowercase());
    node.spec.get_or_insert_default().unschedulable = None;
    node
}

/// Returns the node that will take the place of the node `name`, unless it has joined already.
fn imagine_successor(options: &RemoveOptions, name: &str, nodes: &[Node]) -> Option<Node> {
    let host = options.successor.as_ref()?;
    if nodes
        .iter()
        .any(|node| node::name(node).eq_ignore_ascii_case(host))
    {
        return None;
    }
    let own = nodes.iter().find(|node| node::name(node) == name);
    Some(rename_node(own, host))
}

impl NodeLosses {
    /// Returns the losses if the node `name` leaves. `machine` is its own machine, if the node is
    /// removed and that is reachable.
    pub(super) fn from_state(
        options: &RemoveOptions,
        name: &str,
        machine: Option<ClusterHost<'_>>,
        nodes: &[Node],
        survey: &PodSurvey,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let evicted = survey.list_leaving();
        let is_removal = options.goal == RemoveGoal::Remove;
        if evicted.is_empty() && !is_removal {
            return Ok(Self::default());
        }

        // The census and the search read all pods of the cluster, so they are left out if possible.
        let no_pods = PodCensus::default();
        let census = if evicted.is_empty() {
            Ok(&no_pods)
        } else {
            state.pod_census()
        };
        let left_behind = match machine {
            Some(machine) if !comes_back(options) => find_left_behind(machine, state),
            _ => Ok(Vec::new()),
        };
        let attachments = if is_removal {
            state.attachments(name)
        } else {
            Ok(&[][..])
        };
        let volumes = state.volumes();
        let checks = PlanChecks::default().and(&volumes).and(&census);
        checks.and(&left_behind).and(&attachments).finish()?;

        let volumes = volumes?;
        let census = census?;
        let own_pods = if is_removal {
            state.pods_on(name, "")?
        } else {
            &[]
        };
        let successor = imagine_successor(options, name, nodes);
        let placement = PodPlacement::new(nodes.iter().chain(&successor), census, volumes);

        let mut losses = Self::find(
            options, name, nodes, own_pods, volumes, &placement, &evicted,
        );
        losses.attachments = attachments?.to_vec();
        losses.side_effects = survey.describe_side_effects(volumes);
        losses.add_volumes(left_behind?);

        if survey.evict.is_empty() {
            return Ok(losses);
        }
        let own = nodes.iter().find(|one| node::name(one) == name);
        if let Some(own) = own {
            losses.outlook.add_stuck_pods(own, &evicted, state.now());
        }
        if let Some(only) = drain::find_only_node(nodes)
            && successor.is_none()
        {
            losses.side_effects.push(drain::describe_only_node(only));
        } else if let Some(own) = own {
            let budgets = state.budgets()?;
            let evictions =
                NodeEvictions::new(own, &evicted, losses.stranded, budgets, &placement, census);
            let outlook = &mut losses.outlook;
            outlook.add_node(&evictions, budgets, census);
            outlook.add_broken_budgets(own, &evicted, budgets, state.now());
            losses.stranded = evictions.stranded;
        }
        Ok(losses)
    }

    /// Finds the stranded pods and the volumes. `pods` includes at least those of the node `name`, and
    /// `evicted` are those that leave it.
    pub(super) fn find(
        options: &RemoveOptions,
        name: &str,
        nodes: &[Node],
        pods: &[Pod],
        volumes: &ClaimedVolumes,
        placement: &PodPlacement<'_>,
        evicted: &[Pod],
    ) -> Self {
        let own = nodes.iter().find(|one| node::name(one) == name);
        let mut losses = Self {
            stranded: placement.find_stranded(evicted, name, options.goal == RemoveGoal::Drain),
            ..Self::default()
        };

        if options.goal == RemoveGoal::Remove {
            // An earlier run may have deleted the node.
            let own = own.cloned().unwrap_or_else(|| rename_node(None, name));
            losses.volumes = volumes.find_local(&own, nodes, evicted);

            let is_of_system = |pod: &Pod| {
                let class = pod
                    .spec
                    .as_ref()
                    .and_then(|spec| spec.priority_class_name.as_deref());
                pod.metadata.namespace.as_deref() == Some("kube-system")
                    || class == Some("system-node-critical")
            };
            let mut staying: Vec<_> = pods
                .iter()
                .filter(|pod| node_of(pod) == Some(name) && !is_of_system(pod))
                .collect();
            staying.retain(|pod| is_bound_to_node(pod));
            losses.daemon_volumes = list_host_paths(&staying)
                .into_iter()
                .map(|(_, volume)| volume.description)
                .collect();
            staying.retain(|pod| is_of_kind(pod, "Node"));
            losses.static_pods = staying.into_iter().map(pod_label).collect();
        }
        losses
    }

    /// Adds the volumes that pods have left behind on the machine, without claims and workloads.
    /// These pods run on other nodes, so they keep their claims and have to stay Ready.
    fn add_volumes(&mut self, left_behind: Vec<LocalVolume>) {
        for volume in left_behind {
            if !self.volumes.iter().any(|known| known.name == volume.name) {
                self.volumes.push(LocalVolume {
                    claim: None,
                    workloads: Default::default(),
                    ..volume
                });
            }
        }
    }
}

fn list_volumes<'a>(volumes: impl IntoIterator<Item = &'a LocalVolume>) -> String {
    list_some(volumes.into_iter().map(|volume| &volume.description))
}

pub(super) fn advise_abandoning() -> OperatorHint {
    suggest_options(
        "copy the data that you need; then, to give the volumes up",
        "--abandon-volumes",
    )
}

/// Returns true if the node is replaced by one with the same name.
pub(super) fn comes_back(options: &RemoveOptions) -> bool {
    options.replaced && options.successor.is_none()
}

impl RemoveFacts {
    /// Returns true if the machine's disks leave the cluster, or are already lost.
    fn loses_disks(&self, options: &RemoveOptions) -> bool {
        options.goal == RemoveGoal::Remove && (!comes_back(options) || self.machine_is_gone())
    }

    /// Returns the pods that stay Pending for another reason than a lost volume.
    fn list_stranded(&self, options: &RemoveOptions) -> Vec<&StrandedPod> {
        let loses_data = |pod: &StrandedPod| {
            self.loses_disks(options)
                && self
                    .at_stake
                    .volumes
                    .iter()
                    .any(|volume| volume.workloads.contains(&pod.workload))
        };
        self.at_stake
            .stranded
            .iter()
            .filter(|pod| !loses_data(pod))
            .collect()
    }

    /// Returns true if the removal gives up disks, and the operator has not agreed to lose data.
    /// Data that is already lost needs no consent, but a machine that is only powered off, or has a
    /// new address, still has its disks.
    pub(super) fn needs_consent_for_data(&self, options: &RemoveOptions) -> bool {
        let has_disks = self.there && (!self.other_machine || self.former_address.is_some());
        self.loses_disks(options) && has_disks && !options.abandon_volumes
    }

    fn list_disks(&self) -> NodeDisks {
        NodeDisks::new([self.node.as_str()], &self.at_stake.volumes)
    }

    /// Returns the data set of which the volume has only one copy among several healthy ones.
    fn find_spare_copy(&self, volume: &LocalVolume) -> Option<&DataSet> {
        let claim = volume.name_claim()?;
        self.data.find_spare_copy(&claim, &self.list_disks())
    }

    /// Returns the volumes on the machine whose data is not known to be on another node too.
    fn list_unique_volumes(&self) -> Vec<&LocalVolume> {
        let volumes = self.at_stake.volumes.iter();
        let unique = volumes.filter(|volume| self.find_spare_copy(volume).is_none());
        unique.collect()
    }

    pub(super) fn check_last_copies(&self, options: &RemoveOptions) -> Result<(), OperationError> {
        if !self.needs_consent_for_data(options) {
            return Ok(());
        }
        refuse_last_copies(&self.data, &self.list_disks())
            .map_err(|why| why.hint(advise_abandoning()))
    }

    /// Refuses the loss of volumes that the operator has not agreed to.
    pub(super) fn check_volumes(&self, options: &RemoveOptions) -> Result<(), OperationError> {
        let volumes = self.list_unique_volumes();
        if volumes.is_empty() || !self.needs_consent_for_data(options) {
            return Ok(());
        }
        Err(OperationError::new(format!(
            "these volumes have their data on the machine of {}, which leaves the cluster: {}",
            self.node,
            list_volumes(volumes)
        ))
        .hint(advise_abandoning()))
    }

    /// Refuses a drain that would never end. The pods of a machine that is gone need no eviction,
    /// also while Kubernetes still takes them for Ready.
    pub(super) fn check_budgets(&self, options: &RemoveOptions) -> Result<(), OperationError> {
        if self.machine_is_gone() || self.other_machine {
            return Ok(());
        }
        drain::refuse_endless_drain(&self.at_stake.outlook, &options.drain)
    }

    /// Refuses if pods would stay Pending, and the operator has not agreed to that.
    pub(super) fn check_downtime(&self, options: &RemoveOptions) -> Result<(), OperationError> {
        let node = &self.node;
        let stranded = self.list_stranded(options);
        if stranded.is_empty()
            || comes_back(options)
            || self.machine_is_gone()
            || options.drain.allow_downtime
        {
            return Ok(());
        }
        Err(OperationError::new(format!(
            "no other node can take these pods of {node}: {}",
            list_some(stranded.iter().map(|pod| &pod.description))
        ))
        .hint(suggest_command(
            "add or uncordon a node that they can run on; to check the nodes",
            "kopsrun status",
        ))
        .hint(advise_downtime()))
    }

    pub(super) fn describe_losses(&self, options: &RemoveOptions) -> Vec<String> {
        let node = &self.node;
        let at_stake = &self.at_stake;
        let mut notes = Vec::new();

        let stranded = self.list_stranded(options);
        if !stranded.is_empty() {
            let until = if comes_back(options) {
                " until the node is back"
            } else {
                ""
            };
            notes.push(PlanImpact::Downtime.describe(format!(
                "no other node can take these pods, so they are Pending{until}: {}",
                list_some(stranded.iter().map(|pod| &pod.description))
            )));
        }

        if self.loses_disks(options) {
            notes.extend(self.data.describe_removal(&self.list_disks()));
            let lost = list_volumes(self.list_unique_volumes());
            if !lost.is_empty() {
                notes.push(PlanImpact::Lost.describe(format!(
                    "the data of these volumes, which are on the old machine of {node}: {lost}"
                )));
            }
            let spare = at_stake
                .volumes
                .iter()
                .filter(|one| self.find_spare_copy(one).is_some());
            let spare = list_volumes(spare);
            if !spare.is_empty() {
                notes.push(format!(
                    "these copies go with the machine, and their pods need new volumes afterwards: {spare}"
                ));
            }
        } else {
            notes.extend(self.data.describe_outages(&[node.as_str()]));
            let kept = list_volumes(&at_stake.volumes);
            if !kept.is_empty() {
                notes.push(format!(
                    "these volumes keep their data on the machine of {node}: {kept}"
                ));
            }
        }

        if !self.machine_is_gone() {
            notes.extend(drain::describe_outlook(&at_stake.outlook));
        }
        notes.extend(at_stake.side_effects.iter().cloned());
        if !at_stake.daemon_volumes.is_empty() && self.loses_disks(options) {
            notes.push(PlanImpact::Lost.describe(format!(
                "what DaemonSet and static pods keep on the machine, in {}",
                list_some(&at_stake.daemon_volumes)
            )));
        }
        if !at_stake.static_pods.is_empty() {
            notes.push(PlanImpact::Lost.describe(format!("these static pods end with the node, and kubeadm reset deletes their manifests: {}", list_some(&at_stake.static_pods))));
        }
        if !at_stake.attachments.is_empty() {
            notes.push(format!(
                "volumes attached to {node}: {}",
                list_some(&at_stake.attachments)
            ));
        }
        notes
    }

    /// Announces the data sets that have a copy fewer after the run.
    fn add_reduced_data(&self, options: &RemoveOptions, effects: &mut PlanEffects) {
        let disks = self.list_disks();
        let is_drain = options.goal == RemoveGoal::Drain;
        let mut names = Vec::new();
        for (key, set) in &self.data.sets {
            if set.is_stored_on(&disks) || is_drain && set.is_on(&self.node) {
                effects.reduced_data.push(key.clone());
                names.push(&set.name);
            }
        }

        if !names.is_empty() {
            effects.left_to_do.push(format!(
                "before you take another node away, wait until these have their copies again: {}",
                list_some(names)
            ));
        }
    }

    fn advise_on_lost_volume(&self, volume: &LocalVolume) -> String {
        let what = &volume.description;
        let advice =
            format!("{what} has lost its data: restore that from the application's backup");
        let Some((namespace, name)) = &volume.claim else {
            return advice;
        };

        let how = format!(
            "kubectl delete pvc -n {} {} --wait=false, then delete its pods; without a provisioner, also create a new PersistentVolume, and delete the old one",
            quote_value(namespace),
            quote_value(name)
        );
        match self.find_spare_copy(volume) {
            Some(set) => format!(
                "{} has lost its copy in {what}; to get a new one: {how}",
                set.name
            ),
            None => format!("{advice}, or start without it: {how}"),
        }
    }

    pub(super) fn list_effects(&self, options: &RemoveOptions) -> PlanEffects {
        let node = &self.node;
        let at_stake = &self.at_stake;
        let mut effects = PlanEffects::default();

        if !comes_back(options) {
            effects.stranded_workloads = at_stake
                .stranded
                .iter()
                .map(|pod| pod.workload.clone())
                .collect();
        }
        if options.goal == RemoveGoal::Drain {
            self.add_reduced_data(options, &mut effects);
            return effects;
        }

        if !comes_back(options) {
            effects.removed_nodes.push(node.clone());
            effects.retired_hosts.push(options.node.clone());
        }

        if self.loses_disks(options) {
            for volume in &at_stake.volumes {
                effects
                    .stranded_workloads
                    .extend(volume.workloads.iter().cloned());
                effects.left_to_do.push(self.advise_on_lost_volume(volume));
            }
            // The copies come back only after the operator has followed that advice.
            self.add_reduced_data(options, &mut effects);
        }

        if self.machine_is_gone() && !at_stake.attachments.is_empty() {
            effects.left_to_do.push(format!(
                "check that {} got detached from the old machine: kubectl get volumeattachment",
                list_some(&at_stake.attachments)
            ));
        }
        if self.unreachable.is_some() || self.former_address.is_some() {
            effects.left_to_do.push(advise_wiping(node));
        }
        effects
    }
}

pub fn advise_wiping(host: &str) -> String {
    format!(
        "wipe the old machine of {host} before it is powered on again: it still has its credentials, and would rejoin the cluster"
    )
}
