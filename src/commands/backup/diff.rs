//! `kopsrun backup diff` and `backup cat`: what is in snapshots, without an etcd.

use super::find_set;
use crate::backup::snapshot::objects::{LatestEntry, ResourceDifference};
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cluster::etcd::kube_object;
use crate::language::value::Value;
use crate::language::yaml::to_nice_yaml;
use crate::operations::tools::backup::inspect_backup;
use crate::output::table::TextTable;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::Write;

const DIFF: &str = "\
Examples:
  kopsrun backup diff cluster-20261121-093000 cluster-20261120-093000
  kopsrun backup diff cluster-20261121-093000 cluster-20261120-093000 --keys --only deployments

Put the newer set first to see what a restore of the older set would lose.

Exit code 0: the keys and values are the same. Exit code 2: they differ.";

/// Compare two backup sets by Kubernetes resource
#[derive(Debug, Args)]
#[command(after_help = DIFF)]
pub(super) struct DiffSetsArgs {
    /// Backup set to compare from
    #[arg(value_name = "SET")]
    first: String,
    /// Backup set to compare to
    #[arg(value_name = "SET")]
    second: String,
    /// List every key that differs
    #[arg(long)]
    keys: bool,
    /// Compare only this resource (can be repeated)
    ///
    /// Examples: pods, deployments, certificates.cert-manager.io.
    #[arg(long = "only", value_name = "RESOURCE")]
    only: Vec<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

const CAT: &str = "\
Examples:
  kopsrun backup cat cluster-20261121-093000 configmaps/default/settings
  kopsrun backup cat cluster-20261121-093000 /registry/secrets/default/token --raw >token.bin

Kubernetes protobuf values are shown as YAML: kind, names, labels and
annotations. ConfigMaps and Secrets are shown with their content, other objects
with their raw bytes.

Secrets are not masked. Values that Kubernetes has encrypted stay encrypted.";

/// Print one object from a backup set
#[derive(Debug, Args)]
#[command(after_help = CAT)]
pub(super) struct CatArgs {
    /// Name of the backup set
    set: String,
    /// etcd key (the prefix /registry/ is optional)
    key: String,
    /// Print the raw bytes of the value
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn diff(args: &DiffSetsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let first = find_set(&args.operation, &args.first, context)?;
    let second = find_set(&args.operation, &args.second, context)?;
    let keys = args.operation.backup_keys(context)?;
    let mut found = inspect_backup::diff(&first, &second, &keys)?;
    found.retain(|resource, _| args.only.is_empty() || args.only.contains(resource));
    match context.format {
        OutputFormat::Json => context.print_json(&json!({
            "first": args.first, "second": args.second, "resources": found,
        }))?,
        OutputFormat::Text => context.print(&table(&found, args.keys))?,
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
    for (resource, one) in found {
        table.row([
            resource.clone(),
            one.removed.len().to_string(),
            one.added.len().to_string(),
            one.changed.len().to_string(),
        ]);
    }
    let mut text = table.text();
    for one in found.values().filter(|_| keys) {
        for (sign, keys) in [('-', &one.removed), ('+', &one.added), ('~', &one.changed)] {
            for key in keys {
                text.push_str(&format!("{sign} {key}\n"));
            }
        }
    }
    text
}

pub(super) fn cat(args: &CatArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let set = find_set(&args.operation, &args.set, context)?;
    let keys = args.operation.backup_keys(context)?;
    let entry = inspect_backup::cat(&set, &args.key, &keys)?;
    if args.raw {
        // A reader that went away has had enough.
        let _closed = std::io::stdout().lock().write_all(&entry.value);
        return Ok(0);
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

/// Text as it is, other bytes by their base64.
fn text(bytes: &[u8]) -> Json {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => json!(text),
        _ => json!({ "base64": STANDARD.encode(bytes) }),
    }
}

/// `aescbc v1 key1` of `k8s:enc:aescbc:v1:key1:…`.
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
