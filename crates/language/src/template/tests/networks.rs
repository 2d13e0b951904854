//! Tests of `ansible.utils` about addresses, and of `community.general` about names. What is no address is none of
//! these, and no error.

use super::{TestEntry, single_argument};
use crate::template::eval::EvalResult;
use crate::template::eval::args::CallArgs;
use crate::template::filters::NetworkAddress;
use crate::value::Value;

pub(super) const TESTS: &[TestEntry] = &[
    ("ip", |_, value, args| {
        args.none("ip").map(|()| network(value).is_some())
    }),
    ("ipv4", |_, value, args| {
        args.none("ipv4")
            .map(|()| network(value).is_some_and(|net| !net.v6))
    }),
    ("ipv6", |_, value, args| {
        args.none("ipv6")
            .map(|()| network(value).is_some_and(|net| net.v6))
    }),
    ("in_network", |_, value, args| {
        Ok(is_subnet(value, &single_argument("in_network", args)?))
    }),
    ("in_any_network", |_, value, args| {
        in_networks("in_any_network", value, args, |found| found > 0)
    }),
    ("in_one_network", |_, value, args| {
        in_networks("in_one_network", value, args, |found| found == 1)
    }),
    ("subnet_of", |_, value, args| {
        Ok(is_subnet(value, &single_argument("subnet_of", args)?))
    }),
    ("supernet_of", |_, value, args| {
        Ok(is_subnet(&single_argument("supernet_of", args)?, value))
    }),
    ("ip_address", |_, value, args| {
        of_address("ip_address", value, args, |_| true)
    }),
    ("ipv4_address", |_, value, args| {
        of_address("ipv4_address", value, args, |net| !net.v6)
    }),
    ("ipv6_address", |_, value, args| {
        of_address("ipv6_address", value, args, |net| net.v6)
    }),
    ("loopback", |_, value, args| {
        of_address("loopback", value, args, NetworkAddress::is_loopback)
    }),
    ("multicast", |_, value, args| {
        of_address("multicast", value, args, NetworkAddress::is_multicast)
    }),
    ("private", |_, value, args| {
        of_address("private", value, args, is_private)
    }),
    ("public", |_, value, args| {
        of_address("public", value, args, |net| {
            !is_private(net) && !net.is_within("100.64.0.0/10")
        })
    }),
    ("unspecified", |_, value, args| {
        of_address("unspecified", value, args, |net| net.value == 0)
    }),
    ("reserved", |_, value, args| {
        of_address("reserved", value, args, is_reserved)
    }),
    ("ipv4_netmask", |_, value, args| {
        mask("ipv4_netmask", value, args, |net| {
            net.highest() ^ net.hosts()
        })
    }),
    ("ipv4_hostmask", |_, value, args| {
        mask("ipv4_hostmask", value, args, NetworkAddress::hosts)
    }),
    ("ipv6_ipv4_mapped", |_, value, args| {
        of_address("ipv6_ipv4_mapped", value, args, |net| {
            net.v6 && net.value >> 32 == 0xffff
        })
    }),
    ("ipv6_sixtofour", |_, value, args| {
        of_address("ipv6_sixtofour", value, args, |net| {
            net.v6 && net.value >> 112 == 0x2002
        })
    }),
    ("ipv6_teredo", |_, value, args| {
        of_address("ipv6_teredo", value, args, |net| {
            net.v6 && net.value >> 96 == 0x2001_0000
        })
    }),
    ("mac", |_, value, args| {
        args.none("mac")?;
        Ok(value.as_str().is_some_and(is_mac))
    }),
    ("fqdn_valid", |_, value, args| {
        let [labels, underscores] = args.bind("fqdn_valid", ["min_labels", "allow_underscores"])?;
        let least = labels.and_then(|labels| labels.as_int()).unwrap_or(1);
        let underscores = underscores.is_some_and(|allow| allow.truthy());
        Ok(value
            .as_str()
            .is_some_and(|name| is_domain(name, least, underscores)))
    }),
];

/// A network, written by its first address; a single address is one of one.
fn network(value: &Value) -> Option<NetworkAddress> {
    NetworkAddress::parse_strict(value.as_str()?)
}

fn is_subnet(inner: &Value, outer: &Value) -> bool {
    let both = network(inner).zip(network(outer));
    both.is_some_and(|(inner, outer)| outer.contains(inner))
}

/// `is_private` of Python's `ipaddress`, since the fix of CVE-2024-4032. The shared address space is neither private nor global there.
fn is_private(net: NetworkAddress) -> bool {
    if net.is_within("::ffff:0:0/96") {
        return is_private(NetworkAddress::of_number(
            net.value & u128::from(u32::MAX),
            false,
        ));
    }
    !net.is_global() && !net.is_within("100.64.0.0/10")
}

fn in_networks(
    what: &str,
    value: &Value,
    args: CallArgs,
    holds: fn(usize) -> bool,
) -> EvalResult<bool> {
    let networks = single_argument(what, args)?.iterate()?;
    let around = networks.iter().filter(|outer| is_subnet(value, outer));
    Ok(holds(around.count()))
}

fn of_address(
    what: &str,
    value: &Value,
    args: CallArgs,
    is: fn(NetworkAddress) -> bool,
) -> EvalResult<bool> {
    args.none(what)?;
    Ok(network(value).filter(|net| !net.sized).is_some_and(is))
}

/// Kept free by the Internet's registry.
fn is_reserved(net: NetworkAddress) -> bool {
    if !net.v6 {
        return net.value >> 28 == 0xf;
    }
    !net.is_within("2000::/3 fc00::/7 fe80::/9 ff00::/8")
}

/// The collection tries a mask on the network 10.0.0.0, so it takes none that is shorter than 7 bits.
fn mask(
    what: &str,
    value: &Value,
    args: CallArgs,
    mask_of: fn(NetworkAddress) -> u128,
) -> EvalResult<bool> {
    args.none(what)?;
    let text = value.to_text();
    let net = NetworkAddress::parse_strict(&format!("10.0.0.0/{text}"));
    Ok(net.is_some_and(|net| net.show(mask_of(net)) == text))
}

/// Six bytes with colons or dashes between, or three words with dots.
fn is_mac(text: &str) -> bool {
    let parts = |separators: &[char], count: usize, width: usize| {
        let parts: Vec<&str> = text.split(separators).collect();
        parts.len() == count
            && parts.iter().all(|part| {
                part.len() == width && part.bytes().all(|byte| byte.is_ascii_hexdigit())
            })
    };
    let bare = text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    bare || parts(&[':', '-'], 6, 2) || parts(&['.'], 3, 4)
}

/// A name of labels of letters, digits and hyphens.
fn is_domain(name: &str, least: i64, underscores: bool) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let labels: Vec<&str> = name.split('.').collect();
    let label = |label: &&str| {
        !label.is_empty()
            && label.len() <= 63
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| {
                byte.is_ascii_alphanumeric() || byte == b'-' || (underscores && byte == b'_')
            })
    };
    name.len() <= 253
        && labels.iter().all(label)
        && i64::try_from(labels.len()).is_ok_and(|count| count >= least)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Not among the cases that are compared with Ansible: there the answer depends on the patch level of its Python.
    #[test]
    fn private_addresses_are_those_of_a_patched_python() {
        for (address, expected) in [
            ("192.0.0.100", true),
            ("192.0.0.9", false),
            ("2001:3::1", false),
            ("2002::1", true),
            ("64:ff9b:1::1", true),
        ] {
            let net = NetworkAddress::parse_strict(address).expect("an address");
            assert_eq!(is_private(net), expected, "{address}");
        }
    }
}
