//! The layouts, and what each operation must do on them. A cell that isn't named in `refused` must work.

use super::cells::QuirkOperation::{self, *};

/// A cluster with quirks of `lab quirk`.
pub struct QuirkRow {
    /// In the order in which they are applied.
    pub quirks: &'static [&'static str],
    /// Only the first member gets them.
    pub on_first_only: bool,
    pub members: usize,
    /// For the page, where `lab quirk` has no sentence.
    pub sentence: Option<&'static str>,
    /// Where a member's data directory really is, on the host.
    pub data: &'static str,
    /// Where its log is, if not in the data directory.
    pub wal: Option<&'static str>,
    /// A condition for the shell that is true on each member after each operation, also on a new machine. `$pid` is etcd's process.
    pub holds: &'static str,
    /// What `doctor` must name. Without it, `doctor` must find nothing bad.
    pub finding: Option<&'static str>,
    /// The restore is on new machines, so that the set must have every file.
    pub loses_all_machines: bool,
    /// Operations that refuse, and what their message names.
    pub refused: &'static [(QuirkOperation, &'static str)],
}

impl QuirkRow {
    pub fn has(&self, quirk: &str) -> bool {
        self.quirks.contains(&quirk)
    }

    pub fn refusal(&self, operation: QuirkOperation) -> Option<&'static str> {
        let found = self.refused.iter().find(|(one, _)| *one == operation);
        found.map(|(_, name)| *name)
    }
}

const TIDY: QuirkRow = QuirkRow {
    quirks: &[],
    on_first_only: false,
    members: 3,
    sentence: None,
    data: "/var/lib/etcd",
    wal: None,
    holds: "true",
    finding: None,
    loses_all_machines: false,
    refused: &[],
};

/// The one cluster of `make test`.
pub const SEVERAL: QuirkRow = QuirkRow {
    quirks: &["config-file", "wal-dir", "url-names", "no-forwarding"],
    wal: Some("/fast/wal"),
    holds: "started_with /etc/etcd/etcd.yml && [ ! -e /etc/etcd.env ]",
    ..TIDY
};

/// The table, and a test for each row.
macro_rules! rows {
    ($($name:ident { $($field:ident: $value:expr),* $(,)? })*) => {
        pub const ROWS: &[(&str, QuirkRow)] = &[$((stringify!($name), QuirkRow { $($field: $value,)* ..TIDY })),*];
        $(
            #[test]
            #[ignore = "make test-long"]
            fn $name() {
                super::run_row(stringify!($name), &QuirkRow { $($field: $value,)* ..TIDY });
            }
        )*
    };
}

