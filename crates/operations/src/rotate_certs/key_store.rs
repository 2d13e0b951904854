//! The record of a rotation and its private keys, which are stored on the hosts. A new private key
//! is stored only on hosts that had the old one.

use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::certs::host_credentials::{
    CredentialFile, CredentialFiles, HostCredentials, find_private_key,
};
use kopsrun_facts::certs::rotation::{DIRECTORY, RECORD, RotationRecord};
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, RunContext, host_files};
use kopsrun_steps::credentials;
use kopsrun_tools::sign_certs;
use rcgen::{KeyPair, PublicKeyData};
use serde_json::json;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;

/// For each control-plane and etcd host, the files that are searched for private keys.
#[derive(Clone, Default)]
pub(super) struct KeyStore(Vec<(String, CredentialFiles)>);

pub(super) struct KeyOnHost<'a> {
    pub(super) host: &'a str,
    pub(super) path: &'a str,
    pub(super) private: &'a PemBlock,
}

impl KeyStore {
    /// Returns a store with the files that a rotation keeps on these hosts.
    pub(super) fn from_state(servers: &[String], state: &ClusterState) -> PlanResult<Self> {
        let files = servers.iter().map(|host| {
            let files = state.host(host).rotation_files()?;
            Ok((host.clone(), files.clone()))
        });
        collect_all(files).map(Self)
    }

    /// Returns a store with the files that are in use. A rotation replaces those files.
    pub(super) fn from_live_files<'a>(
        servers: impl IntoIterator<Item = &'a HostCredentials>,
    ) -> Self {
        Self(
            servers
                .into_iter()
                .map(|host| (host.name.clone(), host.files.clone()))
                .collect(),
        )
    }

    /// Returns the record of the rotation, or `None` if no host has one.
    ///
    /// # Errors
    /// A record is damaged, or two hosts have different ones.
    pub(super) fn find_record(&self) -> Result<Option<RotationRecord>, OperationError> {
        let mut first: Option<(&str, RotationRecord)> = None;
        for (host, files) in &self.0 {
            let record = RotationRecord::from_files(files).map_err(|error| {
                OperationError::new(format!("{host}: {RECORD} can't be read: {error}"))
                    .hint("copy it from another control-plane or etcd host")
            })?;
            let Some(record) = record else {
                continue;
            };

            let (other, known) = first.get_or_insert_with(|| (host, record.clone()));
            if *known != record {
                let why = format!(
                    "{other} has a rotation of {:.0}, and {host} one of {:.0}",
                    known.began, record.began
                );
                return Err(OperationError::new(why).hint(format!(
                    "remove {DIRECTORY} from the host with the older one"
                )));
            }
        }
        Ok(first.map(|(_, record)| record))
    }

    pub(super) fn has_record_everywhere(&self) -> bool {
        self.0.iter().all(|(_, files)| files.contains_key(RECORD))
    }

    /// Returns the hosts, sorted so that those with the most key files come last.
    pub(super) fn list_hosts(&self) -> Vec<String> {
        let mut hosts: Vec<_> = self.0.iter().collect();
        hosts.sort_by_key(|(_, files)| files.len());
        hosts.into_iter().map(|(host, _)| host.clone()).collect()
    }

    pub(super) fn find_key(&self, public: &PemBlock) -> Option<KeyOnHost<'_>> {
        self.0.iter().find_map(|(host, files)| {
            let (path, private) = find_private_key(files, public)?;
            Some(KeyOnHost {
                host,
                path,
                private,
            })
        })
    }

    /// Returns a valid client certificate of this CA and its private key, if a host has both.
    pub(super) fn find_client(&self, authority: &PemBlock) -> Option<[&PemBlock; 2]> {
        let blocks = self
            .0
            .iter()
            .flat_map(|(_, files)| files.values())
            .flat_map(CredentialFile::blocks);
        let is_usable =
            |leaf: &IssuedCertificate| leaf.tls_usages()[1] && leaf.not_after > Timestamp::now();
        let mut leaves = blocks.filter(|block| {
            block.as_leaf().is_some_and(is_usable) && block.is_signed_by(authority)
        });
        leaves.find_map(|leaf| Some([leaf, self.find_key(leaf)?.private]))
    }

    /// Issues a certificate like `template` for `public_key`, signed by `authority`, until `end`.
    pub(super) async fn issue_certificate(
        &self,
        site: &ClusterSite,
        authority: &PemBlock,
        template: &IssuedCertificate,
        public_key: &[u8],
        end: Timestamp,
    ) -> Result<PemBlock, OperationError> {
        let (Some(issuer), Some(key)) = (&authority.certificate, self.find_key(authority)) else {
            return Err(OperationError::new(format!(
                "no host has the private key of the CA that has to sign '{}'",
                template.subject
            )));
        };
        let validity = [Timestamp::now() - credentials::SKEW, end];
        let unsigned = template
            .rekey(issuer, public_key, validity)
            .map_err(OperationError::new)?;
        let remote = site.host(key.host).await?;
        Ok(sign_certs::sign(&remote, key.path, &unsigned, issuer)
            .await?
            .into())
    }
}

