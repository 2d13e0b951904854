//! The steps as the engine sees them. Machines are prepared all at once; then one node joins and shows that it works, then the rest.

use super::join_context::{JoinContext, NewNode};
use crate::engine::{OperationStep, StepCheck, StepFailure};
use crate::node::provisioner::NodeProvisioner;
use futures::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;

pub(super) struct PrepareMachineStep(pub(super) Arc<JoinContext>);

/// The kubelets of control planes whose members of etcd are pods.
pub(super) struct StartKubeletStep(pub(super) Arc<JoinContext>);

/// Some of the newcomers join.
pub(super) struct JoinStep {
    pub(super) id: String,
    pub(super) who: Range<usize>,
    pub(super) work: Arc<JoinContext>,
}

/// The steps by which the newcomers join, when their machines are prepared.
pub(super) fn join(work: &Arc<JoinContext>) -> Vec<Box<dyn OperationStep>> {
    let count = work.new_nodes.len();
    let join = |id: String, who: Range<usize>| {
        Box::new(JoinStep {
            id,
            who,
            work: Arc::clone(work),
        }) as Box<dyn OperationStep>
    };
    let mut steps = Vec::new();
    if let Some(first) = work.new_nodes.first() {
        steps.push(join(format!("join-{}", first.host), 0..1));
    }
    if count > 1 {
        steps.push(join("join-others".to_owned(), 1..count));
    }
    steps
}

fn names(new_nodes: &[NewNode]) -> String {
    let names: Vec<&str> = new_nodes.iter().map(|n| n.who.name.as_str()).collect();
    names.join(", ")
}

impl OperationStep for PrepareMachineStep {
    fn id(&self) -> &'static str {
        "prepare-machine"
    }

    fn title(&self) -> String {
        format!("Prepare the machines of {}", names(&self.0.new_nodes))
    }

    fn sentence(&self) -> String {
        let peer = &self.0.peer.remote.name;
        match &self.0.provisioner {
            NodeProvisioner::Own(path) => format!("run the part 'prepare' of {path}"),
            NodeProvisioner::Kubespray(_) => "nothing: kubespray does that".to_owned(),
            _ => {
                format!("container runtime, programs and settings as on {peer}; nothing is started")
            }
        }
    }

    fn check(&self) -> BoxFuture<'_, Result<StepCheck, StepFailure>> {
        Box::pin(self.0.check_prepared())
    }

    fn run(&self) -> BoxFuture<'_, Result<(), StepFailure>> {
        Box::pin(self.0.prepare())
    }
}

impl OperationStep for StartKubeletStep {
    fn id(&self) -> &'static str {
        "start-kubelet"
    }

    fn title(&self) -> String {
        format!("Start the kubelet of {}", names(&self.0.new_nodes))
    }

    fn sentence(&self) -> String {
        "the cluster signs its certificate; it will run the member of etcd, and takes no other pods yet"
            .to_owned()
    }

    fn check(&self) -> BoxFuture<'_, Result<StepCheck, StepFailure>> {
        Box::pin(self.0.check_enlisted())
    }

    fn run(&self) -> BoxFuture<'_, Result<(), StepFailure>> {
        Box::pin(self.0.enlist_all())
    }

    fn undo(&self) -> Option<BoxFuture<'_, Result<String, StepFailure>>> {
        Some(Box::pin(self.0.undo_enlist()))
    }
}

impl JoinStep {
    fn new_nodes(&self) -> &[NewNode] {
        &self.work.new_nodes[self.who.clone()]
    }
}

impl OperationStep for JoinStep {
    fn id(&self) -> &str {
        &self.id
    }

    fn title(&self) -> String {
        format!("Let {} in", names(self.new_nodes()))
    }

    fn sentence(&self) -> String {
        let how = match self.work.provisioner {
            NodeProvisioner::Kubeadm => "kubeadm joins it with a token that ends at once",
            NodeProvisioner::Binaries | NodeProvisioner::Own(_) => {
                "the cluster signs its kubelet's certificate, its services start"
            }
            NodeProvisioner::Kubespray(_) => "kubespray makes it a node",
        };
        format!("{how}; labels and taints; wait until it is fit for work")
    }

    fn check(&self) -> BoxFuture<'_, Result<StepCheck, StepFailure>> {
        Box::pin(self.work.check_joined(self.new_nodes()))
    }

    fn run(&self) -> BoxFuture<'_, Result<(), StepFailure>> {
        Box::pin(self.work.join_nodes(self.new_nodes()))
    }

    fn undo(&self) -> Option<BoxFuture<'_, Result<String, StepFailure>>> {
        Some(Box::pin(self.work.undo_join(self.new_nodes())))
    }
}
