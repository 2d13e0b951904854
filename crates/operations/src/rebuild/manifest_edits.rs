//! Carries the flags and mounts of the old static pods into kubeadm's configuration. People edit the
//! manifests, and that configuration doesn't show their edits.
//!
//! kubeadm's own flags are those of `cmd/kubeadm/app/phases/controlplane/manifests.go` and
//! `phases/etcd/local.go` in Kubernetes.

use super::configuration::{RecordedCluster, StaticPod, is_in};
use constcat::concat;
use kopsrun_cluster::etcd::etcd_flags::{classify_flag, flag_of_setting};
use kopsrun_cluster::machine::ComponentKind::{
    self, ApiServer, ControllerManager, Etcd, Scheduler,
};
use kopsrun_cluster::machine::layout::KUBEADM_PKI;
use kopsrun_facts::configuration::pod::read_config;
use kopsrun_facts::configuration::rules::is_etcd_identity;
use kopsrun_facts::settings::{items, list_extra_flags, to_text};
use kopsrun_step_engine::wording::list_some;
use serde_json::{Value as Json, json};
use std::path::Path;

/// The places of the four components in a ClusterConfiguration.
pub(super) const SECTIONS: [&str; 4] = [
    "/apiServer",
    "/controllerManager",
    "/scheduler",
    "/etcd/local",
];

/// The API server's flags that kubeadm writes, and writes again for the new machines.
const API_SERVER_FLAGS: &str = "advertise-address allow-privileged client-ca-file enable-bootstrap-token-auth etcd-cafile etcd-certfile \
    etcd-keyfile etcd-servers kubelet-client-certificate kubelet-client-key kubelet-preferred-address-types proxy-client-cert-file \
    proxy-client-key-file requestheader-allowed-names requestheader-client-ca-file requestheader-extra-headers-prefix \
    requestheader-group-headers requestheader-username-headers secure-port service-cluster-ip-range tls-cert-file tls-private-key-file";
/// The same for the controller manager and the scheduler.
const CONTROLLER_FLAGS: &str = "authentication-kubeconfig authorization-kubeconfig client-ca-file cluster-signing-cert-file \
    cluster-signing-key-file kubeconfig requestheader-client-ca-file root-ca-file service-cluster-ip-range";
/// Flags that kubeadm writes too, with its values. They are kept if somebody changed or repeated
/// them.
const KUBEADM_VALUES: [(ComponentKind, &str, &str); 20] = [
    (ApiServer, "authorization-mode", "Node,RBAC"),
    (ApiServer, "enable-admission-plugins", "NodeRestriction"),
    (
        ApiServer,
        "service-account-key-file",
        concat!(KUBEADM_PKI, "/sa.pub"),
    ),
    (ApiServer, "service-account-signing-key-file", SIGNING_KEY),
    (ControllerManager, "bind-address", "127.0.0.1"),
    (
        ControllerManager,
        "controllers",
        "*,bootstrapsigner,tokencleaner",
    ),
    (ControllerManager, "leader-elect", "true"),
    (
        ControllerManager,
        "service-account-private-key-file",
        SIGNING_KEY,
    ),
    (ControllerManager, "use-service-account-credentials", "true"),
    (Scheduler, "bind-address", "127.0.0.1"),
    (Scheduler, "leader-elect", "true"),
    (Etcd, "client-cert-auth", "true"),
    (Etcd, "experimental-initial-corrupt-check", "true"),
    (Etcd, "experimental-watch-progress-notify-interval", "5s"),
    (Etcd, "feature-gates", "InitialCorruptCheck=true"),
    (Etcd, "listen-metrics-urls", "http://127.0.0.1:2381"),
    (Etcd, "listen-metrics-urls", "http://[::1]:2381"),
    (Etcd, "peer-client-cert-auth", "true"),
    (Etcd, "snapshot-count", "10000"),
    (Etcd, "watch-progress-notify-interval", "5s"),
];
const SIGNING_KEY: &str = concat!(KUBEADM_PKI, "/sa.key");
const KUBEADM_VOLUMES: &str = "ca-certs k8s-certs etc-pki etc-pki-ca-trust etc-pki-tls-certs etc-ca-certificates \
    usr-share-ca-certificates usr-local-share-ca-certificates";
/// The further volumes of the controller manager and the scheduler.
const CONTROLLER_VOLUMES: &str = "flexvolume-dir kubeconfig";

type PodFlag = (String, String);

/// Returns true if kubeadm makes this flag from the cluster's configuration.
fn follows_configuration(kind: ComponentKind, name: &str, value: &str, cluster: &Json) -> bool {
    let networking = &cluster["networking"];
    match (kind, name) {
        (ApiServer, "service-account-issuer") => {
            let domain = networking["dnsDomain"].as_str().unwrap_or("cluster.local");
            value == format!("https://kubernetes.default.svc.{domain}")
        }
        (ControllerManager, "allocate-node-cidrs") => {
            let subnet = networking["podSubnet"].as_str().unwrap_or_default();
            value == "true" && !subnet.is_empty()
        }
        (ControllerManager, "cluster-cidr") => networking["podSubnet"] == value,
        (ControllerManager, "cluster-name") => cluster["clusterName"] == value,
        _ => false,
    }
}

/// Returns true if an operator has given the component this flag, which is one of `all`.
pub(super) fn is_own_flag(
    kind: ComponentKind,
    flag: &PodFlag,
    all: &[PodFlag],
    cluster: &Json,
) -> bool {
    let (name, value) = flag;
    let is_written_again = match kind {
        ApiServer => is_in(API_SERVER_FLAGS, name),
        Etcd => is_etcd_identity(name),
        _ => is_in(CONTROLLER_FLAGS, name),
    };
    let is_usual = KUBEADM_VALUES.contains(&(kind, name, value))
        || follows_configuration(kind, name, value, cluster);
    let is_repeated = all.iter().filter(|other| other.0 == *name).count() > 1;
    !is_written_again && (!is_usual || is_repeated)
}

