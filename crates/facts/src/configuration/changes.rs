//! Compares the file of one component with what it should be, and finds which differences are
//! manual edits. No I/O.

use super::declared::{PATCHES, PatchFiles};
use super::documents::{DocumentKind, section_name};
use super::pod::{self, FLAG, IMAGE, MOUNT, VARIABLE};
use crate::settings::{self, SettingDifference, SettingMap, items, merge_over, to_text};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::DETECTED_RESOLVER;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

const MAX_TEXT_LENGTH: usize = 300;

/// The flags that kubeadm sets to 0 before 1.22 or 1.23, to close the ports without TLS. Kubernetes
/// 1.24 has removed both the ports and the flags. Each has its place in the ClusterConfiguration.
pub const CLOSED_PORTS: [(ComponentKind, &str, &str); 3] = [
    (
        ComponentKind::ApiServer,
        "insecure-port",
        "/apiServer/extraArgs/insecure-port",
    ),
    (
        ComponentKind::ControllerManager,
        "port",
        "/controllerManager/extraArgs/port",
    ),
    (
        ComponentKind::Scheduler,
        "port",
        "/scheduler/extraArgs/port",
    ),
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingChange {
    pub kind: ComponentKind,
    /// The difference, from the node's value to the desired one.
    pub setting: SettingDifference,
    /// True if neither the inventory nor kubeadm's ConfigMap explains the node's value.
    pub is_edit: bool,
}

/// A component's file in three states.
#[derive(Clone, Copy)]
pub struct ComponentDocuments<'a> {
    pub live: &'a Json,
    /// The file that kubeadm would write now.
    pub configured: &'a Json,
    /// The file that kubeadm would write with the inventory's settings.
    pub desired: &'a Json,
}

fn is_same(setting: &SettingDifference, all: &SettingMap, value: &Json) -> bool {
    let other = all.get(&setting.path).unwrap_or(&Json::Null);
    settings::is_same(&setting.name(), other, value)
}

fn is_closed_port(kind: ComponentKind, setting: &SettingDifference) -> bool {
    let mut flags = CLOSED_PORTS.iter();
    flags.any(|(owner, name, _)| *owner == kind && setting.path == [FLAG, name])
        && setting.from == json!(["0"])
}

/// Returns the changes that a static pod manifest needs. `section` is the component's part of the
/// ClusterConfiguration, and `kubeadm` is the version that has rendered the manifests.
pub(crate) fn compare_manifest(
    kind: ComponentKind,
    pods: ComponentDocuments<'_>,
    section: &Json,
    kubeadm: Option<ReleaseVersion>,
) -> Vec<SettingChange> {
    // Another release of kubeadm has other probes and defaults. Those are not manual edits.
    let is_same_release =
        pod::version_of(pods.live).map(|live| live.minor) == kubeadm.map(|tool| tool.minor);
    let [live, configured, desired] = [pods.live, pods.configured, pods.desired]
        .map(|pod| pod::list_settings(pod, kind, is_same_release));
    let extra_flags = settings::list_extra_flags(section);

    let classify = |setting: SettingDifference| {
        let is_declared = !is_same(&setting, &configured, &setting.to);
        // If the node lacks a setting of the ConfigMap, it may have been added to the ConfigMap
        // rather than deleted on the node.
        let is_added = setting.from.is_null()
            && match setting.path[0].as_str() {
                FLAG => extra_flags.iter().any(|(name, _)| *name == setting.path[1]),
                group => group == MOUNT || group == VARIABLE,
            };
        let is_edit = !is_declared && !is_added;
        let is_default = setting.from.is_null() || is_closed_port(kind, &setting);
        (is_same_release || !is_edit || !is_default).then_some(SettingChange {
            kind,
            setting,
            is_edit,
        })
    };

    let found = settings::find_differences(&live, &desired);
    found.into_iter().filter_map(classify).collect()
}

