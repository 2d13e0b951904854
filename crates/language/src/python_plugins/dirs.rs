//! The directories of plugins, and what can be told of them without Python.

use super::PluginKind;
use crate::python_modules::path_texts;
use crate::value::{read, write};
use serde_json::{Value as Json, json};
use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::RwLock;

/// Ansible searches two levels below a directory that a setting names.
const CONFIGURED_DEPTH: usize = 2;

/// As in Ansible, a directory counts for the whole run from the moment that its playbook or role is read.
#[derive(Default)]
pub struct PluginDirs(RwLock<KnownDirs>);

#[derive(Default)]
struct KnownDirs {
    /// Directories that may hold `collections/`.
    playbooks: Vec<PathBuf>,
    /// Beside playbooks and in roles. Ansible knows the configured ones itself.
    adjacent: Vec<(PluginKind, PathBuf)>,
    /// An entry for each kind that has files: the names that they seem to define.
    names: HashMap<PluginKind, HashSet<String>>,
    /// What Python has said.
    answers: HashMap<PluginKind, HashMap<String, bool>>,
}

impl PluginDirs {
    pub(crate) fn new(configured: &[(PluginKind, PathBuf)]) -> Self {
        let mut known = KnownDirs::default();
        for (kind, dir) in configured {
            known.add_names(*kind, dir, CONFIGURED_DEPTH);
        }
        Self(RwLock::new(known))
    }

    /// The directory of a playbook on the command line: its plugins and its collections.
    pub fn add_playbook_dir(&self, dir: &Path) {
        self.add_adjacent(dir);
        self.add_collections(dir);
    }

    /// The `collections/` in a directory.
    pub fn add_collections(&self, dir: &Path) {
        let mut known = write(&self.0);
        if !known.playbooks.iter().any(|other| other == dir) {
            known.playbooks.push(dir.to_owned());
            known.answers.clear();
        }
    }

    /// `filter_plugins/` and its like in the directory of a playbook or a role.
    pub(crate) fn add_adjacent(&self, base: &Path) {
        for kind in PluginKind::ALL {
            let Ok(dir) = plugin_dir(base, kind).canonicalize() else {
                continue;
            };
            let (entry, mut known) = ((kind, dir), write(&self.0));
            if !known.adjacent.contains(&entry) {
                known.add_names(kind, &entry.1, 0);
                known.adjacent.push(entry);
                known.answers.clear();
            }
        }
    }

    /// True when a directory has plugins of this kind.
    pub fn has_kind(&self, kind: PluginKind) -> bool {
        read(&self.0).names.contains_key(&kind)
    }

    /// True when a directory seems to have this plugin.
    pub(crate) fn has_name(&self, kind: PluginKind, name: &str) -> bool {
        let name = name.strip_prefix("ansible.legacy.").unwrap_or(name);
        let known = read(&self.0);
        known.names.get(&kind).is_some_and(|all| all.contains(name))
    }

    /// The names of the plugins of a kind, sorted.
    pub fn list_names(&self, kind: PluginKind) -> Vec<String> {
        let known = read(&self.0);
        let mut names: Vec<String> = known
            .names
            .get(&kind)
            .into_iter()
            .flatten()
            .cloned()
            .collect();
        names.sort();
        names
    }

    /// True when the directory of a role that isn't read yet may bring this plugin.
    pub(crate) fn may_bring(base: &Path, kind: PluginKind, name: &str) -> bool {
        let name = name.strip_prefix("ansible.legacy.").unwrap_or(name);
        let mut files = python_files(&plugin_dir(base, kind), 0).into_iter();
        files.any(|file| {
            if kind.is_function() {
                fs::read_to_string(file).is_ok_and(|text| text.contains(name))
            } else {
                file.file_stem().is_some_and(|stem| stem == name)
            }
        })
    }

    pub(super) fn recall(&self, kind: PluginKind, name: &str) -> Option<bool> {
        read(&self.0).answers.get(&kind)?.get(name).copied()
    }

    pub(super) fn remember(&self, kind: PluginKind, name: &str, found: bool) {
        let mut known = write(&self.0);
        let answers = known.answers.entry(kind).or_default();
        answers.insert(name.to_owned(), found);
    }

    pub(crate) fn to_json(&self) -> Json {
        let known = read(&self.0);
        let adjacent = known.adjacent.iter();
        let adjacent = adjacent.map(|(kind, dir)| json!([kind.name(), dir.to_string_lossy()]));
        json!({ "playbooks": path_texts(&known.playbooks), "plugins": adjacent.collect::<Json>() })
    }
}

impl KnownDirs {
    fn add_names(&mut self, kind: PluginKind, dir: &Path, depth: usize) {
        for file in python_files(dir, depth) {
            let names = self.names.entry(kind).or_default();
            if kind.is_function() {
                let text = fs::read_to_string(file).unwrap_or_default();
                names.extend(quoted_keys(&text).map(str::to_owned));
            } else {
                names.extend(file.file_stem().map(|stem| stem.to_string_lossy().into()));
            }
        }
    }
}

fn plugin_dir(base: &Path, kind: PluginKind) -> PathBuf {
    base.join(format!("{}_plugins", kind.name()))
}

fn python_files(dir: &Path, depth: usize) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.extension().is_some_and(|end| end == "py") && !path.ends_with("__init__.py") {
            files.push(path);
        } else if depth > 0 {
            files.extend(python_files(&path, depth - 1));
        }
    }
    files
}

/// The `name` of each `'name':` and `['name'] =` in Python code, which is how files list their filters and tests.
fn quoted_keys(code: &str) -> impl Iterator<Item = &str> {
    let parts = code.split(['\'', '"']);
    let keys = parts.clone().zip(parts.skip(1)).filter(|(name, rest)| {
        let rest = rest.trim_start_matches(' ');
        name.chars().all(|c| c.is_alphanumeric() || c == '_')
            && (rest.starts_with(':') || rest.starts_with("] = "))
    });
    keys.map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn keys_of_dictionaries_may_be_names_of_filters() {
        let code = "x = get('default')\nall = {'a_b': f, \"c\" : g}\nall['d'] = h\n";
        assert!(super::quoted_keys(code).eq(["a_b", "c", "d"]));
    }
}
