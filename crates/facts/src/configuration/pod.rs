//! The manifest of a control-plane component, as settings. Pure.

use crate::settings::{self, SettingMap, items, to_text};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// The first key in the path of a flag's setting. `MOUNT`, `VARIABLE` and `IMAGE` mark their kinds
/// in the same way. All other paths begin with `container`, `pod` or `metadata`.
pub const FLAG: &str = "flag";
pub(crate) const MOUNT: &str = "mount";
pub(crate) const VARIABLE: &str = "variable";
pub(crate) const IMAGE: &str = "image";

/// An annotation that gets a new value with each change. A kubelet restarts a static pod when its
/// manifest changes, but not when a file that the pod reads changes.
pub(crate) const REVISION: &str = "kopsrun.io/revision";
/// The paths that kubeadm mounts by default, depending on its release and on which of them exist.
const OWN_MOUNTS: [&str; 6] = [
    "/etc/ca-certificates",
    "/etc/pki",
    "/etc/ssl/certs",
    "/usr/libexec/kubernetes/kubelet-plugins",
    "/usr/local/share/ca-certificates",
    "/usr/share/ca-certificates",
];

pub fn read_config(pod: &Json, kind: ComponentKind) -> ComponentConfig {
    ComponentConfig::from_pod(&pod.to_string(), kind.program()).unwrap_or_default()
}

/// Splits an image reference into its name and its tag, which may be empty. Drops a digest.
pub fn split_image(image: &str) -> (&str, &str) {
    let image = image.split('@').next().unwrap_or(image);
    let parts = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    parts.unwrap_or((image, ""))
}

pub fn image_of(pod: &Json) -> &str {
    pod["spec"]["containers"][0]["image"]
        .as_str()
        .unwrap_or_default()
}

pub(crate) fn version_of(pod: &Json) -> Option<ReleaseVersion> {
    ReleaseVersion::parse(split_image(image_of(pod)).1)
}

/// A request by which the kubelet checks a pod.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct HttpProbe {
    pub host: String,
    pub port: u16,
    pub path: String,
    pub has_tls: bool,
}

/// Returns the distinct HTTP probes of the pod's first container.
pub fn list_probes(pod: &Json) -> BTreeSet<HttpProbe> {
    let container = &pod["spec"]["containers"][0];
    let read = |name: &str| {
        let request = &container[name]["httpGet"];
        let named = items(&container["ports"]).find(|port| port["name"] == request["port"]);
        let port = named.map_or(&request["port"], |port| &port["containerPort"]);
        Some(HttpProbe {
            host: request["host"].as_str().unwrap_or("127.0.0.1").to_owned(),
            port: port.as_u64()?.try_into().ok()?,
            path: request["path"].as_str()?.to_owned(),
            has_tls: request["scheme"] == "HTTPS",
        })
    };
    ["livenessProbe", "readinessProbe", "startupProbe"]
        .into_iter()
        .filter_map(read)
        .collect()
}

/// Returns the pod with a [`REVISION`] that differs from the one in the manifest `before`.
pub fn with_new_revision(mut pod: Json, before: &[u8]) -> Json {
    let revision = hex::encode(&Sha256::digest(before)[..8]);
    let annotation = json!({ "metadata": { "annotations": { REVISION: revision } } });
    settings::merge_over(&mut pod, &annotation);
    pod
}

/// Flattens a manifest into settings that can be compared.
///
/// The value of a flag is the list of all its values. A mount is identified by its path in the
/// container, because volume names are arbitrary. `with_probes` includes the probes and ports,
/// which differ between releases of kubeadm.
pub fn list_settings(pod: &Json, kind: ComponentKind, with_probes: bool) -> SettingMap {
    let mut spec = pod["spec"].as_object().cloned().unwrap_or_default();
    let volumes = spec.remove("volumes").unwrap_or_default();
    let containers = spec.remove("containers").unwrap_or_default();
    spec.insert(
        "containers".to_owned(),
        items(&containers).skip(1).cloned().collect(),
    );

    let first = &containers[0];
    let mut container = first.as_object().cloned().unwrap_or_default();
    container.retain(|key, _| {
        let is_of_release = key.ends_with("Probe") || key == "ports";
        !["args", "command", "env", "image", "volumeMounts"].contains(&key.as_str())
            && (with_probes || !is_of_release)
    });

    let metadata = json!({ "labels": pod["metadata"]["labels"], "annotations": pod["metadata"]["annotations"] });
    let image = split_image(image_of(pod)).0;
    let rest = json!({ "container": container, "pod": spec, "metadata": metadata, IMAGE: image });
    let mut all = settings::list_settings(&rest);
    all.retain(|path, _| path.last().is_none_or(|key| key != REVISION));

    let path = |group: &str, name: &str| vec![group.to_owned(), name.to_owned()];
    let flags = read_config(pod, kind).flags;
    for (name, _) in &flags {
        let values = flags.iter().filter(|(other, _)| other == name);
        all.insert(
            path(FLAG, name),
            values.map(|(_, value)| json!(value)).collect(),
        );
    }

    for variable in items(&first["env"]) {
        all.insert(
            path(VARIABLE, &to_text(&variable["name"])),
            variable.clone(),
        );
    }

    for mount in items(&first["volumeMounts"]) {
        let volume = items(&volumes).find(|volume| volume["name"] == mount["name"]);
        let from = volume.map_or(&Json::Null, |volume| &volume["hostPath"]["path"]);
        let inside = to_text(&mount["mountPath"]);
        if *from != *inside || !OWN_MOUNTS.iter().any(|own| inside.starts_with(own)) {
            let value = json!({ "hostPath": from, "readOnly": mount["readOnly"] == true });
            all.insert(path(MOUNT, &inside), value);
        }
    }
    all
}

/// Returns the host path of the serving certificate that an API server's manifest names.
pub fn find_certificate(manifest: &Json) -> Option<String> {
    let config = read_config(manifest, ComponentKind::ApiServer);
    config.host_path(config.flag("tls-cert-file")?)
}
