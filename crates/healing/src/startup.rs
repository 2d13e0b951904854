//! Builds the healing daemon from its settings.

use super::clouds::{self, CloudError, CloudProvider};
use super::leader_election::{KubeLease, LeaderStatus, LeaseTiming, PendingElection as Candidacy};
use super::live_environment::LiveEnvironment;
use super::notify::{
    AlertmanagerClient, AuditError, AuditLog, FiringAlerts, HealingMetrics, HttpLogin, HttpTarget,
    Notifier, ReportChannel, StatusServer, Subscription, TargetError, WebhookFormat,
    WebhookReceiver,
};
use super::probes::NodeProber;
use super::reconciler::Reconciler;
use super::remediation::{Remediator, SpawnCommand};
use super::reporter::Reporter;
use super::settings::{
    ElectionBackendKind, HealMode, HealSettings, NotifySettings, ReceiverSettings,
};
use super::state_store::{HealingStateStore, NAME, PLAN_LEASE};
use futures::FutureExt;
use kopsrun_cluster::kube::{EventRecorder, KubeClient};
use kopsrun_facts::etcd::status;
use kopsrun_journal::{LockHolder, RunMeta};
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The time after which an alert that was not repeated counts as resolved. By default, Alertmanager
/// repeats firing alerts every four hours.
const ALERT_LIFETIME: Duration = Duration::from_hours(5);

