//! A part of `apply` that moves all clients on the nodes to the inventory's API endpoint.
//!
//! The endpoint's name is added to the certificates first. kubeadm's configuration is written last,
//! so that `apply` reports a difference until the change is complete.

mod config_maps;
mod nodes;
mod old_address;

use crate::engine::fan_out::try_join_hosts;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::step::StepDefinition;
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::addresses;
use crate::facts::api_route::declared_endpoint::{ServerAddress, compare_endpoint, parse_endpoint};
use crate::facts::api_route::{cluster_endpoint, names_of};
use crate::facts::machine::read_machine;
use crate::facts::spec::{ApiEndpoint, ClusterSpec};
use crate::facts::urls::{host_and_port, url_host};
use crate::facts::{control_plane, node};
use crate::steps::lock_cluster;
use crate::wording::list_some;
use kopsrun_cluster::kube::KubeClient;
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
    kube: KubeClient,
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

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let site = &cx.site;
        let spec = ClusterSpec::read(site)?;
        let kube = node::open(site).await?;
        let wanted = spec.endpoint.host_and_port();
        lock_cluster(cx).await?;

        let Some(mut drift) = compare_endpoint(site, &kube, &spec).await? else {
            return Err(
                OperationReport::done("the cluster has the inventory's API endpoint").into(),
            );
        };
        let new = parse_endpoint(&wanted).filter(|new| format_address(new) == wanted);
        let new = new.ok_or_else(|| {
            StepFailure::new(format!(
                "the inventory's API endpoint {wanted} must be a name or an address, with a port"
            ))
        })?;
        drift.former.extend(
            cluster_endpoint(&kube)
                .await?
                .as_deref()
                .and_then(host_and_port),
        );
        drift.former.remove(&new);

        let nodes = node::map_all_hosts(site, &addresses::list_nodes(site, &kube).await?)?;
        let mut control_plane_ports = BTreeMap::new();
        let mut served = Vec::new();
        for host in nodes.keys().filter(|host| spec.is_control_plane(host)) {
            let remote = site.host(host).await.map_err(StepFailure::from)?;
            let machine = read_machine(&remote).await?;
            let down = || {
                StepFailure::new(format!("the API server on {host} is not running"))
                    .hint("see what to do: kopsrun doctor")
            };
            control_plane_ports.insert(
                host.clone(),
                control_plane::api_address(&machine).ok_or_else(down)?.1,
            );
            served.extend(
                control_plane::served_certificate(&remote, &machine)
                    .await
                    .map(|certificate| certificate.der),
            );
        }

        let context = EndpointContext {
            cx: cx.clone(),
            kube,
            spec,
            new,
            former: drift.former,
            nodes,
            control_plane_ports,
            proof: OnceLock::new(),
        };
        let files = try_join_hosts(
            context
                .nodes
                .keys()
                .map(|host| Box::pin(context.check_node(host, &served)))
                .collect(),
        )
        .await?;

        let describe = |path: &String| {
            let hosts = context
                .nodes
                .keys()
                .zip(&files)
                .filter(|(_, paths)| paths.contains(path));
            format!("{path} on {}", list_some(hosts.map(|(host, _)| host)))
        };
        let paths: BTreeSet<_> = files.iter().flatten().collect();
        let mut others: Vec<_> = paths.into_iter().map(describe).collect();
        others.extend(context.find_mentions().await?);
        let mut notes: Vec<_> = others
            .iter()
            .map(|what| format!("not changed, and has the old address: {what}"))
            .collect();
        notes.push(
            "kubeconfigs outside the cluster and the service account issuer stay as they are"
                .to_owned(),
        );
        Ok(EndpointFindings {
            context: Arc::new(context),
            notes,
        })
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
        ));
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
