//! `password_hash`: the hashes of crypt(3) with SHA-512, SHA-256, MD5 and bcrypt, and those of Apache, LDAP and PBKDF2, as passlib makes them.
//! Algorithms: <https://www.akkadia.org/drepper/SHA-crypt.txt>, and FreeBSD's MD5-crypt.

use super::text::with_trust_of;
use super::{FilterEntry, bcrypt, filter};
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, optional_int, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::value::Value;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use md5::Md5;
use rand::RngExt;
use sha1::Sha1;
use sha2::{Digest, Sha256, Sha512};

pub(super) const FILTERS: &[FilterEntry] = &[filter(
    "password_hash",
    password_hash,
    (
        "'secret' | password_hash('md5', 'saltsalt')",
        "'$1$saltsalt$9xy1btjgzLYfb7hivXtC//'",
    ),
)];

const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

fn password_hash(interp: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let names = ["hashtype", "salt", "salt_size", "rounds", "ident"];
    let [kind, salt, size, rounds, ident] = args.bind("password_hash", names)?;
    let kind = kind.map_or_else(|| Ok("sha512".to_owned()), |kind| text_of(&kind))?;
    let kind = match kind.as_str() {
        "md5" | "sha256" | "sha512" => format!("{kind}_crypt"),
        "blowfish" => "bcrypt".to_owned(),
        _ => kind,
    };
    let given = |value: Option<Value>| {
        let value = value.filter(|value| value.truthy() || value.is_undefined());
        value.as_ref().map(text_of).transpose()
    };
    let options = HashOptions {
        salt: given(salt)?,
        salt_size: optional_int("salt_size", size)?.and_then(|size| usize::try_from(size).ok()),
        rounds: optional_int("rounds", rounds)?,
        ident: given(ident)?,
    };
    interp.trail.note_volatile(options.salt.is_none());
    let hash = hash_password(&kind, text_of(value)?.as_bytes(), options)?;
    Ok(with_trust_of(value, hash))
}

/// The settings of a hash. Those that aren't given are Ansible's.
#[derive(Default)]
pub struct HashOptions {
    pub salt: Option<String>,
    pub salt_size: Option<usize>,
    pub rounds: Option<i64>,
    pub ident: Option<String>,
}

impl HashOptions {
    fn salt(&self, size: usize) -> String {
        let random = || random_salt(self.salt_size.unwrap_or(size).min(1024));
        self.salt.clone().unwrap_or_else(random)
    }

    fn crypt_salt(&self, kind: &str, longest: usize) -> EvalResult<String> {
        let salt = self.salt(longest);
        if salt.len() > longest || !salt.bytes().all(|byte| DIGITS.contains(&byte)) {
            return Err(TemplateError::new(format!(
                "the salt of {kind} must be at most {longest} characters from letters, digits, `.` and `/`"
            )));
        }
        Ok(salt)
    }

    fn rounds(&self, kind: &str, least: u32, default: i64) -> EvalResult<u32> {
        let rounds = self.rounds.filter(|rounds| *rounds != 0).unwrap_or(default);
        let valid = u32::try_from(rounds).ok();
        let valid = valid.filter(|rounds| (least..=999_999_999).contains(rounds));
        valid.ok_or_else(|| {
            TemplateError::new(format!(
                "{kind} takes {least} to 999999999 rounds, not {rounds}"
            ))
        })
    }
}

