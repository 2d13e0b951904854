//! Whether everything is there that the other verbs will need, on every host and in the cluster, while there is still time to mend it.
//! Changes nothing and needs no lock.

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

/// How a thing stands, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingState {
    Fine,
    /// It works, and won't for ever.
    Warning,
    /// Some operation will fail because of it.
    Bad,
}

/// One thing that was looked at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DoctorFinding {
    /// A host of the inventory, or [`CLUSTER`].
    pub about: String,
    /// `ssh`, `clock`, `disk`…: stable, for programs.
    pub what: &'static str,
    pub state: FindingState,
    pub message: String,
    /// What to do about it, most likely first.
    pub advice: Vec<String>,
}

/// What findings are about that belong to no host alone.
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

/// A finding names its host itself.
fn without_host<'a>(host: &str, message: &'a str) -> &'a str {
    message
        .strip_prefix(&format!("{host}: "))
        .unwrap_or(message)
}

/// Look at all hosts and the cluster at once. The worst comes first.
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
    let (mut findings, mut seen, mut with_events) = (Vec::new(), Vec::new(), Vec::new());
    for (host, result) in hosts.iter().zip(machines) {
        match result {
            Ok((machine, layout)) => {
                with_events.extend(layout.has_events_member.then(|| host.to_string()));
                findings.extend(layout.findings.into_iter().filter(|_| machine.root));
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
    // Where none answers, Kubernetes itself is what is wrong.
    if overview.kubernetes.is_some() {
        let serving = control_plane_hosts
            .iter()
            .zip(&servers)
            .filter(|(_, ready)| ready.is_ok());
        let serving: Vec<String> = serving.map(|(host, _)| host.clone()).collect();
        findings.extend(
            join_all(
                routes
                    .iter()
                    .map(|route| check_route(site, route, &serving)),
            )
            .await
            .into_iter()
            .flatten(),
        );
        if let Some(holders) = api_route::VirtualIpHolders::count(site, &routes) {
            findings.extend(holders.unable.iter().map(|host| {
                let message = format!("neither keepalived nor kube-vip runs here; {holders}");
                DoctorFinding::new(host, "route", FindingState::Warning, message)
                    .advise("set it up as on the other control-plane nodes, or start it: systemctl enable --now keepalived")
            }));
        }
        // The first question came while all other checks ran on that host, and an API server gives etcd only two seconds.
        let doubted = control_plane_hosts
            .iter()
            .filter(|host| entered(host) && !serving.contains(host));
        let again = doubted.map(async |host| (host, api::readiness(site, host).await));
        for (host, ready) in join_all(again).await {
            if let Err(why) = ready {
                let message = format!("its API server isn't ready: {}", why.replace('\n', " "));
                let advice = "read its log on the host: journalctl -u kube-apiserver; for a static pod: crictl logs";
                findings.push(
                    DoctorFinding::new(host, "api", FindingState::Bad, message).advise(advice),
                );
            }
        }
    }
    let hosts = Vec::from_iter(
        seen.iter()
            .filter(|(_, one)| one.root)
            .map(|(host, _)| host.as_str()),
    );
    if overview.kubernetes.is_some() {
        let view = overview.etcd.as_ref().map(|etcd| &etcd.view);
        findings.extend(Box::pin(workloads::check(site, &hosts, view)).await);
    } else {
        findings.extend(Box::pin(fence::check_devices(site, &[], &hosts)).await);
    }
    let looks_empty = hosts.len() == site.inventory.hosts().len()
        && findings.iter().all(|one| one.what != LAYOUT);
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

async fn check_likeness(site: &ClusterSite, hosts: &[&str], nodes: &[Node]) -> Vec<DoctorFinding> {
    let odd = diff::find_odd_nodes(site, hosts, nodes).await;
    Vec::from_iter(odd.into_iter().map(
        |diff::OddNode {
             host,
             peer,
             differences,
         }| {
            let text = format!(
                "it is like no other node of its role; it differs from {peer} in: {}",
                diff::summarize_differences(&differences)
            );
            DoctorFinding::new(&host, "drift", FindingState::Warning, text)
                .advise(format!("kopsrun node diff {host} {peer}"))
        },
    ))
}

/// Only through `hosts`, which have answered: one that is off has cost its time already.
async fn check_etcd_data(
    site: &ClusterSite,
    view: &ClusterView,
    hosts: &[&str],
) -> Option<DoctorFinding> {
    const WHAT: &str = "etcd";
    if view.voters().healthy < 2 {
        return None;
    }
    let mut group = groups::list_group(site).ok()?;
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

/// Compares what a node knows with the API servers that serve.
async fn check_route(
    site: &ClusterSite,
    route: &NodeRoute,
    serving: &[String],
) -> Option<DoctorFinding> {
    let (host, port) = route.kubelet.as_ref()?;
    let finding = |state, message| DoctorFinding::new(&route.remote.name, "route", state, message);
    // An API server that waits two seconds for etcd says "not ready" once, and nothing is wrong with the way to it.
    if !route.answers().await && !route.answers().await {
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
    // The first task brings the agent: the way of the second is short, and tells the time.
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
