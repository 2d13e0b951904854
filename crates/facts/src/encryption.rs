//! The keys with which API servers encrypt objects in etcd: <https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/>.
//!
//! The first key of a list encrypts, and all of them decrypt. No message quotes a configuration
//! file, and no type in this module can be printed.

use crate::machine::{has_changed_since_start, read_machine};
use crate::registry_prefix::{RegistryPrefix, find_resource, split_resource};
use crate::settings::parse_document;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use constcat::concat;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_backup::snapshot::objects::list_value_keys;
use kopsrun_backup::{ProviderKey, clean_path, key_of_value};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::ENCRYPTION_DIR;
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind};
use kopsrun_cluster::{EtcdCluster, RemoteHost};
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, host_files};
use rand::Rng;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub const FLAG: &str = "encryption-provider-config";
/// The path of the encryption configuration if kopsrun turns the encryption on.
pub const OWN_FILE: &str = concat!(ENCRYPTION_DIR, "/configuration.json");
/// The file with the keys that rotations have removed. No API server reads it, but a snapshot from
/// before a rotation can't be restored without these keys.
pub const RETIRED_FILE: &str = concat!(ENCRYPTION_DIR, "/retired.json");
/// An etcd key that marks an unfinished rotation. It exists from the moment when all API servers
/// have the new key until the last step. It is needed because the files don't show whether the old
/// values have left the database. Its value is the cluster ID, so it has no effect after a restore.
pub const ROTATION_MARK: &str = "/kopsrun/secrets-rotation";
pub const SECRETS: &str = "secrets";
/// The folder of the Secrets, below the [`RegistryPrefix`].
pub const SECRETS_FOLDER: &str = concat!(SECRETS, "/");
const IDENTITY: &str = "identity";
const KMS: &str = "kms";
const OWN_NAME: &str = "kopsrun-";

/// One key of an encryption provider. `identity` means plain text, and has no name and no secret.
#[derive(Clone)]
pub struct EncryptionKey {
    pub provider: String,
    pub name: String,
    secret: Secret<String>,
}

impl PartialEq for EncryptionKey {
    fn eq(&self, other: &Self) -> bool {
        self.id() == other.id() && self.secret.expose() == other.secret.expose()
    }
}

impl EncryptionKey {
    pub fn identity() -> Self {
        Self {
            provider: IDENTITY.to_owned(),
            name: String::new(),
            secret: Secret::new(String::new()),
        }
    }

    /// Generates a `secretbox` key. Its name has a random part, because `number` may repeat after a
    /// restore.
    pub fn generate(number: u32) -> Self {
        let mut random = rand::rng();
        let mut secret = [0; 32];
        random.fill_bytes(&mut secret);
        Self {
            provider: "secretbox".to_owned(),
            name: format!("{OWN_NAME}{number}-{:08x}", random.next_u32()),
            secret: Secret::new(STANDARD.encode(secret)),
        }
    }

    /// Returns the number that [`Self::generate`] was given, or `None` if kopsrun didn't name the
    /// key.
    pub fn number(&self) -> Option<u32> {
        self.name
            .strip_prefix(OWN_NAME)?
            .split('-')
            .next()?
            .parse()
            .ok()
    }

    pub fn is_identity(&self) -> bool {
        self.provider == IDENTITY
    }

    /// Returns false for `identity`, and for a KMS, which keeps its key itself.
    pub(crate) fn has_secret(&self) -> bool {
        !self.secret.expose().is_empty()
    }

    /// Returns the provider and the name, by which encrypted values in etcd refer to this key.
    pub fn id(&self) -> ProviderKey {
        (self.provider.clone(), self.name.clone())
    }
}

/// Returns `provider:name`, or `plain text` for `None` and for `identity`.
pub fn describe_key(key: Option<&ProviderKey>) -> String {
    match key {
        Some((provider, name)) if provider != IDENTITY => format!("{provider}:{name}"),
        _ => "plain text".to_owned(),
    }
}

/// Resources that have the same keys.
#[derive(Clone, PartialEq)]
pub struct EncryptedResources {
    pub resources: Vec<String>,
    pub keys: Vec<EncryptionKey>,
}

