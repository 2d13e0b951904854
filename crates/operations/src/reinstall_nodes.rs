//! Installs kubespray's control plane on empty machines, beside an etcd that runs on hosts of its
//! own. Only files come from the backup set. `recover` starts this operation.

use crate::Operation;
use crate::rebuild::external_etcd::check_living_etcd;
use crate::restore_etcd::lost_nodes::{list_lost_hosts, plan_nodes};
use crate::restore_etcd::reinstall::{self, ReinstallContext};
use kopsrun_facts::etcd::separate_control_planes;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd, groups};
use kopsrun_steps::set_changes::compare_set;
use kopsrun_steps::{lock_if_serving, supervise};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The name of the operation in run records.
pub const COMMAND: &str = "reinstall control plane";

/// Options of the operation. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReinstallOptions {
    /// The name of the backup set.
    pub set: String,
}

impl Operation for ReinstallOptions {
    type Facts = Arc<ReinstallContext>;

    const WATCHES_KUBERNETES: bool = false;

    fn list_new_machines(&self, cx: &RunContext) -> Vec<String> {
        kopsrun_step_engine::groups::servers(&cx.site)
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        if cx.mode.plan_only {
            return Ok(());
        }
        lock_if_serving(cx).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let site = &cx.site;
        let set = state.backup_set(&self.set)?;
        check_living_etcd(set, state)?;

        let (hosts, _) = state.split_reachable(separate_control_planes::list(site))?;
        let lost = list_lost_hosts(site, set, &hosts, state)?;
        let marked_hosts = lost.list_marked();

        // A machine that is being installed has the set's own files, so it proves nothing.
        let (mut servers, _) = state.split_reachable(groups::servers(site))?;
        servers.retain(|host| !marked_hosts.contains(host));
        let changes = compare_set(site, set, &servers, state.last_seen_cluster(site)?, state)?;
        Ok(Arc::new(ReinstallContext {
            cx: cx.clone(),
            set: set.clone(),
            lost_nodes: plan_nodes(site, &changes, lost.machines, state)?,
            marked_hosts,
        }))
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let mut notes = vec![
            "etcd keeps its data, and is not restarted. Nothing is changed on the workers"
                .to_owned(),
            format!(
                "the CAs, keys and settings of the control plane come back as they were at {}",
                facts.set.manifest.taken.strftime("%F %T UTC")
            ),
        ];
        notes.extend(facts.lost_nodes.iter().flat_map(|node| node.notes.clone()));
        for host in &facts.marked_hosts {
            let mut nodes = facts.lost_nodes.iter();
            if nodes.all(|node| node.archive.node != *host) {
                notes.push(format!("{host} is installed already, and keeps its files"));
            }
        }

        let start = StepDefinition::once("control-plane", start_control_plane)
            .title("Start the control plane")
            .sentence("wait until the API servers are ready");
        let mut steps = Vec::new();
        if !facts.lost_nodes.is_empty() {
            steps.push(reinstall::step().bind_context(facts));
        }
        steps.push(start.bind_context(facts));
        let title = format!("Install the control plane from {}", self.set);
        Ok(OperationPlan::new(
            title,
            PlanPart::new(notes, steps).with_time(5),
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let nodes = count_of(facts.marked_hosts.len(), "node");
        let done = OperationReport::done(format!("the control plane serves on {nodes}"));
        Ok(ended.into_report(cx, done, "no data was changed"))
    }
}

async fn start_control_plane(install: &ReinstallContext) -> Result<String, OperationError> {
    let cx = &install.cx;
    let hosts = &install.marked_hosts;
    supervise::start_control_planes(&cx.site, hosts, cx.wait()).await?;
    reinstall::remove_marks(cx, hosts).await?;
    Ok(count_of(hosts.len(), "API server"))
}
