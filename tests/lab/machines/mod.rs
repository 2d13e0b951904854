//! Real machines for tests: `lab/lab` from Rust. Needs root; a machine where the lab doesn't work fails the tests.
#![allow(
    clippy::disallowed_methods,
    reason = "settings of tests come from the environment"
)]
#![allow(clippy::print_stderr, reason = "people read what took long")]
#![allow(dead_code, reason = "every test file uses a part of it")]

pub mod checkout;
pub mod empty;
mod guard;
mod kills;
pub mod kubernetes;
mod terminal;

pub use kills::{KillMoment, every_step, some_of};

use serde_json::Value;
use std::ffi::OsStr;
use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// Password of root, and of the user `opspw`, on all hosts (`LAB_PASSWORD` in lab/lib/image.sh).
pub const PASSWORD: &str = "kopsrun-lab";
/// A script: a member of etcd that is a service ends, and loses its data.
pub const LOSE: &str =
    "systemctl kill -s KILL etcd; systemctl stop etcd; rm -r /var/lib/etcd/member";

/// Commands and steps that take longer are named in the output of their test.
const SLOW: Duration = Duration::from_secs(3);

/// Hosts of one test, and a directory that is HOME and the working directory of the kopsrun that it runs.
pub struct TestLab {
    name: String,
    hosts: Vec<String>,
    /// A lab of its own goes as a whole, fresh hosts of the shared one by name.
    own: bool,
    /// Size of the disks of new hosts, where they have one.
    disk: Option<&'static str>,
    home: tempfile::TempDir,
    /// The file in `home` that commands get as `-i`.
    pub inventory_name: &'static str,
    _guard: Option<guard::LabGuard>,
}

/// How a program ended, and what it said.
pub struct FinishedCommand {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
    pub took: Duration,
}

impl TestLab {
    /// `count` fresh machines beside those of other tests, about half a second.
    pub fn hosts(count: usize) -> Self {
        Self::fresh(count, None)
    }

    /// The same, with disks of this size (`20m`).
    pub fn small_hosts(count: usize, disk: &'static str) -> Self {
        Self::fresh(count, Some(disk))
    }

    fn fresh(count: usize, disk: Option<&'static str>) -> Self {
        let mut lab = Self::empty(shared_name(), false, disk);
        let names = lab.run(&["fresh", &count.to_string()]);
        lab.hosts = names.split_whitespace().map(str::to_owned).collect();
        lab.write_inventory();
        lab
    }

    /// A lab of its own, for tests that need certain names or cut networks. `name` is unique among the tests.
    pub fn of(name: &str, hosts: &[&str]) -> Self {
        let lab = Self::own(name, hosts, None);
        lab.run(&[&["up"], hosts].concat());
        lab.write_inventory();
        lab
    }

    /// The same without hosts, for [`Self::start_machine`].
    pub fn without_hosts(name: &str) -> Self {
        Self::own(name, &[], None)
    }

    /// Its own lab with node1, node2 and node3 as members of an etcd of `version` (`34`, `35`).
    pub fn with_etcd(name: &str, version: &str) -> Self {
        Self::with_etcd_on(name, version, None)
    }

    /// The same, with disks of this size.
    pub fn with_etcd_on(name: &str, version: &str, disk: Option<&'static str>) -> Self {
        let members = ["node1", "node2", "node3"];
        Self::cloned(name, &format!("etcd-{version}"), &members, disk)
    }

    /// Its own lab with a finished cluster: `etcd-35`, `kubernetes-v1.34.3`, `kubeadm-v1.34.3`. The first three hosts are control-plane nodes.
    pub fn with(name: &str, layout: &str, hosts: &[&str]) -> Self {
        Self::cloned(name, layout, hosts, None)
    }

    fn cloned(name: &str, layout: &str, hosts: &[&str], disk: Option<&'static str>) -> Self {
        let lab = Self::own(name, hosts, disk);
        lab.run(&[&["clone", layout], hosts].concat());
        lab.write_inventory();
        lab
    }

    /// Nothing is there yet, also where a test before was interrupted.
    fn own(name: &str, hosts: &[&str], disk: Option<&'static str>) -> Self {
        let mut lab = Self::empty(format!("{}-{name}", shared_name()), true, disk);
        lab.hosts = hosts.iter().map(|&host| host.to_owned()).collect();
        lab.run(&["down"]);
        lab
    }

    /// More machines in a lab of its own. The inventory has them when it is written anew.
    pub fn more(&mut self, hosts: &[&str]) {
        self.run(&[&["up"], hosts].concat());
        self.hosts.extend(hosts.iter().map(|&host| host.to_owned()));
    }

    /// Removes all machines but these.
    pub fn keep_only(&mut self, hosts: &[String]) {
        for host in self.hosts.iter().filter(|host| !hosts.contains(host)) {
            self.run(&["rm", host]);
        }
        self.hosts = hosts.to_vec();
    }

