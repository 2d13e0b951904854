//! Several processes that are one run, on real hosts with a real etcd between them. Needs root and the lab.

use crate::machines::{FinishedCommand, TestLab, finish, wait_for};
use std::process::{Child, Command};
use std::time::Duration;

/// Of three parts node1 is in 0, node3 and node6 are in 1, node2, node4 and node5 in 2.
const HOSTS: [&str; 6] = ["node1", "node2", "node3", "node4", "node5", "node6"];

/// Two batches of three hosts, each in all shards. Hosts write down when they worked: they share a clock.
const SITE: &str = "\
- name: In batches
  hosts: all
  gather_facts: false
  serial: 3
  tasks:
    - shell: date +%s%N >began; sleep 0.3; date +%s%N >ended
      args: {chdir: /root}
    - wait_for: {path: /root/go, timeout: 120}
- name: Afterwards
  hosts: all
  gather_facts: false
  tasks:
    - copy: {content: done, dest: /root/done}
";

struct ShardLab {
    lab: TestLab,
    etcd: Vec<(&'static str, String)>,
}

impl ShardLab {
    fn new() -> Self {
        let lab = TestLab::of("shards", &HOSTS);
        lab.run(&["etcd", "35", "node1"]);
        lab.write_inventory();
        lab.write("site.yml", SITE);
        let mut etcd = vec![("ETCDCTL_ENDPOINTS", "https://10.99.0.11:2379".to_owned())];
        for (variable, file) in [
            ("ETCDCTL_CACERT", "ca.pem"),
            ("ETCDCTL_CERT", "admin-node1.pem"),
            ("ETCDCTL_KEY", "admin-node1-key.pem"),
        ] {
            let text = lab.sh("node1", &format!("cat /etc/ssl/etcd/ssl/{file}"));
            let path = lab.write(file, &format!("{text}\n"));
            etcd.push((variable, path.display().to_string()));
        }
        Self { lab, etcd }
    }

    fn command(&self, part: &str, wait: &str) -> Command {
        let words = ["play", "site.yml", "--shard", part, "--shard-wait", wait];
        let mut command = self.lab.command(&words);
        command.envs(self.etcd.iter().map(|(name, value)| (name, value)));
        command
    }

    fn start(&self, part: &str, wait: &str) -> Child {
        self.command(part, wait).spawn().expect("kopsrun starts")
    }

    /// Lets `wait_for` go on, or wait, on these hosts.
    fn gate(&self, hosts: &[&str], open: bool) {
        for host in hosts {
            self.lab.sh(
                host,
                if open {
                    "touch go"
                } else {
                    "rm -f go began done"
                },
            );
        }
    }

    fn until_began(&self, host: &str) {
        wait_for(&format!("{host} begins"), Duration::from_secs(60), || {
            let files = self.lab.sh(host, "ls");
            files.split_whitespace().any(|file| file == "began")
        });
    }
}

/// Two people with homes of their own, and one cache.
fn facts_are_shared(fleet: &ShardLab) {
    let other = tempfile::tempdir().expect("a directory");
    let facts = |words: &[&str], home: Option<&std::path::Path>| {
        let mut command = fleet.lab.command(&[&["facts"], words].concat());
        command.envs(fleet.etcd.iter().map(|(name, value)| (name, value)));
        command.env("ANSIBLE_CACHE_PLUGIN", "etcd");
        if let Some(home) = home {
            command.env("XDG_STATE_HOME", home);
        }
        finish(&mut command)
    };
    facts(&["--gather", "node1,node2"], None).says(0, &[]);
    let theirs = facts(&["--show", "node2"], Some(other.path()));
    theirs.says(0, &["\"ansible_hostname\": \"node2\""]);
    facts(&["--clear", "node2"], Some(other.path())).says(0, &["node2: cleared"]);
    facts(&["--show", "node2"], None).says(4, &["no fresh facts of node2"]);
    facts(&["--show", "node1"], None).says(0, &["node1"]);
}

fn end(child: Child) -> FinishedCommand {
    let output = child.wait_with_output().expect("it ends");
    FinishedCommand {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        took: Duration::ZERO,
    }
}

#[test]
#[ignore = "make test-full"]
fn three_shards_are_one_run_and_one_that_dies_is_replaced_or_told() {
    let fleet = ShardLab::new();
    let lab = &fleet.lab;
    facts_are_shared(&fleet);

    // One run: batches begin when the one before has ended everywhere, and the first shard has the recap of all.
    fleet.gate(&HOSTS, true);
    let others = [fleet.start("1/3", "60s"), fleet.start("2/3", "60s")];
    let first = finish(&mut fleet.command("0/3", "60s"));
    let [second, third] = others.map(end);
    assert_eq!(first.code, 0, "{first}\n{second}\n{third}");
    first.says(0, &HOSTS);
    for (ran, own, not) in [(second, "node3", "node2"), (third, "node2", "node3")] {
        ran.says(0, &[own]);
        assert!(!ran.text().contains(not), "{ran}");
    }
    let when = |host: &str, file: &str| -> u64 {
        lab.sh(host, &format!("cat {file}"))
            .parse()
            .expect("a time")
    };
    let ended = HOSTS[..3].iter().map(|host| when(host, "ended")).max();
    let began = HOSTS[3..].iter().map(|host| when(host, "began")).min();
    assert!(ended < began, "a batch began before the last had ended");

    // A shard dies in the middle of the first batch; another process takes its place, and the run comes to its end.
    fleet.gate(&HOSTS, false);
    fleet.gate(&["node1", "node3", "node6"], true);
    let others = [fleet.start("0/3", "90s"), fleet.start("1/3", "90s")];
    let mut dies = fleet.start("2/3", "90s");
    fleet.until_began("node2");
    dies.kill().expect("SIGKILL");
    dies.wait().expect("it ends");
    // The cluster is theirs meanwhile.
    let other = lab.write(
        "other.yml",
        "- {hosts: all, gather_facts: false, tasks: [{command: 'true'}]}\n",
    );
    let mut command = lab.command(&["play", &other.display().to_string(), "--shard", "0/1"]);
    let refused = finish(command.envs(fleet.etcd.iter().map(|(name, value)| (name, value))));
    refused.says(6, &["the cluster is locked by 'kopsrun play site.yml"]);
    fleet.gate(&HOSTS, true);
    finish(&mut fleet.command("2/3", "90s")).says(0, &["node5"]);
    for child in others {
        end(child).says(0, &[]);
    }
    for host in HOSTS {
        assert_eq!(lab.sh(host, "cat done"), "done");
    }

    // Nobody takes its place: the others say who is missing and stop, before the second play.
    fleet.gate(&HOSTS, false);
    fleet.gate(&["node1", "node3", "node6"], true);
    let others = [fleet.start("0/3", "2s"), fleet.start("1/3", "2s")];
    let mut dies = fleet.start("2/3", "2s");
    fleet.until_began("node2");
    dies.kill().expect("SIGKILL");
    let process = format!("process {}", dies.id());
    dies.wait().expect("it ends");
    let reported: Vec<FinishedCommand> = others.into_iter().map(end).collect();
    assert!(
        reported.iter().any(|ran| ran.text().contains(&process)),
        "{}",
        reported[0]
    );
    for ran in reported {
        ran.says(1, &["shard", "same command again for all shards"]);
    }
    assert!(
        !lab.sh("node1", "ls").contains("done"),
        "the second play ran"
    );
}
