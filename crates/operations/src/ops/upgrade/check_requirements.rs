//! Checks that the machines meet the requirements of a Kubernetes version, before the first node is
//! drained. The rules are in `machine_rules`.

use super::kubernetes_change::UpgradeTarget;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::fan_out::try_join_hosts;
use crate::engine::groups;
use crate::engine::variables;
use crate::facts::certs::host_credentials::HostCredentials;
use crate::facts::certs::rotation;
use crate::facts::machine::{check_node_layout, read_machine};
use crate::facts::{node, settings};
use crate::steps::machine_rules::{self, KubeletMachine, READ_CGROUPS};
use crate::steps::provisioner::NodeProvisioner;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{KubeClient, Node, system_info};
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_safe_types::foreign::HostPath;
use std::collections::{BTreeMap, BTreeSet};

/// A shell script that prints one line for each finding. `$settings` holds the paths of the
/// kubelet's configuration. It lists the flags that kubeadm has written, and the other flags that
/// the next kubelet gets, without their values, which may be secret.
const READ: &str = r#"grep -qsrE '^[^#]*failCgroupV1"?: *false' ${settings:-/var/lib/kubelet/config.yaml} && echo cgroup-v1-allowed
[ ! -e /sys/fs/selinux/enforce ] || echo selinux
names() { grep -v '^ *#' | grep -oE -e '--[a-z0-9_-]+' | tr _ - | sed "s/^--/$1 /"; }
kubeadm=/var/lib/kubelet/kubeadm-flags.env
cat $kubeadm 2>/dev/null | names kubeadm
{ systemctl cat kubelet; systemctl show kubelet -p EnvironmentFiles --value | sed 's/ (.*//' | grep -vx $kubeadm | xargs -r cat; } 2>/dev/null | names configured
kubeadm version -o short 2>/dev/null | sed 's/^/kubeadm-version /'
! grep -qsE '^(name *= *"|[0-9]+:)?kube(adm|let|ctl)("|-[0-9])' /etc/dnf/plugins/versionlock.list /etc/dnf/versionlock.toml || echo version-lock
toml=/etc/containerd/config.toml
! grep -qs '^ *\[plugins' $toml || grep -qE '^ *version *= *[2-9]' $toml || echo containerd-format-1
! grep -qsE '^ *(systemd_cgroup|disable_cgroup) *= *true|^ *runtime_type *=.*io.containerd.(runc.v1|runtime.v1.linux)|^ *snapshotter *=.*aufs' $toml || echo containerd-removed
exit 0"#;

/// Checks the machines of all targets, and returns notes for the plan. `route` holds the versions
/// that the cluster goes through, with the final one last.
///
/// # Errors
/// A kubelet wouldn't start.
pub(super) async fn check(
    site: &ClusterSite,
    kube: &KubeClient,
    nodes: &[Node],
    targets: &BTreeMap<String, UpgradeTarget>,
    route: &[ReleaseVersion],
) -> Result<Vec<String>, StepFailure> {
    // `kubeadm upgrade` rewrites the kubelet's settings from this ConfigMap.
    let shared = kube.config_map("kube-system", "kubelet-config").await?;
    let shared = shared
        .and_then(|map| map.data?.remove("kubelet"))
        .unwrap_or_default();
    let shared = &shared;
    let control_plane_hosts = &groups::control_plane_hosts(site);

    let read = targets.values().map(|target| async move {
        let host = target.node.host.as_str();
        let info = node::find(site, nodes, host)
            .and_then(|node| system_info(node).take_for_own_node().cloned())
            .unwrap_or_default();
        let remote = site.host(host).await?;
        let machine = read_machine(&remote).await?;
        // Other playbooks may use other names than the layout check expects.
        if !matches!(
            target.provisioner,
            NodeProvisioner::Kubespray(_) | NodeProvisioner::Own(_)
        ) {
            check_node_layout(host, &machine, control_plane_hosts.contains(&remote.name))?;
        }

        let findings = read_findings(&remote, &machine).await?;
        let has = |finding: &str| findings.lines().any(|line| line == finding);
        let allows_cgroup_v1 = match target.provisioner {
            NodeProvisioner::Kubeadm => {
                let ignored = site.variable(host, variables::KUBEADM_IGNORE_PREFLIGHT_ERRORS)?;
                machine_rules::allows_cgroup_v1(
                    shared,
                    Some(&ignored.unwrap_or_default().to_string()),
                )
            }
            // kubespray writes the setting only during the upgrade to 1.35.
            NodeProvisioner::Kubespray(_) => site
                .variable(host, variables::KUBELET_FAIL_CGROUP_V1)?
                .map_or(has("cgroup-v1-allowed"), |fails| !fails),
            _ => has("cgroup-v1-allowed"),
        };

        let kubeadm = findings
            .lines()
            .find_map(|line| ReleaseVersion::parse(line.strip_prefix("kubeadm-version ")?));
        let containerd = info.container_runtime_version.strip_prefix("containerd://");
        Ok::<_, StepFailure>(KubeletMachine {
            host: host.to_owned(),
            kubelet: target.before,
            kernel: ReleaseVersion::parse(&info.kernel_version),
            containerd: containerd.and_then(ReleaseVersion::parse),
            flags: next_flags(&findings, &target.provisioner, route),
            refuses_cgroups: has("cgroup-v1") && !allows_cgroup_v1,
            skips_kubeadm: target.provisioner == NodeProvisioner::Kubeadm
                && kubeadm
                    .zip(route.first())
                    .is_some_and(|(installed, first)| {
                        installed.minor < first.minor.saturating_sub(1)
                    }),
            has_version_lock: has("version-lock") && target.provisioner == NodeProvisioner::Kubeadm,
            has_selinux: has("selinux"),
            has_containerd_format_1: has("containerd-format-1"),
            has_removed_containerd_settings: has("containerd-removed"),
        })
    });

    let goal = route.last().copied().unwrap_or_default();
    let mut notes = machine_rules::apply(&try_join_hosts(read.collect()).await?, goal)?;
    // A ConfigMap that can't be read is no reason to refuse an upgrade.
    let (name, key) = settings::PROXY_CONFIGURATION;
    let proxy = settings::read_config_map(kube, name, key).await;
    notes.extend(
        proxy
            .ok()
            .flatten()
            .as_ref()
            .and_then(machine_rules::warn_of_ipvs),
    );
    Ok(notes)
}

