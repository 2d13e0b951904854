//! Puts the daemon together from its settings.

use super::cluster_cache::ClusterCache;
use super::drift_cache::DriftCache;
use super::history::HistoryRecorder;
use super::http::auth::{self, Authenticator};
use super::http::listener::{self, ConnectionLimits};
use super::http::tls;
use super::http::users::{ConfiguredUser, UserDirectory, UserRole, hash_token, new_token};
use super::run_processes::{RunProcesses, SpawnKopsrun};
use super::scheduler::{CommandOutcome, JobRunner, JobScheduler};
use super::service::{ClusterService, LocalHealing};
use super::settings::{ServerSettings, StateLocation};
use super::store::{EtcdStore, FileStore, ScheduleStore};
use super::{api, metrics, operation_catalog, pages, record_cleanup, run_registry};
use axum::extract::State as Given;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Router, middleware};
use futures::FutureExt;
use futures::future::BoxFuture;
use host::files::put;
use jiff::Timestamp;
use kopsrun_facts::etcd::status;
use kopsrun_facts::name::guess_name;
use kopsrun_healing::leader_election::{
    LeaderStatus, LeaseTiming, PendingElection, unique_identity,
};
use kopsrun_healing::notify::{AuditLog, KIND};
use kopsrun_journal::LockHolder;
use kopsrun_operations::apply;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Between two tries to reach etcd.
const AGAIN: Duration = Duration::from_secs(5);
const LEADER: &str = "/kopsrun/serve/leader";
/// The only user where the settings name none.
const OWNER: &str = "owner";

/// What the daemon gets from its surroundings.
pub struct ServerDependencies {
    pub site: ClusterSite,
    pub spawn: Arc<SpawnKopsrun>,
    pub holder: LockHolder,
    /// Where it keeps what outlives it.
    pub state: PathBuf,
    /// Where healing writes down what it does.
    pub namespace: String,
    pub local_healing: Option<LocalHealing>,
    /// Somebody is there to read a sign-in link.
    pub wants_link: bool,
}

/// A daemon that takes connections.
pub struct RunningServer {
    pub address: SocketAddr,
    /// The file with the token of whoever runs it, where nobody else is named.
    pub token: Option<PathBuf>,
    /// Path and query of a link that signs the same user in, once.
    pub sign_in_link: Option<String>,
    /// SHA-256 of its certificate.
    pub fingerprint: Option<String>,
    beside: JoinSet<()>,
    children: Arc<RunProcesses>,
    cancel: CancellationToken,
}

/// Take connections and begin to look at the cluster. An error is a sentence for people.
pub async fn start(
    settings: ServerSettings,
    parts: ServerDependencies,
    cancel: CancellationToken,
) -> Result<RunningServer, String> {
    let (site, holder, state) = (parts.site, parts.holder, parts.state);
    let namespace = parts.namespace;
    let at = |path: &Path, why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let files = FileStore::new(state.join("state")).map_err(|error| at(&state, &error))?;
    let (gate, token, sign_in_link) = open_authenticator(&settings, &state, parts.wants_link)?;
    let shown = settings.tls.as_ref();
    let shown = shown.map(|tls| tls::config(tls, settings.listen, &holder.host, &state));
    let (config, fingerprint) = shown
        .transpose()?
        .map(|tls| (tls.config, tls.sha256))
        .unzip();

    let etcd = match settings.state {
        StateLocation::Files => None,
        StateLocation::Etcd => Some(Arc::new(EtcdStore::new(site.clone()))),
    };
    let store: Arc<dyn ScheduleStore> = match &etcd {
        Some(etcd) => Arc::clone(etcd) as Arc<dyn ScheduleStore>,
        None => Arc::new(files),
    };
    let (children, wake) = (Arc::new(RunProcesses::new(parts.spawn)), Arc::default());
    let election = election(settings.state, &site, &holder);
    let every = settings.refresh.try_into().unwrap_or(AGAIN);
    let drift_cache = open_drift_cache(&settings, &site);
    let schedules = settings.schedules;
    let cluster_name = settings.name.unwrap_or_else(|| guess_name(&site));
    let cluster_service = Arc::new(ClusterService {
        cluster_cache: Arc::new(ClusterCache::new(site.clone(), namespace.clone(), every)),
        loss_cache: Arc::default(),
        history: Arc::new(HistoryRecorder::open(state.join("history.json"))),
        drift_cache: Arc::clone(&drift_cache),
        site: site.clone(),
        store: Arc::clone(&store),
        is_store_in_etcd: etcd.is_some(),
        children: Arc::clone(&children),
        backup_cache: super::backup_cache::BackupCache::default(),
        schedules: schedules.clone(),
        offers: operation_catalog::catalog(&settings.playbooks),
        reading: Semaphore::new(2),
        comparing: Arc::new(Semaphore::new(1)),
        cluster_name,
        local_healing: parts.local_healing,
        wake: Arc::clone(&wake),
        leader_status: election.leader_status(),
        namespace,
    });

    let (listener, address) = open_listener(settings.listen).await?;
    let limits = ConnectionLimits {
        proxy: settings.proxy,
        ..ConnectionLimits::default()
    };
    let mut beside = JoinSet::new();
    beside.spawn(listener::serve(
        listener,
        config,
        router(&cluster_service, Arc::new(gate)),
        limits,
        cancel.clone(),
    ));
    spawn_observers(&cluster_service, &mut beside, &cancel);
    let who = unique_identity(&format!("{}@{}", holder.user, holder.host));
    let job_scheduler = JobScheduler {
        job_runner: ProcessJobRunner {
            leader_status: election.leader_status(),
            children: Arc::clone(&children),
            runs: site.runs.clone(),
            drift_cache,
        },
        store: Arc::clone(&store),
        schedules,
        who,
        salt: site.cluster.clone(),
        wake,
        busy: Mutex::default(),
        begun: Mutex::default(),
    };
    // Nobody else may begin before what we have begun has ended.
    let (ended, stop) = (CancellationToken::new(), cancel.clone());
    beside.spawn(election.run(ended.clone()));
    let ended = ended.drop_guard();
    beside.spawn(async move {
        Arc::new(job_scheduler).run(stop).await;
        drop(ended);
    });
    if etcd.is_some() {
        beside.spawn(publish_operations(
            store,
            site.runs.clone(),
            every,
            cancel.clone(),
        ));
    }
    Ok(RunningServer {
        address,
        token,
        sign_in_link,
        fingerprint,
        beside,
        children,
        cancel,
    })
}

