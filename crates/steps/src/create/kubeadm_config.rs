//! Builds the documents that kubeadm reads. No I/O.
//! <https://kubernetes.io/docs/reference/config-api/kubeadm-config.v1beta4/>

use super::ClusterSeed;
use constcat::concat;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::NodeTaint;
use kopsrun_cluster::machine::layout::{KUBEADM_PATCHES, KUBEADM_PKI};
use kopsrun_facts::configuration::documents::merge_settings;
use kopsrun_facts::creation::DIR;
use kopsrun_facts::encryption;
use kopsrun_facts::settings::{list_extra_flags, merge_over};
use kopsrun_facts::spec::{ApiEndpoint, ClusterSpec};
use serde_json::{Value as Json, json};

const API: &str = "kubeadm.k8s.io/v1beta4";
/// The first minor version of Kubernetes whose kubeadm reads [`API`].
pub(super) const OLDEST_MINOR: u32 = 31;
/// The inventory's patches, and the seed's edits of the kubelet. The directory ends with the creation,
/// so the edits are manual ones again, and `apply` doesn't revert them as a patch that was taken out.
pub(super) const SEED_PATCHES: &str = concat!(DIR, "/patches");

/// The configuration that applies to all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KubeadmDocuments {
    pub(super) cluster: Json,
    pub(super) kubelet: Json,
    pub(super) proxy: Json,
    /// True if the API servers need an encryption configuration with a key that doesn't exist yet.
    pub(super) has_new_key: bool,
}

/// The settings with which one machine becomes a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NodeRegistration {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) is_control_plane: bool,
    pub(super) taints: Vec<NodeTaint>,
    pub(super) ignored_errors: Vec<String>,
    pub(super) has_patches: bool,
    pub(super) kubelet_flags: Vec<(String, String)>,
    /// A merge patch, which kubeadm applies before those of the inventory.
    pub(super) kubelet_edits: Option<Json>,
}

impl KubeadmDocuments {
    pub(super) fn new(spec: &ClusterSpec, version: ReleaseVersion, seed: &ClusterSeed) -> Self {
        let build = |of_seed: &Option<Json>, own: Json, overrides: &Json| {
            let mut document = of_seed.clone().filter(Json::is_object).unwrap_or(own);
            merge_over(&mut document, overrides);
            document
        };

        let own = json!({
            "apiVersion": API,
            "kind": "ClusterConfiguration",
            "clusterName": spec.name,
            "imageRepository": spec.image_repository,
            "networking": {
                "dnsDomain": spec.dns_domain,
                "podSubnet": spec.pod_subnet,
                "serviceSubnet": spec.service_subnet,
            },
        });
        let mut cluster = build(&seed.cluster_configuration, own, &spec.cluster_overrides);
        // These settings can't be overridden, because other steps rely on them.
        let fixed = json!({
            "kubernetesVersion": format!("v{version}"),
            "controlPlaneEndpoint": spec.endpoint.host_and_port(),
            "certificatesDir": KUBEADM_PKI,
            "apiServer": { "certSANs": list_certificate_names(spec, &cluster) },
        });
        merge_over(&mut cluster, &fixed);

        // Restored data keep the encryption that they had.
        let has_new_key = spec.encrypts_secrets != Some(false)
            && seed.cluster_configuration.is_none()
            && list_extra_flags(&cluster["apiServer"])
                .iter()
                .all(|flag| flag.0 != encryption::FLAG);
        if has_new_key {
            cluster = merge_settings(&cluster, &Json::Null, &encryption::cluster_settings());
        }

        let own = json!({ "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration" });
        let mut kubelet = build(&seed.kubelet_configuration, own, &spec.kubelet_overrides);
        // containerd gets the same cgroup driver.
        merge_over(&mut kubelet, &json!({ "cgroupDriver": spec.cgroup_driver }));

        let own = json!({ "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration" });
        Self {
            cluster,
            kubelet,
            has_new_key,
            proxy: build(&seed.proxy_configuration, own, &spec.proxy_overrides),
        }
    }

    /// Returns the configuration for `kubeadm init`. Its documents are JSON, which is valid YAML.
    pub(super) fn init_text(&self, node: &NodeRegistration) -> String {
        let init = json!({
            "apiVersion": API,
            "kind": "InitConfiguration",
            // kubeadm always creates a token, by default for a day. Each node gets its own instead.
            "bootstrapTokens": [{ "ttl": "1s" }],
            "localAPIEndpoint": { "advertiseAddress": node.address },
            "nodeRegistration": node.to_json(),
            "patches": node.patches(),
        });
        let documents = [&init, &self.cluster, &self.kubelet, &self.proxy];
        documents
            .map(|document| format!("---\n{document:#}\n"))
            .concat()
    }
}

