//! Replace a node: the steps of `remove-node` for the old one and those of `add-node` for the new one, in an order that is safe.
//! Where the host is an etcd member, they surround the steps of `etcd::membership`.

mod api_routes;
mod kubernetes_steps;

pub(crate) use kubernetes_steps::lacks_node;

use crate::checks::run_identity;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::hooks::{self, HookFiles, HookMoment};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::etcd::is_member;
use crate::etcd::membership::{self, MembershipRequest, NodePlanner, NodeSteps};
use crate::node::{self, drain, host_key, readiness};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::{RecordedRun, RunEnd, RunState};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "replace-node";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplaceOptions {
    /// Inventory name of the node whose member is replaced.
    pub node: String,
    /// The inventory name of another node that takes its place.
    pub with: Option<String>,
    pub in_place: bool,
    pub discard_data: bool,
    /// The machine's new host key was confirmed on the command line.
    pub accept_new_host_key: bool,
    /// The fingerprint of the only host key that the new machine may present.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_key: Option<String>,
    pub drain: drain::DrainSettings,
    pub hooks: HookFiles,
    /// How old a proven backup may be; none: there needn't be one.
    pub backup_age: Option<Duration>,
    pub ready_timeout: readiness::ReadyTimeout,
    /// The person says that the old machine, which can't be entered, is off.
    pub fenced: bool,
    /// Others may be at work on the nodes.
    pub despite_others: bool,
    /// Show the plan and change nothing.
    pub plan_only: bool,
    /// Don't ask before the first change.
    pub yes: bool,
}

impl ReplaceOptions {
    /// Where the new member will live.
    pub fn target_host(&self) -> &str {
        self.with.as_deref().unwrap_or(&self.node)
    }

    fn hosts(&self) -> (&str, &str) {
        (&self.node, self.target_host())
    }

    /// `--before-node` runs before all steps. Else it runs when the old node is about to be drained.
    fn hook_comes_first(&self, site: &ClusterSite) -> bool {
        api_routes::is_plane_host(site, &self.node)
    }

    fn key_consent(&self) -> host_key::KeyConsent {
        match &self.host_key {
            Some(fingerprint) => host_key::KeyConsent::Fingerprint(fingerprint.clone()),
            None if self.accept_new_host_key => host_key::KeyConsent::AnyKey,
            None => host_key::KeyConsent::None,
        }
    }
}

/// Replace the member, or go on with a run that was interrupted: both look at the live cluster and do what is missing.
pub async fn run(
    site: &ClusterSite,
    options: &ReplaceOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let done = attempt(site, options, run, stop).await;
    done.map_err(|why| match why {
        OperationStop::Refused(why) => {
            OperationStop::Refused(match replaced_lately(site, options, run) {
                Some(when) => why.hint(when),
                None => why,
            })
        }
        why => why,
    })
}

/// For who lost sight of the run that did it, and begins it again.
fn replaced_lately(
    site: &ClusterSite,
    options: &ReplaceOptions,
    this: &RecordedRun,
) -> Option<String> {
    let now = Timestamp::now();
    let runs =
        kopsrun_journal::list_since(&site.runs, now - SignedDuration::from_hours(24)).ok()?;
    let run = runs.iter().rev().find(|run| {
        let meta = &run.meta;
        run.state == RunState::Ended(RunEnd::Done)
            && now.duration_since(run.last) < SignedDuration::from_hours(1)
            && run_identity::is_try(meta, &[COMMAND], this)
            && meta.options["node"] == options.node
            && !meta.only_plans()
    })?;
    let ago = now.duration_since(run.last).as_mins();
    let (node, id) = (&options.node, &run.meta.id);
    Some(format!(
        "{node} was replaced {ago} min ago: kopsrun runs show {id}"
    ))
}

