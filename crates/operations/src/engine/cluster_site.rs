//! What an operation works with: the inventory, the ways to its hosts, where records and backups lie, and the person.

use crate::engine::host_attempts::{DownHosts, PendingHosts};
use crate::engine::host_variables::{HostVariables, RenderVariable};
use crate::engine::playbook_path::StepFiles;
use crate::engine::{StepFailure, until_stopped};
use kopsrun_backup::DecryptionKeys;
use kopsrun_backup::store::BackupStore;
use kopsrun_backup::{HostRoles, SetDirectory};
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::machine::MachineModel;
use kopsrun_cluster::{ChangeObserver, RemoteHost, RemoteHostError};
use kopsrun_connection::{ConnectionPool, ConnectionTarget, HostLink, LinkError};
use kopsrun_journal::EventSink;
use kopsrun_language::inventory::Inventory;
use kopsrun_language::template::expand_home;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// A host that takes longer to connect is named.
const SLOW: std::time::Duration = std::time::Duration::from_millis(1500);

/// From a host's name to the way to it.
pub type HostRoute = dyn Fn(&str) -> Result<ConnectionTarget, StepFailure> + Send + Sync;
/// From a host's name to the way to root there; none where the login user is root.
pub type BecomeOptions =
    dyn Fn(&str) -> Result<Option<host::BecomeUser>, StepFailure> + Send + Sync;

/// From an inventory to the ways to read it.
pub type MakeLookups = dyn Fn(&Arc<Inventory>) -> InventoryLookups + Send + Sync;

/// The parts of a [`ClusterSite`] that depend on its inventory.
pub struct InventoryLookups {
    pub target: Arc<HostRoute>,
    pub render: Arc<RenderVariable>,
    pub escalate: Arc<BecomeOptions>,
}

/// Filled by the caller; operations read neither the environment nor the terminal.
#[derive(Clone)]
pub struct ClusterSite {
    pub inventory: Arc<Inventory>,
    pub pool: ConnectionPool,
    /// How a host of the inventory is reached.
    pub target: Arc<HostRoute>,
    /// Read through [`Self::variable`] and [`Self::addresses`].
    pub variables: HostVariables,
    /// How root is reached where the login user isn't root.
    pub escalate: Arc<BecomeOptions>,
    pub make_lookups: Arc<MakeLookups>,
    /// The transport for plays, and a request with what the user asked for (forks, become…).
    pub connect: Arc<dyn kopsrun_runner::HostTransport>,
    pub request: kopsrun_runner::PlaybookRequest,
    pub steps: StepFiles,
    pub runs: PathBuf,
    pub locks: PathBuf,
    pub backups: SetDirectory,
    pub schedules: crate::engine::cluster_site::JobDirectory,
    /// Where copies of backup sets lie.
    pub stores: Vec<Arc<dyn BackupStore>>,
    /// A kubeconfig of this machine, instead of the way through the control plane's hosts.
    pub kubeconfig: Option<PathBuf>,
    /// What opens encrypted sets.
    pub backup_keys: DecryptionKeys,
    /// The inventory's paths. They name the cluster on this controller where its hosts can't (`engine::run_identity`).
    pub cluster: String,
    pub consent: Arc<dyn ConfirmPlan>,
    /// The run whose plan the person has agreed to. No other steps are run.
    pub shown_plan: Option<String>,
    pub pending: PendingHosts,
    pub down: DownHosts,
    /// Set by [`Self::for_report`].
    pub is_for_report: bool,
    /// The etcd that is read and changed through its hosts.
    pub etcd_cluster: EtcdClusterKind,
    /// By host. Empty except in [`Self::for_report`].
    pub model_caches: Arc<BTreeMap<String, Arc<OnceCell<MachineModel>>>>,
    /// Set by [`RunContext::new`](crate::engine::RunContext::new), so that the journal has the changes that no step file makes.
    pub on_change: Option<Arc<ChangeObserver>>,
}

