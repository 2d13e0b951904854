//! Tells what healing does: metrics, the audit file, events on the nodes, alerts and messages.

use super::environment::HealingEvent;
use super::notify::{
    AlertmanagerClient, AuditLog, CheckHealth, FleetMetrics, HealingMetrics, NodeAlert,
    NodeMetrics, WebhookNotice, WebhookReceiver,
};
use super::policy::{
    ActionResult, CheckResult, Diagnosis, Evaluation, HealingAction, IncidentPhase, NextAction,
    NodeIncident, NodeObservation,
};
use super::replay::NodeSnapshot;
use super::settings::{HealSettings, NotifyOccasion, StepKind};
use kopsrun_cluster::kube::{EventRecorder, Node, NodeEvent};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// An API server that restarts is silent for less.
const OUTAGE: Duration = Duration::from_secs(30);

/// Finds a node's object as it was read last, for events.
type NodeObjectLookup<'a> = dyn Fn(&str) -> Option<Node> + 'a;

/// Somebody who is told about some things.
pub struct Subscription {
    pub about: Vec<NotifyOccasion>,
    pub to: ReportChannel,
}

pub enum ReportChannel {
    Alertmanager(AlertmanagerClient),
    Webhook(WebhookReceiver),
}

impl ReportChannel {
    fn last_error(&self) -> Option<String> {
        match self {
            Self::Alertmanager(to) => to.last_error(),
            Self::Webhook(to) => to.last_error(),
        }
    }
}

pub struct Reporter {
    pub settings: Arc<HealSettings>,
    pub metrics: Arc<HealingMetrics>,
    pub audit: Option<Mutex<AuditLog>>,
    pub event_recorder: Arc<EventRecorder>,
    pub subscriptions: Vec<Subscription>,
    /// A plan is shown to who asked for it, and to nobody else.
    quiet: bool,
    /// What was said of each node last: only changes are told.
    said: Mutex<BTreeMap<String, String>>,
    seen: Mutex<BTreeMap<String, NodeSnapshot>>,
    /// Alerts that are firing: of what, about whom.
    firing: Mutex<BTreeSet<(NotifyOccasion, String)>>,
    /// When this daemon last saw the cluster, if it led then. Without an API server nobody leads.
    led: Mutex<Option<Instant>>,
}

impl Reporter {
    pub fn new(
        settings: Arc<HealSettings>,
        metrics: Arc<HealingMetrics>,
        audit: Option<AuditLog>,
        event_recorder: EventRecorder,
        subscriptions: Vec<Subscription>,
        quiet: bool,
    ) -> Self {
        Self {
            settings,
            metrics,
            audit: audit.map(Mutex::new),
            event_recorder: Arc::new(event_recorder),
            subscriptions,
            quiet,
            said: Mutex::default(),
            seen: Mutex::default(),
            firing: Mutex::default(),
            led: Mutex::default(),
        }
    }

    pub fn report_event(&self, news: &HealingEvent<'_>, nodes: &NodeObjectLookup<'_>) {
        if self.quiet {
            return;
        }
        match news {
            HealingEvent::Blind(why) => {
                self.record_if_new("", &format!("nothing can be seen: {why}"), true);
                self.announce_outage();
            }
            HealingEvent::Round {
                round,
                records,
                observations,
                leads,
            } => {
                self.record_if_new("", "", false);
                *self.led.lock().unwrap_or_else(PoisonError::into_inner) = leads.then(Instant::now);
                let trouble = self
                    .subscriptions
                    .iter()
                    .filter_map(|subscription| subscription.to.last_error());
                self.metrics.show(FleetMetrics {
                    untold: trouble.count().try_into().unwrap_or(u32::MAX),
                    ..fleet(round, records, observations, *leads)
                });
                self.remember(observations);
                // Several daemons would say the same, or what isn't true of the one that leads.
                match *leads {
                    true => self.report_evaluation(round, records, observations, nodes),
                    false => self.stop_alerting(),
                }
            }
            HealingEvent::Begins { node, record, act } => {
                let what = self.describe_action(record, *act);
                let text = format!("{what}: {}", record.why);
                self.log_and_record_event(nodes, node, "HealBegins", &text, false);
                self.write(&json!({ "begins": what, "node": node, "record": record }));
            }
            HealingEvent::Stopped { node, blocked } => {
                let text = format!("{}: {}", blocked.guard, blocked.why);
                self.log_and_record_event(nodes, node, "HealBlocked", &text, false);
            }
            HealingEvent::Ended {
                node,
                record,
                act,
                ended,
            } => self.report_action_end(nodes, node, (record, *act), ended),
        }
    }

