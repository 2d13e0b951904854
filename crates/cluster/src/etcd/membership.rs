//! Membership changes. Each is idempotent: after a lost response, the live member list shows
//! whether the change was made.

use crate::error::EtcdError;
use crate::etcd::etcd_client::{CALL_LIMIT, EtcdCluster};
use crate::etcd::member::EtcdMember;
use etcd_client::MemberAddOptions;
use std::sync::atomic::AtomicI64;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The time for which a change is retried. etcd refuses changes until the voters have been
/// connected for 5 s (its HealthInterval), and an election can delay that.
const RETRY_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(250);

impl EtcdCluster {
    /// Adds a learner with these peer URLs and returns its id.
    ///
    /// A listed learner with these URLs that never started counts as the result of an earlier try.
    ///
    /// # Errors
    /// Another member has one of the URLs, etcd has no quorum, or it still refuses after a minute.
    pub async fn add_learner(&self, peer_urls: &[String]) -> Result<u64, EtcdError> {
        let until = Instant::now() + RETRY_LIMIT;
        loop {
            let added = self
                .call_any_member("add a learner", CALL_LIMIT, |mut client| async move {
                    let options = MemberAddOptions::new().with_is_learner();
                    client.member_add(peer_urls, Some(options)).await
                })
                .await;
            let error = match added {
                Ok(response) => match response.member() {
                    Some(member) => return Ok(member.id()),
                    None => EtcdError::Refused("etcd added a member but returned no ID".to_owned()),
                },
                Err(error) => error,
            };

            if let Some(listed) = self.find_by_peer_urls(peer_urls).await? {
                return own_learner(&listed);
            }
            if !not_yet(&error) || Instant::now() > until {
                return Err(error);
            }
            sleep(PAUSE).await;
        }
    }

    async fn find_by_peer_urls(
        &self,
        peer_urls: &[String],
    ) -> Result<Option<EtcdMember>, EtcdError> {
        let members = self.members().await?;
        Ok(members
            .into_iter()
            .find(|m| m.peer_urls.iter().any(|u| peer_urls.contains(u))))
    }

    /// Promotes a learner to a voter, after comparing its data with a voter's. etcd refuses a
    /// learner that is far behind, so the call is retried for a while.
    ///
    /// # Errors
    /// The learner's data differs from a voter's, it is no longer listed, etcd has no quorum, or it
    /// still refuses after a minute.
    pub async fn promote(&self, id: u64) -> Result<(), EtcdError> {
        let revision = AtomicI64::new(0);
        wait_for_answer(|| self.check_learner_data(id, &revision)).await?;

        let until = Instant::now() + RETRY_LIMIT;
        loop {
            let promoted = self
                .call_any_member("promote the learner", CALL_LIMIT, |mut client| async move {
                    client.member_promote(id).await
                })
                .await;
            let Err(error) = promoted else {
                return Ok(());
            };

            match self.members().await?.iter().find(|m| m.id == id) {
                Some(member) if !member.learner => return Ok(()),
                Some(_) => {}
                None => {
                    return Err(EtcdError::Refused(format!(
                        "member {id:x} is no longer in the member list"
                    )));
                }
            }
            let is_temporary = error.message_contains("in sync with leader") || !error.is_final();
            if !is_temporary || Instant::now() > until {
                return Err(error);
            }
            sleep(PAUSE).await;
        }
    }

    /// Removes a member by id. Returns when a quorum confirms that it is gone.
    ///
    /// # Errors
    /// etcd has no quorum, refuses or takes over a minute, or another member has disappeared too.
    pub async fn remove(&self, id: u64) -> Result<(), EtcdError> {
        let before = self.members().await?;
        let until = Instant::now() + RETRY_LIMIT;
        let mut last = None;
        loop {
            match self.members().await {
                Ok(now) if !now.iter().any(|m| m.id == id) => {
                    return only_that_one_went(&before, &now, id);
                }
                Ok(_) => {}
                Err(error) => last = Some(error),
            }
            if Instant::now() > until {
                return Err(
                    last.unwrap_or_else(|| EtcdError::timeout("remove the member", RETRY_LIMIT))
                );
            }

            let removed = self
                .call_any_member("remove the member", CALL_LIMIT, |mut client| async move {
                    client.member_remove(id).await
                })
                .await;
            if let Err(error) = removed {
                if !not_yet(&error) && !error.message_contains("member not found") {
                    return Err(error);
                }
                last = Some(error);
                sleep(PAUSE).await;
            }
        }
    }

