//! Signs certificates with openssl on the host that has the CA's key, so the key never leaves it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_backup::find_certificates::{AuthorityWithKey, HostFile, find_authorities};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::{IssuedCertificate, UnsignedCertificate};
use kopsrun_cluster::quote;
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_step_engine::{OperationError, host_files};
use std::collections::BTreeMap;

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

/// A certificate with additional names, before it is signed. Its key, its other names and its
/// expiry date are kept.
pub struct CertificateWithNames {
    path: String,
    file: HostFile,
    unsigned: UnsignedCertificate,
    signer: AuthorityWithKey,
}

impl CertificateWithNames {
    /// Returns the directory that must have the certificate at `path`, its CA and the CA's key.
    pub fn find_directory(path: &str) -> &str {
        path.rsplit_once('/').map_or("", |parts| parts.0)
    }

    /// Refuses if the certificate at `path` can't get these names. `files` are those of
    /// [`Self::find_directory`] on `host`.
    pub fn new(
        host: &str,
        path: &str,
        files: &BTreeMap<String, HostFile>,
        names: &[String],
    ) -> Result<Self, OperationError> {
        let refusal =
            |why: &str| OperationError::new(format!("{host}: {path} can't get more names: {why}"));
        let no_certificate = || refusal("it is no regular file with a certificate");

        let file = files.get(path).ok_or_else(no_certificate)?;
        let chain = IssuedCertificate::read_all(file.bytes.expose());
        let old = chain.first().ok_or_else(no_certificate)?;
        let signer = find_authorities(files)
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
        Ok(Self {
            path: path.to_owned(),
            file: file.clone(),
            unsigned: unsigned.map_err(|why| refusal(&why))?,
            signer,
        })
    }

    /// Signs the certificate on `remote`. Returns the update of its file, and writes nothing.
    pub async fn sign_on(&self, remote: &RemoteHost) -> Result<FileUpdate, OperationError> {
        let signer = &self.signer;
        let new = sign(remote, &signer.key, &self.unsigned, &signer.issued).await?;

        // The file may have a chain after the certificate.
        let old_chain = IssuedCertificate::read_all(self.file.bytes.expose());
        let chain = std::iter::once(&new).chain(old_chain.iter().skip(1));
        let text: String = chain.map(IssuedCertificate::pem).collect();
        Ok(FileUpdate::new(
            &self.path,
            Some(&self.file),
            Some(text.as_bytes()),
        ))
    }
}

/// Signs the certificate at `path` again with these additional names. Returns the update of the
/// file, and writes nothing.
pub async fn sign_with_names(
    remote: &RemoteHost,
    path: &str,
    names: &[String],
) -> Result<FileUpdate, OperationError> {
    let files = host_files::files(remote, &[CertificateWithNames::find_directory(path)]).await?;
    let certificate = CertificateWithNames::new(&remote.name, path, &files, names)?;
    certificate.sign_on(remote).await
}
