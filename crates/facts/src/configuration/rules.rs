//! Which changes of a running cluster are refused, and which need a drain. Pure.

use super::changes::SettingChange;
use super::declared::ENCRYPT;
use super::documents::DocumentKind;
use crate::encryption;
use crate::settings::{SettingDifference, items, to_text};
use kopsrun_backup::paths_of_flag;
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind};
use serde_json::Value as Json;

const ADDRESSES: &str = "pods, Services and nodes keep the addresses that they have";
const DOMAIN: &str = "running pods and all tokens have the old domain";
const ENDPOINT: &str = "`loadbalancer_apiserver` moves the endpoint, together with all kubeconfigs";

/// The parts of the ClusterConfiguration that can change.
const CHANGEABLE: [&str; 6] = [
    "apiServer",
    "certificateValidityPeriod",
    "controllerManager",
    "etcd.local.extraArgs",
    "imageRepository",
    "scheduler",
];
/// The name prefixes of settings that can't change, each with the reason.
const FIXED_SETTINGS: [(&str, &str); 13] = [
    ("networking.dnsDomain", DOMAIN),
    ("networking", ADDRESSES),
    ("controlPlaneEndpoint", ENDPOINT),
    (
        "clusterName",
        "kubeconfigs and cloud resources are named after it",
    ),
    ("kubernetesVersion", "`kube_version` sets the version"),
    (
        "etcd.local.image",
        "etcd's version is changed by: kopsrun etcd upgrade",
    ),
    (
        "etcd.external",
        "etcd's members are changed by add-node, remove-node and replace-node",
    ),
    ("clusterDomain", DOMAIN),
    ("clusterCIDR", ADDRESSES),
    (
        "cgroupDriver",
        "the container runtime and all running pods use the old driver; replace the nodes",
    ),
    (
        "containerRuntimeEndpoint",
        "all running pods belong to the old runtime; replace the nodes",
    ),
    ("staticPodPath", "the static pods would stop"),
    (
        "clientConnection.kubeconfig",
        "kube-proxy's pod has only this file",
    ),
];
/// The flags that can't change, each with the reason.
const FIXED_FLAGS: [(&str, &str); 5] = [
    ("advertise-address", ENDPOINT),
    ("cluster-cidr", ADDRESSES),
    ("etcd-prefix", "all objects are stored under the old prefix"),
    ("secure-port", ENDPOINT),
    ("service-cluster-ip-range", ADDRESSES),
];
/// Substrings of the etcd flags that set a member's identity, addresses and paths.
const ETCD_IDENTITY: [&str; 9] = [
    "-dir",
    "-file",
    "advertise",
    "client-urls",
    "discovery",
    "force-new-cluster",
    "initial-cluster",
    "name",
    "peer-urls",
];
/// The settings of the kubelet's CPU and memory managers. These managers keep their assignments in
/// a file, and refuse to start with other settings:
/// <https://kubernetes.io/docs/tasks/administer-cluster/cpu-management-policies/#changing-the-cpu-manager-policy>.
const RESOURCE_MANAGERS: [&str; 7] = [
    "cpuManagerPolicy",
    "cpuManagerPolicyOptions",
    "kubeReserved",
    "memoryManagerPolicy",
    "reservedMemory",
    "reservedSystemCPUs",
    "systemReserved",
];
/// The kubelet settings that affect pod admission. A kubelet admits its pods again when it starts,
/// and terminates those that no longer fit.
const ADMISSION: [&str; 9] = [
    "allowedUnsafeSysctls",
    "cgroupRoot",
    "cgroupsPerQOS",
    "enforceNodeAllocatable",
    "evictionHard",
    "evictionSoft",
    "podsPerCore",
    "topologyManagerPolicy",
    "topologyManagerScope",
];

/// Returns true if this flag of etcd sets a member's identity, addresses or paths.
pub fn is_etcd_identity(flag: &str) -> bool {
    ETCD_IDENTITY.iter().any(|part| flag.contains(part))
}

/// Returns why a setting of a document can't change, or `None` if it can.
pub fn refuse_setting(kind: DocumentKind, setting: &SettingDifference) -> Option<&'static str> {
    let name = setting.name();
    if let Some(flag) = name.strip_prefix("etcd.local.extraArgs.") {
        return is_etcd_identity(flag)
            .then_some("it belongs to each etcd member, and is no tunable");
    }

    let fixed = FIXED_SETTINGS
        .iter()
        .find(|(start, _)| name.starts_with(start));
    let is_unknown =
        kind == DocumentKind::Cluster && !CHANGEABLE.iter().any(|start| name.starts_with(start));
    fixed
        .map(|(_, why)| *why)
        .or(is_unknown.then_some("kubeadm reads it only for a new cluster or an upgrade"))
}

