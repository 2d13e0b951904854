//! Reports what healing does, through metrics, the audit log, node events, alerts and messages.

use super::environment::HealingEvent;
use super::notify::{AuditLog, CheckHealth, FleetMetrics, HealingMetrics, NodeMetrics, Notifier};
use super::policy::{
    ActionResult, CheckResult, Diagnosis, Evaluation, HealingAction, IncidentPhase, MISSED_FOR,
    NextAction, NodeIncident, NodeObservation,
};
use super::replay::NodeSnapshot;
use super::settings::{HealSettings, NotifyOccasion, StepKind};
use kopsrun_cluster::kube::{EventRecorder, Node, NodeEvent};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// A function that returns the last known Node of a name, to which events are attached.
type NodeObjectLookup<'a> = dyn Fn(&str) -> Option<Node> + 'a;

pub struct Reporter {
    pub settings: Arc<HealSettings>,
    pub metrics: Arc<HealingMetrics>,
    pub audit: Option<Mutex<AuditLog>>,
    pub event_recorder: Arc<EventRecorder>,
    notifier: Arc<Notifier>,
    /// Report nothing. Set for a plan, which is shown only to the user who asked for it.
    quiet: bool,
    /// The last reported summary, by node. Only changes are reported.
    said: Mutex<BTreeMap<String, String>>,
    seen: Mutex<BTreeMap<String, NodeSnapshot>>,
}

impl Reporter {
    pub fn new(
        settings: Arc<HealSettings>,
        metrics: Arc<HealingMetrics>,
        audit: Option<AuditLog>,
        event_recorder: EventRecorder,
        notifier: Arc<Notifier>,
        quiet: bool,
    ) -> Self {
        Self {
            settings,
            metrics,
            audit: audit.map(Mutex::new),
            event_recorder: Arc::new(event_recorder),
            notifier,
            quiet,
            said: Mutex::default(),
            seen: Mutex::default(),
        }
    }

