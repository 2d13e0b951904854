//! Objects, nodes and charts by the real kubectl and helm, and a real API server without controllers and kubelets.

use serde_json::Value;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Each a task that changes something, with what is true of `told` (check mode), `done` and `again`.
const TASKS: &[(&str, &str)] = &[
    (
        "k8s: {definition: {apiVersion: v1, kind: ConfigMap, metadata: {name: m, namespace: x, labels: {app: a}}, data: {a: '1'}}}",
        "told.method == 'create' and done.result.data == {'a': '1'} and again.method == 'patch'",
    ),
    (
        "k8s: {definition: {apiVersion: v1, kind: ConfigMap, metadata: {name: m, namespace: x}, data: {b: '2'}}}",
        "told.result.data == {'a': '1', 'b': '2'} and done.result.data == told.result.data",
    ),
    (
        "k8s: {apply: true, definition: {apiVersion: v1, kind: ConfigMap, metadata: {name: applied, namespace: x}, data: {a: '1'}}}",
        "done.method == 'apply'",
    ),
    (
        "k8s: {apply: true, server_side_apply: {field_manager: me, force_conflicts: true}, definition: {apiVersion: v1, kind: ConfigMap, metadata: {name: served, namespace: x}, data: {a: '1'}}}",
        "done.method == 'apply'",
    ),
    (
        r#"k8s: {namespace: x, definition: "kind: Secret\nmetadata: {name: s}\nstringData: {a: b}\n---\nkind: Service\nmetadata: {name: s}\nspec: {ports: [{port: 80}]}\n"}"#,
        "done.result.results | map(attribute='result.kind') | list == ['Secret', 'Service']",
    ),
    (
        "k8s: {append_hash: true, definition: {kind: ConfigMap, metadata: {name: h, namespace: x}, data: {a: '1'}}}",
        "done.result.metadata.name is match('h-[a-z0-9]{10}$')",
    ),
    (
        "k8s: {force: true, definition: {kind: ConfigMap, metadata: {name: m, namespace: x}, data: {c: '3'}}}",
        "done.method == 'replace' and done.result.data == {'c': '3'}",
    ),
    ("k8s: {kind: Namespace, name: y}", "true"),
    (
        "k8s: {state: absent, kind: ConfigMap, name: m, namespace: x}",
        "done.method == 'delete'",
    ),
    (
        "k8s: {definition: [{kind: Node, metadata: {name: n1}, spec: {}}, {kind: Pod, metadata: {name: p, namespace: x}, spec: {nodeName: n1, containers: [{name: c, image: i}]}}]}",
        "true",
    ),
    (
        "kube_node: {name: n1, state: cordoned, labels: {zone: a}, taints: ['a=b:NoExecute']}",
        "done.actions == ['cordoned', 'labelled', 'tainted'] and told.actions == done.actions",
    ),
    ("k8s_drain: {name: n1, state: uncordon}", "true"),
    (
        "k8s_drain: {name: n1, state: drain, delete_options: {force: true, terminate_grace_period: 0}}",
        "true",
    ),
    ("kube_node: {name: n1, state: absent}", "true"),
    (
        "helm: {name: app, namespace: x, chart_ref: DIR/c, values: {a: 1}, create_namespace: true}",
        "done.status.chart == 'c-1.2.3' and done.status['values'] == {'a': 1} and again.status == done.status and told.status.chart == 'c-1.2.3'",
    ),
    (
        "helm: {name: app, namespace: x, chart_ref: DIR/c, values: {a: 1, b: {c: 2}}, wait: true, timeout: 60s, atomic: true, history_max: 3}",
        "done.status.revision == '2'",
    ),
    (
        "helm: {name: app, namespace: x, state: absent, purge: false}",
        "true",
    ),
    (
        "helm: {name: app, namespace: x, chart_ref: DIR/c, replace: true}",
        "done.status.status == 'deployed'",
    ),
    ("helm: {name: app, namespace: x, state: absent}", "true"),
    (
        "helm_repository: {name: r, url: 'http://127.0.0.1:8000'}",
        "true",
    ),
    ("helm_repository: {name: r, state: absent}", "true"),
];

