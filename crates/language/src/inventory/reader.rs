//! Reads the sources of an inventory, each as what it is, into one graph.

use super::address::MAX_HOSTS;
use super::constructed::{self, ConstructedRules};
use super::graph::{InventoryGraph, InventoryName, LOCALHOST};
use super::plugin_source;
use super::{BrokenSourcePolicy, InventorySettings, InventoryVar, ini, put, script, yaml_source};
use super::{SYSTEM_INVENTORY, toml_source};
use crate::source_location::{Diagnostic, SourceLocation};
use crate::value::{TextOrigin, Value};
use crate::yaml::{self, YamlNode};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Names that aren't inventories in a directory of inventories.
const IGNORED_NAMES: [&str; 3] = ["host_vars", "group_vars", "vars_plugins"];

/// Directories that kubespray writes into an inventory, and that its own ansible.cfg skips.
const KUBESPRAY_OUTPUT: [&str; 2] = ["artifacts", "credentials"];

/// The graph that is being filled, and the source that is being read.
pub struct SourceReader<'a> {
    graph: &'a mut InventoryGraph,
    warnings: &'a mut Vec<Diagnostic>,
    settings: &'a InventorySettings,
    /// Files of the plugin `constructed` that this source holds.
    pub constructed: Vec<ConstructedRules>,
    /// How many files and lists of hosts were understood.
    pub read: usize,
    /// `inventory_file` and `inventory_dir` of hosts that this source names first.
    source: (Value, Value),
}

impl<'a> SourceReader<'a> {
    pub fn new(
        graph: &'a mut InventoryGraph,
        warnings: &'a mut Vec<Diagnostic>,
        settings: &'a InventorySettings,
    ) -> Self {
        Self {
            graph,
            warnings,
            settings,
            constructed: Vec::new(),
            read: 0,
            source: (Value::None, Value::None),
        }
    }

    /// One `-i`: a list of hosts, a directory or a file.
    pub fn source(&mut self, source: &Path) -> Result<(), Diagnostic> {
        let text = source.to_string_lossy();
        if text == SYSTEM_INVENTORY && !source.exists() {
            return Ok(());
        }
        if is_list(source) {
            self.source = (own_path(source), Value::None);
            let read = self.host_list(&text, source);
            return self.handle_source_result(source, read);
        }
        let path = std::path::absolute(source).unwrap_or_else(|_| source.to_path_buf());
        self.path(&path)
    }

    /// A file or list that was read, or why it wasn't: a warning where sources may be broken.
    fn handle_source_result(
        &mut self,
        source: &Path,
        read: Result<(), Diagnostic>,
    ) -> Result<(), Diagnostic> {
        match read {
            Ok(()) => self.read += 1,
            Err(fault) if self.settings.broken == BrokenSourcePolicy::Fails => return Err(fault),
            Err(fault) => {
                let source = source.display();
                let message = format!("Unable to parse {source} as an inventory source");
                self.warnings.push(fault);
                self.warnings.push(Diagnostic::new(message));
            }
        }
        Ok(())
    }

    fn host_list(&mut self, list: &str, source: &Path) -> Result<(), Diagnostic> {
        let place = SourceLocation::file(source);
        let mut enabled = self
            .settings
            .enabled_plugins
            .iter()
            .map(|name| name.trim_start_matches("ansible.builtin."));
        let has_ranges = enabled.find(|name| ["host_list", "advanced_host_list"].contains(name))
            == Some("advanced_host_list");
        for written in list
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
        {
            let (name, port) = super::address::split_port(written).unwrap_or((written, None));
            let names = has_ranges
                .then(|| super::address::expand(name).ok())
                .flatten();
            for name in names.unwrap_or_else(|| vec![name.to_owned()]) {
                self.add_host(&name, "ungrouped", port, &place)?;
            }
        }
        Ok(())
    }

    fn path(&mut self, path: &Path) -> Result<(), Diagnostic> {
        if path.is_dir() {
            return self.directory(path);
        }
        let read = self.read_file(path);
        self.handle_source_result(path, read)
    }

    /// A file.
    fn read_file(&mut self, path: &Path) -> Result<(), Diagnostic> {
        let meta = std::fs::metadata(path).map_err(|error| unreadable(path, &error))?;
        let folder = path.parent().unwrap_or(path);
        self.source = (own_path(path), own_path(folder));
        let executable = meta.permissions().mode() & 0o111 != 0;
        let settings = self.settings;
        plugin_source::read_enabled(self, settings, path, |reader| {
            reader.read_built_in(path, executable)
        })
    }

