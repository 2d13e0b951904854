//! `_sync_put`: compares a list with the destination, and with the content that it asked for brings it up to date.

use super::compare::{CompareArgs, SyncAction, SyncPlan, SyncStep, WantedAttributes};
use super::delete::{self, DeletionList, DeletionSearch};
use super::place::{SyncEndpoint, make_dir};
use super::rules::FilterRules;
use super::{SyncEntry, SyncEntryKind, SyncManifest, SyncOptions, list, path_of};
use crate::files::{self, AtomicFile, FileAttributes, FileBatch};
use crate::modules::replace_file::write_failure;
use crate::{ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, users};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT, utimensat};
use serde::Deserialize;
use serde_json::Value;
use std::collections::HashMap;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// The blob with the content of many files.
const BUNDLE: &str = "bundle";

#[derive(Deserialize)]
pub struct PutArgs {
    dest: String,
    manifest: Value,
    options: SyncOptions,
    #[serde(default)]
    arrow: Option<char>,
    /// Say what would be done, whether or not this is check mode.
    #[serde(default)]
    plan: bool,
    /// Entries whose content is in the bundle, in its order.
    #[serde(default)]
    bundled: Vec<usize>,
    /// Entries whose content is a blob of its own, named by their number.
    #[serde(default)]
    single: Vec<usize>,
}

impl Module for PutArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_sync_put",
        "Updates a destination to match a file list. Returns `lines` in rsync's itemized format, and `need`: the entries whose content is required.",
        &[
            ArgSpec::new(
                "dest",
                crate::ArgKind::Str,
                "The path, as given to synchronize.",
            )
            .required(),
            ArgSpec::new(
                "manifest",
                crate::ArgKind::Raw,
                "What `_sync_list` returned.",
            )
            .required(),
            ArgSpec::new("options", crate::ArgKind::Raw, "The rsync options.").required(),
            ArgSpec::new("arrow", crate::ArgKind::Str, "How a transfer is itemized."),
            ArgSpec::new("plan", crate::ArgKind::Bool, "Only report the changes.").default("no"),
            ArgSpec::new("bundled", crate::ArgKind::List, "Entries in the bundle.")
                .with_elements(crate::ArgKind::Int),
            ArgSpec::new(
                "single",
                crate::ArgKind::List,
                "Entries with a blob of their own.",
            )
            .with_elements(crate::ArgKind::Int),
        ],
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let manifest = list::read(self.manifest.clone())?;
        self.check_chown()?;
        if manifest.entries.is_empty() {
            return Ok(ModuleOutcome::ok()
                .with("lines", [""; 0].as_slice())
                .with("need", [0_u64; 0].as_slice()));
        }
        let place = SyncEndpoint::new(cx, &self.dest, &manifest)?;
        let compare = CompareArgs::new(cx, &self.options, &place, self.arrow.unwrap_or('>'));
        let plan = compare.all(&manifest)?;
        let gone = self.deletions(cx, &manifest, &place, &plan)?;
        let mut lines: Vec<String> = place
            .created_directory_line(&self.dest)
            .into_iter()
            .collect();
        let made = lines.len();
        lines.extend(plan.lines.iter().chain(&gone.lines).cloned());
        let changed = lines.len() > made
            && lines[made..]
                .iter()
                .any(|line| !line.starts_with("cannot delete"));
        let need: Vec<usize> = plan
            .steps
            .iter()
            .filter(|step| needs_content(step, &manifest.entries[step.index]))
            .map(|step| step.index)
            .collect();
        if !self.plan && !cx.check() {
            let execution = SyncExecution {
                cx,
                put: &self,
                manifest: &manifest,
                batch: FileBatch::default(),
            };
            execution.all(&place, &plan, &gone)?;
        }
        Ok(ModuleOutcome::changed(changed)
            .with("lines", lines)
            .with("need", need)
            .with("dest", cx.expand(&self.dest).to_string_lossy().as_ref()))
    }
}

fn needs_content(step: &SyncStep, entry: &SyncEntry) -> bool {
    entry.kind == SyncEntryKind::File && matches!(step.todo, SyncAction::Make | SyncAction::Replace)
}

impl PutArgs {
    /// A name in --chown has to mean somebody here.
    fn check_chown(&self) -> Result<(), ModuleFailure> {
        let Some(chown) = &self.options.chown else {
            return Ok(());
        };
        let (user, group) = chown.split_once(':').unwrap_or((chown, ""));
        if !user.is_empty() && users::uid_of(user).is_none() {
            return Err(ModuleFailure::new(format!(
                "--chown: there is no user {user:?} at the destination"
            )));
        }
        if !group.is_empty() && users::gid_of(group).is_none() {
            return Err(ModuleFailure::new(format!(
                "--chown: there is no group {group:?} at the destination"
            )));
        }
        Ok(())
    }

