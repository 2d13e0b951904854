//! The step that lets the API servers read the restored Secrets. A snapshot from before a key
//! rotation has values that are encrypted with keys that the API servers no longer have.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_backup::BackupSet;
use kopsrun_facts::encryption::{EncryptionFile, EncryptionKey, SECRETS, describe_key};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command, suggest_options};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck, groups};
use std::sync::OnceLock;

/// The encryption configuration of one node, with the keys that it lacks.
struct KeyAddition {
    host: String,
    path: String,
    /// The mode, owner and group of the file.
    rights: [String; 3],
    content: EncryptionFile,
}

/// The differences between the encryption of the snapshot and that of the API servers.
#[derive(Default)]
pub(in crate::restore_etcd) struct RestoredEncryption {
    additions: Vec<KeyAddition>,
    /// True if the API servers encrypt Secrets, and the snapshot has some in plain text.
    pub(in crate::restore_etcd) has_plain_secrets: bool,
    /// The hint for the last lines, set if those Secrets could not be encrypted.
    pub(in crate::restore_etcd) failure: OnceLock<OperatorHint>,
}

impl RestoredEncryption {
    pub(super) fn lacks_keys(&self) -> bool {
        !self.additions.is_empty()
    }
}

/// Returns the encryption configurations that need more keys, and notes for the plan. A node that
/// can't be read is named in a note and left out. Refuses if a key of the snapshot is known to be
/// lost, unless `accepts_loss` is true.
pub(in crate::restore_etcd) fn find_additions(
    site: &ClusterSite,
    set: &BackupSet,
    hosts: &[String],
    accepts_loss: bool,
    state: &ClusterState,
) -> PlanResult<(RestoredEncryption, Vec<String>)> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let hosts = hosts.iter();
    let hosts = hosts.filter(|host| control_plane_hosts.contains(host));
    let reads = collect_all(
        hosts
            .clone()
            .map(|host| state.host(host).encryption().attempt()),
    )?;

    let mut nodes = Vec::new();
    let mut notes = Vec::new();
    for (host, result) in hosts.zip(reads) {
        match result {
            Ok(node) if node.file.is_some() => nodes.push(node),
            Ok(_) => {}
            Err(why) => notes.push(format!(
                "the API server on {host} gets no encryption keys that it may lack: {why}"
            )),
        }
    }
    if nodes.is_empty() {
        return Ok((RestoredEncryption::default(), notes));
    }

    let archived_file = state.archived_encryption(set).attempt();
    let Ok(used) = state.snapshot_keys(set).attempt()? else {
        return Ok((RestoredEncryption::default(), notes));
    };
    let archived_file = archived_file?;
    let has_read_all = notes.is_empty() && archived_file.is_ok();
    let archived_file = archived_file.unwrap_or(None).filter(|file| !file.has_kms());

    let installed = nodes
        .iter()
        .flat_map(|node| node.file.iter().chain(&node.retired));
    let known = archived_file
        .into_iter()
        .chain(installed.map(|file| &file.content))
        .flat_map(EncryptionFile::keys);
    let mut needed: Vec<_> = known
        .filter(|key| used.contains_key(&key.id()))
        .cloned()
        .collect();

    let lost = used
        .keys()
        .filter(|id| needed.iter().all(|key| key.id() != **id));
    for id in lost {
        let loss = format!(
            "neither the set nor a node has the key {}: objects that are encrypted with it can't be read after the restore",
            describe_key(Some(id))
        );
        if has_read_all && !accepts_loss {
            return Err(refuse_lost_key(loss).into());
        }
        notes.push(loss);
    }

    // If some Secrets are not encrypted, the API servers also need the `identity` provider.
    let secrets = set
        .manifest
        .snapshot
        .as_ref()
        .and_then(|snapshot| snapshot.summary.resources.get(SECRETS));
    let is_plain = secrets.is_some_and(|count| *count > used.values().sum());
    if is_plain {
        needed.push(EncryptionKey::identity());
    }
    let has_plain_secrets = is_plain && nodes.iter().any(|node| node.encrypts_secrets());
    if has_plain_secrets {
        notes.push("the set has Secrets in plain text, so they are encrypted again; etcd is then compacted and defragmented".to_owned());
    }

    let mut additions = Vec::new();
    for node in nodes {
        let Some(file) = &node.file else { continue };
        let content = file.content.with_readers(needed.iter());
        if content != file.content && !content.has_kms() {
            additions.push(KeyAddition {
                host: node.host.clone(),
                path: file.path.clone(),
                rights: file.found.rights(),
                content,
            });
        }
    }
    if !additions.is_empty() {
        notes.push("the API servers get the older encryption keys of this set; to remove them afterwards: kopsrun secrets rotate".to_owned());
    }
    let encryption = RestoredEncryption {
        additions,
        has_plain_secrets,
        failure: OnceLock::new(),
    };
    Ok((encryption, notes))
}

fn refuse_lost_key(loss: String) -> OperationError {
    OperationError::new(loss)
        .hint(suggest_command("use a newer set", "kopsrun backup list"))
        .hint(suggest_options(
            "to accept their loss, add",
            "--skip-check=encryption-keys",
        ))
}

pub(super) fn step() -> StepDefinition<RestoreContext> {
    StepDefinition::new("add-keys", check, run)
        .title("Give the API servers the set's encryption keys")
        .sentence("add the older keys after the current ones, for reading only")
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    let mut differs = false;
    for addition in &restore.keys.additions {
        let remote = restore.cx.site.host(&addition.host).await?;
        let content = addition.content.to_bytes();
        let rights = addition.rights.each_ref().map(String::as_str);
        differs |= remote
            .would_change_file(&addition.path, &content, rights)
            .await?;
    }
    Ok(StepCheck::done_if(!differs, "all have them"))
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    for addition in &restore.keys.additions {
        let remote = restore.cx.site.host(&addition.host).await?;
        let content = addition.content.to_bytes();
        let rights = addition.rights.each_ref().map(String::as_str);
        remote.write(&addition.path, &content, rights).await?;
    }
    Ok(())
}
