//! The [`Environment`] that uses the real cluster, hosts, clouds and clock.

use super::environment::{ClusterReading, Environment, HealingEvent, NodeReading};
use super::leader_election::LeaderStatus;
use super::policy::{
    ActionResult, CheckResult, Diagnosis, FleetState, HealingAction, NodeIncident,
};
use super::probes::{NodeProber, WatchedNode};
use super::remediation::{RemediationTarget, Remediator};
use super::reporter::Reporter;
use super::settings::{HealMode, HealSettings};
use super::state_store::{self, HealingStateStore};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::{KubeClient, Node};
use kopsrun_cluster::{EtcdCluster, holder};
use kopsrun_facts::{addresses, node};
use kopsrun_facts::{cluster_identity, concurrent_maintenance, recent_backup};
use kopsrun_journal::LockHolder;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::first_answers::collect_answers;
use kopsrun_step_engine::groups::etcd_hosts;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Time limit for reading the state of etcd in one reconcile pass.
const ETCD_LIMIT: Duration = Duration::from_secs(15);
/// Time to wait for each further etcd host after the first one has answered.
const NEXT_HOST_LIMIT: Duration = Duration::from_secs(2);
/// Pause between two searches for the addresses of hosts that match no Node. Each search costs a
/// lookup and a login attempt for every dead host.
const SEARCH_PAUSE: Duration = Duration::from_secs(300);

pub struct LiveEnvironment {
    pub settings: Arc<HealSettings>,
    pub prober: NodeProber,
    pub remediator: Remediator,
    pub event_reporter: Reporter,
    pub leader_status: LeaderStatus,
    /// True if this process only shows a plan. The guards then treat it as the leader.
    pub plan_only: bool,
    pub begin: Instant,
    /// The watched nodes as of the last reconcile pass, by name.
    pub watched: Mutex<BTreeMap<String, WatchedNode>>,
    /// The time of the last search for the addresses of hosts that match no Node.
    pub searched: Mutex<Option<Instant>>,
}

impl LiveEnvironment {
    fn healing_store(&self) -> &HealingStateStore {
        &self.remediator.healing_store
    }

