//! `ansible.utils.validate` for a controller without that collection: the keywords of JSON Schema
//! that describe the shape of plain data.

use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use host::regex::{PythonRegex, RegexFlags};
use serde_json::{Map, Value as Json, json};

pub(super) fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let args = call.json_args();
    let parse = |name: &str| match args.get(name) {
        Some(Json::String(text)) => serde_json::from_str(text)
            .map_err(|error| call.fault(format!("validate: `{name}` is not JSON: {error}"))),
        other => Ok(other.cloned().unwrap_or_default()),
    };
    // A list is one of several documents, or of several schemas.
    let list = |value: Json| match value {
        Json::Array(items) => items,
        one => vec![one],
    };

    let mut errors = Vec::new();
    let documents = list(parse("data")?);
    for schema in list(parse("criteria")?) {
        for data in &documents {
            check_value(&schema, data, "$", &mut errors).map_err(|why| {
                call.fault(format!("validate: {why}"))
                    .hint("For all of JSON Schema, install ansible-core, jsonschema and the collection ansible.utils on the controller.")
            })?;
        }
    }

    if errors.is_empty() {
        return Ok(TaskResult::changed(false).with("msg", "all checks passed"));
    }
    let lines = errors.iter().map(|(path, why)| format!("\n{path}: {why}"));
    let details = errors
        .iter()
        .map(|(path, why)| json!({"json_path": path, "message": why}));
    let message = format!("Validation errors were found.{}", lines.collect::<String>());
    Ok(TaskResult::failed(message).with("errors", details.collect::<Json>()))
}

/// Adds the path and the broken rule of each violation. Fails for a schema that it can't apply.
fn check_value(
    schema: &Json,
    data: &Json,
    path: &str,
    errors: &mut Vec<(String, String)>,
) -> Result<(), String> {
    let rules = match schema {
        Json::Object(rules) => rules,
        Json::Bool(true) => return Ok(()),
        Json::Bool(false) => {
            errors.push((path.to_owned(), "is not allowed".to_owned()));
            return Ok(());
        }
        other => return Err(format!("{other} is not supported as a schema")),
    };

    for (keyword, rule) in rules {
        if !satisfies_keyword(keyword, rule, data)? {
            errors.push((path.to_owned(), format!("violates {keyword}: {rule}")));
        }
    }
    if let (Some(items), Some(schema)) = (data.as_array(), rules.get("items")) {
        for (index, item) in items.iter().enumerate() {
            check_value(schema, item, &format!("{path}[{index}]"), errors)?;
        }
    }
    for (name, value) in data.as_object().into_iter().flatten() {
        for schema in list_property_schemas(rules, name)? {
            check_value(schema, value, &format!("{path}.{name}"), errors)?;
        }
    }
    Ok(())
}

/// Applies one keyword to the value itself. A keyword for another type holds.
fn satisfies_keyword(keyword: &str, rule: &Json, data: &Json) -> Result<bool, String> {
    let size = match (keyword, data) {
        ("minItems" | "maxItems", Json::Array(items)) => Json::from(items.len()),
        ("minProperties" | "maxProperties", Json::Object(entries)) => Json::from(entries.len()),
        ("minLength" | "maxLength", Json::String(text)) => Json::from(text.chars().count()),
        ("minimum" | "maximum", Json::Number(_)) => data.clone(),
        _ => Json::Null,
    };
    let choices = rule
        .as_array()
        .map_or(std::slice::from_ref(rule), Vec::as_slice);
    let mut names = choices.iter().filter_map(Json::as_str);

    Ok(match keyword {
        "minItems" | "minProperties" | "minLength" | "minimum" => {
            size.is_null() || size.as_f64() >= rule.as_f64()
        }
        "maxItems" | "maxProperties" | "maxLength" | "maximum" => {
            size.is_null() || size.as_f64() <= rule.as_f64()
        }
        "type" => names.any(|name| has_type(data, name)),
        "required" => !data.is_object() || names.all(|name| data.get(name).is_some()),
        "enum" => choices.contains(data),
        "const" => rule == data,
        "pattern" => match (rule, data) {
            (Json::String(pattern), Json::String(text)) => matches_pattern(pattern, text)?,
            _ => true,
        },
        // These describe the schema, or apply to what is inside of the value.
        "$schema"
        | "$id"
        | "$comment"
        | "title"
        | "description"
        | "default"
        | "examples"
        | "items"
        | "properties"
        | "patternProperties"
        | "additionalProperties" => true,
        _ => return Err(format!("the keyword `{keyword}` is not supported")),
    })
}

fn list_property_schemas<'a>(
    rules: &'a Map<String, Json>,
    name: &str,
) -> Result<Vec<&'a Json>, String> {
    let named = rules.get("properties").and_then(|all| all.get(name));
    let mut schemas: Vec<&Json> = named.into_iter().collect();
    let patterns = rules.get("patternProperties").and_then(Json::as_object);
    for (pattern, schema) in patterns.into_iter().flatten() {
        if matches_pattern(pattern, name)? {
            schemas.push(schema);
        }
    }
    if schemas.is_empty() {
        schemas.extend(rules.get("additionalProperties"));
    }
    Ok(schemas)
}

fn matches_pattern(pattern: &str, text: &str) -> Result<bool, String> {
    PythonRegex::text(pattern, RegexFlags::default())?.is_in(text)
}

fn has_type(data: &Json, name: &str) -> bool {
    match data {
        Json::Null => name == "null",
        Json::Bool(_) => name == "boolean",
        Json::Number(number) => {
            name == "number"
                || name == "integer" && number.as_f64().is_some_and(|n| n.fract() == 0.0)
        }
        Json::String(_) => name == "string",
        Json::Array(_) => name == "array",
        Json::Object(_) => name == "object",
    }
}
