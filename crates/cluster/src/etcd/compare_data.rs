//! Checks that etcd members have the same data. Raft only makes their logs equal: a bad disk or a
//! bug can still change one database, and by default etcd raises no alarm for that
//! (<https://etcd.io/docs/v3.6/op-guide/data_corruption/>).

use crate::error::EtcdError;
use crate::etcd::etcd_client::{CALL_LIMIT, EtcdCluster};
use crate::etcd::member::{ClusterView, EtcdMember};
use etcd_client::GetOptions;
use futures::future::{join_all, try_join_all};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The limit of comparisons. A compaction during one can make equal members look different, so a
/// difference counts only when it is seen twice in a row.
const MAX_ROUNDS: usize = 6;
const PAUSE: Duration = Duration::from_millis(250);
/// The most keys in one response.
const PAGE_KEYS: i64 = 300;
/// The most bytes in one response. A value has at most 1.5 MiB by default.
const PAGE_BYTES: usize = 512 << 20;
/// The largest database, in bytes in use, for which a learner's values are compared too, and not
/// only its keys and their revisions. All values pass through SSH twice.
const SMALL_DATABASE: i64 = 64 << 20;
/// The memory limit for the keys of one member, in bytes. It is enough for three million keys of
/// Kubernetes.
const MAX_KEY_BYTES: usize = 640 << 20;
/// The bytes of memory that a key needs in addition to its name.
const KEY_OVERHEAD: usize = 128;
const MAX_SHOWN: usize = 10;

/// The members, grouped by equal data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataComparison {
    pub revision: i64,
    /// The members of a group have the same data. The largest group comes first.
    pub groups: Vec<Vec<EtcdMember>>,
}

impl DataComparison {
    pub fn is_equal(&self) -> bool {
        self.groups.len() <= 1
    }

    /// Returns the members that differ from a group of at least `quorum` members. Returns `None` if
    /// the members differ and there is no such group.
    pub fn list_outliers(&self, quorum: usize) -> Option<Vec<EtcdMember>> {
        match self.groups.as_slice() {
            [] | [_] => Some(Vec::new()),
            [largest, others @ ..] => (largest.len() >= quorum).then(|| others.concat()),
        }
    }
}

/// Maps each key to a hash of its revisions, lease and value.
type KeyHashes = BTreeMap<Vec<u8>, [u8; 32]>;

#[derive(PartialEq)]
enum DataFingerprint {
    /// etcd's own hash, which also covers the history.
    History(u32),
    Keys(KeyHashes),
    /// This member doesn't have the revision, so it equals no other.
    Unique(u64),
}

impl EtcdCluster {
    /// Compares the data of the healthy voters of `view`. Without a quorum, no voter is healthy.
    ///
    /// # Errors
    /// A voter no longer answers, or the result changes with each comparison.
    pub async fn compare_voters(&self, view: &ClusterView) -> Result<DataComparison, EtcdError> {
        let healthy = view.members.iter().filter(|seen| seen.healthy());
        let mut voters: Vec<_> = healthy.map(|seen| seen.member.clone()).collect();
        voters.sort_by(|a, b| a.name.cmp(&b.name));
        self.compare_data(&voters).await
    }

    /// Compares the data of `voters`. A difference or an error must occur twice in a row to count.
    pub(crate) async fn compare_data(
        &self,
        voters: &[EtcdMember],
    ) -> Result<DataComparison, EtcdError> {
        let mut earlier: Option<Result<DataComparison, EtcdError>> = None;
        for _ in 0..MAX_ROUNDS {
            match (self.compare_once(voters).await, &earlier) {
                (Ok(now), _) if now.is_equal() => return Ok(now),
                (Ok(now), Some(Ok(earlier))) if now.groups == earlier.groups => return Ok(now),
                (Err(error), Some(Err(_))) => return Err(error),
                (now, _) => earlier = Some(now),
            }
            sleep(PAUSE).await;
        }
        Err(EtcdError::Refused(
            "each comparison of the members' data has another result".to_owned(),
        ))
    }

    async fn compare_once(&self, voters: &[EtcdMember]) -> Result<DataComparison, EtcdError> {
        let read_revisions = || try_join_all(voters.iter().map(|voter| self.read_revision(voter)));
        let mut first = read_revisions().await?;
        first.sort_unstable();
        // A member that has lost or repeated writes counts revisions differently. The median is a
        // revision that most members have.
        let revision = first
            .get(first.len().saturating_sub(1) / 2)
            .copied()
            .unwrap_or_default();
        if voters.len() < 2 {
            return Ok(DataComparison {
                revision,
                groups: vec![voters.to_vec()],
            });
        }

        // These reads are linearizable, so no member may now be behind a revision that any member
        // has shown before.
        let second = read_revisions().await?;
        let is_behind: Vec<_> = second
            .iter()
            .map(|latest| Some(latest) < first.last())
            .collect();
        let fingerprints = is_behind
            .into_iter()
            .zip(self.read_fingerprints(voters, revision).await?);
        Ok(DataComparison {
            revision,
            groups: group_by_equality(voters, fingerprints),
        })
    }

