//! `kopsrun backup schedule` with a real systemd: kopsrun itself runs on a machine of the lab. Needs root and the lab.

use crate::healing::monitoring::LabPrograms;
use crate::machines::{FinishedCommand, TestLab, finish, wait_for};
use serde_json::Value;
use std::time::Duration;

/// The machine is its own controller and the only member.
const INVENTORY: &str = "all:\n  children:\n    etcd:\n      hosts:\n        node1:\n          ansible_connection: local\n";

/// KubeKey v4: a variable that nobody sets ends its script at once, under `nounset`, and nobody is told. Here the timer runs,
/// each set is proven, and a failure is counted and told.
/// Proves docs/security.md: "Root on a worker does not get the SSH key or cloud tokens from kopsrun's pods".
#[test]
fn kubekey_never_runs_its_scheduled_backup() {
    let lab = TestLab::of("schedule", &["node1"]);
    lab.run(&["etcd", "35", "node1"]);
    lab.run(&["etcdctl", "node1", "put", "key", "value"]);
    lab.write_inventory();
    let program = env!("CARGO_BIN_EXE_kopsrun");
    let copy = format!("src={program} dest=/usr/local/bin/kopsrun mode=0755");
    lab.succeed(&["exec", "node1", "-m", "copy", "-a", &copy]);
    // A job that logs in over SSH needs it.
    let agent = format!("src={program}-agent-x86_64 dest=/usr/local/bin/ mode=0755");
    lab.succeed(&["exec", "node1", "-m", "copy", "-a", &agent]);
    let host =
        |script: &str| lab.attempt(&["sh", "node1", "env", "HOME=/root", "bash", "-c", script]);
    let well = |script: &str| host(script).says(0, &[]).stdout.clone();
    well(&format!(
        "printf '{}' >/root/inventory.yml",
        INVENTORY.replace('\n', "\\n")
    ));

    let add = "kopsrun backup schedule add etcd-backup -i /root/inventory.yml --drill --keep last=2 --metrics /var/lib/metrics/kopsrun.prom \
        --ping file:///etc/hostname";
    host(&format!("{add} --every 7h")).says(4, &["a timer can't keep this interval"]);
    host(&format!("{} --every 6h", add.replace("etcd-backup", "a/b")))
        .says(4, &["is not a valid job name"]);
    host(&format!("{add} --cron '0 3 1 * 1'"))
        .says(4, &["sets both a day of the month and a weekday"]);
    host(&format!("{add} --every 6h --print cron")).says(
        0,
        &[
            "0 */6 * * * '/usr/local/bin/kopsrun' backup schedule run etcd-backup --spread",
            "NEW BACKUP KEY",
        ],
    );
    // What cron's fields become is a calendar for systemd, too.
    host(&format!("{add} --cron '0,30 8-18/2 * jan,7 1-5' --print systemd | sed -n 's/^OnCalendar=//p' | xargs -d '\\n' systemd-analyze calendar"))
        .says(0, &["Mon..Fri *-01,07-* 08..18/2:00,30:00", "Next elapse"]);
    host(&format!(
        "{add} --every 6h --print kubernetes --image kopsrun:1"
    ))
    .says(
        0,
        &[
            "kind: CronJob",
            "schedule: \"0 */6 * * *\"",
            "concurrencyPolicy: Forbid",
            "nodeSelector: {node-role.kubernetes.io/control-plane: \"\"}",
            "=/root/inventory.yml",
            "=/root/.local/state/kopsrun/backup-key/identity.txt",
        ],
    );
    host(&format!(
        "env -u AWS_CA_BUNDLE AWS_PROFILE=x {add} --every 6h --store s3://sets"
    ))
    .says(4, &["a scheduled job won't have AWS_PROFILE"]);
    well("mkdir /srv/sets");
    host(&format!("{add} --every 6h --store /srv/sets"))
        .says(0, &["kopsrun-etcd-backup.timer is installed"])
        .is_shown_in(
            "backups.md",
            "kopsrun backup schedule add etcd-backup -i inventory.yml --every 6h --drill --keep last=4,daily=14",
        );
    assert!(well("systemctl list-timers --no-pager").contains("kopsrun-etcd-backup.timer"));
    host(&format!("{add} --every 1h --print cron")).says(4, &["would change what the timer"]);
    host("systemd-analyze verify /etc/systemd/system/kopsrun-etcd-backup.*").says(0, &[]);

    // A command that is killed during the first run of its job leaves the installed job alone. Nothing writes to this pipe.
    let installed = "ls /srv/sets | head -n 1; cat /var/lib/metrics/kopsrun.prom /root/.local/state/kopsrun/schedules/etcd-backup.json /etc/systemd/system/kopsrun-etcd-backup.{service,timer}";
    let before = well(installed);
    let hanging = add
        .replace("/etc/hostname", "/srv/pipe")
        .replace("--keep last=2", "--keep last=1 --store /srv/sets");
    well(&format!(
        "mkfifo /srv/pipe; {hanging} --every 1h >/dev/null 2>&1 & \
         until pgrep -x curl; do kill -0 $! || exit 1; sleep 0.1; done; kill -9 $!; systemctl stop 'kopsrun-*.service'"
    ));
    assert_eq!(well(installed), before);

    well("mkdir /root/group_vars; echo 'kopsrun_store: /srv/more' >/root/group_vars/all.yml");
    host("kopsrun backup schedule run etcd-backup").says(
        2,
        &[
            "VERIFIED",
            "etcd-backup failed",
            "did you mean kopsrun_stores?",
        ],
    );
    well("rm -r /root/group_vars");

    // Three times as the timer does it: two sets are left, all is told.
    for _ in 0..3 {
        host("systemctl start kopsrun-etcd-backup.service || { journalctl -u kopsrun-etcd-backup --no-pager | tail -n 40; false; }").says(0, &[]);
    }
    let list = well("kopsrun backup list --store /srv/sets");
    assert_eq!(list.matches("VERIFIED").count(), 2, "{list}");
    assert_eq!(list.matches("here, /srv/sets").count(), 2, "{list}");
    let metrics =
        well("cat /var/lib/metrics/kopsrun.prom; stat -c %a /var/lib/metrics/kopsrun.prom");
    assert!(
        metrics.contains("kopsrun_schedule_failures{schedule=\"etcd-backup\"} 0\n"),
        "{metrics}"
    );
    assert!(
        metrics.ends_with("644\n")
            && !metrics.contains("backup_verified_timestamp_seconds{schedule=\"etcd-backup\"} 0\n"),
        "{metrics}"
    );
    host("kopsrun backup schedule list").says(0, &["etcd-backup", "*-*-* 00/6:00:00", "cluster-"]);

    // Nobody sleeps through a failure: the unit fails, the file counts it, and Prometheus alerts.
    let _monitoring = start_monitoring(&lab);
    wait_for_alerts(&lab, &[]);
    well("systemctl stop etcd");
    let failed = host("systemctl start kopsrun-etcd-backup.service");
    assert_ne!(failed.code, 0, "{failed}");
    host("kopsrun backup schedule run etcd-backup").says(2, &["etcd-backup failed: backup create"]);
    assert!(
        well("cat /var/lib/metrics/kopsrun.prom")
            .contains("kopsrun_schedule_failures{schedule=\"etcd-backup\"} 2\n")
    );
    host("kopsrun backup schedule list").is_shown_in("backups.md", "kopsrun backup schedule list");
    wait_for_alerts(&lab, &["ScheduleFails firing"]);
    well(
        "sed -i -E 's/(\"succeeded\": \")[0-9]{4}/\\12020/' /root/.local/state/kopsrun/schedules/etcd-backup.history",
    );
    host("kopsrun backup schedule run etcd-backup").says(2, &[]);
    wait_for_alerts(&lab, &["BackupIsOld firing", "ScheduleFails firing"]);
    // It fires after ten minutes.
    well("rm /var/lib/metrics/kopsrun.prom");
    wait_for_alerts(&lab, &["BackupIsMissing pending"]);
    // The monitor hears of a failure at once. This address has no file, so the request shows.
    let failing = add
        .replace("etcd-backup", "pinged")
        .replace("kopsrun.prom", "pinged.txt");
    well(&format!(
        "{failing} --every 6h --print cron --ping-failure file:///srv/failure"
    ));
    host("kopsrun backup schedule run pinged")
        .says(2, &["pinged failed", "the ping failed", "/srv/failure"]);
    well("kopsrun backup schedule remove pinged");

    // A store that fails makes the run fail; the set is there, and proven.
    well("systemctl start etcd; mv /srv/sets /srv/away");
    host("kopsrun backup schedule run etcd-backup").says(
        2,
        &[
            "there is no such directory",
            "VERIFIED",
            "etcd-backup failed",
        ],
    );
    well("mv /srv/away /srv/sets");
    // Not twice at once.
    host("exec 9>>/root/.local/state/kopsrun/schedules/etcd-backup.lock; flock 9; kopsrun backup schedule run etcd-backup")
        .says(6, &["etcd-backup is still running"]);

    host("kopsrun backup schedule remove etcd-backup").says(0, &["its backup sets are kept"]);
    host("ls /etc/systemd/system/kopsrun-etcd-backup.*").says(2, &[]);
    host("kopsrun backup schedule run etcd-backup").says(4, &["there is no job etcd-backup"]);
    assert_eq!(well("kopsrun backup list").matches("VERIFIED").count(), 2);
    a_key_that_nobody_saw_fails_the_job(&host, add);
    a_job_runs_as_the_user_who_asked(&host);
    // A store that is mounted in the place of the default directory stays foreign.
    host("rm /srv/sets/*/*.sig; mount --bind /srv/sets /root/.local/state/kopsrun/backups && kopsrun backup list")
        .says(2, &["it is not signed"]);
}

