//! Chooses the template: the healthy node from which new nodes get their programs and settings.

use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{Node, is_ready};
use kopsrun_facts::node;
use kopsrun_facts::template::compare_nodes::{
    self, DifferenceNames, MAX_COMPARED_NODES, TemplateCandidate, TemplateChoice,
};
use kopsrun_facts::template::diff;
use kopsrun_facts::template::template_node::TemplateNode;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::variables;
use kopsrun_step_engine::wording::count_of;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Once a template is found, the search for nodes to compare it with ends after this number of
/// unsuitable nodes, or of unreachable ones.
const MAX_UNFIT: usize = 10;

pub(super) struct ChosenTemplate<'a> {
    pub(super) template: &'a TemplateNode,
    pub(super) node: &'a Node,
    /// The node of the same role that is most similar to the template.
    pub(super) witness: Option<&'a TemplateNode>,
    /// Notes for the plan on how the template differs from the other nodes.
    pub(super) notes: Vec<String>,
}

/// Says which nodes may be the template.
#[derive(Clone, Copy)]
pub(super) enum TemplateFilter {
    Any,
    /// The nodes with this version, and others only if none of those is healthy.
    Prefers(ReleaseVersion),
    /// Only control-plane nodes with this version, for a worker.
    OtherRole(ReleaseVersion),
}

/// Chooses a healthy node with the role of the new nodes as their template.
pub(super) fn choose_template<'a>(
    site: &ClusterSite,
    hosts: &'a [String],
    is_control_plane: bool,
    replaced: Option<&String>,
    filter: TemplateFilter,
    state: &'a ClusterState,
) -> PlanResult<ChosenTemplate<'a>> {
    let nodes = state.nodes();
    let architecture = find_copied_architecture(site, hosts, state);
    let mut search = CandidateSearch {
        site,
        state,
        nodes: nodes?,
        is_control_plane,
        architecture: architecture?,
        found: Vec::new(),
        rejected: Vec::new(),
        untried: 0,
    };

    let control_plane_hosts = groups::control_plane_hosts(site);
    let (mut alike, mut others) = list_candidates(
        site,
        hosts,
        is_control_plane,
        replaced,
        &control_plane_hosts,
    );
    let nodes = search.nodes;
    let runs = |host: &String, version| {
        let node = state.find_node(site, nodes, host);
        node.is_some_and(|node| node::parse_kubelet_version(node) == Ok(version))
    };
    match filter {
        TemplateFilter::Any => {}
        // Only nodes of one version can confirm each other's programs.
        TemplateFilter::Prefers(version) => {
            let preferred: Vec<_> = alike.extract_if(.., |host| runs(host, version)).collect();
            if preferred.iter().any(|host| Some(host) != replaced) {
                search.add_candidates(&preferred, true)?;
            } else {
                alike.extend(preferred);
            }
        }
        TemplateFilter::OtherRole(version) => {
            alike.clear();
            others.retain(|host| runs(host, version));
        }
    }
    if search.found.is_empty() {
        search.add_candidates(&alike, true)?;
    }
    search.add_candidates(&others, false)?;

    let comparison = search.compare()?;
    let Some(choice) = comparison.choose_best() else {
        let kind = if is_control_plane {
            "control-plane node"
        } else {
            "node"
        };
        let failure = OperationError::new(format!(
            "no healthy {kind} is available as a template for the new node"
        ));
        return Err(failure.with_causes(&search.rejected).into());
    };

    let mut notes = comparison.describe(&choice);
    if search.untried > 0 {
        notes.push(format!(
            "many nodes are unreachable, so the template was not compared with the remaining {}",
            count_of(search.untried, "node")
        ));
    }

    let template = search.found[choice.index];
    Ok(ChosenTemplate {
        template,
        node: node::require_node(site, search.nodes, &template.host)?,
        witness: choice
            .settings
            .as_ref()
            .map(|(index, _)| search.found[*index]),
        notes,
    })
}

