//! Checks the cluster's health before the first change and after the last one. The driver does this
//! itself, whatever the steps have reported.

use crate::data_gate::{self, AwaitedData, find_earlier_baseline};
use crate::drain::advise_downtime;
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::{KubeClient, KubeError, cordoned_by, is_ready};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::addresses;
use kopsrun_facts::controllers;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node;
use kopsrun_facts::workloads::WorkloadSet;
use kopsrun_journal::RunEnd;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::first_answers::collect_answers;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::intents::read_intent;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationError, PlanEffects, RunContext, groups};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;

/// The name of the file in which a run stores its [`WorkloadBaseline`].
const BASELINE: &str = "workloads.json";
/// The time that the cluster may take after the last step to be as healthy as before.
const HEALTHY_LIMIT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_secs(1);
/// The time limit for a connection. The operation has already connected to the hosts that it needs,
/// so a host that takes longer is down.
const CONNECT_LIMIT: Duration = Duration::from_millis(500);
const OPEN_LIMIT: Duration = Duration::from_secs(20);
/// The note in the plan of a run that begins while Kubernetes is down.
pub const NOT_WATCHED: &str = "no API server is ready, so nodes and workloads are not checked";
const STOPPED_EARLIER: &str = "has not run since an earlier try of this command";

#[derive(Serialize, Deserialize)]
struct WorkloadBaseline {
    /// The time at which the first attempt began.
    since: Timestamp,
    workloads: WorkloadSet,
    /// The host and the program of each component that was running.
    components: BTreeSet<(String, String)>,
    #[serde(default)]
    stopped_earlier: BTreeSet<(String, String)>,
}

/// Returns true if this run has recorded a baseline, so it is resumed after it began its changes.
pub fn has_baseline(cx: &RunContext) -> bool {
    cx.run.dir().join(BASELINE).exists()
}

/// The health of a cluster at one moment.
#[derive(Debug, Clone, Default)]
pub struct ClusterHealth {
    /// For each node name, true if the node is Ready.
    pub nodes: BTreeMap<String, bool>,
    /// The nodes that the inventory has. An autoscaler may delete the others at any time.
    pub(crate) listed_nodes: BTreeSet<String>,
    /// The host and the program of each running etcd member and control-plane component.
    pub components: BTreeSet<(String, String)>,
    /// The components that ran before an earlier attempt of the same command, but not when this
    /// attempt began. Somebody may have stopped them on purpose.
    pub(crate) stopped_earlier: BTreeSet<(String, String)>,
    /// The programs, among the scheduler and the controller manager, that have no leader.
    pub stalled: Vec<&'static str>,
    pub workloads: WorkloadSet,
}

impl ClusterHealth {
    /// Returns a sentence for each regression since `before` that the plan has not announced.
    pub(crate) fn find_regressions(&self, before: &Self, effects: &PlanEffects) -> Vec<String> {
        let mut found = Vec::new();
        for (name, was_ready) in &before.nodes {
            match (self.nodes.get(name), effects.removed_nodes.contains(name)) {
                (Some(_), true) => found.push(format!("{name} is still a node")),
                (Some(false), false) if *was_ready => {
                    found.push(format!("{name} was Ready, and is not"));
                }
                (None, false) if *was_ready && before.listed_nodes.contains(name) => {
                    found.push(format!("{name} was Ready, and is no node any more"));
                }
                _ => {}
            }
        }

        let stopped = before.components.difference(&self.components);
        let stopped = stopped.filter(|(host, _)| !effects.retired_hosts.contains(host));
        found.extend(stopped.map(|(host, program)| {
            format!("{program} on {host} has stopped, or its host is unreachable")
        }));

        let stalled = self
            .stalled
            .iter()
            .filter(|program| !before.stalled.contains(program));
        found.extend(stalled.map(|program| controllers::describe_stalled(program).message));

        let mut workloads = self.workloads.find_regressions(&before.workloads);
        workloads.retain(|name, _| !effects.stranded_workloads.contains(name));
        found.extend(workloads.into_values());
        found
    }

