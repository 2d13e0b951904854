//! Reads the state of a machine with one script, and checks it.

use super::{DoctorFinding, FindingState};
use crate::engine::StepFailure;
use crate::wording::list_some;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::RemoteHost;
use kopsrun_health::disk::{self, DiskUse, FULL, INODES, SPACE};
use kopsrun_health::{clock, memory};
use std::collections::BTreeMap;

/// A script that prints one line for each reading: a keyword, then the value.
const SCRIPT: &str = r#"
echo "user $(id -u)"
echo "id $(cat /etc/machine-id 2>/dev/null)"
echo "name $(uname -n)"
systemd-detect-virt -cq 2>/dev/null && echo "container yes"
echo "synchronized $(timedatectl show -p NTPSynchronized --value 2>/dev/null)"
systemctl list-units --failed --plain --no-legend 2>/dev/null | sed 's/^\([^ ]*\).*/failed \1/'
for d in /var /var/lib/etcd /var/lib/kubelet /var/lib/containerd /tmp; do
  [ -d "$d" ] || continue
  [ -w "$d" ] || echo "readonly $d"
  disk "$d"
done
exit 0
"#;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct MachineReadings {
    /// The time by which the machine's clock is ahead of the controller's, as far as measurable.
    ahead: SignedDuration,
    pub(super) root: bool,
    id: String,
    name: String,
    container: bool,
    /// True if time synchronisation is on, or `None` if the machine doesn't report it.
    synchronized: Option<bool>,
    memory: Option<memory::MemoryUse>,
    failed: Vec<String>,
    read_only: Vec<String>,
    disks: BTreeMap<String, DiskUse>,
}

impl MachineReadings {
    pub(super) async fn read_machine(remote: &RemoteHost) -> Result<Self, StepFailure> {
        let before = Timestamp::now();
        let script = [clock::SCRIPT, disk::FUNCTION, SCRIPT].join("\n");
        let (output, kernel) = tokio::try_join!(remote.script(&script), remote.read_kernel())?;
        Ok(Self {
            memory: kernel.memory.map(memory::MemoryUse::from_kib),
            ..Self::read(&output, before, Timestamp::now())
        })
    }

    fn read(output: &str, before: Timestamp, after: Timestamp) -> Self {
        let mut machine = Self {
            ahead: clock::offset(output, [before, after]),
            disks: disk::read(output),
            ..Self::default()
        };
        for line in output.lines() {
            let (word, text) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "user" => machine.root = text == "0",
                "id" => text.clone_into(&mut machine.id),
                "name" => text.clone_into(&mut machine.name),
                "container" => machine.container = true,
                "synchronized" if !text.is_empty() => machine.synchronized = Some(text == "yes"),
                "failed" => machine.failed.push(text.to_owned()),
                "readonly" => machine.read_only.push(text.to_owned()),
                _ => {}
            }
        }
        machine
    }
}

/// Returns a finding for each check of the machine, also for those that are fine.
pub(super) fn check_machine(host: &str, machine: &MachineReadings) -> Vec<DoctorFinding> {
    let fine = |what, message: &str| DoctorFinding::new(host, what, FindingState::Fine, message);
    let mut findings = vec![fine("ssh", "login works")];
    findings.push(if machine.root {
        fine("root", "tasks run as root")
    } else {
        DoctorFinding::new(host, "root", FindingState::Bad, "tasks don't run as root").advise(
            "enable privilege escalation: ansible_become: true in the inventory, or --become",
        )
    });

    findings.push(clock(host, machine));
    findings.extend(disks(host, machine));

    findings.push(match machine.memory {
        Some(left) if left.free_mib < memory::LIMIT_MIB => {
            let message = format!("only {} MiB of memory is available", left.free_mib);
            DoctorFinding::new(host, "memory", FindingState::Warning, message)
                .advise("the kubelet evicts pods below 100 MiB; see what uses the memory: ps aux --sort=-rss")
        }
        _ => fine("memory", "enough memory is available"),
    });

    findings.push(match machine.failed.as_slice() {
        [] => fine("services", "no failed systemd units"),
        failed => {
            let ours = ["kubelet", "etcd", "containerd", "kube-", "docker", "crio"];
            let is_ours = |unit: &String| ours.iter().any(|name| unit.starts_with(name));
            let state = if failed.iter().any(is_ours) {
                FindingState::Bad
            } else {
                FindingState::Warning
            };
            let message = format!("failed systemd units: {}", failed.join(", "));
            let log = format!("read the log on the host: journalctl -u {}", failed[0]);
            DoctorFinding::new(host, "services", state, message).advise(log)
        }
    });
    findings
}

