//! Finds the files and certificates that a new machine still lacks.

use crate::node::rewrite_settings::HostSubstitution;
use crate::template::node_files::{NodeFile, SiblingCertificate};
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::{FileRights, HostFile, KeyState, key_of};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_step_engine::{OperationError, host_files};
use std::collections::BTreeMap;

/// The shortest remaining validity. A certificate that expires sooner is issued again.
const MIN_VALIDITY: SignedDuration = SignedDuration::from_hours(24);

/// Returns the files that are missing or differ, and the certificates that are missing or invalid.
pub async fn missing_files<'a>(
    node_files: &'a [NodeFile],
    remote: &RemoteHost,
    substitution: &HostSubstitution,
) -> Result<Vec<&'a NodeFile>, OperationError> {
    let existing = read_existing(node_files, remote).await?;
    let lacks = |node_file: &&NodeFile| match node_file {
        NodeFile::File {
            path,
            content,
            rights,
        } => !existing
            .get(path)
            .is_some_and(|current| same_file(current, content.expose(), rights)),
        NodeFile::Sibling(sibling) => !is_valid_certificate(sibling, &existing, substitution),
    };
    Ok(node_files.iter().filter(lacks).collect())
}

/// Reads the files that the machine already has at these paths, in one request.
async fn read_existing(
    node_files: &[NodeFile],
    remote: &RemoteHost,
) -> Result<BTreeMap<String, HostFile>, OperationError> {
    let paths = node_files.iter().flat_map(|node_file| match node_file {
        NodeFile::File { path, .. } => vec![path.as_str()],
        NodeFile::Sibling(sibling) => vec![sibling.path.as_str(), sibling.key.as_str()],
    });
    let paths: Vec<&str> = paths.collect();
    host_files::files(remote, &paths).await
}

fn same_file(now: &HostFile, content: &[u8], rights: &FileRights) -> bool {
    now.bytes.expose() == content && now.rights() == *rights
}

/// Returns true if the machine has a certificate that is issued for the new node by the current
/// CA, and its key. They may come from a backup or from an earlier attempt.
fn is_valid_certificate(
    sibling: &SiblingCertificate,
    existing: &BTreeMap<String, HostFile>,
    substitution: &HostSubstitution,
) -> bool {
    let (Some(certificate), Some(key)) = (existing.get(&sibling.path), existing.get(&sibling.key))
    else {
        return false;
    };
    let certificate = certificate.bytes.expose();
    let key = key.bytes.expose();
    let Some(issued) = IssuedCertificate::read(certificate) else {
        return false;
    };

    let covers =
        |der, address| CertificateInfo::der(der).is_some_and(|info| info.covers_host(address));
    // The machine may have had another address.
    (!covers(&sibling.of.der, &substitution.from.address)
        || covers(&issued.der, &substitution.to.address))
        && sibling.hosts.iter().all(|host| covers(&issued.der, host))
        && (sibling.chain.is_empty() || IssuedCertificate::read_all(certificate).len() > 1)
        && issued.signed_by(&sibling.authority)
        && issued.subject == substitution.name(&sibling.of.subject)
        && issued.not_after > Timestamp::now() + MIN_VALIDITY
        && key_of(certificate, key) == KeyState::Match
}
