//! Rebuilds a cluster from a backup set on empty machines. Living workers are kept.
//!
//! A rebuild is a cluster creation with a seed: kubeadm finds the old CAs and keys, and an etcd
//! with the old data. References to the old machines in that data are corrected before any other
//! machine joins. An external etcd must run already, and keeps its data.

mod configuration;
mod differences;
pub(crate) mod external_etcd;
mod kept_workers;
mod kubelet_edits;
mod kubelet_flags;
mod leftovers;
mod manifest_edits;
mod newer_versions;
mod old_cluster;
mod seed_files;
mod set_contents;
mod steps;

pub(crate) use leftovers::is_installed_otherwise;

pub(crate) use newer_versions::is_kubelet_too_new;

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
use kopsrun_step_engine::{
    OperationError, OperationPlan, PlanImpact, PlanPart, RunContext, StepsEnd,
};
use kopsrun_steps::create::{self, ClusterPresence, ClusterSeed};
use kopsrun_steps::readiness::ReadyTimeout;
use kopsrun_steps::restored_tokens;
use kopsrun_steps::set_changes::{LatestEtcdData, compare_set};
use kubelet_flags::RecordedKubelets;
use newer_versions::compare_versions;
use serde::{Deserialize, Serialize};
use set_contents::SetContents;
use std::sync::{Arc, OnceLock};
use steps::RebuildContext;

/// The name of this command in run records.
pub const COMMAND: &str = "rebuild";

const PLAIN_SECRETS: &str = "the set is from before the encryption, so Secrets come back in PLAIN TEXT, although the inventory wants them encrypted";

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
    /// The time limit for each new node. Only a parent run sets and records it.
    #[serde(skip)]
    pub ready_timeout: ReadyTimeout,
}

pub(crate) struct RebuildFindings {
    context: Arc<RebuildContext>,
    machines: create::CreationFindings,
    /// The empty machines that this run doesn't join.
    left_out: Vec<String>,
    notes: Vec<String>,
}

impl Operation for RebuildOptions {
    type Facts = RebuildFindings;

    const WATCHES_KUBERNETES: bool = false;

