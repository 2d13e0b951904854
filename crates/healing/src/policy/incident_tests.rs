//! Tests of the policy against failures that other healing tools have had. The lesson numbers refer
//! to our notes on those tools.

mod outcomes;

use super::*;
use crate::settings::HealSettings;
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;

const SETTINGS: &str = r#"{"mode": "act", "brake": {"sick": "30%", "cooldown": "10m"}, "rules": [
  {"name": "workers", "hosts": "workers", "checks": [{"kind": "condition"}], "isolate": {"drain": {}},
   "steps": [{"restart-service": "kubelet"}, {"reboot": {}}]},
  {"name": "planes", "hosts": "planes", "checks": [{"kind": "condition"}], "steps": [{"reboot": {}}]}
]}"#;

/// Ten worker nodes and three control-plane nodes with etcd, all healthy.
struct TestFleet {
    settings: HealSettings,
    around: PolicyInput,
    observations: Vec<NodeObservation>,
    records: BTreeMap<String, NodeIncident>,
    fleet_state: FleetState,
}

#[path = "request_tests.rs"]
mod requests;

fn now() -> Timestamp {
    "2026-12-18T03:00:00Z".parse().expect("a time")
}

fn ago(minutes: i64) -> Timestamp {
    now() - SignedDuration::from_mins(minutes)
}

impl TestFleet {
    fn new() -> Self {
        let workers = (0..10).map(|n| (format!("worker{n}"), false));
        let control_plane_nodes = (0..3).map(|n| (format!("plane{n}"), true));
        let observation = |(node, control_plane): (String, bool)| NodeObservation {
            node,
            rule: usize::from(control_plane),
            zone: String::new(),
            control_plane,
            member: control_plane.then_some(true),
            created: None,
            api: ApiStatus::Ready,
            is_long_unready: false,
            ssh: SshStatus::Open {
                boot: "1".to_owned(),
                kubelet: true,
                reaches_api: true,
            },
            findings: Vec::new(),
            cordon: CordonStatus::None,
            has_other_daemon: false,
            skip_reason: None,
        };

        Self {
            settings: serde_json::from_str(SETTINGS).expect("settings"),
            around: PolicyInput {
                now: now(),
                leads: Some(SignedDuration::from_secs(15)),
                busy: None,
                unsure: None,
                api: Ok(()),
                gate: Ok(()),
                etcd: Some(EtcdCount {
                    total: 3,
                    healthy: 3,
                    learners: 0,
                }),
                backup: Ok(()),
            },
            observations: workers
                .chain(control_plane_nodes)
                .map(observation)
                .collect(),
            records: BTreeMap::new(),
            fleet_state: FleetState::default(),
        }
    }

    fn observation(&mut self, node: &str) -> &mut NodeObservation {
        let mut observations = self.observations.iter_mut();
        observations
            .find(|observation| observation.node == node)
            .expect("a node")
    }

    /// Makes the node unhealthy with a stopped kubelet, and returns its observation.
    fn sick(&mut self, node: &str) -> &mut NodeObservation {
        let observation = self.observation(node);
        observation.api = ApiStatus::Silent;
        observation.is_long_unready = true;
        observation.ssh = SshStatus::Open {
            boot: "1".to_owned(),
            kubelet: false,
            reaches_api: true,
        };
        observation.findings = vec![CheckStatus {
            check: "Ready".to_owned(),
            look: CheckResult::Bad("Ready is Unknown".to_owned()),
            ripe: true,
        }];
        observation
    }

    fn incident(&mut self, node: &str, phase: IncidentPhase) {
        let rule = usize::from(node.starts_with("plane"));
        let record = NodeIncident {
            rule: self.settings.rules[rule].name.clone(),
            why: "Ready is Unknown".to_owned(),
            since: ago(30),
            phase,
            ours: AppliedChanges::default(),
            boot: None,
            well: None,
            asked: false,
            replaced: false,
        };
        self.records.insert(node.to_owned(), record);
    }

