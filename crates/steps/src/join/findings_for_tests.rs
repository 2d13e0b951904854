//! Invented findings for the tests of whole plans.

use super::JoinFindings;
use super::join_context::JoinContext;
use crate::provisioner::NodeProvisioner;
use kopsrun_facts::template::template_node::TemplateNode;
use kopsrun_step_engine::test_cluster::TestCluster;
use std::sync::Arc;

impl JoinFindings {
    /// With `etcd_pod`, the hosts are control-plane nodes whose kubelets run etcd.
    pub fn for_test(cluster: &TestCluster, hosts: &[&str], etcd_pod: bool) -> Self {
        let peer = TemplateNode {
            host: if etcd_pod { "node1" } else { "node5" }.to_owned(),
            is_control_plane: etcd_pod,
            has_same_role: true,
            kubeadm: true,
            etcd_pod,
            ..TemplateNode::default()
        };

        let context = JoinContext {
            cx: cluster.cx.clone(),
            peer,
            api_port: kopsrun_cluster::kube::PORT,
            witness: None,
            annotations: Default::default(),
            version: String::new(),
            socket: None,
            provisioner: NodeProvisioner::Kubeadm,
            is_control_plane: etcd_pod,
            new_nodes: Vec::new(),
            bundles: Default::default(),
            bringing: Default::default(),
            patience: Default::default(),
            has_hook: false,
        };

        Self {
            context: Arc::new(context),
            hosts: hosts.iter().map(ToString::to_string).collect(),
            notes: Vec::new(),
            packages: None,
            endpoint: None,
        }
    }
}
