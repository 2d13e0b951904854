//! Adds names to the certificate of an API server. Its key, existing names and expiry date are
//! kept.

use crate::engine::{StepFailure, host_files};
use crate::facts::configuration::node::NodeSettings;
use crate::facts::configuration::pod;
use crate::facts::configuration::update::FileUpdate;
use crate::tools::sign_certs;
use kopsrun_backup::find_certificates::find_authorities;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::pki::reissue::IssuedCertificate;

/// Signs the new certificate on the node, and adds it to the update of its API server. Nothing is written yet.
pub(super) async fn add_names(
    remote: &RemoteHost,
    node: &mut NodeSettings,
) -> Result<(), StepFailure> {
    if node.missing_names.is_empty() {
        return Ok(());
    }
    let kind = ComponentKind::ApiServer;
    let update = node.updates.iter_mut().find(|update| update.kind == kind);
    let (Some(update), Some(manifest)) = (update, node.desired.get(&kind)) else {
        return Ok(());
    };

    let path = pod::find_certificate(manifest).unwrap_or_default();
    update.files.insert(
        0,
        sign_with_names(remote, &path, &node.missing_names).await?,
    );
    Ok(())
}

/// Signs the certificate at `path` again with these additional names. Returns the update of the
/// file.
pub(crate) async fn sign_with_names(
    remote: &RemoteHost,
    path: &str,
    names: &[String],
) -> Result<FileUpdate, StepFailure> {
    let refusal = |why: &str| {
        StepFailure::new(format!(
            "{}: {path} can't get more names: {why}",
            remote.name
        ))
    };

    let files =
        host_files::files(remote, &[path.rsplit_once('/').map_or("", |parts| parts.0)]).await?;
    let mut chain = files
        .get(path)
        .map(|file| IssuedCertificate::read_all(file.bytes.expose()))
        .unwrap_or_default();
    let old = chain
        .first_mut()
        .ok_or_else(|| refusal("it is no regular file with a certificate"))?;
    let signer = find_authorities(&files)
        .into_iter()
        .find(|ca| old.signed_by(&ca.issued));
    let signer = signer.ok_or_else(|| refusal("the key of its CA is not beside it"))?;

    let validity = [old.not_before, old.not_after];
    let unsigned = old.issue_for_other_host(
        &signer.issued,
        &old.public_key(),
        &str::to_owned,
        names,
        validity,
    );
    *old = sign_certs::sign(
        remote,
        &signer.key,
        &unsigned.map_err(|why| refusal(&why))?,
        &signer.issued,
    )
    .await?;

    let text: String = chain.iter().map(IssuedCertificate::pem).collect();
    Ok(FileUpdate::new(
        path,
        files.get(path),
        Some(text.as_bytes()),
    ))
}