impl EncryptedResources {
    /// Returns false for an entry that only exempts its resources from a later wildcard entry.
    fn is_meant(&self) -> bool {
        self.resources.iter().any(|resource| resource == SECRETS)
            || !self.keys.iter().all(EncryptionKey::is_identity)
    }
}

/// An EncryptionConfiguration: <https://kubernetes.io/docs/reference/config-api/apiserver-config.v1/>.
#[derive(Clone, Default, PartialEq)]
pub struct EncryptionFile(pub Vec<EncryptedResources>);

#[derive(Deserialize)]
struct WrittenResources {
    resources: Vec<String>,
    providers: Vec<BTreeMap<String, Option<WrittenProvider>>>,
}

#[derive(Deserialize)]
struct WrittenProvider {
    #[serde(default)]
    keys: Vec<WrittenKey>,
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct WrittenKey {
    name: String,
    secret: String,
}

impl EncryptionFile {
    /// Returns `None` if the text is no EncryptionConfiguration, or names an unknown provider.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let written: Vec<WrittenResources> =
            serde_json::from_value(parse_document(text)?["resources"].take()).ok()?;

        let mut file = Self::default();
        for WrittenResources {
            resources,
            providers,
        } in written
        {
            let mut keys = Vec::new();
            for (provider, settings) in providers.into_iter().flatten() {
                let key = |name, secret| EncryptionKey {
                    provider: provider.clone(),
                    name,
                    secret: Secret::new(secret),
                };
                match provider.as_str() {
                    IDENTITY => keys.push(EncryptionKey::identity()),
                    KMS => keys.push(key(settings?.name, String::new())),
                    "aescbc" | "aesgcm" | "secretbox" => {
                        keys.extend(
                            settings?
                                .keys
                                .into_iter()
                                .map(|entry| key(entry.name, entry.secret)),
                        );
                    }
                    _ => return None,
                }
            }
            file.0.push(EncryptedResources { resources, keys });
        }
        Some(file)
    }

    pub fn for_secrets(keys: Vec<EncryptionKey>) -> Self {
        Self(vec![EncryptedResources {
            resources: vec![SECRETS.to_owned()],
            keys,
        }])
    }

    pub fn without_key() -> Self {
        Self::for_secrets(vec![EncryptionKey::identity()])
    }

    /// Serializes only the known fields, so that nothing else of a host's file reaches another
    /// machine. Must not be used if [`Self::has_kms`] is true.
    pub fn to_bytes(&self) -> Vec<u8> {
        let provider = |key: &EncryptionKey| {
            if key.is_identity() {
                json!({ IDENTITY: {} })
            } else {
                json!({ &key.provider: { "keys": [{ "name": key.name, "secret": key.secret.expose() }] } })
            }
        };
        let entry = |entry: &EncryptedResources| json!({ "resources": entry.resources, "providers": entry.keys.iter().map(provider).collect::<Json>() });
        let document = json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": self.0.iter().map(entry).collect::<Json>(),
        });
        format!("{document:#}\n").into_bytes()
    }

    pub fn keys(&self) -> impl Iterator<Item = &EncryptionKey> {
        self.0.iter().flat_map(|entry| &entry.keys)
    }

    /// Returns all entries except those that only exempt their resources from a later one.
    pub fn meant_entries(&self) -> impl Iterator<Item = &EncryptedResources> {
        self.0.iter().filter(|entry| entry.is_meant())
    }

    pub fn has_kms(&self) -> bool {
        self.keys().any(|key| key.provider == KMS)
    }

    /// Returns whether new Secrets are written encrypted.
    pub fn encrypts_secrets(&self) -> bool {
        self.encrypts_resource(SECRETS)
    }

    /// Returns whether new objects of a resource of [`find_resource`] are written encrypted. As in
    /// the API server, its own name counts first, then the wildcard of its group, then `*.*`.
    pub fn encrypts_resource(&self, stored: &str) -> bool {
        let Some((plural, group)) = split_resource(stored) else {
            return false;
        };
        let find_entry = |name: &str, group: Option<&str>| {
            let is_match = |listed: &String| {
                let (own_name, own_group) = listed.split_once('.').unwrap_or((listed, ""));
                own_name == name && group.is_none_or(|group| group == own_group)
            };
            self.0
                .iter()
                .find(|entry| entry.resources.iter().any(is_match))
        };

        let entry = find_entry(plural, group)
            .or_else(|| find_entry("*", Some(group?)))
            .or_else(|| find_entry("*", Some("*")));
        let first = entry.and_then(|entry| entry.keys.first());
        first.is_some_and(|key| !key.is_identity())
    }

    /// Returns the folder below the [`RegistryPrefix`] that has all values of [`Self::meant_entries`].
    pub fn choose_folder(&self) -> &'static str {
        let mut resources = self.meant_entries().flat_map(|entry| &entry.resources);
        if resources.all(|name| name == SECRETS) {
            SECRETS_FOLDER
        } else {
            ""
        }
    }

    /// Returns a copy in which `change` is applied to the keys of each of [`Self::meant_entries`].
    pub fn map_keys(&self, change: impl Fn(&mut Vec<EncryptionKey>)) -> Self {
        let mut file = self.clone();
        for entry in file.0.iter_mut().filter(|entry| entry.is_meant()) {
            change(&mut entry.keys);
        }
        file
    }

    /// Returns a copy that can also decrypt with the keys in `more`, and encrypts as before.
    pub fn with_readers<'a>(&self, more: impl IntoIterator<Item = &'a EncryptionKey>) -> Self {
        let more: Vec<_> = more.into_iter().collect();
        self.map_keys(|keys| {
            for &key in &more {
                if !keys.contains(key) {
                    keys.push(key.clone());
                }
            }
        })
    }
}

