//! Runs the steps of a confirmed plan, then compares the cluster with the inventory again. The
//! first failure ends the run; finished steps are not undone.

use super::action::ApplyAction;
use super::compare::{self, ClusterDrift, DifferenceKind};
use super::facts::{DriftFacts, SurplusHost};
use super::{ApplyOptions, collect_facts, leaving_hosts};
use crate::Operation;
use crate::OperationRequest;
use crate::add_node::AddOptions;
use crate::change_endpoint::EndpointOptions;
use crate::child_run::{self, ChildRun};
use crate::configure::ConfigureOptions;
use crate::rotate_secrets::RotateOptions;
use crate::upgrade::UpgradeOptions;
use kopsrun_facts::configuration::CLUSTER;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::controllers;
use kopsrun_facts::node;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_journal::RunEnd;
use kopsrun_state::StateReader;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::data_gate::{self, AwaitedData};
use kopsrun_steps::lock_cluster;
use kopsrun_steps::remove::{RemoveGoal, RemoveOptions};
use kopsrun_steps::rolling::RollingOptions;
use sha2::{Digest, Sha256};
use std::sync::{Arc, OnceLock};

/// Says whether an operation is only planned for the preview, or is run.
#[derive(Clone, Copy)]
pub(super) enum RequestPurpose {
    Preview,
    Run,
}

#[derive(Clone)]
pub(super) struct ApplyContext {
    /// Its clients are for planning only: a step may remove or restart their servers.
    pub(super) cx: RunContext,
    pub(super) spec: ClusterSpec,
    pub(super) options: ApplyOptions,
}

/// The differences between a cluster and the inventory, and the actions that resolve them.
#[derive(Clone)]
pub(crate) struct Reconciliation {
    pub(super) context: ApplyContext,
    pub(super) facts: DriftFacts,
    pub(super) drift: ClusterDrift,
    pub(super) notes: Vec<String>,
    pub(super) actions: Vec<ApplyAction>,
    /// The note about the backup that the actions need, or the refusal if there is no such backup.
    pub(super) backup: Result<Option<String>, OperationError>,
    /// The report of a refused plan, or of the action that failed.
    pub(super) failure: OnceLock<OperationReport>,
}

impl Reconciliation {
    pub(super) fn build_plan(self: &Arc<Self>) -> OperationPlan {
        let mut part = PlanPart::from_notes(self.notes.clone());
        for (index, action) in self.actions.iter().enumerate() {
            let mut planned = action.planned_step(self.facts.version);
            // A confirmed plan is recognized by its ids, and this title doesn't name the settings.
            if let DifferenceKind::Configure | DifferenceKind::Endpoint = action.kind {
                let sum =
                    Sha256::digest(serde_json::json!(self.facts.settings.differences).to_string());
                planned.id = planned.id.replace(CLUSTER, &hex::encode(&sum[..3]));
            }

            let step = StepDefinition::once(&planned.id, run_action).title(&planned.title);
            let context = ActionStep {
                reconciliation: Arc::clone(self),
                index,
            };
            part.steps.push(step.bind_context(&Arc::new(context)));

            // The title lists the changes: only titles show whether this is still the confirmed
            // plan.
            if action.kind == DifferenceKind::Relabel {
                let nodes = action
                    .hosts
                    .iter()
                    .filter_map(|host| self.facts.host(host)?.node.as_ref());
                let mut marks: Vec<String> = nodes.map(|node| node.marks.to_string()).collect();
                marks.dedup();
                planned.title = format!("{}: {}", planned.title, marks.join("; "));
            }
            part.planned.push(planned);
        }
        OperationPlan::new(super::show_plan::TITLE, part)
    }

    pub(super) async fn report(&self, ended: StepsEnd) -> OperationReport {
        if let Some(failure) = self.failure.get() {
            return failure.clone();
        }
        if !ended.is_done() {
            return ended.into_report(
                &self.context.cx,
                OperationReport::done(""),
                "the steps before it stay done",
            );
        }
        if self.actions.is_empty() {
            return self.report_without_steps().await;
        }
        let verified = self
            .context
            .verify_result(self.facts.settings.restarts_control_plane)
            .await;
        verified.map_or_else(OperationReport::failed, OperationReport::done)
    }

    async fn report_without_steps(&self) -> OperationReport {
        let ApplyContext { cx, options, .. } = &self.context;
        if !cx.mode.plan_only {
            options.record_or_warn(cx).await;
        }
        if !self.drift.hosts_with(DifferenceKind::Manual).is_empty() {
            super::report_drift(
                "settings differ from the inventory, and apply doesn't change them; nothing was changed",
            )
        } else if self.drift.differences.is_empty() {
            OperationReport::done(format!(
                "{}; nothing was changed",
                qualify_match("the cluster matches the inventory", &self.facts)
            ))
        } else if cx.mode.plan_only {
            options.report_plan()
        } else {
            OperationReport::done("only --prune removes nodes; nothing was changed")
        }
    }
}

