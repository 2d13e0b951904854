//! Machines get containerd and the Kubernetes packages: those of a new cluster, and those that join it later.

use super::STEP_FILE;
use super::create_context::{CreateContext, finish_all};
use super::local_balancer;
use super::machine_state::{CreationMark, CreationState, PREPARED};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use crate::engine::{RunContext, SharedStep, StepCheck, StepFailure};
use crate::facts::spec::{ApiEndpoint, ClusterSpec};
use crate::facts::{api_route, node};
use crate::tools::bundle::supply::{BundleSupply, BundleVersion, HostBundle};
use crate::wording::count_of;
use futures::future::try_join_all;
use kopsrun_cluster::ReleaseVersion;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::sync::Arc;

const TAG: &str = "prepare";
/// Variables that the role reads by itself. A machine is prepared again when one changes.
const SETTINGS: [&str; 4] = [
    "kube_package_repository",
    "container_runtime_packages",
    "containerd_registries_mirrors",
    "containerd_restrict_oom_score_adj",
];

pub(crate) struct MachinePreparation {
    pub(super) cx: RunContext,
    pub(super) spec: ClusterSpec,
    pub(super) hosts: Vec<String>,
    pub(super) version: ReleaseVersion,
    /// Workers get the local load balancer.
    pub(super) has_balancers: bool,
    /// Of the cluster that is being made: its machines may be prepared again with corrected settings.
    pub(super) mark: Option<CreationMark>,
    pub(super) bundles: BundleSupply,
}

/// For one step that gives these machines containerd and the packages of `version` (all at once), so that `add-node` can join them.
/// A machine that has anything of a cluster is left as it is: `add-node` decides about it.
pub(crate) async fn prepare_machines(
    cx: &RunContext,
    spec: &ClusterSpec,
    hosts: &[String],
    version: ReleaseVersion,
) -> Result<Arc<MachinePreparation>, StepFailure> {
    // The inventory of a cluster that another tool made may name no endpoint, though the cluster has one.
    let kube = node::open(&cx.site).await?;
    let has_balancers = api_route::cluster_endpoint(&kube).await?.is_none();
    let creation = MachinePreparation {
        cx: cx.clone(),
        spec: spec.clone(),
        hosts: hosts.to_vec(),
        version,
        has_balancers,
        mark: None,
        bundles: BundleSupply::find(cx, hosts, BundleVersion::Required(&version.to_string()))
            .await?,
    };
    creation.check_step_file()?;
    Ok(Arc::new(creation))
}

/// The inventory is one from which kopsrun creates the cluster, so its nodes have the packages that kopsrun installs.
pub(crate) fn has_own_packages(site: &ClusterSite) -> bool {
    groups::control_plane_hosts(site)
        .first()
        .is_some_and(|host| {
            let variable = |name| (site.variable)(host, name).unwrap_or_default();
            !variable("kube_network_manifest").is_empty()
                && ["", "kubeadm"].contains(&variable("provisioner").as_str())
        })
}

impl MachinePreparation {
    /// Of all machines of a new cluster.
    pub(super) fn for_creation(creation: &CreateContext, bundles: BundleSupply) -> Self {
        let mut spec = creation.spec.clone();
        // A seed or `kubeadm_cluster_configuration` may name another, and the sandbox image is there too.
        if let Some(repository) = creation.documents.cluster["imageRepository"].as_str() {
            repository.clone_into(&mut spec.image_repository);
        }
        Self {
            cx: creation.cx.clone(),
            hosts: spec.hosts(),
            spec,
            version: creation.version,
            has_balancers: true,
            mark: Some(creation.mark.clone()),
            bundles,
        }
    }

    pub(crate) fn step(self: &Arc<Self>) -> SharedStep {
        let title = format!(
            "Install packages on {}",
            count_of(self.hosts.len(), "machine")
        );
        let sentence = format!(
            "install and configure containerd; install kubeadm, kubelet and kubectl {}, and hold them at that version",
            self.version
        );
        StepDefinition::new("install-packages", Self::check_all, Self::prepare_all)
            .title(title)
            .sentence(sentence)
            .bind_context(self)
    }

