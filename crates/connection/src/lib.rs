//! Connections to hosts: SSH of our own, the ssh program where we can't honour an option, or a local child process.
//!
//! All of them end in one byte stream to an agent, on which tasks run concurrently by id. This room knows nothing of
//! plays, clusters or terminals, and reads no environment: `cli` says everything in [`ConnectionSettings`].
//!
//! ```
//! use kopsrun_connection::{ConnectionMethod, ConnectionSettings, ConnectionTarget};
//!
//! // Decide how a host is reached. `ConnectionPool::link` would then connect to it.
//! let settings = ConnectionSettings::new("/nonexistent", "alice");
//! let vars = |name: &str| (name == "ansible_host").then(|| "10.0.0.11".to_owned());
//! let target = ConnectionTarget::resolve("node1", &vars, &settings)?;
//! match target.connection {
//!     ConnectionMethod::Ssh(hops) => assert_eq!(hops.last().expect("the host").address, "10.0.0.11"),
//!     other => println!("ssh_config needs another method: {other:?}"),
//! }
//! # Ok::<(), kopsrun_connection::LinkError>(())
//! ```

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
mod proxy_command;
mod resolve;
mod rsa_signer;
mod send_window;
mod settings;
mod ssh;
mod ssh_config;
mod ssh_options;
mod ssh_program;
mod target;

pub use error::{KnownAs, LinkError};
pub use file_content::{BlobContent, BlobSource};
pub use host_key::{
    HostKey, HostKeyVerdict, fingerprint_of_line, replace_known_host, scan_host_key,
};
pub use pool::{ConnectionPool, ExecOutput, HostLink, HostStream, HostTunnel};
pub use resolve::SharedRoute;
pub use settings::{
    AgentBinaries, AgentProgram, ConnectionSettings, HostKeyPolicy, HostKeyQuestion, LocalAgent,
    NoPrompt, SshPrompt,
};
pub use ssh::SILENCE;
pub use target::{
    AddressFamily, AlgorithmLists, ConnectionMethod, ConnectionTarget, HostKeyRules, KeyFile,
    ProxyCommand, SshAuth, SshAuthMethod, SshHop, SshProgram,
};
