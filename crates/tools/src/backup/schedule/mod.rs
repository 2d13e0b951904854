//! Scheduled backups: the jobs, their files, and their history.
//!
//! A job is a file in the state directory, and systemd or cron only triggers it. Every run takes a
//! set, verifies it, prunes old sets, and writes its result to a file for node_exporter.

mod cron;
mod kubernetes;
mod overview;
mod stored_job;
mod timing;
mod units;

pub use kubernetes::{PodOptions, cronjob};
pub use overview::JobOverview;
pub use timing::CalendarTiming;
pub use units::{JobAccount, SystemdUnit, UNITS, crontab, unit_names, units};

use jiff::Timestamp;
use kopsrun_facts::cluster_identity::resolve_links;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::DefaultInventories;
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// A backup job. Its commands are stored as arguments of kopsrun's own command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledJob {
    pub name: String,
    pub timing: CalendarTiming,
    /// The directory in which the job was set up. Relative paths are resolved against it.
    pub directory: PathBuf,
    /// The arguments of `backup create`. `drill` and `prune` are the commands that follow it.
    pub create: Vec<String>,
    #[serde(default)]
    pub drill: Option<Vec<String>>,
    #[serde(default)]
    pub prune: Option<Vec<String>>,
    /// The file for node_exporter's textfile collector.
    #[serde(default)]
    pub metrics: Option<PathBuf>,
    /// A URL that is requested after each success, so that a monitor notices a missing request.
    #[serde(default)]
    pub ping: Option<String>,
    /// A URL that is requested after each failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ping_failure: Option<String>,
    /// The controller's key that the operator was shown when the job was added. It is `None` if
    /// `create` says how to encrypt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

impl ScheduledJob {
    /// Returns whether the job backs up the cluster of the inventory that `paths` make up. Returns
    /// `None` if the job's inventory is unknown.
    pub fn is_for_inventory(
        &self,
        paths: &[PathBuf],
        defaults: &DefaultInventories,
    ) -> Option<bool> {
        let own = self.list_inventories(defaults);
        let asked = resolve_links(paths);
        // Two clusters may share a file, so one common path proves nothing.
        let is_within = |inner: &[PathBuf], outer: &[PathBuf]| {
            let is_covered = |path: &PathBuf| outer.iter().any(|outer| path.starts_with(outer));
            inner.iter().all(is_covered)
        };
        (!own.is_empty()).then(|| is_within(&asked, &own) || is_within(&own, &asked))
    }

    fn list_named_inventories(&self) -> Vec<PathBuf> {
        let words = self.create.iter();
        let named = words.filter_map(|word| word.strip_prefix("--inventory="));
        // Our own path or the operator's is trusted, so `join` needs no check for `..`.
        named.map(|path| self.directory.join(path)).collect()
    }

    /// Returns the inventories that the job names, or else those that a run finds in its directory.
    fn list_inventories(&self, defaults: &DefaultInventories) -> Vec<PathBuf> {
        let named = self.list_named_inventories();
        if named.is_empty() {
            resolve_links(&defaults(&self.directory))
        } else {
            resolve_links(&named)
        }
    }

    /// Checks that this job can be stored beside the `existing` ones. It may replace a job of the
    /// same name only if that job is for the same cluster.
    pub fn check_conflicts(
        &self,
        existing: &[Self],
        defaults: &DefaultInventories,
    ) -> Result<(), OperationError> {
        let name = &self.name;
        let mut others = existing.iter().filter(|other| other.name != *name);
        if self.metrics.is_some()
            && let Some(other) = others.find(|other| other.metrics == self.metrics)
        {
            return Err(OperationError::new(format!(
                "the job {} already writes its metrics to that file",
                other.name
            ))
            .hint(format!("use a separate file for {name}: --metrics FILE")));
        }

        let before = existing.iter().find(|other| other.name == *name);
        let before = before.map(|before| before.list_inventories(defaults));
        match before.filter(|before| *before != self.list_inventories(defaults)) {
            None => Ok(()),
            Some(before) => Err(OperationError::new(format!(
                "a job {name} already exists for another inventory: {before:?}"
            ))
            .hint("choose another name for the new job")
            .hint("or remove the existing job first, and name its own inventory for that")),
        }
    }
}

