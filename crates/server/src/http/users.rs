//! People and programs, what shows that they are who they say, and what they may do.

use super::session::SessionStore;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use kopsrun_healing::notify::tokens_match;
use rand::RngExt;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use sha2::{Digest, Sha256};
use std::sync::{Mutex, PoisonError};

/// How hashes of tokens begin.
const HASH: &str = "sha256:";

/// Permissions of a user. An operator also has those of a viewer.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum UserRole {
    /// View everything.
    Viewer,
    /// Start, cancel and resume runs, pause healing.
    Operator,
}

/// A user who can sign in.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfiguredUser {
    pub name: String,
    pub role: UserRole,
    /// The token's hash (`sha256:…`), as `kopsrun serve token` prints it. The token itself is not stored.
    #[serde(default)]
    pub token: Option<String>,
    /// Accept a client certificate whose common name is the user's name.
    #[serde(default)]
    pub certificate: bool,
    /// When access expires: a timestamp, or the end of a day such as `2027-01-31`.
    #[serde(default, deserialize_with = "end")]
    #[schemars(with = "Option<String>")]
    pub expires: Option<Timestamp>,
}

fn end<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let day = || {
        let day: Date = text.parse().ok()?;
        let next = day.tomorrow().ok()?;
        Some(next.to_zoned(TimeZone::UTC).ok()?.timestamp())
    };
    let time = text.parse().ok().or_else(day);
    let wrong = || serde::de::Error::custom(format!("'{text}' is not a date like 2027-01-31"));
    time.map(Some).ok_or_else(wrong)
}

impl ConfiguredUser {
    /// What is wrong with what is written.
    pub fn find_problem(&self) -> Option<String> {
        let name = &self.name;
        match &self.token {
            None if !self.certificate => Some(format!(
                "{name} has no credentials: set `certificate: true`, or create a token with kopsrun serve token"
            )),
            Some(hash) if !is_hash(hash) => Some(format!(
                "the token of {name} must be a hash like {HASH}…; create one with kopsrun serve token"
            )),
            _ => None,
        }
    }
}

fn is_hash(text: &str) -> bool {
    let hex = text.strip_prefix(HASH).unwrap_or_default();
    hex.len() == 64 && hex.chars().all(|c| c.is_ascii_hexdigit())
}

/// A new token, and the hash of it that is written into the settings.
pub fn new_token() -> (String, String) {
    let bytes: [u8; 32] = rand::rng().random();
    let token = format!("kops_{}", URL_SAFE_NO_PAD.encode(bytes));
    let hash = hash_token(&token);
    (token, hash)
}

/// Tokens are long and random, so one round is enough.
pub fn hash_token(token: &str) -> String {
    format!("{HASH}{}", hex::encode(Sha256::digest(token)))
}

/// How somebody has shown who he is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthMethod {
    Token,
    /// By something that a browser sends by itself, also when another site asks it to.
    Browser,
}

/// Somebody who is in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthenticatedUser {
    pub name: String,
    pub role: UserRole,
    pub by: AuthMethod,
}

/// A link stays in the terminal's history, so it works once and not for long.
const LINK_LASTS: SignedDuration = SignedDuration::from_mins(15);

struct SignInLink {
    hash: String,
    user: String,
    created: Timestamp,
}

pub struct UserDirectory {
    link: Mutex<Option<SignInLink>>,
    all: Vec<ConfiguredUser>,
    sessions: SessionStore,
}

impl UserDirectory {
    pub fn new(all: Vec<ConfiguredUser>) -> Self {
        Self {
            all,
            link: Mutex::default(),
            sessions: SessionStore::new(),
        }
    }

    /// The code of a link that signs this user in.
    pub fn create_link(&self, user: &str, now: Timestamp) -> String {
        let (code, hash) = new_token();
        *self.link.lock().unwrap_or_else(PoisonError::into_inner) = Some(SignInLink {
            hash,
            user: user.to_owned(),
            created: now,
        });
        code
    }

    pub fn by_link(&self, code: &str, now: Timestamp) -> Result<AuthenticatedUser, String> {
        let hash = hash_token(code);
        let mut link = self.link.lock().unwrap_or_else(PoisonError::into_inner);
        let link = link
            .take_if(|link| tokens_match(link.hash.as_bytes(), hash.as_bytes()))
            .filter(|link| now.duration_since(link.created) < LINK_LASTS)
            .ok_or("the sign-in link was already used or has expired: sign in with the token")?;
        Self::check_expiry(self.find_user(&link.user)?, AuthMethod::Browser, now)
    }

