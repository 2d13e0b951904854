//! `kopsrun config`: shows the effective settings, their origins, and the settings that are
//! ignored.

use crate::cli::config::table::{SETTINGS, SettingSpec};
use crate::cli::config::{AnsibleConfig as Settings, SettingOrigin};
use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::shared_args::OutputFormat;
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};
use std::fmt::Write;

const EXAMPLES: &str = "\
Examples:
  kopsrun config dump
  kopsrun config dump --only-changed
  ANSIBLE_CONFIG=site/ansible.cfg kopsrun config dump --output json";

/// The reason shown for a name that isn't a setting of ansible-core 2.18.
const UNKNOWN: &str = "ansible-core has no such setting.";

/// Show the effective and the ignored Ansible settings
///
/// Settings come from ansible.cfg and from ANSIBLE_* environment variables.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    what: Option<ConfigView>,
}

#[derive(Debug, Clone, Subcommand)]
enum ConfigView {
    /// Show each setting with its value and origin
    ///
    /// Settings that are set but ignored are listed at the end.
    #[command(after_help = "Examples:\n  kopsrun config dump --only-changed")]
    Dump {
        /// Show only settings that differ from their default
        #[arg(long = "only-changed", visible_alias = "changed-only")]
        only_changed: bool,
    },
}

pub(crate) fn run(args: &ConfigArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let only_changed = matches!(args.what, Some(ConfigView::Dump { only_changed: true }));
    let config = &context.config;
    let shown: Vec<&SettingSpec> = SETTINGS
        .iter()
        .filter(|setting| !only_changed || config.origin(setting.name) != SettingOrigin::Default)
        .collect();

    if context.format == OutputFormat::Json {
        context.print_json(&document(&shown, config))?;
        return Ok(0);
    }

    let file = config.file.as_ref();
    let file = file.map_or("None".to_owned(), |path| path.display().to_string());
    let mut text = format!("CONFIG_FILE() = {file}\n");
    for setting in shown {
        let origin = config.origin(setting.name);
        let value = shown_value(setting, config);
        let _infallible = writeln!(text, "{}({origin}) = {value}", setting.name);
    }

    if !config.ignored.is_empty() {
        text.push_str("\nIgnored:\n");
    }
    for ignored in &config.ignored {
        let reason = ignored.reason.unwrap_or(UNKNOWN);
        let _infallible = writeln!(text, "  {} ({}): {reason}", ignored.name, ignored.origin);
    }
    context.print(&text)?;
    Ok(0)
}

fn document(shown: &[&SettingSpec], config: &Settings) -> Json {
    let settings: Vec<Json> = shown
        .iter()
        .map(|setting| {
            json!({
                "name": setting.name,
                "value": config.value(setting).to_json(),
                "origin": config.origin(setting.name).to_string(),
            })
        })
        .collect();

    let ignored: Vec<Json> = config
        .ignored
        .iter()
        .map(|ignored| {
            let reason = ignored.reason.unwrap_or(UNKNOWN);
            json!({
                "name": ignored.name,
                "origin": ignored.origin.to_string(),
                "reason": reason,
                "changes_meaning": config.changes_meaning(ignored),
            })
        })
        .collect();

    let file = config.file.as_ref().map(|path| path.display().to_string());
    json!({ "file": file, "settings": settings, "ignored": ignored })
}

/// Formats a setting's value as Python prints it, which is how `ansible-config dump` shows values.
fn shown_value(setting: &SettingSpec, config: &Settings) -> String {
    match config.value(setting).to_json() {
        Json::Null => "None".to_owned(),
        Json::Bool(true) => "True".to_owned(),
        Json::Bool(false) => "False".to_owned(),
        Json::String(text) => text,
        Json::Array(items) => {
            let items = items.iter().filter_map(Json::as_str);
            let mut printed = String::from("[");
            for (index, item) in items.enumerate() {
                printed.push_str(if index == 0 { "" } else { ", " });
                crate::language::value::text_repr(item, &mut printed);
            }
            printed + "]"
        }
        other => other.to_string(),
    }
}
