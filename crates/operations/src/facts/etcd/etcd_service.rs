//! What operations need to stop, start and copy a member, whatever supervises it. The role `etcd_service` has the other half.

use crate::engine::StepFailure;
use crate::engine::tagged_playbook::vars;
use crate::facts::machine::refuse_obstacles;
use indexmap::IndexMap;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstance, EtcdInstances};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::{ETCD_DATA, ETCD_UNIT, MANIFESTS, MANIFESTS_ASIDE};
use kopsrun_language::value::Value;
use serde_json::json;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EtcdService {
    /// A kubelet runs it.
    pub(crate) pod: bool,
    pub(crate) instance: EtcdInstance,
}

pub(crate) async fn read_instances(
    host_access: &dyn HostAccess,
) -> Result<EtcdInstances, StepFailure> {
    let instances = EtcdInstances::read(host_access).await;
    instances.map_err(|error| StepFailure::from_host_io(host_access.host(), error))
}

impl EtcdService {
    pub(crate) fn new(instance: EtcdInstance) -> Self {
        Self {
            pod: instance.state.is_pod(),
            instance,
        }
    }

    /// None: no etcd was set up there.
    pub(crate) async fn read(host_access: &dyn HostAccess) -> Result<Option<Self>, StepFailure> {
        let member = read_instances(host_access).await?.into_member();
        let member =
            member.map_err(|error| StepFailure::from_host_io(host_access.host(), error))?;
        Ok(member.map(Self::new))
    }

    pub(crate) fn unit(&self) -> &str {
        self.instance.state.supervisor.unit().unwrap_or(ETCD_UNIT)
    }

    pub(crate) fn image(&self) -> Option<&str> {
        self.instance.state.config.image.as_deref()
    }

    /// A unit runs it with `docker run`.
    pub(crate) fn is_in_docker(&self) -> bool {
        !self.pod && self.image().is_some()
    }

    /// The etcd binary on the host. None: it lies in an image.
    pub(crate) fn binary(&self) -> Option<String> {
        self.instance
            .state
            .program_on_host()
            .filter(|_| self.image().is_none())
    }

    /// What a unit starts in the end: the binary, or the script that calls Docker. `etcdctl` and `etcdutl` lie beside it.
    pub(crate) fn program(&self) -> String {
        let script = || self.instance.state.script.clone();
        let usual = || (!self.pod).then(|| "/usr/local/bin/etcd".to_owned());
        self.binary()
            .or_else(script)
            .or_else(usual)
            .unwrap_or_default()
    }

    pub(crate) fn data_dir(&self) -> &str {
        self.instance.settings.data_dir().unwrap_or(ETCD_DATA)
    }

    /// None: the write-ahead log is at its usual place in the data directory.
    pub(crate) fn own_wal_dir(&self) -> Option<&str> {
        let usual = format!("{}/member/wal", self.data_dir());
        self.instance
            .settings
            .wal_dir()
            .filter(|path| *path != usual)
    }

    pub(crate) fn wal_dir(&self) -> String {
        let usual = || format!("{}/member/wal", self.data_dir());
        self.own_wal_dir().map_or_else(usual, str::to_owned)
    }

    /// What its image is called after.
    pub(crate) fn version(&self) -> Option<ReleaseVersion> {
        let name = self.image()?.split('@').next()?;
        ReleaseVersion::parse(name.rsplit_once(':')?.1)
    }

    /// The files that start and configure it, without those that hold for all services or only until a reboot.
    pub(crate) fn files(&self) -> Vec<(String, String)> {
        let files = self.instance.state.files.iter();
        files
            .filter(|(path, _)| !path.starts_with("/run/") && !path.contains("/service.d/"))
            .cloned()
            .collect()
    }

    /// `files` with these settings, named as variables (`ETCD_NAME`), and without those that were meant for one start.
    pub(crate) fn edit_files<'a>(
        &self,
        host: &str,
        files: Vec<(String, String)>,
        settings: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Vec<(String, String)>, StepFailure> {
        let set = settings.into_iter().map(|(name, value)| {
            (
                name.trim_start_matches("ETCD_").to_owned(),
                Some(value.to_owned()),
            )
        });
        let removed = self
            .instance
            .one_start_settings()
            .map(|name| (name.clone(), None));
        let wanted: Vec<_> = set.chain(removed).collect();
        self.instance.edit_files(files, &wanted).map_err(|flag| {
            StepFailure::new(format!(
                "{host}: etcd's setting {flag} can't be changed where it is set"
            ))
            .hint(format!(
                "write it as a plain value on a line of its own in {}",
                self.instance.configured.file
            ))
        })
    }

