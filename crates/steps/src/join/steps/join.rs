//! The step that joins new nodes, verifies that they work, and then lets them take pods.

use super::names;
use crate::join::join_context::{JoinContext, NewNode, PAUSE};
use crate::probe_pod::{PodProbe, ProbeTarget};
use crate::provisioner::NodeProvisioner;
use crate::supervise;
use crate::{maintenance_cordon, readiness};
use futures::future::join_all;
use kopsrun_cluster::kube::Node;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node::api;
use kopsrun_facts::node::kubeconfig;
use kopsrun_facts::template::diff;
use kopsrun_facts::template::node_system::ProgramCheck;
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use serde_json::json;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

struct JoiningNodes {
    node_join: Arc<JoinContext>,
    /// The indices of these nodes in `new_nodes`.
    indexes: Range<usize>,
}

impl JoiningNodes {
    fn new_nodes(&self) -> &[NewNode] {
        &self.node_join.new_nodes[self.indexes.clone()]
    }
}

pub(super) fn step(
    id: &str,
    hosts: &[String],
    node_join: &Arc<JoinContext>,
    indexes: Range<usize>,
) -> SharedStep {
    let how = match node_join.provisioner {
        NodeProvisioner::Kubeadm => "run kubeadm join with a temporary token",
        NodeProvisioner::Binaries | NodeProvisioner::Own(_) => {
            "issue the kubelet certificate, start the services"
        }
        NodeProvisioner::Kubespray(_) => "run kubespray",
    };
    StepDefinition::new(id, check, run)
        .title(format!(
            "Join {} to the cluster",
            hosts[indexes.clone()].join(", ")
        ))
        .sentence(format!(
            "{how}, set labels and taints, wait until it is healthy"
        ))
        .undo(undo)
        .bind_context(&Arc::new(JoiningNodes {
            node_join: Arc::clone(node_join),
            indexes,
        }))
}

async fn check(nodes: &JoiningNodes) -> Result<StepCheck, OperationError> {
    let node_join = &nodes.node_join;
    let new_nodes = nodes.new_nodes();
    for new_node in new_nodes {
        // A run that was killed just after the kubelet's start leaves a node that is Ready, but
        // neither cordoned nor tested.
        if node_join.unmet_condition(new_node).await?.is_some()
            || node_join.is_proven(new_node).await?
        {
            return Ok(StepCheck::Needed);
        }
    }
    let verb = if new_nodes.len() == 1 { "is" } else { "are" };
    Ok(StepCheck::Done(format!(
        "{} {verb} Ready",
        names(new_nodes)
    )))
}

async fn run(nodes: &JoiningNodes) -> Result<(), OperationError> {
    let joins = nodes
        .new_nodes()
        .iter()
        .map(|new_node| nodes.node_join.join_one(new_node));
    // A failure must not interrupt the other joins, because their bootstrap tokens would remain.
    join_all(joins).await.into_iter().collect()
}

async fn undo(nodes: &JoiningNodes) -> Result<String, OperationError> {
    nodes.node_join.undo_join(nodes.new_nodes()).await
}

impl JoinContext {
    /// Returns why the node can't take pods yet, or `None` if it can.
    async fn unmet_condition(&self, new_node: &NewNode) -> Result<Option<String>, OperationError> {
        let name = &new_node.identity.name;
        let Some(node) = self.node_of(new_node).await? else {
            return Ok(Some(format!(
                "the machine has not registered as {name} yet"
            )));
        };
        if let Some(missing) = new_node.marks.describe_missing(&node) {
            return Ok(Some(format!(
                "{name} is missing labels or taints: {missing}"
            )));
        }
        if maintenance_cordon::is_held(&node) {
            return Ok(Some(format!("{name} is still in maintenance")));
        }
        let kube = self.cx.kube().await?;
        readiness::unmet_condition(kube, name, &readiness::ReadinessConditions::default()).await
    }

