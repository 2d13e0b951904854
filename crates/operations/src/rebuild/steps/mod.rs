//! The steps that a rebuild adds to a creation, and what they share.

mod alarms;
mod compare;
mod identity;
mod old_addresses;
mod pods;
mod provider_ids;
mod restore;
mod stale_objects;
mod tokens;
mod webhooks;
mod workers;
mod workloads;

use super::kept_workers::KeptWorkers;
use super::kubelet_flags::KubeletFlag;
use super::set_contents::SetContents;
use constcat::concat;
use indexmap::IndexMap;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::kube::{KubeClient, Node, PORT};
use kopsrun_cluster::machine::layout::ADMIN_KUBECONFIG;
pub(super) use kopsrun_cluster::machine::layout::ETCD_DATA;
use kopsrun_facts::etcd::status;
use kopsrun_facts::node::{self, api};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_facts::{encryption, urls};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, PlanPart, RunContext, pause};
use kopsrun_steps::restored_pods::PodComparison;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The number of attempts to update an object. Kubernetes controllers that have just started write
/// to the same objects.
const WRITE_ATTEMPTS: u32 = 10;

pub(crate) struct RebuildContext {
    pub(super) cx: RunContext,
    pub(super) spec: ClusterSpec,
    pub(super) contents: SetContents,
    pub(super) init_host: String,
    /// The machine ID of `init_host`.
    pub(super) init_machine: String,
    pub(super) kept: KeptWorkers,
    /// The kubelet flags from the set, by the host of each new machine.
    pub(super) kubelet_flags: BTreeMap<String, Vec<KubeletFlag>>,
    /// The kept workers that were seen Ready, for the final report.
    pub(super) ready_workers: OnceLock<Vec<String>>,
    pub(super) workload_timeout: Duration,
    /// A text that says how many pods are running, for the final report.
    pub(super) workloads: OnceLock<String>,
    pub(super) pods: PodComparison,
}

pub(super) fn before_init(rebuild_context: &Arc<RebuildContext>) -> PlanPart {
    let data = if rebuild_context.keeps_etcd() {
        alarms::external_step()
    } else {
        restore::step(&rebuild_context.init_host)
    };
    bind_steps(rebuild_context, [compare::step(), data])
        .followed_by(workers::plan_routes(rebuild_context))
}

pub(super) fn after_init(rebuild_context: &Arc<RebuildContext>) -> PlanPart {
    let mut first = PlanPart::default();
    if !rebuild_context.keeps_etcd() {
        first = bind_steps(rebuild_context, [alarms::step(), tokens::step()]);
    }
    let objects = [webhooks::exempt_step(), stale_objects::step()];
    first
        .followed_by(bind_steps(rebuild_context, objects))
        .ends_with(workers::restart_step(rebuild_context))
}

pub(super) fn after_joins(rebuild_context: &Arc<RebuildContext>) -> PlanPart {
    let last = bind_steps(
        rebuild_context,
        [
            pods::step(),
            workloads::step(),
            webhooks::enforce_step(),
            identity::step(),
        ],
    );
    PlanPart::from_steps(workers::wait_step(rebuild_context)).followed_by(last)
}

fn bind_steps<const N: usize>(
    rebuild_context: &Arc<RebuildContext>,
    steps: [StepDefinition<RebuildContext>; N],
) -> PlanPart {
    PlanPart::from_steps(steps.map(|step| step.bind_context(rebuild_context)))
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

impl RebuildContext {
    /// Returns true if etcd is external, so that no data comes from the set.
    pub(super) fn keeps_etcd(&self) -> bool {
        self.contents.cluster.has_external_etcd()
    }

    /// Returns true if the inventory wants encrypted Secrets, and the set's API server had no keys.
    pub(super) fn lacks_encryption(&self) -> bool {
        let command = &self.contents.cluster.command;
        self.spec.encrypts_secrets == Some(true) && command.flag(encryption::FLAG).is_none()
    }

    /// Returns the names of the nodes whose objects stay as they are. In the data of an external
    /// etcd, those are all workers that have no new machine.
    fn list_kept_nodes(&self, nodes: &[Node]) -> BTreeSet<String> {
        if !self.keeps_etcd() {
            let set = &self.contents.set.manifest;
            return self.kept.list_nodes(&self.cx.site, set, nodes);
        }

        let kept = self.kept.list_hosts();
        let mut new_hosts = self.spec.hosts();
        new_hosts.retain(|host| !kept.contains(host));
        let workers = nodes.iter().filter(|one| !node::is_control_plane(one));
        let names = workers.map(|one| node::name(one).to_owned());
        names
            .filter(|name| !new_hosts.iter().any(|host| host.eq_ignore_ascii_case(name)))
            .collect()
    }

    /// Returns the IP address of the first control-plane host, in the form that a URL needs.
    fn init_address(&self) -> Result<String, OperationError> {
        let address = node::address(&self.cx.site, &self.init_host).ok_or_else(|| {
            OperationError::new(format!(
                "{} has no IP address in the inventory",
                self.init_host
            ))
            .hint("set `ip` for all control-plane hosts")
        })?;
        Ok(urls::url_host(&address))
    }

    /// Connects to the API server of the first control-plane host. The endpoint and `--kubeconfig`
    /// are never used, because they may lead to another cluster.
    async fn kube(&self) -> Result<KubeClient, OperationError> {
        api::connect_control_plane(&self.cx.site, &self.init_host).await
    }

    /// Connects to the restored etcd member on the first control-plane host.
    async fn open_etcd(&self) -> Result<EtcdCluster, OperationError> {
        let remote = self.cx.site.host(&self.init_host).await?;
        Ok(status::open_through(&[remote]).await?)
    }

    /// Changes one object, if it exists and `change` makes a difference.
    async fn update_object(
        &self,
        kube: &KubeClient,
        path: &str,
        change: &(dyn Fn(&mut Json) + Sync),
    ) -> Result<(), OperationError> {
        let mut attempt = 0;
        while let Some(before) = kube.object(path).await? {
            let mut object = before.clone();
            change(&mut object);
            if object == before {
                break;
            }

            attempt += 1;
            match self
                .kubectl(&["replace", "--raw", path, "-f", "-"], &object)
                .await
            {
                Err(_) if attempt < WRITE_ATTEMPTS => {
                    pause(
                        "another try to write the object",
                        Duration::from_millis(500),
                    )
                    .await;
                }
                result => return result,
            }
        }
        Ok(())
    }

    async fn delete_object(&self, path: &str) -> Result<(), OperationError> {
        match self.kubectl(&["delete", "--raw", path], &Json::Null).await {
            Err(why) if why.message.contains("NotFound") => Ok(()),
            result => result,
        }
    }

    /// Runs kubectl on the first control-plane host. Callers pass `--raw` to avoid API discovery,
    /// which fails while the pods of aggregated APIs are down.
    async fn kubectl(&self, words: &[&str], input: &Json) -> Result<(), OperationError> {
        let server = format!("--server=https://{}:{PORT}", self.init_address()?);
        let start = [
            "kubectl",
            concat!("--kubeconfig=", ADMIN_KUBECONFIG),
            "--request-timeout=60s",
            &server,
        ];
        let arguments = json!({
            "argv": ([&start, words].concat()),
            "stdin": input.to_string(),
            "expand_argument_vars": false,
        });

        let remote = self.cx.site.host(&self.init_host).await?;
        remote
            .run(remote.task("command", arguments), IndexMap::new())
            .await?;
        Ok(())
    }
}
