//! Settings that the inventory declares and the cluster doesn't have. `apply` sets them only when it creates a cluster, so it reports them.

use super::compare::{DifferenceKind, HostDifference};
use super::facts::{DeclaredHost, MachineFinding};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::settings::{self, COMPONENTS, KUBELET_FILE, SettingDifference, find_missing};
use crate::facts::spec::ClusterSpec;
use futures::future::try_join_all;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::KubeClient;
use serde_json::{Value as Json, json};

/// Stands for a host where a difference is the whole cluster's.
const CLUSTER: &str = "cluster";

/// In kubeadm's ConfigMaps, and in the files of the nodes, which a changed ConfigMap doesn't reach.
pub(super) async fn find_differences(
    site: &ClusterSite,
    kube: &KubeClient,
    spec: &ClusterSpec,
    hosts: &[DeclaredHost],
) -> Result<Vec<HostDifference>, StepFailure> {
    let mut texts = Vec::new();
    let cluster = settings::read_config_map(kube, settings::CLUSTER_CONFIGURATION).await?;
    if let Some(live) = &cluster {
        texts.extend(compare_variables(site, spec, live));
    }
    for (variable, declared, place) in [
        (
            "kubeadm_cluster_configuration",
            &spec.cluster_overrides,
            settings::CLUSTER_CONFIGURATION,
        ),
        (
            "kubelet_configuration",
            &spec.kubelet_overrides,
            settings::KUBELET_CONFIGURATION,
        ),
        (
            "kube_proxy_configuration",
            &spec.proxy_overrides,
            settings::PROXY_CONFIGURATION,
        ),
    ] {
        if declared.as_object().is_none_or(serde_json::Map::is_empty) {
            continue;
        }
        let name = place.0;
        match settings::read_config_map(kube, place).await? {
            Some(live) => {
                let found = find_missing(declared, &live);
                texts.extend(
                    found
                        .iter()
                        .map(|found| describe(variable, found, &format!("the ConfigMap {name}"))),
                );
            }
            None => texts.push(format!(
                "{variable} can't be compared: there is no ConfigMap {name}"
            )),
        }
    }
    let difference = |host: &str, text| HostDifference {
        host: host.to_owned(),
        kind: DifferenceKind::Configure,
        text,
    };
    let mut found = Vec::from_iter(texts.into_iter().map(|text| difference(CLUSTER, text)));
    // While the ConfigMaps differ, every node would only say the same again.
    if found.is_empty() {
        let nodes = hosts
            .iter()
            .filter(|host| host.machine == MachineFinding::Reachable && host.node.is_some());
        let reads = nodes.map(|host| async move {
            let texts = compare_files(site, spec, host).await?.into_iter();
            Ok::<_, StepFailure>(Vec::from_iter(
                texts.map(|text| difference(&host.name, text)),
            ))
        });
        let reads = Vec::from_iter(reads);
        found.extend(try_join_all(reads).await?.into_iter().flatten());
    }
    Ok(found)
}

fn describe(variable: &str, found: &SettingDifference, place: &str) -> String {
    let SettingDifference { path, own, other } = found;
    match other {
        Json::Null | Json::Array(_) => format!("{variable}.{path} has {own}, but {place} doesn't"),
        other => format!("{variable}.{path} is {own}, but {other} in {place}"),
    }
}

/// Those with a variable of their own. Their defaults say nothing about a cluster that another tool made.
fn compare_variables(site: &ClusterSite, spec: &ClusterSpec, live: &Json) -> Vec<String> {
    let is_declared = |name| {
        (spec.control_plane_hosts.first()).is_some_and(|host| (site.variable)(host, name).is_some())
    };
    let mut texts = Vec::new();
    for (variable, declared, place) in [
        ("cluster_name", &spec.name, "/clusterName"),
        ("dns_domain", &spec.dns_domain, "/networking/dnsDomain"),
        (
            "kube_pods_subnet",
            &spec.pod_subnet,
            "/networking/podSubnet",
        ),
        (
            "kube_service_addresses",
            &spec.service_subnet,
            "/networking/serviceSubnet",
        ),
        (
            "kube_image_repo",
            &spec.image_repository,
            "/imageRepository",
        ),
    ] {
        let own = live
            .pointer(place)
            .and_then(Json::as_str)
            .unwrap_or_default();
        // A dual-stack cluster has two ranges, for which kubespray has two variables.
        let is_there = own == declared || own.split(',').any(|range| range == declared);
        if is_declared(variable) && !is_there && spec.cluster_overrides.pointer(place).is_none() {
            texts.push(format!(
                "{variable} is '{declared}', but the cluster has '{own}'"
            ));
        }
    }
    for found in find_missing(&json!(spec.extra_names), &live["apiServer"]["certSANs"]) {
        texts.push(format!(
            "the API server's certificate is not configured for {}",
            found.own
        ));
    }
    texts
}

