//! `template`: a file of the controller, rendered with the variables of the host.

use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use crate::task_variables::{absolute, fault};
use crate::transport::{BlobContent, BlobsByName};
use host::encoding::TextEncoding;
use indexmap::IndexMap;
use kopsrun_language::playbook::MARKERS;
use kopsrun_language::source_location::{Diagnostic, SourceLocation};
use kopsrun_language::template::{self, SyntaxOptions};
use kopsrun_language::value::Value;
use std::path::Path;
use std::sync::Arc;

/// Arguments that end at the controller.
const OURS: &[&str] = &[
    "src",
    "newline_sequence",
    "block_start_string",
    "block_end_string",
    "variable_start_string",
    "variable_end_string",
    "comment_start_string",
    "comment_end_string",
    "trim_blocks",
    "lstrip_blocks",
    "output_encoding",
];

pub(super) async fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let src = call
        .text("src")
        .ok_or_else(|| call.fault("template: the argument src is missing"))?;
    let path = call.find("templates", &src, "src")?;
    call.own_file("src", &path)?;
    let text = render(call, &src, &path)?;
    let mut args = call.json_args();
    args.retain(|name, _| !OURS.contains(&name.as_str()));
    let base = path.file_name().unwrap_or_default().to_string_lossy();
    args.insert("_original_basename".to_owned(), base.into());
    args.insert("src".to_owned(), super::copy::display_path(&path));
    super::copy::keep_mode(call, &path, &mut args)?;
    let blobs = BlobsByName::from([(
        "content".to_owned(),
        BlobContent::Bytes(Arc::from(encode_output(call, text)?)),
    )]);
    super::copy::send(call, args, blobs).await
}

pub(super) fn render(call: &ModuleCall<'_>, src: &str, path: &Path) -> Result<String, Diagnostic> {
    let unreadable = |error: &dyn std::fmt::Display| {
        Diagnostic::new(format!("{} can't be read: {error}", path.display())).at(call.place("src"))
    };
    let bytes = call.attempt.batch.run.request.vault.read(path);
    let bytes = bytes.map_err(|error| unreadable(&error))??;
    let text = String::from_utf8(bytes).map_err(|_| unreadable(&"it isn't UTF-8 text"))?;
    let options = options(call)?;
    let templar = call.templar.with_locals(about_file(call, src, path));
    let rendered = templar.render_file_as(&text, options).map_err(|error| {
        let (line, column) = error.position().unwrap_or((0, 0));
        let file: Arc<Path> = Arc::from(path);
        let mut fault = fault(error);
        let class = if fault.undefined {
            "AnsibleUndefinedVariable"
        } else {
            "AnsibleError"
        };
        fault.words = Some(format!("{class}: {}", fault.message).into());
        // It is the action that fails, not the rendering of its arguments.
        fault.undefined = false;
        // Inside a file, the line of the file is what helps.
        if line > 0 {
            fault.place = Some(SourceLocation::new(&file, line, column.max(1)));
        }
        fault.at(&SourceLocation::file(path)).hint(format!(
            "The task that renders it is at {}.",
            call.attempt.task.place
        ))
    })?;
    Ok(match call.text("newline_sequence").as_deref() {
        Some("\r\n" | "\\r\\n") => rendered.replace('\n', "\r\n"),
        Some("\r" | "\\r") => rendered.replace('\n', "\r"),
        _ => rendered,
    })
}

/// The text in `output_encoding`.
fn encode_output(call: &ModuleCall<'_>, text: String) -> Result<Vec<u8>, Diagnostic> {
    let Some(name) = call.text("output_encoding") else {
        return Ok(text.into_bytes());
    };
    let bytes = TextEncoding::from_python_name(&name).and_then(|encoding| encoding.encode(&text));
    bytes.map_err(|failure| {
        Diagnostic::new(format!("template: {}", failure.message))
            .at(call.place("output_encoding"))
            .hint("For other encodings, convert the file on the host with `iconv`.")
    })
}

/// What the task says of the marks of the template and of the space around them.
fn options(call: &ModuleCall<'_>) -> Result<SyntaxOptions, Diagnostic> {
    let mut options = SyntaxOptions::file();
    for name in ["trim_blocks", "lstrip_blocks"] {
        if call.args.contains_key(name) {
            let flag = call.flag(name, name == "trim_blocks");
            options.set(name, &flag.into()).map_err(fault)?;
        }
    }
    for name in MARKERS {
        if let Some(value) = call.text(name) {
            options.set(name, &Value::untrusted(value)).map_err(fault)?;
        }
    }
    Ok(options)
}

/// Variables that the file has of itself; as in Ansible 2.18 they win over those of the playbook.
fn about_file(call: &ModuleCall<'_>, src: &str, path: &Path) -> IndexMap<String, Value> {
    let managed = call.templar.settings().ansible_managed();
    let dest = call.text("dest");
    template::template_variables(src, &absolute(path), dest.as_deref(), managed.as_deref())
}
