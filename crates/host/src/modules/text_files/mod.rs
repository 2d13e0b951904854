//! Modules that change a part of a text file: `lineinfile`, `blockinfile` and `replace`. Here is what they share: the
//! file as it is, and how it gets its new content.

pub(super) mod blockinfile;
pub(super) mod ini_file;
pub(super) mod lineinfile;
pub(super) mod replace;
#[cfg(test)]
mod tests;

use crate::files::{FileAttributes, parent, resolve, umask};
use crate::modules::ownership::{self, OwnershipArgs, OwnershipDiff, ResolvedOwnership, octal};
use crate::modules::replace_file::{self, ContentStream, RewriteOptions, content_diff};
use crate::regex::{PythonRegex, RegexFlags};
use crate::spec::join;
use crate::{ArgKind, ArgSpec, ModuleContext, ModuleFailure, ModuleOutcome};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// What all of them take besides their own arguments.
const SHARED: [ArgSpec; 12] = join(
    [PATH],
    join::<8, 3, 11>(ownership::ARGS, replace_file::ARGS),
);

const PATH: ArgSpec = ArgSpec::new("path", ArgKind::Path, "Path of the file on the host.")
    .aliases(&["dest", "destfile", "name"])
    .required();

/// What Ansible says of a file whose mode or owner changed.
const ATTRIBUTES_CHANGED: &str = "ownership, perms or SE linux context changed";

/// A file that is edited.
struct EditedFile {
    /// As the task names it; may be a link.
    path: PathBuf,
    /// What is really written.
    real: PathBuf,
    /// Its content; `None` when it isn't there.
    before: Option<Vec<u8>>,
}

/// What became of it.
struct EditResult {
    outcome: ModuleOutcome,
    backup: Option<PathBuf>,
}

impl EditedFile {
    fn open(cx: &ModuleContext, path: &str) -> Result<Self, ModuleFailure> {
        let path = cx.expand(path);
        if path.is_dir() {
            return Err(
                ModuleFailure::new(format!("Path {} is a directory !", path.display()))
                    .with("rc", 256),
            );
        }
        let real = resolve(&path)
            .map_err(|error| ModuleFailure::io("cannot follow the link", &path, &error))?;
        let before = replace_file::read(&real)?;
        Ok(Self { path, real, before })
    }

    /// The same, where the file must be there unless it may be made; then the directories above it are made as well.
    /// `missing` is what Ansible says when it isn't there, with `{}` for the path.
    fn open_or_create(
        cx: &ModuleContext,
        path: &str,
        create: bool,
        missing: &str,
    ) -> Result<Self, ModuleFailure> {
        let edited = Self::open(cx, path)?;
        if edited.before.is_none() {
            if !create {
                let words = missing.replace("{}", &edited.path.to_string_lossy());
                let failure = ModuleFailure::with_advice(words, "create: true creates it");
                return Err(failure.with("rc", 257));
            }
            let dir = parent(&edited.path);
            if !cx.check() && !dir.is_dir() {
                fs::create_dir_all(dir).map_err(|error| {
                    ModuleFailure::io("cannot create the directory", dir, &error).os_words(
                        |cause| {
                            // `blockinfile` has a sentence of its own.
                            if missing.starts_with("Path") {
                                format!(
                                    "Error creating {} Error code: {} Error description: {}",
                                    dir.display(),
                                    cause.0,
                                    cause.reason()
                                )
                            } else {
                                format!(
                                    "Error creating {} ({})",
                                    dir.display(),
                                    cause.at_bytes(dir)
                                )
                            }
                        },
                    )
                })?;
            }
        }
        Ok(edited)
    }

    fn content(&self) -> &[u8] {
        self.before.as_deref().unwrap_or_default()
    }

