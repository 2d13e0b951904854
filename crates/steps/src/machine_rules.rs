//! The requirements of each Kubernetes version on a machine, as a table of rules with their
//! sources. They apply to the machines of a new cluster, to joining nodes and to upgrades. This
//! module does no I/O.

use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_facts::new_machine::accepts_cgroup_v1;
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// The facts about a machine that the rules check.
#[derive(Debug, Clone, Default)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "findings that have nothing to do with each other"
)]
pub struct KubeletMachine {
    pub host: String,
    pub kubelet: ReleaseVersion,
    pub kernel: Option<ReleaseVersion>,
    /// The version of containerd, or `None` with another container runtime.
    pub containerd: Option<ReleaseVersion>,
    /// The flags of the new kubelet, without leading dashes and without values.
    pub flags: BTreeSet<String>,
    /// True if the kubelet drives Docker by itself, and the installer won't change that.
    pub has_dockershim: bool,
    /// True if the machine has cgroup v1 and the new kubelet isn't configured to accept that.
    pub refuses_cgroups: bool,
    /// True if the machine's kubeadm would skip a minor version.
    pub skips_kubeadm: bool,
    /// True if kubeadm will look for the runtime's socket in an annotation that the Node lacks.
    pub lacks_socket_annotation: bool,
    /// True if dnf's versionlock would prevent the installation of the new packages.
    pub has_version_lock: bool,
    /// True if a pin can make apt put the old packages back.
    pub has_apt_pin: bool,
    /// True if the machine keeps a CRI-O of an older minor version than the new kubelet's.
    pub has_older_crio: bool,
    pub has_selinux: bool,
    pub has_containerd_format_1: bool,
    pub has_removed_containerd_settings: bool,
}

impl KubeletMachine {
    /// Returns true if the operator has to remove this flag, which the minor version has removed.
    fn must_remove_flag(&self, flag: &str, minor: u32) -> bool {
        // A newer kubelet runs, so the flag is only a word in one of its files.
        let is_leftover = self.kubelet.minor > minor;
        // Without its flags, dockershim would give pods no network. They go together with it.
        let is_needed = self.has_dockershim && minor == 24;
        self.flags.contains(flag) && !is_leftover && !is_needed
    }

    fn has_containerd_before(&self, [major, minor, patch]: [u32; 3]) -> bool {
        self.containerd.is_some_and(|installed| {
            installed
                < ReleaseVersion {
                    major,
                    minor,
                    patch,
                }
        })
    }
}

struct MachineRule {
    /// The minor versions of Kubernetes for which the rule is checked.
    minors: std::ops::RangeInclusive<u32>,
    applies: fn(&KubeletMachine) -> bool,
    /// True if the kubelet can't be installed or wouldn't start. Otherwise the rule only adds a
    /// note to the plan.
    refuses: bool,
    /// The problem, and what to do.
    text: &'static str,
}

const LATER: u32 = u32::MAX;

/// The newest minor version whose release notes were read for these rules.
pub const NEWEST_KNOWN_MINOR: u32 = 37;

