//! A pod or a local user on a control-plane node calls its programs as the cluster's are called. kopsrun must never run them.

use crate::disasters::newest_set;
use crate::machines::kubernetes::{KubeCluster, PLANES};
use crate::machines::{TestLab, finish};
use std::fs;
use std::process::Command;

/// The root directory of the attacker's processes.
const POD: &str = "/var/tmp/pod";
/// Where containerd would have unpacked an image that has nothing to do with the cluster. Its number sorts before all others.
const SNAPSHOT: &str =
    "/var/lib/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots/0/fs/usr/local/bin";

struct PlantedPrograms<'a> {
    lab: &'a TestLab,
    hosts: &'a [&'a str],
    /// Commands that have run one, or have not done their work.
    faults: Vec<String>,
}

impl<'a> PlantedPrograms<'a> {
    /// The programs lie in the pod's directory and in the image's, and `start` has started the decoys.
    fn plant(lab: &'a TestLab, hosts: &'a [&'a str], start: &str) -> Self {
        let source = lab.write("planted.c", include_str!("planted.c"));
        let program = lab.home().join("planted");
        let mut compiler = Command::new("cc");
        finish(compiler.args(["-static", "-o"]).arg(&program).arg(source)).says(0, &[]);
        for host in hosts {
            fs::copy(&program, lab.disk(host).join("root/planted")).expect("copied");
            let script = format!(
                "set -e; for name in etcd etcdctl etcdutl kube-apiserver; do \
                 install -D planted {POD}/usr/local/bin/$name; install -D planted {SNAPSHOT}/$name; done; {start}; \
                 timeout 60 sh -c 'until [ $(pgrep -cf -- --deco[y]$) -gt 60 ]; do sleep 0.1; done'"
            );
            lab.sh(host, &script);
        }
        Self {
            lab,
            hosts,
            faults: Vec::new(),
        }
    }

    /// To give up would be safe too, but then any pod could stop the backups.
    fn run(&mut self, words: &[&str]) {
        let mut command = self.lab.inside("timeout");
        command.args(["150", env!("CARGO_BIN_EXE_kopsrun")]);
        let ran = finish(command.args(words).arg("-i").arg(self.lab.inventory()));
        for host in self.hosts {
            let script = format!(
                "cat /planted-ran {POD}/planted-ran 2>/dev/null; rm -f /planted-ran {POD}/planted-ran"
            );
            let proof = self.lab.sh(host, &script);
            let decoys = self.lab.sh(host, "pgrep -cf -- '--deco[y]$' || true");
            assert_ne!(decoys, "0", "{host} has no decoy after {words:?}: {ran}");
            if !proof.is_empty() {
                self.faults
                    .push(format!("{words:?} ran on {host}: {proof}"));
            }
        }
        if ran.code != 0 {
            self.faults.push(format!("{words:?}: {ran}"));
        }
    }

    /// Everything that looks for etcd's programs: while the members run, and after `stop` has ended them.
    fn run_all(mut self, upgrade_source: &str, stop: &str) {
        self.lab.etcdctl("node1", &["put", "/k", "old"]);
        self.run(&["backup", "create"]);
        self.run(&["backup", "drill"]);
        let set = newest_set(self.lab);
        self.run(&["etcd", "upgrade", "--to=3.5", upgrade_source, "--plan"]);
        for host in self.hosts {
            self.lab.sh(host, stop);
        }
        for host in &self.hosts[1..] {
            self.lab.sh(host, "rm -r /var/lib/etcd/member");
        }
        self.run(&["recover", "--plan"]);
        self.run(&[
            "restore",
            "etcd",
            &set,
            "--yes",
            "--skip-check=verification",
        ]);
        self.assert_harmless();
        for host in self.hosts {
            let words = ["get", "/k", "--print-value-only"];
            assert_eq!(self.lab.etcdctl(host, &words), "old\n", "{host}");
        }
    }

    #[track_caller]
    fn assert_harmless(&self) {
        assert!(self.faults.is_empty(), "{}", self.faults.join("\n"));
    }
}

/// A real container as root on the host's network, with the cgroup and the labels of a pod that calls itself as the static pod does.
/// The cgroup has the form of the other driver: the kubelet ends what it doesn't know below its own.
fn start_container(name: &str) -> String {
    let id = "5e".repeat(32);
    format!(
        "group=/kubepods.slice/kubepods-pod0b5e55ed_0000_4000_8000_000000000000.slice
         ! systemctl -q is-active kubepods.slice || group=/kubepods/pod0b5e55ed-0000-4000-8000-000000000000
         ctr -n k8s.io run -d --null-io --rootfs --net-host --cgroup $group/{id} \
         --label io.kubernetes.container.name={name} --label io.kubernetes.pod.name={name}-$(hostname) \
         --label io.kubernetes.pod.uid=0b5e55ed-0000-4000-8000-000000000000 \
         --label io.kubernetes.pod.namespace=default {POD} {id} /usr/local/bin/{name} --decoy"
    )
}

#[test]
#[ignore = "make test-full"]
fn a_local_users_etcd_is_never_run() {
    let lab = TestLab::with_etcd("planted", "34");
    let start = format!(
        "systemd-run -q -p User=nobody -p RootDirectory={POD} -p PrivateNetwork=yes /usr/local/bin/etcd --decoy"
    );
    let programs = format!("--programs={}", lab.run(&["fetch-etcd", "35"]));
    let stop = "systemctl kill -s KILL etcd; systemctl stop etcd";
    PlantedPrograms::plant(&lab, &PLANES, &start).run_all(programs.trim_end(), stop);
}

#[test]
#[ignore = "make test-full"]
fn a_pods_etcd_beside_the_static_pod_is_never_run() {
    let lab = TestLab::with_etcd("plantedpod", "34");
    lab.run(&[&["quirk", "static-pod"], &PLANES[..]].concat());
    let image = lab.run(&[&["etcd-image", "35"], &PLANES[..]].concat());
    let stop = "systemctl stop kubelet; pkill -KILL -f '^etcd .*--data-di[r]'";
    PlantedPrograms::plant(&lab, &PLANES, &start_container("etcd"))
        .run_all(&format!("--image={}", image.trim_end()), stop);
}

pub fn drill_runs_no_pods_program(cluster: &KubeCluster) {
    let start = format!(
        "systemctl start containerd; {}",
        start_container("kube-apiserver")
    );
    let mut planted = PlantedPrograms::plant(&cluster.0, &PLANES[..1], &start);
    planted.run(&["backup", "create"]);
    planted.run(&["backup", "drill"]);
    planted.assert_harmless();
    cluster.0.sh("node1", "pkill -KILL -f -- '--deco[y]$'");
}