    /// Gives the file its new content (`None`: the old one stays), then its mode and owner. `said` is what is reported
    /// of a new content.
    fn finish(
        &self,
        cx: &ModuleContext,
        after: Option<&[u8]>,
        said: &str,
        ownership: &OwnershipArgs,
        how: &RewriteOptions,
    ) -> Result<EditResult, ModuleFailure> {
        let wanted = ownership.resolve(cx)?;
        let mut changes = OwnershipDiff::for_path(&self.path);
        let mut attributes_changed = false;
        let mut backup = None;
        match after {
            Some(_) if cx.check() => how.check_writable(&self.real)?,
            Some(after) => {
                backup = self.write(cx, after, &wanted, how)?;
                attributes_changed = self.before.is_none() && self.made_special(&mut changes);
            }
            None => {}
        }
        // A file that check mode didn't make has no mode to look at.
        if fs::symlink_metadata(&self.path).is_ok() {
            attributes_changed |= wanted.apply(cx, &self.path, &mut changes)?;
        }
        let said = if after.is_some() { said } else { "" };
        let message = match (said.is_empty(), attributes_changed) {
            (_, false) => said.to_owned(),
            (true, true) => ATTRIBUTES_CHANGED.to_owned(),
            (false, true) => format!("{said} and {ATTRIBUTES_CHANGED}"),
        };
        let outcome = ModuleOutcome::changed(after.is_some() || attributes_changed).msg(message);
        Ok(EditResult {
            outcome: self.with_diff(cx, outcome, after, changes),
            backup,
        })
    }

    fn write(
        &self,
        cx: &ModuleContext,
        after: &[u8],
        wanted: &ResolvedOwnership,
        how: &RewriteOptions,
    ) -> Result<Option<PathBuf>, ModuleFailure> {
        // An existing file keeps what it has until its content is right; a new one is never more open than asked.
        let attributes = match &self.before {
            Some(_) => FileAttributes::default(),
            None => wanted.attributes(None),
        };
        let mut content = ContentStream {
            size: after.len() as u64,
            input: &mut &after[..],
        };
        how.put(cx, &self.real, attributes, &mut content)
    }

    /// Whether the file that was just made has another mode or owner than one for which nothing was asked.
    fn made_special(&self, changes: &mut OwnershipDiff) -> bool {
        let Ok(meta) = fs::symlink_metadata(&self.real) else {
            return false;
        };
        let plain = 0o666 & !umask();
        let mode = meta.mode() & 0o7777;
        if mode != plain {
            changes.add("mode", octal(plain), octal(mode));
        }
        let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());
        for (key, plain, now) in [
            ("owner", uid.as_raw(), meta.uid()),
            ("group", gid.as_raw(), meta.gid()),
        ] {
            if plain != now {
                changes.add(key, plain, now);
            }
        }
        !changes.is_empty()
    }

    fn with_diff(
        &self,
        cx: &ModuleContext,
        outcome: ModuleOutcome,
        after: Option<&[u8]>,
        changes: OwnershipDiff,
    ) -> ModuleOutcome {
        if !cx.diff() {
            return outcome;
        }
        let (before, path) = (self.content(), self.path.to_string_lossy());
        let mut content = content_diff(&self.path, before, after.unwrap_or(before));
        let mut attributes = changes.into_value();
        for (diff, what) in [
            (&mut content, "content"),
            (&mut attributes, "file attributes"),
        ] {
            for side in ["before_header", "after_header"] {
                diff[side] = Value::from(format!("{path} ({what})"));
            }
        }
        outcome.with("diff", json!([content, attributes]))
    }
}

/// A pattern for lines, which are bytes.
fn line_pattern(name: &str, pattern: &str) -> Result<PythonRegex, ModuleFailure> {
    PythonRegex::bytes(pattern, RegexFlags::default()).map_err(|error| {
        ModuleFailure::new(format!(
            "{name} is not a valid regular expression: {error}: {pattern}"
        ))
    })
}

fn is_in(regex: &PythonRegex, line: &[u8]) -> Result<bool, ModuleFailure> {
    regex
        .find(line)
        .map(|found| found.is_some())
        .map_err(ModuleFailure::new)
}

/// The lines of a file, each with what ends it.
fn lines(content: &[u8]) -> Vec<Vec<u8>> {
    content
        .split_inclusive(|byte| *byte == b'\n')
        .map(<[u8]>::to_vec)
        .collect()
}

/// A line without what ends it.
fn without_line_end(line: &[u8]) -> &[u8] {
    let end = line
        .iter()
        .rposition(|byte| !matches!(byte, b'\r' | b'\n'))
        .map_or(0, |at| at + 1);
    &line[..end]
}

/// A line with a line feed at its end.
fn with_line_feed(line: &[u8]) -> Vec<u8> {
    let mut line = line.to_vec();
    if !line.ends_with(b"\n") {
        line.push(b'\n');
    }
    line
}