/// The hash of a secret. `kind` is passlib's name of the scheme.
pub fn hash_password(kind: &str, secret: &[u8], options: HashOptions) -> EvalResult<String> {
    type KeyDerivation = fn(&[u8], &[u8], u32, &mut [u8]);
    let derive =
        |id: &str, size: usize, rounds: i64, derive: KeyDerivation| -> EvalResult<String> {
            let (salt, rounds) = (options.salt(16), options.rounds(kind, 1, rounds)?);
            let mut key = vec![0; size];
            derive(secret, salt.as_bytes(), rounds, &mut key);
            let encode = |bytes: &[u8]| STANDARD_NO_PAD.encode(bytes).replace('+', ".");
            let (salt, key) = (encode(salt.as_bytes()), encode(&key));
            Ok(format!("${id}${rounds}${salt}${key}"))
        };
    Ok(match kind {
        "sha512_crypt" => {
            let salt = options.crypt_salt(kind, 16)?;
            let rounds = options.rounds(kind, 1000, 656_000)?;
            sha_crypt::<Sha512>("6", secret, &salt, rounds, &ORDER_512)
        }
        "sha256_crypt" => {
            let salt = options.crypt_salt(kind, 16)?;
            let rounds = options.rounds(kind, 1000, 535_000)?;
            sha_crypt::<Sha256>("5", secret, &salt, rounds, &ORDER_256)
        }
        "md5_crypt" => md5_crypt("$1$", secret, &options.crypt_salt(kind, 8)?),
        "apr_md5_crypt" => md5_crypt("$apr1$", secret, &options.crypt_salt(kind, 8)?),
        "bcrypt" => bcrypt::hash(
            secret,
            &bcrypt::BcryptOptions {
                salt: options.salt,
                rounds: options.rounds,
                ident: options.ident,
            },
        )?,
        "pbkdf2_sha1" => derive("pbkdf2", 20, 131_000, pbkdf2::pbkdf2_hmac::<Sha1>)?,
        "pbkdf2_sha256" => derive("pbkdf2-sha256", 32, 29_000, pbkdf2::pbkdf2_hmac::<Sha256>)?,
        "pbkdf2_sha512" => derive("pbkdf2-sha512", 64, 25_000, pbkdf2::pbkdf2_hmac::<Sha512>)?,
        "ldap_salted_md5" => ldap_hash::<Md5>("SMD5", secret, &options.salt(4)),
        "ldap_salted_sha1" => ldap_hash::<Sha1>("SSHA", secret, &options.salt(4)),
        "ldap_salted_sha256" => ldap_hash::<Sha256>("SSHA256", secret, &options.salt(8)),
        "ldap_salted_sha512" => ldap_hash::<Sha512>("SSHA512", secret, &options.salt(8)),
        "ldap_md5_crypt" | "ldap_sha256_crypt" | "ldap_sha512_crypt" | "ldap_bcrypt" => {
            let hash = hash_password(kind.trim_start_matches("ldap_"), secret, options)?;
            format!("{{CRYPT}}{hash}")
        }
        _ => {
            return Err(
                TemplateError::new(format!("the hash '{kind}' isn't supported")).hint(
                    "Known: sha512_crypt, sha256_crypt, md5_crypt, bcrypt, apr_md5_crypt, pbkdf2_sha512, ldap_salted_sha1 and their kin.",
                ),
            );
        }
    })
}

/// RFC 2307: the digest of secret and salt, then the salt.
fn ldap_hash<D: Digest>(id: &str, secret: &[u8], salt: &str) -> String {
    let digest = D::new().chain_update(secret).chain_update(salt).finalize();
    let bytes = [&digest[..], salt.as_bytes()].concat();
    format!("{{{id}}}{}", STANDARD.encode(bytes))
}

/// A salt that every scheme takes.
pub fn random_salt(size: usize) -> String {
    let mut random = rand::rng();
    (0..size)
        .map(|_| char::from(DIGITS[random.random_range(0..DIGITS.len())]))
        .collect()
}

/// Three bytes (the first the highest) as some digits, the lowest first.
fn digits(out: &mut String, bytes: [u8; 3], count: usize) {
    let mut word = u32::from(bytes[0]) << 16 | u32::from(bytes[1]) << 8 | u32::from(bytes[2]);
    for _ in 0..count {
        out.push(char::from(
            DIGITS[usize::try_from(word & 0x3f).unwrap_or(0)],
        ));
        word >>= 6;
    }
}

/// How many bytes of each rotation of three, and the order in which the bytes are written.
type RotationOrder = ([usize; 3], [usize; 3], usize, usize);

/// First triple, how a triple follows from the one before, how many there are, digits of the rest.
const ORDER_512: RotationOrder = ([0, 21, 42], [1, 2, 0], 63, 2);
const ORDER_256: RotationOrder = ([0, 10, 20], [2, 0, 1], 30, 3);

