//! Finds the name and the URLs of the member that each host has or will get.

use super::facts::{HostsByMember, MemberHost};
use super::member_urls;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::etcd::etcd_settings::{EtcdSettings, host_of};
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdMember};
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, groups};
use std::collections::BTreeMap;

/// The members of the site's etcd cluster, and the settings that the hosts have for it.
pub(super) struct MemberPlaces<'a> {
    site: &'a ClusterSite,
    pub(super) members: Vec<EtcdMember>,
    /// The settings of each host through which etcd is reached.
    pub(super) settings: BTreeMap<String, EtcdSettings>,
    /// The new member's host, if its settings are for an address that it no longer has.
    pub(super) moved_host: Option<String>,
}

fn list_members(view: &ClusterView) -> Vec<EtcdMember> {
    let members = view.members.iter();
    members.map(|seen| seen.member.clone()).collect()
}

impl<'a> MemberPlaces<'a> {
    /// `target` is the host that gets the new member.
    pub(super) fn from_state(
        site: &'a ClusterSite,
        target: &str,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let kind = site.etcd_cluster;
        let hosts = &state.etcd_access(kind)?.hosts;
        let services = collect_all(hosts.iter().map(|host| state.host(host).etcd_service(kind)))?;
        let settings: BTreeMap<String, EtcdSettings> = hosts
            .iter()
            .zip(services)
            .filter_map(|(host, service)| Some((host.clone(), service?.instance.settings)))
            .collect();

        let has_moved = match settings.get(target) {
            Some(own) => state.host(target).has_moved(own)?,
            None => false,
        };
        Ok(Self {
            site,
            members: list_members(state.etcd_of(kind)?),
            settings,
            moved_host: has_moved.then(|| target.to_owned()),
        })
    }

    /// Takes the settings that the client has read, for a message before any fact is read.
    pub(super) fn from_client(
        site: &'a ClusterSite,
        view: &ClusterView,
        etcd: &EtcdCluster,
    ) -> Self {
        let gates = etcd.gates();
        let settings =
            gates.map(|gate| (gate.host_access.host().to_owned(), gate.settings.clone()));
        Self {
            site,
            members: list_members(view),
            settings: settings.collect(),
            moved_host: None,
        }
    }

    /// Returns the name and the URLs of the member on `host`. They come from the host's own
    /// settings, from those of the other members, or from the inventory.
    pub(super) fn locate_member(&self, host: &str) -> Result<MemberHost, OperationError> {
        let own = self.settings.get(host);
        if self.moved_host.as_deref() != Some(host)
            && let Some(own) = own
            && let Some(name) = own.name()
            && let Some(peer_url) = own.peer_urls().first()
            && let Some(client_url) = own.client_urls().first()
        {
            return Ok(MemberHost {
                host: host.to_owned(),
                member: name.to_owned(),
                peer_url: peer_url.clone(),
                client_url: client_url.clone(),
            });
        }

        let name = own.and_then(EtcdSettings::name).map(str::to_owned);
        let name = name.or_else(|| self.choose_name(host));

        let addresses_of = |host: &str| member_urls::inventory_addresses(self.site, host);
        let peers = self.settings.iter();
        let peers = peers.map(|(peer, settings)| (peer.as_str(), addresses_of(peer), settings));
        let peers: Vec<_> = peers.collect();
        member_urls::choose_urls(host, &addresses_of(host), name, &self.members, &peers)
    }

    /// Returns the name of the member on a host without settings, or `None` for the host's name.
    fn choose_name(&self, host: &str) -> Option<String> {
        let known = self.site.addresses(host);
        // The new machine may have another address than the member that it replaces.
        let is_at_node = |url: &String| known.of_node.as_deref() == Some(host_of(url));
        let mut members = self.members.iter();
        let former = members.find(|member| member.peer_urls.iter().any(is_at_node));
        if let Some(former) = former.filter(|former| former.has_started()) {
            return Some(former.name.clone());
        }

        let name = known.etcd_member_name;
        match self.site.etcd_cluster {
            EtcdClusterKind::Main => name,
            // This is kubespray's name for the member.
            EtcdClusterKind::Events => Some(format!("{}-events", name.as_deref().unwrap_or(host))),
        }
    }

    /// Maps the id of each member to its host in the inventory.
    pub(super) fn match_hosts(&self) -> HostsByMember {
        let known = groups::etcd_hosts(self.site)
            .into_iter()
            .filter_map(|host| {
                let place = self.locate_member(&host).ok()?;
                Some((place.find(&self.members)?.id, host))
            });
        HostsByMember(known.collect())
    }
}
