//! What a version of Kubernetes needs of a machine, found before the first node is drained.

use super::kubernetes_change::UpgradeTarget;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::node;
use crate::node::provisioner::NodeProvisioner;
use futures::future::try_join_all;
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use kopsrun_cluster::kube::KubeClient;
use std::io::Read;
use std::path::Path;

/// Prints the `finding` of each rule that is true of the machine.
const READ: &str = r#"p=$(systemctl show kubelet -p MainPID --value); flags=$(tr '\0' ' ' 2>/dev/null </proc/$p/cmdline)
settings=$(echo "$flags" | grep -oE -e '--config(-dir)?[= ][^ ]+' | sed 's/.*[= ]//')
[ -e /sys/fs/cgroup/cgroup.controllers ] || echo allowed-cgroup-v1
[ -e /sys/fs/cgroup/cgroup.controllers ] || echo "$flags" | grep -qsrE '^[^#]*failCgroupV1"?: *false|fail-cgroupv1=false' - ${settings:-/var/lib/kubelet/config.yaml} || echo cgroup-v1
case $flags in *--pod-infra-container-image*) grep -qs pod-infra /var/lib/kubelet/kubeadm-flags.env && echo kubeadm-pod-infra || echo pod-infra;; esac
exit 0"#;

struct HostRule {
    finding: &'static str,
    /// Minor versions of Kubernetes from which it is a note in the plan, and from which the kubelet doesn't start.
    warns: u32,
    refuses: u32,
    problem: &'static str,
    remedy: &'static str,
}

const RULES: [HostRule; 3] = [
    // https://kubernetes.io/docs/concepts/architecture/cgroups/#deprecation-of-cgroup-v1
    HostRule {
        finding: "cgroup-v1",
        warns: 35,
        refuses: 35,
        problem: "has cgroup v1",
        remedy: "boot with systemd.unified_cgroup_hierarchy=1; or set failCgroupV1: false for the kubelet (with kubeadm also in the ConfigMap kubelet-config, and kubeadm_ignore_preflight_errors: [SystemVerification])",
    },
    // https://github.com/kubernetes/kubernetes/blob/master/CHANGELOG/CHANGELOG-1.35.md#urgent-upgrade-notes
    HostRule {
        finding: "pod-infra",
        warns: 35,
        refuses: 35,
        problem: "starts its kubelet with --pod-infra-container-image",
        remedy: "remove that flag and restart the kubelet: the container runtime chooses the image",
    },
    // https://kubernetes.io/docs/setup/production-environment/container-runtimes/#cgroup-drivers
    HostRule {
        finding: "containerd://1.",
        warns: 36,
        refuses: 38,
        problem: "has containerd 1.x",
        remedy: "upgrade it to containerd 2",
    },
];

/// Notes for the plan.
///
/// # Errors
/// A kubelet wouldn't start.
pub(super) async fn check(
    site: &ClusterSite,
    kube: &KubeClient,
    targets: &[UpgradeTarget],
    to: EtcdVersion,
) -> Result<Vec<String>, StepFailure> {
    let nodes = &kube.nodes().await?;
    // `kubeadm upgrade` writes the kubelet's settings anew, from here.
    let shared = kube.config_map("kube-system", "kubelet-config").await?;
    let shared = shared
        .and_then(|map| map.data?.remove("kubelet"))
        .unwrap_or_default();
    let shared = &shared;
    let read = targets.iter().map(|target| async move {
        let host = target.node.host.as_str();
        let info = node::find(site, nodes, host)
            .and_then(|node| node.status.as_ref()?.node_info.clone())
            .unwrap_or_default();
        let dir = (site.variable)(host, "kubernetes_programs").unwrap_or_default();
        if target.provisioner == NodeProvisioner::Binaries
            && let Some(made_for) = architecture(&Path::new(&dir).join("kubelet"))
            && made_for != info.architecture
        {
            return Err(StepFailure::new(format!(
                "{host} is {}, and the programs in {dir} are for {made_for}",
                info.architecture
            ))
            .hint("set kubernetes_programs for each architecture's hosts"));
        }
        let found = format!(
            "{}\n{}",
            site.host(host).await?.script(READ).await?,
            info.container_runtime_version
        );
        // Installers take away the flags that they have written.
        Ok((
            host,
            match target.provisioner {
                NodeProvisioner::Kubeadm => {
                    let ignored = (site.variable)(host, "kubeadm_ignore_preflight_errors");
                    match kubeadm_allows_cgroup_v1(shared, &ignored.unwrap_or_default()) {
                        true => found,
                        false => found.replace("allowed-", ""),
                    }
                }
                NodeProvisioner::Kubespray(_) => found.replace("pod-infra", ""),
                _ => found.replace("kubeadm-", ""),
            },
        ))
    });
    apply_rules(&try_join_all(read).await?, to)
}

