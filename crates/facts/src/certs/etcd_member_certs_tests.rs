use super::*;
use crate::certs::test_pki::TestCertificate;

fn settings(pairs: &[(&str, &str)]) -> EtcdSettings {
    EtcdSettings {
        file: "/etc/etcd.env".to_owned(),
        values: pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect(),
    }
}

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

fn files_with(certificate: CertificateInfo) -> CertificateFiles {
    CertificateFiles {
        certificate: Some(certificate),
        authority: Some(CertificateInfo {
            subject: "CN=etcd-ca".to_owned(),
            ca: true,
            spki_sha256: "ca".to_owned(),
            ..info(&[])
        }),
        key: Some(KeyState::Match),
        signed: true,
        ..CertificateFiles::default()
    }
}

#[test]
fn a_member_is_asked_for_every_address_that_others_use() {
    let settings = settings(&[
        ("CERT_FILE", "/ssl/server.crt"),
        ("PEER_CERT_FILE", "/ssl/peer.crt"),
        ("PEER_KEY_FILE", "/ssl/peer.key"),
        ("ADVERTISE_CLIENT_URLS", "https://10.0.0.3:2379"),
        ("INITIAL_ADVERTISE_PEER_URLS", "https://[fd00::3]:2380"),
    ]);
    let addresses = BTreeSet::from(["192.168.0.3".to_owned()]);

    let mut all = required_certificates(&settings, &addresses);
    let names = |wanted: &WantedCertificate| wanted.names.iter().cloned().collect::<Vec<_>>();
    assert_eq!(names(&all[0]), ["10.0.0.3", "127.0.0.1", "192.168.0.3"]);
    assert_eq!(names(&all[1]), ["192.168.0.3", "fd00::3"]);
    assert_eq!(all.remove(1).key.as_deref(), Some("/ssl/peer.key"));

    // If one file serves clients and peers, as in kubespray, it must cover the names of both.
    let mut shared = settings;
    shared
        .values
        .insert("PEER_CERT_FILE".into(), "/ssl/server.crt".into());
    let all = required_certificates(&shared, &addresses);
    assert_eq!((all.len(), all[0].names.len()), (1, 4));
}

#[test]
fn a_member_with_names_in_its_urls_needs_no_address() {
    let settings = settings(&[
        ("CERT_FILE", "/ssl/server.crt"),
        ("ADVERTISE_CLIENT_URLS", "https://n3.db.example.test:7001"),
    ]);
    let all = required_certificates(&settings, &BTreeSet::from(["10.0.0.3".to_owned()]));
    let names: Vec<_> = all[0].names.iter().collect();
    assert_eq!(names, ["n3.db.example.test"]);

    let wildcard = info(&["DNS:*.db.example.test"]);
    assert!(
        wildcard.covers_host("n3.db.example.test") && !wildcard.covers_host("a.n3.db.example.test")
    );
}

#[test]
fn an_intermediate_ca_counts_in_the_bundle_and_behind_the_leaf() {
    let root = TestCertificate::authority("root", None);
    let middle = TestCertificate::authority("middle", Some(&root));
    let leaf = TestCertificate::leaf("node3", &middle).pem;
    let chain = leaf.clone() + &middle.pem;
    let bundle = root.pem.clone() + &middle.pem;
    let parse = |pem: &str, bundle: &str, live: &str| {
        let live = IssuedCertificate::read_all(live.as_bytes());
        let files = CertificateFiles::parse(pem.as_bytes(), None, bundle.as_bytes(), Some(&live));
        (files.signed, files.is_foreign)
    };

    assert_eq!(parse(&leaf, &bundle, &bundle), (true, false));
    assert_eq!(parse(&chain, &root.pem, &root.pem), (true, false));
    assert_eq!(parse(&leaf, &root.pem, &root.pem), (false, false));
    let other = TestCertificate::authority("root", None);
    assert_eq!(parse(&chain, &root.pem, &other.pem), (true, true));
}

#[test]
fn what_is_wrong_with_a_certificate_is_said() {
    let now: Timestamp = "2026-11-21T00:00:00Z".parse().expect("a time");
    let wanted = WantedCertificate {
        path: "/x.pem".to_owned(),
        key: Some("/x-key.pem".to_owned()),
        authority: Some("/ca.pem".to_owned()),
        kind: "",
        names: BTreeSet::from(["10.0.0.3".to_owned(), "10.0.0.4".to_owned()]),
    };
    let good = || files_with(info(&["IP:10.0.0.3", "IP:10.0.0.4"]));
    let wrong = |files: &CertificateFiles, now| check_file(&wanted, files, now).wrong.join("; ");

    assert_eq!(wrong(&good(), now), "");
    assert_eq!(
        wrong(&files_with(info(&["IP:10.0.0.3"])), now),
        "it is not issued for 10.0.0.4, only for IP:10.0.0.3"
    );

    let late = wrong(&good(), "2035-12-31T12:00:00Z".parse().expect("a time"));
    assert_eq!(
        late,
        "it expires on 2036-01-01; its CA /ca.pem: it expires on 2036-01-01"
    );
    assert!(
        wrong(&good(), "2036-01-02T00:00:00Z".parse().expect("a time"))
            .starts_with("it expired on")
    );

    assert_eq!(
        wrong(&CertificateFiles::default(), now),
        "the file is missing"
    );

    let mut other = good();
    other.signed = false;
    other.key = Some(KeyState::Mismatch);
    other.is_foreign = true;
    let all = wrong(&other, now);
    for word in [
        "the key /x-key.pem doesn't match it",
        "not by the CA in /ca.pem",
        "is not the CA that the cluster uses now",
    ] {
        assert!(all.contains(word), "{all}");
    }
}
