//! `kopsrun backup drill`: verifies that a backup set can be restored.

use super::full_drill::FullDrill;
use super::{begin, set_not_found};
use crate::backup::{BackupSet, DrillVerification, store};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::stderr_progress::StderrProgress;
use crate::cli::values::parse_version;
use crate::cli::{run_record, set_objects};
use crate::cluster::ReleaseVersion;
use crate::facts::backup_catalog;
use crate::journal::{EventSink, RunEnd};
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::{suggest_command, suggest_options};
use crate::step_engine::wording::{count_of, format_duration};
use crate::step_engine::{OperationError, WaitControl};
use crate::tools::backup::drill::{self, DrillDepth};
use crate::tools::backup::{backup_locations, trial_start};
use clap::{Args, ValueEnum};
use std::fmt::Write as _;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup drill -i inventory.yml
  kopsrun backup drill -i inventory.yml cluster-20261121-093000
  kopsrun backup drill -i inventory.yml --depth checksums  # all copies
  kopsrun backup drill -i inventory.yml --depth cluster --bundle bundles
  kopsrun backup drill -i inventory.yml --to v1.36.7

A temporary etcd is started from the backup set. It must have the revision, key
count and hash recorded in the set. Then a temporary API server must read all
Secrets, custom resources and webhook definitions from it. It listens only on
the loopback address, and calls nothing in the cluster.

The set is then VERIFIED: `backup list` shows that, `backup prune` keeps the
newest verified sets, and `restore etcd` accepts them. A failed drill removes
an earlier verification and has exit code 2.";

