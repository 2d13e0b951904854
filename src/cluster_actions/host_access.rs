//! Gives the crate `cluster` access to a play's host: it reads the host's files and reaches its
//! ports over the play's connection.

use crate::cluster::host_access::HostAccess;
use crate::connection::HostTunnel;
use crate::language::source_location::Diagnostic;
use crate::runner::{ActionCall, BlobsByName, HostTarget, HostTransport};
use crate::secret::Secret;
use base64::Engine as _;
use futures::future::BoxFuture;
use host::ModuleTask;
use serde_json::Value as Json;
use std::io;
use std::sync::Arc;

/// The host that a call works on.
pub(super) struct TransportHostAccess {
    connect: Arc<dyn HostTransport>,
    at: HostTarget,
    slurp: ModuleTask,
}

impl TransportHostAccess {
    pub(super) fn new(call: ActionCall<'_>) -> Result<Self, Diagnostic> {
        let mut slurp = call.module_task("slurp")?;
        slurp.check = false;
        Ok(Self {
            connect: call.transport(),
            at: call.host_target()?,
            slurp,
        })
    }
}

impl HostAccess for TransportHostAccess {
    fn host(&self) -> &str {
        &self.at.name
    }

    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>> {
        Box::pin(async move {
            let mut task = self.slurp.clone();
            task.args.insert("src".to_owned(), path.into());
            let ran = self.connect.run(&self.at, task, BlobsByName::new()).await;
            let outcome = ran.map_err(|lost| io::Error::other(lost.message))?;

            let text = |key: &str| {
                outcome
                    .data
                    .get(key)
                    .and_then(Json::as_str)
                    .unwrap_or_default()
            };
            if outcome.failed {
                let missing = ["not found", "No such file", "no such file"];
                if missing.iter().any(|words| text("msg").contains(words)) {
                    return Ok(None);
                }
                return Err(io::Error::other(format!("{path}: {}", text("msg"))));
            }

            base64::engine::general_purpose::STANDARD
                .decode(text("content"))
                .map(|bytes| Some(Secret::new(bytes)))
                .map_err(io::Error::other)
        })
    }

    fn inspect(&self, args: Json) -> BoxFuture<'_, io::Result<Option<host::ModuleOutcome>>> {
        Box::pin(async move {
            let mut task = self.slurp.clone();
            "_inspect".clone_into(&mut task.module);
            task.args = args.as_object().cloned().unwrap_or_default();
            let ran = self.connect.run(&self.at, task, BlobsByName::new()).await;
            ran.map(Some).map_err(|lost| io::Error::other(lost.message))
        })
    }

    fn connect_port<'a>(
        &'a self,
        address: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<HostTunnel>> {
        Box::pin(async move {
            let dialled = self.connect.dial(&self.at, address, port).await;
            dialled.map_err(|lost| io::Error::other(lost.message))
        })
    }
}
