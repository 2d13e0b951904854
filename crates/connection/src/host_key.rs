//! Host keys: checked while connecting, shown without being trusted, and written down.

use super::error::{KnownAs, LinkError};
use super::host_key_questions::HostKeyQuestions;
use super::known_hosts::{self, HostNames, KnownHosts, KnownHostsCache, KnownHostsMatch};
use super::settings::HostKeyPolicy;
use super::target::{ConnectionTarget, HostKeyRules, SshHop};
use russh::keys::{HashAlg, PublicKey, PublicKeyOrCertificate};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// The key that a host shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostKey {
    /// Name under which it is looked up (`node1`, `[10.0.0.1]:2222`).
    pub name: String,
    /// As in a file of known hosts: `ssh-ed25519 AAAA…`.
    pub line: String,
    pub algorithm: String,
    /// `SHA256:…`
    pub fingerprint: String,
    /// What the files of known hosts say of it.
    pub verdict: HostKeyVerdict,
    /// The files in which it was looked up.
    rules: HostKeyRules,
}

/// What files of known hosts say of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostKeyVerdict {
    Known,
    Unknown,
    Changed(Vec<KnownAs>),
    Revoked,
}

/// Looks at the key of one server. Made before the connection, because the algorithms depend on what is known.
pub(super) struct HostKeyInspector {
    /// Name in the inventory.
    host: String,
    pub(super) rules: HostKeyRules,
    pub(super) names: HostNames,
    pub(super) known: Arc<KnownHosts>,
    /// Look only: nothing is accepted or written.
    pub(super) scan: bool,
    /// The fingerprint of the only key that is accepted, whatever the policy says.
    pub(super) pinned: Option<String>,
    /// The fingerprint of a key that is accepted although the files have another one, or none.
    pub(super) admitted: Option<String>,
    questions: Arc<HostKeyQuestions>,
}

/// What the inspection of one connection came to; shared with the connection's handler.
#[derive(Debug, Default)]
pub(super) struct HostKeyInspection {
    pub error: Option<LinkError>,
    pub scanned: Option<HostKey>,
    /// A changed key was let through (StrictHostKeyChecking no): no password may go there.
    pub untrusted: bool,
}

impl HostKeyInspector {
    pub(super) fn new(
        host: &str,
        hop: &SshHop,
        questions: &Arc<HostKeyQuestions>,
        files: &KnownHostsCache,
    ) -> Result<Self, LinkError> {
        let rules = hop.host_key.clone();
        let known = files
            .read(rules.user_files.iter().chain(&rules.global_files))
            .map_err(|(file, error)| unreadable(host, &file, &error))?;
        Ok(Self {
            host: host.to_owned(),
            names: HostNames::new(&rules.name, rules.port, rules.alias),
            rules,
            known,
            scan: false,
            pinned: None,
            admitted: None,
            questions: Arc::clone(questions),
        })
    }

    /// Blocking: it may write a file.
    pub(super) fn inspect(&self, shown: &PublicKeyOrCertificate) -> HostKeyInspection {
        let finding = match shown {
            PublicKeyOrCertificate::PublicKey { key, .. } => self.known.check_key(&self.names, key),
            PublicKeyOrCertificate::Certificate(certificate) => {
                let now = SystemTime::now()
                    .duration_since(UNIX_EPOCH)
                    .map_or(0, |d| d.as_secs());
                self.known.check_certificate(&self.names, certificate, now)
            }
        };
        let key = shown.public_key();
        if self.scan {
            return HostKeyInspection {
                scanned: Some(self.describe(&key, &finding)),
                ..HostKeyInspection::default()
            };
        }
        match self.decide_by_policy(&key, finding) {
            Ok(untrusted) => HostKeyInspection {
                untrusted,
                ..HostKeyInspection::default()
            },
            Err(error) => HostKeyInspection {
                error: Some(error),
                ..HostKeyInspection::default()
            },
        }
    }

    /// Says what the files know of a key that the ssh program has fetched.
    pub(super) fn describe_key(&self, key: &PublicKey) -> HostKey {
        self.describe(key, &self.known.check_key(&self.names, key))
    }

    /// Refuses a key that the ssh program has fetched, or accepts it and writes it down.
    pub(super) async fn admit_key(self, key: PublicKey) -> Result<(), LinkError> {
        let host = self.host.clone();
        let deciding = tokio::task::spawn_blocking(move || {
            let finding = self.known.check_key(&self.names, &key);
            self.decide_by_policy(&key, finding).map(drop)
        });
        deciding
            .await
            .unwrap_or_else(|error| Err(config(&host, &error.to_string())))
    }

