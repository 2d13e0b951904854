//! Finds what the marks and traces of the new machines don't show by themselves.

use super::steps::ETCD_DATA;
use kopsrun_facts::creation::DIR;
use kopsrun_state::{ClusterHost, ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;

/// Returns true if the marked host of `kubeadm init` has become a node in another way. Its mark is
/// only left over then, and its keys are in use.
pub(crate) fn is_installed_otherwise(init_host: ClusterHost<'_>) -> PlanResult<bool> {
    let machine = init_host.creation_state()?;
    if !machine.has_kubelet() || machine.has_joined() {
        return Ok(false);
    }
    Ok(!init_host.has_path(&format!("{DIR}/init.tried"))?)
}

/// Refuses if one of the `hosts` still has data in `dir`, the old cluster's directory for etcd, as
/// on a second disk. A rebuild writes only to the usual directory.
pub(super) fn require_no_old_data(
    dir: Option<&str>,
    hosts: &[String],
    state: &ClusterState,
) -> PlanResult<()> {
    let dir = dir.unwrap_or_default().trim_end_matches('/');
    if dir.is_empty() || dir == ETCD_DATA {
        return Ok(());
    }

    let path = format!("{dir}/member");
    let holders = collect_all(hosts.iter().map(|name| -> PlanResult<Option<&str>> {
        let host = state.host(name);
        // The old directory may be a link to the usual one, which has the data of this rebuild.
        let has_old_data = !host.creation_state()?.has_etcd_data() && host.has_path(&path)?;
        Ok(has_old_data.then_some(name.as_str()))
    }))?;
    let holders: Vec<&str> = holders.into_iter().flatten().collect();
    if holders.is_empty() {
        return Ok(());
    }

    Err(OperationError::new(format!(
        "{path} on {} has etcd data, which may be newer than the backup set",
        holders.join(", ")
    ))
    .hint(suggest_command(
        "to keep that data, install the control plane on it with your own tool; to get the old keys",
        "kopsrun backup fetch SET --output-dir DIR",
    ))
    .hint(format!(
        "to go back to the backup set, rename {path} to member.old there, then run this command again"
    ))
    .into())
}

/// Returns those of the `hosts` that stay empty in this run. Once an earlier run has verified the
/// cluster, no machine joins.
pub(super) fn list_left_out(
    init_host: &str,
    hosts: &[String],
    kept: &[String],
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    if !state.host(init_host).creation_state()?.is_verified() {
        return Ok(Vec::new());
    }
    let new_hosts = hosts.iter().filter(|host| !kept.contains(host));
    let empty = collect_all(new_hosts.map(|host| -> PlanResult<Option<String>> {
        let is_node = state.host(host).creation_state()?.has_kubelet();
        Ok((!is_node).then(|| host.clone()))
    }))?;
    Ok(empty.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::creation::CreationState;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    const NODE: &str = "trace /etc/kubernetes/kubelet.conf";

    /// Plants node1 with these `lines` of its state, and with or without the `path`.
    fn plant_host(cluster: &TestCluster, lines: &str, path: &str, exists: bool) -> PlantedState {
        let mut state = PlantedState::new(&cluster.cx);
        let machine = CreationState::parse("node1", lines);
        state.plant(&["hosts", "node1", "creation_state"], machine);

        let key = format!("{:?}", [path]);
        let missing = if exists { json!([]) } else { json!([path]) };
        state.plant_json(&["hosts", "node1", "missing_paths", &key], missing);
        state
    }

    #[test]
    fn a_kubelet_without_a_try_of_init_is_not_from_the_rebuild() {
        let cluster = TestCluster::new();
        let check = |lines: &str, has_tried: bool| {
            plant_host(&cluster, lines, &format!("{DIR}/init.tried"), has_tried)
                .result(|state| is_installed_otherwise(state.host("node1")))
        };

        assert!(check(NODE, false));
        assert!(!check(NODE, true));
        assert!(!check("", false));
    }

    #[test]
    fn data_in_the_old_directory_is_refused_unless_the_rebuild_wrote_it() {
        let cluster = TestCluster::new();
        let hosts = ["node1".to_owned()];
        let check = |state: &ClusterState| require_no_old_data(Some("/data/etcd"), &hosts, state);
        let path = "/data/etcd/member";

        let text = plant_host(&cluster, "", path, true).refusal(check);
        assert!(text.contains("/data/etcd/member on node1"), "{text}");
        plant_host(&cluster, "", path, false).result(check);
        plant_host(&cluster, "trace /var/lib/etcd/member", path, true).result(check);
    }

    #[test]
    fn an_empty_machine_is_left_out_only_after_the_verification() {
        let cluster = TestCluster::new();
        let hosts = ["node1", "node2", "node3"].map(str::to_owned);
        let list = |stages: &str| {
            let mut state = plant_host(&cluster, &format!("{NODE}\n{stages}"), DIR, true);
            let empty = CreationState::parse("node2", "");
            state.plant(&["hosts", "node2", "creation_state"], empty);
            state.result(|state| list_left_out("node1", &hosts, &hosts[2..], state))
        };

        assert_eq!(list("joined\nverified"), ["node2"]);
        assert!(list("joined").is_empty());
    }
}
