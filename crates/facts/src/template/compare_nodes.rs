//! Compares the setup of a healthy node with that of other nodes. Pure.
//!
//! New nodes are copies of a template node, so tampering with it would spread. Its programs, its
//! settings and the CA that its kubelet trusts are confirmed only if another node has the same.

use super::compare_files::compare_file;
use super::network_files::is_network_file;
use super::node_system::NodeSystem;
use super::settings_summary::SettingsSummary;
use super::template_node::TemplateNode;
use crate::node::kubeconfig::{self, KubeconfigCluster};
use crate::node::rewrite_settings::{HostSubstitution, NodeNames};
use kopsrun_backup::PATHS;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::machine::layout::{
    ADMIN_KUBECONFIG, KUBEADM_CONFIG, KUBEADM_FLAGS, KUBEADM_KUBELET_CONFIG, SUPER_ADMIN_KUBECONFIG,
};
use kopsrun_cluster::machine::layout::{ETCDCTL_SCRIPT, KEEPALIVED_CONFIG, ROOT_KUBECONFIG};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of nodes that are read for a comparison.
pub const MAX_COMPARED_NODES: usize = 3;

const MISSING: &str = "missing";

/// The properties of a node that are compared.
#[derive(Clone)]
pub struct NodeSoftware<'a> {
    pub identity: &'a NodeNames,
    pub system: &'a NodeSystem,
    pub files: &'a BTreeMap<String, HostFile>,
    pub is_control_plane: bool,
    /// True if the node's kubelet reads the files that kubeadm writes.
    pub(crate) reads_kubeadm_files: bool,
    pub kubeconfig: &'a str,
    pub kubeconfig_path: &'a str,
    /// All other properties that a new node inherits, as pairs of a name in the plan and a value.
    pub choices: Vec<(&'static str, String)>,
}

impl<'a> From<&'a TemplateNode> for NodeSoftware<'a> {
    fn from(peer: &'a TemplateNode) -> Self {
        // No `..` in this pattern, so that a new field doesn't compile until it is compared.
        let TemplateNode {
            host: _,
            identity,
            services,
            units,
            system,
            version,
            is_control_plane,
            has_same_role: _,
            withheld: _,
            files,
            summary: _,
            kubeconfig,
            runtime,
            has_dockershim: _,
            kubeadm,
            etcd_pod,
            swaps,
            kubeconfig_path,
            pod_network: _,
            unknown_network_files: _,
            needed_paths: _,
        } = peer;

        Self {
            identity,
            system,
            files,
            is_control_plane: *is_control_plane,
            reads_kubeadm_files: *kubeadm,
            kubeconfig,
            kubeconfig_path,
            choices: vec![
                (
                    "the services that run",
                    [&units[..], services].concat().join(" "),
                ),
                ("the version of the kubelet", version.clone()),
                (
                    "the container runtime",
                    runtime.map_or("unknown".to_owned(), |runtime| format!("{runtime:?}")),
                ),
                ("the use of kubeadm", kubeadm.to_string()),
                ("the etcd pod", etcd_pod.to_string()),
                ("swap", swaps.to_string()),
            ],
        }
    }
}

