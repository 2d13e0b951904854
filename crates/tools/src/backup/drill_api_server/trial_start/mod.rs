//! The trial start runs the API server, controller manager and scheduler with their future version
//! and settings, on a copy of the cluster's data.
//!
//! They run on a control-plane node, with its flags and files, in a network namespace that has only
//! loopback. The live etcd is never used, because an API server writes to etcd when it starts.
//!
//! The API server signs tokens with the cluster's key, and runs without admission policies. So only
//! root can reach it: through a Unix socket in the private directory, never through a port.

mod command;
mod objects;
mod programs;

use super::etcd_directory::EtcdDirectory;
use super::{ApiDrillError, launch};
use crate::backup::{drill_host, snapshot};
use futures::future::BoxFuture;
use kopsrun_backup::{BackupSet, PlainFile};
use kopsrun_cluster::etcd::temporary_etcd::NodeEtcd;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::{KubeClient, KubeIdentity};
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind, MachineModel};
use kopsrun_cluster::{ReleaseVersion, RemoteHost, quote};
use kopsrun_connection::HostTunnel;
use kopsrun_facts::api_requests::ClientCredentials;
use kopsrun_facts::api_resources::list_resources;
use kopsrun_facts::backup_catalog::HistoryCheck;
use kopsrun_facts::configuration::pod::{list_probes, read_config};
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::controllers;
use kopsrun_facts::encryption::NodeEncryption;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node::{self, api};
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;
use kopsrun_step_engine::wording::{count_of, describe_last_error};
use kopsrun_step_engine::{OperationError, WaitControl, groups, pause};
use programs::TrialProgram;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The limits of a trial start, as a sentence for the plan and the result.
pub const NOT_SHOWN: &str = "a trial start can't show webhooks, aggregated APIs, identity providers, kubelets, or network and storage drivers";
/// The reason for no trial start if no host is both a control-plane node and an etcd member.
pub const NO_HOST: &str = "no control-plane node has etcd's programs";
const PAUSE: Duration = Duration::from_millis(300);
/// The time for the API server to become ready. One second per MiB of the snapshot is added.
const START_LIMIT: Duration = Duration::from_secs(180);
/// The time that the components must keep running after they begin to serve. A controller manager
/// starts its controllers only then.
const MIN_UPTIME: Duration = Duration::from_secs(5);
/// The time for the API server to load the RBAC rules.
const RBAC_LIMIT: Duration = Duration::from_secs(5);

/// The differences from the running control plane.
#[derive(Default)]
pub struct TrialChange {
    pub version: Option<ReleaseVersion>,
    /// New static pod manifests. A component without one keeps its settings.
    pub manifests: BTreeMap<ComponentKind, Json>,
    pub files: Vec<FileUpdate>,
}

struct TrialComponent {
    kind: ComponentKind,
    config: ComponentConfig,
    program: TrialProgram,
}

/// A prepared trial start, with its host and its programs.
pub struct TrialStart {
    host: String,
    components: Vec<TrialComponent>,
    change: TrialChange,
}

/// A snapshot on the controller.
struct TrialData<'a> {
    file: &'a Path,
    size: u64,
    etcd_version: &'a str,
    resources: &'a BTreeMap<String, u64>,
}

impl From<ApiDrillError> for OperationError {
    fn from(error: ApiDrillError) -> Self {
        match error {
            ApiDrillError::Unavailable(why) => Self::new(why),
            ApiDrillError::Failed(failure) => failure,
        }
    }
}

/// `backup drill --to`: runs a trial start of another version on the data of a set. Returns a
/// sentence about what has worked.
///
/// # Errors
/// No host can run the trial start, or it has failed.
pub async fn try_version(
    site: &ClusterSite,
    set: &BackupSet,
    version: ReleaseVersion,
    wait: WaitControl<'_>,
) -> Result<String, OperationError> {
    let stored = set.manifest.snapshot.as_ref();
    let stored =
        stored.ok_or_else(|| OperationError::new("the backup set has no etcd snapshot"))?;

    let trial = prepare_for_version(site, version).await?;

    let file = snapshot::open(set, stored, &site.backup_keys)?;
    let data = TrialData {
        file: file.path(),
        size: stored.size,
        etcd_version: &stored.etcd_version,
        resources: &stored.summary.resources,
    };
    Box::pin(trial.run_with(site, &data, wait)).await
}

