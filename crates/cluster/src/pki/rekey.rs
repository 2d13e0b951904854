//! Issues a certificate like an existing one, for another key and from another CA. If that CA's key
//! is elsewhere, builds the signing request instead.

use super::reissue::{
    EXTENSIONS, IssuedCertificate, UnsignedCertificate, choose_algorithm, encode_extension,
    encode_pem, join_elements, rename_subject,
};
use der::asn1::AnyRef;
use der::oid::db::{rfc5280, rfc5912};
use der::{Encode, Tag, TagNumber};
use jiff::Timestamp;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, KeyUsages};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};

/// Returns the extensions of the certificate that replaces `old`, for the public `key`.
fn choose_extensions(old: &X509Certificate<'_>, key: &[u8]) -> der::Result<Vec<Vec<u8>>> {
    // X.509 v1 has no extensions.
    if old.is_ca() || old.extensions().is_empty() {
        copy_extensions(old, key)
    } else {
        build_leaf_extensions(old, key)
    }
}

/// Builds a fixed set of extensions, filled with the parsed names and usages of `old`. No raw bytes
/// are copied: somebody who stole the CA key may have made `old`, and Go may read something in it
/// that kopsrun's parser doesn't.
fn build_leaf_extensions(old: &X509Certificate<'_>, key: &[u8]) -> der::Result<Vec<Vec<u8>>> {
    let is_rsa = SubjectPublicKeyInfo::from_der(key).is_ok_and(|(_, info)| {
        info.algorithm.algorithm.as_bytes() == rfc5912::RSA_ENCRYPTION.as_bytes()
    });
    let mut key_usage = KeyUsage(KeyUsages::DigitalSignature.into());
    if is_rsa {
        key_usage.0 |= KeyUsages::KeyEncipherment;
    }
    let no_ca = BasicConstraints {
        ca: false,
        path_len_constraint: None,
    };
    let mut extensions = vec![
        encode_extension(
            rfc5280::ID_CE_BASIC_CONSTRAINTS.as_bytes(),
            true,
            &no_ca.to_der()?,
        )?,
        encode_extension(
            rfc5280::ID_CE_KEY_USAGE.as_bytes(),
            true,
            &key_usage.to_der()?,
        )?,
    ];

    let usages = [rfc5280::ID_KP_SERVER_AUTH, rfc5280::ID_KP_CLIENT_AUTH]
        .into_iter()
        .zip(read_tls_usages(old));
    let usages: Vec<_> = usages
        .filter(|(_, is_allowed)| *is_allowed)
        .map(|(oid, _)| oid)
        .collect();
    if usages.is_empty() {
        // Without the extension, the certificate would be valid for every purpose.
        return Err(der::ErrorKind::Failed.into());
    }
    extensions.push(encode_extension(
        rfc5280::ID_CE_EXT_KEY_USAGE.as_bytes(),
        false,
        &usages.to_der()?,
    )?);

    let listed = old
        .subject_alternative_name()
        .map_err(|_| der::ErrorKind::Failed)?;
    let mut names = Vec::new();
    for name in listed.iter().flat_map(|list| &list.value.general_names) {
        // The tag numbers are those of RFC 5280, 4.2.1.6.
        let (tag, bytes) = match name {
            GeneralName::RFC822Name(text) => (1, text.as_bytes()),
            GeneralName::DNSName(text) => (2, text.as_bytes()),
            GeneralName::URI(text) => (6, text.as_bytes()),
            GeneralName::IPAddress(bytes) => (7, *bytes),
            _ => continue,
        };
        names.push(AnyRef::new(TagNumber(tag).context_specific(false), bytes)?.to_der()?);
    }
    if !names.is_empty() {
        let is_critical = old.subject().iter().next().is_none();
        let names = join_elements(Tag::Sequence, &names)?;
        extensions.push(encode_extension(
            rfc5280::ID_CE_SUBJECT_ALT_NAME.as_bytes(),
            is_critical,
            &names,
        )?);
    }
    Ok(extensions)
}

/// Returns whether the certificate is valid for a TLS server, and for a TLS client.
fn read_tls_usages(certificate: &X509Certificate<'_>) -> [bool; 2] {
    match certificate.extended_key_usage() {
        Ok(Some(usage)) => [
            usage.value.server_auth || usage.value.any,
            usage.value.client_auth || usage.value.any,
        ],
        _ => [true; 2],
    }
}

