//! Builds the script that starts one component in a trial start. The component keeps its own flags,
//! except those that would lead to the live cluster. The code does no I/O.

use super::super::launch;
use kopsrun_backup::clean_path;
use kopsrun_cluster::machine::layout::SCHEDULER_KUBECONFIG;
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind};
use kopsrun_cluster::quote;
use kopsrun_facts::configuration::update::FileUpdate;
use std::collections::BTreeSet;
use std::path::Path;

/// Returns another name for the program, so that nothing mistakes it for the node's own.
pub(super) fn program_name(kind: ComponentKind) -> String {
    format!("trial-{}", kind.program())
}

/// Returns the component's flags, changed so that it can't reach the live cluster.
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
        // A standby reads only some of its settings, and the copied data has the Lease of the real
        // leader.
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
    // Every read must come from etcd, and a second copy of the data would waste memory.
    set("watch-cache", Some("false"));

    // Without a default route, the API server can't choose an address. These addresses are reserved
    // for documentation.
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
        let enabled: Vec<_> = list
            .split(',')
            .filter(|name| !disabled.contains(name))
            .collect();
        *list = enabled.join(",");
    }
    flags.push(("disable-admission-plugins".to_owned(), disabled.join(",")));
    flags
}

/// Returns the start script of a component. `files` are the host's new files, which are in the
/// directory as `file.0`, `file.1` and so on.
///
/// A static pod gets a root directory with copies of its volumes, so that it sees the same files as
/// usual and writes nothing to the host.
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
        let mut mounts: Vec<_> = mounts.collect();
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
        let paths: BTreeSet<_> = named.filter_map(|path| clean_path("/", path)).collect();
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

    let flags: Vec<_> = list_flags(kind, config, minor)
        .into_iter()
        .map(|(name, value)| quote(&format!("--{name}={value}")))
        .collect();
    let flags = flags.join(" ");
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
