//! Filters of IP addresses and networks, as in the collection `ansible.utils`.

use super::text::with_trust_of;
use super::{FilterEntry, NetworkAddress, filter};
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, optional_int, require_argument, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::value::Value;
use num_bigint::BigInt;

pub(super) const FILTERS: &[FilterEntry] = &[
    filter(
        "ipaddr",
        ipaddr,
        ("'192.168.1.5/24' | ipaddr('network')", "'192.168.1.0'"),
    ),
    filter("ipv4", ipv4, ("['10.0.0.1', '::1'] | ipv4", "['10.0.0.1']")),
    filter("ipv6", ipv6, ("['10.0.0.1', '::1'] | ipv6", "['::1']")),
    filter("ipwrap", ipwrap, ("'fe80::1' | ipwrap", "'[fe80::1]'")),
    filter(
        "ipsubnet",
        ipsubnet,
        ("'10.0.0.0/8' | ipsubnet(16, 1)", "'10.1.0.0/16'"),
    ),
    filter("ipmath", ipmath, ("'10.0.0.1' | ipmath(5)", "'10.0.0.6'")),
];

/// What a filter of addresses gives for what is no address.
pub const NO: Value = Value::Bool(false);

/// An optional argument of text.
pub fn query_text(query: Option<Value>) -> EvalResult<String> {
    match query {
        None | Some(Value::None) => Ok(String::new()),
        Some(query) => Ok(text_of(&query)?),
    }
}

/// A whole number that may be as large as an IPv6 network.
pub fn whole_argument(what: &str, name: &str, value: Option<Value>) -> EvalResult<BigInt> {
    let text = text_of(&require_argument(what, name, value)?)?;
    let number = text.trim().trim_end_matches(".0").parse();
    number.map_err(|_| TemplateError::new(format!("{name} must be a whole number, not {text}")))
}

/// An address that the collection calculated. It forgets the version on the way: a small number is IPv4.
pub fn number_text(value: u128) -> String {
    NetworkAddress::of_number(value, false).address()
}

/// The error for what is no address, where a filter needs one.
pub fn invalid_address(value: &Value) -> TemplateError {
    TemplateError::new(format!(
        "You must pass a valid IP address; {} is invalid",
        value.to_text()
    ))
}

fn ipaddr(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [query, version, _alias] = args.bind("ipaddr", ["query", "version", "alias"])?;
    let version = optional_int("version", version)?.filter(|version| *version != 0);
    check_type("ipaddr", value)?;
    for_each(value, &query_text(query)?, version)
}

fn ipv4(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [query] = args.bind("ipv4", ["query"])?;
    check_type("ipv4", value)?;
    for_each(value, &query_text(query)?, Some(4))
}

fn ipv6(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [query] = args.bind("ipv6", ["query"])?;
    check_type("ipv6", value)?;
    for_each(value, &query_text(query)?, Some(6))
}

fn check_type(what: &str, value: &Value) -> EvalResult<()> {
    match value {
        Value::Str(_) | Value::List(_) | Value::Bool(_) => Ok(()),
        Value::Int(_) | Value::BigInt(_) if what != "ipwrap" => Ok(()),
        other => Err(TemplateError::new(format!(
            "Unrecognized type <{}> for {what} filter <value>",
            other.type_name()
        ))),
    }
}

/// Of a list those that fit; of one value the answer, False when it is no address, None when it doesn't fit.
fn for_each(value: &Value, query: &str, version: Option<i64>) -> EvalResult {
    if matches!(value, Value::List(_) | Value::Tuple(_)) {
        let mut found = Vec::new();
        for item in value.iterate()? {
            found.extend(Some(for_each(&item, query, version)?).filter(Value::truthy));
        }
        return Ok(Value::list(found));
    }
    let text = text_of(value)?;
    let net = NetworkAddress::of_text(&text, version == Some(6));
    let fits = |net: &NetworkAddress| version.is_none_or(|version| version == net_version(*net));
    match net.filter(|net| value.truthy() && fits(net)) {
        None => Ok(NO),
        Some(net) if text.contains(['.', ':']) => answer(net, value, query),
        // Where an answer is the value itself, a number is given back as an address.
        Some(net) => answer(net, &with_trust_of(value, net.cidr()), query),
    }
}

