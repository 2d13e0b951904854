//! Python plugins of the controller. They run in the [`InstalledAnsible`]; whatever they return is data.
//!
//! Where plugins are found: <https://docs.ansible.com/ansible/latest/dev_guide/developing_locally.html>.

mod dirs;
mod values;

pub use dirs::PluginDirs;
pub use values::PluginValues;
pub(crate) use values::vault_secrets;

use crate::python_modules::{InstalledAnsible, OutputStream};
use crate::source_location::Diagnostic;
use crate::template::filters::short_name;
use serde_json::json;

/// What to do where a plugin can't run.
pub const INSTALL_HINT: &str = "Python plugins run in ansible-core. Install it on the controller: pipx install 'ansible-core==2.18.*'";

/// The kinds of plugins that run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PluginKind {
    Filter,
    Test,
    Lookup,
    Action,
    Inventory,
    Callback,
}

impl PluginKind {
    const ALL: [Self; 6] = [
        Self::Filter,
        Self::Test,
        Self::Lookup,
        Self::Action,
        Self::Inventory,
        Self::Callback,
    ];

    /// As Ansible calls it, in the names of directories too.
    pub fn name(self) -> &'static str {
        match self {
            Self::Filter => "filter",
            Self::Test => "test",
            Self::Lookup => "lookup",
            Self::Action => "action",
            Self::Inventory => "inventory",
            Self::Callback => "callback",
        }
    }

    /// Filters and tests are functions that their file names when it runs. Other plugins have the name of their file.
    fn is_function(self) -> bool {
        matches!(self, Self::Filter | Self::Test)
    }
}

impl InstalledAnsible {
    /// Whether a name means a Python plugin. For a name that is `built_in`, Python is only asked when a directory of
    /// plugins seems to replace it.
    ///
    /// # Errors
    /// The name may well be a plugin, and ansible-core can't be asked.
    pub fn has_plugin(
        &self,
        kind: PluginKind,
        name: &str,
        built_in: bool,
    ) -> Result<bool, Diagnostic> {
        if built_in && (self.settings.only_reads || !self.plugins.has_name(kind, name)) {
            return Ok(false);
        }
        if let Some(known) = self.plugins.recall(kind, name) {
            return Ok(known);
        }
        let found = if self.settings.only_reads && kind.is_function() {
            Err(ONLY_READS.to_owned())
        } else {
            let request = json!({ "kind": kind.name(), "name": name, "built_in": built_in });
            self.call("templates.exists", request)
        };
        let of_collection = name.matches('.').count() > 1 && short_name(name) == name;
        let found = match found {
            Ok(found) => found,
            Err(why) if built_in => {
                let kind = kind.name();
                self.warn(&format!(
                    "the built-in {kind} '{name}' is used, not the Python plugin of that name: {why}"
                ));
                false
            }
            Err(why) if of_collection || self.plugins.has_kind(kind) => {
                return Err(unavailable_plugin(kind, name, &why));
            }
            Err(_) => false,
        };
        self.plugins.remember(kind, name, found);
        Ok(found)
    }

    /// Shows a warning among those that plugins print.
    pub fn warn(&self, text: &str) {
        (self.settings.print)(OutputStream::Stderr, &format!("[WARNING]: {text}\n"));
    }

    /// Whether code of plugins may run.
    pub fn runs_plugins(&self) -> bool {
        !self.settings.only_reads
    }
}

/// Why nothing runs for whoever only reads.
pub(crate) const ONLY_READS: &str = "this command runs no plugins";

/// The hint for a module or plugin whose collection may be missing.
pub(crate) fn install_collection_hint(collection: &str) -> String {
    format!(
        "It needs ansible-core and the collection {collection} on the controller: ansible-galaxy collection install {collection}"
    )
}

/// The fault for a plugin without an ansible-core to run in.
pub fn unavailable_plugin(kind: PluginKind, name: &str, why: &str) -> Diagnostic {
    let kind = kind.name();
    let fault = Diagnostic::new(format!(
        "the {kind} plugin '{name}' is not built in, and can't be run in ansible-core: {why}"
    ));
    match why {
        ONLY_READS => fault,
        _ => fault.hint(INSTALL_HINT),
    }
}