/// What changes nothing, and what is refused.
const OTHERS: &str = "
    - k8s_info: {kind: ConfigMap, namespace: x, label_selectors: [app=b]}
      register: nothing
    - k8s_info: {kind: Foo, api_version: x/v1}
      register: unknown
    - k8s: {definition: {apiVersion: x/v1, kind: Foo, metadata: {name: m}}}
      register: refused
      ignore_errors: true
    - helm: {name: other, namespace: x, chart_ref: DIR/broken}
      register: broken
      ignore_errors: true
    - helm: {name: app, namespace: x, chart_ref: DIR/c, set_values: [{value: a=5, value_type: string}]}
    - helm_info: {name: app, namespace: x, get_all_values: true}
      register: app
    - copy: {content: \"kind: ConfigMap\\napiVersion: v1\\nmetadata: {name: k, namespace: x}\\n\", dest: DIR/k.yml}
    - kube: {filename: DIR/k.yml, state: latest, kubectl: kubectl}
    - kube: {resource: configmap, name: k, namespace: x, state: exists}
      register: there
    - kube: {resource: configmap, name: k, namespace: x, state: absent}
    - kube: {resource: configmap, name: k, namespace: x, state: exists}
      register: gone
    - assert:
        that:
          - nothing.resources == [] and nothing.api_found and not unknown.api_found
          - refused is failed and 'Foo' in refused.msg
          - broken is failed and 'so it is' in broken.msg
          - \"app.status['values'] == {'a': '5', 'b': {'c': 1}}\"
          - \"'51' in app.status.manifest\"
          - there.msg == 'True' and gone.msg == 'False'
";

const KUBECONFIG: &str = "{apiVersion: v1, kind: Config, current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}],
  users: [{name: a, user: {token: token}}],
  clusters: [{name: a, cluster: {server: 'https://127.0.0.1:6443', insecure-skip-tls-verify: true}}]}";

/// Where the lab keeps programs that it fetches.
fn fetched(words: &[&str]) -> String {
    let lab = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/lab");
    let output = Command::new(lab).args(words).output().expect("the lab");
    assert!(output.status.success(), "{words:?}: {output:?}");
    let path = String::from_utf8(output.stdout).expect("a path");
    path.trim().to_owned()
}

#[test]
#[ignore = "make test-full"]
fn kubectl_and_helm_do_what_modules_ask() {
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().expect("below")).expect("made");
        fs::write(path, text).expect("written");
    };
    let chart = "apiVersion: v2\nname: c\nversion: 1.2.3\nappVersion: \"9\"\n";
    write("c/Chart.yaml", chart);
    write("c/values.yaml", "a: 0\nb: {c: 1}\n");
    write(
        "c/templates/m.yaml",
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: chart}, data: {a: \"{{ .Values.a }}{{ .Values.b.c }}\"}}\n",
    );
    write("broken/Chart.yaml", chart);
    write("broken/templates/m.yaml", "{{ fail \"so it is\" }}");
    write("charts/index.yaml", "{apiVersion: v1, entries: {}}");
    write("config", KUBECONFIG);
    let dir = directory.path().to_string_lossy();
    write("site.yml", &playbook().replace("DIR", &dir));
    let kubernetes = fetched(&["fetch-kubernetes"]);
    let output = Command::new("unshare")
        .arg("--net")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/ansible/modules/apiserver.sh"))
        .arg(directory.path())
        .arg(fetched(&["fetch-etcd", "35"]) + "/etcd")
        .arg(format!("{kubernetes}/kube-apiserver"))
        .args([
            env!("CARGO_BIN_EXE_kopsrun"),
            "play",
            "-i",
            "localhost,",
            "site.yml",
        ])
        .current_dir(&directory)
        .env("HOME", directory.path())
        .env("KUBECONFIG", directory.path().join("config"))
        .env(
            "PATH",
            format!("{kubernetes}:/usr/sbin:/usr/bin:/sbin:/bin"),
        )
        .output()
        .expect("it starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}{errors}");
}

fn playbook() -> String {
    let state = "command: kubectl get namespaces,nodes,configmaps,secrets,services,pods -A -o json";
    let mut play = "- hosts: all\n  connection: local\n  gather_facts: false\n  tasks:\n    \
         - command: kubectl create namespace x\n"
        .to_owned();
    for (task, holds) in TASKS {
        let name = Value::from(*task);
        write!(
            play,
            "    - {state}\n      register: before\n    \
             - {task}\n      check_mode: true\n      register: told\n    \
             - {state}\n      register: after\n    \
             - {task}\n      register: done\n    \
             - {task}\n      register: again\n    \
             - name: {name}\n      assert:\n        that:\n          \
             - before.stdout == after.stdout\n          - told is changed and done is changed and again is not changed\n          \
             - {}\n",
            Value::from(*holds)
        )
        .expect("memory");
    }
    play + OTHERS
}
