//! A backup set holds what the API servers' flags name. They need not run, so etcd alone shows it.

use crate::machines::TestLab;

/// A static pod whose files are elsewhere on the host, one of them behind a link.
const POD: &str = "set -e; mkdir -p /srv/api /srv/real /etc/kubernetes/manifests; cd /srv/api
cat >/etc/kubernetes/manifests/kube-apiserver.yaml <<POD
spec:
  containers:
  - command: [kube-apiserver, --encryption-provider-config=/in/enc.yaml, --admission-control-config-file=/in/admission.yaml]
    volumeMounts: [{name: in, mountPath: /in}]
  volumes: [{name: in, hostPath: {path: /srv/api}}]
POD
echo '{kind: EncryptionConfiguration, resources: [{providers: [aescbc: {keys: [name: one]}]}]}' >/srv/real/enc.yaml
chmod 600 /srv/real/enc.yaml; ln -s ../real/enc.yaml .
echo 'plugins: [configuration: {kubeConfigFile: /in/hook.conf}]' >admission.yaml
touch hook.conf not-named";

const SERVICE: &str = "set -e; mkdir /srv/unit; touch /srv/unit/audit.yaml; mkfifo /srv/unit/pipe
printf '[Service]\\nEnvironmentFile=/srv/unit/env\\nExecStart=/bin/kube-apiserver $ARGS\\n' >/etc/systemd/system/kube-apiserver.service
echo 'ARGS=\"--audit-policy-file=/srv/unit/audit.yaml --token-auth-file=/srv/unit/pipe\"' >/srv/unit/env";

pub fn a_set_follows_the_api_servers_flags(lab: &TestLab) {
    let put = |name: &str, value: &str| {
        lab.etcdctl(
            "node1",
            &["put", &format!("/registry/secrets/default/{name}"), value],
        )
    };
    put("card", "k8s:enc:aescbc:v1:one:noise");
    lab.kopsrun(&["backup", "create"])
        .says(2, &["INCOMPLETE", "has the key aescbc:one", "--path FILE"]);

    lab.sh("node1", POD);
    lab.sh("node2", SERVICE);
    lab.succeed(&["backup", "create"]).says(
        0,
        &[
            "INCOMPLETE: node2: /srv/unit/pipe (--token-auth-file)",
            "not a regular file",
        ],
    );
    let sets = kopsrun::backup::list(&kopsrun::backup::SetDirectory::in_state(&lab.state()))
        .expect("sets")
        .sets;
    let set = &sets.last().expect("a set").manifest;
    let files_of = |node: &str| -> Vec<&str> {
        let paths = set
            .node(node)
            .expect("an archive")
            .files
            .iter()
            .map(|file| file.path.as_str());
        let mut paths: Vec<&str> = paths.filter(|path| path.starts_with("/srv")).collect();
        paths.sort_unstable();
        paths
    };
    assert_eq!(
        files_of("node1"),
        [
            "/srv/api/admission.yaml",
            "/srv/api/hook.conf",
            "/srv/real/enc.yaml"
        ]
    );
    assert_eq!(files_of("node2"), ["/srv/unit/audit.yaml", "/srv/unit/env"]);
    assert_eq!(files_of("node3"), [""; 0]);
    lab.succeed(&["backup", "show", &set.set])
        .says(0, &["for its API server: /srv/real/enc.yaml", "INCOMPLETE"]);

    // Only the operator decides that a path of the host's choice is written.
    lab.sh("node1", "rm -r /srv/real");
    let restore =
        |more: &[&str]| lab.succeed(&[&["restore", "certs", "node1", "--yes"], more].concat());
    restore(&[]).says(0, &["0 files changed"]);
    restore(&["--only", "/etc/kubernetes"])
        .says(0, &["0 files changed", "also needs", "/srv/real/enc.yaml"]);
    restore(&["--only", "/srv/real"]).says(0, &["1 file changed"]);
    assert_eq!(lab.sh("node1", "stat -Lc %a /srv/api/enc.yaml"), "600");

    put("token", "k8s:enc:kms:v2:vault:noise");
    lab.kopsrun(&["backup", "create"]).says(
        2,
        &[
            "the keys of the KMS provider vault",
            "has the key kms:vault",
        ],
    );
}