    fn report_evaluation(
        &self,
        round: &Evaluation,
        records: &BTreeMap<String, NodeIncident>,
        observations: &[NodeObservation],
        nodes: &NodeObjectLookup<'_>,
    ) {
        let mut firing = BTreeMap::new();
        if round.storm {
            let text = "more nodes are sick than the brake allows: nothing is begun";
            firing.insert((NotifyOccasion::Storm, "fleet".to_owned()), text.to_owned());
        }
        for decision in &round.decisions {
            let node = &decision.node;
            let mut told = decision.verdict.to_string();
            match &decision.verdict {
                Diagnosis::Unknown(why) => {
                    firing.insert((NotifyOccasion::CheckBroken, node.clone()), why.clone());
                }
                Diagnosis::Sick {
                    fault: super::policy::FailureKind::Network,
                    why,
                } => {
                    let text = format!("it lives, and can't reach the API server: {why}");
                    firing.insert((NotifyOccasion::Network, node.clone()), text);
                }
                _ => {}
            }
            // Who has paused it knows, and a storm has its own message.
            let is_known = round.storm
                || decision
                    .blocked
                    .iter()
                    .all(|one| one.guard == super::policy::SafetyGuard::G2);
            if let Some(why) = decision.held_back().filter(|_| !is_known) {
                firing.insert((NotifyOccasion::NeedsHuman, node.clone()), why);
            }
            let record = match &decision.course {
                NextAction::Keep(record) => Some(record),
                NextAction::Forget => None,
                _ => records.get(node),
            };
            if let Some(IncidentPhase::NeedsHuman { why }) = record.map(|record| &record.phase) {
                told = format!("{told}; a person is needed: {why}");
                let because = record.map(|r| r.why.as_str()).unwrap_or_default();
                let text = format!("{why}; it was {because}");
                firing.insert((NotifyOccasion::NeedsHuman, node.clone()), text);
            }
            if let (NextAction::Do { act, record }, Some(blocked)) =
                (&decision.course, decision.blocked.first())
            {
                let what = self.describe_action(record, *act);
                told = format!(
                    "{told}; {what} is held back by {}: {}",
                    blocked.guard, blocked.why
                );
            }
            let quiet = decision.verdict == Diagnosis::Well && record.is_none();
            if self.record_if_new(node, if quiet { "" } else { &told }, false) && !quiet {
                self.log_and_record_event(nodes, node, "HealSees", &told, true);
                self.write(&json!({ "sees": decision.verdict.to_string(), "node": node, "blocked": decision.blocked }));
            }
        }
        self.alerts(firing, observations);
    }

    fn announce_outage(&self) {
        let led = *self.led.lock().unwrap_or_else(PoisonError::into_inner);
        if led.is_some_and(|at| at.elapsed() > OUTAGE) {
            self.notify(
                NotifyOccasion::NeedsHuman,
                "cluster",
                "no API server answers: no node is watched or healed",
                true,
            );
            self.firing
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert((NotifyOccasion::NeedsHuman, "cluster".to_owned()));
        }
    }

    /// Changes of what is seen, for `heal simulate`.
    fn remember(&self, observations: &[NodeObservation]) {
        if self.audit.is_none() {
            return;
        }
        for observation in observations {
            let rule = &self.settings.rules[observation.rule];
            let node_snapshot = NodeSnapshot::from_observation(observation, &rule.name);
            let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            if seen.get(&observation.node) != Some(&node_snapshot) {
                self.write(&json!({ "seen": node_snapshot }));
                seen.insert(observation.node.clone(), node_snapshot);
            }
        }
    }

