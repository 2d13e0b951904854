//! Finds vaulted data that playbooks name and that no secret decrypts, without running them.
//!
//! A variable that nobody uses needs no secret. So the search follows names: from a playbook to
//! the files and roles that it names, and from their expressions to the inventory's variables.
//! A name counts wherever it stands, whether or not its task would be skipped.

use super::request::{PlaySource, PlaybookRequest};
use super::written_names::{list_identifiers, visit_leaves};
use kopsrun_language::inventory::{InventoryVar, InventoryVars, UnknownNamePolicy};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::value::{Value, read};
use kopsrun_language::vault::{SealedValue, VaultKeyring, is_encrypted};
use kopsrun_language::yaml;
use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The keys whose values are expressions without braces.
const CONDITIONS: [&str; 6] = [
    "when",
    "until",
    "changed_when",
    "failed_when",
    "that",
    "var",
];
/// The keys whose values may name a role.
const ROLE_KEYS: [&str; 6] = [
    "role",
    "roles",
    "dependencies",
    "name",
    "include_role",
    "import_role",
];
/// The directories of a role whose files name other files and variables.
const ROLE_FOLDERS: [&str; 6] = ["tasks", "handlers", "meta", "defaults", "vars", "templates"];

/// Returns the first vaulted value or file that the playbooks name, and that can't be decrypted.
/// Only the variables of the hosts inside the limit count.
pub(super) fn check(request: &PlaybookRequest) -> Result<(), Diagnostic> {
    let PlaySource::Playbooks(playbooks) = &request.source else {
        return Ok(());
    };

    let mut search = VaultSearch {
        vault: &request.vault,
        roles_path: request.roles_path.clone(),
        visited: HashSet::new(),
        variables: BTreeSet::new(),
    };
    for playbook in playbooks {
        search
            .roles_path
            .insert(0, playbook.with_file_name("roles"));
        search.visit_file(playbook, true)?;
    }

    let limit = request.limit.as_deref();
    let selection = request
        .inventory
        .select("all", limit, UnknownNamePolicy::Warn)?;
    for host in selection.hosts {
        check_variables(
            &request.inventory.vars(&host)?,
            &search.variables,
            &request.vault,
        )?;
    }
    Ok(())
}

/// Returns true if the inventory has a vaulted value for `host` that no secret decrypts.
pub fn lacks_vault_secret(request: &PlaybookRequest, host: &str) -> bool {
    let is_sealed = |var: &InventoryVar| decrypt_values(&var.value, "", &request.vault).is_err();
    request.inventory.has_host(host)
        && request
            .inventory
            .vars(host)
            .is_ok_and(|vars| vars.values().any(is_sealed))
}

/// Decrypts the variables of one host that have these names, and those that their templates name.
fn check_variables(
    vars: &InventoryVars,
    names: &BTreeSet<String>,
    vault: &VaultKeyring,
) -> Result<(), Diagnostic> {
    let used = vars.keys().filter(|name| names.contains(*name));
    let mut pending: Vec<String> = used.cloned().collect();
    let mut visited = HashSet::new();
    while let Some(name) = pending.pop() {
        if let Some(var) = vars.get(&name)
            && visited.insert(name.clone())
        {
            decrypt_values(&var.value, &format!("the variable {name}"), vault)?;
            visit_leaves(&var.value, &mut |leaf| {
                pending.extend(list_template_names(leaf.as_str().unwrap_or_default()));
            });
        }
    }
    Ok(())
}

fn decrypt_values(value: &Value, subject: &str, vault: &VaultKeyring) -> Result<(), Diagnostic> {
    let mut outcome = Ok(());
    visit_leaves(value, &mut |leaf| {
        if outcome.is_ok()
            && let Some(sealed) = SealedValue::from_value(leaf)
            && let Err(error) = sealed.open(vault)
        {
            let fault = Diagnostic::new(format!("{subject} can't be decrypted: {error}"));
            let hints = error.hint().into_iter();
            outcome = Err(hints.fold(fault.at(&sealed.place), Diagnostic::hint));
        }
    });
    outcome
}

/// Returns the identifiers between the braces of a template.
fn list_template_names(text: &str) -> impl Iterator<Item = String> {
    let code = [("{{", "}}"), ("{%", "%}")]
        .into_iter()
        .flat_map(move |(open, close)| {
            let blocks = text.split(open).skip(1);
            blocks.filter_map(move |block| block.split(close).next())
        });
    code.flat_map(list_identifiers).map(str::to_owned)
}

/// Returns the words of a text that may be paths.
fn list_paths(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"_-./".contains(c))
}