/// Writes a file in [`DIRECTORY`] that only root can read.
pub(super) async fn write_private(
    remote: &RemoteHost,
    path: &str,
    content: &str,
) -> Result<(), OperationError> {
    remote.make_directories(&[DIRECTORY], "700").await?;
    remote
        .write(path, content.as_bytes(), ["0600", "0", "0"])
        .await?;
    Ok(())
}

/// Returns the time that is `days` from `now`, but at least one day and at most 100 years.
pub(super) fn add_days(now: Timestamp, days: i64) -> Timestamp {
    now + SignedDuration::from_hours(24 * days.clamp(1, 36_500))
}

pub(super) struct NewKey {
    pub(super) pair: KeyPair,
    pub(super) private: PemBlock,
    pub(super) public: PemBlock,
}

impl NewKey {
    pub(super) fn from_pair(pair: KeyPair) -> Self {
        Self {
            private: PemBlock::new("PRIVATE KEY", pair.serialize_der()),
            public: PemBlock::new("PUBLIC KEY", pair.subject_public_key_info()),
            pair,
        }
    }
}

/// Returns the openssl algorithm and option for a key of the same type as `like`. The cipher suites
/// of a cluster may allow no other type.
fn choose_key_type(like: &PemBlock) -> [&'static str; 2] {
    let info = SubjectPublicKeyInfo::from_der(&like.public_key).ok();
    match info.as_ref().and_then(|(_, info)| info.parsed().ok()) {
        Some(PublicKey::RSA(key)) if key.key_size() > 3072 => ["RSA", "rsa_keygen_bits:4096"],
        Some(PublicKey::RSA(key)) if key.key_size() > 2048 => ["RSA", "rsa_keygen_bits:3072"],
        Some(PublicKey::RSA(_)) => ["RSA", "rsa_keygen_bits:2048"],
        Some(PublicKey::EC(key)) if key.key_size() > 256 => ["EC", "ec_paramgen_curve:P-384"],
        _ => ["EC", "ec_paramgen_curve:P-256"],
    }
}

/// Generates a key at each path below [`DIRECTORY`], of the same type as the key paired with that
/// path. An existing key is kept, because a signing request for it may be pending.
pub(super) async fn generate_keys(
    cx: &RunContext,
    remote: &RemoteHost,
    wanted: &[(String, &PemBlock)],
) -> Result<Vec<NewKey>, OperationError> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }

    let words: Vec<_> = wanted
        .iter()
        .flat_map(|(path, like)| [path.as_str()].into_iter().chain(choose_key_type(like)))
        .collect();
    let variables = vars([("certificate_new_keys", json!(words))]);
    cx.step_file(credentials::STEP_FILE)
        .run(&remote.name, "new-keys", variables)
        .await?;

    let files = host_files::files(remote, &[DIRECTORY]).await?;
    let read = |(path, _): &(String, _)| {
        let pair = files
            .get(path)
            .and_then(|file| KeyPair::from_pem(str::from_utf8(file.bytes.expose()).ok()?).ok());
        let unread = || {
            OperationError::new(format!("{}: {path} is no private key", remote.name))
                .hint("remove that file")
        };
        pair.map(NewKey::from_pair).ok_or_else(unread)
    };
    wanted.iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;
    use kopsrun_facts::certs::test_pki::{TestCertificate, make_credentials, parse_block};
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn nothing_is_issued_without_the_private_key_of_the_ca() {
        let cluster = TestCluster::new();
        let ca = TestCertificate::authority("ca", None);
        let store = KeyStore::from_live_files([&make_credentials(&[("/ca.crt", &ca.pem)])]);
        let authority = parse_block(&ca.pem);
        let leaf = parse_block(&TestCertificate::leaf("node1", &ca).pem);
        let template = leaf.as_leaf().expect("a leaf");

        let site = &cluster.cx.site;
        let key = &leaf.public_key;
        let issued = store.issue_certificate(site, &authority, template, key, template.not_after);

        let text = block_on(issued).expect_err("a refusal").message;
        assert!(
            text.contains("of the CA that has to sign 'CN=node1'"),
            "{text}"
        );
    }
}
