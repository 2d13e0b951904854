//! Hosts, groups and their variables, as Ansible's inventories give them.

mod address;
mod constructed;
mod files;
mod graph;
pub mod import;
mod ini;
pub mod names;
pub mod output;
mod pattern;
mod plugin_source;
mod precedence;
pub mod python_literal;
mod reader;
mod script;
mod settings;
mod toml_source;
mod yaml_source;

use super::source_location::{Diagnostic, SourceLocation};
use super::value::{Value, merge_deep};
pub use address::split_port;
use files::VarFiles;
use graph::{InventoryGraph, InventoryName, LOCALHOST};
use indexmap::IndexMap;
use precedence::GroupVarsPlace;
pub use precedence::GroupVarsSource;
use reader::SourceReader;
pub use settings::{BrokenSourcePolicy, InventorySettings, RunProgram, SYSTEM_INVENTORY};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};

/// Name of a host in the inventory. Not its address.
pub type HostName = Arc<str>;

/// A variable and where it was written.
#[derive(Clone)]
pub struct InventoryVar {
    pub value: Value,
    pub place: SourceLocation,
}

pub type InventoryVars = IndexMap<String, InventoryVar>;

/// What to do about a name in a pattern that is neither a host nor a group of the inventory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownNamePolicy {
    /// A fault that names the nearest hosts and groups: for what a person typed just now.
    Fault,
    /// A warning `Could not match supplied host pattern, ignoring: x`, as Ansible does for `hosts:` of plays.
    Warn,
}

/// Hosts that a pattern selected.
#[derive(Clone, Debug, Default)]
pub struct HostSelection {
    /// In the inventory's order, as Ansible runs them.
    pub hosts: Vec<HostName>,
    pub warnings: Vec<String>,
}

/// Hosts, groups and their variables. Clones share hosts and groups until one of them is changed.
#[derive(Clone, Default)]
pub struct Inventory {
    /// What was suspicious but legal while the sources were read.
    pub warnings: Vec<Diagnostic>,
    /// There are sources, and none of them could be read.
    pub nothing_read: bool,
    graph: Arc<InventoryGraph>,
    /// What it was read from.
    sources: Arc<[PathBuf]>,
    /// Directories beside the sources, in their order.
    beside_sources: Vec<VarFiles>,
    beside_playbook: Option<VarFiles>,
    settings: Arc<InventorySettings>,
    depths: HashMap<InventoryName, usize>,
    /// See [`Self::with_hidden_hosts`].
    hidden: Vec<String>,
}

impl Inventory {
    /// Reads sources in order; later ones win. A source is a file (YAML, INI or TOML), a directory of files, or a list of
    /// hosts with at least one comma (`h1,h2,`). `group_vars/` and `host_vars/` beside a source are read on first use.
    pub fn load(sources: &[PathBuf]) -> Result<Inventory, Diagnostic> {
        Self::load_with(sources, InventorySettings::default())
    }

    /// The same, as settings say.
    pub fn load_with(
        sources: &[PathBuf],
        settings: InventorySettings,
    ) -> Result<Inventory, Diagnostic> {
        Self::read(&Arc::from(sources), Arc::new(settings))
    }

    /// The inventory as its sources are now. Hosts that were added to this one are not in it.
    pub fn reload(&self) -> Result<Inventory, Diagnostic> {
        let mut inventory = Self::read(&self.sources, Arc::clone(&self.settings))?;
        inventory.hidden.clone_from(&self.hidden);
        Ok(match &self.beside_playbook {
            Some(files) => inventory.with_playbook_dir(files.dir()),
            None => inventory,
        })
    }

    /// Only hosts and groups. No program is run, and `group_vars/` and `host_vars/`, which may be encrypted, aren't read.
    pub fn load_names(sources: &[PathBuf]) -> Result<Inventory, Diagnostic> {
        let settings = InventorySettings {
            broken: BrokenSourcePolicy::Warns,
            program: None,
            ..InventorySettings::default()
        };
        Self::read_sources(&Arc::from(sources), Arc::new(settings))
    }

