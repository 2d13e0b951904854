//! Sends alerts to Alertmanager, which decides who is notified.
//!
//! Alertmanager drops an alert that isn't repeated, so all current alerts are sent periodically.
//! There is no queue: an alert that changes while Alertmanager is unreachable is sent once, in its
//! latest state.

use super::json_client::{HttpTarget, JsonClient, TargetError, note};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// An alert expires if it is not repeated within this time, for example after the daemon died.
const ALERT_LIFETIME: SignedDuration = SignedDuration::from_mins(4);
/// The pause after the first failure. It doubles with each further failure, up to [`REPEAT_INTERVAL`].
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of alerts, which is more than any cluster should produce.
const MAX_ALERTS: usize = 5000;

type NodeAlertLabels = BTreeMap<String, String>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAlert {
    /// The identity of the alert: `alertname` and the labels that distinguish it from others. Label
    /// names consist of letters, digits and `_`.
    pub labels: NodeAlertLabels,
    /// Texts for people, such as `summary` and `description`.
    pub annotations: NodeAlertLabels,
}

/// A client that keeps Alertmanager informed of a set of alerts. Clones share that set.
#[derive(Clone)]
pub struct AlertmanagerClient(Arc<SharedAlerts>);

struct SharedAlerts {
    post: JsonClient,
    repeat: Duration,
    known: Mutex<BTreeMap<NodeAlertLabels, KnownAlert>>,
    changed: Notify,
    trouble: Mutex<Option<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct KnownAlert {
    annotations: NodeAlertLabels,
    since: Timestamp,
    over: Option<Timestamp>,
}

/// An alert in the format of Alertmanager's API v2.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PostedAlert<'a> {
    labels: &'a NodeAlertLabels,
    annotations: &'a NodeAlertLabels,
    starts_at: Timestamp,
    ends_at: Timestamp,
}

impl AlertmanagerClient {
    /// Creates a client. The target is Alertmanager's base URL, including any path prefix.
    pub fn new(target: &HttpTarget) -> Result<Self, TargetError> {
        Self::with_repeat_interval(target, REPEAT_INTERVAL)
    }

    fn with_repeat_interval(target: &HttpTarget, repeat: Duration) -> Result<Self, TargetError> {
        Ok(Self(Arc::new(SharedAlerts {
            post: JsonClient::new(target, &["api", "v2", "alerts"])?,
            repeat,
            known: Mutex::default(),
            changed: Notify::new(),
            trouble: Mutex::default(),
        })))
    }

    /// Starts or updates an alert. It is sent in the background.
    pub fn fire_alert(&self, alert: NodeAlert) {
        let mut known = self.lock_alerts();
        if known.len() >= MAX_ALERTS && !known.contains_key(&alert.labels) {
            self.set_last_error(Some(format!("more than {MAX_ALERTS} alerts")));
            return;
        }

        let firing = known
            .get(&alert.labels)
            .filter(|known| known.over.is_none());
        let updated = KnownAlert {
            since: firing.map_or_else(Timestamp::now, |known| known.since),
            annotations: alert.annotations,
            over: None,
        };
        if firing != Some(&updated) {
            known.insert(alert.labels, updated);
            self.0.changed.notify_one();
        }
    }

    /// Marks an alert as resolved. The change is sent in the background.
    pub fn resolve(&self, labels: &NodeAlertLabels) {
        if let Some(known) = self.lock_alerts().get_mut(labels)
            && known.over.is_none()
        {
            known.over = Some(Timestamp::now());
            self.0.changed.notify_one();
        }
    }

    /// Drops all alerts without resolving them, because another daemon sends them now.
    pub fn stop_alerting(&self) {
        self.lock_alerts().clear();
    }

    /// Returns why the last alerts could not be delivered, or `None` if they were.
    pub fn last_error(&self) -> Option<String> {
        self.0
            .trouble
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn set_last_error(&self, why: Option<String>) {
        let trouble = self.0.trouble.lock();
        note(&mut trouble.unwrap_or_else(PoisonError::into_inner), why);
    }

    fn lock_alerts(&self) -> MutexGuard<'_, BTreeMap<NodeAlertLabels, KnownAlert>> {
        self.0.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the alerts until cancelled. Those that still fire then expire soon, unless another
    /// daemon repeats them.
    pub async fn run(&self, cancel: CancellationToken) {
        cancel.run_until_cancelled(self.inform()).await;
    }

    async fn inform(&self) {
        let mut pause = PAUSE;
        loop {
            let sent = self.lock_alerts().clone();
            let refusal = if sent.is_empty() {
                None
            } else {
                self.0.post.send(&alerts_to_post(&sent)).await.err()
            };
            self.set_last_error(refusal.as_ref().map(|refusal| refusal.why.clone()));

            match refusal {
                Some(refusal) if !refusal.lasting => {
                    // Changes don't end this pause, so more alerts don't cause more retries.
                    sleep(refusal.pause.unwrap_or(pause)).await;
                    pause = (pause * 2).min(self.0.repeat);
                }
                // A permanent refusal means that Alertmanager rejected some alerts and accepted the
                // others.
                _ => {
                    pause = PAUSE;
                    self.forget(&sent);
                    tokio::select! {
                        () = self.0.changed.notified() => {}
                        () = sleep(self.0.repeat) => {}
                    }
                }
            }
        }
    }

    /// Drops the alerts that were sent as resolved, unless they have fired again since.
    fn forget(&self, sent: &BTreeMap<NodeAlertLabels, KnownAlert>) {
        self.lock_alerts()
            .retain(|labels, known| known.over.is_none() || sent.get(labels) != Some(known));
    }
}

fn alerts_to_post(known: &BTreeMap<NodeAlertLabels, KnownAlert>) -> Vec<PostedAlert<'_>> {
    let later = Timestamp::now() + ALERT_LIFETIME;
    let alerts = known.iter().map(|(labels, known)| PostedAlert {
        labels,
        annotations: &known.annotations,
        starts_at: known.since,
        ends_at: known.over.unwrap_or(later),
    });
    alerts.collect()
}

