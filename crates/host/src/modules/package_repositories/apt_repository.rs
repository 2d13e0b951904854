//! `apt_repository`: a line of sources.list(5).

use super::line::{SourceLine, file_name};
use super::ppa::PersonalArchive;
use crate::files::{self, FileAttributes};
use crate::modules::apt::{AptGet, FetchRetries, update};
use crate::modules::ownership::OwnershipArgs;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

const MAIN: &str = "/etc/apt/sources.list";
const PARTS: &str = "/etc/apt/sources.list.d";

#[derive(Deserialize)]
pub struct AptRepository {
    repo: String,
    state: String,
    filename: Option<String>,
    codename: Option<String>,
    mode: Option<String>,
    update_cache: bool,
    update_cache_retries: u64,
    update_cache_retry_max_delay: u64,
    validate_certs: bool,
}

impl Module for AptRepository {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "apt_repository",
        "Manages a line in apt's sources list. If the package lists cannot be updated afterwards, the change is rolled back. Returns repo, sources_added, sources_removed.",
        &[
            ArgSpec::new("repo", ArgKind::Str, "The line: deb or deb-src, URI, suite, components. Or ppa:OWNER/NAME, whose key comes from Ubuntu's servers (tested only with mock servers).")
                .required(),
            ArgSpec::new("state", ArgKind::Str, "Whether the repository should exist.")
                .choices(&["absent", "present"])
                .default("present"),
            ArgSpec::new("filename", ArgKind::Str, "Name of a new file in /etc/apt/sources.list.d, without .list. Default: derived from the URI."),
            ArgSpec::new("mode", ArgKind::Mode, "Mode of a new file."),
            ArgSpec::new("update_cache", ArgKind::Bool, "Update the package lists after a change.")
                .aliases(&["update-cache"])
                .default("yes"),
            ArgSpec::new("update_cache_retries", ArgKind::Int, "Number of retries for updating the package lists.").default("5"),
            ArgSpec::new("update_cache_retry_max_delay", ArgKind::Int, "Maximum delay between retries, in seconds.")
                .default("12"),
            ArgSpec::new("validate_certs", ArgKind::Bool, "Verify the server's TLS certificate when looking up a PPA.").default("yes"),
            ArgSpec::new("install_python_apt", ArgKind::Bool, "Has no effect: no Python is needed.").default("yes"),
            ArgSpec::new("codename", ArgKind::Str, "Ubuntu release for a PPA. Default: the host's release."),
        ],
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let ppa = PersonalArchive::parse(self.repo.trim(), self.codename.as_deref())?;
        let wanted = self.requested_line(ppa.as_ref())?;
        let files = lists()?;
        let mut changes = if self.state == "present" {
            self.add(&wanted, ppa.as_ref(), &files)
        } else {
            remove(&wanted, &files)
        };
        let names = |kept: fn(&FileChange) -> bool| -> Vec<Value> {
            let paths = changes.iter().filter(|change| kept(change));
            paths
                .map(|change| change.path.to_string_lossy().into())
                .collect()
        };
        let outcome = ModuleOutcome::changed(!changes.is_empty())
            .with("repo", self.repo.as_str())
            .with("state", self.state.as_str())
            .with("sources_added", names(|change| change.before.is_none()))
            .with("sources_removed", names(|change| change.after.is_none()));
        let outcome = if cx.diff() && !changes.is_empty() {
            let diffs: Vec<Value> = changes.iter().map(FileChange::diff).collect();
            outcome.with("diff", diffs)
        } else {
            outcome
        };
        if !cx.check() && !changes.is_empty() {
            if let Some(ppa) = ppa.filter(|_| self.state == "present") {
                let (path, key) = ppa.key(cx, self.validate_certs)?;
                changes.push(FileChange {
                    before: fs::read_to_string(&path).ok(),
                    path,
                    after: Some(key),
                });
            }
            self.apply(cx, &changes)?;
        }
        Ok(outcome)
    }
}

/// A file, with its content before and after; `None` where there is none.
struct FileChange {
    path: PathBuf,
    before: Option<String>,
    after: Option<String>,
}

