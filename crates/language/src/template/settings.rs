//! What templates may see: variables by name, directories to search, the environment as it was given.

use crate::semantics::AnsibleSemantics;
use crate::source_location::SourceLocation;
use crate::value::Value;
use crate::vault::VaultKeyring;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Variables by name, as they were written: their text may hold templates.
pub trait VariableScope: Send + Sync {
    fn get(&self, name: &str) -> Option<Value>;
    /// The same for names that say how a host is reached and who works on it: what a host says of itself doesn't count.
    fn setting(&self, name: &str) -> Option<Value> {
        self.get(name)
    }
    /// All names that are defined, for suggestions and `lookup('varnames')`.
    fn names(&self) -> Vec<String>;
    /// Where the variable was written.
    fn place(&self, _name: &str) -> Option<SourceLocation> {
        None
    }
}

/// Runs a command line on the controller, in a directory, and returns what it prints, or says what went wrong.
pub type RunCommand = Arc<dyn Fn(&str, &Path) -> Result<String, String> + Send + Sync>;

/// The recorded values of a lookup, by its name, its terms, its named arguments and the host. None: the lookup has
/// no effects, and is evaluated.
pub type ReplayLookup = Arc<
    dyn Fn(&str, &[Value], &[(Arc<str>, Value)], &str) -> Option<Result<Vec<Value>, String>>
        + Send
        + Sync,
>;

/// What is the same for all templates of a play.
#[derive(Clone, Default)]
pub struct TemplateSettings {
    /// Directories for lookups and includes, nearest first.
    pub search: Vec<PathBuf>,
    pub playbook_dir: PathBuf,
    /// The environment of the command, for `lookup('env')`.
    pub environment: Arc<BTreeMap<String, String>>,
    /// For `lookup('pipe')`; None: refused.
    pub command: Option<RunCommand>,
    /// For `kopsrun lint`: the templates may be anybody's, so only harmless lookups run.
    pub only_reads: bool,
    /// For `kopsrun util shadow replay`.
    pub replay: Option<ReplayLookup>,
    /// `jinja2_native`: templates give what their expressions give, and text that reads as a literal of Python is one.
    pub native: bool,
    /// `ansible_semantics`. With 2.19, `native` is on too.
    pub semantics: AnsibleSemantics,
    /// `allow_broken_conditionals = false`: a condition must give a boolean.
    pub strict_conditions: bool,
    /// `error_on_undefined_vars = false`: a template that uses something undefined stays as it was written.
    pub keeps_undefined: bool,
    /// `null_representation`: what `{{ name }}` gives for a variable that is null.
    pub null_representation: Option<Value>,
    /// `hash_behaviour=merge`: a mapping is merged with those of the same name on weaker levels.
    pub merge_hashes: bool,
    /// Facts are only below `ansible_facts` (`inject_facts_as_vars = false`).
    pub facts_apart: bool,
    /// Lookups give data that may be templated (`allow_unsafe_lookups`).
    pub trust_lookups: bool,
    /// Settings of ansible.cfg by their names in Ansible, for `lookup('config')`.
    pub config: Arc<BTreeMap<String, Value>>,
    /// Opens values and files that ansible-vault encrypted.
    pub vault: Arc<VaultKeyring>,
    /// Runs filters, tests and lookups that are Python plugins.
    pub ansible: Option<Arc<crate::python_modules::InstalledAnsible>>,
    /// No Python plugin replaces a built-in one of the same name.
    pub prefers_built_in: bool,
    /// Ends loops of templates when the run is to end.
    pub stop: CancellationToken,
}

impl TemplateSettings {
    /// Templates have the meaning of ansible-core 2.19.
    pub fn is_219(&self) -> bool {
        self.semantics == AnsibleSemantics::Core219
    }

    /// The setting `ansible_managed`, when somebody set it.
    pub fn ansible_managed(&self) -> Option<String> {
        let managed = self.config.get("DEFAULT_MANAGED_STR")?;
        Some(managed.to_text())
    }

    /// A file of a task by name: absolute, or in `kind` (`files`, `templates`, `vars`) below a directory of the search
    /// path, or in the directory itself. An empty name is none: it would mean the directory.
    pub fn find(&self, kind: &str, name: &str) -> Option<PathBuf> {
        if name.is_empty() {
            return None;
        }
        let path = self.expand_home(name);
        if path.is_absolute() {
            return path.exists().then_some(path);
        }
        let dirs = self.search.iter().chain([&self.playbook_dir]);
        dirs.flat_map(|dir| [dir.join(kind).join(&path), dir.join(&path)])
            .find(|path| path.exists())
    }

    /// A template by the name that another one uses.
    pub fn find_template(&self, name: &str) -> Option<PathBuf> {
        self.find("templates", name).filter(|path| path.is_file())
    }

    /// `~/x` below the home of whoever runs the command.
    pub fn expand_home(&self, path: &str) -> PathBuf {
        expand_home(path, &self.environment)
    }
}

/// `~` and `~/x` by the `HOME` of this environment. Any other path stays as it is.
pub fn expand_home(path: &str, environment: &BTreeMap<String, String>) -> PathBuf {
    match (path.strip_prefix('~'), environment.get("HOME")) {
        (Some(rest), Some(home)) if rest.is_empty() || rest.starts_with('/') => {
            PathBuf::from(format!("{home}{rest}"))
        }
        _ => PathBuf::from(path),
    }
}