/// The context of the step that runs one action.
struct ActionStep {
    reconciliation: Arc<Reconciliation>,
    /// The index in [`Reconciliation::actions`].
    index: usize,
}

async fn run_action(step: &ActionStep) -> Result<String, OperationError> {
    let reconciliation = &step.reconciliation;
    let context = &reconciliation.context;
    let ended = context
        .run_first_action(&reconciliation.facts, &reconciliation.actions[step.index..])
        .await;
    let report = ended.or_else(OperationStop::into_report).map_err(|error| {
        OperationError::new(format!("the run record can't be written: {error}"))
    })?;

    if report.end == RunEnd::Done {
        return Ok(report.message.unwrap_or_default());
    }
    let why = report.to_failure();
    reconciliation
        .failure
        .get_or_init(|| child_run::report_failure(&context.cx, report, step.index > 0));
    Err(why)
}

/// Returns the hosts that these actions remove.
pub(super) fn list_leaving<'a>(
    facts: &'a DriftFacts,
    actions: &[ApplyAction],
) -> Vec<&'a SurplusHost> {
    let removals = actions
        .iter()
        .filter(|action| action.kind == DifferenceKind::Remove);
    let names = removals.flat_map(|action| &action.hosts);
    names.filter_map(|name| facts.surplus_host(name)).collect()
}

