//! The INI form of an inventory.

use super::reader::SourceReader;
use super::{address, python_literal};
use crate::source_location::{Diagnostic, SourceLocation};
use host::words::WordSyntax;
use indexmap::IndexMap;
use std::path::Path;
use std::sync::Arc;

/// What the lines below a section's title are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IniSection {
    Hosts,
    Children,
    Vars,
}

/// A group that was named before its own section was seen.
struct PendingGroup {
    place: SourceLocation,
    /// Groups that want it as a child; none for a `[group:vars]` section.
    parents: Vec<String>,
}

/// Adds what an INI inventory says.
pub fn read(reader: &mut SourceReader, text: &str, file: &Arc<Path>) -> Result<(), Diagnostic> {
    let mut ini = IniInventory {
        reader,
        group: "ungrouped".to_owned(),
        section: IniSection::Hosts,
        pending: IndexMap::new(),
    };
    for (number, raw) in text.lines().enumerate() {
        let line = raw.trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        let indent = raw.chars().take_while(|c| c.is_whitespace()).count();
        let at = |column: usize| {
            let count = |value: usize| u32::try_from(value + 1).unwrap_or(u32::MAX);
            SourceLocation::new(file, count(number), count(indent + column))
        };
        ini.line(line, &at)?;
    }
    ini.finish()
}

struct IniInventory<'a, 'r> {
    reader: &'a mut SourceReader<'r>,
    group: String,
    section: IniSection,
    pending: IndexMap<String, PendingGroup>,
}

impl IniInventory<'_, '_> {
    fn line(&mut self, line: &str, at: &dyn Fn(usize) -> SourceLocation) -> Result<(), Diagnostic> {
        if line == "---" {
            return Err(
                Diagnostic::new("`---` starts a YAML file, but this file is read as INI")
                    .at(&at(0))
                    .hint("give the file the extension .yml"),
            );
        }
        if let Some(title) = section_title(line) {
            return self.start_section(title, &at(0));
        }
        if line.starts_with('[') && line.ends_with(']') {
            return Err(Diagnostic::new(format!("`{line}` isn't a section"))
                .at(&at(0))
                .hint("write [group], [group:children] or [group:vars], without spaces"));
        }
        match self.section {
            IniSection::Hosts => self.hosts(line, at),
            IniSection::Vars => self.variable(line, at),
            IniSection::Children => self.child(line, &at(0)),
        }
    }

    fn start_section(&mut self, title: &str, place: &SourceLocation) -> Result<(), Diagnostic> {
        let (group, kind) = match title.split_once(':') {
            Some((group, kind)) => (group, Some(kind)),
            None => (title, None),
        };
        self.section = match kind {
            None | Some("hosts") => IniSection::Hosts,
            Some("children") => IniSection::Children,
            Some("vars") => IniSection::Vars,
            Some(unknown) => {
                return Err(Diagnostic::new(format!(
                    "section [{title}] has the unknown kind `{unknown}`"
                ))
                .at(place)
                .hint("known kinds: [group], [group:hosts], [group:children], [group:vars]"));
            }
        };
        group.clone_into(&mut self.group);
        if self.section == IniSection::Vars {
            if !self.reader.has_group(group) && !self.pending.contains_key(group) {
                let pending = PendingGroup {
                    place: place.clone(),
                    parents: Vec::new(),
                };
                self.pending.insert(group.to_owned(), pending);
            }
            self.reader.add_group(group);
            return Ok(());
        }
        self.reader.add_group(group);
        if let Some(pending) = self.pending.shift_remove(group) {
            for parent in pending.parents {
                self.reader.add_child(&parent, group, &pending.place)?;
            }
        }
        Ok(())
    }

    fn child(&mut self, line: &str, place: &SourceLocation) -> Result<(), Diagnostic> {
        let name = line.split_once('#').map_or(line, |(name, _)| name).trim();
        if name.is_empty() || name.contains([':', ']']) || name.contains(char::is_whitespace) {
            return Err(Diagnostic::new(format!(
                "`{line}` isn't a group name, which [{}:children] requires",
                self.group
            ))
            .at(place)
            .hint("write one group name per line, without variables; hosts go into [group]"));
        }
        if let Some(pending) = self.pending.get_mut(name) {
            pending.parents.push(self.group.clone());
            return Ok(());
        }
        if self.reader.has_group(name) {
            return self.reader.add_child(&self.group, name, place);
        }
        let pending = PendingGroup {
            place: place.clone(),
            parents: vec![self.group.clone()],
        };
        self.pending.insert(name.to_owned(), pending);
        Ok(())
    }