    /// Makes the host keys of today's machines the known ones, in the lab and on the controller.
    pub fn trust_present_keys(&self) {
        let hosts = self.hosts.iter().map(String::as_str);
        self.run(&["trust"].into_iter().chain(hosts).collect::<Vec<_>>());
        fs::write(self.known_hosts(), self.run(&["known-hosts"])).expect("written");
    }

    /// Gives hosts without a registry the image of the tests' pods, which is the same as the sandbox image.
    pub fn provide_idle_image(&self, hosts: &[&str]) {
        let tag = "ctr -n k8s.io images tag registry.k8s.io/pause:3.10.1 docker.io/lab/idle:1";
        for host in hosts {
            self.sh(host, &format!("{tag} || true"));
        }
    }

    /// An empty Debian 13 machine at this host's address, in place of any that is there.
    pub fn start_newer_machine(&mut self, host: &str) {
        self.start_machine("debian13", host);
    }

    /// The same with any system of the lab.
    pub fn start_machine(&mut self, system: &str, host: &str) {
        let is_known = self.hosts.iter().any(|known| known == host);
        finish(
            self.tool()
                .env("LAB_SYSTEM", system)
                .args([if is_known { "replace" } else { "up" }, host]),
        )
        .says(0, &[]);
        self.hosts.extend((!is_known).then(|| host.to_owned()));
    }

    fn empty(name: String, own: bool, disk: Option<&'static str>) -> Self {
        let lab = Self {
            _guard: own.then(|| guard::LabGuard::start(&name)),
            name,
            hosts: Vec::new(),
            own,
            disk,
            home: tempfile::tempdir().expect("a directory"),
            inventory_name: "inventory.yml",
        };
        lab.write_ssh_config("");
        lab
    }

    /// Writes the controller's ssh_config: `own`, and then the settings that a Red Hat system has.
    pub fn write_ssh_config(&self, own: &str) {
        let stock = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/controller_ssh_config");
        let text = format!("{own}\nHost *\n  Include \"{}\"\n", stock.display());
        self.write(".ssh/config", &text);
    }

    /// Also after `lab etcd`, which makes groups. Keys of replaced hosts stay as they were.
    pub fn write_inventory(&self) {
        let known = self.known_hosts();
        let known = known.to_str().expect("a temporary path");
        let mut words = vec!["inventory", "--known-hosts", known];
        words.extend(self.hosts.iter().map(String::as_str));
        let text = self.run(&words);
        fs::write(self.inventory(), text).expect("an inventory");
    }

    /// Returns the fingerprint of the host key, as the machine's console shows it.
    pub fn host_key_fingerprint(&self, host: &str) -> String {
        let shown = self.sh(host, "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub");
        shown.split(' ').nth(1).expect("a fingerprint").to_owned()
    }

    /// Gives the machine the address `10.99.0.{to}`, also in the inventory.
    pub fn change_address(&self, host: &str, from: u8, to: u8) {
        let [from, to] = [from, to].map(|number| format!("10.99.0.{number}"));
        let routes = "routes=$(ip route show dev eth0 | grep via)";
        let change = format!("ip addr del {from}/24 dev eth0; ip addr add {to}/24 dev eth0");
        let restore = r#"echo "$routes" | grep . | sed 's/^/route replace /' | ip -batch -"#;
        self.sh(host, &format!("{routes}; {change}; {restore}"));
        let inventory = fs::read_to_string(self.inventory()).expect("an inventory");
        self.write("inventory.yml", &inventory.replace(&from, &to));
    }

    pub fn host(&self, index: usize) -> &str {
        &self.hosts[index]
    }

    pub fn names(&self) -> &[String] {
        &self.hosts
    }

    /// What LAB is for `lab/lab`.
    pub fn lab_name(&self) -> &str {
        &self.name
    }

