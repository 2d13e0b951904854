//! Runs the first action of each assessment, until none is left.

use super::{RecoverOptions, RecoveryAction, RecoveryPlan, assess, certificates};
use crate::OperationRequest;
use crate::engine::intents::read_intent;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{RunContext, StepFailure, groups};
use crate::facts::workloads::WorkloadSet;
use crate::facts::{controllers, node};
use crate::ops::child_run::{self, ChildRun};
use crate::ops::recover_etcd::select_survivor::{LogEnd, read_log_ends};
use crate::ops::recover_etcd::{self, RescueOptions};
use crate::ops::renew_certs;
use crate::ops::replace_node::ReplaceOptions;
use crate::ops::restore_etcd::collect_facts::find_earlier_intent;
use crate::ops::start_etcd::ColdstartOptions;
use crate::ops::update_etcd_servers::EtcdServersOptions;
use crate::steps::members::MemberChange;
use crate::steps::{drain, outcome, supervise};
use futures::future::try_join_all;
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_journal::{EventSink, RunEnd, RunEvent, RunState};
use std::collections::BTreeMap;
use std::time::Duration;

/// The file of a run that says how far the disks were when it first set out to replace data.
const LOG_ENDS: &str = "log-ends.json";
/// How long controllers and pods may take after the last operation.
const SETTLE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);

/// What this process has finished of a recovery.
#[derive(Default)]
struct RecoveryProgress {
    actions: Vec<RecoveryAction>,
    /// What they have left to the operator.
    hints: Vec<String>,
}

impl RecoverOptions {
    pub(crate) async fn run_actions(
        &self,
        cx: &RunContext,
    ) -> Result<OperationReport, OperationStop> {
        let mut done = RecoveryProgress::default();
        let ended = self.clone().repeat_actions(cx, &mut done).await;
        let report = ended.or_else(OperationStop::into_report)?;
        Ok(child_run::report_failure(cx, report, !done.actions.is_empty()).hints(done.hints))
    }

