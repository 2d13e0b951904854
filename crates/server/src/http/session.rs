//! What a browser keeps after somebody has signed in: his name and an end, signed with a key that this process alone has. So a
//! restart signs everybody out, and only those who sign out themselves have to be remembered.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use jiff::{SignedDuration, Timestamp};
use kopsrun_healing::notify::tokens_match;
use rand::RngExt;
use sha2::Sha256;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A working day with its night shift.
pub(super) const LASTS: SignedDuration = SignedDuration::from_hours(12);

pub(super) struct SessionStore {
    key: [u8; 32],
    /// Sessions that were ended before their time, and when that would have come.
    ended: Mutex<BTreeMap<String, i64>>,
}

impl SessionStore {
    pub fn new() -> Self {
        Self {
            key: rand::rng().random(),
            ended: Mutex::default(),
        }
    }

    fn sign(&self, text: &str) -> Option<String> {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.key).ok()?;
        mac.update(text.as_bytes());
        Some(URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()))
    }

    pub fn begin(&self, name: &str, now: Timestamp) -> String {
        let end = now.saturating_add(LASTS).unwrap_or(now);
        let text = format!("{}.{}", URL_SAFE_NO_PAD.encode(name), end.as_second());
        let signature = self.sign(&text).unwrap_or_default();
        format!("{text}.{signature}")
    }

    fn lock_ended(&self) -> MutexGuard<'_, BTreeMap<String, i64>> {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Nobody comes in with it any more.
    pub fn end(&self, session: &str, now: Timestamp) {
        if let Some((_, end)) = self.read(session, now) {
            let mut ended = self.lock_ended();
            ended.retain(|_, end| *end > now.as_second());
            ended.insert(session.to_owned(), end);
        }
    }

    /// Whose session it is, while it lasts.
    pub fn name(&self, session: &str, now: Timestamp) -> Option<String> {
        let (name, _) = self.read(session, now)?;
        (!self.lock_ended().contains_key(session)).then_some(name)
    }

    /// The name and the end in a session that is ours and not over.
    fn read(&self, session: &str, now: Timestamp) -> Option<(String, i64)> {
        let (text, signature) = session.rsplit_once('.')?;
        let right = self.sign(text)?;
        if !tokens_match(signature.as_bytes(), right.as_bytes()) {
            return None;
        }
        let (name, end) = text.split_once('.')?;
        let end: i64 = end.parse().ok()?;
        let name = URL_SAFE_NO_PAD.decode(name).ok()?;
        let name = String::from_utf8(name).ok()?;
        (now.as_second() < end).then_some((name, end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_can_make_a_session_of_his_own() {
        let (sessions, now) = (SessionStore::new(), Timestamp::UNIX_EPOCH);
        let session = sessions.begin("alice", now);
        assert_eq!(sessions.name(&session, now).as_deref(), Some("alice"));
        assert_eq!(SessionStore::new().name(&session, now), None);
        let bob = format!(
            "{}{}",
            URL_SAFE_NO_PAD.encode("bob"),
            &session[session.find('.').expect("a dot")..]
        );
        assert_eq!(sessions.name(&bob, now), None);
        assert_eq!(sessions.name(&session, now + LASTS), None);
        assert_eq!(sessions.name("", now), None);
    }

    #[test]
    fn who_signs_out_is_out() {
        let (sessions, now) = (SessionStore::new(), Timestamp::UNIX_EPOCH);
        let later = now + SignedDuration::from_secs(1);
        let (one, other) = (sessions.begin("alice", now), sessions.begin("alice", later));
        sessions.end(&one, now);
        assert_eq!(sessions.name(&one, now), None);
        assert_eq!(sessions.name(&other, now).as_deref(), Some("alice"));
    }
}
