//! What `kubeadm upgrade` would undo. It writes the control plane's manifests and the kubelet's configuration anew from its ConfigMaps:
//! <https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/kubeadm-reconfigure/>.

use super::kubernetes_change::UpgradeTarget;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::settings::{self, COMPONENTS, KUBELET_FILE, find_missing, list_flags};
use crate::steps::provisioner::NodeProvisioner;
use futures::future::try_join_all;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::KubeClient;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

/// Reads kubeadm's documents on standard input, with `KUBEADM_VERSION` in place of a version. Prints its own version, and each
/// manifest behind a line `#kopsrun`, in the order of [`COMPONENTS`].
const RENDER: &str = r#"set -e; d=$(mktemp -d); trap 'rm -rf "$d"' EXIT
version=$(kubeadm version -o short); echo "$version"
sed "s/KUBEADM_VERSION/$version/" >"$d/config"
KUBEADM_INIT_DRYRUN_DIR=$d kubeadm init phase control-plane all --config "$d/config" --dry-run >/dev/null
for name in kube-apiserver kube-controller-manager kube-scheduler; do echo '#kopsrun'; find "$d" -name $name.yaml -exec cat {} +; done"#;

/// Where `kubeadm upgrade` itself looks for the address of a node's API server.
const ENDPOINT: &str = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";
/// What kubeadm mounts by itself, depending on its release and on what the machine has.
const OWN_MOUNTS: [&str; 6] = [
    "/etc/ca-certificates",
    "/etc/pki",
    "/etc/ssl/certs",
    "/usr/libexec/kubernetes/kubelet-plugins",
    "/usr/local/share/ca-certificates",
    "/usr/share/ca-certificates",
];
const MOST_SHOWN: usize = 30;

/// Notes for the plan. With `discard` they list the edits that will be lost.
///
/// # Errors
/// Without `discard`: a node has edits, or its kubeadm can't say what it would write.
pub(super) async fn check(
    site: &ClusterSite,
    kube: &KubeClient,
    targets: &BTreeMap<String, UpgradeTarget>,
    discard: bool,
) -> Result<Vec<String>, StepFailure> {
    let by_kubeadm = |target: &&UpgradeTarget| target.provisioner == NodeProvisioner::Kubeadm;
    let targets = Vec::from_iter(targets.values().filter(by_kubeadm));
    if targets.is_empty() {
        return Ok(Vec::new());
    }
    let cluster = &settings::read_config_map(kube, settings::CLUSTER_CONFIGURATION).await?;
    let kubelet = &settings::read_config_map(kube, settings::KUBELET_CONFIGURATION).await?;
    let found = try_join_all(targets.iter().map(|target| async move {
        let remote = site.host(&target.node.host).await?;
        let (mut edits, mut added) = (Vec::new(), Vec::new());
        if let Some(cluster) = cluster.as_ref().filter(|_| target.node.plane) {
            edits.extend(read_manifest_edits(site, &remote, cluster).await?);
        }
        if let (Some(shared), Some(own)) =
            (kubelet, settings::read_file(&remote, KUBELET_FILE).await?)
        {
            edits.extend(find_kubelet_edits(&own, shared));
            added = find_missing(shared, &own);
        }
        Ok::<_, StepFailure>((edits, added))
    }));
    let mut hosts_by_edit: indexmap::IndexMap<String, Vec<&str>> = indexmap::IndexMap::new();
    let mut added_settings = BTreeSet::new();
    for (target, (edits, added)) in targets.iter().zip(found.await?) {
        added_settings.extend(
            added
                .into_iter()
                .filter(|found| found.other.is_null())
                .map(|found| found.path),
        );
        for edit in edits {
            let edit = edit.chars().take(300).collect();
            hosts_by_edit
                .entry(edit)
                .or_default()
                .push(&target.node.host);
        }
    }
    let describe = |(edit, hosts): (&String, &Vec<&str>)| match hosts.len() {
        0..=5 => format!("{}: {edit}", hosts.join(", ")),
        count => format!("{} and {} more: {edit}", hosts[0], count - 1),
    };
    let mut lines = Vec::from_iter(hosts_by_edit.iter().take(MOST_SHOWN).map(describe));
    if hosts_by_edit.len() > MOST_SHOWN {
        lines.push(format!("and {} more", hosts_by_edit.len() - MOST_SHOWN));
    }
    if discard || lines.is_empty() {
        let mut notes = Vec::from_iter(lines.iter().map(|line| format!("will be lost on {line}")));
        // No refusal: a setting that was deleted on a node looks like one that was added to the ConfigMap, as the hint below advises.
        if !added_settings.is_empty() {
            let names = Vec::from_iter(added_settings).join(", ");
            notes.push(format!("kubelets that lack these settings get them from the ConfigMap kubelet-config: {names}"));
        }
        return Ok(notes);
    }
    let why = "kubeadm would undo changes that were made by hand on the nodes";
    Err((lines.iter().fold(StepFailure::new(why), StepFailure::hint))
        .hint("to keep flags and mounts, add them as extraArgs and extraVolumes: kubectl -n kube-system edit configmap kubeadm-config")
        .hint("to keep kubelet settings, add them for all nodes: kubectl -n kube-system edit configmap kubelet-config")
        .hint("other edits, such as probes or resources, can't be kept: make them again after the upgrade")
        .hint("to lose them, add: --discard-edits"))
}

