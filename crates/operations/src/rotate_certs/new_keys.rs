//! The first step of a rotation: generates the new keys or takes them from the operator, and
//! records them on every control-plane and etcd host.

use super::context::{RotateContext, RotationState};
use super::key_store::{KeyStore, NewKey, add_days, generate_keys, write_private};
use super::phase::KeySuccession;
use jiff::Timestamp;
use kopsrun_backup::fingerprint::{history_path, parse_history};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::certs::host_credentials::{HostCredentials, find_private_key};
use kopsrun_facts::certs::rotation::{DIRECTORY, RECORD, RotatedKey, RotationRecord};
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, StepCheck, host_files};
use kopsrun_steps::credentials::SKEW;
use kopsrun_tools::sign_certs;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyUsagePurpose};
use std::path::Path;

/// The CA that the operator supplies with `--ca-cert` and `--ca-key`.
#[derive(Clone)]
pub(super) struct SuppliedAuthority {
    pub(super) certificate: PemBlock,
    pub(super) key: Option<PemBlock>,
}

pub(super) fn read_pem_file(path: &Path) -> Result<Vec<PemBlock>, OperationError> {
    let content = std::fs::read(path).map_err(|error| {
        OperationError::new(format!("{} can't be read: {error}", path.display()))
    })?;
    Ok(PemBlock::parse_all(Secret::new(content).expose()))
}

impl SuppliedAuthority {
    pub(super) fn read(certificate: &Path, key: Option<&Path>) -> Result<Self, OperationError> {
        let name = certificate.display();
        let now = Timestamp::now();

        let first = read_pem_file(certificate)?
            .into_iter()
            .find_map(|block| block.certificate);
        let issued = first.filter(|issued| issued.ca);
        let issued = issued.ok_or_else(|| {
            OperationError::new(format!(
                "{name} must begin with the certificate of a CA, in PEM"
            ))
        })?;
        if !(issued.not_before..issued.not_after).contains(&now) {
            return Err(OperationError::new(format!(
                "{name} is valid only from {} until {}",
                issued.not_before, issued.not_after
            )));
        }
        issued
            .renewal(&issued, now, now)
            .map_err(OperationError::new)?;

        let certificate = PemBlock::from(issued);
        let read_key = |path: &Path| {
            let key = read_pem_file(path)?
                .into_iter()
                .find(|block| block.is_private_key_of(&certificate));
            key.ok_or_else(|| {
                OperationError::new(format!(
                    "{} must have the private key of {name}, in PEM and not encrypted",
                    path.display()
                ))
            })
        };
        Ok(Self {
            key: key.map(read_key).transpose()?,
            certificate,
        })
    }
}

/// Drafts the certificate of a new CA. It gets another name than the old CA, because CAs of old
/// installers have no key identifier by which OpenSSL could distinguish the two.
fn draft_authority(old: &IssuedCertificate, key: &NewKey) -> Option<IssuedCertificate> {
    let stem = old.common_name().split('@').next().unwrap_or_default();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(
        DnType::CommonName,
        format!("{stem:.50}@{}", Timestamp::now().as_second()),
    );
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
    ];
    IssuedCertificate::der(params.self_signed(&key.pair).ok()?.der())
}

fn stored_path(public: &PemBlock) -> String {
    format!("{DIRECTORY}/{:.16}.pem", public.key_hash())
}

