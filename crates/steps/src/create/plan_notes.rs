//! The plan's notes about the new cluster, above all on settings that can't be changed later.

use super::create_context::CreateContext;
use kopsrun_facts::{inventory_names, kubespray_variables};
use kopsrun_step_engine::wording::count_of;

pub(super) fn describe_cluster(creation: &CreateContext) -> Vec<String> {
    let control_plane_hosts = &creation.spec.control_plane_hosts;
    let [pods, services, domain] = creation.networking();
    let mut notes = vec![
        format!(
            "Kubernetes v{} with {} and {}; API endpoint: {}",
            creation.version,
            count_of(control_plane_hosts.len(), "control-plane node"),
            count_of(
                creation.nodes.len() + creation.kept_count - control_plane_hosts.len(),
                "worker node"
            ),
            creation.describe_endpoint()
        ),
        format!(
            "pods {pods}, services {services}, DNS domain {domain}; these can't be changed later"
        ),
    ];

    if creation.spec.workers.is_empty() && creation.kept_count == 0 {
        notes
            .push("no host is in the group 'kube_node', so no node takes ordinary pods".to_owned());
    }
    notes.extend(inventory_names::warn_of_ignored(&creation.cx.site));
    notes.extend(kubespray_variables::warn_of_unused(
        &creation.cx.site,
        &creation.spec.hosts(),
        "have no effect",
    ));
    notes
}
