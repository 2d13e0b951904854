use super::*;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

struct TestPki {
    authority: SigningAuthority,
    issuer: Issuer<'static, KeyPair>,
}

fn pki(name: &str, path: &str, end: i32) -> TestPki {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(end, 1, 1);
    let pem = params.self_signed(&key).expect("signed").pem();
    TestPki {
        authority: SigningAuthority {
            issued: IssuedCertificate::read(pem.as_bytes()).expect("read"),
            host: "node1".to_owned(),
            path: path.to_owned(),
            key: "key".to_owned(),
        },
        issuer: Issuer::new(params, key),
    }
}

fn leaf(pki: &TestPki, key: &KeyPair, [begin, end]: [i32; 2], host: &str) -> LeafCertificate {
    let mut params = CertificateParams::new(vec!["node".to_owned()]).expect("names");
    params.distinguished_name.push(DnType::CommonName, "leaf");
    params.not_before = rcgen::date_time_ymd(begin, 1, 1);
    params.not_after = rcgen::date_time_ymd(end, 1, 1);
    let pem = params.signed_by(key, &pki.issuer).expect("signed").pem();
    LeafCertificate {
        place: CertificateLocation {
            host: host.to_owned(),
            path: "/etc/ssl/etcd/ssl/leaf.pem".to_owned(),
            rights: Default::default(),
        },
        issued: IssuedCertificate::read(pem.as_bytes()).expect("read"),
    }
}

fn intent(options: RenewOptions) -> RenewIntent {
    RenewIntent {
        options: RenewOptions {
            hosts: vec!["node1".to_owned(), "node2".to_owned()],
            ..options
        },
        begin: "2026-11-21T00:00:00Z".parse().expect("a time"),
    }
}

fn now() -> Timestamp {
    "2026-11-21T00:05:00Z".parse().expect("a time")
}

#[test]
fn copies_of_a_certificate_are_one() {
    let etcd = pki("etcd-ca", "/etc/ssl/etcd/ssl/ca.pem", 2100);
    let key = KeyPair::generate().expect("a key");
    let leaves = vec![
        leaf(&etcd, &key, [2024, 2027], "node1"),
        leaf(&etcd, &key, [2025, 2028], "node2"),
        leaf(&etcd, &key, [2025, 2028], "left-out"),
        leaf(
            &etcd,
            &KeyPair::generate().expect("a key"),
            [2025, 2028],
            "left-out",
        ),
    ];
    let authorities = [etcd.authority];
    let found = plan(
        leaves.clone(),
        &authorities,
        &intent(RenewOptions::default()),
        now(),
    );
    let found = found.expect("a plan");
    assert_eq!(found.targets.len(), 1);
    let target = &found.targets[0];
    let newest = leaves[1].issued.not_before;
    assert_eq!(target.issued.not_before, newest, "the newest counts");
    assert_eq!(target.places.len(), 2);
    // As long as the newest lasted.
    assert_eq!(target.not_after.strftime("%F").to_string(), "2029-11-20");
    assert!(found.notes[0].starts_with("etcd: 'CN=leaf' (/etc/ssl/etcd/ssl/leaf.pem in 2 files)"));
}

#[test]
fn only_what_was_asked_for_is_renewed() {
    let kubernetes = pki("kubernetes", "/etc/kubernetes/ssl/ca.crt", 2030);
    let key = KeyPair::generate().expect("a key");
    let leaves = vec![leaf(&kubernetes, &key, [2024, 2027], "node1")];
    let authorities = [kubernetes.authority];
    let count = |options: RenewOptions| {
        let found = plan(leaves.clone(), &authorities, &intent(options), now());
        found.expect("a plan").targets
    };
    let realm = |only| {
        count(RenewOptions {
            only,
            ..RenewOptions::default()
        })
        .len()
    };
    assert_eq!(
        (
            realm(Some(CertificateUse::Etcd)),
            realm(Some(CertificateUse::Kubernetes))
        ),
        (0, 1)
    );
    let within = |days| {
        count(RenewOptions {
            within: Some(days),
            ..RenewOptions::default()
        })
    };
    assert_eq!((within(30).len(), within(60).len()), (0, 1));
    // Never beyond the authority.
    let long = count(RenewOptions {
        days: Some(36_500),
        ..RenewOptions::default()
    });
    assert_eq!(long[0].not_after, authorities[0].issued.not_after);
}

#[test]
fn what_nobody_can_sign_stays() {
    let etcd = pki("etcd-ca", "/etc/ssl/etcd/ssl/ca.pem", 2100);
    let key = KeyPair::generate().expect("a key");
    let leaves = vec![leaf(&etcd, &key, [2024, 2027], "node1")];
    // Another authority of the same name.
    let other = pki("etcd-ca", "/etc/ssl/etcd/ssl/ca.pem", 2100).authority;
    let found = plan(
        leaves.clone(),
        &[other],
        &intent(RenewOptions::default()),
        now(),
    );
    let found = found.expect("a plan");
    assert!(found.targets.is_empty());
    assert!(found.notes[0].contains("no host has the private key of its CA"));
    let ended = pki("old", "/etc/ssl/etcd/ssl/ca.pem", 2020);
    let leaves = vec![leaf(&ended, &key, [2019, 2027], "node1")];
    let refused = plan(
        leaves,
        &[ended.authority],
        &intent(RenewOptions::default()),
        now(),
    );
    assert!(
        refused
            .expect_err("refused")
            .message
            .contains("expired on 2020-01-01")
    );
}

#[test]
fn what_ended_long_ago_or_is_a_persons_gets_no_new_life_unnamed() {
    let ca = pki("kubernetes", "/etc/kubernetes/ssl/ca.crt", 2100);
    let at = |path: &str, years: [i32; 2]| {
        let key = KeyPair::generate().expect("a key");
        let mut leaf = leaf(&ca, &key, years, "node1");
        leaf.place.path = path.to_owned();
        leaf
    };
    let leaves = vec![
        at("/etc/kubernetes/ssl/apiserver.crt", [2024, 2026]),
        at("/etc/kubernetes/ssl/old.crt", [2020, 2021]),
        at("/root/.kube/config", [2024, 2026]),
    ];
    let authorities = [ca.authority];
    let planned = |paths: &[&str]| {
        let options = RenewOptions {
            paths: paths.iter().map(|path| (*path).to_owned()).collect(),
            ..RenewOptions::default()
        };
        let found = plan(leaves.clone(), &authorities, &intent(options), now()).expect("a plan");
        (found.targets.len(), found.notes.join("\n"))
    };
    let (count, notes) = planned(&[]);
    assert_eq!(count, 1, "{notes}");
    assert!(
        notes.contains("to renew it: --path /root/.kube/config"),
        "{notes}"
    );
    assert!(notes.contains("more than a year ago"), "{notes}");
    assert_eq!(
        planned(&["/root/.kube", "/etc/kubernetes/ssl/old.crt"]).0,
        3
    );
}
