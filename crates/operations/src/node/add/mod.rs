//! Machines become nodes. A new node is made as its healthy peers are: the same programs, services and settings with its own names,
//! so it makes no difference how the cluster was once installed, and nothing is fetched from the internet.

mod compare_nodes;
pub(crate) mod credentials;
mod inspect_machine;
mod join_context;
pub(crate) mod kubeconfig;
mod labels_taints;
pub(crate) mod node_files;
mod node_names;
mod serving_certificate;
mod steps;
mod template_node;
mod undo;

use crate::checks::run_identity;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::hooks::{self, HookFiles, HookMoment};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::node::api_route::balancers::UpdateBalancers;
use crate::node::api_route::move_endpoint;
use crate::node::api_route::{
    self, former_address,
    move_endpoint::{EndpointChange, LeavingPlane},
};
use crate::node::provisioner::NodeProvisioner;
use crate::node::replace;
use crate::node::{self, readiness};
use compare_nodes::{NodeSoftware, TemplateChoice};
use futures::future::join_all;
use inspect_machine::NewMachineInspection;
use join_context::{JoinContext, NewNode};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, Node, is_on, is_ready, kubelet_version};
use kopsrun_journal::{RecordedRun, RunEnd, RunState};
use kopsrun_safe_types::foreign::JoinName;
use labels_taints::NodeMarks;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use template_node::TemplateNode;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "add-node";
/// The file of a run that says what the node was like which is replaced.
const BEFORE: &str = "node.json";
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

/// What a node was like before it was replaced: written down before it is deleted, because nothing else remembers it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplacedNode {
    pub(crate) node: String,
    /// The id of its object: one that has another is the new node.
    pub(crate) uid: String,
    marks: NodeMarks,
    /// Its InternalIPs.
    #[serde(default)]
    addresses: Vec<String>,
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
    let planes = node::planes(site);
    // Who takes the place of a control plane becomes one, whatever group the host is in yet.
    let replaced = before.map(|before| &before.node);
    let plane = hosts
        .iter()
        .chain(replaced)
        .any(|host| planes.contains(host));
    if let Some(unknown) = hosts.iter().find(|host| !site.inventory.has_host(host)) {
        return Err(
            StepFailure::new(format!("{unknown} is not in the inventory"))
                .hint("a new node is a host of it first: its address, and the group kube_node"),
        );
    }
    if plane && hosts.len() > 1 {
        return Err(StepFailure::new(
            "control planes are added one at a time, and not together with workers",
        )
        .hint("name one host, wait until it serves, then the next"));
    }
    let (mut peer, peer_node, compared) = peer(site, hosts, (plane, replaced), all).await?;
    if let Some(before) =
        before.filter(|old| planes.contains(&old.node) && old.node != peer.remote.name)
    {
        let stays = hosts.contains(&before.node);
        let former = match stays {
            true => before.former_addresses(site).await,
            false => BTreeSet::new(),
        };
        let leaving = LeavingPlane {
            host: &before.node,
            former: &former,
        };
        if let Some(change) = EndpointChange::away_from(site, leaving).await {
            peer.follow(&change, !stays || !former.is_empty());
        }
    }
    // The kubelet of a control-plane node asks its own API server; a worker asks where the cluster says.
    if !plane
        && planes.contains(&peer.remote.name)
        && let Some(endpoint) = api_route::cluster_endpoint(kube).await?
        && let Some(own) = kubeconfig::value(&peer.kubeconfig, "server")
    {
        peer.kubeconfig = peer.kubeconfig.replace(&own, &endpoint);
    }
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
    let looked = join_all(hosts.iter().map(|host| async {
        let new_node = new_node(site, host, &marks, all, &peer).await?;
        if provisioner == NodeProvisioner::Binaries {
            node_names::check_hostname(&new_node, &peer).await?;
        }
        Ok::<_, StepFailure>(new_node)
    }));
    let (mut new_nodes, mut wrong) = (Vec::new(), Vec::new());
    for (host, result) in hosts.iter().zip(looked.await) {
        match result {
            Ok(new_node)
                if new_nodes
                    .iter()
                    .any(|other: &NewNode| other.who.name == new_node.who.name) =>
            {
                wrong.push((
                    host,
                    StepFailure::new("another new machine has its hostname"),
                ));
            }
            Ok(new_node) => new_nodes.push(new_node),
            Err(why) => wrong.push((host, why)),
        }
    }
    if let Some((first, rest)) = wrong.split_first() {
        let told = |(host, why): &(&String, StepFailure)| format!("{host}: {}", why.message);
        let mut failure = StepFailure::new(told(first));
        failure.hints.clone_from(&first.1.hints);
        return Err(rest.iter().fold(failure, |f, other| f.hint(told(other))));
    }
    let mut notes = vec![format!(
        "made as {} is: {}",
        peer.remote.name,
        match provisioner {
            NodeProvisioner::Kubeadm => "joined by kubeadm",
            NodeProvisioner::Binaries => "its programs and settings",
            NodeProvisioner::Kubespray(_) => "by kubespray",
            NodeProvisioner::Own(_) => "by a step file of yours",
        }
    )];
    notes.extend(compared);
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

