//! A barrier in etcd for the shards of one run. It records which shards are running, how far each
//! has come, and what they share.
//!
//! Each shard has one key with all that it has published. The key expires with its process. So
//! every read is consistent, a dead run leaves nothing behind, and a restarted shard publishes
//! everything again.

use crate::error::EtcdError;
use crate::etcd::cluster_lock::KEY as LOCK;
use crate::etcd::etcd_endpoint::{EtcdEndpoint, call};
use etcd_client::{
    Client, Compare, CompareOp, GetOptions, PutOptions, Txn, TxnOp, TxnOpResponse, WatchOptions,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// A shard's key expires after this long without renewal.
const TTL: Duration = Duration::from_secs(15);
/// A wait shorter than this is not reported.
const MIN_REPORTED_WAIT: Duration = Duration::from_secs(10);

/// A point that all shards of a run pass, in order: the numbers of a play and of a batch in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SyncPoint(pub u32, pub u32);

/// Identifies one shard of a run.
#[derive(Debug, Clone)]
pub struct ShardIdentity {
    /// Shards with the same `place` wait for each other.
    pub place: String,
    /// The shard's number, from 0.
    pub index: u32,
    pub count: u32,
    /// The shard's name in the messages of other shards: `node1, process 12`.
    pub who: String,
    /// The longest time to wait for a missing shard.
    pub patience: Duration,
    /// The value of the cluster lock while any shard is running.
    pub lock: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct ShardState {
    who: String,
    /// Distinguishes two processes that had the same shard number.
    session: u64,
    /// The values that the shard has published, each with its point.
    said: Vec<(SyncPoint, Value)>,
    /// The reason why the shard has ended, also after success. `None` while it runs. Its key stays
    /// briefly, for shards that haven't read it yet.
    left: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum MeetingError {
    #[error("shard {index} of {count} is already running: {who}")]
    Taken { index: u32, count: u32, who: String },
    /// Another run holds the cluster lock, with this value.
    #[error("the cluster is locked: {0}")]
    Locked(String),
    #[error("{} missing for {} s", describe_missing(.0), .1.as_secs())]
    Missing(Vec<(u32, Option<String>)>, Duration),
    #[error("shard {0} has stopped: {1}")]
    Left(u32, String),
    #[error("this shard's etcd lease expired after {} s without renewal, so the other shards consider it dead", TTL.as_secs())]
    Forgotten,
    #[error(transparent)]
    Etcd(#[from] EtcdError),
}

fn describe_missing(missing: &[(u32, Option<String>)]) -> String {
    let names: Vec<String> = missing
        .iter()
        .map(|(index, who)| match who {
            Some(who) => format!("{index} ({who})"),
            None => index.to_string(),
        })
        .collect();
    let (noun, verb) = match names.len() {
        1 => ("shard", "is"),
        _ => ("shards", "are"),
    };
    format!("{noun} {} {verb}", names.join(", "))
}

/// One shard's handle on the barrier.
pub struct ShardBarrier {
    client: Client,
    identity: ShardIdentity,
    lease: i64,
    shard_state: Mutex<ShardState>,
    /// The shards of an earlier run, by number and session.
    old: BTreeMap<u32, u64>,
    /// The last known process of each shard.
    seen: Mutex<BTreeMap<u32, String>>,
    keepalive: JoinHandle<()>,
}

impl ShardBarrier {
    /// Registers this shard, and takes the cluster lock together with the others. `ours` recognises
    /// this run's lock value.
    ///
    /// # Errors
    /// This shard is already running, another run holds the cluster lock, or etcd fails.
    pub async fn join(
        endpoint: &EtcdEndpoint,
        identity: ShardIdentity,
        ours: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<Self, MeetingError> {
        let client = endpoint.connect().await?;
        let ttl = TTL.as_secs().cast_signed();
        let grant = || async { client.lease_client().grant(ttl, None).await };
        let lease = call("get a lease", grant).await?.id();

        let shard_state = ShardState {
            who: identity.who.clone(),
            session: rand::random(),
            said: Vec::new(),
            left: None,
        };

        let ours = Arc::new(ours);
        lock(&client, lease, &identity.lock, ours.as_ref()).await?;
        let keepalive = tokio::spawn(keep_lease_alive(
            client.clone(),
            lease,
            identity.lock.clone(),
            ours,
        ));

        let mut barrier = Self {
            client,
            identity,
            lease,
            shard_state: Mutex::new(shard_state),
            old: BTreeMap::new(),
            seen: Mutex::default(),
            keepalive,
        };
        barrier.register().await?;

        // Shards that have already ended belong to an earlier run.
        let (_, shard_states) = barrier.shard_states().await?;
        let gone = shard_states
            .into_iter()
            .filter(|(_, shard_state)| shard_state.left.is_some());
        barrier.old = gone
            .map(|(index, shard_state)| (index, shard_state.session))
            .collect();
        Ok(barrier)
    }

    fn folder(&self) -> String {
        format!("/kopsrun/shards/{}/", self.identity.place)
    }

    fn key(&self) -> String {
        format!("{}{}", self.folder(), self.identity.index)
    }

    fn session(&self) -> u64 {
        self.lock_state().session
    }

    fn lock_state(&self) -> MutexGuard<'_, ShardState> {
        self.shard_state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn serialize_state(&self) -> String {
        serde_json::to_string(&*self.lock_state()).unwrap_or_default()
    }

    /// Creates this shard's key. The key of an ended shard is replaced at once, that of a dead one
    /// after its lease expires.
    async fn register(&self) -> Result<(), MeetingError> {
        let begin = Instant::now();
        let key = self.key();
        let mut expected = 0;
        loop {
            let options = PutOptions::new().with_lease(self.lease);
            let txn = Txn::new()
                .when([Compare::mod_revision(
                    key.as_str(),
                    CompareOp::Equal,
                    expected,
                )])
                .and_then([TxnOp::put(
                    key.as_str(),
                    self.serialize_state(),
                    Some(options),
                )])
                .or_else([TxnOp::get(key.as_str(), None)]);
            let Some((revision, held)) = self.attempt("register the shard", txn).await? else {
                return Ok(());
            };

            expected = match serde_json::from_str::<ShardState>(&held) {
                // The response to an earlier try was lost.
                Ok(shard_state) if shard_state.session == self.session() => return Ok(()),
                Ok(shard_state) if shard_state.left.is_none() => {
                    if begin.elapsed() > TTL * 2 {
                        return Err(MeetingError::Taken {
                            index: self.identity.index,
                            count: self.identity.count,
                            who: shard_state.who,
                        });
                    }
                    sleep(Duration::from_millis(500)).await;
                    0
                }
                _ => revision,
            };
        }
    }

    /// Runs a transaction: see [`attempt`].
    async fn attempt(&self, what: &str, txn: Txn) -> Result<Option<(i64, String)>, EtcdError> {
        attempt(&self.client, what, txn).await
    }

    /// Publishes `said` at a point, waits for all shards, and returns their values. A shard that
    /// skipped the point has `None`. `report` is called when the wait gets long or a shard is
    /// missing.
    ///
    /// # Errors
    /// A shard has stopped or stays missing, this shard's lease has expired, or etcd fails.
    pub async fn wait_at(
        &self,
        point: SyncPoint,
        said: Value,
        report: &(dyn Fn(String) + Send + Sync),
    ) -> Result<BTreeMap<u32, Option<Value>>, MeetingError> {
        self.lock_state().said.push((point, said));
        self.write().await?;

        let begin = Instant::now();
        let mut last_report = String::new();
        let mut absent: Option<Instant> = None;
        loop {
            let (revision, shard_states) = self.shard_states().await?;
            if let Some(values) = read_point(&shard_states, self.identity.count, point)? {
                return Ok(values);
            }

            let missing = self.missing_shards(&shard_states);
            absent = (!missing.is_empty()).then(|| absent.unwrap_or_else(Instant::now));
            if absent.is_some_and(|since| since.elapsed() > self.identity.patience) {
                return Err(MeetingError::Missing(missing, self.identity.patience));
            }

            let text = self.describe_wait(&missing);
            if text != last_report
                && (begin.elapsed() > MIN_REPORTED_WAIT || missing.iter().any(|(_, w)| w.is_some()))
            {
                report(text.clone());
                last_report = text;
            }
            self.change(revision).await;
        }
    }

    fn describe_wait(&self, missing: &[(u32, Option<String>)]) -> String {
        match missing {
            [] => "waiting for the other shards, which are still running".to_owned(),
            _ => format!(
                "{} missing; waiting up to {} s for a start or restart",
                self::describe_missing(missing),
                self.identity.patience.as_secs()
            ),
        }
    }

    /// Returns the shards that have no key, each with its last known process.
    fn missing_shards(
        &self,
        shard_states: &BTreeMap<u32, ShardState>,
    ) -> Vec<(u32, Option<String>)> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        for (index, shard_state) in shard_states {
            seen.insert(*index, shard_state.who.clone());
        }
        (0..self.identity.count)
            .filter(|index| !shard_states.contains_key(index))
            .map(|index| (index, seen.get(&index).cloned()))
            .collect()
    }

    /// Writes this shard's key, if its lease still owns it.
    async fn write(&self) -> Result<(), MeetingError> {
        let key = self.key();
        let options = PutOptions::new().with_lease(self.lease);
        let txn = Txn::new()
            .when([Compare::lease(key.as_str(), CompareOp::Equal, self.lease)])
            .and_then([TxnOp::put(
                key.as_str(),
                self.serialize_state(),
                Some(options),
            )]);
        match self.attempt("publish the shard state", txn).await? {
            None => Ok(()),
            Some(_) => Err(MeetingError::Forgotten),
        }
    }

    /// Returns the current revision, and the states of this run's shards.
    async fn shard_states(&self) -> Result<(i64, BTreeMap<u32, ShardState>), EtcdError> {
        let folder = self.folder();
        let get = || async {
            let options = GetOptions::new().with_prefix();
            let mut client = self.client.kv_client();
            client.get(folder.as_str(), Some(options)).await
        };
        let response = call("read the state of the other shards", get).await?;
        let revision = response
            .header()
            .map_or(0, etcd_client::ResponseHeader::revision);
        let shard_states = response.kvs().iter().filter_map(|kv| {
            let index = kv.key_str().ok()?.strip_prefix(&folder)?.parse().ok()?;
            let shard_state: ShardState = serde_json::from_slice(kv.value()).ok()?;
            (self.old.get(&index) != Some(&shard_state.session)).then_some((index, shard_state))
        });
        Ok((revision, shard_states.collect()))
    }

    /// Returns when a shard's key has changed after `revision`, or after two seconds at most.
    async fn change(&self, revision: i64) {
        let options = WatchOptions::new()
            .with_prefix()
            .with_start_revision(revision + 1);
        let watch = async {
            let mut client = self.client.watch_client();
            let mut stream = client.watch(self.folder(), Some(options)).await.ok()?;
            loop {
                let response = stream.message().await.ok()??;
                if !response.events().is_empty() {
                    return Some(());
                }
            }
        };
        if let Ok(None) = timeout(Duration::from_secs(2), watch).await {
            // The watch failed, so the caller polls instead.
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Leaves the barrier, and publishes the reason.
    pub async fn leave(self, why: &str) {
        self.keepalive.abort();
        self.lock_state().left = Some(why.to_owned());
        // If this write fails, the other shards see the key expire.
        self.write().await.ok();
        let unlock = Txn::new()
            .when([Compare::lease(LOCK, CompareOp::Equal, self.lease)])
            .and_then([TxnOp::delete(LOCK, None)]);
        self.attempt("release the cluster lock", unlock).await.ok();
    }
}

impl Drop for ShardBarrier {
    fn drop(&mut self) {
        self.keepalive.abort();
    }
}

/// Returns each shard's value at the point, or `None` until all shards have reached it.
fn read_point(
    shard_states: &BTreeMap<u32, ShardState>,
    count: u32,
    point: SyncPoint,
) -> Result<Option<BTreeMap<u32, Option<Value>>>, MeetingError> {
    let mut values = BTreeMap::new();
    for (index, shard_state) in shard_states {
        if shard_state.said.iter().any(|(at, _)| *at >= point) {
            let entry = shard_state.said.iter().find(|(at, _)| *at == point);
            values.insert(*index, entry.map(|(_, value)| value.clone()));
        } else if let Some(why) = &shard_state.left {
            return Err(MeetingError::Left(*index, why.clone()));
        }
    }
    Ok((values.len() == count as usize).then_some(values))
}

/// Runs a transaction, and returns `None` if it succeeded. Otherwise returns the revision and value
/// of the conflicting key, or revision 0 if there is no such key.
async fn attempt(
    client: &Client,
    what: &str,
    txn: Txn,
) -> Result<Option<(i64, String)>, EtcdError> {
    let ask = || async { client.kv_client().txn(txn.clone()).await };
    let response = call(what, ask).await?;
    if response.succeeded() {
        return Ok(None);
    }

    let found = response.op_responses().into_iter().find_map(|op| match op {
        TxnOpResponse::Get(get) => get.kvs().first().map(|kv| {
            let value = String::from_utf8_lossy(kv.value()).into_owned();
            (kv.mod_revision(), value)
        }),
        _ => None,
    });
    Ok(Some(found.unwrap_or_default()))
}

/// Takes the cluster lock, unless another process of this run already holds it.
async fn lock(
    client: &Client,
    lease: i64,
    value: &str,
    ours: &(dyn Fn(&str) -> bool + Send + Sync),
) -> Result<(), MeetingError> {
    let options = PutOptions::new().with_lease(lease);
    let txn = Txn::new()
        .when([Compare::version(LOCK, CompareOp::Equal, 0)])
        .and_then([TxnOp::put(LOCK, value, Some(options))])
        .or_else([TxnOp::get(LOCK, None)]);
    match attempt(client, "take the cluster lock", txn).await? {
        Some((_, held)) if !ours(&held) => Err(MeetingError::Locked(held)),
        _ => Ok(()),
    }
}

/// Renews the lease, and takes over the cluster lock when the process that held it is gone.
async fn keep_lease_alive(
    client: Client,
    lease: i64,
    value: String,
    ours: Arc<impl Fn(&str) -> bool + Send + Sync + 'static>,
) {
    loop {
        sleep(TTL / 5).await;
        let renew = || async { client.lease_client().keep_alive(lease).await };
        // A failure is noticed when the shard's key is next written.
        call("renew the lease", renew).await.ok();
        lock(&client, lease, &value, ours.as_ref()).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard_state(said: &[SyncPoint], left: Option<&str>) -> ShardState {
        ShardState {
            who: "somebody".to_owned(),
            session: 1,
            said: said.iter().map(|at| (*at, Value::from(at.1))).collect(),
            left: left.map(str::to_owned),
        }
    }

    #[test]
    fn point_is_passed_only_when_all_shards_reach_it() {
        let at = SyncPoint(1, 0);
        let mut shard_states = BTreeMap::from([
            (0, shard_state(&[at], None)),
            (1, shard_state(&[SyncPoint(0, 0)], None)),
        ]);
        assert!(
            read_point(&shard_states, 2, at)
                .expect("nobody left")
                .is_none()
        );

        // A shard that is already past the point had no such batch.
        shard_states.insert(
            1,
            shard_state(&[SyncPoint(0, 0), SyncPoint(1, 9)], Some("done")),
        );
        let words = read_point(&shard_states, 2, at)
            .expect("both came")
            .expect("words");
        assert_eq!(words, BTreeMap::from([(0, Some(0.into())), (1, None)]));
        assert!(
            read_point(&shard_states, 3, at)
                .expect("nobody left")
                .is_none()
        );

        shard_states.insert(2, shard_state(&[], Some("Ctrl-C")));
        let error = read_point(&shard_states, 3, at).expect_err("one went early");
        assert_eq!(error.to_string(), "shard 2 has stopped: Ctrl-C");
    }

    #[test]
    fn missing_shards_are_named() {
        let one = MeetingError::Missing(vec![(1, Some("n, process 2".into()))], MIN_REPORTED_WAIT);
        assert_eq!(
            one.to_string(),
            "shard 1 (n, process 2) is missing for 10 s"
        );
        let two = MeetingError::Missing(vec![(0, None), (2, None)], MIN_REPORTED_WAIT);
        assert_eq!(two.to_string(), "shards 0, 2 are missing for 10 s");
    }
}
