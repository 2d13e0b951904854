//! Machines become nodes. A new node is made as its healthy peers are: the same programs, services and settings with its own names,
//! or the plan says why not.

mod check_ports;
mod choose_template;
mod collect_facts;
mod compare_files;
mod compare_nodes;
mod container_runtime;
pub(crate) mod credentials;
pub mod diff;
pub(crate) mod inspect_machine;
mod install_packages;
mod join_context;
pub(crate) mod kubeconfig;
pub(crate) mod labels_taints;
mod machine_identity;
mod machine_plan;
pub(crate) mod node_files;
mod node_names;
mod node_packages;
mod node_system;
mod offline_supply;
mod plan;
mod replaced_node;
mod saved_settings;
mod serving_certificate;
mod steps;
mod template_node;
mod undo;
mod with_kubespray;

pub(crate) use replaced_node::{ReplacedNode, state_before_replacement};

use crate::cluster::bundle::supply::{BundleSupply, BundleVersion};
use crate::cluster::create::prepare::has_own_packages;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::hooks::{self, HookFiles, HookMoment};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::etcd::is_member;
use crate::etcd::membership::{self, MembershipRequest, NodePlanner, NodeSteps};
use crate::node::api_route::balancers::UpdateBalancers;
use crate::node::api_route::move_endpoint;
use crate::node::provisioner::NodeProvisioner;
use crate::node::replace;
use crate::node::{self, maintenance_cordon, readiness};
use futures::future::join_all;
use join_context::JoinContext;
use kopsrun_cluster::kube::{KubeClient, Node, is_ready, kubelet_version};
use kopsrun_journal::RecordedRun;
use labels_taints::NodeMarks;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "add-node";
const CHOICES: &str = "use kubeadm, binaries, kubespray, or the absolute path of your own playbook";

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
    let manner = RunManner {
        plan_only: options.plan_only,
        yes: options.yes,
    };
    if let Some(member) = options.nodes.iter().find(|host| is_member(site, host)) {
        return with_member(site, options, (member, manner), (run, stop)).await;
    }
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let kube = node::open(site).await?;
    let work = async {
        let all = kube.nodes().await.map_err(StepFailure::from)?;
        let steps = node_steps(site, options, false, &all, (run, stop), &kube).await?;
        let steps = add_hooks(site, options, run, steps)?;
        let part = steps
            .before
            .followed_by(steps.after)
            .followed_by(steps.last);
        let names = options.nodes.join(", ");
        let title = format!("Add {names}");
        let ended = driver::plan_confirm_run(site, run, title, part, manner, stop).await?;
        let done = (format!("{names}: Ready and schedulable"), Vec::new());
        let undone = "the changes were rolled back";
        Ok(driver::report(run, ended, done, undone))
    };
    driver::with_cluster_lock(site, run, options.plan_only, work).await
}

async fn with_member(
    site: &ClusterSite,
    options: &AddOptions,
    (host, manner): (&String, RunManner),
    (run, stop): (&Arc<RecordedRun>, &CancellationToken),
) -> Result<OperationReport, OperationStop> {
    if options.nodes.len() > 1 {
        return Err(StepFailure::new(format!(
            "{host} will be an etcd member, and members must be added one at a time"
        ))
        .hint(format!("add it alone first: kopsrun add-node {host}"))
        .into());
    }
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let request = MembershipRequest {
        node: host.clone(),
        adds: true,
        backup_age: options.backup_age,
        manner,
        ..MembershipRequest::default()
    };
    let plan_node: NodePlanner<'_> = Box::new(|kube, is_unconfirmed| {
        Box::pin(async move {
            let nodes = kube.nodes().await?;
            let now = node::find(site, &nodes, host);
            let before = state_before_replacement(site, run, host, now);
            // The node of a machine that is gone is replaced, whichever command was typed. An earlier run may have deleted it.
            let is_lost = match now.and_then(|node| node.metadata.uid.as_ref()) {
                Some(uid) if *uid == before.uid => {
                    is_unconfirmed || replace::lacks_node(site, host).await
                }
                _ => !before.uid.is_empty(),
            };
            let (course, limit) = ((run, stop), options.ready_timeout);
            let steps = match is_lost {
                true => {
                    replace::steps_for_lost_machine(
                        site,
                        (host, is_unconfirmed),
                        limit,
                        course,
                        &kube,
                    )
                    .await?
                }
                false => node_steps(site, options, is_unconfirmed, &nodes, course, &kube).await?,
            };
            add_hooks(site, options, run, steps)
        })
    });
    membership::run(site, &request, (run, stop), plan_node).await
}

async fn node_steps(
    site: &ClusterSite,
    options: &AddOptions,
    is_unconfirmed: bool,
    all: &[Node],
    (run, stop): (&Arc<RecordedRun>, &CancellationToken),
    kube: &KubeClient,
) -> Result<NodeSteps, StepFailure> {
    let mut steps = NodeSteps::default();
    // Of an etcd member, only the member may be missing. A run that was killed may have left the node half.
    let needs_no_node = |host: &String| {
        is_member(site, host)
            && match node::find(site, all, host) {
                Some(node) => is_ready(node) && !maintenance_cordon::is_held(node),
                None => !is_meant_as_node(site, all, host),
            }
    };
    if !options.nodes.iter().all(needs_no_node) {
        let request = JoinRequest {
            hosts: &options.nodes,
            replaces: None,
            patience: options.ready_timeout,
            is_unconfirmed,
        };
        let joining = build_steps(site, request, all, (run, stop), kube).await?;
        steps.before = joining.machine.followed_by(joining.kubelet);
        steps.after = joining.node;
    }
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
        let endpoint = move_endpoint::build_steps(site, kube, (None, Some(plane)), stop).await?;
        steps.before = endpoint.followed_by(steps.before);
        steps.after = steps.after.ends_with(Some(balancers.step()));
    }
    Ok(steps)
}

