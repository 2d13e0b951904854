//! Files of known hosts, in the format of sshd(8), "SSH_KNOWN_HOSTS FILE FORMAT".
//!
//! The reader of the SSH crate isn't used: it accepts revoked keys, knows no patterns, no authorities, no tabs and no
//! second file, and takes the rotation of a key for an attack.

mod cache;
mod line;
mod write;

pub(super) use cache::KnownHostsCache;
pub(super) use line::{KnownHostsLine, LineMarker};
pub(super) use write::{append, replace};

use super::error::KnownAs;
use super::pattern;
use russh::keys::ssh_key::certificate::CertType;
use russh::keys::{Algorithm, Certificate, HashAlg, PublicKey};
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;

/// All lines of several files, in order.
#[derive(Debug, Default)]
pub(super) struct KnownHosts {
    lines: Vec<KnownHostsLine>,
    /// Which lines give a name in full, so that a thousand hosts don't compare a thousand lines each.
    named: HashMap<String, Vec<usize>>,
    /// Lines with patterns or hashed names.
    others: Vec<usize>,
}

/// Under which names a host is looked up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostNames {
    /// As it is written down: `node1`, or `[node1]:2222` for other ports than 22.
    pub written: String,
    /// The name alone: as in OpenSSH, a line with it proves a key on every port that has no line, but contradicts none.
    pub bare: String,
}

impl HostNames {
    pub(super) fn new(name: &str, port: u16, alias: bool) -> Self {
        let bare = name.to_ascii_lowercase();
        let written = if alias || port == 22 {
            bare.clone()
        } else {
            format!("[{bare}]:{port}")
        };
        Self { written, bare }
    }
}

/// What the files say of a key that a host shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KnownHostsMatch {
    Known,
    /// No line is for this host.
    Unknown,
    /// There are lines for this host, and the key is in none of them.
    Changed(Vec<KnownAs>),
    Revoked {
        file: PathBuf,
        line: usize,
    },
    /// Signed by an authority that is trusted for this host, but not valid.
    BadCertificate(String),
}

impl KnownHosts {
    /// Reads the files that exist. A file that exists and can't be read is an error: it may revoke a key.
    pub(super) fn read<'a>(
        files: impl IntoIterator<Item = &'a PathBuf>,
    ) -> Result<Self, (PathBuf, io::Error)> {
        let mut all = Self::default();
        for file in files {
            match std::fs::read(file) {
                Ok(bytes) => all.add(&String::from_utf8_lossy(&bytes), file),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err((file.clone(), error)),
            }
        }
        Ok(all)
    }

    /// Lines that can't be understood are passed over, as OpenSSH does: files hold types that we don't know.
    pub(super) fn add(&mut self, text: &str, file: &std::path::Path) {
        for (index, line) in text.lines().enumerate() {
            let Some(line) = KnownHostsLine::parse(line, file, index + 1) else {
                continue;
            };
            let place = self.lines.len();
            match line.names.in_full() {
                Some(names) => names
                    .iter()
                    .for_each(|name| self.named.entry(name.clone()).or_default().push(place)),
                None => self.others.push(place),
            }
            self.lines.push(line);
        }
    }

    fn lines_with_marker<'a>(
        &'a self,
        marker: Option<LineMarker>,
        name: &'a str,
    ) -> impl Iterator<Item = &'a KnownHostsLine> {
        let named = self.named.get(name).into_iter().flatten();
        let mut places: Vec<usize> = named.chain(&self.others).copied().collect();
        places.sort_unstable();
        places.dedup();
        let lines = places.into_iter().map(|place| &self.lines[place]);
        lines.filter(move |line| line.marker == marker && line.is_for(name))
    }

    /// Lines without marker: those with the port, or else those of the bare name.
    fn lines_without_marker<'a>(&'a self, names: &'a HostNames) -> Vec<&'a KnownHostsLine> {
        let with_port: Vec<_> = self.lines_with_marker(None, &names.written).collect();
        if with_port.is_empty() && names.written != names.bare {
            return self.lines_with_marker(None, &names.bare).collect();
        }
        with_port
    }

    fn revocation(&self, names: &HostNames, key: &PublicKey) -> Option<KnownHostsMatch> {
        [&names.written, &names.bare]
            .into_iter()
            .flat_map(|name| self.lines_with_marker(Some(LineMarker::Revoked), name))
            .find(|line| line.key.key_data() == key.key_data())
            .map(|line| KnownHostsMatch::Revoked {
                file: line.file.clone(),
                line: line.number,
            })
    }

    pub(super) fn check_key(&self, names: &HostNames, key: &PublicKey) -> KnownHostsMatch {
        if let Some(revoked) = self.revocation(names, key) {
            return revoked;
        }
        let lines = self.lines_without_marker(names);
        if lines
            .iter()
            .any(|line| line.key.key_data() == key.key_data())
        {
            return KnownHostsMatch::Known;
        }
        // Another port may lead to another machine.
        if !lines.iter().any(|line| line.is_for(&names.written)) {
            return KnownHostsMatch::Unknown;
        }
        KnownHostsMatch::Changed(lines.into_iter().map(KnownHostsLine::known_as).collect())
    }

    /// `now` in seconds since 1970. The name that must be among the principals is the bare one.
    pub(super) fn check_certificate(
        &self,
        names: &HostNames,
        certificate: &Certificate,
        now: u64,
    ) -> KnownHostsMatch {
        let key = PublicKey::new(certificate.public_key().clone(), "");
        let authority = PublicKey::new(certificate.signature_key().clone(), "");
        for key in [&key, &authority] {
            if let Some(revoked) = self.revocation(names, key) {
                return revoked;
            }
        }
        let trusted = self
            .authorities(names)
            .any(|line| line.key.key_data() == authority.key_data());
        if !trusted {
            // As OpenSSH: without a trusted authority the certificate is worth the key in it.
            return self.check_key(names, &key);
        }
        match certificate_fault(certificate, &authority, &names.bare, now) {
            None => KnownHostsMatch::Known,
            Some(fault) => KnownHostsMatch::BadCertificate(fault),
        }
    }

    fn authorities<'a>(&'a self, names: &'a HostNames) -> impl Iterator<Item = &'a KnownHostsLine> {
        [&names.written, &names.bare]
            .into_iter()
            .flat_map(|name| self.lines_with_marker(Some(LineMarker::CertAuthority), name))
    }

    /// Is an authority trusted for this host, so that a certificate is worth asking for?
    pub(super) fn wants_certificate(&self, names: &HostNames) -> bool {
        self.authorities(names).next().is_some()
    }

    /// Moves the algorithms of known keys to the front, so that a host is asked for a key that we can compare.
    pub(super) fn prefer_known(&self, names: &HostNames, algorithms: &mut [Algorithm]) {
        let lines = self.lines_without_marker(names);
        let known: Vec<Algorithm> = lines
            .iter()
            .flat_map(|line| signature_algorithms(&line.key.algorithm()))
            .collect();
        algorithms.sort_by_key(|algorithm| !known.contains(algorithm));
    }
}

