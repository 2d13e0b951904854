//! `kopsrun serve` on a real Kubernetes: people at a real browser. Only the containers are empty. Needs root and the
//! lab.

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::fencing::BmcEmulators;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, PLANES, WEB};
use crate::machines::{FinishedCommand, finish};
use crate::oracle;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;

const PORT: u16 = 8620;

/// In plan mode, which is the default.
const HEALING: &str = "
heal:
  every: 3s
  rules:
  - name: everything
    hosts: all
    checks: [{kind: condition, type: Ready, for: 1s}]
    steps: [{restart-service: kubelet, wait: 2m}]
";

/// A daemon in the background. What it logs lies in a file.
struct ServeDaemon<'a> {
    cluster: &'a KubeCluster,
    child: Child,
    port: u16,
    token: String,
}

impl<'a> ServeDaemon<'a> {
    fn start(cluster: &'a KubeCluster, port: u16, token: &str) -> Self {
        let lab = &cluster.0;
        let log = lab.home().join(format!("{port}.log"));
        let mut command = lab.command(&["serve", "--config", &format!("{port}.yml")]);
        // As on a machine of its own.
        command.env("XDG_STATE_HOME", lab.home().join(port.to_string()));
        command.stderr(File::create(&log).expect("a log"));
        let daemon = Self {
            cluster,
            child: command.spawn().expect("it starts"),
            port,
            token: token.to_owned(),
        };
        cluster.until("the daemon has seen the cluster", || {
            daemon.get("/readyz") == "ok\n"
        });
        daemon
    }

    fn base(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn get(&self, path: &str) -> String {
        self.ask("GET", path)
    }

    fn ask(&self, method: &str, path: &str) -> String {
        let url = format!("{}{path}", self.base());
        let header = format!("Authorization: Bearer {}", self.token);
        let mut curl = self.cluster.0.inside("curl");
        finish(curl.args(["-sS", "-X", method, "-H", &header, &url])).stdout
    }

    fn api(&self, path: &str) -> Value {
        let text = self.get(&format!("/api/v1{path}"));
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{path}: {error}: {text}"))
    }

    fn schedule(&self, name: &str) -> Value {
        let all = self.api("/schedules");
        let mut all = all.as_array().expect("schedules").iter();
        all.find(|one| one["name"] == name).expect("it").clone()
    }

    /// How each moment of the schedule ended.
    fn ends(&self, schedule: &str) -> Vec<Value> {
        let history = self.schedule(schedule)["history"].take();
        history.as_array().expect("a history").clone()
    }

    /// Returns when the job has succeeded.
    fn run_now(&self, schedule: &str) {
        let before = self.ends(schedule).len();
        self.ask("POST", &format!("/api/v1/schedules/{schedule}/run"));
        self.cluster
            .until("the job has ended", || self.ends(schedule).len() > before);
        let ends = self.ends(schedule);
        assert!(ends.iter().all(|end| end["code"] == 0), "{ends:?}");
    }

    /// As a machine does that loses its power.
    fn kill(self) {}
}

/// Also when the test has failed.
impl Drop for ServeDaemon<'_> {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// A token, and its line in the settings.
fn person(cluster: &KubeCluster, name: &str, role: &str) -> (String, String) {
    let ran = cluster.0.bare(&["serve", "token", name, "--role", role]);
    ran.says(0, &["shown once"]);
    let mut words = ran.stdout.split_whitespace();
    let token = words
        .find(|word| word.starts_with("kops_"))
        .expect("a token");
    let mut lines = ran.stdout.lines();
    let line = lines
        .find(|line| line.contains("sha256:"))
        .expect("its hash");
    (token.to_owned(), line.trim().to_owned())
}

/// Gives the cluster an application. Returns the daemon's settings, and the tokens of people.
fn prepare(cluster: &KubeCluster) -> (String, Value) {
    let lab = &cluster.0;
    cluster.apply(WEB);
    cluster.all_available();
    // What others write is shown, and does nothing.
    let script = "<img src=x onerror=alert(1)>";
    lab.succeed(&["heal", "pause", "node6", "--message", script]);

    let (alice, line_alice) = person(cluster, "alice", "operator");
    let (bob, line_bob) = person(cluster, "bob", "viewer");
    let (carol, line_carol) = person(cluster, "carol", "operator");
    let carols = line_carol.replace('}', ", expires: '2020-01-01'}");
    let settings = format!(
        "serve:\n  listen: 127.0.0.1:{PORT}\n  state: etcd\n  refresh: 2s\n  audit: {PORT}.jsonl\n  people:\n  \
         {line_alice}\n  {line_bob}\n  {carols}\n  schedules:\n  \
         - {{name: greeting, run: [exec, node4, -a, 'echo <b>greeting</b>'], cron: '* * * * *'}}\n  \
         - {{name: slow, run: [exec, node4, -a, sleep 300], cron: '0 0 1 1 *'}}\n  \
         - {{name: backup, run: backup create, cron: '* * * * *'}}\n"
    );
    lab.write(&format!("{PORT}.yml"), &settings);
    let tokens = json!({ "alice": alice, "bob": bob, "carol": carol, "nobody": "kops_none" });
    (settings, tokens)
}

/// The first of several daemons.
fn first<'a>(cluster: &'a KubeCluster, tokens: &Value) -> ServeDaemon<'a> {
    ServeDaemon::start(cluster, PORT, tokens["alice"].as_str().expect("a token"))
}

