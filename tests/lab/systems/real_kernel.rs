//! A worker under QEMU: cgroup v2, modules, swap, AppArmor, and a reboot into another kernel.

use super::{
    BOOT_LIMIT, NODES, PLANE, QUICKLY, read_node, replace_worker, run, start_empty, two_machines,
    upgrade,
};
use crate::cluster_check::ClusterCheck;
use crate::machines::{TestLab, finish, wait_for};

const ADD: [&str; 3] = ["add-node", "node3", "--plan"];

/// Debian's newer kernel, as a package source in /srv/kernel.
const FETCH_KERNEL: &str = r#"set -e; mkdir -p /srv/kernel/partial; cd /srv/kernel
grep -rh ' trixie main' /etc/apt/sources.list* | sed 's/ trixie / trixie-backports /' >/etc/apt/sources.list.d/backports.list
apt-get -qq update
apt-get -qq --download-only --no-install-recommends -o Dir::Cache::archives=/srv/kernel -t trixie-backports install linux-image-cloud-amd64 >/dev/null
for deb in linux-*.deb; do
  name=${deb%%_*}.deb; mv "$deb" "$name"; dpkg-deb -f "$name"
  printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "$name" "$(stat -c %s "$name")" "$(sha256sum "$name")"
done >Packages"#;

const SWITCH_TO_IPVS: &str = r#"set -e
k() { kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system "$@"; }
on() { k patch daemonset "$1" -p "spec: {template: {spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution:
  {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: $2, values: [node3]}]}]}}}}}}"; }
on kube-proxy NotIn
k get configmap,daemonset --field-selector metadata.name=kube-proxy -o yaml |
  sed -E '/^    (uid|resourceVersion):/d; s/(name|k8s-app): kube-proxy$/\1: nft-proxy/' | k create -f -
on kube-proxy In
k get configmap kube-proxy -o yaml | sed 's/mode: nftables/mode: ipvs/' | k replace -f -
k set image daemonset/kube-proxy kube-proxy=docker.io/lab/ipvs-proxy:1
k rollout status daemonset/nft-proxy"#;

fn start_virtual_machine(lab: &mut TestLab) {
    start_empty(lab, "virtual", "node3");
    // To read Debian's lists takes minutes there.
    lab.sh(
        "node3",
        "rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*",
    );
}

#[test]
#[ignore = "half an hour without acceleration: make test-long"]
fn a_worker_with_its_own_kernel_is_added_upgraded_patched_and_replaced() {
    let mut lab = two_machines("kernel", "debian13");
    run(&lab, "apply --yes");
    start_virtual_machine(&mut lab);
    lab.declare(&PLANE, &NODES[1..]);
    swap_and_a_missing_module_are_refused(&lab);
    run(&lab, "add-node node3 --yes");
    let is_confined =
        "grep -qs cri-containerd /proc/[0-9]*/attr/current && [ -d /sys/fs/cgroup/kubepods ]";
    lab.sh("node3", is_confined);
    upgrade(&lab);
    a_new_kernel_is_booted(&lab);
    ClusterCheck::of(&lab, &PLANE, &NODES)
        .with_slow_pods()
        .assert_healthy("an addition, an upgrade and a new kernel");
    start_virtual_machine(&mut lab);
    replace_worker(&lab, "node3");
    ClusterCheck::of(&lab, &PLANE, &NODES)
        .with_slow_pods()
        .assert_healthy("a replacement");
}

/// The other hosts share a kernel without IPVS. So they keep the mode nftables, in a copy of kube-proxy.
fn switch_to_ipvs(lab: &TestLab) {
    lab.run(&["images", "ipvs"]);
    lab.sh("node1", SWITCH_TO_IPVS);
}

/// The kernel has a virtual server for the API, and a pod there reaches Services.
fn assert_ipvs_serves(lab: &TestLab, after: &str) {
    // 10.233.0.1:443
    let count = "grep -cs 0AE90001:01BB /proc/net/ip_vs || true";
    wait_for("IPVS has the Services", BOOT_LIMIT, || {
        lab.sh("node3", count) == "1"
    });
    ClusterCheck::of(lab, &PLANE, &NODES)
        .with_slow_pods()
        .assert_healthy(after);
}

