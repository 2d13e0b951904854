//! `requirements.yml` of ansible-galaxy: when reading fails, what is listed there and not installed is named with the command.
//! Nothing is said of a playbook that can be read, because kopsrun has the modules of many collections built in.

use super::load::LoadContext;
use super::model::InheritanceFrame;
use crate::source_location::DiagnosticCause;
use crate::yaml::YamlNode;
use std::path::{Path, PathBuf};

/// Where projects and AWX keep the file.
const FOLDERS: [&str; 3] = ["", "collections", "roles"];

impl LoadContext<'_> {
    /// Adds a hint to the first fault that names something missing, or else to one about something that wasn't found.
    pub(super) fn name_requirements(&mut self) {
        if self.faults.is_empty() {
            return;
        }
        for file in requirement_files(&self.dir) {
            let missing = self.missing_requirements(&file);
            if missing.is_empty() {
                continue;
            }
            let faults = &mut self.faults;
            let by_name = faults.iter().position(|fault| {
                missing
                    .iter()
                    .any(|name| fault.message.contains(name.as_str()))
            });
            let not_found = faults.iter().position(|fault| {
                fault.cause == DiagnosticCause::Absent || fault.message.contains("module")
            });
            if let Some(at) = by_name.or(not_found) {
                let (file, missing) = (file.display(), missing.join(", "));
                faults[at].hints.push(format!(
                    "{file} lists what is not installed ({missing}). Install it: ansible-galaxy install -r {file}"
                ));
            }
        }
    }

    fn missing_requirements(&self, file: &Path) -> Vec<String> {
        let Ok(root) = self.loader.node(file, &mut Vec::new()) else {
            return Vec::new();
        };
        let frame = InheritanceFrame::empty();
        // The older form is a list of roles.
        let roles = entries(root.get("roles").or(Some(&*root))).filter_map(role_name);
        let roles = roles.filter(|name| self.find_role(name, &frame).is_err());
        let collections = entries(root.get("collections"))
            .filter_map(|entry| entry.get("name").unwrap_or(entry).as_str())
            // A collection from an address has its name only inside. It may be installed.
            .filter(|name| !name.contains(['/', ':']) && name.split('.').count() == 2)
            .filter(|name| !self.collection_dirs(name, &frame).any(|dir| dir.is_dir()));
        collections.map(str::to_owned).chain(roles).collect()
    }
}

/// Next to the playbook, and one directory above it for playbooks in `playbooks/`.
fn requirement_files(dir: &Path) -> Vec<PathBuf> {
    let above = match dir.file_name() {
        Some(_) => dir.parent().unwrap_or(dir).to_owned(),
        None => dir.join(".."),
    };
    [dir.to_owned(), above]
        .iter()
        .flat_map(|dir| FOLDERS.map(|folder| dir.join(folder)))
        .flat_map(|dir| ["requirements.yml", "requirements.yaml"].map(|name| dir.join(name)))
        .filter(|file| file.is_file())
        .map(|file| {
            file.strip_prefix(".")
                .map_or_else(|_| file.clone(), Path::to_owned)
        })
        .collect()
}

fn entries(list: Option<&YamlNode>) -> impl Iterator<Item = &YamlNode> {
    list.and_then(YamlNode::as_seq).into_iter().flatten()
}

/// The directory that ansible-galaxy makes of an entry: its `name`, or else the end of `src[,version[,name]]`.
fn role_name(entry: &YamlNode) -> Option<String> {
    let named = ["name", "role", "src"]
        .into_iter()
        .find_map(|key| entry.get(key));
    let parts: Vec<&str> = named.unwrap_or(entry).as_str()?.split(',').collect();
    let last = parts.get(2).or(parts.first())?.trim().rsplit('/').next()?;
    let name = last.trim_end_matches(".git").trim_end_matches(".tar.gz");
    Some(name.to_owned())
}