impl RotateContext {
    /// Sets the successor of `key`, and cross-signs it if possible. Returns the private key of the
    /// successor, or `None` if that stays outside the cluster.
    async fn make_successor(
        &self,
        key: &mut RotatedKey,
        live: &KeyStore,
    ) -> Result<Option<PemBlock>, OperationError> {
        let private = match (&self.supplied, live.find_key(&key.old)) {
            (Some(supplied), _) => {
                key.new = supplied.certificate.clone();
                supplied.key.clone()
            }
            (None, Some(old)) => {
                let remote = self.cx.site.host(old.host).await?;
                // A random path, so that no existing key is reused: it may have leaked together
                // with the old one.
                let path = format!("{DIRECTORY}/new-{:016x}", rand::random::<u64>());
                let new = generate_keys(&self.cx, &remote, &[(path.clone(), &key.old)])
                    .await?
                    .remove(0);
                key.new = new.public.clone();
                if let Some(certificate) = &key.old.certificate {
                    let draft = draft_authority(certificate, &new)
                        .ok_or_else(|| OperationError::new("the new CA can't be made"))?;
                    let now = Timestamp::now();
                    let unsigned = draft
                        .renewal(&draft, now - SKEW, add_days(now, self.options.days))
                        .map_err(OperationError::new)?;
                    key.new = sign_certs::sign(&remote, &path, &unsigned, &draft)
                        .await?
                        .into();
                }
                remote.remove(&path).await?;
                Some(new.private)
            }
            (None, None) => {
                return Err(OperationError::new(format!(
                    "the private key of {} has disappeared",
                    key.describe()
                )));
            }
        };

        if let Some(new) = &key.new.certificate
            && can_cross_sign(key, live)
        {
            let site = &self.cx.site;
            key.cross = Some(
                live.issue_certificate(site, &key.old, new, &key.new.public_key, new.not_after)
                    .await?,
            );
        }
        Ok(private)
    }

    pub(super) async fn check_record(&self) -> Result<StepCheck, OperationError> {
        Ok(StepCheck::done_if(
            self.state().store.has_record_everywhere(),
            format!("they are in {DIRECTORY}"),
        ))
    }

    /// Generates the keys that are missing, and stores the keys and the record on the control-plane
    /// and etcd hosts. This includes hosts that have joined since the rotation began.
    pub(super) async fn store_keys(&self) -> Result<(), OperationError> {
        let servers = self.read_servers().await?;
        let state = self.state();
        let roles = self.cx.site.roles();
        let live = KeyStore::from_live_files(&servers);
        let mut record = state.record.clone();

        for key in &mut record.keys {
            let known = |public| {
                Some(
                    state
                        .store
                        .find_key(public)
                        .or_else(|| live.find_key(public))?
                        .private
                        .clone(),
                )
            };
            let old = key.old.clone();
            let new = key.new.clone();
            let new = if new == old {
                self.make_successor(key, &live).await?
            } else {
                known(&new)
            };

            let change = KeySuccession {
                key,
                is_back: false,
            };
            // Without the old private key, keep a client certificate: only that can show later
            // that the old CA is rejected.
            let sample = || Some(PemBlock::format_all(live.find_client(&old)?));
            let old = known(&old).map(|private| PemBlock::format_all([&private]));
            let is_external = old.is_none();
            let contents = [
                (&key.old, old.or_else(sample)),
                (
                    &key.new,
                    new.map(|private| PemBlock::format_all([&private])),
                ),
            ];

            for host in servers
                .iter()
                .filter(|host| change.may_hold_key(roles(&host.name)))
            {
                let has_key = contents
                    .iter()
                    .any(|(public, _)| find_private_key(&host.files, public).is_some());
                if !has_key && !is_external {
                    continue;
                }
                let remote = self.cx.site.host(&host.name).await?;
                for (public, content) in &contents {
                    if let Some(content) = content {
                        write_private(&remote, &stored_path(public), content.expose()).await?;
                    }
                }
            }
        }

        // Write the records after all keys: once any record exists, no run generates other keys.
        for host in &servers {
            let remote = self.cx.site.host(&host.name).await?;
            write_history(&remote, host, &record).await?;
            let text = format!("{:#}\n", serde_json::json!(record));
            write_private(&remote, RECORD, &text).await?;
        }
        let store = self.decide_now(|state| KeyStore::from_state(&self.servers, state));
        let store = store.await?;
        self.set_state(RotationState { record, store });
        Ok(())
    }
}