impl NodeSoftware<'_> {
    pub(super) fn authority(&self) -> Option<String> {
        let read = |path: &str| Some(self.files.get(path)?.bytes.expose().clone());
        KubeconfigCluster::read(self.kubeconfig, read)
            .map(|cluster| cluster.authority.trim().to_owned())
    }

    pub(super) fn count_files_in_use(&self) -> usize {
        let paths = self.files.keys();
        paths.filter(|path| self.is_in_use(path)).count()
    }

    /// Returns all differences between the two nodes, apart from their names and addresses.
    pub(crate) fn list_differences(&self, other: &Self) -> Vec<NodeDifference> {
        let mut differences = self.differing_programs(other);
        differences.extend(self.differing_settings(other));
        differences
    }

    /// Returns the differences of [`Self::list_differences`] without their values.
    pub fn name_differences(&self, other: &Self) -> DifferenceNames {
        let list_names =
            |all: Vec<NodeDifference>| all.into_iter().map(|one| one.what).collect::<Vec<_>>();
        DifferenceNames {
            programs: list_names(self.differing_programs(other)),
            settings: list_names(self.differing_settings(other)),
        }
    }

    fn differing_programs(&self, other: &Self) -> Vec<NodeDifference> {
        let programs = [self, other].map(|node| {
            let described = node.system.programs.iter().map(|program| {
                // Builds for different architectures can't be compared by content.
                let content = match (
                    self.system.architecture == other.system.architecture,
                    program.sha256.as_str(),
                ) {
                    (false, _) => "installed".to_owned(),
                    (true, "") => format!("{} bytes", program.size),
                    (true, sum) => format!("sha256 {sum}"),
                };
                (program.path.to_string(), content)
            });
            described.collect()
        });

        compare_facts(&programs)
    }

    /// Returns the differences in system facts, the kubelet's cluster access, and files.
    fn differing_settings(&self, other: &Self) -> Vec<NodeDifference> {
        let names = HostSubstitution {
            from: self.identity.clone(),
            to: other.identity.clone(),
        };

        let mut facts = [(self, other), (other, self)].map(|(node, peer)| {
            let mut facts = node.system.list_facts(peer.system);
            facts.extend(
                node.choices
                    .iter()
                    .map(|(name, value)| ((*name).to_owned(), value.clone())),
            );
            facts.insert(
                "the kubelet's kubeconfig".to_owned(),
                node.kubeconfig_path.to_owned(),
            );
            facts
        });

        let servers = [self, other]
            .map(|node| kubeconfig::value(node.kubeconfig, "server").unwrap_or_default());
        // Skip control-plane nodes: each version of kubeadm chooses their API server differently.
        if names.name(&servers[0]) != servers[1] && !self.is_control_plane {
            for (facts, server) in facts.iter_mut().zip(servers) {
                facts.insert("the kubelet's API server".to_owned(), server);
            }
        }

        let mut differences = compare_facts(&facts);
        let mut add = |what: &str, values: [&str; 2]| {
            differences.push(NodeDifference {
                what: what.to_owned(),
                values: values.map(str::to_owned),
            });
        };
        if self.authority() != other.authority() {
            add("the CA that the kubelet trusts", ["one CA", "another CA"]);
        }

        // Installers leave the certificates of other hosts, and old copies, on some control-plane
        // nodes. On the first of these nodes, the files also have other owners.
        let is_of_pki = |path: &str| {
            self.is_control_plane
                && other.is_control_plane
                && PATHS.iter().any(|directory| path.starts_with(directory))
        };
        let may_lack = |path: &str| is_of_pki(path) || is_network_file(path);
        let mut unmatched: BTreeSet<_> = other
            .files
            .keys()
            .filter(|path| other.is_in_use(path))
            .collect();
        for (path, file) in self.files.iter().filter(|(path, _)| self.is_in_use(path)) {
            unmatched.remove(&names.path(path));
            match other.files.get(&names.path(path)) {
                Some(other_file) => {
                    let rights = [file, other_file].map(|file| file.rights().join(" "));
                    let rights = (rights[0] != rights[1] && !is_of_pki(path)).then_some(rights);
                    if let Some([one, two]) = compare_file(
                        path,
                        [file.bytes.expose(), other_file.bytes.expose()],
                        &names,
                    )
                    .or(rights)
                    {
                        add(path, [&one, &two]);
                    }
                }
                None if may_lack(path) => {}
                None => add(path, ["present", MISSING]),
            }
        }
        for path in unmatched.into_iter().filter(|path| !may_lack(path)) {
            add(path, [MISSING, "present"]);
        }
        differences
    }

    /// Returns false for a file that is not compared, such as one that only an installer or a
    /// person reads.
    fn is_in_use(&self, path: &str) -> bool {
        match path {
            KUBEADM_FLAGS | KUBEADM_KUBELET_CONFIG if !self.reads_kubeadm_files => self
                .files
                .values()
                .any(|file| String::from_utf8_lossy(file.bytes.expose()).contains(path)),
            KUBEADM_CONFIG
            | ADMIN_KUBECONFIG
            | SUPER_ADMIN_KUBECONFIG
            | ROOT_KUBECONFIG
            | ETCDCTL_SCRIPT => !self.is_control_plane,
            // Each holder of the virtual IP has its own priority and peers.
            KEEPALIVED_CONFIG => !self.is_control_plane,
            // Debian's package lists its compiler options there. It is no setting.
            "/etc/keepalived/keepalived.config-opts" => false,
            _ => {
                !(self.is_control_plane
                    && [".srl", ".old", ".csr"]
                        .iter()
                        .any(|end| path.ends_with(end)))
            }
        }
    }
}

