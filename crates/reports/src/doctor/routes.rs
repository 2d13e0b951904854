//! Checks the API servers, and the routes by which the nodes reach them.

use super::FindingSeverity::{Bad, Warning};
use super::{ClusterCheckup, DoctorFinding, FindingCheck};
use crate::cluster_status::overview::{find_unready_api_servers, list_routes};
use kopsrun_facts::api_route::{NodeRoute, VirtualIpHolders};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_steps::update_apiservers;

pub(super) struct RouteSurvey {
    /// The routes of the nodes that could be read.
    routes: Vec<NodeRoute>,
    /// The hosts whose API server was ready at the first probe.
    serving: Vec<String>,
}

impl RouteSurvey {
    pub(super) fn from_state(site: &ClusterSite, state: &ClusterState) -> PlanResult<Self> {
        let routes = list_routes(&groups::control_planes_and_workers(site), state);
        let hosts = groups::control_plane_hosts(site);
        let serving = collect_all(hosts.iter().map(|host| {
            let is_ready = state.host(host).is_api_server_ready()?;
            Ok(is_ready.then(|| host.clone()))
        }))?;
        Ok(Self {
            routes: routes?,
            serving: serving.into_iter().flatten().collect(),
        })
    }
}

impl ClusterCheckup<'_> {
    /// Checks the route from each node to the API servers, and the holders of a virtual IP.
    pub(super) fn check_routes(&self, survey: &RouteSurvey) -> PlanResult<Vec<DoctorFinding>> {
        let routes = survey.routes.iter();
        let checked = collect_all(routes.map(|route| self.check_route(route, &survey.serving)))?;
        let mut findings: Vec<_> = checked.into_iter().flatten().collect();

        if let Some(holders) = VirtualIpHolders::count(self.site, &survey.routes) {
            findings.extend(holders.unable.iter().map(|host| {
                let message = format!("neither keepalived nor kube-vip runs here; {holders}");
                FindingCheck::Route
                    .on_host(host, Warning, message)
                    .advise("set it up as on the other control-plane nodes, or start it: systemctl enable --now keepalived")
            }));
        }
        findings.extend(check_proxy_route(self.site, &survey.routes, self.state)?);
        Ok(findings)
    }

    /// Checks that a node's kubelet reaches an API server, and that its load balancer agrees with
    /// the API servers in `serving`. Returns `None` if nothing is wrong.
    fn check_route(
        &self,
        route: &NodeRoute,
        serving: &[String],
    ) -> PlanResult<Option<DoctorFinding>> {
        let Some((address, port)) = &route.kubelet else {
            return Ok(None);
        };
        let host = &route.host;
        if !self.state.host(host).has_working_route()? {
            let message = format!(
                "no API server is ready at the address that the kubelet uses: {address}, port {port}"
            );
            let advice = suggest_command(
                "if a control-plane node is lost",
                "kopsrun replace-node NODE",
            )
            .followed_by(format!(
                "otherwise check the network and `server:` in {}",
                route.kubeconfig
            ));
            let finding = FindingCheck::Route.on_host(host, Bad, message);
            return Ok(Some(finding.advise(advice)));
        }

        Ok(route.balancer_problem(self.site, serving).map(|message| {
            FindingCheck::Route.on_host(host, Warning, message).advise(
                "correct the `server` lines of nginx or haproxy on the node, then reload it",
            )
        }))
    }

    /// Returns a finding for each API server that is not ready, on the hosts that can be read.
    pub(super) fn check_api_servers(&self) -> PlanResult<Vec<DoctorFinding>> {
        let mut hosts = groups::control_plane_hosts(self.site);
        hosts.retain(|host| self.hosts.has_root(host));
        find_unready_api_servers(&hosts, self.state)
    }

    /// Finds the API servers that run with an outdated list of the etcd members for events.
    pub(super) fn check_events_lists(&self) -> PlanResult<Vec<DoctorFinding>> {
        let mut hosts = groups::control_plane_hosts(self.site);
        hosts.retain(|host| self.hosts.has_events_etcd && self.hosts.has_root(host));

        let checks = hosts.iter();
        let checks = checks.map(|host| check_events_list(self.site, host, self.state));
        Ok(collect_all(checks)?.into_iter().flatten().collect())
    }

    /// Finds the API servers that run with an outdated list of etcd members.
    pub(super) fn check_etcd_servers(&self) -> PlanResult<Vec<DoctorFinding>> {
        let Some(etcd) = self.overview.etcd.as_ref().filter(|etcd| !etcd.view.stale) else {
            return Ok(Vec::new());
        };
        let mut hosts = groups::control_plane_hosts(self.site);
        hosts.retain(|host| self.hosts.has_root(host));

        let findings = collect_all(hosts.iter().map(|host| {
            let is_outdated =
                update_apiservers::is_outdated(self.site, &etcd.view, self.state.host(host));
            // A machine that can't be read has a bad finding about its layout already.
            Ok((is_outdated.attempt()? == Ok(true)).then(|| {
                let message =
                    "--etcd-servers of its API server differs from the list of etcd members";
                FindingCheck::Api
                    .on_host(host, Warning, message)
                    .advise(suggest_command("update it", "kopsrun recover"))
            }))
        }))?;
        Ok(findings.into_iter().flatten().collect())
    }
}

