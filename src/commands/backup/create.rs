//! `kopsrun backup create`: creates a backup set, and on request verifies it and prunes old ones.

use super::drill::DrillArgs;
use super::prune::PruneBackupsArgs;
use super::{OWN_KEY, begin, finish, hosts};
use crate::backup::retention::RetentionPolicy;
use crate::backup::{BackupSet, PATHS};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::encryption_args::{EncryptionArgs, KeyChoice};
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::skip_check::{SafetyCheck, SkippedChecks, offer_checks};
use crate::facts::backup_catalog::HistoryCheck;
use crate::step_engine::OperationError;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::{suggest_command, suggest_options};
use crate::step_engine::wording::count_of;
use crate::tools::{backup, backup_certs};
use clap::{Args, ValueEnum};

const EXAMPLES: &str = "\
Examples:
  kopsrun backup create -i inventory.yml
  kopsrun backup create -i inventory.yml --drill --keep daily=14,weekly=8
  kopsrun backup create -i inventory.yml --store s3://backups/prod
  kopsrun backup create -i inventory.yml --only etcd --plain
  kopsrun backup create -i inventory.yml --passphrase-file ~/.backup-passphrase

A backup set contains an etcd snapshot and an archive of each node. An archive
has the certificates and keys, etcd settings and service, static pod manifests,
kubeconfigs and every file that the API server's flags name. The set is
compressed, and is listed only after it has been read back.

A backup set contains private keys, so it is encrypted unless you give --plain.
The inventory variable kopsrun_recipients says for whom. Without it, you are
asked once on a terminal. Otherwise a key is created in
~/.local/state/kopsrun/backup-key. Keep a copy of it outside the controller.

The set is copied to the stores (--store, or the inventory variable
kopsrun_stores) and read back from there.";

/// Back up etcd and all certificates, keys and settings
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("skip_check", offer_checks(&[SafetyCheck::ClusterIdentity])))]
pub(super) struct CreateBackupArgs {
    /// Back up only this part
    #[arg(long, value_enum, value_name = "WHAT")]
    only: Option<BackupPart>,
    #[command(flatten)]
    job: BackupJobArgs,
    /// Also archive this file or directory of the nodes (can be repeated)
    #[arg(long = "path", value_name = "PATH")]
    more: Vec<String>,
    #[command(flatten)]
    skipped: SkippedChecks,
    #[command(flatten)]
    operation: OperationArgs,
}

