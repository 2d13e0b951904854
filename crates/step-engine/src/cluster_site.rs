//! The environment of an operation: the inventory, the connections to its hosts, the directories of
//! run records and backups, and the prompt for the operator.

use crate::hint::HintCompleter;
use crate::host_attempts::{DownHosts, PendingHosts};
use crate::host_variables::{HostVariables, RenderVariable};
use crate::playbook_path::StepFiles;
use crate::shared_host_keys::SharedHostKeys;
use crate::{OperationError, until_stopped};
use kopsrun_backup::DecryptionKeys;
use kopsrun_backup::store::BackupStore;
use kopsrun_backup::{HostRoles, PublicKey, SetDirectory};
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

/// The time after which a host that is still connecting is named in a progress line.
const SLOW_HOST_DELAY: std::time::Duration = std::time::Duration::from_millis(1500);

/// Returns the connection settings of a host, given its name.
pub type HostRoute = dyn Fn(&str) -> Result<ConnectionTarget, OperationError> + Send + Sync;

/// Returns the privilege escalation settings of a host, given its name, or `None` if the login user
/// is root.
pub type BecomeOptions =
    dyn Fn(&str) -> Result<Option<host::BecomeUser>, OperationError> + Send + Sync;

/// Builds the [`InventoryLookups`] of an inventory.
pub type MakeLookups = dyn Fn(&Arc<Inventory>) -> InventoryLookups + Send + Sync;

/// Returns the inventories that a scheduled job without `-i` reads in this directory.
pub type DefaultInventories = dyn Fn(&std::path::Path) -> Vec<PathBuf> + Send + Sync;

/// The parts of a [`ClusterSite`] that depend on its inventory.
pub struct InventoryLookups {
    pub target: Arc<HostRoute>,
    pub render: Arc<RenderVariable>,
    pub escalate: Arc<BecomeOptions>,
}

/// The environment of an operation. The caller fills it in, because operations read neither
/// environment variables nor the terminal.
#[derive(Clone)]
pub struct ClusterSite {
    pub inventory: Arc<Inventory>,
    pub pool: ConnectionPool,
    /// The lookup of a host's connection settings.
    pub target: Arc<HostRoute>,
    /// The variables of the hosts. Read them through [`Self::variable`] and [`Self::addresses`].
    pub variables: HostVariables,
    /// The lookup of a host's privilege escalation settings.
    pub escalate: Arc<BecomeOptions>,
    pub make_lookups: Arc<MakeLookups>,
    /// The transport for plays.
    pub connect: Arc<dyn kopsrun_runner::HostTransport>,
    /// The base request for plays, with the operator's options (forks, become…).
    pub request: kopsrun_runner::PlaybookRequest,
    pub steps: StepFiles,
    pub runs: PathBuf,
    pub locks: PathBuf,
    pub backups: SetDirectory,
    pub schedules: PathBuf,
    pub default_inventories: Arc<DefaultInventories>,
    /// The stores that keep copies of backup sets.
    pub stores: Vec<Arc<dyn BackupStore>>,
    /// A kubeconfig on the controller. If set, the API server is reached with it, and not through
    /// the control-plane hosts.
    pub kubeconfig: Option<PathBuf>,
    /// The keys that decrypt backup sets.
    pub backup_keys: DecryptionKeys,
    /// The public keys for which the inventory has all new sets encrypted. Empty if it names none.
    pub recipients: Vec<PublicKey>,
    pub host_keys: SharedHostKeys,
    /// The paths of the inventory. They identify the cluster on this controller if its hosts cannot
    /// (see `crate::run_identity`).
    pub cluster: String,
    pub consent: Arc<dyn ConfirmPlan>,
    /// The source of the options with which a suggested command reaches this cluster.
    pub hint_completer: HintCompleter,
    /// The id of the run whose plan the operator has approved. If set, no other steps may run.
    pub shown_plan: Option<String>,
    pub pending: PendingHosts,
    pub down: DownHosts,
    /// True if this site was made by [`Self::for_report`].
    pub is_for_report: bool,
    /// The etcd cluster that is read and changed through the hosts.
    pub etcd_cluster: EtcdClusterKind,
    /// The cached machine model of each host. Empty except in [`Self::for_report`].
    pub model_caches: Arc<BTreeMap<String, Arc<OnceCell<MachineModel>>>>,
    /// The callback that journals the changes that are not made by a step file. Set by
    /// [`RunContext::new`](crate::RunContext::new).
    pub on_change: Option<Arc<ChangeObserver>>,
    /// If set, plans take their facts from here, and no host is reached.
    pub recording: Option<Arc<RecordedFacts>>,
}