/// Starts node_exporter for the machine's metrics file, and Prometheus with the shipped alerts.
fn start_monitoring(lab: &TestLab) -> LabPrograms {
    let rules = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/docs/monitoring/backup-alerts.yml"
    );
    let settings = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [{rules}]\n\
         scrape_configs: [{{job_name: node, static_configs: [{{targets: ['127.0.0.1:9100']}}]}}]\n"
    );
    lab.write("prometheus.yml", &settings);

    let directory = lab.disk("node1").join("var/lib/metrics");
    let directory = format!("--collector.textfile.directory={}", directory.display());
    let mut programs = LabPrograms::default();
    let exporter = [
        "--collector.disable-defaults",
        "--collector.textfile",
        &directory,
    ];
    programs.start(lab, "prometheus-node-exporter", &exporter);
    let prometheus = ["--config.file=prometheus.yml", "--storage.tsdb.path=series"];
    programs.start(lab, "prometheus", &prometheus);

    wait_for(
        "Prometheus has the timer's metrics",
        PROMETHEUS_LIMIT,
        || ask_prometheus(lab, "query?query=kopsrun_schedule_failures").contains("etcd-backup"),
    );
    programs
}

const PROMETHEUS_LIMIT: Duration = Duration::from_secs(120);

fn ask_prometheus(lab: &TestLab, path: &str) -> String {
    let url = format!("http://127.0.0.1:9090/api/v1/{path}");
    finish(lab.inside("curl").args(["-sS", &url])).stdout
}

