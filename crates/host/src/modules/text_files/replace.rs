//! `replace`: everything in a file that fits an expression becomes something else.

use super::{EditedFile, SHARED};
use crate::encoding::TextEncoding;
use crate::modules::charset::TextCharset;
use crate::modules::ownership::OwnershipArgs;
use crate::modules::replace_file::{RewriteOptions, content_diff};
use crate::regex::{PythonRegex, RegexFlags, RegexReplacement};
use crate::spec::join;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
};
use serde::Deserialize;
use std::ops::Range;

#[derive(Deserialize)]
pub struct ReplaceArgs {
    path: String,
    regexp: String,
    replace: String,
    after: Option<String>,
    before: Option<String>,
    encoding: String,
    #[serde(flatten)]
    ownership: OwnershipArgs,
    #[serde(flatten)]
    rewrite: RewriteOptions,
}

const ARGS: [ArgSpec; 17] = join(
    [
        ArgSpec::new(
            "regexp",
            ArgKind::Str,
            "Python regular expression. ^ and $ match at the start and end of each line.",
        )
        .required(),
        ArgSpec::new(
            "replace",
            ArgKind::Str,
            "The replacement. \\1 and \\g<name> refer to groups.",
        )
        .default(""),
        ArgSpec::new(
            "after",
            ArgKind::Str,
            "Replace only after the match of this expression.",
        ),
        ArgSpec::new(
            "before",
            ArgKind::Str,
            "Replace only before the match of this expression.",
        ),
        ArgSpec::new("encoding", ArgKind::Str, "Encoding of the file.").default("utf-8"),
    ],
    SHARED,
);

impl Module for ReplaceArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "replace",
        "Replaces all matches of a regular expression in a text file.",
        &ARGS,
    )
    .with_return_values(&[
        ReturnSpec::new("msg", "The number of replacements."),
        ReturnSpec::new("backup_file", "Path of the backup file, with backup: true."),
        ReturnSpec::new("rc", "0."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let encoding = TextCharset::from_python_name(cx, &self.encoding)?;
        let flags = RegexFlags {
            multi_line: true,
            ..RegexFlags::default()
        };
        let regex = pattern("regexp", &self.regexp, flags)?;
        let replacement = RegexReplacement::parse(&self.replace, &regex).map_err(|error| {
            ModuleFailure::new(format!("Unable to process replace due to error: {error}"))
        })?;
        let file = EditedFile::open(cx, &self.path).map_err(|failure| {
            let path = cx.expand(&self.path);
            failure.without_exception().os_words(|cause| {
                let said = cause.at_text(&path);
                format!("Unable to read the contents of {}: {said}", path.display())
            })
        })?;
        let Some(content) = &file.before else {
            let text = format!("Path {} does not exist !", file.path.display());
            return Err(ModuleFailure::new(text).with("rc", 257));
        };
        let content = encoding.decode_all(content).map_err(|error| {
            ModuleFailure::new(format!(
                "Unable to read the contents of {}: {error}",
                file.path.display()
            ))
        })?;
        let Some(section) = self.section(&content)? else {
            let text = format!(
                "Pattern for before/after params did not match the given file: {}",
                self.section_pattern().unwrap_or_default()
            );
            return Ok(ModuleOutcome::ok().with("rc", 0).msg(text));
        };
        let old = &content[section.clone()];
        let (new, count) = regex
            .replace_all(old, &replacement)
            .map_err(ModuleFailure::new)?;
        let all = (count > 0 && new != old)
            .then(|| [&content[..section.start], &new, &content[section.end..]].concat());
        let after = all.as_deref().map(|text| encoding.encode_all(text));
        let after = after.transpose()?;
        let done = file.finish(
            cx,
            after.as_deref(),
            &format!("{count} replacements made"),
            &self.ownership,
            &self.rewrite,
        )?;
        let mut outcome = done.outcome.with("rc", 0);
        // As in Ansible only the content is shown, as text whatever its encoding is.
        let shown = outcome.data.shift_remove("diff").and(all);
        if let Some(after) = shown {
            let bytes = |text| TextEncoding::Utf8.encode_all(text);
            let diff = content_diff(&file.path, &bytes(&content)?, &bytes(&after)?);
            outcome = outcome.with("diff", diff);
        }
        Ok(match done.backup {
            Some(backup) => outcome.with("backup_file", backup.to_string_lossy()),
            None => outcome,
        })
    }
}

impl ReplaceArgs {
    /// What of the file is looked at, as an expression; `None` for all of it.
    fn section_pattern(&self) -> Option<String> {
        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        match (given(&self.after), given(&self.before)) {
            (Some(after), Some(before)) => Some(format!("{after}(?P<subsection>.*?){before}")),
            (Some(after), None) => Some(format!("{after}(?P<subsection>.*)")),
            (None, Some(before)) => Some(format!("(?P<subsection>.*){before}")),
            (None, None) => None,
        }
    }

    fn section(&self, content: &str) -> Result<Option<Range<usize>>, ModuleFailure> {
        let Some(text) = self.section_pattern() else {
            return Ok(Some(0..content.len()));
        };
        let flags = RegexFlags {
            dot_all: true,
            ..RegexFlags::default()
        };
        let found = pattern("after and before", &text, flags)?
            .find(content.as_bytes())
            .map_err(ModuleFailure::new)?;
        Ok(found.and_then(|found| {
            let (from, to) = found.span_of("subsection")?;
            Some(from..to)
        }))
    }
}

fn pattern(name: &str, text: &str, flags: RegexFlags) -> Result<PythonRegex, ModuleFailure> {
    PythonRegex::text(text, flags).map_err(|error| {
        ModuleFailure::new(format!(
            "{name} is not a valid regular expression: {error}: {text}"
        ))
    })
}
