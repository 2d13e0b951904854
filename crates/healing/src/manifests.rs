//! The daemon as objects of Kubernetes, with no more rights than its settings need.

use super::settings::{HealMode, HealSettings, RemedyKind};
use super::state_store::NAME;
use serde_json::{Value, json};

/// How it is deployed.
#[derive(Debug, Clone)]
pub struct DeploymentOptions {
    pub image: String,
    /// A loop on each node instead of one daemon for all.
    pub agent: bool,
    /// `heal.yml` as it was written.
    pub settings: String,
}

/// Where the settings are in the pod, and what the daemon writes.
const SETTINGS: &str = "/etc/kopsrun";
const STATE: &str = "/var/lib/kopsrun";

/// All objects, in the order in which they are to be made.
pub fn manifests(settings: &HealSettings, wanted: &DeploymentOptions) -> Vec<Value> {
    let namespace = &settings.namespace;
    let meta = json!({ "name": NAME, "namespace": namespace, "labels": labels() });
    let whole = json!({ "name": NAME, "labels": labels() });
    let subject = json!([{ "kind": "ServiceAccount", "name": NAME, "namespace": namespace }]);
    let role =
        |kind: &str| json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": NAME });
    let rbac = "rbac.authorization.k8s.io/v1";
    let mut objects = vec![
        json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": meta }),
        json!({ "apiVersion": rbac, "kind": "ClusterRole", "metadata": whole, "rules": cluster_rules(settings) }),
        json!({ "apiVersion": rbac, "kind": "ClusterRoleBinding", "metadata": whole, "roleRef": role("ClusterRole"), "subjects": subject }),
        json!({ "apiVersion": rbac, "kind": "Role", "metadata": meta, "rules": own_rules(settings) }),
        json!({ "apiVersion": rbac, "kind": "RoleBinding", "metadata": meta, "roleRef": role("Role"), "subjects": subject }),
        // Whoever knows the URL of a receiver may write there.
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": object_meta(&meta, "settings"), "stringData": { "heal.yml": wanted.settings } }),
        workload(settings, wanted, &meta),
    ];
    if wanted.agent {
        objects.splice(0..0, own_node_policy(&whole));
    }
    objects
}