fn add_hooks(
    site: &ClusterSite,
    options: &AddOptions,
    run: &Arc<RecordedRun>,
    mut steps: NodeSteps,
) -> Result<NodeSteps, StepFailure> {
    for host in &options.nodes {
        let hook = |moment| hooks::step(&options.hooks, moment, site, run, (COMMAND, host));
        let first = PlanPart::default().ends_with(hook(HookMoment::Before)?);
        steps.before = first.followed_by(steps.before);
        steps.last = steps.last.ends_with(hook(HookMoment::After)?);
    }
    Ok(steps)
}

/// Whether the host of an etcd member runs a kubelet too. etcd may have hosts of its own, and a control plane may do without kubelets.
pub(crate) fn is_meant_as_node(site: &ClusterSite, all: &[Node], host: &str) -> bool {
    let planes = node::planes(site);
    let is_node = |other: &String| other != host && node::find(site, all, other).is_some();
    !all.is_empty() && node::workers(site).iter().any(|worker| worker == host)
        || planes.iter().any(|plane| plane == host) && planes.iter().any(is_node)
}

/// The hosts that become nodes.
#[derive(Clone, Copy)]
pub(crate) struct JoinRequest<'a> {
    pub(crate) hosts: &'a [String],
    /// What the node was like that the only one of them replaces.
    pub(crate) replaces: Option<&'a ReplacedNode>,
    pub(crate) patience: readiness::ReadyTimeout,
    /// The host key is not confirmed: the machine isn't inspected, and the steps are only good for a plan.
    pub(crate) is_unconfirmed: bool,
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
pub(crate) async fn build_steps(
    site: &ClusterSite,
    request: JoinRequest<'_>,
    all: &[Node],
    (run, stop): (&Arc<RecordedRun>, &CancellationToken),
    kube: &KubeClient,
) -> Result<JoinParts, StepFailure> {
    let (hosts, before) = (request.hosts, request.replaces);
    if let Some(unknown) = hosts.iter().find(|host| !site.inventory.has_host(host)) {
        return Err(
            StepFailure::new(format!("{unknown} is not in the inventory"))
                .suggest(unknown, &site.inventory.hosts())
                .hint("add it to the inventory first, with its address and in the group kube_node"),
        );
    }
    let replaced = before.map(|before| &before.node);
    let plane = plan::joins_control_plane(hosts, replaced, &node::planes(site))?;
    let choose_template::ChosenTemplate {
        template: mut peer,
        node: peer_node,
        witness,
        notes: compared,
    } = choose_template::choose_template(site, hosts, (plane, replaced), all).await?;
    collect_facts::set_endpoint(site, (kube, run), (hosts, plane), before, &mut peer).await?;
    let provisioner = NodeProvisioner::for_host(site, &hosts[0], CHOICES)?;
    // Before 1.27, kubeadm turns to the API server that `cluster-info` names, which may be the one that is being replaced.
    let is_recent = kubeconfig::minor_version(&peer.version) >= 27;
    let provisioner = match provisioner {
        Some(NodeProvisioner::Kubeadm) if plane && !(peer.kubeadm && is_recent) => {
            NodeProvisioner::Binaries
        }
        Some(configured) => configured,
        None if peer.kubeadm && is_recent => NodeProvisioner::Kubeadm,
        None => NodeProvisioner::Binaries,
    };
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
        .filter(|_| !request.is_unconfirmed)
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
    let version = kubelet_version(&peer_node).to_owned();
    let inspected: Vec<String> = new_nodes.iter().map(|new| new.host.clone()).collect();
    let wanted = BundleVersion::Preferred(&version);
    let bundles = BundleSupply::find(site, run, &inspected, wanted).await?;
    let mut notes = [vec![how], compared, bundles.notes()].concat();
    let mut work = JoinContext {
        witness,
        site: site.clone(),
        run: Arc::clone(run),
        kube: kube.clone(),
        version,
        bundles,
        socket: join_context::socket(&peer_node),
        peer,
        provisioner,
        plane,
        new_nodes,
        bringing: tokio::sync::Mutex::default(),
        patience: request.patience.0,
        stop: stop.clone(),
    };
    work.check_step_file()?;
    notes.extend(Box::pin(work.plan_machines(before, all)).await?);
    let work = Arc::new(work);
    let mut parts = steps::parts(&work, hosts, notes);
    if work.is_kubesprays() {
        // With a new address, it is a new host to kubespray.
        let replaced = match before {
            Some(old) if old.former_addresses(site, run).await.is_empty() => replaced,
            _ => None,
        };
        parts.machine = parts
            .machine
            .ends_with(work.plan_for_kubespray(hosts, replaced, all).await?);
    }
    if has_own_packages(site) && !request.is_unconfirmed {
        let packages = install_packages::plan_part(site, hosts, &work.version, run).await?;
        parts.machine = packages.followed_by(parts.machine);
    }
    Ok(parts)
}
