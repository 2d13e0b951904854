use super::*;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

const MEMBER: HostRoles = HostRoles {
    control_plane: false,
    etcd: true,
};

struct TestPki {
    authority: SigningAuthority,
    issuer: Issuer<'static, KeyPair>,
}

fn summarize(pem: &str) -> CertificateSummary {
    let issued = IssuedCertificate::read(pem.as_bytes());
    issued.expect("a certificate").into()
}

/// Verifies the signatures as the state does, and makes the plan.
fn plan(
    mut leaves: Vec<LeafCertificate>,
    authorities: &[SigningAuthority],
    intent: &RenewIntent,
    now: Timestamp,
) -> Result<RenewPlan, OperationError> {
    let whole = |summary: &CertificateSummary| summary.require_whole().expect("a certificate");
    for leaf in &mut leaves {
        let issued = whole(&leaf.issued);
        leaf.signer = authorities
            .iter()
            .position(|ca| issued.signed_by(&whole(&ca.issued)));
    }
    super::plan(leaves, authorities, intent, now)
}

fn pki(name: &str, path: &str, end: i32) -> TestPki {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(end, 1, 1);
    let pem = params.self_signed(&key).expect("signed").pem();

    TestPki {
        authority: SigningAuthority::new(
            "node1",
            MEMBER,
            summarize(&pem),
            path.to_owned(),
            "key".to_owned(),
        )
        .expect("a member's"),
        issuer: Issuer::new(params, key),
    }
}

fn leaf(pki: &TestPki, key: &KeyPair, years: [i32; 2], host: &str) -> LeafCertificate {
    leaf_for(["leaf", ""], pki, key, years, host)
}

fn leaf_for(
    [name, group]: [&str; 2],
    pki: &TestPki,
    key: &KeyPair,
    [begin, end]: [i32; 2],
    host: &str,
) -> LeafCertificate {
    let mut params = CertificateParams::new(vec!["node".to_owned()]).expect("names");
    params.distinguished_name.push(DnType::CommonName, name);
    if !group.is_empty() {
        params
            .distinguished_name
            .push(DnType::OrganizationName, group);
    }
    params.not_before = rcgen::date_time_ymd(begin, 1, 1);
    params.not_after = rcgen::date_time_ymd(end, 1, 1);
    let pem = params.signed_by(key, &pki.issuer).expect("signed").pem();

    LeafCertificate {
        place: CertificateLocation {
            host: host.to_owned(),
            path: "/etc/ssl/etcd/ssl/leaf.pem".to_owned(),
            names: Vec::new(),
            rights: Default::default(),
        },
        roles: MEMBER,
        key: Some("/leaf-key.pem".to_owned()),
        signer: None,
        is_read_by_etcd: false,
        has_unknown_reader: false,
        is_first_in_file: true,
        issued: summarize(&pem),
    }
}

fn intent(options: RenewOptions) -> RenewIntent {
    RenewIntent {
        options: RenewOptions {
            hosts: vec!["node1".to_owned(), "node2".to_owned()],
            ..options
        },
        begin: "2026-11-21T00:00:00Z".parse().expect("a time"),
        healthy_hosts: Default::default(),
    }
}

fn now() -> Timestamp {
    "2026-11-21T00:05:00Z".parse().expect("a time")
}

#[test]
fn a_due_certificate_of_an_outside_ca_gets_a_signing_request() {
    let outside = pki("company", "/ca.pem", 2100);
    let key = KeyPair::generate().expect("a key");
    let remaining = |within, only| {
        let leaves = vec![leaf(&outside, &key, [2024, 2027], "node1")];
        let options = RenewOptions {
            within,
            only,
            ..RenewOptions::default()
        };
        plan(leaves, &[], &intent(options), now())
            .expect("a plan")
            .remaining
    };

    let hints = remaining(Some(60), None).hints();
    assert!(
        hints[0].ends_with("-in '/etc/ssl/etcd/ssl/leaf.pem' -signkey '/leaf-key.pem'"),
        "{hints:?}"
    );
    assert_eq!(
        remaining(Some(60), Some(CertificateUse::Kubernetes)).count_due(),
        0
    );
    let far = remaining(None, None);
    assert_eq!(far.count_due(), 0, "it has 41 days");
    assert_eq!(
        far.first.expect("counted").0.to_string(),
        "2027-01-01T00:00:00Z"
    );
}

