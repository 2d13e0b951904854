//! The step that lets the API servers read the restored Secrets. A snapshot from before a key
//! rotation has values that are encrypted with keys that the API servers no longer have.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_backup::BackupSet;
use kopsrun_facts::encryption::{
    EncryptionFile, EncryptionKey, describe_key, describe_resources, list_plain_resources,
};
use kopsrun_facts::registry_prefix::RegistryPrefix;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command, suggest_options};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck, groups};
use std::collections::BTreeSet;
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
    /// The prefix of the API servers, or `None` if no host shows the flags of one.
    pub(in crate::restore_etcd) registry: Option<RegistryPrefix>,
    /// The resources that the API servers encrypt, and that the snapshot has in plain text.
    pub(in crate::restore_etcd) plain_resources: BTreeSet<String>,
    /// The hint for the last lines, set if those resources could not be encrypted.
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
    let mut encryption = RestoredEncryption::default();
    for (host, result) in hosts.zip(reads) {
        if let Ok(node) = &result
            && !node.api_server.flags.is_empty()
        {
            encryption.registry = Some(node.registry());
        }
        match result {
            Ok(node) if node.file.is_some() => nodes.push(node),
            Ok(_) => {}
            Err(why) => notes.push(format!(
                "the API server on {host} gets no encryption keys that it may lack: {why}"
            )),
        }
    }
    let Some(first) = nodes.first() else {
        return Ok((encryption, notes));
    };

    let archived_file = state.archived_encryption(set).attempt();
    let Ok(used) = state.snapshot_keys(set).attempt()? else {
        return Ok((encryption, notes));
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

    let counts = state.snapshot_values(set, &first.registry())?;
    encryption.plain_resources = list_plain_resources(counts, &nodes);
    if !encryption.plain_resources.is_empty() {
        // Without this provider, the API servers can't read plain text.
        needed.push(EncryptionKey::identity());
        notes.push(format!(
            "the set has {} in plain text, so they are encrypted again; etcd is then compacted and defragmented",
            describe_resources(&encryption.plain_resources)
        ));
    }

    for node in nodes {
        let Some(file) = &node.file else { continue };
        let content = file.content.with_readers(needed.iter());
        if content != file.content && !content.has_kms() {
            encryption.additions.push(KeyAddition {
                host: node.host.clone(),
                path: file.path.clone(),
                rights: file.found.rights(),
                content,
            });
        }
    }
    if encryption.lacks_keys() {
        notes.push("the API servers get the older encryption keys of this set; to remove them afterwards: kopsrun secrets rotate".to_owned());
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_backup::find_certificates::HostFile;
    use kopsrun_backup::{ComponentConfig, PlainFile, ProviderKey};
    use kopsrun_facts::encryption::{InstalledKeys, NodeEncryption, ValueCount};
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_safe_types::secret::Secret;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    /// Returns a node that encrypts Secrets and ConfigMaps under `/own`, and reads no plain text.
    fn make_node() -> NodeEncryption {
        let mut content = EncryptionFile::for_secrets(vec![EncryptionKey::generate(1)]);
        content.0[0].resources.push("configmaps".to_owned());
        let found = HostFile {
            mode: 0o600,
            owner: "root".to_owned(),
            group: "root".to_owned(),
            bytes: Secret::new(Vec::new()),
        };
        NodeEncryption {
            host: "node1".to_owned(),
            has_api_server: true,
            api_server: ComponentConfig {
                flags: vec![("etcd-prefix".to_owned(), "/own".to_owned())],
                ..ComponentConfig::default()
            },
            file: Some(InstalledKeys {
                path: "/keys".to_owned(),
                found,
                content,
            }),
            retired: None,
            is_loaded: true,
        }
    }

    #[test]
    fn each_listed_resource_is_encrypted_under_any_prefix() {
        let cluster = TestCluster::with_inventory("[kube_control_plane]\nnode1\n");
        let site = &cluster.cx.site;
        let set = make_backup_set(&[], &[]);
        let (file, _) = PlainFile::create(&site.backups).expect("a file");
        let counts = ["configmaps", "pods", "secrets"].map(|resource| ValueCount {
            resource: resource.to_owned(),
            key: None,
            values: 1,
        });

        let mut state = PlantedState::new(&cluster.cx);
        state.plant(&["hosts", "node1", "encryption"], make_node());
        state.plant(
            &["archived_encryption", "cluster-1"],
            None::<EncryptionFile>,
        );
        state.plant(&["verified_snapshot", "cluster-1"], Arc::new(file));
        state.plant(
            &["snapshot_keys", "cluster-1"],
            BTreeMap::<ProviderKey, u64>::new(),
        );
        state.plant(
            &["snapshot_values", "cluster-1", "/own/"],
            Vec::from(counts),
        );

        let hosts = ["node1".to_owned()];
        let (found, notes) = state.result(|state| find_additions(site, &set, &hosts, false, state));
        assert!(
            notes[0].contains("configmaps, Secrets in plain text"),
            "{notes:?}"
        );
        assert!(
            found.additions[0]
                .content
                .keys()
                .any(EncryptionKey::is_identity)
        );
        assert_eq!(found.registry.expect("a prefix").to_key(""), "/own/");
    }
}