    /// Refuses by name what would go wrong when this member stops and starts.
    pub(crate) fn check_restart(&self, host: &str) -> Result<(), StepFailure> {
        refuse_obstacles(host, self.instance.obstacles())
    }

    /// The same for making a new member like this one.
    pub(crate) fn check_copy(&self, host: &str) -> Result<(), StepFailure> {
        let all = self.instance.obstacles().into_iter();
        refuse_obstacles(host, all.filter(|one| one.spoils_copy).collect())
    }

    /// The same for stopping it for good.
    pub(crate) fn check_stop(&self, host: &str) -> Result<(), StepFailure> {
        let all = self.instance.obstacles().into_iter();
        refuse_obstacles(host, all.filter(|one| one.prevents_stop).collect())
    }

    /// The variables of the role `etcd_service`.
    pub(crate) fn vars(&self) -> IndexMap<String, Value> {
        let container = self.instance.state.config.container.as_deref();
        vars([
            ("etcd_pod", json!(self.pod)),
            (
                "etcd_for_events",
                json!(self.instance.cluster_kind() == EtcdClusterKind::Events),
            ),
            ("etcd_unit_name", json!(self.unit())),
            (
                "etcd_container",
                json!(container.filter(|_| !self.pod).unwrap_or_default()),
            ),
            ("etcd_user", json!(self.instance.state.user)),
            ("etcd_data_dir", json!(self.data_dir())),
            (
                "etcd_wal_dir",
                json!(self.own_wal_dir().unwrap_or_default()),
            ),
            ("etcd_manifests_aside", json!(MANIFESTS_ASIDE)),
        ])
    }

    /// Adds hints: where to look, and the last lines of its log on that host.
    pub(crate) async fn add_log(&self, remote: &RemoteHost, failure: StepFailure) -> StepFailure {
        let log = if self.pod {
            read_pod_log(remote).await
        } else {
            let argv = [
                "journalctl",
                "-u",
                self.unit(),
                "-n",
                "5",
                "-o",
                "cat",
                "--no-pager",
            ];
            remote.command(&argv).await.ok()
        };
        let log = log.unwrap_or_default();
        let hints = log.lines().map(|line| format!("etcd log: {line:.500}"));
        hints.fold(failure.hint(self.advice()), StepFailure::hint)
    }

    /// Where a person looks when it doesn't start or end.
    pub(crate) fn advice(&self) -> String {
        if self.pod {
            return "etcd is a static pod, so check the kubelet and the container: journalctl -u kubelet; crictl ps -a --name etcd; crictl logs ID".to_owned();
        }
        format!(
            "read the etcd log on the hosts: journalctl -u {}",
            self.unit().trim_end_matches(".service")
        )
    }

    /// For a host that lacks what would run this etcd.
    pub(crate) fn refuse_missing_runtime(&self, host: &str) -> StepFailure {
        if self.is_in_docker() {
            return StepFailure::new(format!("{host} has no Docker to run etcd"))
                .hint("install Docker as the member had it, then run this command again");
        }
        no_kubelet(host)
    }
}

/// The last lines of the newest container of etcd's static pod.
async fn read_pod_log(remote: &RemoteHost) -> Option<String> {
    let pattern = "*/kube-system_etcd-*/etcd/*.log";
    let argv = [
        "find",
        "/var/log/pods/",
        "-path",
        pattern,
        "-printf",
        r"%T@ %p\n",
    ];
    let logs = remote.query(&argv).await.ok()?.output;
    let (_, newest) = logs.lines().max()?.split_once(' ')?;
    remote
        .command(&["tail", "-n", "5", "--", newest])
        .await
        .ok()
}

/// Without one, nobody runs a static pod.
pub(crate) fn no_kubelet(host: &str) -> StepFailure {
    StepFailure::new(format!(
        "{host} has no kubelet to run etcd as a static pod"
    ))
    .hint("install the container runtime and the kubelet as on the other control-plane nodes, then run this command again")
    .hint(format!("a kubelet counts only if its staticPodPath is {MANIFESTS}"))
}

/// A sentence for each etcd of the host that belongs to another cluster, such as a network add-on's.
pub(crate) fn describe_other_instances(instances: &EtcdInstances) -> Vec<String> {
    let describe = |other: &EtcdInstance| {
        format!(
            "{} is an etcd of another cluster: it is not backed up, restored, upgraded or replaced",
            other.state.supervisor
        )
    };
    let others = instances.others.iter();
    let others = others.filter(|other| other.cluster_kind() == EtcdClusterKind::Main);
    others.map(describe).collect()
}
