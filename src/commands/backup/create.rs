//! `kopsrun backup create`: a complete set.

use super::{begin, finish, hosts};
use crate::backup::{BackupSet, PublicKey, SetEncryption, encryption};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::{OperationArgs, file_failure};
use crate::operations::backup;
use crate::operations::wording::count_of;
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup create -i inventory.yml
  kopsrun backup create -i inventory.yml --recipient age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p
  kopsrun backup create -i inventory.yml --passphrase-file ~/.backup-passphrase
  kopsrun backup create -i inventory.yml --store sftp://backup1/srv/sets --store s3://backups/prod?region=eu-central-1
  kopsrun backup drill -i inventory.yml

A backup set contains an etcd snapshot and an archive of each node. An archive
has the certificates and keys, etcd settings and service, static pod manifests,
kubeconfigs and encryption configuration. The set is compressed, and is listed
only after it has been read back.

A backup set contains private keys. Encrypt it if others can read its location.

The set is copied to the stores (--store, or the inventory variable
kopsrun_stores) and read back from there.";

/// Back up etcd and all certificates, keys and settings
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CreateBackupArgs {
    /// Encrypt for this age public key (can be repeated)
    #[arg(
        long = "recipient",
        value_name = "KEY",
        conflicts_with = "passphrase_file"
    )]
    recipients: Vec<String>,
    /// Encrypt for the age public keys in this file (one per line)
    #[arg(
        long = "recipients-file",
        value_name = "FILE",
        conflicts_with = "passphrase_file"
    )]
    recipients_file: Option<PathBuf>,
    /// Also archive this file or directory of the nodes (can be repeated)
    #[arg(long = "path", value_name = "PATH")]
    more: Vec<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &CreateBackupArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let seal = seal(args, context)?;
    let site = args.operation.site(context)?;
    let what = backup::CreateBackupOptions {
        hosts: hosts(&site, &args.operation)?,
        more: args.more.clone(),
        seal,
    };
    let record = begin("backup create", &args.operation, context)?;
    block_on(context, async {
        let taken = backup::create(&site, &what, &record).await;
        finish(&record, &site.places(), taken, sentence).await
    })
}

fn seal(args: &CreateBackupArgs, context: &CommandContext) -> Result<SetEncryption, CliFailure> {
    let mut recipients: Vec<PublicKey> = Vec::new();
    for key in &args.recipients {
        let found = encryption::recipients(key).map_err(|_| {
            CliFailure::new(ExitKind::Input, format!("'{key}' is not an age public key")).hint(
                "an age public key begins with age1 (SSH keys and plugin keys are not supported)",
            )
        })?;
        recipients.extend(found);
    }
    if let Some(file) = &args.recipients_file {
        let path = context.path(file);
        let text = std::fs::read_to_string(&path)
            .map_err(|error| file_failure(&path, &error.to_string()))?;
        recipients.extend(encryption::recipients(&text).map_err(|why| file_failure(&path, &why))?);
        if recipients.is_empty() {
            return Err(file_failure(&path, "there is no public key in it"));
        }
    }
    let passphrase = args.operation.backup_keys(context)?.passphrase;
    Ok(match (recipients.is_empty(), passphrase) {
        (false, _) => SetEncryption::Recipients(recipients),
        (true, Some(passphrase)) => SetEncryption::Passphrase(passphrase),
        (true, None) => SetEncryption::Open,
    })
}

fn sentence(set: &BackupSet) -> String {
    let manifest = &set.manifest;
    let size: u64 = manifest.stored.iter().map(|s| s.size).sum();
    let keys = manifest.snapshot.as_ref().map_or_else(String::new, |s| {
        format!(
            "{} at revision {}, ",
            count_of(s.summary.keys, "key"),
            s.summary.revision
        )
    });
    let encrypted = match manifest.encryption() {
        Some(_) => ", encrypted",
        None => "",
    };
    format!(
        "{keys}{}, {:.1} MiB{encrypted}; read back: {}",
        count_of(manifest.nodes.len(), "node"),
        size as f64 / 1_048_576.0,
        set.dir.display()
    )
}
