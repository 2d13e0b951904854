//! The facts about the work that the controller has begun or has scheduled.

use super::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_facts::cluster_identity;
use kopsrun_facts::open_runs::{OpenRun, list_open_runs};
use kopsrun_facts::unrecorded::NOT_RECORDED;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::run_identity::RunIdentity;
use kopsrun_step_engine::shared_history::{ClusterMarks, read_recent};
use kopsrun_tools::backup::schedule::JobDirectory;
use kopsrun_tools::backup::schedule::JobOverview;
use serde::{Deserialize, Serialize, Serializer};

impl ClusterState {
    /// Returns the runs on this cluster that are running, or that wait for `resume`.
    pub fn open_runs(&self) -> PlanResult<&[OpenRun]> {
        let of_hosts = self.run_identity();
        // Without the identity that etcd gives, runs are still matched by hosts and inventory.
        let cluster = self.expected_cluster().attempt()?.ok().flatten().cloned();
        let of_hosts = of_hosts?.clone();

        self.observe(&["open_runs"], async move |reader| {
            let identity = cluster
                .iter()
                .map(|cluster| RunIdentity::from_fingerprint(&cluster.fingerprint))
                .fold(of_hosts, RunIdentity::merge);
            let runs = cluster_identity::cluster_runs(&reader.site, cluster.as_ref(), &identity);
            let marks = ClusterMarks::new(&reader.site, identity);
            // A store that can't be read is reported with the backups.
            let history = read_recent(&reader.site, marks, &runs).await;
            Ok(list_open_runs(&runs, &history))
        })
        .map(Vec::as_slice)
    }

    /// Returns this user's scheduled backups of the cluster.
    pub fn scheduled_jobs(&self) -> PlanResult<&[JobOverview]> {
        let jobs = self.observe(&["scheduled_jobs"], async |reader| {
            let site = &reader.site;
            let jobs = JobDirectory(site.schedules.clone()).list_for_cluster(site);
            jobs.map(ObservedJobs)
                .map_err(|why| OperationError::new(why.to_string()))
        })?;
        Ok(&jobs.0)
    }
}

/// Scheduled jobs. The texts of their errors are not recorded, because they may quote a login.
#[derive(Deserialize)]
#[serde(transparent)]
struct ObservedJobs(Vec<JobOverview>);

impl Serialize for ObservedJobs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut jobs = self.0.clone();
        for error in jobs.iter_mut().flat_map(|job| &mut job.last_error) {
            NOT_RECORDED.clone_into(error);
        }
        jobs.serialize(serializer)
    }
}