/// A healthy node of the same kind, and what is to be said of how it compares with others.
async fn peer(
    site: &ClusterSite,
    hosts: &[String],
    (plane, replaced): (bool, Option<&String>),
    all: &[Node],
) -> Result<(TemplateNode, Node, Vec<String>), StepFailure> {
    let planes = node::planes(site);
    let inventory = site.inventory.hosts();
    let known = inventory.iter().map(ToString::to_string);
    // A first worker is made as the control plane's kubelets are.
    let (mut alike, others): (Vec<String>, Vec<String>) = known
        .filter(|host| !hosts.contains(host))
        .partition(|host| planes.contains(host) == plane);
    // The one that leaves is the last choice: a later run couldn't read it, and would set the new node up again after another.
    alike.sort_by_key(|host| Some(host) == replaced);
    let others = if plane { Vec::new() } else { others };
    let choose = |read: &[(TemplateNode, Node)]| {
        let nodes: Vec<NodeSoftware<'_>> = read.iter().map(|(peer, _)| peer.into()).collect();
        // They are read kind by kind.
        let is_plane = |(peer, _): &(TemplateNode, Node)| planes.contains(&peer.remote.name);
        let alike = read
            .iter()
            .take_while(|one| is_plane(one) == is_plane(&read[0]));
        compare_nodes::choose(&nodes, alike.count())
    };
    let architecture = copied_architecture(site, hosts).await?;
    let (mut closed, mut read) = (Vec::new(), Vec::<(TemplateNode, Node)>::new());
    for host in alike.iter().chain(&others) {
        let Some(node) = node::find(site, all, host) else {
            continue;
        };
        // Its kubelet may be silent only because it asks the API server that has died.
        if !(is_ready(node) || plane && node::api::answers(site, host).await) {
            closed.push(format!("{host}: its kubelet isn't ready"));
            continue;
        }
        let who = node_names::of_node(node);
        let reading = async {
            let remote = site.host(host).await?;
            if let Some(wanted) = &architecture
                && remote.script("uname -m").await? != *wanted
            {
                return Err(StepFailure::new(format!(
                    "its programs don't run on {wanted}"
                )));
            }
            TemplateNode::read(remote, who, plane).await
        };
        match reading.await {
            Ok(peer) => read.push((peer, node.clone())),
            Err(why) => closed.push(format!("{host}: {}", why.message)),
        }
        // Control-plane nodes differ by right, and who has one has the cluster anyway.
        let is_confirmed = choose(&read).is_some_and(|choice| {
            choice.programs.is_empty()
                && (planes.contains(host)
                    || choice.settings.is_some_and(|(_, paths)| paths.is_empty()))
        });
        if read.len() == compare_nodes::READ || is_confirmed {
            break;
        }
    }
    if let Some(choice) = choose(&read) {
        let note = describe_comparison(&choice, &read);
        let (peer, node) = read.swap_remove(choice.index);
        return Ok((peer, node, note));
    }
    let kind = if plane { "control plane" } else { "node" };
    let failure = StepFailure::new(format!(
        "no healthy {kind} can be read, as which the new one would be made"
    ));
    Err(closed.into_iter().fold(failure, StepFailure::hint))
}

/// Of the new machines that get the programs of a node. Those that can't be entered are refused later.
async fn copied_architecture(
    site: &ClusterSite,
    hosts: &[String],
) -> Result<Option<String>, StepFailure> {
    let gets_copies = |host: &&String| {
        (site.variable)(host, "provisioner").as_deref() != Some("kubespray")
            && !has_packages(site, host)
    };
    let asked = hosts
        .iter()
        .filter(gets_copies)
        .map(|host| async move { site.host(host).await.ok()?.script("uname -m").await.ok() });
    let mut all: BTreeSet<String> = join_all(asked).await.into_iter().flatten().collect();
    match all.len() {
        0 | 1 => Ok(all.pop_first()),
        _ => Err(
            StepFailure::new("the new machines have different processor architectures")
                .hint("add those of one architecture at a time"),
        ),
    }
}