fn list_certificate_names(spec: &ClusterSpec, cluster: &Json) -> Vec<String> {
    let listed = cluster["apiServer"]["certSANs"].as_array().into_iter();
    let listed = listed.flatten().filter_map(Json::as_str);
    let address = match &spec.endpoint {
        ApiEndpoint::External { address, .. } => address.as_deref(),
        ApiEndpoint::LocalBalancer { .. } => None,
    };
    let extra = spec.extra_names.iter().map(String::as_str);
    let all = listed
        .chain(["127.0.0.1", "localhost"])
        .chain(address)
        .chain(extra);
    let all: std::collections::BTreeSet<&str> = all.collect();
    all.into_iter().map(str::to_owned).collect()
}

impl NodeRegistration {
    fn patches(&self) -> Option<Json> {
        let directory = match self.kubelet_edits {
            Some(_) => Some(SEED_PATCHES),
            None => self.has_patches.then_some(KUBEADM_PATCHES),
        };
        directory.map(|directory| json!({ "directory": directory }))
    }

    fn to_json(&self) -> Json {
        let taints = self.taints.iter();
        let taints = taints.map(|t| json!({ "key": t.key, "value": t.value, "effect": t.effect }));
        let mut ignored = self.ignored_errors.clone();
        // The manifest of the local load balancer is already in that directory. kubeadm refuses
        // `all` together with other names.
        if !self.is_control_plane && !ignored.iter().any(|name| name == "all") {
            ignored.push("DirAvailable--etc-kubernetes-manifests".to_owned());
        }

        let mut flags = vec![json!({ "name": "node-ip", "value": self.address })];
        let more = self.kubelet_flags.iter();
        flags.extend(more.map(|(name, value)| json!({ "name": name, "value": value })));
        json!({
            "name": self.name,
            "criSocket": "unix:///run/containerd/containerd.sock",
            "taints": taints.collect::<Vec<_>>(),
            "kubeletExtraArgs": flags,
            "ignorePreflightErrors": ignored,
            "imagePullSerial": false,
        })
    }

    /// Returns the configuration for `kubeadm join`. `access` is the path of a kubeconfig with a
    /// token.
    pub(super) fn join_text(&self, access: &str) -> String {
        let mut join = json!({
            "apiVersion": API,
            "kind": "JoinConfiguration",
            "discovery": { "file": { "kubeConfigPath": access } },
            "nodeRegistration": self.to_json(),
            "patches": self.patches(),
        });
        if self.is_control_plane {
            join["controlPlane"] =
                json!({ "localAPIEndpoint": { "advertiseAddress": self.address } });
        }
        format!("{join:#}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_documents(variables: &Json, seed: &ClusterSeed) -> KubeadmDocuments {
        let spec = ClusterSpec::from_variables(variables).expect("a spec");
        KubeadmDocuments::new(
            &spec,
            ReleaseVersion::parse("1.35.1").expect("a version"),
            seed,
        )
    }

    #[test]
    fn the_inventory_adds_settings_but_cannot_move_what_steps_rely_on() {
        let variables = json!({ "kubeadm_cluster_configuration": {
            "networking": { "podSubnet": "10.1.0.0/16" },
            "apiServer": { "certSANs": ["api.example.org"] },
            "certificatesDir": "/elsewhere",
        } });
        let cluster = build_documents(&variables, &ClusterSeed::default()).cluster;
        assert_eq!(cluster["networking"]["podSubnet"], "10.1.0.0/16");
        assert_eq!(cluster["networking"]["dnsDomain"], "cluster.local");
        assert_eq!(cluster["certificatesDir"], KUBEADM_PKI);
        let names = json!(["127.0.0.1", "api.example.org", "localhost"]);
        assert_eq!(cluster["apiServer"]["certSANs"], names);
    }

    #[test]
    fn a_seed_keeps_its_settings_and_gets_the_new_endpoint() {
        let seed = ClusterSeed {
            cluster_configuration: Some(json!({
                "controlPlaneEndpoint": "10.0.0.1:6443",
                "networking": { "serviceSubnet": "10.233.0.0/18" },
                "apiServer": "no mapping",
            })),
            kubelet_configuration: Some(json!("no mapping")),
            ..ClusterSeed::default()
        };
        let documents = build_documents(
            &json!({ "apiserver_loadbalancer_domain_name": "api" }),
            &seed,
        );
        assert_eq!(documents.cluster["controlPlaneEndpoint"], "api:6443");
        assert_eq!(
            documents.cluster["networking"],
            json!({ "serviceSubnet": "10.233.0.0/18" })
        );
        assert_eq!(documents.kubelet["kind"], "KubeletConfiguration");
    }

    #[test]
    fn a_node_registers_with_its_own_kubelet_flags() {
        let node = NodeRegistration {
            kubelet_flags: vec![("max-pods".to_owned(), "50".to_owned())],
            ..NodeRegistration::default()
        };
        let flags = &node.to_json()["kubeletExtraArgs"];
        assert_eq!(flags[1], json!({ "name": "max-pods", "value": "50" }));
    }
}
