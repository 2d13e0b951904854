//! Inspects a host on which an etcd member is to be restored: its processes, programs and data.

use crate::control_plane;
use crate::etcd::etcd_service::{EtcdService, read_instances};
use crate::etcd::inspect_member_machine::{self, DataDirState, MachineInspection};
use crate::host::{has_path, list_matching};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::etcd::etcd_settings::{self, EtcdSettings, MANIFESTS_ASIDE};
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::MANIFESTS;
use kopsrun_cluster::{RemoteHost, RemoteHostError, quote};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, StepCheck};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The place from which the settings of a member were read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SettingsSource {
    Host,
    /// The host has no etcd settings, so those in the backup set are used.
    BackupSet,
}

/// A host, and the setup of its etcd member.
#[derive(Clone)]
pub struct RestoreHost {
    pub name: String,
    pub settings: EtcdSettings,
    /// True if the host has no etcd settings. They then come from the backup set.
    pub bare: bool,
    pub data_dir: String,
    pub service: EtcdService,
    /// The path of the program that the unit starts. Empty if etcd is a static pod.
    pub program: String,
    /// The version of the etcd that is installed or runs on the host.
    pub version: Option<ReleaseVersion>,
    /// The directory of the restore programs on the host.
    pub tools_dir: String,
    /// The path of `etcdutl` or `etcdctl` on the host. Empty if neither is available.
    pub restorer: String,
    /// The programs to upload, as pairs of a path on the controller and a path on the host.
    pub bring: Vec<(PathBuf, String)>,
    /// The content of the data directory.
    pub data: Option<DataDirState>,
    /// The facts for the rules of a restore. Steps use the fields above.
    pub machine: RestoreMachine,
}

/// Describes a component that still runs on the host or still has an active manifest, or returns
/// `None` if there is none.
///
/// A manifest counts because the kubelet may start its pod at any moment, also during a crash
/// back-off. Without `has_member`, an etcd on the host belongs to another cluster and is ignored.
pub fn describe_running(instances: &EtcdInstances, has_member: bool) -> Option<String> {
    if has_member && instances.may_run() {
        return Some("etcd is running".to_owned());
    }

    let machine = &instances.machine;
    let kinds = ComponentKind::CONTROL_PLANE.into_iter();
    let is_running = |kind: &ComponentKind| {
        machine
            .instances(*kind)
            .any(|state| state.process.is_some())
            || machine
                .unsupervised
                .iter()
                .any(|process| process.program == kind.program())
    };
    if let Some(kind) = kinds.clone().find(is_running) {
        return Some(format!("{} is running", kind.program()));
    }

    let member = if has_member {
        instances.member.as_ref()
    } else {
        None
    };
    let mut all = member
        .into_iter()
        .map(|instance| &instance.state)
        .chain(kinds.flat_map(|kind| machine.instances(kind)));
    let pod = all.find(|state| state.is_pod() && (state.is_enabled || !state.copies.is_empty()))?;
    Some(format!("the {} manifest is active", pod.kind.program()))
}

/// Returns the directory of the restore programs. Those in a pod's image can't be used while the
/// pod is stopped, so they are uploaded as for a host that lacks them.
pub fn choose_tools_dir(service: &EtcdService) -> String {
    if service.pod {
        return MANIFESTS_ASIDE.to_owned();
    }
    let program = service.program();
    let directory = program.rsplit_once('/').map_or("", |(dir, _)| dir);
    directory.to_owned()
}

/// The program with which a host restores a snapshot, and the free space for it.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTools {
    restorer: String,
    /// True if the restore program has the option `--bump-revision`.
    can_bump_revision: bool,
    free: Option<u64>,
}

/// Finds the program in `tools_dir` that restores a snapshot, and the free space for `data_dir`.
pub async fn find_tools(
    remote: &RemoteHost,
    tools_dir: &str,
    data_dir: &str,
) -> Result<RestoreTools, RemoteHostError> {
    let script = format!(
        r#"b={}; d={}
for r in "$b/etcdutl" "$b/etcdctl"; do
  if ETCDCTL_API=3 "$r" snapshot restore --help 2>&1 | grep -q data-dir; then echo "restorer $r"
    ETCDCTL_API=3 "$r" snapshot restore --help 2>&1 | grep -q bump-revision && echo bumps
    break
  fi
done
while [ ! -d "$d" ]; do d=$(dirname "$d"); done
echo "free $(df -Pk "$d" | awk 'NR == 2 {{ print $4 }}')"
exit 0"#,
        quote(tools_dir),
        quote(data_dir)
    );
    remote.script(&script).await.map(|text| read_tools(&text))
}

