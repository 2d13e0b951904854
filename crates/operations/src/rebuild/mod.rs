//! Rebuilds a cluster from a backup set on empty machines.
//!
//! A rebuild is a cluster creation with a seed: kubeadm finds the old CAs and keys, and an etcd
//! with the old data. References to the old machines in that data are corrected before any other
//! machine joins.

mod configuration;
mod differences;
mod old_cluster;
mod seed_files;
mod set_contents;
mod steps;

use crate::Operation;
use configuration::RebuildConfiguration;
use jiff::Timestamp;
use kopsrun_backup::BackupSet;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::wording::{count_of, format_duration};
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::create::{self, ClusterPresence, ClusterSeed};
use kopsrun_steps::readiness::ReadyTimeout;
use serde::{Deserialize, Serialize};
use set_contents::SetContents;
use std::sync::{Arc, OnceLock};
use steps::RebuildContext;

/// The name of this command in run records.
pub const COMMAND: &str = "rebuild";

/// Options of `rebuild`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RebuildOptions {
    /// The name of the backup set.
    pub set: String,
    /// Continue although the controller can reach the old cluster. The new machines must still be
    /// unable to reach it.
    pub isolated: bool,
    /// The time limit for pods to become ready.
    pub workload_timeout: ReadyTimeout,
}

pub(crate) struct RebuildFindings {
    context: Arc<RebuildContext>,
    machines: create::CreationFindings,
    notes: Vec<String>,
}

impl Operation for RebuildOptions {
    type Facts = RebuildFindings;

    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        COMMAND
    }

    /// Takes no cluster lock, because there is no etcd yet.
    async fn prepare(&self, _: &RunContext) -> Result<(), OperationStop> {
        Ok(())
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let declared = ClusterSpec::read(&cx.site)?;
        let contents = SetContents::decide(&self.set, &declared.control_plane_hosts, state)?;
        let presence = create::find_cluster(&cx.site, state)?;
        if let ClusterPresence::Exists { evidence } = &presence {
            return Err(refuse_existing_cluster(evidence).into());
        }

        let configuration = RebuildConfiguration::new(&declared, &contents.cluster);
        let spec = configuration.spec;
        let silence = old_cluster::require_silence(
            &cx.site,
            &spec,
            &contents,
            &presence,
            self.isolated,
            state,
        );
        PlanChecks::default()
            .and(&silence)
            .and(&seed_files::require_named_files(&spec, &contents, state))
            .finish()?;

        let files = seed_files::select_files(&contents);
        let notes = [
            describe_loss(&contents.set, &spec, state)?,
            configuration.notes,
            contents.notes.clone(),
            seed_files::describe_outside(&files),
            differences::compare_manifests(&spec, &contents, state)?,
        ];

        let rebuild_context = Arc::new(RebuildContext {
            cx: cx.clone(),
            init_host: create::choose_init_host(&spec, &presence),
            spec,
            contents,
            workload_timeout: self.workload_timeout.0,
            workloads: OnceLock::new(),
        });
        let seed = ClusterSeed {
            origin: self.set.clone(),
            init_host: rebuild_context.init_host.clone(),
            cluster_configuration: Some(configuration.cluster),
            kubelet_configuration: configuration.kubelet,
            proxy_configuration: rebuild_context.contents.cluster.proxy.clone(),
            files,
        };
        let timeout = ReadyTimeout::default();
        let machines = create::decide(cx, &rebuild_context.spec, Some(seed), timeout, state)?;

        Ok(RebuildFindings {
            context: rebuild_context,
            machines,
            notes: notes.concat(),
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let creation = facts.machines.plan_part(create::SeedSteps {
            before_init: steps::before_init(&facts.context),
            after_init: steps::after_init(&facts.context),
            after_joins: steps::after_joins(&facts.context),
        })?;
        Ok(OperationPlan::new(
            format!("Rebuild the cluster from {}", self.set),
            PlanPart::from_notes(facts.notes.clone()).followed_by(creation),
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let rebuild = &facts.context;
        let done = OperationReport::done(format!(
            "the cluster is back as it was at {}: {}, {}",
            format_time(rebuild.contents.set.manifest.taken),
            count_of(rebuild.spec.hosts().len(), "node"),
            rebuild.workloads.get().map_or("", String::as_str)
        ))
        .hint("restore the contents of volumes from their own backups")
        .hint(suggest_command(
            "back up the new machines",
            "kopsrun backup create",
        ));
        Ok(ended.into_report(cx, done, "the machines keep what was installed"))
    }
}

/// Builds the refusal for machines that already have a cluster. A partly created cluster of another
/// origin is refused by the creation code instead.
fn refuse_existing_cluster(evidence: &str) -> OperationError {
    OperationError::new(format!("a rebuild needs empty machines, but {evidence}"))
        .hint(suggest_command(
            "if the cluster is down, bring it back with the least data loss",
            "kopsrun recover",
        ))
        .hint(suggest_command("to see whether it runs", "kopsrun status"))
}

/// Returns the notes of the plan about what the rebuild loses, and about its risks.
fn describe_loss(
    set: &BackupSet,
    spec: &ClusterSpec,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let manifest = &set.manifest;
    let age = state.now().duration_since(manifest.taken).as_secs_f64();
    let mut notes = vec![
        format!(
            "all changes since {} will be lost: the backup set is {} old",
            format_time(manifest.taken),
            format_duration(age.max(0.0))
        ),
        "the contents of volumes are not in a backup set".to_owned(),
        "the old machines must stay powered off: they have the same CAs and names".to_owned(),
    ];

    let hosts = spec.hosts();
    let old = manifest.nodes.iter().map(|archive| &archive.node);
    let old = old.chain(manifest.missing.iter().map(|missing| &missing.node));
    let gone: Vec<_> = old.filter(|node| !hosts.contains(node)).cloned().collect();
    if !gone.is_empty() {
        notes.push(format!(
            "nodes that are not in the inventory will be deleted, with their labels and unmanaged pods: {}",
            gone.join(", ")
        ));
    }

    if !state.controller_sets()?.is_verified(&manifest.set) {
        notes.push("the backup set is intact, but has not passed a restore drill".to_owned());
    }
    Ok(notes)
}

fn format_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}
