//! The encryption key of a scheduled job. It is chosen when the job is added, because only then
//! does somebody read the advice on where to keep it.

use super::AddScheduleArgs;
use crate::backup::SetEncryption;
use crate::cli::context::CommandContext;
use crate::cli::encryption_args::{KeyChoice, find_other_key};
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::stderr_progress::StderrProgress;
use crate::commands::backup::OWN_KEY;
use crate::step_engine::cluster_site::ClusterSite;
use crate::tools::backup::schedule::ScheduledJob;
use std::path::Path;

/// Chooses the job's key, and returns its name if it is the controller's key. Returns `None` if the
/// inventory or the options specify the encryption.
pub(super) fn settle_key(
    args: &AddScheduleArgs,
    site: &ClusterSite,
    context: &CommandContext,
) -> Result<Option<String>, CliFailure> {
    let key = args.job.encryption.choose_key(site, context)?;
    if matches!(key, KeyChoice::New(_))
        && !context.interactive
        && let Some(why) = find_other_key(site, context)?
    {
        return Err(why
            .hint("for a new key all the same, run this command on a terminal")
            .into());
    }

    let seal = key.encryption(&StderrProgress)?;
    if args.job.drill
        && matches!(seal, SetEncryption::Recipients(_))
        && (args.operation.identities.is_empty() || !site.recipients.is_empty())
    {
        let why = "the job's backup sets are encrypted for public keys, so --drill can't open them";
        return Err(
            CliFailure::new(ExitKind::Input, why).hint("add the secret key: --identity FILE")
        );
    }

    if let KeyChoice::Own(..) = key {
        eprintln!("the job's backup sets are {}", key.describe());
    }
    Ok((!matches!(key, KeyChoice::Given(_))).then(|| name_key(&seal)))
}

/// Refuses a controller key that is new to the job, until the job is added again. A key that was
/// created unattended may exist only on a disk that is lost with the cluster.
/// `record` is the directory of the run that took the set.
pub(super) fn check_key(
    job: &ScheduledJob,
    record: &Path,
    context: &CommandContext,
) -> Result<(), String> {
    let used = std::fs::read_to_string(record.join(OWN_KEY)).ok();
    match context.backup_key().active_file() {
        Some(file) if used.is_some() && used != job.key => Err(format!(
            "the backup set was created, but encrypted with a key that is new to this job. \
             Copy {} to a place outside the controller and the cluster, then add the job again: kopsrun backup schedule add {}",
            file.display(),
            job.name
        )),
        _ => Ok(()),
    }
}

/// Returns a name that identifies the key and contains no secret.
pub(in crate::commands::backup) fn name_key(seal: &SetEncryption) -> String {
    match seal {
        SetEncryption::Passphrase(_) => "passphrase".to_owned(),
        _ => seal
            .public_keys()
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(" "),
    }
}
