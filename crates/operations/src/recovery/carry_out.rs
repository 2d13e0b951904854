//! Assesses the cluster and runs the first resulting action, repeatedly, until no action is left.

use super::new_writes::check_log_ends;
use super::{RecoverOptions, RecoveryAction, RecoveryPlan, assess, certificates};
use crate::OperationRequest;
use crate::change_address::AddressOptions;
use crate::child_run::{self, ChildRun};
use crate::driver::FROM_REPORT;
use crate::rebuild::RebuildOptions;
use crate::recover_etcd::select_survivor::{LogEnd, list_log_ends};
use crate::recover_etcd::{self, RecoverEtcdOptions};
use crate::reinstall_nodes::ReinstallOptions;
use crate::renew_certs;
use crate::replace_node::ReplaceOptions;
use crate::start_etcd::StartEtcdOptions;
use crate::update_etcd_servers::EtcdServersOptions;
use futures::future::{join_all, try_join_all};
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::kube::is_ready;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::workloads::WorkloadSet;
use kopsrun_facts::{addresses, controllers, node};
use kopsrun_journal::{EventSink, NullSink, RunEnd, RunEvent, RunState};
use kopsrun_state::{ClusterState, StateReader};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::hint::{OperatorHint, deduplicate_hints, suggest_command};
use kopsrun_step_engine::intents::read_intent;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationError, RunContext, WaitControl, groups, shown_plan};
use kopsrun_steps::members::MemberChange;
use kopsrun_steps::{drain, host_key, outcome, supervise};
use kopsrun_tools::backup::backup_locations;
use std::collections::BTreeMap;
use std::time::Duration;

/// The file in the run record that holds the end of each member's log, from the time when the run
/// first decided to replace data.
const LOG_ENDS: &str = "log-ends.json";
/// The file in the record of a plan that lists its actions. Only the first action has steps.
const SHOWN_ACTIONS: &str = "actions.json";
/// The time that Kubernetes controllers and pods get to recover after the last operation.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
/// The time limit for a kubelet to report Ready to an API server that has come back.
const READY_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);

/// The actions of a recovery that this process has finished.
#[derive(Default)]
struct RecoveryProgress {
    actions: Vec<RecoveryAction>,
    /// The hints of these actions, with the tasks that remain for the operator.
    hints: Vec<OperatorHint>,
}

impl RecoverOptions {
    pub(crate) async fn run_actions(
        &self,
        cx: &RunContext,
    ) -> Result<OperationReport, OperationStop> {
        if cx.site.recording.is_some() {
            return self.show_recorded_plan(cx).await;
        }

        let mut servers = groups::servers(&cx.site);
        servers.retain(|host| !self.fenced.contains(host));
        host_key::store_confirmed_keys(cx, &servers, self.host_key.as_deref()).await?;

        let mut done = RecoveryProgress::default();
        let ended = self.clone().repeat_actions(cx, &mut done).await;
        let report = ended.or_else(OperationStop::into_report)?;
        if cx.mode.plan_only && matches!(report.end, RunEnd::Refused | RunEnd::Failed) {
            host_key::record_unconfirmed_key(cx, &servers).await?;
        }

        let report = child_run::report_failure(cx, report, !done.actions.is_empty());
        done.hints.retain(|hint| !report.next.contains(hint));
        Ok(report.hints(done.hints))
    }

    /// Shows how the recovery of a recorded cluster would begin. No child run is started.
    async fn show_recorded_plan(&self, cx: &RunContext) -> Result<OperationReport, OperationStop> {
        if self.from.is_some() {
            let refusal = "--from needs the host's etcd data, which no report has";
            return Err(OperationError::new(refusal).into());
        }

        let mut reader = StateReader::new(cx);
        let mut plan = reader.decide(|state| self.plan_start(cx, state)).await?;
        plan.notes.push(FROM_REPORT.to_owned());
        show_assessment(cx, &plan)?;
        Ok(if plan.actions.is_empty() {
            describe_end(plan.problems, Vec::new(), false)
        } else {
            OperationReport::done("plan only; nothing was changed")
        })
    }