impl ApplyContext {
    /// Returns the run context for the first of these actions. Its inventory includes the hosts
    /// that these actions remove.
    pub(super) fn context_for(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<RunContext, OperationError> {
        let site = leaving_hosts::include_hosts(&self.cx.site, &list_leaving(facts, actions))?;
        Ok(self.cx.with_site(site).without_shown_plan())
    }

    /// Returns the operation that performs `action`, or `None` if it has none, as for labels and
    /// taints. A preview requires no backup, because the backup is checked once for the whole plan.
    pub(super) fn choose_request(
        &self,
        facts: &DriftFacts,
        action: &ApplyAction,
        purpose: RequestPurpose,
    ) -> Option<OperationRequest> {
        let rolling = RollingOptions {
            hosts: action.hosts.clone(),
            backup_age: match purpose {
                RequestPurpose::Preview => None,
                RequestPurpose::Run => self.options.rolling.backup_age,
            },
            ..self.options.rolling.clone()
        };

        Some(match action.kind {
            DifferenceKind::Create | DifferenceKind::Manual | DifferenceKind::Relabel => {
                return None;
            }
            DifferenceKind::Configure => OperationRequest::from(ConfigureOptions {
                is_limited: self.options.is_limited,
                discard_edits: self.options.discard_edits,
                without_trial: self.options.without_trial,
                rolling: RollingOptions {
                    hosts: self.options.rolling.hosts.clone(),
                    ..rolling
                },
            }),
            DifferenceKind::Encrypt => RotateOptions {
                only_turns_on: true,
                rolling,
            }
            .into(),
            DifferenceKind::Endpoint => EndpointOptions {}.into(),
            DifferenceKind::Join => OperationRequest::from(AddOptions {
                nodes: rolling.hosts,
                hooks: rolling.hooks,
                backup_age: rolling.backup_age,
                ready_timeout: rolling.ready_timeout,
                replacement: None,
            }),
            DifferenceKind::Remove => {
                let host = facts.surplus_host(action.hosts.first()?)?;
                let options = RemoveOptions {
                    node: host.name.clone(),
                    goal: RemoveGoal::Remove,
                    drain: rolling.drain,
                    fenced: self.options.fenced.contains(&host.name),
                    abandon_volumes: self.options.abandon_volumes,
                    hooks: rolling.hooks,
                    backup_age: rolling.backup_age,
                    despite_others: rolling.despite_others,
                    ..RemoveOptions::default()
                };
                options.into()
            }
            DifferenceKind::Renew => {
                collect_facts::renew_options(&facts.hosts, &self.options).into()
            }
            DifferenceKind::Upgrade => OperationRequest::from(UpgradeOptions {
                to: format!("v{}", facts.version?),
                via: self.options.via.clone(),
                discard_edits: self.options.discard_edits,
                without_trial: self.options.without_trial,
                rolling,
                ..UpgradeOptions::default()
            }),
        })
    }

    /// Waits until the data on these hosts are as safe as before the first removal. Each removal
    /// has its own start, so it would not wait for the rebuilds that the one before has caused.
    async fn wait_for_copies(&self, hosts: &[String]) -> Result<(), OperationError> {
        let cx = &self.cx;
        let kube = cx.kube().await?;
        data_gate::record_baseline(cx, kube, super::COMMAND, &[]).await?;

        let nodes = kube.nodes().await?;
        let own = hosts.iter().filter_map(|host| {
            let named = || nodes.iter().find(|one| node::name(one) == host);
            node::find(&cx.site, &nodes, host).or_else(named)
        });
        let names: Vec<_> = own.map(node::name).collect();
        let gated = data_gate::list_gated(cx, &names).await?;
        data_gate::wait_for_copies(cx, kube, AwaitedData::OnNodes(&gated)).await
    }

    /// Runs `actions[0]`. The other `actions` are those that follow it in the plan.
    async fn run_first_action(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<OperationReport, OperationStop> {
        let action = &actions[0];
        self.cx.check_cancelled()?;

        // `upgrade` checks the window for each node, and finishes a half-upgraded node at any time.
        if action.kind != DifferenceKind::Upgrade {
            self.options.rolling.wait_for_gate(self.cx.wait()).await?;
        }

        if action.kind == DifferenceKind::Remove {
            // The confirmation prompt may have waited for hours, so check the machine again.
            let context = self.with_new_clients();
            context.wait_for_copies(&action.hosts).await?;
            context.verify_leaving(facts, &actions[..1]).await?;
        }

        match self.choose_request(facts, action, RequestPurpose::Run) {
            Some(request) => {
                let leaving = list_leaving(facts, &actions[..1]).pop();
                let intent = leaving.map(|host| {
                    (
                        leaving_hosts::INTENT,
                        serde_json::to_vec(host).unwrap_or_default(),
                    )
                });
                let child = ChildRun {
                    request: &request,
                    is_confirmed: true,
                    is_step: true,
                    intent,
                };
                Ok(child.run(&self.context_for(facts, actions)?).await?.0)
            }
            None => self.relabel_nodes(facts, &action.hosts).await,
        }
    }

    fn with_new_clients(&self) -> Self {
        Self {
            cx: self.cx.with_new_clients(),
            ..self.clone()
        }
    }

    async fn relabel_nodes(
        &self,
        facts: &DriftFacts,
        hosts: &[String],
    ) -> Result<OperationReport, OperationStop> {
        let _locks = self.cx.lock_controller()?;
        lock_cluster(&self.cx).await?;
        let relabel = async {
            let kube = node::open(&self.cx.site).await?;
            let nodes = kube.nodes().await?;
            for host in hosts {
                let name = node::name(node::require_node(&self.cx.site, &nodes, host)?);
                if let Some(live) = facts.host(host).and_then(|host| host.node.as_ref()) {
                    live.marks.put_on(&kube, name).await?;
                }
            }
            Ok::<_, OperationError>(())
        };
        let result = relabel.await;

        // The next action is a separate run, and needs the cluster lock.
        self.cx.unlock_cluster().await;
        Ok(result.map_or_else(OperationReport::failed, |()| OperationReport::done("")))
    }

    /// Compares the cluster with the inventory again. Returns the final message, or fails if
    /// differences remain.
    async fn verify_result(&self, has_restarted: bool) -> Result<String, OperationError> {
        let context = self.with_new_clients();
        let facts = StateReader::new(&context.cx)
            .decide(|state| context.describe_cluster(state))
            .await?;
        if has_restarted {
            let kube = context.cx.kube().await?;
            controllers::prove_deployments(kube, controllers::PROOF_LIMIT, self.cx.wait()).await?;
        }

        let mut drift = compare::compare(&facts);
        let has_surplus = !drift.hosts_with(DifferenceKind::Remove).is_empty();
        if self.options.prune.is_none() {
            drift
                .differences
                .retain(|difference| difference.kind != DifferenceKind::Remove);
        }
        let left = drift.describe_differences();
        if !left.is_empty() || !drift.problems.is_empty() {
            let why = "all steps are done, but the cluster still differs from the inventory";
            return Err(OperationError::new(why).hints(left).hints(drift.problems));
        }

        self.options.record_or_warn(&self.cx).await;
        let claim = match (has_surplus, self.options.is_limited) {
            (_, true) => "the selected hosts match the inventory",
            (true, false) => "the cluster matches the inventory, except for what --prune removes",
            (false, false) => "the cluster matches the inventory",
        };
        Ok(qualify_match(claim, &facts))
    }
}

/// Adds a caveat to `claim` if some variables were not compared.
fn qualify_match(claim: &str, facts: &DriftFacts) -> String {
    if facts.settings.has_uncompared {
        format!(
            "{claim}, as far as kopsrun reads it: some variables of kubespray were not compared"
        )
    } else {
        claim.to_owned()
    }
}
