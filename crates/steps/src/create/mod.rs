//! Creates a kubeadm cluster on empty machines. Everything that runs there comes from kubeadm, the
//! distribution and the add-ons.
//!
//! Nothing is ever reset. Each machine is marked before it is changed, and an interrupted
//! `kubeadm init` or `kubeadm join` is repeated on what it left. The marks are removed when the
//! cluster is verified.

mod check_ports;
mod create_context;
pub mod kubeadm_config;
pub mod local_balancer;
mod plan_notes;
mod preconditions;
pub mod prepare;
mod presence;
mod ranges;
mod steps;

pub(crate) use prepare::prepare_machines;
pub use presence::{ClusterPresence, find_cluster, find_cluster_without};

use crate::bundle_supply::{BundleSupply, BundleVersion};
use crate::readiness::ReadyTimeout;
use create_context::CreateContext;
use kopsrun_facts::creation::CreationState;
use kopsrun_facts::inventory_names::check_variable_names;
use kopsrun_facts::spec::{ApiEndpoint, ClusterSpec};
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult};
use kopsrun_step_engine::{PlanPart, RunContext};
use prepare::MachinePreparation;
use serde_json::Value as Json;
use std::sync::Arc;

pub const STEP_FILE: &str = "create-cluster.yml";

/// The command that empties a machine. `kubeadm reset` alone leaves the pod network's
/// configuration, interfaces and routes, so new pods would get addresses of the old cluster. It also
/// leaves the mark of an unfinished creation.
const RESET: &str = "kubeadm reset && rm -rf /etc/cni/net.d /var/lib/kopsrun/create && reboot";

/// A file for a new machine. Root owns it.
#[derive(Clone)]
pub struct SeedFile {
    pub path: HostPath,
    /// The content. If it is empty, the file only has to exist, and an existing file is kept.
    pub content: Secret<Vec<u8>>,
    pub mode: u32,
}

/// The existing configuration and files with which a rebuilt cluster begins.
///
/// kubeadm init accepts data in /var/lib/etcd. The inventory's manifests are not applied: the data has the add-ons.
#[derive(Default)]
pub struct ClusterSeed {
    /// The source of the seed, such as the ID of a backup set, stored in the machines' mark. Only a
    /// seed with the same origin finishes a half-made cluster.
    pub origin: String,
    /// The host from [`choose_init_host`]. Its etcd member has the name of its node (the host in
    /// lower case), and the URL `https://<node::address>:2380`.
    pub init_host: String,
    /// This and the next two documents each replace the one that kopsrun writes for kubeadm. The
    /// version, the endpoint and the certificate names still follow the spec.
    pub cluster_configuration: Option<Json>,
    pub kubelet_configuration: Option<Json>,
    pub proxy_configuration: Option<Json>,
    /// More flags for the kubelet of each host: names without dashes, and values.
    pub kubelet_flags: std::collections::BTreeMap<String, Vec<(String, String)>>,
    /// A merge patch for the kubelet's configuration of each host that has one.
    pub kubelet_edits: std::collections::BTreeMap<String, Json>,
    /// The files that the kubelet of each host names. One that the machine has stays as it is.
    pub kubelet_files: std::collections::BTreeMap<String, Vec<SeedFile>>,
    /// The files for all control-plane machines.
    pub files: Vec<SeedFile>,
    /// The workers that belong to the cluster already. The creation neither asks nor changes them.
    pub kept_workers: Vec<String>,
    /// True if `cluster_configuration` names an external etcd, which runs and has the data. Its
    /// members may be on the control-plane machines, so no file that exists there is replaced.
    pub keeps_etcd: bool,
}

/// The steps that a [`ClusterSeed`] adds.
#[derive(Default)]
pub struct SeedSteps {
    /// Steps for when containerd runs and has the control plane's images, but the kubelet has no
    /// configuration yet.
    pub before_init: PlanPart,
    /// Steps for when the API server on `init_host` runs, but kubeadm has not written to it. No
    /// other machine has joined, unless the run is a repeated one.
    pub after_init: PlanPart,
    /// The last steps before the machines lose their mark, so that an interrupted run reaches them too.
    pub after_joins: PlanPart,
}

