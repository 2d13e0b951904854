//! Issues certificates for a member whose host never had any, or whose certificates are in no
//! backup. They are modelled on those of a healthy member.

use super::facts::MemberHost;
use super::member_settings::address;
use super::membership_context::TemplateMember;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::host_files;
use crate::facts::certs::etcd_files::{EtcdFiles, directory_of, named_paths};
use crate::facts::certs::etcd_member_certs;
use crate::facts::machine::is_in_usual_directory;
use crate::facts::node::rewrite_settings::{HostSubstitution, NodeNames};
use crate::facts::template::node_files::{NodeFile, files_to_copy};
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Returns the settings of the new member. They decide which files it needs, and which names its
/// certificates are issued for.
pub(super) fn new_member_settings(
    template_member: &TemplateMember,
    target: &MemberHost,
) -> EtcdSettings {
    let mut settings = template_member.settings.clone();
    let values = template_member.environment_for(target, "").into_iter();
    let values = values.map(|(name, value)| (name.trim_start_matches("ETCD_").to_owned(), value));
    settings.values = values.collect();
    settings
}

/// Returns the directories of etcd's files that hold only certificates, and so are handled as a
/// whole.
pub(super) fn usual_directories(settings: &EtcdSettings) -> BTreeSet<String> {
    let named = named_paths(settings);
    let directories = named.iter().map(|path| directory_of(path));
    directories
        .filter(|path| is_in_usual_directory(path))
        .map(str::to_owned)
        .collect()
}

/// Maps the hosts in the template member's URLs to those in the new member's URLs. An IP address
/// and a DNS name are never mapped to each other.
fn substitution(site: &ClusterSite, [from, to]: [(&str, &EtcdSettings); 2]) -> HostSubstitution {
    let hosts = |(host, settings): (&str, &EtcdSettings)| {
        let first = |urls: Vec<String>| address(urls.first()?);
        [
            first(settings.peer_urls()),
            first(settings.client_urls()),
            crate::facts::node::address(site, host),
        ]
    };
    let is_address = |host: &str| host.parse::<IpAddr>().is_ok();

    let mut pairs: Vec<(String, String)> = Vec::new();
    for (old, new) in hosts(from)
        .into_iter()
        .zip(hosts(to))
        .filter_map(|(old, new)| old.zip(new))
    {
        if is_address(&old) == is_address(&new) && pairs.iter().all(|(known, _)| *known != old) {
            pairs.push((old, new));
        }
    }

    let mut pairs = pairs.into_iter();
    let first = pairs.next().unwrap_or_default();
    let second = pairs.next().unwrap_or_default();
    let names = |name: &str, address, second_address| NodeNames {
        name: name.to_owned(),
        address,
        second_address,
    };
    HostSubstitution {
        from: names(from.0, first.0, second.0),
        to: names(to.0, first.1, second.1),
    }
}

/// Returns the files that the new member's machine gets, and the substitution that turns the
/// template member's names into the new member's.
///
/// # Errors
/// The template member's host doesn't have the CA's key.
pub(super) async fn issue(
    site: &ClusterSite,
    template_member: &TemplateMember,
    target: &MemberHost,
) -> Result<(Vec<NodeFile>, HostSubstitution), StepFailure> {
    let TemplateMember {
        host,
        remote,
        settings,
        ..
    } = template_member;
    let wanted = new_member_settings(template_member, target);
    let names = substitution(site, [(host, settings), (&target.host, &wanted)]);

    let directories = usual_directories(settings);
    let directories: Vec<&str> = directories.iter().map(String::as_str).collect();
    let named = EtcdFiles::read_for(remote, std::slice::from_ref(settings)).await?;
    let mut files = named.into_files_without_links();
    if !directories.is_empty() {
        files.extend(host_files::files(remote, &directories).await?);
    }

    let hosts = site.inventory.hosts();
    let others = hosts.iter().map(ToString::to_string);
    let others: Vec<String> = others
        .filter(|host| *host != template_member.host && *host != target.host)
        .collect();
    let required = etcd_member_certs::required_names(&wanted);
    let new_files = files_to_copy(&files, &names, &others, &required).map_err(StepFailure::new)?;

    let is_provided = |path: &String| {
        new_files.iter().any(|file| {
            file.path() == path || matches!(file, NodeFile::Sibling(new) if new.key == *path)
        })
    };
    if let Some(path) = named_paths(&wanted).iter().find(|path| !is_provided(path)) {
        return Err(StepFailure::new(format!(
            "{host} has no file from which {path} can be made"
        )));
    }
    Ok((new_files, names))
}