/// Host key algorithms in our order of preference. RSA with SHA-1 isn't among them.
pub(super) const SUPPORTED: [Algorithm; 6] = [
    Algorithm::Ed25519,
    Algorithm::Ecdsa {
        curve: russh::keys::EcdsaCurve::NistP256,
    },
    Algorithm::Ecdsa {
        curve: russh::keys::EcdsaCurve::NistP384,
    },
    Algorithm::Ecdsa {
        curve: russh::keys::EcdsaCurve::NistP521,
    },
    Algorithm::Rsa {
        hash: Some(HashAlg::Sha512),
    },
    Algorithm::Rsa {
        hash: Some(HashAlg::Sha256),
    },
];

fn signature_algorithms(key: &Algorithm) -> Vec<Algorithm> {
    match key {
        Algorithm::Rsa { .. } => vec![
            Algorithm::Rsa {
                hash: Some(HashAlg::Sha512),
            },
            Algorithm::Rsa {
                hash: Some(HashAlg::Sha256),
            },
        ],
        other => vec![other.clone()],
    }
}

/// Why a certificate of a trusted authority doesn't prove that this is the host (PROTOCOL.certkeys of OpenSSH).
fn certificate_fault(
    certificate: &Certificate,
    authority: &PublicKey,
    name: &str,
    now: u64,
) -> Option<String> {
    if certificate.cert_type() != CertType::Host {
        return Some("it is a user certificate, not a host certificate".to_owned());
    }
    if matches!(
        certificate.signature().algorithm(),
        Algorithm::Rsa { hash: None }
    ) {
        return Some("it is signed with SHA-1".to_owned());
    }
    if !certificate.critical_options().is_empty() {
        return Some("it has unknown critical options".to_owned());
    }
    if now < certificate.valid_after() {
        return Some("it isn't valid yet (check the controller's clock)".to_owned());
    }
    if now >= certificate.valid_before() {
        return Some("it has expired".to_owned());
    }
    let principals = certificate.valid_principals();
    if !principals
        .iter()
        .any(|p| pattern::matches(&p.to_ascii_lowercase(), name))
    {
        return Some(format!(
            "it is issued for {}, not for {name}",
            principals.join(", ")
        ));
    }
    let fingerprint = authority.fingerprint(HashAlg::Sha256);
    match certificate.validate_at(now, [&fingerprint]) {
        Ok(()) => None,
        Err(error) => Some(format!("its signature is invalid: {error}")),
    }
}

#[cfg(test)]
mod tests;
