//! Runs plays: hosts, batches, loops, handlers, delegation, facts. Knows nothing of terminals: what happens goes to a
//! [`journal::EventSink`](kopsrun_journal::EventSink) as events.
//!
//! ```
//! use kopsrun_language::inventory::Inventory;
//! use kopsrun_runner::{PlaySource, PlaybookRequest};
//!
//! let dir = tempfile::tempdir()?;
//! let playbook = dir.path().join("site.yml");
//! std::fs::write(&playbook, "- {hosts: all, tasks: [{name: Check the connection, ping: {}}]}")?;
//! let inventory = Inventory::load(&["node1,node2".into()])?;
//! let request = PlaybookRequest::new(PlaySource::Playbooks(vec![playbook]), inventory.into());
//!
//! // `list` needs no host. `run` takes the same request.
//! let play = &kopsrun_runner::list(&request)?[0].plays[0];
//! assert_eq!(play.hosts, ["node1", "node2"]);
//! assert_eq!(play.tasks[0].name, "Check the connection");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod actions;
mod adhoc;
mod ansible_release;
mod argv_safety;
mod background;
mod batch;
mod batch_failures;
mod become_user;
mod block;
mod carried_vars;
mod confirm_task;
mod connection_words;
mod custom_stats;
mod distrust;
mod dynamic_groups;
pub mod facts;
mod free_strategy;
mod handlers;
mod host_order;
mod host_states;
mod host_task;
mod include;
mod invocation;
mod keywords;
mod list;
mod loops;
mod meta;
mod module_call;
mod omitted;
mod pipelining;
mod play_variables;
mod prepare;
pub mod profile;
mod program_actions;
mod prompt;
mod report;
mod request;
mod result_origins;
mod retry;
mod run;
mod run_state;
pub mod shadow;
mod shards;
mod ssh_transport;
mod tags;
mod task_result;
mod task_variables;
mod transport;
mod vault_check;
mod written_names;

pub use list::{PlayListing, PlaybookListing, TaskListing, lint, list};
pub use play_variables::PlayVariables;
pub use prepare::check;
pub use program_actions::{ActionCall, ProgramActions};
pub use request::{
    BecomeSettings, FactSettings, GatheringPolicy, HandlerFollowUp, OptionalEvents, PlayError,
    PlaySource, PlaybookRequest, PlaybookSummary, PromptAnswerer, RetryFiles,
};
pub use shards::{ShardCoordinator, ShardOptions};
pub use ssh_transport::SshTransport;
pub use task_result::TaskResult;
pub use transport::{
    BlobContent, BlobsByName, HostTarget, HostTransport, HostTunnel, RawOutput, TransportError,
};
pub use vault_check::lacks_vault_secret;

use kopsrun_journal::EventSink;
use std::sync::Arc;

/// Runs the plays of a request. Everything people wrote is read and checked before the first connection.
pub async fn run(
    request: &PlaybookRequest,
    connect: Arc<dyn HostTransport>,
    sink: Arc<dyn EventSink>,
) -> Result<PlaybookSummary, PlayError> {
    prepare::run(request, connect, sink).await
}
