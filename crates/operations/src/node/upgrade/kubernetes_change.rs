//! One node: out of service, other software, back in service.

use super::provisioner::{SoftwareTarget, UpgradePart};
use super::{UpgradeOptions, collect_facts};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::hooks::{HookMoment, HookVariables};
use crate::engine::{StepCheck, StepFailure};
use crate::node::drain;
use crate::node::provisioner::NodeProvisioner;
use crate::node::{api, maintenance_cordon, readiness};
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::{EventSink, RecordedRun, RunEvent};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// What the cluster knows of how kubeadm has made it.
const KUBEADM: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";

/// A node that is worked on.
pub(super) struct UpgradeTarget {
    /// In Kubernetes, and in the inventory.
    pub(super) name: String,
    pub(super) host: String,
    pub(super) plane: bool,
    pub(super) before: EtcdVersion,
    /// Storage drivers that it has, and has to have again.
    pub(super) drivers: Vec<String>,
    pub(super) provisioner: NodeProvisioner,
}

/// How far this run has come with a node, for taking it back.
#[derive(Debug, Clone, PartialEq, Eq)]
enum NodeProgress {
    Held,
    /// Its software isn't what it was; why it isn't as it should be.
    Changed(String),
    Done,
}

pub(super) struct UpgradeContext {
    pub(super) site: ClusterSite,
    pub(super) run: Arc<RecordedRun>,
    pub(super) kube: KubeClient,
    pub(super) options: UpgradeOptions,
    /// `v1.21.0`
    pub(super) version: String,
    pub(super) targets: Vec<UpgradeTarget>,
    /// All control planes: names in Kubernetes, and in the inventory.
    pub(super) planes: Vec<(String, String)>,
    pub(super) staged: AtomicBool,
    /// A node was worked on: before the next one there is a pause.
    begun: AtomicBool,
    reached: Mutex<BTreeMap<String, NodeProgress>>,
    pub(super) stop: CancellationToken,
}

impl UpgradeContext {
    pub(super) fn new(
        (site, run, kube): (&ClusterSite, &Arc<RecordedRun>, &KubeClient),
        options: &UpgradeOptions,
        version: String,
        targets: Vec<UpgradeTarget>,
        planes: Vec<(String, String)>,
        stop: &CancellationToken,
    ) -> Self {
        Self {
            site: site.clone(),
            run: Arc::clone(run),
            kube: kube.clone(),
            options: options.clone(),
            version,
            targets,
            planes,
            staged: AtomicBool::new(options.back),
            begun: AtomicBool::new(false),
            reached: Mutex::default(),
            stop: stop.clone(),
        }
    }

