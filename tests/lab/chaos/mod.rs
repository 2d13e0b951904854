//! `make chaos`: random histories on a real cluster (`fuzz_support::chaos` has the events and the rules, `history` draws them).
//! Needs root and the lab.
#![allow(
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "settings of tests come from the environment, and people read what was done"
)]

mod changes;
mod checks;
mod history;

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD, ObjectWriter};
use crate::machines::{FinishedCommand, TestLab, events};
use crate::nodes::falls_silent;
use crate::upgrade::provide_new_version;
use crate::workloads::{
    BREAK_SCHEDULER, DATABASE, DEAD_WEBHOOK, REPAIR_SCHEDULER, expire_certificates,
    wait_for_replicas,
};
use checks::ROLE;
use fuzz_support::chaos::{
    ChaosEvent, ChaosFault, ChaosOutcome, ChaosWorld, ClusterSample, PLANES, WORKERS, play_history,
    shrink_history,
};
use history::{ChaosLayout, draw_history, find_layout, format_history, parse_history, pick_one};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

const QUIRKS: [&str; 4] = ["no-forwarding", "wal-dir", "data-dir-link", "config-file"];
const HEAL: &str = "mode: act\nrules:\n- {name: all, hosts: all, grace: 0s, healthy_for: 0s, checks: [{kind: condition, for: 1s}], \
    steps: [{restart-service: kubelet}]}\n";
/// The lab's hosts share one disk, so what kopsrun and Kubernetes write to gets a full one of its own.
const FILL_DISK: &str = "d=/etc/kubernetes; mountpoint -q $d && exit; cp -a $d /run/kept; mount -t tmpfs -o size=1m full $d; cp -a /run/kept/. $d; \
    rm -r /run/kept; cat /dev/zero >$d/.fill; true";

struct ChaosCluster {
    cluster: KubeCluster,
    layout: ChaosLayout,
    /// True if random faults and commands come first. They give good reasons to refuse.
    has_random_start: bool,
    /// The inventory's groups, as they are now.
    control_planes: Vec<&'static str>,
    workers: Vec<&'static str>,
    /// It is `None` while the cluster is down, because a restore may lose writes.
    writer: Option<ObjectWriter>,
    /// What keeps a host from working now.
    faults: BTreeMap<&'static str, ChaosFault>,
    /// Their host keys have changed.
    new_machines: BTreeSet<&'static str>,
    replicas: usize,
    /// True from the loss of the quorum, or from the start of a restore, until the cluster is back.
    is_down: bool,
    older_set: Option<String>,
    /// How often a new setting was declared.
    setting: usize,
    is_setting_applied: bool,
    is_upgraded: bool,
    has_revoked_credentials: bool,
}

fn start_service_cluster(name: &str, seed: u64) -> KubeCluster {
    let cluster = KubeCluster::on(name, OLD, &NODES[..5]);
    let lab = &cluster.0;
    provide_new_version(lab);
    lab.run(&[&["quirk", pick_one(seed, "quirk", &QUIRKS)], &PLANES[..]].concat());
    // The cluster has the address of node1, so `apply` moves the endpoint.
    lab.write(
        "group_vars/kube_control_plane.yml",
        "loadbalancer_apiserver_localhost: true\n",
    );
    cluster
}

impl ChaosCluster {
    fn new(seed: u64) -> Self {
        let name = format!("chaos{}", seed % 1000);
        let layout = find_layout(seed);
        let (cluster, workers) = match layout {
            ChaosLayout::Services => (start_service_cluster(&name, seed), WORKERS.to_vec()),
            ChaosLayout::Kubeadm => {
                let lab = TestLab::with(&name, &format!("packages-{OLD}"), &["node1", "node4"]);
                (KubeCluster::of_lab(lab), vec!["node4"])
            }
        };
        let control_planes = cluster.control_planes().to_vec();
        let role = format!("{ROLE}=");
        for host in control_planes.iter().copied() {
            cluster.kubectl(&["label", "node", host, &role, "--overwrite"]);
        }

        let lab = &cluster.0;
        lab.write("heal.yml", HEAL);
        cluster.serve_web();
        cluster.kubectl(&["delete", "pdb", "web-budget"]);
        cluster.kubectl(&["expose", "deployment", "web", "--port=80"]);
        cluster.kubectl(&["create", "secret", "generic", "card", "--from-literal=a=b"]);
        lab.sh("node4", "mkdir /srv/db");
        cluster.apply(DATABASE);
        wait_for_replicas(&cluster, "statefulset/db", "1");

        let world = Self {
            writer: Some(ObjectWriter::start(&cluster)),
            cluster,
            layout,
            has_random_start: history::has_random_start(seed),
            control_planes,
            workers,
            faults: BTreeMap::new(),
            new_machines: BTreeSet::new(),
            replicas: 3,
            is_down: false,
            older_set: None,
            setting: 0,
            is_setting_applied: false,
            is_upgraded: false,
            has_revoked_credentials: false,
        };
        world.steal_credentials();
        world
    }

