//! Warns of objects that still name an address of the old control plane, without changing them.
//! Add-ons that work without kube-proxy have the API endpoint in their own settings.

use super::RebuildContext;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::address_mentions::{AddressMention, find_mentions};
use kopsrun_facts::node;
use kopsrun_facts::urls;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::OperationError;

pub(super) async fn warn_of_old_addresses(
    rebuild_context: &RebuildContext,
    kube: &KubeClient,
) -> Result<(), OperationError> {
    let old = &rebuild_context.contents.cluster;
    let host_of = |endpoint: &str| urls::host_and_port(endpoint).map(|(host, _)| host);
    let mut gone = old.addresses.clone();
    gone.extend(old.endpoint().and_then(host_of));

    let control_plane_hosts = rebuild_context.spec.control_plane_hosts.iter();
    let current =
        control_plane_hosts.filter_map(|host| node::address(&rebuild_context.cx.site, host));
    for address in current.chain(host_of(&rebuild_context.spec.endpoint.host_and_port())) {
        gone.remove(&address);
    }
    gone.retain(|address| !["127.0.0.1", "localhost", "::1"].contains(&address.as_str()));
    if gone.is_empty() {
        return Ok(());
    }

    let gone: Vec<String> = gone.into_iter().collect();
    for AddressMention { kind, name } in find_mentions(kube, &gone).await? {
        // kubeadm rewrites these two ConfigMaps itself.
        if !["kube-system/kubeadm-config", "kube-public/cluster-info"].contains(&name.as_str()) {
            rebuild_context.cx.warn(None, format!("the {kind} {name} names an address of the old control plane: change it yourself"));
        }
    }
    Ok(())
}
