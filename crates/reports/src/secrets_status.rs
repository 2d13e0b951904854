//! `secrets status`: the keys that encrypt the values in etcd, and the keys of each API server.

use indexmap::IndexSet;
use kopsrun_facts::configuration::group_by_text;
use kopsrun_facts::encryption::{
    NodeEncryption, SECRETS, ValueCount, describe_key, list_plain_resources,
};
use kopsrun_facts::encryption_faults;
use kopsrun_state::{ClusterState, PlanResult, StateReader};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::wording::count_of;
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
    /// The control-plane hosts that are empty, or have left the cluster.
    pub hosts_without_api_server: Vec<String>,
    /// Problems, each with its remedy. Empty if all Secrets are encrypted with the one key with
    /// which all API servers write.
    pub problems: Vec<String>,
}

/// Counts the values in etcd by resource and key. Reads all values, but keeps none of them.
///
/// # Errors
/// etcd or a control-plane node can't be read.
pub async fn read_status(site: &ClusterSite) -> Result<SecretsStatus, OperationError> {
    let mut reader = StateReader::without_run(site);
    Ok(reader.decide(|state| build_status(site, state)).await?)
}

fn build_status(site: &ClusterSite, state: &ClusterState) -> PlanResult<SecretsStatus> {
    let hosts = groups::control_plane_hosts(site);
    // The scan of all values is slow, so it begins only when all nodes have been read.
    let all = state.encryption_of(&hosts)?.into_iter();
    let (nodes, empty): (Vec<_>, Vec<_>) = all.partition(|node| node.has_api_server);
    if nodes.is_empty() {
        return Err(OperationError::new("no control-plane host has an API server").into());
    }
    let counts = state.stored_values(&nodes[0].registry(), "")?;
    let is_unfinished = state.is_rotation_unfinished(&nodes)?;

    let mut found = SecretsStatus {
        stored: select_values(counts, &nodes),
        api_servers: nodes.iter().copied().map(list_keys).collect(),
        hosts_without_api_server: empty.iter().map(|node| node.host.clone()).collect(),
        problems: Vec::new(),
    };
    let disagreement = encryption_faults::check_nodes(&nodes).err();
    found.problems.extend(disagreement.map(|why| why.to_line()));
    let faults = encryption_faults::list_file_faults(&nodes);
    found.problems.extend(group_by_text(
        faults.iter().map(|(host, text)| (&**host, text.clone())),
    ));
    let has_plain_values = !list_plain_resources(counts, &nodes).is_empty();
    found
        .problems
        .extend(found.list_problems(is_unfinished, has_plain_values));
    Ok(found)
}

/// Returns the counts of Secrets, and of other values that are encrypted or are meant to be.
fn select_values(counts: &[ValueCount], nodes: &[&NodeEncryption]) -> Vec<StoredValues> {
    let files = nodes.iter().flat_map(|node| &node.file);
    let is_meant = |resource: &str| {
        resource == SECRETS
            || files
                .clone()
                .any(|file| file.content.encrypts_resource(resource))
    };

    let mut selected = BTreeMap::<_, u64>::new();
    for count in counts {
        if count.key.is_some() || is_meant(&count.resource) {
            let key = describe_key(count.key.as_ref());
            *selected.entry((count.resource.clone(), key)).or_default() += count.values;
        }
    }

    let rows = selected.into_iter();
    rows.map(|((resource, key), values)| StoredValues {
        resource,
        key,
        values,
    })
    .collect()
}

fn list_keys(node: &NodeEncryption) -> ApiServerKeys {
    let files = node.file.iter();
    let entries = files.flat_map(|file| file.content.meant_entries());
    let mut keys: IndexSet<String> = entries
        .flat_map(|entry| &entry.keys)
        .map(|key| describe_key(Some(&key.id())))
        .collect();
    if keys.is_empty() {
        keys.insert(describe_key(None));
    }
    ApiServerKeys {
        host: node.host.clone(),
        keys: keys.into_iter().collect(),
    }
}

impl SecretsStatus {
    fn list_problems(&self, is_unfinished: bool, has_plain_values: bool) -> Vec<String> {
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
        } else if has_plain_values {
            problems.push(
                "some other objects are in plain text; to encrypt them: kopsrun secrets rotate"
                    .to_owned(),
            );
        }
        problems
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use kopsrun_backup::find_certificates::HostFile;
    use kopsrun_cluster::machine::ComponentConfig;
    use kopsrun_facts::encryption::{EncryptionFile, EncryptionKey, InstalledKeys};
    use kopsrun_safe_types::secret::Secret;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    pub(crate) const INVENTORY: &str = "[kube_control_plane]\nnode1\nnode2\n";

    /// Plants a cluster in which node1 encrypts and node2 is empty. Its `--etcd-prefix` is `/own`, and
    /// etcd has four values of `resource` under `prefix`. node1 encrypts that resource and Secrets.
    pub(crate) fn plant_values(
        state: &mut PlantedState,
        prefix: &str,
        resource: &str,
        is_plain: bool,
    ) {
        let key = EncryptionKey::generate(1);
        let count = ValueCount {
            resource: resource.to_owned(),
            key: (!is_plain).then(|| key.id()),
            values: 4,
        };
        state.plant(&["stored_values", prefix], vec![count]);
        state.plant(&["has_key_rotation_mark"], false);

        let mut content = EncryptionFile::for_secrets(vec![key, EncryptionKey::identity()]);
        content.0[0].resources.push(resource.to_owned());
        let file = InstalledKeys {
            path: "/keys".to_owned(),
            found: HostFile {
                mode: 0o600,
                owner: "root".to_owned(),
                group: "root".to_owned(),
                bytes: Secret::new(Vec::new()),
            },
            content,
        };
        for (host, file) in [("node1", Some(file)), ("node2", None)] {
            let node = NodeEncryption {
                host: host.to_owned(),
                has_api_server: file.is_some(),
                api_server: ComponentConfig {
                    flags: vec![("etcd-prefix".to_owned(), "/own".to_owned())],
                    ..ComponentConfig::default()
                },
                file,
                retired: None,
                is_loaded: true,
            };
            state.plant(&["hosts", host, "encryption"], node);
        }
    }

    #[test]
    fn an_empty_host_is_no_api_server_without_keys() {
        let cluster = TestCluster::with_inventory(INVENTORY);
        let mut state = PlantedState::new(&cluster.cx);
        plant_values(&mut state, "/own/", SECRETS, false);

        let status = state.result(|state| build_status(&cluster.cx.site, state));
        assert_eq!(status.problems, [""; 0]);
        assert_eq!(status.hosts_without_api_server, ["node2"]);
    }

    #[test]
    fn other_resources_in_plain_text_are_a_problem() {
        let cluster = TestCluster::with_inventory(INVENTORY);
        let mut state = PlantedState::new(&cluster.cx);
        plant_values(&mut state, "/own/", "configmaps", true);

        let status = state.result(|state| build_status(&cluster.cx.site, state));
        assert!(status.problems[0].contains("other objects are in plain text"));
    }
}