#[test]
fn a_kubelet_is_helped_only_when_it_has_missed_its_own_renewal() {
    let ca = pki("kubernetes", "/etc/kubernetes/pki/ca.crt", 2100);
    let key = KeyPair::generate().expect("a key");
    for (years, count) in [([2026, 2028], 0), ([2020, 2027], 1), ([2025, 2026], 1)] {
        let mut own = leaf_for(
            ["system:node:node2", "system:nodes"],
            &ca,
            &key,
            years,
            "node2",
        );
        own.roles = HostRoles::default();
        own.place.path = "/var/lib/kubelet/pki/kubelet-client-current.pem".to_owned();
        let authorities = std::slice::from_ref(&ca.authority);
        let found = plan(
            vec![own],
            authorities,
            &intent(RenewOptions::default()),
            now(),
        );
        assert_eq!(found.expect("a plan").targets.len(), count, "{years:?}");
    }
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
    // The new certificate has the lifetime of the newest copy.
    assert_eq!(target.not_after.strftime("%F").to_string(), "2029-11-20");
    assert!(
        describe_targets(&found.targets)[0]
            .starts_with("etcd: 'CN=leaf' (/etc/ssl/etcd/ssl/leaf.pem in 2 files)")
    );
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

    // A certificate never outlasts its CA.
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

    // This CA has the same name, but another key.
    let other = pki("etcd-ca", "/etc/ssl/etcd/ssl/ca.pem", 2100).authority;
    let found = plan(
        leaves.clone(),
        &[other],
        &intent(RenewOptions::default()),
        now(),
    );
    let found = found.expect("a plan");
    assert!(found.targets.is_empty());
    assert!(
        found.notes[0]
            .contains("no control-plane node or etcd member has the private key of its CA")
    );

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
fn an_expired_certificate_of_a_person_gets_no_new_life_unnamed() {
    let ca = pki("kubernetes", "/etc/kubernetes/ssl/ca.crt", 2100);
    let at = |path: &str, name: &str| {
        let key = KeyPair::generate().expect("a key");
        let mut leaf = leaf_for([name, "system:masters"], &ca, &key, [2024, 2026], "node1");
        leaf.place.path = path.to_owned();
        leaf
    };

    let leaves = vec![
        at("/etc/kubernetes/ssl/apiserver.crt", "kube-apiserver"),
        at("/etc/kubernetes/ssl/admin-alice.crt", "alice"),
        at("/root/.kube/config", "kubernetes-admin"),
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
        notes.contains("to renew it: --limit node1 --path /root/.kube/config"),
        "{notes}"
    );
    assert!(notes.contains("CN=alice"), "{notes}");
    assert_eq!(
        planned(&["/root/.kube", "/etc/kubernetes/ssl/admin-alice.crt"]).0,
        3
    );
}

#[test]
fn a_certificate_that_is_left_alone_is_named() {
    let ca = pki("kubernetes", "/etc/kubernetes/ssl/ca.crt", 2100);
    let key = KeyPair::generate().expect("a key");
    let usual = leaf(&ca, &key, [2024, 2027], "node1");
    let indirect = LeafCertificate {
        has_unknown_reader: true,
        ..usual.clone()
    };
    let second = LeafCertificate {
        is_first_in_file: false,
        ..usual
    };

    let authorities = [ca.authority];
    let intent = intent(RenewOptions::default());
    for (leaf, reason) in [(indirect, "would not restart"), (second, "not the first")] {
        let found = plan(vec![leaf], &authorities, &intent, now()).expect("a plan");
        assert!(found.targets.is_empty() && found.is_incomplete);
        assert!(found.notes[0].contains(reason), "{:?}", found.notes);
    }
}

fn on_worker(leaf: LeafCertificate) -> LeafCertificate {
    LeafCertificate {
        roles: HostRoles::default(),
        ..leaf
    }
}

/// Proves docs/security.md: "Root on a worker does not get a say in other hosts' certificates".
#[test]
fn a_worker_has_no_say_in_the_certificates_of_others() {
    let [real, forged] = [(); 2].map(|()| pki("etcd-ca", "/etc/ssl/etcd/ssl/ca.pem", 2100));
    let issued = forged.authority.issued.clone();
    let of_worker = SigningAuthority::new(
        "node2",
        HostRoles::default(),
        issued,
        String::new(),
        String::new(),
    );
    assert!(of_worker.is_none());

    let key = KeyPair::generate().expect("a key");
    let options = intent(RenewOptions {
        within: Some(60),
        ..RenewOptions::default()
    });
    let authorities = [real.authority.clone()];
    // Each case has the validity years of the member's certificate and of the worker's imitation.
    // The imitation must neither cause a renewal nor prevent one.
    for (own, look_alike, due) in [
        ([2024, 2030], [2026, 2027], 0),
        ([2024, 2027], [2026, 2099], 1),
    ] {
        let own = leaf(&real, &key, own, "node1");
        let look_alike = on_worker(leaf(&forged, &key, look_alike, "node2"));
        let found = plan(vec![look_alike, own.clone()], &authorities, &options, now());
        let targets = found.expect("a plan").targets;
        assert_eq!(targets.len(), due);
        assert!(
            targets
                .iter()
                .all(|target| target.issued == own.issued && target.places.len() == 1)
        );
    }

    // A genuine copy that expires later does not prevent the renewal either.
    let leaves = vec![
        leaf(&real, &key, [2024, 2027], "node1"),
        on_worker(leaf(&real, &key, [2026, 2030], "node2")),
    ];
    let found = plan(leaves, &authorities, &options, now()).expect("a plan");
    assert_eq!(found.targets[0].places[0].host, "node1");
}

/// Proves docs/security.md: "Root on a worker does not get new life for another identity's certificate".
#[test]
fn a_worker_gets_only_its_own_certificates_renewed() {
    let ca = pki("kubernetes", "/etc/kubernetes/ssl/ca.crt", 2100);
    let key = KeyPair::generate().expect("a key");
    for (subject, renewed) in [
        (["system:node:node2", "system:nodes"], 1),
        (["etcd-node-node2", ""], 1),
        (["system:kube-proxy", "system:node-proxier"], 1),
        (["kubernetes-admin", "system:masters"], 0),
        (["node2", "system:masters"], 0),
        (["node2.admin@example.com", ""], 0),
        (["system:node:node1", "system:nodes"], 0),
        (["system:kube-controller-manager", ""], 0),
    ] {
        for years in [[2024, 2026], [2024, 2027]] {
            let leaves = vec![on_worker(leaf_for(subject, &ca, &key, years, "node2"))];
            let authorities = [ca.authority.clone()];
            let found = plan(
                leaves,
                &authorities,
                &intent(RenewOptions::default()),
                now(),
            );
            assert_eq!(found.expect("a plan").targets.len(), renewed, "{subject:?}");
        }
    }
}