    /// Adds a forced `heal now` request that was made `minutes` ago.
    fn asked(&mut self, node: &str, minutes: i64) {
        self.fleet_state.requests.insert(
            node.to_owned(),
            HealRequest {
                by: "alice".to_owned(),
                at: ago(minutes),
                force: true,
            },
        );
    }

    fn decide(&self, node: &str) -> NodeDecision {
        let round = evaluate(
            &self.settings,
            &self.around,
            &self.observations,
            &self.records,
            &self.fleet_state,
            &[],
        );
        let mut decisions = round.decisions.into_iter();
        decisions.find(|d| d.node == node).expect("a decision")
    }

    fn act(&self, node: &str) -> Option<HealingAction> {
        self.decide(node).allowed_action().map(|(_, act)| act)
    }

    /// Asserts that `guard` blocks the node, with a reason that contains `words`.
    #[track_caller]
    fn blocked(&self, node: &str, guard: SafetyGuard, words: &str) {
        let decision = self.decide(node);
        let found = decision.blocked.iter().find(|b| b.guard == guard);
        let why = found.map(|blocked| blocked.why.as_str());
        assert!(
            why.is_some_and(|why| why.contains(words)),
            "{guard} with '{words}' in {decision:?}"
        );
    }
}

#[test]
fn lesson_1_one_node_at_a_time() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1");
    fleet.sick("worker2");
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Isolate));
    fleet.blocked(
        "worker2",
        SafetyGuard::G7,
        "healing of worker1 has finished",
    );
}

#[test]
fn lesson_2_a_broken_load_balancer_is_no_reason_to_touch_a_machine() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1").ssh = SshStatus::Open {
        boot: "1".to_owned(),
        kubelet: true,
        reaches_api: false,
    };
    let decision = fleet.decide("worker1");
    assert_eq!(decision.next_action, NextAction::Rest);
    assert!(matches!(
        decision.verdict,
        Diagnosis::Sick {
            fault: FailureKind::Network,
            ..
        }
    ));
}

#[test]
fn lessons_3_and_8_the_brake_binds_every_check_and_counts_the_whole_inventory() {
    let mut fleet = TestFleet::new();
    for node in ["worker1", "worker2", "worker3", "worker4"] {
        let observation = fleet.sick(node);
        observation.api = ApiStatus::Ready;
        observation.findings[0].check = "some component".to_owned();
    }
    fleet.blocked("worker1", SafetyGuard::G6, "4 of 13 nodes are unhealthy");

    // Nodes that are missing from Kubernetes still count toward the total.
    let mut fleet = TestFleet::new();
    for node in ["worker5", "worker6", "worker7"] {
        fleet.observation(node).api = ApiStatus::Gone;
    }
    for node in ["worker1", "worker2", "worker3"] {
        fleet.sick(node);
    }
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Isolate));
}

/// Regression from the lab: a common cause hit many nodes within seconds, and healing started on
/// the first of them.
#[test]
fn the_first_of_many_waits_for_the_others() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1");
    for node in ["worker2", "worker3", "worker4"] {
        fleet.sick(node).findings[0].ripe = false;
    }
    fleet.blocked("worker1", SafetyGuard::G6, "4 of 13 nodes are unhealthy");

    // Healing that has begun continues: a single failed check on other nodes is no reason to leave
    // this one half healed.
    fleet.incident("worker1", IncidentPhase::Climbing { next: 0 });
    assert!(fleet.act("worker1").is_some());
}

#[test]
fn lesson_6_after_a_storm_it_has_to_be_calm_for_a_while() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1");
    fleet.fleet_state.storm = Some(ago(3));
    fleet.blocked(
        "worker1",
        SafetyGuard::G6,
        "the cooldown lasts until 2026-12-18 03:07:00 UTC",
    );
    fleet.fleet_state.storm = Some(ago(11));
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Isolate));
}