    /// HOME and working directory of kopsrun.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    pub fn inventory(&self) -> PathBuf {
        self.home().join(self.inventory_name)
    }

    /// This test's own file: what it accepts, others don't see.
    pub fn known_hosts(&self) -> PathBuf {
        self.home().join("known_hosts")
    }

    /// Writes a file below HOME, which is also the directory kopsrun starts in.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.home().join(name);
        fs::create_dir_all(path.parent().expect("below HOME")).expect("a directory");
        fs::write(&path, text).expect("a file");
        path
    }

    fn tool(&self) -> Command {
        let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/lab"));
        command.env("LAB", &self.name);
        if let Some(disk) = self.disk {
            command.env("LAB_DISK", disk);
        }
        // With kubespray's own times, members wait longer for each other than most tests take.
        if !every_step() {
            command.env("LAB_ETCD", "quick");
        }
        command
    }

    /// The lab's private SSH key, which all users of all hosts accept.
    pub fn ssh_key(&self) -> PathBuf {
        let hosts = self.disk("any");
        hosts
            .ancestors()
            .nth(3)
            .expect("the lab's directory")
            .join("id")
    }

    /// Refuses the controller's SSH connections to all hosts but `bastion`. `None` allows all again.
    pub fn require_bastion(&self, bastion: Option<&str>) {
        let mut rules = "table ip bastion; delete table ip bastion".to_owned();
        if let Some(host) = bastion {
            let address = self.run(&["ip", host]);
            rules += &format!(
                "; add table ip bastion; add chain ip bastion out {{ type filter hook output priority 0; }}; \
                 add rule ip bastion out ip daddr != {} tcp dport 22 drop",
                address.trim()
            );
        }
        self.run(&["in", "nft", &format!("add {rules}")]);
    }

    /// A program in the lab's network, as `lab in` has it.
    pub fn inside(&self, program: impl AsRef<OsStr>) -> Command {
        self.inside_network(&self.name, program)
    }

    /// A program of the controller in the network of one host.
    pub fn inside_host(&self, host: &str, program: &str) -> Command {
        self.inside_network(&format!("{}.{host}", self.name), program)
    }

    fn inside_network(&self, network: &str, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/lab.{network}"))
            .arg(program)
            .env("HOME", self.home())
            .env_remove("SSH_AUTH_SOCK")
            // To clear huge pages takes a tenth of a short run of kopsrun.
            .env("MIMALLOC_ALLOW_THP", "0")
            .current_dir(self.home());
        command
    }

    /// What etcdctl on a host prints.
    #[track_caller]
    pub fn etcdctl(&self, host: &str, words: &[&str]) -> String {
        self.patiently(&[&["etcdctl", host], words].concat())
    }

    /// As [`Self::run`], asked again for two minutes: elections take their time on a busy machine.
    #[track_caller]
    pub fn patiently(&self, words: &[&str]) -> String {
        let begin = Instant::now();
        loop {
            let ran = self.attempt(words);
            if ran.code == 0 {
                return ran.stdout;
            }
            let late = begin.elapsed() > Duration::from_secs(120);
            assert!(!late, "lab {words:?}: {ran}");
            std::thread::sleep(Duration::from_millis(300));
        }
    }

    /// The root directory of a host that is on, seen from here.
    pub fn disk(&self, host: &str) -> PathBuf {
        let store = std::env::var_os("KOPSRUN_LAB_DIR");
        let store = store.map_or_else(|| "/var/cache/kopsrun-lab".into(), PathBuf::from);
        store.join(format!("labs/{}/hosts/{host}/root", self.name))
    }

    /// A verb of the lab that may fail.
    pub fn attempt(&self, words: &[&str]) -> FinishedCommand {
        finish(self.tool().args(words))
    }

    /// A verb of the lab; what it printed.
    pub fn run(&self, words: &[&str]) -> String {
        let ran = self.attempt(words);
        assert_eq!(ran.code, 0, "lab {words:?}: {ran}");
        ran.stdout
    }

    /// As root on the host, without the network; what it printed, without the last line's end.
    pub fn sh(&self, host: &str, command: &str) -> String {
        let path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
        let command = format!("cd; {command}");
        let words = [
            "sh",
            host,
            "env",
            "-i",
            "HOME=/root",
            path,
            "sh",
            "-c",
            &command,
        ];
        self.run(&words).trim_end().to_owned()
    }

    /// kopsrun in the lab's network, with `-i` for the test's inventory.
    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = self.inside(env!("CARGO_BIN_EXE_kopsrun"));
        command
            .args(words)
            .arg("-i")
            .arg(self.inventory())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// kopsrun in the lab's network, for verbs that take no inventory.
    pub fn bare(&self, words: &[&str]) -> FinishedCommand {
        finish(self.inside(env!("CARGO_BIN_EXE_kopsrun")).args(words))
    }

    pub fn start(&self, words: &[&str]) -> Child {
        self.command(words).spawn().expect("kopsrun starts")
    }

    pub fn kopsrun(&self, words: &[&str]) -> FinishedCommand {
        finish(&mut self.command(words))
    }

    /// The same; it must succeed.
    pub fn succeed(&self, words: &[&str]) -> FinishedCommand {
        let ran = self.kopsrun(words);
        assert_eq!(ran.code, 0, "kopsrun {words:?}: {ran}");
        ran
    }

    /// Removes the test's `-i` from the hints in `text`, because [`Self::command`] adds it again.
    pub fn remove_inventory_option(&self, text: &str) -> String {
        text.replace(&format!(" -i {}", self.inventory().display()), "")
    }

    /// Types the command that was advised, as it stands there; it must succeed.
    #[track_caller]
    pub fn follow_hint(&self, said: &FinishedCommand, verb: &str) -> FinishedCommand {
        let text = self.remove_inventory_option(&said.text());
        let at = text
            .find(&format!("kopsrun {verb}"))
            .unwrap_or_else(|| panic!("no hint of {verb}: {said}"));
        let line = text[at..].split(['\n', ';']).next().unwrap_or_default();
        self.succeed(
            &line
                .split_whitespace()
                .skip(1)
                .chain(["--yes"])
                .collect::<Vec<_>>(),
        )
    }

    /// Where kopsrun keeps what outlives a command.
    pub fn state(&self) -> PathBuf {
        self.home().join(".local/state/kopsrun")
    }

    /// Records of runs, the oldest first.
    pub fn runs(&self) -> Vec<PathBuf> {
        let mut runs: Vec<PathBuf> = fs::read_dir(self.state().join("runs"))
            .into_iter()
            .flatten()
            .map(|entry| entry.expect("an entry").path())
            .filter(|path| path.join("events.jsonl").exists())
            // The record of `recover` repeats the steps of its children.
            .filter(|path| {
                let meta = fs::read_to_string(path.join("meta.json")).unwrap_or_default();
                !meta.contains(r#""command": "recover""#)
            })
            .collect();
        // This file is written once, at the start.
        runs.sort_by_key(|run| {
            fs::metadata(run.join("meta.json"))
                .and_then(|m| m.modified())
                .ok()
        });
        runs
    }
}