    fn watched_nodes(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, WatchedNode>> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists the Nodes. At most once per [`SEARCH_PAUSE`], also searches for the addresses of hosts
    /// that match no Node; the site remembers them.
    async fn list_nodes(&self, kube: &KubeClient) -> Result<Vec<Node>, OperationError> {
        let searched = || self.searched.lock().unwrap_or_else(PoisonError::into_inner);
        if searched().is_some_and(|at| at.elapsed() < SEARCH_PAUSE) {
            return Ok(kube.nodes().await?);
        }

        let nodes = addresses::list_nodes(self.prober.site(), kube).await?;
        *searched() = Some(Instant::now());
        Ok(nodes)
    }

    /// Returns the nodes that have an incident but no Node object, as during a replacement. They
    /// still count for the guards, and their remediation continues.
    fn nodes_missing_from_api(
        &self,
        all: &[Node],
        watched: &[WatchedNode],
        records: &BTreeMap<String, NodeIncident>,
    ) -> Vec<WatchedNode> {
        let is_listed = |name: &String| {
            all.iter().any(|node| node::name(node) == name)
                || watched.iter().any(|node| node.name == *name)
        };
        let inventory = &self.prober.site().inventory;
        let rule = |name: &str| {
            self.settings
                .rules
                .iter()
                .position(|rule| rule.name == name)
        };

        let gone = records.iter().filter(|(name, _)| !is_listed(name));
        gone.filter_map(|(name, record)| {
            Some(WatchedNode {
                name: name.clone(),
                host: inventory.has_host(name).then(|| name.clone()),
                etcd_host: None,
                rule: rule(&record.rule)?,
                node: None,
                is_contested: false,
            })
        })
        .collect()
    }

    /// Connects to etcd and reads the state of its members. Returns `None` if the inventory has no
    /// etcd host, or etcd is unreachable.
    async fn etcd(&self) -> Option<(EtcdCluster, kopsrun_cluster::ClusterView)> {
        let site = self.prober.site();
        let questions: Vec<_> = etcd_hosts(site)
            .into_iter()
            .map(|host| enter_live_host(site.clone(), host))
            .collect();
        let read_view = async {
            let hosts = collect_answers(questions, NEXT_HOST_LIMIT).await;
            let etcd = EtcdCluster::open(hosts).await.ok()?;
            let view = etcd.cluster_view().await.ok()?;
            Some((etcd, view))
        };
        timeout(ETCD_LIMIT, read_view).await.ok()?
    }

    /// Describes the holder of the cluster lock. Returns `None` if the lock is free.
    async fn holder(&self, etcd: Option<&EtcdCluster>) -> Result<Option<String>, String> {
        let held = match etcd {
            Some(etcd) => holder(etcd).await.map_err(|error| error.to_string()),
            None if etcd_hosts(self.prober.site()).is_empty() => Ok(None),
            None => Err("etcd is unreachable".to_owned()),
        };
        match held {
            Ok(held) => Ok(held.as_deref().map(LockHolder::describe_holder)),
            // An unreadable lock must not count as a free lock.
            Err(why) => Err(format!("cannot read the cluster lock: {why}")),
        }
    }

    /// Describes maintenance on the nodes by other tools or people, or why that can't be checked.
    /// Returns `None` if there is none.
    async fn concurrent_maintenance(&self) -> Option<String> {
        match concurrent_maintenance::find_administrators_maintenance(&self.healing_store().kube)
            .await
        {
            Ok(others) if others.is_empty() => None,
            Ok(others) => Some(others.join("; ")),
            Err(why) => Some(format!(
                "cannot check for maintenance by other tools: {}",
                why.message
            )),
        }
    }

    /// Runs the Prometheus query `gate`, if one is configured. An error blocks remediation.
    async fn gate(&self) -> Result<(), String> {
        let Some(gate) = &self.settings.gate else {
            return Ok(());
        };
        kopsrun_health::prometheus::gate(&gate.url, &gate.query).await
    }

    /// Checks that the cluster has a verified backup within the smallest `backup_age` of all rules.
    async fn backup(
        &self,
        etcd: Option<&(EtcdCluster, kopsrun_cluster::ClusterView)>,
    ) -> Result<(), String> {
        let (etcd, view) = etcd.ok_or("cannot read the cluster ID from etcd")?;
        let identity = timeout(
            ETCD_LIMIT,
            cluster_identity::of_live(self.prober.site(), etcd, view),
        )
        .await;
        let identity = identity
            .map_err(|late| late.to_string())?
            .map_err(|why| why.message)?;

        let ages = self.settings.rules.iter().map(|rule| rule.backup_age);
        let age = ages.min().unwrap_or(SignedDuration::from_hours(24));
        let age = Duration::try_from(age).unwrap_or_default();
        let backup = recent_backup::recent_backup_of(self.prober.site(), Some(&identity), age);
        timeout(ETCD_LIMIT, backup)
            .await
            .map_err(|_| "the controller has no recent verified backup, and a store is too slow")?
            .map(drop)
            .map_err(|why| why.message)
    }
}

/// Connects to a host and runs a command on it. Returns `None` if either fails.
///
/// The command is needed because the connection to a frozen host looks open. Such a host would use
/// up the time limit for etcd, and no node is healed while the cluster lock can't be read.
async fn enter_live_host(site: ClusterSite, host: String) -> Option<Arc<dyn HostAccess>> {
    let remote = site.host_within(&host, ETCD_LIMIT).await?.ok()?;
    timeout(ETCD_LIMIT, remote.script("true"))
        .await
        .ok()?
        .ok()?;
    Some(Arc::new(remote))
}

impl Environment for LiveEnvironment {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }

    fn monotonic_now(&self) -> Duration {
        self.begin.elapsed()
    }

    fn leadership_left(&self) -> Option<SignedDuration> {
        if self.plan_only {
            return Some(SignedDuration::MAX);
        }
        SignedDuration::try_from(self.leader_status.time_left()?).ok()
    }

    async fn leadership_lost(&self) {
        self.leader_status.wait_deposed().await;
    }

