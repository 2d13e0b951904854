//! Connects the living workers to the new control plane.
//!
//! They get their way to the API before it starts. Kubernetes evicts the pods of a node that stays
//! silent for five minutes, and a run that is killed after `kubeadm init` may be resumed much later.

use super::RebuildContext;
use crate::change_endpoint::nodes::replace_servers;
use crate::rebuild::kept_workers::{needs_new_server, to_server_address};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::api_route::{NodeRoute, names_of};
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::node;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_facts::spec::ApiEndpoint;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::fan_out::join_hosts;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, PlanPart, SharedStep, host_files};
use kopsrun_steps::create::local_balancer;
use kopsrun_steps::readiness::{self, ReadinessConditions};
use kopsrun_steps::reconfigure::replace_files::{FileReplacement, RestartCourse};
use kopsrun_steps::route::balancers::UpdateBalancers;
use kopsrun_steps::supervise;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The time that a restarted kubelet may take to report a healthy node.
const READY_LIMIT: Duration = Duration::from_secs(180);

/// Returns the steps that point the workers to the new control plane. Nothing undoes them, because
/// the old control plane is gone.
pub(super) fn plan_routes(rebuild_context: &Arc<RebuildContext>) -> PlanPart {
    let step = StepDefinition::once("worker-endpoints", point_kubelets)
        .title("Point the kept workers to the API endpoint")
        .sentence("change kubelet.conf where it names another server, and restart that kubelet; pods keep running");
    PlanPart::default()
        .ends_with(plan_balancers(rebuild_context))
        .ends_with(bind_if_kept(rebuild_context, step))
        .without_undo()
}

pub(super) fn restart_step(rebuild_context: &Arc<RebuildContext>) -> Option<SharedStep> {
    let step = StepDefinition::once("worker-kubelets", restart_kubelets)
        .title("Restart the kubelets of the kept workers")
        .sentence("restart kubelet and kube-proxy, whose caches are newer than the restored data; pods keep running");
    bind_if_kept(rebuild_context, step)
}

pub(super) fn wait_step(rebuild_context: &Arc<RebuildContext>) -> Option<SharedStep> {
    let step = StepDefinition::once("kept-workers", wait_for_workers)
        .title("Wait for the kept workers")
        .sentence(
            "wait until each has sent a new heartbeat and is Ready; report those that are not",
        );
    bind_if_kept(rebuild_context, step)
}

fn bind_if_kept(
    rebuild_context: &Arc<RebuildContext>,
    step: StepDefinition<RebuildContext>,
) -> Option<SharedStep> {
    (!rebuild_context.kept.living.is_empty()).then(|| step.bind_context(rebuild_context))
}

/// Returns the step that updates the local load balancers, or `None` if no kept worker has one.
fn plan_balancers(rebuild_context: &RebuildContext) -> Option<SharedStep> {
    let cx = &rebuild_context.cx;
    let routes = rebuild_context.kept.living.iter();
    let mut former: BTreeSet<String> = routes
        .filter(|route| route.has_balancer)
        .flat_map(|route| route.targets.clone())
        .collect();
    if former.is_empty() {
        return None;
    }

    for host in &rebuild_context.spec.control_plane_hosts {
        let current = names_of(&cx.site, host);
        former.retain(|address| !current.contains(address));
    }
    let update = UpdateBalancers {
        cx: cx.clone(),
        without: None,
        with: None,
        later: None,
        former,
    };
    Some(update.best_effort_step())
}

async fn point_kubelets(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let cx = &rebuild_context.cx;
    let routes = &rebuild_context.kept.living;
    let changes = routes
        .iter()
        .map(|route| Box::pin(point_kubelet(rebuild_context, route)));
    let results = join_hosts(changes.collect()).await;
    cx.check_cancelled()?;

    let mut count = 0;
    for (route, result) in routes.iter().zip(results) {
        // One broken worker must not keep the control plane from its return.
        match result {
            Ok(has_changed) => count += usize::from(has_changed),
            Err(why) => cx.warn(
                Some(route.host.as_str()),
                format!(
                    "the kubelet may not have the API endpoint ({}). Repair the machine, so that the server in {} leads to {}, then: systemctl restart kubelet",
                    why.message,
                    route.kubeconfig,
                    rebuild_context.spec.endpoint.host_and_port()
                ),
            ),
        }
    }
    Ok(format!("changed on {}", count_of(count, "worker")))
}

