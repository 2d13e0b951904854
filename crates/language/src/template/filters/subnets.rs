//! Filters of `ansible.utils` that count and compare addresses in networks, and those of hardware addresses.

use super::network::{NO, invalid_address, number_text, query_text, whole_argument};
use super::text::with_trust_of;
use super::{FilterEntry, NetworkAddress, filter};
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, int_of, require_argument, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::value::Value;
use num_bigint::{BigInt, Sign};

pub(super) const FILTERS: &[FilterEntry] = &[
    filter(
        "nthhost",
        nthhost,
        ("'10.0.0.0/24' | ansible.utils.nthhost(5)", "'10.0.0.5'"),
    ),
    filter(
        "network_in_usable",
        |_, value, args| test_containment("network_in_usable", value, args, true),
        (
            "'10.0.0.0/24' | ansible.utils.network_in_usable('10.0.0.255')",
            "False",
        ),
    ),
    filter(
        "network_in_network",
        |_, value, args| test_containment("network_in_network", value, args, false),
        (
            "'10.0.0.0/24' | ansible.utils.network_in_network('10.0.0.255')",
            "True",
        ),
    ),
    filter(
        "next_nth_usable",
        |_, value, args| neighbour_subnet("next_nth_usable", value, args, 1),
        (
            "'10.0.0.9/24' | ansible.utils.next_nth_usable(2)",
            "'10.0.0.11'",
        ),
    ),
    filter(
        "previous_nth_usable",
        |_, value, args| neighbour_subnet("previous_nth_usable", value, args, -1),
        (
            "'10.0.0.9/24' | ansible.utils.previous_nth_usable(2)",
            "'10.0.0.7'",
        ),
    ),
    filter(
        "usable_range",
        usable_range,
        (
            "'10.0.0.0/31' | ansible.utils.usable_range",
            "{'usable_ips': ['10.0.0.0', '10.0.0.1'], 'number_of_ips': 2}",
        ),
    ),
    filter(
        "reduce_on_network",
        reduce_on_network,
        (
            "['10.0.0.1', '10.1.0.1'] | ansible.utils.reduce_on_network('10.0.0.0/24')",
            "['10.0.0.1']",
        ),
    ),
    filter(
        "cidr_merge",
        cidr_merge,
        (
            "['10.0.0.0/25', '10.0.0.128/25'] | ansible.utils.cidr_merge",
            "['10.0.0.0/24']",
        ),
    ),
    filter(
        "ip4_hex",
        ip4_hex,
        ("'192.168.1.5' | ansible.utils.ip4_hex", "'c0a80105'"),
    ),
    filter(
        "ipv6form",
        ipv6form,
        (
            "'fe80::1' | ansible.utils.ipv6form('expand')",
            "'fe80:0000:0000:0000:0000:0000:0000:0001'",
        ),
    ),
    filter(
        "ipcut",
        ipcut,
        ("'10.2.3.4' | ansible.utils.ipcut(16)", "'10.2'"),
    ),
    filter(
        "hwaddr",
        hwaddr,
        (
            "'52:54:00:12:34:56' | ansible.utils.hwaddr('cisco')",
            "'5254.0012.3456'",
        ),
    ),
    filter(
        "macaddr",
        hwaddr,
        (
            "'52:54:00:12:34:56' | ansible.utils.macaddr('bare')",
            "'525400123456'",
        ),
    ),
    filter(
        "slaac",
        slaac,
        (
            "'fdcf:1894:23b5:d38c::/64' | ansible.utils.slaac('c2:31:b3:83:bf:2b')",
            "'fdcf:1894:23b5:d38c:c031:b3ff:fe83:bf2b'",
        ),
    ),
];

/// Most addresses that are listed one by one.
const MAX_LISTED: u128 = 1 << 20;

fn nthhost(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [number] = args.bind("nthhost", ["query"])?;
    let number = query_text(number)?.trim().parse::<BigInt>();
    let (Some(net), Ok(number)) = (NetworkAddress::of_value(value), number) else {
        return Ok(NO);
    };
    match net.nth(&number) {
        Some(at) => Ok(with_trust_of(value, net.show(at))),
        None if number > BigInt::ZERO => Ok(NO),
        None => Err(TemplateError::new(
            "index out range for address range size!",
        )),
    }
}