async fn compare_files(
    site: &ClusterSite,
    spec: &ClusterSpec,
    host: &DeclaredHost,
) -> Result<Vec<String>, StepFailure> {
    let mut texts = compare_kubelet(site, spec, &host.name).await?;
    if !host.wants_plane {
        return Ok(texts);
    }
    let remote = site.host(&host.name).await?;
    let overrides = &spec.cluster_overrides;
    let sections = COMPONENTS.map(|(name, section)| (name, &overrides[section]));
    for (name, declared) in sections
        .into_iter()
        .chain([("etcd", &overrides["etcd"]["local"])])
    {
        let mut names = Vec::from_iter(items(&declared["certSANs"]).filter_map(Json::as_str));
        if name == "kube-apiserver" {
            names.extend(spec.extra_names.iter().map(String::as_str));
        }
        if declared.is_null() && names.is_empty() {
            continue;
        }
        let live = settings::read_file(&remote, &settings::manifest_path(name))
            .await?
            .unwrap_or_default();
        let mut missing = find_missing_in_pod(declared, &live);
        missing.extend(find_missing_names(&remote, &live, &names).await?);
        texts.extend(
            missing
                .iter()
                .map(|what| format!("{name} runs without {what}")),
        );
    }
    Ok(texts)
}

/// With the host's own variables, although a new cluster takes only those of its control plane.
async fn compare_kubelet(
    site: &ClusterSite,
    spec: &ClusterSpec,
    host: &str,
) -> Result<Vec<String>, StepFailure> {
    const VARIABLE: &str = "kubelet_configuration";
    let own = (site.value)(host, VARIABLE)?.filter(Json::is_object);
    let declared = own.as_ref().unwrap_or(&spec.kubelet_overrides);
    let mut single = Vec::new();
    for (name, key) in [
        ("dns_domain", "clusterDomain"),
        ("kubelet_cgroup_driver", "cgroupDriver"),
    ] {
        let value = (site.variable)(host, name).filter(|_| declared[key].is_null());
        single.extend(value.map(|value| (name, key, value)));
    }
    if *declared == json!({}) && single.is_empty() {
        return Ok(Vec::new());
    }
    let live = settings::read_file(&site.host(host).await?, KUBELET_FILE)
        .await?
        .unwrap_or_default();
    let found = find_missing(declared, &live);
    let mut texts = Vec::from_iter(
        found
            .iter()
            .map(|found| describe(VARIABLE, found, KUBELET_FILE)),
    );
    for (name, key, value) in single {
        if let Some(other) = live[key].as_str().filter(|other| *other != value) {
            texts.push(format!(
                "{name} is '{value}', but '{other}' in {KUBELET_FILE}"
            ));
        }
    }
    Ok(texts)
}

fn items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

/// The flags, variables and mounts of a section of the ClusterConfiguration that a static pod lacks.
fn find_missing_in_pod(declared: &Json, pod: &Json) -> Vec<String> {
    let (flags, container) = (settings::list_flags(pod), &pod["spec"]["containers"][0]);
    let mut missing = settings::list_extra_flags(declared);
    missing.retain(|flag| !flags.contains(&flag.as_str()));
    let lacks = |list: &Json, item: &Json| !find_missing(&json!([item]), list).is_empty();
    for variable in items(&declared["extraEnvs"]).filter(|one| lacks(&container["env"], one)) {
        missing.push(format!(
            "the declared value of the environment variable {}",
            variable["name"]
        ));
    }
    for volume in items(&declared["extraVolumes"]) {
        let (from, to) = (&volume["hostPath"], &volume["mountPath"]);
        if lacks(
            &pod["spec"]["volumes"],
            &json!({ "hostPath": { "path": from } }),
        ) || lacks(&container["volumeMounts"], &json!({ "mountPath": to }))
        {
            missing.push(format!("a mount of {from} at {to}"));
        }
    }
    missing
}

/// Those of `names` that the pod's certificate lacks.
async fn find_missing_names(
    remote: &RemoteHost,
    pod: &Json,
    names: &[&str],
) -> Result<Vec<String>, StepFailure> {
    let path = settings::list_flags(pod)
        .into_iter()
        .find_map(|flag| flag.strip_prefix("--tls-cert-file="));
    let Some(path) = path.filter(|_| !names.is_empty()) else {
        return Ok(Vec::new());
    };
    let pem = remote
        .read(path)
        .await
        .map_err(|error| StepFailure::from_host_io(&remote.name, error))?;
    let certificate = pem.and_then(|pem| CertificateInfo::read(pem.expose()));
    let missing = names.iter().filter(|name| {
        !certificate
            .as_ref()
            .is_some_and(|own| own.covers_host(name))
    });
    Ok(missing
        .map(|name| format!("{name} in its certificate"))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_needs_the_declared_flags_variables_and_mounts() {
        let declared = json!({
            "extraArgs": [{ "name": "v", "value": "4" }],
            "extraEnvs": [{ "name": "A", "value": "secret" }],
            "extraVolumes": [{ "name": "v", "hostPath": "/a", "mountPath": "/b" }],
        });
        let pod = json!({ "spec": {
            "containers": [{ "command": ["etcd", "--v=4"], "env": declared["extraEnvs"], "volumeMounts": [{ "name": "v", "mountPath": "/b" }] }],
            "volumes": [{ "name": "v", "hostPath": { "path": "/a" } }],
        }});
        assert!(find_missing_in_pod(&declared, &pod).is_empty());
        let missing = find_missing_in_pod(&declared, &json!({}));
        assert!(
            missing.len() == 3 && !missing.concat().contains("secret"),
            "{missing:?}"
        );
    }
}
