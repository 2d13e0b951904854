//! The encryption key of a scheduled job. It is chosen when the job is added, because only then
//! does somebody read the advice on where to keep it.

use super::AddScheduleArgs;
use crate::backup::SetEncryption;
use crate::cli::context::CommandContext;
use crate::cli::encryption_args::KeyChoice;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::stderr_progress::StderrProgress;
use crate::tools::backup::schedule::ScheduledJob;

/// Chooses the job's key, and returns its name if it is the controller's key. Returns `None` if the
/// options specify the encryption.
pub(super) fn settle_key(
    args: &AddScheduleArgs,
    context: &CommandContext,
) -> Result<Option<String>, CliFailure> {
    let key = args.job.encryption.choose_key(&args.operation, context)?;
    let seal = key.encryption(&StderrProgress)?;
    if args.job.drill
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

/// Refuses a controller key that is new to the job, until the job is added again. A key that was
/// created unattended may exist only on a disk that is lost with the cluster.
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
    match own.active_file() {
        Some(file) if chosen.as_ref().map(name_key) != job.key => Err(format!(
            "the backup set was created, but encrypted with a key that is new to this job. \
             Copy {} to a place outside the controller and the cluster, then add the job again: kopsrun backup schedule add {}",
            file.display(),
            job.name
        )),
        _ => Ok(()),
    }
}

/// Returns a name that identifies the key and contains no secret.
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