/// The facts in the file of `doctor --report`.
pub struct RecordedFacts {
    /// The time at which they were read.
    pub at: jiff::Timestamp,
    pub facts: serde_json::Value,
    /// The directory of run records. A run about another cluster must not stay among ours.
    pub runs: tempfile::TempDir,
}

/// Asks the operator for confirmation. Called on a blocking thread.
pub trait ConfirmPlan: Send + Sync {
    /// Shows `details`, then asks `question`. Returns true if the operator agrees.
    fn confirm(&self, question: &str, details: &[String]) -> bool;
}

/// Declines every question, for runs without an operator to ask.
pub struct NoConfirmation;

impl ConfirmPlan for NoConfirmation {
    fn confirm(&self, _question: &str, _details: &[String]) -> bool {
        false
    }
}

impl From<RemoteHostError> for OperationError {
    fn from(error: RemoteHostError) -> Self {
        Self::new(error.message).hints(error.hints)
    }
}

impl From<LinkError> for OperationError {
    fn from(error: LinkError) -> Self {
        Self::new(error.to_string()).hints(error.advice())
    }
}

/// Returns a function that calls `look_up` only once for each host.
fn remember_by_host<T: Clone + Send + 'static>(
    look_up: Arc<dyn Fn(&str) -> T + Send + Sync>,
) -> Arc<dyn Fn(&str) -> T + Send + Sync> {
    let known = Mutex::new(BTreeMap::new());
    Arc::new(move |host| {
        let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
        let value = known.entry(host.to_owned());
        value.or_insert_with(|| look_up(host)).clone()
    })
}

impl ClusterSite {
    /// Resolves a path on the controller that a variable of `host` names. A relative path starts at
    /// the inventory's directory, and `~` at the home directory.
    pub fn resolve_path(&self, host: &str, path: &str) -> PathBuf {
        let base = self.inventory_dir(host);
        // Our own path or the operator's is trusted, so `join` needs no check for `..`.
        PathBuf::from(base).join(expand_home(path, &self.request.environment))
    }