    /// Reads the cluster as it is now, and plans its recovery. Nodes that are not Ready get some time.
    pub(crate) async fn assess_cluster(
        &self,
        cx: &RunContext,
    ) -> Result<RecoveryPlan, OperationStop> {
        // The last action may have changed the members and the API servers.
        let cx = &cx.with_new_clients();
        let site = &cx.site;
        addresses::observe(site, None).await;

        let mut reader = StateReader::new(cx);
        let plan = reader
            .decide(|state| assess(site, &self.fenced, &[], state))
            .await?;
        if plan.unready_nodes.is_empty() {
            return Ok(plan);
        }

        // The reader has all facts already, so the second assessment reads nothing.
        let late = wait_for_nodes(cx, &plan.unready_nodes).await?;
        let plan = reader.decide(|state| assess(site, &self.fenced, &late, state));
        Ok(plan.await?)
    }

    async fn repeat_actions(
        &mut self,
        cx: &RunContext,
        done: &mut RecoveryProgress,
    ) -> Result<OperationReport, OperationStop> {
        let mut has_begun = has_finished_action(cx)?;
        cx.progress("reading the certificates".to_owned());
        let search = async {
            let mut reader = StateReader::new(&cx.with_new_clients());
            Ok(reader
                .decide(|state| self.find_expired_hosts(cx, state))
                .await?)
        };
        let mut expired = cx.read_before_steps(Box::pin(search)).await?;

        loop {
            let action = if !expired.is_empty() {
                RecoveryAction::RenewCerts(std::mem::take(&mut expired))
            } else if self.from.is_some() && !has_begun {
                // Skip the assessment: it refuses in exactly those situations in which the operator
                // must choose the data with `--from`.
                RecoveryAction::FromSurvivor(self.from.clone())
            } else {
                cx.progress("reading the etcd hosts".to_owned());
                let assessment = Box::pin(self.assess_cluster(cx));
                let plan = cx.read_before_steps(assessment).await?;
                show_assessment(cx, &plan)?;
                match plan.actions.first() {
                    Some(action) => {
                        require_shown(cx, &plan, action, !has_begun && done.actions.is_empty())?;
                        action.clone()
                    }
                    None => {
                        let has_changed = has_begun || !done.actions.is_empty();
                        return Ok(Box::pin(report_end(cx, plan, &self.fenced, has_changed)).await);
                    }
                }
            };

            // Data is replaced only for the failure that the operator started this recovery for,
            // never for one that appears after an action.
            let replaces_data = matches!(
                action,
                RecoveryAction::Restore(_)
                    | RecoveryAction::RestoreOverEmptied(_)
                    | RecoveryAction::FromSurvivor(_)
            );
            let is_rebuild = matches!(action, RecoveryAction::Rebuild(_));
            if done.actions.contains(&action) || (replaces_data || is_rebuild) && has_begun {
                let why = "the cluster is still failing, or has failed again, after the last recovery operation";
                let why = OperationError::new(why)
                    .hint(suggest_command("find the cause", "kopsrun doctor"));
                return Ok(OperationReport::failed(why));
            }

            if replaces_data {
                Box::pin(self.fence_unreachable(cx)).await?;
            }
            let report = if has_begun {
                self.run_action(&cx.with_new_clients().without_shown_plan(), &action)
                    .await?
            } else {
                self.run_action(cx, &action).await?
            };

            // Also if the action has failed: its own report says how to go on.
            let command = action.to_string();
            done.hints.retain(|hint| !hint.ends_with_command(&command));
            if report.end != RunEnd::Done || cx.mode.plan_only {
                return Ok(report);
            }
            cx.inform(
                None,
                format!("done: {}", report.message.unwrap_or_default()),
            );
            if replaces_data && let Err(why) = Box::pin(self.taint_fenced_nodes(cx)).await {
                cx.warn(None, format!("the fenced nodes have no out-of-service taint, so their pods may not move: {why}"));
            }

            done.hints = deduplicate_hints(done.hints.iter().chain(&report.next));
            done.hints.retain(|hint| {
                !hint.ends_with_command("recover") && !outcome::is_about_health(hint)
            });

            has_begun |= !matches!(action, RecoveryAction::RenewCerts(_));
            done.actions.push(action);
        }
    }

