//! Chooses the template: the healthy node from which new nodes get their programs and settings.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::variables;
use crate::facts::host::read_architecture;
use crate::facts::node;
use crate::facts::template::compare_nodes::{self, NodeSoftware, TemplateChoice};
use crate::facts::template::diff;
use crate::facts::template::node_system::ProgramCheck;
use crate::facts::template::template_node::TemplateNode;
use futures::future::join_all;
use kopsrun_cluster::kube::{Node, is_ready};
use std::collections::{BTreeSet, VecDeque};

/// Once a template is found, the search for nodes to compare it with ends after this number of
/// unsuitable nodes.
const MAX_UNFIT: usize = 10;

pub(super) struct ChosenTemplate {
    pub(super) template: TemplateNode,
    pub(super) node: Node,
    /// The node of the same role that is most similar to the template.
    pub(super) witness: Option<TemplateNode>,
    /// Notes for the plan on how the template differs from the other nodes.
    pub(super) notes: Vec<String>,
}

/// Chooses a healthy node with the role of the new nodes as their template. `plane` is true if
/// they join the control plane.
pub(super) async fn choose_template(
    site: &ClusterSite,
    hosts: &[String],
    plane: bool,
    replaced: Option<&String>,
    all: &[Node],
) -> Result<ChosenTemplate, StepFailure> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let (alike, others) = list_candidates(site, hosts, plane, replaced, &control_plane_hosts);
    let architecture = copied_architecture(site, hosts).await?;

    let mut rejected = Vec::new();
    let mut read: Vec<(TemplateNode, Node)> = Vec::new();
    for (candidates, is_alike) in [(&alike, true), (&others, false)] {
        // With so few nodes, each one counts for the comparison.
        let waits_if_slow = candidates.len() <= compare_nodes::MAX_COMPARED_NODES;
        let mut rest = candidates
            .iter()
            .filter_map(|host| Some((host, node::find(site, all, host)?)));
        let mut answering = VecDeque::new();
        let mut failures = 0usize;
        let mut unfit = 0;

        while read.len() < compare_nodes::MAX_COMPARED_NODES
            && (read.is_empty() || unfit < MAX_UNFIT)
        {
            // Read nodes of the other role only while something of the template is unconfirmed.
            if !is_alike
                && choose_best(&read, &control_plane_hosts).is_some_and(|choice| {
                    choice.programs.is_empty() && choice.unconfirmed.is_empty()
                })
            {
                break;
            }
            let count = if is_alike {
                compare_nodes::MAX_COMPARED_NODES - read.len()
            } else {
                1
            };

            if answering.is_empty() {
                // The batch grows with the cube of the failures: one dead host costs only one more
                // login, and thousands of dead hosts are passed in four batches.
                let batch: Vec<_> = rest
                    .by_ref()
                    .take(count.max(failures.saturating_pow(3)))
                    .collect();
                if batch.is_empty() {
                    break;
                }
                let attempts: Vec<_> = batch
                    .iter()
                    .map(|(host, node)| connect_candidate(site, host, node, plane, waits_if_slow))
                    .collect();
                let results = join_all(attempts).await;
                for ((host, node), result) in batch.into_iter().zip(results) {
                    match result {
                        Ok(()) => answering.push_back((host, node)),
                        Err(why) => {
                            // A node that is NotReady has cost no time, so it doesn't count.
                            failures += usize::from(is_ready(node));
                            rejected.push((host.clone(), why));
                        }
                    }
                }
            }

            let batch: Vec<_> = answering.drain(..count.min(answering.len())).collect();
            let reads: Vec<_> = batch
                .iter()
                .map(|(host, node)| {
                    read_candidate(site, host, node, plane, architecture.as_deref())
                })
                .collect();
            for ((host, _), result) in batch.iter().zip(join_all(reads).await) {
                match result {
                    Ok(peer) => read.push(peer),
                    Err(why) => {
                        unfit += 1;
                        rejected.push(((*host).clone(), why));
                    }
                }
            }
        }
    }

    if let Some(choice) = choose_best(&read, &control_plane_hosts) {
        return Ok(take_chosen(&choice, read, &control_plane_hosts));
    }
    let kind = if plane { "control-plane node" } else { "node" };
    let failure = StepFailure::new(format!(
        "no healthy {kind} is available as a template for the new node"
    ));
    Err(failure.with_causes(&rejected))
}

