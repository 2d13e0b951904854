//! The place in etcd at which the API servers store their objects, and the names of the resources
//! there.

use kopsrun_backup::snapshot::resource;
use kopsrun_cluster::machine::ComponentConfig;

const DEFAULT_PREFIX: &str = "/registry/";

/// The folders that hold no objects of the API.
const INTERNAL_FOLDERS: [&str; 5] = [
    "kopsrun",
    "masterleases",
    "other",
    "peerserverleases",
    "ranges",
];
/// The built-in resources by their API group, which their etcd keys don't show.
const BUILT_IN_GROUPS: [(&str, &str); 16] = [
    (
        "",
        "configmaps endpoints events limitranges namespaces nodes persistentvolumeclaims persistentvolumes pods podtemplates \
          replicationcontrollers resourcequotas secrets serviceaccounts services",
    ),
    (
        "admissionregistration.k8s.io",
        "mutatingadmissionpolicies mutatingadmissionpolicybindings mutatingwebhookconfigurations \
          validatingadmissionpolicies validatingadmissionpolicybindings validatingwebhookconfigurations",
    ),
    (
        "apps",
        "controllerrevisions daemonsets deployments replicasets statefulsets",
    ),
    ("autoscaling", "horizontalpodautoscalers"),
    ("batch", "cronjobs jobs"),
    (
        "certificates.k8s.io",
        "certificatesigningrequests clustertrustbundles podcertificaterequests",
    ),
    ("coordination.k8s.io", "leasecandidates leases"),
    ("discovery.k8s.io", "endpointslices"),
    (
        "flowcontrol.apiserver.k8s.io",
        "flowschemas prioritylevelconfigurations",
    ),
    (
        "networking.k8s.io",
        "ingressclasses ingresses ipaddresses networkpolicies servicecidrs",
    ),
    ("node.k8s.io", "runtimeclasses"),
    ("policy", "poddisruptionbudgets podsecuritypolicies"),
    (
        "rbac.authorization.k8s.io",
        "clusterrolebindings clusterroles rolebindings roles",
    ),
    (
        "resource.k8s.io",
        "deviceclasses resourceclaims resourceclaimtemplates resourceslices",
    ),
    ("scheduling.k8s.io", "priorityclasses"),
    (
        "storage.k8s.io",
        "csidrivers csinodes csistoragecapacities storageclasses volumeattachments volumeattributesclasses",
    ),
];

/// An API server's `--etcd-prefix`, with a slash at both ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryPrefix(String);

impl Default for RegistryPrefix {
    fn default() -> Self {
        Self(DEFAULT_PREFIX.to_owned())
    }
}

impl RegistryPrefix {
    pub fn from_api_server(api_server: &ComponentConfig) -> Self {
        let Some(flag) = api_server.flag("etcd-prefix") else {
            return Self::default();
        };
        let parts = flag.split('/').filter(|part| !["", "."].contains(part));
        Self(parts.fold("/".to_owned(), |prefix, part| prefix + part + "/"))
    }

    /// Returns the etcd key of `path`, such as `secrets/`.
    pub fn to_key(&self, path: &str) -> String {
        format!("{}{path}", self.0)
    }

    /// Returns an etcd key without the prefix, such as `secrets/shop/card`.
    pub fn strip_key(&self, key: &[u8]) -> String {
        String::from_utf8_lossy(key.strip_prefix(self.0.as_bytes()).unwrap_or(key)).into_owned()
    }
}

/// Returns the resource of a key without its prefix, as `snapshot::resource` names it.
pub fn find_resource(path: &str) -> String {
    resource(format!("{DEFAULT_PREFIX}{path}").as_bytes())
}

/// Returns the name that the API has for a resource of [`find_resource`].
pub(crate) fn to_api_name(stored: &str) -> &str {
    match stored {
        "controllers" => "replicationcontrollers",
        "ingress" => "ingresses",
        other => other,
    }
}

/// Returns the plural and the API group of a resource of [`find_resource`], or `None` if its values
/// are no objects. The group is `None` if it is unknown.
pub(crate) fn split_resource(stored: &str) -> Option<(&str, Option<&str>)> {
    if INTERNAL_FOLDERS.contains(&stored) {
        return None;
    }
    if let Some((plural, group)) = stored.split_once('.') {
        return Some((plural, Some(group)));
    }

    let plural = to_api_name(stored);
    let mut groups = BUILT_IN_GROUPS.iter();
    let found = groups.find(|(_, names)| names.split(' ').any(|name| name == plural));
    Some((plural, found.map(|(group, _)| *group)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_under_the_prefix_of_the_api_server() {
        for (flag, key) in [
            ("/registry", "/registry/secrets/a/b"),
            ("k8s//prod/", "/k8s/prod/secrets/a/b"),
            ("/", "/secrets/a/b"),
        ] {
            let prefix = RegistryPrefix::from_api_server(&ComponentConfig {
                flags: vec![("etcd-prefix".to_owned(), flag.to_owned())],
                ..ComponentConfig::default()
            });
            assert_eq!(prefix.to_key("secrets/a/b"), key);
            assert_eq!(find_resource(&prefix.strip_key(key.as_bytes())), "secrets");
        }
    }
}
