//! `kopsrun backup drill`: verifies that a backup set can be restored.

use super::full_drill::FullDrill;
use super::{begin, set_not_found};
use crate::backup::{BackupSet, DrillVerification};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::stderr_progress::StderrProgress;
use crate::cli::{run_record, set_objects};
use crate::cluster::ReleaseVersion;
use crate::journal::{EventSink, RunEnd};
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::suggest_command;
use crate::step_engine::wording::{count_of, format_duration};
use crate::step_engine::{OperationError, WaitControl};
use crate::tools::backup::drill::{self, DrillDepth};
use crate::tools::backup::{backup_locations, trial_start};
use clap::Args;
use std::fmt::Write as _;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup drill -i inventory.yml
  kopsrun backup drill -i inventory.yml cluster-20261121-093000 --programs /opt/etcd-v3.5.16
  kopsrun backup drill -i inventory.yml --full --bundle bundles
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
    /// Check only etcd's data, and start no API server
    #[arg(long)]
    etcd_only: bool,
    /// Also check that the control plane of this Kubernetes version would start
    ///
    /// It is started on a control-plane node, with that node's flags and the set's data, cut off from the network. A failure has exit code 2, and the set stays verified.
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["etcd_only", "full"], value_parser = parse_version)]
    to: Option<ReleaseVersion>,
    /// Also rebuild the cluster in a lab, and measure the recovery time
    ///
    /// Creates a control-plane node and a worker on the controller, in a closed network, and removes them. Requires root and Debian. The cluster's pods share the controller's kernel.
    #[arg(long, conflicts_with = "etcd_only")]
    full: bool,
    /// Bundle with the packages and images for --full [default: kube_bundle]
    #[arg(long, value_name = "PATH", requires = "full")]
    bundle: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &DrillArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let name = args
        .set
        .as_ref()
        .map(|name| args.operation.resolve_set(name, context))
        .transpose()?;
    let set = block_on(context, async {
        let places = site.places();
        let name = match name {
            Some(name) => Some(name),
            None => drill::find_default_set(&site, &StderrProgress).await?,
        };
        let Some(name) = name else {
            return Ok(None);
        };
        Ok(backup_locations::find_set(&places, &name, &StderrProgress).await?)
    })?;
    let set = set.ok_or_else(|| match &args.set {
        Some(name) => set_not_found(name),
        None => CliFailure::new(
            ExitKind::Input,
            "this cluster has no backup set with an etcd snapshot",
        )
        .hint(suggest_command("create one", "kopsrun backup create")),
    })?;

    let wanted = set_objects::locate_programs(args.programs.as_deref(), context);
    let bundle = args.bundle.as_deref();
    let full = args
        .full
        .then(|| FullDrill::prepare(&site, &set, bundle, &args.operation, context));
    let full = full.transpose()?;

    let record = begin("backup drill", &args.operation, context)?;
    block_on(context, async {
        let name = &set.manifest.set;
        let depth = if args.etcd_only {
            DrillDepth::EtcdData
        } else {
            DrillDepth::ApiServer(&context.cancel)
        };
        let proven = Box::pin(drill::verify_set(&site, &set, &wanted, depth, &record)).await;
        let proven = match (proven, &full) {
            (Ok(verification), Some(full)) => {
                let measured = measure_recovery(full, &site, &set, verification, &record).await;
                measured.map_err(|why| ("is VERIFIED, but the full drill failed", why))
            }
            (proven, _) => proven.map_err(|why| ("is NOT verified", why)),
        };
        let mut result = proven.map(|verification| sentence(&set, &verification));

        if let (Ok(verified), Some(version)) = (&result, args.to) {
            let wait = WaitControl {
                sink: &record,
                stop: Some(&context.cancel),
            };
            result = match Box::pin(trial_start::try_version(&site, &set, version, wait)).await {
                Ok(tried) => Ok(format!("{verified}; {tried}; {}", trial_start::NOT_SHOWN)),
                Err(why) => Err(("is VERIFIED, but the trial start failed", why)),
            };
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
        record
            .emit_synced(context.hint_completer.build_end_event(
                end,
                exit_code,
                Some(message),
                &next,
            ))
            .map_err(run_record::unwritable)?;
        Ok(exit_code)
    })
}

fn parse_version(text: &str) -> Result<ReleaseVersion, &'static str> {
    let version = ReleaseVersion::parse(text)
        .filter(|version| version.to_string() == text.trim_start_matches('v'));
    version.ok_or("expected a full version such as v1.35.1")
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
