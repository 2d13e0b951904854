//! Fences a machine: powers it off, confirms that it is powered off, and only then releases its
//! pods and volumes (<https://kep.k8s.io/2268>).

mod power_off;
pub(crate) mod release_pods;

use crate::engine::step::StepDefinition;
use crate::engine::{PlanPart, RunContext, StepFailure, groups};
use crate::facts::fence::{self, HostPower, describe_state};
use crate::facts::node;
use crate::steps::reconfigure::Reconfigure;
use kopsrun_cluster::kube::{KubeClient, Node, is_ready};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_power::PowerState;
use release_pods::FencedNode;
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(1);
/// The time that a power device may take to report a state that it has accepted.
const SWITCH_LIMIT: Duration = Duration::from_secs(60);

/// One host that is to be fenced.
pub(crate) struct HostFence {
    cx: RunContext,
    power: HostPower,
    /// The host's node, or `None` if the host is no node or Kubernetes doesn't answer.
    node: Option<Arc<FencedNode>>,
    /// True if the node was Ready when the plan was made.
    is_ready: bool,
    /// True if the caller has found that etcd has no quorum, so there is none to protect.
    is_cluster_down: bool,
}

impl HostFence {
    /// Prepares the fencing of `host`. Returns `None` if the host has no `fence` in the inventory.
    ///
    /// # Errors
    /// The host's `fence` settings are wrong, or the cluster can't do without the host.
    pub(crate) async fn observe(
        cx: &RunContext,
        host: &str,
        node: Option<(&KubeClient, &Node)>,
        is_cluster_down: bool,
    ) -> Result<Option<Arc<Self>>, StepFailure> {
        let Some(power) = HostPower::from_inventory(&cx.site, host, node.map(|(_, node)| node))?
        else {
            return Ok(None);
        };
        if let Some(hosts) = fence::list_shared_devices(&cx.site)
            .iter()
            .find(|hosts| hosts.contains(&power.host))
        {
            return Err(fence::describe_shared_device(hosts));
        }

        let fence = Self {
            cx: cx.clone(),
            power,
            node: node.map(|(kube, node)| {
                Arc::new(FencedNode {
                    cx: cx.clone(),
                    kube: kube.clone(),
                    name: node::name(node).to_owned(),
                })
            }),
            is_ready: node.is_some_and(|(_, node)| is_ready(node)),
            is_cluster_down,
        };
        Box::pin(fence.check_quorum()).await?;
        Ok(Some(Arc::new(fence)))
    }

    pub(crate) fn has_node(&self) -> bool {
        self.node.is_some()
    }

    /// Refuses if the cluster can't do without this host's etcd member or API server.
    async fn check_quorum(&self) -> Result<(), StepFailure> {
        if self.is_cluster_down {
            return Ok(());
        }

        let site = &self.cx.site;
        let host = &self.power.host;
        let mut roles = vec![
            (
                ComponentKind::Etcd,
                groups::list_group(site).unwrap_or_default(),
            ),
            (ComponentKind::ApiServer, groups::control_plane_hosts(site)),
        ];
        roles.retain(|(_, hosts)| hosts.contains(host));
        let gate = Reconfigure {
            restarts: roles.iter().map(|(kind, _)| *kind).collect(),
            ..Reconfigure::new(&self.cx, host)
        };

        // The gate allows a restart of the only etcd member or API server, but a fenced host
        // doesn't come back.
        let obstacle = match roles.iter().find(|(_, hosts)| hosts.len() == 1) {
            Some((kind, _)) => Some(format!("it runs the only {}", kind.program())),
            None => gate
                .find_obstacle()
                .await
                .unwrap_or_else(|why| Some(why.message)),
        };
        obstacle.map_or(Ok(()), |why| {
            Err(
                StepFailure::new(format!("{host} can't be powered off: {why}"))
                    .hint("if the cluster is down: kopsrun recover --plan"),
            )
        })
    }

    /// Asks the power device for the machine's UUID and state. Returns the notes for the plan.
    ///
    /// # Errors
    /// The device doesn't answer, or belongs to another machine.
    pub(crate) async fn check_device(&self) -> Result<Vec<String>, StepFailure> {
        let host = &self.power.host;
        let device = self.power.device_name();
        let identity = if self.power.compare_uuid().await? {
            "its UUID matches"
        } else {
            "there is NO UUID to compare, so only the inventory says that it is the right machine"
        };
        let state = self.power.read_state().await?;

        let mut notes = vec![format!(
            "{device} reports that {host} is {}; {identity}",
            describe_state(&state)
        )];
        if self.is_ready && state == PowerState::Running {
            notes.push(format!(
                "{host} is still Ready: its pods end without a shutdown, and unwritten data is lost"
            ));
        }
        if self.is_cluster_down {
            notes.push(format!("{host} may have the newest etcd data: writes that only unreachable hosts have will be lost"));
        }
        Ok(notes)
    }

    pub(crate) fn plan_part(self: &Arc<Self>) -> PlanPart {
        let power_off = StepDefinition::once("power-off", power_off::run)
            .title(format!("Power off {}", self.power.host))
            .sentence(format!("cut the power through {}, wait until it reports off, and check that the host is silent", self.power.device_name()));
        PlanPart::from_steps([power_off.bind_context(self)]).ends_with(
            self.node
                .as_ref()
                .map(|node| release_pods::step(&node.name).bind_context(node)),
        )
    }
}

/// Switches the power, and waits until the device reports the new state. Returns false if the
/// machine was in that state already.
pub(crate) async fn switch_power(
    cx: &RunContext,
    power: &HostPower,
    is_on: bool,
) -> Result<bool, StepFailure> {
    let wanted = if is_on {
        PowerState::Running
    } else {
        PowerState::Stopped
    };
    let mut refusal = None;
    match power.read_state().await? {
        state if state == wanted => return Ok(false),
        // A killed run's request may still be in progress, and many devices refuse a second one.
        PowerState::Changing(_) => refusal = power.set_power(is_on).await.err(),
        _ => power.set_power(is_on).await?,
    }

    let host = &power.host;
    let device = power.device_name();
    let look = async || {
        Ok(match power.read_state().await {
            Ok(state) if state == wanted => Ok(true),
            Ok(state) => Err(format!(
                "{device} still reports that {host} is {}",
                describe_state(&state)
            )),
            Err(why) => Err(why.message),
        })
    };
    let late = |why| {
        refusal.unwrap_or_else(|| {
            StepFailure::new(format!(
                "{why}, {} s after the request",
                SWITCH_LIMIT.as_secs()
            ))
        })
    };
    cx.wait()
        .until(
            &format!("{host} to be {}", describe_state(&wanted)),
            (PAUSE, SWITCH_LIMIT),
            look,
            late,
        )
        .await
}
