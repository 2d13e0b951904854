//! Installs containerd and the Kubernetes packages on the machines of a new cluster, and on
//! machines that join it later.

use super::STEP_FILE;
use super::create_context::{CreateContext, finish_all};
use super::local_balancer;
use crate::bundle_supply::{BundleSupply, BundleVersion, HostBundle};
use futures::future::try_join_all;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::creation::{CreationMark, CreationState};
use kopsrun_facts::host::PREPARED;
use kopsrun_facts::spec::{ApiEndpoint, ClusterSpec};
use kopsrun_facts::{node, package_manager, proxy};
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::variables::{self, Variable};
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, RunContext, SharedStep, StepCheck};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;

const TAG: &str = "prepare";
/// Variables that the role reads by itself. A machine is prepared again when one changes.
const SETTINGS: [Variable<serde_json::Value>; 4] = [
    variables::KUBE_PACKAGE_REPOSITORY,
    variables::CONTAINER_RUNTIME_PACKAGES.as_json(),
    variables::CONTAINERD_REGISTRIES_MIRRORS,
    variables::CONTAINERD_RESTRICT_OOM_SCORE_ADJ,
];

pub(crate) struct MachinePreparation {
    pub(super) cx: RunContext,
    pub(super) spec: ClusterSpec,
    pub(super) hosts: Vec<String>,
    pub(super) version: ReleaseVersion,
    /// True if worker nodes get the local load balancer.
    pub(super) has_balancers: bool,
    /// The mark of the cluster that is being created, or `None` if the machines join an existing
    /// one. Machines with this mark may be prepared again with corrected settings.
    pub(super) mark: Option<CreationMark>,
    pub(super) bundles: BundleSupply,
}