/// The first and the last number of a network, or of what machines can have of it. As in the collection, a network without a
/// broadcast address ends where it begins, and what is no address is 0.
fn span(value: &Value, usable: bool) -> (u128, u128) {
    let Some(net) = NetworkAddress::of_value(value) else {
        return (0, 0);
    };
    match net.usable() {
        Some(span) if usable => span,
        _ if net.host_bits() > 1 => (net.network(), net.last()),
        _ => (net.network(), net.network()),
    }
}

fn contains_network(outer: &Value, inner: &Value, usable: bool) -> bool {
    let (outer, inner) = (span(outer, usable), span(inner, false));
    outer.0 <= inner.0 && inner.1 <= outer.1
}

fn test_containment(what: &str, value: &Value, args: CallArgs, usable: bool) -> EvalResult {
    let [inner] = args.bind(what, ["test"])?;
    let inner = Value::from(text_of(&require_argument(what, "test", inner)?)?);
    Ok(Value::Bool(contains_network(value, &inner, usable)))
}

fn neighbour_subnet(what: &str, value: &Value, args: CallArgs, sign: i64) -> EvalResult {
    let [offset] = args.bind(what, ["offset"])?;
    let offset = whole_argument(what, "offset", offset)?;
    let Some(net) = NetworkAddress::of_value(value) else {
        return Ok(NO);
    };
    let Some((first, last)) = net.usable() else {
        return Ok(Value::None);
    };
    let found = u128::try_from(offset * sign + net.value).ok();
    let found = found.filter(|at| (first..=last).contains(at));
    Ok(found.map_or(Value::None, |at| with_trust_of(value, number_text(at))))
}

/// A list of the collection's arguments: text is split at commas.
fn list_argument(value: &Value) -> EvalResult<Vec<Value>> {
    let texts: Vec<String> = match value.as_str() {
        Some(text) => text.split(',').map(str::to_owned).collect(),
        None => value
            .iterate()?
            .iter()
            .map(text_of)
            .collect::<Result<_, _>>()?,
    };
    Ok(texts
        .into_iter()
        .map(|text| with_trust_of(value, text))
        .collect())
}

fn usable_range(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    args.none("usable_range")?;
    let text = text_of(value)?;
    let Some(net) = NetworkAddress::parse_strict(&text) else {
        return Err(TemplateError::new(format!(
            "usable_range: '{text}' isn't a network, or has host bits set"
        )));
    };
    if net.hosts() >= MAX_LISTED {
        return Err(TemplateError::new(format!(
            "usable_range: {text} has too many addresses to list them"
        )));
    }
    let listed = (net.network()..=net.last()).map(|at| with_trust_of(value, net.show(at)));
    let count = Value::integer(BigInt::from(net.hosts()) + 1);
    Ok(Value::record([
        ("usable_ips", Value::list(listed.collect())),
        ("number_of_ips", count),
    ]))
}

fn reduce_on_network(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [network] = args.bind("reduce_on_network", ["network"])?;
    let network = require_argument("reduce_on_network", "network", network)?;
    let network = Value::from(text_of(&network)?);
    let mut kept = list_argument(value)?;
    kept.retain(|item| contains_network(&network, item, false));
    Ok(Value::list(kept))
}

fn cidr_merge(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [action] = args.bind("cidr_merge", ["action"])?;
    let action = action.map_or_else(|| Ok("merge".to_owned()), |action| text_of(&action))?;
    let mut nets = Vec::new();
    for item in list_argument(value)? {
        let net = NetworkAddress::parse(&item.to_text());
        let shown = item.repr();
        nets.push(
            net.ok_or_else(|| TemplateError::new(format!("cidr_merge: {shown} isn't an address")))?,
        );
    }
    let sized = |net: &NetworkAddress| with_trust_of(value, net.cidr());
    match action.as_str() {
        "merge" => Ok(Value::list(
            merge_networks(nets).iter().map(sized).collect(),
        )),
        "span" => Ok(match spanning_network(&nets)? {
            Some(net) => sized(&net),
            None => Value::None,
        }),
        other => Err(
            TemplateError::new(format!("cidr_merge: invalid action '{other}'"))
                .hint("Known: merge, span."),
        ),
    }
}

