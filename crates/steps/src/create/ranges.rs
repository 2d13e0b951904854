//! The address ranges of pods and services. They can't be changed after `kubeadm init`.

use kopsrun_facts::manifests::{ManifestText, NetworkAddOn};
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;
use std::net::IpAddr;

const PODS: &str = "`kube_pods_subnet`";
const SERVICES: &str = "`kube_service_addresses`";

#[derive(Debug, Clone, Copy)]
pub(super) struct AddressRange<'a> {
    /// The range as it was written, such as `10.244.0.0/16`.
    pub(super) text: &'a str,
    first: IpAddr,
    host_bits: u32,
}

/// Returns the address as a number, and its width in bits.
fn to_bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(v4) => (u128::from(v4.to_bits()), 32),
        IpAddr::V6(v6) => (v6.to_bits(), 128),
    }
}

impl<'a> AddressRange<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (first, length) = text.trim().split_once('/')?;
        let first = first.parse().ok()?;
        let host_bits = to_bits(first).1.checked_sub(length.parse().ok()?)?;
        Some(Self {
            text,
            first,
            host_bits,
        })
    }

    pub(super) fn contains(self, address: IpAddr) -> bool {
        let (first, width) = to_bits(self.first);
        let (address, address_width) = to_bits(address);
        width == address_width && (first ^ address).checked_shr(self.host_bits).unwrap_or(0) == 0
    }

    fn covers(self, other: Self) -> bool {
        self.contains(other.first) && self.host_bits >= other.host_bits
    }
}

/// Reads the ranges of pods, then those of services, from `networking` of kubeadm's configuration.
/// Each comes with the name of the variable that sets it.
pub(super) fn read_ranges(
    networking: &Json,
) -> Result<Vec<(&'static str, AddressRange<'_>)>, OperationError> {
    let mut ranges = Vec::new();
    for (key, variable) in [("podSubnet", PODS), ("serviceSubnet", SERVICES)] {
        for text in networking[key]
            .as_str()
            .into_iter()
            .flat_map(|all| all.split(','))
        {
            let range = AddressRange::parse(text).ok_or_else(|| {
                OperationError::new(format!(
                    "{variable} is '{text}', but must be a range such as 10.244.0.0/16"
                ))
            })?;
            ranges.push((variable, range));
        }
    }
    Ok(ranges)
}

