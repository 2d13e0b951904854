//! The past of the cluster as this daemon saw it: problems that have begun and ended, and the size
//! of etcd. It is kept in a file, because it is needed most while etcd is down.

use super::cluster_cache::{ClusterCache, ClusterSnapshot};
use host::files::put;
use jiff::{SignedDuration, Timestamp};
use kopsrun_reports::doctor::{FindingCheck, FindingSeverity, FindingSubject};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio_util::sync::CancellationToken;

const KEPT: SignedDuration = SignedDuration::from_hours(30 * 24);
pub const SAMPLE_INTERVAL: SignedDuration = SignedDuration::from_mins(5);
/// A node that fails again and again must not fill the disk.
const MAX_INCIDENTS: usize = 1000;
/// A message may quote a host.
const MAX_MESSAGE_CHARS: usize = 300;
/// The source of an incident that healing has opened. Others have the name of their check.
const HEALING: &str = "healing";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterHistory {
    /// The oldest first.
    pub incidents: Vec<ClusterIncident>,
    pub etcd_sizes: Vec<EtcdSize>,
    /// The periods in which the daemon ran. Nothing is known of the time between them.
    pub watched: Vec<(Timestamp, Timestamp)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIncident {
    source: String,
    pub node: Option<String>,
    /// The message when it began.
    pub message: String,
    pub began: Timestamp,
    /// The first check that no longer saw it, or `None` while it lasts.
    pub ended: Option<Timestamp>,
}

/// The bytes of the largest member's database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdSize {
    pub at: Timestamp,
    pub size: i64,
    pub in_use: i64,
}

impl EtcdSize {
    pub fn from_snapshot(seen: &ClusterSnapshot) -> Option<Self> {
        let members = seen.overview.etcd.as_ref()?.view.members.iter();
        let states = members.filter_map(|member| member.status.as_ref());
        let largest = states.max_by_key(|status| status.db_size)?;
        Some(Self {
            at: seen.at,
            size: largest.db_size,
            in_use: largest.db_in_use,
        })
    }
}

impl ClusterIncident {
    fn begin(source: &str, node: Option<&String>, message: &str, at: Timestamp) -> Self {
        Self {
            source: source.to_owned(),
            node: node.cloned(),
            message: message.chars().take(MAX_MESSAGE_CHARS).collect(),
            began: at,
            ended: None,
        }
    }

    /// The message is not compared, because its details change while a problem lasts.
    fn is_same_as(&self, other: &Self) -> bool {
        self.source == other.source && self.node == other.node
    }

    /// Returns false if the snapshot lacks the part in which this incident would show.
    fn is_checked_by(&self, seen: &ClusterSnapshot) -> bool {
        let of_kubernetes = [FindingCheck::Node, FindingCheck::Controller].map(FindingCheck::name);
        match self.source.as_str() {
            HEALING => seen.healing.is_some(),
            source if of_kubernetes.contains(&source) => seen.overview.kubernetes.is_some(),
            source if source == FindingCheck::Etcd.name() => seen.overview.etcd.is_some(),
            _ => true,
        }
    }
}

fn list_problems(seen: &ClusterSnapshot) -> Vec<ClusterIncident> {
    let mut problems = Vec::new();
    for finding in &seen.overview.findings {
        let node = match &finding.subject {
            FindingSubject::Host(host) => Some(host),
            FindingSubject::Cluster => None,
        };
        if finding.severity == FindingSeverity::Bad {
            let source = finding.check.name();
            problems.push(ClusterIncident::begin(
                source,
                node,
                &finding.message,
                seen.at,
            ));
        }
    }
    for (node, incident) in seen.healing.iter().flat_map(|healing| &healing.incidents) {
        let message = format!("healing works on {node}: {}", incident.why);
        problems.push(ClusterIncident::begin(
            HEALING,
            Some(node),
            &message,
            seen.at,
        ));
    }
    problems
}

