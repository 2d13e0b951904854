//! Healing: its mode, its diagnosis of each node, incidents and pauses.

use super::request::PageRequest;
use crate::service::LocalHealing;
use axum::response::Response;
use jiff::{SignedDuration, Timestamp};
use kopsrun_healing::policy::{
    Diagnosis, IncidentPhase, NextAction, NodeDecision, NodeIncident, SafetyGuard,
};
use kopsrun_healing::settings::{CircuitBreaker, HealMode, HealSettings};
use minijinja::value::Serde;
use minijinja::{Value, context};

pub(super) async fn show(page: PageRequest) -> Response {
    let now = Timestamp::now();
    let seen = page.service.cluster_cache.latest();
    let status = seen.as_ref().and_then(|seen| seen.healing.as_ref());
    let local = page.service.local_healing.as_ref();
    // The cooldown of another daemon isn't recorded in the cluster.
    let cooldown = local.map_or(CircuitBreaker::default().cooldown, |local| {
        local.settings.brake.cooldown
    });
    let latest = local.and_then(|local| {
        let latest = local.evaluations.borrow();
        latest
            .as_ref()
            .map(|(at, evaluation)| (*at, evaluation.storm))
    });
    let pauses = status.iter().flat_map(|status| &status.pauses);
    let pauses = pauses.filter(|pause| pause.is_valid(now)).map(|pause| {
        let scope = serde_json::to_string(&pause.of).unwrap_or_default();
        context! { about => pause.of.to_string(), scope => scope, ..Value::from(Serde(pause)) }
    });
    let kubernetes = seen.iter().flat_map(|seen| &seen.overview.kubernetes);
    let names = kubernetes
        .flat_map(|all| &all.nodes)
        .map(|node| node.name.clone());
    let incidents = status.iter().flat_map(|status| &status.incidents);
    let incidents = incidents.map(|(node, incident)| {
        let state = incident.phase.describe();
        context! { node => node.as_str(), state => state, ..Value::from(Serde(incident)) }
    });
    let values = context! {
        incidents => incidents.collect::<Vec<_>>(),
        healing => Serde(status),
        is_unreadable => seen.as_ref().is_some_and(|seen| seen.healing_hidden.is_some()),
        hidden => seen.as_ref().filter(|seen| seen.kube.is_some()).and_then(|seen| seen.healing_hidden.as_deref()),
        mode => Serde(local.map(|local| local.settings.mode)),
        probed => Serde(latest.map(|(at, _)| at)),
        is_storm => latest.is_some_and(|(_, storm)| storm),
        cooldown_end => Serde(status.and_then(|status| cooldown_end(status.storm?, cooldown, now))),
        pauses => pauses.collect::<Vec<_>>(),
        diagnoses => describe_nodes(&page, None),
        nodes => names.collect::<Vec<_>>(),
    };
    page.render("healing.html", values)
}

/// None once it has passed: the time of the last storm stays in the cluster for ever.
fn cooldown_end(storm: Timestamp, cooldown: SignedDuration, now: Timestamp) -> Option<Timestamp> {
    storm.checked_add(cooldown).ok().filter(|end| now < *end)
}

/// What this daemon's healing thinks of one node or of all, the healthy ones last.
pub(super) fn describe_nodes(page: &PageRequest, only: Option<&str>) -> Vec<Value> {
    let Some(LocalHealing {
        settings,
        evaluations,
    }) = &page.service.local_healing
    else {
        return Vec::new();
    };
    let latest = evaluations.borrow();
    let all = latest
        .iter()
        .flat_map(|(_, evaluation)| &evaluation.decisions);
    let mut all: Vec<_> = all
        .filter(|one| only.is_none_or(|node| node == one.node))
        .collect();
    all.sort_by_key(|one| (one.verdict == Diagnosis::Well, &one.node));
    all.iter()
        .map(|one| describe_decision(settings, one))
        .collect()
}

fn describe_decision(settings: &HealSettings, decision: &NodeDecision) -> Value {
    let step = match &decision.next_action {
        NextAction::Do { record, act } => Some(kopsrun_healing::describe(settings, record, *act)),
        _ => None,
    };
    let manual = match &decision.next_action {
        NextAction::Keep(NodeIncident {
            phase: IncidentPhase::NeedsHuman { why },
            ..
        }) => Some(why.clone()),
        _ => decision.held_back(),
    };
    // That another daemon leads holds nothing back.
    let blocked = decision
        .blocked
        .iter()
        .filter(|one| one.guard != SafetyGuard::G1);
    context! {
        node => decision.node.as_str(),
        rule => settings.rules.get(decision.rule).map(|rule| rule.name.as_str()),
        health => decision.verdict.to_string(),
        class => match decision.verdict {
            Diagnosis::Well => "good",
            Diagnosis::Suspect(_) => "warn",
            Diagnosis::Unknown(_) => "unknown",
            Diagnosis::Sick { .. } | Diagnosis::Gone => "bad",
        },
        step => step,
        manual => manual,
        only_plans => settings.mode == HealMode::Plan,
        paused => decision.paused,
        blocked => blocked.map(|one| one.why.clone()).collect::<Vec<_>>(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_past_storm_is_not_shown() {
        let (storm, minutes) = (Timestamp::UNIX_EPOCH, SignedDuration::from_mins);
        let after = |passed| cooldown_end(storm, minutes(10), storm + minutes(passed));
        assert_eq!([after(9), after(10)], [Some(storm + minutes(10)), None]);
    }

    #[test]
    fn nodes_that_a_guard_holds_back_are_shown() {
        let status = serde_json::json!({ "held": { "node4": "blocked by G5" }, "incidents": {} });
        let template = super::super::TEMPLATES.get_template("healing.html");
        let html = template
            .expect("a template")
            .render(context! { healing => Serde(&status) });
        assert!(html.expect("a page").contains("blocked by G5"));
    }
}
