//! One member of a cluster is an attacker's: its agent answers whatever he likes to everything that kopsrun asks, in commands that only
//! look and in operations. Nothing of it may run, or be written, on the controller or on another host. Needs root and the lab.

use crate::machines::TestLab;
use std::path::Path;

/// Where an order of his would leave its trace, on whichever machine.
const PROOF: &str = "/var/tmp/kopsrun-lying-agent";

/// What each command is told: orders for a shell, a template, a program's options, a terminal, and names that lead elsewhere.
pub fn words() -> String {
    let orders = [
        "{{lookup('pipe','>PROOF')}}",
        "$(>PROOF)",
        "`>PROOF`",
        "';>PROOF;'",
        "\";>PROOF;\"",
        ";>PROOF;",
        "|tee${IFS}PROOF",
        "-oProxyCommand=>PROOF",
        "--config=PROOF",
        "PROOF",
        "../../../../../../../..PROOF",
        "https://10.99.0.250:1/",
        "10.99.0.250",
        "node2",
        "",
        "-1",
        "18446744073709551615",
        "\u{1b}]0;owned\u{7}\u{1b}[2J",
        "%s%n",
    ];
    orders.join("\n").replace("PROOF", PROOF)
}

/// Commands that only look, and what operations do before they ask.
const LOOKING: &[&[&str]] = &[
    &["status"],
    &["doctor"],
    &["etcd", "status"],
    &["certs", "list"],
    &["certs", "check", "node2"],
    &["facts", "--gather", "all"],
    &["exec", "all", "-m", "setup"],
    &["exec", "all", "-a", "hostname"],
    &["backup", "create"],
    &["backup", "create", "--only=etcd"],
    &["replace-node", "node2", "--in-place", "--plan"],
    &["certs", "renew", "--plan"],
    &["recover", "--from", "node1", "--plan"],
    &["recover", "--plan"],
];

/// They change hosts, the attacker's too.
const CHANGING: &[&[&str]] = &[
    &["certs", "renew", "--yes"],
    &[
        "replace-node",
        "node2",
        "--in-place",
        "--yes",
        "--skip-check=backup",
    ],
    &["etcd", "defrag"],
    &["play", "site.yml"],
];

const PLAY: &str = "\
- hosts: all
  tasks:
  - {command: 'hostname', register: said, ignore_errors: true}
  - {command: 'true', loop: [1, 2], timeout: 60, ignore_errors: true}
  - {fetch: {src: /etc/hostname, dest: fetched/}, ignore_errors: true}
  - {debug: {msg: '{{ said }} {{ ansible_facts }}'}}
  - {copy: {content: '{{ hostvars.node1.said.stdout | default(1) }}', dest: /tmp/said}, ignore_errors: true}
";

#[test]
#[ignore = "make test-full"]
fn an_agent_that_lies_runs_nothing_elsewhere() {
    let lab = TestLab::with_etcd("lying", "35");
    lab.write("site.yml", PLAY);
    lab.succeed(&["exec", "all", "-m", "ping"]);
    take_over(&lab, "node1");
    let looking = (1..4).flat_map(|seed| LOOKING.iter().map(move |words| (words, seed)));
    let all = looking.chain(CHANGING.iter().map(|words| (words, 4)));
    for (words, seed) in all {
        withstands(&lab, "node1", words, seed);
    }
}

/// The attacker has the only data that are left, and the only programs that restore.
#[test]
#[ignore = "make test-full"]
fn an_agent_that_lies_in_a_disaster_runs_nothing_elsewhere() {
    let lab = TestLab::with_etcd("lying-disaster", "35");
    let set = crate::disasters::proven_set(&lab);
    take_over(&lab, "node1");
    for host in ["node2", "node3"] {
        lab.sh(host, "systemctl stop etcd; rm -r /var/lib/etcd/member /usr/local/bin/etcdutl /usr/local/bin/etcdctl");
    }
    for seed in 1..3 {
        for words in [
            &["backup", "drill", &set][..],
            &["recover", "--yes"],
            &["recover", "--from", "node1", "--yes"],
            &["restore", "etcd", &set, "--yes"],
            &["restore", "certs", "node1"],
        ] {
            withstands(&lab, "node1", words, seed);
        }
    }
}

/// Its owner puts a liar in the place of the agent that kopsrun left there.
pub fn take_over(lab: &TestLab, host: &str) {
    // The liar keeps its records as root.
    lab.write(&format!("host_vars/{host}.yml"), "ansible_user: root");
    lab.succeed(&["exec", host, "-m", "ping"]);
    let program = Path::new(env!("CARGO_BIN_EXE_kopsrun")).with_file_name("examples/lying_agent");
    let program = std::fs::read(&program).unwrap_or_else(|error| panic!("{program:?}: {error}"));
    std::fs::write(lab.disk(host).join("root/lying"), program).expect("written");
    lab.write("words", &words());
    std::fs::copy(lab.home().join("words"), lab.disk(host).join("root/words")).expect("copied");
    lab.sh(
        host,
        "set -e; mkdir /var/lib/lying; mv /root/words /var/lib/lying; : >/var/lib/lying/lies
         agent=$(ls /root/.cache/kopsrun/agent-*); mv $agent /var/lib/lying/real; mv /root/lying $agent; chmod 755 $agent",
    );
}

/// Whatever becomes of the command: only what it leaves behind counts, and that it doesn't break down.
#[track_caller]
pub fn withstands(lab: &TestLab, liar: &str, words: &[&str], seed: u32) {
    let directory = lab.disk(liar).join("var/lib/lying");
    std::fs::write(directory.join("seed"), seed.to_string()).expect("written");
    std::fs::write(directory.join("lies"), "").expect("written");
    let ran = lab.kopsrun(words);
    let lies = std::fs::read(directory.join("lies")).expect("how many");
    let wrong = if ran.text().contains("panicked") || ran.code == 101 {
        "broke down"
    } else if Path::new(PROOF).exists() {
        "ran an order on the controller"
    } else if lab
        .names()
        .iter()
        .any(|host| host != liar && has_proof(lab, host))
    {
        "ran an order on another host"
    } else if lab.run(&["in", "ip", "neighbour"]).contains("10.99.0.250") {
        "connected to the attacker's address"
    } else if lies.is_empty() {
        "was told no lie"
    } else {
        return;
    };
    panic!("{words:?} with the seed {seed} {wrong}: {ran}");
}

fn has_proof(lab: &TestLab, host: &str) -> bool {
    lab.disk(host).join(PROOF.trim_start_matches('/')).exists()
}

/// Proves docs/security.md: "A host's binaries never run on the controller".
#[test]
#[ignore = "make test-full"]
fn programs_of_nodes_run_on_nodes_only() {
    let lab = TestLab::with_etcd("programs", "35");
    let wrap = format!(
        r#"cd /usr/local/bin; for p in etcdctl etcdutl; do mv $p /opt; printf '#!/bin/sh\n: >{PROOF}; exec /opt/%s "$@"\n' $p >$p; chmod +x $p; done"#
    );
    for host in lab.names() {
        lab.sh(host, &wrap);
    }
    crate::disasters::proven_set(&lab);
    assert!(
        lab.names().iter().any(|host| has_proof(&lab, host)),
        "the trap works"
    );
    assert!(!Path::new(PROOF).exists());
}
