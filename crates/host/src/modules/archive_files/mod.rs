//! `archive`: files and trees of the host as one archive or compressed file, written by the host's own programs.

mod targets;
#[cfg(test)]
mod tests;
mod write;

use crate::modules::ownership::{self, OwnershipArgs, OwnershipDiff, describe};
use crate::spec::join;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
    files,
};
use serde::Deserialize;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use targets::{PackTargets, text};

#[derive(Deserialize)]
pub struct ArchiveArgs {
    path: Vec<String>,
    dest: Option<String>,
    format: String,
    #[serde(default)]
    exclude_path: Vec<String>,
    #[serde(default)]
    exclusion_patterns: Vec<String>,
    force_archive: bool,
    remove: bool,
    #[serde(flatten)]
    ownership: OwnershipArgs,
}

const OWN: [ArgSpec; 8] = [
    ArgSpec::new("path", ArgKind::List, "Absolute paths or patterns of files and directories.")
        .with_elements(ArgKind::Path)
        .required(),
    ArgSpec::new("dest", ArgKind::Path, "Path of the archive. Required for more than one file."),
    ArgSpec::new("format", ArgKind::Str, "Compression format; tar is uncompressed. A single file is only compressed, not archived, except with tar and zip.")
        .choices(&["bz2", "gz", "tar", "xz", "zip"])
        .default("gz"),
    ArgSpec::new("exclude_path", ArgKind::List, "Paths and patterns to remove from the list in path. Files below a listed directory are not affected.").with_elements(ArgKind::Path),
    ArgSpec::new("exclusion_patterns", ArgKind::List, "Patterns of names to exclude from the archive.").with_elements(ArgKind::Path),
    ArgSpec::new("force_archive", ArgKind::Bool, "Create an archive even for a single file.").default("no"),
    ArgSpec::new("remove", ArgKind::Bool, "Remove the archived files, and archived directories with all their content.").default("no"),
    ArgSpec::new("unsafe_writes", ArgKind::Bool, "Has no effect.").default("no"),
];

const ALL: [ArgSpec; 16] = join(OWN, ownership::ARGS);

