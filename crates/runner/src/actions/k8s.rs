//! `k8s`: objects come from files, templates and texts of the controller; the host gets them as values.

use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use crate::transport::BlobsByName;
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::value::Value;
use kopsrun_language::yaml;
use serde_json::Value as Json;
use std::path::Path;
use std::sync::Arc;

pub(super) async fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let mut args = call.json_args();
    let mut objects = Vec::new();
    if let Some(src) = call.text("src") {
        let path = call.find("files", &src, "src")?;
        let bytes = call.attempt.batch.run.request.vault.read(&path);
        let bytes = bytes.map_err(|error| unreadable(call, &path, &error))??;
        let text = String::from_utf8(bytes)
            .map_err(|_| unreadable(call, &path, &"it isn't UTF-8 text"))?;
        objects.extend(documents(&text, &path)?);
        args.remove("src");
    }
    if let Some(template) = call.args.get("template") {
        for name in names(call, template)? {
            let path = call.find("templates", &name, "template")?;
            call.own_file("template", &path)?;
            objects.extend(documents(
                &super::template::render(call, &name, &path)?,
                &path,
            )?);
        }
        args.remove("template");
    }
    for name in ["resource_definition", "definition", "inline"] {
        if let Some(Json::String(text)) = args.get(name) {
            objects.extend(documents(text, Path::new(name))?);
            args.remove(name);
        }
    }
    if !objects.is_empty() {
        args.insert("resource_definition".to_owned(), Json::Array(objects));
    }
    call.module("k8s", args, BlobsByName::new()).await
}

fn unreadable(call: &ModuleCall<'_>, path: &Path, error: &dyn std::fmt::Display) -> Diagnostic {
    Diagnostic::new(format!("{} can't be read: {error}", path.display())).at(call.place("src"))
}

/// Names of templates: one, or a list; each a text or a mapping with `path`.
fn names(call: &ModuleCall<'_>, template: &Value) -> Result<Vec<String>, Diagnostic> {
    let one = |value: &Json| match value {
        Json::String(name) => Ok(name.clone()),
        Json::Object(entries) if entries.len() == 1 && entries.contains_key("path") => {
            Ok(entries["path"].as_str().unwrap_or_default().to_owned())
        }
        _ => Err(Diagnostic::new(
            "k8s: template must be a file name, a mapping with only path, or a list of these",
        )
        .at(call.place("template"))
        .hint("Put other settings in the template's first line: `#jinja2: …`.")),
    };
    match template.to_json() {
        Json::Array(items) => items.iter().map(one).collect(),
        other => Ok(vec![one(&other)?]),
    }
}

/// The documents of a YAML text that hold something.
fn documents(text: &str, file: &Path) -> Result<Vec<Json>, Diagnostic> {
    let file: Arc<Path> = Arc::from(file);
    let mut objects = Vec::new();
    for node in yaml::parse(text, &file)? {
        match node.value()?.to_json() {
            Json::Null => {}
            Json::Array(items) => objects.extend(items),
            object => objects.push(object),
        }
    }
    Ok(objects)
}