/// The output of [`RENDER`], or kubeadm's last line.
async fn render(remote: &RemoteHost, documents: &str) -> Result<String, String> {
    let args = json!({ "_raw_params": RENDER, "stdin": documents });
    match remote
        .run(remote.task("shell", args), indexmap::IndexMap::new())
        .await
    {
        Ok(outcome) => {
            let output = outcome.data.get("stdout").and_then(Json::as_str);
            Ok(output.unwrap_or_default().to_owned())
        }
        Err(error) => {
            let why = error
                .message
                .lines()
                .rfind(|line| !line.starts_with("To see the stack"));
            Err(why.unwrap_or_default().to_owned())
        }
    }
}

/// After the first node of an upgrade, the ConfigMap may have a format that only the new kubeadm of that node reads.
async fn render_on_any_plane(
    site: &ClusterSite,
    own: &RemoteHost,
    documents: &str,
) -> Result<String, String> {
    let why = match render(own, documents).await {
        Ok(output) => return Ok(output),
        Err(why) => why,
    };
    for host in crate::engine::groups::control_plane_hosts(site)
        .iter()
        .filter(|host| **host != own.name)
    {
        if let Ok(other) = site.host(host).await
            && let Ok(output) = render(&other, documents).await
        {
            return Ok(output);
        }
    }
    Err(why)
}

async fn read_manifest_edits(
    site: &ClusterSite,
    remote: &RemoteHost,
    cluster: &Json,
) -> Result<Vec<String>, StepFailure> {
    let paths = COMPONENTS.map(|(name, _)| settings::manifest_path(name));
    let live = try_join_all(paths.iter().map(|path| settings::read_file(remote, path))).await?;
    let live = Vec::from_iter(live.into_iter().map(Option::unwrap_or_default));
    let output =
        match render_on_any_plane(site, remote, &kubeadm_documents(cluster, &live[0])).await {
            Ok(output) => output,
            Err(why) => {
                return Ok(vec![format!(
                    "unknown edits, because its kubeadm can't render the manifests: {why}"
                )]);
            }
        };
    let mut parts = output.split("#kopsrun");
    let kubeadm = parts
        .next()
        .and_then(|version| ReleaseVersion::parse(version.trim()));
    let mut edits = Vec::new();
    for ((name, section), live) in COMPONENTS.into_iter().zip(&live) {
        let rendered = parts
            .next()
            .and_then(|text| settings::parse_document(text.as_bytes()));
        let found = match rendered {
            Some(rendered) => find_manifest_edits(live, &rendered, &cluster[section], kubeadm),
            None => vec!["unknown edits, because its kubeadm has rendered no manifest".to_owned()],
        };
        edits.extend(found.iter().map(|edit| format!("{name} has {edit}")));
    }
    Ok(edits)
}

