//! The script that starts one component in a trial start: its own flags, but for those that would lead to the cluster. Pure.

use super::super::launch;
use crate::facts::configuration::update::FileUpdate;
use kopsrun_backup::clean_path;
use kopsrun_cluster::machine::layout::SCHEDULER_KUBECONFIG;
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind};
use kopsrun_cluster::quote;
use std::path::Path;

/// The program has another name, so that nothing takes it for the node's own.
pub(super) fn program_name(kind: ComponentKind) -> String {
    format!("trial-{}", kind.program())
}

pub(super) fn list_flags(
    kind: ComponentKind,
    config: &ComponentConfig,
    minor: u32,
) -> Vec<(String, String)> {
    let mut flags = config.flags.clone();
    let mut set = |name: &str, value: Option<&str>| {
        flags.retain(|flag| flag.0 != name);
        flags.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    };
    set("bind-address", Some("127.0.0.1"));
    set("cert-dir", Some("certificates"));
    set("log-file", None);
    if kind != ComponentKind::ApiServer {
        // A standby reads only some of its settings, and the copy has the Lease of the real leader.
        set("leader-elect", Some("false"));
        set("master", None);
        return flags;
    }
    for name in [
        "etcd-cafile",
        "etcd-certfile",
        "etcd-keyfile",
        "etcd-servers-overrides",
        "watch-cache-sizes",
    ] {
        set(name, None);
    }
    set("etcd-servers", Some("unix://client:1"));
    set("secure-port", Some("6443"));
    // Each read is to come from etcd, and memory is not spent on a second copy of it.
    set("watch-cache", Some("false"));
    // Without a default route it can't choose one. This one is reserved for documentation.
    if config.flag("advertise-address").is_none() {
        let is_ipv6 = config
            .flag("service-cluster-ip-range")
            .is_some_and(|all| all.split(',').take(1).any(|first| first.contains(':')));
        set(
            "advertise-address",
            Some(if is_ipv6 { "2001:db8::1" } else { "192.0.2.1" }),
        );
    }
    if config.mounts.is_none() && config.flag("audit-log-path").is_some() {
        set("audit-log-path", Some("audit.log"));
    }
    if config
        .flag("audit-webhook-mode")
        .is_some_and(|mode| mode.starts_with("blocking"))
    {
        set("audit-webhook-mode", Some("batch"));
    }
    let disabled = launch::list_disabled_plugins(minor);
    for (_, list) in flags
        .iter_mut()
        .filter(|flag| flag.0 == "enable-admission-plugins")
    {
        *list = Vec::from_iter(list.split(',').filter(|name| !disabled.contains(name))).join(",");
    }
    flags.push(("disable-admission-plugins".to_owned(), disabled.join(",")));
    flags
}

/// `files`: new files of the host, which lie in the directory as `file.0`, `file.1` and so on.
///
/// A pod gets a root with copies of its volumes, so it sees what it would see and writes nothing to the host.
pub(super) fn write_script(
    kind: ComponentKind,
    config: &ComponentConfig,
    minor: u32,
    files: &[FileUpdate],
) -> String {
    let program = program_name(kind);
    let is_pod = config.image.is_some();
    let mut lines = vec![". ./functions.sh".to_owned(), "root=".to_owned()];
    if is_pod {
        lines.push(format!("root=$(pwd -P)/{program}.root; mkdir \"$root\""));
        let mounts = config.mounts.iter().flatten();
        let mounts = mounts.filter_map(|(inside, outside)| {
            Some((
                clean_path("/", inside)?,
                outside.as_deref().unwrap_or("/nonexistent"),
            ))
        });
        let mut mounts = Vec::from_iter(mounts);
        mounts.sort();
        for (inside, outside) in mounts {
            lines.push(format!("copy_volume {} {}", quote(outside), quote(&inside)));
            for (index, file) in files.iter().enumerate() {
                let below = Path::new(&file.path)
                    .strip_prefix(outside)
                    .ok()
                    .and_then(Path::to_str);
                if let Some(path) = below.and_then(|below| clean_path(&inside, below)) {
                    lines.push(format!("place_file file.{index} {}", quote(&path)));
                }
            }
        }
    }
    if kind != ComponentKind::ApiServer {
        let named = config
            .flags
            .iter()
            .filter(|flag| flag.0.ends_with("kubeconfig"));
        let named = named
            .map(|flag| flag.1.as_str())
            .chain([SCHEDULER_KUBECONFIG]);
        let paths =
            std::collections::BTreeSet::from_iter(named.filter_map(|path| clean_path("/", path)));
        lines.extend(
            paths
                .iter()
                .map(|path| format!("redirect_kubeconfig {}", quote(path))),
        );
    }
    if is_pod {
        lines.push(format!("finish_root {program}"));
    }
    let is_name = |name: &str| {
        name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
            && name != "PATH"
            && name != "root"
    };
    let variables = config.environment.iter().filter(|(name, _)| is_name(name));
    lines.extend(
        variables.map(|(name, value)| format!("export {}", quote(&format!("{name}={value}")))),
    );
    let flags = list_flags(kind, config, minor).into_iter();
    let flags =
        Vec::from_iter(flags.map(|(name, value)| quote(&format!("--{name}={value}")))).join(" ");
    let start = if is_pod { "chroot \"$root\" " } else { "" };
    lines.push(format!("exec {start}./{program} {flags}\n"));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_leads_to_the_clusters_etcd_or_audit_log() {
        let unit = "[Service]\nExecStart=/bin/kube-apiserver --etcd-servers=https://a:2379 --etcd-servers-overrides=/events#https://b \
            --audit-log-path=/var/log/audit.log --enable-admission-plugins=NodeRestriction,MutatingAdmissionWebhook --feature-gates=A=true";
        let config = ComponentConfig::from_unit(unit, &[], "kube-apiserver").expect("a command");
        let script = write_script(ComponentKind::ApiServer, &config, 34, &[]);
        assert!(
            !script.contains("https://") && !script.contains("/var/log"),
            "{script}"
        );
        assert!(
            script
                .contains("'--enable-admission-plugins=NodeRestriction' '--feature-gates=A=true'"),
            "{script}"
        );
    }
}