fn read_tools(text: &str) -> RestoreTools {
    let mut tools = RestoreTools::default();
    for line in text.lines().map(str::trim) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("restorer", path) => tools.restorer = path.to_owned(),
            ("bumps", _) => tools.can_bump_revision = true,
            ("free", kib) => tools.free = kib.parse().ok().map(|kib: u64| kib * 1024),
            _ => {}
        }
    }
    tools
}

impl RestoreHost {
    /// Describes the host `name`, whose member is set up as `service`.
    ///
    /// # Errors
    /// The settings have no peer URL.
    pub fn new(
        name: &str,
        service: EtcdService,
        source: SettingsSource,
        inspection: &MachineInspection,
        tools: &RestoreTools,
    ) -> Result<Self, OperationError> {
        let settings = service.instance.settings.clone();
        let peer_urls = settings.peer_urls();
        if peer_urls.is_empty() {
            // If etcd can't be restarted at all, that is the more useful error.
            service.check_restart(name)?;
            return Err(OperationError::new(format!(
                "{name}: {} doesn't set ETCD_INITIAL_ADVERTISE_PEER_URLS",
                settings.file
            )));
        }

        let version = inspection.program.as_deref();
        let version = version.and_then(ReleaseVersion::parse);
        let version = version.or_else(|| service.version());
        let machine = RestoreMachine {
            place: FutureMember {
                host: name.to_owned(),
                member: settings.name().unwrap_or(name).to_owned(),
                peer_urls,
            },
            // Without a restore program, the host counts as one that has no etcd.
            version: if tools.restorer.is_empty() {
                None
            } else {
                version
            },
            can_bump_revision: tools.can_bump_revision,
            can_run: inspection.has_runtime,
            free: tools.free,
            data: inspection.data,
        };

        Ok(Self {
            name: name.to_owned(),
            settings,
            bare: source == SettingsSource::BackupSet,
            data_dir: service.data_dir().to_owned(),
            program: service.program(),
            version,
            tools_dir: choose_tools_dir(&service),
            restorer: tools.restorer.clone(),
            bring: Vec::new(),
            data: inspection.data,
            machine,
            service,
        })
    }

    /// Returns the member that wrote the data, or `None` if the host has no identifiable data.
    pub fn identify_data(&self) -> Option<WalIdentity> {
        match self.data {
            Some(DataDirState::Of(identity)) => Some(identity),
            _ => None,
        }
    }

    /// Returns the path of the member's database.
    pub fn database_path(&self) -> String {
        super::locate_database(&self.data_dir)
    }

    /// Reads the current state of the data directory. One with only unrelated files counts as
    /// empty, because they don't hinder a restore.
    pub async fn data_now(&self, site: &ClusterSite) -> Result<DataDirState, OperationError> {
        let remote = site.host(&self.name).await?;
        let inspection = inspect_member_machine::inspect_machine(&remote, &self.service).await?;
        Ok(if inspection.has_only_other_files {
            DataDirState::None
        } else {
            inspection.data()
        })
    }

    pub async fn may_run_etcd(&self, site: &ClusterSite) -> Result<bool, OperationError> {
        let remote = site.host(&self.name).await?;
        Ok(read_instances(&remote).await?.may_run())
    }

    /// Returns the member's client and peer URLs that still accept connections from this host.
    pub async fn open_ports(&self, site: &ClusterSite) -> Result<Vec<String>, OperationError> {
        use kopsrun_cluster::host_access::HostAccess;

        let remote = site.host(&self.name).await?;
        let urls = self.settings.client_urls().into_iter();
        let mut open = Vec::new();
        for url in urls.chain(self.settings.peer_urls()) {
            let rest = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
            if let Some((address, port)) = rest.trim_end_matches('/').rsplit_once(':')
                && let Ok(port) = port.parse()
                && remote
                    .connect_port(address.trim_matches(['[', ']']), port)
                    .await
                    .is_ok()
            {
                open.push(url.clone());
            }
        }
        Ok(open)
    }

