//! The step that encrypts the Secrets of a backup set from before the encryption. An API server
//! encrypts only what it writes, so they would stay in plain text.

use crate::restore_etcd::restore_context::{PAUSE, RestoreContext};
use crate::rotate_secrets::rewrite_objects;
use kopsrun_backup::key_of_value;
use kopsrun_cluster::EtcdCluster;
use kopsrun_facts::encryption::SECRETS_PREFIX;
use kopsrun_journal::MessageLevel;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_steps::members::erase_history;
use std::time::Duration;

/// The time that the pods of admission webhooks get to come back.
const WEBHOOK_LIMIT: Duration = Duration::from_secs(60);

pub(super) fn step() -> StepDefinition<RestoreContext> {
    StepDefinition::once("encrypt-secrets", run)
        .title("Encrypt the restored Secrets")
        .sentence("write each Secret that is in plain text again, then compact and defragment etcd, one member at a time")
}

/// Encrypts the Secrets. A failure doesn't stop the run, because the cluster serves, and still
/// needs its backup and its missing members.
async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    let why = match Box::pin(encrypt_secrets(restore)).await {
        Ok(()) => return Ok("no Secret is in plain text".to_owned()),
        Err(why) if restore.cx.wait().is_cancelled() => return Err(why),
        Err(why) => why,
    };

    restore.note(MessageLevel::Warning, why.message);
    let purpose = "etcd and the new backup set may have Secrets in PLAIN TEXT; remove the cause in the warning, then";
    let hint = suggest_command(purpose, "kopsrun secrets rotate");
    restore.keys.failure.get_or_init(|| hint);
    Ok("NOT finished: see the warning".to_owned())
}

async fn list_plain_secrets(etcd: &EtcdCluster) -> Result<Vec<String>, OperationError> {
    let mut plain = Vec::new();
    let visit = |key: &[u8], value: &[u8]| {
        if key_of_value(value).is_none() {
            plain.push(String::from_utf8_lossy(key).into_owned());
        }
    };
    etcd.scan(SECRETS_PREFIX, visit).await?;
    Ok(plain)
}

async fn encrypt_secrets(restore: &RestoreContext) -> Result<(), OperationError> {
    let cx = &restore.cx;
    let etcd = restore.etcd().await?;
    let probe = async || {
        let failures = rewrite_objects(cx, &list_plain_secrets(&etcd).await?).await?;
        Ok(match list_plain_secrets(&etcd).await?.len() {
            0 => Ok(()),
            count => Err(format!(
                "{} can't be encrypted: {}",
                count_of(count, "Secret"),
                list_some(failures.first())
            )),
        })
    };
    cx.wait()
        .until(
            "the Secrets",
            PAUSE * 5,
            WEBHOOK_LIMIT,
            probe,
            OperationError::new,
        )
        .await?;

    // The database keeps the earlier values until then.
    erase_history(cx, &etcd).await.map(drop)
}