/// RBAC can't bind a right to the pod's own node, and root on any node has an agent's token. Since Kubernetes 1.30 that token names its
/// node: <https://kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin/#additional-metadata-in-pod-bound-tokens>.
fn own_node_policy(meta: &Value) -> [Value; 2] {
    let api = "admissionregistration.k8s.io/v1";
    let node = "authentication.kubernetes.io/node-name";
    let is_agent = format!(
        "request.userInfo.username.startsWith('system:serviceaccount:') && request.userInfo.username.endsWith(':{NAME}') \
         && has(request.userInfo.extra) && '{node}' in request.userInfo.extra"
    );
    let nodes = json!({ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE", "DELETE"], "resources": ["nodes"] });
    let spec = json!({
        "failurePolicy": "Fail",
        "matchConstraints": { "resourceRules": [nodes] },
        "matchConditions": [{ "name": "is-agent", "expression": is_agent }],
        "validations": [{
            "expression": format!("oldObject.metadata.name in request.userInfo.extra['{node}']"),
            "message": "a healing agent may change only its own node",
        }],
    });
    let binding = json!({ "policyName": NAME, "validationActions": ["Deny"] });
    [
        json!({ "apiVersion": api, "kind": "ValidatingAdmissionPolicy", "metadata": meta, "spec": spec }),
        json!({ "apiVersion": api, "kind": "ValidatingAdmissionPolicyBinding", "metadata": meta, "spec": binding }),
    ]
}

fn labels() -> Value {
    json!({ "app.kubernetes.io/name": NAME })
}

fn object_meta(meta: &Value, part: &str) -> Value {
    let mut meta = meta.clone();
    meta["name"] = format!("{NAME}-{part}").into();
    meta
}

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> Value {
    json!({ "apiGroups": [group], "resources": resources, "verbs": verbs })
}

/// What the settings need of nodes and pods, and nothing else.
fn cluster_rules(settings: &HealSettings) -> Vec<Value> {
    let acts = settings.mode == HealMode::Act;
    let rules = || settings.rules.iter();
    let drains = rules().any(|r| r.isolate.as_ref().is_some_and(|i| i.drain.is_some()));
    let replaces = rules()
        .flat_map(|rule| &rule.steps)
        .any(|step| matches!(step.remedy, RemedyKind::Replace(_)));
    let mut nodes = vec!["get", "list"];
    if acts {
        nodes.push("patch");
    }
    if acts && replaces {
        nodes.push("delete");
    }
    let mut all = vec![
        rule("", &["nodes"], &nodes),
        rule("", &["events"], &["create", "patch"]),
        // Who else is at work: kured, Rancher's upgrades, Cluster API.
        rule("apps", &["daemonsets"], &["list"]),
        rule("upgrade.cattle.io", &["plans"], &["list"]),
        rule("cluster.x-k8s.io", &["machines"], &["list"]),
    ];
    let reads_pods = rules()
        .flat_map(|rule| &rule.checks)
        .any(|check| matches!(check.probe, crate::settings::ProbeKind::Pods { .. }));
    if acts && drains || reads_pods {
        all.push(rule("", &["pods"], &["get", "list"]));
    }
    if acts && drains {
        all.push(rule("", &["pods/eviction"], &["create"]));
        let mut leaders = rule("coordination.k8s.io", &["leases"], &["get"]);
        leaders["resourceNames"] = json!(kopsrun_operations::facts::controllers::LEASES);
        all.push(leaders);
        all.push(rule("policy", &["poddisruptionbudgets"], &["list"]));
    }
    all
}

/// Its lease and its ledger. Kubernetes can't bind the right to create to a name.
fn own_rules(settings: &HealSettings) -> Vec<Value> {
    let one = |group: &str, resource: &str, name: &str| {
        let mut own = rule(group, &[resource], &["get", "update"]);
        own["resourceNames"] = json!([name]);
        [own, rule(group, &[resource], &["create"])]
    };
    let lease = if settings.mode == HealMode::Act {
        NAME
    } else {
        crate::state_store::PLAN_LEASE
    };
    [
        one("coordination.k8s.io", "leases", lease),
        one("", "configmaps", NAME),
    ]
    .concat()
}

fn workload(settings: &HealSettings, wanted: &DeploymentOptions, meta: &Value) -> Value {
    let mut args = vec!["heal"];
    if wanted.agent {
        args.push("agent");
    }
    args.extend(["--config", "/etc/kopsrun/heal.yml"]);
    let mut container = json!({
        "name": "heal",
        "image": wanted.image,
        "args": args,
        "env": [
            { "name": "XDG_STATE_HOME", "value": STATE },
            { "name": "HOME", "value": STATE },
            { "name": "KOPSRUN_NODE", "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } },
        ],
        "resources": { "requests": { "cpu": "50m", "memory": "64Mi" }, "limits": { "memory": "512Mi" } },
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
        "volumeMounts": [
            { "name": "settings", "mountPath": SETTINGS, "readOnly": true },
            { "name": "scripts", "mountPath": "/nsc", "readOnly": true },
            { "name": "state", "mountPath": STATE },
            { "name": "tmp", "mountPath": "/tmp" },
        ],
    });
    if !wanted.agent {
        // Tokens of clouds, which can delete any machine.
        container["envFrom"] = json!([{ "secretRef": { "name": NAME, "optional": true } }]);
    }
    if let Some(address) = settings
        .listen
        .filter(|address| !address.ip().is_loopback())
    {
        let port = address.port();
        container["ports"] = json!([{ "name": "metrics", "containerPort": port }]);
        let probe = json!({ "httpGet": { "path": "/healthz", "port": "metrics" } });
        container["livenessProbe"] = probe;
    }
    let mut pod = json!({
        "serviceAccountName": NAME,
        "priorityClassName": "system-cluster-critical",
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": 65532,
            "fsGroup": 65532,
            "seccompProfile": { "type": "RuntimeDefault" },
        },
        "containers": [container],
        "volumes": [
            { "name": "settings", "secret": { "secretName": format!("{NAME}-settings") } },
            { "name": "scripts", "configMap": { "name": format!("{NAME}-scripts"), "optional": true, "defaultMode": 0o555 } },
            { "name": "state", "emptyDir": {} },
            { "name": "tmp", "emptyDir": {} },
        ],
    });
    if wanted.agent {
        // It has to be on sick nodes too.
        pod["tolerations"] = json!([{ "operator": "Exists" }]);
    } else {
        // Root on its node gets its rights over all nodes.
        let [role, old_role] =
            ["control-plane", "master"].map(|role| format!("node-role.kubernetes.io/{role}"));
        pod["nodeSelector"] = json!({ &role: "" });
        pod["tolerations"] = ([role, old_role].iter())
            .map(|key| json!({ "key": key, "operator": "Exists", "effect": "NoSchedule" }))
            .collect();
    }
    let template = json!({ "metadata": { "labels": labels() }, "spec": pod });
    let selector = json!({ "matchLabels": labels() });
    if wanted.agent {
        json!({
            "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": meta,
            "spec": { "selector": selector, "template": template },
        })
    } else {
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta,
            // Two, of which one leads.
            "spec": { "replicas": 2, "selector": selector, "template": template },
        })
    }
}