    pub fn future_member(&self) -> &FutureMember {
        &self.machine.place
    }
}

/// Returns `Done` if no control-plane component is still disabled by a restore, and every
/// expected component runs. A component that another tool has set up again counts as enabled.
pub async fn check_control_plane(
    site: &ClusterSite,
    hosts: &[String],
) -> Result<StepCheck, OperationError> {
    for remote in &super::connect_all(site, hosts).await? {
        if has_stopped_components(remote).await?
            || control_plane::why_not_serving(remote).await?.is_some()
        {
            return Ok(StepCheck::Needed);
        }
    }
    Ok(StepCheck::Done(
        "all control-plane components (if any) are up".to_owned(),
    ))
}

/// Returns the hosts of the members, followed by the control-plane nodes that have no member.
pub fn all_hosts(hosts: &[RestoreHost], control_plane_hosts: &[String]) -> Vec<String> {
    let members = hosts.iter().map(|host| &host.name);
    members.chain(control_plane_hosts).cloned().collect()
}

/// Returns whether a restore has stopped components on the host, and their manifest or unit name is
/// still in `MANIFESTS_ASIDE`.
async fn has_stopped_components(remote: &RemoteHost) -> Result<bool, OperationError> {
    for path in list_matching(remote, MANIFESTS_ASIDE, "*").await? {
        let name = path.rsplit('/').next().unwrap_or_default();
        let is_manifest = name.starts_with("kube-") && name.strip_suffix(".yaml").is_some();
        if name.strip_suffix(".unit").is_some()
            || is_manifest && !has_path(remote, &format!("{MANIFESTS}/{name}")).await?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the path and size in bytes of each old data directory that a restore has moved aside.
pub async fn list_old_data(remote: &RemoteHost) -> Result<Vec<(String, u64)>, OperationError> {
    let settings = etcd_settings::settings(remote).await;
    let settings = settings.map_err(|e| OperationError::from_host_io(&remote.name, e))?;
    let data_dir = settings.as_ref().and_then(EtcdSettings::data_dir);
    let paths = list_matching(
        remote,
        data_dir.unwrap_or("/var/lib/etcd"),
        "member.before-*",
    )
    .await?;
    if paths.is_empty() {
        return Ok(Vec::new());
    }

    let argv: Vec<_> = ["du", "-sk", "--"]
        .into_iter()
        .chain(paths.iter().map(String::as_str))
        .collect();
    let text = remote.query(&argv).await?.output;
    Ok(text
        .lines()
        .filter_map(|line| line.split_once('\t'))
        .filter_map(|(kib, path)| Some((path.to_owned(), kib.parse::<u64>().ok()? * 1024)))
        .collect())
}

/// A member of the cluster that a restore creates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FutureMember {
    /// The name of the host in the inventory.
    pub host: String,
    /// Name of the member.
    pub member: String,
    pub peer_urls: Vec<String>,
}

/// The facts about a host that decide whether a member can be restored on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreMachine {
    /// The name and peer URLs that the member on this host will have.
    pub place: FutureMember,
    /// The version of the etcd on the host, or of the one that will be uploaded.
    pub version: Option<ReleaseVersion>,
    /// True if the host's restore program, or the one that will be uploaded, can raise the
    /// revision.
    pub can_bump_revision: bool,
    /// True if the host has the runtime that etcd needs, such as a kubelet for a static pod.
    pub can_run: bool,
    /// The free bytes on the file system of the data directory, or `None` if unknown.
    pub free: Option<u64>,
    /// The content of the data directory.
    pub data: Option<DataDirState>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_are_read() {
        let tools = read_tools("restorer /usr/local/bin/etcdutl\nbumps\nfree 1024\n");
        assert_eq!(
            tools,
            RestoreTools {
                restorer: "/usr/local/bin/etcdutl".to_owned(),
                can_bump_revision: true,
                free: Some(1 << 20),
            }
        );
        assert_eq!(read_tools("free \n"), RestoreTools::default());
    }
}