/// Returns a finding if kube-proxy uses one of several API servers, although the nodes have local
/// load balancers.
fn check_proxy_route(
    site: &ClusterSite,
    routes: &[NodeRoute],
    state: &ClusterState,
) -> PlanResult<Option<DoctorFinding>> {
    let balanced = routes.iter().find(|route| route.has_balancer);
    let Some((_, port)) = balanced.and_then(|route| route.kubelet.as_ref()) else {
        return Ok(None);
    };
    // An API that can't be read has a finding of its own.
    let Ok(Some(host)) = state.proxy_api_host(site).attempt()? else {
        return Ok(None);
    };

    Ok((groups::control_plane_hosts(site).len() > 1).then(|| {
        let message = "kube-proxy on all nodes uses only this API server, so all Services depend on it";
        FindingCheck::Route.on_host(&host, Bad, message).advise(
            OperatorHint::from(format!(
                "set `server: https://127.0.0.1:{port}`: kubectl -n kube-system edit configmap kube-proxy"
            ))
            .followed_by("then: kubectl -n kube-system rollout restart daemonset kube-proxy"),
        )
    }))
}

/// Returns a finding if the host's API server has an outdated list of the etcd members for events.
fn check_events_list(
    site: &ClusterSite,
    host: &str,
    state: &ClusterState,
) -> PlanResult<Option<DoctorFinding>> {
    // A machine or an etcd for events that can't be read has a finding of its own.
    let is_outdated = update_apiservers::has_outdated_events_list(site, host, state).attempt()?;
    Ok((is_outdated == Ok(true)).then(|| {
        let message =
            "--etcd-servers-overrides of its API server differs from the list of etcd members for events";
        FindingCheck::Api
            .on_host(host, Warning, message)
            .advise(suggest_command("update it", "kopsrun recover"))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_cluster::machine::ComponentKind;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::view_of;
    use serde_json::json;

    #[test]
    fn a_kube_proxy_that_bypasses_the_local_balancers_is_reported() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let site = &cluster.cx.site;
        let mut planted = PlantedState::new(&cluster.cx);
        let mut check = |server: Option<&str>| {
            planted.plant_json(&["proxy_server"], json!(server));
            planted.result(|state| {
                let survey = RouteSurvey::from_state(site, state)?;
                check_proxy_route(site, &survey.routes, state)
            })
        };

        assert!(check(Some("https://10.99.0.11:6443")).is_some());
        assert!(check(Some("https://10.99.0.251:6443")).is_none());
        assert!(check(None).is_none());
    }

    #[test]
    fn a_list_for_events_that_lacks_a_member_is_reported() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let mut planted = PlantedState::new(&cluster.cx);
        let mut machine = planted.result(|state| state.host("node1").machine().cloned());
        let mut components = machine.components.iter_mut();
        let server = components.find(|component| component.kind == ComponentKind::ApiServer);
        let process = server.and_then(|server| server.process.as_mut());
        let flag = "--etcd-servers-overrides=/events#https://10.0.0.1:2379;https://10.0.0.2:2379";
        process.expect("a process").argv.push(flag.to_owned());
        planted.plant_json(&["hosts", "node1", "machine"], json!(machine));

        for (health, is_outdated) in [("++", false), ("+++", true)] {
            let events = json!({ "view": view_of(health), "configured_on": {} });
            planted.plant_json(&["events_etcd"], events);
            let finding =
                planted.result(|state| check_events_list(&cluster.cx.site, "node1", state));
            assert_eq!(finding.is_some(), is_outdated, "{health}");
        }
    }
}
