//! Names in a playbook that aren't built in may be those of Python plugins.

use super::load::LoadContext;
use crate::python_plugins::{PluginDirs, PluginKind};
use crate::source_location::Diagnostic;
use std::path::Path;

impl LoadContext<'_> {
    /// From now on the plugins beside a playbook, or in a role, are found.
    pub(super) fn add_plugins(&self, dir: &Path) {
        if let Some(ansible) = &self.loader.settings.ansible {
            ansible.plugins.add_adjacent(dir);
        }
    }

    /// True when an `action_plugins/` has a file of this name.
    pub(super) fn is_action_plugin(&self, name: &str) -> bool {
        let ansible = self.loader.settings.ansible.as_ref();
        ansible.is_some_and(|ansible| ansible.plugins.has_name(PluginKind::Action, name))
    }

    /// Keeps faults, except for those about an unknown name that a plugin has.
    pub(super) fn keep_unless_plugin(&mut self, faults: impl IntoIterator<Item = Diagnostic>) {
        for fault in faults {
            let (Some(ansible), Some(named)) = (&self.loader.settings.ansible, &fault.plugin)
            else {
                self.faults.push(fault);
                continue;
            };
            let (kind, name) = (named.0, named.1.as_str());
            if self.loader.settings.listing && ansible.plugins.has_name(kind, name) {
                continue;
            }
            match ansible.has_plugin(kind, name, false) {
                Ok(true) => {}
                Ok(false) if self.is_in_some_role(kind, name) => {}
                Ok(false) => self.faults.push(fault),
                Err(mut unavailable) => {
                    unavailable.place = fault.place;
                    if self.loader.settings.listing {
                        self.warnings.push(unavailable.mark_unsupported());
                    } else {
                        self.faults.push(unavailable);
                    }
                }
            }
        }
    }

    /// A role that is read later, or included while the play runs, may bring the plugin in time.
    fn is_in_some_role(&self, kind: PluginKind, name: &str) -> bool {
        let playbooks = self.playbooks.iter().filter_map(|file| file.parent());
        let beside = playbooks.chain([self.dir.as_path()]);
        let beside = beside.flat_map(|dir| [dir.join("roles"), dir.to_owned()]);
        beside
            .chain(self.loader.settings.roles_path.iter().cloned())
            .flat_map(|dir| std::fs::read_dir(dir).into_iter().flatten().flatten())
            .any(|role| PluginDirs::may_bring(&role.path(), kind, name))
    }
}