/// The options of a backup, whether a person, a timer or `kopsrun serve` starts it.
#[derive(Debug, Args)]
pub(super) struct BackupJobArgs {
    /// Verify the new backup set with a restore drill
    #[arg(long)]
    pub(super) drill: bool,
    /// Then remove old sets, but keep these, such as last=3,daily=14
    ///
    /// See `kopsrun backup prune`. Nothing is removed if the new set can't bring the cluster back, or fails its drill.
    #[arg(long, value_name = "POLICY")]
    pub(super) keep: Option<RetentionPolicy>,
    #[command(flatten)]
    pub(super) encryption: EncryptionArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum BackupPart {
    /// The etcd snapshot, in the format of `etcdctl snapshot save`
    Etcd,
    /// The certificates and keys of the nodes
    Certs,
}

impl CreateBackupArgs {
    /// Refuses an option that means nothing for the part that `--only` selects.
    fn check_part(&self) -> Result<(), CliFailure> {
        let unused = match self.only {
            Some(BackupPart::Certs) if self.job.drill => "--drill",
            Some(BackupPart::Etcd) if !self.more.is_empty() => "--path",
            Some(BackupPart::Etcd) if self.operation.hosts.limit.is_some() => "--limit",
            _ => return Ok(()),
        };
        let why = format!("{unused} has no effect with this value of --only");
        Err(CliFailure::new(ExitKind::Usage, why))
    }
}

pub(super) fn run(args: &CreateBackupArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    args.check_part()?;
    let site = args.operation.site_with_hosts(context)?;
    let hosts = hosts(&site, &args.operation)?;
    let key = args.job.encryption.choose_key(&site, context)?;
    let objection = check_settings(&site);
    let (created, set) = create_set(args, &site, hosts, &key, objection.is_ok(), context)?;
    let Some(set) = set else {
        return Ok(created);
    };
    if context.cancel.is_cancelled() {
        return Ok(created);
    }

    // A set that lacks a host or a copy is still worth verifying.
    let mut code = 0;
    if args.job.drill {
        let drill = DrillArgs::for_set(set.manifest.set.clone(), args.operation.clone(), context);
        code = super::drill::run(&drill, &[], context)?;
    }

    // Nobody has seen the new key, and it may be lost with this job.
    if matches!(key, KeyChoice::New(_)) && !context.interactive && !site.stores.is_empty() {
        let file = context.backup_key().identity_file();
        let why = format!(
            "the backup set was taken, but only the new key {} opens it",
            file.display()
        );
        return Err(CliFailure::new(ExitKind::Failed, why)
            .hint("copy the key to a place outside the controller and the cluster")
            .hint("where each run begins with an empty home directory, as in a container, set kopsrun_recipients in the inventory"));
    }

    objection.map_err(|mut why| {
        why.message = format!("the backup set was taken, but {}", why.message);
        CliFailure {
            kind: ExitKind::Failed,
            ..why.into()
        }
    })?;

    // Each location keeps its own newest sets, and a full store gets room only by pruning.
    if let Some(keep) = args.job.keep
        && code == 0
        && !set.manifest.lacks_essentials()
    {
        let prune = PruneBackupsArgs {
            keep,
            plan: false,
            operation: args.operation.clone(),
        };
        code = super::prune::run(&prune, &[], context)?;
    }

    // The "done" of a later part must not be the last line of a backup that has failed.
    if code == 0 && created != 0 && (args.job.drill || args.job.keep.is_some()) {
        let why = "a backup set was taken, but the backup is incomplete: see above";
        return Err(CliFailure::new(ExitKind::Failed, why));
    }
    Ok(code.max(created))
}

/// Fails if a setting makes the set less useful than it seems. The set is taken all the same.
fn check_settings(site: &ClusterSite) -> Result<(), OperationError> {
    // The misspelt name may be that of the stores, so the set may have no copy.
    crate::facts::inventory_names::check_variable_names(site)?;
    if site.backups.signer.is_unlisted() {
        let why = "other controllers don't trust it: this one has no key of kopsrun_signers";
        return Err(OperationError::new(why)
            .hint(suggest_options("give a listed key", "--identity FILE"))
            .hint(suggest_command(
                "or add this controller's key to that variable; to show it",
                "kopsrun backup trust",
            )));
    }
    Ok(())
}

/// Creates the set and copies it to the stores. Returns the exit code, and the set if there is one.
/// `may_pass` is false if the command will fail whatever the set has.
fn create_set(
    args: &CreateBackupArgs,
    site: &ClusterSite,
    hosts: Vec<String>,
    key: &KeyChoice,
    may_pass: bool,
    context: &CommandContext,
) -> Result<(u8, Option<BackupSet>), CliFailure> {
    let record = begin(
        "backup create",
        &context.command_line,
        &args.operation,
        context,
    )?;

    block_on(context, async {
        let taken = async {
            let check = if args.skipped.contains(SafetyCheck::ClusterIdentity) {
                HistoryCheck::Waived
            } else {
                HistoryCheck::Everywhere
            };
            let seal = key.encryption(&record)?;
            if !matches!(key, KeyChoice::Given(_)) {
                let name = super::schedule::name_key(&seal);
                let written = record.write_file(OWN_KEY, name.as_bytes());
                written.map_err(|error| OperationError::new(error.to_string()))?;
            }
            let more = args.more.clone();
            match args.only {
                Some(BackupPart::Etcd) => backup::snapshot::take(site, &seal, check, &record).await,
                Some(BackupPart::Certs) => {
                    let paths = PATHS.iter().map(|&path| path.to_owned());
                    let paths: Vec<String> = paths.chain(more).collect();
                    backup_certs::take(site, &hosts, &paths, &seal, &record).await
                }
                None => {
                    let options = backup::CreateBackupOptions { hosts, more, seal };
                    backup::create(site, &options, check, &record).await
                }
            }
        };
        let taken = run_record::stop_at_signal(site, &record, context, Box::pin(taken)).await;
        let describe = |set: &BackupSet| sentence(set, key);
        let code = finish(context, &record, site, &taken, may_pass, describe).await?;

        Ok((code, taken.ok()))
    })
}

/// Describes a new backup set for the final message of the run.
fn sentence(set: &BackupSet, key: &KeyChoice) -> String {
    let manifest = &set.manifest;
    let size: u64 = manifest.stored.iter().map(|s| s.size).sum();
    let keys = manifest.snapshot.as_ref().map_or_else(String::new, |s| {
        format!(
            "{} at revision {}, ",
            count_of(s.summary.keys, "key"),
            s.summary.revision
        )
    });
    let nodes = match manifest.nodes.len() {
        0 => String::new(),
        count => format!("{}, ", count_of(count, "node")),
    };
    format!(
        "{keys}{nodes}{:.1} MiB, {}; read back: {}",
        size as f64 / 1_048_576.0,
        key.describe(),
        set.dir.display()
    )
}
