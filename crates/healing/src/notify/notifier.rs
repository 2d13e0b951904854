//! Sends notifications to all subscribed receivers.
//!
//! The notifier outlives the reconciler, which is restarted during a long outage of the API server:
//! the alert about that outage must keep firing.

use super::{AlertmanagerClient, NodeAlert, WebhookNotice, WebhookReceiver};
use crate::settings::NotifyOccasion;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// An outage of the API server is announced after this time. A restart takes less.
const OUTAGE_ALERT_DELAY: Duration = Duration::from_secs(30);
const CLUSTER: &str = "cluster";

/// A receiver and the occasions about which it is notified.
pub struct Subscription {
    pub about: Vec<NotifyOccasion>,
    pub to: ReportChannel,
}

#[derive(Clone)]
pub enum ReportChannel {
    Alertmanager(AlertmanagerClient),
    Webhook(WebhookReceiver),
}

/// The part that this daemon has in announcing an outage of the API server. It is decided in
/// advance, because no daemon is the leader during an outage.
#[derive(Debug, Clone, Copy)]
enum OutageDuty {
    /// This daemon must announce it: it was the leader when it last read the cluster at this time,
    /// or it started at this time and has never read the cluster.
    OursSince(Instant),
    Announced,
    Others,
}

pub struct Notifier {
    /// The name of the machine on which this daemon runs.
    host: String,
    subscriptions: Vec<Subscription>,
    outage: Mutex<OutageDuty>,
    /// The firing alerts, as occasion and node.
    firing: Mutex<BTreeSet<(NotifyOccasion, String)>>,
    /// The background tasks that deliver messages. They are aborted when the notifier is dropped.
    _senders: JoinSet<()>,
}

impl Notifier {
    pub fn start(subscriptions: Vec<Subscription>, host: String) -> Self {
        let mut senders = JoinSet::new();
        for to in subscriptions
            .iter()
            .map(|subscription| subscription.to.clone())
        {
            senders.spawn(async move {
                match to {
                    ReportChannel::Alertmanager(to) => to.run(CancellationToken::new()).await,
                    ReportChannel::Webhook(to) => to.run(CancellationToken::new()).await,
                }
            });
        }
        Self {
            host,
            subscriptions,
            outage: Mutex::new(OutageDuty::OursSince(Instant::now())),
            firing: Mutex::default(),
            _senders: senders,
        }
    }

    /// Records that no API server answers. Fires an alert after [`OUTAGE_ALERT_DELAY`], if that is this
    /// daemon's duty.
    pub fn note_outage(&self) {
        let mut duty = self.outage.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(*duty, OutageDuty::OursSince(at) if at.elapsed() > OUTAGE_ALERT_DELAY) {
            *duty = OutageDuty::Announced;
        }
        if matches!(*duty, OutageDuty::Announced) {
            let text = format!(
                "the daemon on {} reaches no API server, so it heals no node: either the cluster is down, or this daemon is cut off",
                self.host
            );
            self.send_alert(NotifyOccasion::NeedsHuman, CLUSTER, Some(&text));
        }
    }

    /// Records that the cluster was read. A daemon that announced an outage resolves that alert,
    /// even if it is no longer the leader.
    pub fn note_sight(&self, leads: bool) {
        let mut duty = self.outage.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(*duty, OutageDuty::Announced) {
            self.send_alert(NotifyOccasion::NeedsHuman, CLUSTER, None);
        }
        *duty = if leads {
            OutageDuty::OursSince(Instant::now())
        } else {
            OutageDuty::Others
        };
    }

    /// Fires the alerts in `now`, with their texts. Resolves all others, except those for which
    /// `goes_on` returns true.
    pub fn set_alerts(
        &self,
        now: BTreeMap<(NotifyOccasion, String), String>,
        goes_on: impl Fn(NotifyOccasion, &str) -> bool,
    ) {
        let mut firing = self.firing.lock().unwrap_or_else(PoisonError::into_inner);
        for ((occasion, node), text) in &now {
            self.send_alert(*occasion, node, Some(text));
        }
        firing.retain(|key @ (occasion, node)| {
            let stays = now.contains_key(key) || goes_on(*occasion, node);
            if !stays {
                self.send_alert(*occasion, node, None);
            }
            stays
        });
        firing.extend(now.into_keys());
    }

    /// Fires an alert on all subscribed channels, or resolves it if `text` is `None`.
    fn send_alert(&self, occasion: NotifyOccasion, node: &str, text: Option<&str>) {
        let name = occasion_name(occasion);
        let labels = BTreeMap::from([
            ("alertname".to_owned(), format!("kopsrun-heal-{name}")),
            ("node".to_owned(), node.to_owned()),
        ]);

        for to in self.channels(occasion) {
            match (to, text) {
                (ReportChannel::Alertmanager(to), Some(text)) => to.fire_alert(NodeAlert {
                    labels: labels.clone(),
                    annotations: BTreeMap::from([("summary".to_owned(), text.to_owned())]),
                }),
                (ReportChannel::Alertmanager(to), None) => to.resolve(&labels),
                (ReportChannel::Webhook(to), _) => {
                    let firing = text.is_some();
                    let text = text.unwrap_or("resolved");
                    to.send_notice(WebhookNotice {
                        about: format!("{name}/{node}"),
                        text: format!("{node}: {text}"),
                        details: json!({ "about": name, "node": node, "text": text, "firing": firing }),
                    });
                }
            }
        }
    }

    /// Reports a one-time event of the incident that began at `since`. Only webhooks get it: an
    /// alert in Alertmanager would keep firing.
    pub fn send_news(
        &self,
        occasion: NotifyOccasion,
        node: &str,
        text: &str,
        since: jiff::Timestamp,
    ) {
        let name = occasion_name(occasion);
        for to in self.channels(occasion) {
            if let ReportChannel::Webhook(to) = to {
                to.send_notice(WebhookNotice {
                    about: format!("{name}/{node}"),
                    // Webhooks suppress an identical text for an hour. The start time ensures that
                    // the same event in another incident is sent.
                    text: format!(
                        "{node}: {text} (incident started {})",
                        since.strftime("%F %T UTC")
                    ),
                    details: json!({ "about": name, "node": node, "text": text }),
                });
            }
        }
    }

    /// Drops all alerts without resolving them, because another daemon is the leader now.
    pub fn stop_alerting(&self) {
        self.firing
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
        for subscription in &self.subscriptions {
            if let ReportChannel::Alertmanager(to) = &subscription.to {
                to.stop_alerting();
            }
        }
    }

    /// Counts the receivers that did not accept the last message.
    pub fn count_failing(&self) -> usize {
        let fails = |subscription: &&Subscription| match &subscription.to {
            ReportChannel::Alertmanager(to) => to.last_error().is_some(),
            ReportChannel::Webhook(to) => to.last_error().is_some(),
        };
        self.subscriptions.iter().filter(fails).count()
    }

    fn channels(&self, occasion: NotifyOccasion) -> impl Iterator<Item = &ReportChannel> {
        self.subscriptions
            .iter()
            .filter(move |subscription| subscription.about.contains(&occasion))
            .map(|subscription| &subscription.to)
    }
}

/// Returns the name that the occasion has in the settings.
fn occasion_name(occasion: NotifyOccasion) -> String {
    json!(occasion).as_str().unwrap_or_default().to_owned()
}
