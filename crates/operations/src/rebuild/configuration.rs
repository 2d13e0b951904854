//! Builds kubeadm's configuration for the new machines: that of the old cluster, without the
//! settings that belonged to its machines.

use super::manifest_edits::{SECTIONS, adopt_manifests, is_own_flag};
use constcat::concat;
use kopsrun_backup::ComponentConfig;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::PORT;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::DETECTED_RESOLVER;
use kopsrun_cluster::machine::layout::KUBEADM_PKI;
use kopsrun_facts::api_route::declared_endpoint::{ServerAddress, parse_endpoint};
use kopsrun_facts::settings::items;
use kopsrun_facts::spec::{ApiEndpoint, ClusterSpec};
use kopsrun_facts::urls::is_loopback;
use kopsrun_step_engine::variables;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// The manifest of a control-plane component, or `null` if the set has none.
pub(super) struct StaticPod(pub(super) Json);

impl StaticPod {
    /// Returns the pod's hostPath mounts, in the form of kubeadm's `extraVolumes`.
    pub(super) fn mounts(&self) -> Vec<Json> {
        let mount = |mount: &Json| {
            let volume =
                items(&self.0["spec"]["volumes"]).find(|one| one["name"] == mount["name"])?;
            Some(json!({
                "name": mount["name"],
                "hostPath": volume["hostPath"]["path"].as_str()?,
                "mountPath": mount["mountPath"],
                "readOnly": mount["readOnly"] == true,
                "pathType": volume["hostPath"]["type"].as_str().unwrap_or_default(),
            }))
        };
        items(&self.0["spec"]["containers"][0]["volumeMounts"])
            .filter_map(mount)
            .collect()
    }
}

/// The old cluster, as its backup set describes it.
pub(super) struct RecordedCluster {
    pub(super) version: ReleaseVersion,
    /// The addresses of the old control-plane nodes.
    pub(super) addresses: BTreeSet<String>,
    pub(super) configuration: Json,
    pub(super) kubelet: Option<Json>,
    pub(super) proxy: Option<Json>,
    pub(super) command: ComponentConfig,
    pub(super) api_server: StaticPod,
    pub(super) manager: StaticPod,
    pub(super) scheduler: StaticPod,
    pub(super) etcd: StaticPod,
    /// The paths of the files that the set has of the node with these manifests.
    pub(super) archived_paths: BTreeSet<String>,
}

impl RecordedCluster {
    /// Returns the reason why this cluster can't be rebuilt, or `None` if its layout is supported.
    pub(super) fn unsupported_layout(&self) -> Option<&'static str> {
        let dir = self.configuration["certificatesDir"].as_str();
        if self.configuration["apiVersion"] != "kubeadm.k8s.io/v1beta4" {
            return Some(
                "its kubeadm configuration is not v1beta4, as that of Kubernetes 1.31 and newer is",
            );
        }
        dir.is_some_and(|dir| dir.trim_end_matches('/') != KUBEADM_PKI)
            .then_some(concat!("its certificates are not in ", KUBEADM_PKI))
    }

    /// Returns true if kubeadm did not run etcd. A rebuild then uses the etcd that is there.
    pub(super) fn has_external_etcd(&self) -> bool {
        !self.configuration["etcd"]["external"].is_null()
    }

    /// Returns the paths of the CA, the certificate and the key for an external etcd.
    pub(super) fn list_etcd_files(&self) -> Vec<&str> {
        let external = &self.configuration["etcd"]["external"];
        let paths = ["caFile", "certFile", "keyFile"].map(|key| external[key].as_str());
        let paths = paths.into_iter().flatten();
        paths.filter(|path| !path.is_empty()).collect()
    }

    /// Returns kubeadm's `controlPlaneEndpoint`, or `None` if it is not set.
    pub(super) fn endpoint(&self) -> Option<&str> {
        self.configuration["controlPlaneEndpoint"].as_str()
    }

    /// Returns the server that the workers used. Without an endpoint, that was the only API server.
    /// Returns `None` if it is unknown.
    pub(super) fn find_server(&self) -> Option<ServerAddress> {
        if let Some(endpoint) = self.endpoint().filter(|text| !text.is_empty()) {
            return parse_endpoint(endpoint);
        }
        let address = self.command.flag("advertise-address")?;
        let port = self.command.flag("secure-port");
        let port = port.and_then(|port| port.parse().ok());
        Some((address.to_owned(), port.unwrap_or(PORT)))
    }

    /// Returns the old endpoint, or `init_address` in place of the address of an old machine.
    /// Returns `None` if the workers used local load balancers, or if the address is unknown.
    pub(super) fn adopt_endpoint(&self, init_address: Option<String>) -> Option<ApiEndpoint> {
        let (host, port) = match self.find_server()? {
            (host, _) if is_loopback(&host) => return None,
            (host, _) if self.addresses.contains(&host) => (init_address?, PORT),
            other => other,
        };
        Some(ApiEndpoint::External {
            host,
            port,
            address: None,
        })
    }

    /// Returns the flags that an operator has given the API server. They are taken from the
    /// manifest, because people edit it and kubeadm's configuration doesn't show those edits.
    pub(super) fn own_flags(&self) -> Vec<(&str, &str)> {
        let all = &self.command.flags;
        let own = all
            .iter()
            .filter(|flag| is_own_flag(ComponentKind::ApiServer, flag, all, &self.configuration));
        own.map(|(name, value)| (name.as_str(), value.as_str()))
            .collect()
    }
}