    fn list_hosts(&self) -> Vec<&'static str> {
        [&self.control_planes[..], &self.workers[..]].concat()
    }

    /// Stops the writer, and checks that the cluster has all its acknowledged writes.
    fn stop_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            let (written, lost, _) = writer.result(&self.cluster);
            assert!(
                lost.is_empty(),
                "of {written} acknowledged writes these are lost: {lost:?}"
            );
        }
    }

    fn start_writer(&mut self) {
        if !self.is_down {
            self.writer = Some(ObjectWriter::start(&self.cluster));
        }
    }

    /// The host may be off, or an empty machine.
    fn try_shell(&self, host: &str, script: &str) {
        self.cluster.0.attempt(&["sh", host, "sh", "-c", script]);
    }

    fn is_ready_node(&mut self, host: &str) -> bool {
        self.take_sample().ready_nodes.contains(host)
    }

    /// A node stays Ready for a while after a killed run has stopped its kubelet. The next command is not to blame for that.
    fn wait_for_stopped_kubelets(&mut self) {
        for host in self.take_sample().ready_nodes {
            let is_active = ["sh", &host, "systemctl", "is-active", "kubelet"];
            while self.cluster.0.attempt(&is_active).code != 0 && self.is_ready_node(&host) {
                std::thread::sleep(Duration::from_secs(1));
            }
        }
    }

    /// What an operator adds to each command: consent, and limits that fit the lab.
    fn complete_command(&self, words: &[&str]) -> Vec<String> {
        let more = match words {
            ["patch" | "upgrade", ..] => {
                "--yes --soak=0 --ready-timeout=90s --drain-timeout=60s --skip-check=backup"
            }
            ["replace-node", ..] => {
                "--yes --ready-timeout=90s --drain-timeout=60s --skip-check=backup"
            }
            ["add-node", ..] => "--yes --ready-timeout=90s --skip-check=backup",
            ["remove-node", ..] | ["node", "drain", ..] => "--yes --drain-timeout=60s",
            ["certs", "rotate", ..] => "--yes --skip-check=backup",
            ["apply", ..] => "--yes --soak=1s --skip-check=backup",
            ["secrets", "rotate", ..] => "--yes --soak=1s",
            ["heal", ..] => "--config heal.yml",
            ["node" | "backup", ..] => "",
            _ => "--yes",
        };
        let keys = self
            .new_machines
            .iter()
            .map(|host| format!("--accept-new-host-key={host}"));
        let is_bare_upgrade =
            words[0] == "upgrade" && !words.iter().any(|word| word.starts_with("--to"));
        let more = more
            .split_whitespace()
            .chain(["--to", NEW].into_iter().filter(|_| is_bare_upgrade))
            .chain(["--output=json"]);
        let mut all: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        all.extend(more.map(str::to_owned).chain(keys));
        all
    }

    /// The checks and the writer take the credentials that node1 has now. Without node1, no rotation has run.
    fn follow_rotation(&mut self, words: &[&str]) {
        let has_file = ["sh", "node1", "test", "-s", "/etc/kubernetes/admin.conf"];
        if (words.contains(&"rotate") || words.contains(&"resume"))
            && self.cluster.0.attempt(&has_file).code == 0
        {
            self.cluster.reload_credentials();
            self.stop_writer();
            self.start_writer();
        }
    }

    fn has_rotation(&self) -> bool {
        self.control_planes.iter().any(|&host| {
            let has_keys = ["sh", host, "test", "-e", "/var/lib/kopsrun-rotation"];
            self.cluster.0.attempt(&has_keys).code == 0
        })
    }

    /// Whatever the history has done to a rotation, it can be brought to its end.
    fn finish_rotation(&mut self) -> Result<(), String> {
        if !self.has_rotation() {
            return Ok(());
        }
        let mut refusals = Vec::new();
        // Once one of the two has dropped keys, the other is refused.
        for end in ["--commit", "--rollback"] {
            let outcome = self
                .play_command(&["certs", "rotate", end], None)
                .expect("not killed");
            if outcome.code == 0 {
                return Ok(());
            }
            refusals.push(outcome.text);
        }
        Err(format!("the rotation has no end: {refusals:?}"))
    }

    /// Runs kopsrun. Returns `None` if it was killed.
    fn run_kopsrun(&mut self, words: &[&str], kill_at_step: Option<usize>) -> Option<ChaosOutcome> {
        if words.contains(&"--fenced") {
            self.fence_hosts();
        }
        let (lab, begin) = (&self.cluster.0, Instant::now());
        let (all, earlier) = (self.complete_command(words), lab.runs().len());
        let output = lab.home().join("output");
        let mut command = lab.command(&Vec::from_iter(all.iter().map(String::as_str)));
        let mut child = command
            .stdout(File::create(&output).expect("a file"))
            .spawn()
            .expect("kopsrun starts");
        while let Some(step) = kill_at_step
            && child.try_wait().expect("a child").is_none()
        {
            let record = lab
                .runs()
                .split_off(earlier)
                .into_iter()
                .flat_map(|run| events(&run));
            if record
                .filter(|event| event["event"] == "step_started")
                .count()
                >= step
            {
                child.kill().expect("SIGKILL");
                child.wait().expect("it ends");
                eprintln!("command: {}: killed at step {step}", words.join(" "));
                self.follow_rotation(words);
                self.wait_for_stopped_kubelets();
                return None;
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        let mut ran =
            FinishedCommand::of(&child.wait_with_output().expect("it ends"), begin.elapsed());
        ran.stdout = fs::read_to_string(output).expect("its output");
        let outcome = read_outcome(&ran);
        eprintln!(
            "command: {}: exit code {} after {:.0?}: {:.600}",
            words.join(" "),
            ran.code,
            ran.took,
            outcome.text
        );
        self.follow_rotation(words);
        Some(outcome)
    }

    fn read_sample(&self) -> ClusterSample {
        let text =
            self.cluster
                .kubectl(&["get", "nodes,pods", "-o", "json", "--request-timeout=10s"]);
        let all: Value = serde_json::from_str(&text).expect("JSON");
        let mut sample = ClusterSample::default();
        for object in all["items"].as_array().expect("objects") {
            let (meta, spec) = (&object["metadata"], &object["spec"]);
            let mut conditions = object["status"]["conditions"]
                .as_array()
                .into_iter()
                .flatten();
            let is_ready = conditions.any(|one| one["type"] == "Ready" && one["status"] == "True");
            if object["kind"] == "Node" {
                sample.identities.insert(format!(
                    "{} {} {}",
                    meta["name"], meta["uid"], spec["unschedulable"]
                ));
                sample.ready_nodes.extend(
                    meta["name"]
                        .as_str()
                        .filter(|_| is_ready)
                        .map(str::to_owned),
                );
            } else if is_ready
                && meta["deletionTimestamp"].is_null()
                && sample
                    .ready_nodes
                    .contains(spec["nodeName"].as_str().unwrap_or_default())
            {
                sample
                    .identities
                    .insert(format!("{} {}", meta["name"], meta["uid"]));
                *sample
                    .ready_pods
                    .entry(meta["labels"]["app"].to_string())
                    .or_default() += 1;
            }
        }
        sample
    }

    /// `--fenced` must be true: who types it powers the machine off for good.
    fn fence_hosts(&mut self) {
        for (host, fault) in &mut self.faults {
            if matches!(fault, ChaosFault::PowerOff | ChaosFault::Cable) {
                self.cluster.0.attempt(&["heal", host]);
                self.cluster.0.run(&["wipe", host]);
                *fault = ChaosFault::PowerOff;
                self.new_machines.insert(host);
            }
        }
    }
}

/// From the last line of JSON, which is the end of a run or an error.
fn read_outcome(ran: &FinishedCommand) -> ChaosOutcome {
    let last: Value =
        serde_json::from_str(ran.stdout.lines().last().unwrap_or_default()).unwrap_or_default();
    let end = last.pointer("/error/faults/0").unwrap_or(&last);
    let mut hints = BTreeMap::<_, Vec<_>>::new();
    for one in end["commands"].as_array().into_iter().flatten() {
        let mut argv: Vec<String> = serde_json::from_value(one["argv"].clone()).expect("words");
        // The test adds its inventory to every command itself.
        if let Some(at) = argv.iter().position(|word| word == "-i") {
            argv.drain(at..at + 2);
        }
        hints.entry(one["hint"].as_u64()).or_default().push(argv);
    }
    ChaosOutcome {
        code: ran.code,
        text: format!(
            "{} {}{}{:.300}",
            end["message"], end["next"], end["hints"], ran.stderr
        )
        .replace("null", ""),
        hints: hints.into_values().collect(),
    }
}

impl ChaosWorld for ChaosCluster {
    fn inject(&mut self, fault: ChaosFault, host: &'static str) {
        if fault == ChaosFault::LostMachine && self.is_quorum_lost_with(host) {
            return self.lose_quorum(host);
        }

        // Without a quorum, losing writes may be the right thing to do.
        let other_plane =
            PLANES.iter().any(|plane| self.faults.contains_key(plane)) && PLANES.contains(&host);
        if other_plane || self.faults.contains_key(host) || !self.is_ready_node(host) {
            return;
        }
        eprintln!("fault: {fault:?} on {host}");
        let (cluster, lab) = (&self.cluster, &self.cluster.0);
        match fault {
            ChaosFault::PowerOff => drop(lab.run(&["kill", host])),
            ChaosFault::Cable => drop(lab.run(&["cut", host])),
            ChaosFault::LostMachine => {
                lab.run(&["replace", host]);
                self.new_machines.insert(host);
            }
            ChaosFault::StoppedKubelet => self.try_shell(host, "systemctl stop kubelet"),
            ChaosFault::ExpiredCertificate => {
                let signer = PLANES
                    .into_iter()
                    .find(|plane| !self.faults.contains_key(plane));
                let files = [
                    "etc/kubernetes/kubelet.conf",
                    "var/lib/kubelet/pki/kubelet-client-2*",
                ];
                expire_certificates(lab, signer.expect("a control-plane node"), host, &files);
                self.try_shell(host, "systemctl restart kubelet");
            }
            ChaosFault::FullDisk => {
                self.faults.insert(host, fault);
                return self.try_shell(host, FILL_DISK);
            }
            ChaosFault::SleepingFlag => {
                return PLANES
                    .iter()
                    .for_each(|plane| self.try_shell(plane, BREAK_SCHEDULER));
            }
            ChaosFault::DeadWebhook => return cluster.apply(DEAD_WEBHOOK),
            ChaosFault::Cordon => return drop(cluster.kubectl(&["cordon", host])),
            ChaosFault::Taint => {
                return drop(cluster.kubectl(&[
                    "taint",
                    "node",
                    host,
                    "chaos:NoSchedule",
                    "--overwrite",
                ]));
            }
            ChaosFault::ScaleUp => {
                self.replicas += 1;
                return drop(cluster.kubectl(&[
                    "scale",
                    "deployment/web",
                    &format!("--replicas={}", self.replicas),
                ]));
            }
        }
        self.faults.insert(host, fault);
        falls_silent(cluster, host);
    }

    fn repair_by_hand(&mut self) {
        eprintln!("repair by hand");
        let (cluster, lab) = (&self.cluster, &self.cluster.0);
        for (host, fault) in std::mem::take(&mut self.faults) {
            match fault {
                ChaosFault::PowerOff => drop(lab.run(&["on", host])),
                ChaosFault::Cable => drop(lab.run(&["heal", host])),
                // What was written meanwhile stays.
                ChaosFault::FullDisk => self.try_shell(
                    host,
                    "d=/etc/kubernetes; mountpoint -q $d || exit; rm $d/.fill; cp -a $d /run/now; umount -l $d; find $d -type f -delete; cp -a /run/now/. $d; rm -r /run/now",
                ),
                _ => {}
            }
        }
        for plane in PLANES {
            self.try_shell(plane, REPAIR_SCHEDULER);
        }
        // The database's own backup.
        self.try_shell("node4", "mkdir -p /srv/db");
        if self.is_down {
            return;
        }

        cluster.kubectl(&[
            "delete",
            "validatingwebhookconfiguration",
            "gone",
            "--ignore-not-found",
        ]);
        for host in self.list_hosts() {
            lab.attempt(&["kubectl", "taint", "node", host, "chaos-"]);
            lab.kopsrun(&["node", "uncordon", host]);
        }
    }

    fn run_command(
        &mut self,
        words: &[String],
        kill_at_step: Option<usize>,
    ) -> Option<ChaosOutcome> {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        self.play_command(&words, kill_at_step)
    }

    fn take_sample(&mut self) -> ClusterSample {
        if self.is_down {
            return ClusterSample::default();
        }
        self.read_sample()
    }

    fn check_whole(&mut self) -> Result<(), String> {
        // A node that `recover` has put back may have a cordon or a taint of before.
        self.repair_by_hand();
        self.finish_rotation()?;
        let cluster = &self.cluster;
        wait_for_replicas(cluster, "deployment/web", &self.replicas.to_string());
        wait_for_replicas(cluster, "statefulset/db", "1");
        self.stop_writer();

        self.assert_nothing_went_back();
        self.assert_declared_setting();
        self.assert_keys_and_versions();
        ClusterCheck::new(&self.cluster, &self.control_planes, &self.list_hosts())
            .with_known_fault(STORED_LEARNER)
            .assert_healthy("the history");
        Ok(())
    }
}

impl Drop for ChaosCluster {
    fn drop(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.abandon();
        }
    }
}

