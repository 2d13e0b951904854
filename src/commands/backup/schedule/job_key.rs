//! The key of a job is settled when the job is added, because then somebody reads where to keep it.

use super::AddScheduleArgs;
use crate::backup::SetEncryption;
use crate::cli::context::CommandContext;
use crate::cli::encryption_args::KeyChoice;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::stderr_progress::StderrProgress;
use crate::operations::tools::backup::schedule::ScheduledJob;

/// The name of the controller's key, if the job uses that one.
pub(super) fn settle_key(
    args: &AddScheduleArgs,
    context: &CommandContext,
) -> Result<Option<String>, CliFailure> {
    let key = args.encryption.choose_key(&args.operation, context)?;
    let seal = key.encryption(&StderrProgress)?;
    if args.drill
        && matches!(seal, SetEncryption::Recipients(_))
        && args.operation.identities.is_empty()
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

/// A key that was made at night may exist only on a disk that is lost with the cluster. So a job fails until it is added again.
pub(super) fn check_key(job: &ScheduledJob, context: &CommandContext) -> Result<(), String> {
    let options = ["--plain", "--recipient=", "--passphrase-file="];
    let is_given = |word: &String| options.iter().any(|option| word.starts_with(option));
    if job.create.iter().any(is_given)
        || context.variable("KOPSRUN_BACKUP_PASSPHRASE_FILE").is_some()
    {
        return Ok(());
    }
    let own = context.backup_key();
    let chosen = own.read_choice().map_err(|why| why.to_string())?;
    match own
        .active_file()
        .filter(|_| chosen.as_ref().map(name_key) != job.key)
    {
        None => Ok(()),
        Some(file) => Err(format!(
            "the backup set was created, but encrypted with a key that is new to this job. \
             Copy {} to a place outside the controller and the cluster, then add the job again: kopsrun backup schedule add {}",
            file.display(),
            job.name
        )),
    }
}

/// Holds no secret.
fn name_key(seal: &SetEncryption) -> String {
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
