//! `_copy_tree`: a directory of the controller in one task. Hashes of its files come with it, contents only where they differ.

use super::place::{create, link, make};
use super::{CopyArgs, CopySource, SHARED, is_same, with_preserve};
use crate::files::{self, AtomicFile, FileBatch};
use crate::modules::ownership::{OwnershipDiff, ResolvedOwnership};
use crate::modules::replace_file::{ContentStream, copy_content, write_failure};
use crate::spec::join;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};

const ARGS: [ArgSpec; 19] = join(
    [
        super::DEST,
        ArgSpec::new(
            "dirs",
            ArgKind::Raw,
            "Directories below dest, parents first.",
        )
        .required(),
        ArgSpec::new(
            "files",
            ArgKind::Raw,
            "Files below dest: names of the task's blobs.",
        )
        .required(),
        ArgSpec::new(
            "modes",
            ArgKind::Raw,
            "Modes of the files, if they differ per file.",
        ),
        ArgSpec::new(
            "links",
            ArgKind::Raw,
            "Symbolic links below dest: pairs of name and target.",
        ),
        super::FORCE,
        super::FOLLOW,
        super::DIRECTORY_MODE,
    ],
    with_preserve(SHARED),
);

#[derive(Deserialize)]
pub struct ReceivedTree {
    dirs: Vec<String>,
    files: Vec<String>,
    #[serde(default)]
    modes: Vec<u32>,
    #[serde(default)]
    links: Vec<(String, String)>,
    #[serde(flatten)]
    copy: CopyArgs,
}

/// A file that isn't as it is to be.
struct WrongFile<'a> {
    name: &'a str,
    path: PathBuf,
    old: Option<Metadata>,
    wanted: ResolvedOwnership,
}

impl Module for ReceivedTree {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_copy_tree",
        "Copies a directory from the controller. Returns only whether anything changed.",
        &ARGS,
    );

    fn run(mut self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        // Ansible follows links on the host only for a tree without subdirectories. The first of `dirs` is the tree itself.
        let is_flat = self.dirs.len() <= 1;
        self.copy.follow &= is_flat;
        let base = cx.expand(&self.copy.dest);
        let mut batch = FileBatch::default();
        let mut changed = self.directories(cx, &base, &mut batch)?;
        let common = self.copy.ownership.resolve(cx)?;
        let mut wrong = Vec::new();
        for (index, name) in self.files.iter().enumerate() {
            cx.check_cancelled()?;
            let wanted = match self.modes.get(index) {
                None => common.clone(),
                Some(mode) => common.clone().with_mode(*mode),
            };
            let (path, old) = self.copy.target(&base.join(name))?;
            if old.is_some() && !self.copy.force {
                continue;
            }
            let source = CopySource::blob(cx, name);
            let link = old.as_ref().is_some_and(Metadata::is_symlink);
            if !link && is_same(&path, old.as_ref(), source.size(), &source.sha1())? {
                changed |= wanted.apply(cx, &path, &mut OwnershipDiff::default())?;
            } else {
                changed = true;
                self.copy.rewrite.check_writable(&path)?;
                wrong.push(WrongFile {
                    name,
                    path,
                    old,
                    wanted,
                });
            }
        }
        for (name, content) in &self.links {
            // In a flat tree Ansible gives the owner to what a link leads to. That may be any file of the host, so nothing gets it.
            let wanted = (!is_flat).then_some(&common);
            changed |= link(cx, Path::new(content), &base.join(name), wanted)?;
        }
        if cx.check() {
            return Ok(ModuleOutcome::changed(changed));
        }
        if self.copy.rewrite.is_plain() {
            receive_all(cx, &wrong, &mut batch)?;
        } else {
            for file in &wrong {
                let mut source = CopySource::blob(cx, file.name);
                self.copy.file(cx, &mut source, &file.path, &file.wanted)?;
            }
        }
        batch.sync().map_err(placement_failure)?;
        Ok(ModuleOutcome::changed(changed))
    }
}

impl ReceivedTree {
    fn directories(
        &self,
        cx: &ModuleContext,
        base: &Path,
        batch: &mut FileBatch,
    ) -> Result<bool, ModuleFailure> {
        let mode = self.copy.directory_mode.as_deref();
        let wanted = self.copy.ownership.of_directory(mode).resolve(cx)?;
        let mut changed = !base.is_dir();
        make(cx, base, mode, &wanted)?;
        for name in &self.dirs {
            let path = base.join(name);
            changed |= if path.is_dir() {
                wanted.apply(cx, &path, &mut OwnershipDiff::default())?
            } else {
                if !cx.check() {
                    create(cx, &path, mode, &wanted)?;
                    batch.changes_in(files::parent(&path));
                }
                true
            };
        }
        Ok(changed)
    }
}

/// Asks for all contents at once, and puts the files in place when all of them are on the disk.
fn receive_all(
    cx: &ModuleContext,
    wrong: &[WrongFile<'_>],
    batch: &mut FileBatch,
) -> Result<(), ModuleFailure> {
    let dirs: BTreeSet<&Path> = wrong.iter().map(|file| files::parent(&file.path)).collect();
    dirs.into_iter().for_each(files::sweep_all);
    cx.request_blobs(wrong.iter().map(|file| file.name.to_owned()).collect())?;
    for WrongFile {
        name,
        path,
        old,
        wanted,
    } in wrong
    {
        cx.check_cancelled()?;
        let mut blob = cx.blob(name)?;
        let size = blob.size();
        let failed = |error: &io::Error| write_failure(path, size, old.is_some(), error);
        let old = old.as_ref().filter(|old| old.is_file());
        let mut file =
            AtomicFile::replace(path, wanted.attributes(old)).map_err(|error| failed(&error))?;
        let mut content = ContentStream {
            input: &mut blob,
            size,
        };
        copy_content(&mut content, &mut file, &failed)?;
        batch.add(file).map_err(|(_, error)| failed(&error))?;
    }
    batch.put().map_err(placement_failure)?;
    for file in wrong {
        // What isn't set before there is content: flags and labels.
        file.wanted
            .apply(cx, &file.path, &mut OwnershipDiff::default())?;
    }
    Ok(())
}

fn placement_failure((path, error): (PathBuf, io::Error)) -> ModuleFailure {
    ModuleFailure::io("cannot move into place", &path, &error)
}
