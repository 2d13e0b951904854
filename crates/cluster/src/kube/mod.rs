//! The Kubernetes client. It connects through the control-plane hosts with their `admin.conf`, or with a kubeconfig on the controller. Any
//! running API server will do.

mod answer_limit;
mod bootstrap_token;
mod config_map;
mod daemon_set;
mod detached_pod;
mod error;
mod event_recorder;
mod kubeconfig;
mod lease;
mod list;
mod node;
mod node_annotation;
mod optimistic_write;
mod pod;
mod redacted;
mod request;
mod serving_certificate;
mod temporary_account;
mod tunnel_connector;
mod written_by;

pub use bootstrap_token::BootstrapToken;
pub use detached_pod::{TEMPLATE_HASH, is_detached};
pub use error::KubeError;
pub use event_recorder::{EventRecorder, NodeEvent};
pub use k8s_openapi::api::coordination::v1::Lease;
pub use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod, Service};
pub use kubeconfig::AdminCredentials;
pub use node::{
    CORDON, NODE_LEASES, NodeCordon, NodeTaint, addresses, allocatable, annotations, conditions,
    cordoned_at, cordoned_by, is_on, is_ready, is_unreachable, kubelet_version, labels, machine_id,
    provider_id, ready, system_info, taints,
};
pub use optimistic_write::WriteResult;
pub use pod::{
    DisruptionBudget, EvictionResult, PodListVersion, controller, node_of, pod_is_ready,
};
pub use redacted::{Redact, Redacted};
pub use request::KubeIdentity;
pub use temporary_account::TemporaryAccount;
pub use written_by::{Kubelet, Tenant, WrittenBy};

use crate::RemoteHostError;
use crate::failover_dialer::FailoverDialer;
use crate::host_access::HostAccess;
use kube::client::ClientBuilder;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tower::util::MapResponseLayer;

/// Every API server's certificate has this name, because pods use it. So one kubeconfig works for all, whatever their addresses are.
const NAME: &str = "kubernetes";
/// The port on which API servers listen unless their flags say otherwise.
pub const PORT: u16 = 6443;
/// The timeout of one request. The API server itself gives up after a minute.
const CALL_LIMIT: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);
/// The timeout for reading a host's kubeconfig.
const READ_LIMIT: Duration = Duration::from_secs(20);

/// A client for the API servers of one cluster.
#[derive(Clone)]
pub struct KubeClient {
    client: Client,
    /// The dialer through the hosts, or `None` if the client connects directly.
    dialer: Option<FailoverDialer>,
    /// The configuration that `client` was built from, or `None` if the client connects directly.
    config: Option<Arc<Config>>,
    /// The CA certificates (DER) that verify the API servers.
    authorities: Arc<[Vec<u8>]>,
}

impl KubeClient {
    /// Connects through any of these hosts, with the kubeconfig of the first that has one.
    ///
    /// # Errors
    /// No host has a usable admin kubeconfig, or no API server answers.
    pub async fn open(accesses: Vec<Arc<dyn HostAccess>>) -> Result<Self, KubeError> {
        let administrator = first_admin(&accesses).await?;
        let port = administrator.port;
        let ours = administrator.kubeconfig(&format!("https://127.0.0.1:{port}"));
        let parsed = Kubeconfig::from_yaml(ours.expose()).map_err(KubeError::config)?;
        let config = config(parsed).await?;

        let dialer = FailoverDialer::to_api_servers(accesses, port);
        let client = tunnel_connector::client(&dialer, &config).map_err(KubeError::config)?;
        let kube = Self {
            client,
            dialer: Some(dialer),
            authorities: config.root_cert.clone().unwrap_or_default().into(),
            config: Some(Arc::new(config)),
        };
        kube.version().await?;
        Ok(kube)
    }

    /// Connects directly to the server that a kubeconfig on the controller names.
    ///
    /// # Errors
    /// The kubeconfig can't be read or used, or the API server doesn't answer.
    pub async fn direct(kubeconfig: &Path) -> Result<Self, KubeError> {
        Self::from_kubeconfig(Kubeconfig::read_from(kubeconfig).map_err(KubeError::config)?).await
    }