/// The fewest networks with the same addresses, in order.
fn merge_networks(mut nets: Vec<NetworkAddress>) -> Vec<NetworkAddress> {
    nets.sort_by_key(|net| (net.v6, net.network(), net.prefix));
    let mut kept: Vec<NetworkAddress> = Vec::new();
    for &net in &nets {
        if kept.last().is_some_and(|last| last.contains(net)) {
            continue;
        }
        kept.push(net.subnet());
        // Two halves make a whole, and so on.
        while let [.., one, other] = kept.as_slice() {
            let wider = NetworkAddress {
                prefix: one.prefix.saturating_sub(1),
                ..*one
            };
            let halves = one.v6 == other.v6
                && one.prefix == other.prefix
                && one.prefix > 0
                && one.value == wider.network()
                && other.value == one.last().wrapping_add(1);
            if !halves {
                break;
            }
            kept.truncate(kept.len() - 2);
            kept.push(wider);
        }
    }
    // netaddr gives a network that touches no other back as it was written, with its host bits.
    let touch = |low: &NetworkAddress, high: &NetworkAddress| {
        low.v6 == high.v6 && high.network() <= low.last().saturating_add(1)
    };
    let as_written = |(at, net): (usize, &NetworkAddress)| {
        let first = nets.partition_point(|one| (one.v6, one.network()) < (net.v6, net.network()));
        let has_neighbour = nets.get(first + 1).is_some_and(|next| touch(net, next))
            || kept[..at].last().is_some_and(|before| touch(before, net));
        if has_neighbour { *net } else { nets[first] }
    };
    kept.iter().enumerate().map(as_written).collect()
}

/// netaddr's `spanning_cidr`: the last network, widened until it begins no later than the first.
fn spanning_network(nets: &[NetworkAddress]) -> EvalResult<Option<NetworkAddress>> {
    let Some(first) = nets.first() else {
        return Ok(None);
    };
    if nets.iter().any(|net| net.v6 != first.v6) {
        return Err(TemplateError::new(
            "cidr_merge: IPv4 and IPv6 addresses can't be merged into one network",
        ));
    }
    if nets.len() == 1 {
        return Ok(Some(*first));
    }
    let lowest = nets.iter().map(|net| net.network()).min().unwrap_or(0);
    let last = nets.iter().max_by_key(|net| (net.network(), net.prefix));
    let mut wide = *last.unwrap_or(first);
    wide.value = wide.last();
    while wide.prefix > 0 && wide.value > lowest {
        wide.prefix -= 1;
        wide = wide.subnet();
    }
    Ok(Some(wide))
}

fn ip4_hex(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [delimiter] = args.bind("ip4_hex", ["delimiter"])?;
    let delimiter = delimiter.map_or_else(|| Ok(String::new()), |text| text_of(&text))?;
    let net = single(value)?;
    if net.v6 {
        return Err(invalid_address(value));
    }
    let digits: Vec<String> = net
        .v4()
        .octets()
        .iter()
        .map(|octet| format!("{octet:02x}"))
        .collect();
    Ok(with_trust_of(value, digits.join(&delimiter)))
}

/// One address, without a size.
fn single(value: &Value) -> EvalResult<NetworkAddress> {
    NetworkAddress::parse(&value.to_text())
        .filter(|net| !net.sized)
        .ok_or_else(|| invalid_address(value))
}

/// The eight groups of an address of version 6.
fn groups(value: u128) -> [u16; 8] {
    std::net::Ipv6Addr::from(value).segments()
}

fn ipv6form(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [format] = args.bind("ipv6form", ["format"])?;
    let format = text_of(&require_argument("ipv6form", "format", format)?)?;
    let net = single(value)?;
    let joined = |show: fn(&u16) -> String| {
        let groups: Vec<String> = groups(net.value).iter().map(show).collect();
        groups.join(":")
    };
    Ok(match format.as_str() {
        "x509" if !net.v6 => return Err(invalid_address(value)),
        "expand" | "compress" if !net.v6 => with_trust_of(value, net.address()),
        "expand" => with_trust_of(value, joined(|group| format!("{group:04x}"))),
        "x509" => with_trust_of(value, joined(|group| format!("{group:x}"))),
        "compress" => with_trust_of(value, std::net::Ipv6Addr::from(net.value).to_string()),
        other => {
            return Err(TemplateError::new(format!(
                "You must pass valid format; {other} is not a valid format"
            ))
            .hint("Known: compress, expand, x509."));
        }
    })
}