/// Without the node's own address, kubeadm would take that of the default route.
fn kubeadm_documents(cluster: &Json, api_server: &Json) -> String {
    let endpoint = api_server["metadata"]["annotations"][ENDPOINT].as_str();
    let endpoint = endpoint.and_then(|text| text.parse::<std::net::SocketAddr>().ok());
    let endpoint = endpoint.map_or_else(
        || json!({}),
        |at| json!({ "advertiseAddress": at.ip(), "bindPort": at.port() }),
    );
    let init = json!({
        "apiVersion": cluster["apiVersion"],
        "kind": "InitConfiguration",
        "localAPIEndpoint": endpoint,
        // No manifest has these, and kubeadm would look for them.
        "nodeRegistration": { "name": "node", "criSocket": "unix:///none" },
    });
    let mut cluster = cluster.clone();
    cluster["kubernetesVersion"] = "KUBEADM_VERSION".into();
    format!("---\n{init:#}\n---\n{cluster:#}\n")
}

/// Each as the object of "kube-apiserver has …". `section` is the component's part of the ClusterConfiguration.
fn find_manifest_edits(
    live: &Json,
    rendered: &Json,
    section: &Json,
    kubeadm: Option<ReleaseVersion>,
) -> Vec<String> {
    if live.is_null() {
        return Vec::new();
    }
    let image = |pod: &Json| {
        let image = pod["spec"]["containers"][0]["image"]
            .as_str()
            .unwrap_or_default();
        let (name, tag) = image.rsplit_once(':').unwrap_or((image, ""));
        (name.to_owned(), ReleaseVersion::parse(tag))
    };
    let ((name, version), (new_name, _)) = (image(live), image(rendered));
    // Another release of kubeadm has other probes and defaults, which nobody has edited.
    let is_same_release = version.map(|own| own.minor) == kubeadm.map(|own| own.minor);
    let (flags, new_flags) = (list_flags(live), list_flags(rendered));
    let added = flags.iter().filter(|flag| !new_flags.contains(flag));
    let mut edits = Vec::from_iter(added.map(ToString::to_string));
    let configured = settings::list_extra_flags(section);
    for flag in new_flags.iter().filter(|_| is_same_release) {
        let name = |flag: &str| flag.split('=').next().map(str::to_owned);
        if !configured.iter().any(|one| one == flag)
            && flags.iter().all(|one| name(one) != name(flag))
        {
            edits.push(format!("no {flag}"));
        }
    }
    if name != new_name {
        edits.push(format!("the image {name}"));
    }
    let [live, rendered] = [live, rendered].map(|pod| other_settings(pod, is_same_release));
    for found in find_missing(&live, &rendered) {
        edits.push(match found.path.as_str() {
            // The value may be a password, as in a proxy's URL.
            "container.env" => format!("the environment variable {}", found.own["name"]),
            "pod.containers" | "pod.initContainers" => {
                format!("the container {}", found.own["name"])
            }
            path => format!(
                "{}: {}",
                path.split_once('.').map_or(path, |(_, rest)| rest),
                found.own
            ),
        });
    }
    edits
}

/// All of a static pod but its flags and its image. A mount has its volume in it, because names of volumes mean nothing.
fn other_settings(pod: &Json, with_probes: bool) -> Json {
    let mut spec = pod["spec"].as_object().cloned().unwrap_or_default();
    let mut take_list = |key| serde_json::from_value::<Vec<Json>>(spec.remove(key)?).ok();
    let (volumes, containers) = (
        take_list("volumes").unwrap_or_default(),
        take_list("containers").unwrap_or_default(),
    );
    let (first, others) = containers.split_first().unwrap_or((&Json::Null, &[]));
    spec.insert("containers".to_owned(), others.into());
    let mut container = first.as_object().cloned().unwrap_or_default();
    let mounts = first["volumeMounts"].as_array().into_iter().flatten();
    let mounts = mounts.filter_map(|mount| {
        let volume = volumes.iter().find(|one| one["name"] == mount["name"])?;
        let from = &volume["hostPath"]["path"];
        let is_own = *from == mount["mountPath"]
            && OWN_MOUNTS
                .iter()
                .any(|own| from.as_str().is_some_and(|path| path.starts_with(own)));
        (!is_own).then(|| json!({ "hostPath": from, "mountPath": mount["mountPath"] }))
    });
    container.insert("volumeMounts".to_owned(), mounts.collect());
    container.retain(|key, _| {
        let is_of_release = key.ends_with("Probe") || key == "ports";
        !["args", "command", "image"].contains(&key.as_str()) && (with_probes || !is_of_release)
    });
    let metadata = json!({ "labels": pod["metadata"]["labels"], "annotations": pod["metadata"]["annotations"] });
    json!({ "container": container, "pod": spec, "metadata": metadata })
}

