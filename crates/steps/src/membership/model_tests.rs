//! Tests with a small model of the cluster and the machine. Every plan is carried out step by step,
//! interrupted after each step and in the middle of it, and planned again from the resulting state.

use super::{MembershipOverrides, MembershipPlan, plan};
use crate::membership::facts::{
    CertificateSource, HostsByMember, MemberHost, MembershipFacts, MembershipIntent,
    MembershipOrder,
};
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_cluster::{ClusterView, EtcdMember, MemberHealth, MemberStatus, ObservedMember};
use kopsrun_facts::etcd::inspect_member_machine::{DataDirState, MachineState};
use std::time::Duration;

const CLUSTER: u64 = 7;

#[derive(Clone, Debug)]
pub struct ModelMember {
    pub id: u64,
    pub host: u64,
    pub learner: bool,
    pub started: bool,
    pub alive: bool,
}

#[derive(Clone, Debug)]
pub struct EtcdModel {
    pub peers: Vec<ModelMember>,
    pub leader: u64,
    next: u64,
    /// The number of the new member's host.
    target: u64,
    pub running: bool,
    pub data: DataDirState,
    pub certified: bool,
    /// The intent that the interrupted run has recorded.
    pub intent: Option<MembershipIntent>,
}

fn place(n: u64) -> MemberHost {
    MemberHost {
        host: format!("node{n}"),
        member: format!("node{n}"),
        peer_url: format!("https://10.0.0.{n}:2380"),
        client_url: format!("https://10.0.0.{n}:2379"),
    }
}

impl EtcdModel {
    /// Builds `count` voters on node1, node2 and so on. node3 is the one to replace: it is healthy
    /// if `node_alive` is true, otherwise dead on a wiped machine.
    pub fn new(count: u64, target: u64, node_alive: bool) -> Self {
        let node = 3;
        Self {
            peers: (1..=count)
                .map(|n| ModelMember {
                    id: 100 + n,
                    host: n,
                    learner: false,
                    started: true,
                    alive: n != node || node_alive,
                })
                .collect(),
            leader: if node_alive { 103 } else { 101 },
            next: 200,
            target,
            running: node_alive && target == node,
            data: if node_alive && target == node {
                DataDirState::Of(WalIdentity {
                    member: 103,
                    cluster: CLUSTER,
                })
            } else {
                DataDirState::None
            },
            certified: false,
            intent: None,
        }
    }

    pub fn facts(&self) -> MembershipFacts {
        let seen = |p: &ModelMember| ObservedMember {
            member: EtcdMember {
                id: p.id,
                name: if p.started {
                    place(p.host).member
                } else {
                    String::new()
                },
                peer_urls: vec![place(p.host).peer_url],
                client_urls: vec![place(p.host).client_url],
                learner: p.learner,
            },
            status: p.alive.then(|| MemberStatus {
                version: "3.4.23".into(),
                ..MemberStatus::default()
            }),
            health: match (p.started, p.alive, p.learner) {
                (false, ..) => MemberHealth::Unstarted,
                (_, false, _) => MemberHealth::Sick {
                    reason: "refused".into(),
                },
                (_, _, true) => MemberHealth::Learning,
                (_, _, false) => MemberHealth::Healthy {
                    took: Duration::from_millis(1),
                },
            },
        };

        MembershipFacts {
            node: place(3),
            target: place(self.target),
            view: ClusterView {
                cluster_id: CLUSTER,
                members: self.peers.iter().map(seen).collect(),
                leader: Some(self.leader),
                alarms: Vec::new(),
                stale: false,
                configured_on: Default::default(),
            },
            hosts: HostsByMember::default(),
            term_stable: true,
            machine: MachineState::Reachable {
                running: self.running,
                data: self.data,
            },
            certificates: if self.certified {
                CertificateSource::OnMachine
            } else {
                CertificateSource::Backup("set".into())
            },
            earlier: self.intent.clone(),
            unit: Some("etcd.service".to_owned()),
        }
    }

    fn new_member(&mut self, old: Option<u64>) -> &mut ModelMember {
        let target = self.target;
        let found = self
            .peers
            .iter_mut()
            .find(|p| p.host == target && Some(p.id) != old);
        found.expect("a new member")
    }

    fn tolerance(&self) -> i64 {
        self.facts().view.voters().tolerance()
    }

