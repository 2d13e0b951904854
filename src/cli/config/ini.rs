//! ansible.cfg: the INI of Python's configparser, with `;` for comments at the ends of lines.

use crate::language::configparser::{self, IniOptions};
use crate::language::source_location::{Diagnostic, SourceLocation};
use std::path::Path;
use std::sync::Arc;

/// One `key = value`; keys in small letters, as configparser has them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct IniEntry {
    pub section: String,
    pub key: String,
    pub value: String,
}

/// All entries, in order. Lines that are indented deeper go on with the value above them.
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