#[cfg(test)]
mod tests {
    use super::super::json_client::HttpLogin;
    use super::super::test_receiver::TestReceiver;
    use super::*;
    use serde_json::Value;

    fn alert(node: &str, summary: &str) -> NodeAlert {
        let pairs = |pairs: &[(&str, &str)]| {
            let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            pairs.iter().map(own).collect::<NodeAlertLabels>()
        };
        NodeAlert {
            labels: pairs(&[("alertname", "KopsrunNeedsHuman"), ("node", node)]),
            annotations: pairs(&[("summary", summary)]),
        }
    }

    fn open(receiver: &TestReceiver, login: HttpLogin) -> (AlertmanagerClient, CancellationToken) {
        let target = HttpTarget {
            url: receiver.url("/prefix/").into(),
            login,
            authorities: None,
        };
        let repeat = Duration::from_millis(300);
        let manager =
            AlertmanagerClient::with_repeat_interval(&target, repeat).expect("a good target");
        let cancel = CancellationToken::new();
        tokio::spawn({
            let manager = manager.clone();
            let cancel = cancel.clone();
            async move { manager.run(cancel).await }
        });
        (manager, cancel)
    }

    fn ends(posted: &Value) -> Timestamp {
        posted["endsAt"]
            .as_str()
            .expect("a time")
            .parse()
            .expect("a time")
    }

    #[tokio::test]
    async fn alerts_are_repeated_until_they_are_over() {
        let mut receiver = TestReceiver::start().await;
        let login = HttpLogin::Basic {
            user: "heal".to_owned(),
            password: "secret".to_owned().into(),
        };
        let (manager, _cancel) = open(&receiver, login);

        manager.fire_alert(alert("node1", "it is sick"));
        let first = receiver.next().await;
        assert_eq!(first.path, "/prefix/api/v2/alerts");
        assert_eq!(
            first.authorization.as_deref(),
            Some("Basic aGVhbDpzZWNyZXQ=")
        );
        assert_eq!(first.body[0]["labels"]["node"], "node1");
        assert_eq!(first.body[0]["annotations"]["summary"], "it is sick");
        assert!(ends(&first.body[0]) > Timestamp::now());

        let again = receiver.next().await;
        assert_eq!(again.body[0]["startsAt"], first.body[0]["startsAt"]);

        manager.resolve(&alert("node1", "").labels);
        let last = receiver.next().await;
        assert!(ends(&last.body[0]) <= Timestamp::now());
        assert!(
            receiver.silent(Duration::from_millis(700)).await,
            "it was forgotten"
        );
    }

    /// The next leader repeats the alert, so it must not be reported as resolved.
    #[tokio::test]
    async fn who_leads_no_more_falls_silent() {
        let mut receiver = TestReceiver::start().await;
        let (manager, _cancel) = open(&receiver, HttpLogin::None);
        manager.fire_alert(alert("node1", "it is sick"));
        drop(receiver.next().await);
        manager.stop_alerting();
        // A request may already have been in flight.
        receiver.silent(Duration::from_millis(100)).await;
        assert!(receiver.silent(Duration::from_millis(700)).await);
    }

    #[tokio::test]
    async fn after_an_outage_only_the_newest_state_is_sent() {
        let mut receiver = TestReceiver::start().await;
        receiver.refuse(503);
        let (manager, _cancel) = open(&receiver, HttpLogin::None);
        manager.fire_alert(alert("node1", "first"));
        drop(receiver.next().await);

        for summary in ["second", "third"] {
            manager.fire_alert(alert("node1", summary));
        }
        manager.fire_alert(alert("node2", "sick too"));
        manager.resolve(&alert("node2", "").labels);
        while manager.last_error().is_none() {
            tokio::task::yield_now().await;
        }
        let why = manager.last_error().expect("refused");
        assert_eq!(why, "127.0.0.1 answered 503 Service Unavailable");

        receiver.refuse(200);
        let next = receiver.next().await;
        assert_eq!(next.body[0]["annotations"]["summary"], "third");
        assert!(ends(&next.body[1]) <= Timestamp::now());
        assert_eq!(next.body.as_array().map(Vec::len), Some(2));

        let rest = receiver.next().await;
        assert_eq!(rest.body.as_array().map(Vec::len), Some(1));
        assert_eq!(manager.last_error(), None);
    }
}