/// Returns why a setting on a node can't change, or `None` if it can. `desired` is the
/// configuration with which the component would start.
pub fn refuse_change(change: &SettingChange, desired: &ComponentConfig) -> Option<String> {
    if change.kind == ComponentKind::Kubelet {
        return refuse_setting(DocumentKind::Kubelet, &change.setting).map(str::to_owned);
    }

    let flag = change.flag()?;
    let SettingDifference { from, to, .. } = &change.setting;
    let has_word = |values: &Json, word: &str| {
        items(values)
            .filter_map(Json::as_str)
            .any(|list| list.split(',').any(|entry| entry == word))
    };

    Some(match flag {
        encryption::FLAG if *to == serde_json::json!([encryption::OWN_FILE]) && from.is_null() => return None,
        encryption::FLAG if from.is_null() => {
            format!("the other API servers couldn't read what the first one writes; set `{ENCRYPT}: true` instead")
        }
        encryption::FLAG => "the Secrets in etcd can be read only with that file's keys; declare the flag and the volume that the node has".to_owned(),
        "api-audiences" => {
            // Without the flag, the issuers are the audiences. One of the old audiences must
            // remain.
            let issuers = desired.flags.iter().filter(|(name, _)| name == "service-account-issuer");
            let issuers: Json = issuers.map(|(_, value)| value.as_str()).collect();
            let [old, new] = [from, to].map(|lists| if lists.is_null() { &issuers } else { lists });
            let old: Vec<_> = items(old).filter_map(Json::as_str).flat_map(|list| list.split(',')).collect();
            let first = old.first()?;
            if old.iter().any(|audience| has_word(new, audience)) {
                return None;
            }
            format!("the tokens of all pods would be refused; keep {first} in the list")
        }
        "service-account-issuer" | "service-account-key-file"
            if items(from).any(|old| items(to).all(|new| new != old)) =>
        {
            "the tokens of all pods would be refused; declare the flag twice, with the new value first".to_owned()
        }
        "enable-admission-plugins"
            if has_word(from, "NodeRestriction")
                && !has_word(to, "NodeRestriction")
                && !desired.flag("disable-admission-plugins").is_some_and(|list| list.contains("NodeRestriction")) =>
        {
            "the declared list replaces kubeadm's, so any kubelet could change any node; add NodeRestriction to it".to_owned()
        }
        _ => FIXED_FLAGS.iter().find(|(name, _)| *name == flag)?.1.to_owned(),
    })
}

/// Returns the files that the flags name, as pairs of a flag and a path.
pub fn list_flag_paths(config: &ComponentConfig) -> Vec<(&str, &str)> {
    let flags = config.flags.iter();
    flags
        .flat_map(|(flag, value)| {
            let is_log =
                flag == "audit-log-path" && value.starts_with('/') && !value.starts_with("/dev/");
            let paths = paths_of_flag(flag, value).into_iter();
            paths
                .chain(is_log.then_some(value.as_str()))
                .map(move |path| (flag.as_str(), path))
        })
        .collect()
}

/// Returns a sentence for each file that a desired flag names and no volume provides. A file that
/// the same flag already names without a volume is not reported.
pub fn find_unmounted(live: &ComponentConfig, desired: &ComponentConfig) -> Vec<String> {
    let before = list_flag_paths(live);
    let mut paths = list_flag_paths(desired);
    paths.retain(|named| {
        desired.host_path(named.1).is_none()
            && (!before.contains(named) || live.host_path(named.1).is_some())
    });
    let describe = |(flag, path)| {
        format!(
            "--{flag} names {path}, but the pod has no volume for it; add its directory to extraVolumes"
        )
    };
    paths.into_iter().map(describe).collect()
}

/// Returns the kubelet flag that overrides the changed setting with another value, if there is one.
/// `--feature-gates` overrides nothing, because the kubelet merges it with the file's gates.
pub fn find_overriding_flag<'a>(
    change: &SettingChange,
    config: &'a ComponentConfig,
) -> Option<&'a str> {
    let SettingDifference { path, to, .. } = &change.setting;
    if change.kind != ComponentKind::Kubelet || to.is_null() {
        return None;
    }

    let overrides = |(flag, value): &&(String, String)| {
        flag != "feature-gates"
            && flag.replace('-', "").eq_ignore_ascii_case(&path[0])
            && *value != to_text(to)
    };
    config
        .flags
        .iter()
        .find(overrides)
        .map(|(flag, _)| flag.as_str())
}

