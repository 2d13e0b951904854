//! The change that `upgrade` applies to each drained node: another Kubernetes version.

use super::plan::{ObservedNode, VersionPlan};
use super::provisioner::PackageChoices;
use super::provisioner::{SoftwareTarget, UpgradePart, kubespray_rollback_refusal};
use super::{collect_facts, follow_step};
use super::{package_sources, route};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::{SharedStep, StepFailure};
use crate::facts::node;
use crate::steps::provisioner::NodeProvisioner;
use crate::steps::rolling::{self, ChangeResult, NodeChange, RollingContext, RollingTarget, steps};
use crate::tools::bundle::supply::{BundleSupply, BundleVersion};
use crate::wording::list_some;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{Node, is_ready};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

/// The API path of the ConfigMap in which kubeadm stores the cluster's configuration.
const KUBEADM: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";

#[derive(Clone)]
pub(super) struct UpgradeTarget {
    pub(super) node: RollingTarget,
    pub(super) before: ReleaseVersion,
    pub(super) provisioner: NodeProvisioner,
}

pub(super) struct KubernetesChange {
    /// The version to install, such as `v1.21.0`.
    pub(super) version: String,
    back: bool,
    keeps_certificates: bool,
    waves: Vec<Vec<UpgradeTarget>>,
    /// Workers that skip this version but have kubeadm, which must not skip it.
    followers: Vec<UpgradeTarget>,
    bundles: OnceLock<BundleSupply>,
    packages: OnceLock<PackageChoices>,
}

impl KubernetesChange {
    /// Creates the change for one version. `targets` has all nodes of the whole plan, by name.
    pub(super) fn new(
        plan: &VersionPlan,
        targets: &BTreeMap<String, UpgradeTarget>,
        back: bool,
    ) -> Self {
        let version = format!("v{}", plan.version);
        let target = |node: &ObservedNode| {
            let mut target = targets.get(&node.name)?.clone();
            target.node.ready.version.clone_from(&version);
            target.before = node.kubelet;
            Some(target)
        };
        let waves = plan.waves.iter();
        let followers = plan.skipping.iter().filter_map(target);
        Self {
            waves: waves
                .map(|wave| wave.iter().filter_map(target).collect())
                .collect(),
            followers: followers
                .filter(|target| target.provisioner == NodeProvisioner::Kubeadm)
                .collect(),
            bundles: OnceLock::new(),
            packages: OnceLock::new(),
            version,
            back,
            keeps_certificates: false,
        }
    }