fn net_version(net: NetworkAddress) -> i64 {
    if net.v6 { 6 } else { 4 }
}

/// Everything that can be asked, for messages.
const QUERIES: &str = "address, net, network, subnet, prefix, netmask, hostmask, broadcast, host, \
    ip/prefix, address/prefix, size, size_usable, first_usable, last_usable, next_usable, \
    previous_usable, range_usable, peer, type, version, ipv4, ipv6, int, cidr, private, public, \
    unicast, multicast, loopback, link-local, revdns, wrap, 6to4, a number, a network";

fn answer(net: NetworkAddress, value: &Value, query: &str) -> EvalResult {
    if query.trim().parse::<f64>().is_ok() {
        let found = match net.host_bits() {
            0 => return answer(net, value, ""),
            _ => query.trim().parse().ok().and_then(|index| net.nth(&index)),
        };
        let text = found.map(|at| NetworkAddress { value: at, ..net }.cidr());
        return Ok(text.map_or(NO, |text| with_trust_of(value, text)));
    }
    let found = match sizes(net, value, query) {
        None => kinds(net, value, query)?,
        found => found,
    };
    if let Some(found) = found {
        return Ok(found);
    }
    let Some(outer) = NetworkAddress::parse(query) else {
        return Err(
            TemplateError::new(format!("ipaddr: unknown filter type: {query}"))
                .hint(format!("Known: {QUERIES}.")),
        );
    };
    Ok(if outer.contains(net) {
        value.clone()
    } else {
        Value::None
    })
}

/// Questions about the address in its network and the network's size; None when this isn't one.
fn sizes(net: NetworkAddress, value: &Value, query: &str) -> Option<Value> {
    let text = |text: String| with_trust_of(value, text);
    let when = |holds: bool, answer: Value| if holds { answer } else { Value::None };
    let sized = |at: u128| text(format!("{}/{}", net.show(at), net.prefix));
    let mask = net.show(net.highest() & !net.hosts());
    let size = BigInt::from(net.hosts()) + 1;
    // Of a network with a size an address in it, not the network itself.
    let inside = net.host_bits() > 0 && net.is_host();
    Some(match query {
        "address" | "ip" => when(net.v6 || net.is_host(), text(net.address())),
        "net" => when(net.is_network(), sized(net.value)),
        "host" => when(net.is_host(), sized(net.value)),
        "host/prefix" | "gateway" | "gw" | "hostnet" | "router" | "address/prefix" => {
            let is_broadcast = net.host_bits() > 1 && net.value == net.last();
            if net.is_host() && !is_broadcast {
                sized(net.value)
            } else {
                NO
            }
        }
        "ip/prefix" => when(inside, sized(net.value)),
        "ip_netmask" => when(inside, text(format!("{} {mask}", net.address()))),
        "network" | "network_id" => text(net.show(net.network())),
        "network/prefix" | "subnet" => sized(net.network()),
        "network_netmask" => text(format!("{} {mask}", net.show(net.network()))),
        "network_wildcard" => {
            let (network, wildcard) = (net.show(net.network()), net.show(net.hosts()));
            text(format!("{network} {wildcard}"))
        }
        "cidr" => sized(net.value),
        "netmask" => text(mask),
        "hostmask" | "wildcard" => text(net.show(net.hosts())),
        "prefix" => Value::Int(net.prefix.into()),
        "broadcast" => when(net.host_bits() > 1, text(net.show(net.last()))),
        "size" => Value::integer(size),
        "size_usable" => match net.host_bits() {
            0 => Value::Int(0),
            1 => Value::Int(2),
            _ => Value::integer(size - 2),
        },
        _ => return None,
    })
}