    async fn join_one(&self, new_node: &NewNode) -> Result<(), OperationError> {
        if !self.is_kubesprays() {
            self.require_network_files(new_node).await?;
        }
        self.register_node(new_node).await?;
        let kube = self.cx.kube().await?;

        // All waits share `--ready-timeout`.
        let begin = Instant::now();
        let time_left = || {
            self.patience
                .saturating_sub(Duration::from_secs(begin.elapsed().as_secs()))
        };
        if self.is_control_plane {
            api::wait_for_apiserver(&self.cx.site, &new_node.host, time_left(), self.cx.wait())
                .await?;
            // The node is Ready even without its scheduler, and the old node would then be removed.
            let remote = self.connect(new_node).await?;
            supervise::start_and_wait(&remote, time_left(), self.cx.wait()).await?;
            let settings = self.adoption(new_node).settings(&self.peer.kubeconfig);
            if let Some(own) = kubeconfig::value(&settings, "server") {
                self.turn_to(new_node, &own).await?;
            }
        } else if self.provisioner == NodeProvisioner::Kubeadm {
            // The node's local load balancer runs only once its kubelet does.
            let server = self.cluster(new_node).await?.server;
            self.turn_to(new_node, &server).await?;
        }

        let name = &new_node.identity.name;
        let gone = || OperationError::new(format!("the node {name} no longer exists"));
        let node = kube.node(name).await?.ok_or_else(gone)?;
        let is_new = maintenance_cordon::is_joining(&node);
        let wait = self.cx.wait();
        let probe = PodProbe {
            cx: &self.cx,
            kube,
            wait,
        };
        let target = ProbeTarget {
            host: &new_node.host,
            node: &node,
            // A control-plane node is useful without pods, and may bring back the only scheduler.
            taints: (is_new && !self.is_control_plane).then_some(new_node.marks.taints.as_slice()),
        };

        self.approve_serving_certificate(new_node).await;
        let wanted = readiness::ReadinessConditions::default();
        let admit = async {
            loop {
                // Run the test pod during the wait for the node to stay Ready.
                let settle = readiness::wait(kube, name, &wanted, time_left(), wait);
                let test = async {
                    let is_fit = async || {
                        let unmet = readiness::unmet_condition(kube, name, &wanted).await;
                        Ok(unmet
                            .unwrap_or_else(|error| Some(error.message))
                            .map_or(Ok(()), Err))
                    };
                    let on_timeout = |_| OperationError::new(format!("{name} doesn't stay Ready"));
                    wait.until(name, PAUSE, time_left(), is_fit, on_timeout)
                        .await?;
                    probe.verify_target(target, time_left(), None).await
                };
                let (settled, tested) = tokio::join!(settle, test);
                settled.and(tested)?;

                maintenance_cordon::release(kube, name).await?;
                // Check again: a pod that every node needs may have been created late.
                let Some(why) = self.unmet_condition(new_node).await? else {
                    return Ok(());
                };
                if is_new {
                    self.cordon(name).await?;
                }
                if begin.elapsed() > self.patience {
                    return Err(OperationError::new(why));
                }
                wait.begin(name).pause(PAUSE, &why).await?;
            }
        };

        let (admitted, comparison) =
            tokio::join!(admit, self.compare_with_template(new_node, &node));
        admitted?;
        match comparison {
            Ok(Some((level, text))) => self.cx.emit(RunEvent::Note {
                level,
                text,
                host: Some(new_node.host.clone()),
            }),
            Ok(None) => {}
            Err(why) => self.cx.warn(
                Some(&new_node.host),
                format!("it was not compared with other nodes: {}", why.message),
            ),
        }
        Ok(())
    }

    /// Compares the new node with the template, and returns the message about it. Returns `None` if
    /// the node is the first of its role or its version, or the template's node is gone.
    async fn compare_with_template(
        &self,
        new_node: &NewNode,
        node: &Node,
    ) -> Result<Option<(MessageLevel, String)>, OperationError> {
        let host = new_node.host.as_str();
        let peer = self.peer.host.as_str();
        let template = match self.cx.kube().await?.node(&self.peer.identity.name).await? {
            Some(template) if self.peer.has_same_role && self.peer.version == self.version => {
                template
            }
            _ => return Ok(None),
        };

        // Programs that kopsrun has copied were checked on arrival, so their size is enough.
        let check = if self.is_kubesprays() {
            ProgramCheck::Checksum
        } else {
            ProgramCheck::Size
        };
        let differences = diff::compare_hosts(
            &self.cx.site,
            [(host, node), (peer, &template)],
            self.is_control_plane,
            check,
        )
        .await?;

        Ok(Some(if differences.is_empty() {
            (
                MessageLevel::Info,
                format!("its programs and settings are like those of {peer}"),
            )
        } else {
            (
                MessageLevel::Warning,
                format!(
                    "it differs from {peer} in: {} (kopsrun node diff {host} {peer})",
                    diff::summarize_differences(&differences)
                ),
            )
        }))
    }

    /// Points the node's kubelet at this API server.
    async fn turn_to(&self, new_node: &NewNode, server: &str) -> Result<(), OperationError> {
        let variables = [
            ("node_api_server", json!(server)),
            ("node_kubeconfig", json!(self.peer.kubeconfig_path)),
        ];
        self.run_part(new_node, "server", variables).await
    }
}
