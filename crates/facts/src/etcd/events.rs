//! kubespray's second etcd cluster, which stores events. Its members run on the hosts of the main
//! members, and go through the same steps after them.
//!
//! Events expire after an hour, so its data are in no backup, and its failures never block the
//! replacement of a main member.

use crate::etcd::etcd_service::read_instances;
use crate::etcd::{connect_hosts, status};
use futures::future::{LocalBoxFuture, join_all};
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstance, EtcdInstances};
use kopsrun_cluster::{EtcdCluster, RemoteHost};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, OperationStep, PlanPart, SharedStep, StepCheck};

/// The name of the etcd for events in messages.
pub const NAME: &str = "the etcd for events";

/// Returns a copy of the site that addresses the etcd for events.
pub fn select_site(site: &ClusterSite) -> ClusterSite {
    ClusterSite {
        etcd_cluster: EtcdClusterKind::Events,
        ..site.clone()
    }
}

/// Returns a copy of the host that addresses its member of the etcd for events.
pub(crate) fn select_host(remote: &RemoteHost) -> RemoteHost {
    RemoteHost {
        etcd_cluster: EtcdClusterKind::Events,
        ..remote.clone()
    }
}

/// Returns a host's member of the etcd for events, if it has one that is in use.
pub fn find_member(instances: &EtcdInstances) -> Option<&EtcdInstance> {
    let mut all = instances.member.iter().chain(&instances.others);
    all.find(|instance| {
        instance.cluster_kind() == EtcdClusterKind::Events && instance.state.is_in_use()
    })
}

/// Connects to the etcd for events. Returns `None` if no host that answers has a member of it. One
/// answer is enough for that, because a dead host must not block its own removal.
///
/// # Errors
/// None of `hosts` can be read, or none gives access to that etcd.
pub(crate) async fn open_through_hosts(
    site: &ClusterSite,
    hosts: Vec<String>,
) -> Result<Option<EtcdCluster>, OperationError> {
    let (remotes, mut unread) = connect_hosts(site, hosts).await;
    let remotes: Vec<RemoteHost> = remotes.iter().map(select_host).collect();
    let per_host = join_all(remotes.iter().map(|remote| read_instances(remote))).await;

    let mut answers = Vec::new();
    for (remote, result) in remotes.iter().zip(per_host) {
        match result {
            Ok(instances) => answers.push(instances),
            Err(why) => unread.push((remote.name.clone(), why)),
        }
    }
    if answers.is_empty() && !unread.is_empty() {
        let text = "no etcd host can be read, so it is unknown whether there is an etcd for events";
        return Err(OperationError::new(text).with_causes(&unread));
    }
    if answers.iter().all(|answer| find_member(answer).is_none()) {
        return Ok(None);
    }

    let etcd = status::open_through(&remotes).await;
    Ok(Some(etcd.map_err(|error| label_failure(error.into()))?))
}

/// Marks a failure as one of the etcd for events. Replaces its hints, because the commands that
/// they name act on the main etcd.
pub fn label_failure(why: OperationError) -> OperationError {
    OperationError::new(format!("{NAME}: {}", why.message))
        .hint("read its log on the etcd hosts: journalctl -u 'etcd*events*'")
}

/// Returns the ID that a step has when it acts on the etcd for events.
pub(crate) fn label_step_id(id: &str) -> String {
    format!("events-{id}")
}

fn label_title(title: &str) -> String {
    format!("Events: {title}")
}

fn label_sentence(sentence: &str) -> String {
    format!("in {NAME}: {sentence}")
}

/// Marks a part of a plan as acting on the etcd for events, so that its IDs and titles differ from
/// those for the main etcd. Clears the failure tolerance: a plan shows only that of the main etcd.
pub fn label_part(mut part: PlanPart) -> PlanPart {
    for note in &mut part.notes {
        *note = PlanImpact::name_subject(NAME, note);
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

/// A step with the ID and the labels of the etcd for events.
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

    fn check(&self) -> LocalBoxFuture<'_, Result<StepCheck, OperationError>> {
        self.step.check()
    }

    fn run(&self) -> LocalBoxFuture<'_, Result<(), OperationError>> {
        self.step.run()
    }

    fn undo(&self) -> Option<LocalBoxFuture<'_, Result<String, OperationError>>> {
        self.step.undo()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[tokio::test]
    async fn without_any_answer_the_etcd_for_events_is_unknown() {
        let cluster = TestCluster::with_unreachable_hosts();
        let site = &cluster.cx.site;

        let opened = open_through_hosts(site, vec!["node1".to_owned()]).await;
        let text = opened.map(drop).expect_err("no answer").to_line();
        assert!(text.contains("no etcd host can be read"), "{text}");

        let without_hosts = open_through_hosts(site, Vec::new()).await;
        assert!(matches!(without_hosts, Ok(None)));
    }
}