    /// Applies the effect of a step to the model. `half` is true if the step was killed midway.
    pub fn carry_out(&mut self, action: &str, plan: &MembershipPlan, half: bool) {
        let old = plan.old.as_ref().map(|m| m.id);
        match action {
            "stop-old" => {
                self.running = false;
                if !half {
                    self.data = DataDirState::None;
                }
            }
            "certificates" => self.certified = !half,
            "remove-member" if !half => {
                self.peers.retain(|p| Some(p.id) != old);
                self.leader = self.peers[0].id;
            }
            "add-learner" if !half => {
                self.next += 1;
                let id = self.next;
                let host = self.target;
                self.peers.push(ModelMember {
                    id,
                    host,
                    learner: true,
                    started: false,
                    alive: false,
                });
            }
            "start" => {
                self.running = true;
                let peer = self.new_member(old);
                if half {
                    // The process runs, but hasn't written its log yet.
                    self.data = DataDirState::Unreadable;
                } else {
                    peer.started = true;
                    peer.alive = true;
                    let id = peer.id;
                    self.data = DataDirState::Of(WalIdentity {
                        member: id,
                        cluster: CLUSTER,
                    });
                }
            }
            "promote" if !half => self.new_member(old).learner = false,
            _ => {}
        }
    }

    /// Carries out the remaining steps, with up to `interruptions` interruptions, and checks every
    /// state on the way. `worst` records the lowest failure tolerance.
    fn finish(mut self, overrides: MembershipOverrides, interruptions: u32, worst: &mut i64) {
        let plan = plan(&self.facts(), overrides)
            .unwrap_or_else(|why| panic!("refused to go on: {why} {:?}\n{self:#?}", why.hints));
        self.intent = Some(plan.intent(&self.facts()));

        for step in plan.steps.iter().filter(|s| !s.done) {
            if interruptions > 0 {
                for half in [false, true] {
                    let mut killed = self.clone();
                    killed.carry_out(step.step.id, &plan, half);
                    killed.finish(overrides, interruptions - 1, worst);
                }
            }

            self.carry_out(step.step.id, &plan, false);
            *worst = self.tolerance().min(*worst);
            assert_eq!(
                self.tolerance(),
                step.after.tolerance,
                "the plan foretells it: {step:?}"
            );
        }

        assert!(
            self.peers
                .iter()
                .all(|p| p.alive && p.started && !p.learner),
            "{self:#?}"
        );
        assert!(
            self.peers
                .iter()
                .any(|p| p.host == self.target && p.id >= 200),
            "{self:#?}"
        );
        assert_eq!(
            self.peers.iter().filter(|p| p.host == 3).count(),
            usize::from(self.target == 3)
        );
    }
}

/// Runs the plan without interruptions, and with kills at any two moments. `least` is the lowest
/// failure tolerance that is expected.
fn always_ends_well(
    model: &EtcdModel,
    overrides: MembershipOverrides,
    branch: MembershipOrder,
    least: i64,
) {
    let first = plan(&model.facts(), overrides).expect("a plan");
    assert_eq!(first.branch, branch);
    let mut worst = i64::MAX;
    model.clone().finish(overrides, 2, &mut worst);
    assert_eq!(worst, least);
}

#[test]
fn a_dead_member_comes_back_however_often_it_is_interrupted() {
    always_ends_well(
        &EtcdModel::new(3, 3, false),
        MembershipOverrides::default(),
        MembershipOrder::RemoveFirst,
        0,
    );
    always_ends_well(
        &EtcdModel::new(5, 3, false),
        MembershipOverrides::default(),
        MembershipOrder::RemoveFirst,
        1,
    );
}

#[test]
fn a_healthy_member_moves_however_often_it_is_interrupted() {
    always_ends_well(
        &EtcdModel::new(3, 6, true),
        MembershipOverrides::default(),
        MembershipOrder::LearnerFirst,
        1,
    );
    always_ends_well(
        &EtcdModel::new(5, 6, true),
        MembershipOverrides::default(),
        MembershipOrder::LearnerFirst,
        2,
    );
}

#[test]
fn a_dead_member_moves_to_another_machine() {
    always_ends_well(
        &EtcdModel::new(3, 6, false),
        MembershipOverrides::default(),
        MembershipOrder::RemoveFirst,
        0,
    );
}

#[test]
fn a_member_is_set_up_anew_in_place_however_often_it_is_interrupted() {
    let overrides = MembershipOverrides {
        in_place: true,
        ..MembershipOverrides::default()
    };
    always_ends_well(
        &EtcdModel::new(3, 3, true),
        overrides,
        MembershipOrder::InPlace,
        0,
    );
    always_ends_well(
        &EtcdModel::new(5, 3, true),
        overrides,
        MembershipOrder::InPlace,
        1,
    );
}
