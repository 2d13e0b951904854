//! The gate that a node passes before it goes out of service: the applications' data must be as
//! safe as at the start of the run, and Prometheus must report nothing.

use crate::maintenance_cordon;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{KubeClient, Node, is_ready};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::data_copies::{
    ApplicationData, CopyReader, DEFAULT_TIMEOUT, DataSet, NodeDisks,
};
use kopsrun_facts::node;
use kopsrun_facts::volumes::ClaimedVolumes;
use kopsrun_journal::RunSummary;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::intents::read_intent;
use kopsrun_step_engine::variables::KOPSRUN_IGNORED_COPIES;
use kopsrun_step_engine::wording::{format_duration, list_some};
use kopsrun_step_engine::{OperationError, RunContext, WaitControl};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The name of the file in which a run stores its [`CopyBaseline`]. It is missing if the cluster
/// had no data sets.
const BASELINE: &str = "copies.json";
/// The age at which the baseline of an earlier attempt is ignored.
const MAX_BASELINE_AGE: SignedDuration = SignedDuration::from_hours(24);
const PAUSE: Duration = Duration::from_secs(2);
/// The time after which a new status is no progress. A tenant can write one for his own data.
const PROGRESS_LIMIT: Duration = Duration::from_hours(12);
/// The time limit for a gate that stays closed without any progress to show.
const CLOSED_LIMIT: Duration = Duration::from_secs(DEFAULT_TIMEOUT);

#[derive(Default, Serialize, Deserialize)]
struct CopyBaseline {
    /// The time at which the first attempt began.
    since: Timestamp,
    data: ApplicationData,
    /// The keys of the sets with a copy on a node that has passed the gate, until the run has seen
    /// the end of their rebuilds.
    touched: BTreeSet<String>,
    /// The keys of the sets that lose a copy according to the plan.
    reduced: BTreeSet<String>,
}

impl CopyBaseline {
    fn read(cx: &RunContext) -> Result<Self, OperationError> {
        Ok(read_intent(&cx.site, cx.run.id(), BASELINE)?.unwrap_or_default())
    }

    fn write(&self, cx: &RunContext) -> Result<(), OperationError> {
        let content = serde_json::json!(self).to_string();
        let written = cx.run.write_file(BASELINE, content.as_bytes());
        written.map_err(|why| OperationError::new(format!("{BASELINE} can't be written: {why}")))
    }

    /// Takes over what an earlier attempt has found, but not the copies that it was to take away.
    fn continue_from(&mut self, mut earlier: Self) {
        let reduced = &earlier.reduced;
        earlier.data.sets.retain(|key, _| !reduced.contains(key));
        self.since = earlier.since;
        self.touched = &earlier.touched - reduced;
        self.data.keep_better(earlier.data);
    }
}

/// Records how safe the data are, unless this run or an earlier attempt of `command` has found them
/// safer. `reduced` has the keys of the sets that lose a copy according to the plan.
///
/// # Errors
/// A rule is wrong, the cluster can't be read, or the record can't be written.
pub async fn record_baseline(
    cx: &RunContext,
    kube: &KubeClient,
    command: &str,
    reduced: &[String],
) -> Result<(), OperationError> {
    let mut baseline = CopyBaseline {
        since: Timestamp::now(),
        data: ApplicationData::read(&cx.site, kube).await?,
        touched: BTreeSet::new(),
        reduced: reduced.iter().cloned().collect(),
    };
    if baseline.data.is_empty() {
        return Ok(());
    }

    let earlier = find_earlier_baseline(cx, command, BASELINE, |one: &CopyBaseline| one.since)?;
    if let Some((_, earlier)) = earlier {
        baseline.continue_from(earlier);
    }
    baseline.write(cx)
}

/// Returns the baseline `file` of this run or of an unfinished attempt of `command`, with that run.
/// Returns `None` if there is none, or if the first attempt began more than a day ago.
pub(crate) fn find_earlier_baseline<T: DeserializeOwned>(
    cx: &RunContext,
    command: &str,
    file: &str,
    read_start: impl Fn(&T) -> Timestamp,
) -> Result<Option<(RunSummary, T)>, OperationError> {
    let found = cx.find_intent(&[command], file, |_| true)?;
    Ok(found.filter(|(_, baseline)| {
        Timestamp::now().duration_since(read_start(baseline)) < MAX_BASELINE_AGE
    }))
}

