//! Selects the ansible-core release to follow: from the setting `ansible_semantics`, or else from
//! the requirement of the playbook's collection.

use super::request::{PlaySource, PlaybookRequest};
use kopsrun_language::semantics::{AnsibleSemantics, release_for_kubespray, requires_ansible};
use kopsrun_language::value::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;

impl PlaybookRequest {
    /// Selects the release for the playbooks of `source`. Returns a warning if that is 2.19 although
    /// the operator has not configured it.
    pub fn select_release(&mut self) -> Option<String> {
        match self.config_text("ANSIBLE_SEMANTICS").as_deref() {
            Some("2.18") => return None,
            Some("2.19") => {
                self.follow_219();
                return None;
            }
            _ => {}
        }
        let PlaySource::Playbooks(playbooks) = &self.source else {
            return None;
        };

        let candidates: Vec<Vec<PathBuf>> = playbooks
            .iter()
            .map(|playbook| collection_candidates(playbook, self))
            .collect();
        let mut dirs = candidates.iter().flatten();
        self.older_release = dirs.find_map(|dir| release_for_kubespray(dir));

        let (requirement, dir) = candidates
            .iter()
            .filter_map(|dirs| {
                dirs.iter()
                    .find_map(|dir| Some((requires_ansible(dir)?, dir)))
            })
            .find(|(requirement, _)| {
                AnsibleSemantics::from_requirement(requirement) == AnsibleSemantics::Core219
            })?;
        self.follow_219();
        Some(format!(
            "{} requires ansible-core {requirement}, so templates and conditions follow {}. \
             Set ansible_semantics in ansible.cfg to choose 2.18 or 2.19.",
            dir.join("meta/runtime.yml").display(),
            self.semantics.version()
        ))
    }

    fn follow_219(&mut self) {
        self.semantics = AnsibleSemantics::Core219;
        self.native = true;

        // ansible-core 2.19 has a different default for the first setting, and ignores the others.
        let allows_broken = self.broken_conditionals == Some(true);
        let settings = [
            ("ALLOW_BROKEN_CONDITIONALS", Value::Bool(allows_broken)),
            ("DEFAULT_UNDEFINED_VAR_BEHAVIOR", Value::Bool(true)),
            ("DEFAULT_NULL_REPRESENTATION", Value::None),
        ];
        Arc::make_mut(&mut self.config)
            .extend(settings.map(|(name, value)| (name.to_owned(), value)));
    }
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
