//! `--shard I/N`: this process's share of the hosts, and the etcd that coordinates the shards.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use crate::cluster::EtcdEndpoint;
use crate::cluster_actions::EtcdShardCoordinator;
use crate::journal::{self, LockHolder};
use crate::runner::{PlaySource, PlaybookRequest, ShardOptions};
use clap::Args;
use sha2::{Digest, Sha256};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct ShardArgs {
    /// Run only shard I of N (counted from 0)
    ///
    /// The hosts are split into N shards. N processes with the same command form one run. See docs/playbooks.md.
    #[arg(help_heading = "Sharding", long, value_name = "I/N", value_parser = parse_shard, requires = "shard_etcd")]
    shard: Option<(u32, u32)>,
    /// etcd endpoints that coordinate the shards
    ///
    /// Certificates are read from ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY, as for etcdctl.
    #[arg(
        help_heading = "Sharding",
        long = "shard-etcd",
        value_name = "URL",
        value_delimiter = ',',
        env = "ETCDCTL_ENDPOINTS"
    )]
    shard_etcd: Vec<String>,
    /// How long to wait for a missing or crashed shard
    #[arg(
        help_heading = "Sharding",
        long = "shard-wait",
        value_name = "TIME",
        default_value = "5m",
        value_parser = super::values::parse_time,
        requires = "shard"
    )]
    shard_wait: Duration,
}

/// Parses a shard such as `0/3` into its index and the number of shards.
fn parse_shard(typed: &str) -> Result<(u32, u32), String> {
    let numbers = typed.split_once('/');
    let numbers = numbers.and_then(|(i, n)| Some((i.parse().ok()?, n.parse().ok()?)));
    match numbers {
        Some((index, count)) if index < count => Ok((index, count)),
        Some((index, count)) if count > 0 => Err(format!(
            "there is no shard {index}: shards are numbered from 0, use 0/{count} to {}/{count}",
            count - 1
        )),
        _ => Err("expected a shard and the number of shards, such as 0/3".to_owned()),
    }
}

impl ShardArgs {
    /// Returns the shard options, or `None` without `--shard`. `request` must be complete in all
    /// other respects, because the name of the run is derived from it.
    pub(crate) fn read(
        &self,
        request: &PlaybookRequest,
        record: &journal::RecordedRun,
        context: &CommandContext,
    ) -> Result<Option<ShardOptions>, CliFailure> {
        let Some((index, count)) = self.shard else {
            return Ok(None);
        };

        let mut holder = LockHolder::from_run(record.meta());
        holder.run = derive_run_name(request, count)?;
        let endpoint = etcd_endpoint(self.shard_etcd.clone(), context)?;
        let wait_limit = self.shard_wait;
        Ok(Some(ShardOptions {
            index,
            count,
            coordinator: Arc::new(EtcdShardCoordinator::new(endpoint, wait_limit, holder)),
        }))
    }
}

/// Returns the connection settings for these etcd endpoints, with the certificates that etcdctl
/// would use.
pub(crate) fn etcd_endpoint(
    endpoints: Vec<String>,
    context: &CommandContext,
) -> Result<EtcdEndpoint, CliFailure> {
    let file = |name: &str| match context.variable(name) {
        Some(path) => read(&context.path(Path::new(path))).map(Some),
        None => Ok(None),
    };
    let identity = file("ETCDCTL_CERT")?.zip(file("ETCDCTL_KEY")?);
    Ok(EtcdEndpoint {
        endpoints,
        authority: file("ETCDCTL_CACERT")?,
        identity: identity.map(|(certificate, key)| (certificate, key.into())),
    })
}

fn read(path: &Path) -> Result<Vec<u8>, CliFailure> {
    std::fs::read(path)
        .map_err(|error| CliFailure::new(ExitKind::Error, format!("{}: {error}", path.display())))
}

/// Derives a name for the run, so that the operator need not choose one. It is a hash of what all
/// shards must have in common: the playbooks, the hosts, and the selection of hosts and tasks.
fn derive_run_name(request: &PlaybookRequest, count: u32) -> Result<String, CliFailure> {
    let mut hash = Sha256::new();
    let mut add = |part: &[u8]| {
        hash.update(part.len().to_be_bytes());
        hash.update(part);
    };

    if let PlaySource::Playbooks(playbooks) = &request.source {
        for playbook in playbooks {
            add(&read(playbook)?);
        }
    }
    for host in request.inventory.hosts() {
        add(host.as_bytes());
    }
    let choice = (
        count,
        &request.limit,
        &request.tags,
        &request.skip_tags,
        &request.start_at,
        request.check,
    );
    add(format!("{choice:?}").as_bytes());

    Ok(hex::encode(&hash.finalize()[..8]))
}

#[cfg(test)]
mod tests {
    use super::parse_shard;

    #[test]
    fn parts_count_from_zero() {
        assert_eq!(parse_shard("0/3"), Ok((0, 3)));
        assert_eq!(parse_shard("2/3"), Ok((2, 3)));
        assert!(parse_shard("3/3").is_err_and(|why| why.contains("0/3 to 2/3")));
        for wrong in ["", "1", "a/3", "0/0", "-1/3"] {
            assert!(parse_shard(wrong).is_err(), "{wrong}");
        }
    }
}