/// Gives the kubelet the API endpoint, and returns true if it had another server. Also makes the
/// restart that a killed run has left.
async fn point_kubelet(
    rebuild_context: &RebuildContext,
    route: &NodeRoute,
) -> Result<bool, OperationError> {
    let RebuildContext { cx, spec, .. } = rebuild_context;
    let remote = cx.site.host(&route.host).await?;

    let mut updates = Vec::new();
    let mut readers = BTreeSet::new();
    if needs_new_server(route, &spec.endpoint) {
        if let ApiEndpoint::LocalBalancer { image } = &spec.endpoint {
            let hosts = spec.control_plane_hosts.iter();
            let addresses: Vec<_> = hosts
                .filter_map(|host| node::address(&cx.site, host))
                .collect();
            local_balancer::write_files(&remote, image, &addresses).await?;
        }

        let server = to_server_address(&spec.endpoint);
        for (path, file) in &host_files::files(&remote, &[route.kubeconfig.as_str()]).await? {
            let before = String::from_utf8_lossy(file.bytes.expose());
            let text = replace_servers(&before, |_| Some(server.clone()));
            updates.extend(FileUpdate::if_needed(
                path,
                Some(file),
                Some(text.as_bytes()),
            ));
        }
        readers.insert(ComponentKind::Kubelet);
    }

    let replacement = FileReplacement {
        course: RestartCourse::ClusterDown,
        ..FileReplacement::new(cx, &remote, RestartMark::NewEndpoint)
    };
    replacement.run(&updates, readers).await?;
    Ok(!updates.is_empty())
}

/// Restarts the kubelets. A worker that joined after the backup registers its node again only then.
async fn restart_kubelets(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let cx = &rebuild_context.cx;
    let routes = &rebuild_context.kept.living;
    let restarts = routes
        .iter()
        .map(|route| Box::pin(supervise::restart_kubelet(cx, &route.host)));

    let mut count = 0;
    for (route, result) in routes.iter().zip(join_hosts(restarts.collect()).await) {
        let host = Some(route.host.as_str());
        // One broken worker must not keep the control plane from its return.
        match result {
            Ok(true) => count += 1,
            Ok(false) => cx.warn(
                host,
                "the kubelet is stopped, so Kubernetes will evict the node's pods; to start it: systemctl start kubelet".to_owned(),
            ),
            Err(why) => cx.warn(
                host,
                format!(
                    "kubelet or kube-proxy was not restarted ({}). Delete the node's kube-proxy pod, then: systemctl restart kubelet",
                    why.message
                ),
            ),
        }
    }
    Ok(format!("restarted on {}", count_of(count, "worker")))
}

async fn wait_for_workers(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let cx = &rebuild_context.cx;
    let routes = &rebuild_context.kept.living;
    let kube = rebuild_context.kube().await?;
    let nodes = kube.nodes().await?;

    let waits = routes.iter().map(|route| {
        let found = node::find(&cx.site, &nodes, &route.host);
        let name = found.map_or_else(
            || route.host.to_lowercase(),
            |one| node::name(one).to_owned(),
        );
        Box::pin(wait_for_node(rebuild_context, &kube, name))
    });
    let results = join_hosts(waits.collect()).await;
    cx.check_cancelled()?;

    let mut ready = Vec::new();
    for (route, result) in routes.iter().zip(results) {
        match result {
            Ok(()) => ready.push(route.host.clone()),
            Err(why) => cx.warn(None, why.to_line()),
        }
    }
    let ready = rebuild_context.ready_workers.get_or_init(|| ready);
    Ok(format!("{} of {} Ready", ready.len(), routes.len()))
}

async fn wait_for_node(
    rebuild_context: &RebuildContext,
    kube: &KubeClient,
    name: String,
) -> Result<(), OperationError> {
    // The restored data says Ready for a node whose kubelet has never reported to this cluster.
    let wanted = ReadinessConditions {
        heartbeat: kube.heartbeat(&name).await?,
        ..ReadinessConditions::default()
    };
    readiness::wait(kube, &name, &wanted, READY_LIMIT, rebuild_context.cx.wait()).await
}
