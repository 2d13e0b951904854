//! Derives the public key from a private key, to match it with a certificate. It reads PKCS #1, SEC 1 (RFC 5915) and PKCS #8.

use der::asn1::{AnyRef, BitStringRef};
use der::{Decode, TagNumber, Tagged};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, EcdsaKeyPair, Ed25519KeyPair,
    KeyPair, RsaKeyPair,
};

/// Returns the public key's bits as they appear in a certificate, or `None` for an unsupported
/// format or algorithm. `label` is the label of the private key's PEM block.
pub fn public_key(label: &str, der: &[u8]) -> Option<Vec<u8>> {
    match label {
        "RSA PRIVATE KEY" => rsa(RsaKeyPair::from_der(der)),
        "EC PRIVATE KEY" => sec1(der),
        "PRIVATE KEY" => pkcs8(der),
        _ => None,
    }
}

fn rsa(pair: Result<RsaKeyPair, ring::error::KeyRejected>) -> Option<Vec<u8>> {
    pair.ok().map(|pair| pair.public_key().as_ref().to_vec())
}

fn pkcs8(der: &[u8]) -> Option<Vec<u8>> {
    let random = SystemRandom::new();
    let curves = [
        &ECDSA_P256_SHA256_ASN1_SIGNING,
        &ECDSA_P384_SHA384_ASN1_SIGNING,
    ];
    let parse_with_curve = |curve| EcdsaKeyPair::from_pkcs8(curve, der, &random).ok();
    rsa(RsaKeyPair::from_pkcs8(der))
        .or_else(|| {
            let pair = curves.into_iter().find_map(parse_with_curve)?;
            Some(pair.public_key().as_ref().to_vec())
        })
        .or_else(|| {
            let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok()?;
            Some(pair.public_key().as_ref().to_vec())
        })
}

/// Reads the public key that is embedded in a SEC 1 private key:
/// `ECPrivateKey ::= SEQUENCE { version, privateKey, parameters [0], publicKey [1] BIT STRING }`.
fn sec1(der: &[u8]) -> Option<Vec<u8>> {
    let (fields, _) = Vec::<AnyRef<'_>>::from_der_partial(der).ok()?;
    // The field `[1]` wraps another element, which DER calls "constructed".
    let is_constructed = true;
    let tag = TagNumber(1).context_specific(is_constructed);
    let public_key = fields.into_iter().find(|field| field.tag() == tag)?;
    let bits = BitStringRef::from_der(public_key.value()).ok()?;
    Some(bits.raw_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::PublicKeyData;

    #[test]
    fn sec1_key_gives_its_public_key_unless_truncated() {
        let pair = rcgen::KeyPair::generate().expect("a key");
        // The third field of PKCS #8 is the key in the format of SEC 1.
        let fields = Vec::<AnyRef<'_>>::from_der(pair.serialized_der()).expect("PKCS #8");
        let key = fields[2].value();
        assert_eq!(
            public_key("EC PRIVATE KEY", key).as_deref(),
            Some(pair.der_bytes())
        );
        assert_eq!(public_key("EC PRIVATE KEY", &key[..key.len() - 1]), None);
    }
}