/// The person who decides. Called on a blocking thread.
pub trait ConfirmPlan: Send + Sync {
    /// True: go on. `details` are shown before the question.
    fn confirm(&self, question: &str, details: &[String]) -> bool;
}

/// Nobody is there to ask.
pub struct NoConfirmation;

impl ConfirmPlan for NoConfirmation {
    fn confirm(&self, _question: &str, _details: &[String]) -> bool {
        false
    }
}

impl From<RemoteHostError> for StepFailure {
    fn from(error: RemoteHostError) -> Self {
        Self {
            message: error.message,
            hints: error.hints,
        }
    }
}

impl From<LinkError> for StepFailure {
    fn from(error: LinkError) -> Self {
        Self {
            hints: error.advice(),
            message: error.to_string(),
        }
    }
}

impl ClusterSite {
    /// A path of the controller that a variable of `host` names. A relative one begins at the inventory's directory, `~` at the home.
    pub fn resolve_path(&self, host: &str, path: &str) -> PathBuf {
        let base = self.inventory_dir(host);
        // Our own path, or the operator's.
        PathBuf::from(base).join(expand_home(path, &self.request.environment))
    }

    /// The same cluster, with its inventory read again or with more hosts.
    ///
    /// # Errors
    /// As [`Self::check_addresses`].
    pub fn with_inventory(&self, inventory: Arc<Inventory>) -> Result<Self, StepFailure> {
        let lookups = (self.make_lookups)(&inventory);
        let mut site = Self {
            target: lookups.target,
            variables: self.variables.with_source(lookups.render),
            escalate: lookups.escalate,
            inventory: Arc::clone(&inventory),
            // A name may lead to another machine now.
            down: DownHosts::default(),
            ..self.clone()
        };
        site.request.inventory = inventory;
        site.check_addresses()?;
        Ok(site)
    }

    /// The same site, where each host is tried and its model is read only once, and a silent host is not waited for.
    /// Nothing that changes a host or waits for one may use it.
    #[must_use]
    pub fn for_report(&self) -> Self {
        let hosts = self.inventory.hosts();
        let caches = hosts.iter().map(|host| (host.to_string(), Arc::default()));
        let down = DownHosts::default();
        down.remember();
        // Each check asks for each host, and to render its variables again would hold up the checks that wait for an answer.
        let (resolve, targets) = (Arc::clone(&self.target), Mutex::new(BTreeMap::new()));
        let target = move |host: &str| {
            let mut targets = targets.lock().unwrap_or_else(PoisonError::into_inner);
            let target = targets.entry(host.to_owned());
            target.or_insert_with(|| resolve(host)).clone()
        };
        Self {
            target: Arc::new(target),
            model_caches: Arc::new(caches.collect()),
            down,
            is_for_report: true,
            ..self.clone()
        }
    }

    /// A host of the inventory, connected.
    pub async fn host(&self, name: &str) -> Result<RemoteHost, LinkFailure> {
        // Boxed, because it is at the bottom of nearly every future: rustc limits how deep they may be nested.
        Box::pin(self.connect_host(name, self.is_for_report)).await
    }

    /// For work that another host can do as well, or that is only shown: a host that is silent ([`HostLink::wait_for_silence`]) is not waited for.
    pub(crate) async fn host_unless_silent(&self, name: &str) -> Result<RemoteHost, LinkFailure> {
        Box::pin(self.connect_host(name, true)).await
    }

    async fn connect_link(&self, link: &HostLink, skips_silent: bool) -> Result<(), LinkError> {
        if let Some(error) = self.down.find(link.name()) {
            return Err(error);
        }
        let _pending = self.pending.add(link.name());
        let (own, down) = (link.clone(), self.down.clone());
        let attempt = async move {
            let result = own.connect().await;
            result.inspect_err(|error| down.note(own.name(), error))
        };
        let attempt = attempt.instrument(tracing::debug_span!("connect", host = link.name()));
        if !skips_silent {
            return attempt.await;
        }
        // The attempt goes on, or others who wait for the same host would begin it again.
        let error = tokio::select! {
            biased;
            Ok(result) = tokio::spawn(attempt) => return result,
            error = link.wait_for_silence() => error,
        };
        // A report gives one reason for each host. An operation that needs the host still waits for it.
        if self.is_for_report {
            self.down.note(link.name(), &error);
        }
        Err(error)
    }