impl FileChange {
    fn diff(&self) -> Value {
        let name = |content: &Option<String>| match content {
            Some(_) => self.path.to_string_lossy().into_owned(),
            None => "/dev/null".to_owned(),
        };
        json!({
            "before_header": name(&self.before), "after_header": name(&self.after),
            "before": self.before.as_deref().unwrap_or_default(), "after": self.after.as_deref().unwrap_or_default(),
        })
    }
}

type SourceFiles = Vec<(PathBuf, String)>;

/// All lists of sources in the old format and their contents.
fn lists() -> Result<SourceFiles, ModuleFailure> {
    let mut paths: Vec<PathBuf> = fs::read_dir(PARTS)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "list")
        })
        .collect();
    paths.sort();
    if Path::new(MAIN).exists() {
        paths.insert(0, PathBuf::from(MAIN));
    }
    paths
        .into_iter()
        .map(|path| {
            let bytes =
                fs::read(&path).map_err(|error| ModuleFailure::io("cannot read", &path, &error))?;
            Ok((path, String::from_utf8_lossy(&bytes).into_owned()))
        })
        .collect()
}

fn remove(wanted: &SourceLine, files: &SourceFiles) -> Vec<FileChange> {
    let change = |(path, content): &(PathBuf, String)| {
        let lines: Vec<&str> = content.lines().collect();
        let kept: Vec<&str> = lines
            .iter()
            .copied()
            .filter(|line| SourceLine::parse(line).source != wanted.source)
            .collect();
        (kept.len() < lines.len()).then(|| FileChange {
            path: path.clone(),
            before: Some(content.clone()),
            // The main list stays, also without a line.
            after: (!kept.is_empty() || path == Path::new(MAIN))
                .then(|| kept.iter().map(|line| format!("{line}\n")).collect()),
        })
    };
    files.iter().filter_map(change).collect()
}

impl AptRepository {
    fn requested_line(&self, ppa: Option<&PersonalArchive>) -> Result<SourceLine, ModuleFailure> {
        let repo = ppa.map_or_else(|| self.repo.trim().to_owned(), PersonalArchive::line);
        if repo.is_empty() {
            return Err(ModuleFailure::new(
                "Please set argument 'repo' to a non-empty value",
            ));
        }
        let line = SourceLine::parse(&repo);
        let words = line
            .source
            .as_deref()
            .map_or(0, |source| source.split(' ').count());
        if words < 3 || !line.enabled {
            return Err(ModuleFailure::new(format!(
                "Invalid repository string: {} (expected: deb URI SUITE COMPONENTS)",
                self.repo
            )));
        }
        Ok(line)
    }

    fn add(
        &self,
        wanted: &SourceLine,
        ppa: Option<&PersonalArchive>,
        files: &SourceFiles,
    ) -> Vec<FileChange> {
        let mut there = false;
        let mut changes = Vec::new();
        for (path, content) in files {
            let mut lines: Vec<String> = content.lines().map(ToOwned::to_owned).collect();
            let mut changed = false;
            for text in &mut lines {
                let line = SourceLine::parse(text);
                if line.source != wanted.source {
                    continue;
                }
                there = true;
                if !line.enabled {
                    *text = line.enabled_line();
                    changed = true;
                }
            }
            if changed {
                changes.push(FileChange {
                    path: path.clone(),
                    before: Some(content.clone()),
                    after: Some(lines.iter().map(|line| format!("{line}\n")).collect()),
                });
            }
        }
        if !there {
            changes.push(self.new_line(wanted, ppa, files));
        }
        changes
    }

    fn new_line(
        &self,
        wanted: &SourceLine,
        ppa: Option<&PersonalArchive>,
        files: &SourceFiles,
    ) -> FileChange {
        let named = ppa
            .map(PersonalArchive::title)
            .or_else(|| wanted.source.clone());
        let name = self.filename.clone();
        let name = name.unwrap_or_else(|| file_name(&named.unwrap_or_default()));
        let path = if name.starts_with('/') {
            PathBuf::from(name)
        } else {
            Path::new(PARTS).join(format!("{}.list", name.trim_end_matches(".list")))
        };
        let before = files
            .iter()
            .find(|(known, _)| *known == path)
            .map(|(_, content)| content.clone());
        let mut after = before.clone().unwrap_or_default();
        if !after.is_empty() && !after.ends_with('\n') {
            after.push('\n');
        }
        after += &(wanted.enabled_line() + "\n");
        FileChange {
            path,
            before,
            after: Some(after),
        }
    }