/// A daemon with a name and rules for healing, and the tokens of people. It has greeted once and taken so many backups.
fn daemon_for_people(cluster: &KubeCluster, backups: usize) -> (ServeDaemon<'_>, Value) {
    let (lab, (settings, tokens)) = (&cluster.0, prepare(cluster));
    lab.write("heal.yml", HEALING);
    // That schedules are kept is shown by another test. Here, a backup every minute would only slow the browser down.
    let settings = settings.replace("* * * * *", "0 0 1 1 *");
    let settings = format!("{settings}  name: shop\n  heal: heal.yml\n");
    lab.write(&format!("{PORT}.yml"), &settings);
    let daemon = first(cluster, &tokens);
    daemon.run_now("greeting");
    for number in 0..backups {
        cluster.kubectl(&["create", "configmap", &format!("before-backup-{number}")]);
        daemon.run_now("backup");
    }
    (daemon, tokens)
}

fn python() -> PathBuf {
    oracle::python_with(include_str!("requirements.txt"))
}

/// What people do in this situation of browser.py.
fn browse(daemon: &ServeDaemon<'_>, tokens: &Value, situation: &str) -> FinishedCommand {
    let lab = &daemon.cluster.0;
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/serve/browser.py");
    let pictures = concat!(env!("CARGO_TARGET_TMPDIR"), "/pages");
    let mut browser = lab.inside(python());
    browser.env("KOPSRUN", env!("CARGO_BIN_EXE_kopsrun"));
    browser.env("KOPSRUN_INVENTORY", lab.inventory());
    let (base, tokens) = (daemon.base(), tokens.to_string());
    finish(browser.args([script, &base, &tokens, pictures, situation]))
}

