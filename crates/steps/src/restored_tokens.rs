//! Finds the bootstrap tokens that a backup set has brought back. Such a token depends on no key,
//! so it gets a node certificate even after a rotation. Only its deletion revokes it.

use jiff::Timestamp;
use kopsrun_backup::BackupSet;
use kopsrun_cluster::kube::{BootstrapToken, KubeClient};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::hint::{OperatorHint, quote_value};
use kopsrun_step_engine::{OperationError, RunContext};

/// Returns true if the token was last written before the restore, and is not among the `live`
/// tokens from before the restore. Revisions decide, because the clocks may differ.
fn has_returned(token: &BootstrapToken, set_revision: i64, live: &[BootstrapToken]) -> bool {
    let is_from_set = token.revision.is_some_and(|own| own <= set_revision);
    is_from_set && live.iter().all(|other| other.uid != token.uid)
}

async fn list_returned(
    kube: &KubeClient,
    set: &BackupSet,
    live: &[BootstrapToken],
) -> Result<Vec<BootstrapToken>, OperationError> {
    let mut tokens = kube.list_bootstrap_tokens().await?;
    tokens.retain(|token| has_returned(token, set.manifest.revision(), live));
    Ok(tokens)
}

/// Deletes the tokens of the set that are not among the `live` tokens from before the restore.
pub async fn delete_revoked_tokens(
    cx: &RunContext,
    kube: &KubeClient,
    set: &BackupSet,
    live: &[BootstrapToken],
) -> Result<(), OperationError> {
    for token in list_returned(kube, set, live).await? {
        kube.delete_bootstrap_token(&token).await?;
        let name = quote_value(&token.name);
        let text = format!("deleted the Secret {name} again: it was revoked since the backup");
        cx.inform(None, text);
    }
    Ok(())
}

/// Returns a hint for each unexpired token of the set that is not known to have been `live` before
/// the restore. The operator must decide, because an autoscaler may need the token.
pub async fn advise_on_tokens(
    kube: &KubeClient,
    set: &BackupSet,
    live: &[BootstrapToken],
) -> Vec<OperatorHint> {
    match list_returned(kube, set, live).await {
        Ok(tokens) => {
            let now = Timestamp::now();
            let hints = tokens
                .iter()
                .filter_map(|token| advise_deleting(token, now));
            hints.collect()
        }
        Err(why) => vec![OperatorHint::from(format!(
            "bootstrap tokens that were revoked since the backup may be valid again: {}",
            why.message
        ))],
    }
}

fn advise_deleting(token: &BootstrapToken, now: Timestamp) -> Option<OperatorHint> {
    let is_valid = token.expires.is_none_or(|expires| expires > now);
    is_valid.then(|| {
        OperatorHint::from(format!(
            "a bootstrap token from the backup is valid, and can get a certificate for any node; if it was revoked or may have leaked: kubectl -n kube-system delete secret {}",
            quote_value(&token.name)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_token(uid: &str, revision: i64) -> BootstrapToken {
        BootstrapToken {
            name: "bootstrap-token-abcdef".to_owned(),
            uid: Some(uid.to_owned()),
            revision: Some(revision),
            expires: None,
        }
    }

    #[test]
    fn only_a_token_of_the_set_that_was_gone_has_returned() {
        let live = [make_token("kept", 5)];
        assert!(has_returned(&make_token("revoked", 100), 100, &live));
        assert!(!has_returned(&make_token("kept", 5), 100, &live));
        assert!(!has_returned(&make_token("later", 101), 100, &live));
    }

    #[test]
    fn an_expired_token_gets_no_hint() {
        let now = Timestamp::UNIX_EPOCH;
        let mut token = make_token("old", 5);
        assert!(advise_deleting(&token, now).is_some());
        token.expires = Some(now);
        assert!(advise_deleting(&token, now).is_none());
    }
}
