//! `secrets status`: the keys that encrypt the values in etcd, and the keys of each API server.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::configuration::group_by_text;
use crate::facts::encryption::{NodeEncryption, REGISTRY, SECRETS, describe_key};
use crate::facts::encryption_faults;
use crate::facts::etcd::status;
use crate::wording::count_of;
use indexmap::IndexSet;
use kopsrun_backup::key_of_value;
use kopsrun_backup::snapshot::resource;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StoredValues {
    pub resource: String,
    /// `provider:name`, or `plain text`.
    pub key: String,
    pub values: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ApiServerKeys {
    pub host: String,
    /// The keys in its encryption configuration. The first one encrypts new values.
    pub keys: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SecretsStatus {
    pub stored: Vec<StoredValues>,
    pub api_servers: Vec<ApiServerKeys>,
    /// Problems, each with its remedy. Empty if all Secrets are encrypted with the one key with
    /// which all API servers write.
    pub problems: Vec<String>,
}

/// Counts the values in etcd by resource and key. Reads all values, but keeps none of them.
///
/// # Errors
/// etcd or a control-plane node can't be read.
pub async fn read_status(site: &ClusterSite) -> Result<SecretsStatus, StepFailure> {
    let (nodes, (etcd, _)) = tokio::try_join!(NodeEncryption::read_all(site), status::open(site))?;
    let files = nodes.iter().flat_map(|node| &node.file);
    let entries = files.flat_map(|file| file.content.meant_entries());
    let meant: Vec<_> = entries.flat_map(|entry| &entry.resources).collect();

    let mut counts = BTreeMap::<_, u64>::new();
    let count = |key: &[u8], value: &[u8]| {
        let resource = resource(key);
        let key = key_of_value(value);
        if key.is_some() || resource == SECRETS || meant.contains(&&resource) {
            *counts
                .entry((resource, describe_key(key.as_ref())))
                .or_default() += 1;
        }
    };
    etcd.scan(REGISTRY, count).await?;

    let list_keys = |node: &NodeEncryption| {
        let entries = node
            .file
            .iter()
            .flat_map(|file| file.content.meant_entries());
        let mut keys: IndexSet<String> = entries
            .flat_map(|entry| &entry.keys)
            .map(|key| describe_key(Some(&key.id())))
            .collect();
        if keys.is_empty() {
            keys.insert(describe_key(None));
        }
        ApiServerKeys {
            host: node.remote.name.clone(),
            keys: keys.into_iter().collect(),
        }
    };
    let mut found = SecretsStatus {
        stored: counts
            .into_iter()
            .map(|((resource, key), values)| StoredValues {
                resource,
                key,
                values,
            })
            .collect(),
        api_servers: nodes.iter().map(list_keys).collect(),
        problems: Vec::new(),
    };

    let disagreement = encryption_faults::check_nodes(&nodes).err();
    found.problems.extend(disagreement.map(|why| why.to_line()));
    let faults = encryption_faults::list_file_faults(&nodes);
    found.problems.extend(group_by_text(
        faults.iter().map(|(host, text)| (&**host, text.clone())),
    ));
    let is_unfinished = encryption_faults::is_rotation_unfinished(&nodes, &etcd).await?;
    found.problems.extend(found.list_problems(is_unfinished));
    Ok(found)
}

impl SecretsStatus {
    fn list_problems(&self, is_unfinished: bool) -> Vec<String> {
        let mut problems = Vec::new();
        for server in &self.api_servers {
            for StoredValues {
                resource,
                key,
                values,
            } in self
                .stored
                .iter()
                .filter(|one| !server.keys.contains(&one.key))
            {
                problems.push(format!(
                    "{} can't read {} of {resource}: it lacks {key}; add that key from another node or a backup set before its next restart",
                    server.host,
                    count_of(values, "value")
                ));
            }
        }

        let writers: IndexSet<&String> = self
            .api_servers
            .iter()
            .map(|server| &server.keys[0])
            .collect();
        let plain = describe_key(None);
        let is_stale = |one: &StoredValues| one.resource == SECRETS && !writers.contains(&one.key);
        if is_unfinished || writers.len() > 1 {
            problems.push(
                "a rotation is not finished; to finish it: kopsrun secrets rotate".to_owned(),
            );
        } else if writers.contains(&plain) {
            problems.push("Secrets are not encrypted; set `kube_encrypt_secret_data: true` in the inventory, then: kopsrun apply".to_owned());
        } else if self.stored.iter().any(is_stale) {
            problems.push(
                "some Secrets have an old key or none; to write them again: kopsrun secrets rotate"
                    .to_owned(),
            );
        }
        problems
    }
}