    fn read(
        sources: &Arc<[PathBuf]>,
        settings: Arc<InventorySettings>,
    ) -> Result<Inventory, Diagnostic> {
        let mut inventory = Self::read_sources(sources, settings)?;
        for source in sources.iter() {
            if let Some(dir) = reader::base_dir(source) {
                let files = VarFiles::new(dir, &inventory.settings);
                inventory.beside_sources.push(files);
            }
        }
        inventory.derive_groups();
        inventory.refresh()?;
        Ok(inventory)
    }

    fn edit_graph(&mut self) -> &mut InventoryGraph {
        Arc::make_mut(&mut self.graph)
    }

    fn derive_groups(&mut self) {
        for (group, sources) in self.settings.derived_groups {
            let known = self.graph.members(group).unwrap_or_default();
            let known: HashSet<HostName> = known.into_iter().collect();
            let sources = sources
                .iter()
                .filter_map(|source| self.graph.members(source));
            let mut hosts: Vec<HostName> = sources.flatten().collect();
            hosts.retain(|host| !known.contains(host));
            if hosts.is_empty() {
                continue;
            }

            self.edit_graph().add_group(group);
            for host in hosts {
                if let Some(place) = self.host_place(&host).cloned() {
                    self.edit_graph().add_host(&host, group, &place);
                }
            }
            self.edit_graph().reconcile();
        }
    }

    /// Returns the entries of `group_vars/` beside the sources that are named after no group. Their variables reach no host.
    pub fn list_unused_group_vars(&self) -> Vec<PathBuf> {
        let is_group = |name: &str| self.graph.groups.contains_key(name);
        let directories = self.beside_sources.iter();
        let unused = directories.flat_map(|files| files.list_unused_groups(&is_group));
        unused.collect()
    }

    fn read_sources(
        sources: &Arc<[PathBuf]>,
        settings: Arc<InventorySettings>,
    ) -> Result<Inventory, Diagnostic> {
        let mut inventory = Self {
            sources: Arc::clone(sources),
            settings,
            ..Self::default()
        };
        let mut read = 0;
        for source in sources.iter() {
            let mut reader = SourceReader::new(
                Arc::make_mut(&mut inventory.graph),
                &mut inventory.warnings,
                &inventory.settings,
            );
            reader.source(source)?;
            read += reader.read;
            // Made from what all sources up to here gave.
            for rules in std::mem::take(&mut reader.constructed) {
                let beside = reader::base_dir(source);
                if let Err(fault) = constructed::apply(&mut inventory, &rules, beside) {
                    if inventory.settings.broken == BrokenSourcePolicy::Fails {
                        return Err(fault);
                    }
                    read -= 1;
                    inventory.warnings.push(fault);
                }
            }
        }
        inventory.nothing_read = read == 0 && !sources.is_empty();
        if inventory.nothing_read && inventory.settings.broken == BrokenSourcePolicy::FailsWhenAll {
            let mut faults = std::mem::take(&mut inventory.warnings);
            return Err(if faults.is_empty() {
                Diagnostic::new("no inventory was parsed")
            } else {
                faults.remove(0)
            });
        }
        // As in Ansible, which leaves the pieces of broken sources as they lie when there is nothing else.
        if !inventory.nothing_read {
            inventory.edit_graph().reconcile();
        }
        inventory.warn_of_conflicts();
        Ok(inventory)
    }

    /// The same inventory with `group_vars/` and `host_vars/` beside a playbook added, at Ansible's precedence (each
    /// above its counterpart beside the inventory).
    #[must_use]
    pub fn with_playbook_dir(&self, dir: &Path) -> Inventory {
        let mut inventory = self.clone();
        let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
        inventory.beside_playbook = Some(VarFiles::new(dir, &self.settings));
        inventory
    }

    /// The directories with `group_vars/` and `host_vars/`, the weakest first.
    fn var_files(&self) -> impl Iterator<Item = &VarFiles> {
        self.beside_sources.iter().chain(&self.beside_playbook)
    }