    /// What is true now is firing, and nothing else.
    fn alerts(
        &self,
        now: BTreeMap<(NotifyOccasion, String), String>,
        observations: &[NodeObservation],
    ) {
        let mut firing = self.firing.lock().unwrap_or_else(PoisonError::into_inner);
        for ((occasion, node), text) in &now {
            self.notify(*occasion, node, text, true);
        }
        // A check that can't be run on a dead machine isn't mended when the node becomes sick too.
        let is_broken = |node: &str| {
            observations
                .iter()
                .filter(|one| one.node == node)
                .flat_map(|one| &one.findings)
                .any(|finding| matches!(finding.look, CheckResult::Broken(_)))
        };
        firing.retain(|key @ (occasion, node)| {
            let goes_on = now.contains_key(key)
                || *occasion == NotifyOccasion::CheckBroken && is_broken(node);
            if !goes_on {
                self.notify(*occasion, node, "it is over", false);
            }
            goes_on
        });
        firing.extend(now.into_keys());
    }

    /// Another daemon leads, and goes on with the alerts.
    fn stop_alerting(&self) {
        let mut firing = self.firing.lock().unwrap_or_else(PoisonError::into_inner);
        firing.clear();
        for subscription in &self.subscriptions {
            if let ReportChannel::Alertmanager(to) = &subscription.to {
                to.stop_alerting();
            }
        }
    }

    fn notify(&self, occasion: NotifyOccasion, node: &str, text: &str, firing: bool) {
        for subscription in self
            .subscriptions
            .iter()
            .filter(|subscription| subscription.about.contains(&occasion))
        {
            let name = name(&occasion);
            match &subscription.to {
                ReportChannel::Alertmanager(to) => {
                    let labels = BTreeMap::from([
                        ("alertname".to_owned(), format!("kopsrun-heal-{name}")),
                        ("node".to_owned(), node.to_owned()),
                    ]);
                    match firing {
                        true => to.fire_alert(NodeAlert {
                            labels,
                            annotations: BTreeMap::from([("summary".to_owned(), text.to_owned())]),
                        }),
                        false => to.resolve(&labels),
                    }
                }
                ReportChannel::Webhook(to) => to.send_notice(WebhookNotice {
                    about: format!("{name}/{node}"),
                    text: format!("{node}: {text}"),
                    details: json!({ "about": name, "node": node, "text": text, "firing": firing }),
                }),
            }
        }
    }

    fn report_action_end(
        &self,
        nodes: &NodeObjectLookup<'_>,
        node: &str,
        (record, act): (&NodeIncident, HealingAction),
        ended: &ActionResult,
    ) {
        let what = self.describe_action(record, act);
        let (result, text) = match ended {
            ActionResult::Done => ("done", format!("{what}: done")),
            ActionResult::Replaced => ("done", format!("{what}: its machine is a new one")),
            ActionResult::Failed(why) => ("failed", format!("{what} failed: {why}")),
            ActionResult::GivenUp(why) => ("given-up", format!("{what} was given up: {why}")),
            ActionResult::Vetoed => (
                "vetoed",
                format!("{what} was stopped: a person took the node back into service"),
            ),
        };
        self.metrics.count_action(&self.kind(record, act), result);
        self.log_and_record_event(nodes, node, "HealEnded", &text, result != "done");
        self.write(&json!({ "ended": what, "node": node, "result": result, "text": text }));
        let occasion = match act {
            HealingAction::Undo => NotifyOccasion::Recovered,
            _ => NotifyOccasion::Acted,
        };
        // Things that happen, unlike things that are, go to people and not to alerts that stay.
        for subscription in self
            .subscriptions
            .iter()
            .filter(|subscription| subscription.about.contains(&occasion))
        {
            if let ReportChannel::Webhook(to) = &subscription.to {
                to.send_notice(WebhookNotice {
                    about: format!("{}/{node}", name(&occasion)),
                    // The same words are sent once an hour; another incident is news.
                    text: format!(
                        "{node}: {text} (incident of {})",
                        record.since.strftime("%F %T UTC")
                    ),
                    details: json!({ "about": name(&occasion), "node": node, "text": text }),
                });
            }
        }
    }