/// Returns true if a host has the private key of the old CA, and that CA may sign another CA.
pub(super) fn can_cross_sign(key: &RotatedKey, live: &KeyStore) -> bool {
    let may_delegate =
        |old: &IssuedCertificate| kopsrun_cluster::pki::chain::may_sign(old, true, 1);
    key.old.certificate.as_ref().is_some_and(may_delegate) && live.find_key(&key.old).is_some()
}

/// Adds the hashes of the old and new CAs to the host's history files. These files show that
/// earlier backup sets and runs still belong to the cluster.
async fn write_history(
    remote: &RemoteHost,
    host: &HostCredentials,
    record: &RotationRecord,
) -> Result<(), OperationError> {
    for key in record
        .keys
        .iter()
        .filter(|key| key.old.certificate.is_some())
    {
        for path in key
            .trust_paths
            .iter()
            .filter(|path| host.files.contains_key(*path))
            .map(|path| history_path(path))
        {
            let files = host_files::files(remote, &[&path]).await?;
            let mut history = files
                .get(&path)
                .map(|file| parse_history(file.bytes.expose()))
                .unwrap_or_default();
            history.extend(
                [&key.old, &key.new]
                    .into_iter()
                    .chain(&key.ancestors)
                    .map(PemBlock::key_hash),
            );
            let text = history.into_iter().collect::<Vec<_>>().join("\n") + "\n";
            remote
                .write(&path, text.as_bytes(), ["0644", "0", "0"])
                .await?;
        }
    }
    Ok(())
}

/// Returns `key` with the same CA as its successor, but with a later expiry date, for
/// `certs renew --ca`. An existing copy that expires almost as late comes from an earlier run, and is
/// reused.
pub(super) fn extend_authority(
    key: &RotatedKey,
    servers: &[&HostCredentials],
    days: i64,
    state: &ClusterState,
) -> PlanResult<RotatedKey> {
    let files = servers
        .iter()
        .flat_map(|host| host.files.values())
        .filter(|file| file.trusts(&key.old));
    let copies = files
        .flat_map(|file| file.blocks())
        .filter(|block| block.has_same_key(&key.old) && block.is_signed_by(block));
    let latest = copies
        .filter_map(|block| block.certificate.as_ref())
        .max_by_key(|certificate| certificate.not_after);
    let live = KeyStore::from_live_files(servers.iter().copied());
    let (Some(latest), Some(signer)) = (latest, live.find_key(&key.old)) else {
        return Err(OperationError::new(format!(
            "{} is signed by another CA, or no host has its private key",
            key.describe()
        ))
        .hint(suggest_command(
            "to replace it by another CA, see",
            "kopsrun certs rotate --help",
        ))
        .into());
    };

    let end = add_days(state.now(), days);
    let nearly = end - jiff::SignedDuration::from_hours(days.clamp(1, 36_500));
    let extended = if latest.not_after > nearly {
        latest
    } else {
        let host = state.host(signer.host);
        host.extended_authority(latest, signer.path, end)?
    };
    Ok(RotatedKey {
        new: extended.clone().into(),
        ..key.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::certs::test_pki::TestCertificate;

    #[test]
    fn a_supplied_file_must_have_a_valid_ca() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("ca.crt");
        let explain = || {
            SuppliedAuthority::read(&path, None)
                .err()
                .expect("a refusal")
                .message
        };
        assert!(explain().contains("ca.crt can't be read: No such file"));

        let authority = TestCertificate::authority("ca", None);
        let leaf = TestCertificate::leaf("node1", &authority);
        let expired = TestCertificate::expired_authority("ca");
        for (pem, expected) in [
            (leaf.pem, "ca.crt must begin with the certificate of a CA"),
            (expired.pem, "ca.crt is valid only from 1975"),
        ] {
            std::fs::write(&path, pem).expect("written");
            let text = explain();
            assert!(text.contains(expected), "{text}");
        }

        std::fs::write(&path, authority.pem).expect("written");
        assert!(SuppliedAuthority::read(&path, None).is_ok());
    }
}