/// Prepares a trial start of `version` on the first control-plane node that can run one.
///
/// # Errors
/// No node can. The message has the reason of the last one that was tried.
async fn prepare_for_version(
    site: &ClusterSite,
    version: ReleaseVersion,
) -> Result<TrialStart, OperationError> {
    let prepare = async |host: &str| {
        let remote = site.host(host).await?;
        let uses_kms = NodeEncryption::read(&remote).await?.uses_kms();
        let change = TrialChange {
            version: Some(version),
            ..TrialChange::default()
        };
        TrialStart::new(site, host, &read_machine(&remote).await?, uses_kms, change)
    };

    let mut why = NO_HOST.to_owned();
    let hosts = groups::control_plane_hosts(site);
    for host in hosts.iter().filter(|host| groups::is_member(site, host)) {
        match prepare(host).await {
            Ok(trial) => return Ok(trial),
            Err(failure) => why = failure.message,
        }
    }
    Err(OperationError::new(why))
}

impl TrialStart {
    /// Prepares a trial start on a control-plane host that is an etcd member.
    ///
    /// # Errors
    /// The host can't run one.
    pub fn new(
        site: &ClusterSite,
        host: &str,
        machine: &MachineModel,
        uses_kms: bool,
        change: TrialChange,
    ) -> Result<Self, OperationError> {
        if uses_kms {
            return Err(OperationError::new(
                "the API server needs its KMS plugin, which a trial start never calls",
            ));
        }

        let mut components = Vec::new();
        for kind in ComponentKind::CONTROL_PLANE {
            let name = kind.program();
            let state = machine
                .component(kind)
                .filter(|state| state.unresolved.is_none());
            let state = state.ok_or_else(|| {
                OperationError::new(format!("the flags of {name} on {host} are unknown"))
            })?;
            let config = change
                .manifests
                .get(&kind)
                .map_or_else(|| state.config.clone(), |pod| read_config(pod, kind));
            let programs = site.variable(host, variables::KUBERNETES_PROGRAMS)?;
            let program = TrialProgram::find(programs.as_deref(), state, &config, change.version);
            let program = program.ok_or_else(|| {
                OperationError::new(format!("`kubernetes_programs` has no {name} for {host}"))
            })?;
            components.push(TrialComponent {
                kind,
                config,
                program,
            });
        }

        Ok(Self {
            host: host.to_owned(),
            components,
            change,
        })
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    /// Runs the trial start on a new snapshot. Returns a sentence about what has worked.
    ///
    /// # Errors
    /// A component exits or refuses a request, or the node lacks the resources for a trial start.
    pub async fn run(
        &self,
        site: &ClusterSite,
        wait: WaitControl<'_>,
    ) -> Result<String, OperationError> {
        let (etcd, source) =
            snapshot::choose(site, HistoryCheck::OnController, &kopsrun_journal::NullSink).await?;
        let (file, into) = PlainFile::create(&site.backups)?;
        let failed = |why: &dyn std::fmt::Display| {
            OperationError::new(format!("no snapshot can be taken: {why}"))
        };
        let mut into = tokio::fs::File::from_std(into);
        let taken = etcd.snapshot(&source.member, &mut into, &|_, _| {}).await;
        taken.map_err(|why| failed(&why))?;
        let checked = kopsrun_backup::snapshot::check(file.path()).map_err(|why| failed(&why))?;

        let data = TrialData {
            file: file.path(),
            size: checked.size,
            etcd_version: &source.etcd_version,
            resources: &checked.summary.resources,
        };
        Box::pin(self.run_with(site, &data, wait)).await
    }

    async fn run_with(
        &self,
        site: &ClusterSite,
        data: &TrialData<'_>,
        wait: WaitControl<'_>,
    ) -> Result<String, OperationError> {
        let version = ReleaseVersion::parse(data.etcd_version).unwrap_or_default();
        let remote = site.host(&self.host).await?;
        let etcd = drill_host::on_node(site, version, None, None, Some(&remote), wait.sink).await;
        let mut etcd = etcd.ok_or_else(|| {
            OperationError::new(format!(
                "{} has no etcd {version} with etcdctl",
                self.host()
            ))
        })?;

        let directory = EtcdDirectory::on_node(&etcd);
        let work = async {
            launch::check_memory(&directory, data.size).await?;
            etcd.start(data.file).await?;
            tokio::select! {
                result = Box::pin(self.try_components(site, &etcd, data, wait)) => result,
                never = launch::keep_alive(&directory) => match never {},
            }
        };
        let result = work.await;
        etcd.stop().await;
        result
    }

    /// Starts the components on the restored etcd, and checks requests, controllers and objects.
    async fn try_components(
        &self,
        site: &ClusterSite,
        etcd: &NodeEtcd,
        data: &TrialData<'_>,
        wait: WaitControl<'_>,
    ) -> Result<String, OperationError> {
        let directory = EtcdDirectory::on_node(etcd);
        let live = node::open(site).await?;
        let nodes = live.nodes().await?;
        let credentials = ClientCredentials::read(
            &live,
            &etcd.remote,
            node::find(site, &nodes, self.host()).map(node::name),
        )
        .await?;

        let version = self.write_files(etcd, &directory).await?;
        let limit = START_LIMIT + Duration::from_secs(data.size >> 20);
        let trial = self.start_api_server(etcd, &directory, limit, wait).await?;
        directory
            .run_script(": >kube-controller-manager.go; : >kube-scheduler.go")
            .await?;

        let probe = async || Ok(self.try_requests(&trial, &credentials).await);
        wait.until(
            "requests to the trial start",
            PAUSE,
            RBAC_LIMIT,
            probe,
            OperationError::new,
        )
        .await?;

        self.wait_until_serving(&directory, wait).await?;
        let serving_since = Instant::now();

        let served = list_resources(&live).await?;
        let stay_up = async {
            while serving_since.elapsed() < MIN_UPTIME {
                pause("the trial start to stay up", PAUSE).await;
                self.require_running(&directory).await?;
            }
            Ok(())
        };
        let read_objects = async {
            controllers::prove_deployments(&trial, limit / 3, wait).await?;
            let is_upgrade = self.change.version.is_some();
            objects::check(&trial, &served, data.resources, is_upgrade).await
        };
        let read = tokio::try_join!(stay_up, read_objects);
        // Report an exited component first: it explains more than the missing pod does.
        self.require_running(&directory).await?;
        let read = read?.1;

        let read = if read > 0 {
            format!(", and read {}", count_of(read, "object"))
        } else {
            String::new()
        };
        Ok(format!(
            "the control plane of v{version} started with the flags of {}{read}",
            self.host()
        ))
    }

    /// Waits until the controller manager and the scheduler serve their ports.
    async fn wait_until_serving(
        &self,
        directory: &EtcdDirectory,
        wait: WaitControl<'_>,
    ) -> Result<(), OperationError> {
        let script =
            "grep -ls 'Serving securely' kube-controller-manager.log kube-scheduler.log | wc -l";
        let mut waiting = wait.begin("the controller manager and the scheduler of the trial start");
        // A component that serves no port never logs that line, so the wait has a limit.
        while waiting.duration() <= MIN_UPTIME * 6 {
            waiting.pause(PAUSE, "").await?;
            self.require_running(directory).await?;
            if directory.run_script(script).await?.trim() == "2" {
                break;
            }
        }
        Ok(())
    }

    /// Puts the files, programs and scripts into the directory. Returns the programs' version.
    async fn write_files(
        &self,
        etcd: &NodeEtcd,
        directory: &EtcdDirectory,
    ) -> Result<ReleaseVersion, OperationError> {
        directory
            .write_private("functions.sh", include_bytes!("functions.sh"))
            .await?;
        let mut files = self.change.files.clone();
        files.retain(|file| file.after.is_some());
        for (index, content) in files
            .iter()
            .filter_map(|file| file.after.as_ref())
            .enumerate()
        {
            directory
                .write_private(&format!("file.{index}"), content.expose())
                .await?;
        }

        let mut version = ReleaseVersion::default();
        for TrialComponent {
            kind,
            config,
            program,
        } in &self.components
        {
            version = program.provide(etcd, *kind).await?;
            if let Some(wanted) = self.change.version.filter(|wanted| *wanted != version) {
                return Err(OperationError::new(format!(
                    "the {} for v{wanted} is v{version}",
                    kind.program()
                )));
            }
            let script = command::write_script(*kind, config, version.minor, &files);
            directory
                .write_private(&format!("{}.run", kind.program()), script.as_bytes())
                .await?;
        }
        Ok(version)
    }

    /// Starts the API server in its namespaces, and returns a client once it is ready.
    async fn start_api_server(
        &self,
        etcd: &NodeEtcd,
        directory: &EtcdDirectory,
        limit: Duration,
        wait: WaitControl<'_>,
    ) -> Result<KubeClient, OperationError> {
        let names = ComponentKind::CONTROL_PLANE
            .map(ComponentKind::program)
            .join(" ");
        directory.run_script(": >kube-apiserver.go").await?;

        let socket = format!("{}/api.socket", etcd.dir);
        let command = format!(
            "systemd-socket-activate --listen {} unshare --net --mount --pid --fork --kill-child --mount-proc \
             sh -c '. ./functions.sh; serve {names}'",
            quote(&socket)
        );
        launch::supervise(directory, &command).await?;

        let access = Arc::new(TrialAccess {
            remote: etcd.remote.clone(),
            socket,
        });
        let probe = async || {
            self.require_running(directory).await?;
            Ok(match KubeClient::open(vec![access.clone()]).await {
                Ok(kube) => api::readiness_of(&kube).await.map(|()| kube),
                Err(why) if why.code() == 401 => {
                    return Err(OperationError::new(format!(
                        "the administrator would be locked out: {why}"
                    )));
                }
                Err(_) => Err("it doesn't answer yet".to_owned()),
            })
        };
        let on_timeout = |why| {
            OperationError::new(format!(
                "the API server isn't ready after {} s: {why}",
                limit.as_secs()
            ))
        };
        wait.until(
            "the API server of the trial start",
            PAUSE,
            limit,
            probe,
            on_timeout,
        )
        .await
    }

    async fn try_requests(
        &self,
        trial: &KubeClient,
        credentials: &ClientCredentials,
    ) -> Result<(), String> {
        credentials.try_requests(trial).await?;
        let manifest = self.change.manifests.get(&ComponentKind::ApiServer);
        let anonymous = trial
            .with_identity(&KubeIdentity::Anonymous)
            .map_err(|why| why.to_string())?;
        for probe in manifest.map(list_probes).unwrap_or_default() {
            anonymous.text(&probe.path).await.map_err(|why| {
                format!(
                    "the kubelet would kill the API server, because its probes are anonymous: {why}"
                )
            })?;
        }
        Ok(())
    }

    /// Fails if a component has exited, with the last error from its log.
    async fn require_running(&self, directory: &EtcdDirectory) -> Result<(), OperationError> {
        let script = r#"for name in kube-apiserver kube-controller-manager kube-scheduler api; do
            [ ! -s $name.ended ] || { echo $name; cat $name.ended; tail -n 2000 $name.log; break; }; done"#;
        let output = directory.run_script(script).await?;
        let parts: Vec<_> = output.splitn(3, '\n').collect();
        Err(OperationError::new(match parts[..] {
            [""] | [] => return Ok(()),
            [_, "137", ..] => launch::KILLED.to_owned(),
            ["api", _, log] => format!(
                "{} can't make the namespaces of a trial start: {}",
                self.host(),
                describe_last_error(log)
            ),
            [name, _, log] => format!("{name} would not start: {}", describe_last_error(log)),
            _ => "a component has ended without a word".to_owned(),
        }))
    }
}

/// An adapter through which `KubeClient` sees the trial start's API server as the host's own.
struct TrialAccess {
    remote: RemoteHost,
    socket: String,
}

impl HostAccess for TrialAccess {
    fn host(&self) -> &str {
        &self.remote.name
    }

    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>> {
        self.remote.read(path)
    }

