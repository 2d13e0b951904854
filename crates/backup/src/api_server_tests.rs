//! Tests that read API servers of each layout from an archive.

use super::api_server_files::ApiServerFiles;
use super::api_server_references::{clean_path, paths_in_file, paths_of_flag};
use super::manifest::{NamedFileEntry, NodeArchive, SetGap};
use super::node_files::NodeFiles;
use super::restore::{select_entries, select_extra_files};
use super::secrets_at_rest::{find_gaps, key_of_value, keys_in_file};
use kopsrun_cluster::machine::config::ComponentConfig;
use kopsrun_safe_types::foreign::{FileName, HostPath};
use std::collections::BTreeMap;

const MANIFEST: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";
const POD: &str = "
kind: Pod
spec:
  containers:
  - name: kube-apiserver
    image: registry.k8s.io/kube-apiserver:v1.35.11
    env: [{name: DIR, value: /in}]
    command: [kube-apiserver, --etcd-prefix=/registry, --runtime-config=api/all=true, --audit-log-path=/in/log]
    args: ['--encryption-provider-config=$(DIR)/enc.yaml', --admission-control-config-file, /in/admission.yaml,
           --audit-policy-file=/in/policy, --token-auth-file=/in/gone, --oidc-ca-file=/of/image]
    volumeMounts:
    - {name: all, mountPath: /in/}
    - {name: one, mountPath: /in/policy, subPath: audit.yaml}
  volumes:
  - {name: all, hostPath: {path: /srv/api}}
  - {name: one, hostPath: {path: /opt}}
";
const ENCRYPTION: &str = "
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{aescbc: {keys: [{name: one, secret: x}]}}, {kms: {name: vault}}, {identity: {}}]
";

fn archive_of(dir: &tempfile::TempDir, files: &[(&str, &str)]) -> NodeArchive {
    let path = dir.path().join("tar");
    let mut tar = tar::Builder::new(std::fs::File::create(&path).expect("made"));
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        tar.append_data(&mut header, &path[1..], content.as_bytes())
            .expect("taken");
    }
    tar.finish().expect("whole");

    NodeArchive {
        roles: None,
        node: "node1".to_owned(),
        archive: FileName::made_of("tar"),
        sha256: String::new(),
        size: 0,
        files: super::archive::entries(&path).expect("read"),
        named_files: Vec::new(),
        etcd_files: crate::manifest::EtcdFileList::default(),
    }
}

fn read(files: &[(&str, &str)]) -> Option<ApiServerFiles> {
    let dir = tempfile::tempdir().expect("a directory");
    let archive = archive_of(&dir, files);
    let tar = dir.path().join("tar");
    futures::executor::block_on(ApiServerFiles::read(&NodeFiles::Archived(&tar, &archive)))
}

fn host_paths(found: &ApiServerFiles) -> Vec<&str> {
    let mut paths: Vec<&str> = found
        .files
        .iter()
        .map(|file| file.host_path.as_str())
        .collect();
    paths.sort_unstable();
    paths
}

#[test]
fn pod_files_are_found_through_mounts_and_references() {
    let found = read(&[
        (MANIFEST, POD),
        ("/srv/api/enc.yaml", ENCRYPTION),
        (
            "/srv/api/admission.yaml",
            "plugins: [{name: ImagePolicyWebhook, path: sub/image.yaml}, {path: admission.yaml}]",
        ),
        (
            "/srv/api/sub/image.yaml",
            "imagePolicy: {kubeConfigFile: /in/sub/hook}",
        ),
        (
            "/srv/api/sub/hook",
            "clusters: [{cluster: {certificate-authority: ../ca.pem}}]",
        ),
        ("/srv/api/ca.pem", "-----"),
        ("/srv/api/log", "not a setting"),
        ("/opt/audit.yaml", "rules: [{path: /in/log}]"),
    ])
    .expect("an API server");

    let wanted = [
        MANIFEST,
        "/opt/audit.yaml",
        "/srv/api/admission.yaml",
        "/srv/api/ca.pem",
        "/srv/api/enc.yaml",
        "/srv/api/sub/hook",
        "/srv/api/sub/image.yaml",
    ];
    assert_eq!(host_paths(&found), wanted);

    let problems = [
        "/in/gone (--token-auth-file) is not in the backup set: it does not exist",
        "/of/image (--oidc-ca-file) is not in the backup set: the pod has no hostPath volume for it",
    ];
    assert_eq!(found.problems, problems);

    let file = found
        .file_of_flag("encryption-provider-config")
        .expect("named");
    assert_eq!(file.content.expose(), ENCRYPTION.as_bytes());

    assert!(read(&[("/etc/kubernetes/kubelet.conf", "")]).is_none());
}

