//! Reads the certificate that a TLS server shows to the controller.

use futures::future::BoxFuture;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::pki::port_certificate::server_certificate;
use kopsrun_connection::HostTunnel;
use kopsrun_safe_types::secret::Secret;
use std::io;

/// Returns the certificate in DER, or `None` if no TLS server answers there.
pub async fn read_from_controller(address: &str, port: u16) -> Option<Vec<u8>> {
    server_certificate(&ControllerNetwork, address, port).await
}

/// Network access from the controller itself. It opens TCP connections and has no files.
struct ControllerNetwork;

impl HostAccess for ControllerNetwork {
    fn host(&self) -> &'static str {
        "the controller"
    }

    fn read<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>> {
        Box::pin(async { Ok(None) })
    }

    fn connect_port<'a>(
        &'a self,
        address: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<HostTunnel>> {
        Box::pin(async move {
            let stream = tokio::net::TcpStream::connect((address, port)).await?;
            Ok(Box::new(stream) as HostTunnel)
        })
    }
}