    /// Returns a sentence for each problem that this run has not caused.
    fn find_old_faults(&self, before: &Self, effects: &PlanEffects) -> Vec<String> {
        let stopped = before.stopped_earlier.difference(&self.components);
        let stopped = stopped.filter(|(host, _)| !effects.retired_hosts.contains(host));
        let stopped =
            stopped.map(|(host, program)| format!("{program} on {host} {STOPPED_EARLIER}"));
        stopped
            .chain(self.workloads.find_short().into_values())
            .collect()
    }
}

/// Refuses if the address of a host leads to another machine than that of its node. If `hosts` is
/// `None`, all nodes of the inventory are checked. Unless `refuses_new` is true, a node that isn't
/// Ready may have a new machine, and so may one of the `dead_nodes`.
pub fn check_machines(
    site: &ClusterSite,
    hosts: Option<Vec<String>>,
    refuses_new: bool,
    dead_nodes: &[String],
    state: &ClusterState,
) -> PlanResult<()> {
    let all_nodes = || {
        groups::control_planes_and_workers(site)
            .into_iter()
            .collect()
    };
    let hosts = hosts.unwrap_or_else(all_nodes);
    let nodes = state.nodes_of_hosts(&hosts)?;

    let checks = hosts.iter().map(|host| {
        let Some(own) = state.find_node(site, &nodes, host) else {
            return Ok(());
        };

        // A Ready node has a running machine, so only then is its connection waited for.
        let host = state.host(host);
        let is_reachable = if is_ready(own) {
            host.why_unreachable()?.is_none()
        } else {
            host.is_reachable_at_once()?
        };
        let is_dead = dead_nodes.iter().any(|name| name == node::name(own));
        if !is_reachable {
            Ok(())
        } else if refuses_new || is_ready(own) && !is_dead {
            host.require_own_machine(own)
        } else {
            host.refuse_other_node(own)
        }
    });
    collect_all(checks).map(drop)
}

pub struct ClusterWatch<'a> {
    cx: &'a RunContext,
    kube: KubeClient,
}

/// Connects to Kubernetes through those of `hosts` that answer first. Returns `None` if no host has
/// a kubeconfig.
async fn open_kube(
    site: &ClusterSite,
    hosts: Vec<String>,
) -> Result<Option<KubeClient>, OperationError> {
    if site.kubeconfig.is_some() {
        return node::open(site).await.map(Some);
    }

    let questions = hosts.into_iter().map(|host| {
        let site = site.clone();
        async move { Some(Arc::new(site.host(&host).await.ok()?) as Arc<dyn HostAccess>) }
    });
    let questions: Vec<_> = questions.collect();
    let accesses = collect_answers(questions, CONNECT_LIMIT).await;
    match timeout(OPEN_LIMIT, KubeClient::open(accesses)).await {
        Ok(Err(KubeError::NoWayIn { .. })) => Ok(None),
        Ok(opened) => Ok(Some(opened?)),
        Err(_) => Err(OperationError::new("no API server answers")),
    }
}

impl<'a> ClusterWatch<'a> {
    /// Takes the run's client if it has one, and connects otherwise. Returns `None` if the cluster
    /// has no Kubernetes. The client is used only before the first change.
    ///
    /// # Errors
    /// No API server is ready.
    pub async fn connect(cx: &'a RunContext) -> Result<Option<Self>, OperationError> {
        // A new client leaves slow hosts out. The steps may need those, so the run doesn't get it.
        let kube = match cx.clients.kube.get() {
            Some(kube) => Some(kube.clone()),
            None => open_kube(&cx.site, groups::control_plane_hosts(&cx.site)).await?,
        };
        let Some(kube) = kube else {
            return Ok(None);
        };
        kube.readyz().await?;
        Ok(Some(Self { cx, kube }))
    }

    pub fn kube(&self) -> &KubeClient {
        &self.kube
    }

