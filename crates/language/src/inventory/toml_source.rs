//! The TOML form of an inventory, as Ansible's plugin `toml` reads it: a table for each group.

use super::reader::SourceReader;
use super::yaml_source;
use crate::source_location::{Diagnostic, SourceLocation};
use crate::yaml::{YamlNode, YamlNodeKind};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use toml_edit::{Document, Item, TableLike, Value as TomlValue};

/// Adds what a TOML inventory says.
pub fn read(reader: &mut SourceReader, text: &str, file: &Arc<Path>) -> Result<(), Diagnostic> {
    let line_ends = text.match_indices('\n').map(|(at, _)| at).collect();
    let source = TomlFile { file, line_ends };
    let document = Document::parse(text).map_err(|error| {
        let message = format!(
            "TOML file ({}) is invalid: {}",
            file.display(),
            error.message()
        );
        Diagnostic::new(message).at(&source.place(error.span()))
    })?;
    let root = source.node(document.as_item(), &SourceLocation::file(file));
    let groups = root.as_map().unwrap_or_default();
    if groups.is_empty() {
        return Err(Diagnostic::new("Parsed empty TOML file").at(&root.place));
    }
    if let Some(plugin) = root.get("plugin") {
        let message = "Plugin configuration TOML file, not TOML inventory";
        return Err(Diagnostic::new(message).at(&plugin.place));
    }
    for (key, value) in groups {
        let name = key.as_str().unwrap_or_default();
        let Some(sections) = value.as_map() else {
            let message = format!("Skipping '{name}' as this is not a valid group definition");
            reader.warn(Diagnostic::new(message).at(&key.place));
            continue;
        };
        reader.add_group(name);
        for (title, content) in sections {
            read_section(reader, name, title, content)?;
        }
    }
    Ok(())
}

fn read_section(
    reader: &mut SourceReader,
    group: &str,
    title: &YamlNode,
    content: &YamlNode,
) -> Result<(), Diagnostic> {
    let section = title.as_str().unwrap_or_default();
    let invalid = |wanted: &str, found: &YamlNode| {
        Diagnostic::new(format!(
            "Invalid \"{section}\" entry for \"{group}\" group, requires {wanted}, found {} instead",
            found.describe()
        ))
        .at(&found.place)
    };
    let entries = || content.as_map().ok_or_else(|| invalid("a dict", content));
    match section {
        "vars" => {
            for (name, value) in entries()? {
                reader.set_group_var(group, name.as_str().unwrap_or_default(), value)?;
            }
        }
        "hosts" => {
            for (pattern, vars) in entries()? {
                yaml_source::hosts(reader, group, pattern, vars)?;
            }
        }
        "children" => {
            for child in content.as_seq().ok_or_else(|| invalid("a list", content))? {
                let name = child.as_str().ok_or_else(|| invalid("names", child))?;
                reader.add_group(name);
                reader.add_child(group, name, &child.place)?;
            }
        }
        _ => {
            let message = format!(
                "Skipping unexpected key \"{section}\" in group \"{group}\", only \"vars\", \"children\" and \"hosts\" are valid"
            );
            reader.warn(Diagnostic::new(message).at(&title.place));
        }
    }
    Ok(())
}

/// Makes nodes of TOML's values, so that variables know where they were written.
struct TomlFile<'a> {
    file: &'a Arc<Path>,
    line_ends: Vec<usize>,
}

impl TomlFile<'_> {
    fn place(&self, span: Option<Range<usize>>) -> SourceLocation {
        let Some(span) = span else {
            return SourceLocation::file(self.file);
        };
        let row = self.line_ends.partition_point(|end| *end < span.start);
        let begin = self.line_ends[..row].last().map_or(0, |end| end + 1);
        let from_one = |count: usize| u32::try_from(count + 1).unwrap_or(u32::MAX);
        SourceLocation::new(self.file, from_one(row), from_one(span.start - begin))
    }

    /// `place` is that of the key: tables that are only implied have none of their own.
    fn node(&self, item: &Item, place: &SourceLocation) -> YamlNode {
        let kind = match item {
            Item::None => YamlNodeKind::Null,
            Item::Value(value) => self.kind(value, place),
            Item::Table(table) => self.mapping(table),
            Item::ArrayOfTables(tables) => {
                let tables = tables
                    .iter()
                    .map(|table| node_at(self.mapping(table), place));
                YamlNodeKind::Seq(tables.collect())
            }
        };
        node_at(kind, place)
    }

    fn kind(&self, value: &TomlValue, place: &SourceLocation) -> YamlNodeKind {
        match value {
            TomlValue::String(text) => YamlNodeKind::Str(text.value().as_str().into()),
            TomlValue::Integer(number) => YamlNodeKind::Int(*number.value()),
            TomlValue::Float(number) => YamlNodeKind::Float(*number.value()),
            TomlValue::Boolean(flag) => YamlNodeKind::Bool(*flag.value()),
            // Text, like the dates of YAML.
            TomlValue::Datetime(date) => YamlNodeKind::Str(date.value().to_string().into()),
            TomlValue::Array(items) => {
                let items = items
                    .iter()
                    .map(|item| node_at(self.kind(item, place), place));
                YamlNodeKind::Seq(items.collect())
            }
            TomlValue::InlineTable(table) => self.mapping(table),
        }
    }

    fn mapping(&self, table: &dyn TableLike) -> YamlNodeKind {
        let entries = table.iter().map(|(name, item)| {
            let place = self.place(table.key(name).and_then(toml_edit::Key::span));
            let key = node_at(YamlNodeKind::Str(name.into()), &place);
            (key, self.node(item, &place))
        });
        YamlNodeKind::Map(entries.collect())
    }
}

fn node_at(kind: YamlNodeKind, place: &SourceLocation) -> YamlNode {
    YamlNode {
        place: place.clone(),
        tag: None,
        kind,
    }
}
