//! The facts about TCP connections between machines.

use super::{ClusterHost, ClusterState, PlanOutcome, PlanResult};
use kopsrun_facts::ports::{self, HostFirewall, PortListener, PortProbe};
use std::collections::BTreeSet;

impl ClusterState {
    /// Returns those of the `probes` that get no connection while the `listeners` listen.
    ///
    /// A listener blocks its ports for a moment. So don't ask for this while a server may start
    /// there. Don't ask for it together with the ports that are in use either, because both would
    /// be read in parallel. The result is empty for a report such as that of `doctor`, which must
    /// not disturb running servers.
    pub fn failing_probes(
        &self,
        listeners: &[PortListener],
        probes: &[PortProbe],
    ) -> PlanResult<&BTreeSet<PortProbe>> {
        static NONE: BTreeSet<PortProbe> = BTreeSet::new();
        if self.is_for_report() || listeners.is_empty() && probes.is_empty() {
            return Ok(&NONE);
        }

        let listening = listeners
            .iter()
            .map(|PortListener { host, ports }| format!("{host} listens on {ports:?}"));
        let connecting = probes
            .iter()
            .map(|probe| format!("{} to {} {}", probe.from, probe.address, probe.port));
        let fact_key = listening.chain(connecting).collect::<Vec<_>>().join("; ");

        let listeners = listeners.to_vec();
        let probes = probes.to_vec();
        self.observe(&["failing_probes", &fact_key], async move |reader| {
            ports::list_failing_probes(&reader.site, &listeners, &probes).await
        })
    }
}

impl<'a> ClusterHost<'a> {
    /// Returns the TCP ports on which a program listens.
    pub fn listening_ports(self) -> PlanResult<&'a BTreeSet<u16>> {
        self.observe(&["listening_ports"], async |remote| {
            ports::list_listening(remote).await
        })
    }

    /// Returns the firewall that is on, or `None` if it is neither firewalld nor ufw.
    pub fn firewall(self) -> PlanResult<Option<HostFirewall>> {
        self.observe(&["firewall"], async |remote| {
            ports::find_firewall(remote).await
        })
        .copied()
    }

    /// Refuses if the machine gets no TCP connection to this address or name.
    pub fn require_open_port(self, address: &str, port: u16) -> PlanResult<()> {
        let server = address.to_owned();
        let key = ["open_ports", address, &port.to_string()];
        self.observe(&key, async move |remote| {
            ports::connect_to_server(remote, &server, port).await
        })
        .copied()
    }

    /// Returns true if the machine gets a TCP connection to this address or name.
    pub fn reaches_port(self, address: &str, port: u16) -> PlanResult<bool> {
        Ok(self.require_open_port(address, port).attempt()?.is_ok())
    }
}
