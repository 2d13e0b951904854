//! Kubernetes manifests for the healing daemon, with only the permissions that its settings need.

use super::settings::{HealMode, HealSettings, ProbeKind, RemedyKind};
use super::state_store::{AGENT_KEY, NAME};
use kopsrun_cluster::kube::CORDON;
use serde_json::{Value, json};

/// Options for deploying the daemon in the cluster.
#[derive(Debug, Clone)]
pub struct DeploymentOptions {
    pub image: String,
    /// Run an agent on each node (a DaemonSet) instead of one daemon for all nodes.
    pub agent: bool,
    /// The unparsed text of `heal.yml`.
    pub settings: String,
}

/// The directory in the pod at which the settings are mounted.
const SETTINGS: &str = "/etc/kopsrun";
/// The directory in the pod to which the daemon writes.
const STATE: &str = "/var/lib/kopsrun";

/// Name of the agents' service account. It differs from the daemon's, whose roles may exist in the
/// same cluster.
const AGENT: &str = "kopsrun-heal-agent";
/// Name prefix of the namespaces that kopsrun may create, label and use exclusively.
const OWN_NAMESPACE: &str = "kopsrun-";
/// The namespace label (key, value) that prevents pods from taking over their node.
pub const POD_SECURITY: (&str, &str) = ("pod-security.kubernetes.io/enforce", "restricted");
/// Size limit of one agent's state, in bytes. All agents share a ConfigMap, which holds 1 MiB.
const AGENT_STATE_LIMIT: usize = 8192;

/// Returns true if the deployment needs a namespace that nothing else uses.
///
/// Root on any node has the token of an agent, and the permission to create pods gives access to
/// all Secrets of the namespace.
pub fn needs_own_namespace(settings: &HealSettings, wanted: &DeploymentOptions) -> bool {
    wanted.agent || starts_test_pods(settings)
}

/// Refuses a namespace that may be shared, if [`needs_own_namespace`] is true.
///
/// # Errors
/// `namespace` in the settings does not begin with `kopsrun-`. The message says what to set.
pub fn check_namespace(settings: &HealSettings, wanted: &DeploymentOptions) -> Result<(), String> {
    if !needs_own_namespace(settings, wanted) || settings.namespace.starts_with(OWN_NAMESPACE) {
        return Ok(());
    }
    let subject = if wanted.agent {
        "agents need"
    } else {
        "the check `pods` needs"
    };
    Err(format!(
        "{subject} a namespace that nothing else uses, not {}: set `namespace` to a name that begins with {OWN_NAMESPACE}",
        settings.namespace
    ))
}

fn starts_test_pods(settings: &HealSettings) -> bool {
    settings.mode == HealMode::Act && checks_pods(settings)
}

fn checks_pods(settings: &HealSettings) -> bool {
    let mut checks = settings.rules.iter().flat_map(|rule| &rule.checks);
    checks.any(|check| matches!(check.probe, ProbeKind::Pods { .. }))
}

fn account_name(wanted: &DeploymentOptions) -> &'static str {
    if wanted.agent { AGENT } else { NAME }
}

/// Returns all Kubernetes objects, in the order in which they must be created.
pub fn manifests(settings: &HealSettings, wanted: &DeploymentOptions) -> Vec<Value> {
    let namespace = &settings.namespace;
    let account = account_name(wanted);
    let meta_of = |name: &str| json!({ "name": name, "namespace": namespace, "labels": labels() });
    let meta = meta_of(account);
    let whole = json!({ "name": account, "labels": labels() });
    let subject = json!([{ "kind": "ServiceAccount", "name": account, "namespace": namespace }]);
    let role = |kind: &str| json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": account });
    let rbac = "rbac.authorization.k8s.io/v1";

    let mut objects = Vec::new();
    if needs_own_namespace(settings, wanted) {
        let metadata = json!({ "name": namespace, "labels": { POD_SECURITY.0: POD_SECURITY.1 } });
        objects.push(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata }));
    }
    if wanted.agent {
        objects.extend(agent_policy(settings, &whole));
        // Agents must not create this ConfigMap themselves: with that permission, one of them could
        // also create the ConfigMap that holds the scripts of all agents.
        objects.push(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": meta_of(NAME) }));
    }
    objects.extend([
        json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": meta }),
        json!({ "apiVersion": rbac, "kind": "ClusterRole", "metadata": whole, "rules": cluster_rules(settings, wanted) }),
        json!({ "apiVersion": rbac, "kind": "ClusterRoleBinding", "metadata": whole, "roleRef": role("ClusterRole"), "subjects": subject }),
        json!({ "apiVersion": rbac, "kind": "Role", "metadata": meta, "rules": own_rules(settings, wanted) }),
        json!({ "apiVersion": rbac, "kind": "RoleBinding", "metadata": meta, "roleRef": role("Role"), "subjects": subject }),
        // A Secret, because anyone who knows the URL of a receiver can post to it.
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": meta_of(&format!("{NAME}-settings")), "stringData": { "heal.yml": wanted.settings } }),
        workload(settings, wanted, &meta_of(NAME)),
    ]);
    objects
}