fn find_kubelet_edits(own: &Json, shared: &Json) -> Vec<String> {
    // kubeadm sets these for each node.
    let is_of_node = |found: &settings::SettingDifference| {
        found.path == "containerRuntimeEndpoint"
            || found.path == "resolvConf" && found.own == "/run/systemd/resolve/resolv.conf"
    };
    let found = find_missing(own, shared)
        .into_iter()
        .filter(|found| !is_of_node(found));
    found
        .map(|found| format!("the kubelet has {}: {}", found.path, found.own))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(version: &str) -> Json {
        json!({ "spec": {
            "hostNetwork": true,
            "containers": [{
                "command": ["kube-apiserver", "--secure-port=6443", "--enable-bootstrap-token-auth=true"],
                "image": format!("registry.k8s.io/kube-apiserver:{version}"),
                "livenessProbe": { "periodSeconds": 10 },
                "volumeMounts": [{ "name": "a", "mountPath": "/etc/pki" }],
            }],
            "volumes": [{ "name": "a", "hostPath": { "path": "/etc/pki" } }, { "name": "b", "hostPath": { "path": "/srv" } }],
        }})
    }

    fn edits(key: &str, value: Json, kubeadm: &str) -> String {
        let mut live = pod("v1.33.1");
        live["spec"]["containers"][0][key] = value;
        find_manifest_edits(
            &live,
            &pod(kubeadm),
            &Json::Null,
            ReleaseVersion::parse(kubeadm),
        )
        .join("; ")
    }

    #[test]
    fn each_kind_of_edit_is_named() {
        let edits = |key, value| edits(key, value, "v1.33.4");
        assert_eq!(edits("livenessProbe", json!({ "periodSeconds": 10 })), "");
        assert_eq!(
            edits(
                "command",
                json!(["kube-apiserver", "--secure-port=443", "--oidc-client-id=k"])
            ),
            "--secure-port=443; --oidc-client-id=k; no --enable-bootstrap-token-auth=true"
        );
        assert_eq!(edits("args", json!(["--v=4"])), "--v=4");
        assert_eq!(
            edits(
                "env",
                json!([{ "name": "HTTPS_PROXY", "value": "http://u:secret@proxy" }])
            ),
            "the environment variable \"HTTPS_PROXY\""
        );
        assert_eq!(
            edits(
                "volumeMounts",
                json!([{ "name": "b", "mountPath": "/enc" }])
            ),
            r#"volumeMounts: {"hostPath":"/srv","mountPath":"/enc"}"#
        );
        assert_eq!(
            edits("resources", json!({ "limits": { "memory": "4Gi" } })),
            "resources.limits.memory: \"4Gi\""
        );
        assert_eq!(
            edits("image", json!("mirror/kube-apiserver:v1.33.1")),
            "the image mirror/kube-apiserver"
        );
    }

    #[test]
    fn a_newer_kubeadm_finds_flags_but_no_edits_in_its_own_changes() {
        assert_eq!(
            edits("livenessProbe", json!({ "periodSeconds": 5 }), "v1.33.4"),
            "livenessProbe.periodSeconds: 5"
        );
        assert_eq!(
            edits("livenessProbe", json!({ "periodSeconds": 5 }), "v1.34.3"),
            ""
        );
        assert_eq!(
            edits("command", json!(["kube-apiserver", "--v=4"]), "v1.34.3"),
            "--v=4"
        );
    }
}
