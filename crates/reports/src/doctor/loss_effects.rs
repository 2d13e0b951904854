//! Says what stops working, and which data are gone, if some machines die at once. No I/O.

use crate::cluster_status::overview::list_routes;
use kopsrun_cluster::ClusterView;
use kopsrun_facts::api_route::{self, NodeRoute, VirtualIpHolders};
use kopsrun_facts::data_copies::{ApplicationData, DataPlacement};
use kopsrun_operations::recovery::LostParts;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::wording::{count_of, list_some};
use std::collections::BTreeSet;

/// The etcd members and the API servers, and the routes by which nodes reach them.
pub(super) struct ServerLayout<'a> {
    site: &'a ClusterSite,
    etcd: &'a ClusterView,
    control_plane_hosts: Vec<String>,
    /// Those of them whose API server is ready, or is only slow to say so.
    serving: Vec<String>,
    routes: Vec<NodeRoute>,
    /// The host whose API server all kube-proxy pods use, if there is one.
    proxy_api_host: Option<String>,
}

/// The effects of a loss on etcd and on the API.
pub(super) struct ServerLoss {
    pub(super) effects: Vec<String>,
    pub(super) parts: LostParts,
    /// True if the other machines can't let a new one join, so that only `recover` helps.
    pub(super) needs_recovery: bool,
}

impl<'a> ServerLayout<'a> {
    pub(super) fn from_state(site: &'a ClusterSite, state: &'a ClusterState) -> PlanResult<Self> {
        let control_plane_hosts = groups::control_plane_hosts(site);
        let routes = list_routes(&groups::control_planes_and_workers(site), state);
        let proxy_api_host = state.proxy_api_host(site).attempt();
        let serving = collect_all(control_plane_hosts.iter().map(|host| {
            let unreachable = state.host(host).why_unreachable();
            let may_serve = match state.host(host).api_server_readiness()? {
                Some(is_ready) => is_ready,
                None => unreachable?.is_none(),
            };
            Ok(may_serve.then(|| host.clone()))
        }))?;
        Ok(Self {
            site,
            etcd: state.etcd()?,
            serving: serving.into_iter().flatten().collect(),
            routes: routes?,
            proxy_api_host: proxy_api_host?.unwrap_or_default(),
            control_plane_hosts,
        })
    }

    pub(super) fn predict_loss(&self, hosts: &[&str]) -> ServerLoss {
        let is_lost = |host: &String| hosts.contains(&host.as_str());
        let mut voters = self.etcd.voters();
        let mut effects = Vec::new();
        if self.etcd.configured_on.keys().any(is_lost) {
            voters = self.etcd.without_hosts(hosts).voters();
            let effect = match voters.healthy {
                0 => "no etcd member is left",
                _ if voters.has_quorum() => "etcd keeps its quorum",
                _ => "etcd loses its quorum",
            };
            effects.push(effect.to_owned());
        }

        let loses_server = self.control_plane_hosts.iter().any(is_lost);
        let has_no_server = loses_server && self.serving.iter().all(is_lost);
        if has_no_server || !voters.has_quorum() {
            effects.push("the API is down".to_owned());
        } else if loses_server {
            effects.extend(self.describe_routes(hosts));
        }
        ServerLoss {
            effects,
            parts: LostParts {
                etcd_data: voters.healthy == 0,
                control_plane: has_no_server,
            },
            needs_recovery: has_no_server || !voters.has_quorum(),
        }
    }

    /// Describes what the loss of control-plane hosts does to the routes of the other nodes.
    fn describe_routes(&self, hosts: &[&str]) -> Vec<String> {
        let mut effects = Vec::new();
        if let Some(holders) = VirtualIpHolders::count(self.site, &self.routes) {
            let able = holders.able.iter();
            let lost = able.filter(|host| hosts.contains(&host.as_str())).count();
            if lost == holders.able.len() {
                effects.push("no node can hold the virtual IP".to_owned());
            } else if lost > 0 {
                effects.push("another node can hold the virtual IP".to_owned());
            }
        }

        let servers = hosts
            .iter()
            .filter(|host| self.control_plane_hosts.iter().any(|one| one == *host));
        let addresses: BTreeSet<String> = servers
            .flat_map(|host| api_route::names_of(self.site, host))
            .collect();
        let others = self
            .routes
            .iter()
            .filter(|route| !hosts.contains(&route.host.as_str()));
        let cut_off =
            others.filter(|route| !route.targets.is_empty() && route.targets.is_subset(&addresses));
        let count = cut_off.count();
        if count > 0 {
            effects.push(format!(
                "the API is out of reach for {}",
                count_of(count, "other node")
            ));
        }

        let proxy_api_host = self.proxy_api_host.as_deref();
        if proxy_api_host.is_some_and(|host| hosts.contains(&host)) {
            effects.push("kube-proxy loses the API, so no Service follows its pods".to_owned());
        }
        effects
    }
}

/// The applications' data on all machines.
pub(super) struct StoredData<'a> {
    /// `None` if the volumes or the pods can't be read.
    placement: Option<DataPlacement<'a>>,
    /// The systems whose copies can't be read, and the systems and sets that are ignored.
    uncounted: Vec<&'a String>,
}

impl<'a> StoredData<'a> {
    /// Asks for the facts of [`Self::from_state`], without the work of joining them.
    pub(super) fn require_facts(state: &ClusterState) -> PlanResult<()> {
        PlanChecks::default()
            .and(&state.data_copies().attempt())
            .and(&state.workload_survey().attempt())
            .finish()
    }

    pub(super) fn from_state(state: &'a ClusterState) -> PlanResult<Self> {
        let data: Option<&ApplicationData> = state.data_copies().attempt()?.ok();
        let mut placement = None;
        if let Some(data) = data
            && let Ok(survey) = state.workload_survey().attempt()?
        {
            let volumes = state
                .volumes()?
                .group_local(state.nodes()?, &survey.with_host_data);
            placement = Some(DataPlacement::new(data, volumes));
        }
        Ok(Self {
            placement,
            uncounted: data
                .into_iter()
                .flat_map(|data| data.unread.keys().chain(&data.ignored))
                .collect(),
        })
    }

    /// Returns the effects of losing the machines of these nodes, and the names of the lost data.
    /// The names are `None` unless all of them are known.
    pub(super) fn predict_loss(
        &self,
        nodes: &BTreeSet<&str>,
    ) -> (Vec<String>, Option<BTreeSet<String>>) {
        let Some(placement) = &self.placement else {
            return (vec!["the applications' data are unknown".to_owned()], None);
        };

        let loss = placement.predict_loss(nodes);
        let mut effects = Vec::new();
        if !loss.lost.is_empty() {
            let verb = if loss.lost.len() == 1 { "is" } else { "are" };
            effects.push(format!("{} {verb} lost", list_some(&loss.lost)));
        }
        if !loss.reduced.is_empty() {
            effects.push(list_some(&loss.reduced));
        }
        if !self.uncounted.is_empty() {
            effects.push(format!(
                "the copies of {} are not counted",
                list_some(&self.uncounted)
            ));
            return (effects, None);
        }
        (effects, Some(loss.lost))
    }
}