    /// Reads the cluster's health, and records it for the steps and later attempts of `command`.
    ///
    /// # Errors
    /// The cluster can't be read, or the record can't be written. Nothing was changed then.
    pub async fn record_baseline(
        &self,
        command: &str,
        effects: &PlanEffects,
    ) -> Result<ClusterHealth, OperationStop> {
        let servers = groups::servers(&self.cx.site);
        let read = async {
            let (health, ()) = tokio::try_join!(
                self.read_health(&self.kube, &servers, CONNECT_LIMIT),
                data_gate::record_baseline(self.cx, &self.kube, command, &effects.reduced_data)
            )?;
            Ok(health)
        };
        let mut health = self.cx.read_before_steps(Box::pin(read)).await?;

        let read_start = |baseline: &WorkloadBaseline| baseline.since;
        let earlier = find_earlier_baseline(self.cx, command, BASELINE, read_start)?;
        let mut since = Timestamp::now();
        if let Some((run, mut earlier)) = earlier {
            health.workloads.keep_better(&earlier.workloads);
            since = earlier.since;
            // A host on which nothing runs may have left the cluster meanwhile.
            let is_server = |host: &String| health.components.iter().any(|(now, _)| now == host);
            earlier.components.retain(|(host, _)| is_server(host));
            earlier.stopped_earlier.retain(|(host, _)| is_server(host));
            if run.meta.id == self.cx.run.id() {
                health.components.append(&mut earlier.components);
            }
            health.stopped_earlier =
                &(&earlier.components | &earlier.stopped_earlier) - &health.components;
        }

        // A later attempt must not expect the pods that the operator has given up.
        let mut workloads = health.workloads.clone();
        workloads.forget(&effects.stranded_workloads);
        let content = serde_json::json!(WorkloadBaseline {
            since,
            workloads,
            components: health.components.clone(),
            stopped_earlier: health.stopped_earlier.clone(),
        });
        self.cx
            .run
            .write_file(BASELINE, content.to_string().as_bytes())?;
        Ok(health)
    }

    async fn read_health(
        &self,
        kube: &KubeClient,
        servers: &[String],
        patience: Duration,
    ) -> Result<ClusterHealth, OperationError> {
        let components = servers.iter().map(async |host| {
            let remote = self.cx.site.host_within(host, patience).await?.ok()?;
            let machine = timeout(OPEN_LIMIT, read_machine(&remote))
                .await
                .ok()?
                .ok()?;
            let kinds = ComponentKind::CONTROL_PLANE
                .into_iter()
                .chain([ComponentKind::Etcd]);
            let running = kinds.filter(|kind| {
                machine
                    .instances(*kind)
                    .any(|state| state.process.is_some())
            });
            let running = running.map(|kind| (host.clone(), kind.program().to_owned()));
            Some(running.collect::<Vec<_>>())
        });
        let objects = async {
            let nodes = kube.nodes().await?;
            let workloads = WorkloadSet::read(kube, &nodes, None).await?;
            Ok::<_, OperationError>((nodes, workloads))
        };
        let stalled = controllers::find_stalled(kube, PAUSE * 3, self.cx.wait().uninterruptible());

        let (components, objects, stalled) = tokio::join!(join_all(components), objects, stalled);
        let (nodes, workloads) = objects?;

        let site = &self.cx.site;
        let listed = groups::control_planes_and_workers(site).into_iter();
        let listed = listed.filter_map(|host| node::find(site, &nodes, &host));
        Ok(ClusterHealth {
            listed_nodes: listed.map(|one| node::name(one).to_owned()).collect(),
            nodes: nodes
                .iter()
                .map(|one| (node::name(one).to_owned(), is_ready(one)))
                .collect(),
            components: components.into_iter().flatten().flatten().collect(),
            stopped_earlier: BTreeSet::new(),
            stalled: stalled?,
            workloads,
        })
    }

