//! Access to an installed Kubernetes dashboard: a tunnel, and a token that is valid for an hour.

use kopsrun_cluster::failover_dialer::FailoverDialer;
use kopsrun_cluster::kube::{KubeClient, Service, TemporaryAccount};
use kopsrun_facts::node;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{quote_value, suggest_command};

/// An open tunnel to the dashboard, and the account with which to log in.
pub struct DashboardTunnel {
    pub dialer: FailoverDialer,
    pub temporary_account: TemporaryAccount,
    kube: KubeClient,
}

/// The names of the dashboard's Service. Since version 7, a proxy is in front of several Services.
const NAMES: [&str; 2] = ["kubernetes-dashboard-kong-proxy", "kubernetes-dashboard"];
/// The namespaces that the dashboard's manifest, its chart and kubespray use. No other is searched:
/// a tenant's Service of the same name would receive the browser's requests and the token.
const NAMESPACES: [&str; 2] = ["kubernetes-dashboard", "kube-system"];

/// Finds the dashboard, and creates a temporary account that has the ClusterRole `role`.
pub async fn open(site: &ClusterSite, role: &str) -> Result<DashboardTunnel, OperationError> {
    let kube = node::open(site).await?;
    let services = kube.services().await?.keep_namespaces(&NAMESPACES);
    let (namespace, name) = find(&services).ok_or_else(|| {
        OperationError::new("the Kubernetes dashboard isn't installed in this cluster").hint(
            suggest_command(
                format!(
                    "the services {} are not in the namespaces {}; for another service",
                    NAMES.join(", "),
                    NAMESPACES.join(", ")
                ),
                "kopsrun access tunnel HOST:PORT",
            ),
        )
    })?;

    let served = kube.endpoints(&namespace, &name).await?;
    if served.is_empty() {
        let why = OperationError::new(format!("the service {namespace}/{name} has no ready pods"))
            .hint(format!(
                "check its pods: kubectl -n {} get pods",
                quote_value(&namespace)
            ));
        return Err(why);
    }

    let dialer = choose_pod(site, &served).await?;
    let temporary_account = kube.create_temporary_account(role).await?;
    Ok(DashboardTunnel {
        dialer,
        temporary_account,
        kube,
    })
}

/// Returns a dialer for the first pod that answers. A pod on a dead node stays ready for a while.
async fn choose_pod(
    site: &ClusterSite,
    served: &[(String, u16)],
) -> Result<FailoverDialer, OperationError> {
    let accesses = node::accesses(site).await?.0;
    let mut failures = Vec::new();
    for (address, port) in served {
        let dialer = FailoverDialer::new(accesses.clone(), address, *port);
        let tried = dialer.dial().await;
        let Err(why) = tried else {
            return Ok(dialer);
        };
        failures.push(format!(
            "the dashboard at {address}:{port} is unreachable: {why}"
        ));
    }
    Err(OperationError::new(failures.join("; ")))
}

/// Returns the namespace and name of the dashboard's Service, or `None` if there is none.
fn find(services: &[Service]) -> Option<(String, String)> {
    NAMES.iter().find_map(|wanted| {
        let named = |service: &&Service| service.metadata.name.as_deref() == Some(*wanted);
        let meta = &services.iter().find(named)?.metadata;
        Some((meta.namespace.clone()?, meta.name.clone()?))
    })
}

impl DashboardTunnel {
    /// Deletes the temporary account, which invalidates its token.
    pub async fn close(self) -> Result<(), OperationError> {
        Ok(self
            .kube
            .delete_temporary_account(&self.temporary_account)
            .await?)
    }
}
