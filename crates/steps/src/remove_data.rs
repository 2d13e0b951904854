//! The step that deletes the etcd data, and so all Secrets, from a machine that has left the cluster
//! for good.
//!
//! Only the data of the removed member is deleted, of which the other members have a newer state.
//! Data that a restore or `--discard-data` has moved aside may be the only copy, and stays.

use crate::members;
use futures::future::join_all;
use kopsrun_cluster::{ClusterView, RemoteHost};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::etcd_service::{EtcdService, read_instances};
use kopsrun_facts::etcd::inspect_member_machine::{DataDirState, MemberPaths};
use kopsrun_facts::host::{has_path, list_matching};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanPart, RunContext, StepCheck, groups};
use std::collections::BTreeSet;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

/// The first word in the suffix of a data directory that was moved aside on a host that leaves.
pub(crate) const REMOVED: &str = "removed";
/// The same on a host that gets a new member.
pub(crate) const REPLACED: &str = "replaced";
/// The beginning of the name of data that was moved aside within its data directory.
const MOVED_WITHIN: &str = "member.before-";

const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// The time limit for the other members to show a quorum with equal data.
const VERIFY_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);

struct DataRemoval {
    cx: RunContext,
    host: String,
    /// Set by the first attempt, with its failure if it had one. The machine has left and may be
    /// hostile, so data that is still there causes a warning, not a failure.
    attempt: OnceLock<Option<OperationError>>,
    /// The step is checked several times, but warns only once.
    warning: Once,
}

/// The etcd data that is still on the machine.
#[derive(Default)]
struct LeftoverData {
    to_delete: Vec<DataLocation>,
    /// The paths of the data that is not the removed member's.
    staying: BTreeSet<String>,
}

/// A directory that may have the data of a member, and the directory of its write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct DataLocation {
    data_dir: String,
    wal_dir: String,
}

impl DataLocation {
    /// Returns the location after the tag `aside` has moved the data directory to `aside`.
    fn follow_move(&self, aside: &str) -> Self {
        let suffix = aside.rsplit('.').next().unwrap_or_default();
        let wal_dir = match self.wal_dir.strip_prefix(&format!("{}/", self.data_dir)) {
            Some(rest) => format!("{aside}/{rest}"),
            None => format!("{}.{suffix}", self.wal_dir),
        };
        Self {
            data_dir: aside.to_owned(),
            wal_dir,
        }
    }

    /// Lists the directories to which the tag `aside` has moved the data directory, with this word
    /// in their suffix. The content of a mount point is moved within it.
    async fn list_moved(
        &self,
        remote: &RemoteHost,
        word: &str,
    ) -> Result<Vec<String>, OperationError> {
        let (parent, name) = self.data_dir.rsplit_once('/').unwrap_or_default();
        let pattern = format!("{name}.{word}-*");
        let mut moved = list_matching(remote, &format!("{parent}/"), &pattern).await?;
        let pattern = format!("{MOVED_WITHIN}{pattern}");
        moved.extend(list_matching(remote, &self.data_dir, &pattern).await?);
        Ok(moved)
    }

    async fn read_data(&self, remote: &RemoteHost) -> Result<DataDirState, OperationError> {
        let paths = MemberPaths {
            data_dir: self.data_dir.clone(),
            wal_dir: self.wal_dir.clone(),
            program: String::new(),
        };
        Ok(paths.read(remote).await?.data())
    }

    /// Deletes the database before the log, which shows a repeated run whose data this is.
    async fn delete_data(&self, remote: &RemoteHost) -> Result<(), OperationError> {
        let member = format!("{}/member", self.data_dir);
        remote.remove(&format!("{member}/snap")).await?;
        // A directory of its own may be a mount point.
        for file in list_matching(remote, &self.wal_dir, "*.wal*").await? {
            remote.remove(&file).await?;
        }
        remote.remove(&member).await?;

        let is_moved = self.data_dir.contains(&format!(".{REMOVED}-"));
        if is_moved && list_matching(remote, &self.data_dir, "*").await?.is_empty() {
            remote.remove(&self.data_dir).await?;
        }
        Ok(())
    }
}

/// Returns the note of a plan that has the step.
pub fn describe_deletion(host: &str) -> String {
    format!(
        "the etcd data on {host}, with all Secrets, is deleted once the other members are verified"
    )
}

/// Returns the step with its note. It must precede the deletion of the keys, with which the
/// controller may still reach etcd.
pub fn plan_part(cx: &RunContext, host: &str) -> PlanPart {
    let removal = DataRemoval {
        cx: cx.clone(),
        host: host.to_owned(),
        attempt: OnceLock::new(),
        warning: Once::new(),
    };
    let step = StepDefinition::new("remove-data", check, run)
        .title(format!("Delete the etcd data on {host}"))
        .sentence(format!(
            "check that the other members have a quorum and equal data, then delete the removed member's data on {host}"
        ))
        .bind_context(&Arc::new(removal));
    PlanPart::new(vec![describe_deletion(host)], vec![step])
}

