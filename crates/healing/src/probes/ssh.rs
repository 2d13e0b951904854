//! Probes a host as root over SSH. It reads the machine model, runs one script for all quick
//! checks, and runs each of the user's scripts separately.

use crate::policy::{CheckResult, SshStatus};
use crate::settings::{HealingRule, HealthCheck, ProbeKind, StderrMeaning};
use futures::future::try_join;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_facts::api_route::is_ready;
use kopsrun_facts::kubelet::read_kubeconfig_value;
use kopsrun_facts::urls::host_and_port;
use kopsrun_health::{clock, disk, memory};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;
use tokio::time::timeout;

/// Time limit for the script of the quick checks, and for each other read from the host.
const READ_LIMIT: Duration = Duration::from_secs(10);
const API_LIMIT: Duration = Duration::from_secs(4);
/// The number of bytes that are kept of a script's standard error.
const MAX_STDERR_BYTES: usize = 400;

/// The measurements of the quick checks on one host.
#[derive(Debug, Default)]
pub(super) struct HostReadings {
    values: BTreeMap<String, String>,
    /// The host's clock minus the controller's.
    off_by: SignedDuration,
    disks: BTreeMap<String, disk::DiskUse>,
    memory: Option<memory::MemoryUse>,
}

/// Reads the state of the host and the measurements for the rule's quick checks. Tests whether the
/// host reaches the API server only if `suspicious` is true.
pub(super) async fn probe_host(
    remote: &RemoteHost,
    rule: &HealingRule,
    suspicious: bool,
) -> (SshStatus, HostReadings) {
    let mut script = String::new();
    for check in &rule.checks {
        let _infallible = match &check.probe {
            ProbeKind::Unit { unit } => {
                let unit = quote(unit);
                writeln!(
                    script,
                    "echo unit:{unit}=$(systemctl is-active {unit} 2>/dev/null)"
                )
            }
            ProbeKind::Disk { path, .. } => {
                writeln!(script, "{}; disk {}", disk::FUNCTION, quote(path))
            }
            ProbeKind::Clock { .. } => writeln!(script, "{}", clock::SCRIPT),
            _ => Ok(()),
        };
    }

    let run_checks = async {
        if script.is_empty() {
            return Ok(HostReadings::default());
        }
        let asked = Timestamp::now();
        let output = remote.script(&script).await?;
        Ok(HostReadings::read(&output, [asked, Timestamp::now()]))
    };
    let read_model = async {
        match MachineModel::read(remote).await {
            Ok(machine) => Ok((machine.kernel().clone(), machine)),
            // A host whose systemd is broken is still reachable.
            Err(_) => remote
                .read_kernel()
                .await
                .map(|kernel| (kernel, MachineModel::default())),
        }
    };
    let (mut facts, (kernel, machine)) =
        match timeout(READ_LIMIT, try_join(run_checks, read_model)).await {
            Ok(Ok(read)) => read,
            Ok(Err(error)) => return (SshStatus::Closed(error.message), HostReadings::default()),
            Err(_) => {
                let why = format!("no answer within {} s", READ_LIMIT.as_secs());
                return (SshStatus::Closed(why), HostReadings::default());
            }
        };

    facts.memory = kernel.memory.map(memory::MemoryUse::from_kib);
    let reaches_api = !suspicious || reaches_api(remote, &machine).await;
    let ssh = SshStatus::Open {
        boot: kernel.boot_id,
        kubelet: machine.is_kubelet_running() && (reaches_api || !lacks_runtime(remote).await),
        reaches_api,
    };
    (ssh, facts)
}

/// Returns true if the container runtime is down. A kubelet may reach the API server through a
/// local pod. Without a runtime that pod is gone, and the network is not the cause.
async fn lacks_runtime(remote: &RemoteHost) -> bool {
    let Ok(Ok(machine)) = timeout(READ_LIMIT, MachineModel::read_with_runtime(remote)).await else {
        return false;
    };
    let runtimes = || {
        ComponentKind::RUNTIME
            .into_iter()
            .filter_map(|kind| machine.component(kind))
    };
    runtimes().any(|runtime| runtime.process.is_none() && runtime.is_enabled)
        || runtimes().next().is_some() && runtimes().all(|runtime| runtime.process.is_none())
}