/// The same as a chart of Helm: file names with their texts. What may differ between clusters is a value of the chart.
pub fn chart(
    settings: &HealSettings,
    wanted: &DeploymentOptions,
    version: &str,
) -> Vec<(String, Vec<Value>)> {
    let mut wanted = wanted.clone();
    let values = json!({ "image": wanted.image, "settings": wanted.settings });
    wanted.image = "{{ .Values.image }}".to_owned();
    wanted.settings = "{{ .Values.settings | b64enc }}".to_owned();
    let about = json!({
        "apiVersion": "v2", "name": NAME, "version": version, "appVersion": version,
        "description": "Watches nodes and heals them", "type": "application",
    });
    let mut objects = manifests(settings, &wanted);
    for object in &mut objects {
        // As it is written, it would lose its lines between the quotes of the template.
        let text = object.as_object_mut().and_then(|o| o.remove("stringData"));
        if let Some(encoded) = text {
            object["data"] = encoded;
        }
        if let Some(namespace) = object["metadata"].get_mut("namespace") {
            *namespace = "{{ .Release.Namespace }}".into();
        }
        for subject in object["subjects"].as_array_mut().into_iter().flatten() {
            subject["namespace"] = "{{ .Release.Namespace }}".into();
        }
    }
    vec![
        ("Chart.yaml".to_owned(), vec![about]),
        ("values.yaml".to_owned(), vec![values]),
        ("templates/heal.yaml".to_owned(), objects),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::admissionregistration::v1::{
        ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
    };
    use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
    use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
    use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
    use serde::de::DeserializeOwned;

    fn settings(mode: &str, more: &str) -> HealSettings {
        let text = format!(
            r#"{{"mode": "{mode}", "listen": "0.0.0.0:9427", "clouds": {{"c": {{}}}},
            "rules": [{{"name": "a", "nodes": "x", "checks": [{{"kind": "condition"}}]{more}}}]}}"#
        );
        serde_json::from_str(&text).expect("settings")
    }

    fn wanted(agent: bool) -> DeploymentOptions {
        DeploymentOptions {
            image: "registry.example.org/kopsrun:1".to_owned(),
            agent,
            settings: "rules: []".to_owned(),
        }
    }

    /// Nothing is lost on the way through the API's own types: every field is one that Kubernetes knows.
    fn fits<T: DeserializeOwned + serde::Serialize>(object: &Value) {
        let typed: T = serde_json::from_value(object.clone()).expect("an object of the API");
        assert_eq!(serde_json::to_value(&typed).expect("writes"), *object);
    }

    #[test]
    fn every_object_fits_the_schema_of_the_api() {
        for agent in [false, true] {
            let objects = manifests(
                &settings("act", r#", "isolate": {"drain": {}}"#),
                &wanted(agent),
            );
            for object in &objects {
                match object["kind"].as_str().expect("a kind") {
                    "ServiceAccount" => fits::<ServiceAccount>(object),
                    "ClusterRole" => fits::<ClusterRole>(object),
                    "ClusterRoleBinding" => fits::<ClusterRoleBinding>(object),
                    "Role" => fits::<Role>(object),
                    "RoleBinding" => fits::<RoleBinding>(object),
                    "Secret" => fits::<Secret>(object),
                    "DaemonSet" => fits::<DaemonSet>(object),
                    "Deployment" => fits::<Deployment>(object),
                    "ValidatingAdmissionPolicy" => fits::<ValidatingAdmissionPolicy>(object),
                    "ValidatingAdmissionPolicyBinding" => {
                        fits::<ValidatingAdmissionPolicyBinding>(object);
                    }
                    other => panic!("{other} isn't checked"),
                }
            }
            assert_eq!(objects.len(), if agent { 9 } else { 7 });
            // Only what stays on a control-plane node gets the tokens of clouds.
            let pod = &objects[objects.len() - 1]["spec"]["template"]["spec"];
            assert_eq!(pod["containers"][0]["envFrom"].is_null(), agent);
            assert_eq!(
                pod["nodeSelector"]["node-role.kubernetes.io/control-plane"].is_null(),
                agent
            );
        }
    }

    #[test]
    fn settings_reach_the_pods_of_a_chart_as_they_are() {
        let chart = chart(&settings("act", ""), &wanted(false), "1");
        let objects = chart.iter().flat_map(|(_, objects)| objects);
        let mut texts = objects.filter_map(|object| object["data"]["heal.yml"].as_str());
        assert_eq!(texts.next(), Some("{{ .Values.settings | b64enc }}"));
    }

    #[test]
    fn rights_are_those_that_the_settings_need() {
        let may = |settings: &HealSettings, resource: &str, verb: &str| {
            let has = |rule: &Value, key: &str, value: &str| {
                rule[key]
                    .as_array()
                    .is_some_and(|all| all.iter().any(|one| one == value))
            };
            let rules = cluster_rules(settings);
            rules
                .iter()
                .any(|r| has(r, "resources", resource) && has(r, "verbs", verb))
        };
        let plan = settings(
            "plan",
            r#", "isolate": {"drain": {}}, "steps": [{"replace": "c"}]"#,
        );
        let act = settings(
            "act",
            r#", "isolate": {"drain": {}}, "steps": [{"replace": "c"}]"#,
        );
        let notify = settings("act", r#", "steps": [{"notify": {}}]"#);
        for (resource, verb) in [
            ("nodes", "patch"),
            ("nodes", "delete"),
            ("pods/eviction", "create"),
        ] {
            assert!(!may(&plan, resource, verb), "a plan: {verb} {resource}");
            assert!(may(&act, resource, verb), "{verb} {resource}");
        }
        assert!(may(&notify, "nodes", "patch"));
        assert!(!may(&notify, "nodes", "delete") && !may(&notify, "pods/eviction", "create"));
    }
}