    fn check_expiry(
        person: &ConfiguredUser,
        by: AuthMethod,
        now: Timestamp,
    ) -> Result<AuthenticatedUser, String> {
        match person.expires {
            Some(end) if end <= now => Err(format!(
                "access for {} expired at {}",
                person.name,
                end.strftime("%F %T UTC")
            )),
            _ => Ok(AuthenticatedUser {
                name: person.name.clone(),
                role: person.role,
                by,
            }),
        }
    }

    /// # Errors
    /// Nobody has this token, or his time is over.
    pub fn by_token(&self, token: &str, now: Timestamp) -> Result<AuthenticatedUser, String> {
        if token.is_empty() {
            return Err("no token was sent".to_owned());
        }
        let hash = hash_token(token);
        let mut found = None;
        for person in &self.all {
            let theirs = person.token.as_deref().unwrap_or_default();
            if tokens_match(theirs.to_ascii_lowercase().as_bytes(), hash.as_bytes()) {
                found = Some(person);
            }
        }
        let person = found.ok_or_else(|| "unknown token".to_owned())?;
        Self::check_expiry(person, AuthMethod::Token, now)
    }

    fn find_user(&self, name: &str) -> Result<&ConfiguredUser, String> {
        let mut all = self.all.iter();
        let person = all.find(|person| person.name == name);
        person.ok_or_else(|| format!("unknown user {name}"))
    }

    /// By the name in a certificate that was checked.
    pub fn by_certificate(&self, name: &str, now: Timestamp) -> Result<AuthenticatedUser, String> {
        let person = self.find_user(name)?;
        if person.certificate {
            Self::check_expiry(person, AuthMethod::Browser, now)
        } else {
            Err(format!(
                "{name} is not allowed to sign in with a certificate"
            ))
        }
    }

    pub fn by_session(&self, session: &str, now: Timestamp) -> Result<AuthenticatedUser, String> {
        let name = self.sessions.name(session, now);
        let name =
            name.ok_or_else(|| "the session is no longer valid: sign in again".to_owned())?;
        Self::check_expiry(self.find_user(&name)?, AuthMethod::Browser, now)
    }

    pub fn end_session(&self, session: &str, now: Timestamp) {
        self.sessions.end(session, now);
    }

    /// What a browser keeps instead of the token.
    pub fn session(&self, guest: &AuthenticatedUser, now: Timestamp) -> String {
        self.sessions.begin(&guest.name, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn person(text: &str) -> ConfiguredUser {
        serde_json::from_str(text).expect("a person")
    }

    #[test]
    fn a_token_lets_in_until_its_end() {
        let (token, hash) = new_token();
        let text = format!(
            r#"{{"name":"alice","role":"viewer","token":"{hash}","expires":"2026-12-31"}}"#
        );
        let alice = person(&text);
        assert_eq!(alice.find_problem(), None);
        let people = UserDirectory::new(vec![alice]);
        let time = |text: &str| text.parse::<Timestamp>().expect("a time");
        let (then, later) = (time("2026-12-31T23:00:00Z"), time("2027-01-01T00:00:00Z"));
        let guest = people.by_token(&token, then).expect("she is in");
        assert_eq!(
            (guest.name.as_str(), guest.role),
            ("alice", UserRole::Viewer)
        );
        assert!(
            people
                .by_token(&token, later)
                .expect_err("over")
                .contains("expired")
        );
        assert!(people.by_token("kops_other", then).is_err());
        assert!(people.by_token("", then).is_err());

        let session = people.session(&guest, then);
        assert_eq!(
            people.by_session(&session, then).expect("she is in").by,
            AuthMethod::Browser
        );
        assert!(people.by_session(&session, later).is_err());
        assert!(people.by_certificate("alice", then).is_err());
    }

    #[test]
    fn a_link_works_once_and_not_for_long() {
        let owner = person(r#"{"name":"owner","role":"operator"}"#);
        let (people, now) = (UserDirectory::new(vec![owner]), Timestamp::UNIX_EPOCH);
        let code = people.create_link("owner", now);
        assert!(people.by_link("", now).is_err() && people.by_token(&code, now).is_err());
        assert!(people.by_link(&code, now).is_ok());
        assert!(people.by_link(&code, now).is_err());
        let code = people.create_link("owner", now);
        assert!(people.by_link(&code, now + LINK_LASTS).is_err());
    }

    #[test]
    fn somebody_without_a_proof_is_a_mistake() {
        assert!(
            person(r#"{"name":"a","role":"viewer"}"#)
                .find_problem()
                .is_some()
        );
        assert!(
            person(r#"{"name":"a","role":"viewer","token":"secret"}"#)
                .find_problem()
                .is_some()
        );
        assert!(
            person(r#"{"name":"a","role":"viewer","certificate":true}"#)
                .find_problem()
                .is_none()
        );
    }
}