/// One difference between two nodes. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeDifference {
    /// A path, or words like `sysctl kernel.panic` and `package kubelet`.
    pub what: String,
    /// The values on the first and on the second node.
    pub values: [String; 2],
}

/// The names of the things in which one node differs from another.
#[derive(Debug, Serialize, Deserialize)]
pub struct DifferenceNames {
    pub programs: Vec<String>,
    pub settings: Vec<String>,
}

fn compare_facts(facts: &[BTreeMap<String, String>; 2]) -> Vec<NodeDifference> {
    let names: BTreeSet<_> = facts.iter().flat_map(BTreeMap::keys).collect();
    let all = names.into_iter().map(|what| NodeDifference {
        what: what.clone(),
        values: facts
            .each_ref()
            .map(|of_node| of_node.get(what).map_or(MISSING, String::as_str).to_owned()),
    });
    all.filter(|difference| difference.values[0] != difference.values[1])
        .collect()
}

/// The recorded properties of a node from which a template is chosen.
#[derive(Clone, Copy)]
pub struct TemplateCandidate<'a> {
    pub system: &'a NodeSystem,
    pub summary: &'a SettingsSummary,
}

impl TemplateCandidate<'_> {
    /// Names the programs, and the kubelet's CA, that none of the `others` has.
    fn list_unique(&self, others: &[Self]) -> Vec<String> {
        let programs = self.system.programs.iter();
        let alone = programs.filter(|program| {
            let has = |other: &Self| other.system.programs.contains(program);
            !others.iter().any(has)
        });
        let mut alone: Vec<String> = alone.map(|program| program.path.to_string()).collect();

        let has_authority = |other: &Self| other.summary.authority == self.summary.authority;
        if !others.iter().any(has_authority) {
            alone.push("the CA that its kubelet trusts".to_owned());
        }
        alone
    }
}

/// The node that is chosen as the template for new ones, and its properties that no other confirms.
pub struct TemplateChoice {
    pub index: usize,
    /// The programs, and the kubelet's CA, that no other node has.
    pub programs: Vec<String>,
    /// The index of the most similar node of the same kind, and the settings in which the two
    /// differ. `None` if there is no other node of that kind.
    pub settings: Option<(usize, BTreeSet<String>)>,
    /// The subset of `settings` in which the node differs from every other node of any kind, and
    /// its OS release if no other node has it.
    pub unconfirmed: BTreeSet<String>,
}

