//! Tests of healing that an operator requests with `kopsrun heal now`.

use super::*;

/// A requested healing is over when no step follows. Its incident then ends like any other.
#[test]
fn a_healing_that_was_asked_for_comes_to_an_end() {
    let mut fleet = TestFleet::new();
    let why = "pods can't leave".to_owned();
    fleet.incident("worker1", IncidentPhase::NeedsHuman { why });
    let record = fleet.records.get_mut("worker1").expect("a record");
    record.asked = true;
    record.well = Some(ago(20));
    assert_eq!(fleet.decide("worker1").next_action, NextAction::Forget);
}

/// A `heal now` request expires, so that it can't hit a healthy node on a later day.
#[test]
fn what_a_person_asks_for_is_meant_for_now() {
    let mut fleet = TestFleet::new();
    fleet.asked("worker1", 11);
    assert_eq!(fleet.decide("worker1").next_action, NextAction::Rest);
    fleet.asked("worker1", 9);
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Isolate));

    // Requests from older versions have no time, so they are ignored.
    let old = serde_json::from_str::<FleetState>(r#"{"asked": {"worker1": "alice"}}"#);
    assert_eq!(old.expect("a ledger"), FleetState::default());
}

#[test]
fn who_asks_for_a_node_that_was_given_up_has_all_steps_tried_anew() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1").cordon = CordonStatus::Ours;
    let why = "no remediation step is left to try".to_owned();
    for phase in [IncidentPhase::NeedsHuman { why }, IncidentPhase::Vetoed] {
        fleet.incident("worker1", phase);
        fleet.fleet_state = FleetState::default();
        assert_eq!(fleet.decide("worker1").next_action, NextAction::Rest);
        fleet.asked("worker1", 1);
        let decision = fleet.decide("worker1");
        let (record, act) = decision.allowed_action().expect("an act");
        assert_eq!((act, record.asked), (HealingAction::Isolate, true));
    }

    // A request doesn't restart healing that is in progress.
    fleet.incident("worker1", IncidentPhase::Acting { step: 1 });
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(1)));

    // If no step can help, the request is handled once and then has no further effect.
    fleet.sick("plane1").ssh = SshStatus::Closed("no route".to_owned());
    fleet.asked("plane1", 1);
    let NextAction::Keep(record) = fleet.decide("plane1").next_action else {
        panic!("{:?}", fleet.decide("plane1"));
    };
    fleet.records.insert("plane1".to_owned(), record);
    assert_eq!(fleet.decide("plane1").next_action, NextAction::Rest);
}

/// Regression: the node stayed out of service until the window opened, because the request was
/// removed from the fleet state with the first action.
#[test]
fn the_window_holds_up_nothing_that_a_person_has_asked_for() {
    let mut fleet = TestFleet::new();
    let window = r#"{"from": "12:00", "to": "13:00", "only": ["restart-service"]}"#;
    fleet.settings.window = Some(serde_json::from_str(window).expect("a window"));
    fleet.incident("worker1", IncidentPhase::Climbing { next: 0 });
    fleet.sick("worker1");
    fleet.blocked(
        "worker1",
        SafetyGuard::G2,
        "the maintenance window for restart-service",
    );
    fleet.records.get_mut("worker1").expect("a record").asked = true;
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(0)));
}

#[test]
fn in_a_storm_a_person_may_have_a_stopped_kubelet_started_and_nothing_more() {
    let mut fleet = TestFleet::new();
    for worker in 0..5 {
        fleet.sick(&format!("worker{worker}"));
    }
    fleet.asked("worker1", 1);
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Isolate));
    fleet.incident("worker1", IncidentPhase::Climbing { next: 0 });
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(0)));
    fleet.incident("worker1", IncidentPhase::Climbing { next: 1 });
    fleet.blocked("worker1", SafetyGuard::G6, "5 of 13");
    fleet.blocked("worker2", SafetyGuard::G6, "5 of 13");
}
