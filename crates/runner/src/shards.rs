//! A part of the hosts for each of several processes, which together behave as one run.
//!
//! Who has which host follows from its name. A shard is a batch that runs beside the others: as with `serial`, a task with
//! `run_once` runs once in each. Batches and plays begin everywhere when they have ended everywhere, and hosts that failed
//! count together.

use super::run::StopReason;
use futures::future::BoxFuture;
use indexmap::IndexMap;
use kopsrun_journal::{EventSink, HostRecap, MessageLevel, RunEvent};
use kopsrun_language::inventory::HostName;
use kopsrun_language::source_location::Diagnostic;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio_util::sync::CancellationToken;

/// Which part of the hosts, and where the processes of the other parts are met.
#[derive(Clone)]
pub struct ShardOptions {
    /// From 0.
    pub index: u32,
    pub count: u32,
    pub coordinator: Arc<dyn ShardCoordinator>,
}

/// Where the processes of a run wait for each other. An error means that they can't go on as one run.
pub trait ShardCoordinator: Send + Sync {
    fn join(&self, index: u32, count: u32) -> BoxFuture<'_, Result<(), Diagnostic>>;

    /// Waits until all shards have reached this point of this play, and returns their messages.
    fn wait_at<'a>(
        &'a self,
        play: u32,
        point: u32,
        message: Json,
        warn: &'a (dyn Fn(String) + Send + Sync),
    ) -> BoxFuture<'a, Result<Vec<Json>, Diagnostic>>;

    fn leave<'a>(&'a self, why: &'a str) -> BoxFuture<'a, ()>;
}

/// The last point of a play.
const END: u32 = u32::MAX;

/// What a shard tells the others.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ShardTally {
    /// Hosts of the batch, and how many of them failed or were lost in it.
    hosts: usize,
    out: usize,
    /// Nothing more of this playbook may run.
    stop: bool,
    /// Ansible's exit code so far.
    code: u8,
    /// At the end of a playbook: ok, changed, unreachable, failed, skipped, rescued, ignored.
    recap: IndexMap<String, [u32; 7]>,
}

/// The number of the shard that has the host; the same for all versions of kopsrun.
fn shard_of(host: &str, count: u32) -> u32 {
    let hash = Sha256::digest(host);
    let number = hash.iter().take(8).fold(0, |n, b| n << 8 | u64::from(*b));
    u32::try_from(number % u64::from(count)).expect("less than the count")
}

impl ShardOptions {
    pub(super) fn owns_host(&self, host: &str) -> bool {
        shard_of(host, self.count) == self.index
    }
}

/// The processes of a run, as one of them sees them.
pub(super) struct ShardGroup {
    shard: ShardOptions,
    play: AtomicU32,
    sink: Arc<dyn EventSink>,
    cancel: CancellationToken,
}

impl ShardGroup {
    /// Wait until all are there.
    pub(super) async fn join(
        shard: &ShardOptions,
        sink: &Arc<dyn EventSink>,
        cancel: &CancellationToken,
    ) -> Result<Self, StopReason> {
        tokio::select! {
            joined = shard.coordinator.join(shard.index, shard.count) => joined.map_err(StopReason::Fault)?,
            () = cancel.cancelled() => return Err(StopReason::Cancelled),
        }
        let together = Self {
            shard: shard.clone(),
            play: AtomicU32::new(0),
            sink: Arc::clone(sink),
            cancel: cancel.clone(),
        };
        together.wait_at_barrier(0, &ShardTally::default()).await?;
        Ok(together)
    }

    /// Those of the hosts that are for this process.
    pub(super) fn own_hosts(&self, hosts: &[HostName]) -> Vec<HostName> {
        let own = hosts.iter().filter(|host| self.shard.owns_host(host));
        own.cloned().collect()
    }

    /// A batch has ended here, with so many of its hosts out: how many there are, and are out, in all shards.
    pub(super) async fn after_batch(
        &self,
        batch: usize,
        hosts: usize,
        out: usize,
    ) -> Result<(usize, usize), StopReason> {
        let tally = ShardTally {
            hosts,
            out,
            ..ShardTally::default()
        };
        // 0 is the beginning of the run.
        let point = u32::try_from(batch).unwrap_or(END - 1) + 1;
        let all = self.wait_at_barrier(point, &tally).await?;
        Ok(all.iter().fold((0, 0), |(hosts, out), tally| {
            (hosts + tally.hosts, out + tally.out)
        }))
    }