    async fn run_action(
        &self,
        cx: &RunContext,
        action: &RecoveryAction,
    ) -> Result<OperationReport, OperationStop> {
        // `restore etcd` reads only the controller's sets.
        if let RecoveryAction::Restore(set) | RecoveryAction::RestoreOverEmptied(set) = action {
            backup_locations::require_set(&cx.site.places(), set, cx).await?;
        }

        let request = match action.clone() {
            RecoveryAction::FromSurvivor(from) => {
                return self
                    .recover_from_survivor(cx, self.recover_etcd_options(from))
                    .await;
            }
            RecoveryAction::RenewCerts(hosts) => certificates::renew_options(hosts).into(),
            RecoveryAction::UpdateEtcdServers => EtcdServersOptions {}.into(),
            RecoveryAction::StartEtcd => StartEtcdOptions {}.into(),
            RecoveryAction::ChangeAddress(_) => AddressOptions {}.into(),
            RecoveryAction::Restore(set) => {
                self.require_no_new_writes(cx, &set).await?;
                self.recover_etcd_options(None).restore_options(set).into()
            }
            // The log of an emptied member grows all the time, so it must not stop a resumed run.
            RecoveryAction::RestoreOverEmptied(set) => {
                let mut options = self.recover_etcd_options(None).restore_options(set);
                options.overrides.rollback = true;
                options.into()
            }
            RecoveryAction::Rebuild(set) | RecoveryAction::RebuildBesideEtcd(set) => {
                OperationRequest::from(RebuildOptions {
                    set,
                    ready_timeout: self.ready_timeout,
                    ..RebuildOptions::default()
                })
            }
            RecoveryAction::Reinstall(set) => ReinstallOptions { set }.into(),
            RecoveryAction::Reclaim => MemberChange::Reclaim {}.into(),
            RecoveryAction::RemoveCorrupt { ids, .. } => MemberChange::RemoveCorrupt(ids).into(),
            RecoveryAction::RemoveMember(id) => MemberChange::Remove(id).into(),
            RecoveryAction::ReplaceNode(node) => OperationRequest::from(ReplaceOptions {
                node,
                ready_timeout: self.ready_timeout,
                ..ReplaceOptions::default()
            }),
        };
        Ok(show_whole(&request).run(cx).await?.0)
    }

    /// Creates a backup set from the survivor's data, unless an earlier attempt did, and restores
    /// it. One confirmation covers both.
    async fn recover_from_survivor(
        &self,
        cx: &RunContext,
        rescue: RecoverEtcdOptions,
    ) -> Result<OperationReport, OperationStop> {
        let find_set =
            |state: &ClusterState| recover_etcd::find_earlier_set(&cx.site, &rescue, state);
        let earlier = StateReader::new(cx).decide(find_set).await?;
        let is_new = earlier.is_none();
        self.require_no_new_writes(cx, earlier.as_deref().unwrap_or_default())
            .await?;

        let set = if let Some(set) = earlier {
            set
        } else {
            let (report, id) = show_whole(&rescue.clone().into()).run(cx).await?;
            if report.end != RunEnd::Done || cx.mode.plan_only {
                return Ok(report);
            }
            recover_etcd::read_set_name(cx, &id)?
        };

        let restore = rescue.restore_options(set.clone()).into();
        let child = ChildRun {
            is_confirmed: is_new,
            ..show_whole(&restore)
        };
        let (mut report, _) = if is_new {
            child
                .run(&cx.with_new_clients().without_shown_plan())
                .await?
        } else {
            child.run(cx).await?
        };
        if is_new && report.end == RunEnd::Refused {
            // The refusal may name an option that only `restore etcd` has.
            report = report.hint(suggest_command("the surviving member is stopped, and its data is backed up; to restore it with other options", "kopsrun restore etcd").value(&set));
            report = child_run::report_failure(cx, report, true);
        }
        Ok(report)
    }

    /// Records the end of each member's log before data is replaced. If the run is resumed, refuses
    /// if etcd has written since, because `--yes` and `--from` were given for the earlier state.
    ///
    /// `set` is the backup set to restore, or empty if it has yet to be created.
    async fn require_no_new_writes(&self, cx: &RunContext, set: &str) -> Result<(), OperationStop> {
        if cx.mode.plan_only {
            return Ok(());
        }

        let mut reader = StateReader::new(cx);
        let now = reader
            .decide(|state| list_log_ends(&cx.site, state))
            .await?;

        let Some(then) = read_intent::<BTreeMap<String, LogEnd>>(&cx.site, cx.run.id(), LOG_ENDS)?
        else {
            let readable: BTreeMap<_, _> = now
                .iter()
                .filter_map(|(host, end)| Some((host, end.as_ref().ok()?)))
                .collect();
            let text = serde_json::json!(readable).to_string();
            return Ok(cx.run.write_file(LOG_ENDS, text.as_bytes())?);
        };

        let survivor = self.from.as_deref();
        Ok(reader
            .decide(|state| check_log_ends(&then, &now, survivor, set, state))
            .await?)
    }

