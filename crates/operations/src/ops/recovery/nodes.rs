//! Plans the recovery of the control plane and the nodes, once etcd needs no more repair.

use super::{DisasterFacts, RecoveryAction, RecoveryPlan, describe_unreached};
use crate::engine::groups;
use crate::engine::{StepFailure, WaitControl};
use crate::facts::addresses;
use crate::facts::etcd::separate_control_planes;
use crate::facts::{control_plane, kubelet, node};
use futures::future::join_all;
use kopsrun_cluster::kube::is_ready;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(1);
/// The time limit for a kubelet to report Ready to an API server that has come back.
const READY_LIMIT: Duration = Duration::from_secs(60);

impl DisasterFacts<'_> {
    /// Plans to start stopped components and to replace nodes that have a new machine, and checks
    /// that the other nodes are Ready. Runs last, so that no broken node delays the repair of etcd.
    pub(super) async fn check_nodes(&self, plan: &mut RecoveryPlan) -> Result<(), StepFailure> {
        let mut stopped = !kubelet::find_stopped(self.site).await.is_empty();
        for remote in separate_control_planes::connect(self.site).await.0 {
            stopped |= control_plane::why_not_serving(&remote).await?.is_some();
        }
        if stopped {
            plan.actions.push(RecoveryAction::StartEtcd);
            return Ok(());
        }

        let Some(kube) = node::open_if_there(self.site).await? else {
            return Ok(());
        };
        let nodes = addresses::list_nodes(self.site, &kube).await?;
        let mut hosts = groups::control_planes_and_workers(self.site);
        hosts.retain(|host| !self.fenced.contains(host));

        // Check this before matching nodes: the replacement may already have deleted the node.
        if let Some(host) = hosts.iter().find(|host| self.is_being_replaced(host)) {
            plan.actions.push(RecoveryAction::ReplaceNode(host.clone()));
            return Ok(());
        }

        let hosts_without_node = hosts
            .iter()
            .filter(|host| node::find(self.site, &nodes, host).is_none());
        let workers = groups::workers(self.site);
        plan.problems.extend(
            hosts_without_node
                .filter(|host| workers.contains(host))
                .map(|host| {
                    format!("{host} is not a Kubernetes node; to add it: kopsrun add-node {host}")
                }),
        );

        let known = hosts
            .iter()
            .filter_map(|host| Some((host, node::find(self.site, &nodes, host)?)));
        let kube = &kube;
        let probes = known.map(|(host, found)| async move {
            let remote = self
                .site
                .host(host)
                .await
                .map_err(|_| describe_unreached(host))?;
            if !node::runs_on_machine(found, &remote)
                .await
                .map_err(|why| why.message)?
            {
                return Ok(Some(host.clone()));
            }

            let read_ready_node = async || {
                Ok(kube
                    .node(node::name(found))
                    .await?
                    .filter(is_ready)
                    .ok_or(String::new()))
            };
            let on_timeout =
                |_| StepFailure::new(format!("{host} is not Ready; see why: kopsrun doctor"));
            WaitControl {
                sink: &kopsrun_journal::NullSink,
                stop: Some(&self.site.request.cancel),
            }
            .until(
                &format!("{host} to be Ready"),
                PAUSE,
                READY_LIMIT,
                read_ready_node,
                on_timeout,
            )
            .await
            .map_err(|why| why.message)?;
            Ok::<_, String>(None)
        });

        plan.any_node = nodes.first().map(|first| node::name(first).to_owned());
        let mut ready = 0;
        for result in join_all(probes).await {
            match result {
                Ok(Some(host)) => plan.actions.push(RecoveryAction::ReplaceNode(host)),
                Ok(None) => ready += 1,
                Err(problem) if plan.problems.contains(&problem) => {}
                Err(problem) => plan.problems.push(problem),
            }
        }
        plan.notes.push(format!(
            "Kubernetes is available: {ready} of {} nodes are Ready",
            nodes.len()
        ));
        Ok(())
    }
}
