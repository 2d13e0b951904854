//! `doctor`: checks that every host and the cluster have what the other commands will need, while
//! there is still time to repair it. Changes nothing and needs no lock.

mod cluster;
mod fence;
mod layout;
mod machine;

mod stored_learner;
mod workloads;

use crate::engine::StepFailure;
use crate::engine::cluster_site::{ClusterSite, LinkFailure};
use crate::engine::groups;
use crate::facts::api_route::{self, NodeRoute};
use crate::facts::etcd;
use crate::facts::node::api;
use crate::facts::template::diff;
use crate::reports::cluster_status;
use crate::reports::cluster_status::{NO_CLUSTER, NO_CLUSTER_HINTS};
use futures::future::join_all;
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::kube::Node;
use kopsrun_connection::LinkError;
pub use layout::LAYOUT;
use machine::MachineReadings;
use serde::Serialize;
use serde_json::json;
use std::time::Duration;

/// The severity of a finding, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingState {
    Fine,
    /// Everything works now, but may fail later.
    Warning,
    /// Some operation will fail because of the finding.
    Bad,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DoctorFinding {
    /// A host of the inventory, or [`CLUSTER`].
    pub about: String,
    /// The kind of check, such as `ssh`, `clock` or `disk`. These names are stable, for programs.
    pub what: &'static str,
    pub state: FindingState,
    pub message: String,
    /// Hints for fixing the problem, the most likely one first.
    pub advice: Vec<String>,
}

/// The value of [`DoctorFinding::about`] for findings that are not about a single host.
pub const CLUSTER: &str = "cluster";

impl DoctorFinding {
    fn new(
        about: &str,
        what: &'static str,
        state: FindingState,
        message: impl Into<String>,
    ) -> Self {
        Self {
            about: about.to_owned(),
            what,
            state,
            message: message.into(),
            advice: Vec::new(),
        }
    }

    fn advise(mut self, advice: impl Into<String>) -> Self {
        self.advice.push(advice.into());
        self
    }

    fn from_failure(about: &str, what: &'static str, why: StepFailure) -> Self {
        let message = without_host(about, &why.message);
        Self {
            advice: why.hints,
            ..Self::new(
                about,
                what,
                FindingState::Bad,
                message.trim().replace('\n', " "),
            )
        }
    }
}

/// Removes the prefix `HOST: ` from a message, because a finding names its host separately.
fn without_host<'a>(host: &str, message: &'a str) -> &'a str {
    message
        .strip_prefix(&format!("{host}: "))
        .unwrap_or(message)
}