/// Returns true if the host reaches the API server at its kubelet's address. The test uses TLS,
/// because a local load balancer accepts every TCP connection, even without a working backend.
async fn reaches_api(remote: &RemoteHost, machine: &MachineModel) -> bool {
    let server = timeout(READ_LIMIT, read_kubeconfig_value(remote, machine, "server")).await;
    let Some((host, port)) = server.ok().and_then(|server| host_and_port(&server.ok()?)) else {
        return false;
    };
    timeout(API_LIMIT, is_ready(remote, &host, port))
        .await
        .unwrap_or(false)
}

impl HostReadings {
    /// Parses the script's output. `asked` holds the controller's time before and after the script.
    fn read(output: &str, asked: [Timestamp; 2]) -> Self {
        let lines = output.lines().filter_map(|line| line.rsplit_once('='));
        let values: BTreeMap<String, String> = lines
            .map(|(key, value)| (key.to_owned(), value.trim().to_owned()))
            .collect();
        Self {
            values,
            off_by: clock::offset(output, asked),
            disks: disk::read(output),
            memory: None,
        }
    }

    /// Evaluates a `unit`, `disk`, `memory` or `clock` check against these measurements.
    pub(super) fn evaluate_check(&self, ssh: &SshStatus, check: &HealthCheck) -> CheckResult {
        if !matches!(ssh, SshStatus::Open { .. }) {
            return CheckResult::Broken("the host is unreachable".to_owned());
        }

        let low = |share: Option<f64>, what: &str, limit: u8| match share
            .map(|share| (share * 100.0).floor())
        {
            Some(free) if free < f64::from(limit) => {
                CheckResult::Bad(format!("{free} % of {what} is free"))
            }
            Some(_) => CheckResult::Fine,
            None => CheckResult::Broken(format!("cannot read how much of {what} is free")),
        };

        match &check.probe {
            ProbeKind::Unit { unit } => match self.values.get(&format!("unit:{unit}")) {
                Some(state) if state == "active" => CheckResult::Fine,
                Some(state) if !state.is_empty() => CheckResult::Bad(format!("{unit} is {state}")),
                _ => CheckResult::Broken(format!("systemd reports no state for {unit}")),
            },
            ProbeKind::Disk { path, free_below } => match self.disks.get(path) {
                Some(disk) if disk.inodes < disk.space => low(
                    Some(disk.inodes),
                    &format!("the inode table of {path}"),
                    *free_below,
                ),
                disk => low(disk.map(|disk| disk.space), path, *free_below),
            },
            ProbeKind::Memory { free_below } => low(
                self.memory.map(|memory| memory.share),
                "the memory",
                *free_below,
            ),
            ProbeKind::Clock { off_by } if self.off_by.abs() > *off_by => CheckResult::Bad(
                format!("the clock is off by {:.1} s", self.off_by.as_secs_f64()),
            ),
            _ => CheckResult::Fine,
        }
    }
}

/// Runs a `script` check on the host. A script that hangs is killed there, and its output is
/// limited, because a check must not harm the node.
pub(super) async fn script(remote: Option<&RemoteHost>, check: &HealthCheck) -> CheckResult {
    let ProbeKind::Script {
        run,
        ok_codes,
        stderr,
    } = &check.probe
    else {
        return CheckResult::Fine;
    };
    let Some(remote) = remote else {
        return CheckResult::Broken("the host is unreachable".to_owned());
    };

    let seconds = check.timeout.as_secs_f64().max(0.1);
    let script = format!(
        "exec 3>&1; e=$({{ timeout -k 1 {seconds} sh -c {} >/dev/null 3>&- </dev/null; echo $? >&3; }} 2>&1 | head -c {MAX_STDERR_BYTES}); printf %s \"$e\"",
        quote(run)
    );
    let task = remote.task("shell", json!({ "_raw_params": script }));
    let limit = Duration::from_secs_f64(seconds + 3.0);
    let outcome = match timeout(limit, remote.link.run(task, ())).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => return CheckResult::Broken(error.to_string()),
        Err(_) => return CheckResult::Broken(format!("the script timed out after {seconds} s")),
    };

    let output = outcome.data.get("stdout").and_then(Value::as_str);
    read_check_output(output.unwrap_or_default(), ok_codes, *stderr, seconds)
}

