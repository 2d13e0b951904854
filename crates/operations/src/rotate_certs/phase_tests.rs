use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_facts::certs::credential_file::{format_sections, parse_sections};
use kopsrun_facts::certs::host_credentials::CredentialFile;
use kopsrun_facts::certs::test_pki::{
    TestCertificate, describe_rotation, parse_block, parse_files,
};

fn list_names(file: &CredentialFile) -> String {
    file.blocks()
        .filter_map(|block| Some(block.certificate.as_ref()?.common_name()))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn earlier_phases_change_nothing_and_the_way_back_restores_the_files() {
    use TrustPhase::{Drop, Sign, Trust};
    let [old, new, other] =
        ["old", "new", "other"].map(|name| TestCertificate::authority(name, None));
    let key = describe_rotation(&old, &new);

    let forward = [
        (Trust, "old other new"),
        (Sign, "new old other"),
        (Trust, "new old other"),
    ];
    let commit = [
        (Drop, "new other"),
        (Trust, "new other"),
        (Sign, "new other"),
    ];
    let back = [
        (Trust, "new old other"),
        (Sign, "old other new"),
        (Drop, "old other"),
    ];

    for (is_back, rest) in [(false, commit), (true, back)] {
        let mut files = parse_files(&[
            ("/ca.crt", &(old.pem.clone() + &other.pem)),
            ("/ca.key", &old.key),
            ("/other.crt", &other.pem),
        ]);
        let course = forward
            .map(|step| (false, step))
            .into_iter()
            .chain(rest.map(|step| (is_back, step)));
        for (is_back, (phase, names)) in course {
            let private = parse_block(if is_back { &old.key } else { &new.key });
            KeySuccession { key: &key, is_back }.edit_files(phase, &mut files, Some(&private));
            assert_eq!(list_names(&files["/ca.crt"]), names, "{phase:?}");
            assert!(
                find_private_key(&files, &files["/ca.crt"].sections[0].blocks[0]).is_some(),
                "{phase:?}"
            );
            assert_eq!(list_names(&files["/other.crt"]), "other");
        }
    }
}

#[test]
fn company_root_is_dropped_only_where_a_component_trusts_by_it() {
    let root = TestCertificate::authority("root", None);
    let mut key = describe_rotation(
        &TestCertificate::authority("old", Some(&root)),
        &TestCertificate::authority("new", None),
    );
    key.ancestors.push(parse_block(&root.pem));
    let mut files = parse_files(&[("/ca.crt", &root.pem), ("/oidc.crt", &root.pem)]);

    for phase in [TrustPhase::Trust, TrustPhase::Sign, TrustPhase::Drop] {
        KeySuccession {
            key: &key,
            is_back: false,
        }
        .edit_files(phase, &mut files, None);
    }

    assert_eq!(
        files.values().map(list_names).collect::<Vec<_>>(),
        ["new", "root"]
    );
}

#[test]
fn worker_gets_no_successor_for_stolen_credentials() {
    let old = TestCertificate::authority("old", None);
    let key = describe_rotation(&old, &TestCertificate::authority("new", None));
    let [own, admin, other, proxy] = [
        "system:node:w1",
        "kubernetes-admin",
        "system:node:w2",
        "system:kube-proxy",
    ]
    .map(|name| TestCertificate::leaf(name, &old));
    let whole = |certificate: &TestCertificate| certificate.pem.clone() + &certificate.key;
    let files = parse_files(&[
        ("/own", &whole(&own)),
        ("/admin", &whole(&admin)),
        ("/other", &whole(&other)),
        ("/proxy.crt", &proxy.pem),
        ("/proxy.key", &own.key),
    ]);

    let change = KeySuccession {
        key: &key,
        is_back: false,
    };
    let roles = HostRoles {
        control_plane: false,
        etcd: false,
    };
    let list_replaced = |key, api_names, named_host: &str| {
        let hosts_by_name = [("system:node:w1".to_owned(), named_host.to_owned())].into();
        let owner = FileOwner {
            hosts_by_name: &hosts_by_name,
            names: ["10.0.0.4", "w1"],
            roles,
            api_names,
        };
        let leaves = KeySuccession {
            key,
            is_back: false,
        }
        .list_outdated(TrustPhase::Sign, &files, owner);
        leaves
            .into_iter()
            .filter(|leaf| leaf.key.is_ok())
            .map(|leaf| leaf.path)
            .collect::<Vec<_>>()
    };

    let of_etcd = RotatedKey {
        purposes: [KeyPurpose::Etcd].into(),
        ..key.clone()
    };
    let same_name = ["DNS:system:node:w1".to_owned()];

    assert_eq!(list_replaced(&key, &[], "10.0.0.4"), ["/own"]);
    assert!(list_replaced(&of_etcd, &[], "10.0.0.4").is_empty());
    assert!(list_replaced(&key, &same_name, "10.0.0.4").is_empty());
    assert!(list_replaced(&key, &[], "another host").is_empty());
    assert!(
        !change.may_hold_key(roles)
            && !change.may_hold_key(HostRoles {
                etcd: true,
                ..roles
            })
    );
}

#[test]
fn kubeconfig_keeps_all_other_text() {
    let [old, new] = ["old", "new"].map(|name| TestCertificate::authority(name, None));
    for form in [
        "# client-key-data: x\n  certificate-authority-data: CA\n  server: a\n",
        r#"{"certificate-authority-data":"CA","server":"a"}"#,
    ] {
        let [before, after] = [&old, &new].map(|ca| form.replace("CA", &STANDARD.encode(&ca.pem)));
        let mut sections = parse_sections(before.as_bytes());
        sections[0].blocks = vec![parse_block(&new.pem)];
        assert_eq!(
            format_sections(before.as_bytes(), &sections).expose(),
            after.as_bytes()
        );
    }
}