/// Returns the admission policy that limits each agent to its own node, and the policy's binding.
///
/// RBAC can't limit a permission to the pod's own node or to a field. Since Kubernetes 1.30 the
/// token of a pod names its node:
/// <https://kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin/#additional-metadata-in-pod-bound-tokens>.
/// If a token names no node, the expressions fail, and the request is denied.
fn agent_policy(settings: &HealSettings, meta: &Value) -> [Value; 2] {
    let api = "admissionregistration.k8s.io/v1";
    let is_agent = format!(
        "request.userInfo.username.startsWith('system:serviceaccount:') && request.userInfo.username.endsWith(':{AGENT}')"
    );
    let resources = json!({
        "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE", "DELETE"], "resources": ["nodes", "configmaps", "pods"],
    });
    let validations: Vec<Value> = list_agent_limits(settings)
        .into_iter()
        .map(|limit| json!({
            "expression": format!("request.resource.resource != '{}' || ({})", limit.resource, limit.condition),
            "message": format!("a healing agent may {}", limit.text),
        }))
        .collect();

    let spec = json!({
        "failurePolicy": "Fail",
        "matchConstraints": { "resourceRules": [resources] },
        "matchConditions": [{ "name": "is-agent", "expression": is_agent }],
        "variables": [{ "name": "node", "expression": "request.userInfo.extra['authentication.kubernetes.io/node-name'][0]" }],
        "validations": validations,
    });
    let binding = json!({ "policyName": AGENT, "validationActions": ["Deny"] });
    [
        json!({ "apiVersion": api, "kind": "ValidatingAdmissionPolicy", "metadata": meta, "spec": spec }),
        json!({ "apiVersion": api, "kind": "ValidatingAdmissionPolicyBinding", "metadata": meta, "spec": binding }),
    ]
}

/// A CEL expression for the pod that a request creates, updates or deletes.
const POD: &str = "(request.operation == 'DELETE' ? oldObject : object)";
/// CEL conditions that a new pod uses the default service account and refers to no Secret or
/// volume. A kubelet can read the Secrets and tokens that its pods refer to.
const NAMES_NOTHING: [&str; 5] = [
    "object.spec.serviceAccountName == 'default'",
    "!has(object.spec.volumes)",
    "!has(object.spec.imagePullSecrets)",
    "!has(object.spec.initContainers)",
    "object.spec.containers.all(c, !has(c.env) && !has(c.envFrom))",
];

/// A condition in CEL that each write of an agent to a resource has to meet.
struct AgentLimit {
    resource: &'static str,
    condition: String,
    /// The end of the denial message, which begins with "a healing agent may".
    text: &'static str,
}