/// Gives the four components the flags and mounts with which they ran. Returns notes for the plan.
pub(super) fn adopt_manifests(cluster: &mut Json, old: &RecordedCluster) -> Vec<String> {
    let api_server = open_section(cluster, "apiServer");
    adopt_flags(api_server, ApiServer, &old.command.flags, old);
    api_server["extraVolumes"] = list_own_mounts(api_server, ApiServer, &old.api_server).into();

    let mut notes = Vec::new();
    for (kind, name, pod) in [
        (ControllerManager, "controllerManager", &old.manager),
        (Scheduler, "scheduler", &old.scheduler),
    ] {
        if !pod.0.is_null() {
            notes.extend(adopt_controller(
                open_section(cluster, name),
                kind,
                pod,
                old,
            ));
        }
    }

    if !old.etcd.0.is_null() && !old.has_external_etcd() {
        let section = open_section(open_section(cluster, "etcd"), "local");
        adopt_flags(section, Etcd, &list_etcd_flags(section, &old.etcd), old);
    }
    notes
}

fn open_section<'a>(parent: &'a mut Json, name: &str) -> &'a mut Json {
    if !parent[name].is_object() {
        parent[name] = json!({});
    }
    &mut parent[name]
}

fn has_entry(list: &Json, name: &Json) -> bool {
    items(list).any(|entry| entry["name"] == *name)
}

/// Replaces the section's flags with those of `flags` that are the operator's, or that it names.
fn adopt_flags(section: &mut Json, kind: ComponentKind, flags: &[PodFlag], old: &RecordedCluster) {
    let mut configured = list_extra_flags(section);
    // These differ on each machine, so the values of one manifest must not reach the others.
    let is_of_member = |name: &str| kind == Etcd && is_etcd_identity(name);
    let mut adopted = flags.to_vec();
    adopted.retain(|flag| {
        let is_configured = configured.iter().any(|other| other.0 == flag.0);
        let is_fixed = kind == ApiServer && flag.0 == "secure-port" || is_of_member(&flag.0);
        is_own_flag(kind, flag, flags, &old.configuration) || is_configured && !is_fixed
    });

    configured.retain(|flag| is_of_member(&flag.0));
    let all = adopted.into_iter().chain(configured);
    section["extraArgs"] = all
        .map(|(name, value)| json!({ "name": name, "value": value }))
        .collect();
}

/// Returns etcd's flags, with the settings in its environment that `section` doesn't have. etcd
/// refuses to start with a setting in both places.
fn list_etcd_flags(section: &Json, pod: &StaticPod) -> Vec<PodFlag> {
    let config = read_config(&pod.0, Etcd);
    let mut flags = config.flags.clone();
    for (variable, value) in &config.environment {
        if let Some(name) = variable.strip_prefix("ETCD_").map(flag_of_setting)
            && classify_flag(&name).is_some()
            && config.flag(&name).is_none()
            && !has_entry(&section["extraEnvs"], &json!(variable))
        {
            flags.push((name, value.clone()));
        }
    }
    flags
}

/// Returns the pod's mounts that are the operator's, or that the section names.
fn list_own_mounts(section: &Json, kind: ComponentKind, pod: &StaticPod) -> Vec<Json> {
    let mut mounts = pod.mounts();
    mounts.retain(|mount| {
        let name = mount["name"].as_str().unwrap_or_default();
        let is_kubeadms =
            is_in(KUBEADM_VOLUMES, name) || kind != ApiServer && is_in(CONTROLLER_VOLUMES, name);
        !is_kubeadms || has_entry(&section["extraVolumes"], &mount["name"])
    });
    // The backup set lacks directories that hold only output, such as that of the audit log.
    for mount in &mut mounts {
        if mount["readOnly"] != true && mount["pathType"] == "Directory" {
            mount["pathType"] = json!("DirectoryOrCreate");
        }
    }
    mounts
}

/// Adopts the manifest of the controller manager or the scheduler. A set has their files only in the
/// usual directories. An edit that needs another file would keep the component from starting, so
/// it is left out, and the result is a note that names it.
fn adopt_controller(
    section: &mut Json,
    kind: ComponentKind,
    pod: &StaticPod,
    old: &RecordedCluster,
) -> Option<String> {
    let is_available = |mount: &Json| {
        let top = to_text(&mount["hostPath"]);
        let mut paths = old.archived_paths.iter();
        has_entry(&section["extraVolumes"], &mount["name"])
            || paths.any(|path| Path::new(path).starts_with(&top))
    };
    let mounts = list_own_mounts(section, kind, pod).into_iter();
    let (mounts, missing): (Vec<_>, Vec<_>) = mounts.partition(is_available);

    let needs_missing = |flag: &PodFlag| {
        let mut tops = missing.iter().map(|mount| to_text(&mount["mountPath"]));
        tops.any(|top| Path::new(&flag.1).starts_with(top))
    };
    let flags = read_config(&pod.0, kind).flags.into_iter();
    let (left_out, flags): (Vec<_>, Vec<_>) = flags.partition(needs_missing);
    adopt_flags(section, kind, &flags, old);
    section["extraVolumes"] = mounts.into();

    let paths = missing.iter().map(|mount| to_text(&mount["hostPath"]));
    let flags = left_out.iter().map(|flag| format!("--{}", flag.0));
    (!missing.is_empty()).then(|| {
        format!(
            "{} comes back without these mounts and flags, whose files the set lacks: {}",
            kind.program(),
            list_some(paths.chain(flags))
        )
    })
}
