//! Plans the packages of a new node. Each comes from the same source and has the same version as
//! on the template, and is held if it is held there.

use super::choose_template::has_packages;
use super::join_context::{JoinContext, NewNode};
use crate::create::prepare::has_own_packages;
use crate::provisioner::NodeProvisioner;
use kopsrun_facts::template::node_files::NodeFile;
use kopsrun_facts::template::node_system::{KUBERNETES_PACKAGES, NodePackage};
use kopsrun_facts::template::package_sources::PackageOffers;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::variables;
use std::collections::BTreeMap;

/// The paths where package sources and their keys may be.
const SOURCE_DIRECTORIES: [&str; 6] = [
    "/etc/apt/sources.list.d/",
    "/etc/apt/keyrings/",
    "/etc/apt/trusted.gpg",
    "/usr/share/keyrings/",
    "/etc/yum.repos.d/",
    "/etc/pki/rpm-gpg/",
];

/// The packages that a new machine lacks.
#[derive(Debug, Default)]
pub(super) struct PackagePlan {
    pub(super) missing: BTreeMap<String, NodePackage>,
    /// The files of their package sources and keys.
    pub(super) sources: Vec<NodeFile>,
    pub(super) held: Vec<String>,
}

impl JoinContext {
    /// Returns true if the host gets this package as the template has it. That is not so if
    /// kopsrun, a bundle or the inventory provides the package, or if its files are copied.
    fn follows_template(&self, host: &str, package: &str) -> Result<bool, OperationError> {
        let site = &self.cx.site;
        let is_chosen = if KUBERNETES_PACKAGES.contains(&package) {
            has_packages(site, host)?
                || site.variable(host, variables::PROVISIONER)?.as_deref() == Some("binaries")
        } else {
            site.variable(host, variables::CONTAINER_RUNTIME_PACKAGES)?
                .is_some()
        };
        Ok(!is_chosen && !has_own_packages(site)? && self.bundles.for_host(host).is_none())
    }

    /// Plans the template's packages for a new machine whose package manager is `manager`.
    ///
    /// # Errors
    /// A package is not available for this machine.
    pub(super) fn plan_packages(
        &self,
        new_node: &NewNode,
        manager: &str,
        state: &ClusterState,
    ) -> PlanResult<PackagePlan> {
        let host = &new_node.host;
        let template = &self.peer.host;
        let mut missing = self.peer.system.packages.clone();
        for name in self.peer.system.packages.keys() {
            if !self.follows_template(host, name)? {
                missing.remove(name);
            }
        }
        if missing.is_empty() {
            return Ok(PackagePlan::default());
        }

        let held: Vec<_> = missing
            .iter()
            .filter(|(_, package)| package.is_held)
            .map(|(name, _)| name.clone())
            .collect();
        let names: Vec<_> = missing.keys().map(String::as_str).collect();
        let installed = state.host(host).package_versions(&names)?;
        let is_same_family = manager == self.peer.system.manager;
        missing.retain(|name, package| {
            installed.get(name.as_str()).is_none_or(|version| {
                is_same_family && !package.is_of_distribution && *version != package.version
            })
        });

        let exact: Vec<_> = missing
            .iter()
            .filter(|(_, package)| !package.is_of_distribution)
            .map(|(name, package)| format!("{name}={}", package.version))
            .collect();
        let mut offers = PackageOffers::default();
        if is_same_family && !exact.is_empty() {
            offers = state.host(template).package_offers(&exact)?;
        }

        let is_available = |name: &str, package: &NodePackage| {
            is_same_family && (package.is_of_distribution || offers.packages.contains(name))
        };
        // The operator's playbook may install the packages that are not available.
        if matches!(self.provisioner, NodeProvisioner::Own(_)) {
            missing.retain(|name, package| is_available(name, package));
        }
        let unavailable: Vec<_> = missing
            .iter()
            .filter(|(name, package)| !is_available(name, package))
            .collect();
        if !unavailable.is_empty() {
            let names = unavailable
                .iter()
                .map(|(name, package)| format!("{name} {}", package.version))
                .collect::<Vec<_>>()
                .join(", ");
            let why = if is_same_family {
                format!("no package source of {template} offers that now")
            } else {
                format!("{template} has another package manager")
            };
            let mut failure = OperationError::new(format!("{host} needs {names}, but {why}")).hint(
                format!("install that on {host} yourself, then run this command again"),
            );
            if unavailable
                .iter()
                .any(|(name, _)| KUBERNETES_PACKAGES.contains(&name.as_str()))
            {
                failure = failure.hint("to copy the programs of Kubernetes without their packages, set `provisioner: binaries` for that host in the inventory");
            }
            return Err(failure.into());
        }

        let paths = offers.paths.iter().map(String::as_str);
        let paths: Vec<_> = paths
            .filter(|path| {
                SOURCE_DIRECTORIES
                    .iter()
                    .any(|known| path.starts_with(known))
            })
            .collect();
        let sources = self.plan_sources(&paths, state)?;
        Ok(PackagePlan {
            missing,
            sources,
            held,
        })
    }

    /// Returns the template's package sources and keys. A source can install anything, so this warns
    /// of each file that the witness doesn't have with the same content.
    fn plan_sources(&self, paths: &[&str], state: &ClusterState) -> PlanResult<Vec<NodeFile>> {
        if paths.is_empty() {
            return Ok(Vec::new());
        }

        let files = state.host(&self.peer.host).files_at(paths)?;
        if let Some(witness) = &self.witness {
            let others = state.host(&witness.host).files_at(paths)?;
            for (path, file) in files {
                if others
                    .get(path)
                    .is_none_or(|other| other.bytes.expose() != file.bytes.expose())
                {
                    state.warn(
                        Some(&self.peer.host),
                        format!(
                            "make sure that you trust its {path}: {} doesn't have the same",
                            witness.host
                        ),
                    );
                }
            }
        }

        // From Debian 13 on, apt doesn't read trusted.gpg.
        let place = |path: String| {
            if path == "/etc/apt/trusted.gpg" {
                path + ".d/kubernetes-node.gpg"
            } else {
                path
            }
        };
        Ok(files
            .clone()
            .into_iter()
            .map(|(path, file)| NodeFile::File {
                path: place(path),
                rights: file.rights(),
                content: file.bytes,
            })
            .collect())
    }
}
