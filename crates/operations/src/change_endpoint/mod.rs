//! A part of `apply` that moves all clients on the nodes to the inventory's API endpoint.
//!
//! The endpoint's name is added to the certificates first. kubeadm's configuration is written last,
//! so that `apply` reports a difference until the change is complete.

mod config_maps;
mod decide;
pub(crate) mod nodes;
mod old_address;

use crate::Operation;
use kopsrun_facts::api_route::declared_endpoint::ServerAddress;
use kopsrun_facts::api_route::names_of;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::spec::{ApiEndpoint, ClusterSpec};
use kopsrun_facts::urls::url_host;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationPlan, PlanPart, RunContext, StepsEnd, groups};
use kopsrun_steps::{change_settings, lock_cluster};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// The name of the command in run records.
pub const COMMAND: &str = "change-endpoint";

/// Options of `change-endpoint`. There are none, because the inventory defines the endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointOptions {}

/// The state that the steps share.
pub(crate) struct EndpointContext {
    cx: RunContext,
    spec: ClusterSpec,
    new: ServerAddress,
    former: BTreeSet<ServerAddress>,
    /// The node name of each host.
    nodes: BTreeMap<String, String>,
    /// The control-plane hosts that are nodes, each with the port of its API server.
    control_plane_ports: BTreeMap<String, u16>,
    /// The result of the check that the old address is unused, for the final report.
    proof: OnceLock<String>,
}

pub(crate) struct EndpointFindings {
    context: Arc<EndpointContext>,
    /// Notes for the plan about things that keep the old address.
    notes: Vec<String>,
}

fn format_address(server: &ServerAddress) -> String {
    let (host, port) = server;
    format!("{}:{port}", url_host(host))
}

impl EndpointContext {
    /// Returns true if `server` is the address of the API server on `host`.
    fn is_control_plane_address(&self, host: &str, server: &ServerAddress) -> bool {
        let (address, port) = server;
        self.control_plane_ports.get(host) == Some(port)
            && names_of(&self.cx.site, host).contains(address)
    }

    fn list_workers(&self) -> Vec<String> {
        self.nodes
            .keys()
            .filter(|host| !self.control_plane_ports.contains_key(*host))
            .cloned()
            .collect()
    }

    /// Returns the names that the API servers' certificates must have. The loopback address is
    /// included, because `admin.conf` may need it.
    fn list_names(&self) -> Vec<String> {
        let address = match &self.spec.endpoint {
            ApiEndpoint::External { address, .. } => address.clone(),
            ApiEndpoint::LocalBalancer { .. } => None,
        };
        let names: BTreeSet<_> = [self.new.0.clone(), "127.0.0.1".to_owned()]
            .into_iter()
            .chain(address)
            .collect();
        names.into_iter().collect()
    }
}

impl Operation for EndpointOptions {
    type Facts = EndpointFindings;

    fn command(&self) -> &'static str {
        COMMAND
    }

    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        true
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        let nodes = groups::control_planes_and_workers(&cx.site);
        let hosts: Vec<_> = nodes.into_iter().collect();
        change_settings::wait_for_reverts(cx, &hosts).await?;

        // An unreachable API explains more than a failure of the lock would.
        cx.kube().await?;
        lock_cluster(cx).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, state)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let EndpointFindings { context, notes } = facts;
        let before = [
            StepDefinition::once("note-endpoints", EndpointContext::note_endpoints)
                .title("Note that the endpoint changes")
                .sentence("annotate kubeadm's ConfigMap, so that any later apply finishes or reverts this"),
            StepDefinition::new("endpoint-names", EndpointContext::check_names, EndpointContext::add_names)
                .title("Add the endpoint to the certificates")
                .sentence("each API server keeps its other names, and loads the file without a restart"),
        ];
        let after = [
            StepDefinition::once("endpoint-maps", EndpointContext::update_clients)
                .title("Move kube-proxy and cluster-info")
                .sentence("write both ConfigMaps, and restart kube-proxy node by node"),
            StepDefinition::once("endpoint-unused", EndpointContext::prove_unused)
                .title("Prove that the old address is unused")
                .sentence("list the open connections of each node"),
            StepDefinition::once("endpoint-kubeadm", EndpointContext::update_kubeadm)
                .title("Update the ConfigMap kubeadm-config")
                .sentence("write the endpoint where an upgrade and a new node read it"),
        ];

        let part = PlanPart::new(
            notes.clone(),
            before.map(|step| step.bind_context(context)).into(),
        )
        .followed_by(nodes::plan_nodes(context))
        .followed_by(PlanPart::from_steps(
            after.map(|step| step.bind_context(context)),
        ))
        .with_notes([PlanImpact::Restart
            .describe("the kubelet and kube-proxy of each node, one node at a time")])
        .with_time(5);
        Ok(OperationPlan::new(
            format!("Move the API endpoint to {}", format_address(&context.new)),
            part,
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let new = format_address(&facts.context.new);
        let proof = facts.context.proof.get().cloned().unwrap_or_default();
        let done = OperationReport::done(format!("the API endpoint is {new}; {proof}"));
        Ok(ended.into_report(
            cx,
            done,
            "nodes that are done use the new endpoint, so keep both",
        ))
    }
}