    async fn read_fingerprints(
        &self,
        voters: &[EtcdMember],
        revision: i64,
    ) -> Result<Vec<DataFingerprint>, EtcdError> {
        let hashes = join_all(voters.iter().map(|voter| self.hash_kv(voter, revision))).await;
        let hashes: Vec<_> = hashes
            .into_iter()
            .map(allow_missing_revision)
            .collect::<Result<_, _>>()?;
        let starts: BTreeSet<_> = hashes.iter().flatten().map(|(_, start)| *start).collect();

        // Hashes of histories that begin at different revisions can't be compared. Old etcd
        // releases also return no hash right after a compaction.
        let is_comparable = starts.len() == 1 && hashes.iter().all(Option::is_some);
        try_join_all(voters.iter().zip(hashes).map(|(voter, hash)| async move {
            if is_comparable && let Some((hash, _)) = hash {
                return Ok(DataFingerprint::History(hash));
            }
            let keys = allow_missing_revision(self.read_keys(voter, revision, true).await)?;
            Ok(keys.map_or(DataFingerprint::Unique(voter.id), DataFingerprint::Keys))
        }))
        .await
    }

    /// Describes in one sentence which members differ, and in which keys. Reads all data of one
    /// member of each group.
    pub async fn describe_difference(&self, found: &DataComparison) -> String {
        let samples: Vec<_> = found
            .groups
            .iter()
            .filter_map(|group| group.first())
            .collect();
        let mut keys = None;
        // A write that one member has lost may come after the revision that all have, so also try
        // revision 0, which means each member's newest.
        for revision in [found.revision, 0] {
            let read = join_all(
                samples
                    .iter()
                    .map(|member| self.read_keys(member, revision, true)),
            )
            .await;
            let readable: Vec<_> = read.into_iter().flatten().collect();
            keys = describe_differing_keys(&readable);
            if keys.is_some() {
                break;
            }
        }

        let names = |group: &Vec<EtcdMember>| {
            group
                .iter()
                .map(EtcdMember::label)
                .collect::<Vec<_>>()
                .join(", ")
        };
        let groups: Vec<_> = found.groups.iter().map(names).collect();
        format!(
            "the etcd members have different data ({}), in {}",
            groups.join(" against "),
            keys.unwrap_or_else(|| "their revisions or their history".to_owned())
        )
    }

    /// Compares a learner with a voter, key by key, because etcd gives no hash of a learner.
    /// Succeeds at once if `id` is not a learner.
    ///
    /// `revision` starts at 0, and keeps the compared revision for the next try: a learner that
    /// lags steadily never has the newest one.
    ///
    /// # Errors
    /// [`EtcdError::Refused`] if the data differs. Other errors may be temporary, as when the
    /// learner is slightly behind.
    pub(crate) async fn check_learner_data(
        &self,
        id: u64,
        revision: &AtomicI64,
    ) -> Result<(), EtcdError> {
        let view = self.cluster_view().await?;
        let Some(learner) = view.by_id(id).filter(|seen| seen.member.learner) else {
            return Ok(());
        };

        // The learner has a copy of the leader's data, so a follower is the better comparison.
        let healthy = view.members.iter().filter(|seen| seen.healthy());
        let voter = healthy.min_by_key(|seen| view.leader == Some(seen.member.id));
        let Some((voter, status)) =
            voter.and_then(|seen| Some((&seen.member, seen.status.as_ref()?)))
        else {
            return Err(EtcdError::Unreachable("no voter is healthy".to_owned()));
        };

        let wanted = match revision.load(Ordering::Relaxed) {
            0 => status.revision,
            kept => kept,
        };
        let read = |member| self.read_keys(member, wanted, status.db_in_use <= SMALL_DATABASE);
        let keys = try_join_all([read(&learner.member), read(voter)]).await;
        let is_gone = matches!(&keys, Err(error) if error.message_contains("has been compacted"));
        revision.store(if is_gone { 0 } else { wanted }, Ordering::Relaxed);

        let keys = keys?;
        describe_differing_keys(&keys).map_or(Ok(()), |keys| {
            Err(EtcdError::Refused(format!(
                "the learner {} was not promoted: it differs from {} in {keys}",
                learner.member.label(),
                voter.label()
            )))
        })
    }

    async fn read_revision(&self, voter: &EtcdMember) -> Result<i64, EtcdError> {
        let answer = self.read_range(voter, b"health", GetOptions::new()).await?;
        Ok(answer
            .header()
            .map_or(0, etcd_client::ResponseHeader::revision))
    }