rows! {
    tidy { sentence: Some("Three members as kubespray leaves them with etcd_deployment_type: host.") }
    five_members { members: 5, sentence: Some("The same with five members.") }
    own_hosts { quirks: &["own-hosts"], holds: "[ ! -e /etc/kubernetes/ssl ]" }

    wal_dir { quirks: &["wal-dir"], wal: Some("/fast/wal") }
    data_dir_drop_in { quirks: &["data-dir-drop-in"], data: "/data/etcd" }
    data_dir_link { quirks: &["data-dir-link"], data: "/disk/etcd", holds: "[ -L /var/lib/etcd ]" }
    data_dir_mount { quirks: &["data-dir-mount"], data: "/srv/volumes/etcd", holds: "[ -d /var/lib/etcd/lost+found ]" }
    bind_paths { quirks: &["bind-paths"], data: "/data/etcd" }
    fsync { quirks: &["fsync"], holds: "! grep -q NO_FSYNC /proc/$pid/environ" }

    env_file { quirks: &["env-file"], holds: "grep -q ^ETCD_NAME= /etc/etcd/etcd.conf && [ ! -e /etc/etcd.env ]" }
    flags { quirks: &["flags"], holds: "started_with --advertise-client-urls && [ ! -e /etc/etcd.env ]" }
    config_file { quirks: &["config-file"], holds: "started_with /etc/etcd/etcd.yml && [ ! -e /etc/etcd.env ]" }
    unit_variables { quirks: &["unit-variables"], holds: "started_with --data-dir=/var/lib/etcd" }
    wrapper_script { quirks: &["wrapper-script"], holds: "systemctl cat etcd | grep -q start-etcd" }
    debian_unit { quirks: &["debian-unit"], holds: "grep -q ^ETCD_NAME= /etc/default/etcd", loses_all_machines: true }
    shell_command { quirks: &["shell-command"], holds: "systemctl cat etcd | grep -q nproc", loses_all_machines: true }
    unit_name { quirks: &["unit-name"], holds: "grep -q etcd-member.service /proc/$pid/cgroup && ! systemctl cat etcd" }
    hardened_unit { quirks: &["hardened-unit"], holds: "[ $(stat -c %U /proc/$pid) = etcd ] && systemctl cat etcd | grep -q ^ProtectSystem" }
    opt_bin { quirks: &["opt-bin"], holds: "[ /proc/$pid/exe -ef /opt/etcd/bin/etcd ]" }
    docker { quirks: &["docker"], holds: "[ $(docker inspect -f '{{.State.Pid}}' etcd$number) = $pid ]" }
    events_etcd { quirks: &["events-etcd"], holds: "systemctl is-enabled etcd-events" }
    docker_and_events {
        quirks: &["docker", "events-etcd"],
        sentence: Some("Both etcds run in Docker."),
        holds: "docker inspect etcd$number etcd$number-events",
    }
    discovery { quirks: &["discovery"] }
    force_new_cluster {
        quirks: &["force-new-cluster"],
        on_first_only: true,
        holds: "[ $number = 1 ] || ! grep -i force.new.cluster=true /etc/etcd.env",
        finding: Some("force-new-cluster"),
        refused: &[(Upgrade, "force-new-cluster"), (Restore, "force-new-cluster"), (Rotate, "force-new-cluster")],
    }

    static_pod { quirks: &["static-pod"] }
    host_path { quirks: &["static-pod", "host-path"], data: "/var/lib/etcd-from-backup" }
    pod_args { quirks: &["static-pod", "pod-args"] }
    runtime_state { quirks: &["static-pod", "runtime-state"] }
    manifest_copy {
        quirks: &["static-pod", "manifest-copy"],
        finding: Some("etcd.yaml.bak"),
        // The kubelet would keep the pod of the copy running.
        refused: &[(Upgrade, "etcd.yaml.bak"), (ReplaceInPlace, "etcd.yaml.bak"), (Restore, "etcd.yaml.bak"), (Rotate, "etcd.yaml.bak")],
    }
    manifest_name {
        quirks: &["static-pod", "manifest-name"],
        finding: Some("etcd.manifest"),
        refused: &[(ReplaceMachine, "etcd.manifest"), (Upgrade, "etcd.manifest"), (ReplaceInPlace, "etcd.manifest"), (Restore, "etcd.manifest"), (Rotate, "etcd.manifest")],
    }
    pod_path {
        quirks: &["static-pod", "pod-path"],
        finding: Some("staticpodpath"),
        refused: &[(ReplaceMachine, "staticpodpath"), (Upgrade, "staticpodpath"), (ReplaceInPlace, "staticpodpath"), (Restore, "staticpodpath"), (Rotate, "staticpodpath")],
    }

    url_names { quirks: &["url-names"] }
    two_client_urls { quirks: &["two-client-urls"], holds: "ss -Hltn src $address:4001 | grep -q ." }
    metrics_url { quirks: &["metrics-url"], holds: "curl -fsS http://$address:2381/health" }
    listen_anywhere { quirks: &["listen-anywhere"], holds: "ss -Hltn | grep -Eq '(\\*|0.0.0.0):2379 '" }
    access_ip { quirks: &["access-ip"] }

    no_tls { quirks: &["no-tls"], refused: &[(Rotate, "tls")] }
    peer_auto_tls { quirks: &["peer-auto-tls"], holds: "[ -d $data/fixtures ]" }
    peer_ca {
        quirks: &["peer-ca"],
        holds: "openssl verify -CAfile /etc/etcd/pki/ca.crt /etc/etcd/pki/peer.crt",
        finding: Some("peer.crt"),
        loses_all_machines: true,
    }
    intermediate_ca { quirks: &["intermediate-ca"], holds: "[ $(grep -c BEGIN /etc/ssl/etcd/ssl/ca.pem) = 2 ] || [ -e /etc/ssl/etcd/ssl/ca.pem.history ]" }
    leaf_chain { quirks: &["leaf-chain"], holds: "[ $(grep -c BEGIN /etc/ssl/etcd/ssl/ca.pem) = 1 ] || [ -e /var/lib/kopsrun-rotation ]" }
    no_ca_key {
        quirks: &["no-ca-key"],
        finding: Some("member-node"),
        refused: &[(ReplaceMachine, "key"), (Renew, "key"), (Rotate, "key")],
    }
    auth { quirks: &["auth"] }

    capitals { quirks: &["capitals"] }
    no_forwarding { quirks: &["no-forwarding"], holds: "sshd -T | grep -qx 'allowtcpforwarding no'" }
    secure_path { quirks: &["secure-path"] }
}