async fn attempt(
    site: &ClusterSite,
    options: &ReplaceOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let manner = RunManner {
        plan_only: options.plan_only,
        yes: options.yes,
    };
    if !is_member(site, &options.node)
        && !is_member(site, options.target_host())
        && let Some(kube) = node::open_if_there(site).await?
    {
        return without_member(site, options, manner, (run, stop), &kube).await;
    }
    let request = MembershipRequest {
        node: options.node.clone(),
        with: options.with.clone().filter(|with| *with != options.node),
        adds: false,
        in_place: options.in_place,
        discard_data: options.discard_data,
        key_consent: options.key_consent(),
        backup_age: options.backup_age,
        manner,
    };
    let plan_node: NodePlanner<'_> = Box::new(|kube, is_unconfirmed| {
        let machine = NewMachine {
            has_member: true,
            is_unconfirmed,
        };
        Box::pin(async move { node_steps(site, options, machine, (run, stop), &kube).await })
    });
    membership::run(site, &request, (run, stop), plan_node).await
}

/// What is known of the machine that takes the node's place.
#[derive(Debug, Clone, Copy)]
struct NewMachine {
    /// It gets an etcd member too, so a healthy node is no reason to refuse.
    has_member: bool,
    /// Its host key is not confirmed, so it can't be inspected: only a plan is shown.
    is_unconfirmed: bool,
}

/// For `add-node` of an etcd member whose Kubernetes node is still that of an earlier machine.
pub(crate) async fn steps_for_lost_machine(
    site: &ClusterSite,
    (host, is_unconfirmed): (&str, bool),
    ready_timeout: readiness::ReadyTimeout,
    course: (&Arc<RecordedRun>, &CancellationToken),
    kube: &KubeClient,
) -> Result<NodeSteps, StepFailure> {
    let options = ReplaceOptions {
        node: host.to_owned(),
        ready_timeout,
        ..ReplaceOptions::default()
    };
    let machine = NewMachine {
        has_member: true,
        is_unconfirmed,
    };
    node_steps(site, &options, machine, course, kube).await
}

async fn node_steps(
    site: &ClusterSite,
    options: &ReplaceOptions,
    machine: NewMachine,
    course: (&Arc<RecordedRun>, &CancellationToken),
    kube: &KubeClient,
) -> Result<NodeSteps, StepFailure> {
    let (run, hosts @ (node, home)) = (course.0, options.hosts());
    let former = api_routes::former_addresses(site, hosts, run, kube).await?;
    let (prepare, after) =
        kubernetes_steps::build_steps(site, options, machine, &former, course, kube).await?;
    let hook = hooks::step(
        &options.hooks,
        HookMoment::After,
        site,
        run,
        (COMMAND, home),
    )?;
    let mut first = PlanPart::default();
    if options.hook_comes_first(site) && options.hooks.before.is_some() {
        let files = HookFiles {
            machine_is_off: site.host(node).await.is_err(),
            ..options.hooks.clone()
        };
        let of = (COMMAND, node);
        first = first.ends_with(hooks::step(&files, HookMoment::Before, site, run, of)?);
    }
    let (routes, peers) = api_routes::build_steps(site, hosts, &former, kube, course).await?;
    Ok(NodeSteps {
        before: first.followed_by(routes).followed_by(prepare),
        after,
        last: PlanPart::default().ends_with(peers).ends_with(hook),
    })
}

/// A node that is nothing to etcd.
async fn without_member(
    site: &ClusterSite,
    options: &ReplaceOptions,
    manner: RunManner,
    (run, stop): (&Arc<RecordedRun>, &CancellationToken),
    kube: &KubeClient,
) -> Result<OperationReport, OperationStop> {
    let (node, home) = (&options.node, options.target_host());
    let (_, key) = host_key::enter(site, run, home, &options.key_consent()).await?;
    let work = async {
        let machine = NewMachine {
            has_member: false,
            is_unconfirmed: key.is_some(),
        };
        let steps = node_steps(site, options, machine, (run, stop), kube).await?;
        let title = match home == node {
            true => format!("Replace {node}"),
            false => format!("Replace {node} with {home}"),
        };
        let part = (key.map(|key| key.plan_part()).unwrap_or_default())
            .followed_by(steps.before)
            .followed_by(steps.after)
            .followed_by(steps.last);
        let ended = driver::plan_confirm_run(site, run, title, part, manner, stop).await?;
        if ended.end == RunEnd::Done {
            node::forget_facts(site, home, run);
        }
        let done = (format!("{home} is Ready and schedulable"), Vec::new());
        let undone = format!("the changes to {node} were rolled back");
        Ok(driver::report(run, ended, done, &undone))
    };
    driver::with_cluster_lock(site, run, options.plan_only, work).await
}
