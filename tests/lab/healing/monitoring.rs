//! A real Prometheus and a real Alertmanager: what they know of nodes is a reason to act, or a reason to wait, and they hear of us.

use super::{HealDaemon, isolated};
use crate::machines::kubernetes::KubeCluster;
use crate::machines::{TestLab, finish};
use std::process::{Child, Command, Stdio};

const PROMETHEUS: &str = "\
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [alert.yml]
alerting: {alertmanagers: [{static_configs: [{targets: ['127.0.0.1:9093']}]}]}
scrape_configs:
- {job_name: disks, static_configs: [{targets: ['127.0.0.1:9111']}]}
- {job_name: kopsrun, static_configs: [{targets: ['127.0.0.1:9427']}]}
";
const ALERT: &str = "groups: [{name: disks, rules: [{alert: DiskFails, expr: disk_fails == 1}]}]\n";
const ALERTMANAGER: &str = "\
route: {receiver: heal, group_by: [alertname, node], group_wait: 0s, group_interval: 1s}
receivers: [{name: heal, webhook_configs: [{url: 'http://127.0.0.1:9427/alerts'}]}]
";
const SETTINGS: &str = r#"
mode: act
every: 1s
listen: 127.0.0.1:9427
notify: [{to: alertmanager, url: "http://127.0.0.1:9093", about: [needs-human]}]
brake: {sick: 2, cooldown: 1s, per_hour: 50}
gate: {url: "http://127.0.0.1:9090", query: "maintenance == 1"}
rules:
- name: workers
  hosts: kube_node:!kube_control_plane
  grace: 0s
  healthy_for: 1s
  checks:
  - {kind: alert, alert: DiskFails}
  - {kind: prometheus, url: "http://127.0.0.1:9090", query: "disk_slow == 1"}
  isolate: {taint: "nodeServiceCheckFailed=true:NoSchedule"}
  attempts: {max: 9, backoff: 1s}
"#;

/// Programs in the lab's network, which end with the test.
#[derive(Default)]
pub struct LabPrograms(Vec<Child>);

impl LabPrograms {
    pub fn start(&mut self, lab: &TestLab, program: &str, words: &[&str]) {
        let mut command: Command = lab.inside(program);
        command
            .args(words)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        self.0.push(command.spawn().expect(program));
    }
}

impl Drop for LabPrograms {
    fn drop(&mut self) {
        for program in &mut self.0 {
            program.kill().ok();
            program.wait().ok();
        }
    }
}

/// Starts Prometheus on port 9090. It scrapes the file `exporter/metrics` of the lab's directory.
pub fn start_prometheus(cluster: &KubeCluster) -> LabPrograms {
    cluster.0.write("prometheus.yml", PROMETHEUS);
    cluster.0.write("alert.yml", ALERT);

    let mut programs = LabPrograms::default();
    let exporter = [
        "-m",
        "http.server",
        "9111",
        "--bind",
        "127.0.0.1",
        "--directory",
        "exporter",
    ];
    programs.start(&cluster.0, "python3", &exporter);
    programs.start(
        &cluster.0,
        "prometheus",
        &[
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=series",
            "--web.listen-address=127.0.0.1:9090",
        ],
    );
    programs
}

pub fn prometheus_and_alertmanager_speak_of_nodes(cluster: &KubeCluster) {
    let lab = &cluster.0;
    // What an exporter would show.
    let show = |text: &str| lab.write("exporter/metrics", text);
    show("maintenance 0\n");
    lab.write("alertmanager.yml", ALERTMANAGER);
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/monitoring/alerts.yml");
    finish(lab.inside("promtool").args(["check", "rules", rules])).says(0, &["SUCCESS"]);

    let mut programs = start_prometheus(cluster);
    programs.start(
        &cluster.0,
        "prometheus-alertmanager",
        &[
            "--config.file=alertmanager.yml",
            "--storage.path=alerts",
            "--web.listen-address=127.0.0.1:9093",
            "--cluster.listen-address=",
        ],
    );
    let daemon = HealDaemon::start(cluster, "monitored", SETTINGS);

    show("maintenance 1\ndisk_slow{node=\"node5\"} 1\n");
    daemon.until_said("blocked by G11");
    assert_eq!(isolated(cluster, "node5"), [false, false]);
    show("maintenance 0\ndisk_slow{node=\"node5\"} 1\n");
    cluster.until("a query takes node5 out of service", || {
        isolated(cluster, "node5") == [true, true]
    });
    // Nothing that it may do helps: people are told.
    let alerts = |of: &str| {
        let url = "http://127.0.0.1:9093/api/v2/alerts?active=true";
        let reported = finish(lab.inside("curl").args(["-sS", url])).stdout;
        reported.contains("kopsrun-heal-needs-human") && reported.contains(of)
    };
    cluster.until("Alertmanager knows that node5 needs a human", || {
        alerts("node5")
    });
    show("maintenance 0\n");
    cluster.until("node5 is back", || {
        isolated(cluster, "node5") == [false, false]
    });
    cluster.until("the alert is over", || !alerts("node5"));

    show("maintenance 0\ndisk_fails{node=\"node6\"} 1\n");
    cluster.until("an alert takes node6 out of service", || {
        isolated(cluster, "node6") == [true, true]
    });
    show("maintenance 0\n");
    cluster.until("node6 is back", || {
        isolated(cluster, "node6") == [false, false]
    });
    daemon.kill();
}