pub(super) fn check_overlap(ranges: &[(&str, AddressRange<'_>)]) -> Result<(), OperationError> {
    for (index, (variable, range)) in ranges.iter().enumerate() {
        let overlaps = |other: AddressRange<'_>| other.covers(*range) || range.covers(other);
        if let Some((name, other)) = ranges[..index].iter().find(|(_, other)| overlaps(*other)) {
            let why = format!(
                "{variable} ({}) overlaps {name} ({})",
                range.text, other.text
            );
            return Err(
                OperationError::new(why).hint("choose ranges that have no address in common")
            );
        }
    }
    Ok(())
}

/// Refuses ranges of both IP families, because each node would need an address of both.
pub(super) fn refuse_dual_stack(ranges: &[(&str, AddressRange<'_>)]) -> Result<(), OperationError> {
    let is_mixed =
        |pair: &&[(&str, AddressRange<'_>)]| pair[0].1.first.is_ipv4() != pair[1].1.first.is_ipv4();
    ranges.windows(2).find(is_mixed).map_or(Ok(()), |pair| {
        let why = format!("the ranges {} and {} are of two IP families, and kopsrun creates no dual-stack network", pair[0].1.text, pair[1].1.text);
        Err(OperationError::new(why).hint(format!("give {PODS} and {SERVICES} one range each, of the same family")))
    })
}

/// Returns the ranges of the network add-on that are not within the pods' range. No node may have
/// an address in them either.
///
/// # Errors
/// The manifest of a network add-on has a range that doesn't fit the cluster's.
pub(super) fn check_add_on<'a>(
    ranges: &[(&str, AddressRange<'_>)],
    manifest: &'a ManifestText,
) -> Result<Vec<(&'static str, AddressRange<'a>)>, OperationError> {
    let mut others = Vec::new();
    for (add_on, text) in &manifest.pod_ranges {
        let Some(declared) = AddressRange::parse(text) else {
            continue;
        };

        let find = |variable| {
            let mut all = ranges.iter().copied();
            all.find(|(name, range)| {
                *name == variable && range.first.is_ipv4() == declared.first.is_ipv4()
            })
        };
        let Some((_, pods)) = find(PODS) else {
            continue;
        };

        let advise = |why: OperationError| {
            why.hint(format!(
                "in {}, replace {text} with {}",
                manifest.path.display(),
                pods.text
            ))
        };
        let differs = |name| {
            Err(advise(OperationError::new(format!(
                "{PODS} is {}, but {name}'s manifest has the range {text}",
                pods.text
            ))))
        };

        match add_on {
            // flannel doesn't start on a node whose pod range is outside flannel's network.
            NetworkAddOn::Flannel if !declared.covers(pods) => return differs("flannel"),
            // Calico's operator refuses a pool outside the cluster's range, and kube-proxy would
            // treat the pods of that pool as external clients.
            NetworkAddOn::Calico if !pods.covers(declared) => return differs("Calico"),
            NetworkAddOn::Cilium if !pods.covers(declared) => {
                let pool = ("Cilium's range for pods", declared);
                let services_and_pool: Vec<_> = find(SERVICES).into_iter().chain([pool]).collect();
                check_overlap(&services_and_pool).map_err(advise)?;
                others.push(pool);
            }
            _ => {}
        }
    }
    Ok(others)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::manifests::read_manifests;
    use serde_json::json;

    #[test]
    fn a_range_contains_addresses_of_its_family_only() {
        let contains = |range, address: &str| {
            Some(AddressRange::parse(range)?.contains(address.parse().expect("an address")))
        };
        assert_eq!(contains("10.96.0.0/12", "10.111.0.1"), Some(true));
        assert_eq!(contains("10.96.0.0/12", "10.112.0.1"), Some(false));
        assert_eq!(contains("::/0", "fd00::1"), Some(true));
        assert_eq!(contains("::/0", "10.0.0.1"), Some(false));
        assert_eq!(contains("10.0.0.0/33", "10.0.0.1"), None);
        assert_eq!(contains("10.0.0.0", "10.0.0.1"), None);
    }

    #[test]
    fn pods_and_services_share_no_address() {
        let is_accepted = |services: &str| {
            let networking = json!({ "podSubnet": "10.244.0.0/16", "serviceSubnet": services });
            check_overlap(&read_ranges(&networking).expect("ranges")).is_ok()
        };
        assert!(is_accepted("10.245.0.0/16"));
        assert!(!is_accepted("10.244.128.0/18") && !is_accepted("10.0.0.0/8"));
    }

    /// Returns the number of the add-on's additional ranges, or the message of the refusal.
    fn check_manifest(text: &str, pods: &str) -> Result<usize, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, text).expect("written");
        let manifests = read_manifests([&file.path().to_owned()]).expect("a manifest");
        let networking = json!({ "podSubnet": pods, "serviceSubnet": "10.96.0.0/12" });
        let checked = check_add_on(&read_ranges(&networking).expect("ranges"), &manifests[0]);
        checked
            .map(|others| others.len())
            .map_err(|why| why.message)
    }

    #[test]
    fn flannels_range_has_to_cover_the_pods() {
        let text =
            "kind: ConfigMap\ndata:\n  net-conf.json: |\n    {\"Network\": \"10.244.0.0/16\"}\n";
        let is_accepted = |pods| check_manifest(text, pods).is_ok();
        assert!(is_accepted("10.244.0.0/16") && is_accepted("10.244.0.0/18"));
        assert!(!is_accepted("10.50.0.0/16") && !is_accepted("10.244.0.0/15"));
    }

    #[test]
    fn calicos_pools_have_to_be_inside_the_pods_range() {
        for text in [
            "{kind: Installation, spec: {calicoNetwork: {ipPools: [{cidr: 192.168.0.0/16}]}}}",
            "{kind: List, items: [{kind: DaemonSet, spec: {template: {spec: {containers: [{env: [{name: CALICO_IPV4POOL_CIDR, value: 192.168.0.0/16}]}]}}}}]}",
        ] {
            assert_eq!(check_manifest(text, "192.168.0.0/15"), Ok(0));
            assert!(check_manifest(text, "10.244.0.0/16").is_err_and(|why| why.contains("Calico")));
        }
    }

    #[test]
    fn ciliums_pool_may_differ_but_not_contain_the_services() {
        let check = |mode: &str, pool: &str| {
            let text = format!(
                "{{kind: ConfigMap, data: {{ipam: {mode}, cluster-pool-ipv4-cidr: {pool}}}}}"
            );
            check_manifest(&text, "10.244.0.0/16")
        };
        assert!(
            check("cluster-pool", "10.0.0.0/8")
                .is_err_and(|why| why.contains("overlaps `kube_service_addresses`"))
        );
        assert_eq!(check("cluster-pool", "172.20.0.0/16"), Ok(1));
        assert_eq!(check("kubernetes", "10.0.0.0/8"), Ok(0));
    }
}
