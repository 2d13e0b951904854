//! The cluster as the inventory declares it. The variables have kubespray's names where kubespray
//! has an equivalent.
//!
//! Settings of single machines (package repository, registry mirrors) are read by the roles that prepare them.

use crate::urls;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::PORT;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::variables::{self, Variable, VariableType};
use serde_json::{Value as Json, json};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The way in which nodes reach the API servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiEndpoint {
    /// An existing DNS name, load balancer or virtual IP. `address` is the address behind the name,
    /// if the inventory has both.
    External {
        host: String,
        port: u16,
        address: Option<String>,
    },
    /// nginx on each worker node. A control-plane node uses its own API server.
    LocalBalancer { image: String },
}

impl ApiEndpoint {
    /// Returns `host:port`, as in kubeadm's `controlPlaneEndpoint`.
    pub fn host_and_port(&self) -> String {
        match self {
            Self::External { host, port, .. } => format!("{}:{port}", urls::url_host(host)),
            Self::LocalBalancer { .. } => format!("127.0.0.1:{PORT}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSpec {
    /// The variable `kube_version`. Only a new cluster needs it: see [`Self::require_version`].
    pub version: Option<ReleaseVersion>,
    pub name: String,
    pub dns_domain: String,
    pub pod_subnet: String,
    pub service_subnet: String,
    pub image_repository: String,
    pub endpoint: ApiEndpoint,
    /// More names and addresses for the API servers' certificates.
    pub extra_names: Vec<String>,
    pub control_plane_hosts: Vec<String>,
    /// The hosts that run workloads. Some may be in `control_plane_hosts` too.
    pub workers: Vec<String>,
    /// The paths of the network add-on's manifests on the controller.
    pub network_manifests: Vec<PathBuf>,
    pub addon_manifests: Vec<PathBuf>,
    pub cgroup_driver: String,
    /// Mappings that are merged over the configurations that kopsrun writes for kubeadm.
    pub cluster_overrides: Json,
    pub kubelet_overrides: Json,
    pub proxy_overrides: Json,
    /// The variable `kube_encrypt_secret_data`. If it is unset, a new cluster encrypts its Secrets,
    /// and an existing one stays as it is.
    pub encrypts_secrets: Option<bool>,
    /// The names of the string variables with a default that the inventory sets explicitly.
    declared: BTreeSet<&'static str>,
}

impl ClusterSpec {
    /// Reads the spec from the inventory's variables. Connects to no host and opens no file.
    pub fn read(site: &ClusterSite) -> Result<Self, OperationError> {
        let control_plane_hosts = groups::control_plane_hosts(site);
        if control_plane_hosts.is_empty() {
            let group = groups::CONTROL_PLANE[0];
            return Err(OperationError::new(format!(
                "the inventory group '{group}' is missing or empty"
            ))
            .hint(format!("list the control-plane hosts in '{group}' and in 'etcd', and the worker hosts in 'kube_node'")));
        }

        let value = |host: &str, variable| site.variable(host, variable);
        let variables = ClusterVariables {
            hosts: &control_plane_hosts,
            value: &value,
            resolve_path: &|file| site.resolve_path(&control_plane_hosts[0], file),
            declared: RefCell::default(),
        };
        variables.read_spec(groups::workers(site))
    }

    pub fn require_version(&self) -> Result<ReleaseVersion, OperationError> {
        self.version.ok_or_else(|| {
            OperationError::new("the inventory has no `kube_version`").hint(
                "set it for all hosts, for example in group_vars/all.yml: kube_version: 1.35.1",
            )
        })
    }

    /// Returns whether the inventory sets the variable, so that its value here is no default.
    pub fn is_declared(&self, variable: Variable<String>) -> bool {
        self.declared.contains(variable.name())
    }

    /// Returns the control-plane hosts, then the workers that are not among them.
    pub fn hosts(&self) -> Vec<String> {
        let others = self
            .workers
            .iter()
            .filter(|host| !self.is_control_plane(host));
        self.control_plane_hosts
            .iter()
            .chain(others)
            .cloned()
            .collect()
    }

    pub fn is_control_plane(&self, host: &str) -> bool {
        self.control_plane_hosts.iter().any(|other| other == host)
    }

    /// Returns the paths of all manifests, in the order in which they are applied.
    pub fn manifests(&self) -> impl Iterator<Item = &PathBuf> {
        self.network_manifests.iter().chain(&self.addon_manifests)
    }
}

type ReadVariable<'a> = dyn Fn(&str, Variable<Json>) -> Result<Option<Json>, OperationError> + 'a;

/// A reader of the variables on which all control-plane hosts must agree.
struct ClusterVariables<'a> {
    hosts: &'a [String],
    value: &'a ReadVariable<'a>,
    resolve_path: &'a dyn Fn(&str) -> PathBuf,
    declared: RefCell<BTreeSet<&'static str>>,
}

/// Parses a version of exactly three numbers, with an optional `v`. Nothing else is accepted,
/// because the text becomes part of package names and URLs.
fn parse_version(found: &Json) -> Option<ReleaseVersion> {
    let text = found.as_str()?;
    ReleaseVersion::parse(text)
        .filter(|version| version.to_string() == text.trim_start_matches('v'))
}

impl ClusterVariables<'_> {
    fn read_spec(&self, workers: Vec<String>) -> Result<ClusterSpec, OperationError> {
        let version = self.value(variables::KUBE_VERSION)?.map(|found| {
            parse_version(&found).ok_or_else(|| {
                variables::KUBE_VERSION.refuse(&found, "a full version such as 1.35.1")
            })
        });
        let network = match self.value(variables::KUBE_NETWORK_MANIFEST)? {
            None => Vec::new(),
            Some(Json::String(file)) => vec![file],
            Some(found) => Vec::from_json(&found).ok_or_else(|| {
                variables::KUBE_NETWORK_MANIFEST.refuse(&found, "a list of strings")
            })?,
        };
        let addons = self.list(variables::KUBE_ADDON_MANIFESTS)?;

        Ok(ClusterSpec {
            version: version.transpose()?,
            name: self.text_or(variables::CLUSTER_NAME, "kubernetes")?,
            dns_domain: self.text_or(variables::DNS_DOMAIN, "cluster.local")?,
            pod_subnet: self.text_or(variables::KUBE_PODS_SUBNET, "10.244.0.0/16")?,
            service_subnet: self.text_or(variables::KUBE_SERVICE_ADDRESSES, "10.96.0.0/12")?,
            image_repository: self.text_or(variables::KUBE_IMAGE_REPO, "registry.k8s.io")?,
            endpoint: self.read_endpoint()?,
            extra_names: self.list(variables::SUPPLEMENTARY_ADDRESSES_IN_SSL_KEYS)?,
            control_plane_hosts: self.hosts.to_vec(),
            workers,
            network_manifests: self.resolve_paths(&network),
            addon_manifests: self.resolve_paths(&addons),
            cgroup_driver: self.text_or(variables::KUBELET_CGROUP_DRIVER, "systemd")?,
            cluster_overrides: self.read_cluster_overrides()?,
            kubelet_overrides: self.mapping(variables::KUBELET_CONFIGURATION)?,
            proxy_overrides: self.mapping(variables::KUBE_PROXY_CONFIGURATION)?,
            encrypts_secrets: self.value(variables::KUBE_ENCRYPT_SECRET_DATA)?,
            declared: self.declared.take(),
        })
    }

    /// Reads `kubeadm_cluster_configuration`, and turns numbers and booleans in `extraArgs` into
    /// strings: kubeadm accepts only strings there, but people write `value: 30`.
    fn read_cluster_overrides(&self) -> Result<Json, OperationError> {
        const NAME: Variable<Json> = variables::KUBEADM_CLUSTER_CONFIGURATION;
        let mut overrides = self.mapping(NAME)?;
        for section in ["apiServer", "controllerManager", "scheduler", "etcd/local"] {
            let Some(flags) = overrides.pointer_mut(&format!("/{section}/extraArgs")) else {
                continue;
            };
            if !flags.is_array() && !flags.is_null() {
                let name = format!("{NAME}.{}.extraArgs", section.replace('/', "."));
                return Err(OperationError::new(format!(
                    "`{name}` in the inventory is {flags}, but must be a list such as [{{name: v, value: '2'}}]"
                )));
            }

            let flags = flags.as_array_mut().into_iter().flatten();
            for value in flags.filter_map(|flag| flag.get_mut("value")) {
                if value.is_number() || value.is_boolean() {
                    *value = json!(value.to_string());
                }
            }
        }
        Ok(overrides)
    }

    fn read_endpoint(&self) -> Result<ApiEndpoint, OperationError> {
        const BALANCER: Variable<Json> = variables::LOADBALANCER_APISERVER;
        let balancer = self.mapping(BALANCER)?;
        let wrong = || BALANCER.refuse(&balancer, "like {address: 10.0.0.10, port: 6443}");
        let port = match &balancer["port"] {
            Json::Null => PORT,
            port => port
                .to_string()
                .trim_matches('"')
                .parse()
                .map_err(|_| wrong())?,
        };
        let address = balancer["address"].as_str().map(str::to_owned);
        let name = self.value(variables::APISERVER_LOADBALANCER_DOMAIN_NAME)?;

        match name.or_else(|| address.clone()) {
            Some(host) => Ok(ApiEndpoint::External {
                address: address.filter(|address| *address != host),
                host,
                port,
            }),
            None if balancer != json!({}) => Err(wrong()),
            None => Ok(ApiEndpoint::LocalBalancer {
                image: format!(
                    "{}:{}",
                    self.text_or(variables::NGINX_IMAGE_REPO, "docker.io/library/nginx")?,
                    self.text_or(variables::NGINX_IMAGE_TAG, "1.28.0-alpine")?
                ),
            }),
        }
    }

    /// Returns the value that all control-plane hosts have, or `None` if it is unset or empty.
    fn value<T: VariableType>(&self, name: Variable<T>) -> Result<Option<T>, OperationError> {
        let read = |host: &str| {
            let found = (self.value)(host, name.as_json())?;
            Ok::<_, OperationError>(found.filter(|found| !found.is_null() && *found != ""))
        };
        let common = read(&self.hosts[0])?;
        for host in &self.hosts[1..] {
            if read(host)? != common {
                return Err(OperationError::new(format!(
                    "`{name}` differs between {} and {host}, but a cluster has only one",
                    self.hosts[0]
                ))
                .hint("set it once for all hosts, for example in group_vars/all.yml"));
            }
        }
        name.parse(common)
    }

    fn text_or(&self, variable: Variable<String>, default: &str) -> Result<String, OperationError> {
        let Some(text) = self.value(variable)? else {
            return Ok(default.to_owned());
        };
        self.declared.borrow_mut().insert(variable.name());
        Ok(text)
    }

    fn list(&self, variable: Variable<Vec<String>>) -> Result<Vec<String>, OperationError> {
        Ok(self.value(variable)?.unwrap_or_default())
    }

    fn mapping(&self, variable: Variable<Json>) -> Result<Json, OperationError> {
        match self.value(variable)?.unwrap_or_else(|| json!({})) {
            found if found.is_object() => Ok(found),
            other => Err(variable.refuse(&other, "a mapping")),
        }
    }

    fn resolve_paths(&self, files: &[String]) -> Vec<PathBuf> {
        files.iter().map(|file| (self.resolve_path)(file)).collect()
    }
}

#[cfg(any(test, feature = "test-support"))]
impl ClusterSpec {
    /// Builds a spec with the control-plane hosts cp1 and cp2, and the workers cp2 and w1. The key
    /// `cp2.NAME` sets a variable for that host alone.
    pub fn from_variables(all: &Json) -> Result<Self, OperationError> {
        let value = |host: &str, name: Variable<Json>| {
            Ok(all
                .get(format!("{host}.{name}"))
                .or(all.get(name.name()))
                .cloned())
        };
        let variables = ClusterVariables {
            hosts: &["cp1".to_owned(), "cp2".to_owned()],
            value: &value,
            // Our own path is trusted, so `join` needs no check for `..`.
            resolve_path: &|file| PathBuf::from("/site").join(file),
            declared: RefCell::default(),
        };
        variables.read_spec(vec!["cp2".to_owned(), "w1".to_owned()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::host_variables::HostVariables;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use std::path::Path;
    use std::sync::Arc;

    #[test]
    fn manifests_are_found_beside_the_inventory_and_in_the_home() {
        let mut site = TestCluster::new().cx.site.clone();
        site.request.environment = Arc::new([("HOME".into(), "/home/ops".into())].into());
        site.variables = HostVariables::new(Arc::new(|_, name| {
            let all =
                json!({ "inventory_dir": "/site", "kube_addon_manifests": ["a", "~/b", "/c"] });
            Ok(all.get(name).cloned())
        }));
        let spec = ClusterSpec::read(&site).expect("a spec");
        assert_eq!(
            spec.addon_manifests,
            ["/site/a", "/home/ops/b", "/c"].map(Path::new)
        );
    }

    #[test]
    fn variables_are_read_as_kubespray_has_them() {
        let spec = ClusterSpec::from_variables(&json!({
            "kube_version": "v1.35.11",
            "kube_network_manifest": ["operator.yaml", "cni.yaml"],
            "kube_addon_manifests": ["/etc/more.yaml"],
            "loadbalancer_apiserver": { "address": "fd00::1", "port": "8443" },
        }))
        .expect("a spec");

        assert_eq!(spec.version, ReleaseVersion::parse("1.35.11"));
        assert_eq!(spec.endpoint.host_and_port(), "[fd00::1]:8443");
        assert_eq!(spec.hosts(), ["cp1", "cp2", "w1"]);
        let manifests: Vec<_> = spec.manifests().collect();
        assert_eq!(
            manifests,
            ["/site/operator.yaml", "/site/cni.yaml", "/etc/more.yaml"].map(Path::new)
        );

        let bare = ClusterSpec::from_variables(&json!({})).expect("a spec");
        assert_eq!(bare.endpoint.host_and_port(), "127.0.0.1:6443");
        let refusal = bare.require_version().expect_err("no version");
        assert_eq!(refusal.message, "the inventory has no `kube_version`");
    }

    #[test]
    fn each_variable_of_the_first_version_has_an_effect() {
        let sample = include_str!("../../../tests/vectors/stored/variables.json");
        let all: Json = serde_json::from_str(sample).expect("JSON");
        let whole = ClusterSpec::from_variables(&all).expect("a spec");
        for name in all.as_object().expect("variables").keys() {
            let mut others = all.clone();
            others[name].take();
            assert_ne!(
                ClusterSpec::from_variables(&others).expect("a spec"),
                whole,
                "{name}"
            );
        }
    }

    #[test]
    fn a_wrong_value_is_refused_by_its_name() {
        for (name, value) in [
            ("kube_version", json!(1.35)),
            ("kube_version", json!("1.35.1; reboot 1.35.1")),
            ("kube_addon_manifests", json!("one.yaml")),
            ("kubelet_configuration", json!([])),
            ("loadbalancer_apiserver", json!({ "port": 6443 })),
            ("cp2.dns_domain", json!("other.local")),
        ] {
            let refusal = ClusterSpec::from_variables(&json!({ name: value })).expect_err(name);
            assert!(refusal.message.contains(name.trim_start_matches("cp2.")));
        }
    }

    #[test]
    fn an_inventory_needs_control_plane_hosts() {
        let cluster = TestCluster::with_inventory("[kube_node]\nnode4\n");
        let refusal = ClusterSpec::read(&cluster.cx.site).expect_err("only a worker");
        assert_eq!(
            refusal.message,
            "the inventory group 'kube_control_plane' is missing or empty"
        );
    }

    #[test]
    fn the_control_plane_hosts_must_agree_on_a_variable() {
        let all = json!({ "dns_domain": "one.local", "cp2.dns_domain": "other.local" });
        let refusal = ClusterSpec::from_variables(&all).expect_err("two domains");
        assert_eq!(
            refusal.message,
            "`dns_domain` differs between cp1 and cp2, but a cluster has only one"
        );
    }

    #[test]
    fn flags_in_the_older_form_of_kubeadm_are_refused() {
        let read = |flags: Json| {
            let overrides = json!({ "etcd": { "local": { "extraArgs": flags } } });
            ClusterSpec::from_variables(&json!({ "kubeadm_cluster_configuration": overrides }))
        };

        assert!(read(json!([{ "name": "v", "value": 2 }])).is_ok());
        let why = read(json!({ "v": 2 })).expect_err("a mapping").message;
        let expected =
            r#".etcd.local.extraArgs` in the inventory is {"v":2}, but must be a list such as"#;
        assert!(why.contains(expected), "{why}");
    }
}
