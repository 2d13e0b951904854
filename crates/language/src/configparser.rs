//! INI files as Python's `configparser` reads and writes them.

use indexmap::IndexMap;

/// What decides how a file is read.
#[derive(Debug, Clone, Copy, Default)]
pub struct IniOptions {
    /// Names keep their capitals.
    pub case_sensitive: bool,
    /// A name may stand alone.
    pub no_value: bool,
    /// As in ansible.cfg: ` ;` begins a comment, and sections and names may stand twice (the last value holds).
    pub config_file: bool,
}

/// A line that can't be read.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct IniError {
    /// From 1.
    pub line: u32,
    pub message: String,
}

/// The section whose entries all others have, too.
const DEFAULT: &str = "DEFAULT";

type IniEntries = IndexMap<String, Option<String>>;

/// Sections with their own entries, in order.
#[derive(Debug, Default)]
pub struct ParsedIni {
    defaults: IniEntries,
    pub sections: IndexMap<String, IniEntries>,
}

/// Reads a file.
///
/// # Errors
/// The line that can't be read, and why: an entry before the first section, a line without a name, a section or a name
/// that stands twice.
pub fn read(text: &str, options: IniOptions) -> Result<ParsedIni, IniError> {
    let mut ini = ParsedIni::default();
    let mut section: Option<String> = None;
    let mut open: Option<(String, usize)> = None;
    for (number, line) in (1..).zip(text.lines()) {
        let wrong = |message| IniError {
            line: number,
            message,
        };
        if line.trim_start().starts_with(['#', ';']) {
            continue;
        }
        let line = if options.config_file {
            without_comment(line)
        } else {
            line
        };
        let trimmed = line.trim();
        let indent = line.len() - line.trim_start().len();
        if let (Some((name, above)), Some(current)) = (&open, &section)
            && (trimmed.is_empty() || indent > *above)
        {
            if let Some(Some(value)) = ini.section_mut(current).get_mut(name) {
                value.push('\n');
                value.push_str(trimmed);
            }
            continue;
        }
        if trimmed.is_empty() {
            continue;
        }
        if let Some(name) = trimmed
            .strip_prefix('[')
            .and_then(|rest| Some(rest.split_at(rest.find(']')?).0))
        {
            if ini.sections.contains_key(name) && !options.config_file {
                return Err(wrong(format!("Duplicate section in the file: '{name}'")));
            }
            ini.section_mut(name);
            section = Some(name.to_owned());
            open = None;
            continue;
        }
        let Some(current) = &section else {
            return Err(wrong(
                "a section such as [defaults] is expected before the first setting".to_owned(),
            ));
        };
        let (name, value) = match trimmed.find(['=', ':']) {
            Some(at) => (
                trimmed[..at].trim_end(),
                Some(trimmed[at + 1..].trim().to_owned()),
            ),
            None if options.no_value => (trimmed, None),
            None => return Err(wrong("`name = value` is expected here".to_owned())),
        };
        let name = if options.case_sensitive {
            name.to_owned()
        } else {
            name.to_lowercase()
        };
        if ini
            .section_mut(current)
            .insert(name.clone(), value)
            .is_some()
            && !options.config_file
        {
            return Err(wrong(format!("Duplicate option in '{current}': '{name}'")));
        }
        open = Some((name, indent));
    }
    ini.trim();
    Ok(ini)
}

/// A line up to the first `;` that follows white space.
fn without_comment(line: &str) -> &str {
    let mut starts = line.match_indices(';').map(|(at, _)| &line[..at]);
    starts
        .find(|before| before.ends_with(char::is_whitespace))
        .unwrap_or(line)
}

impl ParsedIni {
    fn section_mut(&mut self, name: &str) -> &mut IniEntries {
        if name == DEFAULT {
            return &mut self.defaults;
        }
        self.sections.entry(name.to_owned()).or_default()
    }

    /// Values of several lines don't end with empty ones.
    fn trim(&mut self) {
        let sections = self.sections.values_mut().chain([&mut self.defaults]);
        for value in sections.flat_map(|section| section.values_mut()).flatten() {
            value.truncate(value.trim_end().len());
        }
    }

    pub fn defaults(&self) -> &IniEntries {
        &self.defaults
    }

    /// All entries of a section, those of `DEFAULT` included; None when there is no such section.
    pub fn entries(&self, name: &str) -> Option<IniEntries> {
        let own = if name == DEFAULT {
            None
        } else {
            Some(self.sections.get(name)?)
        };
        let mut all = self.defaults.clone();
        all.extend(
            own.into_iter()
                .flatten()
                .map(|(name, value)| (name.clone(), value.clone())),
        );
        Some(all)
    }

    /// A value in which `%(name)s` stands for other entries of its section and `%%` for a percent sign.
    ///
    /// # Errors
    /// A reference to what isn't there, or to itself, and a lone percent sign.
    pub fn interpolate_value(
        section: &IniEntries,
        value: &str,
        depth: u32,
    ) -> Result<String, String> {
        if depth > 10 {
            return Err("values refer to each other in a loop".to_owned());
        }
        let mut out = String::new();
        let mut rest = value;
        while let Some(at) = rest.find('%') {
            out.push_str(&rest[..at]);
            let after = &rest[at + 1..];
            if let Some(after) = after.strip_prefix('%') {
                out.push('%');
                rest = after;
                continue;
            }
            let reference = after
                .strip_prefix('(')
                .and_then(|inner| inner.split_once(")s"));
            let Some((name, after)) = reference else {
                return Err(format!(
                    "'%' must be followed by '%' or '(', found: `{}`",
                    &rest[at..]
                ));
            };
            let Some(found) = section
                .get(&name.to_lowercase())
                .or_else(|| section.get(name))
            else {
                return Err(format!(
                    "`%({name})s` refers to the option '{name}', which is not set"
                ));
            };
            out.push_str(&Self::interpolate_value(
                section,
                found.as_deref().unwrap_or_default(),
                depth + 1,
            )?);
            rest = after;
        }
        out.push_str(rest);
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_python_reads_them() {
        let text = "[DEFAULT]\nbase = /srv\n\n[a]\nName : %(base)s/x\nlong = one\n  two\n\n; note\nempty =\n[b]\n";
        let ini = read(text, IniOptions::default()).expect("it is an INI file");
        let a = ini.entries("a").expect("the section is there");
        assert_eq!(
            ParsedIni::interpolate_value(&a, a["name"].as_deref().expect("a value"), 0).as_deref(),
            Ok("/srv/x")
        );
        assert_eq!(a["long"].as_deref(), Some("one\ntwo"));
        assert_eq!(a["empty"].as_deref(), Some(""));
        assert_eq!(ini.entries("b").map(|b| b.len()), Some(1));
        assert!(ini.entries("c").is_none());
    }

    #[test]
    fn mistakes_name_their_line() {
        for (text, number) in [
            ("x = 1\n", 1),
            ("[a]\nx = 1\nx = 2\n", 3),
            ("[a]\nalone\n", 2),
            ("[a]\n[a]\n", 2),
        ] {
            let error = read(text, IniOptions::default())
                .expect_err(text)
                .to_string();
            assert!(error.starts_with(&format!("line {number}:")), "{error}");
        }
    }
}