/// Returns true if a node with a copy of some data has passed the gate in this run.
pub(crate) fn has_touched_data(cx: &RunContext) -> Result<bool, OperationError> {
    Ok(!CopyBaseline::read(cx)?.touched.is_empty())
}

/// Returns true if an unfinished attempt of `command` has not seen the end of the rebuilds that it
/// has caused. A record that can't be read counts too, so that its error is reported.
pub fn has_awaited_rebuilds(cx: &RunContext, command: &str) -> bool {
    match find_earlier_baseline(cx, command, BASELINE, |one: &CopyBaseline| one.since) {
        Ok(earlier) => earlier.is_some_and(|(_, one)| !one.touched.is_subset(&one.reduced)),
        Err(_) => true,
    }
}

/// Returns false for a node that has failed, or that an earlier run has left half done. It may be the
/// very reason for an alert or for a missing copy. A person's cordon stops no copy.
fn must_pass_gate(site: &ClusterSite, node: &Node) -> bool {
    is_ready(node) && !maintenance_cordon::has_half_done_node(site, std::slice::from_ref(node))
}

/// Returns those of the nodes that exist, and that [`must_pass_gate`].
pub async fn list_gated<'a>(
    cx: &RunContext,
    names: &[&'a str],
) -> Result<Vec<&'a str>, OperationError> {
    let mut gated = Vec::new();
    for name in names {
        let node = cx.kube().await?.node(name).await?;
        if node.is_some_and(|node| must_pass_gate(&cx.site, &node)) {
            gated.push(*name);
        }
    }
    Ok(gated)
}

/// Says which data sets a wait is about. A tenant's object holds up only the nodes of its copies.
#[derive(Clone, Copy)]
pub enum AwaitedData<'a> {
    /// Those with a healthy copy on one of these nodes, so a broken node may always be repaired.
    OnNodes(&'a [&'a str]),
    /// The same right after such a wait, so a system needn't check itself once more.
    StillOnNodes(&'a [&'a str]),
    /// Those on the nodes that have passed the gate, unless the plan takes their copy away.
    Touched,
}

impl AwaitedData<'_> {
    fn includes(self, key: &String, now: &DataSet, baseline: &CopyBaseline) -> bool {
        match self {
            Self::OnNodes(nodes) | Self::StillOnNodes(nodes) => {
                let healthy = now.copies.iter().filter(|copy| copy.is_healthy);
                let mut own = healthy.filter_map(|copy| copy.node.as_deref());
                own.any(|node| nodes.contains(&node))
            }
            Self::Touched => baseline.touched.contains(key) && !baseline.reduced.contains(key),
        }
    }
}

/// One reason to wait.
#[derive(Debug, PartialEq, Eq)]
struct GateHoldup {
    /// The name with which the operator can exclude it, or `None` if the cluster can't be read.
    name: Option<String>,
    reason: String,
    /// The time for which it may stand still.
    limit: Duration,
}

/// Follows the readings of one wait.
struct RebuildWatch<'a> {
    baseline: CopyBaseline,
    awaited: AwaitedData<'a>,
    /// The first `checked_at` that was read of each set. It may be older than the last change.
    first_checks: BTreeMap<String, String>,
    /// All reasons so far. A new one shows progress, but going back and forth between two doesn't.
    reasons: BTreeSet<String>,
    /// The time of the last progress, counted from the start of the wait.
    advanced_at: Duration,
}

