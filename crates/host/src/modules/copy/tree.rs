//! `remote_src`: a file or a tree of the host, copied on the host.

use super::place::{self, make};
use super::{CopyArgs, CopySource};
use crate::files::{FileAttributes, LinkTrail};
use crate::modules::ownership::{OwnershipDiff, ResolvedOwnership, describe};
use crate::{ModuleContext, ModuleFailure, ModuleOutcome, files};
use serde_json::Value;
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub(super) fn run(copy: &CopyArgs, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
    let text = copy
        .src
        .as_deref()
        .ok_or_else(|| ModuleFailure::new("remote_src: true needs a src on the host"))?;
    let src = cx.expand(text);
    let meta = fs::metadata(&src).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => {
            ModuleFailure::new(format!("Source {} not found", src.display()))
        }
        _ => ModuleFailure::io("cannot read the source", &src, &error),
    })?;
    let outcome = if meta.is_dir() {
        tree(copy, cx, &src, text.ends_with('/'))?
    } else if meta.is_file() {
        let name = src.file_name().unwrap_or_default().to_string_lossy();
        copy_file(copy, cx, &src, &name)?
    } else {
        return Err(ModuleFailure::new(format!(
            "source {} is neither a file nor a directory",
            src.display()
        ))
        .words(format!(
            "Cannot copy invalid source '{}': not a file",
            src.display()
        )));
    };
    Ok(outcome.with("src", src.to_string_lossy()))
}

fn copy_file(
    copy: &CopyArgs,
    cx: &ModuleContext,
    src: &Path,
    name: &str,
) -> Result<ModuleOutcome, ModuleFailure> {
    let meta = fs::File::open(src)
        .and_then(|file| file.metadata())
        .map_err(|error| {
            ModuleFailure::io("cannot read the source", src, &error)
                .words(format!("Source {} not readable", src.display()))
        })?;
    let wanted = copy.requested_ownership(cx, Some(&meta))?;
    let mut named = CopyArgs {
        _original_basename: Some(name.to_owned()),
        ..copy.clone()
    };
    let dest = place::file(&named, cx, &wanted)?;
    // The one case in which Ansible keeps nothing of the old file: the copy has the source's mode and belongs to its maker.
    let dir = fs::metadata(files::parent(&dest)).ok();
    let group = dir
        .filter(|dir| dir.mode() & 0o2000 != 0)
        .map(|dir| dir.gid());
    let owner = rustix::process::geteuid().as_raw();
    let group = group.unwrap_or(rustix::process::getegid().as_raw());
    // Ansible changes the owner afterwards, which takes setuid and setgid away.
    let asked = wanted.attributes(None);
    let is_given_away =
        asked.owner.is_some_and(|id| id != owner) || asked.group.is_some_and(|id| id != group);
    named.replacing = FileAttributes {
        mode: Some(meta.mode() & if is_given_away { 0o1777 } else { 0o7777 }),
        owner: Some(owner),
        group: Some(group),
    };
    named.file(cx, &mut CopySource::file(src)?, &dest, &wanted)
}

fn tree(
    copy: &CopyArgs,
    cx: &ModuleContext,
    src: &Path,
    content_only: bool,
) -> Result<ModuleOutcome, ModuleFailure> {
    let mut dest = cx.expand(&copy.dest);
    if fs::metadata(&dest).is_ok_and(|meta| !meta.is_dir()) {
        return Err(ModuleFailure::new(format!(
            "{} is a directory and can't be copied over the file {}",
            src.display(),
            dest.display()
        )));
    }
    if !content_only {
        dest.push(src.file_name().unwrap_or_default());
    }
    if fs::canonicalize(&dest)
        .ok()
        .zip(fs::canonicalize(src).ok())
        .is_some_and(|(dest, src)| dest.starts_with(src))
    {
        return Err(ModuleFailure::new(format!(
            "{} can't be copied into itself ({})",
            src.display(),
            dest.display()
        )));
    }
    let mut walk = TreeWalk {
        copy,
        cx,
        changed: false,
        diffs: Vec::new(),
    };
    walk.dir(src, &dest, &LinkTrail::default())?;
    let mut outcome = ModuleOutcome::changed(walk.changed)
        .with("dest", copy.dest.as_str())
        .with("checksum", Value::Null)
        .with("md5sum", Value::Null);
    outcome.data.extend(describe(&dest));
    if cx.diff() && !walk.diffs.is_empty() {
        outcome = outcome.with("diff", walk.diffs);
    }
    Ok(outcome)
}