    /// Gives a member these peer URLs. All members write its whole entry into their databases, also
    /// if the URLs are the same.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn update_member(&self, member: &EtcdMember) -> Result<(), EtcdError> {
        self.call_any_member("update the member", CALL_LIMIT, |mut client| async move {
            client
                .member_update(member.id, member.peer_urls.clone())
                .await
        })
        .await
        .map(drop)
    }

    /// Transfers the leadership to `target`. The request goes to the current leader, as etcd
    /// requires. Returns when all healthy members agree on the new leader.
    ///
    /// # Errors
    /// The members don't agree on `target` as their leader within a minute.
    pub async fn move_leader(&self, target: u64) -> Result<(), EtcdError> {
        let until = Instant::now() + RETRY_LIMIT;
        loop {
            let view = self.cluster_view().await?;
            let leader = view.leader.and_then(|id| view.by_id(id));
            let error = match leader {
                Some(seen) if seen.member.id == target => return Ok(()),
                Some(seen) => {
                    let mut client = self.client(&seen.member).await?;
                    match timeout(CALL_LIMIT, client.move_leader(target)).await {
                        Ok(Ok(_)) => EtcdError::timeout("agree on the new leader", RETRY_LIMIT),
                        Ok(Err(e)) => EtcdError::call("move the leader", e),
                        Err(_) => EtcdError::timeout("move the leader", CALL_LIMIT),
                    }
                }
                None => EtcdError::Refused("the members do not agree on a leader".to_owned()),
            };

            if Instant::now() > until {
                return Err(error);
            }
            sleep(PAUSE).await;
        }
    }

    /// Compares the data of `members`. Returns the compared revision, and true if all are equal.
    /// Waits for members that have just started.
    ///
    /// # Errors
    /// A member doesn't answer within a minute, etcd denies access, or the result changes with each
    /// comparison.
    pub async fn compare_hashes(&self, members: &[EtcdMember]) -> Result<(i64, bool), EtcdError> {
        let found = wait_for_answer(|| self.compare_data(members)).await?;
        Ok((found.revision, found.is_equal()))
    }
}

/// Repeats `ask` until it succeeds, is refused or denied, or [`RETRY_LIMIT`] has passed.
async fn wait_for_answer<T, F: Future<Output = Result<T, EtcdError>>>(
    ask: impl Fn() -> F,
) -> Result<T, EtcdError> {
    let until = Instant::now() + RETRY_LIMIT;
    loop {
        match ask().await {
            Err(error)
                if !matches!(error, EtcdError::Refused(_))
                    && !error.is_denied()
                    && Instant::now() < until =>
            {
                sleep(PAUSE).await;
            }
            answer => return answer,
        }
    }
}

/// Returns true if a retry may succeed: etcd's strict reconfiguration check refused the change, or
/// there was no answer.
fn not_yet(error: &EtcdError) -> bool {
    error.message_contains("unhealthy cluster")
        || error.message_contains("not enough started members")
        || !error.is_final()
}

/// Returns the id of `listed` if it is a learner that never started, and so was added by an earlier
/// try. Refuses any other member.
fn own_learner(listed: &EtcdMember) -> Result<u64, EtcdError> {
    if listed.learner && !listed.has_started() {
        return Ok(listed.id);
    }
    Err(EtcdError::Refused(format!(
        "the peer URL {} is already used by member {} ({:x})",
        listed.peer_urls.join(","),
        listed.label(),
        listed.id
    )))
}

/// Checks that no member other than `id` has disappeared between the two lists.
fn only_that_one_went(before: &[EtcdMember], now: &[EtcdMember], id: u64) -> Result<(), EtcdError> {
    let missing: Vec<&str> = before
        .iter()
        .filter(|m| m.id != id && !now.iter().any(|n| n.id == m.id))
        .map(EtcdMember::label)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(EtcdError::Refused(format!(
        "{} also disappeared from the member list: something else is changing the etcd membership",
        missing.join(", ")
    )))
}
