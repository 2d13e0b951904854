//! Prints a notice on standard error when hosts are slow to answer, so that the screen does not
//! stay empty during a timeout.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::shared_args::OutputFormat;
use crate::output::result_text::escape_control;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::{OperationError, until_stopped};
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

/// The delay before the notice. With the program's startup, it still appears within a second.
const NOTICE_DELAY: Duration = Duration::from_millis(500);

/// Awaits `future`, which must not change any host. If it is slow, prints the hosts it waits for.
///
/// # Errors
/// Fails if the operator stops the command.
pub(crate) async fn with_notice<T>(
    site: &ClusterSite,
    context: &CommandContext,
    future: impl Future<Output = T>,
) -> Result<T, CliFailure> {
    let is_for_program = context.format == OutputFormat::Json && !io::stderr().is_terminal();
    let notice = async {
        if !context.quiet && !is_for_program {
            // The delay does not expire while the operator is checking host keys.
            let never = std::future::pending::<()>();
            site.pool.limit_time(NOTICE_DELAY, never).await;
            let text = site.pending.describe(Duration::ZERO);
            let text = text.as_deref().unwrap_or("checking the cluster…");
            let _closed = writeln!(io::stderr(), "{}", escape_control(text));
        }
        std::future::pending().await
    };

    let ended = tokio::select! {
        ended = until_stopped(&context.cancel, future) => ended,
        never = notice => never,
    };
    ended.ok_or_else(|| {
        CliFailure::new(
            ExitKind::Interrupted,
            OperationError::stopped_by_operator().message,
        )
    })
}