/// Returns the part of the ClusterConfiguration that makes the API server use [`OWN_FILE`].
///
/// The directory is mounted, because a mount of the file would not show a replacement of the file.
pub fn cluster_settings() -> Json {
    let volume = json!({ "name": "encryption", "hostPath": ENCRYPTION_DIR, "mountPath": ENCRYPTION_DIR, "readOnly": true, "pathType": "DirectoryOrCreate" });
    json!({ "apiServer": { "extraArgs": [{ "name": FLAG, "value": OWN_FILE }], "extraVolumes": [volume] } })
}

/// Returns the host path of an API server's encryption configuration, if it has one.
pub fn find_file(api_server: &ComponentConfig) -> Option<String> {
    let inside = clean_path(&api_server.directory, api_server.flag(FLAG)?)?;
    clean_path("/", &api_server.host_path(&inside)?)
}

/// The encryption of one control-plane node.
pub struct NodeEncryption {
    pub host: String,
    /// False for a machine that is empty, or that has left the cluster.
    pub has_api_server: bool,
    pub api_server: ComponentConfig,
    /// The encryption configuration, or `None` if the API server has none.
    pub file: Option<InstalledKeys>,
    /// The keys in [`RETIRED_FILE`], if there are any.
    pub retired: Option<InstalledKeys>,
    /// False if the file changed after the API server started, and automatic reload is off.
    pub is_loaded: bool,
}

#[derive(Clone)]
pub struct InstalledKeys {
    pub path: String,
    pub found: HostFile,
    pub content: EncryptionFile,
}

/// Reads an encryption configuration, following symbolic links. Returns `None` if it doesn't exist.
async fn read_keys(
    remote: &RemoteHost,
    path: &str,
) -> Result<Option<InstalledKeys>, OperationError> {
    if remote
        .read(path)
        .await
        .is_ok_and(|content| content.is_none())
    {
        return Ok(None);
    }

    let real = remote.command(&["readlink", "-f", "--", path]).await?;
    let path = clean_path("/", real.trim()).unwrap_or_else(|| path.to_owned());
    let found = host_files::files(remote, &[&path]).await?.remove(&path);
    let content = found
        .as_ref()
        .and_then(|file| EncryptionFile::parse(file.bytes.expose()));
    let (Some(found), Some(content)) = (found, content) else {
        let host = &remote.name;
        return Err(OperationError::new(format!(
            "{host}: {path} is no encryption configuration, or names an unknown provider"
        )));
    };
    Ok(Some(InstalledKeys {
        path,
        found,
        content,
    }))
}

