//! etcd maintenance: compaction, defragmentation, alarms, and raising the revision after a restore.

use crate::error::EtcdError;
use crate::etcd::etcd_client::{CALL_LIMIT, EtcdCluster};
use crate::etcd::member::EtcdMember;
use etcd_client::{AlarmAction, AlarmType, CompactionOptions, GetOptions};
use futures::stream::{self, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// The timeout for a member to rewrite its database. The member serves no requests meanwhile.
const DEFRAGMENT_LIMIT: Duration = Duration::from_secs(600);
/// The number of concurrent writes while the revision is raised.
const WRITES_AT_ONCE: usize = 64;
/// A key that is written only to raise the revision or to test writes.
const FILLER: &str = "/kopsrun/revision";

impl EtcdCluster {
    /// Calls `visit` with each key below a prefix that ends in `/`, and with its value. Each page
    /// is read at the latest revision.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn scan(
        &self,
        prefix: &str,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), EtcdError> {
        // A value has at most 1.5 MiB.
        const PAGE_SIZE: i64 = 100;

        let end = &format!("{}0", prefix.trim_end_matches('/'));
        let mut next = prefix.as_bytes().to_vec();
        loop {
            let from = &next;
            let page = self.call_any_member("read keys", CALL_LIMIT, |client| async move {
                let options = GetOptions::new()
                    .with_range(end.as_str())
                    .with_limit(PAGE_SIZE);
                let mut client = client.kv_client().max_decoding_message_size(256 << 20);
                client.get(from.as_slice(), Some(options)).await
            });
            let page = page.await?;
            for pair in page.kvs() {
                visit(pair.key(), pair.value());
            }

            match page.kvs().last() {
                Some(last) if page.more() && last.key() >= next.as_slice() => {
                    next = [last.key(), &[0]].concat();
                }
                _ => return Ok(()),
            }
        }
    }

    /// Returns the latest revision, and the number of keys at it.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn count(&self) -> Result<(i64, u64), EtcdError> {
        let found = self
            .call_any_member("count the keys", CALL_LIMIT, |mut client| async move {
                let options = GetOptions::new().with_all_keys().with_count_only();
                client.get("", Some(options)).await
            })
            .await?;
        let revision = found
            .header()
            .map_or(0, etcd_client::ResponseHeader::revision);
        Ok((revision, found.count().unsigned_abs()))
    }

    /// Compacts the history before `revision`. Watchers that ask for it get an error.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request. A revision that is already
    /// compacted is no error.
    pub async fn compact(&self, revision: i64) -> Result<(), EtcdError> {
        let done = self
            .call_any_member("compact the history", CALL_LIMIT, |mut client| async move {
                let options = CompactionOptions::new().with_physical();
                client.compact(revision, Some(options)).await
            })
            .await;
        match done {
            Err(error) if error.message_contains("has been compacted") => Ok(()),
            done => done.map(drop),
        }
    }

    /// Returns whether `revision` is compacted.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn is_compacted(&self, revision: i64) -> Result<bool, EtcdError> {
        let read = self
            .call_any_member(
                "read an old revision",
                CALL_LIMIT,
                |mut client| async move {
                    let options = GetOptions::new().with_revision(revision);
                    client.get("health", Some(options)).await
                },
            )
            .await;
        match read {
            Ok(_) => Ok(false),
            Err(error) if error.message_contains("has been compacted") => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Returns each key with the revision of its last write, all as of one revision. No value is
    /// transferred.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn list_key_revisions(&self) -> Result<BTreeMap<Vec<u8>, i64>, EtcdError> {
        self.list_revisions_under("").await
    }

    /// Does the same as [`Self::list_key_revisions`] for the keys that begin with `prefix`.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn list_revisions_under(
        &self,
        prefix: &str,
    ) -> Result<BTreeMap<Vec<u8>, i64>, EtcdError> {
        // For etcd, a zero byte is both the first key and the end of all keys. UTF-8 has no byte 255.
        let mut first = vec![0];
        let mut end = vec![0];
        if let Some((last, rest)) = prefix.as_bytes().split_last() {
            first = prefix.into();
            end = [rest, &[last + 1]].concat();
        }
        let options = &GetOptions::new()
            .with_range(end)
            .with_keys_only()
            .with_limit(5000)
            .with_revision(self.revision().await?);

        let mut all = BTreeMap::<Vec<u8>, i64>::new();
        loop {
            let next = all
                .keys()
                .next_back()
                .map(|last| [last.as_slice(), &[0]].concat());
            let from = next.as_ref().unwrap_or(&first);
            let read = self.call_any_member("list the keys", CALL_LIMIT, |mut client| async move {
                client.get(from.clone(), Some(options.clone())).await
            });
            let page = read.await?;
            let before = all.len();
            all.extend(
                page.kvs()
                    .iter()
                    .map(|pair| (pair.key().to_vec(), pair.mod_revision())),
            );
            if !page.more() || all.len() == before {
                return Ok(all);
            }
        }
    }

    /// Raises the revision to `wanted` by writing a key repeatedly, then removes the key. etcd's
    /// own tools can do this during a restore only since 3.5.13.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn raise_revision(
        &self,
        wanted: i64,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<(), EtcdError> {
        self.disarm_former_members().await?;
        let begin = self.revision().await?;
        // Removing the key raises the revision too, so one write fewer is needed.
        let writes = u64::try_from(wanted - begin - 1).unwrap_or_default();
        let mut done = 0;
        let mut writing = stream::iter(0..writes)
            .map(|number| async move { self.put(FILLER, &number.to_be_bytes()).await })
            .buffer_unordered(WRITES_AT_ONCE);
        while writing.try_next().await?.is_some() {
            done += 1;
            progress(done, writes);
        }
        self.remove_filler().await
    }

    /// Checks that the cluster accepts writes. Leaves no key behind.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request. An alarm also makes it fail.
    pub async fn check_writes(&self) -> Result<(), EtcdError> {
        self.put(FILLER, &[]).await?;
        self.remove_filler().await
    }

    /// Disarms the alarms of members that are no longer in the cluster. A snapshot includes the
    /// alarms of its time, and after a restore they would still block every write.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn disarm_former_members(&self) -> Result<(), EtcdError> {
        for corrupt in [true, false] {
            for id in self.alarmed_members(corrupt).await? {
                // During a CORRUPT alarm, no linearizable read can confirm the member list.
                let (_, members) = self.members_unconfirmed().await?;
                if members.iter().all(|member| member.id != id) {
                    self.disarm(id, corrupt).await?;
                }
            }
        }
        Ok(())
    }

    async fn remove_filler(&self) -> Result<(), EtcdError> {
        self.call_any_member("remove a key", CALL_LIMIT, |mut client| async move {
            client.delete(FILLER, None).await
        })
        .await
        .map(drop)
    }

    /// Defragments exactly this member, which returns its free space to the file system.
    ///
    /// # Errors
    /// The member is unreachable, refuses the request, or doesn't answer in time.
    pub async fn defragment(&self, member: &EtcdMember) -> Result<(), EtcdError> {
        let mut client = self.client(member).await?;
        timeout(DEFRAGMENT_LIMIT, client.defragment())
            .await
            .map_err(|_| EtcdError::timeout("defragment", DEFRAGMENT_LIMIT))?
            .map_err(|e| EtcdError::call("defragment", e))
            .map(drop)
    }

    /// Returns the ids of the members with a CORRUPT alarm if `corrupt` is true, otherwise of those
    /// with a NOSPACE alarm. The ids include removed members, and 0 if etcd can't tell which member
    /// is wrong.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn alarmed_members(&self, corrupt: bool) -> Result<Vec<u64>, EtcdError> {
        let raised = self
            .call_any_member("read the alarms", CALL_LIMIT, |mut client| async move {
                client
                    .alarm(AlarmAction::Get, alarm_type(corrupt), None)
                    .await
            })
            .await?;
        Ok(raised
            .alarms()
            .iter()
            .map(etcd_client::AlarmMember::member_id)
            .collect())
    }

    /// Disarms one member's CORRUPT alarm if `corrupt` is true, otherwise its NOSPACE alarm.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn disarm(&self, member: u64, corrupt: bool) -> Result<(), EtcdError> {
        self.call_any_member("disarm an alarm", CALL_LIMIT, |mut client| async move {
            let mut options = etcd_client::AlarmOptions::new();
            options.with_member(member);
            client
                .alarm(AlarmAction::Deactivate, alarm_type(corrupt), Some(options))
                .await
        })
        .await
        .map(drop)
    }
}

fn alarm_type(corrupt: bool) -> AlarmType {
    if corrupt {
        AlarmType::Corrupt
    } else {
        AlarmType::Nospace
    }
}