#[test]
fn lesson_7_who_reaches_nobody_is_cut_off_himself() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1");
    for observation in &mut fleet.observations[..7] {
        observation.ssh = SshStatus::Closed("no route".to_owned());
    }
    fleet.blocked("worker1", SafetyGuard::G4, "7 of 13 hosts are unreachable");
}

#[test]
fn lesson_9_what_counts_is_the_majority_that_would_be_left() {
    let mut fleet = TestFleet::new();
    // plane1 has a dead kubelet and a healthy etcd member. On plane2 it is the other way round.
    fleet.sick("plane1");
    fleet.observation("plane2").member = Some(false);
    fleet.around.etcd = Some(EtcdCount {
        total: 3,
        healthy: 2,
        learners: 0,
    });
    fleet.blocked(
        "plane1",
        SafetyGuard::G10,
        "1 of 3 etcd members would be healthy",
    );

    // Rebooting the node whose member is already unhealthy costs etcd nothing.
    let mut fleet = TestFleet::new();
    fleet.sick("plane2").member = Some(false);
    fleet.around.etcd = Some(EtcdCount {
        total: 3,
        healthy: 2,
        learners: 0,
    });
    assert_eq!(fleet.act("plane2"), Some(HealingAction::Step(0)));
}

#[test]
fn lesson_12_who_comes_after_a_crash_brings_a_replacement_to_its_end() {
    let mut fleet = TestFleet::new();
    fleet.observation("worker1").api = ApiStatus::Gone;
    fleet.incident("worker1", IncidentPhase::Acting { step: 1 });
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(1)));
}

#[test]
fn lesson_13_nothing_is_healed_while_a_member_or_a_node_is_replaced() {
    let mut fleet = TestFleet::new();
    fleet.sick("plane1");
    if let Some(etcd) = &mut fleet.around.etcd {
        etcd.learners = 1;
    }
    fleet.blocked("plane1", SafetyGuard::G10, "a learner");
    fleet.around.busy = Some("the cluster is locked by alice".to_owned());
    fleet.blocked("plane1", SafetyGuard::G2, "alice");
}

/// Regression from the lab under load: a healthy node stayed out of service because etcd was slow.
#[test]
fn who_cannot_see_the_lock_begins_nothing_and_still_takes_back() {
    let mut fleet = TestFleet::new();
    fleet.around.unsure = Some("cannot read the cluster lock".to_owned());
    fleet.sick("worker1");
    fleet.blocked("worker1", SafetyGuard::G2, "cannot read the cluster lock");
    fleet.incident("worker2", IncidentPhase::Undoing);
    let decision = fleet.decide("worker2");
    assert_eq!(
        decision.allowed_action().map(|(_, act)| act),
        Some(HealingAction::Undo)
    );
    assert_eq!(decision.blocked, []);
}

#[test]
fn lessons_14_and_15_the_sick_one_need_not_be_healthy() {
    let mut fleet = TestFleet::new();
    fleet.sick("plane1").member = Some(false);
    fleet.around.etcd = Some(EtcdCount {
        total: 5,
        healthy: 3,
        learners: 0,
    });
    assert_eq!(fleet.act("plane1"), Some(HealingAction::Step(0)));
}

#[test]
fn lesson_17_a_persons_word_counts_more() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1").cordon = CordonStatus::Others("alice".to_owned());
    fleet.blocked("worker1", SafetyGuard::G12, "cordoned by alice");

    // Somebody removed healing's cordon: leave the node alone until it has been healthy once.
    fleet.sick("worker1").cordon = CordonStatus::None;
    fleet.incident("worker1", IncidentPhase::Climbing { next: 0 });
    if let Some(record) = fleet.records.get_mut("worker1") {
        record.ours.cordon = true;
    }
    let NextAction::Keep(record) = fleet.decide("worker1").next_action else {
        panic!("{:?}", fleet.decide("worker1"));
    };
    assert_eq!(record.phase, IncidentPhase::Vetoed);
    fleet.records.insert("worker1".to_owned(), record);
    assert_eq!(fleet.decide("worker1").next_action, NextAction::Rest);
}

