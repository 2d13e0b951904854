//! Extra variables (`-e`), in the forms that ansible-playbook accepts. They override all others.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use crate::language::source_location::{Diagnostic, unreadable_words};
use crate::language::value::{TextOrigin, Value, merge_deep};
use crate::language::{playbook, yaml};
use indexmap::IndexMap;
use std::path::Path;
use std::sync::Arc;

/// Parses the values of `-e`. Later ones win.
///
/// `@FILE` reads YAML or JSON. Text that begins with `{` or `[` is YAML. Anything else is
/// `k=v k2="v 2"`, except that a path without `@` is refused.
pub(crate) fn parse(
    arguments: &[String],
    context: &CommandContext,
) -> Result<IndexMap<String, Value>, CliFailure> {
    let mut vars: IndexMap<String, Value> = IndexMap::new();
    let merge = context.merge_hashes();
    let mut add = |more: IndexMap<String, Value>| {
        for (name, value) in more {
            let value = match vars.get(&name) {
                Some(known) if merge => merge_deep(known, &value),
                _ => value,
            };
            vars.insert(name, value);
        }
    };

    for text in arguments {
        if let Some(path) = text.strip_prefix('@') {
            let path = context.path(Path::new(path));
            let unreadable = |error: &dyn std::fmt::Display| {
                let message = format!("extra variables can't be read: {}: {error}", path.display());
                let ansible_message = unreadable_words(&path);
                let diagnostic = Diagnostic::new(message).words(ansible_message);
                CliFailure::from_faults(ExitKind::Error, vec![diagnostic])
            };

            // The keyring decrypts the file if it is an Ansible vault.
            let reading = context.keyring().read(&path);
            let decryption = reading.map_err(|error| unreadable(&error))?;
            let bytes = decryption?;
            let content =
                String::from_utf8(bytes).map_err(|_| unreadable(&"it isn't UTF-8 text"))?;
            add(mapping(&content, &path)?);
        } else if text.trim_start().starts_with(['{', '[']) {
            add(mapping(text, Path::new("-e"))?);
        } else if text.starts_with(['/', '.']) {
            let message = format!("Please prepend extra_vars filename '{text}' with '@'");
            return Err(CliFailure::new(ExitKind::Refused, message));
        } else {
            add(pairs(text)?);
        }
    }
    Ok(vars)
}

fn mapping(text: &str, file: &Path) -> Result<IndexMap<String, Value>, CliFailure> {
    let file: Arc<Path> = Arc::from(file);
    let mut vars = IndexMap::new();
    // Only `parse_one` reads JSON as Ansible does, where `__ansible_vault` marks an encrypted value.
    let documents = if text.trim_start().starts_with('{') {
        let mut ignored_warnings = Vec::new();
        vec![yaml::parse_one(text, &file, &mut ignored_warnings)?]
    } else {
        yaml::parse(text, &file)?
    };

    for node in documents {
        let Some(entries) = node.as_map() else {
            let wrong = "extra variables must be a mapping of names to values";
            return Err(CliFailure::new(ExitKind::Refused, wrong)
                .hint("write them as {\"name\": \"value\"} or name=value"));
        };
        for (key, value) in entries {
            let name = key.as_str().ok_or_else(|| {
                Diagnostic::new("a variable name must be a string").at(&key.place)
            })?;
            vars.insert(name.to_owned(), value.value()?);
        }
    }
    Ok(vars)
}

fn pairs(text: &str) -> Result<IndexMap<String, Value>, CliFailure> {
    let wrong = |message: String| {
        CliFailure::new(ExitKind::Input, format!("-e {text:?}: {message}"))
            .hint("write name=value, JSON, YAML, or @FILE")
    };
    let is_command = false;
    let line = playbook::inline_args::split(text, is_command).map_err(wrong)?;
    // Words without `=` are ignored, as in Ansible.
    Ok(line
        .options
        .into_iter()
        .map(|(name, value)| (name, Value::from_operator(value, TextOrigin::CommandLine)))
        .collect())
}
