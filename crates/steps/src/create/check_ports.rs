//! Checks that the ports of a new cluster are free, and that no firewall closes them.

use super::create_context::{CreateContext, PlannedNode};
use crate::closed_ports::{self, ClosedPort, ETCD_PORTS, KUBELET_PORT};
use crate::machine_rules;
use kopsrun_cluster::kube::PORT;
use kopsrun_facts::ports::{PortListener, PortProbe};
use kopsrun_facts::spec::ApiEndpoint;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;

fn list_ports(creation: &CreateContext, node: &PlannedNode) -> Vec<u16> {
    let mut ports = Vec::new();
    if node.registration.is_control_plane {
        ports.push(PORT);
        if !creation.mark.keeps_etcd {
            ports.extend(ETCD_PORTS);
        }
    }
    ports.push(KUBELET_PORT);
    ports
}

/// Refuses a machine on which a needed port is in use. kubeadm checks that too, but only after the
/// packages are installed.
fn refuse_used_ports(
    creation: &CreateContext,
    node: &PlannedNode,
    state: &ClusterState,
) -> PlanResult<()> {
    let used = state.host(&node.host).listening_ports()?;
    let ignored = node.registration.ignored_errors.join(",");
    let is_ignored = |port: u16| machine_rules::ignores_check(&ignored, &format!("Port-{port}"));
    let mut needed = list_ports(creation, node).into_iter();
    let Some(port) = needed.find(|port| used.contains(port) && !is_ignored(*port)) else {
        return Ok(());
    };

    Err(OperationError::new(format!(
        "{}: another program listens on port {port}, which Kubernetes needs",
        node.host
    ))
    .hint(format!(
        "stop it, or give it another port; to find it there: ss -ltnp sport = :{port}"
    ))
    .into())
}

/// Checks the ports between the machines, and returns notes for the plan. Call it only for machines
/// on which nothing has begun: a test listener would block the port of a server that starts.
///
/// # Errors
/// A port is in use, a control-plane machine can't reach a port of another machine, or a worker can't reach an API server's.
pub(super) fn check_ports(
    creation: &CreateContext,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let nodes = &creation.nodes;
    collect_all(
        nodes
            .iter()
            .map(|node| refuse_used_ports(creation, node, state)),
    )?;

    let listeners = nodes.iter().map(|node| PortListener {
        host: node.host.clone(),
        ports: list_ports(creation, node),
    });
    let connections = list_connections(creation);
    let endpoint = find_endpoint_probe(creation);
    let probes = connections.iter().map(|(probe, _)| probe).chain(&endpoint);
    let probes: Vec<_> = probes.cloned().collect();
    let failing = state.failing_probes(&listeners.collect::<Vec<_>>(), &probes)?;

    let closed = connections
        .into_iter()
        .filter(|(probe, _)| failing.contains(probe))
        .map(|(probe, to)| ClosedPort {
            from: probe.from,
            to: to.host.clone(),
            port: probe.port,
        });
    closed_ports::refuse_closed(&closed.collect::<Vec<_>>(), state)?;

    let hosts: Vec<_> = nodes.iter().map(|node| node.host.as_str()).collect();
    let mut notes = closed_ports::warn_of_firewalls(&hosts, creation.networking()[0], state)?;
    // This is not a refusal: a load balancer may accept no connection until it has seen a healthy
    // API server.
    if endpoint.is_some_and(|probe| failing.contains(&probe)) {
        notes.push(format!(
            "nothing answers at the API endpoint {} now, and kopsrun starts nothing there; the cluster can't start without it",
            creation.spec.endpoint.host_and_port()
        ));
    }
    Ok(notes)
}

/// Returns the connections that the machines need, each with the machine to which it leads.
fn list_connections(creation: &CreateContext) -> Vec<(PortProbe, &PlannedNode)> {
    let probe = |from: &PlannedNode, to: &PlannedNode, port| {
        PortProbe::new(&from.host, &to.registration.address, port)
    };

    let mut connections = Vec::new();
    for server in creation.control_plane_hosts() {
        let others = creation
            .nodes
            .iter()
            .filter(|node| node.host != server.host);
        for other in others {
            for port in list_ports(creation, other) {
                connections.push((probe(server, other, port), other));
            }
            if !other.registration.is_control_plane {
                connections.push((probe(other, server, PORT), server));
            }
        }
    }

    // Kept workers keep calling the API's port, and may fill the queue of a test listener.
    if creation.kept_count > 0 {
        connections.retain(|(probe, _)| probe.port != PORT);
    }
    connections
}

/// Returns the connection to the external API endpoint, or `None` if there is no such endpoint.
fn find_endpoint_probe(creation: &CreateContext) -> Option<PortProbe> {
    let ApiEndpoint::External { host, port, .. } = &creation.spec.endpoint else {
        return None;
    };
    Some(PortProbe::new(&creation.init_node().host, host, *port))
}
