//! The transport of a replay. It has no way to reach a host or to run a module.

use crate::transport::{
    BlobsByName, HostTarget, HostTransport, HostTunnel, RawOutput, TransportError,
};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use std::path::PathBuf;
use std::time::Duration;

/// Under this name the transport answers with the SHA-1 of the files that a task would send.
pub(super) const CHECKSUMS: &str = "checksums";

pub(super) struct OfflineTransport;

fn refuse<'a, T: Send + 'a>() -> BoxFuture<'a, Result<T, TransportError>> {
    let error = TransportError {
        message: "a replay connects to no host".to_owned(),
        words: None,
        hints: Vec::new(),
        reachable: true,
    };
    ready(Err(error)).boxed()
}

impl HostTransport for OfflineTransport {
    fn run<'a>(
        &'a self,
        _at: &'a HostTarget,
        task: host::ModuleTask,
        _blobs: BlobsByName,
    ) -> BoxFuture<'a, Result<host::ModuleOutcome, TransportError>> {
        let mut outcome = host::ModuleOutcome::default();
        let sums = task.blobs.into_iter().map(|blob| blob.sha1).collect();
        outcome.data.insert(CHECKSUMS.to_owned(), sums);
        ready(Ok(outcome)).boxed()
    }

    fn fetch<'a>(
        &'a self,
        _at: &'a HostTarget,
        _task: host::ModuleTask,
        _into: PathBuf,
    ) -> BoxFuture<'a, Result<host::ModuleOutcome, TransportError>> {
        refuse()
    }

    fn exec<'a>(
        &'a self,
        _at: &'a HostTarget,
        _command: String,
        _stdin: Option<Vec<u8>>,
    ) -> BoxFuture<'a, Result<RawOutput, TransportError>> {
        refuse()
    }

    fn check_connection<'a>(
        &'a self,
        _at: &'a HostTarget,
        _within: Option<Duration>,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        refuse()
    }

    fn dial<'a>(
        &'a self,
        _at: &'a HostTarget,
        _address: &'a str,
        _port: u16,
    ) -> BoxFuture<'a, Result<HostTunnel, TransportError>> {
        refuse()
    }

    fn reset<'a>(&'a self, _at: &'a HostTarget) -> BoxFuture<'a, ()> {
        ready(()).boxed()
    }
}
