//! Rebuilds a cluster from a backup set on empty machines. Living workers are kept.
//!
//! A rebuild is a cluster creation with a seed: kubeadm finds the old CAs and keys, and an etcd
//! with the old data. References to the old machines in that data are corrected before any other
//! machine joins.

mod configuration;
mod differences;
mod kept_workers;
mod old_cluster;
mod seed_files;
mod set_contents;
mod steps;

use crate::Operation;
use configuration::RebuildConfiguration;
use jiff::Timestamp;
use kept_workers::KeptWorkers;
use kopsrun_backup::BackupSet;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::create::{self, ClusterPresence, ClusterSeed};
use kopsrun_steps::readiness::ReadyTimeout;
use kopsrun_steps::set_changes::{LatestEtcdData, compare_set};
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
        let mut declared = ClusterSpec::read(&cx.site)?;
        let contents = SetContents::decide(&self.set, &declared.control_plane_hosts, state)?;
        let (presence, kept) = find_survivors(&cx.site, &contents, state)?;
        let init_host = create::choose_init_host(&declared, &presence);
        declared.endpoint =
            kept.choose_endpoint(&cx.site, &declared, &contents.cluster, &init_host)?;

        let configuration = RebuildConfiguration::new(&declared, &contents.cluster);
        let spec = configuration.spec;
        let silence = old_cluster::require_silence(
            &cx.site,
            &spec,
            &contents,
            &presence,
            &kept,
            self.isolated,
            state,
        );
        let repository = kept.suggest_repository(&cx.site, state);
        PlanChecks::default()
            .and(&silence)
            .and(&seed_files::require_named_files(&spec, &contents, state))
            .finish()?;

        let files = seed_files::select_files(&contents);
        // The new machines have the set's own files, so they show nothing about the old cluster.
        let changes = compare_set(&cx.site, state.backup_set(&self.set)?, &[], None, state)?;
        let notes = [
            changes.describe_changes(&LatestEtcdData::default(), state)?,
            describe_loss(&contents.set, &spec, state)?,
            kept.list_notes(&spec.endpoint, state)?,
            configuration.notes,
            contents.notes.clone(),
            seed_files::describe_outside(&files),
        ];

        let rebuild_context = Arc::new(RebuildContext {
            cx: cx.clone(),
            init_host,
            kept,
            ready_workers: OnceLock::new(),
            spec,
            contents,
            workload_timeout: self.workload_timeout.0,
            workloads: OnceLock::new(),
            pods: Default::default(),
        });
        let seed = ClusterSeed {
            origin: self.set.clone(),
            init_host: rebuild_context.init_host.clone(),
            cluster_configuration: Some(configuration.cluster),
            kubelet_configuration: configuration.kubelet,
            proxy_configuration: rebuild_context.contents.cluster.proxy.clone(),
            files,
            kept_workers: rebuild_context.kept.list_hosts(),
        };

        let timeout = ReadyTimeout::default();
        let repository = repository?;
        let machines = create::decide(cx, &rebuild_context.spec, Some(seed), timeout, state)
            .map_refusals(|why| {
                if why.message.contains("kube_package_repository") {
                    why.hints(repository.clone())
                } else {
                    why
                }
            })?;
        let source_node = &rebuild_context.contents.source_node;
        if let Some(archive) = changes.set.manifest.node(source_node) {
            changes.check_keys(archive)?;
        }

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
            describe_nodes(rebuild),
            rebuild.workloads.get().map_or("", String::as_str)
        ))
        .hints(advise_on_workers(rebuild))
        .hint("restore the contents of volumes from their own backups")
        .hint(suggest_command(
            "back up the new machines",
            "kopsrun backup create",
        ));
        Ok(ended.into_report(cx, done, "the machines keep what was installed"))
    }
}

/// Refuses if the cluster of the backup set `set` can't be rebuilt, for example because its etcd is
/// external. It asks no machine.
pub(crate) fn check_layout(site: &ClusterSite, set: &str, state: &ClusterState) -> PlanResult<()> {
    SetContents::decide(set, &groups::control_plane_hosts(site), state).map(drop)
}

/// Returns the state of the new machines, and the workers that are kept. Refuses if a control-plane
/// machine holds a cluster.
fn find_survivors(
    site: &ClusterSite,
    contents: &SetContents,
    state: &ClusterState,
) -> PlanResult<(ClusterPresence, KeptWorkers)> {
    let of_servers = create::find_cluster_without(site, &groups::plain_workers(site), state)?;
    if let ClusterPresence::Exists { evidence } = &of_servers {
        return Err(refuse_existing_cluster(evidence).into());
    }

    let kept = KeptWorkers::find_workers(site, contents, state)?;
    let presence = create::find_cluster_without(site, &kept.list_hosts(), state)?;
    Ok((presence, kept))
}

/// Counts the nodes for the last line. A kept worker is Ready only if a step has seen that.
fn describe_nodes(rebuild: &RebuildContext) -> String {
    let kept = rebuild.kept.list_hosts().len();
    let new = rebuild.spec.hosts().len() - kept;
    if kept == 0 {
        return count_of(new, "node");
    }
    format!(
        "{}, {} of {} Ready",
        count_of(new, "rebuilt node"),
        rebuild.ready_workers.get().map_or(0, Vec::len),
        count_of(kept, "kept worker")
    )
}

/// Returns the hints that name the kept workers which were not seen Ready.
fn advise_on_workers(rebuild: &RebuildContext) -> Vec<OperatorHint> {
    let mut hints = Vec::new();
    let ready = rebuild.ready_workers.get().cloned().unwrap_or_default();
    let living = rebuild.kept.living.iter().map(|route| &route.host);
    let unready = list_some(living.filter(|host| !ready.contains(host)));
    if !unready.is_empty() {
        hints.push(suggest_command(
            format!("find out why these kept workers are NOT Ready ({unready})"),
            "kopsrun doctor",
        ));
    }

    let unreachable = &rebuild.kept.unreachable;
    if let Some(first) = unreachable.first() {
        hints.push(OperatorHint::from(format!(
            "these workers were NOT reached: {}. If one is alive, its kubelet must reach the new control plane at {}. Then run there: systemctl restart kubelet",
            list_some(unreachable),
            rebuild.spec.endpoint.host_and_port()
        )));
        hints.push(
            suggest_command("if one is lost, replace it", "kopsrun replace-node").value(first),
        );
    }
    hints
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
    let mut notes = vec![
        "the contents of volumes are not in a backup set".to_owned(),
        "the lost machines must stay powered off: they have the same CAs and names".to_owned(),
    ];

    let hosts = spec.hosts();
    if manifest.list_hosts().any(|host| !hosts.contains(host)) {
        notes.push(
            "the nodes that were removed from the inventory will be deleted, with their labels and unmanaged pods"
                .to_owned(),
        );
    }

    if !state.controller_sets()?.is_verified(&manifest.set) {
        notes.push("the backup set is intact, but has not passed a restore drill".to_owned());
    }
    Ok(notes)
}

fn format_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}