/// Returns the configuration that kubeadm writes for a kubelet: the cluster's settings, those that
/// kubeadm sets per node, and the node's patches.
pub(crate) fn render_kubelet(shared: &Json, live: &Json, patches: &PatchFiles) -> Json {
    let mut rendered = shared.clone();
    if let Some(endpoint) = live.get("containerRuntimeEndpoint") {
        rendered["containerRuntimeEndpoint"] = endpoint.clone();
    }
    if live["resolvConf"] == DETECTED_RESOLVER && rendered["resolvConf"].is_null() {
        rendered["resolvConf"] = live["resolvConf"].clone();
    }

    // The kubelet's lists have no merge keys, so a strategic patch is a merge patch.
    let patches = patches.values();
    for patch in patches.filter_map(|text| settings::parse_document(text.as_bytes())) {
        merge_over(&mut rendered, &patch);
    }
    rendered
}

/// Returns the changes that a kubelet's configuration needs. `shared` is the document in the
/// ConfigMap, which is all that a node has if it joined without its patches.
pub fn compare_kubelet(files: ComponentDocuments<'_>, shared: &Json) -> Vec<SettingChange> {
    let [configured, shared] = [files.configured, shared].map(settings::list_settings);
    let classify = |setting: SettingDifference| SettingChange {
        kind: ComponentKind::Kubelet,
        is_edit: is_same(&setting, &configured, &setting.to)
            && !is_same(&setting, &shared, &setting.from)
            && !settings::is_same(&setting.name(), &setting.from, &Json::Null),
        setting,
    };
    let found = settings::compare_documents(files.live, files.desired);
    found.into_iter().map(classify).collect()
}

impl SettingChange {
    fn group(&self) -> &str {
        match self.kind {
            ComponentKind::Kubelet => "",
            _ => self.setting.path.first().map_or("", String::as_str),
        }
    }

    /// Returns the path without its group. A stranger's report may have a path of any length.
    fn path_in_group(&self) -> &[String] {
        self.setting.path.get(1..).unwrap_or_default()
    }

    /// Returns the name of a flag or a variable, or the path of a mount.
    fn name_in_group(&self) -> &str {
        self.path_in_group().first().map_or("", String::as_str)
    }

    /// Returns the name of the flag, or `None` if the setting is not a flag.
    pub fn flag(&self) -> Option<&str> {
        (self.group() == FLAG).then(|| self.name_in_group())
    }

    /// Returns true if the change makes the kubelet request a serving certificate, which somebody
    /// has to approve.
    pub fn requests_serving_certificate(&self) -> bool {
        self.setting.name() == "serverTLSBootstrap" && self.setting.to == true
    }

    /// Returns true if the value may contain a password, as a proxy's URL can.
    fn is_confidential(&self) -> bool {
        let name = self.setting.name();
        self.group() == VARIABLE
            || name.starts_with("staticPodURLHeader")
            || ["pod.containers", "pod.initContainers"].contains(&name.as_str())
    }

    fn describe_value(&self, value: &Json) -> String {
        let name = self.name_in_group();
        let text = match self.group() {
            FLAG => {
                let flags = items(value).map(|item| format!("--{name}={}", to_text(item)));
                flags.collect::<Vec<_>>().join(" ")
            }
            MOUNT => {
                let manner = if value["readOnly"] == true {
                    "read-only "
                } else {
                    ""
                };
                format!(
                    "a {manner}mount of {} at {name}",
                    to_text(&value["hostPath"])
                )
            }
            VARIABLE => format!("the environment variable {name}"),
            IMAGE => format!("the image {}", to_text(value)),
            _ if self.is_confidential() => format!("other {}", self.path_in_group().join(".")),
            "" => format!("{}: {value}", self.setting.name()),
            _ => format!("{}: {value}", self.path_in_group().join(".")),
        };
        text.chars().take(MAX_TEXT_LENGTH).collect()
    }

    /// Describes the change in one sentence, without the host's name.
    pub fn describe(&self) -> String {
        let SettingDifference { from, to, .. } = &self.setting;
        let subject = match self.kind {
            ComponentKind::Kubelet => "the kubelet",
            other => other.program(),
        };
        let [old, new] = [from, to].map(|value| self.describe_value(value));
        match (from.is_null(), to.is_null()) {
            (true, _) if self.is_edit => format!("{subject} has no {new}"),
            (false, _) if self.is_edit => format!("{subject} has {old}"),
            (true, _) => format!("{subject} lacks {new}"),
            (_, true) => format!("{subject} has {old}, which is no longer declared"),
            _ if old == new => format!("{subject} has {old} with another value"),
            _ => format!("{subject} has {old} instead of {new}"),
        }
    }
}

