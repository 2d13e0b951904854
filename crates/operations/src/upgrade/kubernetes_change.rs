//! The change that `upgrade` applies to each drained node: another Kubernetes version.

use super::kubespray::KubesprayUpgrade;
use super::plan::{ObservedNode, VersionPlan};
use super::provisioner::{
    KubeletServer, PackageChoices, SoftwareTarget, UpgradePart, check_parts,
    kubespray_rollback_refusal, run_part,
};
use super::{check_requirements, follow_step, package_sources, programs, route};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{Node, NodeTaint, is_ready, taints};
use kopsrun_facts::api_requests;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node::{api, takes_pods};
use kopsrun_facts::urls::hide_login;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext, SharedStep};
use kopsrun_steps::bundle_supply::{BundleSupply, BundleVersion};
use kopsrun_steps::provisioner::NodeProvisioner;
use kopsrun_steps::rolling::{
    self, ChangeResult, NodeChange, RollingContext, RollingTarget, steps,
};
use kopsrun_steps::route::{lend_address, reclaim_address};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The API path of the ConfigMap in which kubeadm stores the cluster's configuration.
const KUBEADM: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";

/// The words with which kubeadm ends before it has changed anything.
const PREFLIGHT_FAILURE: &str = "[preflight] Some fatal errors occurred";

/// Returns true if the node can run the Job by which `kubeadm upgrade` tests the cluster.
fn takes_test_job(node: &Node) -> bool {
    let is_tolerated = |taint: &NodeTaint| {
        taint.effect == "PreferNoSchedule" || taint.key == "node-role.kubernetes.io/control-plane"
    };
    takes_pods(node) && taints(node).iter().all(is_tolerated)
}

#[derive(Clone)]
pub(super) struct UpgradeTarget {
    pub(super) node: RollingTarget,
    pub(super) before: ReleaseVersion,
    pub(super) provisioner: NodeProvisioner,
    /// The version of containerd that the provisioner installs, or `None` if the node keeps its own.
    pub(super) next_containerd: Option<ReleaseVersion>,
}

pub(super) struct KubernetesChange {
    /// The version to install, such as `v1.21.0`.
    pub(super) version: String,
    back: bool,
    keeps_certificates: bool,
    /// True if the cluster has only one node, which keeps its minor version and so its pods.
    pub(super) keeps_pods: bool,
    waves: Vec<Vec<UpgradeTarget>>,
    /// Workers that skip this version but have kubeadm, which must not skip it.
    followers: Vec<UpgradeTarget>,
    bundles: BundleSupply,
    packages: PackageChoices,
    kubespray: Arc<KubesprayUpgrade>,
}

/// The places from which the nodes get one version.
#[derive(Clone, Default)]
pub(super) struct VersionSupply {
    bundles: BundleSupply,
    /// By host, the repository whose directory for the version is added to its sources.
    repositories: BTreeMap<String, String>,
    kubelet_servers: BTreeMap<String, KubeletServer>,
    pub(super) notes: Vec<String>,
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
            bundles: BundleSupply::default(),
            packages: PackageChoices::default(),
            kubespray: Arc::default(),
            keeps_pods: false,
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

    pub(super) fn with_kubespray(self, kubespray: Arc<KubesprayUpgrade>) -> Self {
        Self { kubespray, ..self }
    }