#[test]
fn lesson_19_what_does_not_last_is_not_tried_for_ever() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1");
    fleet.fleet_state.begin("worker1", "workers", ago(3));
    fleet.blocked(
        "worker1",
        SafetyGuard::G9,
        "the next attempt is allowed at 2026-12-18 03:02:00 UTC",
    );
    for minutes in [300, 600] {
        fleet.fleet_state.begin("worker1", "workers", ago(minutes));
    }
    fleet.blocked("worker1", SafetyGuard::G9, "healing was tried 3 times");

    // An operator's request overrides the attempt limit.
    fleet.asked("worker1", 1);
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Isolate));
}

/// A script fails while the node is briefly NotReady for a kubelet restart. No reboot may follow.
#[test]
fn a_moment_without_a_kubelet_says_nothing_of_the_machine() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1").is_long_unready = false;
    fleet.incident("worker1", IncidentPhase::Climbing { next: 1 });
    let decision = fleet.decide("worker1");
    assert!(matches!(decision.verdict, Diagnosis::Suspect(_)));
    assert_eq!(decision.next_action, NextAction::Rest);
    fleet.observation("worker1").is_long_unready = true;
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(1)));
    fleet.observation("worker1").api = ApiStatus::Ready;
    assert_eq!(fleet.act("worker1"), None);
}

/// Regression: without an inventory the etcd members are unknown, and the second of three was
/// rebooted while the first was down.
#[test]
fn control_planes_count_as_members_of_an_etcd_that_nobody_knows() {
    let mut fleet = TestFleet::new();
    fleet.around.etcd = None;
    for node in ["plane0", "plane1", "plane2"] {
        fleet.observation(node).member = None;
    }
    fleet.sick("plane0");
    assert_eq!(fleet.act("plane0"), Some(HealingAction::Step(0)));
    fleet.observation("plane1").api = ApiStatus::Gone;
    fleet.blocked(
        "plane0",
        SafetyGuard::G10,
        "1 of 3 would be healthy, but quorum needs 2",
    );
}

/// `replace-node` was killed after the new node joined and before it was cordoned. The missing
/// cordon is not an operator's veto.
#[test]
fn a_node_that_is_new_was_not_taken_back_by_a_person() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1").created = Some(ago(60));
    fleet.incident("worker1", IncidentPhase::Acting { step: 1 });
    let record = fleet.records.get_mut("worker1").expect("a record");
    record.ours.cordon = true;
    assert!(
        matches!(fleet.decide("worker1").next_action, NextAction::Keep(record) if record.phase == IncidentPhase::Vetoed)
    );
    fleet.observation("worker1").created = Some(ago(5));
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(1)));
}

#[test]
fn lesson_19_each_step_has_to_show_that_it_helped() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1");
    let until = now() + SignedDuration::from_mins(1);
    fleet.incident("worker1", IncidentPhase::Verifying { step: 0, until });
    assert_eq!(fleet.decide("worker1").next_action, NextAction::Rest);
    fleet.incident(
        "worker1",
        IncidentPhase::Verifying {
            step: 0,
            until: now(),
        },
    );
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(1)));

    fleet.incident(
        "worker1",
        IncidentPhase::Verifying {
            step: 1,
            until: now(),
        },
    );
    let NextAction::Keep(record) = fleet.decide("worker1").next_action else {
        panic!("{:?}", fleet.decide("worker1"));
    };
    assert!(matches!(record.phase, IncidentPhase::NeedsHuman { .. }));
}

