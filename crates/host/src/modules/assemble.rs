//! `assemble`: one file of the fragments in a directory.

use crate::modules::ownership::{self, OwnershipArgs, OwnershipDiff, describe};
use crate::modules::replace_file::{self, ContentStream, RewriteOptions, content_diff};
use crate::regex::{PythonRegex, RegexFlags};
use crate::spec::join;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
};
use md5::Md5;
use serde::Deserialize;
use sha1::{Digest, Sha1};
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Deserialize)]
pub struct AssembleArgs {
    src: String,
    dest: String,
    delimiter: Option<String>,
    regexp: Option<String>,
    ignore_hidden: bool,
    #[serde(flatten)]
    ownership: OwnershipArgs,
    #[serde(flatten)]
    rewrite: RewriteOptions,
}

const OWN: [ArgSpec; 7] = [
    ArgSpec::new(
        "src",
        ArgKind::Path,
        "Directory with the fragments. They are joined in the order of their names.",
    )
    .required(),
    ArgSpec::new("dest", ArgKind::Path, "Path of the file to write.").required(),
    ArgSpec::new("delimiter", ArgKind::Str, "Text to put between fragments."),
    ArgSpec::new(
        "regexp",
        ArgKind::Str,
        "Use only fragments whose names match this Python regular expression.",
    ),
    ArgSpec::new(
        "ignore_hidden",
        ArgKind::Bool,
        "Skip fragments whose names begin with a dot.",
    )
    .default("no"),
    ArgSpec::new(
        "remote_src",
        ArgKind::Bool,
        "Whether src is on the host instead of the controller.",
    )
    .default("yes"),
    ArgSpec::new(
        "decrypt",
        ArgKind::Bool,
        "Decrypt vault-encrypted fragments on the controller.",
    )
    .default("yes"),
];

const ALL: [ArgSpec; 18] =
    join::<7, 11, 18>(OWN, join::<8, 3, 11>(ownership::ARGS, replace_file::ARGS));

impl Module for AssembleArgs {
    const SPEC: ModuleSpec =
        ModuleSpec::new("assemble", "Assembles one file from fragments.", &ALL).with_return_values(
            &[
                ReturnSpec::new("dest, src", "The file and the directory of the fragments."),
                ReturnSpec::new("checksum, md5sum", "SHA-1 and MD5 of the content."),
                ReturnSpec::new("backup_file", "Path of the backup file, with backup: true."),
                ReturnSpec::new(
                    "owner, group, uid, gid, mode, size, state",
                    "Ownership, mode, size and type of the file.",
                ),
            ],
        );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let src = cx.expand(&self.src);
        let content = FragmentSelection {
            delimiter: self.delimiter.clone(),
            regexp: self.regexp.clone(),
            ignore_hidden: self.ignore_hidden,
        }
        .join_fragments(&src, |path| fs::read(path))?;
        let dest = cx.expand(&self.dest);
        let sum = hex::encode(Sha1::digest(&content));
        let wanted = self.ownership.resolve(cx)?;
        let old = fs::symlink_metadata(&dest).ok();
        let before = replace_file::read(&dest)?;
        let differs = before.as_ref() != Some(&content);
        let mut outcome = ModuleOutcome::changed(differs)
            .with("src", src.to_string_lossy())
            .with("dest", dest.to_string_lossy())
            .with("checksum", sum)
            .with("md5sum", hex::encode(Md5::digest(&content)))
            .msg("OK");
        if differs {
            if cx.diff() {
                let before = before.as_deref().unwrap_or_default();
                outcome = outcome.with("diff", content_diff(&dest, before, &content));
            }
            if cx.check() {
                self.rewrite.check_writable(&dest)?;
            } else {
                let mut content = ContentStream {
                    size: content.len() as u64,
                    input: &mut &content[..],
                };
                let attributes = wanted.attributes(old.as_ref());
                if let Some(backup) = self.rewrite.put(cx, &dest, attributes, &mut content)? {
                    outcome = outcome.with("backup_file", backup.to_string_lossy());
                }
            }
        }
        if dest.symlink_metadata().is_ok() {
            outcome.changed |= wanted.apply(cx, &dest, &mut OwnershipDiff::default())?;
        }
        outcome.data.extend(describe(&dest));
        Ok(outcome)
    }
}

