//! Brings kubeadm-config, kube-proxy and `CoreDNS` up to the version that the control plane already
//! runs. They are older after the restore of a backup set from before an upgrade.

use super::provisioner::{PackageChoices, SoftwareTarget, UpgradePart, run_part};
use super::{ObservedNode, UpgradeOptions, add_ons, collect_facts, hand_edits};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::configuration::documents::DocumentKind;
use kopsrun_facts::kubeadm_add_ons::{ADD_ONS, AddOnState};
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, PlanPart, RunContext};
use kopsrun_steps::provisioner::NodeProvisioner;
use std::collections::BTreeMap;
use std::sync::Arc;

const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets";

struct CatchUpStep {
    cx: RunContext,
    host: String,
    version: String,
    packages: PackageChoices,
}

/// Plans `kubeadm upgrade apply` on one selected control-plane node. The part is empty unless all
/// control-plane nodes run `to`, and kubeadm's objects are older.
pub(super) fn plan_catch_up(
    cx: &RunContext,
    nodes: &[ObservedNode],
    to: ReleaseVersion,
    options: &UpgradeOptions,
    state: &ClusterState,
) -> PlanResult<PlanPart> {
    let mut control_plane = nodes.iter().filter(|node| node.is_control_plane);
    let is_done = |node: &ObservedNode| node.fit && node.kubelet == to && node.server == Some(to);
    // A report doesn't have these objects.
    if options.back || state.is_for_report() || !control_plane.clone().all(is_done) {
        return Ok(PlanPart::default());
    }
    let Some(node) = control_plane.find(|node| node.chosen) else {
        return Ok(PlanPart::default());
    };
    let Some(lag) = describe_lag(to, options.discard_edits, state)? else {
        return Ok(PlanPart::default());
    };

    let target = match collect_facts::describe_target(&cx.site, node, state).attempt()? {
        Ok(target) if target.provisioner == NodeProvisioner::Kubeadm => target,
        Ok(_) => return Ok(PlanPart::default()),
        Err(why) => {
            state.warn(None, format!("{lag}, and stays so: {}", why.message));
            return Ok(PlanPart::default());
        }
    };

    // kubeadm also writes this node's files again, from ConfigMaps that may have gone back.
    let targets = BTreeMap::from([(node.name.clone(), target)]);
    let outlook = hand_edits::check(&targets, options.discard_edits, state);
    let kept = add_ons::check(to, options.discard_edits, state);
    PlanChecks::default()
        .and(&state.refuse_rotation())
        .and(&outlook)
        .and(&kept)
        .finish()?;

    let kept = kept?;
    let notes = [vec![lag], kept.notes, outlook?.notes].concat();
    let step = StepDefinition::once("kubeadm-add-ons", run)
        .title(format!("Bring kubeadm-config and the add-ons to v{to}"))
        .sentence(format!(
            "run `kubeadm upgrade apply v{to}` on {}, which updates kubeadm-config, kube-proxy and CoreDNS; the node is not drained",
            node.host
        ))
        .bind_context(&Arc::new(CatchUpStep {
            cx: cx.clone(),
            host: node.host.clone(),
            version: format!("v{to}"),
            packages: PackageChoices {
                skipped_phases: kept.skipped_phases,
                ..PackageChoices::default()
            },
        }));
    Ok(PlanPart::new(notes, vec![step]))
}

/// Says which of kubeadm's objects is older than `to`. kubeadm updates kube-proxy last, so an
/// interrupted run is found too. A kube-proxy that the upgrade would leave alone doesn't count.
fn describe_lag(
    to: ReleaseVersion,
    discard: bool,
    state: &ClusterState,
) -> PlanResult<Option<String>> {
    let read_setting = |pointer| state.kubeadm_setting(DocumentKind::Cluster, pointer);
    let configured = read_setting("/kubernetesVersion")?.as_str();
    match configured.and_then(ReleaseVersion::parse) {
        None => return Ok(None),
        Some(old) if old < to => return Ok(Some(format!("kubeadm-config is at v{old}"))),
        Some(_) => {}
    }

    let (name, resource) = ADD_ONS[0];
    let disabled = read_setting("/proxy/disabled");
    let repository = read_setting("/imageRepository");
    let daemon_sets = state.objects_at(DAEMON_SETS);
    let is_rewritten = match state.kubeadm_add_on(name, resource)? {
        AddOnState::Unedited => true,
        AddOnState::Edited(_) => discard,
        AddOnState::Absent | AddOnState::Removed => false,
    };
    if !is_rewritten || disabled?.as_bool() == Some(true) {
        return Ok(None);
    }

    let prefix = format!("{}/{name}:", repository?.as_str().unwrap_or_default());
    let old = daemon_sets?
        .iter()
        .find(|set| set["metadata"]["name"] == name)
        .and_then(|set| set["spec"]["template"]["spec"]["containers"][0]["image"].as_str())
        .filter(|image| image.starts_with(&prefix))
        .and_then(ReleaseVersion::parse_image)
        .filter(|old| *old < to);
    Ok(old.map(|old| format!("{name} is at v{old}")))
}

async fn run(step: &CatchUpStep) -> Result<String, OperationError> {
    let software = SoftwareTarget {
        cx: &step.cx,
        version: &step.version,
        first: true,
        skips_test_job: false,
        // New certificates would restart the control plane of a node that is not drained.
        keeps_certificates: true,
        packages: Some(&step.packages),
    };
    let kubeadm = NodeProvisioner::Kubeadm;
    run_part(&kubeadm, UpgradePart::Follow, &step.host, software).await?;
    Ok(format!("on {}", step.host))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    fn find_lag(configured: &str, image: &str, is_disabled: bool) -> Option<String> {
        let cluster = TestCluster::new();
        let mut state = PlantedState::new(&cluster.cx);
        let key = |pointer| ["kubeadm_settings", "kubeadm-config", pointer];
        state.plant(&key("/kubernetesVersion"), json!(configured));
        state.plant(&key("/proxy/disabled"), json!(is_disabled));
        state.plant(&key("/imageRepository"), json!("k8s.io"));

        let pod = json!({ "spec": { "containers": [{ "image": image }] } });
        let set = json!({ "metadata": { "name": "kube-proxy" }, "spec": { "template": pod } });
        state.plant(&["objects_at", DAEMON_SETS], vec![set]);
        let add_on = ["kubeadm_add_ons", "daemonsets", "kube-proxy"];
        state.plant(&add_on, AddOnState::Unedited);

        let to = ReleaseVersion::parse("1.34.3").expect("a version");
        state.result(|state| describe_lag(to, false, state))
    }

    #[test]
    fn only_older_objects_of_kubeadm_are_brought_up() {
        let old = "k8s.io/kube-proxy:v1.33.4";
        let new = "k8s.io/kube-proxy:v1.34.3";
        let lag = find_lag("v1.33.4", new, false);
        assert_eq!(lag.as_deref(), Some("kubeadm-config is at v1.33.4"));
        let lag = find_lag("v1.34.3", old, false);
        assert_eq!(lag.as_deref(), Some("kube-proxy is at v1.33.4"));

        assert_eq!(find_lag("v1.34.3", new, false), None);
        assert_eq!(find_lag("v1.34.3", old, true), None);
        assert_eq!(find_lag("v1.34.3", "own/kube-proxy:v1.33.4", false), None);
    }
}