#[test]
fn lesson_22_a_check_that_fails_everywhere_is_what_is_broken() {
    let mut fleet = TestFleet::new();
    for index in 0..10 {
        let name = format!("worker{index}");
        fleet.sick(&name).api = ApiStatus::Ready;
    }
    fleet.blocked("worker1", SafetyGuard::G5, "fails on all 10 nodes");
}

#[test]
fn lesson_25_the_last_control_plane_stays() {
    let mut fleet = TestFleet::new();
    fleet.sick("plane0");
    fleet.sick("plane1");
    fleet.sick("plane2");
    fleet.blocked(
        "plane0",
        SafetyGuard::G10,
        "no other control-plane node is healthy",
    );
}

#[test]
fn lesson_29_the_next_node_waits_until_the_last_one_is_well() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker2");
    let until = now() + SignedDuration::from_mins(1);
    fleet.incident("worker1", IncidentPhase::Verifying { step: 1, until });
    fleet.blocked(
        "worker2",
        SafetyGuard::G7,
        "healing of worker1 has finished",
    );
}

#[test]
fn others_who_act_are_respected() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1").skip_reason = Some("an autoscaler removes it".to_owned());
    fleet.blocked("worker1", SafetyGuard::G12, "autoscaler");
    fleet.around.gate = Err("Prometheus can't be asked".to_owned());
    fleet.blocked("worker1", SafetyGuard::G11, "can't be asked");
    fleet.around.leads = None;
    fleet.blocked("worker1", SafetyGuard::G1, "another daemon");
    fleet.sick("worker3").created = Some(ago(4));
    fleet.blocked(
        "worker3",
        SafetyGuard::G12,
        "grace period lasts until 2026-12-18 03:06:00 UTC",
    );
}

/// Editing `heal.yml` during an incident must not require a manual repair afterwards.
#[test]
fn an_incident_of_a_rule_that_has_gone_is_gone_on_with_by_the_new_one() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1");
    fleet.incident("worker1", IncidentPhase::Acting { step: 1 });
    let record = fleet.records.get_mut("worker1").expect("an incident");
    record.rule = "before".to_owned();

    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(0)));
    let decision = fleet.decide("worker1");
    let (record, _) = decision.allowed_action().expect("an act");
    assert_eq!(record.rule, "workers");
}

#[test]
fn lesson_5_the_brake_is_on_for_those_who_never_heard_of_it() {
    let brake = HealSettings::default().brake;
    assert_eq!((brake.per_hour, brake.at_once), (4, 1));
    let mut fleet = TestFleet::new();
    fleet.settings.brake = brake;
    for worker in 0..5 {
        fleet.sick(&format!("worker{worker}"));
    }
    fleet.blocked("worker1", SafetyGuard::G6, "5 of 13");
}

#[test]
fn lesson_20_what_is_being_done_is_not_done_again() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1");
    fleet.incident("worker1", IncidentPhase::Acting { step: 1 });

    let at_work = ["worker1".to_owned()];
    let round = evaluate(
        &fleet.settings,
        &fleet.around,
        &fleet.observations,
        &fleet.records,
        &fleet.fleet_state,
        &at_work,
    );
    let acts = round
        .decisions
        .iter()
        .filter_map(NodeDecision::allowed_action);
    assert_eq!(acts.count(), 0);

    // After a crash no action is running, so the stored intent is resumed.
    assert_eq!(fleet.act("worker1"), Some(HealingAction::Step(1)));
}

#[test]
fn lesson_24_a_node_whose_pods_cannot_leave_is_given_back() {
    let mut fleet = TestFleet::new();
    fleet.incident("worker1", IncidentPhase::Isolating);
    let mut record = fleet.records["worker1"].clone();
    record.ours.cordon = true;
    let blocked = ActionResult::GivenUp("the budget web-budget".to_owned());
    let after = record.after_action(&blocked, &[], now());
    let after = after.expect("people have to look at it");
    assert!(after.ours.is_nothing(), "{after:?}");
    assert!(matches!(after.phase, IncidentPhase::NeedsHuman { why } if why.contains("web-budget")));
}

