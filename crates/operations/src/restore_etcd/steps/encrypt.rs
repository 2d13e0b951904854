//! The step that encrypts the objects of a backup set from before their encryption. An API server
//! encrypts only what it writes, so they would stay in plain text.

use crate::restore_etcd::restore_context::{PAUSE, RestoreContext};
use crate::rotate_secrets::rewrite_objects;
use kopsrun_backup::key_of_value;
use kopsrun_cluster::EtcdCluster;
use kopsrun_facts::encryption::{SECRETS, SECRETS_FOLDER, describe_resources};
use kopsrun_facts::registry_prefix::find_resource;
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
        .sentence("write each object again that should be encrypted but is in plain text, then compact and defragment etcd, one member at a time")
}

/// Encrypts the objects. A failure doesn't stop the run, because the cluster serves, and still
/// needs its backup and its missing members.
async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    let names = describe_resources(&restore.keys.plain_resources);
    let why = match Box::pin(encrypt_objects(restore)).await {
        Ok(()) => return Ok(format!("no {names} are in plain text")),
        Err(why) if restore.cx.wait().is_cancelled() => return Err(why),
        Err(why) => why,
    };

    restore.note(MessageLevel::Warning, why.message);
    let purpose = format!(
        "etcd and the new backup set may have {names} in PLAIN TEXT; remove the cause in the warning, then"
    );
    let hint = suggest_command(purpose, "kopsrun secrets rotate");
    restore.keys.failure.get_or_init(|| hint);
    Ok("NOT finished: see the warning".to_owned())
}

/// Returns the etcd keys of the objects that are still in plain text, without their prefix.
async fn list_plain_objects(
    restore: &RestoreContext,
    etcd: &EtcdCluster,
) -> Result<Vec<String>, OperationError> {
    let resources = &restore.keys.plain_resources;
    let registry = restore.keys.registry.clone().unwrap_or_default();
    let has_only_secrets = resources.iter().all(|name| name == SECRETS);
    let prefix = registry.to_key(if has_only_secrets { SECRETS_FOLDER } else { "" });

    let mut plain = Vec::new();
    let visit = |key: &[u8], value: &[u8]| {
        let path = registry.strip_key(key);
        if key_of_value(value).is_none() && resources.contains(&find_resource(&path)) {
            plain.push(path);
        }
    };
    etcd.scan(&prefix, visit).await?;
    Ok(plain)
}

async fn encrypt_objects(restore: &RestoreContext) -> Result<(), OperationError> {
    let cx = &restore.cx;
    let etcd = restore.etcd().await?;
    let probe = async || {
        let failures = rewrite_objects(cx, &list_plain_objects(restore, &etcd).await?).await?;
        Ok(match list_plain_objects(restore, &etcd).await?.len() {
            0 => Ok(()),
            count => Err(format!(
                "{} can't be encrypted: {}",
                count_of(count, "object"),
                list_some(failures.first())
            )),
        })
    };
    cx.wait()
        .until(
            "the objects in plain text",
            PAUSE * 5,
            WEBHOOK_LIMIT,
            probe,
            OperationError::new,
        )
        .await?;

    // The database keeps the earlier values until then.
    erase_history(cx, &etcd).await.map(drop)
}
