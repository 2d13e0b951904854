//! The summary of the inventory that `init` has written, as later commands will read it.

use super::logins::{self, HostLogins};
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::groups;
use crate::step_engine::variables;
use crate::step_engine::wording::count_of;

/// The most host names that one line lists. Further hosts are only counted.
const MAX_NAMED_HOSTS: usize = 6;

/// Builds the summary. `site` is loaded from the written `file`, so the summary shows what the file
/// really contains. `from` describes the source of the hosts.
pub(super) fn text(
    site: &ClusterSite,
    file: &str,
    from: &str,
    notes: &[String],
    logins: &HostLogins,
) -> String {
    let hosts = site.inventory.hosts();
    let mut text = format!("{file}: {}, from {from}\n", count_of(hosts.len(), "host"));

    let mut line = |name: &str, value: &str| text.push_str(&format!("  {name:<15}{value}\n"));
    let members = site.inventory.group_hosts(groups::ETCD).unwrap_or_default();
    line(
        "control plane",
        &list_names(&groups::control_plane_hosts(site)),
    );
    line("etcd", &list_names(&members));
    line("workers", &list_names(&groups::workers(site)));
    let provisioner = hosts
        .first()
        .map(|host| site.variable(host, variables::PROVISIONER));
    match provisioner {
        Some(Ok(Some(name))) => line("provisioner", &name),
        Some(Err(why)) => line("provisioner", &why.message),
        _ => line("provisioner", "not set"),
    }
    if let Some(summary) = logins.summary() {
        line("SSH", &summary);
    }

    for (hosts, error) in logins.failures_by_cause() {
        text += &format!("No SSH login on {}:\n", list_names(&hosts));
        for line in logins::explain(error) {
            text += &format!("  {line}\n");
        }
    }
    for note in notes {
        text += &format!("{note}\n");
    }
    text + &format!(
        "See the cluster: kopsrun status -i {file}\nCheck the cluster: kopsrun doctor -i {file}\n"
    )
}

fn list_names(names: &[impl AsRef<str>]) -> String {
    let shown: Vec<&str> = names
        .iter()
        .take(MAX_NAMED_HOSTS)
        .map(AsRef::as_ref)
        .collect();
    match names.len() {
        0 => "none".to_owned(),
        1..=MAX_NAMED_HOSTS => shown.join(", "),
        count => format!("{} and {} more", shown.join(", "), count - MAX_NAMED_HOSTS),
    }
}
