//! Moves the only control-plane node to another machine: `add-node`, then `remove-node`.
//!
//! One run can't do that. Its clients and its lock would reach the cluster only through the old
//! machine, and its API clients would have nowhere to go before the new node has joined.

use crate::add_node::AddOptions;
use crate::child_run::{self, ChildRun};
use crate::replace_node::{COMMAND, ReplaceOptions};
use crate::{Operation, OperationRequest, driver};
use kopsrun_cluster::kube::is_ready;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::node;
use kopsrun_journal::{FileLock, LockHolder, RunEnd};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::hooks::HookFiles;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{
    OperationError, OperationPlan, PlanPart, RunContext, StepsEnd, groups, locks,
};
use kopsrun_steps::remove::{self, RemoveGoal, RemoveOptions};
use kopsrun_steps::{host_key, maintenance_cordon, route};
use std::sync::{Arc, OnceLock};

/// A `replace-node --with` whose old host is the only control-plane host.
pub(crate) struct ControlPlaneMove<'a> {
    options: &'a ReplaceOptions,
    /// The groups of the old host that the inventory doesn't give the new one.
    missing_groups: Vec<&'static str>,
}

/// The child runs of a move, and the notes of their plans.
pub(crate) struct MoveFindings {
    /// `None` if an earlier run has added the new node, and has begun to stop the old one.
    addition: Option<OperationRequest>,
    removal: OperationRequest,
    notes: Vec<String>,
    new_key: Option<host_key::UnconfirmedKey>,
    /// The report of the child run that failed, or else that of the removal.
    last_report: Arc<OnceLock<OperationReport>>,
}

impl<'a> ControlPlaneMove<'a> {
    /// Returns `None` for any other replacement. The new host may be in the groups already.
    pub(crate) fn find(options: &'a ReplaceOptions, site: &ClusterSite) -> Option<Self> {
        let (old, new) = options.hosts();
        let mut others = groups::control_plane_hosts(site);
        let is_listed = others.iter().any(|host| host == new);
        others.retain(|host| host != new);
        if others != [old] || !site.inventory.has_host(new) {
            return None;
        }

        let mut missing_groups = Vec::new();
        if !is_listed {
            missing_groups.push(groups::CONTROL_PLANE[0]);
        }
        if groups::is_member(site, old) && !groups::is_member(site, new) {
            missing_groups.push(groups::ETCD);
        }
        Some(Self {
            options,
            missing_groups,
        })
    }

    /// Carries out the move, with the new host in the groups of the old one.
    pub(crate) async fn execute_move(
        &self,
        cx: &RunContext,
    ) -> Result<OperationReport, OperationStop> {
        let mut site = cx.site.clone();
        if !self.missing_groups.is_empty() {
            let mut inventory = (*site.inventory).clone();
            for group in &self.missing_groups {
                let added = inventory.add_to_group(group, self.options.target_host());
                added.map_err(|fault| OperationError::new(fault.message))?;
            }
            site = site.with_inventory(Arc::new(inventory))?;
        }

        // A kubeconfig on the controller may lead to the old machine, whose API server stops.
        site.kubeconfig = None;
        Box::pin(driver::execute(self, &cx.with_site(site))).await
    }

    /// Returns true if `add-node` must run. It runs again as long as the old API server answers,
    /// because an earlier run may have been killed in its last steps.
    fn needs_addition(&self, site: &ClusterSite, state: &ClusterState) -> PlanResult<bool> {
        let (old, new) = self.options.hosts();
        let old_serves = state.host(old).is_api_server_ready();
        let new_serves = state.host(new).is_api_server_ready()?;
        let old_serves = old_serves?;
        if !old_serves && !new_serves {
            refuse_lost_machine(state.host(old), new)?;
        }

        let nodes = state.nodes()?;
        let is_in_service = node::find(site, nodes, new)
            .is_some_and(|own| is_ready(own) && !maintenance_cordon::is_held(own));
        if !new_serves {
            // The old node is the template of the new one.
            node::require_node(site, nodes, old)?;
            if is_in_service && !has_api_server(state.host(new))? {
                return Err(refuse_worker(new).into());
            }
        }
        Ok(old_serves || !new_serves || !is_in_service)
    }

    fn build_addition(&self) -> AddOptions {
        let options = self.options;
        AddOptions {
            nodes: vec![options.target_host().to_owned()],
            hooks: HookFiles {
                before: None,
                ..options.hooks.clone()
            },
            backup_age: options.backup_age,
            ready_timeout: options.ready_timeout,
            replacement: Some(options.clone()),
        }
    }

