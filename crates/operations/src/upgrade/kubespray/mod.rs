//! Decides what kubespray will do in an upgrade, and refuses what it can't do. No I/O.
//!
//! kubespray's playbook is made for all hosts at once. Here it runs for one host at a time: first
//! for the etcd members, then for the nodes. `apply` adds what that leaves undone.

mod apply;
mod members;
mod notes;
#[cfg(test)]
mod tests;
mod unfinished;

pub(super) use members::MemberUpgrades;
pub(super) use unfinished::is_unfinished;

use super::{ObservedNode, UpgradeFacts, UpgradeOptions, UpgradePlan};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{is_ready, system_info};
use kopsrun_state::{ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::{OperationError, groups, variables};
use kopsrun_steps::kubespray::{
    KubesprayCheckout, KubespraySettings, UPGRADE, advise_other_first, require_delegate,
};
use std::collections::{BTreeMap, BTreeSet};

const STEP_FILE: &str = "upgrade-kubespray.yml";

/// The decisions for the hosts that kubespray upgrades. Empty if there are none.
#[derive(Clone, Default)]
pub(super) struct KubesprayUpgrade {
    version: ReleaseVersion,
    /// The nodes, by host.
    nodes: BTreeMap<String, KubesprayNode>,
    pub(super) members: MemberUpgrades,
    /// The host that runs `kubeadm upgrade apply`, or `None` if no control-plane node is selected.
    first: Option<String>,
    /// The URL that kube-proxy must use, or `None` if kubeadm's choice stays.
    proxy_server: Option<String>,
    pub(super) notes: Vec<String>,
}

#[derive(Clone)]
struct KubesprayNode {
    checkout: KubesprayCheckout,
    /// The container runtime and the version that kubespray installs, if it names one.
    runtime: (String, Option<String>),
    /// The directory of etcd's certificates, on a control-plane node.
    cert_dir: Option<String>,
    /// The directory of kubespray's downloads, on a control-plane node.
    release_dir: Option<String>,
    /// The version of the runtime that the Node reports.
    running_runtime: Option<ReleaseVersion>,
    /// True if kubespray also updates the operating system, and may reboot.
    upgrades_system: bool,
}

/// The input that the checks share.
#[derive(Clone, Copy)]
pub(super) struct KubesprayInput<'a> {
    pub(super) site: &'a ClusterSite,
    pub(super) state: &'a ClusterState,
    pub(super) facts: &'a UpgradeFacts,
    pub(super) options: &'a UpgradeOptions,
    pub(super) to: ReleaseVersion,
}

