//! The updates that the package manager of one host offers. `system_packages.sh` reads them.

use crate::proxy::{self, ProxyEnvironment};
use crate::urls::hide_logins;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::tagged_playbook::APT_FUNCTIONS;
use kopsrun_step_engine::variables::ANSIBLE_PKG_MGR;
use kopsrun_step_engine::wording::list_some;
use serde::{Deserialize, Serialize};

const FUNCTIONS: &str = constcat::concat!(
    APT_FUNCTIONS,
    include_str!("../../../roles/os_packages/files/packages.sh"),
    include_str!("system_packages.sh")
);
/// Packages that have their own kopsrun commands, which follow the rules for version upgrades.
pub const OF_THE_CLUSTER: [&str; 6] = [
    "kubelet",
    "kubeadm",
    "kubectl",
    "etcd",
    "etcd-server",
    "etcd-client",
];
/// The other packages of Kubernetes' own repository.
const COMPANIONS: [&str; 2] = ["cri-tools", "kubernetes-cni"];
/// A shell command that waits for any installation that a killed run has left running.
const WAIT_FOR_INSTALLATION: &str = "[ ! -d $state ] || flock -w 3600 $state true";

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
    /// Packages with an update from a source that marks no security updates, if only those count.
    #[serde(default)]
    pub unclassified: Vec<String>,
    /// True if that holds for the sources of the system itself.
    #[serde(default)]
    pub is_system_unclassified: bool,
    /// See [`HostPackages::unread_sources`].
    #[serde(default)]
    pub unread_sources: Vec<String>,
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
    /// The sources that are broken, and that no selected package needs: apt's files, or dnf's ids.
    pub unread_sources: Vec<String>,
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
            unread_sources: Vec::new(),
        })
    }

    /// Runs a shell command line on the host, with the functions of `system_packages.sh` defined.
    pub async fn call(&self, line: &str) -> Result<String, OperationError> {
        let unread = quote(&self.unread_sources.join(" "));
        let script = format!("unread={unread}; {}\n{line}", self.functions);
        Ok(self.remote.script_with(&self.proxy, &script).await?)
    }

    /// Refreshes the package lists, and notes the broken sources that the selection doesn't need.
    ///
    /// # Errors
    /// A source is broken that may have updates of selected packages.
    pub async fn refresh(&mut self) -> Result<(), OperationError> {
        let output = self
            .call(&format!("{WAIT_FOR_INSTALLATION}; refresh"))
            .await?;
        let broken = output
            .lines()
            .filter_map(|line| line.strip_prefix("broken "));
        for (source, cause) in broken.filter_map(|line| line.split_once(' ')) {
            let prefix = format!("offers {source} ");
            let offered = output.lines().filter_map(|line| line.strip_prefix(&prefix));
            let needed: Vec<&str> = offered.filter(|name| self.needs_source_of(name)).collect();
            if !needed.is_empty() {
                return Err(refuse_source(&self.remote.name, source, cause, &needed));
            }
            self.unread_sources.push(source.to_owned());
        }
        Ok(())
    }

    fn needs_source_of(&self, package: &str) -> bool {
        if self.named.is_empty() {
            !OF_THE_CLUSTER.contains(&package) && !COMPANIONS.contains(&package)
        } else {
            package == "unknown" || self.named.iter().any(|named| named == package)
        }
    }

    /// Runs these shell `functions` and parses their output.
    pub async fn state(&self, functions: &str) -> Result<SystemState, OperationError> {
        let line = format!("{WAIT_FOR_INSTALLATION}; {functions}; boot");
        let output = self.call(&line).await?;

        let mut state = SystemState {
            boot_id: self.remote.read_kernel().await?.boot_id,
            unread_sources: self.unread_sources.clone(),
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
                ["unclassified", name] if !self.is_left_out(name, "", "") => {
                    state.unclassified.push(name.to_owned());
                }
                ["unclassified-system"] => state.is_system_unclassified = true,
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
        // The last list of a broken source may name an update that can't be downloaded.
        let is_stale = COMPANIONS.contains(&name) && !self.unread_sources.is_empty();
        (is_new_runtime || is_stale || OF_THE_CLUSTER.contains(&name))
            && !self.named.iter().any(|named| package.starts_with(named))
    }
}

/// `needed` are the packages that the source had when it last worked, or `unknown`.
fn refuse_source(host: &str, source: &str, cause: &str, needed: &[&str]) -> OperationError {
    let packages = match needed {
        ["unknown"] => "its packages".to_owned(),
        names => list_some(names),
    };
    let failure = OperationError::new(format!(
        "{host}: the package source {source} can't be read, so the updates of {packages} are unknown: {:.300}",
        hide_logins(cause)
    ));

    let is_of_key = ["GPG", "signature", "not signed"];
    let failure = if is_of_key.iter().any(|words| cause.contains(words)) {
        failure.hint("its signing key has expired or changed: get the new one from the source's maker, and replace the file that the source names")
    } else {
        failure.hint("correct its address, or check the host's network and proxy")
    };
    failure.hint("to patch without these packages, disable that source")
}
