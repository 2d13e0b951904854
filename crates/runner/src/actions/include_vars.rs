//! `include_vars`: variables from files of the controller.

use crate::keywords::number;
use crate::module_call::ModuleCall;
use crate::task_result::{TaskEffect, TaskProblem, TaskResult};
use crate::task_variables::fault;
use indexmap::IndexMap;
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::value::{Key, Value, merge_deep};
use kopsrun_safe_types::foreign::is_fetched;
use serde_json::{Map, Value as Json};
use std::path::{Path, PathBuf};

/// What can't be read is told as `message`, as Ansible does.
pub(super) fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    match read(call) {
        Err(TaskProblem::Failed(fault)) => {
            let mut done = TaskResult::changed(false)
                .with("failed", true)
                .with("ansible_facts", Json::Object(Map::new()))
                .with("ansible_included_var_files", Vec::<String>::new())
                .with("message", fault.headline());
            done.fault = Some(fault);
            Ok(done)
        }
        other => other,
    }
}

fn read(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let files = match call.text("dir") {
        Some(dir) => list_vars_files(call, &dir)?,
        None => {
            let name = call
                .free
                .clone()
                .or_else(|| call.text("file"))
                .ok_or_else(|| call.fault("include_vars: the argument file or dir is missing"))?;
            let file = call.find("vars", &name, "file")?;
            call.own_file("file", &file)?;
            vec![file]
        }
    };
    let arg = call.text("dir").map_or("file", |_| "dir");
    let own_files: Vec<PathBuf> = files
        .iter()
        .filter(|file| !is_fetched(file))
        .cloned()
        .collect();
    let vars = combine_files(call, arg, &files)?;
    let mut done = TaskResult::changed(false).with_own_facts(&vars);
    let is_data = own_files.len() < files.len();
    // A fetched file must not hide the operator's own settings in the same directory.
    if is_data && !own_files.is_empty() {
        done = done.effect(TaskEffect::Included {
            vars: combine_files(call, arg, &own_files)?,
            is_data: false,
        });
    }

    let names: Vec<String> = files
        .iter()
        .map(|file| std::path::absolute(file).unwrap_or_else(|_| file.clone()))
        .map(|file| file.display().to_string())
        .collect();
    done = done
        .with("ansible_included_var_files", names)
        .effect(TaskEffect::Included { vars, is_data });
    // As in Ansible: `-v` and the run record would show the secrets.
    for file in &files {
        done.no_log |= super::copy::is_vault(call, file)?;
    }
    Ok(done)
}

/// Returns the variables that the task sets from these files, which the argument `arg` leads to.
fn combine_files(
    call: &ModuleCall<'_>,
    arg: &str,
    files: &[PathBuf],
) -> Result<IndexMap<String, Value>, TaskProblem> {
    let wrapper = call.text("name");
    let mut vars: IndexMap<String, Value> = IndexMap::new();
    for file in files {
        let found = call.attempt.batch.run.loader.vars_file(file)?;
        let set: Vec<&String> = match &wrapper {
            Some(name) => vec![name],
            None => found.keys().collect(),
        };
        call.check_vars_file(arg, file, &set)?;
        for (name, var) in found.iter() {
            vars.insert(name.clone(), var.value.clone());
        }
    }

    if let Some(name) = wrapper {
        let all = vars
            .into_iter()
            .map(|(name, value)| (Key(Value::name(&name)), value));
        vars = IndexMap::from([(name, Value::dict(all.collect()))]);
    }
    if call.text("hash_behaviour").as_deref() == Some("merge") {
        for (name, value) in &mut vars {
            if let Some(known) = call.templar.variable(name).map_err(fault)? {
                *value = merge_deep(&known, value);
            }
        }
    }
    Ok(vars)
}

