//! The syntax of ansible.cfg: the INI format of Python's configparser, with inline `;` comments.

use crate::language::configparser::{self, IniOptions};
use crate::language::source_location::{Diagnostic, SourceLocation};
use std::path::Path;
use std::sync::Arc;

/// One `key = value` entry. The key is lowercase, as in configparser.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct IniEntry {
    pub section: String,
    pub key: String,
    pub value: String,
}

/// Returns all entries in order. A line that is indented deeper continues the value above it.
pub(crate) fn parse(text: &str, file: &Path) -> Result<Vec<IniEntry>, Diagnostic> {
    let options = IniOptions {
        config_file: true,
        ..IniOptions::default()
    };
    let ini = configparser::read(text, options).map_err(|error| {
        Diagnostic::new(error.message).at(&SourceLocation::new(&Arc::from(file), error.line, 1))
    })?;

    let defaults = ("DEFAULT".to_owned(), ini.defaults().clone());
    let sections = std::iter::once(defaults).chain(ini.sections);
    let entries = sections.flat_map(|(section, entries)| {
        entries.into_iter().map(move |(key, value)| IniEntry {
            section: section.clone(),
            key,
            value: value.unwrap_or_default(),
        })
    });
    Ok(entries.collect())
}
