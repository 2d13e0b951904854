//! Sources that an inventory plugin of Python reads. Its hosts usually come from an API, so their variables are data.

use super::reader::SourceReader;
use super::{InventorySettings, InventoryVar};
use crate::python_plugins::{
    ONLY_READS, PluginKind, PluginValues, unavailable_plugin, vault_secrets,
};
use crate::source_location::{Diagnostic, SourceLocation};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::path::Path;

/// The plugins of ansible-core that `enable_plugins` may name beside those of Python.
const BUILT_IN: [&str; 8] = [
    "advanced_host_list",
    "auto",
    "constructed",
    "host_list",
    "ini",
    "script",
    "toml",
    "yaml",
];

#[derive(Deserialize)]
struct PluginInventory {
    hosts: Vec<PluginEntry>,
    groups: Vec<PluginEntry>,
}

/// A host or a group.
#[derive(Deserialize)]
struct PluginEntry {
    name: String,
    vars: Json,
    #[serde(default)]
    hosts: Vec<String>,
    #[serde(default)]
    children: Vec<String>,
}

/// Reads a YAML file that names its plugin, as Ansible's plugin `auto` does.
pub fn read_named(
    reader: &mut SourceReader,
    settings: &InventorySettings,
    name: &str,
    path: &Path,
) -> Result<(), Diagnostic> {
    // Whoever only reads playbooks can do without these hosts.
    if settings
        .ansible
        .as_ref()
        .is_some_and(|ansible| !ansible.runs_plugins())
    {
        return Ok(());
    }
    if read(reader, settings, name, path)? {
        Ok(())
    } else {
        Err(Diagnostic::new(format!(
            "inventory source '{}' could not be verified by inventory plugin '{name}'",
            path.display()
        )))
    }
}

/// Offers a source to the Python plugins of `enable_plugins`, in its order, and to `built_in` in the place of the
/// first built-in plugin. The first that can read it does.
pub fn read_enabled(
    reader: &mut SourceReader,
    settings: &InventorySettings,
    path: &Path,
    built_in: impl FnOnce(&mut SourceReader) -> Result<(), Diagnostic>,
) -> Result<(), Diagnostic> {
    let is_python =
        |name: &&String| !BUILT_IN.contains(&name.trim_start_matches("ansible.builtin."));
    let enabled = &settings.enabled_plugins;
    let (before, after) = enabled.split_at(enabled.iter().take_while(is_python).count());
    let mut failure = None;
    let mut offer = |reader: &mut SourceReader, names: &[String]| {
        names.iter().filter(is_python).any(|name| {
            let read = read(reader, settings, name, path);
            read.map_err(|fault| failure = Some(fault)).unwrap_or(false)
        })
    };
    if offer(reader, before) {
        return Ok(());
    }
    match built_in(reader) {
        Ok(()) => Ok(()),
        Err(_) if offer(reader, after) => Ok(()),
        Err(fault) => Err(failure.unwrap_or(fault)),
    }
}

/// False: the plugin says that the source isn't for it.
fn read(
    reader: &mut SourceReader,
    settings: &InventorySettings,
    name: &str,
    path: &Path,
) -> Result<bool, Diagnostic> {
    let place = SourceLocation::file(path);
    let failed = |why: String| {
        Diagnostic::new(format!("the inventory plugin '{name}' failed: {why}")).at(&place)
    };
    let Some(ansible) = settings
        .ansible
        .as_ref()
        .filter(|ansible| ansible.runs_plugins())
    else {
        return Err(unavailable_plugin(PluginKind::Inventory, name, ONLY_READS).at(&place));
    };
    let request = json!({ "kind": PluginKind::Inventory.name(), "name": name });
    let found: bool = ansible
        .call("templates.exists", request)
        .map_err(|why| unavailable_plugin(PluginKind::Inventory, name, &why).at(&place))?;
    if !found {
        let path = path.display();
        let message = format!("inventory config '{path}' specifies unknown plugin '{name}'");
        let hint = "If it is in a collection, install that: ansible-galaxy collection install NAME";
        return Err(Diagnostic::new(message).at(&place).hint(hint));
    }
    let vault = vault_secrets(&settings.vault);
    let request = json!({ "name": name, "path": path.to_string_lossy(), "vault": vault });
    let answer: Option<PluginInventory> =
        ansible.call("inventory.read", request).map_err(failed)?;
    let Some(inventory) = answer else {
        return Ok(false);
    };
    add_entries(reader, &inventory, &place)?;
    Ok(true)
}

fn add_entries(
    reader: &mut SourceReader,
    inventory: &PluginInventory,
    place: &SourceLocation,
) -> Result<(), Diagnostic> {
    let vars = |entry: &PluginEntry| {
        let entries = PluginValues::for_inventory().decode(&entry.vars).entries();
        let entries = entries.unwrap_or_default().into_iter();
        entries.map(|(name, value)| (name.0.to_text(), value))
    };
    for host in &inventory.hosts {
        // Without a group at first, so that hosts keep their order.
        reader.add_host(&host.name, "", None, place)?;
        for (name, value) in vars(host) {
            reader.set(&host.name, &name, value, place);
        }
    }
    for group in &inventory.groups {
        reader.add_group(&group.name);
    }
    for group in &inventory.groups {
        for host in &group.hosts {
            reader.add_host(host, &group.name, None, place)?;
        }
        for child in &group.children {
            reader.add_child(&group.name, child, place)?;
        }
        for (name, value) in vars(group) {
            let place = place.clone();
            reader.put_group_var(&group.name, &name, InventoryVar { value, place })?;
        }
    }
    Ok(())
}
