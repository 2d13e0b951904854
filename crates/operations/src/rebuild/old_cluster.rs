//! Checks that the cluster of a backup set no longer runs. Two clusters with the same keys would
//! both run its jobs and use its volumes.

use super::kept_workers::KeptWorkers;
use super::set_contents::SetContents;
use kopsrun_cluster::kube::PORT;
use kopsrun_cluster::machine::layout::KUBEADM_PKI;
use kopsrun_facts::node;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_facts::urls;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_steps::create::ClusterPresence;
use std::collections::BTreeSet;
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, X509Certificate};

const ETCD_PORT: u16 = 2379;

/// Refuses if an old address or an API endpoint serves a certificate that a CA of the set signed.
/// The probes start from the new control-plane machines and, unless `isolated`, the controller.
/// Each living worker asks the server that its kubelet uses.
pub(super) fn require_silence(
    site: &ClusterSite,
    spec: &ClusterSpec,
    contents: &SetContents,
    presence: &ClusterPresence,
    kept: &KeptWorkers,
    isolated: bool,
    state: &ClusterState,
) -> PlanResult<()> {
    let authorities = ["ca.crt", "etcd/ca.crt"].map(|name| {
        contents
            .unpacked
            .files
            .get(&format!("{KUBEADM_PKI}/{name}"))
    });
    let find_evidence = |from: &str, address: &str, port: u16, served: Option<&[u8]>| {
        let served = served?;
        let mut authorities = authorities.iter().flatten();
        let is_old_cluster = authorities.any(|ca| is_signed_by(served, ca.content.expose()));
        is_old_cluster.then(|| format!("{from} reaches it at {}:{port}", urls::url_host(address)))
    };

    let ports = list_ports(site, spec, contents, presence);
    let mut probes = Vec::new();
    for host in &spec.control_plane_hosts {
        for (address, port) in &ports {
            let served = state.host(host).certificate_of_server(address, *port);
            probes.push(served.map(|served| find_evidence(host, address, *port, served)));
        }
    }
    // Once the rebuild has begun, a worker's server may be the new control plane.
    if *presence == ClusterPresence::Absent {
        for route in &kept.living {
            if let Some((address, port)) = &route.kubelet {
                let host = &route.host;
                let served = state.host(host).certificate_of_server(address, *port);
                probes.push(served.map(|served| find_evidence(host, address, *port, served)));
            }
        }
    }

    if !isolated {
        for (address, port) in &ports {
            let served = state.certificate_of_server(address, *port);
            probes
                .push(served.map(|served| find_evidence("the controller", address, *port, served)));
        }
    }
    let Some(evidence) = collect_all(probes)?.into_iter().flatten().next() else {
        return Ok(());
    };

    Err(OperationError::new(format!(
        "the cluster of {} is still running: {evidence}",
        contents.set.manifest.set
    ))
    .hint("to replace it, power its machines off first")
    .hint(suggest_command(
        "for a test, use --isolated on machines that can't reach it, or a lab",
        "kopsrun backup drill --depth cluster",
    ))
    .hint(suggest_command(
        "to repair it instead, with its own inventory",
        "kopsrun recover -i FILE",
    ))
    .into())
}

/// Returns the addresses and ports at which the old API servers and etcd members could answer.
fn list_ports(
    site: &ClusterSite,
    spec: &ClusterSpec,
    contents: &SetContents,
    presence: &ClusterPresence,
) -> BTreeSet<(String, u16)> {
    let old = &contents.cluster;
    let api_port = old
        .command
        .flag("secure-port")
        .and_then(|port| port.parse().ok());
    let mut all = BTreeSet::new();
    for address in &old.addresses {
        all.insert((address.clone(), api_port.unwrap_or(PORT)));
        if !old.has_external_etcd() {
            all.insert((address.clone(), ETCD_PORT));
        }
    }

    match presence {
        ClusterPresence::Absent => {
            let new = spec.endpoint.host_and_port();
            let endpoints = old.endpoint().into_iter().chain([new.as_str()]);
            all.extend(endpoints.filter_map(urls::host_and_port));
        }
        // The rebuild has begun, so the endpoints and the addresses of the new machines may already
        // lead to the rebuilt cluster.
        _ => {
            let hosts = spec.hosts();
            let new_addresses: Vec<_> = hosts
                .iter()
                .filter_map(|host| node::address(site, host))
                .collect();
            all.retain(|(address, _)| !new_addresses.contains(address));
        }
    }
    all
}

/// Returns true if one of the CAs in the PEM text `authorities` signed the certificate `der`.
fn is_signed_by(der: &[u8], authorities: &[u8]) -> bool {
    let Ok((_, shown)) = X509Certificate::from_der(der) else {
        return false;
    };
    let mut blocks = Pem::iter_from_buffer(authorities).map_while(Result::ok);
    blocks.any(|block| {
        let ca = block.parse_x509();
        ca.is_ok_and(|ca| shown.verify_signature(Some(ca.public_key())).is_ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_cluster_at_an_old_address_is_not_the_old_cluster() {
        let make = || {
            rcgen::generate_simple_self_signed(["kubernetes".to_owned()])
                .expect("made")
                .cert
        };
        let ours = make();
        let other = make();
        assert!(is_signed_by(ours.der(), ours.pem().as_bytes()));
        assert!(!is_signed_by(other.der(), ours.pem().as_bytes()));
    }
}