#[test]
fn lesson_28_why_nothing_is_done_can_be_asked() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker1").cordon = CordonStatus::Others("ann@ops".to_owned());
    fleet.blocked("worker1", SafetyGuard::G12, "ann@ops");
}

/// Regression that history 3614 of the simulation found.
#[test]
fn a_clock_that_was_set_back_keeps_nobody_out_of_service_for_hours() {
    let mut fleet = TestFleet::new();
    fleet.incident(
        "worker1",
        IncidentPhase::NeedsHuman {
            why: "x".to_owned(),
        },
    );
    let record = fleet.records.get_mut("worker1").expect("an incident");
    record.well = Some(ago(-90));
    record.ours.cordon = true;
    fleet.observation("worker1").cordon = CordonStatus::Ours;
    match fleet.decide("worker1").next_action {
        NextAction::Keep(record) => assert_eq!(record.well, Some(now())),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_host_that_is_off_doesnt_make_the_check_of_the_other_look_broken() {
    let mut fleet = TestFleet::new();
    fleet.observations.drain(2..10);
    fleet.settings.brake.sick = serde_json::from_str("3").expect("a count");
    let script = |look| {
        vec![CheckStatus {
            check: "script".to_owned(),
            ripe: matches!(look, CheckResult::Bad(_)),
            look,
        }]
    };
    fleet.observation("worker0").findings = script(CheckResult::Bad("exit code 1".to_owned()));
    fleet.observation("worker1").findings = script(CheckResult::Broken("no route".to_owned()));
    assert_eq!(fleet.act("worker0"), Some(HealingAction::Isolate));
    fleet.observation("worker1").findings = script(CheckResult::Bad("exit code 1".to_owned()));
    fleet.blocked("worker0", SafetyGuard::G5, "fails on all 2");
}

#[test]
fn a_node_behind_a_healing_that_stands_still_is_held_back() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker0");
    fleet.sick("worker1");
    fleet.incident("worker1", IncidentPhase::Climbing { next: 0 });
    assert_eq!(fleet.decide("worker0").held_back(), None);
    fleet.observation("worker1").cordon = CordonStatus::Others("alice".to_owned());
    let why = fleet.decide("worker0").held_back().expect("people hear");
    assert!(why.contains("healing of worker1"), "{why}");
}

#[test]
fn a_kubelet_has_time_to_notice_that_the_network_is_back() {
    let mut fleet = TestFleet::new();
    let mut grace = ReconnectGrace::default();
    let mut act = |reaches_api, minutes| {
        let observation = fleet.sick("worker0");
        observation.ssh = SshStatus::Open {
            boot: "1".to_owned(),
            kubelet: true,
            reaches_api,
        };
        grace.apply(observation, ago(minutes));
        fleet.act("worker0")
    };
    assert_eq!(act(true, 9), Some(HealingAction::Isolate));
    assert_eq!(act(false, 2), None);
    assert_eq!(act(true, 1), None);
    assert_eq!(act(true, 0), Some(HealingAction::Isolate));
}

#[test]
fn no_reboot_follows_a_failed_restart_before_its_wait() {
    let mut fleet = TestFleet::new();
    fleet.sick("worker0");
    fleet.incident("worker0", IncidentPhase::Acting { step: 0 });
    let failed = ActionResult::Failed("Job for kubelet.service failed".to_owned());
    let record = fleet.records["worker0"].clone();
    let record = record.after_action(&failed, &fleet.settings.rules[0].steps, now());
    fleet.records = [("worker0".to_owned(), record.expect("it goes on"))].into();
    assert_eq!(fleet.act("worker0"), None);
    fleet.around.now = ago(-3);
    assert_eq!(fleet.act("worker0"), Some(HealingAction::Step(1)));
}