    /// Like [`Self::direct`], with the current context of a parsed kubeconfig.
    ///
    /// # Errors
    /// The kubeconfig can't be used, or the API server doesn't answer.
    pub async fn from_kubeconfig(kubeconfig: Kubeconfig) -> Result<Self, KubeError> {
        Self::connect_directly(config(kubeconfig).await?).await
    }

    /// Connects from inside a pod, with its service account.
    ///
    /// # Errors
    /// The service account's files are missing, or the API server doesn't answer.
    pub async fn in_cluster() -> Result<Self, KubeError> {
        let mut config = Config::incluster_dns().map_err(KubeError::config)?;
        config.default_retry = false;
        Self::connect_directly(config).await
    }

    async fn connect_directly(config: Config) -> Result<Self, KubeError> {
        let authorities = config.root_cert.clone().unwrap_or_default().into();
        let kube = Self {
            client: ClientBuilder::try_from(config)
                .map_err(KubeError::config)?
                .with_layer(&MapResponseLayer::new(answer_limit::limit_body))
                .build(),
            dialer: None,
            config: None,
            authorities,
        };
        kube.version().await?;
        Ok(kube)
    }

    /// Returns a client whose every call fails, for plans that are tested without a cluster. It
    /// needs a tokio runtime.
    #[cfg(test)]
    fn without_server() -> Self {
        let refuse = tower::service_fn(|_: http::Request<kube::client::Body>| {
            let refused = std::io::Error::from(std::io::ErrorKind::NotConnected);
            std::future::ready(Err::<http::Response<kube::client::Body>, _>(refused))
        });
        Self {
            client: Client::new(refuse, "default"),
            dialer: None,
            config: None,
            authorities: Arc::default(),
        }
    }

    pub fn authorities(&self) -> &[Vec<u8>] {
        &self.authorities
    }

    /// Returns the host whose API server is in use, or `None` with a kubeconfig on the controller.
    pub fn host(&self) -> Option<String> {
        self.dialer.as_ref().map(FailoverDialer::host)
    }

    /// Returns the port at which the API server of [`Self::host`] listens, or [`PORT`] with a kubeconfig on the controller.
    pub async fn server_port(&self) -> u16 {
        match &self.dialer {
            Some(dialer) => dialer.port().await,
            None => PORT,
        }
    }

