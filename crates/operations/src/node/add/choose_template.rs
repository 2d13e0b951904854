//! Which healthy node the new ones are made after.

use super::compare_nodes::{self, NodeSoftware, TemplateChoice};
use super::template_node::TemplateNode;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::node;
use futures::future::join_all;
use kopsrun_cluster::kube::{Node, is_ready};
use std::collections::BTreeSet;

/// A healthy node of the same kind, and what is to be said of how it compares with others.
pub(super) async fn choose_template(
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
            closed.push(format!("{host}: the node is NotReady"));
            continue;
        }
        let reading = async {
            let remote = site.host(host).await?;
            if let Some(wanted) = &architecture
                && remote.script("uname -m").await? != *wanted
            {
                return Err(StepFailure::new(format!(
                    "its binaries don't run on {wanted}"
                )));
            }
            TemplateNode::read(remote, node, plane).await
        };
        match reading.await {
            Ok(peer) => read.push((peer, node.clone())),
            Err(why) => {
                let reason = why.message.trim_start_matches(&format!("{host}: "));
                closed.push(format!("{host}: {reason}"));
                closed.extend(why.hints);
            }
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
    let kind = if plane { "control-plane node" } else { "node" };
    let failure = StepFailure::new(format!(
        "no healthy {kind} is available as a template for the new node"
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
                .hint("add the machines of one architecture at a time"),
        ),
    }
}

pub(super) fn has_packages(site: &ClusterSite, host: &str) -> bool {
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
            "make sure that nobody has tampered with {name}, because these differ from the other nodes that were compared: {}",
            choice.programs.join(", ")
        ));
    }
    match &choice.settings {
        None => notes.push(format!(
            "{name} is the only node with its role: its settings are copied without a comparison"
        )),
        Some((_, paths)) if paths.is_empty() => {}
        Some((other, paths)) => {
            // Files of one directory share its name: a directory of certificates would fill the screen.
            let mut by_directory = std::collections::BTreeMap::<&str, Vec<&str>>::new();
            for path in paths {
                let (directory, file) = path.rsplit_once('/').unwrap_or(("", path));
                by_directory.entry(directory).or_default().push(file);
            }
            let listed = by_directory
                .iter()
                .map(|(directory, files)| match files.len() {
                    ..=3 => format!("{} in {directory}", files.join(", ")),
                    count => format!("{count} files in {directory}"),
                });
            notes.push(format!(
                "the settings of {name} differ from those of {}: {}",
                name_of(*other),
                listed.collect::<Vec<_>>().join(", ")
            ));
        }
    }
    notes
}
