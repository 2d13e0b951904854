//! Machines become nodes. A new node is made as its healthy peers are: the same programs, services and settings with its own names,
//! so it makes no difference how the cluster was once installed, and nothing is fetched from the internet.

mod choose_template;
mod collect_facts;
mod compare_nodes;
pub(crate) mod credentials;
mod inspect_machine;
mod join_context;
pub(crate) mod kubeconfig;
mod labels_taints;
pub(crate) mod node_files;
mod node_names;
mod plan;
mod replaced_node;
mod serving_certificate;
mod steps;
mod template_node;
mod undo;

pub(crate) use replaced_node::{ReplacedNode, state_before_replacement};

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::hooks::{self, HookFiles, HookMoment};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::node::api_route::balancers::UpdateBalancers;
use crate::node::api_route::move_endpoint;
use crate::node::provisioner::NodeProvisioner;
use crate::node::replace;
use crate::node::{self, readiness};
use futures::future::join_all;
use join_context::JoinContext;
use kopsrun_cluster::kube::{KubeClient, Node, kubelet_version};
use kopsrun_journal::RecordedRun;
use labels_taints::NodeMarks;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "add-node";
const CHOICES: &str =
    "there are kubeadm, binaries and kubespray, and the absolute path of a playbook of your own";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddOptions {
    /// Hosts of the inventory.
    pub nodes: Vec<String>,
    pub hooks: HookFiles,
    /// How old a proven backup may be; none: there needn't be one.
    pub backup_age: Option<Duration>,
    pub ready_timeout: readiness::ReadyTimeout,
    pub plan_only: bool,
    pub yes: bool,
}

/// Add the nodes, or go on with a run that was interrupted: both look at the live cluster and do what is missing.
pub async fn run(
    site: &ClusterSite,
    options: &AddOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let mut members = options
        .nodes
        .iter()
        .filter(|host| replace::is_member(site, host));
    if let Some(member) = members.next() {
        if options.nodes.len() > 1 {
            return Err(StepFailure::new(format!(
                "{member} becomes a member of etcd, and members are added one at a time"
            ))
            .hint(format!("first: kopsrun add-node {member}"))
            .into());
        }
        let options = replace::ReplaceOptions {
            node: member.clone(),
            adds: true,
            hooks: options.hooks.clone(),
            backup_age: options.backup_age,
            ready_timeout: options.ready_timeout,
            plan_only: options.plan_only,
            yes: options.yes,
            ..replace::ReplaceOptions::default()
        };
        return replace::run(site, &options, run, stop).await;
    }
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let kube = node::open(site).await?;
    let work = async {
        let all = kube.nodes().await.map_err(StepFailure::from)?;
        let course = (run, stop);
        let joining = build_steps(
            site,
            &options.nodes,
            None,
            &all,
            course,
            (&kube, options.ready_timeout),
        )
        .await?;
        let mut part = joining
            .machine
            .followed_by(joining.kubelet)
            .followed_by(joining.node);
        let planes = node::planes(site);
        if let Some(plane) = options.nodes.iter().find(|host| planes.contains(host)) {
            let balancers = UpdateBalancers {
                site: site.clone(),
                run: Arc::clone(run),
                without: None,
                with: Some(plane.clone()),
                later: None,
                former: BTreeSet::new(),
            };
            part = move_endpoint::build_steps(site, &kube, (None, Some(plane)), stop)
                .await?
                .followed_by(part)
                .ends_with(Some(balancers.step()));
        }
        for host in &options.nodes {
            let hook = |moment| hooks::step(&options.hooks, moment, site, run, (COMMAND, host));
            part = PlanPart::default()
                .ends_with(hook(HookMoment::Before)?)
                .followed_by(part)
                .ends_with(hook(HookMoment::After)?);
        }
        let names = options.nodes.join(", ");
        let manner = RunManner {
            plan_only: options.plan_only,
            yes: options.yes,
        };
        let title = format!("Add {names}");
        let ended = driver::plan_confirm_run(site, run, title, part, manner, stop).await?;
        let done = (format!("{names}: ready, and takes pods"), Vec::new());
        let undone = "the cluster is as it was";
        Ok(driver::report(run, ended, done, undone))
    };
    driver::with_cluster_lock(site, run, options.plan_only, work).await
}

/// How hosts become nodes.
pub(crate) struct JoinParts {
    /// Their machines are prepared.
    pub(crate) machine: PlanPart,
    /// Their kubelets run, which a member of etcd needs that is a pod; else nothing.
    pub(crate) kubelet: PlanPart,
    /// They take pods.
    pub(crate) node: PlanPart,
}

/// The steps by which hosts become nodes. The cluster notices nothing of the first ones.
///
/// `before`: what the node was like that the only one of them replaces.
pub(crate) async fn build_steps(
    site: &ClusterSite,
    hosts: &[String],
    before: Option<&ReplacedNode>,
    all: &[Node],
    (run, stop): (&Arc<RecordedRun>, &CancellationToken),
    (kube, patience): (&KubeClient, readiness::ReadyTimeout),
) -> Result<JoinParts, StepFailure> {
    if let Some(unknown) = hosts.iter().find(|host| !site.inventory.has_host(host)) {
        return Err(
            StepFailure::new(format!("{unknown} is not in the inventory"))
                .hint("a new node is a host of it first: its address, and the group kube_node"),
        );
    }
    let replaced = before.map(|before| &before.node);
    let plane = plan::joins_control_plane(hosts, replaced, &node::planes(site))?;
    let (mut peer, peer_node, compared) =
        choose_template::choose_template(site, hosts, (plane, replaced), all).await?;
    collect_facts::set_endpoint(site, kube, (hosts, plane), before, &mut peer).await?;
    let provisioner = NodeProvisioner::for_host(site, &hosts[0], CHOICES)?;
    let provisioner = provisioner.unwrap_or(match peer.kubeadm && !plane {
        true => NodeProvisioner::Kubeadm,
        false => NodeProvisioner::Binaries,
    });
    let marks = match before {
        Some(before) if !before.uid.is_empty() => before.marks.clone(),
        _ => {
            let workers = node::workers(site);
            let works = |host: &String| workers.contains(host);
            NodeMarks::role_of(&peer_node).for_role(
                plane,
                hosts.iter().any(works),
                works(&peer.remote.name),
            )
        }
    };
    let like = (&peer, &provisioner, &marks);
    let read = hosts
        .iter()
        .map(|host| collect_facts::read_machine(site, host, all, like));
    let (mut new_nodes, mut machines) = (Vec::new(), Vec::new());
    for (host, read) in hosts.iter().zip(join_all(read).await) {
        let facts = read.map(|(new_node, facts)| {
            new_nodes.push(new_node);
            facts
        });
        machines.push((host.as_str(), facts));
    }
    let how = plan::plan(&plan::AddFacts {
        nodes: all,
        template: &peer.remote.name,
        template_swaps: peer.swaps,
        provisioner: &provisioner,
        machines,
    })?;
    let notes = [vec![how], compared].concat();
    let work = Arc::new(JoinContext {
        site: site.clone(),
        run: Arc::clone(run),
        kube: kube.clone(),
        version: kubelet_version(&peer_node).to_owned(),
        socket: join_context::socket(&peer_node),
        peer,
        provisioner,
        plane,
        new_nodes,
        bringing: tokio::sync::Mutex::default(),
        patience: patience.0,
        stop: stop.clone(),
    });
    work.check_step_file()?;
    Ok(steps::parts(&work, notes))
}
