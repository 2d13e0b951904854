//! The backup set that an operation takes for its own safety. The operation must be able to decrypt
//! it without an operator.

use super::drill;
use kopsrun_backup::{KeyDirectory, SetEncryption};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, RunContext};

/// Takes a complete set of these hosts and verifies it in a drill. Returns the step's result text.
pub async fn take_verified(cx: &RunContext, hosts: Vec<String>) -> Result<String, OperationError> {
    let site = &cx.site;
    let options = super::CreateBackupOptions {
        hosts,
        more: Vec::new(),
        seal: choose_encryption(site, cx)?,
    };
    let set = super::create(site, &options, cx).await?;
    if let Some(missing) = set.manifest.missing.first() {
        return Err(OperationError::new(format!(
            "the backup set lacks the files of {}: {}",
            missing.node, missing.reason
        )));
    }
    drill::drill(site, &set, &drill::DrillPrograms::default(), cx).await?;
    Ok(format!("{} is VERIFIED", set.manifest.set))
}

/// Chooses the key that the operation was given, or else the controller's own. Never prompts the
/// operator.
pub fn choose_encryption(
    site: &ClusterSite,
    sink: &dyn EventSink,
) -> Result<SetEncryption, OperationError> {
    let keys = &site.backup_keys;
    if let Some(passphrase) = &keys.passphrase {
        return Ok(SetEncryption::Passphrase(passphrase.clone()));
    }
    if !keys.identities.is_empty() {
        return Ok(SetEncryption::for_identities(
            keys.identities.clone(),
            Vec::new(),
        ));
    }

    let own = keys
        .own
        .as_ref()
        .ok_or_else(|| OperationError::new("there is no key to encrypt the backup set"))?;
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