const RULES: [MachineRule; 16] = [
    MachineRule {
        minors: 0..=LATER,
        applies: |machine| machine.has_apt_pin,
        refuses: false,
        text: "pins Kubernetes in /etc/apt/preferences.d; the new packages are held if apt would put the old ones back",
    },
    // https://github.com/cri-o/cri-o#compatibility-matrix-cri-o--kubernetes
    MachineRule {
        minors: 0..=LATER,
        applies: |machine| machine.has_older_crio,
        refuses: false,
        text: "keeps a CRI-O of an older minor version, which should follow Kubernetes; add the new version's package source, and patch the package cri-o",
    },
    // apt's holds need no rule: they are lifted and set again. A dnf lock names its version, so dnf
    // would later go back to that version.
    MachineRule {
        minors: 0..=LATER,
        applies: |machine| machine.has_version_lock,
        refuses: true,
        text: "dnf's versionlock keeps Kubernetes at its version; run there: dnf versionlock delete kubeadm kubelet kubectl; to keep them out of other updates, write exclude=kubeadm kubelet kubectl into their file in /etc/yum.repos.d",
    },
    // https://kubernetes.io/docs/setup/production-environment/tools/kubeadm/create-cluster-kubeadm/#kubeadm-s-skew-against-kubeadm
    MachineRule {
        minors: 0..=LATER,
        applies: |machine| machine.skips_kubeadm,
        refuses: false,
        text: "kubeadm would skip a minor version, which it doesn't support; if the kubelet doesn't start, replace the node",
    },
    // GetNodeRegistration in https://github.com/kubernetes/kubernetes/blob/v1.31.4/cmd/kubeadm/app/util/config/cluster.go
    MachineRule {
        minors: 0..=LATER,
        applies: |machine| machine.lacks_socket_annotation,
        refuses: true,
        text: "its Node lacks an annotation that kubeadm needs before 1.34; set it to the socket of its container runtime, as on the other nodes: kubectl annotate node NAME kubeadm.alpha.kubernetes.io/cri-socket=SOCKET",
    },
    // https://kubernetes.io/docs/tasks/administer-cluster/migrating-from-dockershim/
    MachineRule {
        minors: 24..=LATER,
        applies: |machine| machine.has_dockershim,
        refuses: true,
        text: "runs its pods with dockershim, which 1.24 has removed; move one node after the other to containerd, as docs/upgrades-reference.md describes under 'From Docker to containerd'",
    },
    // https://kubernetes.io/blog/2022/11/18/upcoming-changes-in-kubernetes-1-26/#cri-api-removal
    MachineRule {
        minors: 26..=LATER,
        applies: |machine| machine.has_containerd_before([1, 6, 0]),
        refuses: true,
        text: "has containerd older than 1.6, which lacks the interface that the kubelet needs from 1.26 on; upgrade containerd",
    },
    // https://kubernetes.io/docs/concepts/architecture/cgroups/#deprecation-of-cgroup-v1
    MachineRule {
        minors: 35..=LATER,
        applies: |machine| machine.refuses_cgroups,
        refuses: true,
        text: "has cgroup v1: boot with systemd.unified_cgroup_hierarchy=1, or set failCgroupV1: false for the kubelet (with kubespray: kubelet_fail_cgroup_v1: false; with kubeadm: in kubelet_configuration, and also set kubeadm_ignore_preflight_errors: [SystemVerification])",
    },
    // DefaultSysSpec in https://github.com/kubernetes/system-validators/blob/v1.12.1/validators/types_unix.go
    MachineRule {
        minors: 35..=LATER,
        applies: |machine| {
            machine
                .kernel
                .is_some_and(|kernel| (kernel.major, kernel.minor) < (5, 4))
        },
        refuses: false,
        text: "has a kernel older than 5.4, which Kubernetes isn't tested with; 5.10 or newer is recommended",
    },
    // The next three: https://github.com/containerd/containerd/blob/v2.4.3/RELEASES.md#kubernetes-support
    MachineRule {
        minors: 35..=35,
        applies: |machine| machine.has_containerd_before([1, 7, 28]),
        refuses: false,
        text: "has containerd older than 1.7.28, which this Kubernetes version isn't tested with; upgrade containerd",
    },
    MachineRule {
        minors: 36..=36,
        applies: |machine| machine.has_containerd_before([2, 2, 0]),
        refuses: false,
        text: "has containerd older than 2.2, which this Kubernetes version isn't tested with; upgrade containerd",
    },
    MachineRule {
        minors: 37..=LATER,
        applies: |machine| machine.has_containerd_before([2, 3, 0]),
        refuses: false,
        text: "has containerd older than 2.3, which this Kubernetes version isn't tested with; upgrade containerd",
    },
    // https://kubernetes.io/docs/setup/production-environment/container-runtimes/#cgroup-drivers
    MachineRule {
        minors: 38..=LATER,
        applies: |machine| machine.has_containerd_before([2, 0, 0]),
        refuses: true,
        text: "has containerd 1.x; it needs containerd 2, as docs/upgrades-reference.md describes",
    },
    // The next two: https://github.com/containerd/containerd/blob/v2.4.3/RELEASES.md#deprecated-config-properties
    MachineRule {
        minors: 36..=LATER,
        applies: |machine| {
            machine.has_containerd_before([2, 0, 0]) && machine.has_containerd_format_1
        },
        refuses: false,
        text: "has /etc/containerd/config.toml in format 1, which containerd 2 has to convert at each start; convert it once: containerd config migrate",
    },
    MachineRule {
        minors: 36..=LATER,
        applies: |machine| {
            machine.has_containerd_before([2, 0, 0]) && machine.has_removed_containerd_settings
        },
        refuses: false,
        text: "has a setting in /etc/containerd/config.toml that containerd 2 has removed (systemd_cgroup, disable_cgroup, a v1 runtime, aufs); change it before containerd is upgraded",
    },
    // https://github.com/kubernetes/kubernetes/blob/master/CHANGELOG/CHANGELOG-1.37.md#urgent-upgrade-notes
    MachineRule {
        minors: 37..=LATER,
        applies: |machine| machine.has_selinux && machine.kubelet.minor < 37,
        refuses: false,
        text: "has SELinux; from 1.37 on, pods with different labels can't share a volume: https://kubernetes.io/blog/2026/04/22/breaking-changes-in-selinux-volume-labeling/",
    },
];

