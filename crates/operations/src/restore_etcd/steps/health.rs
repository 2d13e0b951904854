//! The step that reads the nodes and workloads of the restored cluster, for the run's last line.

use super::node_marks;
use crate::restore_etcd::restore_context::{PAUSE, RestoreContext};
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::kube::{KubeClient, NODE_LEASES, Node, is_ready};
use kopsrun_facts::fence::is_out_of_service;
use kopsrun_facts::node;
use kopsrun_facts::workloads::WorkloadSet;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, groups};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::time::Duration;

/// The time that nodes and pods get to become Ready. It is short, because some may never do so.
const READY_LIMIT: Duration = Duration::from_secs(20);

/// The end of the run's last line, and the hints that follow from it.
pub(crate) struct RestoredHealth {
    pub(crate) summary: String,
    pub(crate) hints: Vec<OperatorHint>,
}

impl RestoredHealth {
    fn from_failure(why: &str) -> Self {
        Self {
            summary: format!("nodes and workloads were NOT checked: {why}"),
            hints: vec![suggest_command("check them", "kopsrun doctor")],
        }
    }
}

pub(super) fn step() -> StepDefinition<RestoreContext> {
    StepDefinition::once("health", run)
        .title("Check the nodes and workloads")
        .sentence("check the roles and taints again, and wait a short time for nodes and pods to be Ready")
}

async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    let site = &restore.cx.site;
    if site.kubeconfig.is_none() && groups::control_plane_hosts(site).is_empty() {
        return Ok("the inventory has no control-plane host".to_owned());
    }
    if !restore.set.manifest.has_kubernetes() && restore.newest_objects.is_none() {
        return Ok("the backup set has no Kubernetes objects".to_owned());
    }

    let connect = async {
        let kube = node::open(site).await?;
        let nodes = kube.nodes().await?;
        Ok::<_, OperationError>((kube, nodes))
    };
    let health = match connect.await {
        Ok((kube, nodes)) => {
            // The earlier step may have failed, or a kubelet may have registered its node since.
            node_marks::update_objects(restore, &kube, &nodes).await?;
            wait_for_health(restore, &kube).await?
        }
        // The marks must not be given up, because a fenced node may be among them.
        Err(why) if restore.newest_objects.is_some() => return Err(why),
        Err(why) => RestoredHealth::from_failure(&why.message),
    };
    Ok(restore.health.get_or_init(|| health).summary.clone())
}

/// Returns the health when nothing is left to wait for, or at [`READY_LIMIT`].
async fn wait_for_health(
    restore: &RestoreContext,
    kube: &KubeClient,
) -> Result<RestoredHealth, OperationError> {
    let mut wait = restore.cx.wait().begin("nodes and pods");
    loop {
        let read = Box::pin(read_health(restore, kube));
        let (health, is_settled) = match restore.cx.wait().unless_stopped(read).await? {
            Ok(found) => found,
            Err(why) => (RestoredHealth::from_failure(&why.message), false),
        };
        if is_settled || wait.duration() >= READY_LIMIT {
            return Ok(health);
        }
        wait.pause(PAUSE * 2, &health.summary).await?;
    }
}

/// Returns the health, and true if waiting would not improve it.
async fn read_health(
    restore: &RestoreContext,
    kube: &KubeClient,
) -> Result<(RestoredHealth, bool), OperationError> {
    let nodes = kube.nodes().await?;
    let leases = kube.objects(NODE_LEASES).await?.use_to_refuse_or_wait();
    let renewed = list_renewed(&leases.unwrap_or_default(), restore.set.manifest.revision());
    let (ready, unready): (Vec<Node>, Vec<Node>) = nodes
        .iter()
        .cloned()
        .partition(|one| is_ready(one) && renewed.contains(node::name(one)));
    let workloads = WorkloadSet::read(kube, &ready, None).await?;

    let mut summary = format!(
        "{} of {} Ready, {} Ready",
        ready.len(),
        count_of(nodes.len(), "node"),
        count_of(workloads.count_ready_pods(), "pod")
    );
    if let Some(others) = workloads.describe_unready_pods() {
        summary = format!("{summary}, {others}");
    }

    let short = shorten_list(workloads.find_short().into_values().collect());
    let mut hints = advise_on_nodes(restore, &nodes, &unready);
    hints.extend(short.map(OperatorHint::from));
    let is_settled = unready.iter().all(is_out_of_service) && workloads.list_starting().is_empty();
    Ok((RestoredHealth { summary, hints }, is_settled))
}

/// Returns the names of the nodes whose kubelets have reported since the restore. The set shows the
/// other nodes as Ready too, even if their machines are gone.
fn list_renewed(leases: &[Json], set_revision: i64) -> BTreeSet<String> {
    let names = leases.iter().filter_map(|lease| {
        let metadata = &lease["metadata"];
        let revision: i64 = metadata["resourceVersion"].as_str()?.parse().ok()?;
        let name = metadata["name"].as_str()?;
        (revision > set_revision).then(|| name.to_owned())
    });
    names.collect()
}

fn advise_on_nodes(
    restore: &RestoreContext,
    nodes: &[Node],
    unready: &[Node],
) -> Vec<OperatorHint> {
    let mut hints = Vec::new();
    if unready.is_empty() {
        return hints;
    }

    let strangers = node::list_unlisted(&restore.cx.site, nodes);
    let strangers: BTreeSet<&str> = strangers.into_iter().map(node::name).collect();
    let names = unready.iter().map(node::name);
    let (unlisted, listed): (Vec<&str>, Vec<&str>) =
        names.partition(|name| strangers.contains(name));
    if !listed.is_empty() {
        let purpose = format!("not Ready yet: {}; see why", list_some(listed));
        hints.push(suggest_command(purpose, "kopsrun doctor"));
    }
    if !unlisted.is_empty() {
        let purpose = format!(
            "not Ready, and not in the inventory: {}; if a machine is gone",
            list_some(unlisted)
        );
        hints.push(suggest_command(purpose, "kopsrun remove-node NODE"));
    }
    hints
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_lease_from_the_set_is_no_sign_of_life() {
        let leases = [
            json!({ "metadata": { "name": "dead", "resourceVersion": "100" } }),
            json!({ "metadata": { "name": "alive", "resourceVersion": "1000000101" } }),
        ];
        assert_eq!(
            list_renewed(&leases, 100),
            BTreeSet::from(["alive".to_owned()])
        );
    }
}