pub(super) fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|word| word == name)
}

/// Returns true if a word of `text` is one of these addresses or names.
pub(super) fn names_any(text: &str, addresses: &BTreeSet<String>) -> bool {
    let is_part = |c: char| c.is_ascii_alphanumeric() || ".-".contains(c);
    let words = text.split(|c| !is_part(c));
    let mut words = words.chain(text.split(|c| !is_part(c) && c != ':'));
    words.any(|word| addresses.contains(word))
}

pub(super) struct RebuildConfiguration {
    /// The inventory's spec, but with the old cluster's values for settings that the data depends
    /// on.
    pub(super) spec: ClusterSpec,
    pub(super) cluster: Json,
    pub(super) kubelet: Option<Json>,
    /// Notes for the plan.
    pub(super) notes: Vec<String>,
}

impl RebuildConfiguration {
    pub(super) fn new(declared: &ClusterSpec, old: &RecordedCluster) -> Self {
        let mut spec = declared.clone();
        let mut notes = Vec::new();
        let mut cluster = old.configuration.clone();

        if let Some(other) = spec
            .version
            .replace(old.version)
            .filter(|version| *version != old.version)
        {
            notes.push(format!(
                "the cluster comes back as v{}, not as kube_version v{other}; afterwards, compare: kopsrun apply --plan",
                old.version
            ));
        }

        for (variable, value, place) in [
            (variables::CLUSTER_NAME, &mut spec.name, "/clusterName"),
            (
                variables::DNS_DOMAIN,
                &mut spec.dns_domain,
                "/networking/dnsDomain",
            ),
            (
                variables::KUBE_PODS_SUBNET,
                &mut spec.pod_subnet,
                "/networking/podSubnet",
            ),
            (
                variables::KUBE_SERVICE_ADDRESSES,
                &mut spec.service_subnet,
                "/networking/serviceSubnet",
            ),
        ] {
            let recorded = cluster
                .pointer(place)
                .and_then(Json::as_str)
                .unwrap_or_default();
            if declared.is_declared(variable) && value != recorded {
                notes.push(format!(
                    "{variable} stays '{recorded}', although the inventory has '{value}'"
                ));
            }
            recorded.clone_into(value);
        }

        match cluster["imageRepository"].as_str() {
            Some(recorded) if !declared.is_declared(variables::KUBE_IMAGE_REPO) => {
                recorded.clone_into(&mut spec.image_repository);
            }
            _ => cluster["imageRepository"] = json!(spec.image_repository),
        }

        let driver = old
            .kubelet
            .as_ref()
            .and_then(|kubelet| kubelet["cgroupDriver"].as_str());
        if let Some(driver) = driver
            && !declared.is_declared(variables::KUBELET_CGROUP_DRIVER)
        {
            driver.clone_into(&mut spec.cgroup_driver);
        }

        let endpoint = spec.endpoint.host_and_port();
        if let Some(before) = old.endpoint().filter(|before| *before != endpoint) {
            notes.push(format!(
                "the API endpoint changes from {before} to {endpoint}; to keep it, set loadbalancer_apiserver in the inventory"
            ));
        }
        notes.extend(adopt_manifests(&mut cluster, old));
        forget_machines(&mut cluster, &old.addresses);

        // Old kubeconfigs and add-ons use the old endpoint's name, which kubeadm doesn't list in `certSANs`.
        let before = old.endpoint().map(|text| {
            kopsrun_facts::urls::host_and_port(text)
                .map_or_else(|| text.to_owned(), |(host, _)| host)
        });
        spec.extra_names
            .extend(before.filter(|host| !old.addresses.contains(host)));

        protect_from_overrides(&mut spec.cluster_overrides, &cluster);
        let kubelet = old.kubelet.clone().map(|mut kubelet| {
            remove_key(&mut kubelet, "providerID");
            // kubeadm sets it again on machines that have systemd-resolved.
            if kubelet["resolvConf"] == DETECTED_RESOLVER {
                remove_key(&mut kubelet, "resolvConf");
            }
            kubelet
        });

        Self {
            spec,
            cluster,
            kubelet,
            notes,
        }
    }
}

