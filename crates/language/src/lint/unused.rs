//! Variables that are given a value and never used.

use crate::inventory::InventoryVars;
use crate::source_location::{Diagnostic, SourceLocation};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Names and where they were first given a value.
#[derive(Default)]
pub(super) struct DefinedNames(BTreeMap<String, SourceLocation>);

impl DefinedNames {
    pub(super) fn add(&mut self, vars: &InventoryVars) {
        for (name, var) in vars {
            // Those are settings of connections and of Ansible itself.
            if !name.starts_with("ansible_") {
                self.0
                    .entry(name.clone())
                    .or_insert_with(|| var.place.clone());
            }
        }
    }

    /// A name counts as used when it stands anywhere below these directories, but for keys of mappings: templates may
    /// hide it in any text.
    pub(super) fn find_unused(
        &self,
        playbook: &Path,
        roles: &BTreeSet<PathBuf>,
    ) -> Vec<Diagnostic> {
        let mut used = HashSet::new();
        for dir in roles.iter().map(PathBuf::as_path).chain([playbook]) {
            read(dir, &mut used);
        }
        // Names that templates put together: `tool ~ '_command'`.
        let parts = used.iter().filter(|word| word.len() > 2);
        let ends: Vec<_> = parts.clone().filter(|word| word.starts_with('_')).collect();
        let begins: Vec<_> = parts.filter(|word| word.ends_with('_')).collect();
        let is_used = |name: &str| {
            used.contains(name)
                || ends.iter().any(|end| name.ends_with(*end))
                || begins.iter().any(|begin| name.starts_with(*begin))
        };
        let unused = self.0.iter().filter(|(name, _)| !is_used(name));
        unused
            .map(|(name, place)| {
                Diagnostic::new(format!("`{name}` is defined but never used")).at(place)
            })
            .collect()
    }
}

fn read(dir: &Path, used: &mut HashSet<String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        match entry.file_type() {
            Ok(kind) if kind.is_dir() && !hidden => read(&path, used),
            Ok(kind) if kind.is_file() && !hidden => {
                let text = fs::read_to_string(&path).unwrap_or_default();
                text.lines().for_each(|line| words(line, used));
            }
            _ => {}
        }
    }
}

/// Names on a line, without the key that it begins with.
fn words(line: &str, used: &mut HashSet<String>) {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let content = line.trim_start_matches([' ', '-']);
    let key = content.find(|c| !is_name(c)).unwrap_or(content.len());
    let rest = &content[key..];
    let counted = match rest.strip_prefix(':') {
        Some(value) if value.is_empty() || value.starts_with(' ') => value,
        _ => content,
    };
    let names = counted
        .split(|c| !is_name(c))
        .filter(|word| !word.is_empty());
    used.extend(names.map(str::to_owned));
}
