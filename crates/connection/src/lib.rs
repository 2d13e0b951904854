//! Connections to hosts: SSH of our own, the ssh program where we can't honour an option, or a local child process.
//!
//! All of them end in one byte stream to an agent, on which tasks run concurrently by id. This room knows nothing of
//! plays, clusters or terminals, and reads no environment: `cli` says everything in [`ConnectionSettings`].

mod agent;
mod agent_binaries;
mod algorithms;
mod bootstrap;
mod error;
mod file_content;
mod host_connection;
mod host_key;
mod host_key_questions;
mod keys;
mod known_hosts;
mod pattern;
mod pool;
mod process;
mod resolve;
mod send_window;
mod settings;
mod ssh;
mod ssh_config;
mod ssh_options;
mod target;

pub use error::{KnownAs, LinkError};
pub use file_content::{BlobContent, BlobSource};
pub use host_key::{HostKey, HostKeyVerdict, replace_known_host, scan_host_key};
pub use pool::{ConnectionPool, ExecOutput, HostLink, HostStream, HostTunnel};
pub use settings::{
    AgentBinaries, AgentProgram, ConnectionSettings, HostKeyPolicy, HostKeyQuestion, LocalAgent,
    NoPrompt, SshPrompt,
};
pub use target::{
    AddressFamily, AlgorithmLists, ConnectionMethod, ConnectionTarget, HostKeyRules, KeyFile,
    SshAuth, SshHop, SshProgram,
};