impl NodeEncryption {
    /// # Errors
    /// The host can't be read, or the file that its API server names is missing or broken.
    pub async fn read(remote: &RemoteHost) -> Result<Self, OperationError> {
        let machine = read_machine(remote).await?;
        let state = machine.component(ComponentKind::ApiServer);
        let api_server = state.map(|one| one.config.clone()).unwrap_or_default();
        let mut others = machine.unsupervised.iter();
        let is_unsupervised =
            others.any(|process| process.program == ComponentKind::ApiServer.program());

        let mut file = None;
        let mut retired = None;
        let mut is_loaded = true;
        if let Some(named) = api_server.flag(FLAG) {
            let path = find_file(&api_server).unwrap_or_else(|| named.to_owned());
            (file, retired) =
                tokio::try_join!(read_keys(remote, &path), read_keys(remote, RETIRED_FILE))?;
            if file.is_none() {
                return Err(OperationError::new(format!(
                    "{}: the API server's encryption configuration {path} is missing",
                    remote.name
                ))
                .hint(suggest_command(
                    "copy it from another control-plane node, or from a backup set",
                    "kopsrun restore certs",
                )));
            }
            is_loaded = api_server.flag(&format!("{FLAG}-automatic-reload")) == Some("true")
                || !has_changed_since_start(remote, state, &path).await?;
        }

        Ok(Self {
            host: remote.name.clone(),
            has_api_server: state.is_some() || is_unsupervised,
            api_server,
            file,
            retired,
            is_loaded,
        })
    }

    pub fn uses_kms(&self) -> bool {
        let file = self.file.as_ref();
        file.is_some_and(|file| file.content.has_kms())
    }

    pub fn encrypts_secrets(&self) -> bool {
        self.file
            .as_ref()
            .is_some_and(|file| file.content.encrypts_secrets())
    }

    pub fn registry(&self) -> RegistryPrefix {
        RegistryPrefix::from_api_server(&self.api_server)
    }
}

/// Returns the resources that have values in plain text, although one of the `nodes` encrypts them.
pub fn list_plain_resources(counts: &[ValueCount], nodes: &[&NodeEncryption]) -> BTreeSet<String> {
    let files = nodes.iter().flat_map(|node| &node.file);
    let plain = counts.iter().filter(|count| count.key.is_none());
    let resources = plain.map(|count| &count.resource);
    resources
        .filter(|resource| {
            files
                .clone()
                .any(|file| file.content.encrypts_resource(resource))
        })
        .cloned()
        .collect()
}

/// Names these resources for a message.
pub fn describe_resources(resources: &BTreeSet<String>) -> String {
    let names = resources.iter().map(|name| match name.as_str() {
        SECRETS => "Secrets".to_owned(),
        other => other.escape_debug().to_string(),
    });
    list_some(names)
}

/// The number of etcd's values that belong to one resource and have one key.
#[derive(Serialize, Deserialize)]
pub struct ValueCount {
    pub resource: String,
    /// `None` for plain text.
    pub key: Option<ProviderKey>,
    pub values: u64,
}

/// The numbers of values, by resource and key.
#[derive(Default)]
struct ValueCounter(BTreeMap<(String, Option<ProviderKey>), u64>);

impl ValueCounter {
    fn add_value(&mut self, path: &str, key: Option<ProviderKey>) {
        *self.0.entry((find_resource(path), key)).or_default() += 1;
    }

    fn into_counts(self) -> Vec<ValueCount> {
        let counts = self
            .0
            .into_iter()
            .map(|((resource, key), values)| ValueCount {
                resource,
                key,
                values,
            });
        counts.collect()
    }
}

/// Counts the values in a `folder` of the `registry` by resource and key. Reads all of them, but
/// keeps none.
pub async fn count_values(
    etcd: &EtcdCluster,
    registry: &RegistryPrefix,
    folder: &str,
) -> Result<Vec<ValueCount>, OperationError> {
    let mut counter = ValueCounter::default();
    let count = |key: &[u8], value: &[u8]| {
        counter.add_value(&registry.strip_key(key), key_of_value(value));
    };
    etcd.scan(&registry.to_key(folder), count).await?;
    Ok(counter.into_counts())
}

/// Does the same as [`count_values`] for the whole `registry` in a snapshot file.
pub fn count_snapshot_values(
    snapshot: &Path,
    registry: &RegistryPrefix,
) -> Result<Vec<ValueCount>, OperationError> {
    let values = list_value_keys(snapshot, &registry.to_key(""));
    let mut counter = ValueCounter::default();
    for (name, key) in values.map_err(|why| OperationError::new(why.to_string()))? {
        counter.add_value(&registry.strip_key(&name), key);
    }
    Ok(counter.into_counts())
}