/// The inputs of the daemon other than its settings.
pub struct HealerDependencies {
    pub site: ClusterSite,
    pub kube: KubeClient,
    pub launch: Arc<SpawnCommand>,
    pub notifier: Arc<Notifier>,
    /// The identity of this process in leases and events.
    pub holder: LockHolder,
    /// Tokens or passwords by cloud name, for the clouds that have no token file.
    pub tokens: BTreeMap<String, Secret<String>>,
    /// The only node that this process heals, if it is the agent of that node.
    pub own: Option<String>,
    /// True if remediations are only planned, so that no leader election among daemons is needed.
    pub plan_only: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
    #[error("{0}")]
    Cloud(#[from] CloudError),
    #[error("invalid settings for cloud {name}: {source}")]
    CloudSettings {
        name: String,
        source: serde_json::Error,
    },
    #[error("`notify`: {0}")]
    Target(#[from] TargetError),
    #[error(transparent)]
    Audit(#[from] AuditError),
    #[error("cannot listen on {address}: {source}")]
    Listen {
        address: std::net::SocketAddr,
        source: io::Error,
    },
}

/// A daemon that is ready to heal, with its background tasks.
pub struct StartedHealer {
    pub healer: Reconciler<LiveEnvironment>,
    pub world: Arc<LiveEnvironment>,
    beside: JoinSet<()>,
    stop: CancellationToken,
}

impl StartedHealer {
    /// Waits until the leader is known. Otherwise a single pass of the reconcile loop could run
    /// before the election has a result.
    pub async fn wait_leader_known(&self) {
        self.world.leader_status.wait_known().await;
    }

    /// Stops the background tasks, which releases the lease. Waits for them for at most 5 seconds.
    pub async fn end(mut self) {
        drop(self.healer);
        self.stop.cancel();
        let all = async { while self.beside.join_next().await.is_some() {} };
        let _some_were_busy = tokio::time::timeout(Duration::from_secs(5), all).await;
    }
}

pub async fn start(
    settings: HealSettings,
    parts: HealerDependencies,
) -> Result<StartedHealer, StartError> {
    let settings = Arc::new(settings);
    let stop = CancellationToken::new();
    let mut beside = JoinSet::new();

    let election = election(&settings, &parts);
    let leader_status = election.leader_status();
    let cancel = stop.clone();
    beside.spawn(async move { election.run(cancel).await });
    if !parts.plan_only {
        let leader_status = leader_status.clone();
        let cancel = stop.clone();
        beside.spawn(async move {
            let _stopped = cancel
                .run_until_cancelled(log_leader_changes(&leader_status))
                .await;
        });
    }

    let alerts = FiringAlerts::new(ALERT_LIFETIME);
    let metrics = Arc::new(HealingMetrics::new(settings.compat));
    if let Some(address) = settings.listen
        && !parts.plan_only
    {
        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|source| StartError::Listen { address, source })?;
        let server = StatusServer {
            metrics: Arc::clone(&metrics),
            alerts: alerts.clone(),
            token: secret(settings.token_file.as_deref()).await?,
            private: address.ip().is_loopback(),
            ready: {
                let leader_status = leader_status.clone();
                Arc::new(move || leader_status.last_error().map_or(Ok(()), Err))
            },
        };
        let cancel = stop.clone();
        beside.spawn(async move {
            if let Err(error) = server.serve(listener, cancel).await {
                tracing::error!("the HTTP server on {address} has stopped: {error}");
            }
        });
    }

    let audit = match &settings.audit {
        Some(path) if !parts.plan_only => Some(AuditLog::open(path)?),
        _ => None,
    };
    let event_recorder = EventRecorder::new(parts.kube.clone(), NAME, &parts.holder.host);
    let healing_store = HealingStateStore {
        kube: parts.kube,
        namespace: settings.namespace.clone(),
        agent_of: parts.own.clone(),
    };

    let may_change_cluster = settings.mode == HealMode::Act && !parts.plan_only;
    let world = Arc::new(LiveEnvironment {
        searched: Mutex::default(),
        prober: NodeProber::new(
            parts.site.clone(),
            Arc::clone(&settings),
            parts.own,
            alerts,
            may_change_cluster,
        ),
        remediator: Remediator {
            clouds: clouds(&settings, &parts.tokens).await?,
            site: parts.site,
            settings: Arc::clone(&settings),
            healing_store,
            launch: parts.launch,
            reported: Arc::default(),
        },
        event_reporter: Reporter::new(
            Arc::clone(&settings),
            metrics,
            audit,
            event_recorder,
            parts.notifier,
            parts.plan_only,
        ),
        settings: Arc::clone(&settings),
        leader_status,
        plan_only: parts.plan_only,
        begin: Instant::now(),
        watched: Mutex::default(),
    });
    Ok(StartedHealer {
        healer: Reconciler::new(settings, Arc::clone(&world)),
        world,
        beside,
        stop,
    })
}

/// Logs each change of leadership as soon as it happens, even while the cluster can't be observed.
async fn log_leader_changes(leader_status: &LeaderStatus) {
    leader_status.wait_known().await;
    if let Some(other) = leader_status.other_leader() {
        tracing::info!("{other} is the leader; this daemon is on standby");
    }

    loop {
        leader_status.wait_elected().await;
        tracing::info!("this daemon is now the leader");
        leader_status.wait_deposed().await;
        tracing::warn!("this daemon is no longer the leader");
    }
}

fn election(settings: &HealSettings, parts: &HealerDependencies) -> Candidacy {
    let who = format!("{}@{}", parts.holder.user, parts.holder.host);
    let alone = parts.plan_only || parts.own.is_some();
    let (lease, suffix) = match settings.mode {
        HealMode::Act => (NAME, ""),
        HealMode::Plan => (PLAN_LEASE, "-plan"),
    };

    match settings.election {
        ElectionBackendKind::Kubernetes if !alone => {
            let store = KubeLease {
                kube: parts.kube.clone(),
                namespace: settings.namespace.clone(),
                name: lease.to_owned(),
            };
            Candidacy::kubernetes(Arc::new(store), &who, LeaseTiming::default())
        }
        ElectionBackendKind::Etcd if !alone => {
            let site = parts.site.clone();
            let open = move || status::connect_shared(site.clone()).boxed();
            Candidacy::etcd(
                Arc::new(open),
                &format!("/kopsrun/heal{suffix}/leader"),
                &who,
                LeaseTiming::default(),
            )
        }
        _ => {
            // Each node's agent has its own lock. So has each plan, which must block nobody.
            let scope = parts.own.as_deref().unwrap_or(&parts.site.cluster);
            let name = if parts.plan_only {
                format!("heal-plan-{}", std::process::id())
            } else {
                format!("heal{suffix}-{scope}")
            };
            Candidacy::local(parts.site.locks.clone(), name, parts.holder.clone())
        }
    }
}

async fn clouds(
    settings: &HealSettings,
    tokens: &BTreeMap<String, Secret<String>>,
) -> Result<BTreeMap<String, Arc<dyn CloudProvider>>, StartError> {
    let mut opened: BTreeMap<String, Arc<dyn CloudProvider>> = BTreeMap::new();
    for (name, written) in &settings.clouds {
        let cloud: clouds::CloudSettings =
            serde_json::from_value(written.clone()).map_err(|source| {
                StartError::CloudSettings {
                    name: name.clone(),
                    source,
                }
            })?;

        let token = match cloud.token_file() {
            Some(file) => secret(Some(file)).await?,
            None => tokens.get(name).cloned(),
        };
        let authorities = pem(cloud.ca_file()).await?;
        let cloud = cloud.open(name.clone(), token, authorities.as_deref())?;
        opened.insert(name.clone(), Arc::from(cloud));
    }
    Ok(opened)
}

/// Starts the notifier. Call it once in the life of a daemon, before connecting to the cluster.
pub async fn start_notifier(wanted: &[NotifySettings]) -> Result<Arc<Notifier>, StartError> {
    let mut subscriptions = Vec::new();
    for receiver in wanted {
        let token = secret(receiver.token_file.as_deref()).await?;
        let target = HttpTarget {
            url: Secret::new(receiver.url.clone()),
            login: token.map_or(HttpLogin::None, HttpLogin::Bearer),
            authorities: None,
        };

        let webhook = |form| WebhookReceiver::new(&target, form).map(ReportChannel::Webhook);
        let to = match receiver.to {
            ReceiverSettings::Alertmanager => {
                ReportChannel::Alertmanager(AlertmanagerClient::new(&target)?)
            }
            ReceiverSettings::Webhook => webhook(WebhookFormat::Json)?,
            ReceiverSettings::Slack => webhook(WebhookFormat::Slack)?,
        };
        subscriptions.push(Subscription {
            about: receiver.about.clone(),
            to,
        });
    }

    Ok(Arc::new(Notifier::start(
        subscriptions,
        RunMeta::new("heal", &[], Vec::new()).host,
    )))
}

/// Reads a secret from `file`, without trailing whitespace. Returns `None` if no file is given.
async fn secret(file: Option<&Path>) -> Result<Option<Secret<String>>, StartError> {
    let Some(path) = file else { return Ok(None) };
    match tokio::fs::read_to_string(path).await {
        Ok(text) => Ok(Some(Secret::new(text.trim_end().to_owned()))),
        Err(source) => Err(StartError::File {
            path: path.to_owned(),
            source,
        }),
    }
}

async fn pem(file: Option<&Path>) -> Result<Option<Vec<u8>>, StartError> {
    let Some(path) = file else { return Ok(None) };
    tokio::fs::read(path)
        .await
        .map(Some)
        .map_err(|source| StartError::File {
            path: path.to_owned(),
            source,
        })
}
