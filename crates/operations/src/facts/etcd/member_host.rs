//! One host on which a member is to live: what runs and lies there.

use crate::engine::{StepCheck, StepFailure};
use crate::facts::control_plane;
use crate::facts::etcd::etcd_service::{EtcdService, read_instances};
use crate::facts::etcd::inspect_machine::{self, DataDirState};
use crate::facts::host::{has_path, list_matching};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::etcd::etcd_settings::{self, EtcdSettings, MANIFESTS_ASIDE};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::MANIFESTS;
use kopsrun_cluster::{RemoteHost, RemoteHostError, quote};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// A host and how its member is set up.
pub(crate) struct RestoreHost {
    pub(crate) remote: RemoteHost,
    pub(crate) settings: EtcdSettings,
    /// The settings aren't on the host: they come from the set, as everything else does.
    pub(crate) bare: bool,
    pub(crate) data_dir: String,
    pub(crate) service: EtcdService,
    /// What its unit starts in the end; empty where etcd is a static pod, whose image has it.
    pub(crate) program: String,
    /// Of the etcd that lies or runs there.
    pub(crate) version: Option<ReleaseVersion>,
    /// Where the programs that restore are on the host.
    pub(crate) beside: String,
    /// `etcdutl` or `etcdctl` there.
    pub(crate) restorer: String,
    /// Programs of this machine and their places there.
    pub(crate) bring: Vec<(PathBuf, String)>,
    /// Whose data lie there.
    pub(crate) data: Option<DataDirState>,
    pub(crate) machine: RestoreMachine,
}

/// Something that still runs there, or has a manifest: a kubelet may start that at any moment, also when it pauses after a crash.
/// An etcd on a host without a member is another cluster's.
pub(crate) fn describe_running(instances: &EtcdInstances, has_member: bool) -> Option<String> {
    if has_member && instances.may_run() {
        return Some("etcd is running".to_owned());
    }
    let machine = &instances.machine;
    let kinds = ComponentKind::CONTROL_PLANE.into_iter();
    let is_running = |kind: &ComponentKind| {
        machine.instances(*kind).any(|one| one.process.is_some())
            || machine
                .unsupervised
                .iter()
                .any(|one| one.program == kind.program())
    };
    if let Some(kind) = kinds.clone().find(is_running) {
        return Some(format!("{} is running", kind.program()));
    }
    let member = instances.member.iter().filter(|_| has_member);
    let mut all = member
        .map(|one| &one.state)
        .chain(kinds.flat_map(|kind| machine.instances(kind)));
    let pod = all.find(|one| one.is_pod() && (one.is_enabled || !one.copies.is_empty()))?;
    Some(format!("the {} manifest is active", pod.kind.program()))
}

pub(crate) async fn read_member_host(
    remote: &RemoteHost,
    service: EtcdService,
    bare: bool,
) -> Result<RestoreHost, StepFailure> {
    let (settings, program) = (service.instance.settings.clone(), service.program());
    let data_dir = service.data_dir().to_owned();
    let there = inspect_machine::inspect_machine(remote, &service).await?;
    // What a pod's image has can't be used while the pod stands still: it is brought, as on a host that lacks it.
    let beside = if service.pod {
        MANIFESTS_ASIDE
    } else {
        program.rsplit_once('/').map_or("", |(dir, _)| dir)
    }
    .to_owned();
    let tools = tools(remote, &beside, &data_dir).await?;
    let member = settings.name().unwrap_or(&remote.name).to_owned();
    let peer_urls = settings.peer_urls();
    if peer_urls.is_empty() {
        service.check_restart(&remote.name)?;
        return Err(StepFailure::new(format!(
            "{}: {} doesn't set ETCD_INITIAL_ADVERTISE_PEER_URLS",
            remote.name, settings.file
        )));
    }
    let version = there.program.as_deref().and_then(ReleaseVersion::parse);
    let version = version.or_else(|| service.version());
    Ok(RestoreHost {
        machine: RestoreMachine {
            place: FutureMember {
                host: remote.name.clone(),
                member,
                peer_urls,
            },
            version: version.filter(|_| !tools.restorer.is_empty()),
            bumps: tools.bumps,
            can_run: there.has_runtime,
            free: tools.free,
            data: there.data,
        },
        data: there.data,
        remote: remote.clone(),
        service,
        version,
        beside,
        restorer: tools.restorer,
        bring: Vec::new(),
        settings,
        bare,
        data_dir,
        program,
    })
}