/// Returns the hosts with the role of the new nodes, the most suitable first, and the hosts of the
/// other role that may serve as well.
fn list_candidates(
    site: &ClusterSite,
    hosts: &[String],
    plane: bool,
    replaced: Option<&String>,
    control_plane_hosts: &[String],
) -> (Vec<String>, Vec<String>) {
    let inventory = site.inventory.hosts();
    let known = inventory.iter().map(ToString::to_string);
    let (mut alike, others): (Vec<String>, Vec<String>) = known
        .filter(|host| !hosts.contains(host))
        .partition(|host| control_plane_hosts.contains(host) == plane);

    // Prefer hosts with the same groups, because a pool of special nodes usually has a group.
    let groups_of = |host: &str| -> BTreeSet<String> {
        site.inventory
            .groups_of(host)
            .iter()
            .map(ToString::to_string)
            .collect()
    };
    let own_groups = groups_of(&hosts[0]);
    let distance = |host: &str| groups_of(host).symmetric_difference(&own_groups).count();
    // The replaced node is the last choice: a later run couldn't read it, and would set the new
    // node up again from another template.
    alike.sort_by_cached_key(|host| (Some(host) == replaced, distance(host)));

    // A control-plane node can be the template of the first worker, but not the other way round.
    let others = if plane { Vec::new() } else { others };
    (alike, others)
}

/// Connects to a candidate for the template. Fails if its node is NotReady or it is unreachable.
async fn connect_candidate(
    site: &ClusterSite,
    host: &str,
    node: &Node,
    plane: bool,
    waits_if_slow: bool,
) -> Result<(), StepFailure> {
    // A control-plane node may be NotReady only because its kubelet asks the API server that has
    // died.
    if !(is_ready(node) || plane && node::api::answers(site, host).await) {
        return Err(StepFailure::new("the node is NotReady"));
    }
    if waits_if_slow {
        site.host(host).await?;
    } else {
        site.host_unless_silent(host).await?;
    }
    Ok(())
}

/// Reads the programs and settings of a candidate. Fails if it hasn't the required `architecture`.
async fn read_candidate(
    site: &ClusterSite,
    host: &str,
    node: &Node,
    plane: bool,
    architecture: Option<&str>,
) -> Result<(TemplateNode, Node), StepFailure> {
    let peer = diff::read_host(site, host, node, plane, ProgramCheck::Checksum).await?;
    match architecture {
        Some(wanted) if wanted != peer.system.architecture => Err(StepFailure::new(format!(
            "its binaries don't run on {wanted}"
        ))),
        _ => Ok((peer, node.clone())),
    }
}

/// Chooses the node that the others confirm best. Returns `None` if no node was read.
fn choose_best(
    read: &[(TemplateNode, Node)],
    control_plane_hosts: &[String],
) -> Option<TemplateChoice> {
    let nodes: Vec<NodeSoftware<'_>> = read.iter().map(|(peer, _)| peer.into()).collect();
    // The nodes were read role by role, so those of the preferred role come first.
    let is_control_plane =
        |(peer, _): &(TemplateNode, Node)| control_plane_hosts.contains(&peer.remote.name);
    let alike = read
        .iter()
        .take_while(|candidate| is_control_plane(candidate) == is_control_plane(&read[0]));
    compare_nodes::choose(&nodes, alike.count())
}

/// Takes the chosen template and its witness out of the nodes that were read.
fn take_chosen(
    choice: &TemplateChoice,
    mut read: Vec<(TemplateNode, Node)>,
    control_plane_hosts: &[String],
) -> ChosenTemplate {
    let notes = describe_comparison(choice, &read, control_plane_hosts);
    let witness = choice
        .settings
        .as_ref()
        .map(|(index, _)| read[*index].0.remote.name.clone());

    let (template, node) = read.swap_remove(choice.index);
    let witness = read
        .into_iter()
        .map(|(peer, _)| peer)
        .find(|peer| Some(&peer.remote.name) == witness.as_ref());
    ChosenTemplate {
        template,
        node,
        witness,
        notes,
    }
}

