//! A line on standard error when an answer takes long, so that nobody watches an empty screen during a timeout.

use super::context::CommandContext;
use super::shared_args::OutputFormat;
use crate::cluster::kube::KubeClient;
use crate::operations::engine::StepFailure;
use crate::operations::engine::cluster_site::ClusterSite;
use crate::operations::node;
use crate::output::result_text::escape_control;
use futures::future::join_all;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

/// Leaves time to start the program and to print within a second.
const PATIENCE: Duration = Duration::from_millis(500);
/// More names than these are counted.
const NAMED: usize = 4;

/// Awaits `work`, which connects to `hosts`. If that takes long, names the hosts that it waits for.
pub(crate) async fn with_notice<T>(
    site: &ClusterSite,
    hosts: &[String],
    context: &CommandContext,
    work: impl Future<Output = T>,
) -> T {
    let is_for_program = context.format == OutputFormat::Json && !io::stderr().is_terminal();
    if context.quiet || is_for_program {
        return work.await;
    }
    let notice = async {
        // These are the connections that `work` makes. Neither limit ends while a person checks host keys.
        let links = join_all(hosts.iter().map(|host| site.host_within(host, PATIENCE)));
        let pause = site.pool.limit_time(PATIENCE, std::future::pending::<()>());
        let (links, _) = tokio::join!(links, pause);
        let slow = hosts.iter().zip(links).filter(|(_, link)| link.is_none());
        let slow: Vec<&str> = slow.map(|(host, _)| host.as_str()).collect();
        let _closed = writeln!(io::stderr(), "{}", escape_control(&describe_wait(&slow)));
        std::future::pending().await
    };
    tokio::select! {
        result = work => result,
        never = notice => never,
    }
}

/// Any API server that answers, with a notice if that takes long.
pub(crate) async fn open_kubernetes(
    site: &ClusterSite,
    context: &CommandContext,
) -> Result<KubeClient, StepFailure> {
    let hosts = match site.kubeconfig {
        Some(_) => Vec::new(),
        None => node::planes(site),
    };
    with_notice(site, &hosts, context, node::open(site)).await
}

fn describe_wait(slow: &[&str]) -> String {
    match slow.len() {
        0 => "checking the cluster…".to_owned(),
        1..=NAMED => format!("waiting for SSH on {}…", slow.join(", ")),
        count => format!("waiting for SSH on {count} hosts…"),
    }
}
