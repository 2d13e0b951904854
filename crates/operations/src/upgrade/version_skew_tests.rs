use super::*;

fn version(minor: u32) -> ReleaseVersion {
    ReleaseVersion {
        major: 1,
        minor,
        patch: 2,
    }
}

fn seen(name: &str, server: Option<u32>, kubelet: u32, chosen: bool) -> ObservedNode {
    ObservedNode {
        name: name.to_owned(),
        is_control_plane: server.is_some(),
        server: server.map(version),
        kubelet: version(kubelet),
        chosen,
        ..ObservedNode::default()
    }
}

/// Returns true if the policy allows these minor versions of two API servers and a kubelet.
fn allowed(servers: [u32; 2], kubelet: u32) -> bool {
    let old = servers[0].min(servers[1]);
    let new = servers[0].max(servers[1]);
    let behind = if kubelet < 25 { 2 } else { 3 };
    new - old <= 1 && kubelet <= old && new - kubelet <= behind
}

/// Tries every cluster of two control-plane nodes and a worker, every target version and every
/// selection of nodes. The upgrade must be refused exactly when it would break the policy.
#[test]
fn no_state_on_the_way_breaks_the_policy() {
    let minors = 20..=29;
    let mut accepted = 0;
    for (a, b) in minors
        .clone()
        .flat_map(|a| minors.clone().map(move |b| (a, b)))
    {
        for (kubelet, to) in minors
            .clone()
            .flat_map(|k| minors.clone().map(move |t| (k, t)))
        {
            if !allowed([a, b], kubelet) {
                continue;
            }

            for choice in 1..8 {
                let chosen = [choice & 1 > 0, choice & 2 > 0, choice & 4 > 0];
                let nodes = [
                    seen("a", Some(a), a, chosen[0]),
                    seen("b", Some(b), b, chosen[1]),
                    seen("w", None, kubelet, chosen[2]),
                ];

                let mut servers = [a, b];
                let mut worker = kubelet;
                let mut fine = true;
                for server in [0, 1] {
                    if chosen[server] {
                        fine &= to >= servers[server] && to - servers[server] <= 1;
                        servers[server] = to;
                        fine &= allowed(servers, worker);
                    }
                }
                if chosen[2] {
                    fine &= to >= worker;
                    worker = to;
                    fine &= allowed(servers, worker);
                }

                let result = check_skew(version(to), &nodes, false);
                assert_eq!(
                    result.is_ok(),
                    fine,
                    "{a} {b} {kubelet} to {to}, {chosen:?}: {result:?}"
                );
                accepted += usize::from(fine);
            }
        }
    }

    assert!(accepted > 100, "{accepted}");
}

#[test]
fn the_way_back_goes_one_step() {
    let nodes = |worker| {
        [
            seen("a", Some(21), 21, true),
            seen("w", None, worker, false),
        ]
    };
    assert!(check_skew(version(20), &nodes(20), true).is_ok());
    let why = check_skew(version(20), &nodes(21), true)
        .expect_err("a newer kubelet")
        .message;
    assert!(why.contains("too new"), "{why}");
    assert!(check_skew(version(19), &nodes(19), true).is_err());
    let far = [seen("a", Some(37), 37, false), seen("w", None, 36, true)];
    assert!(check_skew(version(34), &far, true).is_ok());
    assert!(check_skew(version(33), &far, true).is_err());

    let why = check_skew(version(22), &nodes(20), true).expect_err("an upgrade");
    assert_eq!(
        why.message,
        "the API server on a runs v1.21.2: --rollback needs an older version, but v1.22.2 is newer"
    );
    let why = check_skew(version(20), &nodes(20), false).expect_err("a downgrade");
    assert!(why.hints.iter().any(|hint| hint.contains("--rollback")));
}

#[test]
fn etcd_version_is_checked_and_its_upgrade_path_named() {
    let etcd_of = |minor, patch| ReleaseVersion {
        major: 3,
        minor,
        patch,
    };

    let check_etcd = |to, minor, patch| etcd(version(to), etcd_of(minor, patch));
    assert_eq!(check_etcd(21, 4, 23), Ok(None));
    assert!(check_etcd(22, 4, 23).is_ok_and(|note| note.is_some_and(|n| n.contains("3.5"))));
    assert_eq!(check_etcd(33, 5, 11), Ok(None));
    let why = check_etcd(33, 4, 30).expect_err("too old");
    assert_eq!(
        why.message,
        "Kubernetes v1.33.2 needs etcd 3.5.11 or newer, but the cluster runs 3.4.30"
    );
    assert!(
        why.hints[0].ends_with("upgrade etcd to 3.5.11 or newer"),
        "{why:?}"
    );

    for (now, wanted, expected) in [
        (etcd_of(4, 23), etcd_of(6, 0), "3.5.32, then 3.6.0 or newer"),
        (etcd_of(5, 16), etcd_of(6, 0), "3.5.32, then 3.6.0 or newer"),
        (etcd_of(5, 40), etcd_of(6, 0), "3.6.0 or newer"),
        (etcd_of(5, 2), etcd_of(5, 11), "3.5.11 or newer"),
    ] {
        assert_eq!(etcd_upgrade_path(now, wanted), expected, "{now}");
    }
}
