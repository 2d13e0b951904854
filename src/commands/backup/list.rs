//! `kopsrun backup list`, `show` and `fetch`: list backup sets, describe one, and extract one.

use super::{fail_if_unlisted, find_set, report_damaged, set_not_found};
use crate::backup::manifest::{SetRecipients, SnapshotManifest};
use crate::backup::store::ListingDepth;
use crate::backup::{BackupSet, ClusterFingerprint, DrillVerification};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::facts::backup_catalog::{self, SetCopies, merge_listings};
use crate::facts::cluster_identity::find_fingerprint;
use crate::output::color::LineTone;
use crate::output::report::{ReportText, format_age};
use crate::output::table::TextTable;
use crate::step_engine::wording::{count_of, format_duration, list_some};
use crate::tools::backup::fetch;
use clap::Args;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// List backup sets
///
/// A set is VERIFIED when it has passed a restore drill (`kopsrun backup drill`). With an inventory, the sets of other clusters are listed only with -v.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun backup list\n  kopsrun backup list -i inventory.yml --store s3://backups/prod"
)]
pub(super) struct ListBackupsArgs {
    #[command(flatten)]
    operation: OperationArgs,
}

const SHOW: &str = "\
Examples:
  kopsrun backup show latest
  kopsrun backup show latest configmaps/default/settings
  kopsrun backup show latest /registry/secrets/default/token --raw >token.bin

A temporary API server reads an object, as in `kopsrun backup drill`. The YAML
is ready for `kubectl apply`. Secrets are decrypted, and not masked.

Where no API server can be started, only what is readable without one is shown,
with a warning. That output is not for kubectl.";

/// Show the contents of a backup set, or one of its objects
#[derive(Debug, Args)]
#[command(after_help = SHOW)]
pub(super) struct ShowBackupArgs {
    /// Name of the backup set
    pub(super) set: String,
    /// etcd key of the object to print (the prefix /registry/ is optional)
    key: Option<String>,
    /// Print the raw bytes of the value
    #[arg(long, requires = "key")]
    pub(super) raw: bool,
    /// Directory with etcd, etcdutl and kube-apiserver to read the object
    #[arg(long, value_name = "DIR", env = "KOPSRUN_ETCD_PROGRAMS")]
    pub(super) programs: Option<PathBuf>,
    #[command(flatten)]
    pub(super) operation: OperationArgs,
}

