//! Fences unreachable etcd hosts before the cluster's data is replaced, and lets their pods move to
//! other nodes afterwards.

use super::RecoverOptions;
use super::carry_out::show_whole;
use crate::fence_node::FenceOptions;
use kopsrun_facts::addresses;
use kopsrun_facts::etcd::{self, detect_quorum};
use kopsrun_facts::{fence, node};
use kopsrun_journal::{EventSink, RunEnd};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::OperationStop;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use kopsrun_steps::fence::release_pods::set_out_of_service;

impl RecoverOptions {
    /// Powers off the unreachable hosts, and adds them to `fenced`. Powers off none if the recovery
    /// will be refused anyway.
    pub(super) async fn fence_unreachable(&mut self, cx: &RunContext) -> Result<(), OperationStop> {
        let site = &cx.site;
        let mut hosts = groups::require_etcd_hosts(site)?;
        hosts.retain(|host| !self.fenced.contains(host));
        if !hosts.iter().any(|host| fence::has_device(site, host)) {
            return Ok(());
        }

        let (remotes, closed) = etcd::connect_hosts(site, hosts).await;
        if remotes.is_empty()
            || closed
                .iter()
                .any(|(host, _)| !fence::has_device(site, host) || self.from.as_ref() == Some(host))
        {
            return Ok(());
        }

        // If etcd has quorum, this run either finishes an interrupted restore or is a mistake, so
        // nothing is powered off.
        let has_quorum = detect_quorum::majority(site, &remotes)
            .await?
            .quorum
            .is_some();
        if has_quorum {
            return Ok(());
        }

        for (node, _) in closed {
            if fence::has_running_sshd(site, &node).await {
                return Err(OperationError::new(format!(
                    "{node} is running, but kopsrun can't log in, so it is not powered off"
                ))
                .hint(suggest_command("see why", "kopsrun doctor"))
                .into());
            }

            let request = FenceOptions {
                node: node.clone(),
                is_cluster_down: true,
            }
            .into();
            let (report, _) = show_whole(&request).run(cx).await?;
            if report.end != RunEnd::Done {
                return Err(report.into());
            }
            self.fenced.push(node);
        }
        Ok(())
    }

    /// Taints the nodes of the fenced hosts as out of service. The restored data contains their
    /// Node objects, and a StatefulSet's pod would otherwise wait for them forever.
    pub(super) async fn taint_fenced_nodes(&self, cx: &RunContext) -> Result<(), OperationError> {
        let hosts: Vec<_> = self
            .fenced
            .iter()
            .filter(|host| cx.site.inventory.has_host(host))
            .cloned()
            .collect();
        if hosts.is_empty() {
            return Ok(());
        }
        let Some(kube) = node::open_if_there(&cx.site).await? else {
            return Ok(());
        };

        let nodes = addresses::read_nodes_of_hosts(&cx.site, &kube, &hosts).await?;
        for host in hosts {
            if let Some(found) = node::find(&cx.site, &nodes, &host)
                && !fence::has_running_sshd(&cx.site, &host).await
            {
                set_out_of_service(&kube, node::name(found)).await?;
                cx.inform(
                    None,
                    format!(
                        "{host} is tainted as out of service, so that its pods and volumes move"
                    ),
                );
            }
        }
        Ok(())
    }
}
