//! `group_vars/` and `host_vars/`: variables in files beside an inventory or a playbook.
//!
//! As in Ansible's plugin `host_group_vars`, a file is read when its group or host is first used. So a run on some hosts
//! needs neither the passwords of the others nor the right to read their files.

use super::reader::{not_utf8, unreadable};
use super::{InventorySettings, InventoryVar, InventoryVars, names, put};
use crate::source_location::Diagnostic;
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Deepest directory below `group_vars/NAME/`, against links that lead back.
const MAX_DEPTH: u32 = 20;

/// The variables that one directory holds for each group and host. Clones share what was read.
#[derive(Clone)]
pub struct VarFiles {
    dir: PathBuf,
    settings: Arc<InventorySettings>,
    cache: Arc<Mutex<VarFileCache>>,
}

#[derive(Default)]
struct VarFileCache {
    /// By `group_vars/NAME` or `host_vars/NAME`.
    vars: HashMap<String, Arc<InventoryVars>>,
    warnings: Vec<Diagnostic>,
}

impl VarFiles {
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Nothing is read yet.
    pub fn new(dir: PathBuf, settings: &Arc<InventorySettings>) -> Self {
        Self {
            dir,
            settings: Arc::clone(settings),
            cache: Arc::default(),
        }
    }

    pub fn group(&self, name: &str) -> Result<Arc<InventoryVars>, Diagnostic> {
        self.read_once("group_vars", name)
    }

    pub fn host(&self, name: &str) -> Result<Arc<InventoryVars>, Diagnostic> {
        self.read_once("host_vars", name)
    }

    /// Returns the files and directories in `group_vars/` that would be read for a group which doesn't exist, sorted.
    pub fn list_unused_groups(&self, is_group: &dyn Fn(&str) -> bool) -> Vec<PathBuf> {
        let is_unused = |path: &PathBuf| {
            let name = if self.settings.has_yaml_extension(path) {
                path.file_stem()
            } else if path.extension().is_none() {
                path.file_name()
            } else {
                None
            };
            let name = name.and_then(|name| name.to_str());
            name.is_some_and(|name| {
                !name.starts_with('.') && !name.ends_with('~') && !is_group(name)
            })
        };

        let entries = std::fs::read_dir(self.dir.join("group_vars"))
            .into_iter()
            .flatten();
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.retain(is_unused);
        paths.sort();
        paths
    }

    /// The warnings about files that were read since the last call.
    pub fn take_warnings(&self) -> Vec<Diagnostic> {
        std::mem::take(&mut self.lock().warnings)
    }

    fn lock(&self) -> MutexGuard<'_, VarFileCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_once(&self, folder: &str, name: &str) -> Result<Arc<InventoryVars>, Diagnostic> {
        // `delegate_to` takes any text, also that of a host. It must not become a path.
        if name.is_empty() || names::check("host", name).is_err() {
            return Ok(Arc::default());
        }
        let key = format!("{folder}/{name}");
        let mut cache = self.lock();
        if let Some(vars) = cache.vars.get(&key) {
            return Ok(Arc::clone(vars));
        }
        let folder = self.dir.join(folder);
        let vars = Arc::new(read_all(
            &folder,
            name,
            &self.settings,
            &mut cache.warnings,
        )?);
        cache.vars.insert(key, Arc::clone(&vars));
        Ok(vars)
    }
}

/// The first that exists of NAME, NAME.yml, NAME.yaml, NAME.json; of a directory all its files.
fn read_all(
    folder: &Path,
    name: &str,
    settings: &InventorySettings,
    warnings: &mut Vec<Diagnostic>,
) -> Result<InventoryVars, Diagnostic> {
    let mut vars = InventoryVars::new();
    let extensions = settings.yaml_extensions.iter().map(String::as_str);
    for extension in std::iter::once("").chain(extensions) {
        let path = folder.join(format!("{name}{extension}"));
        if path.is_dir() {
            let mut files = Vec::new();
            list(&path, 0, settings, &mut files)?;
            for file in files {
                read(&file, &mut vars, settings, warnings)?;
            }
            break;
        }
        if path.exists() {
            read(&path, &mut vars, settings, warnings)?;
            break;
        }
    }
    Ok(vars)
}

/// Files of a directory by name, those of its directories in their place. Hidden ones, backups (`~`) and other
/// extensions are skipped, and so are directories whose name has an extension.
fn list(
    dir: &Path,
    depth: u32,
    settings: &InventorySettings,
    files: &mut Vec<PathBuf>,
) -> Result<(), Diagnostic> {
    if depth > MAX_DEPTH {
        return Err(Diagnostic::new(format!(
            "directories below `{}` are nested more than {MAX_DEPTH} deep",
            dir.display()
        ))
        .hint("check for a symlink that points to its own parent directory"));
    }
    let entries = std::fs::read_dir(dir).map_err(|error| unreadable(dir, &error))?;
    let mut names = Vec::new();
    for entry in entries {
        names.push(entry.map_err(|error| unreadable(dir, &error))?.file_name());
    }
    names.sort_by(|one, other| one.as_bytes().cmp(other.as_bytes()));
    for name in names {
        let path = dir.join(&name);
        let shown = name.to_string_lossy();
        if shown.starts_with('.') || shown.ends_with('~') {
            continue;
        }
        let extension = path
            .extension()
            .map(|end| format!(".{}", end.to_string_lossy()))
            .unwrap_or_default();
        if path.is_dir() {
            if extension.is_empty() {
                list(&path, depth + 1, settings, files)?;
            }
        } else if extension.is_empty() || settings.has_yaml_extension(&path) {
            files.push(path);
        }
    }
    Ok(())
}

fn read(
    path: &Path,
    vars: &mut InventoryVars,
    settings: &InventorySettings,
    warnings: &mut Vec<Diagnostic>,
) -> Result<(), Diagnostic> {
    // These variables are templates, and say how hosts are reached.
    if kopsrun_safe_types::foreign::is_fetched(path) {
        let why = format!("{} isn't read: it came from a host", path.display());
        return Err(Diagnostic::new(why).hint("review its content, then copy it to this place"));
    }
    let bytes = settings
        .vault
        .read(path)
        .map_err(|error| unreadable(path, &error))??;
    let text = String::from_utf8(bytes).map_err(|error| not_utf8(path, &error))?;
    let file: Arc<Path> = Arc::from(path);
    let root = settings.duplicate_keys.parse_one(&text, &file, warnings)?;
    // Ansible skips all that is false, such as `[]`.
    if root.as_map().is_none() && !root.value()?.truthy() {
        return Ok(());
    }
    let Some(entries) = root.as_map() else {
        return Err(Diagnostic::new(format!(
            "a variables file must be a mapping, this is {}",
            root.describe()
        ))
        .at(&root.place)
        .hint("write each variable as `name: value`"));
    };
    for (key, node) in entries {
        let Some(name) = key.as_str() else {
            return Err(Diagnostic::new(format!(
                "the name of a variable must be text, this is {}",
                key.describe()
            ))
            .at(&key.place)
            .hint("put it in quotation marks"));
        };
        let var = InventoryVar {
            value: node.value()?,
            place: node.place.clone(),
        };
        put(vars, name, var, settings.merge);
    }
    Ok(())
}
