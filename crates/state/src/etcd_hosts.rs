//! The facts about the etcd member of one host: its setup, and the data on its disk.

use super::{ClusterHost, ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_backup::snapshot::StoredDatabase;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_cluster::etcd::wal::{WalIdentity, WalPosition};
use kopsrun_cluster::machine::layout::ETCD_DATA;
use kopsrun_facts::api_route::former_address;
use kopsrun_facts::etcd::etcd_service::EtcdService;
use kopsrun_facts::etcd::inspect_member_machine::{MachineInspection, MemberPaths};
use kopsrun_facts::etcd::member_host::{self, RestoreHost, RestoreTools, SettingsSource};
use kopsrun_facts::etcd::stored_data;
use kopsrun_facts::host::find_owning_packages;
use kopsrun_step_engine::OperationError;

/// The reachable hosts, and the others with the reason.
type HostsByReach = (Vec<String>, Vec<(String, OperationError)>);

impl ClusterState {
    /// Returns those of `hosts` that SSH reaches, and the others with the reason.
    pub fn split_reachable(&self, hosts: Vec<String>) -> PlanResult<HostsByReach> {
        let reasons = collect_all(hosts.iter().map(|host| self.host(host).why_unreachable()))?;
        let mut reachable = Vec::new();
        let mut unreachable = Vec::new();
        for (host, reason) in hosts.into_iter().zip(reasons) {
            match reason {
                None => reachable.push(host),
                Some(why) => unreachable.push((host, why)),
            }
        }
        Ok((reachable, unreachable))
    }
}

/// The setup of the member.
impl<'a> ClusterHost<'a> {
    /// Returns the host's member of the cluster `kind`, or `None` if none was set up on it.
    pub fn etcd_service(self, kind: EtcdClusterKind) -> PlanResult<Option<EtcdService>> {
        let instances = self.etcd_instances(kind)?;
        Ok(EtcdService::from_instances(self.name, instances)?)
    }

    /// Returns true if etcd runs, or systemd is about to restart it. It is also true if the machine
    /// can't be read, because nothing may then rely on a stopped etcd.
    pub fn may_run_etcd(self) -> PlanResult<bool> {
        let instances = self.etcd_instances(EtcdClusterKind::Main).attempt()?;
        Ok(instances.ok().is_none_or(|instances| instances.may_run()))
    }

    /// Returns true if the machine is new: no etcd is set up or runs, and the default path has no
    /// data. A machine that can't be read may have data, so it is not new.
    pub fn is_empty_of_etcd(self) -> PlanResult<bool> {
        let has_data = self.has_path(&format!("{ETCD_DATA}/member")).attempt();
        let Ok(instances) = self.etcd_instances(EtcdClusterKind::Main).attempt()? else {
            return Ok(false);
        };
        Ok(has_data? == Ok(false) && instances.member.is_none() && !instances.may_run())
    }

    /// Returns what the machine has at the paths of `service`, which may be from another host.
    pub fn inspect_member(self, service: &EtcdService) -> PlanResult<MachineInspection> {
        let instances = self.etcd_instances(service.instance.cluster_kind())?;
        let paths = MemberPaths::new(&instances, service);

        let key = format!("{} {} {}", paths.data_dir, paths.wal_dir, paths.program);
        let files = self.observe(&["member_files", &key], async move |remote| {
            paths.read(remote).await
        })?;
        Ok(MachineInspection::new(&instances, service, files.clone()))
    }

    /// Returns the sorted names of the packages that have installed one of the `paths`.
    pub fn owning_packages(self, paths: &[&str]) -> PlanResult<&'a [String]> {
        let key = paths.join(" ");
        let paths: Vec<String> = paths.iter().map(ToString::to_string).collect();
        self.observe(&["owning_packages", &key], async move |remote| {
            let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
            find_owning_packages(remote, &paths).await
        })
        .map(Vec::as_slice)
    }

    fn restore_tools(self, service: &EtcdService) -> PlanResult<&'a RestoreTools> {
        let tools_dir = member_host::choose_tools_dir(service);
        let data_dir = service.data_dir().to_owned();
        let key = format!("{tools_dir} {data_dir}");
        self.observe(&["restore_tools", &key], async move |remote| {
            Ok(member_host::find_tools(remote, &tools_dir, &data_dir).await?)
        })
    }

    /// Returns the setup, the programs and the data of the host's member, or `None` if no member of
    /// the cluster `kind` was set up on it.
    pub fn member_host(self, kind: EtcdClusterKind) -> PlanResult<Option<RestoreHost>> {
        let service = self.etcd_service(kind)?;
        let host = service.map(|service| self.member_host_as(service, SettingsSource::Host));
        host.transpose()
    }

    /// Does the same as [`Self::member_host`] for a member that is set up as `service`.
    pub fn member_host_as(
        self,
        service: EtcdService,
        source: SettingsSource,
    ) -> PlanResult<RestoreHost> {
        let tools = self.restore_tools(&service);
        let inspection = self.inspect_member(&service)?;
        let host = RestoreHost::new(self.name, service, source, &inspection, tools?);
        Ok(host?)
    }

    /// Returns the host's member with the identity of its data, or `None` if it has no
    /// identifiable data.
    pub fn member_with_data(
        self,
        kind: EtcdClusterKind,
    ) -> PlanResult<Option<(RestoreHost, WalIdentity)>> {
        let host = self.member_host(kind)?;
        let identity = host.as_ref().and_then(RestoreHost::identify_data);
        Ok(host.zip(identity))
    }

    /// Returns true if etcd can't start, because it listens on an address that the machine no
    /// longer has.
    pub fn has_moved(self, settings: &EtcdSettings) -> PlanResult<bool> {
        let addresses = stored_data::listen_addresses(settings);
        Ok(!self.former_addresses(&addresses)?.is_empty())
    }

    /// Checks like [`Self::has_moved`], but ignores the inventory. The result is reliable enough to
    /// skip a machine, but not to erase its data. No machine is skipped for unreadable addresses.
    pub fn lacks_listen_address(self, settings: &EtcdSettings) -> PlanResult<bool> {
        let listens = stored_data::listen_addresses(settings);
        let actual = self.addresses().attempt()?;
        Ok(actual.is_ok_and(|actual| former_address::has_none_of(actual, &listens)))
    }
}