/// Checks all hosts and the cluster concurrently. Returns the findings, the worst first.
pub async fn run_checks(site: &ClusterSite) -> Vec<DoctorFinding> {
    let site = &site.for_report();
    let hosts = site.inventory.hosts();
    let machines = join_all(hosts.iter().map(|host| machine(site, host)));
    let control_plane_hosts = groups::control_plane_hosts(site);
    let servers = join_all(
        control_plane_hosts
            .iter()
            .map(|host| api::readiness(site, host)),
    );
    let workers = groups::plain_workers(site);
    let (machines, (overview, certificates), servers, (routes, _)) = tokio::join!(
        machines,
        cluster_status::with_certificates(site, &workers, Duration::MAX),
        servers,
        api_route::read_all(site, None)
    );

    let mut findings = Vec::new();
    let mut seen = Vec::new();
    let mut with_events = Vec::new();
    for (host, result) in hosts.iter().zip(machines) {
        match result {
            Ok((machine, layout)) => {
                if layout.has_events_member {
                    with_events.push(host.to_string());
                }
                if machine.root {
                    findings.extend(layout.findings);
                }
                findings.extend(machine::check_machine(host, &machine));
                seen.push((host.to_string(), machine));
            }
            Err(finding) => findings.push(finding),
        }
    }
    findings.extend(machine::compare_machines(&seen));
    findings.extend(layout::check_events(&etcd::connect_hosts(site, with_events).await.0).await);

    // Without root every other check of the host fails too, for the same reason.
    let entered = |host: &str| seen.iter().any(|(name, m)| name == host && m.root);
    // If no API server answers, that is reported once, for Kubernetes as a whole.
    if overview.kubernetes.is_some() {
        let serving = control_plane_hosts
            .iter()
            .zip(&servers)
            .filter(|(_, ready)| ready.is_ok());
        let serving: Vec<String> = serving.map(|(host, _)| host.clone()).collect();
        findings.extend(check_routes(site, &routes, &serving).await);

        // The first probe ran together with all other checks of that host, and an API server gives
        // etcd only two seconds.
        let doubted: Vec<String> = control_plane_hosts
            .iter()
            .filter(|host| entered(host) && !serving.contains(host))
            .cloned()
            .collect();
        findings.extend(check_api_servers(site, &doubted).await);
    }

    let hosts: Vec<_> = seen
        .iter()
        .filter(|(_, readings)| readings.root)
        .map(|(host, _)| host.as_str())
        .collect();
    if overview.kubernetes.is_some() {
        let view = overview.etcd.as_ref().map(|etcd| &etcd.view);
        findings.extend(Box::pin(workloads::check(site, &hosts, view)).await);
    } else {
        findings.extend(Box::pin(fence::check_devices(site, &[], &hosts)).await);
    }

    let looks_empty = hosts.len() == site.inventory.hosts().len()
        && findings.iter().all(|finding| finding.what != LAYOUT);
    if looks_empty && overview.has_no_cluster {
        let finding = DoctorFinding::new(CLUSTER, "kubernetes", FindingState::Warning, NO_CLUSTER);
        findings.push(
            NO_CLUSTER_HINTS
                .into_iter()
                .fold(finding, DoctorFinding::advise),
        );
        findings.extend(cluster::find_unreadable_backups(&overview));
    } else {
        findings.extend(cluster::check_cluster(
            site,
            &overview,
            &certificates,
            entered,
        ));
    }
    findings.extend(cluster::find_damaged_sets(site));

    if let Some(etcd) = &overview.etcd {
        let hosts: Vec<&str> = seen.iter().map(|(host, _)| host.as_str()).collect();
        let (learner, data) = tokio::join!(
            stored_learner::check(site, &etcd.view, &hosts),
            check_etcd_data(site, &etcd.view, &hosts)
        );
        findings.extend(learner.into_iter().chain(data));
    }

    findings.sort_by(|a, b| (b.state, &a.about, a.what).cmp(&(a.state, &b.about, b.what)));
    findings
}

/// Checks the route from each node to the API servers, and the holders of a virtual IP.
async fn check_routes(
    site: &ClusterSite,
    routes: &[NodeRoute],
    serving: &[String],
) -> Vec<DoctorFinding> {
    let checked = join_all(routes.iter().map(|route| check_route(site, route, serving))).await;
    let mut findings: Vec<_> = checked.into_iter().flatten().collect();

    if let Some(holders) = api_route::VirtualIpHolders::count(site, routes) {
        findings.extend(holders.unable.iter().map(|host| {
            let message = format!("neither keepalived nor kube-vip runs here; {holders}");
            DoctorFinding::new(host, "route", FindingState::Warning, message)
                .advise("set it up as on the other control-plane nodes, or start it: systemctl enable --now keepalived")
        }));
    }
    findings
}

/// Returns a finding for each of `hosts` whose API server is not ready.
async fn check_api_servers(site: &ClusterSite, hosts: &[String]) -> Vec<DoctorFinding> {
    let answers = join_all(hosts.iter().map(|host| api::readiness(site, host))).await;

    let mut findings = Vec::new();
    for (host, ready) in hosts.iter().zip(answers) {
        if let Err(why) = ready {
            let message = format!("its API server isn't ready: {}", why.replace('\n', " "));
            let advice = "read its log on the host: journalctl -u kube-apiserver; for a static pod: crictl logs";
            findings
                .push(DoctorFinding::new(host, "api", FindingState::Bad, message).advise(advice));
        }
    }
    findings
}

