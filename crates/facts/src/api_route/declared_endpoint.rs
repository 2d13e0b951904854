//! Compares the cluster's API endpoint with the one that the inventory declares.

use crate::settings::{self, CLUSTER_CONFIGURATION};
use crate::spec::{ApiEndpoint, ClusterSpec};
use crate::urls::{host_and_port, is_loopback};
use kopsrun_cluster::kube::{KubeClient, PORT};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables::LOADBALANCER_APISERVER_LOCALHOST;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An annotation on kubeadm's ConfigMap, present until a change of the endpoint is complete. It
/// lists the endpoints that nodes may use meanwhile.
pub const ENDPOINTS_IN_USE: &str = "kopsrun.io/endpoints-in-use";

/// A host and a port.
pub type ServerAddress = (String, u16);

/// Parses an API endpoint. As in kubeadm, the port is optional.
pub fn parse_endpoint(text: &str) -> Option<ServerAddress> {
    let has_port = text.parse::<http::Uri>().ok()?.port().is_some();
    host_and_port(text).map(|(host, port)| (host, if has_port { port } else { PORT }))
}

/// A difference between the cluster's API endpoint and the declared one.
pub struct EndpointDrift {
    /// The endpoints that nodes may still use. Empty for a cluster without `controlPlaneEndpoint`.
    pub former: BTreeSet<ServerAddress>,
    pub description: String,
}

/// The API endpoint in kubeadm's ConfigMap.
#[derive(Serialize, Deserialize)]
pub struct ConfiguredEndpoint {
    /// The `controlPlaneEndpoint`, if there is one.
    live: Option<String>,
    /// The value of [`ENDPOINTS_IN_USE`], if a change is unfinished.
    in_use: Option<String>,
}

impl ConfiguredEndpoint {
    pub async fn read(kube: &KubeClient) -> Result<Self, OperationError> {
        let (name, key) = CLUSTER_CONFIGURATION;
        let map = kube
            .config_map("kube-system", name)
            .await?
            .unwrap_or_default();
        let cluster = map
            .data
            .and_then(|data| settings::parse_document(data.get(key)?.as_bytes()))
            .unwrap_or_default();

        let annotations = map.metadata.annotations;
        Ok(Self {
            live: cluster["controlPlaneEndpoint"].as_str().map(str::to_owned),
            in_use: annotations.and_then(|mut notes| notes.remove(ENDPOINTS_IN_USE)),
        })
    }
}

/// Returns how the cluster's API endpoint differs from the declared one. Returns `None` if they are
/// the same, or if the inventory declares none.
pub fn compare_endpoint(
    site: &ClusterSite,
    configured: &ConfiguredEndpoint,
    spec: &ClusterSpec,
) -> Result<Option<EndpointDrift>, OperationError> {
    let live = configured.live.as_deref();
    let in_use = configured.in_use.as_deref();
    let wanted = spec.endpoint.host_and_port();
    let now = live.and_then(parse_endpoint);
    let is_same = match spec.endpoint {
        // An endpoint in `kubeadm_cluster_configuration` overrides the other variables, as it does
        // in a new cluster.
        _ if !spec.cluster_overrides["controlPlaneEndpoint"].is_null() => return Ok(None),
        ApiEndpoint::External { .. } => now == parse_endpoint(&wanted),
        ApiEndpoint::LocalBalancer { .. } => {
            let is_local = now.as_ref().is_some_and(|(host, _)| is_loopback(host));
            // An inventory that merely names no load balancer declares nothing about a cluster that
            // another tool has created.
            let switch = site.variable(
                &spec.control_plane_hosts[0],
                LOADBALANCER_APISERVER_LOCALHOST,
            )?;
            if !is_local && switch != Some(true) {
                let hint = format!(
                    "set `loadbalancer_apiserver` to the old or the new endpoint, or `{LOADBALANCER_APISERVER_LOCALHOST}: true`"
                );
                let why = OperationError::new("a change of the API endpoint is unfinished, and the inventory names no endpoint").hint(hint);
                return in_use.map_or(Ok(None), |_| Err(why));
            }
            is_local
        }
    };

    let description = match live {
        _ if is_same && in_use.is_none() => return Ok(None),
        _ if is_same => format!("some nodes may have another API endpoint than {wanted}"),
        Some(live) => format!("the API endpoint is {live} instead of {wanted}"),
        None => format!("there is no API endpoint, and it should be {wanted}"),
    };

    let former = in_use
        .unwrap_or_default()
        .split(' ')
        .filter_map(parse_endpoint)
        .chain(now)
        .collect();
    Ok(Some(EndpointDrift {
        former,
        description,
    }))
}
