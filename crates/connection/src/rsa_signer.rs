//! RSA signatures for logins, made by ring. The time that the crate `rsa` takes to sign tells a host something about the key.

use num_bigint::BigUint;
use ring::rand::SystemRandom;
use ring::rsa::{KeyPair, KeyPairComponents, PublicKeyComponents};
use ring::signature::{RSA_PKCS1_SHA256, RSA_PKCS1_SHA512};
use russh::keys::agent::AgentIdentity;
use russh::keys::ssh_encoding::Encode;
use russh::keys::{HashAlg, PrivateKey};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct RsaSigner(Arc<KeyPair>);

impl RsaSigner {
    /// Returns `None` for other keys than RSA, and for those that ring refuses: it takes 2048, 3072 and 4096 bits.
    pub(super) fn new(key: &PrivateKey) -> Option<Self> {
        let pair = key.key_data().rsa()?;
        let private = pair.private();
        let exponent = BigUint::from_bytes_be(private.d().as_bytes());
        // OpenSSH's format lacks the exponents for the two primes.
        let reduce_exponent = |prime: &[u8]| {
            let prime = BigUint::from_bytes_be(prime);
            (prime.bits() > 1).then(|| (&exponent % (prime - 1u8)).to_bytes_be())
        };

        let for_p = reduce_exponent(private.p().as_bytes())?;
        let for_q = reduce_exponent(private.q().as_bytes())?;
        let components = KeyPairComponents {
            public_key: PublicKeyComponents {
                n: pair.public().n().as_bytes(),
                e: pair.public().e().as_bytes(),
            },
            d: private.d().as_bytes(),
            p: private.p().as_bytes(),
            q: private.q().as_bytes(),
            dP: for_p.as_slice(),
            dQ: for_q.as_slice(),
            qInv: private.iqmp().as_bytes(),
        };
        let pair = KeyPair::from_components(&components).ok()?;
        Some(Self(Arc::new(pair)))
    }

    /// Appends the signature of `request` to it, in the form of RFC 8332.
    fn append_signature(&self, hash: Option<HashAlg>, request: &mut Vec<u8>) -> Option<()> {
        let (name, padding) = match hash {
            Some(HashAlg::Sha512) => ("rsa-sha2-512", &RSA_PKCS1_SHA512),
            _ => ("rsa-sha2-256", &RSA_PKCS1_SHA256),
        };
        let mut signature = vec![0; self.0.public().modulus_len()];
        let random = SystemRandom::new();
        self.0
            .sign(padding, &random, request, &mut signature)
            .ok()?;

        let mut blob = Vec::new();
        name.encode(&mut blob).ok()?;
        signature.as_slice().encode(&mut blob).ok()?;
        blob.as_slice().encode(request).ok()
    }
}

/// Why a [`russh::Signer`] of ours gave no signature.
pub(super) enum SignerFault {
    /// The host asked for a signature, and none was made.
    NoSignature,
    ConnectionEnded,
}

impl From<russh::SendError> for SignerFault {
    fn from(_: russh::SendError) -> Self {
        Self::ConnectionEnded
    }
}

impl russh::Signer for RsaSigner {
    type Error = SignerFault;

    async fn auth_sign(
        &mut self,
        _key: &AgentIdentity,
        hash: Option<HashAlg>,
        mut request: Vec<u8>,
    ) -> Result<Vec<u8>, SignerFault> {
        self.append_signature(hash, &mut request)
            .ok_or(SignerFault::NoSignature)?;
        Ok(request)
    }
}
