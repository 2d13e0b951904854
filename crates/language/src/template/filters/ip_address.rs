//! IP addresses and networks. The filters of `ansible.utils` read them with the library netaddr, its tests with Python's `ipaddress`.

use crate::value::Value;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// IANA's registries of special addresses: those that aren't reachable from everywhere.
const NOT_GLOBAL: &str = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 \
    192.168.0.0/16 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 \
    ::/127 ::ffff:0:0/96 64:ff9b:1::/48 100::/64 2001::/23 2001:db8::/32 2002::/16 fc00::/7 fe80::/10";

/// The exceptions in them.
const GLOBAL: &str = "192.0.0.9 192.0.0.10 2001:1::1 2001:1::2 2001:3::/32 2001:4:112::/48 2001:20::/28 2001:30::/28";

/// An address with the size of its network.
#[derive(Clone, Copy)]
pub struct NetworkAddress {
    pub value: u128,
    pub v6: bool,
    pub prefix: u32,
    /// Written with `/`.
    pub sized: bool,
}

impl NetworkAddress {
    /// An address, or one with a prefix, a netmask or a hostmask: netaddr's `IPNetwork`.
    pub fn parse(text: &str) -> Option<Self> {
        if let Some((address, size)) = text.split_once('/') {
            let address = Self::parse(address)?;
            let prefix = size.trim().parse().ok().or_else(|| {
                let mask = Self::parse(size).filter(|mask| mask.v6 == address.v6 && !mask.sized);
                mask?.mask_prefix()
            });
            return address.with_prefix(prefix?);
        }
        Some(match text.parse().ok()? {
            IpAddr::V4(address) => Self::of_number(u32::from(address).into(), false),
            IpAddr::V6(address) => Self::of_number(address.into(), true),
        })
    }

    /// Python's `ipaddress.ip_network`: a network is written by its first address, and IPv6 may name an interface.
    pub fn parse_strict(text: &str) -> Option<Self> {
        let (address, size) = text.split_at(text.find('/').unwrap_or(text.len()));
        let (address, size_letters) = match address.split_once('%') {
            Some((address, scope)) if address.contains(':') && !scope.is_empty() => (address, "/"),
            _ => (address, "/."),
        };
        let is_size = size
            .chars()
            .all(|c| c.is_ascii_digit() || size_letters.contains(c));
        Self::parse(&format!("{address}{size}")).filter(|net| is_size && net.value == net.network())
    }

    /// What `ipaddr` takes: also a number in the place of the address. With `v6` a small number alone is IPv6 too.
    pub fn of_text(text: &str, v6: bool) -> Option<Self> {
        if text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Some(Self::of_number(text.parse().ok()?, v6));
        }
        Self::parse(text).or_else(|| {
            let (number, prefix) = text.split_once('/')?;
            let prefix: u32 = prefix.trim().parse().ok()?;
            Self::of_number(number.trim().parse().ok()?, prefix > 32).with_prefix(prefix)
        })
    }

    /// The same of a value that the collection turns into text first.
    pub fn of_value(value: &Value) -> Option<Self> {
        Self::of_text(&value.to_text(), false)
    }

    pub fn of_number(value: u128, v6: bool) -> Self {
        let v6 = v6 || value > u128::from(u32::MAX);
        Self {
            value,
            v6,
            prefix: if v6 { 128 } else { 32 },
            sized: false,
        }
    }

    pub fn with_prefix(self, prefix: u32) -> Option<Self> {
        (prefix <= self.bits()).then_some(Self {
            prefix,
            sized: true,
            ..self
        })
    }

    /// The address without its network.
    pub fn ip(self) -> Self {
        Self::of_number(self.value, self.v6)
    }

    /// The network without the address.
    pub fn subnet(self) -> Self {
        Self {
            value: self.network(),
            ..self
        }
    }

    /// The last address of its version.
    pub fn highest(self) -> u128 {
        u128::MAX >> (128 - self.bits())
    }

    /// The prefix that this address stands for as a netmask, or else as a hostmask.
    pub fn mask_prefix(self) -> Option<u32> {
        let mut hosts = [self.value ^ self.highest(), self.value].into_iter();
        let hosts = hosts.find(|hosts| hosts & hosts.wrapping_add(1) == 0)?;
        Some(self.bits() - hosts.count_ones())
    }

    pub fn bits(self) -> u32 {
        if self.v6 { 128 } else { 32 }
    }

    pub fn host_bits(self) -> u32 {
        self.bits() - self.prefix
    }

    pub fn hosts(self) -> u128 {
        1u128
            .checked_shl(self.host_bits())
            .map_or(u128::MAX, |size| size - 1)
    }

    pub fn network(self) -> u128 {
        self.value & !self.hosts()
    }

    pub fn last(self) -> u128 {
        self.network() | self.hosts()
    }

    /// An address of the same version, as C's `inet_ntop` writes it.
    pub fn show(self, value: u128) -> String {
        match u32::try_from(value) {
            Ok(small) if !self.v6 => Ipv4Addr::from(small).to_string(),
            Ok(small) if small > 0xffff => format!("::{}", Ipv4Addr::from(small)),
            _ => Ipv6Addr::from(value).to_string(),
        }
    }

    pub fn address(self) -> String {
        self.show(self.value)
    }

    /// `address/prefix`.
    pub fn cidr(self) -> String {
        format!("{}/{}", self.address(), self.prefix)
    }

    pub fn contains(self, other: Self) -> bool {
        self.v6 == other.v6
            && self.prefix <= other.prefix
            && (self.network()..=self.last()).contains(&other.value)
    }

    /// Written as a network: with a size, and its first address.
    pub fn is_network(self) -> bool {
        self.host_bits() > 0 && self.value == self.network()
    }

    /// One of the addresses that a machine can have; every one does in a network of two.
    pub fn is_host(self) -> bool {
        self.host_bits() <= 1 || self.value != self.network()
    }

    /// The first and last addresses that machines can have; None in a network of one.
    pub fn usable(self) -> Option<(u128, u128)> {
        match self.host_bits() {
            0 => None,
            1 => Some((self.network(), self.last())),
            _ => Some((self.network() + 1, self.last() - 1)),
        }
    }

    pub fn v4(self) -> Ipv4Addr {
        Ipv4Addr::from(u32::try_from(self.value).unwrap_or(0))
    }

    /// True when it lies in one of some networks, with spaces between them.
    pub fn is_within(self, networks: &str) -> bool {
        let mut networks = networks.split_whitespace().filter_map(Self::parse);
        networks.any(|network| network.contains(self))
    }

    pub fn is_loopback(self) -> bool {
        self.ip().is_within("127.0.0.0/8 ::1")
    }

    pub fn is_multicast(self) -> bool {
        self.is_within("224.0.0.0/4 ff00::/8")
    }

    /// Reachable from everywhere.
    pub fn is_global(self) -> bool {
        !self.ip().is_within(NOT_GLOBAL) || self.ip().is_within(GLOBAL)
    }

    /// The address with an index in the network, from its end when negative.
    pub fn nth(self, index: &num_bigint::BigInt) -> Option<u128> {
        let at = match index.sign() {
            num_bigint::Sign::Minus => index + self.last() + 1_u32,
            _ => index + self.network(),
        };
        let at = u128::try_from(at).ok();
        at.filter(|at| (self.network()..=self.last()).contains(at))
    }
}
