//! Tests of the decisions after an action has ended with a replaced machine or a veto.

use super::*;

impl TestFleet {
    /// Ends the node's allowed action with the result `ended`.
    fn finish(&mut self, node: &str, ended: &ActionResult) {
        let decision = self.decide(node);
        let (record, _) = decision.allowed_action().expect("an action");
        let record =
            record
                .clone()
                .after_action(ended, &self.settings.rules[0].steps, self.around.now);
        self.records
            .insert(node.to_owned(), record.expect("it is open"));
    }

    /// Returns a fleet in which a cloud has just replaced the machine of the cordoned worker1.
    fn after_replacement() -> Self {
        let mut fleet = Self::new();
        let steps = r#"[{"replace": "own", "wait": "5m"}, {"notify": {}}]"#;
        fleet.settings.rules[0].steps = serde_json::from_str(steps).expect("steps");
        fleet.sick("worker1").cordon = CordonStatus::Ours;
        fleet.incident("worker1", IncidentPhase::Acting { step: 0 });
        fleet
            .records
            .get_mut("worker1")
            .expect("a record")
            .ours
            .cordon = true;
        fleet.finish("worker1", &ActionResult::Deferred("paused".to_owned()));
        fleet.finish("worker1", &ActionResult::Replaced);
        fleet
    }
}

#[test]
fn data_that_keep_needing_a_node_call_a_person_and_free_the_slot() {
    let is_in_flight = |minutes| {
        let mut fleet = TestFleet::new();
        fleet.incident("worker1", IncidentPhase::Acting { step: 0 });
        let mut record = fleet.records["worker1"].clone();
        record.since = ago(minutes);
        let ended = ActionResult::DataNeedNode("the only copy".to_owned());
        let record = record.after_action(&ended, &[], fleet.around.now);
        record.expect("it is open").phase.in_flight()
    };
    assert_eq!([is_in_flight(29), is_in_flight(31)], [true, false]);
}

#[test]
fn a_replaced_node_that_is_healthy_goes_back_into_service() {
    let mut fleet = TestFleet::after_replacement();
    let healthy = fleet.observation("worker1");
    healthy.api = ApiStatus::Ready;
    healthy.findings = Vec::new();
    fleet.records.get_mut("worker1").expect("a record").well = Some(ago(20));
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Undo));
}

#[test]
fn a_replaced_node_without_a_successor_is_reported() {
    let mut fleet = TestFleet::after_replacement();
    fleet.observation("worker1").api = ApiStatus::Gone;
    assert_eq!(fleet.decide("worker1").next_action, NextAction::Rest);
    fleet.around.now = ago(-6);
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(1)));
    fleet.finish("worker1", &ActionResult::Done);
    fleet.around.now = ago(-120);
    assert!(
        matches!(fleet.decide("worker1").next_action, NextAction::Keep(record) if record.phase.name() == "needs-human")
    );
    fleet.observation("worker9").created = Some(ago(1));
    assert_eq!(fleet.decide("worker1").next_action, NextAction::Forget);
}

#[test]
fn a_veto_takes_the_taint_away_too() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1");
    fleet.incident("worker1", IncidentPhase::Vetoed);
    fleet
        .records
        .get_mut("worker1")
        .expect("a record")
        .ours
        .taint = Some("a:NoSchedule".to_owned());
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Undo));
    fleet.finish("worker1", &ActionResult::Done);
    assert_eq!(fleet.records["worker1"].phase, IncidentPhase::Vetoed);
    assert_eq!(fleet.decide("worker1").next_action, NextAction::Rest);
}
