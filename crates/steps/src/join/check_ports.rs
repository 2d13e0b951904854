//! Checks that no firewall blocks the ports between a new machine and the cluster.

use super::join_context::{JoinContext, NewNode};
use crate::closed_ports::{ClosedPort, ETCD_PORTS, KUBELET_PORT, refuse_closed};
use kopsrun_cluster::kube::is_ready;
use kopsrun_facts::node;
use kopsrun_facts::ports::{PROBE_LIMIT, PortListener, PortProbe};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::groups::{self, is_member};

/// A connection that the new node needs.
struct NeededConnection {
    probe: PortProbe,
    /// The host that has the probe's address.
    to: String,
    /// The same connection with the template in place of the new node.
    usual: PortProbe,
}

impl JoinContext {
    /// Checks the ports to and from each Ready control-plane node. A closed port counts only if it
    /// is open for the template, because clusters have firewalls on purpose.
    pub(super) fn check_ports(&self, new_node: &NewNode, state: &ClusterState) -> PlanResult<()> {
        let mut ports = vec![KUBELET_PORT];
        if self.is_control_plane {
            ports.push(self.api_port);
            if is_member(&self.cx.site, &self.peer.host) {
                ports.extend(ETCD_PORTS);
            }
        }

        let mut hosts = groups::control_plane_hosts(&self.cx.site);
        hosts.retain(|host| *host != new_node.host);
        let needed = hosts
            .iter()
            .map(|host| self.list_connections(new_node, host, &ports, state));
        let mut needed: Vec<_> = collect_all(needed)?.into_iter().flatten().collect();

        let listener = PortListener {
            host: new_node.host.clone(),
            ports,
        };
        let probes: Vec<_> = needed.iter().map(|one| one.probe.clone()).collect();
        let failing = state.failing_probes(&[listener], &probes)?;
        needed.retain(|one| failing.contains(&one.probe));

        let probes: Vec<_> = needed.iter().map(|one| one.usual.clone()).collect();
        let failing = state.failing_probes(&[], &probes)?;
        needed.retain(|one| !failing.contains(&one.usual));

        let closed = needed.into_iter().map(|one| ClosedPort {
            from: one.probe.from,
            to: one.to,
            port: one.probe.port,
        });
        refuse_closed(&closed.collect::<Vec<_>>(), state).map_refusals(|why| {
            why.hint(format!(
                "{} ({}) needs the same rules as {}",
                new_node.host, new_node.identity.address, self.peer.host
            ))
        })
    }

    /// Returns the connections between the new machine, which has these `ports`, and the
    /// control-plane host `host`. There are none if that host is not a Ready node with an address,
    /// or is unreachable.
    fn list_connections(
        &self,
        new_node: &NewNode,
        host: &str,
        ports: &[u16],
        state: &ClusterState,
    ) -> PlanResult<Vec<NeededConnection>> {
        let node = state.find_node(&self.cx.site, state.nodes()?, host);
        let address = node.filter(|node| is_ready(node)).and_then(|node| {
            node::internal_addresses(node)
                .trust_as_admin_written()
                .next()
        });
        let Some(address) = address else {
            return Ok(Vec::new());
        };
        if !state.host(host).is_reachable_within(PROBE_LIMIT)? {
            return Ok(Vec::new());
        }

        let inbound = ports.iter().map(|port| NeededConnection {
            probe: PortProbe::new(host, &new_node.identity.address, *port),
            to: new_node.host.clone(),
            usual: PortProbe::new(host, &self.peer.identity.address, *port),
        });
        let wanted = if self.is_control_plane {
            ports
        } else {
            &[self.api_port]
        };
        let outbound = wanted.iter().map(|port| NeededConnection {
            probe: PortProbe::new(&new_node.host, address, *port),
            to: host.to_owned(),
            usual: PortProbe::new(&self.peer.host, address, *port),
        });
        Ok(inbound.chain(outbound).collect())
    }
}