#[derive(Debug, Default, PartialEq, Eq)]
struct RestoreTools {
    restorer: String,
    bumps: bool,
    free: Option<u64>,
}

/// What turns a snapshot into data, and how much room there is.
async fn tools(
    remote: &RemoteHost,
    beside: &str,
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
        quote(beside),
        quote(data_dir)
    );
    remote.script(&script).await.map(|text| read_tools(&text))
}

fn read_tools(text: &str) -> RestoreTools {
    let mut tools = RestoreTools::default();
    for line in text.lines().map(str::trim) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("restorer", path) => tools.restorer = path.to_owned(),
            ("bumps", _) => tools.bumps = true,
            ("free", kib) => tools.free = kib.parse().ok().map(|kib: u64| kib * 1024),
            _ => {}
        }
    }
    tools
}

impl RestoreHost {
    /// Whose data lie there now. Other files in the directory are not in the way of a restore.
    pub(crate) async fn data_now(&self) -> Result<DataDirState, StepFailure> {
        let look = inspect_machine::inspect_machine(&self.remote, &self.service).await?;
        Ok(if look.has_only_other_files {
            DataDirState::None
        } else {
            look.data()
        })
    }

    pub(crate) async fn may_run_etcd(&self) -> Result<bool, StepFailure> {
        Ok(read_instances(&self.remote).await?.may_run())
    }

    /// Ports of the member on which somebody still listens, as this host sees it.
    pub(crate) async fn open_ports(&self) -> Vec<String> {
        use kopsrun_cluster::host_access::HostAccess;
        let urls = self.settings.client_urls().into_iter();
        let mut open = Vec::new();
        for url in urls.chain(self.settings.peer_urls()) {
            let rest = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
            if let Some((address, port)) = rest.trim_end_matches('/').rsplit_once(':')
                && let Ok(port) = port.parse()
                && self
                    .remote
                    .connect_port(address.trim_matches(['[', ']']), port)
                    .await
                    .is_ok()
            {
                open.push(url.clone());
            }
        }
        open
    }

    pub(crate) fn place(&self) -> &FutureMember {
        &self.machine.place
    }
}

/// Done: no part of the control plane is kept from starting, and all that should run do. One that others have set up anew since
/// isn't kept.
pub(crate) async fn check_control_plane(remotes: &[RemoteHost]) -> Result<StepCheck, StepFailure> {
    for remote in remotes {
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

/// The hosts of members, and the control-plane nodes apart from them.
pub(crate) fn all_remotes(
    hosts: &[RestoreHost],
    control_plane_hosts: &[RemoteHost],
) -> Vec<RemoteHost> {
    hosts
        .iter()
        .map(|host| &host.remote)
        .chain(control_plane_hosts)
        .cloned()
        .collect()
}

/// A restore has stopped them, and left a manifest or a unit's name aside.
async fn has_stopped_components(remote: &RemoteHost) -> Result<bool, StepFailure> {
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

/// Old data that restores have moved aside there, and how many bytes each holds.
pub(crate) async fn list_old_data(remote: &RemoteHost) -> Result<Vec<(String, u64)>, StepFailure> {
    let settings = etcd_settings::settings(remote).await;
    let settings = settings.map_err(|e| StepFailure::from_host_io(&remote.name, e))?;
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
    let argv = ["du", "-sk", "--"]
        .into_iter()
        .chain(paths.iter().map(String::as_str));
    let text = remote.query(&Vec::from_iter(argv)).await?.output;
    Ok(text
        .lines()
        .filter_map(|line| line.split_once('\t'))
        .filter_map(|(kib, path)| Some((path.to_owned(), kib.parse::<u64>().ok()? * 1024)))
        .collect())
}

/// A member of the cluster to be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FutureMember {
    /// Name in the inventory.
    pub host: String,
    /// Name of the member.
    pub member: String,
    pub peer_urls: Vec<String>,
}

/// A host on which a member is to live.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreMachine {
    pub place: FutureMember,
    /// Of the program there, or of the one that will be brought.
    pub version: Option<ReleaseVersion>,
    /// The program there, or the one that will be brought, can raise the revision while restoring.
    pub bumps: bool,
    /// What runs etcd is there: for a static pod, a kubelet.
    pub can_run: bool,
    /// Free bytes where the data go; none: not known.
    pub free: Option<u64>,
    /// Whose data lie there.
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
                bumps: true,
                free: Some(1 << 20),
            }
        );
        assert_eq!(read_tools("free \n"), RestoreTools::default());
    }
}