impl RebuildWatch<'_> {
    fn list_holdups(&mut self, now: &ApplicationData) -> Vec<GateHoldup> {
        let mut holdups = Vec::new();
        for (key, set) in &now.sets {
            if !self.awaited.includes(key, set, &self.baseline) {
                continue;
            }

            let is_stale = set.checked_at.as_ref().is_some_and(|time| {
                let first = self.first_checks.entry(key.clone());
                first.or_insert_with(|| time.clone()) == time
            });
            let before = self.baseline.data.sets.get(key);
            let reason = if set.is_worse_than(before) || set.has_unknown_shards() {
                set.describe()
            } else if is_stale && !matches!(self.awaited, AwaitedData::StillOnNodes(_)) {
                format!("{} has not checked {} again", set.system, set.name)
            } else {
                continue;
            };
            holdups.push(GateHoldup {
                name: Some(set.name.clone()),
                reason,
                limit: Duration::from_secs(set.timeout),
            });
        }

        for system in now.unread.keys() {
            if !self.baseline.data.unread.contains_key(system) {
                holdups.push(GateHoldup {
                    name: Some(system.clone()),
                    reason: now.describe_unread(system),
                    limit: CLOSED_LIMIT,
                });
            }
        }
        holdups
    }

    /// Records the sets whose nodes go out of service now, so that the run waits for them at its end.
    /// After that last wait it forgets them.
    fn note_touched(
        &mut self,
        cx: &RunContext,
        now: &ApplicationData,
    ) -> Result<(), OperationError> {
        let known = self.baseline.touched.len();
        for (key, set) in &now.sets {
            if self.awaited.includes(key, set, &self.baseline) {
                self.baseline.touched.insert(key.clone());
            }
        }
        if matches!(self.awaited, AwaitedData::Touched) {
            self.baseline.touched.clear();
        }
        if self.baseline.touched.len() == known {
            return Ok(());
        }
        self.baseline.write(cx)
    }

    /// Notes the progress. Returns true if nothing has advanced for too long. Sets that wait for
    /// their turn are no failure while another one is being rebuilt.
    fn has_stalled(&mut self, holdups: &[GateHoldup], waited: Duration) -> bool {
        for holdup in holdups {
            if waited < PROGRESS_LIMIT && self.reasons.insert(holdup.reason.clone()) {
                self.advanced_at = waited;
            }
        }
        let idle = waited.saturating_sub(self.advanced_at);
        holdups.iter().all(|holdup| idle > holdup.limit)
    }
}

/// Returns the way past the data sets or systems with these names.
fn advise_ignoring(names: &[&str]) -> String {
    format!(
        "to go on at the risk of these data, set this for the inventory's group all: {KOPSRUN_IGNORED_COPIES}: [{}]",
        names.join(", ")
    )
}

fn add_way_past(
    failure: OperationError,
    awaited: AwaitedData<'_>,
    holdups: &[GateHoldup],
) -> OperationError {
    let names: Vec<_> = holdups
        .iter()
        .filter_map(|one| one.name.as_deref())
        .collect();
    // After the last step, the same command might replace a node once more.
    let failure = failure.hint(match awaited {
        AwaitedData::Touched => {
            "take no other node out of service until these data are healthy again"
        }
        _ => "run the same command again to wait longer",
    });
    if names.is_empty() {
        return failure;
    }
    failure.hint(advise_ignoring(&names))
}

/// Waits until the `awaited` data are as safe as at the start of the run, for as long as their
/// rebuild advances.
///
/// # Errors
/// Nothing has advanced within the rules' timeouts, or the operator has stopped the run.
pub async fn wait_for_copies(
    cx: &RunContext,
    kube: &KubeClient,
    awaited: AwaitedData<'_>,
) -> Result<(), OperationError> {
    if let AwaitedData::OnNodes([]) | AwaitedData::StillOnNodes([]) = awaited {
        return Ok(());
    }
    let reader = CopyReader::new(&cx.site)?;
    let mut watch = RebuildWatch {
        baseline: CopyBaseline::read(cx)?,
        awaited,
        first_checks: BTreeMap::new(),
        reasons: BTreeSet::new(),
        advanced_at: Duration::ZERO,
    };

    let mut wait = cx.wait().begin("the copies of the data");
    loop {
        let began = wait.duration();
        let read = Box::pin(reader.read_data(kube));
        let holdups = match cx.wait().unless_stopped(read).await? {
            Ok(now) => {
                let holdups = watch.list_holdups(&now);
                if holdups.is_empty() {
                    return watch.note_touched(cx, &now);
                }
                holdups
            }
            // An API server may restart meanwhile.
            Err(why) => vec![GateHoldup {
                name: None,
                reason: why.message,
                limit: CLOSED_LIMIT,
            }],
        };

        let reasons = list_some(holdups.iter().map(|holdup| &holdup.reason));
        if watch.has_stalled(&holdups, wait.duration()) {
            let idle = wait.duration().saturating_sub(watch.advanced_at);
            let failure = OperationError::new(format!(
                "data are less safe than at the start, with no progress for {}: {reasons}",
                format_duration(idle.as_secs_f64())
            ));
            return Err(add_way_past(failure, awaited, &holdups));
        }

        // A reading may list many objects, so leave the API server as much time for others.
        let pause = PAUSE.max(wait.duration().saturating_sub(began));
        let paused = wait.pause(pause, &reasons).await;
        paused.map_err(|stop| add_way_past(stop, awaited, &holdups))?;
    }
}

