//! Reads from etcd what the data of Kubernetes says about its control plane. It needs no API server.

use crate::certs::credential_file::PemBlock;
use crate::node::is_control_plane_role;
use crate::settings::{self, CLUSTER_CONFIGURATION, KUBELET_CONFIGURATION, parse_document};
use crate::urls::host_and_port;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::etcd::kube_object;
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The annotation in which kubeadm notes the address of an API server on its pod.
const ADDRESS: &str = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";

/// A part is `None` or empty if its object is missing or encrypted.
#[derive(Default)]
pub struct StoredControlPlane {
    /// kubeadm's ClusterConfiguration.
    pub configuration: Option<Json>,
    pub kubelet: Option<Json>,
    /// The key hashes of the CAs that pods trust.
    pub authorities: Vec<String>,
    /// The IP addresses of the API servers.
    pub addresses: BTreeSet<String>,
}

impl StoredControlPlane {
    pub async fn read(etcd: &EtcdCluster) -> Result<Self, OperationError> {
        let configuration = read_entry(etcd, CLUSTER_CONFIGURATION.0, CLUSTER_CONFIGURATION.1);
        let configuration = configuration.await?.as_deref().and_then(parse_document);

        let (name, key) = KUBELET_CONFIGURATION;
        let versioned = configuration
            .as_ref()
            .and_then(settings::name_versioned_kubelet_map);
        let kubelet = match (read_entry(etcd, name, key).await?, versioned) {
            (None, Some(name)) => read_entry(etcd, &name, key).await?,
            (kubelet, _) => kubelet,
        };

        let bundle = read_entry(etcd, "kube-root-ca.crt", "ca.crt").await?;
        let blocks = PemBlock::parse_all(&bundle.unwrap_or_default());

        Ok(Self {
            configuration,
            kubelet: kubelet.as_deref().and_then(parse_document),
            authorities: blocks.iter().map(PemBlock::key_hash).collect(),
            addresses: list_addresses(etcd).await?,
        })
    }
}

/// Returns one entry of a ConfigMap in kube-system, or `None` if it can't be decoded.
async fn read_entry(
    etcd: &EtcdCluster,
    name: &str,
    key: &str,
) -> Result<Option<Vec<u8>>, OperationError> {
    let path = format!("/registry/configmaps/kube-system/{name}");
    let value = etcd.get(&path).await?.unwrap_or_default();
    Ok(kube_object::object(&value).and_then(|mut map| map.data.remove(key)))
}

/// Returns the addresses of the API servers. Only the pods of control-plane nodes count, because
/// any kubelet can create a mirror pod.
async fn list_addresses(etcd: &EtcdCluster) -> Result<BTreeSet<String>, OperationError> {
    let mut names = Vec::new();
    let add_name = |_: &[u8], value: &[u8]| {
        let node = kube_object::object(value).unwrap_or_default();
        if node.labels.keys().any(|key| is_control_plane_role(key)) {
            names.push(node.name);
        }
    };
    etcd.scan(kube_object::NODES, add_name).await?;

    let mut addresses = BTreeSet::new();
    for name in names {
        let path = format!("/registry/pods/kube-system/kube-apiserver-{name}");
        let value = etcd.get(&path).await?.unwrap_or_default();
        let pod = kube_object::object(&value).unwrap_or_default();
        let server = pod.annotations.get(ADDRESS);
        if let Some((address, _)) = server.and_then(|text| host_and_port(text))
            && address.parse::<IpAddr>().is_ok()
        {
            addresses.insert(address);
        }
    }
    Ok(addresses)
}
