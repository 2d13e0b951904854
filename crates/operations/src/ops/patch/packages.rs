//! The package manager of one host: `packages.sh` reads, and `playbooks/patch.yml` changes.

use super::PatchOptions;
use crate::engine::RunContext;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::tagged_playbook::vars;
use crate::engine::variables::{ANSIBLE_PKG_MGR, KOPSRUN_RESTART_SERVICES};
use crate::facts::proxy::{self, ProxyEnvironment};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::ProcessSelector;
use kopsrun_cluster::quote;
use serde::Deserialize;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;

const STEP_FILE: &str = "patch.yml";
const FUNCTIONS: &str = concat!(
    include_str!("../../../../../roles/os_packages/files/packages.sh"),
    include_str!("packages.sh")
);
/// Packages that have their own kopsrun commands, which follow the rules for version upgrades.
const OF_THE_CLUSTER: [&str; 6] = [
    "kubelet",
    "kubeadm",
    "kubectl",
    "etcd",
    "etcd-server",
    "etcd-client",
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackageUpdate {
    pub name: String,
    pub from: String,
    pub to: String,
}

#[derive(Debug, Default)]
pub(super) struct SystemState {
    pub(super) updates: Vec<PackageUpdate>,
    /// Packages whose update is left out.
    pub(super) kept: Vec<String>,
    /// The packages named in `--packages` that are installed on the host.
    pub(super) has: Vec<String>,
    pub(super) boot_id: String,
    pub(super) wants_reboot: bool,
}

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
fn restartable_services(site: &ClusterSite, host: &str) -> Result<String, StepFailure> {
    let Some(value) = site.variable(host, KOPSRUN_RESTART_SERVICES)? else {
        return Ok(RESTARTABLE.to_owned());
    };
    let is_pattern = |name: &String| !name.is_empty() && is_plain(&name.replace(['*', '@'], "x"));
    match serde_json::from_value::<Vec<String>>(value) {
        Ok(names) if names.iter().all(is_pattern) => {
            Ok(format!("{RESTARTABLE} {}", names.join(" ")))
        }
        _ => Err(StepFailure::new(format!(
            "{host}: {KOPSRUN_RESTART_SERVICES} is not a list of service names"
        ))
        .hint(format!(
            "write it like this: {KOPSRUN_RESTART_SERVICES}: [nginx, 'myapp@*']"
        ))),
    }
}

pub(super) struct HostPackages {
    pub(super) remote: RemoteHost,
    functions: String,
    proxy: ProxyEnvironment,
    /// The package manager that the inventory names; usually empty.
    manager: String,
    named: Vec<String>,
}

impl HostPackages {
    pub(super) async fn open(
        site: &ClusterSite,
        host: &str,
        options: &PatchOptions,
    ) -> Result<Self, StepFailure> {
        let manager = site.variable(host, ANSIBLE_PKG_MGR)?.unwrap_or_default();
        let functions = format!(
            "manager={}; restartable={}; named={}; security={}\n{FUNCTIONS}",
            quote(&manager),
            quote(&restartable_services(site, host)?),
            quote(&options.packages.join(" ")),
            options.security
        );
        Ok(Self {
            remote: site.host(host).await?,
            functions,
            proxy: proxy::for_packages(site, host)?,
            manager,
            named: options.packages.clone(),
        })
    }

    /// Runs a shell command line on the host, with the functions of `packages.sh` defined.
    pub(super) async fn call(&self, line: &str) -> Result<String, StepFailure> {
        Ok(self
            .remote
            .script_with(&self.proxy, &format!("{}\n{line}", self.functions))
            .await?)
    }

    /// Runs these shell `functions` and parses their output. First waits for any installation that
    /// a killed run has left running.
    pub(super) async fn state(&self, functions: &str) -> Result<SystemState, StepFailure> {
        let output = self
            .call(&format!(
                "[ ! -d $state ] || flock -w 3600 $state true; {functions}; boot"
            ))
            .await?;

        let mut state = SystemState {
            boot_id: self.remote.read_kernel().await?.boot_id,
            ..SystemState::default()
        };
        for line in output.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["update", name, from, to] if self.is_left_out(name, from, to) => {
                    state.kept.push(name.to_owned());
                }
                ["update", name, from, to] => state.updates.push(PackageUpdate {
                    name: name.to_owned(),
                    from: from.to_owned(),
                    to: to.to_owned(),
                }),
                ["kept", name] => state.kept.push(name.to_owned()),
                ["has", name] => state.has.push(name.to_owned()),
                ["reboot"] => state.wants_reboot = true,
                _ => {}
            }
        }
        Ok(state)
    }

    /// Restarts services that use a replaced program or library. Returns those that were restarted,
    /// and those that have to wait for the next boot.
    pub(super) async fn restart_services(
        &self,
        cx: &RunContext,
    ) -> Result<[Vec<String>; 2], StepFailure> {
        let processes = self
            .remote
            .select_processes(ProcessSelector::ReplacedCode, None)
            .await?;
        let units: BTreeSet<_> = processes
            .iter()
            .filter_map(|process| process.unit.as_deref().map(quote))
            .collect();
        let units = units.into_iter().collect::<Vec<_>>().join(" ");
        let sorted = self.call(&format!("sort_services {units}")).await?;

        let [restarted, stale] = ["restart ", "stale "].map(|word| words_after(&sorted, word));
        let services = vars([("patch_services", json!(restarted))]);
        cx.step_file(STEP_FILE)
            .run(&self.remote.name, "restart", services)
            .await?;
        Ok([restarted, stale])
    }

    /// Returns true if this update is installed only when `--packages` names the package.
    fn is_left_out(&self, package: &str, from: &str, to: &str) -> bool {
        let name = package.split(['.', ':']).next().unwrap_or_default();
        // containerd 2 doesn't accept all settings of containerd 1.
        let is_new_runtime = name == "containerd" && from.split('.').next() != to.split('.').next();
        (is_new_runtime || OF_THE_CLUSTER.contains(&name))
            && !self.named.iter().any(|named| package.starts_with(named))
    }

    pub(super) async fn download(
        &self,
        cx: &RunContext,
        updates: &[PackageUpdate],
    ) -> Result<(), StepFailure> {
        if updates.is_empty() {
            return Ok(());
        }
        self.run_tag(cx, "download", updates).await
    }

    pub(super) async fn install(
        &self,
        cx: &RunContext,
        updates: &[PackageUpdate],
    ) -> Result<(), StepFailure> {
        let installed = self.run_tag(cx, "install", updates).await;
        installed
            .map_err(|why| why.hint("the full output is on the node in /var/lib/kopsrun/patch/log"))
    }

    pub(super) async fn run_tag(
        &self,
        cx: &RunContext,
        tag: &str,
        updates: &[PackageUpdate],
    ) -> Result<(), StepFailure> {
        let names: Vec<_> = updates.iter().map(|update| &update.name).collect();
        let variables = vars([
            proxy::step_variable(&cx.site, [&*self.remote.name])?,
            ("patch_manager", json!(self.manager)),
            ("patch_packages", json!(names)),
            ("patch_named_packages", json!(self.named)),
        ]);
        cx.step_file(STEP_FILE)
            .run(&self.remote.name, tag, variables)
            .await
    }
}