    fn deletions(
        &self,
        cx: &ModuleContext,
        manifest: &SyncManifest,
        place: &SyncEndpoint,
        plan: &SyncPlan,
    ) -> Result<DeletionList, ModuleFailure> {
        if !self.options.delete || place.only.is_some() {
            return Ok(DeletionList::default());
        }
        let search = DeletionSearch {
            cx,
            options: &self.options,
            rules: FilterRules {
                of_task: &self.options.rules,
                of_dirs: &manifest.own_rules,
            },
            found: DeletionList::default(),
        };
        search.all(manifest, &place.root, &plan.left_out)
    }
}

/// Bringing about what was planned.
struct SyncExecution<'a> {
    cx: &'a ModuleContext,
    put: &'a PutArgs,
    manifest: &'a SyncManifest,
    /// Files that are written and not yet in their places, and where names changed.
    batch: FileBatch,
}

impl SyncExecution<'_> {
    fn all(
        mut self,
        place: &SyncEndpoint,
        plan: &SyncPlan,
        gone: &DeletionList,
    ) -> Result<(), ModuleFailure> {
        if place.is_new {
            place.make()?;
        }
        for step in &plan.steps {
            self.cx.check_cancelled()?;
            if !needs_content(step, self.entry(step)) {
                self.apply_without_content(step)?;
            }
        }
        self.contents(plan)?;
        self.batch
            .put()
            .map_err(|(path, error)| ModuleFailure::io("cannot move into place", &path, &error))?;
        delete::remove(&gone.paths)?;
        for (path, _) in &gone.paths {
            self.note_change(path);
        }
        // Inner directories first: setting their modes may close them, and names in them changed their times.
        for step in plan.steps.iter().rev() {
            if self.entry(step).kind == SyncEntryKind::Directory {
                self.finish_directory(step)?;
            }
        }
        self.batch
            .sync()
            .map_err(|(dir, error)| ModuleFailure::io("cannot sync", &dir, &error))
    }

    fn entry(&self, step: &SyncStep) -> &SyncEntry {
        &self.manifest.entries[step.index]
    }

    /// Directories, links, and files of which only attributes change.
    fn apply_without_content(&mut self, step: &SyncStep) -> Result<(), ModuleFailure> {
        let entry = &self.manifest.entries[step.index];
        if step.in_the_way {
            let options = &self.put.options;
            delete::make_room(&step.path, options.delete || options.force)?;
        }
        match (entry.kind, step.todo) {
            (SyncEntryKind::Directory, SyncAction::Make) => {
                // The destination was made as a whole.
                if !(entry.name == "." && step.path.is_dir()) {
                    make_dir(&step.path)?;
                }
                self.note_change(&step.path);
            }
            (SyncEntryKind::Directory, _) => {}
            (SyncEntryKind::Link, SyncAction::Make | SyncAction::Replace) => {
                let target = path_of(entry.target.as_deref().unwrap_or_default())?;
                files::symlink(&target, &step.path).map_err(|error| {
                    ModuleFailure::io("cannot create the link", &step.path, &error)
                })?;
                let all = WantedAttributes {
                    mtime: self.put.options.times.then_some(entry.mtime),
                    ..step.attributes
                };
                apply(&step.path, all)?;
            }
            _ => apply(&step.path, step.attributes)?,
        }
        Ok(())
    }

    /// Files with content: those of the bundle, then those that come one by one.
    fn contents(&mut self, plan: &SyncPlan) -> Result<(), ModuleFailure> {
        let changed = || {
            ModuleFailure::new("the destination changed during the transfer: run the task again")
        };
        let steps: HashMap<usize, &SyncStep> = plan
            .steps
            .iter()
            .filter(|step| needs_content(step, self.entry(step)))
            .map(|step| (step.index, step))
            .collect();
        if steps.len() != self.put.bundled.len() + self.put.single.len() {
            return Err(changed());
        }
        let step_of = |index: usize| steps.get(&index).copied().ok_or_else(changed);
        if !self.put.bundled.is_empty() {
            let mut bundle = self.cx.blob(BUNDLE)?;
            for index in &self.put.bundled {
                let length = length(&mut bundle)?;
                self.file(step_of(*index)?, &mut (&mut bundle).take(length), length)?;
            }
            // The end tells whether all came as it was sent.
            io::copy(&mut bundle, &mut io::sink()).map_err(|error| {
                ModuleFailure::new(format!("cannot receive the files: {error}"))
            })?;
        }
        for index in &self.put.single {
            let step = step_of(*index)?;
            let mut blob = self.cx.blob(&index.to_string())?;
            let length = blob.size();
            self.file(step, &mut blob, length)?;
        }
        Ok(())
    }

    fn file(
        &mut self,
        step: &SyncStep,
        content: &mut dyn Read,
        length: u64,
    ) -> Result<(), ModuleFailure> {
        self.cx.check_cancelled()?;
        let options = &self.put.options;
        let entry = &self.manifest.entries[step.index];
        if step.in_the_way {
            delete::make_room(&step.path, options.delete || options.force)?;
        }
        let there = step.todo == SyncAction::Replace;
        let failed = |error: &io::Error| write_failure(&step.path, length, there, error);
        // As rsync does: what isn't carried over is that of who writes.
        let mine = rustix::process::geteuid().as_raw();
        let my_group = rustix::process::getegid().as_raw();
        let attributes = FileAttributes {
            mode: step.attributes.mode,
            owner: step.attributes.owner.or((!options.owner).then_some(mine)),
            group: step
                .attributes
                .group
                .or((!options.group).then_some(my_group)),
        };
        let mut file =
            AtomicFile::replace(&step.path, attributes).map_err(|error| failed(&error))?;
        let count = copy_content(content, &mut file, &failed)?;
        if count != length {
            return Err(ModuleFailure::new(format!(
                "{} was not received completely",
                step.path.display()
            )));
        }
        if options.times {
            set_time(file.temporary(), entry.mtime)?;
        }
        if options.at_once {
            file.commit().map_err(|error| failed(&error))
        } else {
            self.batch.add(file).map_err(|(_, error)| failed(&error))
        }
    }

    fn finish_directory(&self, step: &SyncStep) -> Result<(), ModuleFailure> {
        let entry = self.entry(step);
        let options = &self.put.options;
        let keeps_time = options.times && !options.omit_dir_times;
        let now = fs::metadata(&step.path)
            .map_err(|error| ModuleFailure::io("cannot stat", &step.path, &error))?;
        let late = keeps_time && now.mtime() != entry.mtime.0;
        let mtime = (late || step.attributes.mtime.is_some()).then_some(entry.mtime);
        apply(
            &step.path,
            WantedAttributes {
                mtime: mtime.filter(|_| keeps_time),
                ..step.attributes
            },
        )
    }

    fn note_change(&mut self, path: &Path) {
        self.batch.changes_in(files::parent(path));
    }
}