/// The flags that the kubelet has removed and refuses to start with, by the minor version that
/// removed them. The source is `cmd/kubelet/app/options` of each version. The flags removed in 1.37
/// belonged to cAdvisor.
const REMOVED_FLAGS: [(u32, &str); 12] = [
    (21, "enable-cadvisor-json-endpoints"),
    (22, "chaos-chance redirect-container-streaming"),
    (23, "experimental-bootstrap-kubeconfig seccomp-profile-root"),
    (
        24,
        "cni-bin-dir cni-cache-dir cni-conf-dir docker docker-endpoint docker-env-metadata-whitelist docker-only docker-root \
         docker-tls docker-tls-ca docker-tls-cert docker-tls-key dynamic-config-dir experimental-check-node-capabilities-before-mount \
         experimental-logging-sanitization image-pull-progress-deadline network-plugin network-plugin-mtu non-masquerade-cidr",
    ),
    (25, "experimental-kernel-memcg-notification"),
    (
        26,
        "add-dir-header alsologtostderr log-backtrace-at log-dir log-file log-file-max-size logtostderr one-output skip-headers \
         skip-log-headers stderrthreshold",
    ),
    (27, "container-runtime master-service-namespace"),
    (30, "azure-container-registry-config"),
    (
        31,
        "iptables-drop-bit iptables-masquerade-bit keep-terminated-pod-volumes",
    ),
    (34, "cloud-config register-schedulable"),
    (35, "pod-infra-container-image"),
    (
        37,
        "application-metrics-count-limit boot-id-file container-hints containerd containerd-namespace enable-load-reader \
         event-storage-age-limit event-storage-event-limit global-housekeeping-interval log-cadvisor-usage machine-id-file \
         storage-driver-buffer-duration storage-driver-db storage-driver-host storage-driver-password storage-driver-secure \
         storage-driver-table storage-driver-user",
    ),
];