/// Which fragments of a directory become one file, and what goes between them.
pub struct FragmentSelection {
    pub delimiter: Option<String>,
    /// Python's; found in the name of a fragment.
    pub regexp: Option<String>,
    pub ignore_hidden: bool,
}

impl FragmentSelection {
    /// The fragments of the directory in the order of their names, each as `read` gives it.
    pub fn join_fragments(
        &self,
        src: &Path,
        read: impl Fn(&Path) -> std::io::Result<Vec<u8>>,
    ) -> Result<Vec<u8>, ModuleFailure> {
        if !src.is_dir() {
            let what = if src.exists() {
                "is not a directory"
            } else {
                "does not exist"
            };
            return Err(ModuleFailure::new(format!(
                "Source ({}) {what}",
                src.display()
            )));
        }
        let delimiter = self
            .delimiter
            .as_deref()
            .map(unescape_delimiter)
            .unwrap_or_default();
        let mut all: Vec<u8> = Vec::new();
        for (index, path) in self.names(src)?.iter().enumerate() {
            let fragment =
                read(path).map_err(|error| ModuleFailure::io("cannot read", path, &error))?;
            // Each fragment and each delimiter begins a line.
            if index > 0 && !all.is_empty() && !all.ends_with(b"\n") {
                all.push(b'\n');
            }
            if index > 0 && !delimiter.is_empty() {
                all.extend_from_slice(delimiter.as_bytes());
                if !delimiter.ends_with('\n') {
                    all.push(b'\n');
                }
            }
            all.extend(fragment);
        }
        Ok(all)
    }

    fn names(&self, src: &Path) -> Result<Vec<PathBuf>, ModuleFailure> {
        let regex = self
            .regexp
            .as_deref()
            .map(|text| {
                PythonRegex::text(text, RegexFlags::default()).map_err(|error| {
                    ModuleFailure::new(format!("Invalid Regexp ({error}) in \"{text}\""))
                })
            })
            .transpose()?;
        let failed = |error| ModuleFailure::io("cannot read the directory", src, &error);
        let mut names = Vec::new();
        for entry in fs::read_dir(src).map_err(failed)? {
            names.push(entry.map_err(failed)?.file_name());
        }
        names.sort();
        let mut paths = Vec::new();
        for name in names {
            let text = name.to_string_lossy();
            let fits = match &regex {
                Some(regex) => regex.is_in(&text).map_err(ModuleFailure::new)?,
                None => true,
            };
            let path = src.join(&name);
            if fits && !(self.ignore_hidden && text.starts_with('.')) && path.is_file() {
                paths.push(path);
            }
        }
        Ok(paths)
    }
}

/// `\n` and `\t` in a delimiter are what they stand for.
fn unescape_delimiter(text: &str) -> String {
    text.replace("\\n", "\n").replace("\\t", "\t")
}

#[cfg(test)]
mod tests {
    use crate::modules::test::{check, mode, run};
    use serde_json::json;
    use std::fs;

    #[test]
    fn fragments_become_one_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let (src, dest) = (dir.path().join("s"), dir.path().join("d"));
        fs::create_dir(&src).expect("made");
        for (name, text) in [
            ("b", "two"),
            ("a", "one\n"),
            (".c", "three\n"),
            ("x.old", "no\n"),
        ] {
            fs::write(src.join(name), text).expect("written");
        }
        let args = json!({"src": src, "dest": dest, "delimiter": "--", "regexp": "^.{1,2}$", "mode": "0600"});
        assert!(check("assemble", args.clone()).changed && !dest.exists());
        assert!(run("assemble", args.clone()).changed);
        assert_eq!(
            fs::read_to_string(&dest).expect("there"),
            "three\n--\none\n--\ntwo"
        );
        assert_eq!(mode(&dest), 0o600);
        assert!(!run("assemble", args).changed);
        let plain = json!({"src": src, "dest": dest, "ignore_hidden": true, "regexp": "^[ab]$"});
        assert!(run("assemble", plain).changed);
        assert_eq!(fs::read_to_string(&dest).expect("there"), "one\ntwo");
        assert!(run("assemble", json!({"src": "/no/such", "dest": dest})).failed);
        assert!(run("assemble", json!({"src": src, "dest": dest, "regexp": "("})).failed);
    }
}