/// The results of a job so far. Each timestamp is from the last run that reached that stage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct JobHistory {
    pub started: Option<Timestamp>,
    /// The last time that a set was taken.
    pub succeeded: Option<Timestamp>,
    /// The last time that a set was verified.
    pub verified: Option<Timestamp>,
    pub seconds: f64,
    /// Failures since the last success.
    pub failures: u64,
    pub set: Option<String>,
    /// The size of the set on disk, in bytes.
    pub size: u64,
    pub revision: i64,
    pub message: String,
    /// Hosts whose files the last set lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_hosts: Vec<String>,
}

/// The directory that holds the scheduled jobs.
#[derive(Debug, Clone)]
pub struct JobDirectory(pub PathBuf);

impl JobDirectory {
    fn path(&self, name: &str, kind: &str) -> PathBuf {
        self.0.entry(format!("{name}.{kind}"))
    }

    /// Returns the directory for jobs that are being tested. No timer reads it.
    #[must_use]
    pub fn trials(&self) -> Self {
        Self(self.0.join("trials"))
    }

    /// Returns true for a valid job name. It may have only letters, digits and dashes, because it
    /// becomes part of the names of units and files.
    pub fn valid(name: &str) -> bool {
        !name.is_empty()
            && name.len() <= 64
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
            && !name.starts_with('-')
    }

    pub fn write(&self, job: &ScheduledJob) -> io::Result<()> {
        self.put(&self.path(&job.name, "json"), &stored_job::encode(job)?)
    }

    pub fn read(&self, name: &str) -> io::Result<ScheduledJob> {
        let path = self.path(name, "json");
        let job = fs::read(&path).and_then(|text| stored_job::decode(&text));
        job.map_err(|why| io::Error::new(why.kind(), format!("{}: {why}", path.display())))
    }

    /// Returns all jobs, sorted by name.
    pub fn list(&self) -> io::Result<Vec<ScheduledJob>> {
        self.list_names()?
            .iter()
            .map(|name| self.read(name))
            .collect()
    }

    /// Returns the sorted names of all jobs, including those whose files can't be read.
    pub fn list_names(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(&self.0) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if let Some(name) = name.strip_suffix(".json").filter(|n| Self::valid(n)) {
                names.push(name.to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    pub fn history(&self, name: &str) -> JobHistory {
        let text = fs::read(self.path(name, "history")).ok();
        text.and_then(|text| serde_json::from_slice(&text).ok())
            .unwrap_or_default()
    }

    pub fn remember(&self, name: &str, history: &JobHistory) -> io::Result<()> {
        self.put(
            &self.path(name, "history"),
            &serde_json::to_vec_pretty(history)?,
        )
    }

    pub fn remove(&self, name: &str) -> io::Result<()> {
        for kind in ["json", "history", "lock"] {
            match fs::remove_file(self.path(name, kind)) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                _ => {}
            }
        }
        Ok(())
    }

    /// Takes the lock that is held while the job runs. Returns `None` if it is already running.
    pub fn lock(&self, name: &str) -> io::Result<Option<File>> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)?;
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(self.path(name, "lock"))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn put(&self, path: &Path, text: &[u8]) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)?;
        host::files::put(path, text, 0o600)
    }
}