/// SHA-crypt over either digest.
fn sha_crypt<D: Digest>(
    id: &str,
    secret: &[u8],
    salt: &str,
    rounds: u32,
    order: &RotationOrder,
) -> String {
    let salt = salt.as_bytes();
    let repeated =
        |bytes: &[u8], len: usize| -> Vec<u8> { bytes.iter().copied().cycle().take(len).collect() };
    let other = D::new()
        .chain_update(secret)
        .chain_update(salt)
        .chain_update(secret)
        .finalize();
    let mut first = D::new().chain_update(secret).chain_update(salt);
    first.update(repeated(&other, secret.len()));
    let mut bits = secret.len();
    while bits > 0 {
        first.update(if bits & 1 == 1 { &other[..] } else { secret });
        bits >>= 1;
    }
    let mut digest = first.finalize();
    let mut all = D::new();
    for _ in 0..secret.len() {
        all.update(secret);
    }
    let secret_bytes = repeated(&all.finalize(), secret.len());
    let mut all = D::new();
    for _ in 0..16 + usize::from(digest[0]) {
        all.update(salt);
    }
    let salt_bytes = repeated(&all.finalize(), salt.len());
    for round in 0..rounds {
        let odd = round & 1 == 1;
        let mut next = D::new();
        next.update(if odd { &secret_bytes[..] } else { &digest[..] });
        if round % 3 != 0 {
            next.update(&salt_bytes);
        }
        if round % 7 != 0 {
            next.update(&secret_bytes);
        }
        next.update(if odd { &digest[..] } else { &secret_bytes[..] });
        digest = next.finalize();
    }
    let mut out = format!("${id}$");
    if rounds != 5000 {
        out.push_str(&format!("rounds={rounds}$"));
    }
    out.push_str(&String::from_utf8_lossy(salt));
    out.push('$');
    let (mut triple, turn, whole, rest) = *order;
    for _ in 0..whole / 3 {
        digits(&mut out, triple.map(|at| digest[at]), 4);
        triple = turn.map(|from| triple[from] + 1);
    }
    let last = if digest.len() > 32 {
        [0, 0, digest[63]]
    } else {
        [0, digest[31], digest[30]]
    };
    digits(&mut out, last, rest);
    out
}

fn md5_crypt(prefix: &str, secret: &[u8], salt: &str) -> String {
    let salt = salt.as_bytes();
    let other = Md5::new()
        .chain_update(secret)
        .chain_update(salt)
        .chain_update(secret)
        .finalize();
    let mut first = Md5::new()
        .chain_update(secret)
        .chain_update(prefix)
        .chain_update(salt);
    first.update(
        other
            .iter()
            .copied()
            .cycle()
            .take(secret.len())
            .collect::<Vec<u8>>(),
    );
    let mut bits = secret.len();
    while bits > 0 {
        first.update(if bits & 1 == 1 { &[0] } else { &secret[..1] });
        bits >>= 1;
    }
    let mut digest = first.finalize();
    for round in 0..1000 {
        let odd = round & 1 == 1;
        let mut next = Md5::new();
        next.update(if odd { secret } else { &digest[..] });
        if round % 3 != 0 {
            next.update(salt);
        }
        if round % 7 != 0 {
            next.update(secret);
        }
        next.update(if odd { &digest[..] } else { secret });
        digest = next.finalize();
    }
    let mut out = format!("{prefix}{}$", String::from_utf8_lossy(salt));
    for at in 0..5 {
        let last = if at == 4 { 5 } else { at + 12 };
        digits(&mut out, [digest[at], digest[at + 6], digest[last]], 4);
    }
    digits(&mut out, [0, 0, digest[11]], 2);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_those_of_crypt() {
        assert_eq!(
            sha_crypt::<Sha512>("6", b"secret", "saltsalt", 1000, &ORDER_512),
            "$6$rounds=1000$saltsalt$LAV5VE5Y7w1d73x1mFNspYWUpazfmwv2SoepNXNKJ/otop/Zok96Hr8Q13LEv0DRY/x8v0/crpIjl8NJSAqXV/"
        );
        assert_eq!(
            sha_crypt::<Sha256>("5", b"Hello world!", "saltstring", 5000, &ORDER_256),
            "$5$saltstring$5B8vYYiY.CVt1RlTTf8KbXBH3hsxY/GNooZaBBGWEc5"
        );
        assert_eq!(
            md5_crypt("$1$", b"secret", "saltsalt"),
            "$1$saltsalt$9xy1btjgzLYfb7hivXtC//"
        );
    }
}
