//! The variables that the plays of a playbook would see on a host, without a connection.

use super::prepare::{extra_vars, loader};
use super::request::{PlayError, PlaybookRequest};
use super::run_state::groups;
use super::task_variables::{fault, magic, template_settings};
use indexmap::IndexMap;
use kopsrun_language::inventory::InventoryVars;
use kopsrun_language::playbook::{Play, VariableLayers};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::template::{Templar, TemplateSettings};
use kopsrun_language::value::Value;
use kopsrun_language::vars::HostScope;
use std::path::Path;
use std::sync::Arc;

/// A loaded playbook. It knows the inventory, the extra variables and the variables of plays and
/// their roles. It knows no facts, and nothing that a task sets.
pub struct PlayVariables {
    request: PlaybookRequest,
    plays: Vec<Arc<Play>>,
    magic: Arc<IndexMap<String, Value>>,
    extra: Arc<InventoryVars>,
    settings: Arc<TemplateSettings>,
}

impl PlayVariables {
    /// Loads `playbook` with the settings of `request`.
    pub fn load(request: PlaybookRequest, playbook: &Path) -> Result<Self, PlayError> {
        let extra = extra_vars(&request);
        let loaded = loader(&request, &extra).playbook(playbook);
        let loaded = loaded.map_err(PlayError::Refused)?;

        let inventory = &request.inventory;
        Ok(Self {
            magic: Arc::new(magic(&request, inventory, groups(inventory), &loaded.dir)),
            settings: template_settings(&request, vec![loaded.dir.clone()], &loaded.dir),
            plays: loaded.plays,
            extra,
            request,
        })
    }

    /// Renders a variable in the first play that can. Returns `None` if no play defines it.
    pub fn render(&self, host: &str, name: &str) -> Result<Option<Value>, Diagnostic> {
        let inventory = Arc::new(self.request.inventory.vars(host)?);
        let mut result = Ok(None);
        for play in &self.plays {
            let scope = HostScope {
                magic: vec![Arc::clone(&self.magic)],
                extra: Arc::clone(&self.extra),
                frame: None,
                play: Some(Arc::clone(&play.frame)),
                files: VariableLayers::new(),
                roles: play.public_roles(),
                learned: Arc::default(),
                inventory: Arc::clone(&inventory),
                connection: None,
                settings: Arc::clone(&self.settings),
            };

            // An early play may lack the role whose defaults an inventory variable refers to.
            match Templar::new(Arc::new(scope), Arc::clone(&self.settings)).variable(name) {
                Ok(Some(value)) => return Ok(Some(value)),
                Ok(None) => {}
                Err(error) => result = Err(fault(error)),
            }
        }
        result
    }
}
