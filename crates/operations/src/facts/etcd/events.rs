//! kubespray's second etcd, for events. Its members live on the hosts of the main ones, and go through the same steps after them.
//!
//! Events expire after an hour, so its data are in no backup, and its troubles never keep a main member from being replaced.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::{OperationStep, PlanPart, SharedStep, StepCheck, StepFailure};
use crate::facts::etcd::etcd_service::read_instances;
use crate::facts::etcd::status;
use futures::future::{LocalBoxFuture, join_all};
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstance, EtcdInstances};
use kopsrun_cluster::{EtcdCluster, RemoteHost};

/// What messages call it.
pub(crate) const NAME: &str = "the etcd for events";

/// The same site, whose etcd is that for events.
pub(crate) fn select_site(site: &ClusterSite) -> ClusterSite {
    ClusterSite {
        etcd_cluster: EtcdClusterKind::Events,
        ..site.clone()
    }
}

/// The same host, whose member is that for events.
pub(crate) fn select_host(remote: &RemoteHost) -> RemoteHost {
    RemoteHost {
        etcd_cluster: EtcdClusterKind::Events,
        ..remote.clone()
    }
}

/// A host's member for events, if it is in use.
pub(crate) fn find_member(instances: &EtcdInstances) -> Option<&EtcdInstance> {
    let mut all = instances.member.iter().chain(&instances.others);
    all.find(|one| one.cluster_kind() == EtcdClusterKind::Events && one.state.is_in_use())
}

/// None: none of these hosts has a member for events.
pub(crate) async fn open_through(
    remotes: &[RemoteHost],
) -> Result<Option<EtcdCluster>, StepFailure> {
    let remotes: Vec<RemoteHost> = remotes.iter().map(select_host).collect();
    let found = join_all(remotes.iter().map(|remote| read_instances(remote))).await;
    if found.iter().flatten().all(|one| find_member(one).is_none()) {
        return Ok(None);
    }
    let etcd = status::open_through(&remotes).await;
    Ok(Some(etcd.map_err(|error| label_failure(error.into()))?))
}

/// A refusal that is about this etcd. Its hints are dropped: the commands that they name act on the main one.
pub(crate) fn label_failure(why: StepFailure) -> StepFailure {
    StepFailure::new(format!("{NAME}: {}", why.message))
        .hint("read its log on the etcd hosts: journalctl -u 'etcd*events*'")
}

/// The id of a step for this etcd.
pub(crate) fn label_step_id(id: &str) -> String {
    format!("events-{id}")
}

fn label_title(title: &str) -> String {
    format!("Events: {title}")
}

fn label_sentence(sentence: &str) -> String {
    format!("in {NAME}: {sentence}")
}

/// Steps for this etcd, with ids and titles that differ from those for the main one. A plan shows only the main one's quorum.
pub(crate) fn label_part(mut part: PlanPart) -> PlanPart {
    for note in &mut part.notes {
        *note = format!("{NAME}: {note}");
    }
    for step in &mut part.planned {
        step.id = label_step_id(&step.id);
        step.title = label_title(&step.title);
        step.sentence = label_sentence(&step.sentence);
        step.tolerance = None;
    }
    let label = |step: SharedStep| -> SharedStep {
        let id = label_step_id(step.id());
        std::sync::Arc::new(EventsStep { id, step })
    };
    part.steps = part.steps.into_iter().map(label).collect();
    part
}

struct EventsStep {
    id: String,
    step: SharedStep,
}

impl OperationStep for EventsStep {
    fn id(&self) -> &str {
        &self.id
    }

    fn title(&self) -> String {
        label_title(&self.step.title())
    }

    fn sentence(&self) -> String {
        label_sentence(&self.step.sentence())
    }

    fn point_of_no_return(&self) -> bool {
        self.step.point_of_no_return()
    }

    fn check(&self) -> LocalBoxFuture<'_, Result<StepCheck, StepFailure>> {
        self.step.check()
    }

    fn run(&self) -> LocalBoxFuture<'_, Result<(), StepFailure>> {
        self.step.run()
    }

    fn undo(&self) -> Option<LocalBoxFuture<'_, Result<String, StepFailure>>> {
        self.step.undo()
    }
}
