//! Restores etcd from a backup set when its quorum is lost.
//!
//! Every member gets the same snapshot, as part of a new cluster with new IDs. The IDs follow from
//! the addresses and a token, so they are known in advance. Each step can therefore detect its own
//! progress, whichever run made it. The old data is moved aside.

mod choose_hosts;
pub(crate) mod decide;
pub(crate) mod emptied_member;
pub(crate) mod facts;
pub(crate) mod lost_nodes;
mod new_address;
pub(crate) mod newer_old_data;
mod plan;
mod restore_context;
mod restored_cluster;
mod steps;

pub use facts::RestoreOverrides;
pub(crate) use plan::raised_revision;
pub(crate) use steps::reinstall;

use crate::Operation;
use crate::recovery_lock::refuse_returned_quorum;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::etcd::{member_host, status};
use kopsrun_journal::LockHolder;
use kopsrun_state::{ClusterState, PlanResult, StateReader};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::run_identity::lock_machines;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// The name of this command in run records.
pub const COMMAND: &str = kopsrun_step_engine::overtaken::RESTORE_ETCD;
/// The estimated duration of a restore.
pub(crate) const MINUTES: usize = 5;
/// The file in the run record that holds the decisions of the restore.
pub(crate) const INTENT: &str = "intent.json";

/// Options of `restore etcd`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreEtcdOptions {
    /// The name of the backup set.
    pub set: String,
    #[serde(rename = "wishes")]
    pub overrides: RestoreOverrides,
    /// A directory on the controller with etcd and etcdutl or etcdctl, for machines that lack them.
    pub programs: Option<PathBuf>,
    /// Further directories in which to search for etcd, also for the final restore drill.
    pub path: Vec<PathBuf>,
}

pub(crate) struct RestoreFindings {
    context: Arc<restore_context::RestoreContext>,
    notes: Vec<String>,
    /// The empty hosts, which get no member in this restore.
    empty_hosts: Vec<String>,
}

/// Without quorum the cluster lock is unavailable, so only the lock on the controller is held.
impl Operation for RestoreEtcdOptions {
    type Facts = RestoreFindings;

    const WATCHES_KUBERNETES: bool = false;

    fn list_new_machines(&self, cx: &RunContext) -> Vec<String> {
        kopsrun_step_engine::groups::servers(&cx.site)
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    /// Checks before a rollback that no other run is active. The cluster lock is released at once,
    /// because the restore would erase it.
    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        if !self.overrides.rollback || cx.mode.plan_only {
            return Ok(());
        }

        let is_live =
            |state: &ClusterState| decide::replaces_live_cluster(&cx.site, &self.set, state);
        if StateReader::new(cx).decide(is_live).await? {
            kopsrun_steps::lock_cluster(cx).await?;
            cx.unlock_cluster().await;
        }
        Ok(())
    }