/// Each time on a new cluster. The lab's own checks panic.
fn play_on_machines(seed: u64, history: &[ChaosEvent]) -> Result<(), String> {
    eprintln!("history of seed {seed}: {}", format_history(history));
    let played = catch_unwind(AssertUnwindSafe(|| {
        play_history(&mut ChaosCluster::new(seed), history)
    }));
    played.unwrap_or_else(|_| Err("a check has failed: see above".to_owned()))
}

/// `KOPSRUN_CHAOS=SEED:MINUTES`: further seeds are played, and a failure is shrunk, until the time is over.
/// `KOPSRUN_CHAOS_HISTORY` takes the place of the first seed's history.
#[test]
#[ignore = "by hand: make chaos"]
fn random_histories_break_no_rule() {
    let asked = std::env::var("KOPSRUN_CHAOS").unwrap_or_default();
    let numbers = asked
        .split_once(':')
        .and_then(|(seed, minutes)| seed.parse().ok().zip(minutes.parse().ok()));
    let (first, minutes): (u64, u64) = numbers.expect("KOPSRUN_CHAOS=SEED:MINUTES, two numbers");
    let end = Instant::now() + Duration::from_mins(minutes);
    let chosen = std::env::var("KOPSRUN_CHAOS_HISTORY").unwrap_or_default();
    let chosen: &'static str = chosen.leak();

    for seed in (first..).take_while(|seed| *seed == first || Instant::now() < end) {
        let history = if seed == first && !chosen.is_empty() {
            parse_history(chosen)
        } else {
            draw_history(seed)
        };
        if let Err(why) = play_on_machines(seed, &history) {
            eprintln!("FINDING with seed {seed}: {why}");
            let fails = |shorter: &[ChaosEvent]| {
                Instant::now() < end && play_on_machines(seed, shorter).is_err()
            };
            let short = format_history(&shrink_history(history, fails));
            panic!(
                "{why}\nto play the shortest history that was found: make chaos SEED={seed} HISTORY='{short}'"
            );
        }
        eprintln!("seed {seed}: no finding");
    }
}
