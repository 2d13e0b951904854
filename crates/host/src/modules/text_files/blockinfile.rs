//! `blockinfile`: a block of lines between two marker lines.

use super::{EditedFile, SHARED, is_in, line_pattern, with_line_feed};
use crate::modules::ownership::OwnershipArgs;
use crate::modules::replace_file::RewriteOptions;
use crate::regex::PythonRegex;
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use serde::Deserialize;

#[derive(Deserialize)]
pub struct BlockInFileArgs {
    path: String,
    state: String,
    marker: String,
    marker_begin: String,
    marker_end: String,
    block: String,
    insertafter: Option<String>,
    insertbefore: Option<String>,
    create: bool,
    append_newline: bool,
    prepend_newline: bool,
    #[serde(flatten)]
    ownership: OwnershipArgs,
    #[serde(flatten)]
    rewrite: RewriteOptions,
}

const ARGS: [ArgSpec; 22] = join(
    [
        ArgSpec::new("state", ArgKind::Str, "Whether the block should exist.")
            .choices(&["absent", "present"])
            .default("present"),
        ArgSpec::new(
            "marker",
            ArgKind::Str,
            "Template of the marker lines. {mark} is replaced by marker_begin or marker_end.",
        )
        .default("# {mark} ANSIBLE MANAGED BLOCK"),
        ArgSpec::new(
            "block",
            ArgKind::Str,
            "Text of the block. If it is empty, the block is removed.",
        )
        .aliases(&["content"])
        .default(""),
        ArgSpec::new(
            "insertafter",
            ArgKind::Str,
            "Insert a missing block after the last match of this regular expression, or at EOF.",
        ),
        ArgSpec::new(
            "insertbefore",
            ArgKind::Str,
            "Insert a missing block before the last match of this regular expression, or at BOF.",
        ),
        ArgSpec::new(
            "create",
            ArgKind::Bool,
            "Create the file if it does not exist.",
        )
        .default("no"),
        ArgSpec::new(
            "marker_begin",
            ArgKind::Str,
            "Value of {mark} in the opening marker.",
        )
        .default("BEGIN"),
        ArgSpec::new(
            "marker_end",
            ArgKind::Str,
            "Value of {mark} in the closing marker.",
        )
        .default("END"),
        ArgSpec::new(
            "append_newline",
            ArgKind::Bool,
            "Add an empty line after the block, except at the end of the file.",
        )
        .default("no"),
        ArgSpec::new(
            "prepend_newline",
            ArgKind::Bool,
            "Add an empty line before the block, except at the start of the file.",
        )
        .default("no"),
    ],
    SHARED,
);