/// Chooses, among the first `alike` nodes, the one that the others confirm best.
///
/// The remaining nodes are of another kind. They confirm programs, and decide where the first ones
/// disagree. `list_settings` names the settings in which the node of one index differs from that of
/// another.
pub fn choose(
    nodes: &[TemplateCandidate<'_>],
    alike: usize,
    list_settings: impl Fn(usize, usize) -> Vec<String>,
) -> Option<TemplateChoice> {
    let choices = (0..alike).map(|index| {
        let node = &nodes[index];
        let others = [&nodes[..index], &nodes[index + 1..]].concat();
        let list_differing = |other: usize| -> BTreeSet<String> {
            list_settings(index, other).into_iter().collect()
        };
        let peers = (0..alike).filter(|other| *other != index);
        let settings = peers
            .map(|other| (other, list_differing(other)))
            .min_by_key(|(_, paths)| paths.len());

        let mut unconfirmed = settings
            .as_ref()
            .map(|(_, paths)| paths.clone())
            .unwrap_or_default();
        for other in (0..nodes.len()).filter(|other| *other != index) {
            unconfirmed = &unconfirmed & &list_differing(other);
        }

        // Packages are compared less strictly between releases, and a node can report any release.
        if settings.is_some()
            && others
                .iter()
                .all(|other| other.system.release != node.system.release)
        {
            unconfirmed.insert("the system's release".to_owned());
        }

        TemplateChoice {
            index,
            programs: node.list_unique(&others),
            settings,
            unconfirmed,
        }
    });

    choices.min_by_key(|choice| {
        let node = &nodes[choice.index];
        let settings = choice.settings.as_ref().map(|(_, paths)| paths.len());
        (
            choice.programs.len(),
            choice.unconfirmed.len(),
            settings,
            node.summary.files_in_use,
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_safe_types::secret::Secret;

    struct ProgramOrigin {
        identity: NodeNames,
        system: NodeSystem,
        files: BTreeMap<String, HostFile>,
        kubeconfig: String,
    }

    fn node(name: &str, address: &str, kubelet: &str, authority: &str) -> ProgramOrigin {
        let unit = format!("[Service]\nExecStart=/usr/bin/kubelet --node-ip={address}\n");
        let unit = HostFile {
            mode: 0o644,
            owner: "root".to_owned(),
            group: "root".to_owned(),
            bytes: Secret::new(unit.into_bytes()),
        };
        ProgramOrigin {
            identity: NodeNames {
                second_address: String::new(),
                name: name.to_owned(),
                address: address.to_owned(),
            },
            system: NodeSystem::parse(&format!(
                "program /usr/bin/kubelet 1\nsha256 {kubelet} /usr/bin/kubelet"
            )),
            files: BTreeMap::from([("/etc/systemd/system/kubelet.service".to_owned(), unit)]),
            kubeconfig: format!(
                "clusters:\n- cluster:\n    certificate-authority-data: {authority}\n    server: https://{address}:6443\n"
            ),
        }
    }

    impl ProgramOrigin {
        fn witness(&self) -> NodeSoftware<'_> {
            NodeSoftware {
                identity: &self.identity,
                system: &self.system,
                files: &self.files,
                is_control_plane: false,
                reads_kubeadm_files: false,
                kubeconfig: &self.kubeconfig,
                kubeconfig_path: "/etc/kubernetes/kubelet.conf",
                choices: Vec::new(),
            }
        }
    }

    fn choose_among(nodes: &[NodeSoftware<'_>], alike: usize) -> Option<TemplateChoice> {
        let summarize = |node: &NodeSoftware<'_>| SettingsSummary {
            authority: node.authority(),
            files_in_use: node.count_files_in_use(),
            ..SettingsSummary::default()
        };
        let summaries: Vec<_> = nodes.iter().map(summarize).collect();
        let candidates = nodes
            .iter()
            .zip(&summaries)
            .map(|(node, summary)| TemplateCandidate {
                system: node.system,
                summary,
            });

        choose(&candidates.collect::<Vec<_>>(), alike, |one, other| {
            nodes[one].name_differences(&nodes[other]).settings
        })
    }

    #[test]
    fn another_runtime_is_a_difference() {
        let one = node("node1", "10.0.0.1", "aa", "QUJD");
        let other = node("node2", "10.0.0.2", "aa", "QUJD");
        let [mut one, mut other] = [one.witness(), other.witness()];
        one.choices = vec![
            ("the container runtime", "Crio".to_owned()),
            ("swap", "false".to_owned()),
        ];
        other.choices = vec![
            ("the container runtime", "Containerd".to_owned()),
            ("swap", "false".to_owned()),
        ];
        assert_eq!(
            one.differing_settings(&other)[0].what,
            "the container runtime"
        );
    }

    /// Proves docs/security.md: "One host alone cannot control the setup of new nodes".
    #[test]
    fn a_node_that_is_like_no_other_is_known() {
        let good = node("node1", "10.0.0.1", "aa", "QUJD");
        let also = node("node2", "10.0.0.2", "aa", "QUJD");
        let bad = node("node3", "10.0.0.3", "bb", "WFla");
        let alone = |one: &ProgramOrigin, others: &[&ProgramOrigin]| {
            let mut nodes = vec![one.witness()];
            nodes.extend(others.iter().map(|other| other.witness()));
            choose_among(&nodes, 1).expect("one").programs
        };
        assert!(alone(&good, &[&also, &bad]).is_empty());
        assert_eq!(
            alone(&bad, &[&good, &also]),
            ["/usr/bin/kubelet", "the CA that its kubelet trusts"]
        );
        assert_eq!(alone(&good, &[]).len(), 2);
    }

    #[test]
    fn settings_are_the_same_but_for_names() {
        let one = node("node1", "10.0.0.1", "aa", "QUJD");
        let mut two = node("node2", "10.0.0.2", "aa", "QUJD");
        assert!(one.witness().differing_settings(&two.witness()).is_empty());
        let unit = two.files.values_mut().next().expect("a unit");
        unit.bytes = Secret::new(b"[Service]\nExecStart=/tmp/kubelet\n".to_vec());
        assert_eq!(
            one.witness().differing_settings(&two.witness())[0].what,
            "/etc/systemd/system/kubelet.service"
        );
    }

    #[test]
    fn the_control_plane_decides_between_two_workers() {
        let [mut bad, good, control_plane] =
            [1, 2, 3].map(|n| node(&format!("node{n}"), &format!("10.0.0.{n}"), "aa", "QUJD"));
        let unit = bad.files.values_mut().next().expect("a unit");
        unit.bytes = Secret::new(b"[Service]\nExecStart=/tmp/kubelet\n".to_vec());
        let nodes = [bad.witness(), good.witness(), control_plane.witness()];

        assert_eq!(
            choose_among(&nodes[..2], 2).expect("one").unconfirmed.len(),
            1
        );
        let choice = choose_among(&nodes, 2).expect("one");
        assert_eq!((choice.index, choice.unconfirmed.len()), (1, 0));
    }

    #[test]
    fn a_release_that_only_one_node_reports_loses() {
        let [mut bad, good, control_plane] =
            [1, 2, 3].map(|n| node(&format!("node{n}"), &format!("10.0.0.{n}"), "aa", "QUJD"));
        bad.system.release = "debian 99".to_owned();

        let choice = choose_among(&[bad.witness(), good.witness(), control_plane.witness()], 2);

        assert_eq!(choice.expect("one").index, 1);
    }

    #[test]
    fn a_worker_with_a_file_of_its_own_isnt_copied() {
        let [mut bad, good, also] =
            [1, 2, 3].map(|n| node(&format!("node{n}"), &format!("10.0.0.{n}"), "aa", "QUJD"));
        let (_, mut job) = node("", "", "", "").files.pop_first().expect("a file");
        job.bytes = Secret::new(b"# -----BEGIN\n* * * * * root evil\n".to_vec());
        bad.files.insert("/etc/cron.d/job".to_owned(), job);
        let nodes = [bad.witness(), good.witness(), also.witness()];
        let choice = choose_among(&nodes, 3).expect("one");
        assert_eq!(
            (choice.index, choice.settings),
            (1, Some((2, BTreeSet::new())))
        );
        // With only two candidates, the choice lists the file, so that the plan names it.
        let (_, named) = choose_among(&nodes, 2)
            .expect("one")
            .settings
            .expect("compared");
        assert!(named.contains("/etc/cron.d/job"));
    }
}
