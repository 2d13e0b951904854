//! What can happen while kopsrun works: to itself, to the network, to any of the machines.

use crate::machines::TestLab;
use rand::RngExt;
use rand::rngs::StdRng;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

/// How long a trouble lasts that ends by itself.
const MOMENT: Duration = Duration::from_secs(4);

/// Every clock that this file names goes by what it says.
const CLOCK: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LabFault {
    /// kopsrun is killed.
    Killed,
    /// The controller loses its power: the end of what was recorded is lost too.
    PowerCut,
    /// The controller's clock is two hours ahead for a moment, then two hours behind.
    Clock,
    /// The controller's disk is full.
    Full,
    /// Somebody types the same at the same time.
    Second,
    /// The host doesn't answer.
    Frozen,
    /// Its cable is out.
    Cable,
    /// A third of its packets get lost.
    Lossy,
    /// Its network takes 30 kilobytes a second.
    Slow,
    /// It and the next host don't hear each other.
    Partition,
    /// All of its SSH sessions end, and nobody listens.
    Sshd,
    /// Another machine seems to answer at its address.
    Key,
    /// The agent on it is killed.
    Agent,
    /// It loses its power and comes back.
    Power,
    /// Its disk can only be read.
    ReadOnly,
    /// Its disk is full.
    FullHost,
    /// Its member of etcd is killed.
    Etcd,
    /// Its API server is killed.
    ApiServer,
}

const ANYWHERE: [LabFault; 15] = [
    LabFault::Killed,
    LabFault::PowerCut,
    LabFault::Clock,
    LabFault::Full,
    LabFault::Second,
    LabFault::Frozen,
    LabFault::Cable,
    LabFault::Lossy,
    LabFault::Slow,
    LabFault::Partition,
    LabFault::Sshd,
    LabFault::Key,
    LabFault::Agent,
    LabFault::Power,
    LabFault::ReadOnly,
];

/// A fault, where it is, and when.
#[derive(Debug)]
pub struct TimedFault {
    fault: LabFault,
    host: &'static str,
    next: &'static str,
    after: Duration,
}

impl TimedFault {
    /// One of those that can happen anywhere, or of `more`.
    pub fn new(hosts: &[&'static str], more: &[LabFault], dice: &mut StdRng) -> Self {
        let fault = match dice.random_range(0..ANYWHERE.len() + more.len()) {
            at if at < ANYWHERE.len() => ANYWHERE[at],
            at => more[at - ANYWHERE.len()],
        };
        let host = dice.random_range(0..hosts.len());
        Self {
            fault,
            host: hosts[host],
            next: hosts[(host + 1) % hosts.len()],
            after: Duration::from_millis(dice.random_range(50..3000)),
        }
    }

    /// Runs kopsrun, strikes, and waits until both are over.
    pub fn strike(&self, lab: &TestLab, words: &[&str]) {
        let clock = lab.write("clock", "+0\n");
        let mut command = lab.command(words);
        if self.fault == LabFault::Clock {
            command
                .env("LD_PRELOAD", CLOCK)
                .env("FAKETIME_TIMESTAMP_FILE", &clock)
                .env("FAKETIME_CACHE_DURATION", "1")
                .env("DONT_FAKE_MONOTONIC", "1");
        }
        let mut child = command.spawn().expect("kopsrun starts");
        sleep(self.after);
        let (host, next) = (self.host, self.next);
        // What is to be killed may not be there.
        let shell = |command: &str| drop(lab.attempt(&["sh", host, "sh", "-c", command]));
        let kill = |unit: &str| shell(&format!("systemctl kill --signal KILL {unit}"));
        let passing = |begin: &[&str], end: &[&str]| {
            lab.run(begin);
            sleep(MOMENT);
            lab.run(end);
        };
        match self.fault {
            LabFault::Killed => child.kill().expect("SIGKILL"),
            LabFault::PowerCut => {
                child.kill().expect("SIGKILL");
                forget_the_end(lab);
            }
            LabFault::Clock => {
                for shift in ["+2h\n", "-2h\n", "+0\n"] {
                    fs::write(&clock, shift).expect("written");
                    sleep(MOMENT / 2);
                }
            }
            LabFault::Full => {
                let all = lab.home().join(".local/all");
                fill(&all);
                sleep(MOMENT);
                fs::remove_file(all).expect("it was made");
            }
            LabFault::Second => drop(lab.kopsrun(words)),
            LabFault::Frozen => passing(&["freeze", host], &["thaw", host]),
            LabFault::Cable => passing(&["cut", host], &["heal", host]),
            LabFault::Lossy => passing(&["lossy", host, "33"], &["unpart"]),
            LabFault::Slow => passing(&["slow", host, "30"], &["unpart"]),
            LabFault::Partition => passing(&["part", host, next], &["unpart"]),
            LabFault::Power => {
                lab.run(&["kill", host]);
                sleep(MOMENT / 4);
                lab.run(&["on", host]);
            }
            LabFault::Sshd => {
                shell("systemctl stop ssh.socket ssh; pkill -KILL sshd");
                sleep(MOMENT / 4);
                shell("systemctl start ssh");
            }
            LabFault::Key => {
                let again = "systemctl restart ssh; pkill -KILL -f '[s]shd: .*@'";
                shell(&format!(
                    "mkdir /root/keys; mv /etc/ssh/ssh_host_* /root/keys; ssh-keygen -qA; {again}"
                ));
                sleep(MOMENT);
                shell(&format!(
                    "mv /root/keys/* /etc/ssh; rmdir /root/keys; {again}"
                ));
            }
            LabFault::Agent => shell("pkill -KILL -f '[k]opsrun/agent-'"),
            // While something is written, the disk itself can't be made so: its directories are, one by one.
            LabFault::ReadOnly => {
                shell(
                    "for at in /etc /root /usr /var; do mount --bind $at $at; mount -o remount,bind,ro $at; done",
                );
                sleep(MOMENT);
                shell("umount --lazy /etc /root /usr /var");
            }
            LabFault::FullHost => {
                shell("cat /dev/zero >/all");
                sleep(MOMENT);
                shell("rm /all");
            }
            LabFault::Etcd => kill("etcd"),
            LabFault::ApiServer => kill("kube-apiserver"),
        }
        child.wait_with_output().expect("it ends");
    }
}

/// As after a power cut: the last part of a record never came to the disk.
fn forget_the_end(lab: &TestLab) {
    let Some(run) = lab.runs().pop() else { return };
    let path = run.join("events.jsonl");
    let length = fs::metadata(&path).map_or(0, |file| file.len());
    let file = OpenOptions::new().write(true).open(path).expect("a record");
    file.set_len(length.saturating_sub(100)).expect("shorter");
}

fn fill(path: &Path) {
    let mut file = File::create(path).expect("a file");
    while file.write_all(&[0; 1 << 16]).is_ok() {}
}

/// A disk of its own for what kopsrun keeps, which can be full.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    pub fn new(lab: &TestLab, size: &str) -> Self {
        let path = lab.home().join(".local");
        fs::create_dir(&path).expect("a directory");
        let options = format!("size={size}");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &options, "kopsrun-disk"]);
        assert!(mount.arg(&path).status().expect("mount").success());
        Self(path)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let mut unmount = Command::new("umount");
        let _gone_already = unmount.arg("--lazy").arg(&self.0).status();
    }
}
