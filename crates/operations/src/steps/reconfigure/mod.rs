//! The course for one host of every change that restarts components: gate, change, restart, wait, verify.
//!
//! `upgrade`, `patch`, `etcd upgrade`, `certs renew`, `certs rotate` and the changes of `--etcd-servers` and of the API endpoint all take it, one host
//! after the other. [`rolling`](super::rolling) puts hooks and a drain around it.

mod gate;
pub(crate) mod replace_files;

pub(crate) use gate::GateRule;

use crate::engine::{RunContext, StepFailure, WaitControl};
use crate::facts::etcd::status;
use crate::facts::machine::read_machine;
use crate::facts::node::api;
use crate::steps::supervise;
use gate::ServingBefore;
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::{ComponentKind, ComponentState};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(500);

/// How one host is changed.
pub(crate) struct Reconfigure<'a> {
    pub(crate) cx: &'a RunContext,
    pub(crate) host: &'a str,
    /// Whether etcd or the API server may stop for a while. The gate follows from it, and what served before must serve again.
    pub(crate) restarts: Vec<ComponentKind>,
    pub(crate) gate: GateRule,
    /// How long each wait after the change may take.
    pub(crate) limit: Duration,
    /// For those waits.
    pub(crate) wait: WaitControl<'a>,
    /// The host's node, by its name. With it, a kubelet that is restarted must send a heartbeat.
    pub(crate) node: Option<(&'a KubeClient, &'a str)>,
}

impl<'a> Reconfigure<'a> {
    /// For a change that stops neither etcd nor the API server. Ctrl-C ends its waits.
    pub(crate) fn new(cx: &'a RunContext, host: &'a str) -> Self {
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
    /// Awaits `change` when the gate allows it. It returns the components that have to be restarted, as they were before it. What it has
    /// restarted itself, as a step file or a reboot does, is not among them.
    ///
    /// # Errors
    /// The gate stays closed, and `change` was not begun. Or the change fails, or the host doesn't serve again within the limit.
    pub(crate) async fn run(
        &self,
        change: impl Future<Output = Result<Vec<ComponentState>, StepFailure>>,
    ) -> Result<(), StepFailure> {
        let before = Box::pin(self.pass_gate()).await?;
        let stale = Box::pin(change).await?;
        if !stale.is_empty() {
            self.restart(&stale).await?;
        }
        if let Some((kube, node)) = self.node
            && stale.iter().any(|one| one.kind == ComponentKind::Kubelet)
        {
            self.wait_for_heartbeat(kube, node).await?;
        }
        Box::pin(self.wait_until_serving(before)).await
    }

    /// The old kubelet has ended, so the next one is from the new kubelet.
    async fn wait_for_heartbeat(&self, kube: &KubeClient, node: &str) -> Result<(), StepFailure> {
        let before = kube.heartbeat(node).await?;
        let look = async || {
            Ok((kube.heartbeat(node).await? != before)
                .then_some(())
                .ok_or(String::new()))
        };
        let late = |_| {
            StepFailure::new(format!(
                "the kubelet on {node} sends no heartbeat {} s after its restart",
                self.limit.as_secs()
            ))
            .hint("check the log on the node: journalctl -u kubelet")
        };
        let what = format!("a heartbeat of {node}");
        (self.wait.until(&what, (PAUSE, self.limit), look, late)).await
    }

    /// Returns when the old processes have ended: until then they would answer that all is well.
    async fn restart(&self, stale: &[ComponentState]) -> Result<(), StepFailure> {
        let remote = self.cx.site.host(self.host).await?;
        supervise::restart(self.cx, &remote, stale).await?;
        let look = async || {
            let now = read_machine(&remote).await?;
            let supervised = now.components.iter().filter_map(|one| one.process.as_ref());
            let pids = Vec::from_iter(supervised.chain(&now.unsupervised).map(|one| one.pid));
            let is_left = |old: &&ComponentState| {
                (old.process.as_ref()).is_some_and(|process| pids.contains(&process.pid))
            };
            let left = stale.iter().find(is_left);
            Ok(left.map_or(Ok(()), |old| Err(old.kind.program().to_owned())))
        };
        let late = |program| {
            StepFailure::new(format!(
                "{}: the old {program} still runs {} s after its restart was requested",
                self.host,
                self.limit.as_secs()
            ))
            .hint("check the log of its systemd unit, or for a static pod: journalctl -u kubelet")
        };
        let what = format!("the restart on {}", self.host);
        (self.wait.until(&what, (PAUSE, self.limit), look, late)).await
    }

    /// `id`: none for whichever member the host has. An interrupted run may have left that down, so that the gate has not seen it.
    async fn wait_for_member(&self, id: Option<u64>) -> Result<(), StepFailure> {
        let look = async || {
            let view = match status::etcd(&self.cx.site).await {
                Ok(now) => now.view,
                Err(why) => return Ok(Err(why.message)),
            };
            let is_back = match id {
                Some(id) => view.by_id(id).is_some_and(ObservedMember::healthy),
                None => self.find_member(&view).is_none_or(ObservedMember::healthy),
            };
            Ok(is_back.then_some(()).ok_or("it is not healthy".to_owned()))
        };
        let what = format!("the etcd member on {}", self.host);
        let late = |why| {
            let waited = self.limit.as_secs();
            StepFailure::new(format!("{what} isn't back after {waited} s: {why}"))
                .hint("check the members: kopsrun etcd status")
        };
        (self.wait.until(&what, (PAUSE, self.limit), look, late)).await
    }

    async fn wait_until_serving(&self, before: ServingBefore) -> Result<(), StepFailure> {
        let (site, host) = (&self.cx.site, self.host);
        if before.member.is_some() {
            self.wait_for_member(before.member).await?;
        }
        if before.has_api_server {
            api::wait_for_apiserver(site, host, self.limit, self.wait).await?;
        }
        Ok(())
    }
}
