//! Puts the files of a new node on its machine: plain files as the plan has them, and certificates
//! that are issued for the node. Their private keys are generated on the machine and never leave it.

use base64::Engine as _;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::find_certificates::FileRights;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::missing_files::missing_files;
use kopsrun_facts::node::rewrite_settings::HostSubstitution;
use kopsrun_facts::template::node_files::{NodeFile, SiblingCertificate};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::RunContext;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_tools::sign_certs;
use serde_json::json;
use std::collections::BTreeSet;

pub const STEP_FILE: &str = "certificates.yml";
/// Certificates are valid from this much earlier, because the clocks of nodes may differ.
pub const SKEW: SignedDuration = SignedDuration::from_mins(5);

/// Puts the missing files and certificates on `remote`. `signer` is the peer whose CAs sign the
/// certificates. Each is modelled on a certificate of that peer, and so is called its sibling.
/// `substitution` replaces the peer's names and addresses by those of the new node.
pub async fn place(
    cx: &RunContext,
    node_files: &[NodeFile],
    remote: &RemoteHost,
    signer: &RemoteHost,
    substitution: &HostSubstitution,
) -> Result<(), OperationError> {
    let missing = missing_files(node_files, remote, substitution).await?;
    let directories: BTreeSet<_> = missing
        .iter()
        .filter_map(|node_file| Some(node_file.path().rsplit_once('/')?.0))
        .filter(|path| !path.is_empty())
        .collect();
    let directories: Vec<_> = directories.into_iter().collect();
    remote.make_directories(&directories, "755").await?;

    for node_file in &missing {
        match node_file {
            NodeFile::File {
                path,
                content,
                rights,
            } => put(remote, path, content.expose(), rights).await?,
            NodeFile::Sibling(sibling) => {
                let first_with_key = node_files.iter().find_map(|node_file| match node_file {
                    NodeFile::Sibling(other) if other.key == sibling.key => Some(&other.path),
                    _ => None,
                });
                let shares_key = first_with_key.is_some_and(|path| *path != sibling.path);
                issue_certificate(cx, sibling, shares_key, remote, signer, substitution).await?;
            }
        }
    }
    Ok(())
}

/// Generates a key on `remote`, lets `signer` sign a certificate for it, and installs both. If
/// `shares_key` is true, an earlier certificate uses the same key file, so that key is kept.
async fn issue_certificate(
    cx: &RunContext,
    sibling: &SiblingCertificate,
    shares_key: bool,
    remote: &RemoteHost,
    signer: &RemoteHost,
    substitution: &HostSubstitution,
) -> Result<(), OperationError> {
    let [mode, owner, group] = &sibling.key_rights;
    let key_variables = vars([
        ("certificate_key", json!(sibling.key)),
        ("certificate_keeps_key", json!(shares_key)),
        ("certificate_key_mode", json!(mode)),
        ("certificate_key_owner", json!(format!("{owner}:{group}"))),
    ]);
    let step_file = cx.step_file(STEP_FILE);
    step_file
        .run(&remote.name, "key", key_variables.clone())
        .await
        .map_err(|why| why.hint("that host needs openssl"))?;

    let new_key = format!("{}.new", sibling.key);
    let public = remote
        .command(&["openssl", "pkey", "-pubout", "-in", &new_key])
        .await?;
    let public: String = public
        .lines()
        .filter(|line| !line.starts_with("-----"))
        .collect();
    let public = base64::engine::general_purpose::STANDARD
        .decode(public)
        .map_err(|_| {
            OperationError::new(format!(
                "{}: the public key of {new_key} can't be read",
                remote.name
            ))
        })?;

    let rename = |text: &str| substitution.name(text);
    let now = Timestamp::now();
    let peer_certificate = &sibling.of;
    let lifetime = peer_certificate
        .not_after
        .duration_since(peer_certificate.not_before);
    // A certificate must not expire later than its CA.
    let end = (now + lifetime).min(sibling.authority.not_after);
    let unsigned = peer_certificate
        .issue_for_other_host(
            &sibling.authority,
            &public,
            &rename,
            &sibling.hosts,
            [now - SKEW, end],
        )
        .map_err(OperationError::new)?;
    let other_signer = match &sibling.signer {
        Some(host) => Some(cx.site.host(host).await?),
        None => None,
    };
    let signed = sign_certs::sign(
        other_signer.as_ref().unwrap_or(signer),
        &sibling.authority_key,
        &unsigned,
        &sibling.authority,
    )
    .await?;

    // Install the key first: after an interruption here, the next attempt finds no valid
    // certificate and issues it again.
    step_file
        .run(&remote.name, "install-key", key_variables)
        .await?;
    let chain = [&signed].into_iter().chain(&sibling.chain);
    let certificate: String = chain.map(IssuedCertificate::pem).collect();
    put(
        remote,
        &sibling.path,
        certificate.as_bytes(),
        &sibling.rights,
    )
    .await
}

async fn put(
    remote: &RemoteHost,
    path: &str,
    content: &[u8],
    [mode, owner, group]: &FileRights,
) -> Result<(), OperationError> {
    remote.write(path, content, [mode, owner, group]).await?;
    Ok(())
}
