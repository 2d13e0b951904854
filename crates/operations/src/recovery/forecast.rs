//! Says from which backup set `recover` would bring back what a disaster has taken. No I/O.

use super::lost_control_plane::choose_set;
use super::without_quorum::choose_newest_data;
use crate::rebuild::is_kubelet_too_new;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::kubelet_version;
use kopsrun_cluster::machine::layout::KUBELET_KUBECONFIG;
use kopsrun_facts::backup_catalog::ListedSet;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;

/// A rebuild needs kubeadm's configuration v1beta4, which came with this minor version. The list of
/// sets has only their versions; the rebuild checks the configuration itself.
const FIRST_REBUILT_MINOR: u32 = 31;

/// The parts of a cluster of which no machine is left.
#[derive(Debug, Clone, Copy)]
pub struct LostParts {
    pub etcd_data: bool,
    pub control_plane: bool,
}

/// Returns the set that `recover` would need, or `None` if the other machines have all that it
/// needs. Refuses if there is no such set, or if it can't be decrypted.
pub fn forecast_recovery<'a>(
    site: &ClusterSite,
    lost: LostParts,
    state: &'a ClusterState,
) -> PlanResult<Option<&'a ListedSet>> {
    if !lost.etcd_data && !lost.control_plane {
        return Ok(None);
    }
    let catalog = state.newest_sets()?;
    let sets = catalog.list_sets_of(state.expected_cluster()?);
    let set = choose_source(lost, &sets).map_err(|why| why.hints(catalog.advise_on_stores()))?;
    if lost.control_plane && !set.is_of_kubespray {
        check_kubelets(set, state)?;
    }
    check_key(site, set, state)?;
    Ok(Some(set))
}

/// Refuses a set whose API server is too old for the kubelets, as the rebuild would.
fn check_kubelets(set: &ListedSet, state: &ClusterState) -> PlanResult<()> {
    let version = set.kubernetes_version.as_deref();
    let Some(version) = version.and_then(ReleaseVersion::parse) else {
        return Ok(());
    };
    let nodes = state.nodes().attempt()?.unwrap_or_default();
    let kubelets = nodes
        .iter()
        .map(|node| kubelet_version(node).use_for_display());
    let newest = kubelets.filter_map(ReleaseVersion::parse).max();
    let Some(kubelet) = newest.filter(|kubelet| is_kubelet_too_new(*kubelet, version)) else {
        return Ok(());
    };

    let why = format!(
        "the backup set {} has Kubernetes v{version}, which doesn't support the kubelets of v{kubelet}",
        set.name
    );
    let create = suggest_command("take a new one", "kopsrun backup create --drill");
    Err(OperationError::new(why).hint(create).into())
}

/// Opens one archive of the set, to see whether the controller has its key. A report has no set.
fn check_key(site: &ClusterSite, listed: &ListedSet, state: &ClusterState) -> PlanResult<()> {
    if site.recording.is_none()
        && let Some(set) = state.controller_set(&listed.name)?
        && let Some(archive) = set.manifest.control_planes(&[]).first()
    {
        state.archived_text(set, &archive.node, KUBELET_KUBECONFIG)?;
    }
    Ok(())
}

/// `all` are the cluster's sets, the oldest first.
fn choose_source<'a>(
    lost: LostParts,
    all: &[&'a ListedSet],
) -> Result<&'a ListedSet, OperationError> {
    let create = || suggest_command("take one", "kopsrun backup create");
    if lost.control_plane {
        if all.iter().all(|set| set.lacks_control_plane) {
            let why = OperationError::new("no backup set has the control plane");
            return Err(why.hint(create()));
        }
        let newest = find_control_plane(all)?;
        if !lost.etcd_data {
            return Ok(newest);
        }
        // A rebuild takes an unverified set too. kubespray's nodes come back with a restore of etcd.
        if !newest.is_of_kubespray
            && let Some(set) = choose_set(all)
        {
            return Ok(set);
        }
    }

    match choose_newest_data(all) {
        Some(set) if set.verification.is_some() => Ok(set),
        Some(_) => Err(OperationError::new("the newest backup set is not verified")
            .hint(suggest_command("verify it", "kopsrun backup drill"))),
        None => Err(OperationError::new("no backup set has etcd's data").hint(create())),
    }
}

/// Returns the newest set from which a control plane can be installed.
fn find_control_plane<'a>(sets: &[&'a ListedSet]) -> Result<&'a ListedSet, OperationError> {
    let refuse = |why: String| {
        let add = suggest_command("add control-plane nodes", "kopsrun add-node NODE");
        OperationError::new(why).hint(add)
    };
    let newest = sets
        .iter()
        .rfind(|set| set.has_stacked_control_plane || set.has_external_etcd);
    let Some(newest) = newest else {
        return Err(refuse(
            "kopsrun can't install this control plane from a backup set".to_owned(),
        ));
    };

    let version = newest
        .kubernetes_version
        .as_deref()
        .and_then(ReleaseVersion::parse);
    match version {
        Some(version) if version.minor < FIRST_REBUILT_MINOR && !newest.is_of_kubespray => {
            Err(refuse(format!(
                "a control plane of kubeadm is rebuilt only from v1.{FIRST_REBUILT_MINOR}, and the newest backup set has v{version}"
            )))
        }
        _ => Ok(newest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_from_before_an_upgrade_rebuilds_no_control_plane() {
        let cluster = kopsrun_state::PlantedState::load_cluster("kubeadm-healthy");
        let mut state = kopsrun_state::PlantedState::new(&cluster.cx);
        let make_set = |version: &str| ListedSet {
            kubernetes_version: Some(version.to_owned()),
            ..ListedSet::default()
        };

        state.result(|state| check_kubelets(&make_set("v1.99.0"), state));
        let text = state.refusal(|state| check_kubelets(&make_set("v1.31.0"), state));
        assert!(text.contains("backup create --drill"), "{text}");
    }

    #[test]
    fn each_loss_needs_a_set_that_has_the_lost_part() {
        let advise = |etcd_data, control_plane, sets: &[&ListedSet]| {
            let lost = LostParts {
                etcd_data,
                control_plane,
            };
            let chosen = choose_source(lost, sets);
            chosen.map_or_else(|why| why.hints[0].to_string(), |_| "recover".to_owned())
        };
        let stacked = ListedSet {
            has_stacked_control_plane: true,
            ..ListedSet::default()
        };
        let external = ListedSet {
            has_external_etcd: true,
            ..ListedSet::default()
        };

        assert_eq!(advise(true, true, &[]), "take one: kopsrun backup create");
        assert_eq!(advise(true, true, &[&stacked]), "recover");
        assert_eq!(advise(false, true, &[&external]), "recover");
        assert_eq!(
            advise(true, true, &[&external]),
            "verify it: kopsrun backup drill"
        );
        assert!(advise(true, true, &[&ListedSet::default()]).contains("add-node"));

        let mut old = stacked.clone();
        old.kubernetes_version = Some("v1.30.4".to_owned());
        assert!(advise(true, true, &[&old]).contains("add-node"));
        old.is_of_kubespray = true;
        assert_eq!(
            advise(true, true, &[&old]),
            "verify it: kopsrun backup drill"
        );
    }
}