    async fn check_again(&self, cx: &RunContext, facts: &Self::Facts) -> Result<(), OperationStop> {
        if self.overrides.rollback || facts.context.running {
            return Ok(());
        }
        refuse_returned_quorum(cx, &member_host::all_hosts(&facts.context.hosts, &[])).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, self, state)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let mut part = PlanPart::new(facts.notes.clone(), steps::steps(&facts.context))
            .with_notes([describe_restarts()])
            .with_time(MINUTES)
            .with_intent(
                steps::node_marks::INTENT,
                None,
                &facts.context.newest_objects,
            )
            .with_intent(INTENT, None, &facts.context.intent);
        part.details = plan::describe_numbers(&facts.context.intent);
        Ok(OperationPlan::new(
            format!("Restore etcd from {}", self.set),
            part,
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let joins = facts.empty_hosts.iter().map(|host| {
            suggest_command(
                format!("{host} is not an etcd member yet; add it"),
                "kopsrun replace-node",
            )
            .value(&host)
        });

        let mut summary = facts.context.verified.get().cloned().unwrap_or_default();
        let mut shortages = Vec::new();
        if let Some(health) = facts.context.health.get() {
            summary = format!("{summary}; {}", health.summary);
            shortages.clone_from(&health.hints);
        }

        let done = OperationReport::done(summary)
            .hints(facts.context.keys.failure.get().cloned())
            .hints(shortages)
            .hints(joins)
            .hints(self.overrides.fenced.iter().map(|host| kopsrun_steps::remove::advise_wiping(host)))
            .hint("restart everything that caches cluster state, such as operators and GitOps controllers")
            .hint(suggest_command("when the cluster is healthy, delete the old data", "kopsrun restore etcd --commit"));
        let undone = if facts.context.running {
            "the restored data stays in place"
        } else {
            "the old data is back in place, and the stopped services were started again"
        };
        Ok(ended.into_report(cx, done, undone))
    }
}

/// Checks a restore of data with this etcd version and size, before a backup set of it exists.
/// Returns the notes that the restore would show, or its refusal.
pub(crate) fn preview_restore(
    site: &ClusterSite,
    options: &RestoreEtcdOptions,
    version: Option<ReleaseVersion>,
    size: u64,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let (reachable, _) = state.split_reachable(groups::require_etcd_hosts(site)?)?;
    let control_plane_hosts = choose_hosts::choose_control_plane_hosts(site, state);
    let chosen = choose_hosts::choose_hosts(site, options, None, version, &reachable, state)?;
    let machines: Vec<_> = chosen.hosts.into_iter().map(|host| host.machine).collect();
    plan::machines(&machines, version, size)?;

    let mut notes = vec![
        describe_restarts(),
        format!(
            "the new etcd cluster will have {}",
            count_of(machines.len(), "member")
        ),
    ];
    if !machines.iter().all(|machine| machine.can_bump_revision) {
        notes.push("the etcd tools on the hosts are older than 3.5.13: clients that connect before the control plane starts may see stale data".to_owned());
    }
    notes.extend(plan::describe_members(machines.len(), &options.overrides));
    if !groups::control_plane_hosts(site).is_empty() {
        notes.push(kopsrun_steps::restored_tokens::ALL_DELETED.to_owned());
    }
    notes.extend(chosen.notes);
    notes.extend(control_plane_hosts?.1);
    Ok(notes)
}

fn describe_restarts() -> String {
    PlanImpact::Restart.describe("etcd, the control plane, and the kubelet of each node")
}

/// A directory of old etcd data that a restore moved aside on one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldData {
    pub host: String,
    pub path: String,
    /// The size on disk, in bytes.
    pub size: u64,
    /// True if its database can't be read, so that it may be newer than the running etcd.
    pub is_unread: bool,
}

/// Lists the old data that restores have left on the hosts of the etcd group. Refuses while a host
/// cannot be checked or a member is unhealthy, because the data may then still be needed. Refuses
/// too if any is newer than the running etcd.
pub async fn find_old_data(site: &ClusterSite) -> Result<Vec<OldData>, OperationError> {
    let (etcd, closed) = status::open(site).await?;
    if let Some((host, why)) = closed.first() {
        return Err(OperationError::new(format!(
            "{host} can't be checked: {why}"
        )));
    }
    let view = etcd.cluster_view().await?;
    if let Some(unhealthy) = view.members.iter().find(|seen| !seen.healthy()) {
        return Err(OperationError::new(format!(
            "{} is not healthy, so the old data is kept: it may still be needed",
            unhealthy.member.label()
        ))
        .hint(suggest_command("check the members", "kopsrun etcd status")));
    }

    let hosts = groups::require_etcd_hosts(site)?;
    let mut reader = StateReader::without_run(site);
    let found = reader.decide(|state| select_old_data(&hosts, view.revision(), state));
    Ok(found.await?)
}

/// Returns the old data on `hosts`. Refuses if any is beyond the `running` revision.
fn select_old_data(
    hosts: &[String],
    running: i64,
    state: &ClusterState,
) -> PlanResult<Vec<OldData>> {
    let doubtful = newer_old_data::list_newer_old_data(hosts, running, state)?;
    if let Some(newest) = doubtful.last()
        && let Ok(revision) = newest.revision
    {
        return Err(OperationError::new(format!(
            "{} has NEWER data in {} than the running etcd: revision {revision} against {running}",
            newest.host, newest.path
        ))
        .hint(suggest_command(
            "to keep it, stop the running members, then",
            "kopsrun recover",
        ))
        .hint("if you are sure that it is not needed, delete that directory yourself")
        .into());
    }

    let mut all = Vec::new();
    for host in hosts {
        for (path, size) in state.host(host).old_etcd_data()? {
            let mut unread = doubtful.iter();
            all.push(OldData {
                host: host.clone(),
                path: path.clone(),
                size: *size,
                is_unread: unread.any(|data| data.host == host && data.path == path),
            });
        }
    }
    Ok(all)
}

