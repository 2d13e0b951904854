//! Sends to all who have subscribed. It outlives the healer, which begins anew during a long outage: the alarm about that has to go on.

use super::{AlertmanagerClient, NodeAlert, WebhookNotice, WebhookReceiver};
use crate::settings::NotifyOccasion;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// An API server that restarts is silent for less.
const OUTAGE: Duration = Duration::from_secs(30);
const CLUSTER: &str = "cluster";

/// Somebody who hears about some things.
pub struct Subscription {
    pub about: Vec<NotifyOccasion>,
    pub to: ReportChannel,
}

#[derive(Clone)]
pub enum ReportChannel {
    Alertmanager(AlertmanagerClient),
    Webhook(WebhookReceiver),
}

/// Whose business an outage of the API server is. Without one nobody leads.
#[derive(Debug, Clone, Copy)]
enum OutageDuty {
    /// This daemon led when it last saw the cluster, or has never seen it.
    OursSince(Instant),
    Announced,
    Others,
}

pub struct Notifier {
    /// Where this daemon runs.
    host: String,
    subscriptions: Vec<Subscription>,
    outage: Mutex<OutageDuty>,
    /// Alerts that are firing: of what, about whom.
    firing: Mutex<BTreeSet<(NotifyOccasion, String)>>,
    /// They end when this is dropped.
    _senders: JoinSet<()>,
}

impl Notifier {
    pub fn start(subscriptions: Vec<Subscription>, host: String) -> Self {
        let mut senders = JoinSet::new();
        for to in subscriptions.iter().map(|one| one.to.clone()) {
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

    /// No API server answers.
    pub fn note_outage(&self) {
        let mut duty = self.outage.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(*duty, OutageDuty::OursSince(at) if at.elapsed() > OUTAGE) {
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

    /// The cluster was seen. Who has announced an outage says that it is over, whoever leads now.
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

    /// These fire, with their texts. The others are over, unless one `goes_on`.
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

    /// Something that lasts. Without a text: it is over.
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
                    let (firing, text) = (text.is_some(), text.unwrap_or("resolved"));
                    to.send_notice(WebhookNotice {
                        about: format!("{name}/{node}"),
                        text: format!("{node}: {text}"),
                        details: json!({ "about": name, "node": node, "text": text, "firing": firing }),
                    });
                }
            }
        }
    }

    /// Something that has happened in the incident that began at `since`. It goes to people, and not to alerts, which stay.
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
                    // The same words are sent once an hour; another incident is news.
                    text: format!(
                        "{node}: {text} (incident started {})",
                        since.strftime("%F %T UTC")
                    ),
                    details: json!({ "about": name, "node": node, "text": text }),
                });
            }
        }
    }

    /// Another daemon leads, and goes on with the alerts.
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

    /// Receivers that didn't take the last message.
    pub fn count_failing(&self) -> usize {
        let fails = |one: &&Subscription| match &one.to {
            ReportChannel::Alertmanager(to) => to.last_error().is_some(),
            ReportChannel::Webhook(to) => to.last_error().is_some(),
        };
        self.subscriptions.iter().filter(fails).count()
    }

    fn channels(&self, occasion: NotifyOccasion) -> impl Iterator<Item = &ReportChannel> {
        let all = self.subscriptions.iter();
        all.filter(move |one| one.about.contains(&occasion))
            .map(|one| &one.to)
    }
}

/// As the settings write it.
fn occasion_name(occasion: NotifyOccasion) -> String {
    json!(occasion).as_str().unwrap_or_default().to_owned()
}