/// Parses the output of a `script` check: the exit code in the first line, then standard error.
fn read_check_output(
    output: &str,
    ok_codes: &[i64],
    stderr: StderrMeaning,
    seconds: f64,
) -> CheckResult {
    let (code, words) = output.split_once('\n').unwrap_or((output, ""));
    let words = words.trim();
    match code.trim().parse::<i64>() {
        Err(_) => CheckResult::Broken("the script could not be run".to_owned()),
        Ok(124 | 137) => CheckResult::Broken(format!("the script timed out after {seconds} s")),
        Ok(_) if !words.is_empty() && stderr == StderrMeaning::Broken => {
            CheckResult::Broken(format!("the script wrote to stderr: {words}"))
        }
        Ok(126 | 127) => {
            CheckResult::Broken("the script is missing on the host or is not executable".to_owned())
        }
        Ok(code) if ok_codes.contains(&code) => CheckResult::Fine,
        Ok(code) => CheckResult::Bad(format!("exit code {code}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For the node service checker, output on standard error always means a broken check.
    #[test]
    fn what_a_program_says_is_judged_as_the_node_service_checker_does() {
        let evaluate = |said: &str| read_check_output(said, &[0, 3], StderrMeaning::Broken, 4.0);
        assert_eq!(evaluate("0"), CheckResult::Fine);
        assert_eq!(evaluate("3\n"), CheckResult::Fine);
        assert_eq!(evaluate("1\n"), CheckResult::Bad("exit code 1".to_owned()));
        for broken in ["0\nnc: not found", "1\noh", "124\n", "127\n", ""] {
            assert!(
                matches!(evaluate(broken), CheckResult::Broken(_)),
                "{broken}"
            );
        }
        let quiet = read_check_output("1\nwords", &[0], StderrMeaning::Ignored, 4.0);
        assert_eq!(quiet, CheckResult::Bad("exit code 1".to_owned()));
    }

    #[test]
    fn facts_are_read_from_what_the_script_prints() {
        let now = Timestamp::from_second(1000).expect("a time");
        let said =
            "time 1007.5\nunit:a=b.service=failed\ndisk / 1 100 4 9 9\ndisk /srv 2 100 90 100 1\n";
        let mut facts = HostReadings::read(said, [now; 2]);
        facts.memory = Some(memory::MemoryUse::from_kib([100, 60]));
        let open = SshStatus::Open {
            boot: "abc".to_owned(),
            kubelet: true,
            reaches_api: true,
        };
        let evaluate = |text: &str| {
            let check: HealthCheck = serde_json::from_str(text).expect("a check");
            facts.evaluate_check(&open, &check)
        };
        let bad = |text: &str| matches!(evaluate(text), CheckResult::Bad(_));

        assert!(bad(r#"{"kind": "unit", "unit": "a=b.service"}"#));
        assert!(bad(r#"{"kind": "disk", "free_below": 5}"#));
        assert!(bad(r#"{"kind": "disk", "path": "/srv", "free_below": 5}"#));
        assert!(bad(r#"{"kind": "clock", "off_by": "5s"}"#));
        assert_eq!(
            evaluate(r#"{"kind": "memory", "free_below": 5}"#),
            CheckResult::Fine
        );
        assert_eq!(
            evaluate(r#"{"kind": "clock", "off_by": "10s"}"#),
            CheckResult::Fine
        );
        let other = evaluate(r#"{"kind": "disk", "path": "/var", "free_below": 5}"#);
        assert!(matches!(other, CheckResult::Broken(_)));
    }

    #[test]
    fn no_time_of_a_host_ends_the_daemon() {
        let off_by = |said| HostReadings::read(said, [Timestamp::UNIX_EPOCH; 2]).off_by;
        assert!(off_by("time nan").is_zero() && off_by("time -inf").abs().as_hours() > 24);
    }
}
