//! A certificate like an existing one, for another key and from another CA. Or the request for it, where that CA's key is elsewhere.

use super::reissue::{
    EXTENSIONS, IssuedCertificate, UnsignedCertificate, choose_algorithm, encode_extension,
    encode_pem, join_elements,
};
use der::asn1::AnyRef;
use der::oid::db::{rfc5280, rfc5912};
use der::{Encode, Tag, TagNumber};
use jiff::Timestamp;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::X509Certificate;

/// The extensions of `old`, without those that are about its CA or, unless `key` is the same, its key.
fn copy_extensions(old: &X509Certificate<'_>, key: &[u8]) -> der::Result<Vec<Vec<u8>>> {
    let kept = old
        .extensions()
        .iter()
        .filter(|one| match one.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(_) => old.public_key().raw == key,
            ParsedExtension::AuthorityKeyIdentifier(_)
            | ParsedExtension::AuthorityInfoAccess(_)
            | ParsedExtension::CRLDistributionPoints(_) => false,
            ParsedExtension::ExtendedKeyUsage(_) => !old.is_ca(),
            _ => true,
        });
    kept.map(|one| encode_extension(one.oid.as_bytes(), one.critical, one.value))
        .collect()
}

/// Go ignores a wrong authority key identifier, but OpenSSL rejects the certificate.
fn identify_authority(authority: &X509Certificate<'_>) -> der::Result<Option<Vec<u8>>> {
    for extension in authority.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            let id = AnyRef::new(TagNumber(0).context_specific(false), id.0)?.to_der()?;
            let oid = rfc5280::ID_CE_AUTHORITY_KEY_IDENTIFIER;
            return encode_extension(oid.as_bytes(), false, &join_elements(Tag::Sequence, &[id])?)
                .map(Some);
        }
    }
    Ok(None)
}

impl IssuedCertificate {
    /// Its SubjectPublicKeyInfo, in DER.
    pub fn public_key(&self) -> Vec<u8> {
        self.parse()
            .map(|parsed| parsed.public_key().raw.to_vec())
            .unwrap_or_default()
    }

    /// Empty if the subject has none.
    pub fn common_name(&self) -> &str {
        let mut parts = self.subject.split([',', '+']);
        parts
            .find_map(|part| part.trim().strip_prefix("CN="))
            .unwrap_or_default()
    }

    /// Whether a TLS server may present it, and whether a client may.
    pub fn tls_usages(&self) -> [bool; 2] {
        let usages = self.parse().ok().and_then(|parsed| {
            let usage = parsed.extended_key_usage().ok()??.value;
            Some([
                usage.server_auth || usage.any,
                usage.client_auth || usage.any,
            ])
        });
        usages.unwrap_or([true; 2])
    }

    /// Returns a certificate with this one's subject, names and usages, for the public `key` (SubjectPublicKeyInfo, DER). For a CA and its
    /// own key, that is a cross-certificate. It can't be revoked, so it vouches only for servers, and lets no client in.
    ///
    /// # Errors
    /// As for [`Self::renewal`].
    pub fn rekey(
        &self,
        authority: &Self,
        key: &[u8],
        validity: [Timestamp; 2],
    ) -> Result<UnsignedCertificate, String> {
        let issuer = authority.parse()?;
        self.reissue(authority, validity, |old| {
            let mut fields = vec![old.subject().as_raw().to_vec(), key.to_vec()];
            let mut extensions = copy_extensions(old, key)?;
            if old.is_ca() {
                let servers =
                    join_elements(Tag::Sequence, &[rfc5280::ID_KP_SERVER_AUTH.to_der()?])?;
                extensions.push(encode_extension(
                    rfc5280::ID_CE_EXT_KEY_USAGE.as_bytes(),
                    false,
                    &servers,
                )?);
            }
            // X.509 v1 has none.
            if !extensions.is_empty() {
                extensions.extend(identify_authority(&issuer)?);
                let list = join_elements(Tag::Sequence, &extensions)?;
                fields.push(join_elements(EXTENSIONS.context_specific(true), &[list])?);
            }
            Ok(fields.concat())
        })
    }

    /// The same as a signing request (RFC 2986), which the private part of `key` has to sign.
    ///
    /// # Errors
    /// The key is neither RSA nor ECDSA.
    pub fn signing_request(&self, key: &[u8]) -> Result<UnsignedCertificate, String> {
        let old = self.parse()?;
        let encode = || {
            let extensions = join_elements(Tag::Sequence, &copy_extensions(&old, key)?)?;
            let attribute = [
                rfc5912::ID_EXTENSION_REQ.to_der()?,
                join_elements(Tag::Set, &[extensions])?,
            ];
            let attributes = [join_elements(Tag::Sequence, &attribute)?];
            let fields = [
                0u8.to_der()?,
                old.subject().as_raw().to_vec(),
                key.to_vec(),
                join_elements(TagNumber(0).context_specific(true), &attributes)?,
            ];
            join_elements(Tag::Sequence, &fields)
        };
        Ok(UnsignedCertificate {
            to_sign: encode().map_err(|error| {
                format!(
                    "the request for '{}' can't be written: {error}",
                    self.subject
                )
            })?,
            algorithm: choose_algorithm(key, &self.subject)?,
        })
    }
}

impl UnsignedCertificate {
    /// The PEM text of a [signing request](IssuedCertificate::signing_request).
    pub fn finish_request(&self, signature: &[u8]) -> Option<String> {
        Some(encode_pem(
            "CERTIFICATE REQUEST",
            &self.add_signature(signature)?,
        ))
    }
}
