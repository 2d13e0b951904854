//! Signs certificates with openssl on the host that has the CA's key, so the key never leaves it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_backup::find_certificates::find_authorities;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::{IssuedCertificate, UnsignedCertificate};
use kopsrun_cluster::quote;
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_step_engine::{OperationError, host_files};

/// Signs the SHA-256 hash of `bytes` with the private key at the path `key` on `remote`. Returns an
/// empty signature if that key can't sign.
pub async fn sign_bytes(
    remote: &RemoteHost,
    key: &str,
    bytes: &[u8],
) -> Result<Vec<u8>, OperationError> {
    let host = &remote.name;
    // The empty password keeps openssl from asking for one. `exit 0` turns a key that can't sign
    // into an empty signature, not into an error.
    let script = format!(
        "command -v openssl >/dev/null || {{ echo 'no openssl'; exit 0; }}\n\
         echo {} | openssl base64 -d -A | openssl dgst -sha256 -sign {} -passin pass: | openssl base64 -A\nexit 0",
        quote(&STANDARD.encode(bytes)),
        quote(key)
    );
    let answer = remote.script(&script).await?;
    if answer.trim() == "no openssl" {
        return Err(OperationError::new(format!(
            "{host} has the private key {key}, but no openssl to sign with"
        ))
        .hint("install openssl on that host"));
    }
    Ok(STANDARD.decode(answer.trim()).unwrap_or_default())
}

/// Signs `unsigned` on `remote`. `key` is the path of the CA's private key on that host.
pub async fn sign(
    remote: &RemoteHost,
    key: &str,
    unsigned: &UnsignedCertificate,
    authority: &IssuedCertificate,
) -> Result<IssuedCertificate, OperationError> {
    let host = &remote.name;
    let signature = sign_bytes(remote, key, &unsigned.to_sign).await?;
    unsigned.finish(&signature, authority).ok_or_else(|| {
        OperationError::new(format!(
            "{key} on {host} can't sign for the CA '{}': the key is encrypted or belongs to another CA",
            authority.subject
        ))
    })
}

/// Signs the certificate at `path` again with these additional names. Its key, its other names and
/// its expiry date are kept. Returns the update of the file, and writes nothing.
pub async fn sign_with_names(
    remote: &RemoteHost,
    path: &str,
    names: &[String],
) -> Result<FileUpdate, OperationError> {
    let refusal = |why: &str| {
        OperationError::new(format!(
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

    // The "other host" is the same one here: it keeps its key, and no name is replaced.
    let keep_name = str::to_owned;
    let validity = [old.not_before, old.not_after];
    let unsigned = old.issue_for_other_host(
        &signer.issued,
        &old.public_key(),
        &keep_name,
        names,
        validity,
    );
    *old = sign(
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
