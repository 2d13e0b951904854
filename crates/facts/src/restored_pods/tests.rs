use super::addresses::{AddressFindings, RestoredAddresses, compare_addresses};
use super::host_pods::{AddressBook, HostPods, PodSandbox, parse_address};
use super::volumes::{RestoredVolumes, VolumeRecord};
use super::{NodeSandboxes, PodRecord, PodsByUid};
use crate::test_objects::{make_node, make_pod, use_claim};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::json;
use sha2::{Digest, Sha256};

const UID: &str = "6f1029ee-deca-4b49-8f1e-9f1c997a5f90";

/// Returns a host with one sandbox for each pair of a pod and its address.
fn make_host(name: &str, book: AddressBook, pods: &[(&str, &str)]) -> NodeSandboxes {
    let mut found = HostPods::default();
    for (pod, address) in pods {
        found.sandboxes.push(PodSandbox {
            id: format!("{pod}-{address}"),
            pod_uid: (*pod).to_owned(),
            label: (*pod).to_owned(),
            addresses: parse_address(address).into_iter().collect(),
            book,
        });
    }
    NodeSandboxes {
        host: name.to_owned(),
        node: Some(make_node(name, json!({}))),
        found,
    }
}

/// Returns the pods of the API, from the name, the node and the address of each.
fn make_pods(all: &[(&str, &str, &str)]) -> PodsByUid {
    let mut pods = PodsByUid::new();
    for (name, node, address) in all {
        let mut pod = make_pod(name, node, use_claim());
        let status = json!({ "phase": "Running", "podIPs": [{ "ip": address }] });
        pod.status = serde_json::from_value(status).expect("a status");
        pods.insert((*name).to_owned(), PodRecord::new(&pod));
    }
    pods
}

fn compare(hosts: &[NodeSandboxes], pods: &PodsByUid) -> AddressFindings {
    let restored = RestoredAddresses::new(hosts, pods);
    compare_addresses(hosts, pods, &restored, Timestamp::UNIX_EPOCH)
}

fn list_restarts(findings: &AddressFindings) -> Vec<&str> {
    let sandboxes = findings.to_replace.values().flatten();
    sandboxes.map(|sandbox| sandbox.label.as_str()).collect()
}

