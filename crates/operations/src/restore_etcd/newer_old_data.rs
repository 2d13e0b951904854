//! Finds data that a restore has moved aside, and that is newer than the data about to be used. A
//! controller that is lost during a restore leaves that behind, with no record of it. No I/O.

use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use std::fmt;

/// A directory of etcd data that was moved aside.
pub(crate) struct NewerOldData<'a> {
    pub(crate) host: &'a str,
    pub(crate) path: &'a str,
    /// The revision of the data, or the reason why it is unknown.
    pub(crate) revision: Result<i64, String>,
}

impl fmt::Display for NewerOldData<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} has etcd data in {}", self.host, self.path)?;
        match &self.revision {
            Ok(revision) => write!(f, ", up to revision {revision}"),
            Err(why) => write!(f, ", which can't be read: {why}"),
        }
    }
}

/// Lists the old data on `hosts` that is beyond `revision` or can't be read, the newest last.
pub(crate) fn list_newer_old_data<'a>(
    hosts: &'a [String],
    revision: i64,
    state: &'a ClusterState,
) -> PlanResult<Vec<NewerOldData<'a>>> {
    let dirs = collect_all(hosts.iter().map(|host| state.host(host).old_etcd_data()))?;
    let dirs = hosts.iter().zip(dirs);
    let dirs = dirs.flat_map(|(host, dirs)| dirs.iter().map(move |(path, _)| (host, path)));
    let mut all = collect_all(dirs.map(|(host, path)| {
        let database = state.host(host).old_database(path).attempt()?;
        let database = database.map_err(|why| why.message).and_then(Clone::clone);
        Ok(NewerOldData {
            host,
            path,
            revision: database.map(|stored| stored.revision),
        })
    }))?;

    all.retain(|data| !data.revision.as_ref().is_ok_and(|own| *own <= revision));
    all.sort_by_key(|data| data.revision.as_ref().ok().copied());
    Ok(all)
}
