//! Pairs of daemons, each on a machine of its own, whose cables are pulled at any moment: of two, never more than one leads.

use crate::machines::every_step;
use crate::machines::kubernetes::KubeCluster;
use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const SETTINGS: &str = "\
mode: act
every: 1s
rules: [{name: none, nodes: nobody=here, checks: [{kind: condition}]}]
";

/// The machines of each pair. There are five where all is tried.
pub type MachinePairs = Vec<[String; 2]>;

pub fn prepare(cluster: &mut KubeCluster) -> MachinePairs {
    let pairs = if every_step() { 5 } else { 1 };
    let pairs: MachinePairs = (0..pairs)
        .map(|pair| [11 + 2 * pair, 12 + 2 * pair].map(|number| format!("node{number}")))
        .collect();
    let hosts: Vec<&str> = pairs.iter().flatten().map(String::as_str).collect();
    let inventory = fs::read(cluster.0.inventory()).expect("an inventory");
    cluster.0.more(&hosts);
    // Nobody works on them: they only lend their networks.
    fs::write(cluster.0.inventory(), inventory).expect("written");
    pairs
}

/// kopsrun in the network of one host.
fn daemon(cluster: &KubeCluster, pair: usize, host: &str) -> Child {
    let lab = &cluster.0;
    let settings = format!("namespace: pair{pair}\n{SETTINGS}");
    lab.write(&format!("{host}.yml"), &settings);
    let log = File::create(lab.home().join(format!("{host}.log"))).expect("a log");
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net=/run/netns/lab.{}.{host}", lab.lab_name()))
        .arg(env!("CARGO_BIN_EXE_kopsrun"))
        .args([
            "heal",
            "--config",
            &format!("{host}.yml"),
            "-i",
            "inventory.yml",
        ])
        .env("HOME", lab.home())
        .env("XDG_STATE_HOME", lab.home().join(host))
        .current_dir(lab.home())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log);
    command.spawn().expect("it starts")
}

/// Seconds of this machine's clock between which a daemon has led, by its log.
fn terms(cluster: &KubeCluster, host: &str) -> Vec<[f64; 2]> {
    let log = fs::read_to_string(cluster.0.home().join(format!("{host}.log"))).expect("a log");
    let mut terms: Vec<[f64; 2]> = Vec::new();
    for line in log.lines() {
        let at = line.split_whitespace().next().unwrap_or_default();
        let Ok(at) = at.parse::<jiff::Timestamp>() else {
            continue;
        };
        let at = at.as_duration().as_secs_f64();
        if line.contains("this daemon is no longer the leader") {
            terms.last_mut().expect("it has led")[1] = at;
        } else if line.contains("this daemon is now the leader") {
            terms.push([at, f64::INFINITY]);
        }
    }
    terms
}

pub fn two_daemons_never_lead_at_once(cluster: &KubeCluster, pairs: &MachinePairs) {
    let schedules = if every_step() { 4 } else { 1 };
    std::thread::scope(|all| {
        for (number, pair) in pairs.iter().enumerate() {
            all.spawn(move || one_pair(cluster, number, pair, schedules));
        }
    });
}

fn one_pair(cluster: &KubeCluster, number: usize, pair: &[String; 2], schedules: usize) {
    cluster.kubectl(&["create", "namespace", &format!("pair{number}")]);
    let daemons = pair.each_ref().map(|host| daemon(cluster, number, host));
    let leads = |host: &String| {
        terms(cluster, host)
            .last()
            .is_some_and(|t| t[1].is_infinite())
    };
    for schedule in 0..schedules {
        cluster.until("one of two leads", || pair.iter().any(leads));
        // Moments that no two schedules share.
        let moment = (number * schedules + schedule) * 1709 % 5000;
        std::thread::sleep(Duration::from_millis(moment as u64));
        let leader = pair.iter().position(leads).expect("a leader");
        let before = terms(cluster, &pair[1 - leader]).len();
        cluster.0.run(&["cut", &pair[leader]]);
        cluster.until("the other leads", || {
            terms(cluster, &pair[1 - leader]).len() > before
        });
        cluster.0.run(&["heal", &pair[leader]]);
    }
    for mut daemon in daemons {
        daemon.kill().expect("it runs");
        daemon.wait().expect("it ends");
    }
    let [one, other] = pair.each_ref().map(|host| terms(cluster, host));
    assert!(one.len() + other.len() > schedules, "{one:?} {other:?}");
    for a in &one {
        let at_once = other.iter().find(|b| a[0] < b[1] && b[0] < a[1]);
        assert!(at_once.is_none(), "both lead: {a:?} and {at_once:?}");
    }
}
