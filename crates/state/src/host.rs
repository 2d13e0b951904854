//! The basic facts about one host of the inventory.

use super::recording::ObservedMachine;
use super::{ClusterState, PlanOutcome, PlanResult, StateReader};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::kube::Node;
use kopsrun_cluster::machine::MachineModel;
use kopsrun_facts::fence::{DeviceAnswer, DeviceReading, HostPower};
use kopsrun_facts::kubelet_setup::KubeletSetup;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_facts::{host, kubelet, machine, node};
use kopsrun_step_engine::OperationError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;

/// One host in a [`ClusterState`].
#[derive(Clone, Copy)]
pub struct ClusterHost<'a> {
    pub name: &'a str,
    pub(super) state: &'a ClusterState,
}

impl ClusterState {
    pub fn host<'a>(&'a self, name: &'a str) -> ClusterHost<'a> {
        ClusterHost { name, state: self }
    }
}

/// The ways to declare a fact of a host. See [`ClusterState::observe`].
impl<'a> ClusterHost<'a> {
    pub(super) fn observe<T: Serialize + DeserializeOwned + 'static>(
        self,
        key: &[&str],
        read: impl AsyncFnOnce(&RemoteHost) -> Result<T, OperationError> + 'static,
    ) -> PlanResult<&'a T> {
        self.observe_by_name(key, async move |reader, host| {
            read(&reader.site.host(host).await?).await
        })
    }

    /// Like [`Self::observe`], for a fact that is not read through a connection to the host alone.
    pub(super) fn observe_by_name<T: Serialize + DeserializeOwned + 'static>(
        self,
        key: &[&str],
        read: impl AsyncFnOnce(&StateReader, &str) -> Result<T, OperationError> + 'static,
    ) -> PlanResult<&'a T> {
        self.state.refuse_lost_host(self.name)?;
        let host = self.name.to_owned();
        let key = [&["hosts", self.name], key].concat();
        self.state
            .observe(&key, async move |reader| read(reader, &host).await)
    }

    pub(super) fn observe_secret<T: 'static>(
        self,
        key: &[&str],
        read: impl AsyncFnOnce(&RemoteHost) -> Result<T, OperationError> + 'static,
    ) -> PlanResult<&'a T> {
        self.state.refuse_lost_host(self.name)?;
        let host = self.name.to_owned();
        let key = [&["hosts", self.name], key].concat();
        self.state.observe_secret(&key, async move |reader| {
            read(&reader.site.host(&host).await?).await
        })
    }
}

impl<'a> ClusterHost<'a> {
    /// Refuses if SSH doesn't reach the host. The facts with a shorter wait use the same
    /// connection.
    pub fn require_reachable(self) -> PlanResult<()> {
        self.observe(&["connection"], async |_| Ok(())).copied()
    }

    /// Refuses like [`Self::require_reachable`], but doesn't wait for a host that gives no answer at
    /// all. This is for a host whose work another one can do.
    pub fn require_answer(self) -> PlanResult<()> {
        self.observe_by_name(&["answer"], async |reader, host| {
            reader.site.host_unless_silent(host).await?;
            Ok(())
        })
        .copied()
    }

    /// Returns why SSH doesn't reach the host, or `None` if it does.
    pub fn why_unreachable(self) -> PlanResult<Option<OperationError>> {
        Ok(self.require_reachable().attempt()?.err())
    }

    /// Returns true if SSH reaches the host within half a second. This is for a host that is probably
    /// down, and that is not needed.
    pub fn is_reachable_at_once(self) -> PlanResult<bool> {
        self.is_reachable_within(std::time::Duration::from_millis(500))
    }

    /// Returns true if SSH reaches the host within `limit`.
    pub fn is_reachable_within(self, limit: std::time::Duration) -> PlanResult<bool> {
        if self.state.is_lost_host(self.name) {
            return Ok(false);
        }
        let text = format!("{limit:?}");
        let key = ["hosts", self.name, "is_reachable_within", &text];
        let host = self.name.to_owned();

        // Thousands of dead hosts must cost the time limit only once.
        let answer = self.state.observe_at_once(&key, async move |reader| {
            let attempt = reader.site.host_within(&host, limit).await;
            Ok(matches!(attempt, Some(Ok(_))))
        });
        answer.copied()
    }

