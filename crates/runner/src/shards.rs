//! A part of the hosts for each of several processes, which together behave as one run.
//!
//! Who has which host follows from its name. A shard is a batch that runs beside the others: as with `serial`, a task with
//! `run_once` runs once in each. Batches and plays begin everywhere when they have ended everywhere, and hosts that failed
//! count together.

use super::run::StopReason;
use super::run_state::lock;
use indexmap::IndexMap;
use kopsrun_cluster::EtcdEndpoint;
use kopsrun_cluster::etcd::shard_barrier::{MeetingError, ShardBarrier, ShardIdentity, SyncPoint};
use kopsrun_journal::{EventSink, HostRecap, LockHolder, MessageLevel, RunEvent};
use kopsrun_language::inventory::HostName;
use kopsrun_language::source_location::{Diagnostic, DiagnosticCause};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Which part of the hosts, and where the processes of the other parts are met.
#[derive(Debug, Clone)]
pub struct ShardOptions {
    /// From 0.
    pub index: u32,
    pub count: u32,
    pub way: EtcdEndpoint,
    /// How long a missing process is waited for.
    pub patience: Duration,
    /// Processes belong together that name the same run.
    pub holder: LockHolder,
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

impl ShardOptions {
    /// The number of the shard that has the host; the same for all versions of kopsrun.
    fn shard_of(&self, host: &str) -> u32 {
        let hash = Sha256::digest(host);
        let number = hash.iter().take(8).fold(0, |n, b| n << 8 | u64::from(*b));
        u32::try_from(number % u64::from(self.count)).expect("less than the count")
    }

    pub(super) fn owns_host(&self, host: &str) -> bool {
        self.shard_of(host) == self.index
    }
}

/// The processes of a run, as one of them sees them.
pub(super) struct ShardGroup {
    shard: ShardOptions,
    meeting: Mutex<Option<Arc<ShardBarrier>>>,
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
        let holder = &shard.holder;
        let run = holder.run.clone();
        let invitation = ShardIdentity {
            place: run.clone(),
            index: shard.index,
            count: shard.count,
            who: format!("{}, process {}", holder.host, holder.pid),
            patience: shard.patience,
            lock: serde_json::to_string(holder).unwrap_or_default(),
        };
        let ours = move |held: &str| {
            serde_json::from_str::<LockHolder>(held).is_ok_and(|holder| holder.run == run)
        };
        let meeting = tokio::select! {
            joined = ShardBarrier::join(&shard.way, invitation, ours) => joined.map_err(stop)?,
            () = cancel.cancelled() => return Err(StopReason::Cancelled),
        };
        let together = Self {
            shard: shard.clone(),
            meeting: Mutex::new(Some(Arc::new(meeting))),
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
        let Some(meeting) = lock(&self.meeting).clone() else {
            return Ok(Vec::new());
        };
        let point = SyncPoint(self.play.load(Ordering::Relaxed), point);
        let said = serde_json::to_value(tally).unwrap_or_default();
        let tell = |text: String| {
            self.sink.emit(RunEvent::Note {
                level: MessageLevel::Warning,
                text,
                host: None,
            });
        };
        let words = tokio::select! {
            words = meeting.wait_at(point, said, &tell) => words.map_err(stop)?,
            () = self.cancel.cancelled() => return Err(StopReason::Cancelled),
        };
        let words = words.into_values().flatten();
        Ok(words
            .filter_map(|said| serde_json::from_value(said).ok())
            .collect())
    }

    /// Go, and tell the others why.
    pub(super) async fn leave(&self, why: &str) {
        let meeting = lock(&self.meeting).take();
        if let Some(meeting) = meeting.and_then(Arc::into_inner) {
            meeting.leave(why).await;
        }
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

/// The run can't go on as one.
fn stop(error: MeetingError) -> StopReason {
    let fault = match &error {
        MeetingError::Locked(held) => {
            lock_error(LockHolder::describe_holder(held)).hint("the lock of a crashed run expires after 30 seconds")
        }
        MeetingError::Taken { .. } => lock_error(error.to_string()),
        MeetingError::Missing(..) => Diagnostic::new(error.to_string())
            .hint("All shards must use the same playbooks, inventory, limit and tags, and the same N.")
            .hint("Run the same command again for all shards. Idempotent tasks that are already done change nothing."),
        MeetingError::Left(..) => Diagnostic::new(error.to_string())
            .hint("See that shard's output for the cause. Fix it, then run the same command again for all shards."),
        _ => Diagnostic::new(error.to_string()),
    };
    StopReason::Fault(fault)
}

fn lock_error(message: String) -> Diagnostic {
    Diagnostic {
        cause: DiagnosticCause::Locked,
        ..Diagnostic::new(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_journal::RunMeta;

    fn shard(index: u32, count: u32) -> ShardOptions {
        ShardOptions {
            index,
            count,
            way: EtcdEndpoint::default(),
            patience: Duration::ZERO,
            holder: LockHolder::from_run(&RunMeta::new("play", &[], Vec::new())),
        }
    }

    #[test]
    fn every_host_has_one_shard_and_keeps_it() {
        let hosts: Vec<String> = (0..10_000).map(|n| format!("node{n}")).collect();
        let mut sizes = vec![0; 7];
        for host in &hosts {
            let takers: Vec<u32> = (0..7).filter(|i| shard(*i, 7).owns_host(host)).collect();
            assert_eq!(takers.len(), 1, "{host}");
            sizes[takers[0] as usize] += 1;
        }
        assert!(sizes.iter().all(|n| (1300..1560).contains(n)), "{sizes:?}");
        // Written down: another version must not move hosts in the middle of a run.
        let three = ["node1", "node2", "node3", "node4"].map(|host| shard(0, 3).shard_of(host));
        assert_eq!(three, [0, 2, 1, 2]);
    }
}