/// Returns the hosts with the role of the new nodes, the most suitable first, and the hosts of the
/// other role that may serve as well.
fn list_candidates(
    site: &ClusterSite,
    hosts: &[String],
    is_control_plane: bool,
    replaced: Option<&String>,
    control_plane_hosts: &[String],
) -> (Vec<String>, Vec<String>) {
    let inventory = site.inventory.hosts();
    let known = inventory.iter().map(ToString::to_string);
    let (mut alike, others): (Vec<String>, Vec<String>) = known
        .filter(|host| !hosts.contains(host))
        .partition(|host| control_plane_hosts.contains(host) == is_control_plane);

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
    let others = if is_control_plane { Vec::new() } else { others };
    (alike, others)
}

/// The search for a few healthy nodes, which reads as few hosts as possible.
struct CandidateSearch<'s, 'a> {
    site: &'s ClusterSite,
    state: &'a ClusterState,
    nodes: &'a [Node],
    /// True if the new nodes join the control plane.
    is_control_plane: bool,
    /// The result of [`find_copied_architecture`].
    architecture: Option<&'a str>,
    /// The suitable nodes. Those with the role of the new nodes come first.
    found: Vec<&'a TemplateNode>,
    /// The unsuitable hosts, each with the reason.
    rejected: Vec<(String, OperationError)>,
    /// The number of candidates that were left out because too many others were unreachable.
    untried: usize,
}

impl<'a> CandidateSearch<'_, 'a> {
    /// Tries the `candidates` in their order, until enough nodes are found. `is_alike` is true if
    /// they have the role of the new nodes.
    fn add_candidates(&mut self, candidates: &[String], is_alike: bool) -> PlanResult<()> {
        // With so few nodes, each one counts for the comparison.
        let waits_if_slow = candidates.len() <= MAX_COMPARED_NODES;
        let site = self.site;
        let state = self.state;
        let nodes = self.nodes;
        let mut rest = candidates
            .iter()
            .filter_map(|host| Some((host, state.find_node(site, nodes, host)?)));
        let mut answering = VecDeque::new();
        let mut failures = 0usize;
        let mut unfit = 0;

        while self.found.len() < MAX_COMPARED_NODES && (self.found.is_empty() || unfit < MAX_UNFIT)
        {
            // Read nodes of the other role only while something of the template is unconfirmed.
            if !is_alike && self.has_confirmed_template()? {
                break;
            }
            let count = if is_alike {
                MAX_COMPARED_NODES - self.found.len()
            } else {
                1
            };

            if answering.is_empty() {
                // The batch grows with the cube of the failures: one dead host costs only one more
                // login, and thousands of dead hosts are passed in four batches.
                let mut size = count.max(failures.saturating_pow(3));
                if !self.found.is_empty() {
                    if failures >= MAX_UNFIT {
                        self.untried += rest.count();
                        break;
                    }
                    size = size.min(MAX_UNFIT);
                }
                let batch: Vec<_> = rest.by_ref().take(size).collect();
                if batch.is_empty() {
                    break;
                }

                let attempts = batch
                    .iter()
                    .map(|(host, node)| self.check_alive(host, node, waits_if_slow).attempt());
                let results = collect_all(attempts)?;
                for ((host, node), result) in batch.into_iter().zip(results) {
                    match result {
                        Ok(()) => answering.push_back(host),
                        Err(why) => {
                            // A node that is NotReady has cost no time, so it doesn't count.
                            failures += usize::from(is_ready(node));
                            self.rejected.push((host.clone(), why));
                        }
                    }
                }
            }

            let batch: Vec<_> = answering.drain(..count.min(answering.len())).collect();
            let results = collect_all(batch.iter().map(|host| self.require_fit(host).attempt()))?;
            for (host, result) in batch.into_iter().zip(results) {
                match result {
                    Ok(template) => self.found.push(template),
                    Err(why) => {
                        unfit += 1;
                        self.rejected.push((host.clone(), why));
                    }
                }
            }
        }
        Ok(())
    }

    /// Refuses a candidate whose node is NotReady, or that is unreachable.
    fn check_alive(&self, host: &str, node: &Node, waits_if_slow: bool) -> PlanResult<()> {
        let host = self.state.host(host);
        // A control-plane node may be NotReady only because its kubelet asks the API server that has
        // died.
        if !(is_ready(node) || self.is_control_plane && host.is_api_server_ready()?) {
            return Err(OperationError::new("the node is NotReady").into());
        }
        if waits_if_slow {
            host.require_reachable()
        } else {
            host.require_answer()
        }
    }

    /// Returns the programs and settings of a candidate. Refuses one of another architecture.
    fn require_fit(&self, host: &str) -> PlanResult<&'a TemplateNode> {
        let template = self.state.template_of(host, self.is_control_plane)?;
        match self.architecture {
            Some(wanted) if wanted != template.system.architecture => {
                Err(OperationError::new(format!("its binaries don't run on {wanted}")).into())
            }
            _ => Ok(template),
        }
    }

    /// Returns true if other nodes confirm all programs and settings of the best node so far.
    fn has_confirmed_template(&self) -> PlanResult<bool> {
        let best = self.compare()?.choose_best();
        Ok(best.is_some_and(|choice| choice.programs.is_empty() && choice.unconfirmed.is_empty()))
    }

    /// Compares each node that was found with each other one.
    fn compare(&self) -> PlanResult<NodeComparison<'a>> {
        let mut pairs = Vec::new();
        for (index, one) in self.found.iter().enumerate() {
            for (other_index, other) in self.found.iter().enumerate() {
                if index != other_index {
                    let names = self.state.template_differences(one, other);
                    pairs.push(names.map(|names| ((index, other_index), names)));
                }
            }
        }
        Ok(NodeComparison {
            nodes: self.found.clone(),
            differences: collect_all(pairs)?.into_iter().collect(),
        })
    }
}