/// By the cluster's settings for kubelets, and the preflight errors that are ignored.
fn kubeadm_allows_cgroup_v1(shared: &str, ignored: &str) -> bool {
    let mut ignored = ignored.split(|c: char| !c.is_ascii_alphanumeric());
    shared
        .lines()
        .any(|line| line.trim_end() == "failCgroupV1: false")
        && ignored.any(|name| name == "all" || name.eq_ignore_ascii_case("SystemVerification"))
}

fn apply_rules(found: &[(&str, String)], to: EtcdVersion) -> Result<Vec<String>, StepFailure> {
    let (mut lines, mut is_refused) = (Vec::new(), false);
    for rule in RULES.iter().filter(|rule| to.minor >= rule.warns) {
        let hosts: Vec<&str> = found
            .iter()
            .filter(|(_, text)| text.lines().any(|line| line.starts_with(rule.finding)))
            .map(|(host, _)| *host)
            .collect();
        if !hosts.is_empty() {
            is_refused |= to.minor >= rule.refuses;
            lines.push(format!(
                "{}: {}; {}",
                hosts.join(", "),
                rule.problem,
                rule.remedy
            ));
        }
    }
    match is_refused {
        true => Err(StepFailure {
            message: format!("the kubelet of v{to} wouldn't start on all nodes"),
            hints: lines,
        }),
        false => Ok(lines),
    }
}

/// As Kubernetes calls it, by `e_machine` in the ELF header.
fn architecture(program: &Path) -> Option<&'static str> {
    let mut header = [0; 20];
    std::fs::File::open(program)
        .ok()?
        .read_exact(&mut header)
        .ok()?;
    match header.strip_prefix(b"\x7fELF")?[14..] {
        [62, 0] => Some("amd64"),
        [183, 0] => Some("arm64"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubeadm_needs_more_than_the_file_of_a_node() {
        let shared = "kind: KubeletConfiguration\nfailCgroupV1: false\n";
        assert!(kubeadm_allows_cgroup_v1(
            shared,
            "['Swap', 'SystemVerification']"
        ));
        assert!(!kubeadm_allows_cgroup_v1(shared, "['Firewalld']"));
        assert!(!kubeadm_allows_cgroup_v1(
            "# failCgroupV1: false\n",
            "['all']"
        ));
    }

    #[test]
    fn a_rule_counts_from_its_version_on() {
        let count = |found: &str, minor| {
            apply_rules(
                &[("a", found.to_owned())],
                EtcdVersion {
                    major: 1,
                    minor,
                    patch: 0,
                },
            )
            .map(|notes| notes.len())
            .map_err(|why| why.hints.len())
        };
        assert_eq!(
            [34, 35].map(|minor| count("cgroup-v1\npod-infra", minor)),
            [Ok(0), Err(2)]
        );
        assert_eq!(
            [35, 37, 38].map(|minor| count("containerd://1.7.2", minor)),
            [Ok(0), Ok(1), Err(1)]
        );
        assert_eq!(count("kubeadm-pod-infra\ncontainerd://2.1.0", 38), Ok(0));
    }
}
