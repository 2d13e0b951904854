//! kill -9 of kopsrun at every step boundary and inside long steps, then the same command or `resume`.

use super::cluster::MemberCluster;
use crate::machines::{KillMoment, some_of};

const MOMENTS: [KillMoment<'_>; 28] = [
    ("run_started", "", 0),
    ("run_started", "", 100),
    ("plan", "", 0),
    ("step_started", "stop-old", 0),
    ("step_succeeded", "stop-old", 0),
    ("step_started", "prepare", 0),
    ("step_started", "prepare", 120),
    ("step_started", "prepare", 300),
    ("step_started", "prepare", 500),
    ("step_started", "prepare", 700),
    ("step_succeeded", "prepare", 0),
    ("step_started", "certificates", 0),
    ("step_started", "certificates", 60),
    ("step_succeeded", "certificates", 0),
    ("step_started", "remove-member", 0),
    ("step_started", "remove-member", 150),
    ("step_succeeded", "remove-member", 0),
    ("step_started", "add-learner", 0),
    ("step_succeeded", "add-learner", 0),
    ("step_started", "start", 0),
    ("step_started", "start", 100),
    ("step_started", "start", 250),
    ("step_started", "start", 450),
    ("step_succeeded", "start", 0),
    ("step_succeeded", "catch-up", 0),
    ("step_started", "promote", 0),
    ("step_succeeded", "promote", 0),
    ("step_started", "verify", 0),
];

/// So many times the same replacement is begun and killed before it may come to its end.
const IN_A_ROW: usize = 5;

#[test]
#[ignore = "make test-full, and with every step in make test-long"]
fn whenever_it_is_killed_the_next_run_finishes_the_job() {
    let cluster = MemberCluster::start("kills", "35");
    let replace = ["replace-node", "node3", "--yes"];
    let mut kills = 0;
    // In turns, so that each row has moments of all steps, in their order.
    let moments = some_of(&MOMENTS, 10);
    let rows = moments.len().div_ceil(IN_A_ROW);
    for row in 0..rows {
        cluster.lose("node3");
        let mut when = String::new();
        for &moment in moments.iter().skip(row).step_by(rows) {
            when = format!("killed {} ms after {} {}", moment.2, moment.0, moment.1);
            kills += usize::from(cluster.lab.kill_at(&replace, moment));
        }
        let again = match row % 2 {
            0 => cluster.replace("node3", &[]),
            _ => cluster.lab.kopsrun(&["resume", "last", "--yes"]),
        };
        println!("last {when}: then {:?}", again.took);
        assert_eq!(again.code, 0, "last {when}: {again}");
        cluster.is_whole(["node1", "node2", "node3"], &when);
    }
    assert!(
        kills * 5 >= moments.len() * 4,
        "only {kills} runs were killed before their end"
    );
}