fn clock(host: &str, machine: &MachineReadings) -> DoctorFinding {
    let off = machine.ahead.abs();
    let set = "enable time synchronisation on all hosts, with chrony or: systemctl enable --now systemd-timesyncd";
    if off > clock::WARNING {
        let direction = if machine.ahead.is_negative() {
            "behind"
        } else {
            "ahead of"
        };
        let state = if off > clock::LIMIT {
            FindingState::Bad
        } else {
            FindingState::Warning
        };
        let seconds = off.as_secs_f64();
        let message = format!("the clock is {seconds:.1} s {direction} the controller's");
        return DoctorFinding::new(host, "clock", state, message).advise(set);
    }

    // A container has the clock of its host, so it needs no synchronisation of its own.
    if machine.synchronized == Some(false) && !machine.container {
        let message = "time synchronisation is off (the clock happens to be correct)";
        return DoctorFinding::new(host, "clock", FindingState::Warning, message).advise(set);
    }
    DoctorFinding::new(host, "clock", FindingState::Fine, "the clock is correct")
}

fn disks(host: &str, machine: &MachineReadings) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    // Only root can tell: other users may write to almost none of these directories.
    if machine.root {
        for place in &machine.read_only {
            let message = format!("{place} is not writable");
            findings.push(
                DoctorFinding::new(host, "disk", FindingState::Bad, message)
                    .advise("check whether a failing disk was remounted read-only: dmesg -T | grep -i -e remount -e 'I/O error'"),
            );
        }
    }

    // Most directories are on the same disk, so each disk is reported only once.
    let mut known: Vec<u64> = Vec::new();
    for (place, disk) in &machine.disks {
        if known.contains(&disk.device) {
            continue;
        }
        known.push(disk.device);
        let space = disk.space;
        let inodes = disk.inodes;
        if space >= SPACE && inodes >= INODES {
            continue;
        }

        let state = if space < FULL || inodes < FULL {
            FindingState::Bad
        } else {
            FindingState::Warning
        };
        let message = if space < SPACE {
            format!(
                "{:.0} % disk space free on {place} ({} MiB)",
                space * 100.0,
                disk.free_mib
            )
        } else {
            format!("{:.0} % of inodes free on {place}", inodes * 100.0)
        };
        let advice = format!(
            "see what uses the space: du -xh {place} | sort -h | tail; delete old logs: journalctl --vacuum-size=200M"
        );
        findings.push(DoctorFinding::new(host, "disk", state, message).advise(advice));
    }

    if findings.is_empty() {
        findings.push(DoctorFinding::new(
            host,
            "disk",
            FindingState::Fine,
            "enough space is free",
        ));
    }
    findings
}

