//! The facts about the certificates that TLS servers show.

use super::{ClusterHost, ClusterState, PlanResult};
use kopsrun_cluster::pki::port_certificate::server_certificate;
use kopsrun_facts::served_certificate;

impl ClusterState {
    /// Returns the certificate that the controller gets from this address, in DER, or `None` if no
    /// TLS server answers there.
    pub fn certificate_of_server(&self, address: &str, port: u16) -> PlanResult<Option<&[u8]>> {
        let server = address.to_owned();
        let key = ["server_certificates", address, &port.to_string()];
        self.observe(&key, async move |_| {
            Ok(served_certificate::read_from_controller(&server, port).await)
        })
        .map(Option::as_deref)
    }
}

impl<'a> ClusterHost<'a> {
    /// Returns the certificate that the machine gets from this address, in DER, or `None` if no TLS
    /// server answers there.
    pub fn certificate_of_server(self, address: &str, port: u16) -> PlanResult<Option<&'a [u8]>> {
        let server = address.to_owned();
        let key = ["server_certificates", address, &port.to_string()];
        self.observe(&key, async move |remote| {
            Ok(server_certificate(remote, &server, port).await)
        })
        .map(Option::as_deref)
    }
}