/// Questions about the kind of the address and other forms of it; None when this isn't one.
fn kinds(net: NetworkAddress, value: &Value, query: &str) -> EvalResult<Option<Value>> {
    let text = |text: String| with_trust_of(value, text);
    let when = |holds: bool| if holds { value.clone() } else { Value::None };
    Ok(Some(match query {
        "" if net.sized => text(net.cidr()),
        "" => text(net.address()),
        "bool" => Value::Bool(true),
        "first_usable" | "last_usable" | "next_usable" | "previous_usable" | "range_usable"
        | "peer" => return neighbours(net, value, query).map(Some),
        "type" if net.is_network() => text("network".to_owned()),
        "type" => text("address".to_owned()),
        "version" => Value::Int(net_version(net)),
        "ipv4" if !net.v6 => value.clone(),
        "ipv4" if net.is_within("::/96 ::ffff:0:0/96") => {
            let inner = NetworkAddress::of_number(net.value & u128::from(u32::MAX), false);
            text(format!("{}/{}", inner.address(), net.prefix - 96))
        }
        "ipv4" => NO,
        "ipv6" if net.v6 => value.clone(),
        "ipv6" => text(format!("::ffff:{}/{}", net.address(), 96 + net.prefix)),
        "int" if net.sized => text(format!("{}/{}", net.value, net.prefix)),
        "int" => Value::integer(BigInt::from(net.value)),
        "private" => when(!net.is_global()),
        "public" => when(is_public(net)),
        "loopback" | "lo" => when(net.is_loopback()),
        "multicast" => when(net.is_multicast()),
        "unicast" => when(!net.is_multicast()),
        "link-local" => when(net.ip().is_within("169.254.0.0/16 fe80::/10")),
        "wrap" if net.v6 && net.sized => text(format!("[{}]/{}", net.address(), net.prefix)),
        "wrap" if net.v6 => text(format!("[{}]", net.address())),
        "wrap" => value.clone(),
        "6to4" if net.is_network() => NO,
        "6to4" if net.ip().is_within("2002::/16") => value.clone(),
        "6to4" if !net.v6 && (is_public(net) || !net.is_global()) => {
            let [a, b, c, d] = net.v4().octets();
            text(format!("2002:{a:02x}{b:02x}:{c:02x}{d:02x}::1/48"))
        }
        "6to4" => NO,
        "revdns" => text(reverse_name(net)),
        _ => return Ok(None),
    }))
}

fn is_public(net: NetworkAddress) -> bool {
    net.is_global() && !net.ip().is_multicast() && net.mask_prefix().is_none()
}

/// Addresses beside the one that is given, in its network.
fn neighbours(net: NetworkAddress, value: &Value, query: &str) -> EvalResult {
    if !net.sized {
        return Err(TemplateError::new("Not a network address"));
    }
    let text = |at: u128| with_trust_of(value, number_text(at));
    if query == "peer" {
        let other = match net.host_bits() {
            1 => Some(net.value ^ 1),
            2 => (1..=2)
                .contains(&(net.value - net.network()))
                .then_some(net.value ^ 3),
            _ => None,
        };
        return other
            .map(text)
            .ok_or_else(|| TemplateError::new("Not a point-to-point network"));
    }
    let Some((first, last)) = net.usable() else {
        return Ok(Value::None);
    };
    let usable = |at: Option<u128>| {
        at.filter(|at| (first..=last).contains(at))
            .map_or(Value::None, text)
    };
    Ok(match query {
        "first_usable" => text(first),
        "last_usable" => text(last),
        "next_usable" => usable(net.value.checked_add(1)),
        "previous_usable" => usable(net.value.checked_sub(1)),
        _ => with_trust_of(
            value,
            format!("{}-{}", number_text(first), number_text(last)),
        ),
    })
}

fn reverse_name(net: NetworkAddress) -> String {
    if net.v6 {
        let digits = format!("{:032x}", net.value);
        let digits: Vec<String> = digits.chars().rev().map(String::from).collect();
        return format!("{}.ip6.arpa.", digits.join("."));
    }
    let address = net.address();
    let mut parts: Vec<&str> = address.split('.').collect();
    parts.reverse();
    format!("{}.in-addr.arpa.", parts.join("."))
}

/// Addresses of version 6 in brackets; everything else as it is.
fn ipwrap(_: &mut TemplateInterpreter, value: &Value, mut args: CallArgs) -> EvalResult {
    // The collection takes the query only by name.
    let query = query_text(args.take("query"))?;
    args.bind("ipwrap", ["query"])?;
    check_type("ipwrap", value)?;
    let select = |value: &Value| for_each(value, &query, None).ok().filter(Value::truthy);
    if !matches!(value, Value::List(_)) {
        return select(value).map_or_else(|| Ok(value.clone()), |net| for_each(&net, "wrap", None));
    }
    let items = value
        .iterate()?
        .into_iter()
        .map(|item| match select(&item) {
            Some(_) => for_each(&item, "wrap", None),
            None => Ok(item),
        });
    Ok(Value::list(items.collect::<Result<_, _>>()?))
}

