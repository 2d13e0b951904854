//! Checks that a machine can become a node, before anything is changed on it.

use crate::machine_rules::KubeletMachine;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{Node, machine_id};
use kopsrun_facts::new_machine::NewMachineInspection;
use kopsrun_facts::{node, urls};
use kopsrun_health::clock;
use kopsrun_state::{ClusterHost, PlanOutcome, PlanResult};

/// The free space that images and logs need, in MiB.
const MIN_FREE_MIB: u64 = 1024;

/// The hint for missing kernel modules. The cloud images of Red Hat's family have `br_netfilter`
/// in a separate package, which must match the running kernel.
pub(crate) const INSTALL_MODULES: &str = "install the modules of the running kernel: dnf install kernel-modules-extra-$(uname -r), or apt-get install linux-modules-extra-$(uname -r)";

/// Describes the machine as it will be with these versions of the kubelet and containerd.
pub(crate) fn describe_for_rules(
    inspection: &NewMachineInspection,
    host: &str,
    kubelet: ReleaseVersion,
    containerd: Option<ReleaseVersion>,
    allows_cgroup_v1: bool,
) -> KubeletMachine {
    KubeletMachine {
        host: host.to_owned(),
        kubelet,
        kernel: inspection.kernel,
        containerd,
        refuses_cgroups: inspection.has_cgroup_v1 && !allows_cgroup_v1,
        ..KubeletMachine::default()
    }
}

/// Returns true if the machine belongs to a cluster other than that of this kubeconfig.
pub(crate) fn is_of_another_cluster(inspection: &NewMachineInspection, kubeconfig: &str) -> bool {
    kubeconfig.contains("certificate-authority-data:")
        && !inspection.authority.is_empty()
        && !kubeconfig.contains(&inspection.authority)
}

/// Returns the reasons why the machine can't become a node, each with its remedy. `peer_swaps`
/// is true if the other nodes run with swap.
pub(crate) fn list_machine_problems(
    inspection: &NewMachineInspection,
    node: &str,
    all: &[Node],
    peer_swaps: bool,
) -> Vec<String> {
    let mut problems = Vec::new();
    let twin = all.iter().find(|other| {
        machine_id(other).use_to_refuse_or_wait() == Some(&inspection.id)
            && node::name(other) != node
    });
    if let Some(twin) = twin {
        problems.push(format!(
            "it has the same machine ID as {} (a cloned disk?); to fix it: rm /etc/machine-id; systemd-machine-id-setup; reboot",
            node::name(twin)
        ));
    }

    if !inspection.systemd {
        problems.push("systemd is not running, but the kubelet needs it".to_owned());
    }
    if !inspection.missing_modules.is_empty() {
        problems.push(format!(
            "its kernel lacks {}; {INSTALL_MODULES}",
            inspection.missing_modules.join(" and ")
        ));
    }
    problems.extend(inspection.noexec_directories.iter().map(|directory| {
        format!("programs must run in {directory}, but its file system is mounted noexec: remount it with exec, and change /etc/fstab")
    }));

    if inspection.skew > clock::LIMIT.as_secs() {
        problems.push(format!(
            "its clock differs from the controller's by {} s: turn on time synchronisation",
            inspection.skew
        ));
    }
    if inspection.free < MIN_FREE_MIB {
        problems.push(format!(
            "/var has only {} MiB free; images need more than {MIN_FREE_MIB} MiB",
            inspection.free
        ));
    }

    if inspection.swap && !peer_swaps {
        problems.push("swap is on, so the kubelet won't start: run swapoff -a and remove swap from /etc/fstab".to_owned());
    } else if inspection.swaps_at_boot && !peer_swaps {
        problems.push("swap would be on after a reboot, and the kubelet would not start: remove it from /etc/fstab, or run systemctl mask swap.target".to_owned());
    }
    problems
}

/// Returns why the machine can't connect to the API server, as its kubelet will have to. Returns
/// `None` if it can.
pub(crate) fn find_api_obstacle(host: ClusterHost<'_>, server: &str) -> PlanResult<Option<String>> {
    let Some((address, port)) = urls::host_and_port(server) else {
        return Ok(Some(format!("'{server}' is not a URL")));
    };
    // A local address is the node's own load balancer, which doesn't run yet.
    if urls::is_local(server) {
        return Ok(None);
    }

    let failure = host.require_open_port(&address, port).attempt()?.err();
    Ok(failure.map(|why| format!("it can't reach the API server at {server}: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    #[test]
    fn rules_of_a_version_hold_for_a_new_machine() {
        let text = "systemd\ncgroup-v1\nkernel 6.12.0-55.el10.x86_64\nlacks br_netfilter\nlacks $(reboot)\n";
        let inspection = NewMachineInspection::read(text, [Timestamp::now(); 2]);
        let problems = list_machine_problems(&inspection, "node7", &[], false).join("\n");
        assert!(
            problems.contains("lacks br_netfilter; install"),
            "{problems}"
        );

        let version = ReleaseVersion::parse("1.37.2").expect("a version");
        let apply = |allows_cgroup_v1| {
            let machine = describe_for_rules(
                &inspection,
                "node7",
                version,
                ReleaseVersion::parse("1.6.20~ds1"),
                allows_cgroup_v1,
            );
            crate::machine_rules::apply(&[machine], version)
        };
        assert!(apply(false).expect_err("refused").hints[0].starts_with("node7: has cgroup v1"));
        assert!(apply(true).expect("notes")[0].contains("containerd older than 2.3"));
    }

    #[test]
    fn unfit_machine_is_reported_before_any_change() {
        let text = "id ab12\ntime 1000\ndisk /var 1 900000 102400 - -\nsystemd\n";
        let mut inspection =
            NewMachineInspection::read(text, [Timestamp::from_second(1100).expect("a time"); 2]);
        inspection.swap = true;
        assert_eq!((inspection.skew, inspection.free), (99, 100));

        let twin: Node = serde_json::from_value(serde_json::json!({
            "metadata": { "name": "node4" },
            "status": { "nodeInfo": {
                "machineID": "ab12", "architecture": "", "bootID": "", "containerRuntimeVersion": "",
                "kernelVersion": "", "kubeProxyVersion": "", "kubeletVersion": "", "operatingSystem": "",
                "osImage": "", "systemUUID": "",
            } },
        }))
        .expect("a node");
        let messages =
            list_machine_problems(&inspection, "node7", std::slice::from_ref(&twin), false);
        assert_eq!(messages.len(), 4, "{messages:?}");
        assert!(messages[0].contains("same machine ID as node4"));
        assert_eq!(
            list_machine_problems(&inspection, "node4", &[twin], true).len(),
            2
        );
    }
}