    async fn read_keys(
        &self,
        member: &EtcdMember,
        revision: i64,
        with_values: bool,
    ) -> Result<KeyHashes, EtcdError> {
        let mut options = GetOptions::new()
            .with_from_key()
            .with_serializable()
            .with_revision(revision)
            .with_limit(PAGE_KEYS);
        if !with_values {
            options = options.with_keys_only();
        }

        let mut keys = KeyHashes::new();
        let mut from = vec![0];
        let mut bytes = 0;
        loop {
            let page = self.read_range(member, &from, options.clone()).await?;
            for pair in page.kvs() {
                bytes += pair.key().len() + KEY_OVERHEAD;
                if bytes > MAX_KEY_BYTES {
                    return Err(EtcdError::Refused(format!(
                        "{} has too many keys to compare: their list takes more than {} MiB",
                        member.label(),
                        MAX_KEY_BYTES >> 20
                    )));
                }

                let numbers = [
                    pair.create_revision(),
                    pair.mod_revision(),
                    pair.version(),
                    pair.lease(),
                ];
                let hash = Sha256::new_with_prefix(numbers.map(i64::to_be_bytes).concat())
                    .chain_update(pair.value());
                keys.insert(pair.key().to_vec(), hash.finalize().into());
            }

            match page.kvs().last() {
                Some(last) if page.more() && *last.key() >= *from => {
                    from = [last.key(), &[0]].concat();
                }
                _ => return Ok(keys),
            }
        }
    }

    /// Reads from exactly this member.
    pub(crate) async fn read_range(
        &self,
        member: &EtcdMember,
        key: &[u8],
        options: GetOptions,
    ) -> Result<etcd_client::GetResponse, EtcdError> {
        let client = self.client(member).await?;
        let mut client = client.kv_client().max_decoding_message_size(PAGE_BYTES);
        let what = format!("read from {}", member.label());
        timeout(CALL_LIMIT, client.get(key, Some(options)))
            .await
            .map_err(|_| EtcdError::timeout(&what, CALL_LIMIT))?
            .map_err(|error| EtcdError::call(&what, error))
    }
}

/// Returns `None` instead of an error if the member has compacted the revision or not reached it.
fn allow_missing_revision<T>(answer: Result<T, EtcdError>) -> Result<Option<T>, EtcdError> {
    match answer {
        Err(error) if error.message_contains("required revision") => Ok(None),
        other => other.map(Some),
    }
}

/// Groups the members by fingerprint, the largest group first.
fn group_by_equality<M: Clone, F: PartialEq>(
    members: &[M],
    fingerprints: impl IntoIterator<Item = F>,
) -> Vec<Vec<M>> {
    let mut groups: Vec<(F, Vec<M>)> = Vec::new();
    for (member, fingerprint) in members.iter().cloned().zip(fingerprints) {
        match groups.iter_mut().find(|(shared, _)| *shared == fingerprint) {
            Some((_, group)) => group.push(member),
            None => groups.push((fingerprint, vec![member])),
        }
    }
    groups.sort_by_key(|(_, group)| std::cmp::Reverse(group.len()));
    groups.into_iter().map(|(_, group)| group).collect()
}

/// Returns a text such as `the keys /a, /b`, or `None` if all are equal. The text never contains a
/// value, because that may be a Secret.
fn describe_differing_keys(members: &[KeyHashes]) -> Option<String> {
    let first = members.first()?;
    let all = members.iter().flat_map(KeyHashes::keys);
    let keys: BTreeSet<_> = all
        .filter(|key| {
            members
                .iter()
                .any(|hashes| hashes.get(*key) != first.get(*key))
        })
        .collect();

    let shown: Vec<_> = keys
        .iter()
        .take(MAX_SHOWN)
        .map(|key| format!("{:.200}", key.escape_ascii().to_string()))
        .collect();
    let shown = shown.join(", ");
    match keys.len() {
        0 => None,
        1 => Some(format!("the key {shown}")),
        2..=MAX_SHOWN => Some(format!("the keys {shown}")),
        count => Some(format!("the keys {shown} and {} more", count - MAX_SHOWN)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quorum_with_equal_data_has_outliers() {
        let outliers = |data: &str, quorum| {
            let members: Vec<_> = (0..5)
                .map(|id| EtcdMember {
                    id,
                    name: String::new(),
                    peer_urls: Vec::new(),
                    client_urls: Vec::new(),
                    learner: false,
                })
                .collect();
            let found = DataComparison {
                revision: 1,
                groups: group_by_equality(&members, data.chars()),
            };
            let outliers = found.list_outliers(quorum)?;
            Some(outliers.iter().map(|member| member.id).collect::<Vec<_>>())
        };

        assert_eq!(outliers("aaa", 2), Some(vec![]));
        assert_eq!(outliers("baa", 2), Some(vec![0]));
        assert_eq!(outliers("bacaa", 3), Some(vec![0, 2]));
        assert_eq!(outliers("ab", 2), None);
        // Two of five members are down.
        assert_eq!(outliers("aab", 3), None);
    }

    #[test]
    fn changed_and_missing_keys_are_named() {
        let keys = |pairs: [(&str, u8); 3]| {
            KeyHashes::from(pairs.map(|(key, hash)| (key.into(), [hash; 32])))
        };
        let one = keys([("a", 1), ("b", 1), ("c", 1)]);
        let other = keys([("a", 1), ("b", 2), ("d\n", 1)]);
        assert_eq!(describe_differing_keys(&[one.clone(), one.clone()]), None);
        assert_eq!(
            describe_differing_keys(&[one, other]).as_deref(),
            Some(r"the keys b, c, d\n")
        );
    }
}
