//! Fences a machine: powers it off, confirms that it is powered off, and only then releases its
//! pods and volumes (<https://kep.k8s.io/2268>).

mod power_off;
pub mod release_pods;

use crate::reconfigure::Reconfigure;
use kopsrun_cluster::kube::{Node, is_ready};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::fence::{self, DeviceReading, HostPower, describe_state};
use kopsrun_facts::node;
use kopsrun_power::PowerState;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, StateReader};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, PlanPart, RunContext, groups};
use release_pods::FencedNode;
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(1);

/// The state into which a machine is switched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PowerTarget {
    On,
    Off,
}

/// The state of etcd's quorum, as far as the caller of a fencing knows it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum QuorumStatus {
    /// The cluster is taken to work, so the fencing must not cost it its quorum.
    Intact,
    /// The caller has found that etcd has no quorum, so there is none to protect.
    Lost,
}

/// One host that is to be fenced.
pub struct HostFence {
    cx: RunContext,
    host: String,
    /// The host's Node object, or `None` if the host is no node or Kubernetes doesn't answer.
    node: Option<Node>,
    /// The device's report from the time when the plan was made.
    device: DeviceReading,
    quorum: QuorumStatus,
}

/// Refuses if the inventory gives the host's fence device to another host too.
pub fn require_own_device(site: &ClusterSite, host: &str) -> Result<(), OperationError> {
    let shared = fence::list_shared_devices(site);
    match shared
        .iter()
        .find(|hosts| hosts.iter().any(|other| other == host))
    {
        Some(hosts) => Err(fence::describe_shared_device(hosts)),
        None => Ok(()),
    }
}

/// Refuses if the cluster can't do without this host's etcd member or API server.
pub fn check_quorum(cx: &RunContext, host: &str, state: &ClusterState) -> PlanResult<()> {
    let mut roles = vec![
        (ComponentKind::Etcd, groups::etcd_hosts(&cx.site)),
        (
            ComponentKind::ApiServer,
            groups::control_plane_hosts(&cx.site),
        ),
    ];
    roles.retain(|(_, hosts)| hosts.iter().any(|other| other == host));
    let refuse = |why: &str| {
        OperationError::new(format!("{host} can't be powered off: {why}")).hint(suggest_command(
            "if the cluster is down",
            "kopsrun recover --plan",
        ))
    };

    // The gate allows a restart of the only etcd member or API server, but a fenced host doesn't
    // come back.
    if let Some((kind, _)) = roles.iter().find(|(_, hosts)| hosts.len() == 1) {
        return Err(refuse(&format!("it runs the only {}", kind.program())).into());
    }

    let gate = Reconfigure {
        restarts: roles.iter().map(|(kind, _)| *kind).collect(),
        ..Reconfigure::new(cx, host)
    };
    let obstacle = gate.find_obstacle_in(state);
    match obstacle.map_refusals(|why| refuse(&why.message))? {
        Some(why) => Err(refuse(&why).into()),
        None => Ok(()),
    }
}

/// Does the check of [`check_quorum`] in the live cluster.
pub(crate) async fn check_live_quorum(cx: &RunContext, host: &str) -> Result<(), OperationError> {
    let cx = &cx.with_new_clients();
    let mut reader = StateReader::new(cx);
    Ok(reader.decide(|state| check_quorum(cx, host, state)).await?)
}

impl HostFence {
    pub fn new(
        cx: &RunContext,
        host: &str,
        node: Option<&Node>,
        device: DeviceReading,
        quorum: QuorumStatus,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: cx.clone(),
            host: host.to_owned(),
            node: node.cloned(),
            device,
            quorum,
        })
    }

    pub fn has_node(&self) -> bool {
        self.node.is_some()
    }

    fn node_name(&self) -> Option<&str> {
        self.node.as_ref().map(node::name)
    }

    /// Returns true if the node was Ready when the plan was made.
    fn was_ready(&self) -> bool {
        self.node.as_ref().is_some_and(is_ready)
    }

    pub fn list_notes(&self) -> Vec<String> {
        let host = &self.host;
        let device = &self.device.name;
        let identity = if self.device.is_identified {
            "its UUID matches"
        } else {
            "there is NO UUID to compare, so only the inventory says that it is the right machine"
        };

        let mut notes = vec![format!(
            "{device} reports that {host} is {}; {identity}",
            describe_state(&self.device.power)
        )];
        if self.device.power == PowerState::Running {
            notes.push(PlanImpact::Downtime.describe(format!("{host} is powered off")));
        }
        if self.was_ready() && self.device.power == PowerState::Running {
            notes.push(PlanImpact::Lost.describe(format!(
                "{host} is still Ready: its pods end without a shutdown, and unwritten data is lost"
            )));
        }
        if self.quorum == QuorumStatus::Lost {
            notes.push(PlanImpact::Lost.describe(format!("{host} may have the newest etcd data: writes that only unreachable hosts have will be lost")));
        }
        notes
    }

    pub fn plan_part(self: &Arc<Self>) -> PlanPart {
        let sentence = format!(
            "cut the power through {}, wait until it reports off, and check that the host is silent",
            self.device.name
        );
        let power_off = StepDefinition::once("power-off", power_off::run)
            .title(format!("Power off {}", self.host))
            .sentence(sentence);
        let release_pods = self.node_name().map(|name| {
            let node = FencedNode {
                cx: self.cx.clone(),
                name: name.to_owned(),
            };
            release_pods::step(name).bind_context(&Arc::new(node))
        });
        PlanPart::from_steps([power_off.bind_context(self)]).ends_with(release_pods)
    }
}

/// Switches the power, and waits until the device reports the new state. Returns false if the
/// machine was in that state already.
pub async fn switch_power(
    cx: &RunContext,
    power: &HostPower,
    target: PowerTarget,
) -> Result<bool, OperationError> {
    let is_on = target == PowerTarget::On;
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
    let probe = async || {
        Ok(match power.read_state().await {
            Ok(state) if state == wanted => Ok(true),
            Ok(state) => Err(format!(
                "{device} still reports that {host} is {}",
                describe_state(&state)
            )),
            Err(why) => Err(why.message),
        })
    };
    let on_timeout = |why| {
        refusal.unwrap_or_else(|| {
            OperationError::new(format!(
                "{why}, {} s after the request",
                power.switch_limit().as_secs()
            ))
        })
    };
    cx.wait()
        .until(
            &format!("{host} to be {}", describe_state(&wanted)),
            PAUSE,
            power.switch_limit(),
            probe,
            on_timeout,
        )
        .await
}
