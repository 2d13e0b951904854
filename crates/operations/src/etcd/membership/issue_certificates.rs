//! Certificates for a member whose host never had any, or of which no backup has them: siblings of those of a healthy member.

use super::facts::MemberHost;
use super::member_settings::address;
use super::membership_context::TemplateMember;
use crate::certs::list_certs;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::node::add::node_files::{NodeFile, files_to_copy};
use crate::node::rewrite_settings::{HostSubstitution, NodeNames};
use std::collections::BTreeSet;

/// What the machine of the new member gets, and how names of the healthy one become its own.
///
/// # Errors
/// The healthy member's host doesn't hold the key of the authority.
pub(super) async fn issue(
    site: &ClusterSite,
    template_member: &TemplateMember,
    home: &MemberHost,
) -> Result<(Vec<NodeFile>, HostSubstitution), StepFailure> {
    let who = |name: &str, url: Option<&String>| NodeNames {
        second_address: String::new(),
        name: name.to_owned(),
        address: url.and_then(|url| address(url)).unwrap_or_default(),
    };
    let adoption = HostSubstitution {
        from: who(
            &template_member.host,
            template_member.settings.peer_urls().first(),
        ),
        to: who(&home.host, Some(&home.peer_url)),
    };
    let named = template_member.settings.values.iter();
    let named = named.filter(|(name, path)| name.ends_with("_FILE") && !path.is_empty());
    let directories: BTreeSet<&str> = named
        .filter_map(|(_, path)| Some(path.rsplit_once('/')?.0))
        .collect();
    let directories: Vec<&str> = directories.into_iter().collect();
    let files = list_certs::files(&template_member.remote, &directories).await?;
    let hosts = site.inventory.hosts();
    let others = hosts.iter().map(ToString::to_string);
    let others: Vec<String> = others
        .filter(|host| *host != template_member.host && *host != home.host)
        .collect();
    let shares = files_to_copy(&files, &adoption, &others).map_err(StepFailure::new)?;
    Ok((shares, adoption))
}
