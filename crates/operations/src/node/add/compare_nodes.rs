//! Whether a healthy node is made as others are. New nodes become what it is, so one that was tampered with would spread: its
//! programs, settings and the authority that its kubelet trusts count when another node has the same. Pure.

use super::kubeconfig::{self, KubeconfigCluster};
use super::template_node::{NodeProgram, TemplateNode};
use crate::node::rewrite_settings::{HostSubstitution, NodeNames};
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use std::collections::{BTreeMap, BTreeSet};

/// How many nodes are read at most to find two that agree.
pub(super) const READ: usize = 3;

/// What counts of a node.
#[derive(Clone)]
pub(super) struct NodeSoftware<'a> {
    pub(super) who: &'a NodeNames,
    pub(super) programs: &'a BTreeSet<NodeProgram>,
    pub(super) files: &'a BTreeMap<String, HostFile>,
    pub(super) links: &'a BTreeSet<(String, String)>,
    pub(super) kubeconfig: &'a str,
    pub(super) kubeconfig_path: &'a str,
    /// All else that shapes a new node: what the plan calls it, and its value.
    pub(super) choices: Vec<(&'static str, String)>,
}

impl<'a> From<&'a TemplateNode> for NodeSoftware<'a> {
    fn from(peer: &'a TemplateNode) -> Self {
        // Without `..`: a new field doesn't compile until it is compared.
        let TemplateNode {
            who,
            remote: _,
            services,
            programs,
            links,
            files,
            kubeconfig,
            runtime,
            kubeadm,
            etcd_pod,
            swaps,
            kubeconfig_path,
        } = peer;
        Self {
            who,
            programs,
            files,
            links,
            kubeconfig,
            kubeconfig_path,
            choices: vec![
                ("the services that run", services.join(" ")),
                ("the container runtime", format!("{runtime:?}")),
                ("the use of kubeadm", kubeadm.to_string()),
                ("the etcd pod", etcd_pod.to_string()),
                ("swap", swaps.to_string()),
            ],
        }
    }
}

impl NodeSoftware<'_> {
    fn authority(&self) -> Option<String> {
        let read = |path: &str| Some(self.files.get(path)?.bytes.expose().clone());
        KubeconfigCluster::read(self.kubeconfig, read)
            .map(|cluster| cluster.authority.trim().to_owned())
    }

    /// What none of the others has.
    pub(super) fn unique_programs_and_authority(&self, others: &[NodeSoftware<'_>]) -> Vec<String> {
        let programs = self.programs.iter();
        let alone = programs.filter(|program| {
            let has = |other: &NodeSoftware<'_>| other.programs.contains(program);
            !others.iter().any(has)
        });
        let mut alone: Vec<String> = alone.map(|program| program.path.to_string()).collect();
        let authority = self.authority();
        if !others.iter().any(|other| other.authority() == authority) {
            alone.push("the CA that its kubelet trusts".to_owned());
        }
        alone
    }

    /// Settings that aren't the same on both, but for the names and addresses of the two.
    pub(super) fn differing_settings(&self, other: &NodeSoftware<'_>) -> Vec<String> {
        let adoption = HostSubstitution {
            from: self.who.clone(),
            to: other.who.clone(),
        };
        let same = |(path, content): &(&String, &HostFile)| {
            let Some(there) = other
                .files
                .get(&adoption.path(path))
                .filter(|there| there.rights() == content.rights())
            else {
                return false;
            };
            let (here, there) = (content.bytes.expose(), there.bytes.expose());
            let (Ok(text), Ok(other)) = (str::from_utf8(here), str::from_utf8(there)) else {
                return here == there;
            };
            // Each node has certificates and keys of its own, and the same authorities.
            let is_authority =
                |bytes| IssuedCertificate::read(bytes).is_some_and(|issued| issued.ca);
            let is_own =
                is_pem(text) && is_pem(other) && !is_authority(here) && !is_authority(there);
            here == there
                || is_own
                || shared_lines(&adoption.settings(text)).eq(shared_lines(other))
        };
        let files = self.files.iter().filter(|file| !same(file));
        let links = self.links.difference(other.links).map(|(path, _)| path);
        let mut differ: Vec<String> = files.map(|(path, _)| path).chain(links).cloned().collect();
        let choices = self
            .choices
            .iter()
            .filter(|own| !other.choices.contains(own));
        differ.extend(choices.map(|(name, _)| (*name).to_owned()));
        let server = |text: &str| kubeconfig::value(text, "server");
        let servers = [
            server(self.kubeconfig),
            server(&adoption.settings(self.kubeconfig)),
        ];
        if self.kubeconfig_path != other.kubeconfig_path
            || !servers.contains(&server(other.kubeconfig))
        {
            differ.push(self.kubeconfig_path.to_owned());
        }
        differ
    }
}

fn is_base64(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || "+/=".contains(c))
}

/// Certificates and keys, and nothing else.
fn is_pem(text: &str) -> bool {
    text.starts_with("-----BEGIN ")
        && text
            .lines()
            .all(|line| line.starts_with("-----") || is_base64(line))
}

