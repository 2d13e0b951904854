//! `kopsrun backup diff` and `backup show SET KEY`: compare and print the contents of etcd snapshots.

use super::find_set;
use super::list::ShowBackupArgs;
use crate::backup::snapshot::history::ObjectKey;
use crate::backup::snapshot::objects::{LatestEntry, ResourceDifference};
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::stderr_progress::StderrProgress;
use crate::cli::{block_on, set_objects};
use crate::cluster::etcd::kube_object;
use crate::journal::EventSink;
use crate::language::value::Value;
use crate::language::yaml::to_nice_yaml;
use crate::output::table::TextTable;
use crate::tools::backup::inspect_backup;
use crate::tools::backup::stored_objects::ObjectSelection;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::Write;

const DIFF: &str = "\
Examples:
  kopsrun backup diff latest -i inventory.yml --all  # with the live cluster
  kopsrun backup diff cluster-20261121-093000 cluster-20261120-093000
  kopsrun backup diff cluster-20261121-093000 cluster-20261120-093000 --only deployments
  kopsrun backup diff --only certs -i inventory.yml --limit node3

Put the newer set first to see what a restore of the older set would lose.

Exit code 0: the keys and values are the same. Exit code 2: they differ.";

/// Compare a backup set with another or with the live cluster
#[derive(Debug, Args)]
#[command(after_help = DIFF)]
pub(super) struct DiffSetsArgs {
    /// Backup set to compare from [default: the newest]
    #[arg(value_name = "SET")]
    first: Option<String>,
    /// Backup set to compare to [default: the live cluster]
    #[arg(value_name = "SET")]
    second: Option<String>,
    /// List every key that differs
    #[arg(long)]
    all: bool,
    /// Compare only this resource, or `certs` (can be repeated)
    ///
    /// Examples: pods, deployments, certificates.cert-manager.io. `certs` compares the certificate and key files of the nodes instead.
    #[arg(long = "only", value_name = "WHAT")]
    only: Vec<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn diff(args: &DiffSetsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let compares_certs = args.only.iter().any(|what| what == "certs");
    if compares_certs && args.only.len() == 1 && args.second.is_none() {
        return super::diff_certs::run(args.first.as_deref(), &args.operation, context);
    }
    if compares_certs {
        let why = "--only certs compares one backup set with the nodes, and nothing else";
        return Err(CliFailure::new(ExitKind::Usage, why));
    }
    if args.operation.hosts.limit.is_some() {
        let why = "--limit has no effect without --only certs";
        return Err(CliFailure::new(ExitKind::Usage, why));
    }

    let first = args.first.as_deref().unwrap_or("latest");
    let first = find_set(&args.operation, first, context)?;
    let second = args
        .second
        .as_ref()
        .map(|name| find_set(&args.operation, name, context))
        .transpose()?;

    let mut found = if let Some(second) = &second {
        inspect_backup::diff(&first, second, &args.operation.backup_keys(context)?)?
    } else {
        let site = args.operation.site(context)?;
        block_on(context, async {
            Ok(inspect_backup::diff_live(&site, &first).await?)
        })?
    };
    found.retain(|resource, _| args.only.is_empty() || args.only.contains(resource));

    match context.format {
        OutputFormat::Json => context.print_json(&json!({
            "first": first.manifest.set, "second": second.map(|set| set.manifest.set), "resources": found,
        }))?,
        OutputFormat::Text => context.print(&table(&found, args.all))?,
    }
    Ok(if found.is_empty() {
        0
    } else {
        ExitKind::Failed.code()
    })
}

fn table(found: &BTreeMap<String, ResourceDifference>, keys: bool) -> String {
    if found.is_empty() {
        return "no differences: the same keys with the same values\n".to_owned();
    }

    let mut table = TextTable::new(["RESOURCE", "REMOVED", "ADDED", "CHANGED"]);
    for (resource, difference) in found {
        table.row([
            resource.clone(),
            difference.removed.len().to_string(),
            difference.added.len().to_string(),
            difference.changed.len().to_string(),
        ]);
    }

    let mut text = table.text();
    if !keys {
        return text;
    }

    for difference in found.values() {
        for (sign, keys) in [
            ('-', &difference.removed),
            ('+', &difference.added),
            ('~', &difference.changed),
        ] {
            for key in keys {
                text.push_str(&format!("{sign} {}\n", key.escape_debug()));
            }
        }
    }
    text
}

/// Prints the object that `key` names.
pub(super) fn print_object(
    args: &ShowBackupArgs,
    key: &str,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let set = find_set(&args.operation, &args.set, context)?;
    let keys = args.operation.backup_keys(context)?;
    let entry = inspect_backup::cat(&set, key, &keys)?;
    if args.raw {
        // A closed pipe is not an error: the reader needs no more.
        let _closed = std::io::stdout().lock().write_all(&entry.value);
        return Ok(0);
    }

    if let Some(key) = ObjectKey::parse(&entry.key) {
        let selection = ObjectSelection {
            names: vec![format!("{}/{}", key.resource, key.name)],
            namespace: key.namespace,
            is_deleted: false,
            is_exact: true,
        };
        let site = args.operation.site_or_none(context)?;
        let programs = set_objects::locate_programs(args.programs.as_deref(), context);
        match set_objects::print_manifests(&site, &set, &selection, &programs, context) {
            Err(why) if !context.cancel.is_cancelled() => {
                for fault in why.faults {
                    StderrProgress.warn(
                        None,
                        format!("this output is NOT for kubectl: {}", fault.message),
                    );
                }
            }
            printed => return printed,
        }
    }

    let document = document(&entry);
    match context.format {
        OutputFormat::Json => context.print_json(&document)?,
        OutputFormat::Text => {
            let yaml = to_nice_yaml(&Value::from_json(&document))
                .map_err(|fault| CliFailure::new(ExitKind::Broken, fault.message))?;
            context.print(&yaml)?;
        }
    }
    Ok(0)
}

/// Describes an etcd entry as JSON, decoded as far as is possible without an API server.
fn document(entry: &LatestEntry) -> Json {
    let mut document = json!({
        "key": String::from_utf8_lossy(&entry.key),
        "revision": entry.revision,
        "created_revision": entry.created,
        "version": entry.version,
    });

    if let Some(object) = kube_object::object(&entry.value) {
        document["object"] = json!(object);
        if object.data.is_empty() {
            document["raw"] = json!(STANDARD.encode(&entry.value));
        } else {
            let data = object.data.iter();
            document["data"] = data
                .map(|(name, value)| (name.clone(), text(value)))
                .collect();
        }
        return document;
    }

    if let Some(how) = encryption_provider(&entry.value) {
        document["encrypted"] = json!(how);
        document["raw"] = json!(STANDARD.encode(&entry.value));
        return document;
    }

    // Custom resources are JSON.
    match serde_json::from_slice::<Json>(&entry.value) {
        Ok(value) if value.is_object() => document["object"] = value,
        _ => document["value"] = text(&entry.value),
    }
    document
}

/// Returns text as a JSON string, and other bytes as `{"base64": …}`.
fn text(bytes: &[u8]) -> Json {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => json!(text),
        _ => json!({ "base64": STANDARD.encode(bytes) }),
    }
}

/// Returns `aescbc v1 key1` for a value that begins with `k8s:enc:aescbc:v1:key1:`, or `None` if
/// the value is not encrypted.
fn encryption_provider(value: &[u8]) -> Option<String> {
    let rest = value.strip_prefix(b"k8s:enc:")?;
    let words: Vec<String> = rest
        .split(|byte| *byte == b':')
        .take(3)
        .map(|word| String::from_utf8_lossy(word).into_owned())
        .collect();
    Some(words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: &[u8]) -> Json {
        document(&LatestEntry {
            key: b"/registry/x/a/b".to_vec(),
            revision: 7,
            created: 3,
            version: 2,
            value: value.to_vec(),
        })
    }

    #[test]
    fn values_are_shown_by_their_form() {
        assert_eq!(
            shown(b"{\"kind\": \"Certificate\"}")["object"]["kind"],
            "Certificate"
        );
        assert_eq!(shown(b"plain")["value"], "plain");
        assert_eq!(shown(&[0xff, 0])["value"]["base64"], "/wA=");
        let hidden = shown(b"k8s:enc:aescbc:v1:key1:\x01\x02");
        assert_eq!(hidden["encrypted"], "aescbc v1 key1");
        assert_eq!(hidden["revision"], 7);
    }
}