    /// Reads `group_vars/` and `host_vars/` of all hosts now: for work that must not fail halfway for one of these files.
    pub fn read_var_files(&self) -> Result<(), Diagnostic> {
        for files in self.var_files() {
            for group in self.graph.groups.keys() {
                files.group(group)?;
            }
            for host in self
                .graph
                .hosts
                .keys()
                .chain(&LOCALHOST.map(HostName::from))
            {
                files.host(host)?;
            }
        }
        Ok(())
    }

    /// The warnings about files of `group_vars/` and `host_vars/` that were read since the last call.
    pub fn take_file_warnings(&self) -> Vec<Diagnostic> {
        self.var_files().flat_map(VarFiles::take_warnings).collect()
    }

    /// What it was read from, as `ansible_inventory_sources` names it: absolute paths, and lists of hosts.
    pub fn sources(&self) -> Vec<String> {
        let absolute = |source: &PathBuf| {
            if reader::is_list(source) {
                source.clone()
            } else {
                std::path::absolute(source).unwrap_or_else(|_| source.clone())
            }
        };
        let sources = self.sources.iter().map(absolute);
        sources
            .map(|source| source.to_string_lossy().into_owned())
            .collect()
    }

    fn warn_of_conflicts(&mut self) {
        for (name, host) in &self.graph.hosts {
            if self.graph.groups.contains_key(name) {
                let message = format!("`{name}` is both a group and a host");
                let warning = Diagnostic::new(message)
                    .at(&host.place)
                    .hint("rename one of them");
                self.warnings.push(warning);
            }
        }
    }

    /// After a change: the names are checked, and the depths of groups are counted.
    fn refresh(&mut self) -> Result<(), Diagnostic> {
        for group in self.graph.groups.keys() {
            names::check("group", group)?;
        }
        for (name, host) in &self.graph.hosts {
            names::check("host", name).map_err(|fault| fault.at(&host.place))?;
        }
        self.depths = self.graph.depths();
        Ok(())
    }

    /// Hosts in the order of group `all`, in which Ansible runs them. The implicit localhost isn't among them.
    pub fn hosts(&self) -> Vec<HostName> {
        let mut hosts = self.graph.members("all").unwrap_or_default();
        self.drop_hidden(&mut hosts);
        hosts
    }

    /// The same inventory, in which [`Self::hosts`] and the pattern `all` leave out these hosts. Their names, their
    /// other groups and their variables still work.
    #[must_use]
    pub fn with_hidden_hosts(&self, hidden: Vec<String>) -> Inventory {
        Self {
            hidden,
            ..self.clone()
        }
    }

    fn drop_hidden(&self, hosts: &mut Vec<HostName>) {
        hosts.retain(|host| self.hidden.iter().all(|hidden| **hidden != **host));
    }

    /// The same in the order in which the sources name them first.
    pub fn all_hosts(&self) -> Vec<HostName> {
        self.graph.hosts.keys().cloned().collect()
    }

    /// True when a source names this machine, by one of its names.
    pub fn names_localhost(&self) -> bool {
        LOCALHOST.iter().any(|name| self.has_host(name))
    }

    /// Names of groups, `all` and `ungrouped` first, then in the order in which the sources name them.
    pub fn groups(&self) -> Vec<InventoryName> {
        self.graph.groups.keys().cloned().collect()
    }

    /// True for a host that the sources name, and for this machine.
    pub fn is_host_or_localhost(&self, name: &str) -> bool {
        self.has_host(name) || LOCALHOST.contains(&name)
    }

    /// True for a host that the sources name.
    pub fn has_host(&self, name: &str) -> bool {
        self.graph.hosts.contains_key(name)
    }

    /// Where a host was named first. None: no source names it.
    pub fn host_place(&self, name: &str) -> Option<&SourceLocation> {
        self.graph.hosts.get(name).map(|host| &host.place)
    }

    /// Hosts of a group and of all its children, as `groups[name]` gives them. None: no such group.
    pub fn group_hosts(&self, group: &str) -> Option<Vec<HostName>> {
        self.graph.members(group)
    }

