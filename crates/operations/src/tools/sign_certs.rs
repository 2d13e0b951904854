//! Certificates are signed where the key of their authority lies, by the openssl there: the key stays.

use crate::engine::StepFailure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::{IssuedCertificate, UnsignedCertificate};
use kopsrun_cluster::quote;

/// The certificate, signed on `remote` with the key of `authority` that lies there at `key`.
pub(crate) async fn sign(
    remote: &RemoteHost,
    key: &str,
    renewal: &UnsignedCertificate,
    authority: &IssuedCertificate,
) -> Result<IssuedCertificate, StepFailure> {
    let host = &remote.name;
    let script = format!(
        "command -v openssl >/dev/null || {{ echo 'no openssl'; exit 0; }}\n\
         echo {} | openssl base64 -d -A | openssl dgst -sha256 -sign {} -passin pass: | openssl base64 -A\nexit 0",
        quote(&STANDARD.encode(&renewal.to_sign)),
        quote(key)
    );
    let answer = remote.script(&script).await?;
    if answer.trim() == "no openssl" {
        return Err(StepFailure::new(format!(
            "{host} has the private key of the CA '{}', but no openssl to sign with",
            authority.subject
        ))
        .hint("install openssl on that host"));
    }
    let signature = STANDARD.decode(answer.trim()).unwrap_or_default();
    renewal.finish(&signature, authority).ok_or_else(|| {
        StepFailure::new(format!(
            "{key} on {host} can't sign for the CA '{}': the key is encrypted or belongs to another CA",
            authority.subject
        ))
    })
}
