//! The sequence on one host for every change that restarts components: check that they may stop
//! (the gate), change, restart, wait, verify.
//!
//! `upgrade`, `patch`, `etcd upgrade`, `certs renew`, `certs rotate` and the changes of
//! `--etcd-servers` and of the API endpoint all use it, one host after the other.
//! [`replace_files`] adds the writing of files, and a mark from which a later run continues.
//! [`rolling`](super::rolling) adds hooks and a drain around it.

mod gate;
pub mod replace_files;

pub use gate::GateRule;

use crate::supervise;
use gate::ServingBefore;
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::{ComponentKind, ComponentState};
use kopsrun_facts::etcd::status;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node::api;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, RunContext, WaitControl};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(500);

/// The parameters for the change of one host.
pub struct Reconfigure<'a> {
    pub cx: &'a RunContext,
    pub host: &'a str,
    /// The components that may stop for a while. If etcd or the API server is among them, the gate
    /// checks it, and it must serve again afterwards if it did before.
    pub restarts: Vec<ComponentKind>,
    pub gate: GateRule,
    /// The time limit of each wait after the change.
    pub limit: Duration,
    /// Controls the waits after the change.
    pub wait: WaitControl<'a>,
    /// A client and the name of the host's node. If set, a restarted kubelet must send a heartbeat.
    pub node: Option<(&'a KubeClient, &'a str)>,
}

impl<'a> Reconfigure<'a> {
    /// Returns the defaults, which stop neither etcd nor the API server. Ctrl-C ends the waits.
    pub fn new(cx: &'a RunContext, host: &'a str) -> Self {
        Self {
            cx,
            host,
            restarts: Vec::new(),
            gate: GateRule::KeepServing,
            limit: supervise::START_LIMIT,
            wait: cx.wait(),
            node: None,
        }
    }
}

impl Reconfigure<'_> {
    /// Awaits `change` when the gate allows it, and then restarts components. `change` returns the
    /// components to restart, in their state before the change. It leaves out those that it has
    /// restarted itself, as a step file or a reboot does.
    ///
    /// # Errors
    /// The gate's rule doesn't hold in time, and `change` was not begun. Or the change fails, or
    /// the host doesn't serve again within the limit.
    pub async fn run(
        &self,
        change: impl Future<Output = Result<Vec<ComponentState>, OperationError>>,
    ) -> Result<(), OperationError> {
        let before = Box::pin(self.pass_gate()).await?;
        let stale = Box::pin(change).await?;
        if !stale.is_empty() {
            self.restart(&stale).await?;
        }
        if let Some((kube, node)) = self.node
            && stale
                .iter()
                .any(|state| state.kind == ComponentKind::Kubelet)
        {
            self.wait_for_heartbeat(kube, node).await?;
        }
        Box::pin(self.wait_until_serving(before)).await
    }

    /// Waits for the node's next heartbeat. The old kubelet has exited, so the new one sends it.
    async fn wait_for_heartbeat(
        &self,
        kube: &KubeClient,
        node: &str,
    ) -> Result<(), OperationError> {
        let before = kube.heartbeat(node).await?;
        let probe = async || {
            Ok(if kube.heartbeat(node).await? != before {
                Ok(())
            } else {
                Err(String::new())
            })
        };
        let on_timeout = |_| {
            OperationError::new(format!(
                "the kubelet on {node} sends no heartbeat {} s after its restart",
                self.limit.as_secs()
            ))
            .hint("check the log on the node: journalctl -u kubelet")
        };
        let what = format!("a heartbeat of {node}");
        self.wait
            .until(&what, PAUSE, self.limit, probe, on_timeout)
            .await
    }

    /// Restarts the components, and waits until their old processes have exited. Until then, the
    /// old processes would pass the health checks.
    async fn restart(&self, stale: &[ComponentState]) -> Result<(), OperationError> {
        let remote = self.cx.site.host(self.host).await?;
        supervise::restart(self.cx, &remote, stale).await?;

        let probe = async || {
            let now = read_machine(&remote).await?;
            let supervised = now
                .components
                .iter()
                .filter_map(|state| state.process.as_ref());
            let processes = supervised.chain(&now.unsupervised);
            let pids: Vec<_> = processes.map(|process| process.pid).collect();
            let is_left = |old: &&ComponentState| {
                old.process
                    .as_ref()
                    .is_some_and(|process| pids.contains(&process.pid))
            };
            let left = stale.iter().find(is_left);
            Ok(left.map_or(Ok(()), |old| Err(old.kind.program().to_owned())))
        };
        let on_timeout = |program| {
            OperationError::new(format!(
                "{}: the old {program} still runs {} s after its restart was requested",
                self.host,
                self.limit.as_secs()
            ))
            .hint("check the log of its systemd unit, or for a static pod: journalctl -u kubelet")
        };
        let what = format!("the restart on {}", self.host);
        self.wait
            .until(&what, PAUSE, self.limit, probe, on_timeout)
            .await
    }

    /// Waits until the member `id` is healthy. If `id` is `None`, waits for whichever member the
    /// host has: an interrupted run may have left it down, so that the gate has not recorded it.
    async fn wait_for_member(&self, id: Option<u64>) -> Result<(), OperationError> {
        let probe = async || {
            let view = match status::read_view_anew(&self.cx.site).await {
                Ok(view) => view,
                Err(why) => return Ok(Err(why.message)),
            };
            let is_back = match id {
                Some(id) => view.by_id(id).is_some_and(ObservedMember::healthy),
                None => self.find_member(&view).is_none_or(ObservedMember::healthy),
            };
            Ok(is_back.then_some(()).ok_or("it is not healthy".to_owned()))
        };
        let what = format!("the etcd member on {}", self.host);
        let on_timeout = |why| {
            let waited = self.limit.as_secs();
            OperationError::new(format!("{what} isn't back after {waited} s: {why}"))
                .hint(suggest_command("check the members", "kopsrun etcd status"))
        };
        self.wait
            .until(&what, PAUSE, self.limit, probe, on_timeout)
            .await
    }

    async fn wait_until_serving(&self, before: ServingBefore) -> Result<(), OperationError> {
        if before.member.is_some() {
            self.wait_for_member(before.member).await?;
        }
        if before.has_api_server {
            api::wait_for_apiserver(&self.cx.site, self.host, self.limit, self.wait).await?;
        }
        Ok(())
    }
}