    pub(super) fn keep_certificates(self, keeps_certificates: bool) -> Self {
        Self {
            keeps_certificates,
            ..self
        }
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &UpgradeTarget> {
        self.waves.iter().flatten()
    }

    fn software<'a>(&'a self, rollout: &'a RollingContext, first: bool) -> SoftwareTarget<'a> {
        SoftwareTarget {
            cx: &rollout.cx,
            version: &self.version,
            first,
            keeps_certificates: self.keeps_certificates,
            packages: self.packages.get(),
        }
    }

    fn hosts_by_provisioner(&self) -> BTreeMap<&NodeProvisioner, Vec<&str>> {
        let mut hosts: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for target in self.targets().chain(&self.followers) {
            hosts
                .entry(&target.provisioner)
                .or_default()
                .push(&target.node.host);
        }
        hosts
    }

    /// Finds the bundles of this version, and returns notes for the plan.
    ///
    /// All nodes get the images, also those that are not selected: kubeadm updates kube-proxy and `CoreDNS` for the whole cluster.
    pub(super) async fn find_bundles(
        &self,
        rollout: &RollingContext,
        nodes: &[Node],
    ) -> Result<Vec<String>, StepFailure> {
        let mut hosts: Vec<String> = self
            .targets()
            .chain(&self.followers)
            .map(|target| target.node.host.clone())
            .collect();
        if self.targets().any(|target| target.node.plane) {
            let is_other = |host: &String| {
                !hosts.contains(host)
                    && node::find(&rollout.cx.site, nodes, host).is_some_and(is_ready)
            };
            let others: Vec<String> = groups::control_planes_and_workers(&rollout.cx.site)
                .into_iter()
                .filter(is_other)
                .collect();
            hosts.extend(others);
        }

        let version = BundleVersion::Required(&self.version);
        let found = BundleSupply::find(&rollout.cx, &hosts, version).await?;
        Ok(self.bundles.get_or_init(|| found).notes())
    }

    /// Finds the package sources of this version, and returns notes for the plan. Call it after [`Self::find_bundles`].
    pub(super) async fn find_packages(
        &self,
        site: &ClusterSite,
        skipped_phases: &[String],
    ) -> Result<Vec<String>, StepFailure> {
        let version = route::parse_version(&self.version)?;
        let mut hosts = self.list_package_hosts();
        hosts.retain(|host| {
            self.bundles
                .get()
                .is_none_or(|bundles| bundles.for_host(host).is_none())
        });
        let repositories = package_sources::choose_repositories(site, &hosts, version).await?;

        let is_new_minor = self
            .targets()
            .any(|target| target.before.minor != version.minor);
        let urls: BTreeSet<&String> = if is_new_minor {
            repositories.values().collect()
        } else {
            BTreeSet::new()
        };
        let notes = urls.iter().map(|url| {
            format!(
                "the nodes get this package source, with its key, in a file kopsrun-kubernetes-* of their own: {url}/v{}.{}",
                version.major, version.minor
            )
        });
        let notes = notes.collect();

        self.packages.get_or_init(|| PackageChoices {
            repositories,
            skipped_phases: skipped_phases.to_vec(),
        });
        Ok(notes)
    }

    /// Checks the step files and hooks, so that a mistake is found before anything is changed.
    pub(super) fn check_step_files(&self, rollout: &RollingContext) -> Result<(), StepFailure> {
        for (provisioner, hosts) in self.hosts_by_provisioner() {
            if self.back && matches!(provisioner, NodeProvisioner::Kubespray(_)) {
                return Err(kubespray_rollback_refusal());
            }
            provisioner.check(hosts[0], self.software(rollout, false))?;
            let hooks = &rollout.options.hooks;
            hooks.check(&rollout.cx, rollout.command, hosts[0])?;
        }
        Ok(())
    }

    /// Returns the step that copies the software to all hosts, or `None` if there are no hosts.
    pub(super) fn stage_step(&self, rollout: &Arc<RollingContext>) -> Option<SharedStep> {
        (!self.hosts_by_provisioner().is_empty())
            .then(|| steps::stage::step(rollout, &self.version))
    }

    /// Returns the steps of the waves, then one step for the workers that skip this version.
    pub(super) fn steps(&self, rollout: &Arc<RollingContext>) -> Vec<SharedStep> {
        let mut all = Vec::new();
        let waves = self.waves.iter();
        let waves = waves.map(|wave| wave.iter().map(|target| target.node.clone()).collect());
        for nodes in rollout.options.join_waves(waves) {
            let title = self.title(&list_some(rolling::names(&nodes)));
            let what = if nodes.iter().any(|node| node.plane) {
                format!("control plane and kubelet to {}", self.version)
            } else {
                format!("kubelet to {}", self.version)
            };
            all.push(steps::wave::step(rollout, nodes, title, &what));
        }

        if !self.followers.is_empty() {
            let hosts = self.followers.iter().map(|target| target.node.host.clone());
            all.push(follow_step::step(rollout, &self.version, hosts.collect()));
        }
        all
    }

    pub(super) fn title(&self, nodes: &str) -> String {
        let verb = if self.back { "Roll back" } else { "Upgrade" };
        format!("{verb} {nodes} to {}", self.version)
    }
}

impl NodeChange for KubernetesChange {
    fn stage<'a>(&'a self, rollout: &'a RollingContext) -> ChangeResult<'a, ()> {
        Box::pin(async {
            let part = if self.back {
                UpgradePart::StageBack
            } else {
                UpgradePart::Stage
            };
            if let Some(bundles) = self.bundles.get() {
                bundles.copy_packages().await?;
                bundles.import_images().await?;
            }
            for (provisioner, hosts) in self.hosts_by_provisioner() {
                provisioner
                    .run(part, &hosts.join(","), self.software(rollout, false))
                    .await?;
            }
            Ok(())
        })
    }

    fn is_applied<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, bool> {
        Box::pin(async {
            Ok(!target.plane
                || collect_facts::server(&rollout.cx.site, &target.host).await
                    == ReleaseVersion::parse(&self.version))
        })
    }

    fn apply<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()> {
        Box::pin(async {
            let part = if self.back {
                UpgradePart::Back
            } else {
                UpgradePart::Swap
            };
            let planned = self
                .targets()
                .find(|planned| planned.node.host == target.host);
            let planned = planned
                .ok_or_else(|| StepFailure::new(format!("{} is not in the plan", target.host)))?;
            let provisioner = &planned.provisioner;

            let mut first = false;
            if target.plane && *provisioner == NodeProvisioner::Kubeadm {
                let config_map = rollout.kube.object(KUBEADM).await?.unwrap_or_default();
                let config = config_map["data"]["ClusterConfiguration"].as_str();
                let line = format!("kubernetesVersion: {}", self.version);
                first = !config.is_some_and(|text| text.lines().any(|l| l.trim() == line));
            }

            provisioner
                .run(part, &target.host, self.software(rollout, first))
                .await
        })
    }

    fn list_package_hosts(&self) -> Vec<&str> {
        self.hosts_by_provisioner()
            .remove(&NodeProvisioner::Kubeadm)
            .unwrap_or_default()
    }

    fn is_rollback(&self) -> bool {
        self.back
    }

    fn rollback_hint(&self, hosts: &[&str]) -> Option<String> {
        let host = *hosts.first()?;
        let first = self.targets().find(|target| target.node.host == host)?;
        if let NodeProvisioner::Kubespray(_) = first.provisioner {
            return Some(format!(
                "kubespray can't roll back; if the node can't be repaired: kopsrun replace-node {host}"
            ));
        }

        let before = format!("v{}", first.before);
        // After an earlier attempt the node may already report the new version. Then the old
        // version is unknown.
        (!self.back && before != self.version).then(|| {
            format!(
                "to roll back: kopsrun upgrade --back --to {before} --limit {}",
                hosts.join(",")
            )
        })
    }
}