struct TreeWalk<'a> {
    copy: &'a CopyArgs,
    cx: &'a ModuleContext,
    changed: bool,
    diffs: Vec<Value>,
}

impl TreeWalk<'_> {
    fn dir(&mut self, src: &Path, dest: &Path, trail: &LinkTrail) -> Result<(), ModuleFailure> {
        let failed =
            |error: std::io::Error| ModuleFailure::io("cannot read the directory", src, &error);
        let meta = fs::metadata(src).map_err(failed)?;
        self.make(&meta, dest)?;
        let mut names = fs::read_dir(src)
            .and_then(|entries| {
                entries
                    .map(|entry| entry.map(|entry| entry.file_name()))
                    .collect::<Result<Vec<OsString>, _>>()
            })
            .map_err(failed)?;
        names.sort();
        for name in names {
            self.cx.check_cancelled()?;
            self.entry(&src.join(&name), &dest.join(&name), trail)?;
        }
        Ok(())
    }

    fn make(&mut self, source: &Metadata, dest: &Path) -> Result<(), ModuleFailure> {
        let own = self
            .copy
            .ownership
            .with_mode(self.copy.directory_mode.clone());
        if !dest.is_dir() {
            self.changed = true;
            let mode = match &own.mode {
                Some(mode) => mode.clone(),
                None => format!("{:04o}", source.mode() & 0o7777),
            };
            return make(self.cx, dest, Some(&mode), &own.resolve(self.cx)?);
        }
        let mut changes = OwnershipDiff::for_path(dest);
        self.changed |= own.resolve(self.cx)?.apply(self.cx, dest, &mut changes)?;
        Ok(())
    }

    fn entry(&mut self, src: &Path, dest: &Path, trail: &LinkTrail) -> Result<(), ModuleFailure> {
        let failed =
            |error: std::io::Error| ModuleFailure::io("cannot read the source", src, &error);
        let mut behind = None;
        if let Ok(content) = fs::read_link(src) {
            // As in Ansible, a link takes the place of no file or directory that is there.
            let follow = self.copy.local_follow || dest.exists() && !dest.is_symlink();
            behind = follow.then(|| trail.follow(src)).flatten();
            if behind.is_none() {
                let wanted = self.copy.ownership.with_mode(None).resolve(self.cx)?;
                self.changed |= place::link(self.cx, &content, dest, Some(&wanted))?;
                return Ok(());
            }
        }
        let meta = fs::metadata(src).map_err(failed)?;
        if meta.is_dir() {
            return self.dir(src, dest, behind.as_ref().unwrap_or(trail));
        }
        if !meta.is_file() {
            return Err(ModuleFailure::new(format!(
                "{} is neither a file nor a directory",
                src.display()
            )));
        }
        let wanted: ResolvedOwnership = self
            .copy
            .requested_ownership(self.cx, Some(&meta))?
            .or_mode(meta.mode() & 0o7777);
        let outcome = self
            .copy
            .file(self.cx, &mut CopySource::file(src)?, dest, &wanted)?;
        self.changed |= outcome.changed;
        if let Some(Value::Array(diffs)) = outcome.data.get("diff") {
            self.diffs.extend(diffs.iter().cloned());
        }
        Ok(())
    }
}