fn list_agent_limits(settings: &HealSettings) -> Vec<AgentLimit> {
    let isolations = settings
        .rules
        .iter()
        .filter_map(|rule| rule.isolate.as_ref());
    let own_taints: Vec<&str> = isolations
        .filter_map(|isolation| isolation.taint.as_ref()?.split(['=', ':']).next())
        .collect();
    let other_taints = format!(
        "spec.?taints.orValue([]).filter(t, !(t.key in {})).map(t, t.key + '=' + t.?value.orValue('') + ':' + t.effect)",
        json!(own_taints)
    );
    let own_key = format!("'{AGENT_KEY}' + variables.node");
    let own_annotations = json!([CORDON, crate::remediation::COMPAT]).to_string();

    let limit = |resource, condition, text| AgentLimit {
        resource,
        condition,
        text,
    };
    vec![
        limit(
            "nodes",
            "oldObject.metadata.name == variables.node".to_owned(),
            "change only its own node",
        ),
        limit(
            "nodes",
            [
                keeps("metadata.?labels.orValue({})"),
                keeps_other_keys("metadata.?annotations", &own_annotations),
                keeps(&other_taints),
                keeps("spec.?providerID"),
                keeps("spec.?podCIDRs"),
            ]
            .join(" && "),
            "change only the cordon of its node, and the taints of its rules",
        ),
        limit(
            "configmaps",
            [
                keeps_other_keys("?data", &format!("[{own_key}]")),
                format!("size(object.?data[?({own_key})].orValue('')) <= {AGENT_STATE_LIMIT}"),
                keeps("metadata.?labels"),
                keeps("metadata.?annotations"),
                keeps("?binaryData"),
                keeps("?immutable"),
            ]
            .join(" && "),
            "write only the state of its own node",
        ),
        limit(
            "pods",
            format!("{POD}.spec.nodeName == variables.node"),
            "have pods only on its own node",
        ),
        limit(
            "pods",
            format!(
                "request.operation == 'DELETE' || {}",
                NAMES_NOTHING.join(" && ")
            ),
            "create only a pod that names no account, Secret or volume",
        ),
    ]
    .into_iter()
    .chain(["nodes", "configmaps"].map(|resource| {
        let condition = format!(
            "{} && {}",
            keeps("metadata.?ownerReferences"),
            keeps("metadata.?finalizers")
        );
        limit(resource, condition, "not change owners and finalizers")
    }))
    .collect()
}

/// Returns a CEL condition that the field at `path` is unchanged.
fn keeps(path: &str) -> String {
    format!("object.{path} == oldObject.{path}")
}

/// Returns a CEL condition that the optional map at `path` is unchanged, except for the keys in the
/// CEL list `free`.
fn keeps_other_keys(path: &str, free: &str) -> String {
    let is_in = |one: &str, other: &str| {
        format!(
            "{one}.{path}.orValue({{}}).all(k, k in {free} || {one}.{path}[?k] == {other}.{path}[?k])"
        )
    };
    format!(
        "{} && {}",
        is_in("object", "oldObject"),
        is_in("oldObject", "object")
    )
}

fn labels() -> Value {
    json!({ "app.kubernetes.io/name": NAME })
}

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> Value {
    json!({ "apiGroups": [group], "resources": resources, "verbs": verbs })
}

/// Returns the rules of the ClusterRole: only the permissions that the settings need.
fn cluster_rules(settings: &HealSettings, wanted: &DeploymentOptions) -> Vec<Value> {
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
    if acts && replaces && !wanted.agent {
        nodes.push("delete");
    }

    let mut all = vec![
        rule("", &["nodes"], &nodes),
        rule("", &["events"], &["create", "patch"]),
        // Needed to detect maintenance by kured, Rancher's upgrade controller and Cluster API.
        rule("apps", &["daemonsets"], &["list"]),
        rule("upgrade.cattle.io", &["plans"], &["list"]),
        rule("cluster.x-k8s.io", &["machines"], &["list"]),
    ];
    if acts && drains || checks_pods(settings) {
        all.push(rule("", &["pods"], &["get", "list"]));
    }
    if acts && drains {
        all.push(rule("", &["pods/eviction"], &["create"]));
        let mut leaders = rule("coordination.k8s.io", &["leases"], &["get"]);
        leaders["resourceNames"] = json!(kopsrun_facts::controllers::LEASES);
        all.push(leaders);
        all.push(rule("policy", &["poddisruptionbudgets"], &["list"]));
    }
    all
}

