//! What editors need to know of playbooks and task files, as a JSON Schema (draft 7, which all of them read).

use super::keywords::{self, KeywordLevel};
use super::modules::{OPEN, documented_specs};
use host::{ArgKind, ArgSpec, ModuleSpec};
use serde_json::{Map, Value, json};

/// The schema of a playbook; files of tasks are told from it by what their entries have.
pub fn schema() -> Value {
    let modules = documented_specs();
    let mut definitions = Map::new();
    for spec in &modules {
        definitions.insert(definition(spec.name), module(spec));
    }
    definitions.insert("task".to_owned(), task(&modules));
    definitions.insert("play".to_owned(), play());
    let tasks = json!({ "type": "array", "items": { "$ref": "#/definitions/task" } });
    definitions.insert("tasks".to_owned(), tasks);
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Playbook or task file, with kopsrun's built-in modules",
        "type": "array",
        "items": {
            "if": { "anyOf": [{ "required": ["hosts"] }, { "required": ["import_playbook"] }] },
            "then": { "$ref": "#/definitions/play" },
            "else": { "$ref": "#/definitions/task" },
        },
        "definitions": definitions,
    })
}

fn definition(module: &str) -> String {
    format!("module {module}")
}

/// Keywords that hold more than one value or template.
fn keyword(word: &str) -> Value {
    match word {
        "always" | "block" | "handlers" | "post_tasks" | "pre_tasks" | "rescue" | "tasks" => {
            json!({ "$ref": "#/definitions/tasks" })
        }
        "environment" | "vars" => json!({ "type": ["object", "array", "string", "null"] }),
        "name" | "register" => json!({ "type": ["string", "number"] }),
        "roles" => json!({ "type": "array", "items": { "type": ["string", "object"] } }),
        _ => json!({}),
    }
}

fn play() -> Value {
    let words =
        keywords::words(KeywordLevel::Play).chain(keywords::words(KeywordLevel::ImportPlaybook));
    let properties: Map<String, Value> =
        words.map(|word| (word.to_owned(), keyword(word))).collect();
    json!({ "type": "object", "properties": properties, "additionalProperties": false })
}

/// A task, a handler or a block. Modules of collections are written with dots.
fn task(modules: &[&ModuleSpec]) -> Value {
    let places = [
        KeywordLevel::Task,
        KeywordLevel::Handler,
        KeywordLevel::Block,
    ]
    .into_iter();
    let mut properties: Map<String, Value> = places
        .flat_map(keywords::words)
        .map(|word| (word.to_owned(), keyword(word)))
        .collect();
    for spec in modules {
        for name in std::iter::once(&spec.name).chain(spec.aliases) {
            let about = json!({ "$ref": format!("#/definitions/{}", definition(spec.name)) });
            properties.insert(format!("ansible.builtin.{name}"), about.clone());
            properties.insert((*name).to_owned(), about);
        }
    }
    json!({
        "type": "object",
        "properties": properties,
        "patternProperties": { r"^with_[a-z_.]+$": {}, r"^[a-z0-9_]+(\.[a-z0-9_]+)+$": {} },
        "additionalProperties": false,
    })
}

fn module(spec: &ModuleSpec) -> Value {
    let args = spec.args.iter().filter(|arg| !arg.name.starts_with('_'));
    let mut properties = Map::new();
    for arg in args {
        for name in std::iter::once(&arg.name).chain(arg.aliases) {
            properties.insert((*name).to_owned(), argument(arg));
        }
    }
    // Arguments may also be written as `k=v`, or come from a template.
    let written = json!({
        "type": "object", "properties": properties, "additionalProperties": OPEN.contains(&spec.name),
    });
    json!({ "description": spec.doc, "anyOf": [written, { "type": ["string", "null"] }] })
}

/// Any value may be a template instead.
fn argument(arg: &ArgSpec) -> Value {
    let kind = match arg.kind {
        ArgKind::Bool => json!(["boolean", "string"]),
        ArgKind::Int | ArgKind::Mode => json!(["integer", "string"]),
        ArgKind::Float => json!(["number", "string"]),
        ArgKind::List => json!(["array", "string", "number", "object"]),
        ArgKind::Dict => json!(["object", "string"]),
        ArgKind::Str | ArgKind::Path => json!(["string", "number", "boolean", "null"]),
        ArgKind::Raw => return json!({ "description": arg.doc }),
    };
    let mut about = json!({ "description": arg.doc, "type": kind });
    if !arg.choices.is_empty() {
        about["examples"] = json!(arg.choices);
    }
    if let Some(default) = arg.default {
        about["default"] = json!(default);
    }
    about
}
