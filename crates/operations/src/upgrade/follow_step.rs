//! The step that upgrades only kubeadm on workers that skip a version. kubeadm must not skip it,
//! because it migrates settings only from one minor version to the next
//! (<https://kubernetes.io/docs/setup/production-environment/tools/kubeadm/create-cluster-kubeadm/#kubeadm-s-skew-against-kubeadm>).

use super::provisioner::{SoftwareTarget, UpgradePart, run_part};
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, SharedStep};
use kopsrun_steps::maintenance_cordon;
use kopsrun_steps::provisioner::NodeProvisioner;
use kopsrun_steps::rolling::RollingContext;
use std::sync::Arc;

struct FollowStep {
    rollout: Arc<RollingContext>,
    version: String,
    hosts: Vec<String>,
}

pub(super) fn step(rollout: &Arc<RollingContext>, version: &str, hosts: Vec<String>) -> SharedStep {
    StepDefinition::once(&format!("kubeadm-{version}"), run)
        .title(format!("Run kubeadm {version} on the other workers"))
        .sentence(format!(
            "on the other workers, upgrade only kubeadm to {version}; they are not drained and keep their kubelet version"
        ))
        .bind_context(&Arc::new(FollowStep {
            rollout: Arc::clone(rollout),
            version: version.to_owned(),
            hosts,
        }))
}

async fn run(step: &FollowStep) -> Result<String, OperationError> {
    let FollowStep {
        rollout,
        version,
        hosts,
    } = step;

    // A node that an earlier run has left half done is finished only after this step.
    let nodes = rollout.cx.kube().await?.nodes().await?;
    let is_begun = maintenance_cordon::has_half_done_node(&rollout.cx.site, &nodes);
    rollout.can_go_on(&[], &[], is_begun).await?;

    let software = SoftwareTarget {
        packages: None,
        keeps_certificates: false,
        cx: &rollout.cx,
        version,
        first: false,
        skips_test_job: false,
    };
    run_part(
        &NodeProvisioner::Kubeadm,
        UpgradePart::Follow,
        &hosts.join(","),
        software,
    )
    .await?;
    Ok(format!("on {}", count_of(hosts.len(), "node")))
}