impl KubesprayInput<'_> {
    /// Returns the host that kubespray takes as `first_kube_control_plane`. Returns `None` if it
    /// upgrades no selected control-plane node.
    pub(super) fn find_first(self) -> PlanResult<Option<String>> {
        let control_plane = || self.facts.nodes.iter().filter(|node| node.is_control_plane);
        let Some(node) = control_plane().find(|node| !self.options.back && node.waits_for(self.to))
        else {
            return Ok(None);
        };
        let Some(checkout) = KubesprayCheckout::find(self.site, &node.host, self.state)? else {
            return Ok(None);
        };

        let settings = checkout.read_settings(self.to, self.state)?;
        if settings.is_first_by_name {
            let first = control_plane().min_by_key(|node| &node.name);
            return Ok(first.map(|node| node.host.clone()));
        }
        let named = settings.get(&node.host, variables::FIRST_KUBE_CONTROL_PLANE)?;
        Ok(named.or_else(|| groups::control_plane_hosts(self.site).into_iter().next()))
    }

    /// Returns what kubespray does to the nodes of `plan` and to the selected etcd members.
    pub(super) fn decide(self, plan: &UpgradePlan) -> PlanResult<KubesprayUpgrade> {
        // A rollback is refused with the step files.
        if self.options.back {
            return Ok(KubesprayUpgrade::default());
        }
        let nodes = self.list_nodes(plan)?;
        let members = self.list_member_checkouts()?;

        let all = nodes.iter().map(|(node, checkout)| (&node.host, checkout));
        let checkouts: BTreeMap<_, _> =
            all.chain(&members).map(|(host, one)| (one, host)).collect();
        // The variables of one host count for all hosts with the same checkout.
        collect_all(checkouts.iter().map(|(checkout, host)| {
            checkout.require_version(self.site, host, self.to, self.state)?;
            checkout.check(UPGRADE, self.to, self.state)
        }))?;

        let members = self.plan_members(&members, &nodes);
        let described =
            collect_all(nodes.iter().map(|(node, checkout)| {
                Ok((node.host.clone(), self.describe_node(node, checkout)?))
            }));
        let has_work = !nodes.is_empty() || members.as_ref().is_ok_and(|all| !all.is_empty());
        let mut checks = PlanChecks::default().and(&members).and(&described);
        if has_work {
            checks = checks
                .and(&self.check_delegate(&nodes))
                .and(&self.check_control_plane(&nodes));
        }
        checks.finish()?;

        let mut upgrade = KubesprayUpgrade {
            version: self.to,
            nodes: described?.into_iter().collect(),
            members: members?,
            first: self.facts.first_host.clone(),
            ..KubesprayUpgrade::default()
        };
        if let Some((node, checkout)) = nodes.first() {
            let settings = checkout.read_settings(self.to, self.state)?;
            upgrade.proxy_server = choose_proxy_server(settings, &node.host)?;
        }
        upgrade.notes = self.describe_upgrade(&upgrade)?;
        Ok(upgrade)
    }

    /// Lists the nodes of the plan that kubespray upgrades. Refuses an intermediate version.
    fn list_nodes(self, plan: &UpgradePlan) -> PlanResult<Vec<(&ObservedNode, KubesprayCheckout)>> {
        let mut nodes = Vec::new();
        for one in &plan.versions {
            for node in one.waves.iter().flatten() {
                let Some(checkout) = KubesprayCheckout::find(self.site, &node.host, self.state)?
                else {
                    continue;
                };
                if one.version != self.to {
                    return Err(refuse_stop(&node.host, one.version).into());
                }
                nodes.push((node, checkout));
            }
        }
        Ok(nodes)
    }

    fn describe_node(
        self,
        node: &ObservedNode,
        checkout: &KubesprayCheckout,
    ) -> PlanResult<KubesprayNode> {
        let host = &node.host;
        let settings = checkout.read_settings(self.to, self.state)?;
        let manager = settings.get(host, variables::CONTAINER_MANAGER)?;
        let (name, version) = match manager.as_deref() {
            Some("crio") => ("cri-o", variables::CRIO_VERSION),
            Some("docker") => ("docker", variables::DOCKER_VERSION),
            _ => ("containerd", variables::CONTAINERD_VERSION),
        };

        let seen = self.state.find_node(self.site, self.state.nodes()?, host);
        let info = seen.and_then(|node| system_info(node).use_to_refuse_or_wait());
        let running = info.and_then(|info| info.container_runtime_version.split_once("://"));
        if let Some((other, _)) = running.filter(|(own, _)| *own != name) {
            return Err(refuse_other_runtime(host, other, name).into());
        }

        let mut cert_dir = None;
        let mut release_dir = None;
        if node.is_control_plane {
            release_dir = settings.get(host, variables::LOCAL_RELEASE_DIR)?;
            if !members::is_static_pod(settings, host)? {
                cert_dir = settings.get(host, variables::ETCD_CERT_DIR)?;
            }
        }
        Ok(KubesprayNode {
            checkout: checkout.clone(),
            runtime: (name.to_owned(), settings.get(host, version)?),
            running_runtime: running.and_then(|(_, version)| ReleaseVersion::parse(version)),
            cert_dir,
            release_dir,
            upgrades_system: settings.is_on(host, variables::SYSTEM_UPGRADE)?,
        })
    }

    /// Refuses if kubespray can't use the first control-plane host, on which it runs kubectl.
    fn check_delegate(self, nodes: &[(&ObservedNode, KubesprayCheckout)]) -> PlanResult<()> {
        let Some(host) = groups::control_plane_hosts(self.site).into_iter().next() else {
            return Ok(());
        };
        let group = groups::CONTROL_PLANE[0];
        require_delegate(&host, group, self.state)?;

        let is_upgraded = nodes.iter().any(|(node, _)| node.host == host);
        if is_upgraded || self.state.host(&host).is_api_server_ready()? {
            return Ok(());
        }
        Err(OperationError::new(format!(
            "kubespray uses the API server on {host}, the first host of {group}, and that is not ready"
        ))
        .hint(advise_other_first(&host, group))
        .hint(suggest_command("or repair it; to see how", "kopsrun doctor"))
        .into())
    }

    /// Refuses a control-plane node that kubespray would leave at the old version, or on which it
    /// would wait in vain for another one.
    fn check_control_plane(self, nodes: &[(&ObservedNode, KubesprayCheckout)]) -> PlanResult<()> {
        let Some((node, checkout)) = nodes.iter().find(|(node, _)| node.is_control_plane) else {
            return Ok(());
        };
        let planned: BTreeSet<_> = nodes.iter().map(|(node, _)| &node.host).collect();

        if let Some(first) = self
            .facts
            .first_host
            .as_ref()
            .filter(|host| !planned.contains(host))
        {
            let mut all = self.facts.nodes.iter();
            let seen = all.find(|other| other.host == *first);
            if !seen.is_some_and(|first| first.server == Some(self.to) && first.fit) {
                return Err(OperationError::new(format!(
                    "kubespray upgrades the cluster's configuration only with {first}, so {} would keep its old version",
                    node.name
                ))
                .hint(suggest_options("begin with that node", "--limit").value(first))
                .into());
            }
        }

        let settings = checkout.read_settings(self.to, self.state)?;
        let tries = settings.get(&node.host, variables::CONTROL_PLANE_NODE_BECOME_READY_TRIES)?;
        let all = self.state.nodes()?;
        let is_down = |host: &String| {
            !self
                .state
                .find_node(self.site, all, host)
                .is_some_and(is_ready)
        };
        let mut hosts = groups::control_plane_hosts(self.site).into_iter();
        // The node that goes first may be repaired by its upgrade.
        match hosts.find(|host| *host != node.host && is_down(host)) {
            Some(host) if tries.is_some() => Err(OperationError::new(format!(
                "kubespray upgrades a control-plane node only if all are Ready, and {host} is not"
            ))
            .hint(suggest_command("repair it, or replace it", "kopsrun replace-node").value(&host))
            .into()),
            _ => Ok(()),
        }
    }
}

