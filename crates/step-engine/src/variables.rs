//! The inventory variables that operations read, each with its name and type. No other module names
//! a variable by a string.
//!
//! A variable is rendered only when it is read. A kubespray inventory has templates that need
//! kubespray's own defaults, and lookups that start programs. These must not stop or slow down an
//! operation that does not use them.

use crate::OperationError;
use serde_json::Value as Json;
use std::fmt;
use std::marker::PhantomData;

/// The name of a variable, and the type of its value. Read it with
/// [`ClusterSite::variable`](super::cluster_site::ClusterSite::variable).
pub struct Variable<T>(&'static str, PhantomData<fn() -> T>);

impl<T> Clone for Variable<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Variable<T> {}

impl<T> fmt::Display for Variable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl<T> Variable<T> {
    pub const fn name(self) -> &'static str {
        self.0
    }

    /// Returns the same variable without its type, for a reader that accepts any value.
    pub const fn as_json(self) -> Variable<Json> {
        Variable(self.0, PhantomData)
    }

    /// Returns the failure for a value that does not have the `expected` form.
    pub fn refuse(self, found: &Json, expected: &str) -> OperationError {
        OperationError::new(format!(
            "`{self}` in the inventory is {found}, but must be {expected}"
        ))
    }
}

impl<T: VariableType> Variable<T> {
    /// Converts a rendered value. Returns `None` if it is missing, or unset as `T` defines it.
    ///
    /// # Errors
    /// Fails if the value has another type.
    pub fn parse(self, found: Option<Json>) -> Result<Option<T>, OperationError> {
        let Some(found) = found.filter(|found| !T::is_unset(found)) else {
            return Ok(None);
        };
        let value = T::from_json(&found).ok_or_else(|| self.refuse(&found, T::EXPECTED))?;
        Ok(Some(value))
    }
}

/// A variable of the inventory that seems to be meant for kopsrun, but has no effect.
pub struct UnreadVariable {
    pub name: String,
    /// The file and the line.
    pub place: String,
    /// The correction, or `None` if only the name's prefix is kopsrun's.
    pub advice: Option<String>,
}

impl fmt::Display for UnreadVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: the variable `{}` is not read by kopsrun",
            self.place, self.name
        )?;
        self.advice
            .iter()
            .try_for_each(|advice| write!(f, "; {advice}"))
    }
}

/// Names a variable of kubespray that kopsrun does not support. It is read only to report that to
/// the operator.
pub const fn name_unsupported(name: &'static str) -> Variable<Json> {
    Variable(name, PhantomData)
}

/// A type that the value of a variable can have.
pub trait VariableType: Sized {
    /// The end of the sentence "it must be …".
    const EXPECTED: &'static str;

    fn from_json(found: &Json) -> Option<Self>;

    fn is_unset(found: &Json) -> bool {
        found.is_null() || found == ""
    }
}

impl VariableType for String {
    const EXPECTED: &'static str = "a string";

    fn from_json(found: &Json) -> Option<Self> {
        match found {
            Json::String(text) => Some(text.clone()),
            Json::Number(number) => Some(number.to_string()),
            _ => None,
        }
    }
}

impl VariableType for bool {
    const EXPECTED: &'static str = "true or false";

    /// Also accepts strings such as `"yes"`, because an INI inventory has only strings.
    fn from_json(found: &Json) -> Option<Self> {
        host::parse_boolean(found.to_string().trim_matches('"'))
    }
}

impl VariableType for Vec<String> {
    const EXPECTED: &'static str = "a list of strings";

    fn from_json(found: &Json) -> Option<Self> {
        serde_json::from_value(found.clone()).ok()
    }
}

/// Accepts any value. Use it if the reader checks the form itself, or if an empty string has a
/// meaning.
impl VariableType for Json {
    const EXPECTED: &'static str = "any value";

    fn from_json(found: &Json) -> Option<Self> {
        Some(found.clone())
    }

    fn is_unset(found: &Json) -> bool {
        found.is_null()
    }
}