fn length(bundle: &mut impl Read) -> Result<u64, ModuleFailure> {
    let mut bytes = [0; 8];
    bundle
        .read_exact(&mut bytes)
        .map_err(|error| ModuleFailure::new(format!("cannot receive the files: {error}")))?;
    Ok(u64::from_be_bytes(bytes))
}

/// What was read and what was written fail in different words.
fn copy_content(
    content: &mut dyn Read,
    file: &mut AtomicFile,
    failed: &dyn Fn(&io::Error) -> ModuleFailure,
) -> Result<u64, ModuleFailure> {
    let mut buffer = vec![0; 256 * 1024];
    let mut count = 0;
    loop {
        let read = content
            .read(&mut buffer)
            .map_err(|error| ModuleFailure::new(format!("cannot receive the files: {error}")))?;
        if read == 0 {
            return Ok(count);
        }
        file.write_all(&buffer[..read])
            .map_err(|error| failed(&error))?;
        count += read as u64;
    }
}

/// Owner before mode: a change of owner clears bits of the mode.
fn apply(path: &Path, wanted: WantedAttributes) -> Result<(), ModuleFailure> {
    if wanted.owner.is_some() || wanted.group.is_some() {
        std::os::unix::fs::lchown(path, wanted.owner, wanted.group)
            .map_err(|error| ModuleFailure::io("chown failed for", path, &error))?;
    }
    if let Some(mode) = wanted.mode {
        fs::set_permissions(path, fs::Permissions::from_mode(mode))
            .map_err(|error| ModuleFailure::io("chmod failed for", path, &error))?;
    }
    match wanted.mtime {
        Some(mtime) => set_time(path, mtime),
        None => Ok(()),
    }
}

fn set_time(path: &Path, (seconds, nanoseconds): (i64, i64)) -> Result<(), ModuleFailure> {
    let times = Timestamps {
        last_access: Timespec {
            tv_sec: 0,
            tv_nsec: UTIME_OMIT,
        },
        last_modification: Timespec {
            tv_sec: seconds,
            tv_nsec: nanoseconds,
        },
    };
    utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)
        .map_err(|error| ModuleFailure::io("cannot set the time of", path, &error.into()))
}