    fn step_file(&self) -> StepFileRun<'_> {
        self.cx.step_file(STEP_FILE)
    }

    pub(super) fn check_step_file(&self) -> Result<(), StepFailure> {
        let Some(host) = self.hosts.first() else {
            return Ok(());
        };
        self.step_file()
            .check(host, TAG, vars(self.list_variables()))
    }

    fn list_variables(&self) -> [(&'static str, Json); 3] {
        [
            ("kube_version", json!(format!("v{}", self.version))),
            ("kube_image_repo", json!(self.spec.image_repository)),
            ("kubelet_cgroup_driver", json!(self.spec.cgroup_driver)),
        ]
    }

    /// Its image and the addresses behind it, where this host gets one.
    fn balancer_of(&self, host: &str) -> Option<(&str, Vec<String>)> {
        let ApiEndpoint::LocalBalancer { image } = &self.spec.endpoint else {
            return None;
        };
        let control_plane_hosts = self.spec.control_plane_hosts.iter();
        let mut addresses = Vec::from_iter(
            control_plane_hosts.filter_map(|plane| node::address(&self.cx.site, plane)),
        );
        // The order of the inventory is no reason to prepare a machine again.
        addresses.sort();
        (self.has_balancers && !self.spec.is_plane(host)).then_some((image.as_str(), addresses))
    }

    /// Of all that decides how the machine is prepared.
    fn hash_settings(&self, host: &str) -> Result<String, StepFailure> {
        let own = SETTINGS.iter().map(|name| (self.cx.site.value)(host, name));
        let own = own.collect::<Result<Vec<_>, _>>()?;
        let images = self.bundles.for_host(host).map(HostBundle::list_images);
        let all = json!([own, self.list_variables(), self.balancer_of(host), images]);
        Ok(hex::encode(Sha256::digest(all.to_string())))
    }

    async fn needs_work(&self, host: &str) -> Result<bool, StepFailure> {
        let state = CreationState::read(&self.cx.site.host(host).await?).await?;
        let is_in_use =
            !state.traces.is_empty() && (self.mark.is_none() || state.mark() != self.mark);
        // `kubeadm reset` removes the balancer, but not the record.
        let lacks_balancer = self.balancer_of(host).is_some() && state.stage("balancer").is_none();
        let is_prepared =
            !lacks_balancer && state.stage("prepared") == Some(&self.hash_settings(host)?);
        Ok(!is_in_use && !is_prepared)
    }

    async fn check_all(&self) -> Result<StepCheck, StepFailure> {
        let open = try_join_all(self.hosts.iter().map(|host| self.needs_work(host))).await?;
        let done = format!("containerd and Kubernetes {} are installed", self.version);
        Ok(StepCheck::done_if(!open.contains(&true), done))
    }

    async fn prepare_all(&self) -> Result<(), StepFailure> {
        finish_all(self.hosts.iter().map(|host| self.prepare_one(host))).await
    }

    async fn prepare_one(&self, host: &str) -> Result<(), StepFailure> {
        if !self.needs_work(host).await? {
            return Ok(());
        }
        let bundle = self.bundles.for_host(host);
        if let Some(bundle) = bundle {
            bundle.copy_packages().await?;
        }
        let has_bundle = ("node_has_bundle", json!(bundle.is_some()));
        let variables = vars(self.list_variables().into_iter().chain([has_bundle]));
        self.step_file().run(host, TAG, variables).await.map_err(|why| match bundle {
            Some(_) => why,
            None => why.hint("the machine needs its distribution's package containerd, and must reach `kube_package_repository`"),
        })?;
        if let Some(bundle) = bundle {
            bundle.import_images().await?;
        }
        let remote = self.cx.site.host(host).await?;
        if let Some((image, addresses)) = self.balancer_of(host) {
            local_balancer::write_files(&remote, image, &addresses).await?;
        }
        let hash = self.hash_settings(host)?;
        remote
            .make_directories(&["/var/lib/kopsrun"], "755")
            .await?;
        remote
            .write(
                PREPARED,
                format!("{hash}\n").as_bytes(),
                ["0644", "root", "root"],
                false,
            )
            .await?;
        Ok(())
    }
}
