//! Checks the clock, the disks, the memory and the units of a machine.

use super::FindingSeverity::{Bad, Fine, Warning};
use super::{DoctorFinding, FindingCheck};
use kopsrun_facts::machine_readings::MachineReadings;
use kopsrun_health::disk::{FULL, INODES, SPACE};
use kopsrun_health::{clock, memory};
use kopsrun_step_engine::hint::quote_value;
use kopsrun_step_engine::wording::list_some;
use std::collections::BTreeMap;

/// Returns a finding for each check of the machine, also for those that are fine.
pub(super) fn check_machine(host: &str, machine: &MachineReadings) -> Vec<DoctorFinding> {
    let fine = |check: FindingCheck, message: &str| check.on_host(host, Fine, message);
    let mut findings = vec![fine(FindingCheck::Ssh, "login works")];
    findings.push(if machine.root {
        fine(FindingCheck::Root, "tasks run as root")
    } else {
        FindingCheck::Root
            .on_host(host, Bad, "tasks don't run as root")
            .advise(
                "enable privilege escalation: ansible_become: true in the inventory, or --become",
            )
    });

    findings.push(clock(host, machine));
    findings.extend(disks(host, machine));
    findings.extend(find_downgrades(host, machine));

    findings.push(match machine.memory {
        Some(left) if left.free_mib < memory::LIMIT_MIB => {
            let message = format!("only {} MiB of memory is available", left.free_mib);
            FindingCheck::Memory.on_host(host, Warning, message)
                .advise("the kubelet evicts pods below 100 MiB; see what uses the memory: ps aux --sort=-rss")
        }
        _ => fine(FindingCheck::Memory, "enough memory is available"),
    });

    findings.push(match machine.failed.as_slice() {
        [] => fine(FindingCheck::Services, "no failed systemd units"),
        failed => {
            let ours = ["kubelet", "etcd", "containerd", "kube-", "docker", "crio"];
            let is_ours = |unit: &String| ours.iter().any(|name| unit.starts_with(name));
            let severity = if failed.iter().any(is_ours) {
                Bad
            } else {
                Warning
            };
            let message = format!("failed systemd units: {}", failed.join(", "));
            let unit = quote_value(&failed[0]);
            let log = format!("read the log on the host: journalctl -u {unit}");
            FindingCheck::Services
                .on_host(host, severity, message)
                .advise(log)
        }
    });
    findings
}

fn find_downgrades(host: &str, machine: &MachineReadings) -> Option<DoctorFinding> {
    let names: Vec<_> = machine.downgrades.iter().map(quote_value).collect();
    let names = names.join(" ");
    (!names.is_empty()).then(|| {
        let message = format!("a pin makes apt put an older version back: {names}");
        FindingCheck::Upgrade.on_host(host, Bad, message).advise(format!(
            "correct the pin in /etc/apt/preferences.d, or run on the host: apt-mark hold {names}"
        ))
    })
}

fn clock(host: &str, machine: &MachineReadings) -> DoctorFinding {
    // `abs` could panic on the value in a stranger's report.
    let off = machine.ahead.max(machine.ahead.saturating_mul(-1));
    let set = "enable time synchronisation on all hosts, with chrony or: systemctl enable --now systemd-timesyncd";
    if off > clock::WARNING {
        let direction = if machine.ahead.is_negative() {
            "behind"
        } else {
            "ahead of"
        };
        let severity = if off > clock::LIMIT { Bad } else { Warning };
        let seconds = off.as_secs_f64();
        let message = format!("the clock is {seconds:.1} s {direction} the controller's");
        return FindingCheck::Clock
            .on_host(host, severity, message)
            .advise(set);
    }

    // A container has the clock of its host, so it needs no synchronisation of its own.
    if machine.synchronized == Some(false) && !machine.container {
        let message = "time synchronisation is off (the clock happens to be correct)";
        return FindingCheck::Clock
            .on_host(host, Warning, message)
            .advise(set);
    }
    FindingCheck::Clock.on_host(host, Fine, "the clock is correct")
}

fn disks(host: &str, machine: &MachineReadings) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    // Only root can tell: other users may write to almost none of these directories.
    if machine.root {
        for place in &machine.read_only {
            let message = format!("{place} is not writable");
            findings.push(
                FindingCheck::Disk.on_host(host, Bad, message)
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

        let severity = if space < FULL || inodes < FULL {
            Bad
        } else {
            Warning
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
            "see what uses the space: du -xh {} | sort -h | tail; delete old logs: journalctl --vacuum-size=200M",
            quote_value(place)
        );
        findings.push(
            FindingCheck::Disk
                .on_host(host, severity, message)
                .advise(advice),
        );
    }

    if findings.is_empty() {
        findings.push(FindingCheck::Disk.on_host(host, Fine, "enough space is free"));
    }
    findings
}

/// Finds machines that share a machine ID or a hostname.
pub(super) fn compare_machines(machines: &[(&str, &MachineReadings)]) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let same = |read_value: fn(&MachineReadings) -> &str| {
        let mut hosts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (host, machine) in machines {
            hosts.entry(read_value(machine)).or_default().push(host);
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
            FindingCheck::Machines
                .on_cluster(Bad, message)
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
            FindingCheck::Machines
                .on_cluster(Bad, message)
                .advise("rename one before its kubelet starts: hostnamectl set-hostname NAME"),
        );
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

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
        let mut machine = MachineReadings::parse(message, at(1_766_300_000), at(1_766_300_001));
        machine.memory = Some(memory::MemoryUse::from_kib([900_000, free_kib]));
        let findings = check_machine("node1", &machine).into_iter();
        findings
            .filter(|finding| finding.severity > Fine)
            .map(|finding| {
                format!(
                    "{:?} {}: {}",
                    finding.severity,
                    finding.check.name(),
                    finding.message
                )
            })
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
        let machines = [machine("1", "a"), machine("1", "b"), machine("2", "a")];
        let all: Vec<_> = ["a", "b", "c"].into_iter().zip(&machines).collect();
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
