//! Protects kube-proxy and `CoreDNS`, which kubeadm rewrites at each upgrade. An add-on that the
//! operator has removed or edited stays as it is.

use crate::engine::StepFailure;
use crate::facts::settings::items;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::KubeClient;
use serde_json::Value as Json;

/// The name of each add-on, and the resource of its workload as it appears in a URL. Its ConfigMap
/// and its kubeadm phase have the same name.
const ADD_ONS: [(&str, &str); 2] = [("kube-proxy", "daemonsets"), ("coredns", "deployments")];
/// From this minor version on, `kubeadm upgrade` can skip the phase of an add-on.
const FIRST_WITH_PHASES: u32 = 32;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct KeptAddOns {
    pub(super) skipped_phases: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// Returns the add-on phases that kubeadm must skip, and notes for the plan. `first` is the first
/// version of the route. With `discard`, kubeadm may undo edits, but still must not install a
/// removed add-on again.
///
/// # Errors
/// kubeadm would undo a change of the operator, and is too old to skip the add-on.
pub(super) async fn check(
    kube: &KubeClient,
    first: ReleaseVersion,
    discard: bool,
) -> Result<KeptAddOns, StepFailure> {
    let mut kept = KeptAddOns::default();
    for (name, kind) in ADD_ONS {
        let path = format!("/apis/apps/v1/namespaces/kube-system/{kind}/{name}");
        let (settings, workload) =
            tokio::try_join!(kube.config_map("kube-system", name), kube.object(&path))?;
        // kubeadm itself leaves an add-on alone that has no ConfigMap.
        if settings.is_some() {
            kept.add(name, workload.as_ref(), first, discard)?;
        }
    }
    Ok(kept)
}

impl KeptAddOns {
    fn add(
        &mut self,
        name: &str,
        workload: Option<&Json>,
        first: ReleaseVersion,
        discard: bool,
    ) -> Result<(), StepFailure> {
        let can_skip = first.minor >= FIRST_WITH_PHASES;
        let note = match workload.map(find_editor) {
            None if can_skip => format!("{name} was removed, and stays so"),
            None => {
                return Err(StepFailure::new(format!(
                    "{name} was removed, and kubeadm v{first} would install it again"
                ))
                .hint(format!(
                    "kubeadm leaves it out after: kubectl -n kube-system delete configmap {name}"
                )));
            }
            Some(None) => return Ok(()),
            Some(Some(editor)) if discard => {
                self.notes
                    .push(format!("will be lost: the edits of {name} by {editor:.60}"));
                return Ok(());
            }
            Some(Some(editor)) if can_skip => format!(
                "NOT UPGRADED: {name} was edited by {editor:.60}, so it keeps its edits and its image; set the image yourself, or lose the edits: --discard-edits"
            ),
            Some(Some(editor)) => {
                return Err(StepFailure::new(format!(
                    "{name} was edited by {editor:.60}, and kubeadm v{first} would undo that"
                ))
                .hint("save the edits to apply them again afterwards, and add: --discard-edits"));
            }
        };
        self.notes.push(note);
        self.skipped_phases.push(format!("addon/{name}"));
        Ok(())
    }
}

/// Returns the field manager that has edited the pod spec of a workload that kubeadm created, or
/// `None` if there is none. A restart or a change of the number of replicas is not an edit.
fn find_editor(workload: &Json) -> Option<&str> {
    let entries = || items(&workload["metadata"]["managedFields"]);
    entries().find(|entry| entry["manager"] == "kubeadm")?;
    let has_pod_fields =
        |entry: &&Json| !entry["fieldsV1"]["f:spec"]["f:template"]["f:spec"].is_null();
    let mut managers = entries()
        .filter(has_pod_fields)
        .filter_map(|entry| entry["manager"].as_str());
    managers.find(|manager| !["kubeadm", "kopsrun"].contains(manager))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn decide(
        workload: Option<&Json>,
        version: &str,
        discard: bool,
    ) -> Result<Vec<String>, StepFailure> {
        let mut kept = KeptAddOns::default();
        kept.add(
            "kube-proxy",
            workload,
            ReleaseVersion::parse(version).expect("a version"),
            discard,
        )?;
        Ok(kept.skipped_phases)
    }

    fn changed_in(part: &str) -> Json {
        let entry = |manager: &str, part: &str| json!({ "manager": manager, "fieldsV1": { "f:spec": { "f:template": { part: {} } } } });
        json!({ "metadata": { "managedFields": [entry("kubeadm", "f:spec"), entry("kubectl-edit", part)] } })
    }

    #[test]
    fn a_removed_add_on_never_comes_back() {
        assert_eq!(
            decide(None, "1.34.3", true),
            Ok(vec!["addon/kube-proxy".to_owned()])
        );
        assert!(decide(None, "1.31.9", true).is_err());
    }

    #[test]
    fn an_edit_stays_unless_it_is_given_up() {
        let edited = changed_in("f:spec");
        assert_eq!(
            decide(Some(&edited), "1.34.3", false).map(|phases| phases.len()),
            Ok(1)
        );
        assert!(decide(Some(&edited), "1.31.9", false).is_err());
        assert_eq!(decide(Some(&edited), "1.31.9", true), Ok(Vec::new()));
    }

    #[test]
    fn a_restart_is_no_edit() {
        assert_eq!(
            decide(Some(&changed_in("f:metadata")), "1.34.3", false),
            Ok(Vec::new())
        );
    }
}