    fn recover_etcd_options(&self, from: Option<String>) -> RecoverEtcdOptions {
        RecoverEtcdOptions {
            fenced: self.fenced.clone(),
            from,
            programs: self.programs.clone(),
            path: self.path.clone(),
        }
    }
}

/// Describes a child run that is shown like a command of its own, not as a step of this run.
pub(super) fn show_whole(request: &OperationRequest) -> ChildRun<'_> {
    ChildRun {
        request,
        is_confirmed: false,
        is_step: false,
        intent: None,
    }
}

/// Returns true if this run finished an action before it was resumed. A rescue does not count,
/// because it is only half an action. Nor does a certificate renewal, which only prepares one.
fn has_finished_action(cx: &RunContext) -> Result<bool, OperationError> {
    let runs = kopsrun_journal::list_since(&cx.site.runs, cx.run.meta().started)
        .map_err(|error| OperationError::new(format!("earlier runs can't be read: {error}")))?;
    Ok(runs.iter().any(|run| {
        run.meta.parent.as_deref() == Some(cx.run.id())
            && ![recover_etcd::COMMAND, renew_certs::COMMAND].contains(&run.meta.command.as_str())
            && run.state == RunState::Ended(RunEnd::Done)
    }))
}

fn list_actions(plan: &RecoveryPlan) -> Vec<String> {
    plan.actions.iter().map(ToString::to_string).collect()
}

fn describe_actions(plan: &RecoveryPlan) -> String {
    if plan.actions.is_empty() {
        return "The cluster now".to_owned();
    }
    format!("To do: {}", list_actions(plan).join(", then "))
}

/// Refuses the next `action` of `plan` if the operator has confirmed a shown plan without it.
/// Before the first action, the whole plan must be the same.
fn require_shown(
    cx: &RunContext,
    plan: &RecoveryPlan,
    action: &RecoveryAction,
    is_first: bool,
) -> Result<(), OperationError> {
    let Some(id) = &cx.site.shown_plan else {
        return Ok(());
    };

    let shown: Vec<String> = read_intent(&cx.site, id, SHOWN_ACTIONS)?.unwrap_or_default();
    if is_first && shown != list_actions(plan) {
        return Err(shown_plan::refuse_changed_plan());
    }
    if shown.contains(&action.to_string()) {
        return Ok(());
    }

    let why = format!("the cluster now needs what the confirmed plan did not show: {action}");
    Err(OperationError::new(why).hint(suggest_command("show a new plan", "kopsrun recover --plan")))
}

fn show_assessment(cx: &RunContext, plan: &RecoveryPlan) -> std::io::Result<()> {
    if cx.mode.plan_only {
        let actions = serde_json::json!(list_actions(plan)).to_string();
        cx.run.write_file(SHOWN_ACTIONS, actions.as_bytes())?;
    }

    let mut notes = plan.notes.clone();
    PlanImpact::sort_notes(&mut notes);
    cx.emit_synced(RunEvent::Plan {
        title: describe_actions(plan),
        notes,
        details: Vec::new(),
        steps: Vec::new(),
    })
}

/// Waits until the nodes are Ready, for at most [`READY_LIMIT`]. Returns those that are Ready then.
async fn wait_for_nodes(cx: &RunContext, names: &[String]) -> Result<Vec<String>, OperationError> {
    let kube = cx.kube().await?;
    let wait = WaitControl {
        sink: &NullSink,
        stop: Some(&cx.stop),
    };

    let waits = names.iter().map(async |name| {
        let probe = async || Ok(kube.node(name).await?.filter(is_ready).ok_or(String::new()));
        let what = format!("{name} to be Ready");
        let waited = wait.until(&what, PAUSE, READY_LIMIT, probe, OperationError::new);
        waited.await.is_ok().then(|| name.clone())
    });
    Ok(join_all(waits).await.into_iter().flatten().collect())
}

