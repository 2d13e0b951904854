//! Many hosts that nobody knows yet: one table and one question, on a real terminal.

use super::sshd::{TestSshd, run};
use crate::oracle;
use crate::terminal::DIALOGUE;
use std::fs;
use std::process::Command;

/// node1 to node3 are unknown, and the key of node4 has changed. The home directory is that of the first.
fn start_hosts() -> [TestSshd; 4] {
    let hosts = [(); 4].map(|()| TestSshd::usual());
    let home = hosts[0].path().join("home");
    let mut nodes = "nodes:\n".to_owned();
    for (host, number) in hosts.iter().zip(1..) {
        if number > 1 {
            host.authorize(&home.join(".ssh/id_ed25519.pub"));
        }
        nodes += &format!(
            "- {{address: 127.0.0.1, port: {}, user: root, hostname_override: node{number}, role: [worker]}}\n",
            host.port
        );
    }
    fs::write(home.join("cluster.yml"), nodes).unwrap();
    hosts[0].set_known_hosts(&old_line(&hosts));
    hosts
}

fn old_line(hosts: &[TestSshd]) -> String {
    format!("{} {}\n", hosts[3].name(), hosts[0].host_key("ed25519"))
}

/// What the terminal showed. A second question would get no answer.
fn answer_once(hosts: &[TestSshd], answer: &str, words: &[&str]) -> String {
    let home = hosts[0].path().join("home");
    let done = Command::new(oracle::program("python"))
        .args([DIALOGUE, r"Trust these 3 keys\?", answer, "--"])
        .arg(env!("CARGO_BIN_EXE_kopsrun"))
        .args(words)
        .current_dir(&home)
        .env_clear()
        .env("HOME", &home)
        .output()
        .unwrap();
    let shown = String::from_utf8_lossy(&done.stdout).into_owned();
    assert_eq!(shown.matches("Trust th").count(), 1, "{shown}");
    assert!(shown.contains(" 0 answers not asked for"), "{shown}");
    for (index, host) in hosts.iter().enumerate() {
        let file = host.path().join("host_ed25519.pub");
        let listed = run("ssh-keygen", &["-lf", file.to_str().unwrap()]);
        let row = format!("{}  {}", host.name(), listed.split(' ').nth(1).unwrap());
        assert_eq!(shown.contains(&row), index < 3, "{row}: {shown}");
    }
    shown
}

#[test]
fn unknown_keys_are_one_question_and_a_changed_key_is_not_in_it() {
    let hosts = start_hosts();
    let known = || fs::read_to_string(hosts[0].known_hosts()).unwrap();
    let shown = answer_once(&hosts, "no\\n", &["init"]);
    assert!(shown.contains("login works on 0 of 4 hosts"), "{shown}");
    assert!(
        shown.contains("No SSH login on node1, node2, node3:"),
        "{shown}"
    );
    assert_eq!(known(), old_line(&hosts));

    let shown = answer_once(
        &hosts,
        "yes\\n",
        &["exec", "all", "-m", "raw", "-a", "echo $((6 * 7))nd"],
    );
    assert_eq!(shown.matches("42nd").count(), 3, "{shown}");
    assert!(shown.contains("HAS CHANGED"), "{shown}");
    let known = known();
    // Names may be hashed.
    assert!(known.starts_with(&old_line(&hosts)), "{known}");
    assert_eq!(known.lines().count(), 4, "{known}");
    assert!(!known.contains(&hosts[3].host_key("ed25519")), "{known}");
}

#[test]
fn apply_asks_once_for_the_keys_of_control_plane_and_workers() {
    let hosts = start_hosts();
    let mut inventory = String::new();
    for (host, number) in hosts.iter().zip(1..) {
        inventory += &format!(
            "node{number} ansible_host=127.0.0.1 ansible_user=root ansible_port={}\n",
            host.port
        );
    }
    inventory += "[kube_control_plane]\nnode1\n[etcd]\nnode1\n[kube_node]\nnode[2:4]\n";
    fs::write(hosts[0].path().join("home/hosts"), inventory).unwrap();
    answer_once(&hosts, "yes\\n", &["apply", "--plan", "-i", "hosts"]);
}