    /// `skipped_phases` are the phases that `kubeadm upgrade` must skip.
    pub(super) fn with_supply(self, supply: VersionSupply, skipped_phases: &[String]) -> Self {
        Self {
            bundles: supply.bundles,
            packages: PackageChoices {
                repositories: supply.repositories,
                skipped_phases: skipped_phases.to_vec(),
                kubelet_servers: supply.kubelet_servers,
            },
            ..self
        }
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &UpgradeTarget> {
        self.waves.iter().flatten()
    }

    fn software<'a>(&'a self, rollout: &'a RollingContext) -> SoftwareTarget<'a> {
        SoftwareTarget {
            cx: &rollout.cx,
            version: &self.version,
            first: false,
            skips_test_job: false,
            keeps_certificates: self.keeps_certificates,
            packages: Some(&self.packages),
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

    /// Finds the programs, bundles and package sources of this version. Refuses if a node can't get
    /// it. `is_goal` is false for an intermediate version.
    pub(super) fn find_supply(
        &self,
        cx: &RunContext,
        is_goal: bool,
        state: &ClusterState,
    ) -> PlanResult<VersionSupply> {
        programs::check(&cx.site, self, is_goal, state)?;
        let bundles = self.find_bundles(cx, state)?;

        let version = route::parse_version(&self.version)?;
        let mut hosts = self.list_package_hosts();
        hosts.retain(|host| bundles.for_host(host).is_none());
        let repositories = package_sources::choose_repositories(&cx.site, &hosts, version, state)?;

        let mut notes = bundles.notes();
        if self
            .targets()
            .any(|target| target.before.minor != version.minor)
        {
            let urls: BTreeSet<_> = repositories.values().map(|url| hide_login(url)).collect();
            notes.extend(urls.iter().map(|url| {
                format!(
                    "the nodes get this package source, with its key, in a file kopsrun-kubernetes-* of their own: {url}/v{}.{}",
                    version.major, version.minor
                )
            }));
        }

        let kubelet_servers =
            check_requirements::choose_own_servers(&cx.site, self.targets(), version, state)?;
        notes.extend(check_requirements::describe_own_servers(&kubelet_servers));
        Ok(VersionSupply {
            bundles,
            repositories,
            kubelet_servers,
            notes,
        })
    }

    /// Finds the bundles of this version. All nodes get the images, also those that are not
    /// selected: kubeadm updates kube-proxy and `CoreDNS` for the whole cluster.
    fn find_bundles(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<BundleSupply> {
        let mut hosts: Vec<String> = self
            .targets()
            .chain(&self.followers)
            .map(|target| target.node.host.clone())
            .collect();
        if self.targets().any(|target| target.node.is_control_plane) {
            let nodes = state.nodes()?;
            let selected: BTreeSet<_> = hosts.iter().collect();
            let mut others = groups::control_planes_and_workers(&cx.site);
            others.retain(|host| {
                !selected.contains(host)
                    && state.find_node(&cx.site, nodes, host).is_some_and(is_ready)
            });
            hosts.extend(others);
        }

        BundleSupply::find(cx, &hosts, BundleVersion::Required(&self.version), state)
    }

    /// Checks the step files, so that a mistake is found before anything is changed.
    pub(super) fn check_step_files(
        &self,
        rollout: &RollingContext,
        state: &ClusterState,
    ) -> PlanResult<()> {
        let mut checks = Vec::new();
        for (provisioner, hosts) in self.hosts_by_provisioner() {
            if !matches!(provisioner, NodeProvisioner::Kubespray(_)) {
                let software = self.software(rollout);
                checks.push(check_parts(provisioner, hosts[0], software, state));
            } else if self.back {
                return Err(kubespray_rollback_refusal().into());
            }
        }
        collect_all(checks).map(drop)
    }

    /// Returns the step that copies the software to all hosts, or `None` if there are no hosts.
    pub(super) fn stage_step(&self, rollout: &Arc<RollingContext>) -> Option<SharedStep> {
        let members = self.kubespray.members.list_hosts();
        let nodes = self.targets().map(|target| target.node.host.as_str());
        let others = nodes.filter(|host| !members.contains(host));
        let hosts: Vec<_> = members
            .iter()
            .copied()
            .chain(others)
            .map(str::to_owned)
            .collect();
        (!hosts.is_empty() || !self.followers.is_empty())
            .then(|| steps::stage::step(rollout, &self.version, hosts))
    }

    /// Returns true if a trial start needs nothing of the staging, because it pulls its images.
    pub(super) fn is_trial_independent(&self) -> bool {
        self.targets().all(|target| {
            target.provisioner == NodeProvisioner::Kubeadm
                && self.bundles.for_host(&target.node.host).is_none()
        })
    }

    /// Runs the staging of the step files on those hosts for which `is_selected` returns true.
    async fn stage_selected(
        &self,
        rollout: &RollingContext,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<(), OperationError> {
        let part = if self.back {
            UpgradePart::StageBack
        } else {
            UpgradePart::Stage
        };
        for (provisioner, mut hosts) in self.hosts_by_provisioner() {
            hosts.retain(|host| is_selected(host));
            if !hosts.is_empty() && !matches!(provisioner, NodeProvisioner::Kubespray(_)) {
                let software = self.software(rollout);
                run_part(provisioner, part, &hosts.join(","), software).await?;
            }
        }
        Ok(())
    }

    fn find_planned(&self, target: &RollingTarget) -> &UpgradeTarget {
        let mut all = self.targets();
        let planned = all.find(|planned| planned.node.host == target.host);
        planned.expect("the steps are made from these targets")
    }

    async fn change_node(
        &self,
        rollout: &RollingContext,
        target: &RollingTarget,
        part: UpgradePart,
    ) -> Result<(), OperationError> {
        let provisioner = &self.find_planned(target).provisioner;
        if let NodeProvisioner::Kubespray(_) = provisioner {
            return self.kubespray.upgrade_node(rollout, target).await;
        }

        let mut software = self.software(rollout);
        if target.is_control_plane && *provisioner == NodeProvisioner::Kubeadm {
            let kube = rollout.cx.kube().await?;
            let config_map = kube.object(KUBEADM).await?.unwrap_or_default();
            let config = config_map["data"]["ClusterConfiguration"].as_str();
            let line = format!("kubernetesVersion: {}", self.version);
            software.first = !config.is_some_and(|text| text.lines().any(|l| l.trim() == line));
            software.skips_test_job = !kube.nodes().await?.iter().any(takes_test_job)
                || match api_requests::admit_pod(kube).await {
                    Err(why) if why.is_rejected_by_policy() => true,
                    other => other.map(|()| false)?,
                };
        }
        run_part(provisioner, part, &target.host, software).await
    }

    pub(super) fn list_waves(&self) -> Vec<Vec<RollingTarget>> {
        let waves = self.waves.iter();
        let waves = waves.map(|wave| wave.iter().map(|target| target.node.clone()).collect());
        waves.collect()
    }

    /// Returns the steps of the waves, then one step for the workers that skip this version.
    pub(super) fn steps(&self, rollout: &Arc<RollingContext>) -> Vec<SharedStep> {
        let mut all = Vec::new();
        for nodes in rollout.options.join_waves(self.list_waves()) {
            let title = self.title(&list_some(rolling::names(&nodes)));
            let what = if nodes.iter().any(|node| node.is_control_plane) {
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
    /// Stages the bundles, the workers that skip this version, and kubespray's facts of all hosts.
    fn stage_cluster<'a>(&'a self, rollout: &'a RollingContext) -> ChangeResult<'a, ()> {
        Box::pin(async {
            self.bundles.copy_packages(&rollout.cx.site).await?;
            self.bundles.import_images(&rollout.cx.site).await?;

            let followers: BTreeSet<_> = self
                .followers
                .iter()
                .map(|target| target.node.host.as_str())
                .collect();
            self.stage_selected(rollout, |host| followers.contains(host))
                .await?;
            self.kubespray.gather_facts(&rollout.cx).await
        })
    }

    fn stage_hosts<'a>(
        &'a self,
        rollout: &'a RollingContext,
        hosts: &'a [String],
    ) -> ChangeResult<'a, ()> {
        Box::pin(async {
            self.stage_selected(rollout, |host| hosts.iter().any(|own| own == host))
                .await?;
            self.kubespray.stage(&rollout.cx, hosts).await
        })
    }

    fn is_applied<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, bool> {
        Box::pin(async {
            if self.kubespray.must_repeat(&rollout.cx, target).await? {
                return Ok(false);
            }
            if !target.is_control_plane {
                return Ok(true);
            }
            // An API server that can't be asked is not done.
            let running = api::read_version(&rollout.cx.site, &target.host).await;
            Ok(running == Ok(ReleaseVersion::parse(&self.version)))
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
            if target.is_control_plane {
                lend_address(&rollout.cx, &target.host).await?;
            }
            let changed = self.change_node(rollout, target, part).await;
            if changed
                .as_ref()
                .is_err_and(|why| self.is_refusal(target, why))
            {
                self.finish(rollout, target).await?;
            }
            changed
        })
    }

    fn finish<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()> {
        Box::pin(async {
            if target.is_control_plane {
                reclaim_address(&rollout.cx, &target.host).await?;
            }
            Ok(())
        })
    }

    /// A kubelet keeps its pods through a patch release. Before a new minor version they must end,
    /// but kubeadm can upgrade the control plane first.
    fn begin_beside_pods<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> Option<ChangeResult<'a, bool>> {
        let planned = self.find_planned(target);
        let version = ReleaseVersion::parse(&self.version)?;
        if planned.before.minor == version.minor {
            return Some(Box::pin(async { Ok(false) }));
        }
        if self.back || planned.provisioner != NodeProvisioner::Kubeadm {
            return None;
        }
        Some(Box::pin(async {
            self.change_node(rollout, target, UpgradePart::Follow)
                .await?;
            Ok(true)
        }))
    }

    fn keeps_pods(&self) -> bool {
        self.keeps_pods
    }

    fn is_refusal(&self, target: &RollingTarget, failure: &OperationError) -> bool {
        self.find_planned(target).provisioner == NodeProvisioner::Kubeadm
            && failure.message.contains(PREFLIGHT_FAILURE)
    }

    fn list_package_hosts(&self) -> Vec<&str> {
        self.hosts_by_provisioner()
            .remove(&NodeProvisioner::Kubeadm)
            .unwrap_or_default()
    }

    fn is_rollback(&self) -> bool {
        self.back
    }

    fn rollback_hint(&self, hosts: &[&str]) -> Option<OperatorHint> {
        let host = *hosts.first()?;
        let first = self.targets().find(|target| target.node.host == host)?;
        if let NodeProvisioner::Kubespray(_) = first.provisioner {
            return Some(
                suggest_command(
                    "kubespray can't roll back; if the node can't be repaired",
                    "kopsrun replace-node",
                )
                .value(&host),
            );
        }

        let before = format!("v{}", first.before);
        // After an earlier attempt the node may already report the new version. Then the old
        // version is unknown.
        (!self.back && before != self.version).then(|| {
            suggest_command("to roll back", "kopsrun upgrade --rollback --to")
                .value(&before)
                .words("--limit")
                .value(&hosts.join(","))
        })
    }
}
