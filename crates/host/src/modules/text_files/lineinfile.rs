//! `lineinfile`: one line is in a file, or isn't.

use super::{EditedFile, SHARED, is_in, line_pattern, lines, with_line_feed, without_line_end};
use crate::modules::ownership::OwnershipArgs;
use crate::modules::replace_file::RewriteOptions;
use crate::regex::{PythonRegex, RegexReplacement};
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use serde::Deserialize;

#[derive(Deserialize)]
pub struct LineInFileArgs {
    path: String,
    state: String,
    regexp: Option<String>,
    search_string: Option<String>,
    line: Option<String>,
    insertafter: Option<String>,
    insertbefore: Option<String>,
    backrefs: bool,
    create: bool,
    firstmatch: bool,
    #[serde(flatten)]
    ownership: OwnershipArgs,
    #[serde(flatten)]
    rewrite: RewriteOptions,
}

const ARGS: [ArgSpec; 21] = join(
    [
        ArgSpec::new("state", ArgKind::Str, "Whether the line should exist.")
            .choices(&["absent", "present"])
            .default("present"),
        ArgSpec::new(
            "regexp",
            ArgKind::Str,
            "Python regular expression. The last matching line is replaced. With state absent, all matching lines are removed.",
        )
        .aliases(&["regex"]),
        ArgSpec::new(
            "search_string",
            ArgKind::Str,
            "Like regexp, but a literal string that the line contains.",
        ),
        ArgSpec::new("line", ArgKind::Str, "The line.").aliases(&["value"]),
        ArgSpec::new(
            "insertafter",
            ArgKind::Str,
            "Insert a missing line after the last match of this regular expression, or at EOF.",
        ),
        ArgSpec::new(
            "insertbefore",
            ArgKind::Str,
            "Insert a missing line before the last match of this regular expression, or at BOF.",
        ),
        ArgSpec::new(
            "backrefs",
            ArgKind::Bool,
            "Allow backreferences to regexp in line. If regexp does not match, the file is not changed.",
        )
        .default("no"),
        ArgSpec::new("create", ArgKind::Bool, "Create the file if it does not exist.").default("no"),
        ArgSpec::new(
            "firstmatch",
            ArgKind::Bool,
            "Use the first matching line, not the last.",
        )
        .default("no"),
    ],
    SHARED,
);

const EMPTY: &str = "is an empty string, which will match every line in the file. This may have unintended \
                     consequences, such as replacing the last line in the file rather than appending.";

impl Module for LineInFileArgs {
    const SPEC: ModuleSpec =
        ModuleSpec::new("lineinfile", "Manages one line in a text file.", &ARGS)
            .rules(&[
                ArgRule::Exclusive(&["insertbefore", "insertafter"]),
                ArgRule::Exclusive(&["regexp", "search_string"]),
                ArgRule::Exclusive(&["backrefs", "search_string"]),
            ])
            .with_return_values(&[
                ReturnSpec::new("msg", "What was done."),
                ReturnSpec::new("backup", "Path of the backup file, with backup: true."),
                ReturnSpec::new("found", "With state absent: the number of removed lines."),
            ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        if self.regexp.as_deref() == Some("") {
            cx.warn(format!("The regular expression {EMPTY} If this is desired, use '^' to match every line in the file and avoid this warning."));
        }
        if self.search_string.as_deref() == Some("") {
            cx.warn(format!("The search string {EMPTY}"));
        }
        if self.state == "absent" {
            self.absent(cx)
        } else {
            self.present(cx)
        }
    }
}

/// What a line is looked for by.
enum LineSearch<'a> {
    Regex(PythonRegex),
    Text(&'a str),
    Nothing,
}

impl LineSearch<'_> {
    fn matches_line(&self, line: &[u8]) -> Result<bool, ModuleFailure> {
        Ok(match self {
            Self::Regex(regex) => is_in(regex, line)?,
            Self::Text(text) => {
                let text = text.as_bytes();
                text.is_empty() || line.windows(text.len()).any(|part| part == text)
            }
            Self::Nothing => false,
        })
    }
}

/// Where a line goes that isn't in the file.
enum LinePosition {
    Start,
    End,
    /// Behind the line that fits.
    After(PythonRegex),
    Before(PythonRegex),
}

/// What the file says about where the line belongs.
enum FoundPosition {
    /// In the place of this one.
    Replace(usize),
    Insert(usize),
    Append,
}