/// Formats the history for node_exporter's textfile collector. The names and the label `schedule` are
/// those of `kopsrun serve`, so that one set of alerts fits both. Prometheus would rename a label `job`.
pub fn metrics(name: &str, history: &JobHistory) -> String {
    let time = |at: Option<Timestamp>| at.map_or(0.0, |at| at.as_second() as f64);
    let all: [(&str, &str, f64); 8] = [
        (
            "backup_taken_timestamp_seconds",
            "When a backup set was last taken",
            time(history.succeeded),
        ),
        (
            "backup_verified_timestamp_seconds",
            "When a backup set was last verified by a restore drill",
            time(history.verified),
        ),
        (
            "schedule_last_start_timestamp_seconds",
            "When the job last started",
            time(history.started),
        ),
        (
            "schedule_seconds",
            "How long the last run took",
            history.seconds,
        ),
        (
            "schedule_failures",
            "Runs that failed since the last success",
            history.failures as f64,
        ),
        (
            "backup_size_bytes",
            "Size of the last backup set on disk",
            history.size as f64,
        ),
        (
            "backup_revision",
            "etcd revision in the last backup set",
            history.revision as f64,
        ),
        (
            "backup_missing_hosts",
            "Hosts whose files the last backup set lacks",
            history.missing_hosts.len() as f64,
        ),
    ];

    all.iter()
        .map(|(metric, help, value)| {
            format!(
                "# HELP kopsrun_{metric} {help}\n# TYPE kopsrun_{metric} gauge\n\
                 kopsrun_{metric}{{schedule=\"{name}\"}} {value}\n"
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_default(directory: &Path) -> Vec<PathBuf> {
        vec![directory.entry("inventory.yml")]
    }

    fn job() -> ScheduledJob {
        ScheduledJob {
            name: "etcd-backup".to_owned(),
            timing: CalendarTiming::every(std::time::Duration::from_hours(6)).expect("a time"),
            directory: "/root".into(),
            create: vec!["backup".into(), "create".into()],
            drill: None,
            prune: None,
            metrics: None,
            ping: None,
            ping_failure: None,
            key: None,
        }
    }

    #[test]
    fn a_job_takes_neither_the_name_nor_the_metrics_of_another() {
        let make_job = |name: &str, directory: &str, inventory: &str| ScheduledJob {
            name: name.to_owned(),
            directory: directory.into(),
            create: vec![format!("--inventory={inventory}")],
            metrics: Some("/metrics".into()),
            ..job()
        };

        let there = [make_job("a", "/one", "hosts.yml")];
        assert!(
            make_job("a", "/one", "hosts.yml")
                .check_conflicts(&there, &find_default)
                .is_ok()
        );
        assert!(
            make_job("a", "/", "/one/hosts.yml")
                .check_conflicts(&there, &find_default)
                .is_ok()
        );

        let why = make_job("a", "/two", "hosts.yml").check_conflicts(&there, &find_default);
        let why = why.expect_err("another cluster");
        assert!(why.message.contains("/one/hosts.yml"), "{why}");
        let why = make_job("b", "/one", "hosts.yml").check_conflicts(&there, &find_default);
        assert_eq!(
            why.expect_err("one file").message,
            "the job a already writes its metrics to that file"
        );
        assert!(job().check_conflicts(&there, &find_default).is_ok());
        let settings = ScheduledJob {
            directory: "/two".into(),
            ..job()
        };
        assert!(settings.check_conflicts(&[job()], &find_default).is_err());
    }

    #[test]
    fn a_file_that_two_clusters_share_selects_no_job() {
        let job = ScheduledJob {
            create: vec![
                "--inventory=/c/all.yml".into(),
                "--inventory=/c/prod".into(),
            ],
            ..job()
        };
        let is_for = |paths: &str| {
            let paths: Vec<_> = paths.split(' ').map(PathBuf::from).collect();
            job.is_for_inventory(&paths, &find_default)
        };
        assert_eq!(is_for("/c/all.yml /c/staging"), Some(false));
        assert_eq!(is_for("/c/all.yml /c/prod/hosts.yml"), Some(true));
        assert_eq!(is_for("/c/all.yml /c/prod /c/more.yml"), Some(true));
    }

    #[test]
    fn jobs_are_kept_and_run_once_at_a_time() {
        let dir = tempfile::tempdir().expect("a directory");
        let jobs = JobDirectory(dir.path().join("schedules"));
        assert!(jobs.list().expect("none").is_empty());
        let job = job();
        jobs.write(&job).expect("written");
        assert_eq!(jobs.list().expect("one"), [job]);

        let held = jobs.lock("etcd-backup").expect("locked");
        assert!(held.is_some() && jobs.lock("etcd-backup").expect("asked").is_none());

        let history = JobHistory {
            failures: 2,
            revision: 7,
            ..JobHistory::default()
        };
        jobs.remember("etcd-backup", &history).expect("written");
        assert_eq!(jobs.history("etcd-backup"), history);

        let text = metrics("etcd-backup", &history);
        assert!(
            text.contains("kopsrun_schedule_failures{schedule=\"etcd-backup\"} 2\n"),
            "{text}"
        );

        jobs.remove("etcd-backup").expect("removed");
        assert!(jobs.list().expect("none").is_empty());
        for name in ["", "-x", "a/b", "a b", "a.b", "é"] {
            assert!(!JobDirectory::valid(name), "{name}");
        }
    }
}
