//! The findings of `status` and `doctor`.

use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::OperatorHint;
use serde::{Serialize, Serializer};

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DoctorFinding {
    #[serde(rename = "about")]
    pub subject: FindingSubject,
    #[serde(rename = "what")]
    pub check: FindingCheck,
    #[serde(rename = "state")]
    pub severity: FindingSeverity,
    pub message: String,
    /// Hints for fixing the problem, the most likely one first.
    pub advice: Vec<OperatorHint>,
}

/// The part of the cluster that a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FindingSubject {
    /// The cluster as a whole, or several of its hosts.
    Cluster,
    /// A host of the inventory, or a node that has no host.
    Host(String),
}

impl FindingSubject {
    pub fn name(&self) -> &str {
        match self {
            Self::Cluster => "cluster",
            Self::Host(name) => name,
        }
    }
}

impl Serialize for FindingSubject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// The kind of check that has made a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FindingCheck {
    Access,
    Api,
    Backup,
    Certificates,
    Clock,
    Controller,
    /// The inventory's settings for the copies of the applications' data.
    Copies,
    Disk,
    Drift,
    Etcd,
    Fence,
    Inventory,
    Kubernetes,
    Layout,
    /// The effects of losing a machine or a zone, and the recovery path.
    Loss,
    Machines,
    Memory,
    Node,
    /// The file of `--from-report` lacks a fact.
    Report,
    Root,
    Route,
    Runs,
    Schedule,
    /// The encryption of Secrets in etcd.
    Secrets,
    Services,
    Ssh,
    Upgrade,
    Volume,
    Webhook,
    Workloads,
}

impl FindingCheck {
    /// Returns the name in the output. These names are stable, for programs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Access => "access",
            Self::Api => "api",
            Self::Backup => "backup",
            Self::Certificates => "certificates",
            Self::Clock => "clock",
            Self::Controller => "controller",
            Self::Copies => "copies",
            Self::Disk => "disk",
            Self::Drift => "drift",
            Self::Etcd => "etcd",
            Self::Fence => "fence",
            Self::Inventory => "inventory",
            Self::Kubernetes => "kubernetes",
            Self::Layout => "layout",
            Self::Loss => "loss",
            Self::Machines => "machines",
            Self::Memory => "memory",
            Self::Node => "node",
            Self::Report => "report",
            Self::Root => "root",
            Self::Route => "route",
            Self::Runs => "runs",
            Self::Schedule => "schedule",
            Self::Secrets => "secrets",
            Self::Services => "services",
            Self::Ssh => "ssh",
            Self::Upgrade => "upgrade",
            Self::Volume => "volume",
            Self::Webhook => "webhook",
            Self::Workloads => "workloads",
        }
    }

    /// Returns a finding of this check about the whole cluster.
    pub(super) fn on_cluster(
        self,
        severity: FindingSeverity,
        message: impl Into<String>,
    ) -> DoctorFinding {
        DoctorFinding {
            subject: FindingSubject::Cluster,
            check: self,
            severity,
            message: message.into(),
            advice: Vec::new(),
        }
    }

    /// Returns a finding of this check about one host.
    pub(super) fn on_host(
        self,
        host: &str,
        severity: FindingSeverity,
        message: impl Into<String>,
    ) -> DoctorFinding {
        DoctorFinding {
            subject: FindingSubject::Host(host.to_owned()),
            ..self.on_cluster(severity, message)
        }
    }

    /// Turns a failure into a bad finding about the whole cluster.
    pub(super) fn fail_cluster(self, why: OperationError) -> DoctorFinding {
        self.on_cluster(FindingSeverity::Bad, join_lines(&why.message))
            .advise_all(why.hints)
    }

    /// Turns a failure into a bad finding about one host.
    pub(super) fn fail_host(self, host: &str, why: OperationError) -> DoctorFinding {
        let message = join_lines(without_host(host, &why.message));
        self.on_host(host, FindingSeverity::Bad, message)
            .advise_all(why.hints)
    }
}

impl Serialize for FindingCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// The severity of a finding, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingSeverity {
    Fine,
    /// Everything works now, but may fail later.
    Warning,
    /// Some operation will fail because of the finding.
    Bad,
}

impl DoctorFinding {
    pub(super) fn advise(mut self, advice: impl Into<OperatorHint>) -> Self {
        self.advice.push(advice.into());
        self
    }

    pub(super) fn advise_all(
        self,
        advice: impl IntoIterator<Item = impl Into<OperatorHint>>,
    ) -> Self {
        advice.into_iter().fold(self, Self::advise)
    }
}

pub(super) fn join_lines(message: &str) -> String {
    message.trim().replace('\n', " ")
}

/// Removes the prefix `HOST: ` from a message, because a finding names its host separately.
pub(super) fn without_host<'a>(host: &str, message: &'a str) -> &'a str {
    message
        .strip_prefix(&format!("{host}: "))
        .unwrap_or(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_of_a_finding_keeps_its_names() {
        let why = OperationError::new("node1: no\nanswer").hint("wait");
        assert_eq!(
            serde_json::json!(FindingCheck::Ssh.fail_host("node1", why)),
            serde_json::json!({
                "about": "node1", "what": "ssh", "state": "bad", "message": "no answer", "advice": ["wait"],
            })
        );
    }
}