#[test]
#[ignore = "a quarter of an hour without acceleration: make test-long"]
fn a_worker_with_ipvs_is_added_rebooted_and_replaced() {
    let mut lab = two_machines("ipvs", "debian13");
    run(&lab, "apply --yes");
    switch_to_ipvs(&lab);

    start_virtual_machine(&mut lab);
    lab.declare(&PLANE, &NODES[1..]);
    run(&lab, "add-node node3 --yes");
    assert_ipvs_serves(&lab, "an addition");

    // The node now has the addresses of all Services, on the interface kube-ipvs0.
    println!("{}", lab.kopsrun(&["doctor"]).text());
    run(
        &lab,
        &format!("patch --limit node3 --reboot=always {QUICKLY}"),
    );
    assert_ipvs_serves(&lab, "a reboot");

    run(&lab, "replace-node node3 --in-place --yes");
    assert_ipvs_serves(&lab, "a replacement in place");
}

/// With Debian's policy, which only logs.
#[test]
#[ignore = "minutes without acceleration: make test-long"]
fn a_new_file_gets_its_selinux_label_and_an_old_one_keeps_its_own() {
    let mut lab = TestLab::without_hosts("selinux");
    lab.start_machine("virtual-selinux", "node1");
    lab.write_inventory();
    let copy = |content: &str| {
        let arguments = format!("content={content} dest=/etc/exports");
        lab.succeed(&["exec", "node1", "-m", "copy", "-a", &arguments]);
        lab.sh("node1", "stat -c %C /etc/exports")
    };
    assert_eq!(copy("one"), "system_u:object_r:exports_t:s0");
    lab.sh("node1", "chcon -t tmp_t /etc/exports");
    assert_eq!(copy("two"), "system_u:object_r:tmp_t:s0");
}

fn swap_and_a_missing_module_are_refused(lab: &TestLab) {
    let module = "/lib/modules/$(uname -r)/modules.dep.bin";
    lab.sh("node3", &format!("mv {module} /root/"));
    lab.kopsrun(&ADD).says(
        5,
        &[
            "its kernel lacks overlay and br_netfilter",
            "kernel-modules-extra",
        ],
    );
    lab.sh("node3", &format!("mv /root/modules.dep.bin {module}"));
    lab.sh(
        "node3",
        "fallocate -l 16M /swap && chmod 600 /swap && mkswap -q /swap && swapon /swap",
    );
    // The other hosts have the swap of this machine, and a cluster that lives with swap takes more of it.
    if lab.sh("node2", "sed 1d /proc/swaps").is_empty() {
        lab.kopsrun(&ADD).says(5, &["node3: swap is on"]);
    }
    lab.sh("node3", "swapoff -a");
}

fn a_new_kernel_is_booted(lab: &TestLab) {
    lab.sh("node2", FETCH_KERNEL);
    let copy = r#"tar -C "$1" -c srv/kernel | "$0" sh node3 tar -C / -x"#;
    let tool = concat!(env!("CARGO_MANIFEST_DIR"), "/lab/lab");
    finish(
        lab.inside("sh")
            .env("LAB", lab.lab_name())
            .args(["-c", copy, tool])
            .arg(lab.disk("node2")),
    )
    .says(0, &[]);
    lab.sh(
        "node3",
        "echo 'deb [trusted=yes] file:/srv/kernel ./' >/etc/apt/sources.list.d/kernel.list",
    );
    let before = lab.sh("node3", "uname -r");
    run(lab, &format!("patch --limit node3 {QUICKLY}"));
    let after = lab.sh("node3", "uname -r; [ -d /sys/module/br_netfilter ]");
    assert_ne!(after, before);
    assert_eq!(
        read_node(lab, "node3", ".status.nodeInfo.kernelVersion"),
        after
    );
}