fn has_packages(site: &ClusterSite, host: &str) -> bool {
    (site.variable)(host, "kubernetes_packages")
        .is_some_and(|packages| !matches!(packages.as_str(), "" | "[]"))
}

/// What a person should know who lets new nodes be made as this one is. All files are named: an attacker could hide one among many.
fn describe_comparison(choice: &TemplateChoice, read: &[(TemplateNode, Node)]) -> Vec<String> {
    let name_of = |index: usize| &read[index].0.remote.name;
    let name = name_of(choice.index);
    let mut notes = Vec::new();
    if read.len() > 1 && !choice.programs.is_empty() {
        notes.push(format!(
            "only {name} has them like this, so make sure that nobody has tampered with it: {}",
            choice.programs.join(", ")
        ));
    }
    match &choice.settings {
        None => notes.push(format!(
            "{name} is the only node of its kind: its settings are copied without a comparison"
        )),
        Some((_, paths)) if paths.is_empty() => {}
        Some((other, paths)) => notes.push(format!(
            "{name} has other settings than {}: {}",
            name_of(*other),
            Vec::from_iter(paths.clone()).join(", ")
        )),
    }
    notes
}

/// A machine that is fit to become a node.
async fn new_node(
    site: &ClusterSite,
    host: &str,
    marks: &NodeMarks,
    all: &[Node],
    peer: &TemplateNode,
) -> Result<NewNode, StepFailure> {
    let remote: RemoteHost = site.host(host).await?;
    let look = NewMachineInspection::read_from(&remote).await?;
    let node = node::find(site, all, host);
    let who = node_names::of_new_machine(site, &remote, all, peer).await?;
    let name = &who.name;
    let mut problems = look.problems(name, all, peer.swaps);
    if look.is_of_another(&peer.kubeconfig) {
        problems.push("it is a node of another cluster".to_owned());
    }
    let other = node.filter(|node| !is_on(node, &look.id));
    if other.is_some_and(is_ready) {
        problems.push(format!("another machine is the node {name}, and is ready"));
    }
    if let Some(server) = kubeconfig::value(&peer.kubeconfig, "server")
        && let Err(why) = inspect_machine::can_reach_api(&remote, &server).await
    {
        problems.push(why);
    }
    if let Some((first, rest)) = problems.split_first() {
        let failure = StepFailure::new(first.clone());
        return Err(rest
            .iter()
            .fold(failure, |f, problem| f.hint(problem.clone())));
    }
    Ok(NewNode {
        host: host.to_owned(),
        who,
        remote,
        id: look.id,
        marks: marks.clone().with_inventory(site, host)?,
    })
}

/// What the node was like before the first run that replaces it: as it is now, or as an interrupted run has written it down.
pub(crate) fn state_before_replacement(
    site: &ClusterSite,
    run: &RecordedRun,
    command: &str,
    node: &str,
    now: Option<&Node>,
) -> ReplacedNode {
    let runs = kopsrun_journal::list(&site.runs).unwrap_or_default();
    let mine = runs
        .iter()
        .rev()
        .filter(|other| run_identity::is_try(&other.meta, &[command], run));
    let earlier = mine
        .filter_map(|other| {
            let file = site.runs.entry(&other.meta.id).join(BEFORE);
            let before: ReplacedNode = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
            Some((other, before))
        })
        .find(|(_, before)| before.node == node);
    match earlier {
        Some((other, before))
            if other.meta.id == run.id() || other.state != RunState::Ended(RunEnd::Done) =>
        {
            before
        }
        _ => ReplacedNode {
            node: node.to_owned(),
            uid: now
                .and_then(|node| node.metadata.uid.clone())
                .unwrap_or_default(),
            marks: now.map(NodeMarks::from_node).unwrap_or_default(),
            addresses: now
                .into_iter()
                .flat_map(node::internal_addresses)
                .map(str::to_owned)
                .collect(),
        },
    }
}

impl ReplacedNode {
    /// Those that it had, if the machine that has its name now has others.
    pub(crate) async fn former_addresses(&self, site: &ClusterSite) -> BTreeSet<String> {
        match site.host(&self.node).await {
            Ok(machine) => former_address::find(site, &machine, self.addresses.clone()).await,
            Err(_) => BTreeSet::new(),
        }
    }

    /// To be written down before the first change.
    pub(crate) fn as_run_file(&self) -> (&'static str, Vec<u8>) {
        (BEFORE, serde_json::to_vec_pretty(self).unwrap_or_default())
    }
}