/// The lines of a file without the credentials of a kubeconfig, which each node has of its own.
fn shared_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .map(|line| match line.trim_start().split_once(": ") {
            Some((key @ ("client-certificate-data" | "client-key-data"), data))
                if is_base64(data) =>
            {
                key
            }
            _ => line,
        })
}

/// The node after which new ones are made, and what no other node confirms of it.
pub(super) struct TemplateChoice {
    pub(super) index: usize,
    pub(super) programs: Vec<String>,
    /// The closest node of its kind, and the settings that differ on either. None: it is the only one of its kind.
    pub(super) settings: Option<(usize, BTreeSet<String>)>,
}

/// Of the first `alike` nodes, the one that the others confirm best. The rest are of another kind, and confirm programs only.
pub(super) fn choose(nodes: &[NodeSoftware<'_>], alike: usize) -> Option<TemplateChoice> {
    let choices = (0..alike).map(|index| {
        let (node, others) = (
            &nodes[index],
            [&nodes[..index], &nodes[index + 1..]].concat(),
        );
        let settings = (0..alike).filter(|other| *other != index).map(|other| {
            let both = [
                node.differing_settings(&nodes[other]),
                nodes[other].differing_settings(node),
            ];
            (other, BTreeSet::from_iter(both.concat()))
        });
        TemplateChoice {
            index,
            programs: node.unique_programs_and_authority(&others),
            settings: settings.min_by_key(|(_, paths)| paths.len()),
        }
    });
    choices.min_by_key(|choice| {
        let settings = choice.settings.as_ref().map(|(_, paths)| paths.len());
        (
            choice.programs.len(),
            settings,
            nodes[choice.index].files.len(),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_safe_types::foreign::HostPath;
    use kopsrun_safe_types::secret::Secret;

    struct ProgramOrigin {
        who: NodeNames,
        programs: BTreeSet<NodeProgram>,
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
            who: NodeNames {
                second_address: String::new(),
                name: name.to_owned(),
                address: address.to_owned(),
            },
            programs: BTreeSet::from([NodeProgram {
                path: HostPath::new("/usr/bin/kubelet").expect("a path"),
                sha256: kubelet.to_owned(),
            }]),
            files: BTreeMap::from([("/etc/systemd/system/kubelet.service".to_owned(), unit)]),
            kubeconfig: format!(
                "clusters:\n- cluster:\n    certificate-authority-data: {authority}\n    server: https://{address}:6443\n"
            ),
        }
    }

    impl ProgramOrigin {
        fn witness(&self) -> NodeSoftware<'_> {
            NodeSoftware {
                who: &self.who,
                programs: &self.programs,
                files: &self.files,
                links: const { &BTreeSet::new() },
                kubeconfig: &self.kubeconfig,
                kubeconfig_path: "/etc/kubernetes/kubelet.conf",
                choices: Vec::new(),
            }
        }
    }

    #[test]
    fn another_runtime_is_a_difference() {
        let (one, other) = (
            node("node1", "10.0.0.1", "aa", "QUJD"),
            node("node2", "10.0.0.2", "aa", "QUJD"),
        );
        let [mut one, mut other] = [one.witness(), other.witness()];
        one.choices = vec![
            ("the container runtime", "Crio".to_owned()),
            ("swap", "false".to_owned()),
        ];
        other.choices = vec![
            ("the container runtime", "Containerd".to_owned()),
            ("swap", "false".to_owned()),
        ];
        assert_eq!(one.differing_settings(&other), ["the container runtime"]);
    }

    #[test]
    fn a_node_that_is_like_no_other_is_known() {
        let good = node("node1", "10.0.0.1", "aa", "QUJD");
        let also = node("node2", "10.0.0.2", "aa", "QUJD");
        let bad = node("node3", "10.0.0.3", "bb", "WFla");
        let alone = |one: &ProgramOrigin, others: &[&ProgramOrigin]| {
            let others: Vec<NodeSoftware<'_>> =
                others.iter().map(|other| other.witness()).collect();
            one.witness().unique_programs_and_authority(&others)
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
            one.witness().differing_settings(&two.witness()),
            ["/etc/systemd/system/kubelet.service"]
        );
    }

    #[test]
    fn a_worker_with_a_file_of_its_own_isnt_copied() {
        let [mut bad, good, also] =
            [1, 2, 3].map(|n| node(&format!("node{n}"), &format!("10.0.0.{n}"), "aa", "QUJD"));
        let (_, mut job) = node("", "", "", "").files.pop_first().expect("a file");
        job.bytes = Secret::new(b"# -----BEGIN\n* * * * * root evil\n".to_vec());
        bad.files.insert("/etc/cron.d/job".to_owned(), job);
        let nodes = [bad.witness(), good.witness(), also.witness()];
        let choice = choose(&nodes, 3).expect("one");
        assert_eq!(
            (choice.index, choice.settings),
            (1, Some((2, BTreeSet::new())))
        );
        // Of two, nobody knows which is right: the plan names the file.
        let (_, named) = choose(&nodes, 2).expect("one").settings.expect("compared");
        assert!(named.contains("/etc/cron.d/job"));
    }
}
