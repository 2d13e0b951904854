//! Access to Headlamp or the Kubernetes Dashboard: a tunnel, and a token that is valid for an hour.

use crate::tunnel::dial_service;
use kopsrun_cluster::failover_dialer::FailoverDialer;
use kopsrun_cluster::kube::{KubeClient, Service, TemporaryAccount};
use kopsrun_facts::node;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;

/// An open tunnel to the dashboard, and the account with which to log in.
pub struct DashboardTunnel {
    pub dialer: FailoverDialer,
    /// `http` or `https`.
    pub scheme: &'static str,
    pub temporary_account: TemporaryAccount,
    kube: KubeClient,
}

/// The Services of dashboards with their URL schemes, in the order of preference. `my-headlamp` is
/// the name in Headlamp's guide for Helm. Since its version 7, the Kubernetes Dashboard has a proxy.
const SERVICES: [(&str, &str); 4] = [
    ("headlamp", "http"),
    ("my-headlamp", "http"),
    ("kubernetes-dashboard-kong-proxy", "https"),
    ("kubernetes-dashboard", "https"),
];
/// The namespaces that the manifests, the charts and kubespray use. No other is searched: a tenant's
/// Service of the same name would receive the browser's requests and the token.
const NAMESPACES: [&str; 3] = ["kube-system", "headlamp", "kubernetes-dashboard"];

/// Finds the dashboard, and creates a temporary account that has the ClusterRole `role`.
pub async fn open(site: &ClusterSite, role: &str) -> Result<DashboardTunnel, OperationError> {
    let kube = node::open(site).await?;
    let services = kube.services().await?.keep_namespaces(&NAMESPACES);
    let (service, scheme) = find_dashboard(&services).ok_or_else(|| {
        OperationError::new(format!(
            "Headlamp or the Kubernetes Dashboard isn't installed in the namespaces {}",
            NAMESPACES.join(", ")
        ))
        .hint(suggest_command(
            "for another service",
            "kopsrun access tunnel service/NAME --namespace NAMESPACE",
        ))
    })?;

    let dialer = dial_service(site, &kube, service, None).await?;
    let temporary_account = kube.create_temporary_account(role).await?;
    Ok(DashboardTunnel {
        dialer,
        scheme,
        temporary_account,
        kube,
    })
}

/// Returns the dashboard's Service and its URL scheme, or `None` if there is none.
fn find_dashboard(services: &[Service]) -> Option<(&Service, &'static str)> {
    SERVICES.iter().find_map(|(name, scheme)| {
        let named = |service: &&Service| service.metadata.name.as_deref() == Some(*name);
        Some((services.iter().find(named)?, *scheme))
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