/// Checks the machines against the rules for version `to`. Returns notes for the plan, one for all
/// hosts that have the same cause.
///
/// # Errors
/// A kubelet of version `to` wouldn't start; the hints say where and why.
pub fn apply(
    machines: &[KubeletMachine],
    to: ReleaseVersion,
) -> Result<Vec<String>, OperationError> {
    let line = |applies: &dyn Fn(&KubeletMachine) -> bool, text: &str| {
        let hosts = machines.iter().filter(|machine| applies(machine));
        let hosts: Vec<&str> = hosts.map(|machine| machine.host.as_str()).collect();
        (!hosts.is_empty()).then(|| format!("{}: {text}", hosts.join(", ")))
    };

    let mut notes = Vec::new();
    let mut problems = Vec::new();
    for rule in RULES.iter().filter(|rule| rule.minors.contains(&to.minor)) {
        let lines = if rule.refuses {
            &mut problems
        } else {
            &mut notes
        };
        lines.extend(line(&rule.applies, rule.text));
    }

    for (minor, flags) in REMOVED_FLAGS.iter().filter(|(minor, _)| *minor <= to.minor) {
        problems.extend(flags.split(' ').filter_map(|flag| {
            let text = format!("starts its kubelet with --{flag}, which 1.{minor} has removed; remove it and restart the kubelet");
            line(&|machine| machine.must_remove_flag(flag, *minor), &text)
        }));
    }

    if problems.is_empty() {
        Ok(notes)
    } else {
        Err(
            OperationError::new(format!("some nodes can't run the v{to} kubelet yet"))
                .hints(problems),
        )
    }
}

/// Refuses a kubelet of this `minor` version that has got a removed flag since its start.
pub fn check_next_flags(
    host: &str,
    machine: &MachineModel,
    minor: u32,
) -> Result<(), OperationError> {
    let Some(kubelet) = machine.component(ComponentKind::Kubelet) else {
        return Ok(());
    };
    let running = kubelet.current_config();
    let is_new = |flag: &&str| kubelet.config.flag(flag).is_some() && running.flag(flag).is_none();

    for (since, flags) in REMOVED_FLAGS.iter().filter(|(since, _)| *since <= minor) {
        if let Some(flag) = flags.split(' ').find(is_new) {
            let files = kubelet.files.iter();
            let files = files.filter(|(_, text)| text.contains(&format!("--{flag}")));
            return Err(OperationError::new(format!(
                "the kubelet on {host} would not start again: its settings have --{flag}, which 1.{since} has removed"
            ))
            .hints(files.map(|(path, _)| format!("remove it from {path}"))));
        }
    }
    Ok(())
}

/// Returns true if kubeadm ignores errors of its preflight check `check`. `ignored` is the text of
/// `kubeadm_ignore_preflight_errors`.
pub(crate) fn ignores_check(ignored: &str, check: &str) -> bool {
    let mut names = ignored.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    names.any(|name| name.eq_ignore_ascii_case("all") || name.eq_ignore_ascii_case(check))
}

/// Returns true if a node can start with cgroup v1. `settings` are the kubelet's settings, as YAML,
/// JSON or flags.
///
/// `ignored` is as for [`ignores_check`], or `None` if kubeadm doesn't check the machine. That
/// check refuses cgroup v1 even if the kubelet accepts it.
pub fn allows_cgroup_v1(settings: &str, ignored: Option<&str>) -> bool {
    accepts_cgroup_v1(settings) && ignored.is_none_or(ignores_cgroup_check)
}

/// Returns true if kubeadm ignores its check of the cgroup version. `ignored` is as for
/// [`ignores_check`].
pub fn ignores_cgroup_check(ignored: &str) -> bool {
    ignores_check(ignored, "SystemVerification")
}

