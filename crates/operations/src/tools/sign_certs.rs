//! Certificates are signed where the key of their authority lies, by the openssl there: the key stays.

use crate::engine::StepFailure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::{IssuedCertificate, UnsignedCertificate};
use kopsrun_cluster::quote;

/// The signature of the SHA-256 of `bytes`, by the private key at `key` on `remote`. Empty: that key can't sign.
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

/// The certificate, signed on `remote` with the key of `authority` that lies there at `key`.
pub(crate) async fn sign(
    remote: &RemoteHost,
    key: &str,
    renewal: &UnsignedCertificate,
    authority: &IssuedCertificate,
) -> Result<IssuedCertificate, StepFailure> {
    let (host, signature) = (
        &remote.name,
        sign_bytes(remote, key, &renewal.to_sign).await?,
    );
    renewal.finish(&signature, authority).ok_or_else(|| {
        StepFailure::new(format!(
            "{key} on {host} can't sign for the CA '{}': the key is encrypted or belongs to another CA",
            authority.subject
        ))
    })
}
