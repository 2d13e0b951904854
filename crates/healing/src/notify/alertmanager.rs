//! Alerts for Alertmanager, which decides who hears of them.
//!
//! It forgets an alert that isn't repeated, so what is true now is sent again and again, whole. Nothing waits in a queue: an alert
//! that changes while Alertmanager can't be reached is sent once, as it then is.

use super::json_client::{HttpTarget, JsonClient, TargetError, note};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const REPEAT: Duration = Duration::from_secs(60);
/// An alert ends by itself when it was not repeated for so long: the healer is gone.
const LASTS: SignedDuration = SignedDuration::from_mins(4);
/// The first pause after a failure; each is twice as long, up to [`REPEAT`].
const PAUSE: Duration = Duration::from_secs(1);
/// More than a fleet can have reasons for.
const MOST: usize = 5000;

type NodeAlertLabels = BTreeMap<String, String>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAlert {
    /// Who it is: `alertname` and what else tells it from others. Names of labels are letters, digits and `_`.
    pub labels: NodeAlertLabels,
    /// What people read: `summary`, `description`.
    pub annotations: NodeAlertLabels,
}

/// The alerts that Alertmanager should know. Copies share them.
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

/// As Alertmanager's second API takes it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PostedAlert<'a> {
    labels: &'a NodeAlertLabels,
    annotations: &'a NodeAlertLabels,
    starts_at: Timestamp,
    ends_at: Timestamp,
}

impl AlertmanagerClient {
    /// The URL is that of Alertmanager itself, with its path prefix if it has one.
    pub fn new(target: &HttpTarget) -> Result<Self, TargetError> {
        Self::with_repeat_interval(target, REPEAT)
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

    /// The alert is true from now on, or still is. Returns at once.
    pub fn fire_alert(&self, alert: NodeAlert) {
        let mut known = self.lock_alerts();
        if known.len() >= MOST && !known.contains_key(&alert.labels) {
            self.set_last_error(Some(format!("more than {MOST} alerts")));
            return;
        }
        let fires = known
            .get(&alert.labels)
            .filter(|known| known.over.is_none());
        let now = KnownAlert {
            since: fires.map_or_else(Timestamp::now, |known| known.since),
            annotations: alert.annotations,
            over: None,
        };
        if fires != Some(&now) {
            known.insert(alert.labels, now);
            self.0.changed.notify_one();
        }
    }

    /// It isn't true any more. Returns at once.
    pub fn resolve(&self, labels: &NodeAlertLabels) {
        if let Some(known) = self.lock_alerts().get_mut(labels)
            && known.over.is_none()
        {
            known.over = Some(Timestamp::now());
            self.0.changed.notify_one();
        }
    }

    /// Say nothing more of any alert, also not that it is over: somebody else speaks of them now.
    pub fn stop_alerting(&self) {
        self.lock_alerts().clear();
    }

    /// Why Alertmanager didn't take the alerts the last time.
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

    /// Keep Alertmanager informed until cancelled. What fires then ends by itself soon, unless another daemon goes on with it.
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
                    // Changes don't shorten it: what is down isn't asked more often because more is wrong.
                    sleep(refusal.pause.unwrap_or(pause)).await;
                    pause = (pause * 2).min(self.0.repeat);
                }
                // With a lasting one, Alertmanager has taken the others and doesn't like some.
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

    /// Alertmanager knows that these are over, unless they have begun anew meanwhile.
    fn forget(&self, sent: &BTreeMap<NodeAlertLabels, KnownAlert>) {
        self.lock_alerts()
            .retain(|labels, known| known.over.is_none() || sent.get(labels) != Some(known));
    }
}

fn alerts_to_post(known: &BTreeMap<NodeAlertLabels, KnownAlert>) -> Vec<PostedAlert<'_>> {
    let later = Timestamp::now() + LASTS;
    let each = known.iter().map(|(labels, known)| PostedAlert {
        labels,
        annotations: &known.annotations,
        starts_at: known.since,
        ends_at: known.over.unwrap_or(later),
    });
    each.collect()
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
            let (manager, cancel) = (manager.clone(), cancel.clone());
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

    /// The next leader goes on with it: that it is over would be wrong.
    #[tokio::test]
    async fn who_leads_no_more_falls_silent() {
        let mut receiver = TestReceiver::start().await;
        let (manager, _cancel) = open(&receiver, HttpLogin::None);
        manager.fire_alert(alert("node1", "it is sick"));
        drop(receiver.next().await);
        manager.stop_alerting();
        // One may have been on its way.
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