/// Returns a deprecation note if the `KubeProxyConfiguration` has the mode ipvs, otherwise `None`.
/// See <https://kep.k8s.io/5495>.
pub fn warn_of_ipvs(proxy: &Json) -> Option<String> {
    (proxy["mode"] == "ipvs").then(|| {
        "kube-proxy's mode ipvs is deprecated: it is off by default in Kubernetes 1.40, and gone in 1.43; change it to nftables".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_v1_needs_the_kubelet_and_kubeadm_to_accept_it() {
        let yaml = "kind: KubeletConfiguration\nfailCgroupV1: false\n";
        for (settings, ignored, is_allowed) in [
            (yaml, Some("['Swap', 'SystemVerification']"), true),
            (yaml, Some("['Firewalld', 'FileAvailable--all']"), false),
            ("# failCgroupV1: false\n", Some("['all']"), false),
            (r#"{"failCgroupV1":false}"#, Some("all"), true),
            ("KUBELET_ARGS=--fail-cgroupv1=false", None, true),
            ("failCgroupV1: true", None, false),
        ] {
            assert_eq!(
                allows_cgroup_v1(settings, ignored),
                is_allowed,
                "{settings}"
            );
        }
    }

    #[test]
    fn old_machines_are_refused_from_the_version_that_cannot_run_there() {
        let find_first_refused = |change: fn(&mut KubeletMachine)| {
            let mut machine = KubeletMachine::default();
            change(&mut machine);
            (21..=37).find(|minor| {
                let to = ReleaseVersion::parse(&format!("1.{minor}.0")).expect("a version");
                apply(std::slice::from_ref(&machine), to).is_err()
            })
        };

        let docker = find_first_refused(|machine| machine.has_dockershim = true);
        assert_eq!(docker, Some(24));
        let old = find_first_refused(|machine| machine.containerd = ReleaseVersion::parse("1.5.9"));
        assert_eq!(old, Some(26));
        let flag = find_first_refused(|machine| machine.flags = ["logtostderr".into()].into());
        assert_eq!(flag, Some(26));
        let leftover = find_first_refused(|machine| {
            machine.flags = ["network-plugin".into()].into();
            machine.kubelet.minor = 25;
        });
        assert_eq!(leftover, None);
    }

    #[test]
    fn nobody_is_told_to_take_the_network_from_dockershim() {
        let machine = KubeletMachine {
            has_dockershim: true,
            flags: ["network-plugin".into()].into(),
            ..KubeletMachine::default()
        };
        let to = ReleaseVersion::parse("1.24.3").expect("a version");

        let refusal = apply(&[machine], to).expect_err("dockershim");

        assert_eq!(refusal.hints.len(), 1, "{:?}", refusal.hints);
    }

    /// Returns the number of notes (`Ok`) or of problems (`Err`) for each of 1.34 to 1.38.
    fn counts(change: fn(&mut KubeletMachine)) -> [Result<usize, usize>; 5] {
        let mut machine = KubeletMachine::default();
        change(&mut machine);
        [34, 35, 36, 37, 38].map(|minor| {
            let to = ReleaseVersion {
                major: 1,
                minor,
                patch: 0,
            };
            apply(std::slice::from_ref(&machine), to)
                .map(|notes| notes.len())
                .map_err(|why| why.hints.len())
        })
    }

    #[test]
    fn a_rule_counts_from_its_version_on() {
        assert_eq!(counts(|_| ()), [Ok(0); 5]);
        assert_eq!(
            counts(|machine| {
                machine.refuses_cgroups = true;
                machine.flags = ["containerd", "config"].map(str::to_owned).into();
            }),
            [Ok(0), Err(1), Err(1), Err(2), Err(2)]
        );
        assert_eq!(
            counts(|machine| {
                machine.containerd = ReleaseVersion::parse("1.7.28");
                machine.has_containerd_format_1 = true;
            }),
            [Ok(0), Ok(0), Ok(2), Ok(2), Err(1)]
        );
        assert_eq!(
            counts(|machine| {
                machine.kernel = ReleaseVersion::parse("4.18.0-553.el8_10.x86_64");
                machine.containerd = ReleaseVersion::parse("v2.3.4");
                machine.has_selinux = true;
            }),
            [Ok(0), Ok(1), Ok(1), Ok(2), Ok(2)]
        );
    }
}
