//! Reads whether tasks run on a host, and the state of its clock, disks, memory and units.

use crate::system_packages::OF_THE_CLUSTER;
use crate::unrecorded::describe_unrecorded;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::RemoteHost;
use kopsrun_connection::LinkError;
use kopsrun_health::disk::{self, DiskUse};
use kopsrun_health::{clock, memory};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::{ClusterSite, LinkFailure};
use kopsrun_step_engine::tagged_playbook::APT_FUNCTIONS;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// A script that prints one line for each reading: a keyword, then the value.
const SCRIPT: &str = r#"
echo "user $(id -u)"
echo "id $(cat /etc/machine-id 2>/dev/null)"
echo "name $(uname -n)"
systemd-detect-virt -cq 2>/dev/null && echo "container yes"
echo "synchronized $(timedatectl show -p NTPSynchronized --value 2>/dev/null)"
systemctl list-units --failed --plain --no-legend 2>/dev/null | sed 's/^\([^ ]*\).*/failed \1/'
for d in /var /var/lib/etcd /var/lib/kubelet /var/lib/containerd /tmp; do
  [ -d "$d" ] || continue
  [ -w "$d" ] || echo "readonly $d"
  disk "$d"
done
list_downgrades 2>/dev/null | sed 's/^/downgrade /'
exit 0
"#;

/// The stages on the way to a running task.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessStage {
    Inventory,
    Login,
    Escalation,
}

/// The reason why no task runs on a host.
#[derive(Debug, Serialize, Deserialize)]
pub struct AccessFault {
    pub stage: AccessStage,
    /// It is not recorded, because it may quote a login or the options of SSH.
    #[serde(skip, default = "describe_unrecorded")]
    pub why: OperationError,
}

impl AccessFault {
    /// Runs an empty task on the host. Returns `None` if that works.
    pub async fn find(site: &ClusterSite, host: &str) -> Option<Self> {
        let fault = |stage, why| Some(Self { stage, why });
        let remote = match site.host(host).await {
            Ok(remote) => remote,
            Err(LinkFailure::Config(why)) => return fault(AccessStage::Inventory, why),
            Err(why) => return fault(AccessStage::Login, why.into()),
        };

        let ping = remote.task("ping", json!({}));
        let why = remote.link.run(ping, ()).await.err()?;
        let stage = match why {
            LinkError::NoSudo { .. } | LinkError::SudoPassword { .. } => AccessStage::Escalation,
            _ => AccessStage::Login,
        };
        fault(stage, why.into())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct MachineReadings {
    /// The time by which the machine's clock is ahead of the controller's, as far as measurable.
    pub ahead: SignedDuration,
    /// True if tasks run as root.
    pub root: bool,
    pub id: String,
    pub name: String,
    pub container: bool,
    /// True if time synchronisation is on, or `None` if the machine doesn't report it.
    pub synchronized: Option<bool>,
    pub memory: Option<memory::MemoryUse>,
    /// The systemd units that have failed.
    pub failed: Vec<String>,
    pub read_only: Vec<String>,
    pub disks: BTreeMap<String, DiskUse>,
    /// The cluster's packages that a pin makes apt replace with an older version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub downgrades: Vec<String>,
}

impl MachineReadings {
    pub async fn read(remote: &RemoteHost) -> Result<Self, OperationError> {
        let before = Timestamp::now();
        let script = [clock::SCRIPT, disk::FUNCTION, APT_FUNCTIONS, SCRIPT].join("\n");
        let (output, kernel) = tokio::try_join!(remote.script(&script), remote.read_kernel())?;
        Ok(Self {
            memory: kernel.memory.map(memory::MemoryUse::from_kib),
            ..Self::parse(&output, before, Timestamp::now())
        })
    }

    /// Parses the output of the script, which ran between `before` and `after`.
    pub fn parse(output: &str, before: Timestamp, after: Timestamp) -> Self {
        let mut machine = Self {
            ahead: clock::offset(output, [before, after]),
            disks: disk::read(output),
            ..Self::default()
        };
        for line in output.lines() {
            let (word, text) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "user" => machine.root = text == "0",
                "id" => text.clone_into(&mut machine.id),
                "name" => text.clone_into(&mut machine.name),
                "container" => machine.container = true,
                "synchronized" if !text.is_empty() => machine.synchronized = Some(text == "yes"),
                "failed" => machine.failed.push(text.to_owned()),
                "downgrade" if OF_THE_CLUSTER.contains(&text) => {
                    machine.downgrades.push(text.to_owned());
                }
                "readonly" => machine.read_only.push(text.to_owned()),
                _ => {}
            }
        }
        machine
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_in_an_ssh_error_is_not_recorded() {
        let fault = AccessFault {
            stage: AccessStage::Login,
            why: OperationError::new("hunter2@node1: permission denied"),
        };

        assert_eq!(json!(fault), json!({ "stage": "login" }));
    }
}
