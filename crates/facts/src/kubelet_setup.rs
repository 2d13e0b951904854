//! The settings of a machine that decide whether a newer kubelet starts there.

use crate::kubelet::read_kubeconfig_value;
use crate::new_machine::READ_CGROUPS;
use kopsrun_cluster::machine::layout::BOOTSTRAP_KUBECONFIG;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use kopsrun_cluster::{ReleaseVersion, RemoteHost, quote};
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::tagged_playbook::APT_FUNCTIONS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A shell script that prints one line for each finding. `$settings` holds the paths of the
/// kubelet's configuration, `$client` that of its certificate, and `$bootstrap` that of its first kubeconfig.
/// It lists the flags that kubeadm has written, and the other flags that the next kubelet gets,
/// without their values, which may be secret.
const READ: &str = r#"grep -qsrE '^[^#]*failCgroupV1"?: *false' ${settings:-/var/lib/kubelet/config.yaml} && echo cgroup-v1-allowed
[ ! -e /sys/fs/selinux/enforce ] || echo selinux
names() { grep -v '^ *#' | grep -oE '(^|[^A-Za-z0-9_-])--[a-z0-9_-]+' | tr _ - | sed "s/^[^-]*--/$1 /"; }
kubeadm=/var/lib/kubelet/kubeadm-flags.env
cat $kubeadm 2>/dev/null | names kubeadm
{ systemctl cat kubelet; systemctl show kubelet -p EnvironmentFiles --value | sed 's/ (.*//' | grep -vx $kubeadm | xargs -r cat; } 2>/dev/null | names configured
kubeadm version -o short 2>/dev/null | sed 's/^/kubeadm-version /'
! grep -qsE '^(name *= *"|[0-9]+:)?kube(adm|let|ctl)("|-[0-9])' /etc/dnf/plugins/versionlock.list /etc/dnf/versionlock.toml || echo version-lock
! list_strong_pins | xargs -r grep -h '^Package:' | grep -qE 'kube(adm|let|ctl|\*)' || echo apt-pin
toml=/etc/containerd/config.toml
! grep -qs '^ *\[plugins' $toml || grep -qE '^ *version *= *[2-9]' $toml || echo containerd-format-1
! grep -qsE '^ *(systemd_cgroup|disable_cgroup) *= *true|^ *runtime_type *=.*io.containerd.(runc.v1|runtime.v1.linux)|^ *snapshotter *=.*aufs' $toml || echo containerd-removed
! grep -qsE '^ *disabled_plugins *=.*"(io.containerd.grpc.v1.)?cri"' $toml || echo containerd-without-cri
[ -z "$client" ] || [ -e "$bootstrap" ] || grep -qs 'BEGIN CERTIFICATE' "$client" || echo "lost-certificate $client"
exit 0"#;

/// The settings of a machine around its kubelet. Flags are without dashes and without values.
#[derive(Debug, Default, Serialize, Deserialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "findings that have nothing to do with each other"
)]
pub struct KubeletSetup {
    /// The flags of the running kubelet.
    pub running_flags: BTreeSet<String>,
    /// The flags that kubeadm has written for the next start.
    pub kubeadm_flags: BTreeSet<String>,
    /// The other flags that the kubelet gets at its next start.
    pub configured_flags: BTreeSet<String>,
    /// The version of kubeadm, or `None` if the machine has none.
    pub kubeadm: Option<ReleaseVersion>,
    pub has_cgroup_v1: bool,
    /// True if the kubelet's present settings accept cgroup v1.
    pub allows_cgroup_v1: bool,
    /// True if dnf's versionlock names a package of Kubernetes.
    pub has_version_lock: bool,
    /// True if a pin can make apt put an older package of Kubernetes back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_apt_pin: bool,
    pub has_selinux: bool,
    pub has_containerd_format_1: bool,
    pub has_removed_containerd_settings: bool,
    /// True if containerd's file turns off the interface for kubelets, as that of Docker's package does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disables_cri: bool,
    /// The path of the kubelet's client certificate, if that is gone and can't be bootstrapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_certificate: Option<String>,
}

impl KubeletSetup {
    pub async fn read(remote: &RemoteHost, machine: &MachineModel) -> Result<Self, OperationError> {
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

        let mut client = read_kubeconfig_value(remote, machine, "client-certificate").await?;
        if !client.starts_with('/') {
            client.clear();
        }
        let client = quote(&client);
        let script = format!(
            "{APT_FUNCTIONS}\nsettings={settings} client={client} bootstrap={BOOTSTRAP_KUBECONFIG}; {READ_CGROUPS}\n{READ}"
        );
        let output = remote.script(&script).await?;
        let has = |finding: &str| output.lines().any(|line| line == finding);
        let list_after = |word: &str| -> BTreeSet<String> {
            let values = output.lines().filter_map(|line| line.strip_prefix(word));
            values.map(str::to_owned).collect()
        };

        let versions = list_after("kubeadm-version ");
        Ok(Self {
            running_flags: kubelet.flags.iter().map(|(name, _)| name.clone()).collect(),
            kubeadm_flags: list_after("kubeadm "),
            configured_flags: list_after("configured "),
            kubeadm: versions.iter().find_map(|text| ReleaseVersion::parse(text)),
            has_cgroup_v1: has("cgroup-v1"),
            allows_cgroup_v1: has("cgroup-v1-allowed")
                || kubelet.flag("fail-cgroupv1") == Some("false"),
            has_version_lock: has("version-lock"),
            has_apt_pin: has("apt-pin"),
            has_selinux: has("selinux"),
            has_containerd_format_1: has("containerd-format-1"),
            has_removed_containerd_settings: has("containerd-removed"),
            disables_cri: has("containerd-without-cri"),
            lost_certificate: list_after("lost-certificate ").pop_first(),
        })
    }

    /// Refuses a kubelet that has its client certificate only in memory.
    pub fn require_certificate(&self, host: &str) -> Result<(), OperationError> {
        let Some(path) = &self.lost_certificate else {
            return Ok(());
        };
        let join = suggest_command("join it again", "kopsrun replace-node").value(host);
        Err(OperationError::new(format!(
            "the kubelet on {host} would not start again: {path:.200} has no certificate"
        ))
        .hint(join.words("--in-place")))
    }
}
