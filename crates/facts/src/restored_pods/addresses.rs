//! Compares the sandboxes on the hosts with the pods and nodes of the API. Performs no I/O.

use super::host_pods::{AddressBook, PodSandbox};
use super::{NodeSandboxes, PodsByUid};
use ipnet::IpNet;
use jiff::Timestamp;
use kopsrun_cluster::kube::Node;
use kopsrun_step_engine::wording::list_some;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// What the restored data says about the sandboxes that ran before the restore. A sandbox is known by
/// its host and its id, because a host can report any id.
#[derive(Debug, Default)]
pub struct RestoredAddresses {
    /// The addresses that the restored data has for each sandbox.
    matching: BTreeMap<(String, String), BTreeSet<IpAddr>>,
    /// The addresses of these sandboxes may count as free in the restored data.
    unrecorded: BTreeSet<(String, String)>,
}

impl RestoredAddresses {
    /// Compares the hosts with `pods`, which must be read before the kubelets overwrite their status.
    pub fn new(hosts: &[NodeSandboxes], pods: &PodsByUid) -> Self {
        let mut restored = Self::default();
        for host in hosts {
            for sandbox in &host.found.sandboxes {
                let pod = host.find_pod(pods, &sandbox.pod_uid);
                // Without dual stack, a pod's status has only one of its sandbox's addresses.
                let matching = pod.filter(|pod| {
                    !pod.addresses.is_empty() && pod.addresses.is_subset(&sandbox.addresses)
                });
                let key = identify_sandbox(&host.host, sandbox);
                if let Some(pod) = matching {
                    restored.matching.insert(key, pod.addresses.clone());
                } else if sandbox.book == AddressBook::Cluster {
                    restored.unrecorded.insert(key);
                }
            }
        }
        restored
    }
}

/// The differences between the hosts and the API. All texts are for the operator.
#[derive(Debug, Default)]
pub struct AddressFindings {
    /// The number of addresses that were compared.
    pub address_count: usize,
    /// The sandboxes to replace, by host.
    pub to_replace: BTreeMap<String, Vec<PodSandbox>>,
    /// The pods that run on a host, although the API doesn't have them there.
    pub orphans: Vec<String>,
    /// The pods whose addresses may count as free.
    pub unrecorded: Vec<String>,
    /// The addresses that are in use twice, each with its pods.
    pub duplicates: Vec<String>,
    /// The running pods whose addresses their host doesn't show.
    pub unknown: Vec<String>,
    /// The hosts that still use another range than their pod CIDR, each with both.
    pub wrong_ranges: BTreeMap<String, String>,
    /// The hosts that use a range, but have no pod CIDR yet.
    pub without_range: Vec<String>,
}

/// A sandbox that has a certain address.
struct AddressUser<'a> {
    host: &'a str,
    sandbox: &'a PodSandbox,
    /// True if a new sandbox for this pod would free the address.
    can_restart: bool,
    /// True if the sandbox is at fault for a conflict, so that no other pod must give way.
    is_at_fault: bool,
}

/// Compares the hosts with the pods as they are now. `taken` is the time of the backup set.
pub fn compare_addresses(
    hosts: &[NodeSandboxes],
    pods: &PodsByUid,
    restored: &RestoredAddresses,
    taken: Timestamp,
) -> AddressFindings {
    let mut findings = AddressFindings::default();
    findings.compare_ranges(hosts, taken);

    let mut users = BTreeMap::<IpAddr, Vec<AddressUser<'_>>>::new();
    for host in hosts {
        findings.unknown.extend(list_unknown(host, pods));
        // A new sandbox would get its address from the same wrong range, or would not start.
        let has_wrong_range = findings.wrong_ranges.contains_key(&host.host);

        for sandbox in &host.found.sandboxes {
            let pod = host.find_pod(pods, &sandbox.pod_uid);
            let key = identify_sandbox(&host.host, sandbox);
            let is_unrecorded = restored.unrecorded.contains(&key);
            let can_restart =
                !has_wrong_range && pod.is_some_and(|pod| pod.can_restart && !pod.has_host_network);
            if pod.is_none() {
                findings.orphans.push(describe_pod(&host.host, sandbox));
            } else if is_unrecorded {
                findings.unrecorded.push(describe_pod(&host.host, sandbox));
                if can_restart {
                    findings.add_replacement(&host.host, sandbox);
                }
            }

            for address in &sandbox.addresses {
                users.entry(*address).or_default().push(AddressUser {
                    host: &host.host,
                    sandbox,
                    can_restart,
                    is_at_fault: pod.is_none() || is_unrecorded || has_wrong_range,
                });
            }
        }
    }

    findings.address_count = users.len();
    for (address, users) in users {
        if users.len() > 1 {
            findings.add_duplicate(address, users, restored);
        }
    }
    findings
}

