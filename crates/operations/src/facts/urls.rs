//! The host and the port in the URL of an API server or an etcd member.

use std::net::IpAddr;

/// Host and port of a URL.
pub fn host_and_port(url: &str) -> Option<(String, u16)> {
    let uri: http::Uri = url.parse().ok()?;
    Some((
        uri.host()?.trim_matches(['[', ']']).to_owned(),
        uri.port_u16().unwrap_or(443),
    ))
}

/// The first label of a DNS name, in small letters: `db1` for `DB1.example.com`.
pub(crate) fn short_name(name: &str) -> String {
    name.split('.').next().unwrap_or(name).to_lowercase()
}

pub(crate) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The URL is one of the machine itself.
pub(crate) fn is_local(url: &str) -> bool {
    host_and_port(url).is_some_and(|(host, _)| is_loopback(&host))
}

/// A name or an address as it stands in a URL: IPv6 in brackets.
pub fn url_host(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}
