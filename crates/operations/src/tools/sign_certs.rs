//! Signs certificates with openssl on the host that has the CA's key, so the key never leaves it.

use crate::engine::StepFailure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::{IssuedCertificate, UnsignedCertificate};
use kopsrun_cluster::quote;

/// Signs the SHA-256 hash of `bytes` with the private key at the path `key` on `remote`. Returns an
/// empty signature if that key can't sign.
pub(crate) async fn sign_bytes(
    remote: &RemoteHost,
    key: &str,
    bytes: &[u8],
) -> Result<Vec<u8>, StepFailure> {
    let host = &remote.name;
    let script = format!(
        "command -v openssl >/dev/null || {{ echo 'no openssl'; exit 0; }}\n\
         echo {} | openssl base64 -d -A | openssl dgst -sha256 -sign {} -passin pass: | openssl base64 -A\nexit 0",
        quote(&STANDARD.encode(bytes)),
        quote(key)
    );
    let answer = remote.script(&script).await?;
    if answer.trim() == "no openssl" {
        return Err(StepFailure::new(format!(
            "{host} has the private key {key}, but no openssl to sign with"
        ))
        .hint("install openssl on that host"));
    }
    Ok(STANDARD.decode(answer.trim()).unwrap_or_default())
}

/// Signs `renewal` on `remote`. `key` is the path of the CA's private key on that host.
pub(crate) async fn sign(
    remote: &RemoteHost,
    key: &str,
    renewal: &UnsignedCertificate,
    authority: &IssuedCertificate,
) -> Result<IssuedCertificate, StepFailure> {
    let host = &remote.name;
    let signature = sign_bytes(remote, key, &renewal.to_sign).await?;
    renewal.finish(&signature, authority).ok_or_else(|| {
        StepFailure::new(format!(
            "{key} on {host} can't sign for the CA '{}': the key is encrypted or belongs to another CA",
            authority.subject
        ))
    })
}
