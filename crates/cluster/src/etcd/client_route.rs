//! Chooses the client URL of a member, and the hosts through which it may be reached.

use crate::error::EtcdError;
use crate::etcd::etcd_host::EtcdHost;
use crate::etcd::etcd_settings::host_of;
use std::net::IpAddr;

/// The route to one member.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ClientRoute {
    pub(crate) url: String,
    /// The member's own host, if the URL is a loopback address. Through any other host, the URL
    /// would lead to another member.
    pub(crate) only_through: Option<String>,
}

impl ClientRoute {
    /// Chooses one of a member's client `urls`. `own` is the member's host, if it is reachable.
    pub(crate) fn new(urls: &[String], own: Option<&EtcdHost>) -> Result<Self, EtcdError> {
        let unreachable = |why: &str| EtcdError::Unreachable(why.to_owned());
        let url = first(urls)
            .ok_or_else(|| unreachable("the member has never started (it has no client URLs)"))?;

        let mut only_through = None;
        if is_loopback(url) {
            let own = own.ok_or_else(|| {
                unreachable(
                    "the member serves clients only on its own host, which can't be reached",
                )
            })?;
            only_through = Some(own.host_access.host().to_owned());
        }
        Ok(Self {
            url: url.clone(),
            only_through,
        })
    }

    pub(crate) fn to_host(host: &EtcdHost) -> Result<Self, EtcdError> {
        Self::new(&host.settings.client_urls(), Some(host))
    }
}

/// Returns the URL that other hosts use: the first one that is not a loopback address, if any.
pub(crate) fn first(urls: &[String]) -> Option<&String> {
    urls.iter().find(|url| !is_loopback(url)).or(urls.first())
}

/// Returns true for a loopback URL, which means a different server on each host.
pub(crate) fn is_loopback(url: &str) -> bool {
    let host = host_of(url);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