/// What a run has recorded so far.
pub fn events(run: &Path) -> Vec<Value> {
    let text = fs::read_to_string(run.join("events.jsonl")).unwrap_or_default();
    let lines = text.lines().map(serde_json::from_str);
    lines.filter_map(Result::ok).collect()
}

impl TestLab {
    fn print_slow_steps(&self) {
        for event in self.runs().iter().flat_map(|run| events(run)) {
            let (step, took) = (event["step"].as_str(), event["duration"].as_f64());
            if let Some((step, took)) = step.zip(took.filter(|took| *took > SLOW.as_secs_f64())) {
                eprintln!("{took:5.1} s: the step {step}");
            }
        }
    }
}

impl Drop for TestLab {
    fn drop(&mut self) {
        self.print_slow_steps();
        if std::thread::panicking() && std::env::var_os("KOPSRUN_KEEP_LABS").is_some() {
            return;
        }
        let words: Vec<&str> = match (self.own, self.hosts.is_empty()) {
            (true, _) => vec!["down"],
            (false, true) => return,
            (false, false) => {
                let hosts = self.hosts.iter().map(String::as_str);
                std::iter::once("rm").chain(hosts).collect()
            }
        };
        self.attempt(&words);
    }
}

impl FinishedCommand {
    pub fn of(output: &Output, took: Duration) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            took,
        }
    }

    /// Both streams, for questions that don't care.
    pub fn text(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }

    /// It ended with this code and said each of these.
    #[track_caller]
    pub fn says(&self, code: i32, words: &[&str]) -> &Self {
        assert_eq!(self.code, code, "{self}");
        for word in words {
            assert!(self.text().contains(word), "no '{word}' in: {self}");
        }
        self
    }
}

impl fmt::Display for FinishedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "exit code {} after {:?}\n--- stdout\n{}\n--- stderr\n{}",
            self.code, self.took, self.stdout, self.stderr
        )
    }
}

/// Makes a set of the state directory one as older versions left it, whose manifest a test can change.
pub fn remove_signature(set: &Path) {
    std::fs::remove_file(set.join("manifest.json.sig")).ok();
}

/// Asks until the answer is yes, and fails after `limit`.
#[track_caller]
pub fn wait_for(what: &str, limit: Duration, mut is_so: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !is_so() {
        assert!(begin.elapsed() < limit, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(700));
    }
}

/// Permissions of a file on this machine.
pub fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it is there").mode() & 0o7777
}

/// Sends the signal with this name, such as `STOP`.
pub fn signal(child: &Child, name: &str) {
    finish(Command::new("kill").args([format!("-{name}"), child.id().to_string()])).says(0, &[]);
}

pub fn finish(command: &mut Command) -> FinishedCommand {
    let began = Instant::now();
    let output = command.stdin(Stdio::null()).output().expect("it starts");
    if began.elapsed() > SLOW {
        let words: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
        let words = words.iter().filter(|word| !word.contains('/'));
        let words: Vec<&str> = words.map(AsRef::as_ref).collect();
        let took = began.elapsed().as_secs_f64();
        eprintln!("{took:5.1} s: {:.100}", words.join(" "));
    }
    FinishedCommand::of(&output, began.elapsed())
}

/// One lab for the tests of this checkout, which `make test` removes at the end.
fn shared_name() -> String {
    let here = fs::metadata(env!("CARGO_MANIFEST_DIR")).expect("the checkout");
    format!("test-{}", here.ino())
}
