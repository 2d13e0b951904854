//! The facts about a node whose programs and settings a new node gets.

use super::{ClusterHost, ClusterState, PlanResult};
use kopsrun_cluster::kube::{Node, annotations};
use kopsrun_facts::node::node_details::NodeDetails;
use kopsrun_facts::node::{self, kubeconfig};
use kopsrun_facts::template::compare_nodes::{DifferenceNames, NodeSoftware};
use kopsrun_facts::template::container_runtime::SOCKET_ANNOTATION;
use kopsrun_facts::template::node_system::ProgramCheck;
use kopsrun_facts::template::package_sources::PackageOffers;
use kopsrun_facts::template::saved_files::{SavedFiles, WantedArchive};
use kopsrun_facts::template::template_node::TemplateNode;

pub(super) fn name_role(is_control_plane: bool) -> &'static str {
    if is_control_plane {
        "control_plane"
    } else {
        "worker"
    }
}

impl ClusterState {
    /// Returns the programs and settings that the host has for a node of this role. Refuses also if
    /// its layout is unusual, or if its kubelet doesn't run.
    pub fn template_of(&self, host: &str, is_control_plane: bool) -> PlanResult<&TemplateNode> {
        self.nodes()?;
        let name = host.to_owned();
        let key = ["templates", host, name_role(is_control_plane)];
        let template = self.observe(&key, async move |reader| {
            let site = &reader.site;
            let node = node::require_node(site, reader.state.nodes()?, &name)?;
            let check = ProgramCheck::Checksum;
            let read = TemplateNode::read(site, &name, node, is_control_plane, check);
            let mut template = Box::pin(read).await?;
            if let Ok(template) = &mut template {
                let (remote, kube) = (site.host(&name).await?, reader.kube().await?);
                template
                    .read_add_on_needs(&remote, kube, node::name(node))
                    .await?;
            }
            Ok(template)
        })?;

        let template = template.as_ref();
        template.map_err(|obstacle| obstacle.to_failure(host).into())
    }

    /// Returns the things in which two results of [`Self::template_of`] for the same role differ.
    /// This reaches no host. It is a fact because it needs the files, which no recording has.
    pub fn template_differences(
        &self,
        one: &TemplateNode,
        other: &TemplateNode,
    ) -> PlanResult<&DifferenceNames> {
        let is_control_plane = one.is_control_plane;
        let key = [
            "template_differences",
            &one.host,
            &other.host,
            name_role(is_control_plane),
        ];
        let hosts = [one.host.clone(), other.host.clone()];
        self.observe(&key, async move |reader| {
            let one = reader.state.template_of(&hosts[0], is_control_plane)?;
            let other = reader.state.template_of(&hosts[1], is_control_plane)?;
            Ok(NodeSoftware::from(one).name_differences(&other.into()))
        })
    }

    /// Returns the labels, annotations and taints of a node, with their writers.
    pub fn node_details(&self, listed: &Node) -> PlanResult<&NodeDetails> {
        let node = listed.clone();
        self.observe(&["node_details", node::name(listed)], async |reader| {
            NodeDetails::read(reader.kube().await?, node).await
        })
    }

    /// Returns the socket of the container runtime, as kubeadm has annotated it on the node.
    /// Returns `None` if there is no such annotation, or if it has unusual characters. A recording
    /// of [`Self::node_details`] lacks the value.
    pub fn runtime_socket(&self, listed: &Node) -> PlanResult<Option<&str>> {
        // A listed node has the keys of its annotations, but not their values.
        if !annotations(listed)
            .use_with_cross_check()
            .contains_key(SOCKET_ANNOTATION)
        {
            return Ok(None);
        }

        let name = node::name(listed).to_owned();
        self.observe(
            &["runtime_sockets", node::name(listed)],
            async move |reader| {
                let node = reader.kube().await?.node(&name).await?.unwrap_or_default();
                let socket = annotations(&node)
                    .use_with_cross_check()
                    .get(SOCKET_ANNOTATION);
                Ok(socket
                    .filter(|socket| kubeconfig::is_plain(socket))
                    .cloned())
            },
        )
        .map(Option::as_deref)
    }

    /// Returns the files of both hosts in the newest backup set that has them, or `None` if no set
    /// on the controller has both.
    pub fn saved_files(
        &self,
        old_node: WantedArchive,
        template: WantedArchive,
    ) -> PlanResult<Option<&SavedFiles>> {
        if self.is_lost_host(&old_node.host) {
            return Ok(None);
        }

        let [old_key, template_key] = [&old_node, &template]
            .map(|archive| format!("{} as {}", archive.host, name_role(!archive.is_worker)));
        self.observe(
            &["saved_files", &old_key, &template_key],
            async move |reader| SavedFiles::read(&reader.site, &old_node, &template).await,
        )
        .map(Option::as_ref)
    }
}

impl ClusterHost<'_> {
    /// Returns those of the `packages` that a source of the host offers now. Each has the form
    /// `NAME=VERSION`. This downloads package lists, so a report takes all of them for offered.
    pub fn package_offers(self, packages: &[String]) -> PlanResult<PackageOffers> {
        if self.state.is_for_report() {
            let pairs = packages.iter().filter_map(|word| word.split_once('='));
            return Ok(PackageOffers {
                packages: pairs.map(|(name, _)| name.to_owned()).collect(),
                ..PackageOffers::default()
            });
        }

        let words = packages.join(" ");
        let asked = words.clone();
        self.observe_by_name(&["package_offers", &words], async move |reader, host| {
            PackageOffers::read(&reader.site, host, &asked).await
        })
        .cloned()
    }
}
