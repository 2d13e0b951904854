//! Whether firewalls stand between the machines of a new cluster.

use super::create_context::{CreateContext, PlannedNode};
use crate::engine::StepFailure;
use crate::facts::spec::ApiEndpoint;
use crate::steps::closed_ports::{self, ClosedPort, ETCD_PORTS, KUBELET_PORT, can_connect};
use crate::steps::machine_rules;
use futures::future::{join_all, try_join_all};
use kopsrun_cluster::kube::PORT;

fn list_ports(node: &PlannedNode) -> Vec<u16> {
    let own = [PORT]
        .into_iter()
        .chain(ETCD_PORTS)
        .filter(|_| node.registration.is_plane);
    own.chain([KUBELET_PORT]).collect()
}

/// Prints the ports that listen, in hexadecimal. An empty machine may lack `ss`.
const LIST_LISTENERS: &str = r#"cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | awk '$4 == "0A" {sub(/.*:/, "", $2); print $2}'"#;

/// kubeadm finds that too, but only after the packages are installed.
async fn refuse_used_ports(node: &PlannedNode) -> Result<(), StepFailure> {
    let text = node.remote.script(LIST_LISTENERS).await?;
    let ignored = node.registration.ignored_errors.join(",");
    let is_ignored = |port: u16| machine_rules::ignores_check(&ignored, &format!("Port-{port}"));
    let is_used =
        |port: &u16| text.lines().any(|line| line == format!("{port:04X}")) && !is_ignored(*port);
    list_ports(node)
        .into_iter()
        .find(is_used)
        .map_or(Ok(()), |port| {
            let why = format!(
                "{}: another program listens on port {port}, which Kubernetes needs",
                node.host()
            );
            Err(StepFailure::new(why).hint(format!(
                "stop it, or give it another port; to find it there: ss -ltnp sport = :{port}"
            )))
        })
}

/// Returns notes for the plan. Only for machines on which nothing has begun: a listener would be in the way of a server that starts.
///
/// # Errors
/// A port is in use, a control-plane machine can't reach a port of another machine, or a worker can't reach an API server's.
pub(super) async fn check_ports(creation: &CreateContext) -> Result<Vec<String>, StepFailure> {
    try_join_all(Vec::from_iter(creation.nodes.iter().map(refuse_used_ports))).await?;
    let mut probes = Vec::new();
    for plane in creation.control_plane_hosts() {
        for other in creation
            .nodes
            .iter()
            .filter(|other| other.host() != plane.host())
        {
            let outbound = list_ports(other)
                .into_iter()
                .map(|port| (plane, other, port));
            let inbound = (!other.registration.is_plane).then_some((other, plane, PORT));
            probes.extend(outbound.chain(inbound).map(|(from, to, port)| async move {
                let is_open = can_connect(&from.remote, &to.registration.address, port).await;
                (!is_open).then(|| ClosedPort {
                    from: from.host().to_owned(),
                    to: to.remote.clone(),
                    port,
                })
            }));
        }
    }
    let machines = Vec::from_iter(
        creation
            .nodes
            .iter()
            .map(|node| (&node.remote, list_ports(node))),
    );
    let probe = async { tokio::join!(join_all(probes), warn_of_silent_endpoint(creation)) };
    let (closed, endpoint) = closed_ports::while_listening(&machines, probe).await?;
    closed_ports::refuse_closed(&Vec::from_iter(closed.into_iter().flatten())).await?;
    let remotes = Vec::from_iter(machines.iter().map(|(remote, _)| *remote));
    let mut notes = closed_ports::warn_of_firewalls(&remotes, creation.networking()[0]).await;
    notes.extend(endpoint);
    Ok(notes)
}

/// No refusal: a load balancer may take no connection until it has seen a healthy API server.
async fn warn_of_silent_endpoint(creation: &CreateContext) -> Option<String> {
    let ApiEndpoint::External { host, port, .. } = &creation.spec.endpoint else {
        return None;
    };
    (!can_connect(&creation.init_node().remote, host, *port).await).then(|| {
        format!(
            "nothing answers at the API endpoint {} now, and kopsrun starts nothing there; the cluster can't start without it",
            creation.spec.endpoint.host_and_port()
        )
    })
}
