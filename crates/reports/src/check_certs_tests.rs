use super::*;
use kopsrun_backup::manifest::FileEntry;
use kopsrun_safe_types::foreign::{FileName, HostPath};

fn info(sans: &[&str]) -> CertificateInfo {
    CertificateInfo {
        subject: "CN=etcd-member-node3".to_owned(),
        issuer: "CN=etcd-ca".to_owned(),
        sans: sans.iter().map(|&san| san.to_owned()).collect(),
        not_after: "2036-01-01T00:00:00Z".parse().expect("a time"),
        ca: false,
        spki_sha256: "aa".to_owned(),
    }
}

#[test]
fn differences_are_described_in_words() {
    let entry = |path: &str, sha256: &str, certificate| FileEntry {
        path: HostPath::new(&format!("/etc/ssl/etcd/ssl/{path}")).expect("a path"),
        kind: EntryKind::File,
        size: 1,
        sha256: sha256.to_owned(),
        mode: "0640".to_owned(),
        owner: "etcd".to_owned(),
        group: "root".to_owned(),
        target: None,
        certificate,
    };
    let archive = NodeArchive {
        roles: None,
        node: "node3".to_owned(),
        archive: FileName::made_of("tar"),
        sha256: String::new(),
        size: 0,
        named_files: Vec::new(),
        etcd_files: kopsrun_backup::manifest::EtcdFileList::default(),
        files: vec![
            entry("a.pem", "1", Some(info(&["IP:10.0.0.3"]))),
            entry("gone.pem", "2", None),
            entry("same.pem", "3", None),
            entry("key.pem", "4", None),
        ],
    };

    let file = |sha256: &str, rights: &str, certificate| CurrentFiles {
        sha256: sha256.to_owned(),
        rights: rights.to_owned(),
        certificate,
    };
    let renewed = CertificateInfo {
        not_after: "2046-01-01T00:00:00Z".parse().expect("a time"),
        ..info(&["IP:10.0.0.3"])
    };
    let now = [
        ("a.pem", file("9", "0640 etcd root", Some(renewed))),
        ("new.pem", file("5", "0640 etcd root", None)),
        ("same.pem", file("3", "0644 etcd root", None)),
        ("key.pem", file("8", "0640 etcd root", None)),
    ];
    let now = now
        .into_iter()
        .map(|(path, now)| (format!("/etc/ssl/etcd/ssl/{path}"), now))
        .collect();

    let (count, found) = compare("node3", &archive, &now);
    let differences: Vec<String> = found.iter().map(|d| d.what.join("; ")).collect();
    assert_eq!(count, 5);
    assert_eq!(
        differences,
        [
            "expires: 2036-01-01, now 2046-01-01",
            "removed",
            "content changed",
            "added",
            "mode and owner: 0640 etcd root, now 0644 etcd root",
        ]
    );
}

#[tokio::test]
async fn a_comparison_without_hosts_is_refused() {
    let cluster = kopsrun_step_engine::test_cluster::TestCluster::new();

    let compared = diff(&cluster.cx.site, &[], None).await;

    assert_eq!(
        compared.expect_err("a refusal").message,
        "no host is selected"
    );
}