    async fn read_cluster(&self) -> Result<ClusterReading, String> {
        let kube = &self.healing_store().kube;
        let ready = node::api::readiness_of(kube).await;
        ready.map_err(|why| format!("the API server is not ready: {why}"))?;

        let all = self.list_nodes(kube).await.map_err(|why| why.message)?;
        let fleet_state = self.healing_store().fleet_state().await?;
        let mut watched = self
            .prober
            .select_watched_nodes(kube, &all)
            .await
            .map_err(|why| why.message)?;
        let mut records = state_store::records(&all, &fleet_state);
        let gone = self.nodes_missing_from_api(&all, &watched, &records);
        watched.extend(gone);
        records.retain(|name, _| {
            self.prober.is_responsible_for(name) || watched.iter().any(|node| node.name == *name)
        });

        let etcd = self.etcd().await;
        let view = etcd.as_ref().map(|(_, view)| view);
        let nodes = self.prober.probe_all(kube, &watched, view, true).await;

        let troubled = !records.is_empty()
            || fleet_state
                .requests
                .values()
                .any(|request| request.is_valid(self.now()))
            || nodes.iter().any(|reading| {
                let bad = |result: &CheckResult| *result != CheckResult::Fine;
                reading
                    .check_results
                    .iter()
                    .flatten()
                    .any(|(result, _)| bad(result))
            });
        // These checks cost several requests, so they run only if a remediation may follow.
        let (held, others, gate, backup) = if troubled {
            (
                self.holder(etcd.as_ref().map(|(etcd, _)| etcd)).await,
                self.concurrent_maintenance().await,
                self.gate().await,
                self.backup(etcd.as_ref()).await,
            )
        } else {
            (Ok(None), None, Ok(()), Ok(()))
        };

        let mut watched_by_name: BTreeMap<String, WatchedNode> = watched
            .into_iter()
            .map(|node| (node.name.clone(), node))
            .collect();
        std::mem::swap(&mut *self.watched_nodes(), &mut watched_by_name);

        Ok(ClusterReading {
            nodes,
            records,
            fleet_state,
            unsure: held.as_ref().err().cloned(),
            busy: held.ok().flatten().or(others),
            gate,
            etcd: etcd.map(|(_, view)| view.voters()),
            backup,
        })
    }

    async fn reread_node(&self, node: &str) -> Result<Option<NodeReading>, String> {
        let Some(mut watched) = self.watched_nodes().get(node).cloned() else {
            return Ok(None);
        };
        let kube = &self.healing_store().kube;
        watched.node = kube.node(node).await.map_err(|error| error.to_string())?;
        let etcd = self.etcd().await;
        let view = etcd.as_ref().map(|(_, view)| view);
        let mut seen = self.prober.probe_all(kube, &[watched], view, false).await;
        Ok(seen.pop())
    }

    async fn write(
        &self,
        node: &str,
        before: Option<&NodeIncident>,
        record: Option<&NodeIncident>,
    ) -> Result<bool, String> {
        self.healing_store().write(node, before, record).await
    }

    async fn update_fleet_state(
        &self,
        change: impl Fn(&mut FleetState) + Send + Sync,
    ) -> Result<(), String> {
        self.healing_store().update(change).await
    }

    async fn perform_action(
        &self,
        node: &str,
        record: &NodeIncident,
        act: HealingAction,
    ) -> ActionResult {
        let watched = self.watched_nodes().get(node).cloned();
        let rule = self
            .settings
            .rules
            .iter()
            .find(|rule| rule.name == record.rule);
        let (Some(watched), Some(rule)) = (watched, rule) else {
            return match act {
                HealingAction::Undo => self.remediator.return_to_service(node, &record.ours).await,
                _ => ActionResult::Failed("no rule matches the node any more".to_owned()),
            };
        };

        let sick_node = RemediationTarget {
            name: node,
            host: watched.host.as_deref(),
            rule,
            record,
        };
        self.remediator.remediate(&sick_node, act).await
    }

    fn report(&self, news: HealingEvent<'_>) {
        let node = |name: &str| self.watched_nodes().get(name)?.node.clone();
        self.event_reporter.report_event(&news, &node);

        if let HealingEvent::Round {
            round, leads: true, ..
        } = news
            && self.settings.mode == HealMode::Act
            && !self.plan_only
        {
            let sick = round.decisions.iter().filter_map(|d| match &d.verdict {
                Diagnosis::Sick { why, .. } => Some((d.node.clone(), why.clone())),
                _ => None,
            });
            self.remediator.report(sick.collect());
        }
    }
}
