//! Other software for a node: brought to it, put in place, taken back.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use crate::engine::variables;
use crate::engine::{RunContext, StepFailure};
use crate::facts::host::{has_path, read_package_versions};
use crate::facts::proxy;
use crate::steps::create::prepare::has_own_packages;
use crate::steps::kubespray::{self, KubesprayCheckout};
use crate::steps::provisioner::NodeProvisioner;
use indexmap::IndexMap;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::KUBEADM_FLAGS;
use kopsrun_language::value::Value;
use serde_json::json;
use std::collections::BTreeMap;

const CHOICES: &str = "set the inventory variable provisioner to binaries (with kubernetes_programs), kubeadm, kubespray (with kubespray_dir), or the absolute path of your own playbook";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UpgradePart {
    /// Everything is on the machine; nothing has changed for what runs.
    Stage,
    /// It is in place and runs.
    Swap,
    /// What was there before can be had again; nothing has changed for what runs.
    StageBack,
    /// What was there before is in place again and runs.
    Back,
    /// Only of kubeadm: it has this version, and has written the settings of a kubelet that stays as it is.
    Follow,
}

impl UpgradePart {
    fn tag(self) -> &'static str {
        match self {
            Self::Stage => "stage",
            Self::Swap => "swap",
            Self::StageBack => "stage-back",
            Self::Back => "back",
            Self::Follow => "follow",
        }
    }
}

/// What is to be installed where.
#[derive(Clone, Copy)]
pub(super) struct SoftwareTarget<'a> {
    pub(super) cx: &'a RunContext,
    /// `v1.21.0`
    pub(super) version: &'a str,
    /// kubeadm changes what the cluster knows of itself; after the first control plane that is done.
    pub(super) first: bool,
    /// kubeadm must not renew them.
    pub(super) keeps_certificates: bool,
    pub(super) packages: Option<&'a PackageChoices>,
}

/// What the plan has decided for the nodes that have kubeadm's packages.
#[derive(Default)]
pub(super) struct PackageChoices {
    /// By host, the repository whose directory for the new version is added to its sources.
    pub(super) repositories: BTreeMap<String, String>,
    /// Phases of `kubeadm upgrade`, such as `addon/kube-proxy`.
    pub(super) skipped_phases: Vec<String>,
}

/// kubeadm has set up the kubelet, and both are packages.
async fn is_from_packages(remote: &RemoteHost) -> Result<bool, StepFailure> {
    let (has_flags, packages) = tokio::try_join!(
        has_path(remote, KUBEADM_FLAGS),
        read_package_versions(remote, &["kubeadm", "kubelet"])
    )?;
    Ok(has_flags && packages.len() == 2)
}

pub(super) fn kubespray_rollback_refusal() -> StepFailure {
    StepFailure::new("kubespray can't roll back to an older version")
        .hint("replace the node instead: kopsrun replace-node NODE")
}

impl NodeProvisioner {
    /// The one that the inventory names, or else the one that has installed the node.
    pub(super) async fn for_upgrade(
        site: &ClusterSite,
        remote: &RemoteHost,
    ) -> Result<Self, StepFailure> {
        let host = &remote.name;
        if let Some(named) = Self::for_host(site, host, CHOICES)? {
            return Ok(named);
        }
        if site.variable(host, variables::KUBESPRAY_DIR)?.is_some() {
            return Ok(Self::Kubespray(KubesprayCheckout::for_host(site, host)?));
        }
        if has_own_packages(site)? || is_from_packages(remote).await? {
            return Ok(Self::Kubeadm);
        }
        if site
            .variable(host, variables::KUBERNETES_PROGRAMS)?
            .is_some()
        {
            return Ok(Self::Binaries);
        }

        Err(StepFailure::new(format!("{host} has no packages of kubeadm, and the inventory doesn't say where its new programs come from"))
            .hint("if kubespray has installed it, set `kubespray_dir` to the checkout for the new version")
            .hint("otherwise set `kubernetes_programs` to a directory with the new programs, or `provisioner` to your own playbook"))
    }

    /// Run a part on these hosts (`node1,node2`).
    pub(super) async fn run(
        &self,
        part: UpgradePart,
        hosts: &str,
        software: SoftwareTarget<'_>,
    ) -> Result<(), StepFailure> {
        let Self::Kubespray(kubespray) = self else {
            let parts = self.parts(software);
            return parts.run(hosts, part.tag(), software.vars(hosts)?).await;
        };
        let (names, limit) = match part {
            // It wants to know all machines, whichever is upgraded.
            UpgradePart::Stage => (kubespray::FACTS, None),
            UpgradePart::Swap => (kubespray::UPGRADE, Some(hosts)),
            UpgradePart::StageBack | UpgradePart::Back | UpgradePart::Follow => {
                return Err(kubespray_rollback_refusal());
            }
        };
        let vars = software.for_kubespray(hosts)?;
        let of = software.cx;
        kubespray.run(names, limit, vars, of).await
    }

    /// Find what is wrong with the step file while nothing has been changed yet.
    pub(super) fn check(
        &self,
        host: &str,
        software: SoftwareTarget<'_>,
    ) -> Result<(), StepFailure> {
        if let Self::Kubespray(checkout) = self {
            return checkout.check(&software.cx.site, kubespray::UPGRADE);
        }
        [UpgradePart::Stage, UpgradePart::Swap, UpgradePart::Back]
            .into_iter()
            .try_for_each(|part| {
                self.parts(software)
                    .check(host, part.tag(), software.vars(host)?)
            })
    }

    fn parts<'a>(&'a self, software: SoftwareTarget<'a>) -> StepFileRun<'a> {
        software.cx.step_file(match self {
            Self::Own(path) => path,
            Self::Kubeadm => "upgrade-kubeadm.yml",
            _ => "upgrade-binaries.yml",
        })
    }
}

impl SoftwareTarget<'_> {
    fn vars(self, hosts: &str) -> Result<IndexMap<String, Value>, StepFailure> {
        let none = PackageChoices::default();
        let packages = self.packages.unwrap_or(&none);
        let repositories: BTreeMap<_, _> = hosts
            .split(',')
            .filter_map(|host| packages.repositories.get_key_value(host))
            .collect();
        Ok(vars([
            ("kopsrun_repositories", json!(repositories)),
            ("kubernetes_skipped_phases", json!(packages.skipped_phases)),
            proxy::step_variable(&self.cx.site, hosts.split(','))?,
            ("kube_version", json!(self.version)),
            ("kubernetes_first", json!(self.first)),
            (
                "kubernetes_renews_certificates",
                json!(!self.keeps_certificates),
            ),
        ]))
    }

    /// It writes the version as the inventory does, and leaves the pods to us.
    fn for_kubespray(self, host: &str) -> Result<IndexMap<String, Value>, StepFailure> {
        let known = self
            .cx
            .site
            .variable(host, variables::KUBE_VERSION)?
            .unwrap_or_default();
        let version = if known.as_str().is_some_and(|known| known.starts_with('v')) {
            self.version
        } else {
            self.version.trim_start_matches('v')
        };
        Ok(vars([
            ("kube_version", json!(version)),
            ("drain_nodes", json!(false)),
        ]))
    }
}
