//! What `upgrade` does to a node that is drained.

use super::collect_facts;
use super::provisioner::{SoftwareTarget, UpgradePart};
use crate::engine::OperationStep;
use crate::engine::StepFailure;
use crate::node::provisioner::NodeProvisioner;
use crate::node::rolling::{ChangeResult, NodeChange, RollingContext, RollingTarget};
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the cluster knows of how kubeadm has made it.
const KUBEADM: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";

pub(super) struct UpgradeTarget {
    pub(super) node: RollingTarget,
    pub(super) before: EtcdVersion,
    pub(super) provisioner: NodeProvisioner,
}

pub(super) struct KubernetesChange {
    /// `v1.21.0`
    pub(super) version: String,
    pub(super) back: bool,
    pub(super) targets: Vec<UpgradeTarget>,
}

impl KubernetesChange {
    fn software<'a>(&'a self, work: &'a RollingContext, first: bool) -> SoftwareTarget<'a> {
        SoftwareTarget {
            site: &work.site,
            run: &work.run,
            version: &self.version,
            first,
        }
    }

    fn hosts_by_provisioner(&self) -> BTreeMap<&NodeProvisioner, Vec<&str>> {
        let mut hosts: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for target in &self.targets {
            hosts
                .entry(&target.provisioner)
                .or_default()
                .push(&target.node.host);
        }
        hosts
    }

    /// Software to all machines, then a step a wave. What is wrong with step files is found now.
    pub(super) fn steps(
        &self,
        work: &Arc<RollingContext>,
        waves: &[Vec<String>],
    ) -> Result<Vec<Box<dyn OperationStep>>, StepFailure> {
        for (provisioner, hosts) in self.hosts_by_provisioner() {
            provisioner.check(hosts[0], self.software(work, false))?;
        }
        let mut steps = Vec::from_iter((!self.back).then(|| work.stage_step(&self.version)));
        for wave in waves {
            let nodes: Vec<_> = self
                .targets
                .iter()
                .map(|target| &target.node)
                .filter(|node| wave.contains(&node.name))
                .cloned()
                .collect();
            let what = match nodes.iter().any(|node| node.plane) {
                true => "its control plane and kubelet",
                false => "kubelet",
            };
            steps.push(work.wave_step(
                nodes,
                self.title(&wave.join(", ")),
                &format!("{what} to {}", self.version),
            )?);
        }
        Ok(steps)
    }

    pub(super) fn title(&self, nodes: &str) -> String {
        let verb = if self.back { "Go back with" } else { "Upgrade" };
        format!("{verb} {nodes} to {}", self.version)
    }
}

impl NodeChange for KubernetesChange {
    fn stage<'a>(&'a self, work: &'a RollingContext) -> ChangeResult<'a, ()> {
        Box::pin(async {
            for (provisioner, hosts) in self.hosts_by_provisioner() {
                provisioner
                    .run(
                        UpgradePart::Stage,
                        &hosts.join(","),
                        self.software(work, false),
                    )
                    .await?;
            }
            Ok(())
        })
    }

    fn is_applied<'a>(
        &'a self,
        work: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, bool> {
        Box::pin(async {
            Ok(!target.plane
                || collect_facts::server(&work.site, &target.host).await
                    == EtcdVersion::parse(&self.version))
        })
    }

    fn apply<'a>(
        &'a self,
        work: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()> {
        Box::pin(async {
            let part = match self.back {
                true => UpgradePart::Back,
                false => UpgradePart::Swap,
            };
            let provisioner = NodeProvisioner::for_upgrade(&work.site, &target.host)?;
            let mut first = false;
            if target.plane && provisioner == NodeProvisioner::Kubeadm {
                let known = work.kube.object(KUBEADM).await?.unwrap_or_default();
                let known = known["data"]["ClusterConfiguration"].as_str();
                let line = format!("kubernetesVersion: {}", self.version);
                first = !known.is_some_and(|text| text.lines().any(|l| l.trim() == line));
            }
            provisioner
                .run(part, &target.host, self.software(work, first))
                .await
        })
    }

    fn rollback_hint(&self, hosts: &[&str]) -> Option<String> {
        let first = self
            .targets
            .iter()
            .find(|target| hosts.contains(&target.node.host.as_str()))?;
        let before = format!("v{}", first.before);
        // An earlier try may have come so far that Kubernetes knows only the new version.
        (!self.back && before != self.version).then(|| {
            format!(
                "to what it had before: kopsrun upgrade --back --to {before} --limit {}",
                hosts.join(",")
            )
        })
    }
}
