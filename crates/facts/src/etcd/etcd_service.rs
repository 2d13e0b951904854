//! The facts that operations need to stop, start and copy an etcd member, however it is
//! supervised. The tasks that act on the host are in the role `etcd_service`.

use crate::machine::refuse_obstacles;
use indexmap::IndexMap;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstance, EtcdInstances};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::{ETCD_DATA, ETCD_UNIT, MANIFESTS, MANIFESTS_ASIDE};
use kopsrun_language::value::Value;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::quote_value;
use kopsrun_step_engine::tagged_playbook::vars;
use serde_json::json;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdService {
    /// True if a kubelet runs the member as a static pod.
    pub pod: bool,
    pub instance: EtcdInstance,
}

pub async fn read_instances(host_access: &dyn HostAccess) -> Result<EtcdInstances, OperationError> {
    let instances = EtcdInstances::read(host_access).await;
    instances.map_err(|error| OperationError::from_host_io(host_access.host(), error))
}

impl EtcdService {
    pub fn new(instance: EtcdInstance) -> Self {
        Self {
            pod: instance.state.is_pod(),
            instance,
        }
    }

    /// Reads the host's etcd service. Returns `None` if no etcd was set up on the host.
    pub async fn read(host_access: &dyn HostAccess) -> Result<Option<Self>, OperationError> {
        Self::from_instances(host_access.host(), read_instances(host_access).await?)
    }

    /// Does the same as [`Self::read`] with the `instances` of `host`.
    pub fn from_instances(
        host: &str,
        instances: EtcdInstances,
    ) -> Result<Option<Self>, OperationError> {
        let member = instances.into_member();
        let member = member.map_err(|error| OperationError::from_host_io(host, error))?;
        Ok(member.map(Self::new))
    }

    pub fn unit(&self) -> &str {
        self.instance.state.supervisor.unit().unwrap_or(ETCD_UNIT)
    }

    pub fn image(&self) -> Option<&str> {
        self.instance.state.config.image.as_deref()
    }

    /// Returns whether a systemd unit runs etcd with `docker run`.
    pub fn is_in_docker(&self) -> bool {
        !self.pod && self.image().is_some()
    }

    /// Returns the path of the etcd binary on the host, or `None` if it is in an image.
    pub fn binary(&self) -> Option<String> {
        if self.image().is_some() {
            return None;
        }
        self.instance.state.program_on_host()
    }

    /// Returns the path of the program that the unit starts: the binary, or the script that calls
    /// Docker. `etcdctl` and `etcdutl` are in the same directory.
    pub fn program(&self) -> String {
        let script = || self.instance.state.script.clone();
        let usual = || (!self.pod).then(|| "/usr/local/bin/etcd".to_owned());
        self.binary()
            .or_else(script)
            .or_else(usual)
            .unwrap_or_default()
    }

    pub fn data_dir(&self) -> &str {
        self.instance.settings.data_dir().unwrap_or(ETCD_DATA)
    }

    /// Returns the directory of the write-ahead log, or `None` if it is at its default place in the
    /// data directory.
    pub fn own_wal_dir(&self) -> Option<&str> {
        let usual = format!("{}/member/wal", self.data_dir());
        self.instance
            .settings
            .wal_dir()
            .filter(|path| *path != usual)
    }

    pub fn wal_dir(&self) -> String {
        let usual = || format!("{}/member/wal", self.data_dir());
        self.own_wal_dir().map_or_else(usual, str::to_owned)
    }

    /// Returns the version in the image's tag, or `None` if there is no image or no such tag.
    pub fn version(&self) -> Option<ReleaseVersion> {
        ReleaseVersion::parse_image(self.image()?)
    }

    /// Returns the path and content of each file that starts or configures the member. Omits files
    /// that apply to all services, or that last only until a reboot.
    pub fn files(&self) -> Vec<(String, String)> {
        let files = self.instance.state.files.iter();
        files
            .filter(|(path, _)| !path.starts_with("/run/") && !path.contains("/service.d/"))
            .cloned()
            .collect()
    }

