//! Selects the ansible-core release to follow: from the setting `ansible_semantics`, or else from
//! the requirement of the playbook's collection.

use super::context::CommandContext;
use super::warnings;
use crate::language::semantics::{AnsibleSemantics, release_for_kubespray, requires_ansible};
use crate::runner::{PlaySource, PlaybookRequest};
use std::path::{Path, PathBuf};

/// Returns the template semantics for the whole run. Shows a warning if it selects 2.19 although
/// the operator has not configured that.
pub(super) fn semantics(request: &PlaybookRequest, context: &CommandContext) -> AnsibleSemantics {
    let playbooks = match (&*context.config.text("ANSIBLE_SEMANTICS"), &request.source) {
        ("2.19", _) => return AnsibleSemantics::Core219,
        ("2.18", _) | (_, PlaySource::Task { .. }) => return AnsibleSemantics::Core218,
        (_, PlaySource::Playbooks(playbooks)) => playbooks,
    };

    for playbook in playbooks {
        let mut dirs = collection_candidates(playbook, request).into_iter();
        let Some((requirement, dir)) = dirs.find_map(|dir| Some((requires_ansible(&dir)?, dir)))
        else {
            continue;
        };

        let semantics = AnsibleSemantics::from_requirement(&requirement);
        if semantics == AnsibleSemantics::Core219 {
            let text = format!(
                "{} requires ansible-core {requirement}, so templates and conditions follow {}. \
                 Set ansible_semantics in ansible.cfg to choose 2.18 or 2.19.",
                dir.join("meta/runtime.yml").display(),
                semantics.version()
            );
            warnings::show(&text, context);
            return semantics;
        }
    }
    AnsibleSemantics::Core218
}

/// Returns the release that `ansible_version` reports to a kubespray playbook. Returns `None` for
/// other playbooks, and if the operator has set `ansible_semantics`.
pub(super) fn older_release(
    request: &PlaybookRequest,
    context: &CommandContext,
) -> Option<[i64; 3]> {
    let PlaySource::Playbooks(playbooks) = &request.source else {
        return None;
    };
    if context.config.text("ANSIBLE_SEMANTICS") != "auto" {
        return None;
    }

    let mut dirs = playbooks
        .iter()
        .flat_map(|playbook| collection_candidates(playbook, request));
    dirs.find_map(|dir| release_for_kubespray(&dir))
}

/// Returns the directories that may be the playbook's collection: the ancestors of a playbook file,
/// nearest first, or the directories to which `namespace.collection.playbook` may refer.
fn collection_candidates(playbook: &Path, request: &PlaybookRequest) -> Vec<PathBuf> {
    if let Ok(file) = playbook.canonicalize() {
        return file.ancestors().skip(1).map(Path::to_owned).collect();
    }

    let name = playbook.file_name().unwrap_or_default().to_string_lossy();
    let inside: PathBuf = name.split('.').take(2).collect();
    let beside = PathBuf::from("collections");
    let roots = std::iter::once(&beside).chain(&request.collections_path);
    roots
        .flat_map(|root| [root.join("ansible_collections"), root.clone()])
        .map(|root| root.join(&inside))
        .collect()
}
