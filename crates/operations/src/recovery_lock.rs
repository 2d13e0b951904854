//! Keeps two controllers from replacing etcd's data at once. The cluster lock needs a quorum, so this
//! lock is a file on each etcd host. Its holder changes it all the time, and needs no clock of a host.

use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_journal::{EventSink, LockHolder, is_dead};
use kopsrun_state::{ClusterState, StateReader};
use kopsrun_step_engine::first_answers::collect_answers;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationError, RunContext, groups, pause};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

const RENEWAL: Duration = Duration::from_secs(2);
/// A lock that doesn't change for so long has lost its holder.
const EXPIRY: Duration = Duration::from_secs(12);
/// The time to wait for each further host after one has answered. A dead host is not locked.
const NEXT_HOST_LIMIT: Duration = Duration::from_millis(500);

/// Runs `work` under the lock, unless it only plans, or is a part of another run.
pub(crate) async fn with_host_lock(
    cx: &RunContext,
    work: impl Future<Output = Result<OperationReport, OperationStop>>,
) -> Result<OperationReport, OperationStop> {
    if cx.mode.plan_only || cx.run.meta().parent.is_some() || cx.site.recording.is_some() {
        return work.await;
    }

    let release = CancellationToken::new();
    let mut renewals = Vec::new();
    let locking = Box::pin(lock_hosts(cx, &release, &mut renewals));
    let ended = match cx.read_before_steps(locking).await {
        Ok(()) => work.await,
        Err(stop) => Err(stop),
    };
    release.cancel();
    let _expires_otherwise = timeout(RENEWAL * 2, join_all(renewals)).await;
    ended
}

/// Locks the hosts in the order of their names, so that one of two controllers gets them all.
async fn lock_hosts(
    cx: &RunContext,
    release: &CancellationToken,
    renewals: &mut Vec<JoinHandle<()>>,
) -> Result<(), OperationStop> {
    let logins = groups::etcd_hosts(&cx.site).into_iter().map(|host| {
        let site = cx.site.clone();
        async move { site.host(&host).await.ok() }
    });
    let logins: Vec<_> = logins.collect();
    let mut remotes = collect_answers(logins, NEXT_HOST_LIMIT).await;
    remotes.sort_by(|one, other| one.name.cmp(&other.name));

    let holder = serde_json::json!(LockHolder::from_run(cx.run.meta())).to_string();
    let mut dead_holder = None;
    for remote in remotes {
        let lock = HostLock {
            remote,
            holder: holder.clone(),
        };
        if lock.take(cx, &mut dead_holder).await? {
            renewals.push(tokio::spawn(lock.renew(release.clone())));
        }
    }
    Ok(())
}

struct HostLock {
    remote: RemoteHost,
    holder: String,
}

impl HostLock {
    fn format_value(&self, count: u64) -> String {
        format!("{count} {}", self.holder)
    }

    /// Returns the value that the lock has afterwards, or `None` if the host fails.
    async fn swap(&self, old: &str, new: &str) -> Option<String> {
        let values = [("OLD", old), ("NEW", new)];
        let values =
            BTreeMap::from(values.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let script = include_str!("recovery_lock.sh");
        self.remote.script_with(&values, script).await.ok()
    }

    /// Takes the lock, or refuses if its holder is alive. Returns false if the host can't keep a
    /// lock, which must not prevent a recovery. `dead_holder` is one whose lock has expired.
    async fn take(
        &self,
        cx: &RunContext,
        dead_holder: &mut Option<String>,
    ) -> Result<bool, OperationStop> {
        let own = self.format_value(0);
        let Some(held) = self.swap("", &own).await else {
            return Ok(false);
        };
        if held == own {
            return Ok(true);
        }

        let (_, holder) = held.split_once(' ').unwrap_or_default();
        let is_stale = dead_holder.as_deref() == Some(holder)
            || serde_json::from_str::<LockHolder>(holder).is_ok_and(|holder| {
                holder.run == cx.run.id() || is_dead(&cx.site.runs, &holder.run)
            });
        let until = Instant::now() + if is_stale { Duration::ZERO } else { EXPIRY };
        loop {
            let old = if Instant::now() < until { "" } else { &held };
            match self.swap(old, &own).await {
                None => return Ok(false),
                Some(now) if now == own => break,
                Some(now) if now == held => {}
                Some(now) => return Err(refuse_second_recovery(&now)),
            }
            cx.progress("checking whether another recovery still runs".to_owned());
            pause("the lock of another recovery", RENEWAL / 2).await;
        }
        *dead_holder = Some(holder.to_owned());
        Ok(true)
    }

    async fn renew(self, release: CancellationToken) {
        let mut value = self.format_value(0);
        for count in 1.. {
            if timeout(RENEWAL, release.cancelled()).await.is_ok() {
                break;
            }
            // The answer to an earlier renewal may have been lost.
            match self.swap(&value, &self.format_value(count)).await {
                Some(now) if now.ends_with(&self.holder) => value = now,
                _ => {}
            }
        }
        self.swap(&value, "").await;
    }
}

fn refuse_second_recovery(value: &str) -> OperationStop {
    let (_, holder) = value.split_once(' ').unwrap_or_default();
    let why = OperationError::new(LockHolder::describe_holder(holder));
    OperationStop::Locked(why.hint("wait for that run to finish, or stop it with Ctrl-C"))
}

/// Refuses if etcd has a quorum again on `hosts`. It may have come back while a question waited.
pub(crate) async fn refuse_returned_quorum(
    cx: &RunContext,
    hosts: &[String],
) -> Result<(), OperationStop> {
    let has_quorum = |state: &ClusterState| Ok(state.etcd_census(hosts)?.quorum.is_some());
    if !StateReader::new(&cx.with_new_clients())
        .decide(has_quorum)
        .await?
    {
        return Ok(());
    }
    let why =
        OperationError::new("etcd has quorum again since the plan was shown; nothing was changed");
    Err(why
        .hint(suggest_command(
            "see what is left to do",
            "kopsrun recover --plan",
        ))
        .into())
}
