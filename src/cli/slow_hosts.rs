//! A line on standard error when an answer takes long, so that nobody watches an empty screen during a timeout.

use super::context::CommandContext;
use super::shared_args::OutputFormat;
use crate::operations::engine::cluster_site::ClusterSite;
use crate::output::result_text::escape_control;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::time::Duration;

/// Leaves time to start the program and to print within a second.
const PATIENCE: Duration = Duration::from_millis(500);
/// More names than these are counted.
const NAMED: usize = 4;

/// Awaits `work`. If that takes long, names the hosts that it waits for.
pub(crate) async fn with_notice<T>(
    site: &ClusterSite,
    context: &CommandContext,
    future: impl Future<Output = T>,
) -> T {
    let is_for_program = context.format == OutputFormat::Json && !io::stderr().is_terminal();
    if context.quiet || is_for_program {
        return future.await;
    }
    let notice = async {
        // The limit doesn't end while a person checks host keys.
        let never = std::future::pending::<()>();
        site.pool.limit_time(PATIENCE, never).await;
        let slow = Vec::from_iter(site.pending.names());
        let _closed = writeln!(io::stderr(), "{}", escape_control(&describe_wait(&slow)));
        std::future::pending().await
    };
    tokio::select! {
        result = future => result,
        never = notice => never,
    }
}

fn describe_wait(slow: &[Arc<str>]) -> String {
    match slow.len() {
        0 => "checking the cluster…".to_owned(),
        1..=NAMED => format!("waiting for SSH on {}…", slow.join(", ")),
        count => format!("waiting for SSH on {count} hosts…"),
    }
}