    /// Hosts that are in a group themselves, not through a child, in order.
    pub fn direct_hosts(&self, group: &str) -> Vec<HostName> {
        let group = self.graph.groups.get(group);
        group.map_or_else(Vec::new, |group| group.hosts.iter().cloned().collect())
    }

    /// Direct children of a group, in order.
    pub fn children(&self, group: &str) -> Vec<InventoryName> {
        let group = self.graph.groups.get(group);
        group.map_or_else(Vec::new, |group| group.children.iter().cloned().collect())
    }

    /// Groups whose direct child a group is.
    pub fn parents(&self, group: &str) -> Vec<InventoryName> {
        let group = self.graph.groups.get(group);
        group.map_or_else(Vec::new, |group| group.parents.iter().cloned().collect())
    }

    /// Groups of a host without `all`, sorted by name, as `group_names` gives them.
    pub fn groups_of(&self, host: &str) -> Vec<InventoryName> {
        let mut groups: Vec<InventoryName> = self.graph.groups_of(host).into_iter().collect();
        groups.retain(|name| &**name != "all");
        groups.sort_unstable();
        groups
    }

    /// Hosts that a pattern selects, cut down by `--limit` (a pattern itself, with `@file`).
    ///
    /// `unknown` is for the names in both; globs and regular expressions that match nothing are warnings.
    pub fn select(
        &self,
        pattern: &str,
        limit: Option<&str>,
        unknown: UnknownNamePolicy,
    ) -> Result<HostSelection, Diagnostic> {
        let mut selection = pattern::select(&self.graph, pattern, limit, unknown)?;
        if pattern == "all" {
            self.drop_hidden(&mut selection.hosts);
        }
        Ok(selection)
    }

    /// Up to three names of hosts that a wrong name may have meant.
    pub fn nearest_hosts(&self, wrong: &str) -> Vec<&str> {
        host::suggestions::nearest(wrong, self.graph.hosts.keys().map(|name| &**name), 3)
    }

    /// Variables of a host, merged as Ansible does; `inventory_hostname`, `inventory_hostname_short`, `group_names`,
    /// `inventory_file` and `inventory_dir` included. Of `localhost` also when no source names it.
    ///
    /// Each layer wins over the ones before: `all` and then the other groups (by depth, priority, name) as the sources
    /// give them; the same as `group_vars/` beside sources and playbook give them, `all` first; the host, as the
    /// sources give it; `host_vars/` beside sources; `host_vars/` beside the playbook. The setting `precedence` orders
    /// the layers of groups otherwise.
    ///
    /// # Errors
    /// A file of this host or of one of its groups can't be read.
    pub fn vars(&self, host: &str) -> Result<InventoryVars, Diagnostic> {
        let mut groups: Vec<InventoryName> = self.graph.groups_of(host).into_iter().collect();
        groups.retain(|name| &**name != "all");
        let groups = self.graph.by_precedence(groups, &self.depths);
        let everyone: [InventoryName; 1] = [Arc::from("all")];

        let merge = self.settings.merge;
        let mut vars = InventoryVars::new();
        for source in &self.settings.precedence {
            let groups = if source.is_all {
                &everyone[..]
            } else {
                &groups
            };
            let directories = match source.place {
                GroupVarsPlace::BesideInventory => &self.beside_sources[..],
                GroupVarsPlace::BesidePlaybook => self.beside_playbook.as_slice(),
                GroupVarsPlace::Inventory => {
                    for group in groups {
                        let group = self.graph.groups.get(group);
                        add(&mut vars, group.map(|group| &group.vars), merge);
                    }
                    continue;
                }
            };
            for files in directories {
                for group in groups {
                    add(&mut vars, Some(&*files.group(group)?), merge);
                }
            }
        }
        self.add_own(host, &mut vars);
        for files in self.var_files() {
            add(&mut vars, Some(&*files.host(host)?), merge);
        }
        Ok(vars)
    }