impl LineInFileArgs {
    fn search(&self) -> Result<LineSearch<'_>, ModuleFailure> {
        Ok(match (&self.regexp, &self.search_string) {
            (Some(regexp), _) => LineSearch::Regex(line_pattern("regexp", regexp)?),
            (None, Some(text)) => LineSearch::Text(text),
            (None, None) => LineSearch::Nothing,
        })
    }

    fn place(&self) -> Result<LinePosition, ModuleFailure> {
        Ok(
            match (self.insertafter.as_deref(), self.insertbefore.as_deref()) {
                (Some("BOF"), _) | (_, Some("BOF")) => LinePosition::Start,
                (Some("EOF"), _) | (None, None) => LinePosition::End,
                (Some(pattern), _) => LinePosition::After(line_pattern("insertafter", pattern)?),
                (None, Some(pattern)) => {
                    LinePosition::Before(line_pattern("insertbefore", pattern)?)
                }
            },
        )
    }

    fn present(&self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        if self.backrefs && self.regexp.is_none() {
            return Err(ModuleFailure::new("regexp is required with backrefs=true"));
        }
        let Some(line) = self.line.as_deref() else {
            return Err(ModuleFailure::new("line is required with state=present"));
        };
        let (search, place) = (self.search()?, self.place()?);
        let file = EditedFile::open_or_create(
            cx,
            &self.path,
            self.create,
            "Destination {} does not exist !",
        )?;
        let mut lines = lines(file.content());
        let said = self.put(&mut lines, line, &search, &place)?;
        let after = said.map(|_| lines.concat());
        let done = file.finish(
            cx,
            after.as_deref(),
            said.unwrap_or_default(),
            &self.ownership,
            &self.rewrite,
        )?;
        let backup = done.backup.unwrap_or_default();
        Ok(done.outcome.with("backup", backup.to_string_lossy()))
    }

    /// Puts the line where it belongs; what was done, if anything was.
    fn put(
        &self,
        lines: &mut Vec<Vec<u8>>,
        line: &str,
        search: &LineSearch<'_>,
        place: &LinePosition,
    ) -> Result<Option<&'static str>, ModuleFailure> {
        let found = self.target(lines, search)?;
        let spot = match found {
            Some(at) => FoundPosition::Replace(at),
            None => match self.insertion_position(lines, line.as_bytes(), place)? {
                // Without a match there are no groups to fill in.
                FoundPosition::Insert(_) | FoundPosition::Append if self.backrefs => {
                    return Ok(None);
                }
                spot => spot,
            },
        };
        let new = match (found, search) {
            (Some(at), LineSearch::Regex(regex)) if self.backrefs => {
                expand_backrefs(regex, &lines[at], line)?
            }
            _ => line.as_bytes().to_vec(),
        };
        let new = match spot {
            FoundPosition::Replace(_) => with_line_feed(&new),
            _ => [&new[..], b"\n"].concat(),
        };
        match spot {
            FoundPosition::Replace(at) if lines[at] == new => Ok(None),
            FoundPosition::Replace(at) => {
                lines[at] = new;
                Ok(Some("line replaced"))
            }
            FoundPosition::Insert(at) => {
                // The line before may be the last one and end without a line feed.
                if let Some(last) = at.checked_sub(1).and_then(|at| lines.get_mut(at)) {
                    *last = with_line_feed(last);
                }
                lines.insert(at, new);
                Ok(Some("line added"))
            }
            FoundPosition::Append => {
                if let Some(last) = lines.last_mut()
                    && !last.ends_with(b"\r")
                {
                    *last = with_line_feed(last);
                }
                lines.push(new);
                Ok(Some("line added"))
            }
        }
    }

    /// The line that the search means.
    fn target(
        &self,
        lines: &[Vec<u8>],
        search: &LineSearch<'_>,
    ) -> Result<Option<usize>, ModuleFailure> {
        let mut target = None;
        for (at, line) in lines.iter().enumerate() {
            if search.matches_line(line)? {
                target = Some(at);
                if self.firstmatch {
                    break;
                }
            }
        }
        Ok(target)
    }

    /// Where the line is, or is to be, when nothing was searched for or found.
    fn insertion_position(
        &self,
        lines: &[Vec<u8>],
        line: &[u8],
        place: &LinePosition,
    ) -> Result<FoundPosition, ModuleFailure> {
        let (mut same, mut anchor) = (None, None);
        for (at, known) in lines.iter().enumerate() {
            if without_line_end(known) == line {
                same = Some(at);
                continue;
            }
            let fits = match place {
                LinePosition::After(regex) => is_in(regex, known)?.then_some(at + 1),
                LinePosition::Before(regex) => is_in(regex, known)?.then_some(at),
                LinePosition::Start | LinePosition::End => None,
            };
            if fits.is_some() {
                anchor = fits;
                if self.firstmatch {
                    break;
                }
            }
        }
        if let Some(at) = same {
            return Ok(FoundPosition::Replace(at));
        }
        Ok(match (place, anchor) {
            (LinePosition::Start, _) => FoundPosition::Insert(0),
            // The line that follows the first match may be this one already.
            (LinePosition::After(_), Some(at))
                if lines
                    .get(at)
                    .is_some_and(|next| without_line_end(next) == line) =>
            {
                FoundPosition::Replace(at)
            }
            (_, Some(at)) => FoundPosition::Insert(at),
            (_, None) => FoundPosition::Append,
        })
    }

    fn absent(&self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let search = self.search()?;
        if self.line.is_none() && matches!(search, LineSearch::Nothing) {
            return Err(ModuleFailure::new(
                "one of line, search_string, or regexp is required with state=absent",
            ));
        }
        let file = EditedFile::open(cx, &self.path)?;
        if file.before.is_none() {
            return Ok(ModuleOutcome::ok().msg("file not present"));
        }
        let line = self.line.as_deref().unwrap_or_default().as_bytes();
        let (mut kept, mut found) = (Vec::new(), 0);
        for known in lines(file.content()) {
            let goes = match search {
                LineSearch::Nothing => without_line_end(&known) == line,
                _ => search.matches_line(&known)?,
            };
            if goes {
                found += 1;
            } else {
                kept.extend(known);
            }
        }
        let done = file.finish(
            cx,
            (found > 0).then_some(&kept[..]),
            &format!("{found} line(s) removed"),
            &self.ownership,
            &self.rewrite,
        )?;
        let backup = done.backup.unwrap_or_default();
        Ok(done
            .outcome
            .with("found", found)
            .with("backup", backup.to_string_lossy()))
    }
}

/// The line with the groups of what it replaces.
fn expand_backrefs(regex: &PythonRegex, old: &[u8], line: &str) -> Result<Vec<u8>, ModuleFailure> {
    let replacement = RegexReplacement::parse(line, regex).map_err(|error| {
        ModuleFailure::new(format!(
            "cannot expand the backreferences in line: {error}: {line}"
        ))
    })?;
    let found = regex.find(old).map_err(ModuleFailure::new)?;
    Ok(found.map_or_else(Vec::new, |found| found.expand(&replacement)))
}