    /// Opens a new client, because the first may know only removed hosts, and an old certificate.
    async fn connect_again(&self, effects: &PlanEffects) -> Result<KubeClient, OperationError> {
        let mut hosts = groups::control_plane_hosts(&self.cx.site);
        hosts.retain(|host| !effects.retired_hosts.contains(host));
        hosts.extend(effects.new_control_plane_hosts.iter().cloned());
        let kube = open_kube(&self.cx.site, hosts).await?;
        kube.ok_or_else(|| OperationError::new("no control-plane host answers"))
    }

    /// Waits for the rebuilds that the last nodes have caused. The next command would take data
    /// that are still being rebuilt for unhealthy from the start, and would not wait for them.
    async fn wait_for_rebuilds(&self, effects: &PlanEffects) -> Result<(), OperationError> {
        if !data_gate::has_touched_data(self.cx)? {
            return Ok(());
        }
        let probe = async || Ok(self.connect_again(effects).await.map_err(|why| why.message));
        let wait = self.cx.wait();
        let kube = wait
            .until(
                "an API server",
                PAUSE,
                HEALTHY_LIMIT,
                probe,
                OperationError::new,
            )
            .await?;
        data_gate::wait_for_copies(self.cx, &kube, AwaitedData::Touched).await
    }

    /// Reads the cluster's health once. Returns the regressions, and then all other problems.
    async fn compare_once(
        &self,
        before: &ClusterHealth,
        effects: &PlanEffects,
    ) -> (Vec<String>, Vec<String>) {
        let read = async {
            let kube = self.connect_again(effects).await?;
            let mut servers: Vec<_> = before
                .components
                .iter()
                .map(|(host, _)| host.clone())
                .collect();
            servers.dedup();
            servers.retain(|host| !effects.retired_hosts.contains(host));
            self.read_health(&kube, &servers, OPEN_LIMIT).await
        };
        match read.await {
            Ok(now) => (
                now.find_regressions(before, effects),
                now.find_old_faults(before, effects),
            ),
            Err(why) => (vec![format!("Kubernetes can't be read: {why}")], Vec::new()),
        }
    }

    /// Compares the cluster's health with `before`, and corrects `report` accordingly. After a
    /// successful run, waits for regressions to disappear.
    pub async fn compare(
        &self,
        before: &ClusterHealth,
        effects: &PlanEffects,
        report: OperationReport,
    ) -> OperationReport {
        if report.end != RunEnd::Done {
            if self.cx.stop.is_cancelled() {
                return report;
            }

            // After a failure, the plan's effects aren't expected, but those that did happen are no
            // regressions.
            let mut before = before.clone();
            before
                .nodes
                .retain(|name, _| !effects.removed_nodes.contains(name));
            before
                .components
                .retain(|(host, _)| !effects.retired_hosts.contains(host));
            let effects = PlanEffects {
                new_control_plane_hosts: effects.new_control_plane_hosts.clone(),
                ..PlanEffects::default()
            };
            let (worse, _) = self.compare_once(&before, &effects).await;
            return report
                .hints(shorten_list(worse).map(|line| format!("worse than before: {line}")));
        }

        if let Err(mut why) = Box::pin(self.wait_for_rebuilds(effects)).await {
            if self.cx.stop.is_cancelled() {
                "all steps are done, but data may still be less safe than at the start"
                    .clone_into(&mut why.message);
                return OperationReport::from_interruption(why).hints(report.next);
            }
            why.message = format!("all steps are done, but {}", why.message);
            return OperationReport::failed(why).hints(report.next);
        }

        let mut wait = self.cx.wait().begin("the cluster to be as it was");
        let (worse, short) = loop {
            let began = wait.duration();
            let comparison = Box::pin(self.compare_once(before, effects));
            let Ok((worse, short)) = self.cx.wait().unless_stopped(comparison).await else {
                let why =
                    OperationError::new("all steps are done, but the check afterwards was stopped");
                return OperationReport::from_interruption(why)
                    .hint(advise_comparing())
                    .hints(report.next);
            };
            if worse.is_empty() || wait.duration() >= HEALTHY_LIMIT {
                break (worse, short);
            }

            // Each comparison lists all pods, so leave the API server as much time for others.
            let pause = PAUSE.max(wait.duration().saturating_sub(began));
            if wait.pause(pause, &worse[0]).await.is_err() {
                break (worse, short);
            }
        };
        report_outcome(report, worse, short)
    }
}

