//! Finds the signs that the cluster was upgraded after its backup set was taken. A rebuild brings
//! back the Kubernetes version of the set.

use super::kept_workers::KeptWorkers;
use crate::upgrade;
use kopsrun_backup::manifest::SetManifest;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::wording::list_some;
use kopsrun_steps::set_changes::has_run_since;

/// Returns the notes of the plan. Refuses if a kept worker's kubelet has a newer minor version than
/// `version`, that of the `set`.
pub(super) fn compare_versions(
    set: &SetManifest,
    version: ReleaseVersion,
    kept: &KeptWorkers,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let hosts: Vec<_> = kept.living.iter().map(|one| one.host.as_str()).collect();
    let upgrade = describe_upgrade(set, version, state);
    let mut notes = check_kubelets(&set.set, version, &hosts, state)?;
    notes.extend(upgrade?);
    Ok(notes)
}

/// Refuses the `hosts` whose kubelet is too new for an API server of `version`. Returns a note on
/// those whose kubelet doesn't show its version.
fn check_kubelets(
    set: &str,
    version: ReleaseVersion,
    hosts: &[&str],
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let kubelets = hosts.iter();
    let kubelets = collect_all(kubelets.map(|host| state.host(host).kubelet_version().attempt()))?;

    let mut newer = Vec::new();
    let mut unknown = Vec::new();
    for (host, kubelet) in hosts.iter().zip(kubelets) {
        match kubelet {
            Ok(own) if is_kubelet_too_new(own, version) => {
                newer.push(format!("{host} (v{own})"));
            }
            Ok(_) => {}
            Err(_) => unknown.push(*host),
        }
    }

    if !newer.is_empty() {
        return Err(refuse_newer_kubelets(set, version, &newer).into());
    }
    if unknown.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![format!(
        "the version of these kubelets is unknown, and must not be newer than v{version}: {}",
        list_some(unknown)
    )])
}

/// Returns true if an API server of `version` doesn't support the kubelet.
pub(crate) fn is_kubelet_too_new(kubelet: ReleaseVersion, version: ReleaseVersion) -> bool {
    (kubelet.major, kubelet.minor) > (version.major, version.minor)
}

fn refuse_newer_kubelets(set: &str, version: ReleaseVersion, workers: &[String]) -> OperationError {
    OperationError::new(format!(
        "{set} has Kubernetes v{version}, and its API server does not support these newer kubelets: {}",
        list_some(workers)
    ))
    .hint(
        suggest_command("find a set from after the upgrade", "kopsrun backup list")
            .followed_by(suggest_command("then", "kopsrun rebuild SET")),
    )
    .hint("or reinstall these workers, so that they join with the old version. Their local data will be lost")
    .hint("or power these workers off, and remove them from the inventory")
}

/// Returns a note if a later set or a run on this controller shows an upgrade, and otherwise `None`.
/// This is no refusal, because the set may be all that is left of the cluster.
fn describe_upgrade(
    set: &SetManifest,
    version: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<Option<String>> {
    let has_run = has_run_since(set, upgrade::COMMAND, state);
    let mut later = state.all_sets()?.list_history(None, set.cluster.as_slice());
    later.retain(|other| other.taken > set.taken);

    let newer = later.iter().rev().find_map(|other| {
        let own = ReleaseVersion::parse(other.kubernetes_version.as_deref()?)?;
        (own > version).then(|| format!("the later backup set {} has v{own}", other.name))
    });
    let has_run = has_run?;

    // An external etcd may have shown the version of that upgrade.
    let recorded = set.kubernetes_version.as_deref();
    let recorded = recorded.and_then(ReleaseVersion::parse);
    let is_from_set = recorded.is_none_or(|own| own >= version);

    let evidence = match newer {
        Some(evidence) => evidence,
        None if has_run && is_from_set => "`upgrade` ran after the backup".to_owned(),
        None => return Ok(None),
    };
    Ok(Some(format!(
        "OLD VERSION: Kubernetes comes back as v{version}, but {evidence}. Upgrade it again afterwards"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn only_a_kubelet_of_a_newer_minor_version_is_refused() {
        let cluster = TestCluster::new();
        let parse = |text: &str| ReleaseVersion::parse(text).expect("a version");
        let mut state = PlantedState::new(&cluster.cx);
        for (host, text) in [("w1", "1.32.9"), ("w2", "1.33.9"), ("w3", "1.34.0")] {
            state.plant(&["hosts", host, "kubelet_version"], parse(text));
        }
        state.plant_failure(&["hosts", "w4", "kubelet_version"]);
        let version = parse("1.33.4");

        let notes = state.result(|state| check_kubelets("set", version, &["w2", "w4"], state));
        assert!(notes[0].ends_with("newer than v1.33.4: w4"), "{notes:?}");

        let text = state.refusal(|state| check_kubelets("set", version, &["w1", "w3"], state));
        assert!(text.contains("newer kubelets: w3 (v1.34.0);"), "{text}");
    }
}