/// Returns the extensions of `old`, except those about its issuer, the extended key usage of a CA
/// and, if `key` is another key, the subject key identifier.
fn copy_extensions(old: &X509Certificate<'_>, key: &[u8]) -> der::Result<Vec<Vec<u8>>> {
    let kept = old
        .extensions()
        .iter()
        .filter(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(_) => old.public_key().raw == key,
            ParsedExtension::AuthorityKeyIdentifier(_)
            | ParsedExtension::AuthorityInfoAccess(_)
            | ParsedExtension::CRLDistributionPoints(_) => false,
            ParsedExtension::ExtendedKeyUsage(_) => !old.is_ca(),
            _ => true,
        });
    kept.map(|extension| {
        encode_extension(
            extension.oid.as_bytes(),
            extension.critical,
            extension.value,
        )
    })
    .collect()
}

/// Returns the authority key identifier for this CA, or `None` if the CA has no key identifier. Go
/// ignores a wrong one, but OpenSSL rejects the certificate.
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
    /// Returns the certificate's SubjectPublicKeyInfo, in DER.
    pub fn public_key(&self) -> Vec<u8> {
        self.parse()
            .map(|parsed| parsed.public_key().raw.to_vec())
            .unwrap_or_default()
    }

    /// Returns the subject's common name, or an empty string if it has none.
    pub fn common_name(&self) -> &str {
        let mut parts = self.subject.split([',', '+']);
        parts
            .find_map(|part| part.trim().strip_prefix("CN="))
            .unwrap_or_default()
    }

    /// Returns whether a TLS server may present the certificate, and whether a client may.
    pub fn tls_usages(&self) -> [bool; 2] {
        self.parse()
            .map_or([true; 2], |parsed| read_tls_usages(&parsed))
    }

    /// Returns true if kopsrun's parser has read the whole subject and all extensions. Otherwise
    /// another parser may find more in them, such as a group or the right to sign.
    pub fn is_fully_parsed(&self) -> bool {
        let Ok(parsed) = self.parse() else {
            return false;
        };
        let subject = rename_subject(parsed.subject(), &str::to_owned);
        let mut extensions = parsed.extensions().iter();
        subject.is_ok_and(|written| written == parsed.subject().as_raw())
            && parsed.extensions_map().is_ok()
            && extensions.all(|extension| extension.parsed_extension().error().is_none())
    }

    /// Returns a certificate with this one's subject, names and usages, for the public `key`
    /// (SubjectPublicKeyInfo, DER). For a CA and its own key, that is a cross-certificate. A
    /// cross-certificate can't be revoked, so it is valid only for servers, never for clients.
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
            let mut extensions = choose_extensions(old, key)?;
            if old.is_ca() {
                let servers =
                    join_elements(Tag::Sequence, &[rfc5280::ID_KP_SERVER_AUTH.to_der()?])?;
                extensions.push(encode_extension(
                    rfc5280::ID_CE_EXT_KEY_USAGE.as_bytes(),
                    false,
                    &servers,
                )?);
            }

            // X.509 v1 has no extensions.
            if !extensions.is_empty() {
                extensions.extend(identify_authority(&issuer)?);
                let list = join_elements(Tag::Sequence, &extensions)?;
                fields.push(join_elements(EXTENSIONS.context_specific(true), &[list])?);
            }
            Ok(fields.concat())
        })
    }

    /// Like [`Self::rekey`], but returns a signing request (RFC 2986), which the private part of
    /// `key` has to sign.
    ///
    /// # Errors
    /// The key is neither RSA nor ECDSA.
    pub fn signing_request(&self, key: &[u8]) -> Result<UnsignedCertificate, String> {
        let old = self.parse()?;
        let encode = || {
            let extensions = join_elements(Tag::Sequence, &choose_extensions(&old, key)?)?;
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
    /// Adds the signature to a [signing request](IssuedCertificate::signing_request), and returns
    /// its PEM text. Returns `None` if it can't be encoded.
    pub fn finish_request(&self, signature: &[u8]) -> Option<String> {
        Some(encode_pem(
            "CERTIFICATE REQUEST",
            &self.add_signature(signature)?,
        ))
    }
}
