//! Powers a machine off, and checks that it has really stopped. The device's report is not enough:
//! with a wrong address or outlet it is about another machine.

use super::{HostFence, PAUSE, PowerTarget, QuorumStatus, check_live_quorum, switch_power};
use jiff::Timestamp;
use kopsrun_cluster::kube::{NODE_LEASES, is_ready};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::fence::HostPower;
use kopsrun_facts::settings::to_text;
use kopsrun_power::PowerState;
use kopsrun_step_engine::OperationError;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time within which a running kubelet renews its Lease. It does so every ten seconds.
const RENEWAL_LIMIT: Duration = Duration::from_secs(12);
const SSH_LIMIT: Duration = Duration::from_secs(3);

type LeaseRenewals = BTreeMap<String, Timestamp>;

pub(super) async fn run(fence: &HostFence) -> Result<String, OperationError> {
    let power = &HostPower::require(&fence.cx.site, &fence.host, fence.node.as_ref())?;
    let host = &power.host;
    let device = power.device_name();

    // `replace-node` reaches this step minutes after its plan, so the node may have recovered.
    if !fence.was_ready()
        && let Some(node) = fence.node_name()
        && fence
            .cx
            .kube()
            .await?
            .node(node)
            .await?
            .as_ref()
            .is_some_and(is_ready)
    {
        return Err(OperationError::new(format!(
            "{host} has become Ready since the plan, so it is not powered off"
        )));
    }
    if fence.quorum == QuorumStatus::Intact {
        check_live_quorum(&fence.cx, host).await?;
    }

    let is_identified = power.compare_uuid(power.read_uuid().await?)?;
    let may_hit_other = !is_identified && power.read_state().await? != PowerState::Stopped;
    let witnesses = if may_hit_other {
        fence.find_witnesses().await?
    } else {
        Vec::new()
    };

    let has_switched = switch_power(&fence.cx, power, PowerTarget::Off).await?;
    let doubt = if fence.answers_ssh().await {
        Some(format!("{host} still answers over SSH"))
    } else {
        fence.watch_kubelets(&witnesses).await?
    };
    let Some(doubt) = doubt else {
        return Ok(format!("{device} reports off"));
    };

    let mut failure = OperationError::new(format!("{device} reports off, but {doubt}")).hint(
        format!("`fence` of {host} probably leads to another machine: correct it in the inventory"),
    );
    if has_switched {
        let undone = switch_power(&fence.cx, power, PowerTarget::On).await;
        failure = failure.hint(match undone {
            Ok(_) => "that machine was powered on again".to_owned(),
            Err(why) => format!("that machine is STILL OFF: {why}"),
        });
    }
    Err(failure)
}

impl HostFence {
    async fn answers_ssh(&self) -> bool {
        // An open connection outlives its machine, so a real request is needed.
        let ask = async {
            self.cx
                .site
                .host(&self.host)
                .await
                .ok()?
                .read_kernel()
                .await
                .ok()
        };
        matches!(tokio::time::timeout(SSH_LIMIT, ask).await, Ok(Some(_)))
    }

    /// Returns when each node's Lease was last renewed. The map is empty if the host is no node.
    async fn read_renewals(&self) -> Result<LeaseRenewals, OperationError> {
        let mut all = LeaseRenewals::new();
        if self.has_node() {
            let mut note = |lease: serde_json::Value| {
                all.extend(
                    to_text(&lease["spec"]["renewTime"])
                        .parse()
                        .map(|at| (to_text(&lease["metadata"]["name"]), at)),
                );
            };
            let kube = self.cx.kube().await?;
            kube.for_each_object(NODE_LEASES, |lease| note(lease.use_to_refuse_or_wait()))
                .await?;
        }
        Ok(all)
    }

    /// Returns the other nodes whose kubelets renew their Leases right now. Ready is not enough:
    /// nodes often fail together, and stay Ready for a while.
    async fn find_witnesses(&self) -> Result<Vec<String>, OperationError> {
        let mut silent = self.read_renewals().await?;
        silent.retain(|name, _| self.node_name().is_some_and(|own| own != name));

        let mut witnesses = Vec::new();
        let mut wait = self.cx.wait().begin("the other kubelets' heartbeats");
        while !silent.is_empty() && wait.duration() < RENEWAL_LIMIT {
            wait.pause(PAUSE * 2, "").await?;
            let now = self.read_renewals().await?;
            witnesses.extend(
                silent
                    .extract_if(.., |name, at| now.get(name) != Some(at))
                    .map(|(name, _)| name),
            );
        }
        Ok(witnesses)
    }

    /// Checks that the host's kubelet has stopped renewing its Lease, and that all `witnesses`
    /// still renew theirs. Returns what is wrong, or `None` if both are true.
    async fn watch_kubelets(&self, witnesses: &[String]) -> Result<Option<String>, OperationError> {
        let Some(own) = self.node_name() else {
            return Ok(None);
        };
        if !self.was_ready() && witnesses.is_empty() {
            return Ok(None);
        }

        let at_switch = self.read_renewals().await?;
        let mut wait = self.cx.wait().begin("the kubelets' next heartbeats");
        loop {
            wait.pause(PAUSE * 2, "").await?;
            let now = self.read_renewals().await?;
            if now.get(own) != at_switch.get(own) {
                return Ok(Some(format!(
                    "the kubelet of {own} still reports to the cluster"
                )));
            }

            let silent: Vec<_> = witnesses
                .iter()
                .filter(|name| now.get(*name) == at_switch.get(*name))
                .collect();
            match silent[..] {
                // All witnesses have renewed their Leases. If the node was Ready, also wait one
                // renewal period, in which its own kubelet would show that it still runs.
                [] if !self.was_ready() || wait.duration() > RENEWAL_LIMIT => return Ok(None),
                // A kubelet whose API server was on that machine takes almost a minute to find
                // another one.
                _ if wait.duration() < RENEWAL_LIMIT * 5 => {}
                _ => {
                    return Ok(Some(format!(
                        "{} fell silent at that moment",
                        kopsrun_step_engine::wording::list_some(silent)
                    )));
                }
            }
        }
    }
}
