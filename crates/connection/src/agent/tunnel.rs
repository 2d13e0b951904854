//! A connection that the agent makes: one task, with credit in both directions. One that nobody reads holds up no other task.

use super::{CancelGuard, FetchedBytes, RemoteAgent, SharedAgent};
use crate::error::LinkError;
use crate::pool::HostTunnel;
use crate::ssh::lock;
use host::compression::CompressionChoice;
use host::wire::{ControlMessage, Frame, MAX_DATA};
use host::{BecomeUser, ModuleTask};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::mpsc;

/// Tunnels live long, so they get only a part of the agent's tasks.
pub(super) const MAX_TUNNELS: usize = host::MAX_TASKS * 3 / 4;

/// How long the last bytes of a dropped tunnel have to reach the server.
const LINGER: Duration = Duration::from_secs(2);

impl RemoteAgent {
    /// Runs a task that reads a stream of unknown length.
    pub(crate) async fn feed_task(
        &self,
        task: ModuleTask,
        input: DuplexStream,
    ) -> Result<host::ModuleOutcome, LinkError> {
        let _turn = self.turns.acquire().await;
        let (guard, reply) = self.begin(task, Arc::new(()), None).await?;
        tokio::join!(
            self.shared.send_input(guard.id, input),
            self.shared.read_reply(reply)
        )
        .1
    }

    /// A TCP connection. Returns when it stands.
    pub(crate) async fn open_tunnel(
        self: Arc<Self>,
        address: &str,
        port: u16,
    ) -> Result<HostTunnel, LinkError> {
        let mut task = connect_task(address);
        task.args.insert("port".to_owned(), port.into());
        self.relay(task, &format!("{address}:{port}")).await
    }

    /// A connection to a Unix socket, made by `user`. Returns when it stands.
    pub(crate) async fn open_socket(
        self: Arc<Self>,
        path: &str,
        user: Option<BecomeUser>,
    ) -> Result<HostTunnel, LinkError> {
        let task = ModuleTask {
            escalate: user,
            ..connect_task(path)
        };
        self.relay(task, path).await
    }

    /// `target` is for messages.
    async fn relay(
        self: Arc<Self>,
        task: ModuleTask,
        target: &str,
    ) -> Result<HostTunnel, LinkError> {
        let failed = |reason: &str| LinkError::Tunnel {
            host: self.shared.host.clone(),
            address: target.to_owned(),
            reason: format!("no connection ({reason:.200})"),
        };
        let place = Arc::clone(&self.tunnels).try_acquire_owned();
        let place = place.map_err(|_| failed("too many tunnels are open"))?;
        let turn = Arc::clone(&self.turns).acquire_owned().await;
        let (sender, mut data) = mpsc::unbounded_channel();
        let (guard, reply) = self.begin(task, Arc::new(()), Some(sender)).await?;
        // The first byte only says that the connection stands.
        if data.recv().await.is_none() {
            let outcome = self.shared.read_reply(reply).await?;
            let said = outcome.data.get("msg").and_then(|text| text.as_str());
            return Err(failed(said.unwrap_or_default()));
        }
        // Two pipes, because the end of one can't tell a shutdown from a drop.
        let (reader, output) = tokio::io::duplex(MAX_DATA);
        let (writer, input) = tokio::io::duplex(MAX_DATA);
        tokio::spawn(async move {
            let _held = (self, place, turn);
            let (dropped, output) = tokio::io::split(output);
            let CancelGuard { shared, id } = &guard;
            let send = async {
                shared.send_input(*id, input).await;
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = send => {}
                () = shared.deliver_output(*id, data, output) => {}
                () = wait_for_drop(dropped) => {}
            }
        });
        Ok(Box::new(tokio::io::join(reader, writer)))
    }
}

fn connect_task(address: &str) -> ModuleTask {
    let mut task = ModuleTask {
        module: "_connect".to_owned(),
        ..ModuleTask::default()
    };
    task.args.insert("address".to_owned(), address.into());
    task
}

async fn wait_for_drop(mut pipe: ReadHalf<DuplexStream>) {
    // Nobody writes in this direction.
    pipe.read_u8().await.ok();
    tokio::time::sleep(LINGER).await;
}

impl SharedAgent {
    async fn send_input(&self, id: u64, mut input: DuplexStream) {
        let credit = (lock(&self.tasks).running.get(&id)).map(|task| Arc::clone(&task.credit));
        let Some(credit) = credit else { return };
        let mut compression = CompressionChoice::default();
        let mut buffer = vec![0; MAX_DATA];
        loop {
            let count = input.read(&mut buffer).await.unwrap_or(0);
            let Ok(frame) = compression.encode_frame(&Frame::Data(id, buffer[..count].to_vec()))
            else {
                return;
            };
            if !credit.take(count).await || self.frames.send(frame).await.is_err() || count == 0 {
                return;
            }
        }
    }

    /// Until the task is over. The agent gets credit only for bytes that were taken.
    async fn deliver_output(
        &self,
        id: u64,
        mut data: mpsc::UnboundedReceiver<FetchedBytes>,
        mut output: WriteHalf<DuplexStream>,
    ) {
        while let Some((piece, _room)) = data.recv().await {
            if output.write_all(&piece).await.is_ok() {
                let bytes = piece.len() as u64;
                self.send_control(&ControlMessage::More { id, bytes }).await;
            }
        }
    }
}