/// Starts the loops that keep the caches and the records current.
fn spawn_observers(service: &ClusterService, tasks: &mut JoinSet<()>, cancel: &CancellationToken) {
    let site = &service.site;
    let cluster = || Arc::clone(&service.cluster_cache);
    tasks.spawn(cluster().run(cancel.clone()));
    tasks.spawn(Arc::clone(&service.history).run(cluster(), cancel.clone()));
    tasks.spawn(Arc::clone(&service.loss_cache).run(site.clone(), cluster(), cancel.clone()));
    tasks.spawn(Arc::clone(&service.drift_cache).run(cancel.clone()));
    tasks.spawn(record_cleanup::prune_records(
        site.runs.clone(),
        cancel.clone(),
    ));
}

async fn open_listener(wanted: SocketAddr) -> Result<(TcpListener, SocketAddr), String> {
    let listener = TcpListener::bind(wanted).await;
    let listener = listener.map_err(|error| format!("{wanted}: {error}"))?;
    let address = listener.local_addr().map_err(|error| error.to_string())?;
    Ok((listener, address))
}

fn open_drift_cache(settings: &ServerSettings, site: &ClusterSite) -> Arc<DriftCache> {
    let every = settings.drift.try_into().unwrap_or_default();
    Arc::new(DriftCache::new(site.clone(), settings.git.clone(), every))
}

/// With the token file and the sign-in link, where the settings name no users.
fn open_authenticator(
    settings: &ServerSettings,
    state: &Path,
    wants_link: bool,
) -> Result<(Authenticator, Option<PathBuf>, Option<String>), String> {
    let (people, token) = load_users(settings.people.clone(), state)?;
    let audit = settings.audit.as_deref().map(AuditLog::open).transpose();
    let audit = audit.map_err(|error| error.to_string())?;
    // Cookies are for connections with TLS only, wherever that ends.
    let secure = settings.tls.is_some() || settings.proxy.is_some();
    let people = UserDirectory::new(people);
    let code = (wants_link && token.is_some()).then(|| people.create_link(OWNER, Timestamp::now()));
    let link = code.map(|code| format!("/login?code={code}"));
    let gate = Authenticator::new(people, secure, settings.proxy, audit);
    Ok((gate, token, link))
}

impl RunningServer {
    /// Returns when it was cancelled and all that it had begun has ended.
    pub async fn run(mut self) {
        self.cancel.cancelled().await;
        self.children.end().await;
        while self.beside.join_next().await.is_some() {}
    }
}

/// Who may come in: those who are named, or whoever can read a file of the daemon's user.
fn load_users(
    named: Vec<ConfiguredUser>,
    state: &Path,
) -> Result<(Vec<ConfiguredUser>, Option<PathBuf>), String> {
    if !named.is_empty() {
        return Ok((named, None));
    }
    let file = state.join("token");
    let kept = fs::read_to_string(&file).unwrap_or_default();
    let (token, hash) = match kept.trim() {
        "" => new_token(),
        token => (token.to_owned(), hash_token(token)),
    };
    put(&file, format!("{token}\n").as_bytes(), 0o600)
        .map_err(|error| format!("{}: {error}", file.display()))?;
    let owner = ConfiguredUser {
        name: OWNER.to_owned(),
        role: UserRole::Operator,
        token: Some(hash),
        certificate: false,
        expires: None,
    };
    Ok((vec![owner], Some(file)))
}