    fn build_removal(&self) -> RemoveOptions {
        let options = self.options;
        RemoveOptions {
            node: options.node.clone(),
            goal: RemoveGoal::Remove,
            drain: options.drain.clone(),
            fenced: options.fenced,
            hooks: HookFiles {
                after: None,
                ..options.hooks.clone()
            },
            backup_age: options.backup_age,
            despite_others: options.despite_others,
            abandon_volumes: options.abandon_volumes,
            successor: options.with.clone(),
            ..RemoveOptions::default()
        }
    }
}

impl Operation for ControlPlaneMove<'_> {
    type Facts = MoveFindings;

    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        COMMAND
    }

    /// Keeps a second move from starting between the child runs, which take the cluster's locks.
    fn lock_controller(&self, cx: &RunContext) -> Result<Vec<FileLock>, OperationStop> {
        if cx.mode.plan_only {
            return Ok(Vec::new());
        }
        let name = format!("{COMMAND}-{}", cx.site.cluster);
        let lock = FileLock::take(&cx.site.locks, &name, &LockHolder::from_run(cx.run.meta()));
        Ok(vec![lock.map_err(locks::describe_lock_error)?])
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        let consent = self.options.key_consent();
        Ok(host_key::prepare(cx, self.options.target_host(), &consent).await?)
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let (old, new) = self.options.hosts();
        let new_key = host_key::decide(cx, new, state)?;
        let adds = self.needs_addition(&cx.site, state)?;

        // The removal can't be planned before the new node exists. Its checks of pods, volumes and
        // clients can, and they must refuse before the first change.
        let mut removal = self.build_removal();
        let foreseen = RemoveOptions {
            replaced: true,
            ..removal.clone()
        };
        let leave = remove::decide(cx, &foreseen, state);
        let clients = if adds {
            route::check_movable_clients(&cx.site, old, state)
        } else {
            Ok(())
        };
        PlanChecks::default().and(&leave).and(&clients).finish()?;
        let leave = leave?;

        removal.drain = leave.drain_settings().clone();
        if adds {
            // The addition requires the backup, which must not become too old halfway.
            removal.backup_age = None;
        }
        let mut notes = vec![format!(
            "{old} is the only control-plane node: {new} joins first, then all nodes are switched to it"
        )];
        if self.options.in_place {
            notes.push("--in-place has no effect, because the machine is another one".to_owned());
        }
        notes.extend(leave.plan_part().notes);
        if leave.has_machine() && groups::is_member(&cx.site, old) {
            notes.push(kopsrun_steps::remove_data::describe_deletion(old));
        }

        Ok(MoveFindings {
            addition: adds.then(|| self.build_addition().into()),
            removal: removal.into(),
            notes,
            new_key,
            last_report: Arc::default(),
        })
    }

    async fn preview_children(
        &self,
        cx: &RunContext,
        mut facts: Self::Facts,
    ) -> Result<Self::Facts, OperationStop> {
        if let Some(addition) = &facts.addition {
            let notes = Box::pin(addition.preview(cx)).await?;
            facts.notes.extend(notes);
        }
        Ok(facts)
    }

    fn plan(&self, cx: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let (old, new) = self.options.hosts();
        let parent = cx.without_shown_plan();
        let bind = |request: &OperationRequest, is_removal: bool| {
            Arc::new(MoveStep {
                parent: parent.clone(),
                request: request.clone(),
                is_removal,
                last_report: Arc::clone(&facts.last_report),
            })
        };

        let addition = facts.addition.as_ref().map(|request| {
            StepDefinition::once("add-node", run_child)
                .title(format!("Add {new} as a control-plane node"))
                .sentence("run add-node; a new etcd member starts as a learner")
                .bind_context(&bind(request, false))
        });
        let removal = StepDefinition::once("remove-node", run_child)
            .title(format!("Remove {old} from the cluster"))
            .sentence(format!(
                "run remove-node: switch the kubeconfigs to {new}, then drain and reset {old}"
            ))
            .bind_context(&bind(&facts.removal, true));

        // The preview of the addition has the notes on the host key too.
        let key = facts.new_key.as_ref();
        let key = key.map_or_else(PlanPart::default, host_key::UnconfirmedKey::plan_part);
        let mut notes = facts.notes.clone();
        notes.retain(|note| !key.notes.contains(note));
        // The preview has the time of the addition alone.
        notes.retain(|note| !matches!(PlanImpact::split_note(note), Some((PlanImpact::Time, _))));
        notes.push(PlanImpact::Drain.describe(old));
        let part = PlanPart::from_notes(notes)
            .followed_by(key)
            .ends_with(addition)
            .ends_with(Some(removal));
        let title = format!("Replace {old} with {new}");
        Ok(OperationPlan::new(title, part.with_time(5)))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let (old, new) = self.options.hosts();
        let Some(mut report) = facts.last_report.get().cloned() else {
            let done = OperationReport::done("");
            return Ok(ended.into_report(cx, done, "the steps before it stay done"));
        };

        if report.end == RunEnd::Done {
            let removed = report.message.take().unwrap_or_default();
            report.message = Some(format!("{new} runs the control plane; {removed}"));
            let hint = format!(
                "kubeconfigs outside the cluster may still name {old}: point them to {new}"
            );
            report = report.hint(hint);
        }
        if !self.missing_groups.is_empty() && report.end != RunEnd::Refused {
            let names = self.missing_groups.join(", ");
            let hint = format!("in the inventory, add {new} to these groups: {names}");
            report = report.hint(hint);
        }
        Ok(report)
    }
}