/// With a prefix: how many such subnets there are, or the one with an index. With a network: its own place in that one, from 1.
fn ipsubnet(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [query, index] = args.bind("ipsubnet", ["query", "index"])?;
    let query = query_text(query)?;
    let index = index.filter(|index| *index != Value::None);
    let index = index.map(|index| whole_argument("ipsubnet", "index", Some(index)));
    let index = index.transpose()?;
    let Some(net) = NetworkAddress::of_value(value).map(NetworkAddress::subnet) else {
        return Ok(NO);
    };
    let found = if query.is_empty() {
        Some(net.cidr())
    } else if query.bytes().all(|byte| byte.is_ascii_digit()) {
        match query
            .parse()
            .ok()
            .and_then(|prefix| net.with_prefix(prefix))
        {
            None => None,
            Some(resized) if net.host_bits() == 0 => supernet(resized, index)?,
            Some(resized) => subnet(net, resized, index)?,
        }
    } else {
        Some(subnet_number(net, &query)?)
    };
    Ok(found.map_or(NO, |text| with_trust_of(value, text)))
}

/// Of the networks around an address, from the widest to that of two addresses, the one with an index.
fn supernet(widest: NetworkAddress, index: Option<BigInt>) -> EvalResult<Option<String>> {
    let index = index.map_or(0, |index| i64::try_from(index).unwrap_or(i64::MAX));
    let (bits, least) = (i64::from(widest.bits()), i64::from(widest.prefix));
    if index > bits / 2 || index < least - bits {
        return Ok(None);
    }
    let prefix = index + if index < 0 { bits } else { least };
    let net = u32::try_from(prefix).ok().filter(|_| prefix < bits);
    match net.and_then(|prefix| widest.with_prefix(prefix)) {
        Some(net) => Ok(Some(net.subnet().cidr())),
        None => Err(TemplateError::new("list index out of range")),
    }
}

fn subnet(
    net: NetworkAddress,
    first: NetworkAddress,
    index: Option<BigInt>,
) -> EvalResult<Option<String>> {
    Ok(match (first.prefix.checked_sub(net.prefix), index) {
        (None, None) => {
            return Err(TemplateError::new(format!(
                "Requested subnet size of {} is invalid",
                first.prefix
            )));
        }
        (Some(more), None) => Some((BigInt::from(1) << more).to_string()),
        (None, Some(index)) => (index == BigInt::ZERO).then(|| first.cidr()),
        (Some(_), Some(index)) => {
            let at = net.nth(&(index << first.host_bits()));
            at.map(|value| NetworkAddress { value, ..first }.cidr())
        }
    })
}

fn subnet_number(net: NetworkAddress, outer: &str) -> EvalResult<String> {
    let Some(outer) = NetworkAddress::of_text(outer, false) else {
        return Err(TemplateError::new(format!(
            "You must pass a valid subnet or IP address; {outer} is invalid"
        )));
    };
    if !outer.contains(net) {
        let (net, outer) = (net.cidr(), outer.subnet().cidr());
        return Err(TemplateError::new(format!(
            "{net} is not in the subnet {outer}"
        )));
    }
    let before = BigInt::from(net.value - outer.network()) >> net.host_bits();
    Ok((before + 1_u32).to_string())
}

fn ipmath(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [amount] = args.bind("ipmath", ["amount"])?;
    let amount = whole_argument("ipmath", "amount", amount)?;
    let net = NetworkAddress::parse(&value.to_text()).ok_or_else(|| invalid_address(value))?;
    let moved = u128::try_from(amount + net.value).ok();
    moved
        .filter(|moved| *moved <= net.highest())
        .map(|moved| with_trust_of(value, net.show(moved)))
        .ok_or_else(|| TemplateError::new("result outside valid IP address boundary!"))
}
