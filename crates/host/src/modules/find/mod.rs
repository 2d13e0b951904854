//! `find`: the files below directories that fit patterns, age, size, mode and content.

mod filter;
#[cfg(test)]
mod tests;
mod walk;

use crate::modules::charset::TextCharset;
use crate::regex::{PythonRegex, RegexFlags};
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
    files,
};
use filter::FindFilter;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::path::Path;
use walk::DirectoryWalk;

#[derive(Deserialize)]
pub struct FindArgs {
    paths: Vec<String>,
    patterns: Vec<String>,
    excludes: Option<Vec<String>>,
    contains: Option<String>,
    read_whole_file: bool,
    file_type: String,
    age: Option<String>,
    age_stamp: String,
    size: Option<String>,
    recurse: bool,
    hidden: bool,
    follow: bool,
    get_checksum: bool,
    use_regex: bool,
    depth: Option<u64>,
    mode: Option<Value>,
    exact_mode: bool,
    encoding: Option<String>,
    limit: Option<i64>,
}

const ARGS: &[ArgSpec] = &[
    ArgSpec::new("paths", ArgKind::List, "Directories to search.")
        .aliases(&["name", "path"])
        .with_elements(ArgKind::Path)
        .required(),
    ArgSpec::new(
        "patterns",
        ArgKind::List,
        "File name patterns. At least one must match. Default: *.",
    )
    .aliases(&["pattern"])
    .default(""),
    ArgSpec::new(
        "excludes",
        ArgKind::List,
        "Exclude names that match one of these patterns.",
    )
    .aliases(&["exclude"]),
    ArgSpec::new(
        "contains",
        ArgKind::Str,
        "Python regular expression that must match at the start of a line. Applies only to files.",
    ),
    ArgSpec::new(
        "read_whole_file",
        ArgKind::Bool,
        "Match contains against the whole file, across lines.",
    )
    .default("no"),
    ArgSpec::new("file_type", ArgKind::Str, "The type of file to find.")
        .choices(&["any", "directory", "file", "link"])
        .default("file"),
    ArgSpec::new(
        "age",
        ArgKind::Str,
        "Minimum age (10, 5m, 2h, 3d, 1w). A negative value is a maximum age.",
    ),
    ArgSpec::new(
        "age_stamp",
        ArgKind::Str,
        "The timestamp that age is compared with.",
    )
    .choices(&["atime", "ctime", "mtime"])
    .default("mtime"),
    ArgSpec::new(
        "size",
        ArgKind::Str,
        "Minimum size (10, 5k, 2m, 1g, 1t). A negative value is a maximum size.",
    ),
    ArgSpec::new("recurse", ArgKind::Bool, "Also search subdirectories.").default("no"),
    ArgSpec::new(
        "hidden",
        ArgKind::Bool,
        "Include names that begin with a dot.",
    )
    .default("no"),
    ArgSpec::new(
        "follow",
        ArgKind::Bool,
        "Follow symbolic links to directories.",
    )
    .default("no"),
    ArgSpec::new(
        "get_checksum",
        ArgKind::Bool,
        "Return the SHA-1 of each file.",
    )
    .default("no"),
    ArgSpec::new(
        "use_regex",
        ArgKind::Bool,
        "Treat patterns as Python regular expressions that match at the start of the name.",
    )
    .default("no"),
    ArgSpec::new(
        "depth",
        ArgKind::Int,
        "Maximum search depth. 1 searches no subdirectories.",
    ),
    ArgSpec::new(
        "mode",
        ArgKind::Raw,
        "Find only this mode, given as an octal or symbolic string.",
    ),
    ArgSpec::new(
        "exact_mode",
        ArgKind::Bool,
        "The mode must match exactly. Otherwise one matching bit is enough.",
    )
    .default("yes"),
    ArgSpec::new(
        "encoding",
        ArgKind::Str,
        "File encoding for contains. Default: utf-8.",
    ),
    ArgSpec::new("limit", ArgKind::Int, "Stop after this many matches."),
];