/// The context of the step that runs one child.
struct MoveStep {
    parent: RunContext,
    request: OperationRequest,
    is_removal: bool,
    last_report: Arc<OnceLock<OperationReport>>,
}

async fn run_child(step: &MoveStep) -> Result<String, OperationError> {
    let child = ChildRun {
        request: &step.request,
        is_confirmed: true,
        is_step: true,
        intent: None,
    };
    let (report, _) = child.run(&step.parent).await.map_err(|error| {
        OperationError::new(format!("the run record can't be written: {error}"))
    })?;

    if report.end != RunEnd::Done {
        let why = report.to_failure();
        step.last_report
            .get_or_init(|| child_run::report_failure(&step.parent, report, step.is_removal));
        return Err(why);
    }
    let result = report.message.clone().unwrap_or_default();
    if step.is_removal {
        step.last_report.get_or_init(|| report);
    }
    Ok(result)
}

fn has_api_server(host: ClusterHost<'_>) -> PlanResult<bool> {
    let machine = host.machine()?;
    Ok(machine.component(ComponentKind::ApiServer).is_some())
}

/// Refuses if the old machine is unreachable or empty, because there is no cluster to join then.
fn refuse_lost_machine(host: ClusterHost<'_>, new: &str) -> PlanResult<()> {
    let fault = match host.why_unreachable()? {
        Some(why) => format!("is unreachable: {why}"),
        None if has_api_server(host)? => return Ok(()),
        None => "has no API server".to_owned(),
    };
    Err(describe_lost_machine(host.name, new, &fault).into())
}

fn describe_lost_machine(old: &str, new: &str, fault: &str) -> OperationError {
    OperationError::new(format!(
        "{old} is the only control-plane node, and its machine {fault}"
    ))
    .hint("if the machine can come back with its data, bring it back and run this command again")
    .hint(format!(
        "otherwise power it off; in the inventory, add {new} to the groups of {old}, and remove {old}"
    ))
    .hint(suggest_command("then", "kopsrun recover"))
}

fn refuse_worker(host: &str) -> OperationError {
    OperationError::new(format!(
        "{host} is a worker node, so it can't take over the control plane"
    ))
    .hint(suggest_command("use an empty machine, or first", "kopsrun remove-node").value(host))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;

    /// Returns the groups that node2 lacks, or `None` if this is an ordinary replacement.
    fn find_missing_groups(servers: &str, old: &str) -> Option<Vec<&'static str>> {
        let cluster = TestCluster::with_inventory(&format!(
            "[spare]\nnode2\n[etcd]\n{servers}\n[kube_control_plane]\n{servers}\n[kube_node]\nnode4\n"
        ));
        let options = ReplaceOptions {
            node: old.to_owned(),
            with: Some("node2".to_owned()),
            ..ReplaceOptions::default()
        };
        let found = ControlPlaneMove::find(&options, &cluster.cx.site);
        found.map(|found| found.missing_groups)
    }

    #[test]
    fn only_the_last_control_plane_node_is_moved_by_two_runs() {
        let both = vec!["kube_control_plane", "etcd"];
        assert_eq!(find_missing_groups("node1", "node1"), Some(both));
        assert_eq!(find_missing_groups("node1\nnode2", "node1"), Some(vec![]));

        assert_eq!(find_missing_groups("node1\nnode3", "node1"), None);
        assert_eq!(find_missing_groups("node1", "node4"), None);
        assert_eq!(find_missing_groups("node2", "node2"), None);
    }
}