    /// True: let through although it isn't trusted.
    fn decide_by_policy(
        &self,
        key: &PublicKey,
        finding: KnownHostsMatch,
    ) -> Result<bool, LinkError> {
        let host = self.host.clone();
        let name = self.names.written.clone();
        let fingerprint = fingerprint(key);
        if let Some(pinned) = self
            .pinned
            .as_ref()
            .filter(|pinned| **pinned != fingerprint)
        {
            return Err(LinkError::Config {
                host,
                message: "it now presents a different host key than the confirmed one".to_owned(),
                hints: vec![
                    format!("confirmed host key: {pinned}"),
                    format!("presented host key: {fingerprint}"),
                ],
            });
        }
        let algorithm = key.algorithm().to_string();
        match finding {
            KnownHostsMatch::Known => Ok(false),
            KnownHostsMatch::Revoked { file, line } => Err(LinkError::HostKeyRevoked {
                host,
                name,
                fingerprint,
                file,
                line,
            }),
            KnownHostsMatch::BadCertificate(reason) => {
                Err(LinkError::HostCertificate { host, name, reason })
            }
            KnownHostsMatch::Unknown | KnownHostsMatch::Changed(_) if self.rules.replace => {
                self.write(|| {
                    known_hosts::replace(&self.rules.user_files, &name, key, self.rules.hash)
                })?;
                Ok(false)
            }
            KnownHostsMatch::Unknown | KnownHostsMatch::Changed(_)
                if self.admitted.as_ref() == Some(&fingerprint)
                    && self.questions.answer(&name, &fingerprint) != Some(false) =>
            {
                // A timer's sandbox has no writable known_hosts.
                let _admitted_again =
                    known_hosts::replace(&self.rules.user_files, &name, key, self.rules.hash);
                Ok(false)
            }
            KnownHostsMatch::Changed(_) if self.rules.policy == HostKeyPolicy::Off => Ok(true),
            KnownHostsMatch::Changed(expected) => Err(LinkError::HostKeyChanged {
                host,
                name,
                expected,
                algorithm: algorithm.into(),
                fingerprint,
            }),
            KnownHostsMatch::Unknown if self.accepts_unknown(&fingerprint) => {
                if let Some(file) = self.rules.user_files.first() {
                    self.write(|| known_hosts::append(file, &name, key, self.rules.hash))?;
                }
                Ok(false)
            }
            KnownHostsMatch::Unknown => Err(LinkError::UnknownHostKey {
                host,
                name,
                algorithm: algorithm.into(),
                fingerprint,
                files: self
                    .rules
                    .user_files
                    .iter()
                    .chain(&self.rules.global_files)
                    .cloned()
                    .collect(),
            }),
        }
    }

    fn accepts_unknown(&self, fingerprint: &str) -> bool {
        match self.rules.policy {
            HostKeyPolicy::Strict => false,
            HostKeyPolicy::AcceptNew | HostKeyPolicy::Off => true,
            HostKeyPolicy::Ask => {
                self.questions.answer(&self.names.written, fingerprint) == Some(true)
            }
        }
    }

    fn write(&self, write: impl FnOnce() -> io::Result<()>) -> Result<(), LinkError> {
        write().map_err(|error| {
            let file = self.rules.user_files.first().cloned().unwrap_or_default();
            unreadable(&self.host, &file, &error)
        })
    }

    fn describe(&self, key: &PublicKey, finding: &KnownHostsMatch) -> HostKey {
        HostKey {
            name: self.names.written.clone(),
            line: PublicKey::new(key.key_data().clone(), "")
                .to_openssh()
                .unwrap_or_default(),
            algorithm: key.algorithm().to_string(),
            fingerprint: fingerprint(key),
            rules: self.rules.clone(),
            verdict: match finding {
                KnownHostsMatch::Known => HostKeyVerdict::Known,
                KnownHostsMatch::Unknown | KnownHostsMatch::BadCertificate(_) => {
                    HostKeyVerdict::Unknown
                }
                KnownHostsMatch::Changed(known) => HostKeyVerdict::Changed(known.clone()),
                KnownHostsMatch::Revoked { .. } => HostKeyVerdict::Revoked,
            },
        }
    }
}

fn fingerprint(key: &PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

/// Returns the fingerprint of the key in a `.pub` file, or `None` if it has none.
pub fn fingerprint_of_line(line: &str) -> Option<String> {
    Some(fingerprint(&PublicKey::from_openssh(line.trim()).ok()?))
}

fn unreadable(host: &str, file: &std::path::Path, error: &io::Error) -> LinkError {
    LinkError::Config {
        host: host.to_owned(),
        message: format!("known_hosts file {}: {error}", file.display()),
        hints: vec![
            "make the file readable and its directory writable: it is needed to verify host keys"
                .to_owned(),
        ],
    }
}

/// The key that a host shows now. Nothing is trusted on the host, logged in to or written; bastions on the way are used
/// as ever.
pub async fn scan_host_key(
    target: &ConnectionTarget,
    pool: &super::ConnectionPool,
) -> Result<HostKey, LinkError> {
    pool.scan_key(target).await
}

/// Makes `key` the only one that the user's files of known hosts hold for the host. Other lines stay as they are.
pub fn replace_known_host(target: &ConnectionTarget, key: &HostKey) -> Result<(), LinkError> {
    let parsed = PublicKey::from_openssh(&key.line).map_err(|error| {
        config(
            &target.name,
            &format!("invalid host key: {}: {error}", key.line),
        )
    })?;
    let rules = &key.rules;
    known_hosts::replace(&rules.user_files, &key.name, &parsed, rules.hash).map_err(|error| {
        unreadable(
            &target.name,
            rules.user_files.first().unwrap_or(&PathBuf::new()),
            &error,
        )
    })
}

pub(super) fn config(host: &str, message: &str) -> LinkError {
    LinkError::Config {
        host: host.to_owned(),
        message: message.to_owned(),
        hints: Vec::new(),
    }
}