pub fn resets_resource_managers(change: &SettingChange) -> bool {
    RESOURCE_MANAGERS.contains(&change.setting.path[0].as_str())
}

pub fn needs_drain(change: &SettingChange) -> bool {
    let SettingDifference { path, from, to } = &change.setting;
    let most_pods = |value: &Json| value.as_u64().filter(|count| *count > 0).unwrap_or(110);
    change.kind == ComponentKind::Kubelet
        && (resets_resource_managers(change)
            || ADMISSION.contains(&path[0].as_str())
            || path[0] == "maxPods" && most_pods(to) < most_pods(from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn change(kind: ComponentKind, path: &str, from: Json, to: Json) -> SettingChange {
        let path = path.split('.').map(str::to_owned).collect();
        let setting = SettingDifference { path, from, to };
        SettingChange {
            kind,
            setting,
            is_edit: false,
        }
    }

    #[test]
    fn flags_that_would_lock_out_or_lose_data_are_refused() {
        for (flag, from, to, is_refused) in [
            ("service-account-issuer", json!(["a"]), json!(["b"]), true),
            (
                "service-account-issuer",
                json!(["a"]),
                json!(["b", "a"]),
                false,
            ),
            (
                "enable-admission-plugins",
                json!(["NodeRestriction"]),
                json!(["EventRateLimit"]),
                true,
            ),
            (
                "enable-admission-plugins",
                json!(["NodeRestriction"]),
                json!(["A,NodeRestriction"]),
                false,
            ),
            (
                encryption::FLAG,
                json!([encryption::OWN_FILE]),
                Json::Null,
                true,
            ),
            (encryption::FLAG, Json::Null, json!(["/mine"]), true),
            (
                encryption::FLAG,
                Json::Null,
                json!([encryption::OWN_FILE]),
                false,
            ),
            ("api-audiences", Json::Null, json!(["b"]), true),
            ("api-audiences", Json::Null, json!(["b,a"]), false),
            ("api-audiences", json!(["b"]), json!(["b,c"]), false),
            ("api-audiences", json!(["b"]), Json::Null, true),
            ("secure-port", json!(["6443"]), json!(["443"]), true),
            ("v", json!(["2"]), Json::Null, false),
        ] {
            let change = change(ComponentKind::ApiServer, &format!("flag.{flag}"), from, to);
            let desired = ComponentConfig {
                flags: vec![("service-account-issuer".to_owned(), "a".to_owned())],
                ..ComponentConfig::default()
            };
            let why = refuse_change(&change, &desired);
            assert_eq!(why.is_some(), is_refused, "{change:?}");
        }
    }

    #[test]
    fn only_tunables_of_etcd_change() {
        for (path, is_refused) in [
            ("etcd.local.extraArgs.quota-backend-bytes", false),
            ("etcd.local.extraArgs.listen-metrics-urls", false),
            ("etcd.local.extraArgs.listen-client-urls", true),
            ("etcd.local.extraArgs.data-dir", true),
            ("etcd.local.dataDir", true),
            ("networking.podSubnet", true),
            ("apiServer.certSANs", false),
        ] {
            let setting = change(ComponentKind::Etcd, path, Json::Null, json!(1)).setting;
            assert_eq!(
                refuse_setting(DocumentKind::Cluster, &setting).is_some(),
                is_refused,
                "{path}"
            );
        }
    }

    #[test]
    fn flag_of_the_kubelet_wins_over_its_setting() {
        let config = ComponentConfig {
            flags: vec![("max-pods".to_owned(), "50".to_owned())],
            ..ComponentConfig::default()
        };
        let find = |path, to| {
            find_overriding_flag(
                &change(ComponentKind::Kubelet, path, Json::Null, json!(to)),
                &config,
            )
        };
        assert_eq!(
            [
                find("maxPods", 200),
                find("maxPods", 50),
                find("podsPerCore", 9)
            ],
            [Some("max-pods"), None, None]
        );
    }

    #[test]
    fn more_pods_need_no_drain_but_fewer_do() {
        let drains = |path, to| needs_drain(&change(ComponentKind::Kubelet, path, Json::Null, to));
        assert!(!drains("maxPods", json!(200)) && !drains("podPidsLimit", json!(9)));
        assert!(drains("maxPods", json!(50)) && drains("cpuManagerPolicy", json!("static")));
    }
}