/// Returns the final report of an operation whose steps are all done: a failure if `worse` has
/// regressions, otherwise `done` with the problems in `short` as hints.
pub(crate) fn report_outcome(
    done: OperationReport,
    worse: Vec<String>,
    short: Vec<String>,
) -> OperationReport {
    if worse.is_empty() {
        return done.hints(shorten_list(short).map(advise_on_shortage));
    }
    let why = OperationError::new("all steps are done, but the cluster is worse than before");
    OperationReport::failed(why)
        .hints(shorten_list(worse))
        .hint(suggest_command("find the cause", "kopsrun doctor"))
        .hints(done.next)
}

/// Turns a line about something that doesn't run into a hint.
fn advise_on_shortage(line: String) -> OperatorHint {
    if line.ends_with(STOPPED_EARLIER) {
        return suggest_command(format!("{line}; see why"), "kopsrun doctor");
    }
    line.into()
}

fn advise_on_outage() -> OperatorHint {
    suggest_command("still no API server is ready; see why", "kopsrun doctor")
}

fn advise_comparing() -> OperatorHint {
    let purpose = "nodes and workloads were not checked; to do that";
    suggest_command(purpose, "kopsrun doctor")
}

/// Returns the last hint of a run that began while Kubernetes was down.
pub async fn describe_unwatched(cx: &RunContext) -> OperatorHint {
    // The steps may have replaced the hosts and the certificate of the run's client.
    let cx = &cx.with_new_clients();
    match ClusterWatch::connect(cx).await {
        Ok(_) => advise_comparing(),
        Err(_) => advise_on_outage(),
    }
}

/// Returns the report for hosts whose nodes have joined, or were already in the cluster. Such a
/// node keeps a cordon that a person has set, so the report names the cordoned ones.
pub async fn report_joined(site: &ClusterSite, hosts: &[String], subject: &str) -> OperationReport {
    let nodes = match open_kube(site, groups::control_plane_hosts(site)).await {
        Ok(Some(kube)) => addresses::read_nodes_of_hosts(site, &kube, hosts)
            .await
            .ok(),
        _ => None,
    };

    let is_cordoned = |host: &&String| {
        let own = nodes.as_ref().and_then(|all| node::find(site, all, host));
        own.is_some_and(|own| cordoned_by(own).is_some())
    };
    let cordoned: Vec<_> = hosts.iter().filter(is_cordoned).collect();

    if nodes.is_some() && cordoned.is_empty() {
        return OperationReport::done(format!("{subject} Ready and schedulable"));
    }
    let hint = |host: &String| {
        suggest_command(
            format!("{host} is cordoned; to let it take pods"),
            "kopsrun node uncordon",
        )
        .value(&host)
    };
    OperationReport::done(format!("{subject} Ready")).hints(cordoned.into_iter().map(hint))
}

/// Returns true if `hint` is one of the driver's hints about the cluster's health, which a later
/// operation makes obsolete.
pub fn is_about_health(hint: &OperatorHint) -> bool {
    [advise_comparing(), advise_on_outage()].contains(hint)
        || hint.contains(" pods Ready: ")
        || hint.contains("not Ready yet: ")
        || hint.contains(STOPPED_EARLIER)
}