#[test]
fn only_running_sandboxes_of_api_pods_are_read() {
    let [running, ended, of_static] = ["a", "b", "c"].map(|digit| digit.repeat(64));
    let make_entry = |id: &str| {
        json!({
            "containerId": id,
            "config": STANDARD.encode(r#"{"ipam": {"type": "host-local"}}"#),
            "cniArgs": [["K8S_POD_NAMESPACE", "shop"], ["K8S_POD_NAME", "web"]],
            "result": { "ips": [{ "address": "10.244.1.5/24" }] },
        })
    };

    let slice = format!("kubepods-pod{}.slice", UID.replace('-', "_"));
    for cgroup in [
        format!("kubepods.slice/{slice}/cri-containerd-{running}.scope"),
        format!("system.slice/{slice}:cri-containerd:{running}"),
        format!("kubepods/burstable/pod{UID}/{running}"),
    ] {
        let lines = [
            format!("cgroup /{cgroup}"),
            format!("cgroup /kubepods/pod{}/{of_static}", "d".repeat(32)),
            format!("cni {}", make_entry(&running)),
            format!("cni {}", make_entry(&ended)),
            format!("cni {}", make_entry(&of_static)),
        ];
        let found = HostPods::parse(&lines.join("\n"));
        assert_eq!(found.sandboxes.len(), 1, "{cgroup}");
        assert_eq!(found.sandboxes[0].pod_uid, UID);
        assert_eq!(found.sandboxes[0].label, "shop/web");
        assert_eq!(found.sandboxes[0].book, AddressBook::HostLocal);
    }
}

#[test]
fn another_address_matters_only_if_the_cluster_records_addresses() {
    let mut pods = make_pods(&[("same", "a", "10.0.0.1"), ("moved", "a", "10.0.0.2")]);
    let running = [
        ("same", "10.0.0.1"),
        ("moved", "10.0.0.3"),
        ("newer", "10.0.0.4"),
    ];
    let local = compare(&[make_host("a", AddressBook::HostLocal, &running)], &pods);
    assert!(local.to_replace.is_empty() && local.unrecorded.is_empty());

    let hosts = [make_host("a", AddressBook::Cluster, &running)];
    let findings = compare(&hosts, &pods);
    assert_eq!(list_restarts(&findings), ["moved"]);
    assert_eq!(findings.orphans, ["newer on a"]);

    pods.get_mut("moved").expect("a pod").can_restart = false;
    let findings = compare(&hosts, &pods);
    assert!(findings.to_replace.is_empty());
    assert_eq!(findings.unrecorded, ["moved on a"]);
}

#[test]
fn a_status_that_the_kubelet_has_overwritten_hides_nothing() {
    let hosts = [make_host("a", AddressBook::Cluster, &[("p", "10.0.0.3")])];
    let restored = RestoredAddresses::new(&hosts, &make_pods(&[("p", "a", "10.0.0.2")]));
    let pods = make_pods(&[("p", "a", "10.0.0.3")]);
    let findings = compare_addresses(&hosts, &pods, &restored, Timestamp::UNIX_EPOCH);
    assert_eq!(list_restarts(&findings), ["p"]);

    // The new sandbox has its address from the restored data.
    let hosts = [make_host("a", AddressBook::Cluster, &[("p", "10.0.0.4")])];
    let findings = compare_addresses(&hosts, &pods, &restored, Timestamp::UNIX_EPOCH);
    assert!(findings.to_replace.is_empty());
}

#[test]
fn an_address_stays_with_the_pod_that_has_it_in_the_restored_data() {
    let pods = make_pods(&[("p", "a", "10.0.0.2"), ("q", "b", "10.0.0.1")]);
    for book in [AddressBook::Cluster, AddressBook::HostLocal] {
        let hosts = [
            make_host("a", book, &[("p", "10.0.0.1")]),
            make_host("b", book, &[("q", "10.0.0.1")]),
        ];
        let findings = compare(&hosts, &pods);
        assert_eq!(findings.duplicates, ["10.0.0.1 (p on a, q on b)"]);
        assert_eq!(list_restarts(&findings), ["p"]);
    }
}

#[test]
fn a_host_cannot_claim_the_address_of_a_pod_on_another_host() {
    let mut hosts = [
        make_host("a", AddressBook::Cluster, &[("p", "10.0.0.2")]),
        make_host("b", AddressBook::Cluster, &[("q", "10.0.0.1")]),
    ];
    let forged = &mut hosts[0].found.sandboxes[0];
    forged.addresses.extend(parse_address("10.0.0.1"));
    forged.id = "q-10.0.0.1".to_owned();
    let pods = make_pods(&[("p", "a", "10.0.0.2"), ("q", "b", "10.0.0.1")]);
    assert_eq!(list_restarts(&compare(&hosts, &pods)), ["p"]);

    // The host has also written that address into the status of its own pod.
    let pods = make_pods(&[("p", "a", "10.0.0.1"), ("q", "b", "10.0.0.1")]);
    let findings = compare(&hosts, &pods);
    assert!(findings.to_replace.is_empty());
    assert_eq!(findings.duplicates, ["10.0.0.1 (p on a, q on b)"]);
}

#[test]
fn a_newer_node_is_named_if_its_bridge_is_outside_its_pod_cidr() {
    let mut host = make_host("a", AddressBook::HostLocal, &[]);
    host.node = Some(make_node("a", json!({ "podCIDRs": ["10.0.3.0/24"] })));
    for (bridge, count) in [("10.0.3.1", 0), ("10.0.4.1", 1)] {
        host.found.bridge = vec![bridge.parse().expect("an address")];
        let findings = compare(std::slice::from_ref(&host), &PodsByUid::new());
        assert_eq!(findings.wrong_ranges.len(), count);
    }
}

#[test]
fn volumes_that_only_one_side_knows_are_listed() {
    let make_record = |name: &str, claim: &str| {
        let claim = json!({ "namespace": "default", "name": claim });
        let spec = json!({ "claimRef": claim, "csi": { "volumeHandle": name } });
        VolumeRecord::new(&json!({ "metadata": { "name": name }, "spec": spec }))
    };
    let restored = RestoredVolumes {
        volumes: vec![make_record("deleted", "data"), make_record("staged", "x")],
        attachments: [("a".to_owned(), vec!["staged".to_owned()])].into(),
    };

    let staged = hex::encode(Sha256::digest(b"staged"));
    let lines = [
        format!("mount /dev/sdb /k/plugins/kubernetes.io/csi/d/{staged}/globalmount"),
        "mount /dev/sdc /k/plugins/kubernetes.io/csi/d/0123/globalmount".to_owned(),
        format!("mount /dev/sdc /k/pods/{UID}/volumes/kubernetes.io~csi/newer/mount"),
        format!("mount tmpfs /k/pods/{UID}/volumes/kubernetes.io~projected/token"),
    ];
    let mut host = make_host("a", AddressBook::Cluster, &[]);
    host.found = HostPods::parse(&lines.join("\n"));

    let pods = make_pods(&[("db", "a", "10.0.0.1")]);
    let on_host: Vec<_> = restored
        .list_only_on_host(&host, &pods)
        .into_iter()
        .collect();
    assert_eq!(on_host, ["newer (/dev/sdc)"]);
    let in_data: Vec<_> = restored
        .list_only_in_data(&host, &pods)
        .into_iter()
        .collect();
    assert_eq!(in_data, ["deleted (claim default/data)"]);
}
