//! Gives a new machine what it needs to reach the API endpoint as the template does, and to hold
//! the endpoint's virtual IP.

use super::join_context::{JoinContext, NewNode};
use crate::engine::StepFailure;
use crate::facts::node::kubeconfig;
use crate::facts::node::rewrite_settings::{NodeNames, replace_whole_word};
use crate::facts::template::node_files::NodeFile;
use crate::facts::template::node_system::is_plain_word;
use crate::facts::template::template_node::TemplateNode;
use crate::facts::urls::{host_and_port, short_name};
use crate::steps::route::keepalived_peers;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::{ADMIN_KUBECONFIG, KEEPALIVED_CONFIG};
use kopsrun_safe_types::secret::Secret;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Entries of `/etc/hosts`: the address of each name.
pub(super) type HostEntries = BTreeMap<String, IpAddr>;

/// Returns the entries for API endpoints that are in the template's `/etc/hosts`, but not in that
/// of the new machine.
pub(super) async fn find_missing_entries(
    template: &TemplateNode,
    new: &RemoteHost,
) -> Result<HostEntries, StepFailure> {
    let admin = template.files.get(ADMIN_KUBECONFIG);
    let admin = admin.map(|file| String::from_utf8_lossy(file.bytes.expose()));
    let kubeconfigs = [template.kubeconfig.as_str()]
        .into_iter()
        .chain(admin.as_deref());
    let servers = kubeconfigs.filter_map(|text| host_and_port(&kubeconfig::value(text, "server")?));
    let mut names: Vec<String> = servers.map(|(name, _)| name).collect();
    names.retain(|name| {
        name != "localhost" && name.parse::<IpAddr>().is_err() && is_plain_word(name)
    });
    if names.is_empty() {
        return Ok(HostEntries::new());
    }

    let (known, own) = tokio::try_join!(read_hosts_file(&template.remote), read_hosts_file(new))?;
    names.retain(|name| look_up(&own, name).is_none());
    let entries = names.into_iter().filter_map(|name| {
        let address = adapt_address(
            &name,
            look_up(&known, &name)?,
            &template.identity,
            template.has_same_role,
        )?;
        Some((name, address))
    });
    Ok(entries.collect())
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

async fn read_hosts_file(remote: &RemoteHost) -> Result<String, StepFailure> {
    let content = remote.read("/etc/hosts").await;
    let content = content.map_err(|error| StepFailure::from_host_io(&remote.name, error))?;
    Ok(content.map_or_else(String::new, |bytes| {
        String::from_utf8_lossy(bytes.expose()).into_owned()
    }))
}

/// Returns the first address that a hosts file gives the name.
fn look_up(hosts_file: &str, name: &str) -> Option<IpAddr> {
    hosts_file.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse().ok()?;
        words
            .any(|word| word.eq_ignore_ascii_case(name))
            .then_some(address)
    })
}

/// Returns the name of the network interface that has this address, or `None` if none has it.
async fn find_interface(remote: &RemoteHost, address: &str) -> Result<Option<String>, StepFailure> {
    let rows = remote
        .query(&["ip", "-o", "addr", "show", "to", address])
        .await?;
    let name = rows.output.split_whitespace().nth(1);
    Ok(name.filter(|name| is_plain_word(name)).map(str::to_owned))
}

fn configures_virtual_ip(path: &str) -> bool {
    path == KEEPALIVED_CONFIG || path.contains("/manifests/kube-vip.")
}

impl JoinContext {
    /// Writes the new machine's interface into the settings of keepalived and kube-vip, and adds
    /// the template to its keepalived peers.
    pub(super) async fn adapt_virtual_ip(
        &self,
        new_node: &NewNode,
        files: &mut [NodeFile],
    ) -> Result<(), StepFailure> {
        if !files.iter().any(|file| configures_virtual_ip(file.path())) {
            return Ok(());
        }

        let template = &self.peer.identity.address;
        let own = &new_node.identity.address;
        let interfaces = tokio::try_join!(
            find_interface(&self.peer.remote, template),
            find_interface(&new_node.remote, own)
        )?;

        for file in files
            .iter_mut()
            .filter(|file| configures_virtual_ip(file.path()))
        {
            let NodeFile::File { path, content, .. } = file else {
                continue;
            };
            let mut text = String::from_utf8_lossy(content.expose()).into_owned();
            if let (Some(old), Some(new)) = &interfaces {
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

    #[test]
    fn a_name_is_looked_up_as_the_resolver_does() {
        let file =
            "# 10.0.0.9 api\n127.0.0.1 localhost\n10.0.0.100\tapi.corp API # old\n10.0.0.1 api\n";
        assert_eq!(look_up(file, "api"), "10.0.0.100".parse().ok());
        assert_eq!(look_up(file, "old"), None);
    }
}