impl Module for BlockInFileArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "blockinfile",
        "Manages a block of lines in a text file, between marker lines.",
        &ARGS,
    )
    .rules(&[ArgRule::Exclusive(&["insertbefore", "insertafter"])])
    .with_return_values(&[
        ReturnSpec::new("msg", "What was done."),
        ReturnSpec::new("backup_file", "Path of the backup file, with backup: true."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let place = self.place()?;
        let file =
            EditedFile::open_or_create(cx, &self.path, self.create, "Path {} does not exist !")?;
        if self.state == "absent" && file.before.is_none() {
            let text = format!("File {} not present", file.path.display());
            return Ok(ModuleOutcome::ok().msg(text));
        }
        let block = self.lines();
        let said = match (&file.before, block.is_empty()) {
            (None, _) => "File created",
            (_, true) => "Block removed",
            _ => "Block inserted",
        };
        let after = self.edit(file.content(), &block, &place)?;
        let changed = file.before.as_ref() != Some(&after);
        let done = file.finish(
            cx,
            changed.then_some(&after[..]),
            said,
            &self.ownership,
            &self.rewrite,
        )?;
        Ok(match done.backup {
            Some(backup) => done.outcome.with("backup_file", backup.to_string_lossy()),
            None => done.outcome,
        })
    }
}

/// Where a block goes that isn't in the file.
enum BlockPosition {
    Start,
    End,
    After(PythonRegex),
    Before(PythonRegex),
}

impl BlockInFileArgs {
    fn place(&self) -> Result<BlockPosition, ModuleFailure> {
        Ok(
            match (self.insertafter.as_deref(), self.insertbefore.as_deref()) {
                (Some("EOF"), _) | (None, None) => BlockPosition::End,
                (Some(pattern), _) => BlockPosition::After(line_pattern("insertafter", pattern)?),
                (None, Some("BOF")) => BlockPosition::Start,
                (None, Some(pattern)) => {
                    BlockPosition::Before(line_pattern("insertbefore", pattern)?)
                }
            },
        )
    }

    fn mark(&self, word: &str) -> Vec<u8> {
        let line = self.marker.replace("{mark}", word) + "\n";
        line.into_bytes()
    }

    /// The block with its markers; nothing when it is to go.
    fn lines(&self) -> Vec<Vec<u8>> {
        if self.state == "absent" || self.block.is_empty() {
            return Vec::new();
        }
        let mut all = vec![self.mark(&self.marker_begin)];
        all.extend(split(&with_line_feed(self.block.as_bytes())));
        all.push(self.mark(&self.marker_end));
        all
    }

    /// The content with the block in its place.
    fn edit(
        &self,
        content: &[u8],
        block: &[Vec<u8>],
        place: &BlockPosition,
    ) -> Result<Vec<u8>, ModuleFailure> {
        let mut lines = split(content);
        let begin = self.mark(&self.marker_begin);
        let end = self.mark(&self.marker_end);
        let last = |mark: &Vec<u8>| lines.iter().rposition(|line| line == mark);
        let mut at = match (last(&begin), last(&end)) {
            (Some(begin), Some(end)) => {
                let (from, to) = (begin.min(end), begin.max(end));
                lines.drain(from..=to);
                from
            }
            _ => insertion_index(content, &lines, place)?,
        };
        if let Some(before) = at.checked_sub(1) {
            lines[before] = with_line_feed(&lines[before]);
        }
        let present = self.state == "present";
        let blank = b"\n".to_vec();
        if self.prepend_newline && present && at != 0 && lines[at - 1] != blank {
            lines.insert(at, blank.clone());
            at += 1;
        }
        let behind = at + block.len();
        lines.splice(at..at, block.iter().cloned());
        if self.append_newline && present && lines.get(behind).is_some_and(|next| *next != blank) {
            lines.insert(behind, blank);
        }
        Ok(lines.concat())
    }
}

/// The index of the line before which a new block goes.
fn insertion_index(
    content: &[u8],
    lines: &[Vec<u8>],
    place: &BlockPosition,
) -> Result<usize, ModuleFailure> {
    let (regex, after) = match place {
        BlockPosition::Start => return Ok(0),
        BlockPosition::End => return Ok(lines.len()),
        BlockPosition::After(regex) => (regex, 1),
        BlockPosition::Before(regex) => (regex, 0),
    };
    if regex.flags().multi_line {
        // Such an expression may span lines, so it sees the whole file.
        let found = regex.find(content).map_err(ModuleFailure::new)?;
        return Ok(found
            .and_then(|found| found.span(0))
            .map_or(lines.len(), |(from, to)| {
                let until = if after == 1 { to } else { from };
                let above = content[..until].iter().filter(|byte| **byte == b'\n');
                (above.count() + after).min(lines.len())
            }));
    }
    let mut last = None;
    for (at, line) in lines.iter().enumerate() {
        if is_in(regex, line)? {
            last = Some(at + after);
        }
    }
    Ok(last.unwrap_or(lines.len()))
}

/// Lines as Python's `splitlines` sees them: a carriage return ends one as well.
fn split(content: &[u8]) -> Vec<Vec<u8>> {
    let mut lines = Vec::new();
    let mut start = 0;
    for (at, byte) in content.iter().enumerate() {
        let ends = match byte {
            b'\n' => true,
            b'\r' => content.get(at + 1) != Some(&b'\n'),
            _ => false,
        };
        if ends {
            lines.push(content[start..=at].to_vec());
            start = at + 1;
        }
    }
    if start < content.len() {
        lines.push(content[start..].to_vec());
    }
    lines
}
