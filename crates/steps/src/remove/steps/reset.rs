//! The step that resets the machine, so that it loses its access to the cluster.

use crate::leave::STEP_FILE;
use crate::remove::RemoveContext;
use crate::remove_keys;
use kopsrun_facts::certs::leftover_keys::LAST_COPIES;
use kopsrun_facts::machine::read_machine;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, StepCheck};
use serde_json::json;

pub fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!(
        "on {node}: run kubeadm reset if kubeadm is installed, without its phase for etcd, and delete the kubelet's kubeconfig"
    );
    StepDefinition::new("reset", check, run)
        .title(format!("Reset Kubernetes on {node}"))
        .sentence(sentence)
}

/// Reports the step as done once the kubeconfig is gone: without it, the kubelet can't rejoin.
async fn check(removal: &RemoveContext) -> Result<StepCheck, OperationError> {
    use kopsrun_cluster::host_access::HostAccess;
    let machine = removal.machine().await?;
    let path = read_machine(&machine).await?.kubelet_kubeconfig();
    let kubeconfig = machine.read(&path).await;
    let kubeconfig =
        kubeconfig.map_err(|error| OperationError::new(format!("{}: {error}", removal.node)))?;
    Ok(match kubeconfig {
        None => StepCheck::Done("the kubelet's kubeconfig is deleted".to_owned()),
        Some(_) => StepCheck::Needed,
    })
}

async fn run(removal: &RemoveContext) -> Result<(), OperationError> {
    let cx = &removal.cx;
    let host = &removal.host;

    // kubeadm reset empties the directory of the CAs, so first save keys that no other host has.
    let last_copies = if removal.is_server {
        remove_keys::list_last_copies(&cx.site, host).await?
    } else {
        Vec::new()
    };
    if !last_copies.is_empty() {
        let variables = vars([
            ("node_keys", json!(last_copies)),
            ("node_last_keys_dir", json!(LAST_COPIES)),
        ]);
        cx.step_file(STEP_FILE)
            .run(host, "save-keys", variables)
            .await?;
        cx.warn(
            Some(host),
            format!(
                "no other host has {}: a copy is in {LAST_COPIES}",
                last_copies.join(", ")
            ),
        );
    }

    removal.run_playbook_tag("reset").await
}

#[cfg(test)]
mod tests {
    /// kubeadm's phase `remove-etcd-member` empties /var/lib/etcd even on a node without a manifest
    /// of etcd (`cmd/kubeadm/app/cmd/phases/reset/removeetcdmember.go` in Kubernetes).
    #[test]
    fn kubeadm_keeps_out_of_the_data_directory_of_etcd() {
        let tasks = include_str!("../../../../../roles/node_leave/tasks/reset.yml");
        let mut commands = tasks.lines().filter(|line| line.contains("argv:"));
        let reset = commands
            .find(|line| line.contains(" reset,"))
            .expect("a reset");
        assert!(
            reset.contains("--skip-phases=remove-etcd-member"),
            "{reset}"
        );
    }
}