    async fn repeat_actions(
        &mut self,
        cx: &RunContext,
        done: &mut RecoveryProgress,
    ) -> Result<OperationReport, OperationStop> {
        let mut has_begun = has_finished_action(cx)?;
        cx.progress("reading the certificates".to_owned());
        let search = async { Ok(Box::pin(self.find_expired_hosts(cx)).await?) };
        let mut expired = cx.read_before_steps(search).await?;
        loop {
            let action = if !expired.is_empty() {
                RecoveryAction::RenewCerts(std::mem::take(&mut expired))
            } else if self.from.is_some() && !has_begun {
                // No assessment comes first: it refuses in the very situations in which a person has to choose the data.
                RecoveryAction::FromSurvivor(self.from.clone())
            } else {
                cx.progress("reading the etcd hosts".to_owned());
                let assessment = async { Ok(Box::pin(assess(&cx.site, &self.fenced)).await?) };
                let plan = cx.read_before_steps(assessment).await?;
                show_assessment(cx, &plan)?;
                match plan.actions.first() {
                    Some(action) => action.clone(),
                    None => {
                        let has_changed = has_begun || !done.actions.is_empty();
                        return Ok(Box::pin(report_end(cx, plan, &self.fenced, has_changed)).await);
                    }
                }
            };
            // Data are replaced only for the disaster that the person has called us for.
            let replaces_data = matches!(
                action,
                RecoveryAction::Restore(_) | RecoveryAction::FromSurvivor(_)
            );
            if done.actions.contains(&action) || replaces_data && has_begun {
                let why = "the cluster is still failing, or has failed again, after the last recovery operation";
                let why = StepFailure::new(why).hint("find the cause: kopsrun doctor");
                return Ok(OperationReport::failed(why));
            }
            if replaces_data {
                Box::pin(self.fence_unreachable(cx)).await?;
            }
            let report = self.run_action(cx, &action).await?;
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
            let command = format!("kopsrun {action}");
            done.hints.retain(|hint| !hint.ends_with(&command));
            done.hints.extend(report.next);
            done.hints.retain(|hint| {
                !hint.ends_with("kopsrun recover") && !outcome::is_about_health(hint)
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
        let request = match action.clone() {
            RecoveryAction::FromSurvivor(from) => {
                return self
                    .recover_from_survivor(cx, self.rescue_options(from))
                    .await;
            }
            RecoveryAction::RenewCerts(hosts) => certificates::renew_options(hosts).into(),
            RecoveryAction::UpdateEtcdServers => EtcdServersOptions {}.into(),
            RecoveryAction::Coldstart => ColdstartOptions {}.into(),
            RecoveryAction::Restore(set) => {
                self.require_no_new_writes(cx, &set).await?;
                self.rescue_options(None).restore_options(set).into()
            }
            RecoveryAction::Reclaim => MemberChange::Reclaim {}.into(),
            RecoveryAction::RemoveCorrupt { ids, .. } => MemberChange::RemoveCorrupt(ids).into(),
            RecoveryAction::RemoveMember(id) => MemberChange::Remove(id).into(),
            RecoveryAction::ReplaceNode(node) => OperationRequest::from(ReplaceOptions {
                node,
                ..ReplaceOptions::default()
            }),
        };
        Ok(show_whole(&request, false).run(cx).await?.0)
    }

    /// The survivor's data become a backup set, and that is restored. The one question covers both.
    async fn recover_from_survivor(
        &self,
        cx: &RunContext,
        rescue: RescueOptions,
    ) -> Result<OperationReport, OperationStop> {
        let earlier = recover_etcd::find_earlier_set(cx, &rescue).await?;
        let is_new = earlier.is_none();
        self.require_no_new_writes(cx, earlier.as_deref().unwrap_or_default())
            .await?;
        let set = if let Some(set) = earlier {
            set
        } else {
            let (report, id) = show_whole(&rescue.clone().into(), false).run(cx).await?;
            if report.end != RunEnd::Done || cx.mode.plan_only {
                return Ok(report);
            }
            recover_etcd::read_set_name(cx, &id)?
        };
        let restore = rescue.restore_options(set.clone()).into();
        let (mut report, _) = show_whole(&restore, is_new).run(cx).await?;
        if is_new && report.end == RunEnd::Refused {
            // The refusal may name an option that only `restore etcd` has.
            report = report.hint(format!("the surviving member is stopped, and its data is backed up; to restore it with other options: kopsrun restore etcd {set}"));
            report = child_run::report_failure(cx, report, true);
        }
        Ok(report)
    }

    /// Before data are replaced. `--yes` and `--from` were given for the disks as they were then, so a resumed run refuses if etcd has
    /// written to them since. `set`: the one to restore; empty if it has yet to be made.
    async fn require_no_new_writes(&self, cx: &RunContext, set: &str) -> Result<(), OperationStop> {
        if cx.mode.plan_only {
            return Ok(());
        }
        let mut now = BTreeMap::new();
        let mut unread = BTreeMap::new();
        for (host, end) in read_log_ends(&cx.site).await {
            match end {
                Ok(end) => {
                    now.insert(host, end);
                }
                Err(why) => {
                    unread.insert(host, why);
                }
            }
        }
        let Some(then) = read_intent::<BTreeMap<String, LogEnd>>(&cx.site, cx.run.id(), LOG_ENDS)?
        else {
            return Ok(cx
                .run
                .write_file(LOG_ENDS, serde_json::json!(now).to_string().as_bytes())?);
        };
        // One that couldn't be read at the beginning either was part of what the operator agreed to.
        unread.retain(|host, _| then.contains_key(host) && Some(host) != self.from.as_ref());
        if let Some((host, why)) = unread.pop_first() {
            let why = format!(
                "{host} may have newer etcd data than when this run began, and they can't be read: {why}"
            );
            return Err(StepFailure::new(why)
                .hint("try again, or see what a new recovery would keep: kopsrun recover --plan")
                .into());
        }
        // A restore of this set that was interrupted has written its own data.
        let begun = find_earlier_intent(cx)?.filter(|begun| begun.set == set);
        let restored = begun.map(|begun| begun.cluster_id());
        now.retain(|host, end| Some(end.cluster) != restored && Some(host) != self.from.as_ref());
        let has_grown = |(host, end): &(&String, &LogEnd)| {
            then.get(*host)
                .is_none_or(|before| before.cluster != end.cluster || before.index < end.index)
        };
        let Some((host, _)) = now.iter().find(has_grown) else {
            return Ok(());
        };
        let why =
            format!("this run can't be resumed: {host} has newer etcd data than when it began");
        Err(StepFailure::new(why)
            .hint("see what a new recovery would keep: kopsrun recover --plan")
            .into())
    }

    fn rescue_options(&self, from: Option<String>) -> RescueOptions {
        RescueOptions {
            fenced: self.fenced.clone(),
            from,
            programs: self.programs.clone(),
            path: self.path.clone(),
        }
    }
}

pub(super) fn show_whole(request: &OperationRequest, is_confirmed: bool) -> ChildRun<'_> {
    ChildRun {
        request,
        is_confirmed,
        is_step: false,
        intent: None,
    }
}

/// Before this run was resumed. A rescue alone is only half an action, and a renewal only prepares one.
fn has_finished_action(cx: &RunContext) -> Result<bool, StepFailure> {
    let runs = kopsrun_journal::list_since(&cx.site.runs, cx.run.meta().started)
        .map_err(|error| StepFailure::new(format!("earlier runs can't be read: {error}")))?;
    Ok(runs.iter().any(|run| {
        run.meta.parent.as_deref() == Some(cx.run.id())
            && ![recover_etcd::COMMAND, renew_certs::COMMAND].contains(&run.meta.command.as_str())
            && run.state == RunState::Ended(RunEnd::Done)
    }))
}

fn show_assessment(cx: &RunContext, plan: &RecoveryPlan) -> std::io::Result<()> {
    let actions = Vec::from_iter(plan.actions.iter().map(ToString::to_string));
    let title = if actions.is_empty() {
        "The cluster now".to_owned()
    } else {
        format!("To do: {}", actions.join(", then "))
    };
    cx.emit_synced(RunEvent::Plan {
        title,
        notes: plan.notes.clone(),
        steps: Vec::new(),
    })
}

/// After a recovery, a pod has to be scheduled, and the workloads get some time. Returns those that are still short of pods.
async fn check_workloads(
    cx: &RunContext,
    node: &str,
    fenced: &[String],
    has_changed: bool,
) -> Result<Vec<String>, StepFailure> {
    let kube = node::open(&cx.site).await?;
    cx.progress("checking the control plane and the workloads".to_owned());
    // What fails here was started already, so no hint may lead to `recover` again.
    let planes = groups::control_plane_hosts(&cx.site);
    let planes = planes.iter().filter(|host| !fenced.contains(host));
    try_join_all(
        planes.map(|host| supervise::wait_until_stable(&cx.site, host, SETTLE, cx.wait())),
    )
    .await?;
    if let Some(program) = controllers::find_stalled(&kube, SETTLE, cx.wait())
        .await?
        .first()
    {
        let why = controllers::describe_stalled(program).message;
        return Err(StepFailure::new(why).hint(controllers::advise_log(program)));
    }
    if has_changed {
        let proof = drain::prove_scheduler(&kube, node, cx.wait()).await;
        proof.map_err(|why| {
            StepFailure::new(why.message).hint(controllers::advise_log("kube-scheduler"))
        })?;
    }
    let mut wait = cx.wait().begin("the workloads");
    loop {
        let now = WorkloadSet::read(&kube, &kube.nodes().await?, None).await?;
        let short = Vec::from_iter(now.find_short().into_values());
        match short.first() {
            Some(first) if has_changed && wait.duration() < SETTLE => {
                wait.pause(PAUSE, first).await?;
            }
            _ => return Ok(short),
        }
    }
}

/// `plan` has no action left.
async fn report_end(
    cx: &RunContext,
    plan: RecoveryPlan,
    fenced: &[String],
    has_changed: bool,
) -> OperationReport {
    let (mut problems, mut short) = (plan.problems, Vec::new());
    if let Some(node) = plan.any_node.filter(|_| problems.is_empty()) {
        match check_workloads(cx, &node, fenced, has_changed).await {
            Ok(found) => short = found,
            Err(why) => problems.extend([why.message].into_iter().chain(why.hints)),
        }
    }
    let unchanged = if has_changed {
        ""
    } else {
        "; nothing was changed"
    };
    if problems.is_empty() {
        return OperationReport::done(format!("nothing is left to recover{unchanged}"))
            .hints(shorten_list(short))
            .hint("to check certificates, disks and backups too: kopsrun doctor");
    }
    let why = format!("the cluster is not whole, and the rest needs you{unchanged}");
    OperationReport::failed(StepFailure::new(why)).hints(problems)
}
