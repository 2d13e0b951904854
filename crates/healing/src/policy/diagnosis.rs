//! Diagnoses a node from two independent sources: the Kubernetes API and a probe over SSH.

use super::observation::{ApiStatus, CheckResult, NodeObservation, SshStatus};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Diagnosis {
    Well,
    /// A check fails, but not yet for long enough.
    Suspect(String),
    Sick {
        why: String,
        fault: FailureKind,
    },
    /// A check is broken, so the health of the node is unknown.
    Unknown(String),
    /// Kubernetes has no such node.
    Gone,
}

/// The kind of failure, which decides which remediation can help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The machine is reachable, but its kubelet doesn't work.
    Kubelet,
    /// The node is not Ready, and the machine is unreachable or has no SSH access.
    Machine,
    /// The kubelet runs but can't reach the API server, because of the network or a load balancer.
    /// No remediation of the machine helps
    /// (github.com/gardener/machine-controller-manager/issues/127).
    Network,
    /// The node is Ready, but a check fails.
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

    // Joins the reasons of the checks that `wanted` selects, or returns `None` if there are none.
    let reasons = |wanted: fn(&CheckResult, bool) -> bool| {
        let matching = observation
            .findings
            .iter()
            .filter(|f| wanted(&f.look, f.ripe));
        let words = matching.filter_map(|finding| match &finding.look {
            // A check of a condition or of a unit is named after it, and so is its reason.
            CheckResult::Bad(why) if why.starts_with(&format!("{} ", finding.check)) => {
                Some(why.clone())
            }
            CheckResult::Bad(why) | CheckResult::Broken(why) => {
                Some(format!("{}: {why}", finding.check))
            }
            CheckResult::Fine => None,
        });
        Some(words.collect::<Vec<_>>().join("; ")).filter(|all| !all.is_empty())
    };

    if let Some(why) = reasons(|result, ripe| matches!(result, CheckResult::Bad(_)) && ripe) {
        return match fault(observation) {
            // The kubelet may only be restarting. It will soon be clear what the node needs.
            FailureKind::Kubelet | FailureKind::Machine if !observation.is_long_unready => {
                Diagnosis::Suspect(why)
            }
            fault => Diagnosis::Sick { why, fault },
        };
    }
    if let Some(why) = reasons(|result, _| matches!(result, CheckResult::Bad(_))) {
        return Diagnosis::Suspect(why);
    }
    match reasons(|result, _| matches!(result, CheckResult::Broken(_))) {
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