pub fn people_and_programs_work_on_the_cluster(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let (one, tokens) = daemon_for_people(cluster, 2);
    lab.succeed(&[
        "heal",
        "pause",
        "--rule",
        "everything",
        "--message",
        "a test",
    ]);
    browse(&one, &tokens, "any time").says(0, &["first_paint_ms"]);
    let audit = fs::read_to_string(lab.home().join("8620.jsonl")).expect("an audit");
    assert!(
        audit.contains("POST /operations/drain") && !audit.contains("kops_"),
        "{audit}"
    );
    for host in ["node4", "node5"] {
        lab.sh(
            host,
            concat!("kernel=true\n", include_str!("../patch/updates.sh")),
        );
    }
    browse(&one, &tokens, "with updates").says(0, &[]);
    a_task_that_is_resumed_is_a_new_run(&one);
    strange_requests_are_answered(&one);
    cluster.until("the daemon has predicted the loss of nodes", || {
        one.get("/metrics")
            .contains(r#"kopsrun_loss_has_recovery_path{scope="host",name="node5"} 1"#)
    });
}

#[test]
#[ignore = "make test-long"]
fn disasters_are_shown_and_a_dead_node_is_replaced_in_the_browser() {
    let cluster = KubeCluster::new("serve");
    let lab = &cluster.0;
    for (node, zone) in NODES.iter().zip(["a", "b", "c"].iter().cycle()) {
        let label = format!("topology.kubernetes.io/zone=eu-central-1{zone}");
        cluster.kubectl(&["label", "node", node, &label]);
    }
    let (one, tokens) = daemon_for_people(&cluster, 1);
    let status = one.api("/status");
    assert_eq!(
        status["kubernetes"]["nodes"].as_array().map(Vec::len),
        Some(6),
        "{status}"
    );
    assert_eq!(
        status["etcd"]["view"]["members"].as_array().map(Vec::len),
        Some(3),
        "{status}"
    );
    browse(&one, &tokens, "with three members").says(0, &[]);

    lab.sh(
        "node3",
        "systemctl stop --no-block kube-apiserver; pkill -KILL kube-apiserver",
    );
    lab.kopsrun(&["status"])
        .says(2, &["the API server on node3 isn't ready"]);
    cluster.until("the page marks that API server", || {
        one.get("/").contains("API server not ready")
    });
    a_dead_node_is_replaced(&one, |situation| {
        browse(&one, &tokens, situation).says(0, &[]);
    });
    one.kill();
    ClusterCheck::new(&cluster, &PLANES, &NODES)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("a replacement from the browser");

    let one = first(&cluster, &tokens);
    let members = |command: &str| PLANES.map(|member| lab.sh(member, command));
    // A clean stop waits ten seconds for the API servers to disconnect.
    members("systemctl stop --no-block etcd; systemctl kill -s KILL etcd; systemctl stop etcd");
    browse(&one, &tokens, "without etcd").says(0, &[]);
    cluster.until("the daemon sees three members again", || {
        let members = one.api("/etcd")["view"]["members"].take();
        let mut members = members.as_array().into_iter().flatten();
        members
            .by_ref()
            .filter(|one| one["health"] == "healthy")
            .count()
            == 3
    });
    one.kill();
    ClusterCheck::new(&cluster, &PLANES, &NODES)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("a recovery from the browser");

    let one = first(&cluster, &tokens);
    for node in ["node1", "node2"] {
        lab.run(&["replace", node]);
        lab.write(&format!("{node}.txt"), &lab.host_key_fingerprint(node));
    }
    browse(&one, &tokens, "with two new machines").says(0, &[]);
    one.kill();
    ClusterCheck::new(&cluster, &PLANES, &NODES)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("a recovery on new machines from the browser");
}

#[test]
#[ignore = "a whole rotation once more: make test-long"]
fn the_keyboard_restores_objects_rotates_and_fences() {
    let hosts = &NODES[..4];
    let cluster = KubeCluster::of_kubeadm("keyboard", NEW, hosts);
    let lab = &cluster.0;
    let emulators = BmcEmulators::start(&cluster);
    emulators.declare_redfish(lab, "node4", "node4");
    lab.sh(
        "node4",
        "echo 'maxPods: 200' >>/var/lib/kubelet/config.yaml",
    );
    let (alice, operator) = person(&cluster, "alice", "operator");
    let (bob, viewer) = person(&cluster, "bob", "viewer");
    lab.write(
        "8620.yml",
        &format!("serve:\n  people:\n  {operator}\n  {viewer}\n"),
    );
    let tokens = json!({ "alice": alice, "bob": bob });
    let daemon = first(&cluster, &tokens);
    cluster.kubectl(&["create", "configmap", "prices", "--from-literal=tea=3"]);
    cluster.kubectl(&["delete", "configmap", "prices"]);
    browse(&daemon, &tokens, "after a deletion").says(0, &[]);
    assert_eq!(
        cluster.kubectl(&["get", "configmap", "prices", "-o", "jsonpath={.data.tea}"]),
        "3"
    );
    let read_ca = || lab.sh("node4", "cat /etc/kubernetes/pki/ca.crt");
    let old = read_ca();
    browse(&daemon, &tokens, "after a leak").says(0, &[]);
    assert!(!read_ca().contains(&old));
    cluster.reload_credentials();
    browse(&daemon, &tokens, "with a BMC").says(0, &[]);
    daemon.kill();
    ClusterCheck::new(&cluster, &PLANES, hosts)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("work in the browser");
}

/// Between the plan and the click, yet another machine takes the address: it must not get in.
fn a_dead_node_is_replaced(daemon: &ServeDaemon<'_>, browse: impl Fn(&str)) {
    let lab = &daemon.cluster.0;
    let new_machine = || {
        lab.run(&["replace", "node3"]);
        let fingerprint = lab.host_key_fingerprint("node3");
        lab.write("console.txt", &fingerprint);
        fingerprint
    };
    let known_hosts = || fs::read_to_string(lab.known_hosts()).expect("keys");
    let before = known_hosts();
    new_machine();
    browse("with a new machine");
    let fingerprint = new_machine();
    browse("with another machine");
    assert_eq!(known_hosts(), before);
    browse("to replace");
    let audit = fs::read_to_string(lab.home().join("8620.jsonl")).expect("an audit");
    let sent = fingerprint["SHA256:".len()..]
        .replace('+', "%2B")
        .replace('/', "%2F");
    let is_confirmation = |line: &str| line.contains("alice") && line.contains(&sent);
    assert!(audit.lines().any(is_confirmation), "{audit}");
}

fn a_task_that_is_resumed_is_a_new_run(daemon: &ServeDaemon<'_>) {
    let post = |run: &Value, verb| {
        daemon.ask(
            "POST",
            &format!("/api/v1/runs/{}/{verb}", run.as_str().expect("a run")),
        )
    };
    let interrupted = &daemon.ends("slow")[0]["run"];
    let started: Value = serde_json::from_str(&post(interrupted, "resume")).expect("JSON");
    assert_ne!(started["run"], *interrupted);
    post(&started["run"], "cancel");
}

/// What the API's own description allows and what it doesn't, made up by schemathesis: no answer may be a failure of the daemon, or one
/// that isn't described.
fn strange_requests_are_answered(daemon: &ServeDaemon<'_>) {
    let lab = &daemon.cluster.0;
    let mut fuzzer = lab.inside(python().with_file_name("schemathesis"));
    fuzzer
        .args(["run", "--no-color", "--seed", "1", "--max-examples", "8"])
        .args(["--rate-limit", "40/s", "--checks", "all"])
        // It counts what is right in form, and names a node or a run that isn't there, as taken.
        .args(["--exclude-checks", "ignored_auth,positive_data_acceptance"])
        .args(["-H", &format!("Authorization: Bearer {}", daemon.token)])
        .arg(format!("{}/api/v1/openapi.json", daemon.base()));
    finish(&mut fuzzer).says(0, &["Fuzzing", "passed"]);
    assert_eq!(daemon.get("/readyz"), "ok\n");
}

/// The one that leads is killed in the middle of a backup. The other takes it again; nothing is missed, and nothing done twice.
#[test]
#[ignore = "make test-long"]
fn another_daemon_takes_over() {
    let cluster = KubeCluster::with_one_plane("takeover");
    let (settings, tokens) = prepare(&cluster);
    let (one, port) = (first(&cluster, &tokens), PORT + 1);
    cluster.until("a schedule was kept", || {
        one.ends("greeting").iter().any(|done| done["code"] == 0)
    });
    let settings = settings.replace(&PORT.to_string(), &port.to_string());
    cluster.0.write(&format!("{port}.yml"), &settings);
    let two = ServeDaemon::start(&cluster, port, &one.token);
    let before = one.ends("backup").len();
    one.ask("POST", "/api/v1/schedules/backup/run");
    cluster.until("a backup is being taken", || {
        two.schedule("backup")["running"].is_string()
    });
    one.kill();
    cluster.until("the other has taken it", || {
        let ends = two.ends("backup");
        ends.iter().skip(before).any(|done| done["code"] == 0)
    });
    cluster.until("the next minute is kept too", || {
        let ends = two.ends("greeting");
        ends.last().is_some_and(|last| last["by"] != ends[0]["by"])
    });
    // In microseconds: the backup that was asked for may begin in the same second as the scheduled one.
    let moments = |schedule: &str| -> Vec<i64> {
        let ends = two.ends(schedule);
        let moments = ends.iter().map(|done| done["moment"].as_str());
        let time = |moment: Option<&str>| moment.expect("a time").parse::<jiff::Timestamp>();
        let times = moments.map(|moment| time(moment).expect("a time").as_microsecond());
        times.collect()
    };
    let (backups, minutes) = (moments("backup"), moments("greeting"));
    assert!(backups.windows(2).all(|two| two[0] < two[1]), "{backups:?}");
    // On a busy machine the other may come only when the next minute is due too: then that one counts.
    let gaps = minutes.windows(2).map(|two| (two[1] - two[0]) / 1_000_000);
    assert!(
        gaps.clone().all(|gap| gap == 60 || gap == 120),
        "{minutes:?}"
    );
    assert!(gaps.filter(|gap| *gap == 120).count() <= 1, "{minutes:?}");
}