/// Plans one step that installs containerd and the packages of `version` on all these machines at
/// once, so that `add-node` can join them. A machine with any trace of a cluster is left
/// unchanged: `add-node` decides about it.
pub(crate) fn prepare_machines(
    cx: &RunContext,
    spec: &ClusterSpec,
    hosts: &[String],
    version: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<Arc<MachinePreparation>> {
    // If another tool created the cluster, the inventory may omit an endpoint that the cluster has.
    let endpoint = state.api_endpoint();
    let wanted = version.to_string();
    let bundles = BundleSupply::find(cx, hosts, BundleVersion::Required(&wanted), state);
    PlanChecks::default()
        .and(&endpoint)
        .and(&bundles)
        .finish()?;

    let preparation = MachinePreparation {
        cx: cx.clone(),
        spec: spec.clone(),
        hosts: hosts.to_vec(),
        version,
        has_balancers: endpoint?.is_none(),
        mark: None,
        bundles: bundles?,
    };
    preparation.check_step_file(state)?;
    Ok(Arc::new(preparation))
}

/// Returns true if kopsrun creates the cluster from this inventory, so that its nodes have the
/// packages that kopsrun installs.
pub fn has_own_packages(site: &ClusterSite) -> Result<bool, OperationError> {
    let Some(host) = groups::control_plane_hosts(site).into_iter().next() else {
        return Ok(false);
    };
    let network = site.variable(&host, variables::KUBE_NETWORK_MANIFEST)?;
    let provisioner = site.variable(&host, variables::PROVISIONER)?;
    Ok(
        network.is_some_and(|files| files != "")
            && provisioner.is_none_or(|name| name == "kubeadm"),
    )
}

impl MachinePreparation {
    /// Plans the preparation of all machines of a new cluster.
    pub(super) fn for_creation(creation: &CreateContext, bundles: BundleSupply) -> Self {
        let mut spec = creation.spec.clone();
        // A seed or `kubeadm_cluster_configuration` may name another image repository, which then
        // has the sandbox image too.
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

    /// Returns the version of containerd that each host will have, if it is known already.
    ///
    /// # Errors
    /// A machine that needs packages can't get them.
    pub(crate) fn check_sources(
        &self,
        state: &ClusterState,
    ) -> PlanResult<BTreeMap<String, ReleaseVersion>> {
        // The hosts share their sources, so one refusal is enough, and names the other hosts.
        let checks = self
            .hosts
            .iter()
            .map(|host| self.check_sources_of(host, state).attempt());
        let results = collect_all(checks)?;

        let mut versions = BTreeMap::new();
        let mut failures = Vec::new();
        for (host, result) in self.hosts.iter().zip(results) {
            match result {
                Ok(version) => versions.extend(version.map(|version| (host.clone(), version))),
                Err(why) => failures.push((host, why)),
            }
        }

        let mut failures = failures.into_iter();
        let Some((_, mut first)) = failures.next() else {
            return Ok(versions);
        };
        let others = list_some(failures.map(|(host, _)| host));
        if !others.is_empty() {
            first
                .hints
                .push(format!("these can't get their packages either: {others}").into());
        }
        Err(first.into())
    }

    fn check_sources_of(
        &self,
        host: &str,
        state: &ClusterState,
    ) -> PlanResult<Option<ReleaseVersion>> {
        let machine = state.host(host);
        if !self.needs_work(machine.creation_state()?)? {
            return Ok(None);
        }

        let managers = ["/usr/bin/apt-get", "/usr/bin/dnf"].map(|path| machine.has_path(path));
        if !collect_all(managers)?.contains(&true) {
            return Err(OperationError::new(format!(
                "{host}: it has neither apt nor dnf, and this cluster's nodes get packages"
            ))
            .hint("use a machine with Debian, Ubuntu or a system of Red Hat's family")
            .into());
        }
        if self.bundles.for_host(host).is_some() {
            return Ok(None);
        }

        // One after the other: without a network, each would wait and then say the same.
        let site = &self.cx.site;
        machine.check_repository(site, self.version)?;
        machine.check_own_sources()?;
        machine.find_containerd(site)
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

    /// Refuses if the step file doesn't load with the variables that it will get.
    pub(super) fn check_step_file(&self, state: &ClusterState) -> PlanResult<()> {
        let Some(host) = self.hosts.first() else {
            return Ok(());
        };

        let variables = self.list_variables();
        let key = ["preparation", host, &json!(variables).to_string()];
        let host = host.clone();
        let checked = state.read_input(&key, move |reader| {
            let step_file = reader.require_run()?.step_file(STEP_FILE);
            step_file.check(&host, TAG, vars(variables))
        });
        checked.copied()
    }

    fn list_variables(&self) -> [(&'static str, Json); 3] {
        [
            ("kube_version", json!(format!("v{}", self.version))),
            ("kube_image_repo", json!(self.spec.image_repository)),
            ("kubelet_cgroup_driver", json!(self.spec.cgroup_driver)),
        ]
    }

    /// Returns the image of this host's local load balancer and the addresses of its backends, or
    /// `None` if the host gets no balancer.
    fn balancer_of(&self, host: &str) -> Option<(&str, Vec<String>)> {
        let ApiEndpoint::LocalBalancer { image } = &self.spec.endpoint else {
            return None;
        };
        let control_plane_hosts = self.spec.control_plane_hosts.iter();
        let mut addresses: Vec<_> = control_plane_hosts
            .filter_map(|server| node::address(&self.cx.site, server))
            .collect();
        // Sorted, so that a reordered inventory doesn't prepare the machine again.
        addresses.sort();
        (self.has_balancers && !self.spec.is_control_plane(host))
            .then_some((image.as_str(), addresses))
    }

    /// Returns the hash of all settings that decide how the machine is prepared.
    fn hash_settings(&self, host: &str) -> Result<String, OperationError> {
        let settings = SETTINGS
            .iter()
            .map(|name| self.cx.site.variable(host, *name));
        let settings = settings.collect::<Result<Vec<_>, _>>()?;
        let images = self.bundles.for_host(host).map(HostBundle::list_images);
        let mut all = vec![
            json!(settings),
            json!(self.list_variables()),
            json!(self.balancer_of(host)),
            json!(images),
        ];

        // Every user of the machine can read the hash, so leave out the proxy's password.
        let proxy = proxy::for_packages(&self.cx.site, host)?;
        all.extend(proxy.values().map(|value| json!(value.rsplit('@').next())));
        let all = Json::from(all);
        Ok(hex::encode(Sha256::digest(all.to_string())))
    }

    /// Returns true if the machine is not prepared with the current settings, and is not in use
    /// by a cluster other than the one that is being created.
    fn needs_work(&self, state: &CreationState) -> Result<bool, OperationError> {
        let host = &state.host;
        let is_empty = match &self.mark {
            Some(mark) if mark.keeps_etcd => state.clone().hide_etcd_traces().traces.is_empty(),
            _ => state.traces.is_empty(),
        };
        let is_in_use = !is_empty && (self.mark.is_none() || state.mark() != self.mark);
        // `kubeadm reset` removes the balancer, but not the file with the hash.
        let lacks_balancer = self.balancer_of(host).is_some() && state.stage("balancer").is_none();
        let is_prepared =
            !lacks_balancer && state.stage("prepared") == Some(&self.hash_settings(host)?);
        Ok(!is_in_use && !is_prepared)
    }

    /// Reads the machine again, and returns true if it [needs work](Self::needs_work).
    async fn is_pending(&self, host: &str) -> Result<bool, OperationError> {
        self.needs_work(&CreationState::read(&self.cx.site.host(host).await?).await?)
    }

    async fn check_all(&self) -> Result<StepCheck, OperationError> {
        let pending = try_join_all(self.hosts.iter().map(|host| self.is_pending(host))).await?;
        let done = format!("containerd and Kubernetes {} are installed", self.version);
        Ok(StepCheck::done_if(!pending.contains(&true), done))
    }

    async fn prepare_all(&self) -> Result<(), OperationError> {
        finish_all(self.hosts.iter().map(|host| self.prepare_one(host))).await
    }

    async fn prepare_one(&self, host: &str) -> Result<(), OperationError> {
        if !self.is_pending(host).await? {
            return Ok(());
        }

        let site = &self.cx.site;
        let remote = site.host(host).await?;
        package_manager::wait_until_free(&remote, self.cx.wait()).await?;
        let bundle = self.bundles.for_host(host);
        if let Some(bundle) = bundle {
            bundle.copy_packages(site).await?;
        }

        let host_variables = [
            ("node_has_bundle", json!(bundle.is_some())),
            ("containerd_proxy", json!(proxy::for_runtime(site, host)?)),
            proxy::step_variable(site, [host])?,
        ];
        let variables = vars(self.list_variables().into_iter().chain(host_variables));
        self.cx
            .step_file(STEP_FILE)
            .run(host, TAG, variables)
            .await?;

        if let Some(bundle) = bundle {
            bundle.import_images(site).await?;
        }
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
            )
            .await?;
        Ok(())
    }
}