/// Returns the value that [`ROTATION_MARK`] has in this cluster during a rotation.
pub async fn format_mark(etcd: &EtcdCluster) -> Result<Vec<u8>, OperationError> {
    Ok(format!("{:x}", etcd.cluster_view().await?.cluster_id).into_bytes())
}

pub async fn is_rotation_begun(etcd: &EtcdCluster) -> Result<bool, OperationError> {
    Ok(match etcd.get(ROTATION_MARK).await? {
        Some(mark) => mark == format_mark(etcd).await?,
        None => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "
kind: EncryptionConfiguration
resources:
- resources: [events]
  providers: [identity: ]
- resources: ['*.*']
  providers: [{aescbc: {keys: [{name: a, secret: QQ==}, {name: b, secret: Qg==}]}}, {identity: {}}]
";

    #[test]
    fn file_keeps_its_keys_and_their_order() {
        let file = EncryptionFile::parse(FILE.as_bytes()).expect("a file");
        let names: Vec<_> = file
            .keys()
            .map(|key| describe_key(Some(&key.id())))
            .collect();
        assert_eq!(names, ["plain text", "aescbc:a", "aescbc:b", "plain text"]);
        assert!(EncryptionFile::parse(&file.to_bytes()) == Some(file.clone()));
        assert!(file.encrypts_secrets() && !EncryptionFile::without_key().encrypts_secrets());
        assert!(EncryptionFile::parse(FILE.replace("aescbc", "rot13").as_bytes()).is_none());
    }

    /// Proves docs/security.md: "A host cannot direct the API server of a drill".
    #[test]
    fn no_spelling_brings_a_socket_to_an_api_server() {
        let parse = |providers: &str| {
            EncryptionFile::parse(
                format!("resources:\n- resources: [secrets]\n  providers: {providers}\n")
                    .as_bytes(),
            )
        };
        for providers in [
            "[{kms: {endpoint: 'unix:///x'}}]",
            r#"[{"\u006bms": {endpoint: "unix:///x"}}]"#,
            "[{KMS: {endpoint: 'unix:///x'}}]",
            "[{? kms\n    : {endpoint: 'unix:///x'}}]",
            "[{identity: {}, kms: {endpoint: 'unix:///x'}}]",
        ] {
            assert!(
                parse(providers).is_none_or(|file| file.has_kms()),
                "{providers}"
            );
        }

        let kept =
            parse("[{aescbc: {keys: [{name: k, secret: a}], kms: x}}, {identity: {kms: y}}]")
                .expect("a file");
        assert!(!String::from_utf8_lossy(&kept.to_bytes()).contains("kms"));
    }

    #[test]
    fn excepted_resources_get_no_key() {
        let key = EncryptionKey::generate(7);
        let file = EncryptionFile::parse(FILE.as_bytes()).expect("a file");
        let file = file.with_readers([&key, &key]);
        assert_eq!([file.0[0].keys.len(), file.0[1].keys.len()], [1, 4]);
        assert_eq!(key.number(), Some(7));
    }

    #[test]
    fn a_resource_is_encrypted_by_its_name_or_by_a_wildcard() {
        let stored =
            "secrets events controllers deployments ingress pandas.zoo.io newthings ranges";
        let list_encrypted = |names: &str| {
            let file =
                EncryptionFile::parse(FILE.replace("'*.*'", names).as_bytes()).expect("a file");
            let encrypted = stored
                .split(' ')
                .filter(|name| file.encrypts_resource(name));
            encrypted.collect::<Vec<_>>().join(" ")
        };

        assert_eq!(
            list_encrypted("'*.*'"),
            "secrets controllers deployments ingress pandas.zoo.io newthings"
        );
        assert_eq!(list_encrypted("'*.'"), "secrets controllers");
        assert_eq!(
            list_encrypted("'*.apps', '*.zoo.io'"),
            "deployments pandas.zoo.io"
        );
        assert_eq!(
            list_encrypted("ingresses.networking.k8s.io, secrets.zoo.io"),
            "ingress"
        );
    }
}