fn describe_omitted_database(host: &str) -> OperationError {
    OperationError::new(format!(
        "the plan needs the etcd database of {host}, which no report has"
    ))
}

/// The data on the disk, whether or not the member answers.
impl<'a> ClusterHost<'a> {
    /// Returns the size of the member's database in bytes, or 0 if it is missing.
    pub fn database_size(self, member: &RestoreHost) -> PlanResult<u64> {
        let path = member.database_path();
        self.observe(&["database_size", &member.data_dir], async move |remote| {
            Ok(remote.stat(&path).await?.map_or(0, |file| file.size))
        })
        .copied()
    }

    /// Returns the state in the member's database, or why the database is missing or damaged.
    ///
    /// The whole database is downloaded for this, so a report does without it. Ask one host at a
    /// time: the controller may not have the space for several databases.
    pub fn stored_database(
        self,
        member: &RestoreHost,
    ) -> PlanResult<&'a Result<StoredDatabase, String>> {
        self.read_database(&member.data_dir, member.database_path())
    }

    /// Returns the database in one of the directories of [`Self::old_etcd_data`].
    pub fn old_database(self, dir: &str) -> PlanResult<&'a Result<StoredDatabase, String>> {
        self.read_database(dir, format!("{dir}/snap/db"))
    }

    fn read_database(
        self,
        dir: &str,
        path: String,
    ) -> PlanResult<&'a Result<StoredDatabase, String>> {
        // A recording would give a vaguer reason. Only a test has a database beside a recording.
        let whole_key = ["hosts", self.name, "stored_database", dir];
        if self.state.is_recorded() && !self.state.has_fact(&whole_key) {
            return Err(describe_omitted_database(self.name).into());
        }

        let key = ["stored_database", dir];
        self.observe_by_name(&key, async move |reader, host| {
            if reader.state.is_for_report() {
                return Err(describe_omitted_database(host));
            }
            stored_data::database(&reader.site, host, &path).await
        })
    }

    /// Returns the end of the member's raft log.
    pub fn log_position(self, member: &RestoreHost) -> PlanResult<WalPosition> {
        let asked = member.clone();
        let key = ["log_position", &member.service.wal_dir()];
        self.observe(&key, async move |remote| {
            stored_data::position(remote, &asked).await
        })
        .copied()
    }

    /// Returns the path and the size in bytes of each data directory that a restore has moved aside.
    pub fn old_etcd_data(self) -> PlanResult<&'a [(String, u64)]> {
        self.observe(&["old_etcd_data"], async |remote| {
            member_host::list_old_data(remote).await
        })
        .map(Vec::as_slice)
    }
}