/// Deletes old data. This cannot be undone.
pub async fn commit(
    site: &ClusterSite,
    asides: &[OldData],
    holder: &LockHolder,
) -> Result<(), OperationError> {
    let _lock = lock_machines(site, holder)
        .await
        .map_err(|error| OperationError::new(error.to_string()))?;
    for aside in asides {
        site.host(&aside.host).await?.remove(&aside.path).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::draw_operation;
    use kopsrun_backup::BackupSet;
    use kopsrun_backup::snapshot::StoredDatabase;
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};
    use kopsrun_tools::backup::drill;

    fn draw_restore(is_running: bool) -> String {
        let cluster = TestCluster::new();
        let site = &cluster.cx.site;
        let dir = cluster.cx.run.dir();
        let options = RestoreEtcdOptions {
            set: "cluster-1".to_owned(),
            ..RestoreEtcdOptions::default()
        };

        let manifest = make_backup_set(&[], &[]).manifest;
        let set = BackupSet {
            dir: dir.to_owned(),
            manifest,
            directory: site.backups.clone(),
        };

        let mut keys = steps::keys::RestoredEncryption::default();
        keys.plain_resources.insert("secrets".to_owned());
        // With another prefix, the set's summary shows no Kubernetes.
        keys.registry = Some(Default::default());

        let context = restore_context::RestoreContext {
            is_rollback: false,
            cx: cluster.cx.clone(),
            // Any file will do, because planning does not read the snapshot.
            snapshot: Arc::new(set.open("meta.json", &site.backup_keys).expect("a file")),
            set,
            hosts: Vec::new(),
            moved_host: None,
            control_plane_hosts: Vec::new(),
            keys,
            lost_nodes: Vec::new(),
            marked_hosts: Vec::new(),
            intent: facts::RestoreIntent {
                set: options.set.clone(),
                token: String::new(),
                members: Vec::new(),
                bump: None,
                revision: 0,
                emptied_revision: None,
            },
            running: is_running,
            left: Vec::new(),
            known: None,
            programs: drill::DrillPrograms {
                image: None,
                release: None,
                configured: None,
                path: Vec::new(),
            },
            verified: std::sync::OnceLock::new(),
            pods: Default::default(),
            newest_objects: None,
            health: std::sync::OnceLock::new(),
        };

        let facts = RestoreFindings {
            context: Arc::new(context),
            notes: Vec::new(),
            empty_hosts: Vec::new(),
        };
        draw_operation(&cluster, &options, &facts)
    }

    #[test]
    fn data_are_left_alone_once_the_restored_cluster_serves() {
        assert_plan("restore-etcd", &draw_restore(false));
        assert_plan("restore-etcd-that-serves", &draw_restore(true));
    }

    #[test]
    fn a_commit_refuses_newer_data_and_names_what_it_cannot_read() {
        let cluster = TestCluster::new();
        let hosts = ["node1", "node2"].map(str::to_owned);
        let path = "/var/lib/etcd/member.before-1";
        let database = StoredDatabase {
            peers: Vec::new(),
            revision: 200,
            applied: None,
            voters: Vec::new(),
            learners: Vec::new(),
            removed: Vec::new(),
        };
        let mut state = PlantedState::new(&cluster.cx);
        for (host, database) in hosts.iter().zip([Ok(database), Err("damaged".to_owned())]) {
            state.plant(
                &["hosts", host, "old_etcd_data"],
                vec![(path.to_owned(), 1_u64)],
            );
            state.plant(&["hosts", host, "stored_database", path], database);
        }

        let text = state.refusal(|state| select_old_data(&hosts, 199, state));
        assert!(
            text.contains("node1 has NEWER data") && text.contains("kopsrun recover"),
            "{text}"
        );

        let all = state.result(|state| select_old_data(&hosts, 200, state));
        assert_eq!([all[0].is_unread, all[1].is_unread], [false, true]);
    }
}
