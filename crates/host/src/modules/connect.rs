//! `_connect`: a TCP connection that the host makes for the controller, where sshd forwards none.
//!
//! The task's data is the stream, in both directions. The agent's first byte is not part of it: it says that the connection stands.

use super::wait_for::resolve;
use crate::wire::MAX_DATA;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;
use std::io::{self, BufReader, ErrorKind, Read};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

/// For each address of a name.
const CONNECT: Duration = Duration::from_secs(10);
/// How long a silent connection may outlive its cancelled task.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize)]
pub(super) struct ConnectArgs {
    address: String,
    port: u16,
}

impl Module for ConnectArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_connect",
        "Relays a TCP connection between the controller and an address that the host can reach.",
        &[
            ArgSpec::new("address", ArgKind::Str, "Name or IP address.").required(),
            ArgSpec::new("port", ArgKind::Int, "TCP port.").required(),
        ],
    )
    .without_check_mode();

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let mut input = BufReader::with_capacity(MAX_DATA, cx.open_input()?);
        let socket = self.connect(cx)?;
        socket.set_nodelay(true).map_err(socket_failure)?;
        socket
            .set_read_timeout(Some(PAUSE))
            .map_err(socket_failure)?;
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
                socket.shutdown(sides).ok();
            };
            let writer = thread::Builder::new().spawn_scoped(scope, write);
            writer.map_err(socket_failure)?;
            let result = send_output(&socket, cx);
            // The writer waits for one of the two.
            socket.shutdown(Shutdown::Both).ok();
            cx.job.cancel(Duration::ZERO);
            result
        })
    }
}

impl ConnectArgs {
    fn connect(&self, cx: &ModuleContext) -> Result<TcpStream, ModuleFailure> {
        let mut failure = ModuleFailure::new("the name doesn't resolve");
        for address in resolve(&self.address) {
            cx.check_cancelled()?;
            match TcpStream::connect_timeout(&SocketAddr::new(address, self.port), CONNECT) {
                Ok(socket) => return Ok(socket),
                Err(error) => failure = socket_failure(error),
            }
        }
        Err(failure)
    }
}

fn send_output(mut socket: &TcpStream, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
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