/// Returns the processor architecture of the new machines that get copies of a node's programs, or
/// `None` if none of them can be read. Unreachable machines are refused later.
async fn copied_architecture(
    site: &ClusterSite,
    hosts: &[String],
) -> Result<Option<String>, StepFailure> {
    let mut copied = Vec::new();
    for host in hosts {
        let provisioner = site.variable(host, variables::PROVISIONER)?;
        if provisioner.as_deref() != Some("kubespray") && !has_packages(site, host)? {
            copied.push(host);
        }
    }

    let asked = copied
        .into_iter()
        .map(|host| async move { read_architecture(&site.host(host).await.ok()?).await.ok() });
    let mut all: BTreeSet<String> = join_all(asked).await.into_iter().flatten().collect();
    match all.len() {
        0 | 1 => Ok(all.pop_first()),
        _ => Err(
            StepFailure::new("the new machines have different processor architectures")
                .hint("add the machines of one architecture at a time"),
        ),
    }
}

/// Returns true if the inventory names the Kubernetes packages for this host.
pub(super) fn has_packages(site: &ClusterSite, host: &str) -> Result<bool, StepFailure> {
    let packages = site.variable(host, variables::KUBERNETES_PACKAGES)?;
    Ok(packages.is_some_and(|packages| packages != "" && packages != serde_json::json!([])))
}

/// Describes programs of the template that no other node confirms. `others` has the versions of
/// the other nodes with its role: half-way through an upgrade, programs differ for a good reason.
fn describe_lone_programs(
    name: &str,
    version: &str,
    others: &[&str],
    programs: &[String],
) -> String {
    let programs = programs.join(", ");
    match others.first() {
        Some(other) if !others.contains(&version) => format!(
            "the new node gets {version} from {name}; the other nodes that were compared run {other}, so these are copied unchecked: {programs}"
        ),
        _ => format!(
            "make sure that nobody has tampered with {name}, because these differ from the other nodes that were compared: {programs}"
        ),
    }
}

/// Returns what the operator should know before new nodes are copied from this template. All files
/// are named, because an attacker could hide one among many.
fn describe_comparison(
    choice: &TemplateChoice,
    read: &[(TemplateNode, Node)],
    control_plane_hosts: &[String],
) -> Vec<String> {
    let name_of = |index: usize| &read[index].0.remote.name;
    let name = name_of(choice.index);
    let mut notes = Vec::new();
    if read.len() > 1 && !choice.programs.is_empty() {
        let template = &read[choice.index].0;
        let is_peer = |host: &String| {
            host != name && control_plane_hosts.contains(host) == control_plane_hosts.contains(name)
        };
        let peers = read
            .iter()
            .map(|(peer, _)| peer)
            .filter(|peer| is_peer(&peer.remote.name));
        let versions: Vec<&str> = peers.map(|peer| peer.version.as_str()).collect();
        notes.push(describe_lone_programs(
            name,
            &template.version,
            &versions,
            &choice.programs,
        ));
    }

    match &choice.settings {
        None => notes.push(format!(
            "no other node with the role of {name} was read: its settings are copied without a comparison"
        )),
        Some((_, paths)) if paths.is_empty() => {}
        Some((other, paths)) => {
            // Files of one directory share its name, to keep the note short.
            let mut by_directory = std::collections::BTreeMap::<&str, Vec<&str>>::new();
            for path in paths {
                let (directory, file) = path.rsplit_once('/').unwrap_or(("", path));
                by_directory.entry(directory).or_default().push(file);
            }
            let listed = by_directory
                .iter()
                .map(|(directory, files)| match *directory { "" => files.join(", "), _ => format!("{} in {directory}", files.join(", ")), });
            let source = if choice.unconfirmed.is_empty() { "" } else { "; the new node gets them unconfirmed" };
            notes.push(format!(
                "the settings of {name} differ from those of {}: {}{source}",
                name_of(*other),
                listed.collect::<Vec<_>>().join(", ")
            ));
        }
    }

    for (index, (other, _)) in read.iter().enumerate() {
        let host = &other.remote.name;
        if choice
            .settings
            .as_ref()
            .is_some_and(|(witness, _)| *witness != index)
            && control_plane_hosts.contains(host) == control_plane_hosts.contains(name)
        {
            let differences = diff::list_differences(other, &read[choice.index].0);
            if !differences.is_empty() {
                notes.push(format!(
                    "{host} is not copied; it differs from {name} in: {}",
                    diff::summarize_differences(&differences)
                ));
            }
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_skew_is_not_called_tampering() {
        let describe = |others: &[&str]| {
            describe_lone_programs("node2", "v1.33.4", others, &["/usr/bin/kubelet".to_owned()])
        };
        assert!(describe(&["v1.34.3"]).contains("run v1.34.3"));
        assert!(describe(&["v1.34.3", "v1.33.4"]).contains("tampered"));
    }
}
