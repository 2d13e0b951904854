//! The state and the helpers that all steps of an etcd restore share.

use super::facts::RestoreIntent;
use super::lost_nodes::LostNode;
use futures::future::{join_all, try_join_all};
use indexmap::IndexMap;
use kopsrun_backup::{BackupSet, KnownCluster, PlainFile};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_settings::host_of;
use kopsrun_cluster::kube::{BootstrapToken, KubeClient};
use kopsrun_facts::connections::open_kube;
use kopsrun_facts::etcd::etcd_service::read_instances;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_facts::etcd::member_host::{self, RestoreHost};
use kopsrun_facts::etcd::{connect_all, separate_control_planes};
use kopsrun_facts::node;
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_language::value::Value;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::tagged_playbook::{StepFileRun, vars};
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_steps::restored_pods::PodComparison;
use kopsrun_steps::restored_tokens;
use kopsrun_tools::backup::drill;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The name of the step file.
const STEP_FILE: &str = "restore-etcd.yml";
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// The state that all steps of an etcd restore share.
pub(super) struct RestoreContext {
    pub(super) cx: RunContext,
    pub(super) set: BackupSet,
    /// The decrypted snapshot, verified against the manifest.
    pub(super) snapshot: Arc<PlainFile>,
    pub(super) hosts: Vec<RestoreHost>,
    /// The empty machine that gets its member at a new address.
    pub(super) moved_host: Option<String>,
    /// The control-plane nodes that run no etcd member.
    pub(super) control_plane_hosts: Vec<String>,
    pub(super) keys: super::steps::keys::RestoredEncryption,
    /// The empty machines that get their control plane back from the set.
    pub(super) lost_nodes: Vec<LostNode>,
    /// The hosts of `lost_nodes`, and those that an earlier run has installed and left marked.
    pub(super) marked_hosts: Vec<String>,
    pub(super) intent: RestoreIntent,
    /// True if the restored cluster was already serving when this run began.
    pub(super) running: bool,
    pub(super) is_rollback: bool,
    /// The hosts that no longer had their restored member when this run began.
    pub(super) left: Vec<String>,
    pub(super) known: Option<KnownCluster>,
    /// The places to search for the etcd binaries of the final restore drill.
    pub(super) programs: drill::DrillPrograms,
    /// The result text of the `verify` step, set once that step has succeeded.
    pub(super) verified: OnceLock<String>,
    pub(super) pods: PodComparison,
    /// The objects from before the restore, or `None` if Kubernetes could not be read then.
    pub(super) newest_objects: Option<super::steps::node_marks::NewestObjects>,
    /// The result of the `health` step. It stays empty in a cluster without Kubernetes.
    pub(super) health: OnceLock<super::steps::health::RestoredHealth>,
}

/// Where etcd was when the set was taken, and where it is restored.
pub(super) struct MovedEtcd {
    /// The addresses of the set's members.
    pub(super) former: BTreeSet<String>,
    /// The client URLs of the restored members.
    pub(super) urls: BTreeSet<String>,
}

impl RestoreContext {
    pub(super) fn check_step_file(&self, state: &ClusterState) -> PlanResult<()> {
        let Some(host) = self.hosts.first() else {
            return Ok(());
        };
        for host in &self.hosts {
            self.vars(host)?;
        }

        let tags = [
            "copy",
            "stop",
            "prepare",
            "aside",
            "restore",
            "start",
            "control-plane",
        ];
        state.check_step_file(STEP_FILE, &host.name, &tags)
    }

    /// Returns the bootstrap tokens from before the restore, or `None` if they are unknown.
    pub(super) fn find_live_tokens(&self) -> Option<&[BootstrapToken]> {
        self.newest_objects.as_ref()?.tokens.as_deref()
    }

    /// Returns the plan's note on the bootstrap tokens, or `None` if the set is not of Kubernetes.
    pub(super) fn describe_tokens(&self) -> Option<String> {
        // An earlier attempt may have known the live tokens.
        let note = if self.running || self.find_live_tokens().is_some() {
            "bootstrap tokens in the backup are deleted, unless they were still there just before the restore"
        } else {
            restored_tokens::ALL_DELETED
        };
        self.may_have_tokens().then(|| note.to_owned())
    }