    async fn connect_host(
        &self,
        name: &str,
        skips_silent: bool,
    ) -> Result<RemoteHost, LinkFailure> {
        let target = (self.target)(name).map_err(LinkFailure::Config)?;
        let escalate = (self.escalate)(name).map_err(LinkFailure::Config)?;
        self.declared_addresses(name).map_err(LinkFailure::Config)?;

        let link = self.pool.lazy_link(&target);
        let connected = self.connect_link(&link, skips_silent).await;
        connected.map_err(LinkFailure::Link)?;
        Ok(RemoteHost {
            name: name.to_owned(),
            link,
            escalate,
            etcd_cluster: self.etcd_cluster,
            model_cache: self.model_caches.get(name).cloned(),
            on_change: self.on_change.clone(),
        })
    }

    /// None: it takes longer. The attempt goes on, or others who wait for the same host would begin it again.
    pub async fn host_within(
        &self,
        name: &str,
        limit: std::time::Duration,
    ) -> Option<Result<RemoteHost, LinkFailure>> {
        let (site, name) = (self.clone(), name.to_owned());
        let attempt = tokio::spawn(async move { site.host(&name).await });
        self.pool.limit_time(limit, attempt).await?.ok()
    }

    /// Awaits `work`, which changes no host, as [`until_stopped`] does. Meanwhile a host that is down is tried only once, and a line
    /// names the hosts that are slow to connect.
    pub async fn read_until_stopped<T>(
        &self,
        sink: &dyn EventSink,
        stop: &CancellationToken,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let name_slow_hosts = async {
            let text = loop {
                // The limit doesn't end while a person checks host keys.
                let never = std::future::pending::<()>();
                self.pool.limit_time(SLOW / 6, never).await;
                if let Some(text) = self.pending.describe(SLOW) {
                    break text;
                }
            };
            sink.inform(None, text);
            std::future::pending().await
        };
        self.down.remember();
        let ended = tokio::select! {
            ended = until_stopped(stop, work) => ended,
            never = name_slow_hosts => never,
        };
        self.down.forget();
        ended
    }

    /// From a host's name to its roles. The inventory alone decides them.
    pub fn roles(&self) -> impl Fn(&str) -> HostRoles + Sync + use<> {
        let control_plane_hosts =
            BTreeSet::from_iter(crate::engine::groups::control_plane_hosts(self));
        let members =
            BTreeSet::from_iter(crate::engine::groups::list_group(self).unwrap_or_default());
        move |host| HostRoles {
            control_plane: control_plane_hosts.contains(host),
            etcd: members.contains(host),
        }
    }

    pub fn places(&self) -> BackupLocations {
        BackupLocations {
            here: self.backups.clone(),
            stores: self.stores.clone(),
        }
    }

    /// Ask the person without blocking the runtime.
    pub async fn confirm(&self, question: String, details: Vec<String>) -> bool {
        let consent = Arc::clone(&self.consent);
        tokio::task::spawn_blocking(move || consent.confirm(&question, &details))
            .await
            .unwrap_or(false)
    }
}

/// Why a host couldn't be reached.
#[derive(Debug, Clone)]
pub enum LinkFailure {
    Config(StepFailure),
    Link(LinkError),
}

impl From<LinkFailure> for StepFailure {
    fn from(failure: LinkFailure) -> Self {
        match failure {
            LinkFailure::Config(failure) => failure,
            LinkFailure::Link(error) => error.into(),
        }
    }
}

/// Where sets lie.
#[derive(Clone)]
pub struct BackupLocations {
    /// The directory of backups: sets are made here, and restored from here.
    pub here: SetDirectory,
    pub stores: Vec<Arc<dyn BackupStore>>,
}

/// Jobs below one directory.
#[derive(Debug, Clone)]
pub struct JobDirectory(pub PathBuf);