    /// A play has ended here; false: it ended the playbook, here or elsewhere.
    pub(super) async fn after_play(&self, goes_on: bool) -> Result<bool, StopReason> {
        let tally = ShardTally {
            stop: !goes_on,
            ..ShardTally::default()
        };
        let all = self.wait_at_barrier(END, &tally).await?;
        self.play.fetch_add(1, Ordering::Relaxed);
        Ok(!all.iter().any(|tally| tally.stop))
    }

    /// The playbook has ended everywhere: the exit code of all, and for the first shard the recap of all hosts, in the order of
    /// the inventory.
    pub(super) async fn after_playbook(
        &self,
        own: &IndexMap<String, HostRecap>,
        code: u8,
        order: &[HostName],
    ) -> Result<(u8, IndexMap<String, HostRecap>), StopReason> {
        let recap = own
            .iter()
            .map(|(host, counts)| (host.clone(), pack(*counts)));
        let tally = ShardTally {
            code,
            recap: recap.collect(),
            ..ShardTally::default()
        };
        let all = self.wait_at_barrier(END, &tally).await?;
        self.play.fetch_add(1, Ordering::Relaxed);
        // Ansible's: 4 unreachable counts more than 2 failed.
        let code = all.iter().map(|tally| tally.code).max().unwrap_or(code);
        if self.shard.index != 0 {
            return Ok((code, own.clone()));
        }
        let all = all.into_iter().flat_map(|tally| tally.recap);
        let mut all: IndexMap<String, HostRecap> =
            all.map(|(host, counts)| (host, unpack(counts))).collect();
        let ordered = order
            .iter()
            .filter_map(|host| all.shift_remove_entry(&**host));
        let mut table: IndexMap<String, HostRecap> = ordered.collect();
        all.sort_keys();
        table.extend(all);
        Ok((code, table))
    }

    async fn wait_at_barrier(
        &self,
        point: u32,
        tally: &ShardTally,
    ) -> Result<Vec<ShardTally>, StopReason> {
        let play = self.play.load(Ordering::Relaxed);
        let said = serde_json::to_value(tally).unwrap_or_default();
        let tell = |text: String| {
            self.sink.emit(RunEvent::Note {
                level: MessageLevel::Warning,
                text,
                host: None,
            });
        };
        let words = tokio::select! {
            words = self.shard.coordinator.wait_at(play, point, said, &tell) => words.map_err(StopReason::Fault)?,
            () = self.cancel.cancelled() => return Err(StopReason::Cancelled),
        };
        Ok(words
            .into_iter()
            .filter_map(|said| serde_json::from_value(said).ok())
            .collect())
    }

    /// Go, and tell the others why.
    pub(super) async fn leave(&self, why: &str) {
        self.shard.coordinator.leave(why).await;
    }
}

fn pack(c: HostRecap) -> [u32; 7] {
    [
        c.ok,
        c.changed,
        c.unreachable,
        c.failed,
        c.skipped,
        c.rescued,
        c.ignored,
    ]
}

fn unpack([ok, changed, unreachable, failed, skipped, rescued, ignored]: [u32; 7]) -> HostRecap {
    HostRecap {
        ok,
        changed,
        unreachable,
        failed,
        skipped,
        rescued,
        ignored,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_has_one_shard_and_keeps_it() {
        let hosts: Vec<String> = (0..10_000).map(|n| format!("node{n}")).collect();
        let mut sizes = vec![0; 7];
        for host in &hosts {
            sizes[shard_of(host, 7) as usize] += 1;
        }
        assert!(sizes.iter().all(|n| (1300..1560).contains(n)), "{sizes:?}");
        // Written down: another version must not move hosts in the middle of a run.
        let three = ["node1", "node2", "node3", "node4"].map(|host| shard_of(host, 3));
        assert_eq!(three, [0, 2, 1, 2]);
    }
}
