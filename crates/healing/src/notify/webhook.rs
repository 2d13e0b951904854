//! Sends messages to webhooks: a generic JSON receiver, Slack, or a Slack-compatible service.

use super::json_client::{HttpTarget, JsonClient, TargetError, note};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// An identical text about the same subject is not sent twice within this time.
const MIN_REPEAT_INTERVAL: Duration = Duration::from_secs(3600);
/// The pause after the first failure. It doubles with each further failure, up to [`MAX_PAUSE`].
const PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// Maximum number of queued notices. The oldest are dropped first, as the newest matter most.
const MAX_QUEUED_NOTICES: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WebhookFormat {
    /// A JSON object with all fields of the notice.
    Json,
    /// Slack's format, `{"text": …}`.
    Slack,
}

#[derive(Debug, Clone, PartialEq)]
pub struct WebhookNotice {
    /// The subject, such as `needs-human/node3`. A newer notice replaces a queued one that has the
    /// same subject.
    pub about: String,
    /// The message for people.
    pub text: String,
    /// Structured data for programs.
    pub details: Value,
}

/// A webhook and its queue of notices. Clones share the queue.
#[derive(Clone)]
pub struct WebhookReceiver(Arc<SharedWebhook>);

struct SharedWebhook {
    post: JsonClient,
    form: WebhookFormat,
    state: Mutex<WebhookState>,
    changed: Notify,
}

#[derive(Default)]
struct WebhookState {
    waiting: VecDeque<(WebhookNotice, Timestamp)>,
    /// The last text and the time at which it was queued, by subject.
    said: BTreeMap<String, (String, Instant)>,
    trouble: Option<String>,
}

impl WebhookReceiver {
    pub fn new(target: &HttpTarget, form: WebhookFormat) -> Result<Self, TargetError> {
        Ok(Self(Arc::new(SharedWebhook {
            post: JsonClient::new(target, &[])?,
            form,
            state: Mutex::default(),
            changed: Notify::new(),
        })))
    }

    /// Queues a notice for sending in the background, unless it repeats a recent one.
    pub fn send_notice(&self, notice: WebhookNotice) {
        let mut state = self.state();
        let now = Instant::now();
        state
            .said
            .retain(|_, (_, when)| now.duration_since(*when) < MIN_REPEAT_INTERVAL);
        let said = (notice.text.clone(), now);
        let before = state.said.get(&notice.about);
        if before.is_some_and(|(text, _)| *text == notice.text) {
            return;
        }
        state.said.insert(notice.about.clone(), said);

        state
            .waiting
            .retain(|(waiting, _)| waiting.about != notice.about);
        if state.waiting.len() >= MAX_QUEUED_NOTICES {
            state.waiting.pop_front();
        }
        state.waiting.push_back((notice, Timestamp::now()));
        self.0.changed.notify_one();
    }

    /// Returns why the last notice could not be delivered, or `None` if it was.
    pub fn last_error(&self) -> Option<String> {
        self.state().trouble.clone()
    }

    fn state(&self) -> MutexGuard<'_, WebhookState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the notifications, until cancelled.
    pub async fn run(&self, cancel: CancellationToken) {
        cancel.run_until_cancelled(self.deliver()).await;
    }

    async fn deliver(&self) {
        let mut pause = PAUSE;
        loop {
            let next = self.state().waiting.front().cloned();
            let Some((notice, when)) = next else {
                self.0.changed.notified().await;
                continue;
            };

            let refusal = self.0.post.send(&self.body(&notice, when)).await.err();
            let why = refusal.as_ref().map(|refusal| refusal.why.clone());
            note(&mut self.state().trouble, why);

            match refusal {
                Some(refusal) if !refusal.lasting => {
                    sleep(refusal.pause.unwrap_or(pause)).await;
                    pause = (pause * 2).min(MAX_PAUSE);
                }
                // A permanently refused notice is dropped too, so that it doesn't block the queue.
                _ => {
                    pause = PAUSE;
                    self.state()
                        .waiting
                        .retain(|waiting| *waiting != (notice.clone(), when));
                }
            }
        }
    }

    fn body(&self, notice: &WebhookNotice, when: Timestamp) -> Value {
        match self.0.form {
            WebhookFormat::Slack => json!({ "text": escape_for_slack(&notice.text) }),
            WebhookFormat::Json => json!({
                "at": when,
                "about": notice.about,
                "text": notice.text,
                "details": notice.details,
            }),
        }
    }
}

/// Escapes the three characters that have a special meaning in Slack messages.
fn escape_for_slack(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::super::json_client::HttpLogin;
    use super::super::test_receiver::TestReceiver;
    use super::*;

    fn open(receiver: &TestReceiver, form: WebhookFormat) -> WebhookReceiver {
        let target = HttpTarget {
            url: receiver.url("/hook?key=1").into(),
            login: HttpLogin::Bearer("token".to_owned().into()),
            authorities: None,
        };
        let webhook = WebhookReceiver::new(&target, form).expect("a good target");
        tokio::spawn({
            let webhook = webhook.clone();
            async move { webhook.run(CancellationToken::new()).await }
        });
        webhook
    }

    fn notice(about: &str, text: &str) -> WebhookNotice {
        WebhookNotice {
            about: about.to_owned(),
            text: text.to_owned(),
            details: json!({ "step": "reboot" }),
        }
    }

    #[tokio::test]
    async fn the_same_is_said_once() {
        let mut receiver = TestReceiver::start().await;
        let webhook = open(&receiver, WebhookFormat::Json);
        for _ in 0..3 {
            webhook.send_notice(notice("node1", "it is sick"));
        }

        let first = receiver.next().await;
        assert_eq!(
            (first.path.as_str(), first.authorization.as_deref()),
            ("/hook", Some("Bearer token"))
        );
        assert_eq!(
            (&first.body["about"], &first.body["text"]),
            (&"node1".into(), &"it is sick".into())
        );
        assert_eq!(first.body["details"]["step"], "reboot");

        webhook.send_notice(notice("node1", "it is well"));
        assert_eq!(receiver.next().await.body["text"], "it is well");
        assert!(receiver.silent(Duration::from_millis(300)).await);
    }

    #[tokio::test]
    async fn what_fails_is_tried_again_and_replaced_by_what_is_newer() {
        let mut receiver = TestReceiver::start().await;
        receiver.refuse(500);
        let webhook = open(&receiver, WebhookFormat::Slack);
        webhook.send_notice(notice("node1", "sick"));
        drop(receiver.next().await);
        webhook.send_notice(notice("node1", "load < 1 & well"));
        receiver.refuse(200);
        assert_eq!(
            receiver.next().await.body,
            json!({ "text": "load &lt; 1 &amp; well" })
        );

        // A permanently refused notice is dropped.
        receiver.refuse(400);
        webhook.send_notice(notice("node2", "unwanted"));
        drop(receiver.next().await);
        while webhook.last_error().is_none() {
            tokio::task::yield_now().await;
        }
        receiver.refuse(200);
        webhook.send_notice(notice("node3", "wanted"));
        assert_eq!(receiver.next().await.body["text"], "wanted");
    }
}