    fn kind(&self, record: &NodeIncident, act: HealingAction) -> String {
        let rule = self
            .settings
            .rules
            .iter()
            .find(|rule| rule.name == record.rule);
        let kind: Option<StepKind> = rule.and_then(|rule| act.kind(rule));
        kind.map_or_else(|| "undo".to_owned(), |kind| kind.to_string())
    }

    /// An act in words.
    pub fn describe_action(&self, record: &NodeIncident, act: HealingAction) -> String {
        describe(&self.settings, record, act)
    }

    /// True once for each new text.
    fn record_if_new(&self, node: &str, text: &str, log: bool) -> bool {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        let last = said.entry(node.to_owned()).or_default();
        let changed = last != text;
        if changed {
            text.clone_into(last);
            if log {
                tracing::warn!("{text}");
            }
        }
        changed
    }

    /// In the log, and on the node for whoever describes it.
    fn log_and_record_event(
        &self,
        nodes: &NodeObjectLookup<'_>,
        node: &str,
        reason: &'static str,
        text: &str,
        warning: bool,
    ) {
        match warning {
            true => tracing::warn!(node, "{text}"),
            false => tracing::info!(node, "{text}"),
        }
        let Some(object) = nodes(node) else { return };
        let (event_recorder, text) = (Arc::clone(&self.event_recorder), text.to_owned());
        tokio::spawn(async move {
            let occurrence = NodeEvent {
                node: &object,
                warning,
                reason,
                message: &text,
            };
            if let Err(error) = event_recorder.record(&occurrence).await {
                tracing::debug!("the event {reason} wasn't written: {error}");
            }
        });
    }

    fn write(&self, what: &Value) {
        let Some(audit) = &self.audit else { return };
        let mut audit = audit.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = audit.append(what) {
            tracing::error!("the audit file can't be written: {error}");
        }
    }
}

/// An act in words: `isolate node4`, `restart kubelet`.
pub fn describe(settings: &HealSettings, record: &NodeIncident, act: HealingAction) -> String {
    let rule = settings.rules.iter().find(|rule| rule.name == record.rule);
    match act {
        HealingAction::Isolate => "keep pods off it".to_owned(),
        HealingAction::Undo => "take it back into service".to_owned(),
        HealingAction::Step(step) => rule
            .and_then(|rule| rule.steps.get(step))
            .map_or_else(|| format!("step {step}"), |step| step.remedy.to_string()),
    }
}

/// As settings write it.
fn name(value: &impl Serialize) -> String {
    let text = serde_json::to_value(value).unwrap_or_default();
    text.as_str().unwrap_or_default().to_owned()
}

fn fleet(
    round: &Evaluation,
    records: &BTreeMap<String, NodeIncident>,
    observations: &[NodeObservation],
    leader: bool,
) -> FleetMetrics {
    let mut fleet = FleetMetrics {
        storm: round.storm,
        leader,
        ..FleetMetrics::default()
    };
    for observation in observations {
        let record = records.get(&observation.node);
        let decision = round.decisions.iter().find(|d| d.node == observation.node);
        let state = match (record, decision.map(|d| &d.verdict)) {
            (Some(record), _) => record.phase.name(),
            (None, Some(Diagnosis::Well)) => "healthy",
            (None, Some(Diagnosis::Unknown(_))) => "check-broken",
            (None, Some(Diagnosis::Gone)) => "gone",
            (None, _) => "suspect",
        };
        if record.is_some_and(|r| matches!(r.phase, IncidentPhase::NeedsHuman { .. })) {
            fleet.needs_human += 1;
        }
        let health = |look: &CheckResult| match look {
            CheckResult::Fine => CheckHealth::Well,
            CheckResult::Bad(_) => CheckHealth::Sick,
            CheckResult::Broken(_) => CheckHealth::Unknown,
        };
        let checks = observation.findings.iter();
        let checks = checks.map(|finding| (finding.check.clone(), health(&finding.look)));
        let shown = NodeMetrics {
            state: state.to_owned(),
            checks: checks.collect(),
        };
        fleet.nodes.insert(observation.node.clone(), shown);
        for blocked in decision.iter().flat_map(|d| d.blocked.first()) {
            *fleet.blocked.entry(blocked.guard.to_string()).or_default() += 1;
        }
    }
    fleet
}
