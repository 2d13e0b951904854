//! Protects kube-proxy and `CoreDNS`, which kubeadm rewrites at each upgrade. An add-on that the
//! operator has removed or edited stays as it is.

use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::kubeadm_add_ons::{ADD_ONS, AddOnState};
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_options;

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
pub(super) fn check(
    first: ReleaseVersion,
    discard: bool,
    state: &ClusterState,
) -> PlanResult<KeptAddOns> {
    let mut kept = KeptAddOns::default();
    collect_all(ADD_ONS.map(|(name, resource)| {
        let add_on = state.kubeadm_add_on(name, resource)?;
        Ok(kept.add(name, add_on, first, discard)?)
    }))?;
    Ok(kept)
}

impl KeptAddOns {
    fn add(
        &mut self,
        name: &str,
        add_on: &AddOnState,
        first: ReleaseVersion,
        discard: bool,
    ) -> Result<(), OperationError> {
        let can_skip = first.minor >= FIRST_WITH_PHASES;
        let note = match add_on {
            AddOnState::Absent | AddOnState::Unedited => return Ok(()),
            AddOnState::Removed if can_skip => format!("{name} was removed, and stays so"),
            AddOnState::Removed => {
                return Err(OperationError::new(format!(
                    "{name} was removed, and kubeadm v{first} would install it again"
                ))
                .hint(format!(
                    "kubeadm leaves it out after: kubectl -n kube-system delete configmap {name}"
                )));
            }
            AddOnState::Edited(editor) if discard => {
                self.notes
                    .push(format!("will be lost: the edits of {name} by {editor:.60}"));
                return Ok(());
            }
            AddOnState::Edited(editor) if can_skip => format!(
                "NOT UPGRADED: {name} was edited by {editor:.60}, so it keeps its edits and its image; set the image yourself, or lose the edits: --discard-edits"
            ),
            AddOnState::Edited(editor) => {
                return Err(OperationError::new(format!(
                    "{name} was edited by {editor:.60}, and kubeadm v{first} would undo that"
                ))
                .hint(suggest_options(
                    "save the edits to apply them again afterwards, and add",
                    "--discard-edits",
                )));
            }
        };

        self.notes.push(note);
        self.skipped_phases.push(format!("addon/{name}"));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decide(
        add_on: &AddOnState,
        version: &str,
        discard: bool,
    ) -> Result<Vec<String>, OperationError> {
        let mut kept = KeptAddOns::default();
        kept.add(
            "kube-proxy",
            add_on,
            ReleaseVersion::parse(version).expect("a version"),
            discard,
        )?;
        Ok(kept.skipped_phases)
    }

    #[test]
    fn a_removed_add_on_never_comes_back() {
        assert_eq!(
            decide(&AddOnState::Removed, "1.34.3", true),
            Ok(vec!["addon/kube-proxy".to_owned()])
        );
        assert!(decide(&AddOnState::Removed, "1.31.9", true).is_err());
    }

    #[test]
    fn an_edit_stays_unless_it_is_given_up() {
        let edited = AddOnState::Edited("kubectl-edit".to_owned());
        assert_eq!(
            decide(&edited, "1.34.3", false).map(|phases| phases.len()),
            Ok(1)
        );
        let refusal = decide(&edited, "1.31.9", false).expect_err("no phases");
        assert_eq!(
            refusal.message,
            "kube-proxy was edited by kubectl-edit, and kubeadm v1.31.9 would undo that"
        );
        assert_eq!(decide(&edited, "1.31.9", true), Ok(Vec::new()));
    }
}
