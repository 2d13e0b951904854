//! YAML as Ansible reads it: PyYAML's SafeLoader typing (YAML 1.1), merge keys, aliases and tags, with the place of
//! every key and value. Writing it back is byte for byte what PyYAML writes.

mod catch_panics;
mod compose;
mod duplicate_keys;
mod emit;
mod json;
mod node;
mod non_bmp_chars;
pub(super) mod resolve;
mod syntax;
mod timestamp;

pub use duplicate_keys::DuplicateKeyPolicy;
pub use emit::{DumpStyle, dump, to_nice_yaml, to_yaml};
pub use node::{YamlNode, YamlNodeKind};

use super::source_location::{Diagnostic, SourceLocation};
use compose::NodeComposer;
use std::path::Path;
use std::sync::Arc;

/// All documents of a text. Warnings (duplicate keys) are dropped: use [`parse_all`] to see them.
pub fn parse(text: &str, file: &Arc<Path>) -> Result<Vec<YamlNode>, Diagnostic> {
    parse_all(text, file, &mut Vec::new())
}

/// All documents of a text; what is suspicious but legal is appended to `warnings`.
pub fn parse_all(
    text: &str,
    file: &Arc<Path>,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Vec<YamlNode>, Diagnostic> {
    let ended = compose::with_last_line_ended(text);
    let mut input = ended.as_bytes();
    NodeComposer::new(text, &mut input, file, warnings).documents()
}

/// The only document of a text, as Ansible loads variables, playbooks and tasks: JSON is accepted, nothing at all is
/// null, and a second document is a fault.
pub fn parse_one(
    text: &str,
    file: &Arc<Path>,
    warnings: &mut Vec<Diagnostic>,
) -> Result<YamlNode, Diagnostic> {
    // Ansible tries JSON first: `1e3` is a number there, but text in YAML. The YAML parser reads nearly all JSON, with
    // places; the rest (indented with tabs, escaped surrogates) is read without.
    if text.trim_start().starts_with(['{', '['])
        && let Ok(value) = serde_json::from_str(text)
    {
        let mut input = text.as_bytes();
        let mut composer = NodeComposer::new(text, &mut input, file, warnings);
        let node = composer
            .json()
            .documents()
            .ok()
            .and_then(|mut all| all.pop());
        let node = node.unwrap_or_else(|| json::node(&value, &SourceLocation::file(file)));
        return Ok(if text.contains("__ansible_") {
            json::with_tags(&node)
        } else {
            node
        });
    }
    let documents = parse_all(text, file, warnings)?;
    if let Some(second) = documents.get(1) {
        return Err(Diagnostic::new(
            "a second document starts here, only one is expected in a file",
        )
        .at(&second.place)
        .hint("remove the `---` between them, or split the file"));
    }
    Ok(documents
        .into_iter()
        .next()
        .unwrap_or_else(|| YamlNode::null(file)))
}

#[cfg(test)]
mod tests;