fn is_yaml(path: &Path) -> bool {
    path.extension()
        .is_some_and(|end| end == "yml" || end == "yaml")
}

struct VaultSearch<'a> {
    vault: &'a VaultKeyring,
    roles_path: Vec<PathBuf>,
    /// The files and roles that were read, each with whether it was named.
    visited: HashSet<(PathBuf, bool)>,
    /// The identifiers in all expressions so far.
    variables: BTreeSet<String>,
}

impl VaultSearch<'_> {
    /// Reads a file. Only one that `is_named` must decrypt: a role may have a vault for each site.
    fn visit_file(&mut self, path: &Path, is_named: bool) -> Result<(), Diagnostic> {
        let Ok(real) = path.canonicalize() else {
            return Ok(());
        };
        if !real.is_file() || !self.visited.insert((real, is_named)) {
            return Ok(());
        }
        // The task that needs an unreadable or broken file reports it.
        let bytes = fs::read(path).unwrap_or_default();
        if is_encrypted(&bytes) && !is_named {
            return Ok(());
        }
        let bytes = self.vault.decrypt_if_vault(path, bytes)?;
        let text = String::from_utf8_lossy(&bytes);

        self.variables.extend(list_template_names(&text));
        if !is_yaml(path) {
            return Ok(());
        }
        let document = yaml::parse_one(&text, &Arc::from(path), &mut Vec::new());
        let Ok(document) = document.and_then(|node| node.value()) else {
            return Ok(());
        };
        if is_named {
            decrypt_values(&document, "a vaulted value", self.vault)?;
        }
        self.visit_value("", &document, path)
    }

    fn visit_value(&mut self, key: &str, value: &Value, file: &Path) -> Result<(), Diagnostic> {
        match value {
            Value::Str(text) => self.visit_text(key, &text.text, file),
            Value::List(items) => read(items)
                .iter()
                .try_for_each(|item| self.visit_value(key, item, file)),
            Value::Dict(entries) => read(entries).iter().try_for_each(|(key, value)| {
                let key = key.0.as_str().unwrap_or_default();
                self.visit_value(key.rsplit('.').next().unwrap_or(key), value, file)
            }),
            _ => Ok(()),
        }
    }

    fn visit_text(&mut self, key: &str, text: &str, file: &Path) -> Result<(), Diagnostic> {
        if CONDITIONS.contains(&key) {
            self.variables
                .extend(list_identifiers(text).map(str::to_owned));
        }
        if ROLE_KEYS.contains(&key) {
            self.visit_roles(text)?;
        }

        // Other absolute paths are those of hosts.
        let is_include = key.starts_with("import_") || key.starts_with("include_");
        if is_include || key == "vars_files" {
            self.visit_file(&file.with_file_name(text), true)?;
        }
        let names = list_paths(text).filter(|name| !name.starts_with('/'));
        for name in names.filter(|name| is_yaml(Path::new(name)) || name.ends_with(".j2")) {
            for folder in [".", "templates", "vars", "../templates", "../vars"] {
                self.visit_file(&file.with_file_name(folder).join(name), true)?;
            }
        }
        Ok(())
    }

    /// Reads the role of this name. For `plugins/{{ name }}`, it reads all roles in `plugins/`.
    fn visit_roles(&mut self, text: &str) -> Result<(), Diagnostic> {
        let written = text.split("{{").next().unwrap_or_default();
        let name = written.strip_prefix("name=").unwrap_or(written);
        if !name.starts_with(char::is_alphanumeric) {
            return Ok(());
        }
        let mut dirs = self.roles_path.iter().map(|dir| dir.join(name));
        let Some(role) = dirs.find(|dir| dir.is_dir()) else {
            return Ok(());
        };

        if name.ends_with('/') {
            list_entries(&role)
                .iter()
                .try_for_each(|role| self.visit_role(role))?;
        }
        self.visit_role(&role)
    }

    fn visit_role(&mut self, role: &Path) -> Result<(), Diagnostic> {
        if !self.visited.insert((role.to_owned(), true)) {
            return Ok(());
        }

        let mut pending = ROLE_FOLDERS.map(|folder| role.join(folder)).to_vec();
        while let Some(path) = pending.pop() {
            // A link to a directory may lead in a circle.
            if !path.is_symlink() {
                pending.extend(list_entries(&path));
            }
            let is_main = path.file_stem().is_some_and(|stem| stem == "main");
            self.visit_file(&path, is_main)?;
        }
        Ok(())
    }
}

fn list_entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}