    /// Writes the files and fetches the lists of packages; when one of both fails, the files become what they were.
    fn apply(&self, cx: &ModuleContext, changes: &[FileChange]) -> Result<(), ModuleFailure> {
        let result = self.write(cx, changes).and_then(|()| {
            if !self.update_cache {
                return Ok(());
            }
            let retries = FetchRetries {
                count: self.update_cache_retries,
                max_delay: self.update_cache_retry_max_delay,
            };
            update(cx, &AptGet::new("", 60), retries)
        });
        let Err(mut failure) = result else {
            return Ok(());
        };
        for change in changes {
            let undone = put(
                &change.path,
                change.before.as_deref(),
                FileAttributes::default(),
            );
            if let Err(again) = undone {
                failure.message += &format!("; the rollback failed too: {again}");
            }
        }
        Err(failure)
    }

    fn write(&self, cx: &ModuleContext, changes: &[FileChange]) -> Result<(), ModuleFailure> {
        let ownership = OwnershipArgs::default().with_mode(self.mode.clone());
        let wanted = ownership.resolve(cx)?;
        for change in changes {
            let attributes = match change.before {
                None => wanted.attributes(None),
                Some(_) => FileAttributes::default(),
            };
            put(&change.path, change.after.as_deref(), attributes)?;
        }
        Ok(())
    }
}

fn put(
    path: &Path,
    content: Option<&str>,
    attributes: FileAttributes,
) -> Result<(), ModuleFailure> {
    match content {
        Some(content) => {
            let dir = files::parent(path);
            fs::create_dir_all(dir)
                .map_err(|error| ModuleFailure::io("cannot create the directory", dir, &error))?;
            files::write(path, content.as_bytes(), attributes)
                .map_err(|error| ModuleFailure::io("cannot write", path, &error))
        }
        None => match fs::remove_file(path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(ModuleFailure::io("cannot remove", path, &error))
            }
            _ => Ok(()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::modules::test::run;

    fn module(repo: &str) -> AptRepository {
        AptRepository {
            repo: repo.to_owned(),
            state: "present".to_owned(),
            filename: None,
            codename: None,
            mode: None,
            update_cache: false,
            update_cache_retries: 0,
            update_cache_retry_max_delay: 0,
            validate_certs: true,
        }
    }

    #[test]
    fn lines_are_added_enabled_and_removed() {
        let list = "/etc/apt/sources.list.d/x.list";
        let files: SourceFiles = vec![(
            PathBuf::from(list),
            "# deb http://a b # why\nother\n".to_owned(),
        )];
        let module = module("deb  http://a   b");
        let wanted = module.requested_line(None).expect("a line");
        let changes = module.add(&wanted, None, &files);
        assert_eq!(changes.len(), 1);
        assert_eq!(
            changes[0].after.as_deref(),
            Some("deb http://a b # why\nother\n")
        );
        let removed = remove(&wanted, &files);
        assert_eq!(removed[0].after.as_deref(), Some("other\n"));
        let only: SourceFiles = vec![(PathBuf::from(list), "deb http://a b\n".to_owned())];
        assert!(module.add(&wanted, None, &only).is_empty());
        assert_eq!(remove(&wanted, &only)[0].after, None);
        let new = module.add(&wanted, None, &Vec::new());
        assert_eq!(new[0].path, Path::new("/etc/apt/sources.list.d/a.list"));
        assert_eq!(new[0].diff()["before_header"], "/dev/null");
    }

    #[test]
    fn wrong_lines_are_refused() {
        for (repo, said) in [
            ("", "non-empty"),
            ("words", "Invalid repository string: words"),
            ("deb http://a", "Invalid repository string"),
        ] {
            let outcome = run("apt_repository", json!({"repo": repo}));
            let msg = outcome.data["msg"].as_str().expect("text");
            assert!(outcome.failed && msg.contains(said), "{msg}");
        }
    }
}
