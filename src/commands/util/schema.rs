//! `kopsrun util schema`: prints JSON Schemas of the files that users write, for editors.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::language::playbook;
use clap::{Args, ValueEnum};
use serde_json::{Value, json};

const EXAMPLES: &str = "\
Examples:
  kopsrun util schema playbook >~/.config/kopsrun/playbook.json
  # then, in the first line of a playbook:
  # yaml-language-server: $schema=~/.config/kopsrun/playbook.json";

/// Print a JSON Schema for editor completion and validation
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct SchemaArgs {
    #[arg(value_enum)]
    of: SchemaKind,
}

/// Files that people write.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum SchemaKind {
    /// Playbooks and task files, with the arguments of all modules
    Playbook,
    /// YAML inventories
    Inventory,
    /// heal.yml, the settings of `kopsrun heal`
    #[cfg(feature = "daemons")]
    Heal,
    /// serve.yml, the settings of `kopsrun serve`
    #[cfg(feature = "daemons")]
    Serve,
}

pub(super) fn run(args: &SchemaArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    context.print_json(&schema(args.of))?;
    Ok(0)
}

fn schema(kind: SchemaKind) -> Value {
    match kind {
        SchemaKind::Playbook => playbook::schema(),
        SchemaKind::Inventory => inventory(),
        #[cfg(feature = "daemons")]
        SchemaKind::Heal => settings::<crate::healing::settings::HealSettings>("heal"),
        #[cfg(feature = "daemons")]
        SchemaKind::Serve => settings::<crate::server::ServerSettings>("serve"),
    }
}

/// Returns the schema of the settings `T`. They may fill a file of their own, or be below the key
/// `name` in a larger file.
#[cfg(feature = "daemons")]
fn settings<T: schemars::JsonSchema>(name: &str) -> Value {
    let mut generator = schemars::generate::SchemaSettings::draft07().into_generator();
    let subschema = generator.subschema_for::<T>();
    let definitions = generator.take_definitions(true);
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": format!("{name}.yml of kopsrun"),
        "if": { "required": [name] },
        "then": { "properties": { name: subschema.clone() } },
        "else": subschema,
        "definitions": definitions,
    })
}

/// Returns the schema of a YAML inventory. Unknown keys in a group are refused: they are mistakes,
/// which Ansible skips with a warning.
fn inventory() -> Value {
    let variables = json!({ "type": ["object", "null"] });
    let hosts = json!({ "type": ["object", "null"], "additionalProperties": variables });
    let groups = json!({ "type": ["object", "null"], "additionalProperties": { "$ref": "#/definitions/group" } });
    let group = json!({
        "type": ["object", "null"],
        "properties": { "hosts": hosts, "vars": variables, "children": groups },
        "additionalProperties": false,
    });
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Inventory",
        "type": "object",
        "additionalProperties": { "$ref": "#/definitions/group" },
        "definitions": { "group": group },
    })
}
