//! `_connect`: a connection that the host makes for the controller: to a Unix socket, or by TCP where sshd forwards none.
//!
//! The task's data is the stream, in both directions. The agent's first byte is not part of it: it says that the connection stands.

use super::wait_for::resolve;
use crate::wire::MAX_DATA;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{Shutdown, shutdown};
use serde::Deserialize;
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

/// For each address of a name.
const CONNECT: Duration = Duration::from_secs(10);
/// How long a silent connection may outlive its cancelled task.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize)]
pub(super) struct ConnectArgs {
    address: String,
    port: Option<u16>,
}

impl Module for ConnectArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_connect",
        "Relays a connection between the controller and an address that the host can reach.",
        &[
            ArgSpec::new(
                "address",
                ArgKind::Str,
                "Name or IP address. Without a port, the path of a Unix socket.",
            )
            .required(),
            ArgSpec::new("port", ArgKind::Int, "TCP port."),
        ],
    )
    .without_check_mode();

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let mut input = BufReader::with_capacity(MAX_DATA, cx.open_input()?);
        let socket = File::from(self.connect(cx)?);
        set_socket_timeout(&socket, Timeout::Recv, Some(PAUSE))
            .map_err(|errno| socket_failure(errno.into()))?;
        cx.send(&[0])?;
        thread::scope(|scope| {
            let write = || {
                // A server that takes no more may still have an answer on its way.
                io::copy(&mut input, &mut &socket).ok();
                let sides = if cx.is_cancelled() {
                    Shutdown::Both
                } else {
                    Shutdown::Write
                };
                shutdown(&socket, sides).ok();
            };
            let writer = thread::Builder::new().spawn_scoped(scope, write);
            writer.map_err(socket_failure)?;
            let result = send_output(&socket, cx);
            // The writer waits for one of the two.
            shutdown(&socket, Shutdown::Both).ok();
            cx.job.cancel(Duration::ZERO);
            result
        })
    }
}

impl ConnectArgs {
    fn connect(&self, cx: &ModuleContext) -> Result<OwnedFd, ModuleFailure> {
        let Some(port) = self.port else {
            let socket = UnixStream::connect(&self.address).map_err(socket_failure)?;
            return Ok(socket.into());
        };
        let mut failure = ModuleFailure::new("the name doesn't resolve");
        for address in resolve(&self.address) {
            cx.check_cancelled()?;
            match TcpStream::connect_timeout(&SocketAddr::new(address, port), CONNECT) {
                Ok(socket) => {
                    socket.set_nodelay(true).map_err(socket_failure)?;
                    return Ok(socket.into());
                }
                Err(error) => failure = socket_failure(error),
            }
        }
        Err(failure)
    }
}

fn send_output(mut socket: &File, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
    let mut buffer = vec![0; MAX_DATA];
    loop {
        match socket.read(&mut buffer) {
            Ok(0) => return Ok(ModuleOutcome::ok()),
            Ok(count) => cx.send(&buffer[..count])?,
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::Interrupted => cx.check_cancelled()?,
                _ => return Err(socket_failure(error)),
            },
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "called by map_err")]
fn socket_failure(error: io::Error) -> ModuleFailure {
    ModuleFailure::new(error.to_string())
}
