//! Deletes the bootstrap tokens that a backup set has brought back. Such a token depends on no key,
//! so it gets a node certificate even after a rotation. Only its deletion revokes it.
//!
//! The tokens are deleted in etcd itself. That needs no API server and no encryption key, and no
//! admission webhook can refuse it.

use kopsrun_backup::BackupSet;
use kopsrun_backup::manifest::SetManifest;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::kube::BootstrapToken;
use kopsrun_facts::encryption::format_mark;
use kopsrun_facts::registry_prefix::RegistryPrefix;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::hint::quote_value;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, RunContext};
use std::collections::BTreeMap;

pub const STEP_ID: &str = "bootstrap-tokens";
pub const STEP_TITLE: &str = "Delete the backup's bootstrap tokens";
/// The note of a plan that doesn't know the tokens from before the restore.
pub const ALL_DELETED: &str = "all bootstrap tokens in the backup are deleted, because they may have been revoked since. An autoscaler then needs a new one";

/// The part of a Secret's etcd key between the API server's `--etcd-prefix` and the name.
const SYSTEM_SECRETS: &str = "/secrets/kube-system/";
/// An etcd key which says that the remaining tokens of the set were valid before the restore. A
/// repeated run may no longer know that. Its value is the cluster ID, which each restore changes.
const CHECKED_MARK: &str = "/kopsrun/tokens-checked";

/// Returns the name of the Secret if the etcd key is that of a bootstrap token.
fn find_token_name(key: &str) -> Option<&str> {
    let (_, name) = key.rsplit_once(SYSTEM_SECRETS)?;
    name.starts_with(BootstrapToken::NAME_PREFIX)
        .then_some(name)
}

/// Returns the etcd keys of the tokens that come from the set, and that are not among the `live`
/// tokens from before the restore.
fn select_returned<'a>(
    revisions: &'a BTreeMap<Vec<u8>, i64>,
    set: &SetManifest,
    live: &[BootstrapToken],
) -> Vec<&'a str> {
    let keys = revisions.iter().filter_map(|(key, revision)| {
        let key = str::from_utf8(key).ok()?;
        let name = find_token_name(key)?;
        // A later token may have the name. A rotation of the Secrets' key changes each revision.
        let is_same = |token: &BootstrapToken| {
            let is_older = token.created.is_some_and(|created| created <= set.taken);
            token.name == name && (is_older || token.revision == Some(*revision))
        };
        (*revision <= set.revision() && !live.iter().any(is_same)).then_some(key)
    });
    keys.collect()
}

/// Deletes the tokens of the set, except those that were `live` just before the restore. Returns
/// the result for the step. Without a `registry`, all keys are searched.
pub async fn delete_returned_tokens(
    cx: &RunContext,
    etcd: &EtcdCluster,
    registry: Option<&RegistryPrefix>,
    set: &BackupSet,
    live: &[BootstrapToken],
) -> Result<String, OperationError> {
    let mark = format_mark(etcd).await?;
    if etcd.get(CHECKED_MARK).await?.as_ref() == Some(&mark) {
        return Ok("an earlier run has deleted them".to_owned());
    }

    let prefix = registry.map(|registry| registry.to_key(SYSTEM_SECRETS.trim_start_matches('/')));
    let revisions = etcd
        .list_revisions_under(&prefix.unwrap_or_default())
        .await?;
    let returned = select_returned(&revisions, &set.manifest, live);
    for key in &returned {
        etcd.delete_key(key).await?;
    }
    if !live.is_empty() {
        etcd.put(CHECKED_MARK, &mark).await?;
    }

    if !returned.is_empty() {
        let names = returned.iter().filter_map(|key| find_token_name(key));
        let names = list_some(names.map(quote_value));
        let text = format!(
            "deleted {names}; if a program joins nodes with such a token, give it a new one: kubeadm token create"
        );
        cx.inform(None, text);
    }
    Ok(format!("{} deleted", count_of(returned.len(), "token")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::SignedDuration;
    use kopsrun_facts::test_objects::make_backup_set;

    const KEPT: &str = "/registry/secrets/kube-system/bootstrap-token-kept00";
    const CHANGED: &str = "/registry/secrets/kube-system/bootstrap-token-newpwd";
    const REVOKED: &str = "/own-prefix/secrets/kube-system/bootstrap-token-leaked";

    fn make_revisions() -> BTreeMap<Vec<u8>, i64> {
        let keys = [
            (KEPT, 5),
            (CHANGED, 6),
            (REVOKED, 100),
            ("/registry/secrets/kube-system/bootstrap-token-later0", 101),
            ("/registry/secrets/kube-system/registry-login", 7),
            ("/registry/secrets/default/bootstrap-token-tenant", 8),
        ];
        keys.map(|(key, revision)| (key.into(), revision)).into()
    }

    #[test]
    fn only_a_token_that_was_seen_before_the_restore_stays() {
        let set = make_backup_set(&[], &[]).manifest;
        let hour = SignedDuration::from_hours(1);
        let live = [(KEPT, set.taken - hour), (CHANGED, set.taken + hour)];
        let live = live.map(|(key, created)| BootstrapToken {
            name: find_token_name(key).expect("a token").to_owned(),
            uid: None,
            revision: Some(200),
            created: Some(created),
        });

        let revisions = make_revisions();
        assert_eq!(select_returned(&revisions, &set, &live), [REVOKED, CHANGED]);
    }

    #[test]
    fn no_token_of_the_set_stays_if_the_live_ones_are_unknown() {
        let set = make_backup_set(&[], &[]).manifest;
        let revisions = make_revisions();
        assert_eq!(
            select_returned(&revisions, &set, &[]),
            [REVOKED, KEPT, CHANGED]
        );
    }
}