    /// A file in one of the formats that kopsrun reads itself.
    fn read_built_in(&mut self, path: &Path, executable: bool) -> Result<(), Diagnostic> {
        let bytes = std::fs::read(path).map_err(|error| unreadable(path, &error))?;
        if bytes.starts_with(b"#!") || executable {
            match self.program(path) {
                // Ansible tries a file that is executable by accident as what it holds.
                Err(_) if !bytes.starts_with(b"#!") && !bytes.starts_with(b"\x7fELF") => {}
                done => return done,
            }
        }
        let bytes = self.settings.vault.decrypt_if_vault(path, bytes)?;
        let content = String::from_utf8(bytes).map_err(|error| not_utf8(path, &error))?;
        self.file(path, &content)
    }

    fn program(&mut self, path: &Path) -> Result<(), Diagnostic> {
        let Some(run) = &self.settings.program else {
            return Err(Diagnostic::new("executable inventories can't be run here")
                .at(&SourceLocation::file(path)));
        };
        script::read(self, path, &Arc::clone(run))
    }

    /// All files of a directory by name, and those of its directories.
    fn directory(&mut self, path: &Path) -> Result<(), Diagnostic> {
        let entries = std::fs::read_dir(path).map_err(|error| unreadable(path, &error))?;
        let mut names = Vec::new();
        for entry in entries {
            names.push(entry.map_err(|error| unreadable(path, &error))?.file_name());
        }
        names.sort_by(|one, other| one.as_bytes().cmp(other.as_bytes()));
        let patterns = self.settings.patterns()?;
        let (read_before, mut skipped) = (self.read, Vec::new());
        for name in names {
            let shown = name.to_string_lossy();
            let ignored = shown.starts_with('.')
                || IGNORED_NAMES.contains(&&*shown)
                || KUBESPRAY_OUTPUT.contains(&&*shown) && path.join(&name).is_dir()
                || self
                    .settings
                    .ignored_ends
                    .iter()
                    .any(|end| shown.ends_with(end))
                || patterns
                    .iter()
                    .any(|pattern| pattern.is_match(&*shown).unwrap_or(false));
            if !ignored {
                self.path(&path.join(&name))?;
            } else if shown.ends_with(".ini") {
                skipped.push(path.join(&name));
            }
        }
        if self.read == read_before {
            for file in skipped {
                self.warnings.push(Diagnostic::new(format!(
                    "{0} was skipped, as are all .ini files in a directory; name the file itself: -i {0}",
                    file.display()
                )));
            }
        }
        Ok(())
    }

    /// A file is YAML or TOML by its extension; one without is YAML when it holds a mapping, else INI; all others are INI.
    fn file(&mut self, path: &Path, content: &str) -> Result<(), Diagnostic> {
        let file: Arc<Path> = Arc::from(path);
        let extension = path
            .extension()
            .map(|end| end.to_string_lossy().to_lowercase());
        match extension.as_deref() {
            Some("config") => self.yaml(content, &file),
            Some(_) if self.settings.has_yaml_extension(path) => self.yaml(content, &file),
            Some("toml") => toml_source::read(self, content, &file),
            None if looks_like_yaml(content, &file) => self.yaml(content, &file),
            _ => ini::read(self, content, &file),
        }
    }

    fn yaml(&mut self, content: &str, file: &Arc<Path>) -> Result<(), Diagnostic> {
        let root = match self
            .settings
            .duplicate_keys
            .parse_one(content, file, self.warnings)
        {
            Ok(root) if root.is_null() || root.as_map().is_some() => root,
            // Ansible's plugin `ini` takes files of any name that the plugin `yaml` has refused.
            _ if ini::read(self, content, file).is_ok() => return Ok(()),
            other => other?,
        };
        if root.is_null() {
            let warning =
                Diagnostic::new("this inventory is empty").at(&SourceLocation::file(file));
            self.warnings.push(warning);
            return Ok(());
        }
        let plugin = root.get("plugin").and_then(YamlNode::as_str);
        if plugin.is_some_and(constructed::is_constructed_plugin) {
            self.constructed.push(constructed::rules(&root)?);
            return Ok(());
        }
        let settings = self.settings;
        match plugin {
            Some(name) => plugin_source::read_named(self, settings, name, file),
            None => yaml_source::read(self, &root),
        }
    }

    pub fn has_group(&self, name: &str) -> bool {
        self.graph.groups.contains_key(name)
    }

    pub fn group_names(&self) -> Vec<InventoryName> {
        self.graph.groups.keys().cloned().collect()
    }

    pub fn warn(&mut self, warning: Diagnostic) {
        self.warnings.push(warning);
    }

    pub fn add_group(&mut self, name: &str) {
        self.graph.add_group(name);
    }

    pub fn add_child(
        &mut self,
        parent: &str,
        child: &str,
        place: &SourceLocation,
    ) -> Result<(), Diagnostic> {
        self.graph.add_child(parent, child, place)
    }