impl Module for FindArgs {
    const SPEC: ModuleSpec = ModuleSpec::new("find", "Finds files, directories and links.", ARGS)
        .with_return_values(&[
            ReturnSpec::new("files", "The matches, each with the fields of stat."),
            ReturnSpec::new(
                "matched, examined",
                "The numbers of matched and of examined paths.",
            ),
            ReturnSpec::new("skipped_paths", "Directories that can't be read, and why."),
        ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        if let Some(limit) = self.limit.filter(|limit| *limit <= 0) {
            let text = format!("limit cannot be {limit} (use None for unlimited)");
            return Err(ModuleFailure::new(text));
        }
        let filter = self.filter(cx)?;
        let mut search = FindResults {
            cx,
            find: &self,
            filter,
            files: Vec::new(),
            skipped: Map::new(),
            examined: 0,
            warned: false,
        };
        let mut limited = false;
        for path in &self.paths {
            let path = cx.expand(path);
            match search.search_directory(&path) {
                Ok(all) => limited |= !all,
                Err(problem) => search.skip(&path, &problem),
            }
            cx.check_cancelled()?;
        }
        let message = match (search.warned, limited) {
            (true, _) => "Not all paths examined, check warnings for details",
            (_, true) => "Limit of matches reached",
            _ => "All paths examined",
        };
        Ok(ModuleOutcome::ok()
            .with("matched", search.files.len())
            .with("files", search.files)
            .with("examined", search.examined)
            .with("skipped_paths", search.skipped)
            .msg(message))
    }
}

impl FindArgs {
    fn filter<'c>(&self, cx: &'c ModuleContext) -> Result<FindFilter<'c>, ModuleFailure> {
        let patterns = |texts: &[String]| filter::patterns(texts, self.use_regex);
        let all = [if self.use_regex { ".*" } else { "*" }.to_owned()];
        let given: Vec<_> = self
            .patterns
            .iter()
            .filter(|text| !text.is_empty())
            .cloned()
            .collect();
        let age = filter::measure("age", self.age.as_deref(), filter::SECONDS)?;
        let size = filter::measure("size", self.size.as_deref(), filter::BYTES)?;
        let contains = self
            .contains
            .as_deref()
            .map(|text| {
                PythonRegex::text(text, RegexFlags::default()).map_err(|error| {
                    ModuleFailure::new(format!(
                        "contains is not a valid regular expression: {error}: {text}"
                    ))
                })
            })
            .transpose()?;
        Ok(FindFilter {
            kind: self.file_type.clone(),
            patterns: patterns(if given.is_empty() { &all } else { &given })?,
            excludes: patterns(self.excludes.as_deref().unwrap_or_default())?,
            age,
            stamp: self.age_stamp.clone(),
            size,
            mode: filter::mode(self.mode.as_ref())?,
            exact_mode: self.exact_mode,
            contains,
            whole: self.read_whole_file,
            encoding: TextCharset::from_python_name(
                cx,
                self.encoding.as_deref().unwrap_or("utf-8"),
            )?,
            now: std::time::SystemTime::now()
                .duration_since(std::time::UNIX_EPOCH)
                .map_or(0.0, |since| since.as_secs_f64()),
        })
    }
}

/// What was found until now.
struct FindResults<'a> {
    cx: &'a ModuleContext,
    find: &'a FindArgs,
    filter: FindFilter<'a>,
    files: Vec<Value>,
    skipped: Map<String, Value>,
    examined: u64,
    warned: bool,
}

impl FindResults<'_> {
    /// Looks through one directory of `paths`. `false` when the limit was reached.
    fn search_directory(&mut self, top: &Path) -> Result<bool, String> {
        if !top.is_dir() {
            return Err(format!("'{}' is not a directory", top.display()));
        }
        let mut walk = DirectoryWalk::new(top, self.find);
        while let Some(entries) = walk.next_directory(&mut self.skipped)? {
            self.examined += entries.len() as u64;
            for entry in entries {
                if entry.too_deep || (entry.hidden && !self.find.hidden) {
                    continue;
                }
                let meta = match entry.path.symlink_metadata() {
                    Ok(meta) => meta,
                    Err(error) => {
                        self.warned = true;
                        self.cx.warn(format!(
                            "Skipped entry '{}' due to this access issue: {error}",
                            entry.path.display()
                        ));
                        let path = entry.path.to_string_lossy().into_owned();
                        self.skipped.insert(path, error.to_string().into());
                        continue;
                    }
                };
                if !self.filter.matches_entry(&entry.path, &entry.name, &meta)? {
                    continue;
                }
                let mut found = crate::modules::stat::identity(&entry.path, &meta);
                if self.find.get_checksum && meta.is_file() {
                    let sum = files::sha1(&entry.path).map_err(|error| error.to_string())?;
                    found.insert("checksum".to_owned(), sum.into());
                }
                self.files.push(Value::Object(found));
                if self.find.limit == i64::try_from(self.files.len()).ok() {
                    return Ok(false);
                }
            }
            if !self.find.recurse {
                break;
            }
            if self.cx.is_cancelled() {
                return Err("cancelled".to_owned());
            }
        }
        Ok(true)
    }

    fn skip(&mut self, path: &Path, problem: &str) {
        self.warned = true;
        self.cx.warn(format!(
            "Skipped '{}' path due to this access issue: {problem}",
            path.display()
        ));
        let path = path.to_string_lossy().into_owned();
        self.skipped.insert(path, problem.into());
    }
}