macro_rules! define_variables {
    ($($constant:ident: $kind:ty = $name:literal;)*) => {
        $(pub const $constant: Variable<$kind> = Variable($name, PhantomData);)*
    };
    ($(#[$doc:meta])* $list:ident { $($constant:ident: $kind:ty = $name:literal;)* }) => {
        define_variables! { $($constant: $kind = $name;)* }
        $(#[$doc])*
        pub const $list: &[&str] = &[$($name),*];
    };
}

define_variables! {
    /// The names of the variables that describe a cluster.
    OF_CLUSTER {
        ACCESS_IP: String = "access_ip";
        ADDITIONAL_NO_PROXY: Json = "additional_no_proxy";
        APISERVER_LOADBALANCER_DOMAIN_NAME: String = "apiserver_loadbalancer_domain_name";
        CLUSTER_NAME: String = "cluster_name";
        CONTAINERD_REGISTRIES_MIRRORS: Json = "containerd_registries_mirrors";
        DNS_DOMAIN: String = "dns_domain";
        HTTP_PROXY: Json = "http_proxy";
        HTTPS_PROXY: Json = "https_proxy";
        KUBE_ADDON_MANIFESTS: Vec<String> = "kube_addon_manifests";
        KUBE_BUNDLE: String = "kube_bundle";
        KUBE_CONTROL_PLANE_FILES: Json = "kube_control_plane_files";
        KUBE_ENCRYPT_SECRET_DATA: bool = "kube_encrypt_secret_data";
        KUBE_IMAGE_REPO: String = "kube_image_repo";
        KUBE_NETWORK_MANIFEST: Json = "kube_network_manifest";
        KUBE_PACKAGE_REPOSITORY: Json = "kube_package_repository";
        KUBE_PODS_SUBNET: String = "kube_pods_subnet";
        KUBE_PROXY_CONFIGURATION: Json = "kube_proxy_configuration";
        KUBE_SERVICE_ADDRESSES: String = "kube_service_addresses";
        KUBE_VERSION: Json = "kube_version";
        KUBEADM_CLUSTER_CONFIGURATION: Json = "kubeadm_cluster_configuration";
        KUBEADM_IGNORE_PREFLIGHT_ERRORS: Json = "kubeadm_ignore_preflight_errors";
        KUBEADM_PATCHES: Json = "kubeadm_patches";
        KUBELET_CGROUP_DRIVER: String = "kubelet_cgroup_driver";
        KUBELET_CONFIGURATION: Json = "kubelet_configuration";
        LOADBALANCER_APISERVER: Json = "loadbalancer_apiserver";
        NGINX_IMAGE_REPO: String = "nginx_image_repo";
        NGINX_IMAGE_TAG: String = "nginx_image_tag";
        NO_PROXY: Json = "no_proxy";
        NO_PROXY_EXCLUDE_WORKERS: bool = "no_proxy_exclude_workers";
        NODE_LABELS: Json = "node_labels";
        NODE_TAINTS: Json = "node_taints";
        SUPPLEMENTARY_ADDRESSES_IN_SSL_KEYS: Vec<String> = "supplementary_addresses_in_ssl_keys";
    }
}

define_variables! {
    /// The names of the variables that say how a host is reached and installed.
    OF_HOSTS {
        ACCESS_IP6: String = "access_ip6";
        ANSIBLE_HOST: String = "ansible_host";
        ANSIBLE_PKG_MGR: String = "ansible_pkg_mgr";
        CONTAINER_RUNTIME_PACKAGES: Vec<String> = "container_runtime_packages";
        CONTAINERD_RESTRICT_OOM_SCORE_ADJ: Json = "containerd_restrict_oom_score_adj";
        ETCD_ACCESS_ADDRESS: String = "etcd_access_address";
        ETCD_ADDRESS: String = "etcd_address";
        ETCD_MEMBER_NAME: String = "etcd_member_name";
        FENCE: Json = "fence";
        INVENTORY_DIR: String = "inventory_dir";
        IP: String = "ip";
        IP6: String = "ip6";
        KOPSRUN_AFTER_NODE: String = "kopsrun_after_node";
        KOPSRUN_BEFORE_NODE: String = "kopsrun_before_node";
        KOPSRUN_COPY_RULES: Json = "kopsrun_copy_rules";
        KOPSRUN_HOST_KEY: String = "kopsrun_host_key";
        KOPSRUN_IGNORED_COPIES: Json = "kopsrun_ignored_copies";
        KOPSRUN_KEEP_NODE_SETTINGS: bool = "kopsrun_keep_node_settings";
        KOPSRUN_PROBE_IMAGE: String = "kopsrun_probe_image";
        KOPSRUN_RESTART_SERVICES: Json = "kopsrun_restart_services";
        KOPSRUN_STEPS: Json = "kopsrun_steps";
        KUBERNETES_PACKAGES: Json = "kubernetes_packages";
        KUBERNETES_PROGRAMS: String = "kubernetes_programs";
        KUBESPRAY_DIR: String = "kubespray_dir";
        PROVISIONER: String = "provisioner";
    }
}

define_variables! {
    /// The names of the variables that are read from the group `all`, and for no host.
    OF_ALL {
        KOPSRUN_RECIPIENTS: Json = "kopsrun_recipients";
        KOPSRUN_SIGNERS: Json = "kopsrun_signers";
        KOPSRUN_STORES: Json = "kopsrun_stores";
    }
}

// Settings of kubespray that kopsrun reads in one place each, but does not apply.
define_variables! {
    KUBE_ENCRYPTION_ALGORITHM: String = "kube_encryption_algorithm";
    KUBE_ENCRYPTION_RESOURCES: Vec<String> = "kube_encryption_resources";
    KUBELET_BINARY_CHECKSUM: Json = "kubelet_binary_checksum";
    KUBELET_CHECKSUMS: Json = "kubelet_checksums";
    KUBELET_FAIL_CGROUP_V1: bool = "kubelet_fail_cgroup_v1";
    LOADBALANCER_APISERVER_LOCALHOST: bool = "loadbalancer_apiserver_localhost";
}

// Variables that say what a checkout of kubespray will do. They are read with its defaults.
define_variables! {
    CALICO_VERSION: String = "calico_version";
    CERT_MANAGER_ENABLED: bool = "cert_manager_enabled";
    CERT_MANAGER_VERSION: String = "cert_manager_version";
    CILIUM_VERSION: String = "cilium_version";
    CONTAINER_MANAGER: String = "container_manager";
    CONTAINERD_VERSION: String = "containerd_version";
    CONTROL_PLANE_NODE_BECOME_READY_TRIES: Json = "control_plane_node_become_ready_tries";
    COREDNS_VERSION: String = "coredns_version";
    CRIO_VERSION: String = "crio_version";
    DNS_MODE: String = "dns_mode";
    DOCKER_VERSION: String = "docker_version";
    ENABLE_NODELOCALDNS: bool = "enable_nodelocaldns";
    ETCD_CERT_DIR: String = "etcd_cert_dir";
    ETCD_DEPLOYMENT_TYPE: String = "etcd_deployment_type";
    ETCD_KUBEADM_ENABLED: bool = "etcd_kubeadm_enabled";
    ETCD_VERSION: String = "etcd_version";
    FIRST_KUBE_CONTROL_PLANE: String = "first_kube_control_plane";
    FLANNEL_VERSION: String = "flannel_version";
    INGRESS_NGINX_ENABLED: bool = "ingress_nginx_enabled";
    INGRESS_NGINX_VERSION: String = "ingress_nginx_version";
    KUBE_APISERVER_PORT: String = "kube_apiserver_port";
    KUBE_NETWORK_PLUGIN: String = "kube_network_plugin";
    KUBE_OVN_VERSION: String = "kube_ovn_version";
    KUBE_ROUTER_VERSION: String = "kube_router_version";
    LOCAL_RELEASE_DIR: String = "local_release_dir";
    METALLB_ENABLED: bool = "metallb_enabled";
    METALLB_VERSION: String = "metallb_version";
    METRICS_SERVER_ENABLED: bool = "metrics_server_enabled";
    METRICS_SERVER_VERSION: String = "metrics_server_version";
    NODELOCALDNS_VERSION: String = "nodelocaldns_version";
    SYSTEM_UPGRADE: bool = "system_upgrade";
    SYSTEM_UPGRADE_REBOOT: String = "system_upgrade_reboot";
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_value_of_another_type_is_never_taken_for_unset() {
        assert_eq!(PROVISIONER.parse(Some(json!(""))), Ok(None));
        assert_eq!(
            NO_PROXY_EXCLUDE_WORKERS.parse(Some(json!("yes"))),
            Ok(Some(true))
        );

        let refusal = IP.parse(Some(json!(["10.0.0.1"]))).expect_err("a list");
        assert!(refusal.message.contains("`ip`"), "{refusal:?}");
        assert!(
            NO_PROXY_EXCLUDE_WORKERS
                .parse(Some(json!("maybe")))
                .is_err()
        );
    }
}