    pub fn add_host(
        &mut self,
        name: &str,
        group: &str,
        port: Option<u32>,
        place: &SourceLocation,
    ) -> Result<(), Diagnostic> {
        let known = self.graph.hosts.contains_key(name);
        if !known && LOCALHOST.contains(&name) {
            let other = LOCALHOST
                .iter()
                .find(|other| self.graph.hosts.contains_key(**other));
            if let Some(other) = other {
                let warning = Diagnostic::new(format!(
                    "`{name}` and `{other}` both refer to the controller; `{other}` is used for delegation"
                ));
                self.warnings.push(warning.at(place));
            }
        }
        if !known && self.graph.hosts.len() >= MAX_HOSTS {
            let why = format!("the inventory has more than {MAX_HOSTS} hosts");
            return Err(Diagnostic::new(why).at(place).hint("check its ranges"));
        }
        self.graph.add_host(name, group, place);
        if known {
            return Ok(());
        }
        let (file, dir) = self.source.clone();
        self.set(name, "inventory_file", file, place);
        self.set(name, "inventory_dir", dir, place);
        if let Some(port) = port {
            if !(1..=65535).contains(&port) {
                return Err(Diagnostic::new(format!(
                    "port {port} of host `{name}` isn't in 1..65535"
                ))
                .at(place));
            }
            self.set(name, "ansible_port", Value::Int(i64::from(port)), place);
        }
        Ok(())
    }

    pub fn set(&mut self, host: &str, variable: &str, value: Value, place: &SourceLocation) {
        if let Some(host) = self.graph.hosts.get_mut(host) {
            let place = place.clone();
            let var = InventoryVar { value, place };
            put(&mut host.vars, variable, var, self.settings.merge);
        }
    }

    pub fn set_host_var(
        &mut self,
        host: &str,
        name: &str,
        node: &YamlNode,
    ) -> Result<(), Diagnostic> {
        self.set(host, name, node.value()?, &node.place);
        Ok(())
    }

    pub fn set_group_var(
        &mut self,
        group: &str,
        name: &str,
        node: &YamlNode,
    ) -> Result<(), Diagnostic> {
        let var = InventoryVar {
            value: node.value()?,
            place: node.place.clone(),
        };
        self.put_group_var(group, name, var)
    }

    pub fn put_group_var(
        &mut self,
        group: &str,
        name: &str,
        var: InventoryVar,
    ) -> Result<(), Diagnostic> {
        self.graph
            .set_group_var(group, name, var, self.settings.merge)
    }
}

/// True for a file without extension that holds a YAML mapping; when it is neither YAML nor INI, what its first line
/// looks like decides which of the two reports the fault.
fn looks_like_yaml(content: &str, file: &Arc<Path>) -> bool {
    match yaml::parse_one(content, file, &mut Vec::new()) {
        Ok(root) => root.as_map().is_some(),
        Err(_) => content
            .lines()
            .map(str::trim)
            .find(|line| !line.is_empty() && !line.starts_with('#'))
            .is_some_and(|line| line == "---" || line.ends_with(':')),
    }
}

/// A path that the operator chose.
fn own_path(path: &Path) -> Value {
    Value::from_operator(path.to_string_lossy(), TextOrigin::CommandLine)
}

pub fn unreadable(path: &Path, error: &std::io::Error) -> Diagnostic {
    let fault = Diagnostic::new(format!("cannot read `{}`: {error}", path.display()));
    match error.kind() {
        std::io::ErrorKind::NotFound => {
            fault.hint("check the path; a list of hosts needs at least one comma: `-i node1,`")
        }
        _ => fault,
    }
}

pub fn not_utf8(path: &Path, error: &std::string::FromUtf8Error) -> Diagnostic {
    let valid = error.utf8_error().valid_up_to();
    let before = &error.as_bytes()[..valid];
    let row = before.iter().filter(|byte| **byte == b'\n').count();
    Diagnostic::new(format!("line {} isn't UTF-8 text", row + 1))
        .at(&SourceLocation::file(path))
        .hint("save the file as UTF-8")
}

/// True for a list of hosts (`host1,host2,`).
pub fn is_list(source: &Path) -> bool {
    source.to_string_lossy().contains(',') && !source.exists()
}

/// The directory whose `group_vars/` and `host_vars/` belong to a source; none for a list of hosts.
pub fn base_dir(source: &Path) -> Option<PathBuf> {
    if is_list(source) {
        return None;
    }
    let path = std::path::absolute(source).unwrap_or_else(|_| source.to_path_buf());
    if path.is_dir() {
        return Some(path);
    }
    path.parent().map(Path::to_path_buf)
}