impl ClusterHistory {
    /// Adds a check of the cluster. Returns true if more has changed than the end of `watched`.
    fn add_snapshot(&mut self, seen: &ClusterSnapshot, is_first: bool) -> bool {
        let now = seen.at;
        match self.watched.last_mut() {
            Some((_, until)) if !is_first => *until = now,
            _ => self.watched.push((now, now)),
        }

        let mut has_changed = is_first;
        let problems = list_problems(seen);
        for open in self.incidents.iter_mut().filter(|one| one.ended.is_none()) {
            if open.is_checked_by(seen) && !problems.iter().any(|one| one.is_same_as(open)) {
                open.ended = Some(now);
                has_changed = true;
            }
        }
        for problem in problems {
            let mut open = self.incidents.iter().filter(|one| one.ended.is_none());
            if !open.any(|one| one.is_same_as(&problem)) {
                self.incidents.push(problem);
                has_changed = true;
            }
        }

        let last = self.etcd_sizes.last();
        if last.is_none_or(|last| now.duration_since(last.at) >= SAMPLE_INTERVAL) {
            self.etcd_sizes.extend(EtcdSize::from_snapshot(seen));
            has_changed = true;
        }
        self.forget_before(now - KEPT);
        has_changed
    }

    fn forget_before(&mut self, oldest: Timestamp) {
        self.watched.retain(|(_, until)| *until > oldest);
        self.etcd_sizes.retain(|sample| sample.at > oldest);
        self.incidents
            .retain(|incident| incident.ended.is_none_or(|ended| ended > oldest));
        let excess = self.incidents.len().saturating_sub(MAX_INCIDENTS);
        self.incidents.drain(..excess);
    }
}

pub struct HistoryRecorder {
    file: PathBuf,
    history: Mutex<ClusterHistory>,
}

impl HistoryRecorder {
    /// Begins an empty history if the file is missing or damaged.
    pub fn open(file: PathBuf) -> Self {
        let text = std::fs::read(&file).unwrap_or_else(|_| b"{}".to_vec());
        let history = serde_json::from_slice(&text).unwrap_or_else(|why| {
            tracing::warn!("{} is damaged, and is replaced: {why}", file.display());
            ClusterHistory::default()
        });
        Self {
            file,
            history: Mutex::new(history),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, ClusterHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn run(self: Arc<Self>, cluster: Arc<ClusterCache>, cancel: CancellationToken) {
        let recording = async {
            let mut snapshots = cluster.subscribe();
            let mut is_first = true;
            while let Some(seen) = snapshots.next().await {
                let has_changed = self.lock().add_snapshot(&seen, is_first);
                is_first = false;
                if has_changed {
                    let recorder = Arc::clone(&self);
                    tokio::task::spawn_blocking(move || recorder.save())
                        .await
                        .ok();
                }
            }
        };
        cancel.run_until_cancelled(recording).await;
        self.save();
    }

    fn save(&self) {
        let text = serde_json::to_vec(&*self.lock()).unwrap_or_default();
        if let Err(why) = put(&self.file, &text, 0o600) {
            tracing::warn!("cannot write {}: {why}", self.file.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_cache::tests::{make_node, make_snapshot};
    use kopsrun_reports::doctor::DoctorFinding;

    fn minute(number: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_mins(number)
    }

    /// `is_ready` is `None` if Kubernetes does not answer.
    fn check_node(history: &mut ClusterHistory, at: i64, is_ready: Option<bool>) {
        let mut seen = make_snapshot(is_ready.map(|_| vec![make_node("node4")]));
        seen.at = minute(at);
        if is_ready == Some(false) {
            seen.overview.findings.push(DoctorFinding {
                subject: FindingSubject::Host("node4".to_owned()),
                check: FindingCheck::Node,
                severity: FindingSeverity::Bad,
                message: format!("node4 is NotReady in minute {at}"),
                advice: Vec::new(),
            });
        }
        history.add_snapshot(&seen, at == 0);
    }

    #[test]
    fn an_incident_ends_only_when_its_node_is_seen_healthy() {
        let mut history = ClusterHistory::default();
        let states = [
            Some(true),
            Some(false),
            None,
            Some(false),
            Some(true),
            Some(false),
        ];
        for (at, is_ready) in (0..).zip(states) {
            check_node(&mut history, at, is_ready);
        }

        let periods = history.incidents.iter().map(|one| (one.began, one.ended));
        assert_eq!(
            periods.collect::<Vec<_>>(),
            [(minute(1), Some(minute(4))), (minute(5), None)]
        );
        assert_eq!(history.watched, [(minute(0), minute(5))]);
    }

    #[test]
    fn the_history_outlives_the_daemon_but_not_a_month() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = || HistoryRecorder::open(dir.path().join("history.json"));
        let first = open();
        check_node(&mut first.lock(), 0, Some(false));
        check_node(&mut first.lock(), 1, Some(true));
        first.save();

        let second = open();
        assert_eq!(second.lock().incidents.len(), 1);
        check_node(&mut second.lock(), 31 * 24 * 60, Some(true));
        assert_eq!(second.lock().incidents, []);
    }
}