pub(super) const CHAIN_NOTE: &str = "pods from before a CA rotation need the API servers' cross-certificate, so kubeadm renews no certificate; \
    renew them afterwards: kopsrun certs renew";

/// Returns true if pods from before a CA rotation need the cross-certificate that follows the API
/// server's certificate. kubeadm drops that chain when it renews the certificate.
///
/// # Errors
/// Pods need the cross-certificate, and kubespray would run kubeadm.
pub(super) async fn needs_cross_certificate(
    site: &ClusterSite,
    kube: &KubeClient,
    targets: &BTreeMap<String, UpgradeTarget>,
) -> Result<bool, StepFailure> {
    let runs_kubeadm = |target: &&UpgradeTarget| {
        matches!(
            target.provisioner,
            NodeProvisioner::Kubeadm | NodeProvisioner::Kubespray(_)
        )
    };
    let Some(target) = targets
        .values()
        .filter(|target| target.node.plane)
        .find(runs_kubeadm)
    else {
        return Ok(false);
    };

    let host = Box::pin(HostCredentials::read(site, &target.node.host)).await?;
    let served = host.find_by_flag(ComponentKind::ApiServer, "tls-cert-file");
    if served.is_none_or(|(_, file)| {
        file.blocks()
            .filter(|block| block.certificate.is_some())
            .count()
            < 2
    }) {
        return Ok(false);
    }

    let change = rotation::read_root_change(kube).await?;
    let mut older = 0;
    kube.for_each_pod(None, |pod| {
        older += usize::from(rotation::is_older_pod(&pod.take_to_hold_up(), change));
    })
    .await?;
    if older > 0 && target.provisioner != NodeProvisioner::Kubeadm {
        return Err(StepFailure::new(format!("kubespray would drop the cross-certificate by which {older} pods from before a CA rotation trust the API servers"))
            .hint(format!("first restart all pods that were created before {change}")));
    }
    Ok(older > 0)
}

/// Returns the output of [`READ`], followed by lines for the flags of the running kubelet.
async fn read_findings(remote: &RemoteHost, machine: &MachineModel) -> Result<String, StepFailure> {
    let kubelet = machine.component(ComponentKind::Kubelet);
    let kubelet = kubelet
        .map(ComponentState::current_config)
        .unwrap_or_default();
    let paths = ["config", "config-dir"].map(|name| kubelet.flag(name));
    let paths = paths
        .into_iter()
        .flatten()
        .filter(|path| HostPath::new(path).is_some());
    let settings = quote(&paths.collect::<Vec<_>>().join(" "));

    let mut lines = vec![
        remote
            .script(&format!("settings={settings}; {READ_CGROUPS}\n{READ}"))
            .await?,
    ];
    lines.extend(
        kubelet
            .flags
            .iter()
            .map(|(name, _)| format!("running {name}")),
    );
    if kubelet.flag("fail-cgroupv1") == Some("false") {
        lines.push("cgroup-v1-allowed".to_owned());
    }
    Ok(lines.join("\n"))
}

/// Returns the flags with which the new kubelet will be started. Installers remove the flag
/// `pod-infra-container-image` that they have written, but kubeadm does so only in version 1.35.
fn next_flags(
    findings: &str,
    provisioner: &NodeProvisioner,
    route: &[ReleaseVersion],
) -> BTreeSet<String> {
    const POD_INFRA: &str = "pod-infra-container-image";
    let is_tidied = route.iter().any(|version| version.minor == 35);
    let stays = |(origin, flag): &(&str, &str)| match (provisioner, *origin) {
        (NodeProvisioner::Kubeadm, "kubeadm") => !is_tidied || *flag != POD_INFRA,
        (NodeProvisioner::Kubeadm, _) => *origin == "configured",
        (NodeProvisioner::Kubespray(_), _) => *origin == "running" && *flag != POD_INFRA,
        _ => *origin == "running",
    };
    let all = findings.lines().filter_map(|line| line.split_once(' '));
    all.filter(stays).map(|(_, flag)| flag.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kubeadm_1_35_takes_its_flag_away() {
        let found = "running pod-infra-container-image\nkubeadm pod-infra-container-image\nconfigured config\n";
        let count = |found: &str, versions: &str| {
            let route: Vec<_> = versions
                .split(' ')
                .filter_map(ReleaseVersion::parse)
                .collect();
            next_flags(found, &NodeProvisioner::Kubeadm, &route).len()
        };
        assert_eq!(count(found, "1.35.1 1.36.0"), 1);
        assert_eq!(count(found, "1.36.0"), 2);
        // A run that resumes after 1.35: the old kubelet is still running with the flag.
        assert_eq!(
            count(&found.replace("kubeadm pod", "running pod"), "1.36.0"),
            1
        );
    }
}
