//! Unknown host keys are collected, so that a person answers one question for all hosts that are connected to together.
//!
//! No connection waits for the answer: sshd would drop it, and it would keep other hosts from their turn. It is made again afterwards.

use super::settings::{HostKeyQuestion, SshPrompt};
use super::ssh::lock;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Hosts of one command don't all begin to connect in the same instant.
const LATE_START: Duration = Duration::from_millis(200);
/// A host that is unreachable delays the question no longer than this.
const SLOW_HOST: Duration = Duration::from_secs(3);

pub(super) struct HostKeyQuestions {
    prompt: Arc<dyn SshPrompt>,
    /// How many connections are being made. Each may bring another key.
    attempts: watch::Sender<usize>,
    waiting: Mutex<Vec<HostKeyQuestion>>,
    /// By name and fingerprint: an answer holds only for the key that was shown.
    answers: Mutex<HashMap<(String, String), bool>>,
    /// Held while keys are collected and the person thinks.
    turn: tokio::sync::Mutex<()>,
}

/// Counts as a connection that is being made, until it is dropped.
pub(super) struct ConnectAttempt<'a>(&'a watch::Sender<usize>);

impl Drop for ConnectAttempt<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl HostKeyQuestions {
    pub(super) fn new(prompt: Arc<dyn SshPrompt>) -> Self {
        Self {
            prompt,
            attempts: watch::Sender::new(0),
            waiting: Mutex::default(),
            answers: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn begin_attempt(&self) -> ConnectAttempt<'_> {
        self.attempts.send_modify(|count| *count += 1);
        ConnectAttempt(&self.attempts)
    }

    /// None: nobody was asked about this key.
    pub(super) fn answer(&self, name: &str, fingerprint: &str) -> Option<bool> {
        let key = (name.to_owned(), fingerprint.to_owned());
        lock(&self.answers).get(&key).copied()
    }

    /// True: the person trusts the key.
    pub(super) async fn ask(self: &Arc<Self>, key: HostKeyQuestion) -> bool {
        if !self.prompt.is_interactive() {
            return false;
        }
        lock(&self.waiting).push(key.clone());
        let questions = Arc::clone(self);
        // A task of its own: the answer is for all hosts, also when this caller gives up.
        let asking = tokio::spawn(async move {
            let _turn = questions.turn.lock().await;
            if questions.answer(&key.name, &key.fingerprint).is_none() {
                questions.wait_for_attempts().await;
                questions.ask_about_waiting_keys().await;
            }
            questions.answer(&key.name, &key.fingerprint) == Some(true)
        });
        asking.await.unwrap_or(false)
    }

    async fn wait_for_attempts(&self) {
        let mut attempts = self.attempts.subscribe();
        loop {
            let limit = match *attempts.borrow_and_update() {
                0 => LATE_START,
                _ => SLOW_HOST,
            };
            if timeout(limit, attempts.changed()).await.is_err() {
                return;
            }
        }
    }

    async fn ask_about_waiting_keys(&self) {
        let mut keys = std::mem::take(&mut *lock(&self.waiting));
        keys.retain(|key| self.answer(&key.name, &key.fingerprint).is_none());
        // node2 before node10.
        keys.sort_by_cached_key(|key| (key.host.len(), key.host.clone(), key.name.clone()));
        keys.dedup();
        let (prompt, shown) = (Arc::clone(&self.prompt), keys.clone());
        let answer = tokio::task::spawn_blocking(move || prompt.accept_host_keys(&shown));
        let answer = answer.await.unwrap_or(false);
        let answers = keys
            .into_iter()
            .map(|key| ((key.name, key.fingerprint), answer));
        lock(&self.answers).extend(answers);
    }

    /// As `timeout`, but the limit begins again after each answer.
    pub(super) async fn limit_time<T>(
        &self,
        limit: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::pin!(future);
        loop {
            let answers_before = lock(&self.answers).len();
            if let Ok(result) = timeout(limit, &mut future).await {
                return Some(result);
            }
            drop(self.turn.lock().await);
            if lock(&self.answers).len() == answers_before {
                return None;
            }
        }
    }
}