/// The first bits of an address, or its last ones when negative.
fn ipcut(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [amount] = args.bind("ipcut", ["amount"])?;
    let amount = int_of("amount", &require_argument("ipcut", "amount", amount)?)?;
    let net = single(value)?;
    let width = if net.v6 { 128 } else { 32 };
    let bits = format!("{:0width$b}", net.value);
    let count = usize::try_from(amount.unsigned_abs())
        .unwrap_or(width)
        .min(width);
    let part = if amount < 0 {
        &bits[width - count..]
    } else {
        &bits[..count]
    };
    let group = if net.v6 { 16 } else { 8 };
    let groups = part.as_bytes().chunks(group).map(|digits| {
        let number = digits
            .iter()
            .fold(0u32, |number, digit| number * 2 + u32::from(digit - b'0'));
        if net.v6 {
            format!("{number:x}")
        } else {
            number.to_string()
        }
    });
    let groups: Vec<String> = groups.collect();
    Ok(with_trust_of(
        value,
        groups.join(if net.v6 { ":" } else { "." }),
    ))
}

/// netaddr's `EUI`: a hardware address of six or eight bytes, in groups, bare, or as a number.
fn mac(text: &str) -> Option<Vec<u8>> {
    let separator = text.chars().find(|c| matches!(c, ':' | '-' | '.'));
    let parts: Vec<&str> = text.split(separator.unwrap_or(':')).collect();
    let widths = match (parts.len(), separator) {
        (6 | 8, Some(':' | '-')) => 1..=2,
        (3 | 4, _) => 1..=4,
        (2, Some(':' | '-')) => 5..=6,
        (1, _) if matches!(text.len(), 11 | 12) => 11..=12,
        (1, _) if text.len() == 16 => 16..=16,
        _ => {
            let number: u64 = text.parse().ok()?;
            let unused = if number >> 48 == 0 { 2 } else { 0 };
            return Some(number.to_be_bytes()[unused..].to_vec());
        }
    };
    let width = *widths.end();
    let pad = |part: &&str| {
        widths
            .contains(&part.len())
            .then(|| format!("{part:0>width$}"))
    };
    hex::decode(parts.iter().map(pad).collect::<Option<String>>()?).ok()
}

fn hwaddr(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [query, _alias] = args.bind("hwaddr", ["query", "alias"])?;
    let (text, query) = (text_of(value)?, query_text(query)?);
    let bytes = match (mac(&text), query.as_str()) {
        (Some(bytes), "" | "bool" | "int") => bytes,
        // The ways of writing are those of six bytes.
        (Some(bytes), _) if bytes.len() == 6 => bytes,
        (None, "" | "bool") => return Ok(Value::None),
        _ => {
            let message = format!("hwaddr: not a hardware address: {text}");
            return Err(TemplateError::new(message));
        }
    };
    let words = |size: usize, separator: &str| {
        let words: Vec<String> = bytes.chunks(size).map(hex::encode).collect();
        words.join(separator)
    };
    let text = match query.as_str() {
        "" => text,
        "bool" => return Ok(Value::Bool(true)),
        "int" => return Ok(Value::integer(BigInt::from_bytes_be(Sign::Plus, &bytes))),
        "bare" => words(1, "").to_uppercase(),
        "cisco" => words(2, "."),
        "eui48" | "win" => words(1, "-").to_uppercase(),
        "linux" => words(1, ":"),
        "unix" => {
            let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:x}")).collect();
            digits.join(":")
        }
        "pgsql" | "postgresql" | "psql" => words(3, ":"),
        other => {
            return Err(
                TemplateError::new(format!("hwaddr: unknown filter type: {other}"))
                    .hint("Known: bare, bool, int, cisco, eui48, win, linux, unix, pgsql."),
            );
        }
    };
    Ok(with_trust_of(value, text))
}

/// The address that a machine gives itself from its hardware address (RFC 4291, appendix A).
fn slaac(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [query] = args.bind("slaac", ["query"])?;
    let net = NetworkAddress::of_value(value).filter(|net| net.v6);
    let (Some(net), Some(mut bytes)) = (net, mac(&query_text(query)?)) else {
        return Ok(NO);
    };
    if bytes.len() == 6 {
        bytes = [&bytes[..3], &[0xff, 0xfe], &bytes[3..]].concat();
    }
    bytes[0] ^= 2;
    let own = bytes
        .iter()
        .fold(0, |own, byte| own << 8 | u128::from(*byte));
    let at = net.network().checked_add(own);
    Ok(at.map_or(NO, |at| with_trust_of(value, net.show(at))))
}