    fn variable(
        &mut self,
        line: &str,
        at: &dyn Fn(usize) -> SourceLocation,
    ) -> Result<(), Diagnostic> {
        let Some((name, value)) = line.split_once('=') else {
            return Err(self.not_an_assignment(line, &at(0)));
        };
        let column = line.len() - value.trim_start().len();
        let place = at(line[..column].chars().count());
        let node = python_literal::value(value.trim(), &place);
        let name = name.trim();
        if name.is_empty() {
            return Err(self.not_an_assignment(line, &at(0)));
        }
        self.reader.set_group_var(&self.group, name, &node)
    }

    fn not_an_assignment(&self, line: &str, place: &SourceLocation) -> Diagnostic {
        let fault = Diagnostic::new(format!(
            "`{line}` isn't name=value, which [{}:vars] requires",
            self.group
        ))
        .at(place);
        match line.split_once(':') {
            Some((name, value)) => fault.hint(format!("write `{}={}`", name.trim(), value.trim())),
            None => fault,
        }
    }

    fn hosts(
        &mut self,
        line: &str,
        at: &dyn Fn(usize) -> SourceLocation,
    ) -> Result<(), Diagnostic> {
        let words = WordSyntax::ShlexWithComments
            .split(line)
            .map_err(|(wrong, column)| Diagnostic::new(wrong).at(&at(column)))?;
        let Some((first, variables)) = words.split_first() else {
            return Ok(());
        };
        let place = at(first.column);
        let written = first.text.as_str();
        let (name, port) = address::split_port(written).unwrap_or((written, None));
        if name.is_empty() || (name.ends_with(':') && port.is_none()) {
            let fault = Diagnostic::new(format!("`{written}` isn't a host name")).at(&place);
            return Err(if written.ends_with(':') {
                fault.hint(
                    "a name ends with `:` only in YAML inventories; give those the extension .yml",
                )
            } else {
                fault
            });
        }
        let names = address::expand(name)
            .map_err(|wrong| Diagnostic::new(format!("host `{written}`: {wrong}")).at(&place))?;
        let mut values = Vec::new();
        for word in variables {
            let Some((variable, value)) = word.text.split_once('=') else {
                return Err(Diagnostic::new(format!(
                    "`{}` isn't name=value, which host variables require",
                    word.text
                ))
                .at(&at(word.column))
                .hint(
                    "write one host per line, and quote values that contain spaces: name='a value'",
                ));
            };
            values.push((variable, python_literal::value(value, &at(word.column))));
        }
        for name in &names {
            self.reader.add_host(name, &self.group, port, &place)?;
            for (variable, value) in &values {
                self.reader.set_host_var(name, variable, value)?;
            }
        }
        Ok(())
    }

    /// Groups that were used but never defined.
    fn finish(self) -> Result<(), Diagnostic> {
        let Some((name, pending)) = self.pending.first() else {
            return Ok(());
        };
        let message = match pending.parents.last() {
            Some(parent) => {
                format!("[{parent}:children] includes group `{name}`, which isn't defined")
            }
            None => format!("[{name}:vars] is for group `{name}`, which isn't defined"),
        };
        let known = self.reader.group_names();
        let fault = Diagnostic::new(message).at(&pending.place);
        let meant = host::suggestions::nearest(name, known.iter().map(|known| &**known), 3);
        let meant: Vec<&str> = meant.into_iter().filter(|meant| meant != name).collect();
        Err(if meant.is_empty() {
            fault.hint(format!("add a section [{name}], even an empty one"))
        } else {
            fault.hint(format!("did you mean {}?", meant.join(" or ")))
        })
    }
}

/// `group` or `group:kind` of a line `[group:kind]`, perhaps with a comment.
fn section_title(line: &str) -> Option<&str> {
    let (title, after) = line.strip_prefix('[')?.split_once(']')?;
    let after = after.trim_start();
    if !(after.is_empty() || after.starts_with('#')) {
        return None;
    }
    let (group, kind) = title.split_once(':').unwrap_or((title, "hosts"));
    let word = |c: char| c.is_alphanumeric() || c == '_';
    (!group.is_empty()
        && !group.contains(char::is_whitespace)
        && !kind.is_empty()
        && kind.chars().all(word))
    .then_some(title)
}
