//! What reading an inventory needs to know from outside.

use super::GroupVarsSource;
use crate::source_location::Diagnostic;
use crate::vault::VaultKeyring;
use crate::yaml::DuplicateKeyPolicy;
use fancy_regex::Regex;
use std::path::Path;
use std::sync::Arc;

/// Ansible's default for the setting `inventory`. This source alone may be missing without a warning.
pub const SYSTEM_INVENTORY: &str = "/etc/ansible/hosts";

/// Runs a program of the operator with arguments and returns what it prints, or says what went wrong.
pub type RunProgram = Arc<dyn Fn(&Path, &[&str]) -> Result<String, String> + Send + Sync>;

/// What a source that can't be read means for the whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokenSourcePolicy {
    /// The inventory isn't read.
    Fails,
    /// A warning, as in Ansible: what was read of it up to the fault stays.
    Warns,
    /// The same, unless there is no other source: `unparsed_is_failed`.
    FailsWhenAll,
}

/// How sources are read. The default is Ansible's, without programs and secrets.
#[derive(Clone)]
pub struct InventorySettings {
    /// Opens files that ansible-vault encrypted.
    pub vault: Arc<VaultKeyring>,
    /// Ends of names that are skipped in a directory of inventories.
    pub ignored_ends: Vec<String>,
    /// Regular expressions of names that are skipped in a directory of inventories.
    pub ignored_patterns: Vec<String>,
    /// `hash_behaviour=merge`: mappings of one name are merged.
    pub merge: bool,
    /// `yaml_valid_extensions`, with their dots: of YAML inventories, `group_vars/` and `host_vars/`.
    pub yaml_extensions: Vec<String>,
    pub duplicate_keys: DuplicateKeyPolicy,
    /// `precedence`, the weakest first.
    pub precedence: Vec<GroupVarsSource>,
    /// What a source that can't be read means.
    pub broken: BrokenSourcePolicy,
    /// Runs executable inventories; None: they are refused.
    pub program: Option<RunProgram>,
    /// Runs inventory plugins; None: they are refused.
    pub ansible: Option<Arc<crate::python_modules::InstalledAnsible>>,
    /// `enable_plugins`. Built-in formats are read whether it names them or not.
    pub enabled_plugins: Vec<String>,
    /// Groups that are made if need be, in order, each with the groups whose hosts it gets. Like `group_by`, this leaves the depths alone.
    pub derived_groups: &'static [(&'static str, &'static [&'static str])],
}

impl Default for InventorySettings {
    fn default() -> Self {
        const ENDS: [&str; 13] = [
            ".pyc", ".pyo", ".swp", ".bak", "~", ".rpm", ".md", ".txt", ".rst", ".orig", ".ini",
            ".cfg", ".retry",
        ];
        Self {
            vault: Arc::default(),
            ignored_ends: ENDS.map(str::to_owned).to_vec(),
            ignored_patterns: Vec::new(),
            merge: false,
            yaml_extensions: [".yml", ".yaml", ".json"].map(str::to_owned).to_vec(),
            duplicate_keys: DuplicateKeyPolicy::default(),
            precedence: GroupVarsSource::default_order(),
            broken: BrokenSourcePolicy::Fails,
            program: None,
            ansible: None,
            enabled_plugins: Vec::new(),
            derived_groups: &[],
        }
    }
}

impl InventorySettings {
    /// Whether a file is YAML by its extension.
    pub(super) fn has_yaml_extension(&self, path: &Path) -> bool {
        let own = path.extension().and_then(|end| end.to_str());
        let mut known = self.yaml_extensions.iter();
        own.is_some() && known.any(|known| known.strip_prefix('.') == own)
    }

    /// The patterns of names that are skipped; they may match anywhere in a name.
    pub(super) fn patterns(&self) -> Result<Vec<Regex>, Diagnostic> {
        let patterns = self.ignored_patterns.iter().map(|pattern| {
            Regex::new(pattern).map_err(|error| {
                Diagnostic::new(format!(
                    "inventory_ignore_patterns: `{pattern}` is not a valid regular expression: {error}"
                ))
            })
        });
        patterns.collect()
    }
}