impl AddressFindings {
    fn add_replacement(&mut self, host: &str, sandbox: &PodSandbox) {
        let of_host = self.to_replace.entry(host.to_owned()).or_default();
        if of_host.iter().all(|other| other.id != sandbox.id) {
            of_host.push(sandbox.clone());
        }
    }

    /// Leaves the address to one pod: preferably to the one that has it in the restored data, and
    /// otherwise to one that can't be restarted. A pod that has it in the restored data never gives
    /// way, so two such pods are only named.
    fn add_duplicate(
        &mut self,
        address: IpAddr,
        mut users: Vec<AddressUser<'_>>,
        restored: &RestoredAddresses,
    ) {
        let names = users
            .iter()
            .map(|user| describe_pod(user.host, user.sandbox));
        self.duplicates
            .push(format!("{address} ({})", list_some(names)));

        users.retain(|user| !user.is_at_fault);
        let is_matching = |user: &AddressUser<'_>| {
            let key = identify_sandbox(user.host, user.sandbox);
            let recorded = restored.matching.get(&key);
            recorded.is_some_and(|addresses| addresses.contains(&address))
        };
        users.sort_by_key(|user| (!is_matching(user), user.can_restart));
        for user in users.iter().skip(1) {
            if user.can_restart && !is_matching(user) {
                self.add_replacement(user.host, user.sandbox);
            }
        }
    }

    /// Finds the nodes that joined since the backup, and use another range than their pod CIDR.
    /// Such a node registers again after the restore, and gets any pod CIDR that is free.
    fn compare_ranges(&mut self, hosts: &[NodeSandboxes], taken: Timestamp) {
        let nodes = hosts.iter().filter_map(|host| host.node.as_ref());
        if nodes.flat_map(list_pod_cidrs).next().is_none() {
            return;
        }

        for host in hosts {
            let node = host.node.as_ref();
            let created = node.and_then(|node| node.metadata.creation_timestamp.as_ref());
            let used = list_local_addresses(host);
            if used.is_empty() || created.is_some_and(|time| time.0 <= taken) {
                continue;
            }

            let ranges = node.map(list_pod_cidrs).unwrap_or_default();
            let is_outside = |address: &IpAddr| !ranges.iter().any(|one| one.contains(address));
            if ranges.is_empty() {
                self.without_range.push(host.host.clone());
            } else if let Some(address) = used.into_iter().find(is_outside) {
                let ranges = list_some(ranges.iter().map(IpNet::to_string));
                let text = format!(
                    "the node now has the pod CIDR {ranges}, but its pod network still uses {address}"
                );
                self.wrong_ranges.insert(host.host.clone(), text);
            }
        }
    }
}

fn identify_sandbox(host: &str, sandbox: &PodSandbox) -> (String, String) {
    (host.to_owned(), sandbox.id.clone())
}

fn describe_pod(host: &str, sandbox: &PodSandbox) -> String {
    format!("{} on {host}", sandbox.label)
}

fn list_pod_cidrs(node: &Node) -> Vec<IpNet> {
    let specs = node.spec.iter();
    let ranges = specs.flat_map(|spec| spec.pod_cidrs.iter().flatten());
    ranges.filter_map(|range| range.parse().ok()).collect()
}

/// Returns the addresses of the host's bridge and pods. Returns none if the network plugin doesn't
/// take its addresses from the pod CIDR.
fn list_local_addresses(host: &NodeSandboxes) -> Vec<IpAddr> {
    let mut addresses = host.found.bridge.clone();
    for sandbox in &host.found.sandboxes {
        if sandbox.book != AddressBook::HostLocal {
            return Vec::new();
        }
        addresses.extend(&sandbox.addresses);
    }
    addresses
}

/// Lists the pods that run on the host with their own network, but whose sandbox was not found.
fn list_unknown(host: &NodeSandboxes, pods: &PodsByUid) -> Vec<String> {
    let sandboxes = &host.found.sandboxes;
    let running = host.found.running.iter();
    running
        .filter(|uid| sandboxes.iter().all(|sandbox| sandbox.pod_uid != **uid))
        .filter_map(|uid| host.find_pod(pods, uid))
        .filter(|pod| !pod.has_host_network)
        .map(|pod| format!("{} on {}", pod.label, host.host))
        .collect()
}
