//! A directory of step files that the operator edits. `kopsrun util eject` fills it, and each
//! edited file replaces the built-in file of the same name.

use crate::hint::{list_texts, suggest_command};
use crate::playbook_path::StepFile;
use crate::{OperationError, tagged_playbook};
use include_dir::{Dir, DirEntry, include_dir};
use kopsrun_runner::PlaybookRequest;
use kopsrun_safe_types::foreign;
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use walkdir::WalkDir;

static PLAYBOOKS: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../playbooks");
static ROLES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../roles");

/// The step files of this version, by their path in the project.
static BUILT_IN: LazyLock<BTreeMap<String, &[u8]>> = LazyLock::new(|| {
    let mut files = BTreeMap::new();
    let mut folders = vec![("playbooks", &PLAYBOOKS), ("roles", &ROLES)];
    while let Some((top, folder)) = folders.pop() {
        for entry in folder.entries() {
            match entry {
                _ if is_hidden(entry.path()) => {}
                DirEntry::Dir(below) => folders.push((top, below)),
                DirEntry::File(file) => {
                    files.insert(format!("{top}/{}", file.path().display()), file.contents());
                }
            }
        }
    }
    files
});

/// The file with the checksum that each built-in file had when it was ejected, in the format of
/// `sha256sum`. It distinguishes an edited file from one of an older version.
const CHECKSUMS: &str = ".ejected.sha256";
/// The mode of built-in files.
const MODE: u32 = 0o644;

fn is_hidden(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

fn checksum(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}

fn path_in(dir: &Path, name: &str) -> PathBuf {
    // Our own path or the operator's is trusted, so `join` needs no check for `..`.
    dir.join(name)
}

fn file_failure(path: &Path, why: impl Display) -> OperationError {
    OperationError::new(format!("{}: {why}", path.display()))
}

fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>, OperationError> {
    match fs::read(path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_failure(path, error)),
    }
}

/// Writes a file atomically, because a partial file would look like an edit.
fn write_file(path: &Path, content: &[u8], mode: u32) -> io::Result<fs::File> {
    let folder = path.parent().unwrap_or(path);
    fs::create_dir_all(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.as_file()
        .set_permissions(fs::Permissions::from_mode(mode))?;
    file.write_all(content)?;
    Ok(file.persist(path)?)
}

/// Returns the checksums of the ejected files, keyed by file name.
fn read_checksums(dir: &Path) -> Result<BTreeMap<String, String>, OperationError> {
    let path = dir.join(CHECKSUMS);
    let content = read_if_present(&path)?.unwrap_or_default();
    let text = String::from_utf8_lossy(&content);
    let parse = |line: &str| {
        let (sum, name) = line.split_once("  ").ok_or_else(|| {
            file_failure(&path, format!("'{line}' is not a checksum and a file name"))
        })?;
        Ok((name.to_owned(), sum.to_owned()))
    };
    text.lines().map(parse).collect()
}

/// The state of a file of the directory, compared with the built-in file of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum StepFileState {
    Missing,
    Unchanged,
    /// Not edited, but ejected by another version.
    Outdated,
    Edited,
    /// Edited, and the built-in file has changed since it was ejected.
    Diverged,
}

impl StepFileState {
    fn compare(content: Option<&[u8]>, built_in: &[u8], ejected: Option<&String>) -> Self {
        match (content, ejected) {
            (None, _) => Self::Missing,
            (Some(content), _) if content == built_in => Self::Unchanged,
            (Some(content), Some(sum)) if *sum == checksum(content) => Self::Outdated,
            (_, Some(sum)) if *sum != checksum(built_in) => Self::Diverged,
            _ => Self::Edited,
        }
    }
}

/// Writes the built-in files that are missing or outdated in `dir`, and leaves edited ones alone.
/// Returns the state that each file had before.
///
/// Fails if a file can't be read or written.
pub fn eject(dir: &Path) -> Result<BTreeMap<&'static str, StepFileState>, OperationError> {
    let write = |name: &str, content: &[u8]| {
        let path = path_in(dir, name);
        let written = write_file(&path, content, MODE).and_then(|file| file.sync_all());
        written.map_err(|error| file_failure(&path, error))
    };

    let mut checksums = read_checksums(dir)?;
    let mut states = BTreeMap::new();
    for (name, built_in) in &*BUILT_IN {
        let content = read_if_present(&path_in(dir, name))?;
        let state = StepFileState::compare(content.as_deref(), built_in, checksums.get(name));
        if matches!(state, StepFileState::Missing | StepFileState::Outdated) {
            write(name, built_in)?;
        }
        if state != StepFileState::Diverged {
            checksums.insert(name.clone(), checksum(built_in));
        }
        states.insert(name.as_str(), state);
    }

    let lines = checksums
        .iter()
        .map(|(name, sum)| format!("{sum}  {name}\n"));
    write(CHECKSUMS, lines.collect::<String>().as_bytes())?;
    Ok(states)
}