    fn list_new_machines(&self, cx: &RunContext) -> Vec<String> {
        kopsrun_step_engine::groups::servers(&cx.site)
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        external_etcd::lock_cluster(cx, &self.set).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let mut declared = ClusterSpec::read(&cx.site)?;
        let mut contents = SetContents::decide(&self.set, &declared.control_plane_hosts, state)?;
        let keeps_etcd = contents.cluster.has_external_etcd();
        if keeps_etcd {
            external_etcd::adopt_live_data(&cx.site, &mut contents, state)?;
        }

        let (presence, kept) = find_survivors(&cx.site, &contents, state)?;
        let init_host = create::choose_init_host(&declared, &presence);
        let init = state.host(&init_host).creation_state()?;
        declared.endpoint = kept.choose_endpoint(&cx.site, &declared, &contents.cluster, init)?;
        let left_out =
            leftovers::list_left_out(&init_host, &declared.hosts(), &kept.list_hosts(), state)?;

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
        let version = contents.cluster.version;
        let versions = compare_versions(&contents.set.manifest, version, &kept, state);
        let data_dir = set_contents::find_data_dir(&contents.unpacked.files, &contents.cluster);
        let old_data =
            leftovers::require_no_old_data(data_dir.as_deref(), &spec.control_plane_hosts, state);
        PlanChecks::default()
            .and(&silence)
            .and(&old_data)
            .and(&versions)
            .and(&seed_files::require_named_files(&spec, &contents, state))
            .finish()?;

        let files = seed_files::select_files(&contents);
        let kubelets = RecordedKubelets::from_set(&contents);
        let flags = kubelets.adopt_flags(&spec, &kept.list_hosts(), state)?;
        let shared = contents.cluster.kubelet.clone().unwrap_or_default();
        let edits = kubelets.adopt_edits(&shared, &spec, &kept.list_hosts(), state)?;
        let (kubelet_files, file_notes) = kubelets.adopt_files(&spec, &kept.list_hosts());
        let notes = [
            compare_with_set(&cx.site, &contents, &spec, state)?,
            versions?,
            kept.list_notes(&spec.endpoint, keeps_etcd, state)?,
            configuration.notes,
            flags.notes,
            edits.notes,
            file_notes,
            contents.notes.clone(),
            seed_files::describe_outside(&files),
        ];

        let rebuild_context = Arc::new(RebuildContext {
            cx: cx.clone(),
            init_machine: init.machine_id().to_owned(),
            init_host,
            kept,
            kubelet_flags: flags.by_host,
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
            kubelet_flags: rebuild_context.kubelet_flags.clone(),
            kubelet_edits: edits.by_host,
            kubelet_files,
            files,
            kept_workers: rebuild_context.kept.list_hosts(),
            keeps_etcd,
        };

        let timeout = self.ready_timeout;
        let repository = repository?;
        let machines = create::decide(cx, &rebuild_context.spec, Some(seed), timeout, state)
            .map_refusals(|why| {
                if why.message.contains("kube_package_repository") {
                    why.hints(repository.clone())
                } else {
                    why
                }
            })?;

        Ok(RebuildFindings {
            context: rebuild_context,
            machines,
            left_out,
            notes: notes.concat(),
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let creation = facts.machines.plan_part(create::SeedSteps {
            before_init: steps::before_init(&facts.context),
            after_init: steps::after_init(&facts.context),
            after_joins: steps::after_joins(&facts.context),
        })?;
        let what = if facts.context.keeps_etcd() {
            "control plane"
        } else {
            "cluster"
        };
        Ok(OperationPlan::new(
            format!("Rebuild the {what} from {}", self.set),
            PlanPart::from_notes(facts.notes.clone())
                .with_notes(
                    facts
                        .context
                        .lacks_encryption()
                        .then(|| PLAIN_SECRETS.to_owned()),
                )
                .followed_by(creation)
                .with_time(10),
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let rebuild = &facts.context;
        let result = if rebuild.keeps_etcd() {
            "the control plane is back, with the data that etcd had".to_owned()
        } else {
            let taken = format_time(rebuild.contents.set.manifest.taken);
            format!("the cluster is back as it was at {taken}")
        };
        let done = OperationReport::done(format!(
            "{result}: {}, {}",
            describe_nodes(rebuild, &facts.left_out),
            rebuild.workloads.get().map_or("", String::as_str)
        ))
        .hints(advise_on_workers(rebuild, &facts.left_out))
        .hints(rebuild.lacks_encryption().then(|| {
            suggest_command(
                "Secrets are in PLAIN TEXT; to encrypt them",
                "kopsrun apply",
            )
        }))
        .hint(if rebuild.keeps_etcd() {
            "if the lost machines had volumes, restore them from their own backups"
        } else {
            "restore the contents of volumes from their own backups"
        })
        .hint(suggest_command(
            "back up the new machines",
            "kopsrun backup create",
        ));
        Ok(ended.into_report(cx, done, "the machines keep what was installed"))
    }
}

/// Refuses if the cluster of the backup set `set` can't be rebuilt, for example because kubespray
/// made it. `keeps_etcd` is true if the caller expects an external etcd. It asks no machine.
pub(crate) fn check_layout(
    site: &ClusterSite,
    set: &str,
    keeps_etcd: bool,
    state: &ClusterState,
) -> PlanResult<()> {
    let contents = SetContents::decide(set, &groups::control_plane_hosts(site), state)?;
    if contents.cluster.has_external_etcd() == keeps_etcd {
        return Ok(());
    }
    let why = format!(
        "the ConfigMap kubeadm-config and the manifests in {set} disagree on where etcd runs"
    );
    Err(OperationError::new(why).into())
}

/// Returns the notes with which the plan begins. Refuses if a CA or a key was replaced since the set.
fn compare_with_set(
    site: &ClusterSite,
    contents: &SetContents,
    spec: &ClusterSpec,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let set = &contents.set;
    let keeps_etcd = contents.cluster.has_external_etcd();
    // The new machines have the set's own files, so only an etcd that is kept shows the old cluster.
    let mut members = Vec::new();
    if keeps_etcd {
        members = state.split_reachable(groups::etcd_hosts(site))?.0;
    }

    // The API server's certificate for etcd is useless if the members have another CA now.
    let changes = compare_set(site, set, &members, None, state)?;
    for host in members.iter().chain([&contents.source_node]) {
        if let Some(archive) = set.manifest.node(host) {
            changes.check_keys(archive)?;
        }
    }
    if keeps_etcd {
        return Ok(external_etcd::describe_sources(&set.manifest));
    }

    let mut notes = changes.describe_changes(&LatestEtcdData::default(), state)?;
    notes.extend(describe_loss(set, spec, state)?);
    Ok(notes)
}

/// Returns the state of the new machines, and the workers that are kept. Refuses if a control-plane
/// machine holds a cluster.
fn find_survivors(
    site: &ClusterSite,
    contents: &SetContents,
    state: &ClusterState,
) -> PlanResult<(ClusterPresence, KeptWorkers)> {
    let keeps_etcd = contents.cluster.has_external_etcd();
    let workers = groups::plain_workers(site);
    let of_servers = create::find_cluster_without(site, &workers, keeps_etcd, state)?;
    if let ClusterPresence::Exists { evidence } = &of_servers {
        return Err(refuse_existing_cluster(evidence).into());
    }
    if let ClusterPresence::HalfMade { init_host, .. } = &of_servers
        && is_installed_otherwise(state.host(init_host))?
    {
        let evidence = format!("{init_host} has a kubelet that no rebuild has set up");
        return Err(refuse_existing_cluster(&evidence).into());
    }

    let kept = KeptWorkers::find_workers(site, contents, state)?;
    let presence = create::find_cluster_without(site, &kept.list_hosts(), keeps_etcd, state)?;
    Ok((presence, kept))
}

/// Counts the nodes for the last line. A kept worker is Ready only if a step has seen that.
fn describe_nodes(rebuild: &RebuildContext, left_out: &[String]) -> String {
    let kept = rebuild.kept.list_hosts().len();
    let new = rebuild.spec.hosts().len() - kept - left_out.len();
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

/// Returns the hints that name the kept workers which were not seen Ready, and the machines that
/// were `left_out`.
fn advise_on_workers(rebuild: &RebuildContext, left_out: &[String]) -> Vec<OperatorHint> {
    let mut hints = Vec::new();
    for host in left_out {
        let purpose = format!("{host} is empty and has NOT joined; to join it");
        hints.push(suggest_command(purpose, "kopsrun replace-node").value(host));
    }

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
        restored_tokens::ALL_DELETED.to_owned(),
    ];

    let hosts = spec.hosts();
    if manifest.list_hosts().any(|host| !hosts.contains(host)) {
        notes.push(
            PlanImpact::Lost.describe("the nodes that were removed from the inventory will be deleted, with their labels and unmanaged pods"),
        );
    }

    notes.extend(state.describe_newer_sets(set, None)?);
    if !state.all_sets()?.is_verified(&manifest.set) {
        notes.push("the backup set is intact, but has not passed a restore drill".to_owned());
    }
    Ok(notes)
}

fn format_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}