fn refuse_other_runtime(host: &str, running: &str, wanted: &str) -> OperationError {
    OperationError::new(format!(
        "{host} runs {running}, which kubespray would remove to install {wanted}"
    ))
    .hint("set `container_manager` in the inventory to the runtime that the node has")
}

fn refuse_stop(host: &str, version: ReleaseVersion) -> OperationError {
    OperationError::new(format!(
        "{host}: one kubespray checkout can't upgrade across several minor versions"
    ))
    .hint(format!(
        "upgrade one minor version at a time, each with its matching checkout; start with --to v{version}"
    ))
}

/// Returns the URL that kubespray's play for workers gives kube-proxy, or `None` if it gives none
/// or the same as kubeadm.
fn choose_proxy_server(
    settings: &KubespraySettings,
    host: &str,
) -> Result<Option<String>, OperationError> {
    if settings
        .get(host, variables::LOADBALANCER_APISERVER)?
        .is_some()
        || !settings.is_on(host, variables::LOADBALANCER_APISERVER_LOCALHOST)?
    {
        return Ok(None);
    }
    let port = settings.get(host, variables::KUBE_APISERVER_PORT)?;
    Ok(port.map(|port| format!("https://127.0.0.1:{port}")))
}

impl KubesprayUpgrade {
    /// Returns the version of containerd that a node gets, or `None` if kubespray installs none.
    pub(super) fn find_containerd(&self, host: &str) -> Option<ReleaseVersion> {
        match &self.nodes.get(host)?.runtime {
            (name, Some(version)) if name == "containerd" => ReleaseVersion::parse(version),
            _ => None,
        }
    }
}