/// Returns the absolute path of a step directory. Fails if `dir` is not one.
pub fn open(dir: &Path) -> Result<PathBuf, OperationError> {
    let why = match fs::read_dir(dir) {
        Ok(_) if dir.join("playbooks").is_dir() || dir.join("roles").is_dir() => {
            return std::path::absolute(dir).map_err(|error| file_failure(dir, error));
        }
        Ok(_) => "has neither playbooks/ nor roles/".to_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => "does not exist".to_owned(),
        Err(error) => format!("can't be read: {error}"),
    };

    let dir = dir.display();
    Err(
        OperationError::new(format!("the step directory {dir} {why}")).hint(
            suggest_command(
                "correct the path, or write the built-in files there",
                "kopsrun util eject",
            )
            .value(&dir),
        ),
    )
}

/// Returns the sorted relative paths of all files below `dir`. Hidden files are skipped, because
/// they belong to Git or to editors.
fn list_files(dir: &Path) -> Result<Vec<String>, OperationError> {
    let entries = WalkDir::new(dir)
        .follow_links(true)
        .min_depth(1)
        .into_iter();
    let mut names = Vec::new();
    for entry in entries.filter_entry(|entry| !is_hidden(entry.path())) {
        let entry = entry.map_err(|error| OperationError::new(error.to_string()))?;
        if entry.file_type().is_file() {
            let name = entry.path().strip_prefix(dir).unwrap_or(entry.path());
            names.push(name.to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

struct OwnFile {
    content: Vec<u8>,
    mode: u32,
}

/// The files that the operator has edited or added.
#[derive(Default)]
pub struct OwnStepFiles {
    files: BTreeMap<String, OwnFile>,
    /// Sentences for the plan.
    pub notes: Vec<String>,
}

impl OwnStepFiles {
    /// Returns true if the operator has edited or added the file `name`, which is relative to the
    /// step directory.
    pub(super) fn is_edited(&self, name: &str) -> bool {
        self.files.contains_key(name)
    }

    /// Reads the operator's files from `dir`, and writes all step files to `root` to check them.
    /// Fails if a playbook could not run with these files.
    pub fn load(
        dir: &Path,
        request: &PlaybookRequest,
        root: &Path,
    ) -> Result<Self, OperationError> {
        let own = Self::read(dir)?;
        own.check(request, root).map_err(|why| {
            // The operator edits the originals, not the run's copies.
            let to_original = |text: String| {
                own.files.keys().fold(text, |text, name| {
                    let [copy, original] = [root, dir].map(|top| path_in(top, name));
                    text.replace(&*copy.to_string_lossy(), &original.to_string_lossy())
                })
            };
            let message = format!("the step files in {} can't be used: {why}", dir.display());
            let hints = list_texts(&why.hints).into_iter().map(to_original);
            let failure = OperationError::new(to_original(message)).hints(hints);
            failure.hint("correct your file, or move it away to use the built-in one")
        })?;
        Ok(own)
    }

    fn read(dir: &Path) -> Result<Self, OperationError> {
        let checksums = read_checksums(dir)?;
        let mut own = Self::default();
        let mut outdated = 0;
        let mut warnings = Vec::new();
        for name in list_files(dir)? {
            let path = path_in(dir, &name);
            if !name.starts_with("playbooks/") && !name.starts_with("roles/") {
                if !name.ends_with(".md") {
                    warnings.push(format!(
                        "{} is not used: step files are in playbooks/ and roles/",
                        path.display()
                    ));
                }
                continue;
            }

            // A copy of the file would lose the mark of a fetched file, and would be trusted.
            if foreign::is_fetched(&path) {
                return Err(file_failure(
                    &path,
                    "a file that was fetched from a host can't be a step file",
                ));
            }

            let failed = |error| file_failure(&path, error);
            let content = fs::read(&path).map_err(failed)?;
            let compare =
                |built_in| StepFileState::compare(Some(&content), built_in, checksums.get(&name));
            match BUILT_IN.get(&name).copied().map(compare) {
                Some(StepFileState::Unchanged) => continue,
                Some(StepFileState::Outdated) => {
                    outdated += 1;
                    continue;
                }
                Some(StepFileState::Diverged) => warnings.push(format!(
                    "the built-in {name} has changed since you ejected it, and your file lacks that change; to compare: kopsrun util eject NEW_DIR"
                )),
                _ => {}
            }

            let mode = fs::metadata(&path).map_err(failed)?.permissions().mode() & 0o777;
            own.files.insert(name, OwnFile { content, mode });
        }

        let names = own.files.keys().map(String::as_str);
        let (used, unused): (Vec<&str>, Vec<&str>) = names.partition(|name| own.is_used(name));
        let shown = dir.display();
        let mut notes = vec![if used.is_empty() {
            format!("no step file in {shown} is edited, so the built-in ones are used")
        } else {
            format!("your step files in {shown}: {}", used.join(", "))
        }];
        notes.extend(unused.iter().filter(|name| !name.ends_with(".md")).map(|name| {
            format!("{shown}/{name} is not used: it replaces no built-in file, and none of your files names it")
        }));
        notes.extend(warnings);
        if outdated > 0 {
            notes.push(format!(
                "the built-in files replace {outdated} that you have not edited since another version ejected them; to update those: kopsrun util eject {shown}"
            ));
        }
        own.notes = notes;
        Ok(own)
    }

    /// Returns true if the operator's file `name` seems to be used. This only compares names, and
    /// misses a name that a template computes, so unused files are written out as well.
    fn is_used(&self, name: &str) -> bool {
        let is_named = |word: &str| {
            let mut others = self.files.iter().filter(|(other, _)| *other != name);
            others.any(|(_, file)| {
                String::from_utf8_lossy(&file.content)
                    .split(|c: char| !c.is_alphanumeric() && !"_-.".contains(c))
                    .any(|token| token == word || word.strip_suffix(".yml") == Some(token))
            })
        };
        let is_role = |role: &str| {
            let prefix = format!("roles/{role}/");
            BUILT_IN.keys().any(|name| name.starts_with(&prefix)) || is_named(role)
        };

        let parts: Vec<_> = name.split('/').collect();
        match parts[..] {
            _ if BUILT_IN.contains_key(name) => true,
            ["playbooks", "group_vars" | "host_vars", ..] => true,
            ["playbooks", ref rest @ ..] => rest.iter().copied().any(is_named),
            [
                "roles",
                role,
                "tasks" | "handlers" | "defaults" | "vars" | "meta",
                "main.yml",
            ] => is_role(role),
            [
                "roles",
                role,
                "tasks" | "handlers" | "defaults" | "vars" | "files" | "templates",
                ref rest @ ..,
            ] => is_role(role) && rest.iter().copied().any(is_named),
            _ => false,
        }
    }

    /// Checks that every playbook still works with the operator's files. The tags that operations
    /// need are taken from the built-in playbooks.
    fn check(&self, request: &PlaybookRequest, root: &Path) -> Result<(), OperationError> {
        let names = BUILT_IN
            .keys()
            .filter_map(|name| name.strip_prefix("playbooks/"));
        let requests = names.map(|name| {
            tagged_playbook::with_step_file(request.clone(), StepFile::in_directory(root, name))
        });
        let requests: Vec<_> = requests.collect();

        Self::default().lay_out(root)?;
        let tags = requests.iter().map(tagged_playbook::list_tags);
        let tags = tags.collect::<Result<Vec<_>, _>>()?;

        self.lay_out(root)?;
        requests
            .iter()
            .zip(&tags)
            .try_for_each(|(request, tags)| tagged_playbook::check_edited(request, tags))
    }

    /// Makes `root` contain exactly the operator's files and the remaining built-in ones.
    pub(crate) fn lay_out(&self, root: &Path) -> Result<(), OperationError> {
        let built_in = BUILT_IN
            .iter()
            .map(|(name, content)| (name, (*content, MODE)));
        let own = self
            .files
            .iter()
            .map(|(name, file)| (name, (&*file.content, file.mode)));
        let mut files: BTreeMap<_, _> = built_in.collect();
        files.extend(own);

        for (name, (content, mode)) in &files {
            let path = path_in(root, name);
            if read_if_present(&path)?.as_deref() != Some(*content) {
                write_file(&path, content, *mode).map_err(|error| file_failure(&path, error))?;
            }
        }

        // The operator may have deleted a file before resuming the run.
        for name in list_files(root)? {
            let path = path_in(root, &name);
            if !files.contains_key(&name) {
                fs::remove_file(&path).map_err(|error| file_failure(&path, error))?;
            }
        }
        Ok(())
    }
}