fn remove_key(mapping: &mut Json, key: &str) {
    if let Some(mapping) = mapping.as_object_mut() {
        mapping.remove(key);
    }
}

/// Keeps the inventory's overrides from removing what the data depends on. A list in the inventory
/// replaces that of the backup set, and could otherwise drop the encryption configuration or
/// etcd's quota.
fn protect_from_overrides(overrides: &mut Json, cluster: &Json) {
    remove_key(overrides, "networking");
    if !cluster["etcd"]["external"].is_null() {
        remove_key(overrides, "etcd");
    }
    if let Some(etcd) = overrides.pointer_mut("/etcd/local") {
        remove_key(etcd, "dataDir");
        remove_directory_flags(etcd);
    }

    for section in SECTIONS {
        for key in ["extraArgs", "extraVolumes"] {
            let place = format!("{section}/{key}");
            if let Some(Json::Array(list)) = overrides.pointer_mut(&place) {
                let is_missing = |old: &&Json| !list.iter().any(|one| one["name"] == old["name"]);
                let recorded = cluster.pointer(&place).into_iter().flat_map(items);
                let missing: Vec<_> = recorded.filter(is_missing).cloned().collect();
                list.extend(missing);
            }
        }
    }
}

/// Removes the settings that name an old machine, because they would keep a component from
/// starting.
fn forget_machines(cluster: &mut Json, addresses: &BTreeSet<String>) {
    // These flags only identify tokens: no component binds to the addresses in them.
    let kept = "service-account-issuer api-audiences service-account-jwks-uri oidc-issuer-url";
    let is_old = |value: &Json| {
        !is_in(kept, value["name"].as_str().unwrap_or_default())
            && names_any(&value.to_string(), addresses)
    };
    for component in SECTIONS {
        for key in ["extraArgs", "certSANs", "serverCertSANs", "peerCertSANs"] {
            if let Some(Json::Array(list)) = cluster.pointer_mut(&format!("{component}/{key}")) {
                list.retain(|value| !is_old(value));
            }
        }
    }
    if let Some(dir) = cluster.pointer_mut("/etcd/local/dataDir") {
        *dir = json!(super::steps::ETCD_DATA);
    }
    if let Some(etcd) = cluster.pointer_mut("/etcd/local") {
        remove_directory_flags(etcd);
    }
}

/// Removes the flags with which etcd would start empty, beside the restored data.
fn remove_directory_flags(etcd: &mut Json) {
    if let Some(Json::Array(flags)) = etcd.get_mut("extraArgs") {
        flags.retain(|flag| flag["name"] != "data-dir" && flag["name"] != "wal-dir");
    }
}

#[cfg(test)]
#[path = "configuration_tests.rs"]
pub(super) mod tests;