async fn check(removal: &DataRemoval) -> Result<StepCheck, OperationError> {
    let view = removal.cx.etcd().await?.cluster_view().await?;
    let advise_wiping =
        |why: &str| format!("its etcd data stays, with all Secrets, so wipe its disk: {why}");
    let warning = match find_data(removal, &view).await {
        Err(why) => advise_wiping(&why.message),
        Ok(found) if !found.to_delete.is_empty() => match removal.attempt.get() {
            None => return Ok(StepCheck::Needed),
            Some(Some(why)) => advise_wiping(&why.message),
            Some(None) => advise_wiping("it is still there after its deletion"),
        },
        Ok(found) if found.staying.is_empty() => {
            let result = "none is left in the usual places";
            return Ok(StepCheck::Done(result.to_owned()));
        }
        Ok(found) => format!(
            "other etcd data stays, and may have Secrets; delete it when nobody needs it: {}",
            list_some(&found.staying)
        ),
    };

    let warn = || removal.cx.warn(Some(&removal.host), warning);
    removal.warning.call_once(warn);
    Ok(StepCheck::Done("some stays: see the warning".to_owned()))
}

async fn run(removal: &DataRemoval) -> Result<(), OperationError> {
    let view = wait_for_equal_data(removal).await?;
    let delete = async {
        let remote = removal.cx.site.host(&removal.host).await?;
        for location in find_data(removal, &view).await?.to_delete {
            location.delete_data(&remote).await?;
        }
        Ok(())
    };
    let failure = delete.await.err();
    removal.attempt.get_or_init(|| failure);
    Ok(())
}

/// Returns the members, once they have a quorum and the healthy voters have the same data.
async fn wait_for_equal_data(removal: &DataRemoval) -> Result<ClusterView, OperationError> {
    let DataRemoval { cx, host, .. } = removal;
    let verify = async || {
        let etcd = cx.etcd().await?;
        let view = etcd.cluster_view().await?;
        members::check_quorum(&view)?;
        members::check_consistency(etcd, &view, None).await?;
        Ok::<_, OperationError>(view)
    };
    let probe = async || Ok(verify().await.map_err(|why| why.message));
    let on_timeout = |why| {
        OperationError::new(format!(
            "the etcd data on {host} is kept, because the other members can't be verified: {why}"
        ))
    };
    cx.wait()
        .until("the etcd members", PAUSE, VERIFY_LIMIT, probe, on_timeout)
        .await
}

/// Returns true if a member of this cluster wrote the data, and has been removed since.
pub(crate) fn is_of_removed_member(data: DataDirState, view: &ClusterView) -> bool {
    matches!(data, DataDirState::Of(identity)
        if identity.cluster == view.cluster_id && view.by_id(identity.member).is_none())
}

/// Returns the paths with which the etcd hosts run their members. Those of the other hosts count
/// too, because the host that leaves may have lost its manifest in an earlier step.
async fn list_locations(removal: &DataRemoval) -> BTreeSet<DataLocation> {
    let site = &removal.cx.site;
    let mut hosts: BTreeSet<String> = groups::etcd_hosts(site).into_iter().collect();
    hosts.insert(removal.host.clone());
    let reads = hosts.iter().map(async |host| {
        let remote = site.host_within(host, CONNECT_LIMIT).await?.ok()?;
        let service = EtcdService::read(&remote).await.ok()??;
        Some(DataLocation {
            data_dir: service.data_dir().trim_end_matches('/').to_owned(),
            wal_dir: service.wal_dir().trim_end_matches('/').to_owned(),
        })
    });
    join_all(reads).await.into_iter().flatten().collect()
}

/// Sorts the machine's etcd data into that of the removed member, and all other.
async fn find_data(
    removal: &DataRemoval,
    view: &ClusterView,
) -> Result<LeftoverData, OperationError> {
    let remote = removal.cx.site.host(&removal.host).await?;
    if read_instances(&remote).await?.may_run() {
        return Err(OperationError::new("etcd is still running there"));
    }
    let configured = list_locations(removal).await;
    if configured.is_empty() {
        return Err(OperationError::new("etcd's data directory is unknown"));
    }

    let mut found = LeftoverData::default();
    let older = format!("{MOVED_WITHIN}*");
    for in_place in configured {
        let moved = in_place.list_moved(&remote, REMOVED).await?;
        let locations = moved.iter().map(|aside| in_place.follow_move(aside));
        for location in locations.chain([in_place.clone()]) {
            let directory = &location.data_dir;
            let within = list_matching(&remote, directory, &older).await?;
            found.staying.extend(within);
            if is_of_removed_member(location.read_data(&remote).await?, view) {
                found.to_delete.push(location);
            } else if has_path(&remote, &format!("{directory}/member/snap")).await? {
                found.staying.insert(format!("{directory}/member"));
            }
        }
        let replaced = in_place.list_moved(&remote, REPLACED).await?;
        found.staying.extend(replaced);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_cluster::etcd::wal::WalIdentity;
    use kopsrun_step_engine::test_cluster::view_of;

    #[test]
    fn only_the_data_of_a_removed_member_of_this_cluster_is_deleted() {
        let view = view_of("+++");
        let is_deleted = |member, cluster| {
            is_of_removed_member(DataDirState::Of(WalIdentity { member, cluster }), &view)
        };

        assert!(is_deleted(4, view.cluster_id));
        assert!(!is_deleted(3, view.cluster_id));
        assert!(!is_deleted(4, view.cluster_id + 1));
        assert!(!is_of_removed_member(DataDirState::Unreadable, &view));
    }

    #[test]
    fn a_log_in_its_own_directory_is_moved_beside_it() {
        let follow = |wal_dir: &str| {
            let location = DataLocation {
                data_dir: "/data".to_owned(),
                wal_dir: wal_dir.to_owned(),
            };
            location.follow_move("/data.removed-1").wal_dir
        };

        assert_eq!(follow("/data/member/wal"), "/data.removed-1/member/wal");
        assert_eq!(follow("/data-wal"), "/data-wal.removed-1");
    }
}
