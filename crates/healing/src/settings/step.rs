//! The remediations of a rule. They are tried in order until the node is healthy.

use jiff::SignedDuration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;

/// A kind of remediation.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum StepKind {
    Isolate,
    RestartService,
    Playbook,
    Reboot,
    Fence,
    Reprovision,
    Replace,
    Notify,
}

impl fmt::Display for StepKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Isolate => "isolate",
            Self::RestartService => "restart-service",
            Self::Playbook => "playbook",
            Self::Reboot => "reboot",
            Self::Fence => "fence",
            Self::Reprovision => "reprovision",
            Self::Replace => "replace",
            Self::Notify => "notify",
        })
    }
}

/// One remediation. Remediations are tried in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "RemedyStepText", into = "RemedyStepText")]
pub struct RemedyStep {
    pub remedy: RemedyKind,
    /// How long the node has to be well again after it.
    pub wait: SignedDuration,
    /// Also for a node whose kubelet is ready, and that only a check finds bad.
    pub ready_too: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemedyKind {
    /// Runs `systemctl restart` for this unit, over SSH.
    RestartService(String),
    /// Runs a task file or a playbook, with `--limit` set to the node's host.
    Playbook(PathBuf),
    /// Reboots over SSH, or through the named cloud if the host is unreachable.
    Reboot(Option<String>),
    /// Runs `kopsrun node fence`, followed by `node unfence` if `power_on` is set.
    Fence { power_on: bool },
    /// Runs `kopsrun replace-node` on the same machine, or on its replacement in the inventory.
    Reprovision,
    /// Replaces the machine through the named cloud.
    Replace(String),
    /// Notifies the operators.
    Notify,
}

impl RemedyKind {
    pub fn kind(&self) -> StepKind {
        match self {
            Self::RestartService(_) => StepKind::RestartService,
            Self::Playbook(_) => StepKind::Playbook,
            Self::Reboot(_) => StepKind::Reboot,
            Self::Fence { .. } => StepKind::Fence,
            Self::Reprovision => StepKind::Reprovision,
            Self::Replace(_) => StepKind::Replace,
            Self::Notify => StepKind::Notify,
        }
    }
}

impl fmt::Display for RemedyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RestartService(unit) => write!(f, "restart {unit}"),
            Self::Playbook(path) => write!(f, "run {}", path.display()),
            Self::Reboot(_) => f.write_str("reboot the machine"),
            Self::Fence { .. } => f.write_str("fence the machine"),
            Self::Reprovision => f.write_str("reprovision the node"),
            Self::Replace(cloud) => write!(f, "replace the machine through {cloud}"),
            Self::Notify => f.write_str("notify operators"),
        }
    }
}

#[derive(Debug, Default, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct NoRemedySettings {}

#[derive(Debug, Default, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct RestartRemedy {
    #[serde(skip_serializing_if = "Option::is_none")]
    cloud: Option<String>,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct FenceRemedy {
    power_on: bool,
}

/// As it is written: the remedy's name is a key, and exactly one may be there.
#[derive(Debug, Default, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct RemedyStepText {
    #[serde(skip_serializing_if = "Option::is_none")]
    restart_service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    playbook: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reboot: Option<RestartRemedy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<FenceRemedy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reprovision: Option<NoRemedySettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    notify: Option<NoRemedySettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    wait: Option<SignedDuration>,
    #[serde(rename = "ready_too", skip_serializing_if = "std::ops::Not::not")]
    ready_too: bool,
}

/// Returns the default time to wait for recovery: long enough for a kubelet to restart, for a
/// machine to boot, or for a new machine to be set up.
fn usual_wait(kind: StepKind) -> SignedDuration {
    SignedDuration::from_mins(match kind {
        StepKind::Reboot => 6,
        StepKind::Reprovision | StepKind::Replace => 15,
        StepKind::Notify => 0,
        _ => 2,
    })
}

impl TryFrom<RemedyStepText> for RemedyStep {
    type Error = String;

    fn try_from(written: RemedyStepText) -> Result<Self, String> {
        let remedies = [
            written.restart_service.map(RemedyKind::RestartService),
            written.playbook.map(RemedyKind::Playbook),
            written
                .reboot
                .map(|reboot| RemedyKind::Reboot(reboot.cloud)),
            written
                .fence
                .map(|FenceRemedy { power_on }| RemedyKind::Fence { power_on }),
            written.reprovision.map(|_| RemedyKind::Reprovision),
            written.replace.map(RemedyKind::Replace),
            written.notify.map(|_| RemedyKind::Notify),
        ];

        let mut remedies = remedies.into_iter().flatten();
        match (remedies.next(), remedies.next()) {
            (Some(remedy), None) => Ok(Self {
                wait: written.wait.unwrap_or(usual_wait(remedy.kind())),
                remedy,
                ready_too: written.ready_too,
            }),
            _ => Err(
                "a step needs exactly one of restart-service, playbook, reboot, fence, reprovision, replace and notify"
                    .to_owned(),
            ),
        }
    }
}

impl From<RemedyStep> for RemedyStepText {
    fn from(step: RemedyStep) -> Self {
        let mut written = Self {
            wait: (step.wait != usual_wait(step.remedy.kind())).then_some(step.wait),
            ready_too: step.ready_too,
            ..Self::default()
        };
        match step.remedy {
            RemedyKind::RestartService(unit) => written.restart_service = Some(unit),
            RemedyKind::Playbook(path) => written.playbook = Some(path),
            RemedyKind::Reboot(cloud) => written.reboot = Some(RestartRemedy { cloud }),
            RemedyKind::Fence { power_on } => written.fence = Some(FenceRemedy { power_on }),
            RemedyKind::Reprovision => written.reprovision = Some(NoRemedySettings {}),
            RemedyKind::Replace(cloud) => written.replace = Some(cloud),
            RemedyKind::Notify => written.notify = Some(NoRemedySettings {}),
        }
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_named_by_its_key() {
        let read = |text: &str| serde_json::from_str::<RemedyStep>(text);
        let step = read(r#"{"restart-service": "kubelet", "wait": "3m"}"#).expect("a step");
        assert_eq!(
            step.remedy,
            RemedyKind::RestartService("kubelet".to_owned())
        );
        assert_eq!(step.wait, SignedDuration::from_mins(3));

        let reboot = read(r#"{"reboot": {}}"#).expect("a step");
        assert_eq!(reboot.wait, SignedDuration::from_mins(6));
        let again = serde_json::to_string(&reboot).expect("writes");
        assert_eq!(again, r#"{"reboot":{}}"#);

        for wrong in [
            r#"{"reboot": {}, "notify": {}}"#,
            r#"{"wait": "3m"}"#,
            r#"{"restart": "kubelet"}"#,
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
