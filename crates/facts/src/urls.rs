//! The host and the port in the URL of an API server or an etcd member.

use std::net::IpAddr;

/// Returns the host and the port (443 by default) of a URL, or `None` if it is invalid or has no
/// host.
pub fn host_and_port(url: &str) -> Option<(String, u16)> {
    let uri: http::Uri = url.parse().ok()?;
    Some((
        uri.host()?.trim_matches(['[', ']']).to_owned(),
        uri.port_u16().unwrap_or(443),
    ))
}

/// Returns the URL with `***` in place of its user and password. Other text stays as it is.
pub fn hide_login(url: &str) -> String {
    if let Some((scheme, rest)) = url.split_once("://")
        && let Some((_, place)) = rest.rsplit_once('@')
    {
        return format!("{scheme}://***@{place}");
    }
    url.to_owned()
}

/// Applies [`hide_login`] to each word of a message.
pub fn hide_logins(text: &str) -> String {
    let words: Vec<_> = text.split(' ').map(hide_login).collect();
    words.join(" ")
}

/// Returns the first label of a DNS name in lower case: `db1` for `DB1.example.com`.
pub fn short_name(name: &str) -> String {
    name.split('.').next().unwrap_or(name).to_lowercase()
}

pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns true if the URL's host is `localhost` or a loopback address.
pub fn is_local(url: &str) -> bool {
    host_and_port(url).is_some_and(|(host, _)| is_loopback(&host))
}

/// Formats a name or an address for use in a URL: an IPv6 address gets brackets.
pub fn url_host(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}