/// Returns the host on which `kubeadm init` runs: the one in the mark, or on empty machines the
/// first control-plane host.
pub fn choose_init_host(spec: &ClusterSpec, presence: &ClusterPresence) -> String {
    match presence {
        ClusterPresence::HalfMade { init_host, .. } => init_host.clone(),
        _ => spec
            .control_plane_hosts
            .first()
            .cloned()
            .unwrap_or_default(),
    }
}

/// Returns true if `kubeadm init` has finished on the machine `init` with this endpoint. It reads
/// the text of `describe_fixed_settings`.
pub fn has_fixed_endpoint(init: &CreationState, endpoint: &ApiEndpoint) -> bool {
    let part = format!(" endpoint {},", endpoint.host_and_port());
    let settings = init.stage("joined").unwrap_or_default();
    init.has_joined() && settings.contains(&part)
}

/// Empty or half-made machines that can become a cluster.
pub struct CreationFindings {
    context: Arc<CreateContext>,
    notes: Vec<String>,
    /// `None` if an earlier run has verified the cluster, and only the marks are left to remove.
    preparation: Option<Arc<MachinePreparation>>,
}

/// Decides whether the machines can become a cluster. Refuses where a cluster exists.
/// The caller holds the locks on the controller; there is no etcd for a cluster lock.
pub fn decide(
    cx: &RunContext,
    spec: &ClusterSpec,
    seed: Option<ClusterSeed>,
    ready_timeout: ReadyTimeout,
    state: &ClusterState,
) -> PlanResult<CreationFindings> {
    let kept = seed.as_ref().map(|seed| seed.kept_workers.clone());
    let kept = kept.unwrap_or_default();
    let mut of_new_machines = spec.clone();
    of_new_machines.workers.retain(|host| !kept.contains(host));
    let spec = &of_new_machines;

    // In a rebuild, a name that looks misspelt is only a note: the lost cluster worked with this
    // inventory, and a guess must not delay its return.
    let misspelt = match check_variable_names(&cx.site) {
        Err(why) if seed.is_none() => return Err(why.into()),
        checked => checked.err().map(|why| format!("IGNORED: {}", why.message)),
    };
    preconditions::check_inventory(&cx.site, spec, seed.as_ref(), state)?;
    let keeps_etcd = seed.as_ref().is_some_and(|seed| seed.keeps_etcd);
    let presence = find_cluster_without(&cx.site, &kept, keeps_etcd, state)?;
    preconditions::check_origin(&presence, seed.as_ref())?;

    let init_host = match &seed {
        Some(seed) => seed.init_host.clone(),
        None => choose_init_host(spec, &presence),
    };
    let creation = CreateContext::new(cx, spec, seed, &init_host, ready_timeout.0, state)?;
    let creation = Arc::new(creation);
    if state.host(&init_host).creation_state()?.is_verified() {
        return Ok(CreationFindings {
            context: creation,
            notes: Vec::new(),
            preparation: None,
        });
    }

    preconditions::check_machines(&creation, state)?;
    let wanted = creation.version.to_string();
    let bundles = BundleSupply::find(cx, &spec.hosts(), BundleVersion::Required(&wanted), state)?;
    let preparation = MachinePreparation::for_creation(&creation, bundles);
    let rules = preconditions::check_rules(&creation, &preparation, state);
    PlanChecks::default()
        .and(&preparation.check_step_file(state))
        .and(&rules)
        .finish()?;
    // The ports come last and alone: a busy machine would miss the time limit of a probe.
    let ports = match presence {
        ClusterPresence::Absent => check_ports::check_ports(&creation, state)?,
        _ => Vec::new(),
    };

    let mut notes = plan_notes::describe_cluster(&creation);
    notes.extend(misspelt);
    if presence != ClusterPresence::Absent {
        notes.push(format!(
            "an earlier run began this cluster on {init_host}; this run continues it, and resets nothing"
        ));
    }
    notes.extend([preparation.bundles.notes(), rules?, ports].concat());
    Ok(CreationFindings {
        context: creation,
        notes,
        preparation: Some(Arc::new(preparation)),
    })
}

#[cfg(test)]
#[path = "whole_plan_tests.rs"]
mod tests;
