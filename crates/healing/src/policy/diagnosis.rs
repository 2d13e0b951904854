//! What is wrong with a node, from two views that don't depend on each other: Kubernetes', and ours over SSH.

use super::observation::{ApiStatus, CheckResult, NodeObservation, SshStatus};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Diagnosis {
    Well,
    /// Something is bad, not yet for long enough.
    Suspect(String),
    Sick {
        why: String,
        fault: FailureKind,
    },
    /// A check doesn't work, so nobody knows.
    Unknown(String),
    /// Kubernetes has no such node.
    Gone,
}

/// What kind of sick, because that decides what helps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The machine lives, its kubelet doesn't work.
    Kubelet,
    /// The machine is silent on all ways that there are.
    Machine,
    /// Machine and kubelet live and can't reach the API server: the network between them, or what balances its load. Nothing
    /// that is done to the machine helps (github.com/gardener/machine-controller-manager/issues/127).
    Network,
    /// The node is ready, and a check finds that it doesn't do its work.
    Service,
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kubelet => "the kubelet is not working",
            Self::Machine => "the machine is unreachable",
            Self::Network => "the node cannot reach the API server",
            Self::Service => "the node is Ready, but a check fails",
        })
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Well => f.write_str("healthy"),
            Self::Suspect(why) => write!(f, "suspect: {why}"),
            Self::Sick { why, fault } => write!(f, "unhealthy ({fault}): {why}"),
            Self::Unknown(why) => write!(f, "unknown (a check is broken): {why}"),
            Self::Gone => f.write_str("not found in Kubernetes"),
        }
    }
}

pub fn diagnose(observation: &NodeObservation) -> Diagnosis {
    if observation.api == ApiStatus::Gone {
        return Diagnosis::Gone;
    }
    let said = |wanted: fn(&CheckResult, bool) -> bool| {
        let matching = observation
            .findings
            .iter()
            .filter(|f| wanted(&f.look, f.ripe));
        let words = matching.filter_map(|finding| match &finding.look {
            CheckResult::Bad(why) | CheckResult::Broken(why) => {
                Some(format!("{}: {why}", finding.check))
            }
            CheckResult::Fine => None,
        });
        Some(words.collect::<Vec<_>>().join("; ")).filter(|all| !all.is_empty())
    };
    if let Some(why) = said(|look, ripe| matches!(look, CheckResult::Bad(_)) && ripe) {
        return match fault(observation) {
            // Its kubelet may only be restarting. Which steps the node needs shows soon.
            FailureKind::Kubelet | FailureKind::Machine if !observation.unready => {
                Diagnosis::Suspect(why)
            }
            fault => Diagnosis::Sick { why, fault },
        };
    }
    if let Some(why) = said(|look, _| matches!(look, CheckResult::Bad(_))) {
        return Diagnosis::Suspect(why);
    }
    match said(|look, _| matches!(look, CheckResult::Broken(_))) {
        Some(why) => Diagnosis::Unknown(why),
        None => Diagnosis::Well,
    }
}

fn fault(observation: &NodeObservation) -> FailureKind {
    match (observation.api, &observation.ssh) {
        (ApiStatus::Ready, _) => FailureKind::Service,
        (
            _,
            SshStatus::Open {
                kubelet: true,
                reaches_api: false,
                ..
            },
        ) => FailureKind::Network,
        (_, SshStatus::Open { .. }) => FailureKind::Kubelet,
        (_, SshStatus::Closed(_) | SshStatus::Unasked) => FailureKind::Machine,
    }
}