/// Finds machines that share a machine ID or a hostname.
pub(super) fn compare_machines(machines: &[(String, MachineReadings)]) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let same = |of: fn(&MachineReadings) -> &str| {
        let mut hosts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (host, machine) in machines {
            hosts.entry(of(machine)).or_default().push(host);
        }
        let shared = hosts
            .into_iter()
            .filter(|(text, hosts)| !text.is_empty() && hosts.len() > 1);
        shared
            .map(|(text, hosts)| match hosts[..] {
                [first, second] => (text.to_owned(), format!("{first} and {second}")),
                _ => (text.to_owned(), list_some(hosts)),
            })
            .collect::<Vec<_>>()
    };

    for (_, hosts) in same(|machine| &machine.id) {
        let message = format!("{hosts} have the same /etc/machine-id: one is a clone of the other");
        findings.push(
            DoctorFinding::new(super::CLUSTER, "machines", FindingState::Bad, message)
                .advise(
                    "give the clone a new id: rm /etc/machine-id; systemd-machine-id-setup; reboot",
                )
                .advise("if they are the same machine, keep only one of them in the inventory"),
        );
    }

    for (name, hosts) in same(|machine| &machine.name) {
        let message =
            format!("{hosts} have the same hostname {name}: they would register as one node");
        findings.push(
            DoctorFinding::new(super::CLUSTER, "machines", FindingState::Bad, message)
                .advise("rename one before its kubelet starts: hostnamectl set-hostname NAME"),
        );
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOLD: &str = "time 1766300000\nuser 0\nid 0af\nname node1\nsynchronized yes\n\
        disk /var 1 1000000 500000 65536 60000\ndisk /tmp 2 1000000 500000 65536 60000\n";

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).expect("a time")
    }

    /// Returns the findings that are not fine for a machine whose script prints `message`.
    fn wrong(message: &str) -> Vec<String> {
        wrong_with_memory(message, 512_000)
    }

    fn wrong_with_memory(message: &str, free_kib: u64) -> Vec<String> {
        let mut machine = MachineReadings::read(message, at(1_766_300_000), at(1_766_300_001));
        machine.memory = Some(memory::MemoryUse::from_kib([900_000, free_kib]));
        let findings = check_machine("node1", &machine).into_iter();
        findings
            .filter(|finding| finding.state > FindingState::Fine)
            .map(|finding| format!("{:?} {}: {}", finding.state, finding.what, finding.message))
            .collect()
    }

    #[test]
    fn a_sound_machine_has_nothing() {
        assert_eq!(wrong(TOLD), Vec::<String>::new());
    }

    #[test]
    fn each_fault_is_named() {
        assert_eq!(
            wrong_with_memory(TOLD, 51_200),
            ["Warning memory: only 50 MiB of memory is available"]
        );
        for (from, to, expected) in [
            ("user 0", "user 1000", "Bad root: tasks don't run as root"),
            (
                "1766300000",
                "1766303600",
                "Bad clock: the clock is 3599.0 s ahead of the controller's",
            ),
            (
                "1766300000",
                "1766299996",
                "Warning clock: the clock is 3.0 s behind the controller's",
            ),
            (
                "synchronized yes",
                "synchronized no",
                "Warning clock: time synchronisation is off (the clock happens to be correct)",
            ),
            (
                "disk /var 1 1000000 500000",
                "disk /var 1 1000000 50000",
                "Warning disk: 5 % disk space free on /var (48 MiB)",
            ),
            (
                "disk /tmp 2 1000000 500000 65536 60000",
                "disk /tmp 2 1000000 500000 65536 0",
                "Bad disk: 0 % of inodes free on /tmp",
            ),
            (
                "name node1",
                "readonly /var/lib/etcd",
                "Bad disk: /var/lib/etcd is not writable",
            ),
            (
                "name node1",
                "failed kubelet.service",
                "Bad services: failed systemd units: kubelet.service",
            ),
            (
                "name node1",
                "failed man-db.service",
                "Warning services: failed systemd units: man-db.service",
            ),
        ] {
            assert_eq!(wrong(&TOLD.replace(from, to)), [expected], "{from} → {to}");
        }
    }

    #[test]
    fn copies_of_a_machine_are_found() {
        let machine = |id: &str, name: &str| MachineReadings {
            id: id.to_owned(),
            name: name.to_owned(),
            ..MachineReadings::default()
        };
        let all = [
            ("a".to_owned(), machine("1", "a")),
            ("b".to_owned(), machine("1", "b")),
            ("c".to_owned(), machine("2", "a")),
        ];
        let message: Vec<String> = compare_machines(&all)
            .into_iter()
            .map(|f| f.message)
            .collect();
        assert!(
            message[0].starts_with("a and b have the same /etc/machine-id"),
            "{message:?}"
        );
        assert!(
            message[1].starts_with("a and c have the same hostname a"),
            "{message:?}"
        );
    }
}