/// Returns the rules of the Role: access to the Lease, the state ConfigMap and the test pods.
fn own_rules(settings: &HealSettings, wanted: &DeploymentOptions) -> Vec<Value> {
    // `create` needs a rule of its own, because RBAC can't limit it to a resource name.
    let rules_for = |group: &str, resource: &str, name: &str| {
        let mut update = rule(group, &[resource], &["get", "update"]);
        update["resourceNames"] = json!([name]);
        [update, rule(group, &[resource], &["create"])]
    };
    let lease = if settings.mode == HealMode::Act {
        NAME
    } else {
        crate::state_store::PLAN_LEASE
    };
    let [update_state, create_state] = rules_for("", "configmaps", NAME);

    let mut rules = vec![update_state];
    if !wanted.agent {
        rules.push(create_state);
        rules.extend(rules_for("coordination.k8s.io", "leases", lease));
    }
    if starts_test_pods(settings) {
        rules.push(rule("", &["pods"], &["create", "delete"]));
    }
    rules
}

/// Returns the DaemonSet of the agents, or the Deployment of the daemon.
fn workload(settings: &HealSettings, wanted: &DeploymentOptions, meta: &Value) -> Value {
    let mut args = vec!["heal"];
    if wanted.agent {
        args.push("--node=$(KOPSRUN_NODE)");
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
        // Agents don't get this Secret: its cloud tokens can delete any machine.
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
        "serviceAccountName": account_name(wanted),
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
        // An agent must also run on unhealthy nodes, which are tainted.
        pod["tolerations"] = json!([{ "operator": "Exists" }]);
    } else {
        // Run only on control-plane nodes: root on the daemon's node gains its permissions over all
        // nodes.
        let [role, old_role] =
            ["control-plane", "master"].map(|role| format!("node-role.kubernetes.io/{role}"));
        pod["nodeSelector"] = json!({ &role: "" });
        pod["tolerations"] = [role, old_role]
            .iter()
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
            // The two replicas elect a leader.
            "spec": { "replicas": 2, "selector": selector, "template": template },
        })
    }
}

/// Returns the manifests as a Helm chart: each file name with its YAML documents. The image and the
/// settings, which may differ between clusters, are values of the chart.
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
    // Helm needs the namespace before it installs anything.
    objects.retain(|object| object["kind"] != "Namespace");
    for object in &mut objects {
        // Plain text would lose its line breaks inside the template's quotes, so use base64.
        let text = object.as_object_mut().and_then(|o| o.remove("stringData"));
        if let Some(encoded) = text {
            object["data"] = encoded;
        }
        if let Some(namespace) = object["metadata"].get_mut("namespace") {
            *namespace = "{{ .Release.Namespace }}".into();
        }
        let subjects = object.get_mut("subjects").and_then(Value::as_array_mut);
        for subject in subjects.into_iter().flatten() {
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
    use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret, ServiceAccount};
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

    /// Asserts that the object survives a round trip through its API type, so that Kubernetes knows
    /// every field.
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
                    "ConfigMap" => fits::<ConfigMap>(object),
                    "Namespace" => fits::<Namespace>(object),
                    "DaemonSet" => fits::<DaemonSet>(object),
                    "Deployment" => fits::<Deployment>(object),
                    "ValidatingAdmissionPolicy" => fits::<ValidatingAdmissionPolicy>(object),
                    "ValidatingAdmissionPolicyBinding" => {
                        fits::<ValidatingAdmissionPolicyBinding>(object);
                    }
                    other => panic!("{other} isn't checked"),
                }
            }

            assert_eq!(objects.len(), if agent { 11 } else { 7 });
            // Only a pod that is confined to control-plane nodes gets the cloud tokens.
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

    /// Proves docs/security.md: "Root on a worker does not get the SSH key or cloud tokens from kopsrun's pods".
    #[test]
    fn rights_are_those_that_the_settings_need() {
        let may = |settings: &HealSettings, resource: &str, verb: &str| {
            let has = |rule: &Value, key: &str, value: &str| {
                rule[key]
                    .as_array()
                    .is_some_and(|all| all.iter().any(|one| one == value))
            };
            let rules = cluster_rules(settings, &wanted(false));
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
