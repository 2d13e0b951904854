//! Issues new leaf certificates for one host. Each gets a new key that is generated on that host,
//! because the old key may have leaked.

use super::context::RotateContext;
use super::key_store::{NewKey, generate_keys};
use super::new_keys::read_pem_file;
use super::phase::{KeySuccession, OutdatedLeaf, TrustPhase};
use constcat::concat;
use jiff::Timestamp;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_facts::certs::rotation::DIRECTORY;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::wording::count_of;
use kopsrun_tools::sign_certs;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The directory that holds the new keys of a host until they are installed.
pub(super) const PENDING_KEYS: &str = concat!(DIRECTORY, "/pending");

pub(super) struct PendingLeaf<'a> {
    pub(super) change: KeySuccession<'a>,
    pub(super) old: OutdatedLeaf,
    template: IssuedCertificate,
}

impl PendingLeaf<'_> {
    /// Returns the path of the new key. Certificates that shared a key also share the new one.
    fn key_path(&self) -> String {
        format!("{PENDING_KEYS}/{:.16}", self.old.block.key_hash())
    }

    /// Reads the certificate from the external CA. Refuses one that can't replace this one.
    fn read_answer(&self, path: &Path, key: &NewKey) -> Result<PemBlock, OperationError> {
        let refusal =
            |fault: &str| OperationError::new(format!("{} can't be used: {fault}", path.display()));
        let first = read_pem_file(path)?.into_iter().next();
        let certificate = first.ok_or_else(|| refusal("it has no PEM text"))?;
        match self.find_fault(&certificate, key) {
            Some(fault) => Err(refusal(fault)),
            None => Ok(certificate),
        }
    }

    /// Returns why a certificate from the external CA can't replace this one, or `None` if it can.
    fn find_fault(&self, new: &PemBlock, key: &NewKey) -> Option<&'static str> {
        let (old, Some(issued)) = (&self.template, new.as_leaf()) else {
            return Some("it is no leaf certificate");
        };
        let names = |certificate: &IssuedCertificate| {
            CertificateInfo::der(&certificate.der)
                .map(|info| info.sans)
                .unwrap_or_default()
        };
        let subject = |certificate: &IssuedCertificate| {
            certificate
                .subject
                .split([',', '+'])
                .map(|part| part.trim().to_owned())
                .collect::<BTreeSet<_>>()
        };

        let faults = [
            (
                !new.is_signed_by(self.change.successor()),
                "another CA has signed it",
            ),
            (
                !new.has_same_key(&key.public),
                "it has another key than the request",
            ),
            (
                subject(issued) != subject(old),
                "it has another subject than the request",
            ),
            (
                names(old).iter().any(|name| !names(issued).contains(name)),
                "it lacks an alternative name of the request",
            ),
            (
                old.tls_usages()
                    .into_iter()
                    .zip(issued.tls_usages())
                    .any(|(had, has)| had && !has),
                "it lacks an extended key usage of the request",
            ),
            (
                !(issued.not_before..issued.not_after).contains(&Timestamp::now()),
                "it is not valid now",
            ),
        ];
        faults
            .into_iter()
            .find_map(|(is_true, fault)| is_true.then_some(fault))
    }
}

