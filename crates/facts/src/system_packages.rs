//! The updates that the package manager of one host offers. `system_packages.sh` reads them.

use crate::proxy::{self, ProxyEnvironment};
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables::ANSIBLE_PKG_MGR;
use serde::{Deserialize, Serialize};

const FUNCTIONS: &str = concat!(
    include_str!("../../../roles/os_packages/files/packages.sh"),
    include_str!("system_packages.sh")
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

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SystemState {
    pub updates: Vec<PackageUpdate>,
    /// Packages whose update is left out.
    pub kept: Vec<String>,
    /// The packages named in `--package` that are installed on the host.
    pub has: Vec<String>,
    pub boot_id: String,
    pub wants_reboot: bool,
}

/// The updates that are looked for.
#[derive(Debug, Clone)]
pub struct UpdateSelection {
    pub only_security: bool,
    /// Only these packages, even if they are held. If empty, all that are not held.
    pub named: Vec<String>,
}

/// A connection to the package manager of one host.
pub struct HostPackages {
    pub remote: RemoteHost,
    functions: String,
    proxy: ProxyEnvironment,
    /// The package manager that the inventory names; usually empty.
    pub manager: String,
    pub named: Vec<String>,
}

impl HostPackages {
    pub async fn open(
        site: &ClusterSite,
        host: &str,
        selection: &UpdateSelection,
    ) -> Result<Self, OperationError> {
        let manager = site.variable(host, ANSIBLE_PKG_MGR)?.unwrap_or_default();
        let functions = format!(
            "manager={}; named={}; security={}\n{FUNCTIONS}",
            quote(&manager),
            quote(&selection.named.join(" ")),
            selection.only_security
        );
        Ok(Self {
            remote: site.host(host).await?,
            functions,
            proxy: proxy::for_packages(site, host)?,
            manager,
            named: selection.named.clone(),
        })
    }

    /// Runs a shell command line on the host, with the functions of `system_packages.sh` defined.
    pub async fn call(&self, line: &str) -> Result<String, OperationError> {
        Ok(self
            .remote
            .script_with(&self.proxy, &format!("{}\n{line}", self.functions))
            .await?)
    }

    /// Runs these shell `functions` and parses their output. First waits for any installation that
    /// a killed run has left running.
    pub async fn state(&self, functions: &str) -> Result<SystemState, OperationError> {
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

    /// Returns true if this update is installed only when `--package` names the package.
    fn is_left_out(&self, package: &str, from: &str, to: &str) -> bool {
        let name = package.split(['.', ':']).next().unwrap_or_default();
        // containerd 2 doesn't accept all settings of containerd 1.
        let is_new_runtime = name == "containerd" && from.split('.').next() != to.split('.').next();
        (is_new_runtime || OF_THE_CLUSTER.contains(&name))
            && !self.named.iter().any(|named| package.starts_with(named))
    }
}
