//! Gives a new machine what it needs to reach the API endpoint as the template does, and to hold
//! the endpoint's virtual IP.

use super::join_context::{JoinContext, NewNode};
use crate::route::keepalived_peers;
use kopsrun_cluster::machine::layout::KEEPALIVED_CONFIG;
use kopsrun_facts::node::kubeconfig;
use kopsrun_facts::node::rewrite_settings::{NodeNames, replace_whole_word};
use kopsrun_facts::template::node_files::NodeFile;
use kopsrun_facts::template::node_system::is_plain_word;
use kopsrun_facts::template::template_node::TemplateNode;
use kopsrun_facts::urls::{host_and_port, short_name};
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterHost, ClusterState, PlanResult, collect_all};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Entries of `/etc/hosts`: the address of each name.
pub(super) type HostEntries = BTreeMap<String, IpAddr>;

/// Returns the entries for API endpoints that are in the template's `/etc/hosts`, but not in that
/// of the new machine.
pub(super) fn find_missing_entries(
    template: &TemplateNode,
    new: ClusterHost<'_>,
    state: &ClusterState,
) -> PlanResult<HostEntries> {
    let server = kubeconfig::value(&template.kubeconfig, "server");
    let server = server.and_then(|url| Some(host_and_port(&url)?.0));
    let names = server
        .into_iter()
        .chain(template.summary.admin_server.clone());
    let names = names.filter(|name| {
        name != "localhost" && name.parse::<IpAddr>().is_err() && is_plain_word(name)
    });

    let entries = collect_all(names.map(|name| {
        let known = state.host(&template.host).hosts_entry(&name);
        let own = new.hosts_entry(&name);
        let (Some(address), None) = (known?, own?) else {
            return Ok(None);
        };
        let address = adapt_address(&name, address, &template.identity, template.has_same_role);
        Ok(address.map(|address| (name, address)))
    }))?;
    Ok(entries.into_iter().flatten().collect())
}

/// Returns the address that the new node needs for `name`. A loopback address becomes the
/// template's real address, unless it stands for a server that every node of this role runs.
fn adapt_address(
    name: &str,
    address: IpAddr,
    template: &NodeNames,
    has_same_role: bool,
) -> Option<IpAddr> {
    let is_templates_name = short_name(name) == short_name(&template.name);
    if address.is_loopback() && (is_templates_name || !has_same_role) {
        return template.address.parse().ok();
    }
    Some(address)
}

fn configures_virtual_ip(path: &str) -> bool {
    path == KEEPALIVED_CONFIG || path.contains("/manifests/kube-vip.")
}

impl JoinContext {
    /// Writes the new machine's interface into the settings of keepalived and kube-vip, and adds
    /// the template to its keepalived peers.
    pub(super) fn adapt_virtual_ip(
        &self,
        new_node: &NewNode,
        files: &mut [NodeFile],
        state: &ClusterState,
    ) -> PlanResult<()> {
        if !files.iter().any(|file| configures_virtual_ip(file.path())) {
            return Ok(());
        }

        let template = &self.peer.identity.address;
        let own = &new_node.identity.address;
        let old = state.host(&self.peer.host).interface_with(template);
        let new = state.host(&new_node.host).interface_with(own);
        let interfaces = [old?, new?].map(|name| name.filter(|name| is_plain_word(name)));

        for file in files
            .iter_mut()
            .filter(|file| configures_virtual_ip(file.path()))
        {
            let NodeFile::File { path, content, .. } = file else {
                continue;
            };
            let mut text = String::from_utf8_lossy(content.expose()).into_owned();
            if let [Some(old), Some(new)] = interfaces {
                text = replace_whole_word(&text, old, new);
            }
            if path == KEEPALIVED_CONFIG {
                text = keepalived_peers::add_peer(&text, template);
                text = keepalived_peers::rewrite_peers(&text, &[own.clone()].into(), None);
            }
            *content = Secret::new(text.into_bytes());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_templates_loopback_address_becomes_its_own() {
        let template = NodeNames {
            name: "master".to_owned(),
            address: "10.0.0.1".to_owned(),
            ..NodeNames::default()
        };
        let adapt = |name, address: &str, has_same_role| {
            let address = address.parse().expect("an address");
            adapt_address(name, address, &template, has_same_role)
                .expect("an address")
                .to_string()
        };
        assert_eq!(adapt("master", "127.0.1.1", true), "10.0.0.1");
        assert_eq!(adapt("api", "127.0.0.1", false), "10.0.0.1");
        assert_eq!(adapt("api", "127.0.0.1", true), "127.0.0.1");
        assert_eq!(adapt("api", "10.0.0.100", false), "10.0.0.100");
    }
}
