//! The addresses of a control-plane node that leaves, and the address that replaces them.

use super::{is_ready, names_of};
use crate::machine::read_machine;
use crate::urls::{host_and_port, url_host};
use crate::{control_plane, node};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::pki::port_certificate;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::collections::BTreeSet;

/// A control-plane node whose address goes away.
#[derive(Clone, Copy)]
pub struct LeavingControlPlane<'a> {
    pub host: &'a str,
    /// The former addresses, if the host stays in the inventory with another one. Otherwise empty.
    pub former: &'a BTreeSet<String>,
}

impl<'a> LeavingControlPlane<'a> {
    pub fn with_all_addresses(host: &'a str) -> Self {
        static NONE: BTreeSet<String> = BTreeSet::new();
        Self {
            host,
            former: &NONE,
        }
    }

    pub fn names(self, site: &ClusterSite) -> BTreeSet<String> {
        if self.former.is_empty() {
            names_of(site, self.host)
        } else {
            self.former.clone()
        }
    }
}

/// The names of a host that leaves, and the address that replaces them.
pub struct EndpointChange {
    pub old: BTreeSet<String>,
    pub new: String,
}

/// Returns true if the host's API server is ready at the host's address, and has a certificate for
/// that address.
pub async fn can_be_endpoint(site: &ClusterSite, host: &str) -> bool {
    if let Some(address) = node::address(site, host)
        && let Ok(remote) = site.host(host).await
        && let Ok(machine) = read_machine(&remote).await
        && let Some((_, port)) = control_plane::api_address(&machine)
        && is_ready(&remote, &address, port).await
        && let Some(shown) = port_certificate::server_certificate(&remote, &address, port).await
    {
        CertificateInfo::der(&shown).is_some_and(|certificate| certificate.covers_host(&address))
    } else {
        false
    }
}

impl EndpointChange {
    /// Returns `text`, a kubeconfig or kubeadm's configuration, with the new address.
    pub fn apply(&self, text: &str) -> String {
        text.split_inclusive('\n')
            .map(|line| {
                self.with_host(line, &["server:", "controlPlaneEndpoint:"], &self.new)
                    .unwrap_or_else(|| line.to_owned())
            })
            .collect()
    }

    /// Returns `line` with the host `new`. Returns `None` unless the line starts with one of `keys`
    /// and names the old host.
    pub(crate) fn with_host(&self, line: &str, keys: &[&str], new: &str) -> Option<String> {
        let value = keys
            .iter()
            .find_map(|key| line.trim_start().strip_prefix(key))?;
        let (host, _) = host_and_port(value.trim().trim_matches(['"', '\'']))
            .filter(|(host, _)| self.old.contains(host))?;
        let (before, after) = line.rsplit_once(&url_host(&host))?;
        Some(format!("{before}{}{after}", url_host(new)))
    }

    /// Replaces the old host by `successor` in kubeadm's list of external etcd members, from which
    /// kubeadm writes the API servers' flags at each upgrade.
    ///
    /// If there is no successor, or it is already listed, the entry is removed instead, unless it
    /// is the only one.
    pub fn with_etcd_member(&self, text: &str, successor: Option<&str>) -> String {
        let line = |line: &str| match self.with_host(
            line,
            &["- https://"],
            successor.unwrap_or(&self.new),
        ) {
            Some(new) if successor.is_none() || new != line && text.contains(&new) => {
                match text.matches("- https://").count() {
                    1 => line.to_owned(),
                    _ => String::new(),
                }
            }
            new => new.unwrap_or_else(|| line.to_owned()),
        };
        text.split_inclusive('\n').map(line).collect()
    }
}