/// Extract a backup set into a directory
///
/// Writes the etcd snapshot and one tar archive per node, decrypted and uncompressed.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun backup fetch cluster-20261121-093000 --output-dir /root/out --node node1 --identity key.txt"
)]
pub(super) struct FetchBackupArgs {
    /// Name of the backup set
    set: String,
    /// Target directory (created, readable only by you)
    #[arg(long, value_name = "DIR")]
    output_dir: PathBuf,
    /// Extract only this node's archive and no snapshot (can be repeated)
    #[arg(long = "node", value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Returns the set's manifest as JSON, with its verification and its locations added.
fn document(entry: &SetCopies<'_>) -> Result<serde_json::Value, CliFailure> {
    let mut document = serde_json::to_value(&entry.set.manifest).map_err(CliFailure::internal)?;
    document["verified"] =
        serde_json::to_value(&entry.verification).map_err(CliFailure::internal)?;
    document["places"] = serde_json::to_value(&entry.places).map_err(CliFailure::internal)?;
    Ok(document)
}

pub(super) fn list(args: &ListBackupsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let places = args.operation.places(context)?;
    let (listings, listing_errors) = block_on(context, async {
        Ok(backup_catalog::list_locations(&places, ListingDepth::All).await?)
    })?;
    let mut entries = merge_listings(&listings);
    let all_count = entries.len();
    if context.verbosity == 0 && all_count > 0 {
        let is_ours = super::match_cluster(&args.operation, context)?;
        entries.retain(|entry| is_ours(entry.set));
    }

    if context.format == OutputFormat::Json {
        let all: Result<Vec<_>, _> = entries.iter().map(document).collect();
        context.print_json(&all?.into())?;
    } else {
        let mut report = draw_list(&entries);
        if entries.is_empty()
            && listing_errors.is_empty()
            && listings
                .iter()
                .all(|listing| listing.found.damaged.is_empty())
        {
            report.line(LineTone::Plain, "no backup sets yet");
        }

        if entries.len() < all_count {
            let others = count_of(all_count - entries.len(), "set");
            let text = format!("not listed: {others} of other clusters; -v lists all");
            report.line(LineTone::Dim, &text);
        }

        let known = crate::backup::KnownClusters::read(&places.here).unwrap_or_default();
        for SetCopies { set, .. } in &entries {
            if let Some((then, now)) = crate::facts::cluster_identity::find_version_gap(set, &known)
            {
                let text = format!(
                    "OTHER ETCD: {} is of etcd {then}, and the cluster has {now}: a restore needs --programs",
                    set.manifest.set
                );
                report.line(LineTone::ATTENTION, &text);
            }
        }
        context.print_report(&report)?;
    }

    drop(entries);
    let damaged = listings
        .into_iter()
        .flat_map(|location_listing| location_listing.found.damaged);
    let mut damaged = damaged.collect();
    super::warn_of_other_signers(&mut damaged, context);
    report_damaged(damaged)?;
    fail_if_unlisted(listing_errors)
}

fn draw_list(entries: &[SetCopies<'_>]) -> ReportText {
    let mut report = ReportText::default();
    if entries.is_empty() {
        return report;
    }

    let mut table = TextTable::new([
        "SET",
        "CLUSTER",
        "AGE",
        "NODES",
        "REVISION",
        "KEYS",
        "STATE",
        "LOCATIONS",
    ]);
    let mut clusters = BTreeMap::new();
    for SetCopies {
        set,
        places,
        verification,
        failed,
    } in entries
    {
        let manifest = &set.manifest;
        let (tone, state) = match (&manifest.snapshot, verification) {
            _ if !set.is_whole() => (LineTone::Bad, "DAMAGED".to_owned()),
            (None, _) => (LineTone::Plain, String::new()),
            (Some(_), None) if failed.is_some() => (LineTone::Bad, "DRILL FAILED".to_owned()),
            (Some(_), None) => (LineTone::ATTENTION, "unverified".to_owned()),
            (Some(_), Some(verification)) => (LineTone::Good, describe_state(set, verification)),
        };
        let cluster = find_fingerprint(set);
        let name = cluster.as_ref().map(ClusterFingerprint::name_cluster);
        clusters.extend(name.clone().zip(cluster));
        table.row([
            manifest.set.clone(),
            name.unwrap_or_default(),
            format_age(manifest.taken, Timestamp::now()),
            manifest.nodes.len().to_string(),
            of_snapshot(set, |s| s.summary.revision.to_string()),
            of_snapshot(set, |s| s.summary.keys.to_string()),
            state,
            places.join(", "),
        ]);
        table.set_tone("STATE", tone);
    }
    if clusters.len() < 2 {
        table.remove_column("CLUSTER");
        clusters.clear();
    }
    report.table(&table);
    for cluster in clusters.values() {
        let text = format!("cluster {}", cluster.describe_cluster());
        report.line(LineTone::Dim, &text);
    }

    for manifest in entries.iter().map(|entry| &entry.set.manifest) {
        if manifest
            .gaps
            .contains(&crate::backup::manifest::SetGap::ControlPlane)
        {
            let text = format!("INCOMPLETE: {} has no control-plane node", manifest.set);
            report.line(LineTone::ATTENTION, &text);
        }
        let nodes: Vec<&str> = manifest.missing.iter().map(|m| m.node.as_str()).collect();
        if !nodes.is_empty() {
            let text = format!("MISSING in {}: {}", manifest.set, list_some(&nodes));
            report.line(LineTone::ATTENTION, &text);
        }
    }
    report
}

fn describe_state(set: &BackupSet, verification: &DrillVerification) -> String {
    let state = match verification.recovery {
        Some(time) => format!("VERIFIED, recovery time {}", format_duration(time.seconds)),
        None if set.lacks_api_check(verification) => "VERIFIED (etcd only)".to_owned(),
        None => "VERIFIED".to_owned(),
    };
    if set.manifest.lacks_control_plane() {
        format!("{state}, no control plane")
    } else {
        state
    }
}

/// Applies `figure` to the set's snapshot. Returns an empty string if the set has no snapshot.
fn of_snapshot(set: &BackupSet, figure: impl Fn(&SnapshotManifest) -> String) -> String {
    set.manifest
        .snapshot
        .as_ref()
        .map(figure)
        .unwrap_or_default()
}

pub(super) fn show(args: &ShowBackupArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if let Some(key) = &args.key {
        return super::diff::print_object(args, key, context);
    }

    let wanted = args.operation.resolve_set(&args.set, context)?;
    let places = args.operation.places(context)?;
    let (listings, listing_errors) = block_on(context, async {
        Ok(backup_catalog::list_locations(&places, ListingDepth::Named(&wanted)).await?)
    })?;

    let entries = merge_listings(&listings);
    let Some(entry) = entries.last() else {
        drop(entries);
        let damaged = listings
            .into_iter()
            .flat_map(|location_listing| location_listing.found.damaged);
        report_damaged(damaged.collect())?;
        fail_if_unlisted(listing_errors)?;
        return Err(set_not_found(&args.set));
    };

    match context.format {
        OutputFormat::Json => context.print_json(&document(entry)?)?,
        OutputFormat::Text => {
            context.print(&text(entry, &places.here.path).map_err(CliFailure::internal)?)?;
        }
    }
    Ok(0)
}

/// Builds the text of `backup show`. `here` is the controller's directory of backup sets.
fn text(entry: &SetCopies<'_>, here: &Path) -> Result<String, std::fmt::Error> {
    let manifest = &entry.set.manifest;
    let mut out = String::new();
    let line = |out: &mut String, name: &str, value: String| writeln!(out, "{name:<12}{value}");

    line(&mut out, "set", manifest.set.clone())?;
    line(&mut out, "taken", manifest.taken.to_string())?;
    for place in &entry.places {
        let root = match *place {
            "here" => here.display().to_string(),
            store => store.to_owned(),
        };
        line(&mut out, "location", format!("{root}/{}", manifest.set))?;
    }
    line(
        &mut out,
        "encrypted",
        match manifest.encryption() {
            None => "no".to_owned(),
            Some(SetRecipients::Recipients) => "for age public keys".to_owned(),
            Some(SetRecipients::Passphrase) => "with a passphrase".to_owned(),
        },
    )?;

    if let Some(fingerprint) = &manifest.cluster {
        line(&mut out, "cluster", fingerprint.etcd_cluster_id.clone())?;
        if let Some(uid) = &fingerprint.kube_system_uid {
            line(&mut out, "kube-system", uid.clone())?;
        }
        for (path, key) in &fingerprint.authorities {
            line(&mut out, "CA", format!("{key} {path}"))?;
        }
    }
    if let Some(version) = &manifest.kubernetes_version {
        line(&mut out, "kubernetes", version.clone())?;
    }

    if let Some(s) = &manifest.snapshot {
        line(
            &mut out,
            "snapshot",
            format!(
                "{} at revision {}, {:.1} MiB, from {} (etcd {})",
                count_of(s.summary.keys, "key"),
                s.summary.revision,
                s.size as f64 / 1_048_576.0,
                s.member,
                s.etcd_version
            ),
        )?;
        if let Some(comparison) = &s.comparison {
            line(&mut out, "members", comparison.to_string())?;
        }
        line(&mut out, "raft index", s.raft_index.to_string())?;
        for (what, count) in &s.summary.resources {
            line(&mut out, "", format!("{count:>7} {what}"))?;
        }
        line(
            &mut out,
            "state",
            match &entry.verification {
                None if entry.failed.is_some() => {
                    "DRILL FAILED, to see why: kopsrun backup drill".to_owned()
                }
                None => "unverified, to verify it: kopsrun backup drill".to_owned(),
                Some(verification) => format!(
                    "VERIFIED {} with etcd {}, ready after {:.1} s{}",
                    verification.at.strftime("%Y-%m-%d %H:%M:%S UTC"),
                    verification.etcd_version,
                    verification.seconds,
                    super::drill::describe_depth(entry.set, verification)
                ),
            },
        )?;
    }

    for node in &manifest.nodes {
        line(
            &mut out,
            "node",
            format!("{}: {} files and directories", node.node, node.files.len()),
        )?;
        for named in node.named_files.iter().filter(|named| named.extra) {
            line(&mut out, "", format!("for its API server: {}", named.file))?;
        }
        let is_usual = |file: &&str| {
            manifest
                .paths
                .iter()
                .any(|path| std::path::Path::new(file).starts_with(path))
        };
        for file in node.etcd_files.paths().filter(|file| !is_usual(file)) {
            line(&mut out, "", format!("for its etcd: {file}"))?;
        }
    }

    for gap in &manifest.gaps {
        line(&mut out, "INCOMPLETE", gap.to_string())?;
    }
    for cause in crate::backup::manifest::describe_missing(&manifest.missing) {
        line(&mut out, "MISSING", cause)?;
    }
    Ok(out)
}

pub(super) fn fetch(args: &FetchBackupArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let set = find_set(&args.operation, &args.set, context)?;
    let keys = args.operation.backup_keys(context)?;
    let written = fetch::fetch(&set, &context.path(&args.output_dir), &args.nodes, &keys)?;
    let lines: String = written
        .iter()
        .map(|path| format!("{}\n", path.display()))
        .collect();
    context.print(&lines)?;
    Ok(0)
}