    /// Returns the version of the API server that answers, like `v1.34.2`.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn version(&self) -> Result<String, KubeError> {
        let info = self.call("get the API server version", || {
            self.client.apiserver_version()
        });
        Ok(info.await?.git_version)
    }

    /// Asks whether the API server is ready: it reaches etcd, and its startup has finished.
    ///
    /// # Errors
    /// No API server answers, or it is not ready.
    pub async fn readyz(&self) -> Result<(), KubeError> {
        self.text("/readyz").await.map(drop)
    }

    /// Returns the API server's metrics, in Prometheus' format.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn metrics(&self) -> Result<String, KubeError> {
        self.text("/metrics").await
    }

    /// Returns the text at a path that is no object, such as `/livez`.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn text(&self, path: &str) -> Result<String, KubeError> {
        let what = format!("get {path}");
        let ask = self.call(&what, || async {
            let request = http::Request::get(path).body(Vec::new());
            let request = request.map_err(kube::Error::HttpError)?;
            self.client.request_text(request).await
        });
        ask.await
    }

    /// Lists all objects at a path such as `/apis/apps/v1/daemonsets`, as JSON. Returns `None` if the cluster doesn't know the kind.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn objects(
        &self,
        path: &str,
    ) -> Result<WrittenBy<Tenant, Option<Vec<Value>>>, KubeError> {
        none_if_missing(self.list(&describe_read(path), path).await).map(WrittenBy::new)
    }

    /// Calls `visit` for each object of a list that grows with the cluster. Unlike
    /// [`Self::objects`], it keeps only one page in memory. An unknown kind has no objects.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. `visit` may have seen some of the objects then.
    pub async fn for_each_object(
        &self,
        path: &str,
        mut visit: impl FnMut(WrittenBy<Tenant, Value>),
    ) -> Result<(), KubeError> {
        let visit = |object| visit(WrittenBy::new(object));
        let what = describe_read(path);
        ignore_missing(
            self.visit_list(&what, path, list::MAX_STREAM_BYTES, visit)
                .await,
        )
    }

    /// Returns one object as JSON, or `None` if it doesn't exist.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn object(&self, path: &str) -> Result<Option<Value>, KubeError> {
        let what = describe_read(path);
        let read = self.call(&what, || async {
            let request = http::Request::get(path).body(Vec::new());
            let request = request.map_err(kube::Error::HttpError)?;
            self.client.request(request).await
        });
        none_if_missing(read.await)
    }

    /// Sends a request, and repeats it through the other hosts while no API server answers. The request must be safe to repeat.
    async fn call<T, F>(&self, what: &str, request: impl Fn() -> F) -> Result<T, KubeError>
    where
        F: Future<Output = Result<T, kube::Error>>,
    {
        let mut tries = self.dialer.as_ref().map_or(1, FailoverDialer::len).max(2);
        let mut last_error = None;
        let begin = Instant::now();

        while tries > 0 {
            let error = match timeout(CALL_LIMIT, request()).await {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(error)) => KubeError::from_kube(what, error),
                Err(_) => KubeError::Timeout {
                    what: what.to_owned(),
                    limit: CALL_LIMIT,
                },
            };
            if error.is_final() {
                return Err(error);
            }

            if error.is_busy() && begin.elapsed() < CALL_LIMIT {
                tokio::time::sleep(PAUSE).await;
            } else {
                tries -= 1;
            }
            last_error = Some(error);
            if let Some(dialer) = &self.dialer {
                dialer.advance();
            }
        }

        Err(last_error.unwrap_or(KubeError::NoWayIn { closed: Vec::new() }))
    }
}

/// Treats "already exists" as success. With a name that kopsrun chose, it means that an earlier response was lost.
fn made_once<T>(creation: Result<T, KubeError>) -> Result<(), KubeError> {
    match creation {
        Err(error) if error.code() != 409 => Err(error),
        _ => Ok(()),
    }
}

/// Returns true if the text could name an object, and so may become part of a URL.
pub fn is_object_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
}

fn describe_read(path: &str) -> String {
    format!("read the {}", path.rsplit('/').next().unwrap_or_default())
}

fn none_if_missing<T>(read: Result<T, KubeError>) -> Result<Option<T>, KubeError> {
    match read {
        Err(error) if error.code() == 404 => Ok(None),
        read => read.map(Some),
    }
}

/// Treats "not found" as success.
fn ignore_missing<T>(deleted: Result<T, KubeError>) -> Result<(), KubeError> {
    none_if_missing(deleted).map(drop)
}

/// Returns the admin credentials of the first host that has them.
///
/// # Errors
/// [`KubeError::NoWayIn`]: no host has a usable admin kubeconfig.
pub async fn first_admin(accesses: &[Arc<dyn HostAccess>]) -> Result<AdminCredentials, KubeError> {
    let mut closed = Vec::new();
    for host_access in accesses {
        let why = match timeout(
            READ_LIMIT,
            AdminCredentials::read_from_host(host_access.as_ref()),
        )
        .await
        {
            Ok(Ok(administrator)) => return Ok(administrator),
            Ok(Err(why)) => why,
            Err(_) => RemoteHostError::new(format!("no answer within {} s", READ_LIMIT.as_secs())),
        };
        closed.push((host_access.host().to_owned(), why));
    }
    Err(KubeError::NoWayIn { closed })
}

async fn config(kubeconfig: Kubeconfig) -> Result<Config, KubeError> {
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
        .await
        .map_err(KubeError::config)?;
    // An eviction that a PDB forbids looks like an overloaded server. The caller decides when to retry it.
    config.default_retry = false;
    Ok(config)
}