/// Asks Prometheus once. Returns why the `gate` is closed, if there is one and it is.
pub(crate) async fn ask_prometheus(gate: Option<&(String, String)>) -> Result<(), String> {
    match gate {
        Some((url, query)) => kopsrun_health::prometheus::gate(url, query).await,
        None => Ok(()),
    }
}

/// Waits until the query of `gate`, a Prometheus URL and a query, has no result.
///
/// # Errors
/// It still has a result or fails after 15 minutes, or the operator has stopped the run.
pub async fn wait_for_prometheus(
    gate: Option<&(String, String)>,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    if gate.is_none() {
        return Ok(());
    }
    let probe = async || Ok(ask_prometheus(gate).await);
    let on_timeout =
        |why| OperationError::new(why).hint("run the same command again to wait longer");
    wait.until("the gate", PAUSE, CLOSED_LIMIT, probe, on_timeout)
        .await
}

/// Refuses if the loss of these disks would destroy a last copy or a majority, or if that is unknown.
pub(crate) fn refuse_last_copies(
    data: &ApplicationData,
    disks: &NodeDisks,
) -> Result<(), OperationError> {
    let node = list_some(&disks.nodes);
    let minorities = list_some(data.list_lost_majorities(disks));
    if !minorities.is_empty() {
        return Err(OperationError::new(format!("without {node}, {minorities}"))
            .hint("first repair the members that have failed, or add one on another node"));
    }

    let last = list_some(data.list_last_copies(disks));
    if !last.is_empty() {
        return Err(OperationError::new(format!(
            "no other node is known to have a healthy copy: {node} may have the last copy of {last}"
        ))
        .hint("first add a copy on another node, and wait until it is healthy")
        .hint("if it is a database's primary, switch over to a replica first"));
    }

    match data.unread.keys().next() {
        Some(system) => Err(OperationError::new(format!(
            "{node} may have a last copy, because {}",
            data.describe_unread(system)
        ))),
        None => Ok(()),
    }
}

/// Reads the data sets, and refuses if the loss of the node's machine would destroy a last copy.
///
/// # Errors
/// It would, or that is unknown.
pub async fn check_last_copies(
    site: &ClusterSite,
    kube: &KubeClient,
    name: &str,
) -> Result<(), OperationError> {
    let data = ApplicationData::read(site, kube).await?;
    let mut volumes = Vec::new();
    if !data.sets.is_empty() {
        let nodes = kube.nodes().await?;
        if let Some(own) = nodes.iter().find(|one| node::name(one) == name) {
            let claimed = ClaimedVolumes::read(kube).await?;
            let pods = kube.pods_on(name, "").await?.use_to_refuse_or_wait();
            volumes = claimed.find_local(own, &nodes, &pods);
        }
    }
    refuse_last_copies(&data, &NodeDisks::new([name], &volumes))
}