/// Waits until Prometheus has exactly these alerts, each as `NAME STATE`, sorted.
fn wait_for_alerts(lab: &TestLab, expected: &[&str]) {
    wait_for(
        &format!("the alerts {expected:?}"),
        PROMETHEUS_LIMIT,
        || {
            let answer: Value = serde_json::from_str(&ask_prometheus(lab, "alerts")).expect("JSON");
            let alerts = answer["data"]["alerts"].as_array().expect("alerts").iter();
            let describe =
                |alert: &Value| format!("{} {}", alert["labels"]["alertname"], alert["state"]);
            let mut alerts: Vec<_> = alerts
                .map(|alert| describe(alert).replace('"', ""))
                .collect();
            alerts.sort();
            alerts == expected
        },
    );
}

/// `ops` logs in to its own machine over SSH, with a key that root doesn't have.
fn a_job_runs_as_the_user_who_asked(host: &dyn Fn(&str) -> FinishedCommand) {
    let ops = |script: &str| host(&format!("runuser -l ops -c '{script}'"));
    ops("printf \"[etcd]\\nnode1 ansible_host=127.0.0.1 ansible_become=true\\n\" >hosts.ini")
        .says(0, &[]);
    let add = "kopsrun backup schedule add own --every 6h -i hosts.ini";
    let refused = ops(add);
    refused.says(
        2,
        &[
            "own is not installed, because its first run failed",
            "NEW BACKUP KEY",
        ],
    );
    host("ls /etc/systemd/system/kopsrun-own.*").says(2, &[]);
    ops("kopsrun backup schedule list").says(0, &["no jobs yet"]);

    ops("ssh-keygen -qN \"\" -t ed25519 -f .ssh/id_ed25519 && cat .ssh/id_ed25519.pub >>.ssh/authorized_keys && ssh-keyscan 127.0.0.1 >.ssh/known_hosts").says(0, &[]);
    let installed = ops(&format!("sudo {add}"));
    installed.says(
        0,
        &["kopsrun-own.timer is installed; its first run took cluster-"],
    );
    assert!(!installed.text().contains("NEW BACKUP KEY"), "{installed}");
    host("systemctl show kopsrun-own.service -p User").says(0, &["User=ops"]);
    host("find /home/ops ! -user ops | grep .").says(1, &[]);
    ops("kopsrun status -i hosts.ini; true").says(0, &["own: next run ", "cluster-"]);

    host("systemctl stop etcd; ! systemctl start kopsrun-own.service; systemctl start etcd")
        .says(0, &[]);
    for command in [
        "backup schedule list",
        "status -i hosts.ini",
        "doctor -i hosts.ini",
    ] {
        ops(&format!("kopsrun {command}; true"))
            .says(0, &["own: the last run failed: backup create"]);
    }
    ops("kopsrun backup schedule remove own").says(0, &[]);
    host("ls /etc/systemd/system/kopsrun-own.*").says(2, &[]);
}

/// As after an upgrade from a version that didn't encrypt, or in a pod without the key.
fn a_key_that_nobody_saw_fails_the_job(host: &dyn Fn(&str) -> FinishedCommand, add: &str) {
    let add = format!("{add} --every 6h --print cron");
    host(&format!(
        "{add}; rm -r /root/.local/state/kopsrun/backup-key"
    ))
    .says(0, &[]);
    let run = "kopsrun backup schedule run etcd-backup";
    for _ in 0..2 {
        host(run).says(2, &["VERIFIED", "a key that is new to this job"]);
    }
    host(&format!("{add} && {run}")).says(0, &["VERIFIED"]);
}
