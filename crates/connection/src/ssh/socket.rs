//! The bytes under SSH: TCP, or a channel of a bastion. For a ProxyCommand, see `proxy_command`.

use super::super::error::LinkError;
use super::super::pool::HostTunnel;
use super::super::target::{AddressFamily, SshHop};
use super::{SshSession, address, lock};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::time::timeout;

/// A host that runs answers a request for a TCP connection within this time, also if one packet is lost: that is sent again after a
/// second (RFC 6298).
pub const SILENCE: Duration = Duration::from_millis(1500);

/// True while a host has left the request for a TCP connection unanswered for longer than [`SILENCE`].
pub(crate) type SilenceFlag = watch::Sender<bool>;

/// Lowers the flag, also when the attempt is given up.
struct RaisedFlag<'a>(&'a SilenceFlag);

impl Drop for RaisedFlag<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

/// Opens the way to a hop.
pub(super) async fn open(
    host: &str,
    hop: &SshHop,
    via: Option<&Arc<SshSession>>,
    silence: Option<&SilenceFlag>,
) -> Result<HostTunnel, LinkError> {
    let limit = hop.connect_timeout;
    let opening = async {
        match via {
            Some(via) => tunnel_through(host, hop, via).await,
            None => tcp(host, hop, silence).await,
        }
    };
    timeout(limit, opening).await.unwrap_or_else(|_| {
        Err(LinkError::Timeout {
            host: host.to_owned(),
            address: address(hop),
            limit,
        })
    })
}

async fn tunnel_through(
    host: &str,
    hop: &SshHop,
    via: &Arc<SshSession>,
) -> Result<HostTunnel, LinkError> {
    via.tunnel(&hop.address, hop.port).await.map_err(|error| {
        let reason = match error {
            _ if via.is_closed() => {
                format!("the connection to the bastion was lost: {}", via.reason())
            }
            russh::Error::ChannelOpenFailure(
                russh::ChannelOpenFailure::AdministrativelyProhibited,
            ) => "the bastion doesn't allow forwarding (AllowTcpForwarding, PermitOpen)".to_owned(),
            russh::Error::ChannelOpenFailure(_) => "the bastion can't connect to it".to_owned(),
            other => format!("through the bastion: {other}"),
        };
        LinkError::Unreachable {
            host: host.to_owned(),
            address: address(hop),
            reason,
        }
    })
}

async fn dial(address: SocketAddr, silence: Option<&SilenceFlag>) -> io::Result<TcpStream> {
    let mut connecting = std::pin::pin!(TcpStream::connect(address));
    if let Ok(result) = timeout(SILENCE, &mut connecting).await {
        return result;
    }
    let _raised = silence.map(|flag| {
        flag.send_replace(true);
        RaisedFlag(flag)
    });
    connecting.await
}

async fn tcp(
    host: &str,
    hop: &SshHop,
    silence: Option<&SilenceFlag>,
) -> Result<HostTunnel, LinkError> {
    let unreachable = |reason: String| LinkError::Unreachable {
        host: host.to_owned(),
        address: address(hop),
        reason,
    };
    let found = lookup_host((hop.address.as_str(), hop.port))
        .await
        .map_err(|error| unreachable(format!("the name can't be resolved: {error}")))?;
    let addresses: Vec<SocketAddr> = found
        .filter(|a| match hop.family {
            None => true,
            Some(AddressFamily::V4) => a.is_ipv4(),
            Some(AddressFamily::V6) => a.is_ipv6(),
        })
        .collect();
    let mut last = unreachable("the name has no address".to_owned());
    for one in addresses {
        match dial(one, silence).await {
            Ok(socket) => {
                // Nagle costs 40 ms per small frame.
                socket
                    .set_nodelay(true)
                    .map_err(|error| unreachable(error.to_string()))?;
                return Ok(Box::new(socket));
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                last = LinkError::Refused {
                    host: host.to_owned(),
                    address: address(hop),
                };
            }
            Err(error) => last = unreachable(error.to_string()),
        }
    }
    Err(last)
}

/// What came from the other side so far, watched from outside of the crate that reads it.
#[derive(Clone, Default)]
pub(super) struct ReceivedBytes(Arc<Mutex<Vec<u8>>>);

impl ReceivedBytes {
    fn note(&self, bytes: &[u8]) {
        let mut first = lock(&self.0);
        let room = 512usize.saturating_sub(first.len());
        first.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    pub(super) fn anything(&self) -> bool {
        !lock(&self.0).is_empty()
    }

    /// It said that it speaks SSH.
    pub(super) fn version(&self) -> bool {
        lock(&self.0).windows(4).any(|w| w == b"SSH-")
    }

    /// What it said instead of SSH, else `otherwise`.
    pub(super) fn received_text(&self, otherwise: &str) -> String {
        let first = lock(&self.0);
        let text: String = String::from_utf8_lossy(&first)
            .chars()
            .filter(|c| !c.is_control())
            .take(120)
            .collect();
        if text.is_empty() {
            otherwise.to_owned()
        } else {
            format!("it sent {text:?}")
        }
    }
}

/// A stream whose first bytes are noted.
pub(super) struct WatchedSocket {
    inner: HostTunnel,
    heard: ReceivedBytes,
}

impl WatchedSocket {
    pub(super) fn new(inner: HostTunnel, heard: ReceivedBytes) -> Self {
        Self { inner, heard }
    }
}

impl AsyncRead for WatchedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let result = Pin::new(&mut self.inner).poll_read(cx, buf);
        self.heard.note(&buf.filled()[before..]);
        result
    }
}

impl AsyncWrite for WatchedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