/// Returns the processor architecture of the new machines that get copies of a node's programs, or
/// `None` if none of them can be read.
fn find_copied_architecture<'a>(
    site: &ClusterSite,
    hosts: &'a [String],
    state: &'a ClusterState,
) -> PlanResult<Option<&'a str>> {
    let mut copied = Vec::new();
    for host in hosts {
        let provisioner = site.variable(host, variables::PROVISIONER)?;
        if provisioner.as_deref() != Some("kubespray") && !has_packages(site, host)? {
            copied.push(state.host(host));
        }
    }

    // A machine that can't be read is refused later.
    let attempts = collect_all(copied.into_iter().map(|host| host.architecture().attempt()))?;
    let mut all: BTreeSet<&str> = attempts.into_iter().flatten().collect();
    if all.len() > 1 {
        return Err(
            OperationError::new("the new machines have different processor architectures")
                .hint("add the machines of one architecture at a time")
                .into(),
        );
    }
    Ok(all.pop_first())
}

/// Returns true if the inventory names the Kubernetes packages for this host.
pub(super) fn has_packages(site: &ClusterSite, host: &str) -> Result<bool, OperationError> {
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

/// A few healthy nodes, and how they differ.
struct NodeComparison<'a> {
    /// Those with the role of the new nodes come first.
    nodes: Vec<&'a TemplateNode>,
    /// The differences between any two of the `nodes`, by their indexes.
    differences: BTreeMap<(usize, usize), &'a DifferenceNames>,
}