#[test]
fn unit_files_are_found_through_drop_ins_and_environment_files() {
    let unit = "[Service]\nExecStart=/old --token-auth-file=/old\nEnvironmentFile=-/none\nEnvironmentFile=/etc/api.env\n";
    let drop_in = "[Service]\nEnvironment=\"PKI=/pki\"\nWorkingDirectory=/work\nExecStart=\n\
                   ExecStart=/bin/kube-apiserver \\\n# a comment\n  --client_ca_file=${PKI}/ca.crt $MORE $UNSET\n";
    let found = read(&[
        ("/lib/systemd/system/kube-apiserver.service", unit),
        ("/etc/systemd/system/kube-apiserver.service.d/1.conf", drop_in),
        ("/etc/api.env", "# A=\"\nMORE=\"--audit-policy-file=audit.yaml\n --tls-sni-cert-key=/pki/a,/pki/b:x.org\"\n"),
        ("/pki/ca.crt", ""),
        ("/pki/a", ""),
        ("/pki/b", ""),
        ("/work/audit.yaml", ""),
    ])
    .expect("an API server");

    assert_eq!(found.problems, [""; 0]);
    assert_eq!(found.files.len(), 7, "{:?}", host_paths(&found));
    assert_eq!(
        found.command.program.as_deref(),
        Some("/bin/kube-apiserver")
    );
    assert_eq!(found.command.flag("client-ca-file"), Some("/pki/ca.crt"));
}

/// Proves docs/security.md: "A path in an API server's flags is read only from that host, and is not restored by default".
#[test]
fn paths_from_a_host_are_validated_and_limited() {
    for bad in [
        "/proc/kcore",
        "/a/../dev/zero",
        "/$HOME/x",
        "/a\nb",
        "/",
        "/..",
    ] {
        assert_eq!(clean_path("/", bad), None, "{bad:?}");
    }
    assert_eq!(clean_path("/a", "../../~/b").as_deref(), Some("/~/b"));
    assert_eq!(paths_of_flag("etcd-cafile", ""), [""; 0]);

    let flags = (0..500)
        .map(|n| format!(" --tls-cert-file=/{n}"))
        .collect::<Vec<_>>()
        .concat();
    let unit = format!("ExecStart=/bin/kube-apiserver{flags}");
    let found = read(&[("/etc/systemd/system/kube-apiserver.service", &unit)]).expect("found");
    assert!(found.problems.len() <= 101);
    assert!(
        found
            .problems
            .last()
            .expect("one")
            .contains("more than 100 files")
    );

    fuzz_support::feed(
        "API server settings",
        &[POD.as_bytes(), ENCRYPTION.as_bytes()],
        |input| {
            let text = String::from_utf8_lossy(input).into_owned();
            drop(ComponentConfig::from_pod(&text, "kube-apiserver"));
            drop(ComponentConfig::from_unit(
                &text,
                std::slice::from_ref(&text),
                "kube-apiserver",
            ));
            drop((
                paths_in_file("admission-control-config-file", input),
                keys_in_file(&text),
            ));
        },
    );
}

/// Proves docs/security.md: "A path in an API server's flags is read only from that host, and is not restored by default".
#[test]
fn file_named_only_by_the_host_is_restored_only_on_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut archive = archive_of(&dir, &[("/etc/cron.d/job", ""), ("/etc/pki/ca.crt", "")]);
    let path = HostPath::new("/etc/cron.d/job").expect("a path");
    archive.named_files.push(NamedFileEntry {
        flag: "audit-policy-file".to_owned(),
        path: path.clone(),
        file: path,
        extra: true,
    });

    let count = |only: &[&str]| {
        let only: Vec<String> = only.iter().map(ToString::to_string).collect();
        (
            select_entries(&archive, &only).len(),
            select_extra_files(&archive, &only).len(),
        )
    };
    assert_eq!(count(&[]), (1, 0));
    assert_eq!(count(&["/etc/pki"]), (1, 0));
    assert_eq!(count(&["/etc/cron.d/job"]), (0, 1));
}

#[test]
fn missing_encryption_keys_are_reported_as_gaps() {
    let values = [
        "k8s:enc:aescbc:v1:one:x",
        "k8s:enc:aescbc:v1:two:x",
        "k8s\0plain",
    ];
    let used = values
        .iter()
        .filter_map(|value| Some((key_of_value(value.as_bytes())?, 3)));
    let used: BTreeMap<_, _> = used.collect();

    let gaps = [
        SetGap::Key {
            key: "aescbc:two".to_owned(),
            objects: 3,
        },
        SetGap::Kms {
            provider: "vault".to_owned(),
        },
    ];
    assert_eq!(find_gaps(&used, &keys_in_file(ENCRYPTION)), gaps);
}
