//! Members of etcd, their backups, and plays.

use super::fault::{LabFault, SmallDisk, TimedFault};
use super::{finished, nothing_is_left_on, rounds, until};
use crate::disasters::newest_set;
use crate::machines::TestLab;
use rand::RngExt;
use serde_json::Value;

const MEMBERS: [&str; 3] = ["node1", "node2", "node3"];

const PLAYBOOK: &str = "- hosts: all\n  tasks:\n    - copy: {content: \"{{ inventory_hostname }} {{ round }}\\n\", dest: /etc/round, mode: '0644'}\n    \
                        - command: sleep 1\n      changed_when: false\n    - lineinfile: {path: /etc/round, line: done}\n";

#[derive(Debug, Clone, Copy)]
enum MemberWork {
    Play,
    Backup,
    Snapshot,
    /// Of a member whose machine was lost just before.
    Replace,
    /// Of a member whose data were damaged.
    Mend,
    /// Of the whole cluster, which has lost two machines.
    Restore,
}

const WORKS: [MemberWork; 6] = [
    MemberWork::Play,
    MemberWork::Backup,
    MemberWork::Snapshot,
    MemberWork::Replace,
    MemberWork::Mend,
    MemberWork::Restore,
];

impl MemberWork {
    /// Brings about what it is for. The command, and what it says when there is nothing left to do.
    fn prepare(
        self,
        lab: &TestLab,
        number: usize,
        node: &'static str,
        next: &str,
    ) -> (String, Option<&'static str>) {
        let key = |node: &str| format!("--accept-new-host-key {node}");
        match self {
            Self::Play => (format!("play faults.yml -e round={number}"), None),
            Self::Backup => ("backup create".to_owned(), None),
            Self::Snapshot => ("backup create --only etcd".to_owned(), None),
            Self::Replace => {
                lab.run(&["replace", node]);
                (
                    format!("replace-node {node} --yes {}", key(node)),
                    Some("is healthy"),
                )
            }
            Self::Mend => {
                let damage = "systemctl stop etcd; dd if=/dev/urandom of=/var/lib/etcd/member/snap/db bs=4k count=4 conv=notrunc; systemctl start --no-block etcd";
                lab.sh(node, damage);
                (
                    format!("replace-node {node} --yes --discard-data"),
                    Some("is healthy"),
                )
            }
            Self::Restore => {
                lab.succeed(&["backup", "create"]);
                let set = newest_set(lab);
                lab.succeed(&["backup", "drill", &set]);
                lab.run(&["replace", node, next]);
                let keys = format!("{} {}", key(node), key(next));
                (
                    format!("restore etcd {set} --yes {keys}"),
                    Some("has quorum"),
                )
            }
        }
    }
}

fn all_is_well(lab: &TestLab, rounds: usize) {
    until("three voters, no learner, no lock", 60, || {
        let ran = lab.kopsrun(&["etcd", "status", "--output", "json"]);
        let status: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.to_string())?;
        let members = status["view"]["members"].as_array().cloned();
        let members = members.unwrap_or_default();
        let voters = members
            .iter()
            .filter(|one| one["learner"] != true && one["health"] == "healthy");
        match (voters.count(), members.len(), status["lock"].is_null()) {
            (3, 3, true) => Ok(()),
            _ => Err(ran.to_string()),
        }
    });
    for round in 0..=rounds {
        let key = format!("round{round}");
        let value = lab.etcdctl("node1", &["get", &key, "--print-value-only"]);
        assert_eq!(value.trim(), "kept", "an acknowledged write was lost");
    }
    nothing_is_left_on(lab, &MEMBERS);
}

#[test]
#[ignore = "make test-long"]
fn members_come_back_whatever_happens() {
    let (rounds, mut dice) = rounds(8);
    let lab = TestLab::with_etcd_on("faults", "35", Some("400m"));
    let _disk = SmallDisk::new(&lab, "200m");
    lab.write("faults.yml", PLAYBOOK);
    lab.succeed(&["backup", "create"]);
    for number in 0..rounds {
        let action = WORKS[dice.random_range(0..WORKS.len())];
        let at = dice.random_range(0..3);
        let (node, next) = (MEMBERS[at], MEMBERS[(at + 1) % 3]);
        let blow = TimedFault::new(&MEMBERS, &[LabFault::Etcd, LabFault::FullHost], &mut dice);
        eprintln!("{number}: {action:?} of {node}, {blow:?}");
        let key = format!("round{number}");
        lab.etcdctl("node1", &["put", &key, "kept"]);
        let (words, nothing_left) = action.prepare(&lab, number, node, next);
        let words: Vec<&str> = words.split(' ').collect();
        blow.strike(&lab, &words);
        finished(&lab, &words, nothing_left);
        all_is_well(&lab, number);
        // Whatever happened to its process, a record can be read from the beginning to the end.
        if let Some(run) = lab.runs().pop() {
            let id = run
                .file_name()
                .expect("a name")
                .to_string_lossy()
                .into_owned();
            assert_eq!(lab.bare(&["runs", "show", &id]).code, 0, "{id}");
        }
        // Data that were moved aside would fill the disks in time.
        for host in MEMBERS {
            lab.sh(host, "rm -rf /var/lib/etcd*/member.before-*");
        }
    }
}