impl RotateContext {
    /// Returns the leaf certificates that the phase replaces, each once even if it has copies.
    pub(super) fn list_pending<'a>(
        &self,
        host: &HostCredentials,
        phase: TrustPhase,
        changes: &[KeySuccession<'a>],
    ) -> Vec<PendingLeaf<'a>> {
        let mut pending: Vec<PendingLeaf<'a>> = Vec::new();
        for &change in changes {
            for old in change.list_outdated(phase, &host.files, self.identify_host(&host.name)) {
                if let Some(template) = old.block.certificate.clone()
                    && old.key.is_ok()
                    && pending.iter().all(|known| known.old.block != old.block)
                {
                    pending.push(PendingLeaf {
                        change,
                        old,
                        template,
                    });
                }
            }
        }
        pending
    }

    /// Returns the new certificate and its key for each of `pending`. An entry is `None` if its
    /// signing request was written and has no answer yet.
    pub(super) async fn issue_leaves(
        &self,
        remote: &RemoteHost,
        pending: &[PendingLeaf<'_>],
    ) -> Result<Vec<Option<[PemBlock; 2]>>, OperationError> {
        let wanted: Vec<_> = pending
            .iter()
            .map(|leaf| (leaf.key_path(), &leaf.old.block))
            .collect();
        let keys = generate_keys(&self.cx, remote, &wanted).await?;
        let state = self.state();

        let tasks = pending.iter().zip(&keys).map(async |(leaf, key)| {
            let authority = leaf.change.successor();
            let old = &leaf.template;
            let certificate = match self.locate_request(&remote.name, leaf, key) {
                Some(request) if state.store.find_key(authority).is_none() => {
                    exchange_request(remote, leaf, key, request).await?
                }
                _ => {
                    let last = authority
                        .certificate
                        .as_ref()
                        .map_or(Timestamp::MAX, |issuer| issuer.not_after);
                    let end =
                        Timestamp::now().checked_add(old.not_after.duration_since(old.not_before));
                    let end = end.map_or(last, |end| end.min(last));
                    let site = &self.cx.site;
                    Some(
                        state
                            .store
                            .issue_certificate(site, authority, old, &key.public.public_key, end)
                            .await?,
                    )
                }
            };
            Ok(certificate.map(|certificate| [certificate, key.private.clone()]))
        });
        try_join_hosts(tasks.collect()).await
    }

    /// Returns the path of the signing request on the controller, or `None` without `--requests`.
    fn locate_request(&self, host: &str, leaf: &PendingLeaf<'_>, key: &NewKey) -> Option<PathBuf> {
        let file = leaf.old.path.rsplit('/').next().unwrap_or_default();
        let name = format!(
            "{host:.60}-{file:.60}-{:.4}{:.8}",
            leaf.template.identity,
            key.public.key_hash()
        );
        let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        Some(self.options.requests.as_ref()?.entry(format!("{name}.csr")))
    }

    /// Writes the signing requests of all hosts, and fails until all are answered. Nothing that
    /// runs may be changed before all certificates have come back.
    pub(super) async fn collect_certificates(&self) -> Result<String, OperationError> {
        let state = self.state();
        let changes = self.list_changes(&state);
        let tasks = self.list_hosts().map(async |name| {
            let host = self.read_host(name).await?;
            let pending = self.list_pending(&host, TrustPhase::Sign, &changes);
            self.issue_leaves(&self.cx.site.host(name).await?, &pending)
                .await
        });
        let all = try_join_hosts(tasks.collect()).await?.concat();
        match all.iter().filter(|issued| issued.is_none()).count() {
            0 => Ok(format!("{} checked", count_of(all.len(), "certificate"))),
            missing => Err(self.ask_for_certificates(missing)),
        }
    }

    pub(super) fn ask_for_certificates(&self, count: usize) -> OperationError {
        let directory = self.options.requests.clone().unwrap_or_default();
        OperationError::new(format!("the CA has to sign {} in {}", count_of(count, "request"), directory.display()))
            .hint("save the certificate for each NAME.csr beside it as NAME.crt, with the request's extensions")
    }
}

/// Returns the certificate that answers `request`. If there is none yet, writes the request and
/// returns `None`.
async fn exchange_request(
    remote: &RemoteHost,
    leaf: &PendingLeaf<'_>,
    key: &NewKey,
    request: PathBuf,
) -> Result<Option<PemBlock>, OperationError> {
    let answer = request.with_extension("crt");
    if answer.exists() {
        return leaf.read_answer(&answer, key).map(Some);
    }

    let unsigned = leaf
        .template
        .signing_request(&key.public.public_key)
        .map_err(OperationError::new)?;
    let signature = sign_certs::sign_bytes(remote, &leaf.key_path(), &unsigned.to_sign).await?;
    let text = unsigned.finish_request(&signature).unwrap_or_default();
    let written = request
        .parent()
        .map_or(Ok(()), std::fs::create_dir_all)
        .and_then(|()| std::fs::write(&request, text));
    written.map_err(|error| {
        OperationError::new(format!("{} can't be written: {error}", request.display()))
    })?;
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::certs::test_pki::{TestCertificate, describe_rotation, parse_block};

    #[test]
    fn an_answer_must_be_from_the_new_ca_and_for_the_requested_key() {
        let [old, new] = ["old", "new"].map(|name| TestCertificate::authority(name, None));
        let [installed, right, other] =
            [&old, &new, &new].map(|ca| TestCertificate::leaf("node1", ca));
        let key = NewKey::from_pair(rcgen::KeyPair::from_pem(&right.key).expect("a key"));
        let rotation = describe_rotation(&old, &new);
        let block = parse_block(&installed.pem);
        let leaf = PendingLeaf {
            change: KeySuccession {
                key: &rotation,
                is_back: false,
            },
            template: block.certificate.clone().expect("a certificate"),
            old: OutdatedLeaf {
                path: "/node1.crt".to_owned(),
                block,
                key: Ok(parse_block(&installed.key)),
            },
        };

        let file = tempfile::NamedTempFile::new().expect("a file");
        let answer = |pem: &str| {
            std::fs::write(file.path(), pem).expect("written");
            leaf.read_answer(file.path(), &key)
        };
        assert!(answer(&right.pem).is_ok());
        for (pem, expected) in [
            (String::new(), "can't be used: it has no PEM text"),
            (installed.pem, "can't be used: another CA has signed it"),
            (
                other.pem,
                "can't be used: it has another key than the request",
            ),
        ] {
            let text = answer(&pem).expect_err("a refusal").message;
            assert!(text.contains(expected), "{text}");
        }
    }
}
