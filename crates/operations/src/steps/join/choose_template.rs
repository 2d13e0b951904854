//! Which healthy node the new ones are made after.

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

/// Once there is a template, the search for nodes to compare it with ends after so many that are unfit.
const MOST_UNFIT: usize = 10;

pub(super) struct ChosenTemplate {
    pub(super) template: TemplateNode,
    pub(super) node: Node,
    /// The node of the same role that is most like it.
    pub(super) witness: Option<TemplateNode>,
    /// How it compares with the others, for the plan.
    pub(super) notes: Vec<String>,
}

/// A healthy node of the same kind.
pub(super) async fn choose_template(
    site: &ClusterSite,
    hosts: &[String],
    (plane, replaced): (bool, Option<&String>),
    all: &[Node],
) -> Result<ChosenTemplate, StepFailure> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let inventory = site.inventory.hosts();
    let known = inventory.iter().map(ToString::to_string);
    // A first worker is made as the control plane's kubelets are.
    let (mut alike, others): (Vec<String>, Vec<String>) = known
        .filter(|host| !hosts.contains(host))
        .partition(|host| control_plane_hosts.contains(host) == plane);
    // The one that leaves is the last choice: a later run couldn't read it, and would set the new node up again after another.
    let groups_of = |host: &str| {
        BTreeSet::from_iter(
            site.inventory
                .groups_of(host)
                .iter()
                .map(ToString::to_string),
        )
    };
    // A pool of special nodes usually has a group.
    let own_groups = groups_of(&hosts[0]);
    let distance = |host: &str| groups_of(host).symmetric_difference(&own_groups).count();
    alike.sort_by_cached_key(|host| (Some(host) == replaced, distance(host)));
    let others = if plane { Vec::new() } else { others };
    let choose = |read: &[(TemplateNode, Node)]| {
        let nodes: Vec<NodeSoftware<'_>> = read.iter().map(|(peer, _)| peer.into()).collect();
        // They are read kind by kind.
        let is_plane =
            |(peer, _): &(TemplateNode, Node)| control_plane_hosts.contains(&peer.remote.name);
        let alike = read
            .iter()
            .take_while(|one| is_plane(one) == is_plane(&read[0]));
        compare_nodes::choose(&nodes, alike.count())
    };
    let architecture = copied_architecture(site, hosts).await?;
    let (mut closed, mut read) = (Vec::new(), Vec::<(TemplateNode, Node)>::new());
    let connect = async |host: &String, node: &Node, is_patient: bool| {
        // Its kubelet may be silent only because it asks the API server that has died.
        if !(is_ready(node) || plane && node::api::answers(site, host).await) {
            return Err(StepFailure::new("the node is NotReady"));
        }
        if is_patient {
            site.host(host).await?;
        } else {
            site.host_unless_silent(host).await?;
        }
        Ok(())
    };
    let read_one = async |host: &String, node: &Node| {
        let peer = diff::read_host(site, host, node, plane, ProgramCheck::Checksum).await?;
        match &architecture {
            Some(wanted) if *wanted != peer.system.architecture => Err(StepFailure::new(format!(
                "its binaries don't run on {wanted}"
            ))),
            _ => Ok((peer, node.clone())),
        }
    };
    for (candidates, is_alike) in [(&alike, true), (&others, false)] {
        // Where each node counts for the comparison, a slow one is waited for.
        let is_patient = candidates.len() <= compare_nodes::READ;
        let mut rest =
            (candidates.iter()).filter_map(|host| Some((host, node::find(site, all, host)?)));
        let (mut answering, mut failures) = (VecDeque::new(), 0usize);
        let mut unfit = 0;
        while read.len() < compare_nodes::READ && (read.is_empty() || unfit < MOST_UNFIT) {
            // Nodes of the other role are read only for what these don't confirm.
            if !is_alike
                && choose(&read).is_some_and(|choice| {
                    choice.programs.is_empty() && choice.unconfirmed.is_empty()
                })
            {
                break;
            }
            let count = if is_alike {
                compare_nodes::READ - read.len()
            } else {
                1
            };
            if answering.is_empty() {
                // One dead host brings one more login. Thousands are passed in four rounds.
                let batch =
                    Vec::from_iter(rest.by_ref().take(count.max(failures.saturating_pow(3))));
                if batch.is_empty() {
                    break;
                }
                let attempts = Vec::from_iter(
                    batch
                        .iter()
                        .map(|(host, node)| connect(host, node, is_patient)),
                );
                let results = join_all(attempts).await;
                for ((host, node), result) in batch.into_iter().zip(results) {
                    match result {
                        Ok(()) => answering.push_back((host, node)),
                        Err(why) => {
                            // A node that is NotReady has cost no time.
                            failures += usize::from(is_ready(node));
                            closed.push((host.clone(), why));
                        }
                    }
                }
            }
            let batch = Vec::from_iter(answering.drain(..count.min(answering.len())));
            let reads = Vec::from_iter(batch.iter().map(|(host, node)| read_one(host, node)));
            for ((host, _), result) in batch.iter().zip(join_all(reads).await) {
                match result {
                    Ok(peer) => read.push(peer),
                    Err(why) => {
                        unfit += 1;
                        closed.push(((*host).clone(), why));
                    }
                }
            }
        }
    }
    if let Some(choice) = choose(&read) {
        let notes = describe_comparison(&choice, &read, &control_plane_hosts);
        let witness = choice
            .settings
            .map(|(index, _)| read[index].0.remote.name.clone());
        let (template, node) = read.swap_remove(choice.index);
        let witness = read
            .into_iter()
            .map(|(peer, _)| peer)
            .find(|peer| Some(&peer.remote.name) == witness.as_ref());
        return Ok(ChosenTemplate {
            template,
            node,
            witness,
            notes,
        });
    }
    let kind = if plane { "control-plane node" } else { "node" };
    let failure = StepFailure::new(format!(
        "no healthy {kind} is available as a template for the new node"
    ));
    Err(failure.with_causes(&closed))
}

/// Of the new machines that get the programs of a node. Those that can't be reached are refused later.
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

pub(super) fn has_packages(site: &ClusterSite, host: &str) -> Result<bool, StepFailure> {
    let packages = site.variable(host, variables::KUBERNETES_PACKAGES)?;
    Ok(packages.is_some_and(|packages| packages != "" && packages != serde_json::json!([])))
}

/// `others`: the versions of the other nodes with the template's role. Half-way through an upgrade, their programs differ for a good reason.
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

/// What a person should know who lets new nodes be made as this one is. All files are named: an attacker could hide one among many.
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
            let found = diff::list_differences(other, &read[choice.index].0);
            notes.extend((!found.is_empty()).then(|| {
                format!(
                    "{host} is not copied; it differs from {name} in: {}",
                    diff::summarize_differences(&found)
                )
            }));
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
