//! Changes the packages and services of one host, through `playbooks/patch.yml`.

use kopsrun_cluster::machine::{ComponentKind, ProcessSelector};
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::proxy;
use kopsrun_facts::system_packages::{HostPackages, PackageUpdate};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::RunContext;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::variables::KOPSRUN_RESTART_SERVICES;
use kopsrun_steps::route::select_kube_vip;
use serde_json::json;
use std::collections::BTreeSet;

const STEP_FILE: &str = "patch.yml";

/// Returns true if a name or version has no character that is special to a shell, and is not an
/// option.
pub(super) fn is_plain(text: &str) -> bool {
    !text.starts_with('-')
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || ".+-_:~^".contains(c))
}

/// Returns the rest of each line of `output` that begins with `word`.
pub(super) fn words_after(output: &str, word: &str) -> Vec<String> {
    output
        .lines()
        .filter_map(|line| line.strip_prefix(word))
        .map(str::to_owned)
        .collect()
}

/// Services that can be restarted safely on a drained node. This is an allowlist, because the
/// unsafe ones (VPNs, routing, storage) can't all be listed.
const RESTARTABLE: &str = "ssh sshd cron crond atd rsyslog systemd-journald systemd-timesyncd chrony chronyd ntp ntpd ntpsec \
    polkit irqbalance postfix postfix@- exim4 node_exporter prometheus-node-exporter \
    containerd crio etcd kubelet kube-proxy kube-apiserver kube-controller-manager kube-scheduler";

/// Returns [`RESTARTABLE`] and the inventory's additions, as shell patterns separated by spaces.
pub(super) fn restartable_services(
    site: &ClusterSite,
    host: &str,
) -> Result<String, OperationError> {
    let Some(value) = site.variable(host, KOPSRUN_RESTART_SERVICES)? else {
        return Ok(RESTARTABLE.to_owned());
    };
    let is_pattern = |name: &String| !name.is_empty() && is_plain(&name.replace(['*', '@'], "x"));
    match serde_json::from_value::<Vec<String>>(value) {
        Ok(names) if names.iter().all(is_pattern) => {
            Ok(format!("{RESTARTABLE} {}", names.join(" ")))
        }
        _ => Err(OperationError::new(format!(
            "{host}: {KOPSRUN_RESTART_SERVICES} is not a list of service names"
        ))
        .hint(format!(
            "write it like this: {KOPSRUN_RESTART_SERVICES}: [nginx, 'myapp@*']"
        ))),
    }
}

/// Restarts services that use a replaced program or library. Returns those that were restarted,
/// and those that have to wait for the next boot.
pub(super) async fn restart_services(
    packages: &HostPackages,
    cx: &RunContext,
) -> Result<[Vec<String>; 2], OperationError> {
    let processes = packages
        .remote
        .select_processes(ProcessSelector::ReplacedCode, None)
        .await?;
    let units: BTreeSet<_> = processes
        .iter()
        .filter_map(|process| process.unit.as_deref().map(quote))
        .collect();
    let units = units.into_iter().collect::<Vec<_>>().join(" ");
    let restartable = quote(&restartable_services(&cx.site, &packages.remote.name)?);
    let line = format!("restartable={restartable}; sort_services {units}");
    let sorted = packages.call(&line).await?;

    let [restarted, stale] = ["restart ", "stale "].map(|word| words_after(&sorted, word));
    let services = vars([("patch_services", json!(restarted))]);
    cx.step_file(STEP_FILE)
        .run(&packages.remote.name, "restart", services)
        .await?;
    Ok([restarted, stale])
}

/// Starts the reboot and returns at once.
pub(super) async fn start_reboot(
    remote: &RemoteHost,
    cx: &RunContext,
) -> Result<(), OperationError> {
    let servers = groups::control_plane_hosts(&cx.site);
    let mut arguments = Vec::new();
    // The clients of the only API server have nowhere to go.
    if servers.len() > 1 && servers.contains(&remote.name) {
        arguments = read_reboot_arguments(remote).await?;
    }

    let variables = vars([("patch_reboot_arguments", json!(arguments))]);
    let step_file = cx.step_file(STEP_FILE);
    step_file.run(&remote.name, "reboot", variables).await
}

/// Returns what `reboot.sh` needs to stop the API server first, or nothing if none runs.
async fn read_reboot_arguments(remote: &RemoteHost) -> Result<Vec<String>, OperationError> {
    let machine = read_machine(remote).await?;
    let Some(server) = machine.component(ComponentKind::ApiServer) else {
        return Ok(Vec::new());
    };
    let Some(process) = &server.process else {
        return Ok(Vec::new());
    };

    let kubelet = machine.kubelet_unit().map(|unit| unit.name.clone());
    let mut arguments = vec![
        kubelet.unwrap_or_default(),
        server.supervisor.unit().unwrap_or_default().to_owned(),
        process.pid.to_string(),
    ];

    let holders = remote.select_processes(select_kube_vip(), None).await?;
    arguments.extend(holders.iter().map(|holder| holder.pid.to_string()));
    Ok(arguments)
}

pub(super) async fn install_updates(
    packages: &HostPackages,
    cx: &RunContext,
    updates: &[PackageUpdate],
) -> Result<(), OperationError> {
    let installed = run_tag(packages, cx, "install", updates).await;
    installed
        .map_err(|why| why.hint("the full output is on the node in /var/lib/kopsrun/patch/log"))
}

pub(super) async fn run_tag(
    packages: &HostPackages,
    cx: &RunContext,
    tag: &str,
    updates: &[PackageUpdate],
) -> Result<(), OperationError> {
    let names: Vec<_> = updates.iter().map(|update| &update.name).collect();
    let variables = vars([
        proxy::step_variable(&cx.site, [&*packages.remote.name])?,
        ("patch_manager", json!(packages.manager)),
        ("patch_packages", json!(names)),
        ("patch_named_packages", json!(packages.named)),
        ("patch_unread_sources", json!(packages.unread_sources)),
    ]);
    cx.step_file(STEP_FILE)
        .run(&packages.remote.name, tag, variables)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::host_variables::HostVariables;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use std::sync::Arc;

    #[test]
    fn services_to_restart_must_be_a_list_of_plain_names() {
        let read = |services: serde_json::Value| {
            let all = json!({ "kopsrun_restart_services": services });
            let mut site = TestCluster::new().cx.site.clone();
            site.variables =
                HostVariables::new(Arc::new(move |_, name| Ok(all.get(name).cloned())));
            restartable_services(&site, "node4")
        };

        let patterns = read(json!(["nginx", "myapp@*"])).expect("patterns");
        assert!(patterns.ends_with(" nginx myapp@*"), "{patterns}");
        for wrong in [json!("nginx"), json!(["nginx; reboot"]), json!([""])] {
            assert_eq!(
                read(wrong).expect_err("a refusal").message,
                "node4: kopsrun_restart_services is not a list of service names"
            );
        }
    }
}