/// Reads the data sets, and refuses if the node has the only copy from which missing ones can be
/// rebuilt.
///
/// # Errors
/// It has, or the cluster can't be read.
pub async fn check_rebuild_sources(
    site: &ClusterSite,
    kube: &KubeClient,
    name: &str,
) -> Result<(), OperationError> {
    let data = ApplicationData::read(site, kube).await?;
    let sets = data.list_rebuilt_from(name);
    if sets.is_empty() {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "only {name} has a healthy copy: {}",
        list_some(sets.iter().map(|set| set.describe()))
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::data_copies::DataCopy;

    /// Returns one set with a copy on each of the nodes `a` and `b`. That on `a` is rebuilt if there
    /// is a `status`.
    fn make_data(status: &str, checked_at: Option<&str>) -> ApplicationData {
        let make_copy = |node: &str, is_healthy| DataCopy {
            node: Some(node.to_owned()),
            is_healthy,
            ..DataCopy::default()
        };
        let set = DataSet {
            name: "shop/db".to_owned(),
            copies: vec![make_copy("a", status.is_empty()), make_copy("b", true)],
            is_safe: true,
            status: status.to_owned(),
            checked_at: checked_at.map(str::to_owned),
            timeout: 60,
            ..DataSet::default()
        };
        ApplicationData {
            sets: [("db".to_owned(), set)].into(),
            ..ApplicationData::default()
        }
    }

    fn make_baseline(status: &str) -> CopyBaseline {
        CopyBaseline {
            data: make_data(status, None),
            ..CopyBaseline::default()
        }
    }

    fn begin_watch(awaited: AwaitedData<'_>) -> RebuildWatch<'_> {
        RebuildWatch {
            baseline: make_baseline(""),
            awaited,
            first_checks: BTreeMap::new(),
            reasons: BTreeSet::new(),
            advanced_at: Duration::ZERO,
        }
    }

    #[test]
    fn a_set_holds_up_only_the_nodes_of_its_copies() {
        let count = |awaited: AwaitedData<'_>| {
            let now = make_data("10%", None);
            begin_watch(awaited).list_holdups(&now).len()
        };
        assert_eq!(count(AwaitedData::OnNodes(&["b"])), 1);
        assert_eq!(count(AwaitedData::OnNodes(&["a", "other"])), 0);
        assert_eq!(count(AwaitedData::Touched), 0);
    }

    #[test]
    fn degraded_shards_hold_up_a_node_whatever_their_start() {
        let mut data = make_data("", None);
        for set in data.sets.values_mut() {
            (set.is_sharded, set.is_safe) = (true, false);
        }
        let mut watch = begin_watch(AwaitedData::OnNodes(&["b"]));
        watch.baseline.data = data.clone();
        assert_eq!(watch.list_holdups(&data).len(), 1);
    }

    #[test]
    fn a_later_try_waits_for_rebuilds_but_not_for_removed_copies() {
        let count = |reduced: &[&str]| {
            let mut earlier = make_baseline("");
            earlier.touched.insert("db".to_owned());
            earlier.reduced = reduced.iter().map(ToString::to_string).collect();
            let mut watch = begin_watch(AwaitedData::Touched);
            watch.baseline = make_baseline("10%");
            watch.baseline.continue_from(earlier);
            watch.list_holdups(&make_data("10%", None)).len()
        };
        assert_eq!([count(&[]), count(&["db"])], [1, 0]);
    }

    #[test]
    fn a_long_rebuild_is_no_failure_while_it_advances() {
        let mut watch = begin_watch(AwaitedData::OnNodes(&["b"]));
        let mut has_stalled = |status, seconds| {
            let holdups = watch.list_holdups(&make_data(status, None));
            watch.has_stalled(&holdups, Duration::from_secs(seconds))
        };
        assert!(!has_stalled("10%", 0));
        assert!(!has_stalled("20%", 3600));
        assert!(!has_stalled("20%", 3660));
        assert!(has_stalled("10%", 3661), "going back is no progress");
        assert!(!has_stalled("30%", 43_000));
        assert!(has_stalled("40%", 43_300), "no text counts for ever");
    }

    #[test]
    fn a_status_from_before_the_wait_proves_nothing() {
        let mut watch = begin_watch(AwaitedData::OnNodes(&["b"]));
        let mut count = |time| watch.list_holdups(&make_data("", Some(time))).len();
        assert_eq!([count("12:00"), count("12:00"), count("12:01")], [1, 1, 0]);
    }

    #[test]
    fn a_system_that_can_no_longer_be_read_holds_up_all_nodes() {
        let mut now = ApplicationData::default();
        now.unread.insert("Longhorn".to_owned(), Default::default());
        let mut watch = begin_watch(AwaitedData::OnNodes(&["other"]));
        assert_eq!(watch.list_holdups(&now).len(), 1);
        assert!(refuse_last_copies(&now, &NodeDisks::default()).is_err());
    }
}