    /// Returns true if the set may be of Kubernetes. Its summary shows that only for the default
    /// `--etcd-prefix`.
    pub(super) fn may_have_tokens(&self) -> bool {
        let manifest = &self.set.manifest;
        let mut archives = manifest.control_planes(&[]).into_iter();
        manifest.has_kubernetes()
            || self.keys.registry.is_some()
            || archives.any(|node| node.has_static_pod("kube-apiserver"))
    }

    /// Returns `None` if a restored member is at an address of the set.
    pub(super) fn find_move(&self) -> Option<MovedEtcd> {
        let snapshot = self.set.manifest.snapshot.iter();
        let old_members = snapshot.flat_map(|snapshot| &snapshot.members);
        let old_urls = old_members.flat_map(|member| &member.peer_urls);
        let former: BTreeSet<String> = old_urls.map(|url| host_of(url).to_owned()).collect();

        let mut urls = BTreeSet::new();
        for host in &self.hosts {
            urls.extend(host.settings.client_urls().into_iter().take(1));
        }
        if urls.iter().any(|url| former.contains(host_of(url))) {
            return None;
        }
        Some(MovedEtcd { former, urls })
    }

    pub(super) fn parts(&self) -> StepFileRun<'_> {
        self.cx.step_file(STEP_FILE)
    }

    pub(super) async fn run_playbook_tag(
        &self,
        host: &RestoreHost,
        part: &str,
    ) -> Result<(), OperationError> {
        self.parts().run(&host.name, part, self.vars(host)?).await
    }

    /// Runs one part of the step file on these hosts in parallel.
    pub(super) async fn parts_on(
        &self,
        hosts: Vec<&RestoreHost>,
        part: &str,
    ) -> Result<(), OperationError> {
        let all = join_all(
            hosts
                .into_iter()
                .map(|host| self.run_playbook_tag(host, part)),
        )
        .await;
        all.into_iter().collect()
    }

    /// Runs one part of the step file on all etcd hosts and all other control-plane nodes.
    pub(super) async fn run_part_everywhere(&self, part: &str) -> Result<(), OperationError> {
        let (members, control_plane_hosts) = tokio::join!(
            self.parts_on(self.hosts.iter().collect(), part),
            separate_control_planes::run_part(self.parts(), &self.control_plane_hosts, part)
        );
        members.and(control_plane_hosts)
    }

    /// Returns the hosts of the members, followed by the other control-plane nodes.
    pub(super) fn all_hosts(&self) -> Vec<String> {
        member_host::all_hosts(&self.hosts, &self.control_plane_hosts)
    }

    /// Connects to the hosts of [`Self::all_hosts`].
    pub(super) async fn connect_all(&self) -> Result<Vec<RemoteHost>, OperationError> {
        connect_all(&self.cx.site, &self.all_hosts()).await
    }

    /// Returns the run's client for the restored cluster, or `None` if Kubernetes is absent.
    pub(super) async fn open_kube(&self) -> Result<Option<&KubeClient>, OperationError> {
        node::allow_absence(open_kube(&self.cx.clients, &self.cx.site).await)
    }

    /// Reads the state of every member's data directory, in the order of the hosts.
    pub(super) async fn read_data(&self) -> Result<Vec<DataDirState>, OperationError> {
        try_join_all(self.hosts.iter().map(|host| host.data_now(&self.cx.site))).await
    }

    /// Returns the temporary directory on the host into which the snapshot is restored.
    fn locate_staging(&self, host: &RestoreHost) -> String {
        format!("{}/restoring-{}", host.data_dir, self.intent.token)
    }

    /// Returns the path of the snapshot on the host.
    pub(super) fn locate_copy(&self, host: &RestoreHost) -> String {
        format!("{}.db", self.locate_staging(host))
    }

    /// Returns the variables of the step file. Text that comes from hosts is passed as data and is
    /// never templated.
    pub(super) fn vars(
        &self,
        host: &RestoreHost,
    ) -> Result<IndexMap<String, Value>, OperationError> {
        let place = host.future_member();
        let restoring = self.locate_staging(host);
        let mut command = vec![
            host.restorer.clone(),
            "snapshot".to_owned(),
            "restore".to_owned(),
            self.locate_copy(host),
            format!("--name={}", place.member),
            format!("--initial-cluster={}", self.intent.initial_cluster()),
            format!("--initial-cluster-token={}", self.intent.token),
            format!(
                "--initial-advertise-peer-urls={}",
                place.peer_urls.join(",")
            ),
            format!("--data-dir={restoring}"),
        ];
        if let Some(bump) = self.intent.bump {
            command.push(format!("--bump-revision={bump}"));
            command.push("--mark-compacted".to_owned());
        }

        let programs: Vec<Json> = host
            .bring
            .iter()
            .map(|(src, dest)| json!({ "src": src, "dest": dest }))
            .collect();

        let environment = self.environment();
        let before = host.service.files();
        let pairs = environment.iter().filter_map(|line| line.split_once('='));
        let files = host.service.edit_files(&host.name, before.clone(), pairs)?;
        let manifest = match files.first() {
            Some((_, text)) if host.service.pod => text.as_str(),
            _ => "",
        };
        let changed = files
            .iter()
            .filter(|file| !host.service.pod && !before.contains(file));
        let changed: Vec<Json> = changed
            .map(|(path, text)| json!({ "dest": path, "content": text }))
            .collect();

        let known = [
            ("etcd_programs", json!(programs)),
            (
                "etcd_aside",
                json!(format!("{}/{}", host.data_dir, self.intent.old_data_name())),
            ),
            ("etcd_snapshot", json!(self.snapshot.path())),
            ("etcd_restoring", json!(restoring)),
            ("etcd_restore_command", json!(command)),
            ("etcd_files", json!(changed)),
            ("etcd_manifest", json!(manifest)),
        ];
        let mut all = vars(known);
        all.extend(host.service.vars());
        Ok(all)
    }

    /// Returns the settings that identify the restored cluster. etcd reads them only if its data
    /// directory is empty, but people read them at any time.
    fn environment(&self) -> [String; 3] {
        [
            format!("ETCD_INITIAL_CLUSTER={}", self.intent.initial_cluster()),
            format!("ETCD_INITIAL_CLUSTER_TOKEN={}", self.intent.token),
            "ETCD_INITIAL_CLUSTER_STATE=existing".to_owned(),
        ]
    }

    pub(super) fn note(&self, level: MessageLevel, text: String) {
        self.cx.emit(RunEvent::Note {
            level,
            text,
            host: None,
        });
    }

    /// Returns the hosts whose members are expected to serve.
    pub(super) fn members(&self) -> Vec<&RestoreHost> {
        let hosts = self.hosts.iter();
        hosts
            .filter(|host| !self.left.contains(&host.name))
            .collect()
    }

    /// Returns the hosts that don't have the restored data yet, each with the state of its data
    /// directory.
    pub(super) async fn unrestored_hosts(
        &self,
    ) -> Result<Vec<(&RestoreHost, DataDirState)>, OperationError> {
        let data = self.read_data().await?;
        let all = self.hosts.iter().zip(data);
        Ok(all
            .filter(|(host, data)| !self.intent.is_restored_member(host.future_member(), *data))
            .collect())
    }

    /// Returns the hosts that have other data in place than the restored one.
    pub(super) async fn hosts_with_old_data(&self) -> Result<Vec<&RestoreHost>, OperationError> {
        let unrestored = self.unrestored_hosts().await?.into_iter();
        let old = unrestored.filter(|(_, data)| *data != DataDirState::None);
        Ok(old.map(|(host, _)| host).collect())
    }

    /// Describes an etcd or control-plane component that still runs, or an etcd port that is still
    /// open. Returns `None` if everything has stopped.
    pub(super) async fn still_running(&self) -> Result<Option<String>, OperationError> {
        let remotes = self.connect_all().await?;
        let found = try_join_all(remotes.iter().map(|remote| read_instances(remote))).await?;
        for (index, (remote, instances)) in remotes.iter().zip(found).enumerate() {
            if let Some(what) = member_host::describe_running(&instances, index < self.hosts.len())
            {
                return Ok(Some(format!("{what} on {}", remote.name)));
            }
        }

        let ports = self.hosts.iter().map(|host| host.open_ports(&self.cx.site));
        let ports = try_join_all(ports).await?;
        Ok(ports
            .into_iter()
            .flatten()
            .next()
            .map(|url| format!("a process is listening at {url}")))
    }

    /// Returns a hint on where to look if etcd doesn't start or stop.
    pub(super) fn advice(&self) -> String {
        let host = self.hosts.first();
        host.map(|host| host.service.advice()).unwrap_or_default()
    }

    pub(super) async fn must_be_stopped(&self) -> Result<(), OperationError> {
        match self.still_running().await? {
            Some(who) => Err(OperationError::new(format!(
                "{who}, although it was stopped earlier"
            ))),
            None => Ok(()),
        }
    }
}