    /// Returns the components of the machine, their supervisors and their configuration.
    pub fn machine(self) -> PlanResult<&'a MachineModel> {
        let machine = self.observe(&["machine"], async |remote| {
            Ok(ObservedMachine(machine::read_machine(remote).await?))
        })?;
        Ok(&machine.0)
    }

    /// Returns the etcd instances of the machine. Its member is that of the cluster `kind`.
    pub fn etcd_instances(self, kind: EtcdClusterKind) -> PlanResult<EtcdInstances> {
        Ok(EtcdInstances::from_machine(self.machine()?.clone(), kind))
    }

    /// Returns `/etc/machine-id`, by which Kubernetes identifies the machine of a node.
    pub fn machine_id(self) -> PlanResult<&'a str> {
        self.observe(&["machine_id"], async |remote| {
            host::read_machine_id(remote).await
        })
        .map(String::as_str)
    }

    /// Returns the hostname in lower case, as a kubelet registers it.
    pub fn hostname(self) -> PlanResult<&'a str> {
        self.observe(&["hostname"], async |remote| {
            host::read_hostname(remote).await
        })
        .map(String::as_str)
    }

    /// Returns the CPU architecture as `uname -m` prints it, such as `x86_64`. Unlike
    /// [`Self::system`] and [`Self::platform`], it needs nothing else of the machine.
    pub fn architecture(self) -> PlanResult<&'a str> {
        self.observe(&["architecture"], async |remote| {
            host::read_architecture(remote).await
        })
        .map(String::as_str)
    }

    /// Returns the phase of a CA rotation that was interrupted before its restarts, followed by the
    /// programs to restart. The list is empty if no rotation has left a restart.
    pub fn due_restarts(self) -> PlanResult<&'a [String]> {
        self.observe(&["due_restarts"], async |remote| {
            RestartMark::Rotation.read(remote).await
        })
        .map(Vec::as_slice)
    }

    /// Returns the IP addresses of all interfaces.
    pub fn addresses(self) -> PlanResult<&'a [String]> {
        self.observe(&["addresses"], async |remote| {
            host::list_addresses(remote).await
        })
        .map(Vec::as_slice)
    }

    /// Returns true if the path exists.
    pub fn has_path(self, path: &str) -> PlanResult<bool> {
        Ok(self.missing_paths(vec![path.to_owned()])?.is_empty())
    }

    /// Returns true if a boot would turn swap on.
    pub fn has_swap_at_boot(self) -> PlanResult<bool> {
        self.observe(&["has_swap_at_boot"], async |remote| {
            Ok(!remote.script(machine::FIND_SWAP_AT_BOOT).await?.is_empty())
        })
        .copied()
    }

    /// Returns the settings that decide whether a newer kubelet starts on the machine.
    pub fn kubelet_setup(self) -> PlanResult<&'a KubeletSetup> {
        self.machine()?;
        self.observe_by_name(&["kubelet_setup"], async |reader, host| {
            let remote = reader.site.host(host).await?;
            KubeletSetup::read(&remote, reader.state.host(host).machine()?).await
        })
    }

    /// Returns true if a kubelet has left files on the machine.
    pub fn has_kubelet(self) -> PlanResult<bool> {
        self.observe(&["has_kubelet"], async |remote| {
            node::has_kubelet_traces(remote).await
        })
        .copied()
    }

    /// Returns true if the kubelet should run but doesn't. This is asked of every node, so it is not
    /// derived from [`Self::machine`], which would keep the files of all machines in memory.
    pub fn has_stopped_kubelet(self) -> PlanResult<bool> {
        self.observe(&["has_stopped_kubelet"], async |remote| {
            Ok(kubelet::find_stopped_unit(remote).await?.is_some())
        })
        .copied()
    }

    /// Returns true if the kubelet trusts none of this cluster's CAs.
    pub fn is_of_other_cluster(self) -> PlanResult<bool> {
        self.observe_by_name(&["is_of_other_cluster"], async |reader, host| {
            let authority = kubelet::read_authority(&reader.site.host(host).await?).await?;
            let trusted = reader.kube().await?.authorities();
            Ok(kubelet::is_of_another_cluster(&authority, trusted))
        })
        .copied()
    }

    /// Returns the directories of Kubernetes that are on a network file system.
    pub fn shared_directories(self) -> PlanResult<&'a [String]> {
        self.observe(&["shared_directories"], async |remote| {
            host::list_shared_directories(remote).await
        })
        .map(Vec::as_slice)
    }

    /// Returns those of the absolute `paths` that are a file or a directory with content.
    pub fn list_with_data<'p>(self, paths: &[&'p str]) -> PlanResult<Vec<&'p str>> {
        if paths.is_empty() {
            return Ok(Vec::new());
        }

        let asked: BTreeSet<String> = paths.iter().map(ToString::to_string).collect();
        let found = self.observe(&["has_data", &format!("{asked:?}")], async move |remote| {
            host::list_with_data(remote, &asked).await
        })?;
        let paths = paths.iter().copied();
        Ok(paths.filter(|path| found.contains(*path)).collect())
    }

    /// Refuses if the host's variable `fence` is missing or invalid. This is a fact, because a report
    /// doesn't have that variable.
    pub fn require_fence_settings(self) -> PlanResult<()> {
        self.observe_by_name(&["fence_settings"], async |reader, host| {
            HostPower::require(&reader.site, host, None).map(drop)
        })
        .copied()
    }

    /// Returns what the host's fence device reports. Refuses if the device controls another machine.
    /// `node` gives the UUID that it must have.
    pub fn fence_device(self, node: Option<&Node>) -> PlanResult<&'a DeviceReading> {
        let key = ["fence_device", node.map_or("no node", node::name)];
        let node = node.cloned();
        let answer = self.observe_by_name(&key, async move |reader, host| {
            let power = HostPower::require(&reader.site, host, node.as_ref())?;
            let _permit = reader.report.fence_permits.acquire().await;
            power.read_device().await
        })?;

        match answer {
            DeviceAnswer::Reading(reading) => Ok(reading),
            DeviceAnswer::OtherMachine(mismatch) => {
                Err(OperationError::from(mismatch.clone()).into())
            }
        }
    }
}
