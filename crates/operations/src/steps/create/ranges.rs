//! The address ranges of pods and services. They can't be changed once the cluster is begun.

use crate::engine::StepFailure;
use crate::facts::manifests::ManifestText;
use serde_json::Value as Json;
use std::net::IpAddr;

const PODS: &str = "kube_pods_subnet";

#[derive(Debug, Clone, Copy)]
pub(super) struct AddressRange<'a> {
    /// As it was written.
    pub(super) text: &'a str,
    first: IpAddr,
    host_bits: u32,
}

/// With the width of its family.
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
        let ((first, width), (address, own_width)) = (to_bits(self.first), to_bits(address));
        width == own_width && (first ^ address).checked_shr(self.host_bits).unwrap_or(0) == 0
    }

    fn covers(self, other: Self) -> bool {
        self.contains(other.first) && self.host_bits >= other.host_bits
    }
}

/// From `networking` of kubeadm's configuration: those of pods, then those of services, each with the variable that sets it.
pub(super) fn read_ranges(
    networking: &Json,
) -> Result<Vec<(&'static str, AddressRange<'_>)>, StepFailure> {
    let mut ranges = Vec::new();
    for (key, variable) in [
        ("podSubnet", PODS),
        ("serviceSubnet", "kube_service_addresses"),
    ] {
        for text in networking[key]
            .as_str()
            .into_iter()
            .flat_map(|all| all.split(','))
        {
            let range = AddressRange::parse(text).ok_or_else(|| {
                StepFailure::new(format!(
                    "`{variable}` is '{text}', but must be a range such as 10.244.0.0/16"
                ))
            })?;
            ranges.push((variable, range));
        }
    }
    Ok(ranges)
}

pub(super) fn check_overlap(ranges: &[(&str, AddressRange<'_>)]) -> Result<(), StepFailure> {
    for (index, (variable, range)) in ranges.iter().enumerate() {
        let overlaps = |other: AddressRange<'_>| other.covers(*range) || range.covers(other);
        if let Some((name, other)) = ranges[..index].iter().find(|(_, other)| overlaps(*other)) {
            let why = format!(
                "`{variable}` ({}) overlaps `{name}` ({})",
                range.text, other.text
            );
            return Err(StepFailure::new(why).hint("choose ranges that have no address in common"));
        }
    }
    Ok(())
}

/// flannel's manifest has a range of its own, and flannel doesn't start on a node outside it. Calico and Cilium need no such match.
pub(super) fn check_flannel(
    ranges: &[(&str, AddressRange<'_>)],
    manifest: &ManifestText,
) -> Result<(), StepFailure> {
    let Some(network) = &manifest.flannel_network else {
        return Ok(());
    };
    let is_pods = |one: &&(&str, AddressRange<'_>)| one.0 == PODS && one.1.first.is_ipv4();
    match (ranges.iter().find(is_pods), AddressRange::parse(network)) {
        (Some((_, pods)), Some(flannel)) if !flannel.covers(*pods) => {
            Err(StepFailure::new(format!(
                "`{PODS}` is {}, but flannel's manifest has the range {network}",
                pods.text
            ))
            .hint(format!(
                "in {}, set \"Network\": \"{}\"",
                manifest.path.display(),
                pods.text
            )))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::manifests::read_manifests;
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

    #[test]
    fn flannels_range_has_to_cover_the_pods() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let text =
            "kind: ConfigMap\ndata:\n  net-conf.json: |\n    {\"Network\": \"10.244.0.0/16\"}\n";
        std::fs::write(&file, text).expect("written");
        let manifests = read_manifests([&file.path().to_owned()]).expect("a manifest");
        let is_accepted = |pods: &str| {
            let networking = json!({ "podSubnet": pods });
            check_flannel(&read_ranges(&networking).expect("ranges"), &manifests[0]).is_ok()
        };
        assert!(is_accepted("10.244.0.0/16") && is_accepted("10.244.0.0/18"));
        assert!(!is_accepted("10.50.0.0/16") && !is_accepted("10.244.0.0/15"));
    }
}