fn router(cluster_service: &Arc<ClusterService>, gate: Arc<Authenticator>) -> Router {
    Router::new()
        .nest("/api/v1", api::router())
        .merge(pages::router(Arc::clone(&gate)))
        .route("/metrics", get(numbers))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .fallback(|| async { api::error_response(StatusCode::NOT_FOUND, "not found") })
        .with_state(Arc::clone(cluster_service))
        .layer(middleware::from_fn_with_state(gate, auth::authorize))
}

async fn numbers(Given(cluster_service): Given<Arc<ClusterService>>) -> Response {
    let schedules = cluster_service.schedules().await.unwrap_or_default();
    let leads = cluster_service
        .leader_status
        .leadership_deadline()
        .is_some();
    let text = metrics::text(
        cluster_service.cluster_cache.latest().as_deref(),
        &cluster_service.loss_cache.latest().outlook.losses,
        &schedules,
        leads,
    );
    ([(CONTENT_TYPE, KIND)], text).into_response()
}

async fn ready(Given(cluster_service): Given<Arc<ClusterService>>) -> Response {
    match cluster_service.cluster_cache.latest() {
        Some(_) => "ok\n".into_response(),
        None => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the first check of the cluster has not finished\n",
        )
            .into_response(),
    }
}

/// Who keeps the schedules.
fn election(state: StateLocation, site: &ClusterSite, holder: &LockHolder) -> PendingElection {
    match state {
        StateLocation::Files => {
            let name = format!("serve-{}", site.cluster);
            PendingElection::local(site.locks.clone(), name, holder.clone())
        }
        StateLocation::Etcd => {
            let (site, who) = (site.clone(), format!("{}@{}", holder.user, holder.host));
            let open = move || status::connect_shared(site.clone()).boxed();
            PendingElection::etcd(Arc::new(open), LEADER, &who, LeaseTiming::default())
        }
    }
}

/// Tell the other daemons of our operations.
async fn publish_operations(
    store: Arc<dyn ScheduleStore>,
    runs: PathBuf,
    every: Duration,
    cancel: CancellationToken,
) {
    let telling = async {
        loop {
            if let Err(why) = run_registry::publish(store.as_ref(), &runs).await {
                tracing::warn!("cannot share this controller's runs with the other daemons: {why}");
            }
            sleep(every).await;
        }
    };
    cancel.run_until_cancelled(telling).await;
}

/// Keeps schedules with real processes.
struct ProcessJobRunner {
    leader_status: LeaderStatus,
    children: Arc<RunProcesses>,
    runs: PathBuf,
    drift_cache: Arc<DriftCache>,
}

impl JobRunner for ProcessJobRunner {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }

    fn is_leader(&self) -> bool {
        self.leader_status.leadership_deadline().is_some()
    }

    fn leadership_lost(&self) -> BoxFuture<'static, ()> {
        let leader_status = self.leader_status.clone();
        Box::pin(async move { leader_status.wait_deposed().await })
    }

    fn carry_out(
        &self,
        words: &[String],
        by: Option<&str>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, CommandOutcome> {
        let (children, runs) = (Arc::clone(&self.children), self.runs.clone());
        let applies = words.first().is_some_and(|verb| verb == apply::COMMAND);
        let drift_cache = applies.then(|| Arc::clone(&self.drift_cache));
        let (mut words, by) = (words.to_vec(), by.map(str::to_owned));
        // After a fire, the empty machines are needed for `rebuild`.
        if applies && !words.iter().any(|word| word == "--no-create") {
            words.insert(1, "--no-create".to_owned());
        }
        Box::pin(async move {
            let child = match children.begin(&words, by.as_deref()) {
                Ok(begun) => begun,
                Err(why) => {
                    return CommandOutcome {
                        said: why,
                        ..CommandOutcome::default()
                    };
                }
            };
            let ended = tokio::select! {
                ended = child.exit_status() => ended,
                () = stop.cancelled() => {
                    child.stop();
                    child.exit_status().await
                }
            };
            if let Some(cache) = &drift_cache {
                cache.refresh();
            }
            let record = tokio::task::spawn_blocking(move || child.record(&runs));
            let record = timeout(AGAIN, record)
                .await
                .ok()
                .and_then(Result::ok)
                .flatten();
            CommandOutcome {
                code: ended.code,
                run: record.map(|run| run.meta.id),
                said: ended.said,
            }
        })
    }
}
