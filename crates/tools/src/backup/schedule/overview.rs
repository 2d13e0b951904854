//! The state of a scheduled job, as `status`, `doctor` and `backup schedule list` show it.

use super::JobDirectory;
use super::{ScheduledJob, UNITS, unit_names};
use jiff::Timestamp;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobOverview {
    pub name: String,
    /// The time of the next run, as systemd prints it. `None` if the job has no active timer on the
    /// controller, for example because cron starts it.
    pub next_run: Option<String>,
    pub last_run: Option<Timestamp>,
    /// The error of the last run, or `None` if it did not fail.
    pub last_error: Option<String>,
    /// Hosts whose files are missing from the last backup set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_hosts: Vec<String>,
}

impl JobOverview {
    /// Returns one line, such as `etcd-backup: next run Tue 2026-12-29 00:03:10 UTC`.
    pub fn describe(&self) -> String {
        let next = match &self.next_run {
            Some(time) => format!("next run {time}"),
            None => "no active systemd timer, so it runs only if cron or CI starts it".to_owned(),
        };
        match (&self.last_error, self.last_run) {
            (Some(why), _) => format!("{}: the last run failed: {why}; {next}", self.name),
            (None, None) => format!("{}: has never run; {next}", self.name),
            (None, Some(_)) if !self.missing_hosts.is_empty() => {
                let hosts = kopsrun_step_engine::wording::list_some(&self.missing_hosts);
                format!(
                    "{}: the last set lacks the files of {hosts}; {next}",
                    self.name
                )
            }
            (None, Some(_)) => format!("{}: {next}", self.name),
        }
    }
}

impl JobDirectory {
    pub fn read_overview(&self, job: &ScheduledJob) -> JobOverview {
        let history = self.history(&job.name);
        let [_, timer, _] = unit_names(&job.name);
        JobOverview {
            name: job.name.clone(),
            next_run: read_next_run(&timer),
            last_run: history.started,
            last_error: (history.failures > 0).then_some(history.message),
            missing_hosts: history.missing_hosts,
        }
    }

    /// Lists the jobs of the site's cluster, and those whose cluster is unknown.
    pub fn list_for_cluster(&self, site: &ClusterSite) -> std::io::Result<Vec<JobOverview>> {
        let paths: Vec<_> = site.cluster.split(',').map(PathBuf::from).collect();
        let is_of_cluster = |job: &&ScheduledJob| {
            job.is_for_inventory(&paths, &*site.default_inventories) != Some(false)
        };
        let jobs = self.list()?;
        let jobs = jobs.iter().filter(is_of_cluster);
        Ok(jobs.map(|job| self.read_overview(job)).collect())
    }
}

/// Asks systemd when `timer` fires next. Returns `None` if it is not installed or not active.
fn read_next_run(timer: &str) -> Option<String> {
    if !Path::new(UNITS).entry(timer).exists() {
        return None;
    }

    let mut show = Command::new("systemctl");
    show.args(["show", "--property=NextElapseUSecRealtime,SubState", timer]);
    parse_next_run(&String::from_utf8(show.output().ok()?.stdout).ok()?)
}

fn parse_next_run(properties: &str) -> Option<String> {
    let find = |name: &str| properties.lines().find_map(|line| line.strip_prefix(name));
    // A timer has no next time while its service runs.
    if find("SubState=") == Some("running") {
        return Some("after the one that is running now".to_owned());
    }
    let time = find("NextElapseUSecRealtime=")?;
    (!time.is_empty() && time != "n/a").then(|| time.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_is_active_while_its_job_runs() {
        let parse = |state| parse_next_run(&format!("NextElapseUSecRealtime=\nSubState={state}\n"));
        assert!(parse("running").is_some());
        assert_eq!(parse("dead"), None);
    }
}