    /// What the sources give a host itself, and what is known of it by its name.
    fn add_own(&self, name: &str, vars: &mut InventoryVars) {
        let host = self.graph.hosts.get(name);
        add(vars, host.map(|host| &host.vars), self.settings.merge);
        let place = match host {
            Some(host) => host.place.clone(),
            None => SourceLocation::file(Path::new("inventory")),
        };
        let mut set = |variable: &str, value: Value| {
            let place = place.clone();
            vars.insert(variable.to_owned(), InventoryVar { value, place });
        };
        if host.is_none() && LOCALHOST.contains(&name) {
            set("ansible_connection", Value::name("local"));
        }
        let address = name.parse::<std::net::IpAddr>().is_ok();
        let short = if address {
            name
        } else {
            name.split('.').next().unwrap_or(name)
        };
        set("inventory_hostname", Value::name(name));
        set("inventory_hostname_short", Value::name(short));
        let groups = self.groups_of(name).into_iter();
        let groups = groups.map(|name| Value::name(&name)).collect();
        set("group_names", Value::List(Arc::new(RwLock::new(groups))));
    }

    /// Adds a host (`add_host`), or changes the variables of one that exists. It is below `all` at once.
    /// True: the host or one of the variables is new, or a variable has another value.
    pub fn add_host(
        &mut self,
        name: &str,
        vars: IndexMap<String, Value>,
    ) -> Result<bool, Diagnostic> {
        let place = SourceLocation::file(Path::new("add_host"));
        let mut changed = !self.has_host(name);
        if changed {
            self.edit_graph().add_host(name, "all", &place);
            // It is in no file.
            if let Some(host) = self.edit_graph().hosts.get_mut(name) {
                for variable in ["inventory_file", "inventory_dir"] {
                    let place = place.clone();
                    let value = Value::None;
                    host.vars
                        .insert(variable.to_owned(), InventoryVar { value, place });
                }
            }
        }
        if let Some(host) = Arc::make_mut(&mut self.graph).hosts.get_mut(name) {
            for (variable, value) in vars {
                let place = place.clone();
                let var = InventoryVar { value, place };
                let before = host.vars.get(&variable).map(|var| var.value.clone());
                put(&mut host.vars, &variable, var, self.settings.merge);
                changed |= before.as_ref() != host.vars.get(&variable).map(|var| &var.value);
            }
        }
        self.reconcile_after_change()?;
        Ok(changed)
    }