fn nest(path: &[String], value: Json) -> Json {
    path.iter().rfold(value, |inner, key| json!({ key: inner }))
}

fn push(list: &mut Json, item: Json) {
    *list = items(list).cloned().chain([item]).collect();
}

/// Returns YAML lines for the inventory that would keep these manual edits of one node. A setting
/// that was deleted by hand gets no line.
pub(crate) fn list_inventory_lines<'a>(
    edits: impl Iterator<Item = &'a SettingChange>,
) -> Vec<String> {
    let mut cluster = json!({});
    let mut kubelet = json!({});
    let mut patches = json!({});
    for edit in edits.filter(|edit| !edit.setting.from.is_null()) {
        let path = &edit.setting.path;
        let key = edit.name_in_group();
        let section = section_name(edit.kind);
        let program = edit.kind.program();
        let mut value = edit.setting.from.clone();
        if edit.is_confidential() {
            value = json!("COPY IT FROM THE NODE");
        }

        match edit.group() {
            "" => merge_over(&mut kubelet, &nest(path, value)),
            FLAG => {
                for value in items(&value) {
                    push(
                        &mut cluster[section]["extraArgs"],
                        json!({ "name": key, "value": value }),
                    );
                }
            }
            VARIABLE => push(
                &mut cluster[section]["extraEnvs"],
                json!({ "name": key, "value": value }),
            ),
            MOUNT => {
                let words = key.split(|c: char| !c.is_ascii_alphanumeric());
                let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
                let name = words.join("-");
                merge_over(
                    &mut value,
                    &json!({ "name": name.to_lowercase(), "mountPath": key }),
                );
                push(&mut cluster[section]["extraVolumes"], value);
            }
            IMAGE => {
                cluster["imageRepository"] =
                    json!(to_text(&value).rsplit_once('/').map(|parts| parts.0));
            }
            "container" => {
                let mut container = json!({ "name": program });
                if let Some(earlier) = patches[program].pointer("/spec/containers/0") {
                    container.clone_from(earlier);
                }
                merge_over(&mut container, &nest(edit.path_in_group(), value));
                let patch = json!({ "spec": { "containers": [container] } });
                merge_over(&mut patches[program], &patch);
            }
            "pod" => {
                let patch = json!({ "spec": nest(edit.path_in_group(), value) });
                merge_over(&mut patches[program], &patch);
            }
            _ => merge_over(&mut patches[program], &nest(path, value)),
        }
    }

    let patches = patches.as_object().into_iter().flatten();
    let patches: Json = patches
        .map(|(target, patch)| json!({ "target": target, "patch": patch }))
        .collect();
    let variables = [
        (DocumentKind::Cluster.variable(), cluster),
        (DocumentKind::Kubelet.variable(), kubelet),
        (PATCHES, patches),
    ];

    let used = variables
        .iter()
        .filter(|(_, value)| *value != json!({}) && *value != json!([]));
    used.map(|(name, value)| format!("{name}: {}", settings::format_one_line(value).trim_end()))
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

    fn with(key: &str, value: Json) -> Json {
        let mut live = pod("v1.33.1");
        live["spec"]["containers"][0][key] = value;
        live
    }

    fn compare(live: &Json, desired: &Json, kubeadm: &str) -> Vec<SettingChange> {
        let configured = &pod(kubeadm);
        let pods = ComponentDocuments {
            live,
            configured,
            desired,
        };
        compare_manifest(
            ComponentKind::ApiServer,
            pods,
            &Json::Null,
            ReleaseVersion::parse(kubeadm),
        )
    }

    fn edits(key: &str, value: Json, kubeadm: &str) -> String {
        let found = compare(&with(key, value), &pod(kubeadm), kubeadm);
        let edits = found.iter().filter(|change| change.is_edit);
        let texts: Vec<_> = edits.map(SettingChange::describe).collect();
        texts.join("; ").replace("kube-apiserver has ", "")
    }

    /// An upgrade that fails after it has installed the next kubeadm must be able to go on.
    #[test]
    fn the_closed_port_of_an_earlier_kubeadm_is_no_edit() {
        let edits = |flag: &str| edits("args", json!([flag]), "v1.34.3");

        assert_eq!(edits("--insecure-port=0"), "");
        assert_eq!(edits("--insecure-port=8080"), "--insecure-port=8080");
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
            "--oidc-client-id=k; --secure-port=443; no --enable-bootstrap-token-auth=true"
        );
        assert_eq!(edits("args", json!(["--v=4"])), "--v=4");

        assert_eq!(
            edits(
                "env",
                json!([{ "name": "HTTPS_PROXY", "value": "http://u:secret@proxy" }])
            ),
            "the environment variable HTTPS_PROXY"
        );
        assert_eq!(
            edits(
                "volumeMounts",
                json!([{ "name": "b", "mountPath": "/enc" }])
            ),
            "a mount of /srv at /enc"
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
        let probe = || json!({ "periodSeconds": 5 });
        assert_eq!(
            edits("livenessProbe", probe(), "v1.33.4"),
            "livenessProbe.periodSeconds: 5"
        );
        assert_eq!(edits("livenessProbe", probe(), "v1.34.3"), "");
        assert_eq!(
            edits("command", json!(["kube-apiserver", "--v=4"]), "v1.34.3"),
            "--v=4"
        );
    }

    #[test]
    fn declared_flag_is_no_edit() {
        let found = compare(
            &with("args", json!(["--v=2"])),
            &with("args", json!(["--v=4"])),
            "v1.33.4",
        );
        assert_eq!(found.len(), 1);
        assert_eq!(
            found[0].describe(),
            "kube-apiserver has --v=2 instead of --v=4"
        );
    }

    #[test]
    fn edits_become_inventory_lines_without_values_of_variables() {
        let mut live = with("args", json!(["--v=4"]));
        let more = json!({ "env": [{ "name": "A", "value": "secret" }], "resources": { "limits": { "cpu": "1" } } });
        merge_over(&mut live["spec"]["containers"][0], &more);
        let found = compare(&live, &pod("v1.33.4"), "v1.33.4");
        assert_eq!(
            list_inventory_lines(found.iter()),
            [
                "kubeadm_cluster_configuration: {apiServer: {extraArgs: [{name: v, value: '4'}], extraEnvs: [{name: A, value: COPY IT FROM THE NODE}]}}",
                "kubeadm_patches: [{patch: {spec: {containers: [{name: kube-apiserver, resources: {limits: {cpu: '1'}}}]}}, target: kube-apiserver}]",
            ]
        );
    }

    #[test]
    fn any_path_from_a_report_can_be_described() {
        let groups = [FLAG, MOUNT, VARIABLE, "spec", "pod", "container"];
        let paths = groups.map(|group| vec![group.to_owned()]).into_iter();
        let to_edit = |path| SettingChange {
            kind: ComponentKind::ApiServer,
            setting: SettingDifference {
                path,
                from: json!(["a"]),
                to: Json::Null,
            },
            is_edit: true,
        };
        let edits: Vec<_> = paths.chain([Vec::new()]).map(to_edit).collect();

        assert!(edits.iter().all(|edit| !edit.describe().is_empty()));
        assert_eq!(list_inventory_lines(edits.iter()).len(), 3);
    }

    #[test]
    fn kubelet_that_joined_without_its_patch_has_no_edit() {
        let shared = json!({ "maxPods": 110 });
        let live =
            json!({ "maxPods": 110, "podPidsLimit": 9, "containerRuntimeEndpoint": "unix:///a" });
        let patches = PatchFiles::from([("a".to_owned(), "{\"maxPods\": 200}".to_owned())]);
        let desired = &render_kubelet(&shared, &live, &patches);
        let files = ComponentDocuments {
            live: &live,
            configured: desired,
            desired,
        };

        let found: Vec<_> = compare_kubelet(files, &shared)
            .iter()
            .map(SettingChange::describe)
            .collect();
        assert_eq!(
            found,
            [
                "the kubelet has maxPods: 110 instead of maxPods: 200",
                "the kubelet has podPidsLimit: 9"
            ]
        );
    }
}