/// Returns a finding for each node that differs from all other nodes of its role.
async fn check_likeness(site: &ClusterSite, hosts: &[&str], nodes: &[Node]) -> Vec<DoctorFinding> {
    let odd_nodes = diff::find_odd_nodes(site, hosts, nodes).await;
    let mut findings = Vec::new();
    for diff::OddNode {
        host,
        peer,
        differences,
    } in odd_nodes
    {
        let text = format!(
            "it is like no other node of its role; it differs from {peer} in: {}",
            diff::summarize_differences(&differences)
        );
        findings.push(
            DoctorFinding::new(&host, "drift", FindingState::Warning, text)
                .advise(format!("kopsrun node diff {host} {peer}")),
        );
    }
    findings
}

/// Compares the data of the etcd members. Connects only through `hosts`, which have answered, so
/// that an unreachable host is not waited for again.
async fn check_etcd_data(
    site: &ClusterSite,
    view: &ClusterView,
    hosts: &[&str],
) -> Option<DoctorFinding> {
    const WHAT: &str = "etcd";
    if view.voters().healthy < 2 {
        return None;
    }

    let mut group = groups::require_etcd_hosts(site).ok()?;
    group.retain(|host| hosts.contains(&host.as_str()));
    let cluster = etcd::status::open_through(&etcd::connect_hosts(site, group).await.0)
        .await
        .ok()?;

    Some(match cluster.compare_voters(view).await {
        Ok(found) => {
            let why = etcd::corruption::check_comparison(&cluster, view, &found)
                .await
                .err()?;
            DoctorFinding::from_failure(CLUSTER, WHAT, why)
        }
        Err(why) => {
            let message = format!("the members' data were not compared: {why}");
            DoctorFinding::new(CLUSTER, WHAT, FindingState::Warning, message)
                .advise("try it again: kopsrun etcd status --hashes")
        }
    })
}

/// Checks that a node's kubelet reaches an API server, and that its load balancer agrees with the
/// API servers in `serving`. Returns `None` if nothing is wrong.
async fn check_route(
    site: &ClusterSite,
    route: &NodeRoute,
    serving: &[String],
) -> Option<DoctorFinding> {
    let (host, port) = route.kubelet.as_ref()?;
    let finding = |state, message| DoctorFinding::new(&route.host, "route", state, message);
    // Ask twice: an API server that waits two seconds for etcd says "not ready" once, although the
    // route to it works.
    if !route.answers(site).await && !route.answers(site).await {
        let message = format!(
            "no API server is ready at the address that the kubelet uses: {host}, port {port}"
        );
        return Some(finding(FindingState::Bad, message).advise(format!("if a control-plane node is lost: kopsrun replace-node NODE; otherwise check the network and `server:` in {}", route.kubeconfig)));
    }
    let message = route.balancer_problem(site, serving)?;
    Some(
        finding(FindingState::Warning, message)
            .advise("correct the `server` lines of nginx or haproxy on the node, then reload it"),
    )
}

async fn machine(
    site: &ClusterSite,
    host: &str,
) -> Result<(MachineReadings, layout::LayoutFindings), DoctorFinding> {
    let remote = match site.host(host).await {
        Ok(remote) => remote,
        Err(LinkFailure::Config(why)) => {
            return Err(DoctorFinding::from_failure(host, "inventory", why));
        }
        Err(why) => return Err(DoctorFinding::from_failure(host, "ssh", why.into())),
    };

    // The first task copies the agent to the host. So the second task is fast enough to measure the
    // host's clock.
    if let Err(why) = remote.link.run(remote.task("ping", json!({})), ()).await {
        let what = match why {
            LinkError::NoSudo { .. } | LinkError::SudoPassword { .. } => "root",
            _ => "ssh",
        };
        return Err(DoctorFinding::from_failure(host, what, why.into()));
    }

    let seen = MachineReadings::read_machine(&remote).await;
    let seen = seen.map_err(|why| DoctorFinding::from_failure(host, "ssh", why))?;
    Ok((seen, layout::check_layout(&remote).await))
}
