//! Checks that the ports of a new cluster are free, and that no firewall closes them.

use super::create_context::{CreateContext, PlannedNode};
use crate::engine::StepFailure;
use crate::facts::spec::ApiEndpoint;
use crate::steps::closed_ports::{self, ClosedPort, ETCD_PORTS, KUBELET_PORT, can_connect};
use crate::steps::machine_rules;
use futures::future::{join_all, try_join_all};
use kopsrun_cluster::kube::PORT;

fn list_ports(node: &PlannedNode) -> Vec<u16> {
    let mut ports = Vec::new();
    if node.registration.is_control_plane {
        ports.push(PORT);
        ports.extend(ETCD_PORTS);
    }
    ports.push(KUBELET_PORT);
    ports
}

/// A script that prints the listening ports in hexadecimal. An empty machine may lack `ss`.
const LIST_LISTENERS: &str = r#"cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | awk '$4 == "0A" {sub(/.*:/, "", $2); print $2}'"#;

/// Refuses a machine on which a needed port is in use. kubeadm checks that too, but only after the
/// packages are installed.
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

/// Checks the ports between the machines, and returns notes for the plan. Call it only for machines
/// on which nothing has begun: a test listener would block the port of a server that starts.
///
/// # Errors
/// A port is in use, a control-plane machine can't reach a port of another machine, or a worker can't reach an API server's.
pub(super) async fn check_ports(creation: &CreateContext) -> Result<Vec<String>, StepFailure> {
    let checks: Vec<_> = creation.nodes.iter().map(refuse_used_ports).collect();
    try_join_all(checks).await?;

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
            let inbound = (!other.registration.is_control_plane).then_some((other, plane, PORT));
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

    let machines: Vec<_> = creation
        .nodes
        .iter()
        .map(|node| (&node.remote, list_ports(node)))
        .collect();
    let probe = async { tokio::join!(join_all(probes), warn_of_silent_endpoint(creation)) };
    let (closed, endpoint) = closed_ports::while_listening(&machines, probe).await?;
    let closed: Vec<_> = closed.into_iter().flatten().collect();
    closed_ports::refuse_closed(&closed).await?;

    let remotes: Vec<_> = machines.iter().map(|(remote, _)| *remote).collect();
    let mut notes = closed_ports::warn_of_firewalls(&remotes, creation.networking()[0]).await;
    notes.extend(endpoint);
    Ok(notes)
}

/// Returns a note if the external API endpoint is unreachable. This is not a refusal: a load
/// balancer may accept no connection until it has seen a healthy API server.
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