/// The files of a directory, sorted by name at each level.
fn list_vars_files(call: &ModuleCall<'_>, dir: &str) -> Result<Vec<PathBuf>, Diagnostic> {
    let root = call.find("vars", dir, "dir").map_err(|fault| {
        let path = call.attempt.batch.dir.join(dir);
        let path = std::path::absolute(&path).unwrap_or(path);
        fault.words(format!("{} directory does not exist", path.display()))
    })?;
    call.own_file("dir", &root)?;
    let mut extensions = call.list("extensions");
    if extensions.is_empty() {
        extensions = ["yaml", "yml", "json"].map(str::to_owned).to_vec();
    }
    let pattern = call
        .text("files_matching")
        .map(|pattern| {
            fancy_regex::Regex::new(&pattern).map_err(|error| {
                Diagnostic::new(format!("`{pattern}` is not a regular expression: {error}"))
                    .at(call.place("files_matching"))
            })
        })
        .transpose()?;
    let walk = VarsDirectoryWalk {
        depth: call
            .args
            .get("depth")
            .and_then(number)
            .map_or(0, |depth| depth.max(0.0) as usize),
        ignored: patterns(call)?,
        lenient: call.flag("ignore_unknown_extensions", false),
        extensions,
        pattern,
    };
    let mut found = Vec::new();
    walk.collect_files(&root, 1, &mut found)?;
    Ok(found)
}

/// `ignore_files`: regular expressions that fit the end of a name.
fn patterns(call: &ModuleCall<'_>) -> Result<Vec<fancy_regex::Regex>, Diagnostic> {
    let patterns = call.list("ignore_files").into_iter().map(|pattern| {
        fancy_regex::Regex::new(&format!("{pattern}$")).map_err(|error| {
            Diagnostic::new(format!("`{pattern}` is not a regular expression: {error}"))
                .at(call.place("ignore_files"))
        })
    });
    patterns.collect()
}

struct VarsDirectoryWalk {
    /// 0: all levels.
    depth: usize,
    /// Patterns that fit the end of a name.
    ignored: Vec<fancy_regex::Regex>,
    lenient: bool,
    extensions: Vec<String>,
    pattern: Option<fancy_regex::Regex>,
}

impl VarsDirectoryWalk {
    fn collect_files(
        &self,
        dir: &Path,
        level: usize,
        found: &mut Vec<PathBuf>,
    ) -> Result<(), Diagnostic> {
        let unreadable = |error: std::io::Error| {
            Diagnostic::new(format!("{} can't be read: {error}", dir.display()))
        };
        let mut entries = std::fs::read_dir(dir)
            .and_then(|entries| {
                entries
                    .map(|entry| entry.map(|entry| entry.path()))
                    .collect::<Result<Vec<_>, _>>()
            })
            .map_err(unreadable)?;
        entries.sort();
        // As in Ansible the files of a directory come before those of the directories in it, which win.
        let (dirs, files): (Vec<_>, Vec<_>) = entries.into_iter().partition(|path| path.is_dir());
        for path in files {
            let name = path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            let ignored = |pattern: &fancy_regex::Regex| pattern.is_match(&name).unwrap_or(false);
            if self.ignored.iter().any(ignored) {
                continue;
            }
            if self
                .pattern
                .as_ref()
                .is_some_and(|pattern| !pattern.is_match(&name).unwrap_or(false))
            {
                continue;
            }
            // An empty one among them stands for names without.
            let extension = path.extension().unwrap_or_default();
            let known = self
                .extensions
                .iter()
                .any(|known| extension == known.as_str());
            if known {
                found.push(path);
            } else if !self.lenient && self.pattern.is_none() {
                return Err(Diagnostic::new(format!(
                    "{} does not have a valid extension: {}",
                    path.display(),
                    self.extensions.join(", ")
                ))
                .hint("Set `ignore_unknown_extensions: true` to skip such files."));
            }
        }
        if self.depth == 0 || level < self.depth {
            for dir in dirs {
                self.collect_files(&dir, level + 1, found)?;
            }
        }
        Ok(())
    }
}