    fn connect_port<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<HostTunnel>> {
        let connect = self
            .remote
            .link
            .connect_socket(&self.socket, self.remote.escalate.clone());
        Box::pin(async { connect.await.map_err(io::Error::other) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_cluster::machine::{ComponentState, ComponentSupervisor};
    use kopsrun_step_engine::test_cluster::TestCluster;

    /// Returns a machine on which systemd runs the control plane.
    fn make_machine() -> MachineModel {
        let units = ComponentKind::CONTROL_PLANE.map(|kind| ComponentState {
            kind,
            supervisor: ComponentSupervisor::Unit(format!("{}.service", kind.program())),
            config: ComponentConfig::default(),
            process: None,
            is_enabled: true,
            is_active: true,
            user: "root".to_owned(),
            files: Vec::new(),
            script: None,
            config_file: None,
            copies: Vec::new(),
            unresolved: None,
        });
        let mut machine = MachineModel::default();
        machine.components.extend(units);
        machine
    }

    #[test]
    fn a_host_says_why_it_cannot_try_a_version() {
        let cluster = TestCluster::new();
        let refuse = |machine: &MachineModel, uses_kms: bool| {
            let change = TrialChange {
                version: ReleaseVersion::parse("1.35.1"),
                ..TrialChange::default()
            };
            let trial = TrialStart::new(&cluster.cx.site, "node1", machine, uses_kms, change);
            trial.map(drop).expect_err("refused").message
        };

        let mut machine = make_machine();
        assert_eq!(
            refuse(&machine, true),
            "the API server needs its KMS plugin, which a trial start never calls"
        );
        assert_eq!(
            refuse(&machine, false),
            "`kubernetes_programs` has no kube-apiserver for node1"
        );

        machine.components[0].unresolved = Some("ExecStart=/bin/sh -c $(cat flags)".to_owned());
        assert_eq!(
            refuse(&machine, false),
            "the flags of kube-apiserver on node1 are unknown"
        );
    }
}