/// Checks the control plane, and returns the workloads that still lack pods. If the recovery
/// changed something, also checks that a test pod is scheduled, and gives the workloads time to
/// recover.
async fn check_workloads(
    cx: &RunContext,
    node: &str,
    fenced: &[String],
    has_changed: bool,
) -> Result<Vec<String>, OperationError> {
    let kube = node::open(&cx.site).await?;
    cx.progress("checking the control plane and the workloads".to_owned());

    // These components were already started, so no hint may suggest `recover` again.
    let hosts = groups::control_plane_hosts(&cx.site);
    let hosts = hosts.iter().filter(|host| !fenced.contains(host));
    try_join_all(
        hosts.map(|host| supervise::wait_until_stable(&cx.site, host, RECOVERY_LIMIT, cx.wait())),
    )
    .await?;
    if let Some(program) = controllers::find_stalled(&kube, RECOVERY_LIMIT, cx.wait())
        .await?
        .first()
    {
        let why = controllers::describe_stalled(program).message;
        return Err(OperationError::new(why).hint(controllers::advise_log(program)));
    }

    if has_changed {
        let proof = drain::prove_scheduler(&kube, node, cx.wait()).await;
        proof.map_err(|why| {
            OperationError::new(why.message).hint(controllers::advise_log("kube-scheduler"))
        })?;
    }

    let mut wait = cx.wait().begin("the workloads");
    loop {
        let now = WorkloadSet::read(&kube, &kube.nodes().await?, None).await?;
        let short: Vec<_> = now.find_short().into_values().collect();
        match short.first() {
            Some(first) if has_changed && wait.duration() < RECOVERY_LIMIT => {
                wait.pause(PAUSE, first).await?;
            }
            _ => return Ok(short),
        }
    }
}

/// Builds the final report from a plan that has no action left.
async fn report_end(
    cx: &RunContext,
    plan: RecoveryPlan,
    fenced: &[String],
    has_changed: bool,
) -> OperationReport {
    let mut problems = plan.problems;
    let mut short = Vec::new();
    if problems.is_empty()
        && let Some(node) = plan.any_node
    {
        match check_workloads(cx, &node, fenced, has_changed).await {
            Ok(found) => short = found,
            Err(why) => problems.extend(
                [OperatorHint::from(why.message)]
                    .into_iter()
                    .chain(why.hints),
            ),
        }
    }
    describe_end(problems, short, has_changed)
}

/// Returns the last lines of a recovery. `short` describes the workloads that still lack pods.
fn describe_end(
    problems: Vec<OperatorHint>,
    short: Vec<String>,
    has_changed: bool,
) -> OperationReport {
    let unchanged = if has_changed {
        ""
    } else {
        "; nothing was changed"
    };
    if problems.is_empty() {
        return OperationReport::done(format!("nothing is left to recover{unchanged}"))
            .hints(shorten_list(short))
            .hint(suggest_command(
                "to check certificates, disks and backups too",
                "kopsrun doctor",
            ));
    }
    let why = format!("the cluster is not whole, and the rest needs you{unchanged}");
    OperationReport::failed(OperationError::new(why)).hints(problems)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn only_the_actions_that_were_shown_are_run() {
        let replace = |node: &str| RecoveryAction::ReplaceNode(node.to_owned());
        let plan = |actions: &[RecoveryAction]| RecoveryPlan {
            actions: actions.to_vec(),
            ..RecoveryPlan::default()
        };
        let shown = [RecoveryAction::FromSurvivor(None), replace("node12")];
        let cluster = TestCluster::new();
        let mut cx = cluster.cx.clone();
        cx.mode.plan_only = true;
        show_assessment(&cx, &plan(&shown)).expect("it is recorded");
        cx.site.shown_plan = Some(cx.run.id().to_owned());

        let allows = |actions: &[RecoveryAction], is_first| {
            require_shown(&cx, &plan(actions), &actions[0], is_first).is_ok()
        };
        assert!(allows(&shown, true));
        assert!(!allows(&shown[..1], true));
        assert!(allows(&shown[1..], false));
        assert!(!allows(&[replace("node1")], false));
        assert!(!allows(&[RecoveryAction::StartEtcd], false));
    }
}