    pub fn report_event(&self, news: &HealingEvent<'_>, nodes: &NodeObjectLookup<'_>) {
        if self.quiet {
            return;
        }
        match news {
            HealingEvent::Blind(why) => {
                self.record_if_new("", &format!("cannot read the cluster state: {why}"), true);
                self.notifier.note_outage();
            }
            HealingEvent::Round {
                round,
                records,
                observations,
                leads,
            } => {
                self.record_if_new("", "", false);
                self.notifier.note_sight(*leads);
                self.metrics.show(FleetMetrics {
                    untold: self.notifier.count_failing().try_into().unwrap_or(u32::MAX),
                    ..fleet(round, records, observations, *leads)
                });
                self.remember(observations);
                // Other daemons would repeat the leader's reports, or contradict them.
                if *leads {
                    self.report_evaluation(round, records, observations, nodes);
                } else {
                    self.notifier.stop_alerting();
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
            } => self.report_action_end(nodes, node, record, *act, ended),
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
            let text = "more nodes are unhealthy than `brake` allows, so no remediation is started; list them: kopsrun heal status";
            firing.insert((NotifyOccasion::Storm, "fleet".to_owned()), text.to_owned());
        }

        for decision in &round.decisions {
            let node = &decision.node;
            let mut summary = decision.verdict.to_string();
            match &decision.verdict {
                Diagnosis::Unknown(why) => {
                    firing.insert((NotifyOccasion::CheckBroken, node.clone()), why.clone());
                }
                Diagnosis::Sick {
                    fault: super::policy::FailureKind::Network,
                    why,
                } => {
                    let text =
                        format!("the node is running but cannot reach the API server: {why}");
                    firing.insert((NotifyOccasion::Network, node.clone()), text);
                }
                _ => {}
            }

            // No alert in these cases: a pause is deliberate, and a storm and a broken network have
            // their own alerts.
            let is_known = round.storm || decision.paused || decision.blocked.is_empty();
            if !is_known && let Some(why) = decision.held_back() {
                firing.insert((NotifyOccasion::NeedsHuman, node.clone()), why);
            }

            let record = match &decision.next_action {
                NextAction::Keep(record) => Some(record),
                NextAction::Forget => None,
                _ => records.get(node),
            };
            if let Some(text) = record.and_then(|record| self.notify_step_text(record)) {
                firing.insert((NotifyOccasion::NeedsHuman, node.clone()), text);
            }

            // If there are changes to undo, the end of the undo reports the recovery instead.
            if let (NextAction::Forget, Some(record)) = (&decision.next_action, records.get(node)) {
                let is_recent = jiff::Timestamp::now().duration_since(record.since) < MISSED_FOR;
                let text = match decision.verdict {
                    Diagnosis::Well => Some("the node is healthy again"),
                    Diagnosis::Gone if record.replaced && is_recent => {
                        Some("a healthy node has taken its place")
                    }
                    _ => None,
                };
                if let Some(text) = text {
                    self.notifier
                        .send_news(NotifyOccasion::Recovered, node, text, record.since);
                }
            }

            if record.is_some_and(|record| record.phase == IncidentPhase::Vetoed) {
                summary = format!(
                    "{summary}; somebody uncordoned the node, so it is left alone until it was healthy once"
                );
            }
            if let Some(IncidentPhase::NeedsHuman { why }) = record.map(|record| &record.phase) {
                summary = format!("{summary}; needs manual action: {why}");
                let because = record.map(|r| r.why.as_str()).unwrap_or_default();
                let text = format!("{why}; original failure: {because}");
                firing.insert((NotifyOccasion::NeedsHuman, node.clone()), text);
            }
            if let (NextAction::Do { act, record }, Some(blocked)) =
                (&decision.next_action, decision.blocked.first())
            {
                let what = self.describe_action(record, *act);
                summary = format!(
                    "{summary}; '{what}' is blocked by {}: {}",
                    blocked.guard, blocked.why
                );
            }

            let quiet = decision.verdict == Diagnosis::Well && record.is_none();
            if self.record_if_new(node, if quiet { "" } else { &summary }, false) && !quiet {
                self.log_and_record_event(nodes, node, "HealSees", &summary, true);
                self.write(&json!({ "sees": decision.verdict.to_string(), "node": node, "blocked": decision.blocked }));
            }
        }

        self.alerts(firing, observations);
    }

    /// Returns the alert text if a `notify` step of the incident has run and the node is not
    /// healthy yet.
    fn notify_step_text(&self, record: &NodeIncident) -> Option<String> {
        let done = match record.phase {
            IncidentPhase::Verifying { step, .. } => step + 1,
            IncidentPhase::Climbing { next: step } | IncidentPhase::Acting { step } => step,
            _ => return None,
        };
        let rule = self
            .settings
            .rules
            .iter()
            .find(|rule| rule.name == record.rule)?;

        let mut steps = rule.steps.iter().take(done);
        (record.well.is_none() && steps.any(|step| step.remedy.kind() == StepKind::Notify)).then(
            || {
                format!(
                    "rule {} asks for manual action; failure: {}",
                    rule.name, record.why
                )
            },
        )
    }

    /// Writes each changed node state to the audit log, for `heal --history`.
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

    /// Fires the alerts in `now` and resolves the others.
    fn alerts(
        &self,
        now: BTreeMap<(NotifyOccasion, String), String>,
        observations: &[NodeObservation],
    ) {
        // Keep the alert about a broken check while the check stays broken, even if the node has
        // become unhealthy too, as on a dead machine.
        let is_broken = |node: &str| {
            observations
                .iter()
                .filter(|observation| observation.node == node)
                .flat_map(|observation| &observation.findings)
                .any(|finding| matches!(finding.look, CheckResult::Broken(_)))
        };
        let goes_on =
            |occasion, node: &str| occasion == NotifyOccasion::CheckBroken && is_broken(node);
        self.notifier.set_alerts(now, goes_on);
    }

    fn report_action_end(
        &self,
        nodes: &NodeObjectLookup<'_>,
        node: &str,
        record: &NodeIncident,
        act: HealingAction,
        ended: &ActionResult,
    ) {
        let what = self.describe_action(record, act);
        let (result, text) = match ended {
            ActionResult::Done => ("done", format!("{what}: done")),
            ActionResult::Replaced => ("done", format!("{what}: the machine was replaced")),
            ActionResult::Failed(why) => ("failed", format!("{what}: failed: {why}")),
            ActionResult::Deferred(why) | ActionResult::DataNeedNode(why) => {
                ("deferred", format!("{what}: deferred: {why}"))
            }
            ActionResult::GivenUp(why) => ("given-up", format!("{what}: aborted: {why}")),
            ActionResult::Vetoed => (
                "vetoed",
                format!("{what}: stopped because somebody uncordoned the node"),
            ),
        };

        self.metrics.count_action(&self.kind(record, act), result);
        self.log_and_record_event(nodes, node, "HealEnded", &text, result != "done");
        self.write(&json!({ "ended": what, "node": node, "result": result, "text": text }));

        let occasion = match act {
            HealingAction::Undo if record.phase != IncidentPhase::Vetoed => {
                NotifyOccasion::Recovered
            }
            _ => NotifyOccasion::Acted,
        };
        self.notifier.send_news(occasion, node, &text, record.since);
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

    /// Describes an action for messages.
    pub fn describe_action(&self, record: &NodeIncident, act: HealingAction) -> String {
        describe(&self.settings, record, act)
    }

    /// Stores `text` as the node's last report, and returns true if it differs from the previous
    /// one. A new text is also logged if `log` is true.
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

    /// Logs the text, and records it as an event on the Node, where `kubectl describe` shows it.
    fn log_and_record_event(
        &self,
        nodes: &NodeObjectLookup<'_>,
        node: &str,
        reason: &'static str,
        text: &str,
        warning: bool,
    ) {
        if warning {
            tracing::warn!(node, "{text}");
        } else {
            tracing::info!(node, "{text}");
        }

        let Some(object) = nodes(node) else { return };
        let event_recorder = Arc::clone(&self.event_recorder);
        let text = text.to_owned();
        tokio::spawn(async move {
            let occurrence = NodeEvent {
                node: &object,
                warning,
                reason,
                message: &text,
            };
            if let Err(error) = event_recorder.record(&occurrence).await {
                tracing::debug!("cannot record event {reason}: {error}");
            }
        });
    }

    fn write(&self, what: &Value) {
        let Some(audit) = &self.audit else { return };
        let mut audit = audit.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = audit.append(what) {
            tracing::error!("cannot write the audit log: {error}");
        }
    }
}

/// Describes an action for messages, such as `isolate the node` or `restart kubelet`.
pub fn describe(settings: &HealSettings, record: &NodeIncident, act: HealingAction) -> String {
    let rule = settings.rules.iter().find(|rule| rule.name == record.rule);
    match act {
        HealingAction::Isolate => "isolate the node".to_owned(),
        HealingAction::Undo => "return the node to service".to_owned(),
        HealingAction::Step(step) => rule
            .and_then(|rule| rule.steps.get(step))
            .map_or_else(|| format!("step {step}"), |step| step.remedy.to_string()),
    }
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

        let health = |check_result: &CheckResult| match check_result {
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