    /// Returns the same site with another inventory: one that was read again or has more hosts.
    ///
    /// # Errors
    /// Fails if [`Self::check_addresses`] does.
    pub fn with_inventory(&self, inventory: Arc<Inventory>) -> Result<Self, OperationError> {
        if self.recording.is_some() {
            return Err(OperationError::new(
                "this plan needs more hosts than the report has",
            ));
        }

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

    /// Returns a site for read-only reports. It tries each host and reads its model only once, and
    /// does not wait for a host that does not answer.
    ///
    /// Code that changes a host or waits for one must not use it.
    #[must_use]
    pub fn for_report(&self) -> Self {
        let hosts = self.inventory.hosts();
        let caches = hosts.iter().map(|host| (host.to_string(), Arc::default()));
        let down = DownHosts::default();
        down.remember();

        // Every check looks up every host. Rendering the variables each time would delay the checks
        // that are waiting for an answer.
        Self {
            target: remember_by_host(Arc::clone(&self.target)),
            escalate: remember_by_host(Arc::clone(&self.escalate)),
            model_caches: Arc::new(caches.collect()),
            down,
            is_for_report: true,
            ..self.clone()
        }
    }

    /// Connects to a host of the inventory.
    pub async fn host(&self, name: &str) -> Result<RemoteHost, LinkFailure> {
        // Boxed, because nearly every future contains this one, and rustc limits how deeply futures
        // may be nested.
        Box::pin(self.connect_or_learn_key(name, self.is_for_report)).await
    }

    /// Like [`Self::host`], but does not wait for a host that does not answer (see
    /// [`HostLink::wait_for_silence`]). Use it if another host can do the work, or if the result is
    /// only displayed.
    pub async fn host_unless_silent(&self, name: &str) -> Result<RemoteHost, LinkFailure> {
        Box::pin(self.connect_or_learn_key(name, true)).await
    }

    /// Like [`Self::host_unless_silent`], but learns no host key from other hosts.
    pub(crate) async fn connect_known_host(&self, name: &str) -> Result<RemoteHost, LinkFailure> {
        Box::pin(self.connect_host(name, true)).await
    }

    async fn connect_or_learn_key(
        &self,
        name: &str,
        skips_silent: bool,
    ) -> Result<RemoteHost, LinkFailure> {
        let connected = self.connect_host(name, skips_silent).await;
        if let Err(LinkFailure::Link(error)) = &connected
            && self.learn_host_key(name, error).await
        {
            return self.connect_host(name, skips_silent).await;
        }
        connected
    }

    async fn connect_link(&self, link: &HostLink, skips_silent: bool) -> Result<(), LinkError> {
        if let Some(error) = self.down.find(link.name()) {
            return Err(error);
        }

        let _pending = self.pending.add(link.name());
        let owned_link = link.clone();
        let down = self.down.clone();
        let attempt = async move {
            let result = owned_link.connect().await;
            result.inspect_err(|error| down.note(owned_link.name(), error))
        };
        let attempt = attempt.instrument(tracing::debug_span!("connect", host = link.name()));
        if !skips_silent {
            return attempt.await;
        }

        // Spawned, so that the attempt continues. Otherwise other callers that wait for the same
        // host would start it again.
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

    /// Like [`Self::host`], but returns `None` if connecting takes longer than `limit`. The attempt
    /// then continues, so that other callers that wait for the same host need not start it again.
    pub async fn host_within(
        &self,
        name: &str,
        limit: std::time::Duration,
    ) -> Option<Result<RemoteHost, LinkFailure>> {
        let site = self.clone();
        let name = name.to_owned();
        let attempt = tokio::spawn(async move { site.host(&name).await });
        self.pool.limit_time(limit, attempt).await?.ok()
    }

    /// Awaits `work`, which must not change any host. Returns `None` if it is stopped, as
    /// [`until_stopped`] does.
    ///
    /// Meanwhile a host that is down is tried only once, and a progress line names the hosts that
    /// are slow to connect.
    pub async fn read_until_stopped<T>(
        &self,
        sink: &dyn EventSink,
        stop: &CancellationToken,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let name_slow_hosts = async {
            let text = loop {
                // Unlike a plain sleep, this does not end while the operator checks host keys.
                let never = std::future::pending::<()>();
                self.pool.limit_time(SLOW_HOST_DELAY / 6, never).await;
                if let Some(text) = self.pending.describe(SLOW_HOST_DELAY) {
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

    /// Returns a function from a host's name to its roles. Only the inventory decides them.
    pub fn roles(&self) -> impl Fn(&str) -> HostRoles + Sync + use<> {
        let control_plane_hosts: BTreeSet<_> = crate::groups::control_plane_hosts(self)
            .into_iter()
            .collect();
        let members: BTreeSet<_> = crate::groups::require_etcd_hosts(self)
            .unwrap_or_default()
            .into_iter()
            .collect();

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

    /// Asks the operator for confirmation, without blocking the runtime.
    pub async fn confirm(&self, question: String, details: Vec<String>) -> bool {
        let consent = Arc::clone(&self.consent);
        tokio::task::spawn_blocking(move || consent.confirm(&question, &details))
            .await
            .unwrap_or(false)
    }
}

/// The reason why a host could not be reached.
#[derive(Debug, Clone)]
pub enum LinkFailure {
    Config(OperationError),
    Link(LinkError),
}

impl From<LinkFailure> for OperationError {
    fn from(failure: LinkFailure) -> Self {
        match failure {
            LinkFailure::Config(failure) => failure,
            LinkFailure::Link(error) => error.into(),
        }
    }
}

/// The locations of backup sets.
#[derive(Clone)]
pub struct BackupLocations {
    /// The backup directory on the controller. Sets are created in it and restored from it.
    pub here: SetDirectory,
    pub stores: Vec<Arc<dyn BackupStore>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::TestCluster;

    #[test]
    fn a_plan_from_a_report_gets_no_other_inventory() {
        let cluster = TestCluster::new();
        let mut site = ClusterSite::clone(&cluster.cx.site);
        site.recording = Some(Arc::new(RecordedFacts {
            at: jiff::Timestamp::UNIX_EPOCH,
            facts: serde_json::Value::Null,
            runs: tempfile::tempdir().expect("a directory"),
        }));

        let wider = site.with_inventory(Arc::clone(&site.inventory));

        let why = wider.map(drop).expect_err("a refusal");
        assert_eq!(
            why.message,
            "this plan needs more hosts than the report has"
        );
    }
}