    /// Returns an inventory without variables. It takes linear time, unlike a call of
    /// [`Self::add_host`] for each host.
    pub fn from_names<'a>(
        hosts: impl Iterator<Item = &'a String>,
        groups: &BTreeMap<String, Vec<String>>,
    ) -> Result<Self, Diagnostic> {
        let mut inventory = Self::default();
        let place = SourceLocation::file(Path::new("add_host"));
        for host in hosts {
            inventory.edit_graph().add_host(host, "all", &place);
        }
        for (group, hosts) in groups.iter().filter(|(_, hosts)| !hosts.is_empty()) {
            let graph = inventory.edit_graph();
            graph.add_group(group);
            for host in hosts {
                if !graph.hosts.contains_key(host.as_str()) {
                    return Err(Diagnostic::new(format!(
                        "host `{host}` isn't in the inventory"
                    )));
                }
                graph.add_host(host, group, &place);
            }
        }
        inventory.reconcile_after_change()?;
        Ok(inventory)
    }

    /// Adds a group (`group_by`); nothing happens when it exists.
    pub fn add_group(&mut self, name: &str) -> Result<(), Diagnostic> {
        self.edit_graph().add_group(name);
        self.reconcile_after_change()
    }

    /// Puts a host that exists into a group, which is made if need be. True: it wasn't in it before.
    pub fn add_to_group(&mut self, group: &str, host: &str) -> Result<bool, Diagnostic> {
        let place = self.host_place(host).cloned();
        let implicit = place.is_none() && LOCALHOST.contains(&host);
        if place.is_none() && !implicit {
            return Err(Diagnostic::new(format!(
                "host `{host}` isn't in the inventory"
            )));
        }
        self.edit_graph().add_group(group);
        let known = |graph: &InventoryGraph| {
            let group = graph.groups.get(group);
            group.is_some_and(|group| group.hosts.contains(host))
        };
        let before = known(&self.graph);
        match place {
            Some(place) => self.edit_graph().add_host(host, group, &place),
            // The implicit localhost joins without being in the inventory.
            None => self.edit_graph().join_group(Arc::from(host), group),
        }
        self.reconcile_after_change()?;
        Ok(!before)
    }

    /// Makes a host the last of a group that has it. The others keep their order.
    pub fn move_to_end(&mut self, group: &str, host: &str) {
        self.edit_graph().move_to_end(group, host);
    }

    /// Makes a group the child of another one; both are made if need be.
    pub fn add_child(&mut self, parent: &str, child: &str) -> Result<(), Diagnostic> {
        self.edit_graph().add_group(parent);
        self.edit_graph().add_group(child);
        let place = SourceLocation::file(Path::new("group_by"));
        self.edit_graph().add_child(parent, child, &place)?;
        self.reconcile_after_change()
    }

    fn reconcile_after_change(&mut self) -> Result<(), Diagnostic> {
        self.edit_graph().reconcile();
        self.refresh()
    }

    /// What `ansible-inventory --graph` prints, from a group downwards, with `--vars` too. The fault: no such group.
    pub fn graph(&self, group: &str, vars: bool) -> Result<String, Diagnostic> {
        output::graph(self, group, vars)
    }

    /// Variables that are a host's own: without those of its groups.
    pub fn own_vars(&self, host: &str) -> Result<InventoryVars, Diagnostic> {
        let mut vars = InventoryVars::new();
        self.add_own(host, &mut vars);
        for files in self.var_files() {
            add(&mut vars, Some(&*files.host(host)?), self.settings.merge);
        }
        Ok(vars)
    }

    /// Variables that a source gives a group, and `group_vars/` of the same group again: the name, and both places.
    pub fn list_repeated_vars(&self) -> Vec<(&str, &SourceLocation, SourceLocation)> {
        let mut repeated = Vec::new();
        for (name, group) in self.graph.groups.iter().filter(|_| !self.settings.merge) {
            let all = self.group_vars(name).unwrap_or_default();
            for (variable, first) in &group.vars {
                let other = all
                    .get(variable)
                    .filter(|other| other.value.to_json() != first.value.to_json());
                repeated.extend(
                    other.map(|other| (variable.as_str(), &first.place, other.place.clone())),
                );
            }
        }
        repeated
    }

    /// Variables that are a group's own: those of the sources, then those of `group_vars/`, and its priority where
    /// it has one.
    pub fn group_vars(&self, group: &str) -> Result<InventoryVars, Diagnostic> {
        let merge = self.settings.merge;
        let mut vars = InventoryVars::new();
        let known = self.graph.groups.get(group);
        add(&mut vars, known.map(|group| &group.vars), merge);
        for files in self.var_files() {
            add(&mut vars, Some(&*files.group(group)?), merge);
        }
        if let Some(priority) = known.map(|group| group.priority).filter(|rank| *rank != 1) {
            let place = SourceLocation::file(Path::new("inventory"));
            let value = Value::Int(priority);
            vars.insert(
                "ansible_group_priority".to_owned(),
                InventoryVar { value, place },
            );
        }
        Ok(vars)
    }
}

fn add(vars: &mut InventoryVars, more: Option<&InventoryVars>, merge: bool) {
    for (name, var) in more.into_iter().flatten() {
        put(vars, name, var.clone(), merge);
    }
}

/// Sets a variable; `merge`: a mapping goes over the one that is there.
fn put(vars: &mut InventoryVars, name: &str, mut var: InventoryVar, merge: bool) {
    if merge && let Some(known) = vars.get(name) {
        var.value = merge_deep(&known.value, &var.value);
    }
    vars.insert(name.to_owned(), var);
}

#[cfg(test)]
mod tests;