    fn software(&self, first: bool) -> SoftwareTarget<'_> {
        SoftwareTarget {
            site: &self.site,
            run: &self.run,
            version: &self.version,
            first,
        }
    }

    fn occasion<'a>(&self, target: &'a UpgradeTarget, step: &'a str) -> HookVariables<'a> {
        HookVariables {
            operation: super::COMMAND,
            host: &target.host,
            step,
        }
    }

    /// Find what is wrong with step files and hooks while nothing has been changed yet.
    pub(super) fn check_files(&self) -> Result<(), StepFailure> {
        let mut known = BTreeSet::new();
        for target in &self.targets {
            if known.insert(&target.provisioner) {
                target
                    .provisioner
                    .check(&target.host, self.software(false))?;
                let of = self.occasion(target, "");
                self.options.hooks.check(&self.site, &self.run, of)?;
            }
        }
        Ok(())
    }

    fn progress_of(&self, target: &UpgradeTarget) -> Option<NodeProgress> {
        let reached = self.reached.lock().unwrap_or_else(PoisonError::into_inner);
        reached.get(&target.name).cloned()
    }

    fn reach(&self, target: &UpgradeTarget, now: NodeProgress) {
        let mut reached = self.reached.lock().unwrap_or_else(PoisonError::into_inner);
        reached.insert(target.name.clone(), now);
    }

    // --- the software

    /// Everything is on all machines before the first node goes out of service.
    pub(super) async fn stage(&self) -> Result<(), StepFailure> {
        let mut hosts: BTreeMap<&NodeProvisioner, Vec<&str>> = BTreeMap::new();
        for target in &self.targets {
            hosts
                .entry(&target.provisioner)
                .or_default()
                .push(&target.host);
        }
        for (provisioner, hosts) in hosts {
            let software = self.software(false);
            provisioner
                .run(UpgradePart::Stage, &hosts.join(","), software)
                .await?;
        }
        self.staged.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn swap(&self, target: &UpgradeTarget) -> Result<(), StepFailure> {
        let part = match self.options.back {
            true => UpgradePart::Back,
            false => UpgradePart::Swap,
        };
        let mut first = false;
        if target.plane && target.provisioner == NodeProvisioner::Kubeadm {
            let known = self.kube.object(KUBEADM).await?.unwrap_or_default();
            let known = known["data"]["ClusterConfiguration"].as_str();
            let line = format!("kubernetesVersion: {}", self.version);
            first = !known.is_some_and(|text| text.lines().any(|l| l.trim() == line));
        }
        let software = self.software(first);
        target.provisioner.run(part, &target.host, software).await
    }

    // --- the node

    fn readiness_conditions(&self, target: &UpgradeTarget) -> readiness::ReadinessConditions {
        readiness::ReadinessConditions {
            version: self.version.clone(),
            drivers: target.drivers.clone(),
            heartbeat: None,
        }
    }

    async fn server_is_new(&self, target: &UpgradeTarget) -> bool {
        let server = collect_facts::server(&self.site, &target.host).await;
        server.is_some() && server == EtcdVersion::parse(&self.version)
    }

    /// What is left to do on a node; none: nothing.
    async fn unmet_condition(&self, target: &UpgradeTarget) -> Result<Option<String>, StepFailure> {
        if target.plane && !self.server_is_new(target).await {
            return Ok(Some("its API server isn't the new one".to_owned()));
        }
        if let Some(why) =
            readiness::unmet_condition(&self.kube, &target.name, &self.readiness_conditions(target))
                .await?
        {
            return Ok(Some(why));
        }
        let node = self.kube.node(&target.name).await?;
        let held = node.is_some_and(|node| maintenance_cordon::is_held(&node));
        Ok(held.then(|| format!("{} is out of service", target.name)))
    }

    pub(super) async fn check(&self, wave: &[usize]) -> Result<StepCheck, StepFailure> {
        for target in wave.iter().map(|at| &self.targets[*at]) {
            if self.unmet_condition(target).await?.is_some() {
                return Ok(StepCheck::Needed);
            }
        }
        Ok(StepCheck::Done(format!(
            "fit for work with {}",
            self.version
        )))
    }

    /// All nodes of the wave at once; one that fails doesn't stop the others in the middle.
    pub(super) async fn upgrade(&self, step: &str, wave: &[usize]) -> Result<(), StepFailure> {
        let targets: Vec<&UpgradeTarget> = wave.iter().map(|at| &self.targets[*at]).collect();
        self.pause(&targets).await?;
        self.can_take_down(&targets).await?;
        let each = targets.iter().map(|target| async {
            let result = self.upgrade_node(step, target).await;
            if let Err(why) = &result
                && let Some(NodeProgress::Changed(_)) = self.progress_of(target)
            {
                self.reach(target, NodeProgress::Changed(why.message.clone()));
            }
            result
        });
        let results = futures::future::join_all(each).await;
        results.into_iter().collect()
    }

    async fn upgrade_node(&self, step: &str, target: &UpgradeTarget) -> Result<(), StepFailure> {
        let (name, sink) = (target.name.as_str(), self.run.as_ref() as &dyn EventSink);
        let (hooks, of) = (&self.options.hooks, self.occasion(target, step));
        // One that an earlier run has left out of service because it isn't fit stays so when this run gives up.
        let node = self.kube.node(name).await?;
        let is_held = node.is_some_and(|node| maintenance_cordon::is_held(&node));
        let usual = readiness::ReadinessConditions::default();
        if !is_held
            || readiness::unmet_condition(&self.kube, name, &usual)
                .await?
                .is_none()
        {
            self.reach(target, NodeProgress::Held);
        }
        // All of it, however far an earlier run came: what Kubernetes says of a node is old when its kubelet is silent.
        hooks
            .run(HookMoment::Before, &self.site, &self.run, of)
            .await?;
        maintenance_cordon::cordon_for_run(&self.kube, name, &maintenance_cordon::mark(&self.run))
            .await?;
        drain::drain(&self.kube, name, &self.options.drain, sink, &self.stop).await?;
        self.reach(target, NodeProgress::Changed(String::new()));
        let mut wanted = self.readiness_conditions(target);
        wanted.heartbeat = self.kube.heartbeat(name).await?;
        self.swap(target).await?;
        // What was begun is brought to its end, also when the operator stops the run.
        let (go_on, limit) = (CancellationToken::new(), self.options.ready_timeout.0);
        if target.plane {
            api::serves(&self.site, &target.host, limit, &go_on).await?;
        }
        let told = (step, sink);
        readiness::wait(&self.kube, name, &wanted, limit, told, &go_on).await?;
        if target.plane {
            // A new kubelet starts static pods anew, some seconds after its node is ready.
            api::serves(&self.site, &target.host, limit, &go_on).await?;
        }
        hooks
            .run(HookMoment::After, &self.site, &self.run, of)
            .await?;
        maintenance_cordon::release(&self.kube, name).await?;
        if !self.options.soak.is_zero() {
            self.sleep(self.options.soak, &format!("watching {name} at work"))
                .await;
            let fit = readiness::wait(&self.kube, name, &wanted, limit, told, &go_on).await;
            if fit.is_err() {
                maintenance_cordon::cordon_for_run(
                    &self.kube,
                    name,
                    &maintenance_cordon::mark(&self.run),
                )
                .await?;
            }
            fit?;
        }
        self.reach(target, NodeProgress::Done);
        Ok(())
    }

    /// There is something to take back.
    pub(super) fn is_half_way(&self, wave: &[usize]) -> bool {
        let mut reached = wave.iter().map(|at| self.progress_of(&self.targets[*at]));
        reached.any(|reached| reached.is_some_and(|reached| reached != NodeProgress::Done))
    }

    /// Nodes whose software is the old one are in service again. The others wait for a decision.
    pub(super) async fn undo(&self, wave: &[usize]) -> Result<String, StepFailure> {
        let (mut told, mut stuck) = (Vec::new(), Vec::new());
        for target in wave.iter().map(|at| &self.targets[*at]) {
            match self.progress_of(target) {
                Some(NodeProgress::Held) => {
                    told.push(maintenance_cordon::release(&self.kube, &target.name).await?);
                }
                Some(NodeProgress::Changed(why)) => stuck.push((target, why)),
                _ => {}
            }
        }
        let Some((first, _)) = stuck.first() else {
            return Ok(told.join("; "));
        };
        let each = stuck
            .iter()
            .map(|(target, why)| format!("{}: {why}", target.name));
        let hosts: Vec<&str> = stuck
            .iter()
            .map(|(target, _)| target.host.as_str())
            .collect();
        let failure = StepFailure::new(format!(
            "its software may have been changed, and it isn't as it should be: {}",
            each.collect::<Vec<_>>().join("; ")
        ));
        let before = format!("v{}", first.before);
        // An earlier try may have come so far that Kubernetes knows only the new version.
        Err(match self.options.back || before == self.version {
            true => failure,
            false => failure.hint(format!(
                "to what it had before: kopsrun upgrade --back --to {before} --limit {}",
                hosts.join(",")
            )),
        })
    }

    // --- between nodes

    async fn sleep(&self, time: Duration, text: &str) {
        self.run.emit(RunEvent::Progress {
            step: None,
            text: text.to_owned(),
            done: None,
            total: None,
        });
        tokio::select! {
            () = tokio::time::sleep(time) => {}
            () = self.stop.cancelled() => {}
        }
    }

    /// Time and a question, where the person wants them before each node.
    async fn pause(&self, targets: &[&UpgradeTarget]) -> Result<(), StepFailure> {
        if self.begun.swap(true, Ordering::Relaxed) && !self.options.pause.is_zero() {
            self.sleep(self.options.pause, "pausing before the next node")
                .await;
        }
        let names: Vec<&str> = targets.iter().map(|target| target.name.as_str()).collect();
        if self.options.confirm_each {
            let question = format!("Go on with {}?", names.join(", "));
            if !self.site.confirm(question, Vec::new()).await {
                self.stop.cancel();
            }
        }
        match self.stop.is_cancelled() {
            true => Err(StepFailure::stopped()),
            false => Ok(()),
        }
    }
}
