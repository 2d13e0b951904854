//! A channel as streams. Its own task always reads it: a channel that nobody reads stops the whole connection.

use super::lock;
use futures::future::OptionFuture;
use russh::client::Msg;
use russh::{Channel, ChannelMsg, ChannelWriteHalf};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// How much may wait for a reader that doesn't read, before the channel is given up instead of the connection.
const MOST_WAITING: usize = 64 * 1024 * 1024;

/// How long the other side may take to close a channel that we have left.
const PATIENCE: Duration = Duration::from_secs(10);

/// How much of standard error is kept, for messages.
const STDERR_KEPT: usize = 16 * 1024;

/// How a command ended, and what it said on standard error.
#[derive(Debug, Default)]
pub(crate) struct ExitState {
    pub status: Option<u32>,
    pub stderr: Vec<u8>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ChannelExit(Arc<Mutex<ExitState>>);

impl ChannelExit {
    pub(crate) fn status(&self) -> Option<u32> {
        lock(&self.0).status
    }

    pub(crate) fn set_status(&self, status: u32) {
        lock(&self.0).status = Some(status);
    }

    pub(crate) fn stderr(&self) -> String {
        String::from_utf8_lossy(&lock(&self.0).stderr)
            .trim()
            .to_owned()
    }

    /// Keeps the end of standard error.
    pub(crate) fn add_stderr(&self, data: &[u8]) {
        let mut state = lock(&self.0);
        state.stderr.extend_from_slice(data);
        let over = state.stderr.len().saturating_sub(STDERR_KEPT);
        state.stderr.drain(..over);
    }
}

/// The streams of one channel.
pub(crate) struct ChannelPipe {
    pub reader: PipeReader,
    pub writer: Box<dyn AsyncWrite + Send + Unpin>,
    pub exit: ChannelExit,
}

pub(crate) struct PipeReader {
    /// An empty piece is the end.
    incoming: UnboundedReceiver<bytes::Bytes>,
    rest: bytes::Bytes,
    has_ended: bool,
    waiting: Arc<AtomicUsize>,
}

/// The message at which the reader of a channel ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReaderEnd {
    /// For a command, whose exit status follows the end of its output.
    AtClose,
    /// For a tunnel. When the server hangs up, sshd sends only EOF, and keeps the channel. A client
    /// that missed it would send its next request there, and wait for its whole time limit.
    AtEof,
}

impl ChannelPipe {
    pub(super) fn new(channel: Channel<Msg>, end: ReaderEnd) -> Self {
        let (sender, incoming) = unbounded_channel();
        let waiting = Arc::new(AtomicUsize::new(0));
        let exit = ChannelExit::default();
        let (mut read, write) = channel.split();
        let writer = Box::new(write.make_writer());
        let (ended, counter) = (exit.clone(), Arc::clone(&waiting));
        tokio::spawn(async move {
            let mut open = Some(write);
            let mut leaving = None;
            loop {
                let message = tokio::select! {
                    message = read.wait() => message,
                    () = sender.closed(), if open.is_some() => {
                        leaving = open.take().map(leave);
                        continue;
                    }
                    // Nothing is told of the end of a channel that we have closed.
                    Some(_) = OptionFuture::from(leaving.as_mut()) => break,
                };
                match message {
                    Some(ChannelMsg::Eof) if end == ReaderEnd::AtEof => {
                        sender.send(bytes::Bytes::new()).ok();
                    }
                    Some(ChannelMsg::Data { data }) if !data.is_empty() => {
                        let size = data.len();
                        let full = counter.fetch_add(size, Ordering::Relaxed) + size > MOST_WAITING;
                        if (full || sender.send(data).is_err()) && open.is_some() {
                            // What still comes is thrown away until the other side closes.
                            leaving = open.take().map(leave);
                        }
                    }
                    Some(ChannelMsg::ExtendedData { data, .. }) => ended.add_stderr(&data),
                    Some(ChannelMsg::ExitStatus { exit_status }) => ended.set_status(exit_status),
                    None | Some(ChannelMsg::Close) => break,
                    Some(_) => {}
                }
            }
            if let Some(leaving) = leaving {
                leaving.abort();
            }
        });
        Self {
            reader: PipeReader {
                incoming,
                rest: bytes::Bytes::new(),
                has_ended: false,
                waiting,
            },
            writer,
            exit,
        }
    }

    /// Both directions as one.
    pub(crate) fn into_stream(self) -> PipeStream {
        PipeStream {
            reader: self.reader,
            writer: self.writer,
        }
    }
}

/// Says that nothing more will come, which makes the other side close, and closes when it doesn't. Not at once, because russh 0.66
/// keeps a channel that it was asked to close first for as long as the connection lives. In a task of its own, because the connection
/// may be waiting for us to read before it takes more.
fn leave(write: ChannelWriteHalf<Msg>) -> JoinHandle<()> {
    tokio::spawn(async move {
        if write.eof().await.is_ok() {
            sleep(PATIENCE).await;
        }
        // Where the connection is gone, so is the channel.
        write.close().await.ok();
    })
}

impl AsyncRead for PipeReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.rest.is_empty() && !self.has_ended {
            self.rest = ready!(self.incoming.poll_recv(cx)).unwrap_or_default();
            self.has_ended = self.rest.is_empty();
        }
        let count = self.rest.len().min(buf.remaining());
        let part = self.rest.split_to(count);
        buf.put_slice(&part);
        self.waiting.fetch_sub(count, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

/// A channel as a socket.
pub(crate) struct PipeStream {
    reader: PipeReader,
    writer: Box<dyn AsyncWrite + Send + Unpin>,
}

impl AsyncRead for PipeStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(cx, buf)
    }
}

impl AsyncWrite for PipeStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(cx)
    }
}
