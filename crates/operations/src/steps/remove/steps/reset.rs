//! The machine loses its access to the cluster.

use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::facts::machine::read_machine;
use crate::steps::remove::RemoveContext;

pub(crate) fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!(
        "on {node}: run kubeadm reset if kubeadm is installed, and delete the kubelet's kubeconfig"
    );
    StepDefinition::new("reset", check, run)
        .title(format!("Reset Kubernetes on {node}"))
        .sentence(sentence)
}

/// Without its kubeconfig no kubelet comes back.
async fn check(removal: &RemoveContext) -> Result<StepCheck, StepFailure> {
    use kopsrun_cluster::host_access::HostAccess;
    let path = read_machine(removal.machine()?).await?.kubelet_kubeconfig();
    let there = removal.machine()?.read(&path).await;
    let there = there.map_err(|error| StepFailure::new(format!("{}: {error}", removal.node)))?;
    Ok(match there {
        None => StepCheck::Done("the kubelet's kubeconfig is deleted".to_owned()),
        Some(_) => StepCheck::Needed,
    })
}

async fn run(removal: &RemoveContext) -> Result<(), StepFailure> {
    removal.run_playbook_tag("reset").await
}
