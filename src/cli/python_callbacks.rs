//! Python callback plugins. They receive the events of a run as the run record stores them, so
//! `no_log` applies to them too.

use super::context::CommandContext;
use super::output_settings;
use crate::journal::{EventObserver, EventRecord, NO_HOSTS, NO_MORE_HOSTS, RunEvent};
use crate::language::python_modules::InstalledAnsible;
use crate::language::python_plugins::{INSTALL_HINT, PluginKind};
use serde_json::{Value as Json, json};
use std::sync::{Arc, OnceLock};

/// The configured callbacks that are not built in and that ansible-core provides.
#[derive(Default)]
pub(crate) struct PythonCallbacks {
    pub stdout: Option<String>,
    pub enabled: Vec<String>,
    /// The command-line options that callbacks can read.
    options: Json,
}

impl PythonCallbacks {
    pub(crate) fn find(check: bool, diff: bool, context: &CommandContext) -> Self {
        let is_python = |name: &String| {
            !output_settings::is_built_in(name)
                && context
                    .ansible()
                    .has_plugin(PluginKind::Callback, name, false)
                    .unwrap_or(false)
        };
        let mut enabled = context.config.list("CALLBACKS_ENABLED");
        enabled.retain(is_python);
        Self {
            stdout: Some(context.config.text("DEFAULT_STDOUT_CALLBACK")).filter(is_python),
            enabled,
            options: json!({ "check": check, "diff": diff, "verbosity": context.verbosity }),
        }
    }
}

/// Wraps `observer` so that the Python callbacks also receive each event. They are loaded when the
/// first playbook starts, because its roles are known by then.
pub(crate) fn add_to(observer: EventObserver, context: &CommandContext) -> EventObserver {
    let Some(named) = context.python_callbacks.get() else {
        return observer;
    };

    let ansible = Arc::clone(context.ansible());
    let any_named = named.stdout.is_some() || !named.enabled.is_empty();
    let mut built_in = context.config.list("CALLBACKS_ENABLED");
    built_in.retain(|name| output_settings::is_built_in(name));
    let request = json!({
        "stdout": named.stdout,
        "enabled": named.enabled,
        "built_in": built_in,
        "options": named.options,
        "notes": {
            NO_HOSTS: "v2_playbook_on_no_hosts_matched",
            NO_MORE_HOSTS: "v2_playbook_on_no_hosts_remaining",
        },
    });

    let loaded = OnceLock::new();
    Box::new(move |record: &EventRecord| {
        observer(record);
        if matches!(record.event, RunEvent::PlaybookStarted { .. }) {
            let wanted = any_named || ansible.plugins.has_kind(PluginKind::Callback);
            loaded.get_or_init(|| wanted && load(&ansible, &request));
        }
        if loaded.get() == Some(&true)
            && let Err(why) = ansible.call::<Json>("callbacks.notify", json!({ "event": record }))
        {
            ansible.warn(&format!("callback plugins missed an event: {why}"));
        }
    })
}

/// Loads the callbacks and returns whether there are any. As in Ansible, a run continues without
/// the ones that can't be loaded.
fn load(ansible: &InstalledAnsible, request: &Json) -> bool {
    let loaded = ansible.call("callbacks.load", request.clone());
    loaded.unwrap_or_else(|why| {
        let names = ansible.plugins.list_names(PluginKind::Callback).join(", ");
        ansible.warn(&format!(
            "the callback plugins ({names}) are not run: {why}. {INSTALL_HINT}"
        ));
        false
    })
}