impl Module for ArchiveArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "archive",
        "Archives files and directories on the host. gz, bz2 and xz need that compressor on the host, and zip needs zip and unzip.",
        &ALL,
    )
    .with_return_values(&[
        ReturnSpec::new("archived", "The archived files."),
        ReturnSpec::new("arcroot", "The directory that names in the archive are relative to."),
        ReturnSpec::new("missing", "Paths that do not exist."),
        ReturnSpec::new("expanded_paths, expanded_exclude_paths", "The paths that the patterns matched."),
        ReturnSpec::new("dest", "Path of the archive."),
        ReturnSpec::new("dest_state", "archive, compress (one file without an archive), incomplete (some paths are missing) or absent."),
        ReturnSpec::new("owner, group, uid, gid, mode, size, state", "Ownership, mode, size and type of the archive."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let targets = PackTargets::find(cx, &self.path, &self.exclude_path)?;
        let single = targets.is_single_file(&self.path) && !self.force_archive;
        let format = PackFormat::from_name(&self.format);
        let plain = single && !matches!(format, PackFormat::Tar | PackFormat::Zip);
        let dest = self.destination(cx, &targets, single)?;
        let mut job = PackJob {
            cx,
            task: &self,
            targets: &targets,
            dest: &dest,
            format,
            plain,
        };
        let outcome = job.run()?;
        Ok(outcome
            .with("dest", text(&dest))
            .with(
                "arcroot",
                format!("{}/", text(&targets.root).trim_end_matches('/')),
            )
            .with(
                "missing",
                targets
                    .missing
                    .iter()
                    .map(|path| text(path))
                    .collect::<Vec<_>>(),
            )
            .with("expanded_paths", targets.expanded.clone())
            .with(
                "expanded_exclude_paths",
                targets
                    .excluded
                    .iter()
                    .map(|path| text(path))
                    .collect::<Vec<_>>(),
            ))
    }
}

impl ArchiveArgs {
    fn destination(
        &self,
        cx: &ModuleContext,
        targets: &PackTargets,
        single: bool,
    ) -> Result<PathBuf, ModuleFailure> {
        if let Some(dest) = &self.dest {
            return Ok(cx.expand(dest));
        }
        match targets.expanded.first() {
            Some(path) if single => Ok(PathBuf::from(format!("{path}.{}", self.format))),
            _ => Err(ModuleFailure::new(
                "Error, must specify \"dest\" when archiving multiple files or trees",
            )),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PackFormat {
    Tar,
    Zip,
    /// A program, and what it adds to a name.
    Packed(&'static str, &'static str),
}

impl PackFormat {
    fn from_name(name: &str) -> Self {
        match name {
            "tar" => Self::Tar,
            "zip" => Self::Zip,
            "bz2" => Self::Packed("bzip2", "bz2"),
            "xz" => Self::Packed("xz", "xz"),
            _ => Self::Packed("gzip", "gz"),
        }
    }
}

struct PackJob<'a> {
    cx: &'a ModuleContext,
    task: &'a ArchiveArgs,
    targets: &'a PackTargets,
    dest: &'a Path,
    format: PackFormat,
    /// One file, compressed and not archived.
    plain: bool,
}

impl PackJob<'_> {
    fn run(&mut self) -> Result<ModuleOutcome, ModuleFailure> {
        let there = match fs::metadata(self.dest) {
            Ok(meta) if meta.is_dir() => {
                return Err(ModuleFailure::new(format!(
                    "dest {} is a directory; it must be the path of the archive file",
                    self.dest.display()
                )));
            }
            found => found.is_ok(),
        };
        let wanted = self.task.ownership.resolve(self.cx)?;
        let (mut changed, mut archived) = (false, Vec::new());
        if !self.targets.found.is_empty() {
            let patterns = self.task.exclusion_patterns.iter();
            let patterns: Vec<String> = patterns
                .map(|pattern| text(&self.cx.expand(pattern)))
                .collect();
            let members = self.targets.members(self.dest, &patterns)?;
            archived = members.iter().map(|member| text(&member.path)).collect();
            changed = self.write(&members, there)?;
            if self.task.remove {
                changed = true;
                self.remove()?;
            }
        }
        if self.dest.symlink_metadata().is_ok() {
            changed |= wanted.apply(self.cx, self.dest, &mut OwnershipDiff::default())?;
        }
        let mut outcome = ModuleOutcome::changed(changed)
            .with("archived", archived)
            .with("dest_state", self.state(there));
        let known = describe(self.dest);
        if self.dest.symlink_metadata().is_ok() {
            outcome.data.extend(known);
        }
        Ok(outcome)
    }

    fn state(&self, there: bool) -> &'static str {
        if self.targets.found.is_empty() {
            return if !there {
                "absent"
            } else if is_archive(self.dest) {
                "archive"
            } else {
                "compress"
            };
        }
        match (self.plain, self.targets.missing.is_empty()) {
            (true, _) => "compress",
            (false, true) => "archive",
            (false, false) => "incomplete",
        }
    }

    /// Writes the archive beside its place and puts it there if it holds something else than the one that is there.
    fn write(&self, members: &[targets::PackMember], there: bool) -> Result<bool, ModuleFailure> {
        let parent = files::parent(self.dest);
        if self.cx.check() && !parent.is_dir() {
            return Ok(true);
        }
        // In check mode the archive is made as well, to say whether it would differ, but not beside its place.
        let dir = if self.cx.check() {
            std::env::temp_dir()
        } else {
            parent.to_path_buf()
        };
        let room = write::WorkDirectory::new(&dir)?;
        let new = write::write(self.cx, &room, self.format, self.plain, members)?;
        if there && write::same_content(self.cx, &room, self.format, self.plain, &new, self.dest)? {
            return Ok(false);
        }
        if !self.cx.check() {
            write::place(&new, self.dest)?;
        }
        Ok(true)
    }

    fn remove(&self) -> Result<(), ModuleFailure> {
        if self.cx.check() {
            return Ok(());
        }
        for path in &self.targets.found {
            let is_dir = fs::symlink_metadata(path).is_ok_and(|meta| meta.is_dir());
            if is_dir && self.dest.starts_with(path) {
                return Err(ModuleFailure::new(format!(
                    "{} was archived but not removed, because it contains the archive",
                    path.display()
                )));
            }
            let gone = if is_dir {
                fs::remove_dir_all(path)
            } else {
                fs::remove_file(path)
            };
            gone.map_err(|error| ModuleFailure::io("cannot remove", path, &error))?;
        }
        Ok(())
    }
}

/// By its name or its first bytes.
fn is_archive(path: &Path) -> bool {
    let name = text(path);
    let ends = [
        ".tar", ".tar.gz", ".tgz", ".tbz2", ".tar.bz2", ".tar.xz", ".txz", ".zip",
    ];
    let mut head = Vec::new();
    if let Ok(file) = fs::File::open(path) {
        file.take(262).read_to_end(&mut head).ok();
    }
    ends.iter().any(|end| name.ends_with(end))
        || head.starts_with(b"PK\x03\x04")
        || head.get(257..262) == Some(b"ustar")
}