/// Verify a backup set by restoring it into a temporary etcd
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DrillArgs {
    /// Backup set [default: this cluster's newest set with a snapshot]
    set: Option<String>,
    /// Directory with etcd, etcdutl and kube-apiserver
    ///
    /// Before etcd 3.5, etcdctl replaces etcdutl. By default the binaries come from PATH, or else from a node.
    #[arg(long, value_name = "DIR", env = "KOPSRUN_ETCD_PROGRAMS")]
    programs: Option<PathBuf>,
    /// How much to prove
    #[arg(long, value_enum, value_name = "DEPTH", default_value_t = DepthChoice::ApiServer)]
    depth: DepthChoice,
    /// Also check that the control plane of this Kubernetes version would start
    ///
    /// It is started on a control-plane node, with that node's flags and the set's data, cut off from the network. A failure has exit code 2, and the set stays verified.
    #[arg(long, value_name = "VERSION", conflicts_with = "depth", value_parser = parse_version)]
    to: Option<String>,
    /// Bundle with the packages and images for --depth cluster [default: kube_bundle]
    #[arg(long, value_name = "PATH")]
    bundle: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
    /// True if this run has copied the set to the stores, and has read it back.
    #[arg(skip)]
    is_just_copied: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DepthChoice {
    /// The files of every copy have their checksums; without SET, of all sets. This verifies no set
    Checksums,
    /// A temporary etcd serves the data
    Etcd,
    /// A temporary API server also reads the objects
    ApiServer,
    /// The cluster is also rebuilt on the controller, in a closed network, and the time is measured. Needs root and Debian; the pods share the controller's kernel
    Cluster,
}

impl DrillArgs {
    /// Returns the arguments of the usual drill of `set`.
    pub(super) fn for_set(set: String, operation: OperationArgs, context: &CommandContext) -> Self {
        Self {
            set: Some(set),
            programs: context.variable("KOPSRUN_ETCD_PROGRAMS").map(PathBuf::from),
            depth: DepthChoice::ApiServer,
            to: None,
            bundle: None,
            operation,
            is_just_copied: true,
        }
    }

    /// Returns the set to verify. One that is only in a store is first copied to the controller.
    fn find_set(
        &self,
        site: &ClusterSite,
        context: &CommandContext,
    ) -> Result<BackupSet, CliFailure> {
        let name = self
            .set
            .as_ref()
            .map(|name| self.operation.resolve_set(name, context))
            .transpose()?;
        let set = block_on(context, async {
            let places = site.places();
            let name = match name {
                Some(name) => Some(name),
                None => drill::find_default_set(site, &StderrProgress).await?,
            };
            let Some(name) = name else {
                return Ok(None);
            };
            Ok(backup_catalog::find_set(&places, &name, &StderrProgress).await?)
        })?;
        set.ok_or_else(|| match &self.set {
            Some(name) => set_not_found(name),
            None => CliFailure::new(
                ExitKind::Input,
                "this cluster has no backup set with an etcd snapshot",
            )
            .hint(suggest_command("create one", "kopsrun backup create")),
        })
    }
}

/// Runs the command. `arguments` are for the run record, and empty within `backup create`.
pub(super) fn run(
    args: &DrillArgs,
    arguments: &[String],
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let is_full = args.depth == DepthChoice::Cluster;
    if args.bundle.is_some() && !is_full {
        let why = "--bundle has no effect without --depth cluster";
        return Err(CliFailure::new(ExitKind::Usage, why));
    }
    if args.depth == DepthChoice::Checksums {
        return super::verify::run(args.set.as_slice(), &args.operation, context);
    }

    let trial_version = args.to.as_deref().map(require_release).transpose()?;
    let site = args.operation.site(context)?;
    let set = args.find_set(&site, context)?;
    // Without a key nothing is tried, so the history must not show a failed drill.
    if !args.is_just_copied
        && let Err(why) = set.check_key(&site.backup_keys)
    {
        return Err(CliFailure {
            kind: ExitKind::Failed,
            ..OperationError::from(why).into()
        });
    }
    let wanted = set_objects::locate_programs(args.programs.as_deref(), context);
    let bundle = args.bundle.as_deref();
    let full = is_full.then(|| FullDrill::prepare(&site, &set, bundle, &args.operation, context));
    let full = full.transpose()?;

    let record = begin("backup drill", arguments, &args.operation, context)?;
    block_on(context, async {
        let name = &set.manifest.set;
        let depth = if args.depth == DepthChoice::Etcd {
            DrillDepth::EtcdData
        } else {
            DrillDepth::ApiServer(&context.cancel)
        };
        let mut damage = Vec::new();
        if !args.is_just_copied {
            damage = Box::pin(store::repair_copies(&set, &site.places().stores, &record)).await;
        }

        let proven = Box::pin(drill::verify_set(&site, &set, &wanted, depth, &record)).await;
        let proven = match (proven, &full) {
            (Ok(verification), Some(full)) => {
                let measured = measure_recovery(full, &site, &set, verification, &record).await;
                measured.map_err(|why| ("is VERIFIED, but the full drill failed", why))
            }
            (proven, _) => proven.map_err(|why| ("is NOT verified", why)),
        };
        let mut result = proven.map(|verification| sentence(&set, &verification));

        if let (Ok(verified), Some(version)) = (&result, trial_version) {
            let wait = WaitControl {
                sink: &record,
                stop: Some(&context.cancel),
            };
            result = match Box::pin(trial_start::try_version(&site, &set, version, wait)).await {
                Ok(tried) => Ok(format!("{verified}; {tried}; {}", trial_start::NOT_SHOWN)),
                Err(why) => Err(("is VERIFIED, but the trial start failed", why)),
            };
        }

        for why in &damage {
            record.warn(None, why.clone());
        }
        if result.is_ok() && !damage.is_empty() {
            let hint = suggest_command("when the store can be written", "kopsrun backup copy");
            let why = OperationError::new("see the warning").hint(hint.value(name));
            result = Err(("is VERIFIED, but a store's copy is DAMAGED", why));
        }

        let (end, exit_code, message, next) = match &result {
            Ok(text) => (RunEnd::Done, 0, text.clone(), Vec::new()),
            Err((state, why)) => (
                RunEnd::Failed,
                ExitKind::Failed.code(),
                format!("{name} {state}: {}", why.message),
                why.hints.clone(),
            ),
        };
        let completer = &context.hint_completer;
        let finished = completer.build_end_event(end, exit_code, Some(message), &next);
        run_record::finish(&site, &record, finished).await?;
        Ok(exit_code)
    })
}

/// Returns the release that `version` names. A trial start runs programs, so a minor version is not enough.
fn require_release(version: &str) -> Result<ReleaseVersion, CliFailure> {
    let release = ReleaseVersion::parse(version)
        .filter(|release| release.to_string() == version.trim_start_matches('v'));
    release.ok_or_else(|| {
        let why = format!("a trial start needs one release, and {version} has several");
        let example = suggest_options("name it, such as", "--to").value(&format!("{version}.1"));
        CliFailure::new(ExitKind::Usage, why).hint(example)
    })
}

/// Runs the full drill, and stores the recovery time in the set's verification. A failure removes
/// an earlier recovery time, but not the verification: the lab or the bundle may be at fault.
async fn measure_recovery(
    full: &FullDrill<'_>,
    site: &ClusterSite,
    set: &BackupSet,
    mut verification: DrillVerification,
    sink: &dyn EventSink,
) -> Result<DrillVerification, OperationError> {
    let measured = full.run(sink).await;
    if measured.as_ref().err() != Some(&OperationError::stopped_by_operator()) {
        verification.recovery = measured.as_ref().ok().copied();
        set.set_mark(&verification)?;
        backup_locations::sync_verification(&site.places(), set, sink).await;
    }
    measured.map(|_| verification)
}

/// Describes a successful restore drill for the final message of the run.
fn sentence(set: &BackupSet, verification: &DrillVerification) -> String {
    let hash = if verification.hash_compared {
        "hash matches"
    } else {
        "no hash recorded"
    };
    format!(
        "VERIFIED {}: etcd {} served {} at revision {}, {hash}, ready after {:.1} s{}",
        set.manifest.set,
        verification.etcd_version,
        count_of(verification.keys, "key"),
        verification.revision,
        verification.seconds,
        describe_depth(set, verification)
    )
}

/// Describes what the drill checked beyond etcd's data, as a suffix for the sentence about that
/// data. The text is empty or begins with "; ".
pub(super) fn describe_depth(set: &BackupSet, verification: &DrillVerification) -> String {
    let mut text = match &verification.api_server {
        None if set.manifest.has_kubernetes() => "; etcd only, no API server read it".to_owned(),
        None => String::new(),
        Some(reads) => format!(
            "; API server {} read {}, {} and {}{}",
            reads.version,
            count_of(reads.secrets, "Secret"),
            count_of(reads.custom_resources, "custom resource"),
            count_of(reads.webhooks, "webhook definition"),
            match reads.unread_kinds.join(", ").as_str() {
                "" => String::new(),
                kinds => format!(", but NOT {kinds} (conversion webhook needed, or not served)"),
            }
        ),
    };

    if set.manifest.lacks_control_plane() {
        text.push_str("; it has NO control-plane node, so it can't rebuild the cluster");
    }
    if let Some(time) = verification.recovery {
        let took = format_duration(time.seconds);
        let nodes = count_of(time.nodes, "node");
        let _infallible = write!(text, "; recovery time {took} for {nodes}");
    }
    text
}
