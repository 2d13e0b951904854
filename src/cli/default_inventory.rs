//! Finds the inventory of a command that has no `-i`.

use super::config::AnsibleConfig;
use crate::language::inventory::SYSTEM_INVENTORY;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const USUAL: [&str; 6] = [
    "inventory.yml",
    "inventory.yaml",
    "inventory.ini",
    "inventory/hosts.yml",
    "inventory",
    SYSTEM_INVENTORY,
];

/// Returns the sources that the settings name, or `None` if they name none.
pub(super) fn read_setting(config: &AnsibleConfig, directory: &Path) -> Option<Vec<PathBuf>> {
    let text = config.given_value("DEFAULT_HOST_LIST")?;
    // A list of hosts (`h1,h2,`) must not be split into paths.
    let is_path = |path: &str| directory.join(path.trim()).exists();
    Some(if text.contains(',') && !text.split(',').any(is_path) {
        vec![PathBuf::from(text)]
    } else {
        config.paths("DEFAULT_HOST_LIST")
    })
}

/// Returns the first of the usual files that exists, or an empty list.
pub(super) fn find_file(directory: &Path) -> Vec<PathBuf> {
    let mut paths = USUAL.iter().map(|name| directory.join(name));
    paths.find(|path| path.exists()).into_iter().collect()
}

/// Returns the sources of a scheduled job in `directory`, which has none of the user's environment.
/// The list is empty if the job would find none.
pub(super) fn find_for_job(directory: &Path, home: &Path) -> Vec<PathBuf> {
    let Ok(config) = AnsibleConfig::load(&BTreeMap::new(), directory, home) else {
        return Vec::new();
    };
    read_setting(&config, directory).unwrap_or_else(|| find_file(directory))
}
