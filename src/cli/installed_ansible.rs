//! Configures the ansible-core of the controller from the settings of a command.

use super::context::CommandContext;
use super::live_output;
use super::run_playbooks;
use super::shared_args::OutputFormat;
use crate::language::python_modules::{InstalledAnsible, OutputStream, PrintText, PythonSettings};
use crate::language::python_plugins::PluginKind;
use crate::output::result_text::escape_control;
use std::io::{self, Write};
use std::sync::Arc;

pub(super) const PATH_SETTINGS: [(PluginKind, &str); 6] = [
    (PluginKind::Filter, "DEFAULT_FILTER_PLUGIN_PATH"),
    (PluginKind::Test, "DEFAULT_TEST_PLUGIN_PATH"),
    (PluginKind::Lookup, "DEFAULT_LOOKUP_PLUGIN_PATH"),
    (PluginKind::Action, "DEFAULT_ACTION_PLUGIN_PATH"),
    (PluginKind::Inventory, "DEFAULT_INVENTORY_PLUGIN_PATH"),
    (PluginKind::Callback, "DEFAULT_CALLBACK_PLUGIN_PATH"),
];

/// Returns the configured ansible-core, without starting its process.
pub(super) fn describe(context: &CommandContext) -> InstalledAnsible {
    let plugin_paths = PATH_SETTINGS.into_iter().flat_map(|(kind, setting)| {
        let paths = context.config.paths(setting).into_iter();
        paths.map(move |path| (kind, path))
    });
    InstalledAnsible::new(PythonSettings {
        collections: run_playbooks::collections_path(context),
        python: run_playbooks::ansible_python(context),
        plugin_paths: plugin_paths.collect(),
        only_reads: context.only_reads,
        verbosity: context.verbosity,
        print: printer(context.format),
    })
}

fn printer(format: OutputFormat) -> PrintText {
    Arc::new(move |stream, text| {
        let _pause = live_output::pause();
        let text = escape_control(text);
        // With JSON output, standard output is reserved for machine-readable data. A broken pipe
        // must not end the run.
        let _closed = match (stream, format) {
            (OutputStream::Stdout, OutputFormat::Text) => io::stdout().write_all(text.as_bytes()),
            _ => io::stderr().write_all(text.as_bytes()),
        };
    })
}
