//! The backup set that an operation takes for its own safety. The operation must be able to decrypt
//! it without an operator.

use super::drill::{self, DrillDepth, DrillPrograms};
use kopsrun_backup::{BackupSet, KeyDirectory, SetEncryption};
use kopsrun_facts::backup_catalog::HistoryCheck;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables::KOPSRUN_RECIPIENTS;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, RunContext};

/// Takes a complete set of these hosts and verifies it in a drill. Returns the step's result text.
pub async fn take_verified(cx: &RunContext, hosts: Vec<String>) -> Result<String, OperationError> {
    let set = take_whole_set(cx, hosts).await?;
    drill::drill(&cx.site, &set, &DrillPrograms::default(), cx).await?;
    Ok(format!("{} is VERIFIED", set.manifest.set))
}

/// Takes the set with which an operation ends, because it has outdated the older ones. Returns the
/// step's result text. A failed drill is only a warning: the controller may have no etcd for it.
pub async fn take_closing_set(
    cx: &RunContext,
    hosts: Vec<String>,
    programs: &DrillPrograms,
) -> Result<String, OperationError> {
    let set = take_set(cx, hosts).await?;
    let name = &set.manifest.set;
    if let Err(why) = drill::drill(&cx.site, &set, programs, cx).await {
        cx.warn(None, format!("{name} is not verified: {}", why.message));
        return Ok(format!("{name} created, not verified"));
    }
    Ok(format!("{name} is VERIFIED"))
}

/// Takes a set of these hosts. It goes to the stores when the operation has ended.
pub async fn take_set(cx: &RunContext, hosts: Vec<String>) -> Result<BackupSet, OperationError> {
    let options = super::CreateBackupOptions {
        hosts,
        more: Vec::new(),
        seal: choose_encryption(&cx.site, cx)?,
    };
    Box::pin(super::create(
        &cx.site,
        &options,
        HistoryCheck::OnController,
        cx,
    ))
    .await
}

/// Does the work of [`take_verified`], and has an API server read all Secrets with the set's own
/// keys, and the other `encrypted` resources. If no API server can start, the drill warns, and the
/// result text says so.
pub async fn take_decryptable(
    cx: &RunContext,
    hosts: Vec<String>,
    encrypted: &[String],
) -> Result<String, OperationError> {
    let set = take_whole_set(cx, hosts).await?;
    let programs = DrillPrograms::default();
    let depth = DrillDepth::Encrypted(&cx.stop, encrypted);
    let verification = Box::pin(drill::verify_set(&cx.site, &set, &programs, depth, cx)).await?;

    let name = &set.manifest.set;
    Ok(match verification.api_server.map(|reads| reads.secrets) {
        None => format!("{name} is VERIFIED (etcd only): NO API server has decrypted its Secrets"),
        Some(0) => format!("{name} is VERIFIED, but has no Secret to try its keys on"),
        Some(count) => format!(
            "{name} is VERIFIED: an API server read {} with its keys",
            count_of(count, "Secret")
        ),
    })
}

/// Takes a set of these hosts, and fails if it lacks one of them.
async fn take_whole_set(cx: &RunContext, hosts: Vec<String>) -> Result<BackupSet, OperationError> {
    let set = take_set(cx, hosts).await?;
    if let Some(missing) = set.manifest.missing.first() {
        return Err(OperationError::new(format!(
            "the backup set lacks the files of {}: {}",
            missing.node, missing.reason
        )));
    }
    Ok(set)
}

/// Chooses the inventory's keys, or the key that the operation was given, or else the controller's own.
/// Never prompts the operator.
pub fn choose_encryption(
    site: &ClusterSite,
    sink: &dyn EventSink,
) -> Result<SetEncryption, OperationError> {
    let keys = &site.backup_keys;
    let own = keys.own.as_ref();
    let own = own.ok_or_else(|| OperationError::new("there is no key to encrypt the backup set"));
    if !site.recipients.is_empty() {
        return Ok(match keys.encrypt_for(&site.recipients)? {
            SetEncryption::Recipients(listed) => {
                sink.warn(None, format!(
                    "the controller has no key of {KOPSRUN_RECIPIENTS}: to verify this set, it also encrypts it for a key that only it has"
                ));
                SetEncryption::for_identities(own?.create_local_identity()?, listed)
            }
            readable => readable,
        });
    }

    if let Some(passphrase) = &keys.passphrase {
        return Ok(SetEncryption::Passphrase(passphrase.clone()));
    }
    if !keys.identities.is_empty() {
        return Ok(SetEncryption::for_identities(
            keys.identities.clone(),
            Vec::new(),
        ));
    }

    let own = own?;
    Ok(match own.read_choice()? {
        // The controller doesn't have those recipients' secret keys, so it adds itself as one more.
        Some(SetEncryption::Recipients(others)) => {
            SetEncryption::for_identities(own.create_identity()?, others)
        }
        Some(chosen) => chosen,
        None => create_identity(own, sink)?,
    })
}

/// Creates the controller's backup key, and warns the operator to keep a copy elsewhere.
pub fn create_identity(
    own: &KeyDirectory,
    sink: &dyn EventSink,
) -> Result<SetEncryption, OperationError> {
    let identities = own.create_identity()?;
    sink.warn(None, format!(
            "NEW BACKUP KEY in {}: copy it now to a place outside the controller and the cluster, such as a password manager. \
             Without it, no backup set can be restored",
            own.identity_file().display()
        ));
    Ok(SetEncryption::for_identities(identities, Vec::new()))
}