/// Waits until the workloads `names` are as Ready as before the run's first change. `otherwise` is
/// a clause for the error message that says what follows if they aren't.
///
/// # Errors
/// A workload has not recovered after `limit`, or the run has no baseline.
pub(crate) async fn wait_for_workloads(
    cx: &RunContext,
    kube: &KubeClient,
    names: &BTreeSet<String>,
    limit: Duration,
    otherwise: &str,
) -> Result<(), OperationError> {
    let baseline = read_intent::<WorkloadBaseline>(&cx.site, cx.run.id(), BASELINE)?;
    if names.is_empty() {
        return Ok(());
    }
    let baseline = baseline.ok_or_else(|| {
        OperationError::new(format!(
            "{otherwise}, because the workloads could not be read at the start"
        ))
        .hint("run this command again")
    })?;

    let find_worse = async |names: &BTreeSet<String>| {
        let now = WorkloadSet::read(kube, &kube.nodes().await?, Some(names)).await?;
        let mut worse = now.find_regressions(&baseline.workloads);
        worse.extend(now.find_vanished(&baseline.workloads));
        Ok::<_, OperationError>(worse.into_iter().find(|(name, _)| names.contains(name)))
    };
    // While waiting for one workload, check it first, to avoid listing pods in other namespaces.
    let awaited = Mutex::new(None::<String>);
    let probe = async || {
        let read = async {
            let mut awaited = awaited.lock().await;
            let mut worse = None;
            if let Some(name) = awaited.take()
                && names.len() > 1
            {
                worse = find_worse(&[name].into()).await?;
            }
            if worse.is_none() {
                worse = find_worse(names).await?;
            }
            let Some((name, why)) = worse else {
                return Ok(());
            };
            *awaited = Some(name);
            Err(OperationError::new(why))
        };
        // A failure is only a reason to wait: an API server may restart meanwhile.
        let read = cx.wait().unless_stopped(Box::pin(read)).await?;
        Ok(read.map_err(|why| why.message))
    };

    let on_timeout = |why| {
        OperationError::new(format!(
            "{otherwise}, because after {} s {why}",
            limit.as_secs()
        ))
        .hint(suggest_command("find the cause", "kopsrun doctor"))
        .hint(advise_downtime())
    };
    cx.wait()
        .until("the workloads", PAUSE, limit, probe, on_timeout)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_plan_has_announced_may_be_missing() {
        let before = ClusterHealth {
            nodes: [
                ("a".to_owned(), true),
                ("b".to_owned(), true),
                ("dead".to_owned(), false),
            ]
            .into(),
            components: [("a".to_owned(), "kube-scheduler".to_owned())].into(),
            ..ClusterHealth::default()
        };

        let mut now = before.clone();
        now.components.clear();
        now.nodes.insert("b".to_owned(), false);
        assert_eq!(
            now.find_regressions(&before, &PlanEffects::default()),
            [
                "b was Ready, and is not",
                "kube-scheduler on a has stopped, or its host is unreachable"
            ]
        );

        let removal = PlanEffects {
            removed_nodes: vec!["a".to_owned()],
            retired_hosts: vec!["a".to_owned()],
            ..PlanEffects::default()
        };
        assert_eq!(
            before.find_regressions(&before, &removal),
            ["a is still a node"]
        );

        now.nodes = [("b".to_owned(), true)].into();
        assert!(now.find_regressions(&before, &removal).is_empty());
    }

    #[test]
    fn a_component_that_an_earlier_try_stopped_is_named_until_it_runs() {
        let scheduler = BTreeSet::from([("a".to_owned(), "kube-scheduler".to_owned())]);
        let before = ClusterHealth {
            stopped_earlier: scheduler.clone(),
            ..ClusterHealth::default()
        };
        let effects = PlanEffects::default();

        let mut now = ClusterHealth::default();
        assert_eq!(
            now.find_old_faults(&before, &effects),
            [format!("kube-scheduler on a {STOPPED_EARLIER}")]
        );

        now.components = scheduler;
        assert!(now.find_old_faults(&before, &effects).is_empty());
    }

    #[test]
    fn only_a_node_of_the_inventory_must_not_vanish() {
        let before = ClusterHealth {
            nodes: [("own".to_owned(), true), ("scaled".to_owned(), true)].into(),
            listed_nodes: ["own".to_owned()].into(),
            ..ClusterHealth::default()
        };
        assert_eq!(
            ClusterHealth::default().find_regressions(&before, &PlanEffects::default()),
            ["own was Ready, and is no node any more"]
        );
    }
}