impl NodeComparison<'_> {
    /// Chooses the node that the others confirm best. Returns `None` if there is no node.
    fn choose_best(&self) -> Option<TemplateChoice> {
        let candidates = self.nodes.iter().map(|node| TemplateCandidate {
            system: &node.system,
            summary: &node.summary,
        });
        let alike = (0..self.nodes.len()).take_while(|index| self.have_same_role(0, *index));
        compare_nodes::choose(
            &candidates.collect::<Vec<_>>(),
            alike.count(),
            |one, other| self.differences[&(one, other)].settings.clone(),
        )
    }

    fn have_same_role(&self, one: usize, other: usize) -> bool {
        self.nodes[one].is_on_control_plane() == self.nodes[other].is_on_control_plane()
    }

    /// Returns what the operator should know before new nodes are copied from this template. All
    /// files are named, because an attacker could hide one among many.
    fn describe(&self, choice: &TemplateChoice) -> Vec<String> {
        let template = self.nodes[choice.index];
        let name = &template.host;
        let peers: Vec<usize> = (0..self.nodes.len())
            .filter(|index| *index != choice.index && self.have_same_role(*index, choice.index))
            .collect();

        let mut notes = Vec::new();
        if self.nodes.len() > 1 && !choice.programs.is_empty() {
            // The only node of its role is compared with those of the other role.
            let others = (0..self.nodes.len()).filter(|index| {
                *index != choice.index && (peers.is_empty() || peers.contains(index))
            });
            let versions = others.map(|index| self.nodes[index].version.as_str());
            notes.push(describe_lone_programs(
                name,
                &template.version,
                &versions.collect::<Vec<_>>(),
                &choice.programs,
            ));
        }

        let Some((witness, paths)) = &choice.settings else {
            notes.push(format!(
                "no other node with the role of {name} was read: its settings are copied without a comparison"
            ));
            return notes;
        };
        if !paths.is_empty() {
            let source = if choice.unconfirmed.is_empty() {
                ""
            } else {
                "; the new node gets them unconfirmed"
            };
            notes.push(format!(
                "the settings of {name} differ from those of {}: {}{source}",
                self.nodes[*witness].host,
                list_by_directory(paths)
            ));
        }

        for index in peers.into_iter().filter(|index| index != witness) {
            let differences = self.differences[&(index, choice.index)];
            let names = [differences.programs.as_slice(), &differences.settings].concat();
            if !names.is_empty() {
                notes.push(format!(
                    "{} is not copied; it differs from {name} in: {}",
                    self.nodes[index].host,
                    diff::summarize_names(&names)
                ));
            }
        }
        notes
    }
}

/// Lists the paths on one line. Files of one directory share its name, to keep the line short.
fn list_by_directory(paths: &BTreeSet<String>) -> String {
    let mut by_directory = BTreeMap::<&str, Vec<&str>>::new();
    for path in paths {
        let (directory, file) = path.rsplit_once('/').unwrap_or(("", path));
        by_directory.entry(directory).or_default().push(file);
    }

    let listed = by_directory
        .iter()
        .map(|(directory, files)| match *directory {
            "" => files.join(", "),
            _ => format!("{} in {directory}", files.join(", ")),
        });
    listed.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    #[test]
    fn few_unreachable_nodes_are_tried_once_there_is_a_template() {
        let cluster = TestCluster::new();
        let hosts: Vec<String> = (0..2000).map(|number| format!("w{number}")).collect();
        let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
        let nodes = hosts
            .iter()
            .map(|name| json!({ "metadata": { "name": name }, "status": status }));
        let nodes: Vec<Node> = serde_json::from_value(nodes.collect()).expect("nodes");
        let mut state = PlantedState::new(&cluster.cx);
        for host in &hosts {
            state.plant_failure(&["hosts", host, "answer"]);
        }

        let template = TemplateNode::default();
        let untried = state.result(|state| {
            let mut search = CandidateSearch {
                site: &cluster.cx.site,
                state,
                nodes: &nodes,
                is_control_plane: false,
                architecture: None,
                found: vec![&template],
                rejected: Vec::new(),
                untried: 0,
            };
            search.add_candidates(&hosts, true)?;
            Ok(search.untried)
        });
        assert_eq!(untried, 2000 - MAX_UNFIT);
    }

    #[test]
    fn version_skew_is_not_called_tampering() {
        let describe = |others: &[&str]| {
            describe_lone_programs("node2", "v1.33.4", others, &["/usr/bin/kubelet".to_owned()])
        };
        assert!(describe(&["v1.34.3"]).contains("run v1.34.3"));
        assert!(describe(&["v1.34.3", "v1.33.4"]).contains("tampered"));
    }
}