    /// Returns `files` with `settings` applied, and without the settings that were meant for one
    /// start only. The settings are named as environment variables (`ETCD_NAME`).
    pub fn edit_files<'a>(
        &self,
        host: &str,
        files: Vec<(String, String)>,
        settings: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Vec<(String, String)>, OperationError> {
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
            OperationError::new(format!(
                "{host}: etcd's setting {flag} can't be changed where it is set"
            ))
            .hint(format!(
                "write it as a plain value on a line of its own in {}",
                self.instance.configured.file
            ))
        })
    }

    /// Refuses a member that can't be stopped and started safely, and names the obstacle.
    pub fn check_restart(&self, host: &str) -> Result<(), OperationError> {
        refuse_obstacles(host, self.instance.obstacles())
    }

    /// Refuses a member that can't be the template for a new member, and names the obstacle.
    pub fn check_copy(&self, host: &str) -> Result<(), OperationError> {
        let all = self.instance.obstacles().into_iter();
        refuse_obstacles(host, all.filter(|obstacle| obstacle.spoils_copy).collect())
    }

    /// Refuses a member that can't be stopped permanently, and names the obstacle.
    pub fn check_stop(&self, host: &str) -> Result<(), OperationError> {
        let all = self.instance.obstacles().into_iter();
        refuse_obstacles(
            host,
            all.filter(|obstacle| obstacle.prevents_stop).collect(),
        )
    }

    /// Returns the variables of the role `etcd_service`.
    pub fn vars(&self) -> IndexMap<String, Value> {
        let container = if self.pod {
            None
        } else {
            self.instance.state.config.container.as_deref()
        };

        vars([
            ("etcd_pod", json!(self.pod)),
            (
                "etcd_for_events",
                json!(self.instance.cluster_kind() == EtcdClusterKind::Events),
            ),
            ("etcd_unit_name", json!(self.unit())),
            ("etcd_container", json!(container.unwrap_or_default())),
            ("etcd_user", json!(self.instance.state.user)),
            ("etcd_data_dir", json!(self.data_dir())),
            (
                "etcd_wal_dir",
                json!(self.own_wal_dir().unwrap_or_default()),
            ),
            ("etcd_manifests_aside", json!(MANIFESTS_ASIDE)),
        ])
    }

    /// Adds hints to `failure`: where to find etcd's log, and its last lines on the host.
    pub async fn add_log(&self, remote: &RemoteHost, failure: OperationError) -> OperationError {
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
        hints.fold(failure.hint(self.advice()), OperationError::hint)
    }

    /// Returns a hint on where to look if etcd doesn't start or stop.
    pub fn advice(&self) -> String {
        if self.pod {
            return "etcd is a static pod, so check the kubelet and the container: journalctl -u kubelet; crictl ps -a --name etcd; crictl logs ID".to_owned();
        }
        format!(
            "read the etcd log on the hosts: journalctl -u {}",
            quote_value(self.unit().trim_end_matches(".service"))
        )
    }

    /// Returns the failure for a host that lacks the Docker or the kubelet that this etcd needs.
    pub fn refuse_missing_runtime(&self, host: &str) -> OperationError {
        if self.is_in_docker() {
            return OperationError::new(format!("{host} has no Docker to run etcd"))
                .hint("install Docker as the member had it, then run this command again");
        }
        no_kubelet(host)
    }
}

/// Returns the last log lines of the newest container of etcd's static pod.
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

/// Returns the failure for a host that has no kubelet to run etcd's static pod.
pub fn no_kubelet(host: &str) -> OperationError {
    OperationError::new(format!(
        "{host} has no kubelet to run etcd as a static pod"
    ))
    .hint("install and configure the container runtime and the kubelet in the cluster's versions, then run this command again")
    .hint(format!("a kubelet counts only if its staticPodPath is {MANIFESTS}"))
}

/// Returns a sentence for each etcd on the host that belongs to another cluster, such as that of a
/// network add-on.
pub fn describe_other_instances(instances: &EtcdInstances) -> Vec<String> {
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
