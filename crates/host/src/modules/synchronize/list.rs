//! `_sync_list`: what there is at the source.

use super::names::OwnerNames;
use super::rules::{self, FilterRules};
use super::{SyncEntry, SyncEntryKind, SyncManifest, SyncOptions, order, text_of};
use crate::files::{self, FileMode};
use crate::{ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, users};
use serde::Deserialize;
use serde_json::Value;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Rules that stand in the directories themselves (rsync's option -F).
const OWN_RULES: &str = ".rsync-filter";

#[derive(Deserialize)]
pub struct ListArgs {
    src: String,
    options: SyncOptions,
}

impl Module for ListArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_sync_list",
        "Lists the files that synchronize would transfer. Returns `manifest`, `root` and `said` (messages about skipped files).",
        &[
            ArgSpec::new(
                "src",
                crate::ArgKind::Str,
                "The path, as given to synchronize.",
            )
            .required(),
            ArgSpec::new("options", crate::ArgKind::Raw, "The rsync options.").required(),
        ],
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let root = cx.expand(&self.src);
        let mut walk = SourceWalk::new(cx, &self.options)?;
        let manifest = walk.list_source(&root, self.src.ends_with('/'))?;
        let manifest = serde_json::to_value(manifest)
            .map_err(|error| ModuleFailure::new(format!("cannot write the file list: {error}")))?;
        Ok(ModuleOutcome::ok()
            .with("manifest", manifest)
            .with("said", walk.skipped)
            .with("root", root.to_string_lossy()))
    }
}

struct SourceWalk<'a> {
    cx: &'a ModuleContext,
    options: &'a SyncOptions,
    names: OwnerNames,
    chmod: Vec<ChmodRule>,
    chown: (Option<String>, Option<String>),
    entries: Vec<SyncEntry>,
    own_rules: Vec<(String, Vec<rules::FilterRule>)>,
    skipped: Vec<String>,
}

/// `D755`: for directories, files, or both.
struct ChmodRule {
    dirs: bool,
    files: bool,
    mode: FileMode,
}

impl<'a> SourceWalk<'a> {
    fn new(cx: &'a ModuleContext, options: &'a SyncOptions) -> Result<Self, ModuleFailure> {
        let chown = options.chown.as_deref().unwrap_or_default();
        let (user, group) = chown.split_once(':').unwrap_or((chown, ""));
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Ok(Self {
            cx,
            options,
            names: OwnerNames::default(),
            chmod: options
                .chmod
                .iter()
                .map(|text| chmod(text))
                .collect::<Result<_, _>>()?,
            chown: (given(user), given(group)),
            entries: Vec::new(),
            own_rules: Vec::new(),
            skipped: Vec::new(),
        })
    }

    fn list_source(
        &mut self,
        root: &Path,
        content_only: bool,
    ) -> Result<SyncManifest, ModuleFailure> {
        // A slash at the end means what a link leads to.
        let meta = if content_only || self.options.copy_links {
            fs::metadata(root)
        } else {
            fs::symlink_metadata(root)
        };
        let meta =
            meta.map_err(|error| ModuleFailure::io("cannot read", root, &error).with("rc", 23))?;
        let name = match root.file_name() {
            Some(name) if !content_only => text_of(name)?,
            _ => ".".to_owned(),
        };
        let single = !meta.is_dir();
        if single {
            self.add(root, name, &meta)?;
        } else if self.options.recursive || self.options.dirs {
            self.directory(root, name, &meta)?;
        } else {
            self.skipped.push(format!("skipping directory {name}"));
        }
        self.entries.sort_by(order);
        Ok(SyncManifest {
            entries: std::mem::take(&mut self.entries),
            single,
            own_rules: std::mem::take(&mut self.own_rules),
        })
    }

    fn directory(
        &mut self,
        path: &Path,
        name: String,
        meta: &Metadata,
    ) -> Result<(), ModuleFailure> {
        self.cx.check_cancelled()?;
        let top = self.entries.is_empty();
        self.read_own_rules(path, &name)?;
        let inside = self.options.recursive || (top && name == ".");
        self.add(path, name.clone(), meta)?;
        if !inside {
            return Ok(());
        }
        let failed = |error: std::io::Error| ModuleFailure::io("cannot read", path, &error);
        for entry in fs::read_dir(path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let own = text_of(&entry.file_name())?;
            let name = if name == "." {
                own
            } else {
                format!("{name}/{own}")
            };
            let path = entry.path();
            let meta = if self.options.copy_links {
                fs::metadata(&path)
            } else {
                entry.metadata()
            };
            let meta = match meta {
                Ok(meta) => meta,
                // It went away meanwhile.
                Err(_) if fs::symlink_metadata(&path).is_err() => continue,
                Err(error) => {
                    let failure =
                        ModuleFailure::io("cannot read the target of the link", &path, &error);
                    return Err(failure.with("rc", 23));
                }
            };
            let rules = FilterRules {
                of_task: &self.options.rules,
                of_dirs: &self.own_rules,
            };
            if !rules.includes(&name, meta.is_dir()) {
                continue;
            }
            if meta.is_dir() {
                self.directory(&path, name, &meta)?;
            } else {
                self.add(&path, name, &meta)?;
            }
        }
        Ok(())
    }

    fn read_own_rules(&mut self, dir: &Path, name: &str) -> Result<(), ModuleFailure> {
        let file = dir.join(OWN_RULES);
        if let Ok(text) = fs::read_to_string(&file) {
            let rules = rules::read_filter_file(&text, &file.to_string_lossy())?;
            self.own_rules.push((name.to_owned(), rules));
        }
        Ok(())
    }

    fn add(&mut self, path: &Path, name: String, meta: &Metadata) -> Result<(), ModuleFailure> {
        let kind = if meta.is_dir() {
            SyncEntryKind::Directory
        } else if meta.is_symlink() {
            SyncEntryKind::Link
        } else if meta.is_file() {
            SyncEntryKind::File
        } else {
            SyncEntryKind::Other
        };
        match kind {
            SyncEntryKind::Other if self.options.devices => {
                self.cx.warn(format!(
                    "{} was skipped: it is not a file, directory or link",
                    path.display()
                ));
                return Ok(());
            }
            SyncEntryKind::Other => {
                self.skipped
                    .push(format!("skipping non-regular file \"{name}\""));
                return Ok(());
            }
            SyncEntryKind::Link if !self.options.links => {
                self.skipped
                    .push(format!("skipping non-regular file \"{name}\""));
                return Ok(());
            }
            _ => {}
        }
        let failed = |error: std::io::Error| ModuleFailure::io("cannot read", path, &error);
        let target = match kind {
            SyncEntryKind::Link => Some(text_of(fs::read_link(path).map_err(failed)?.as_os_str())?),
            _ => None,
        };
        let sum = if self.options.checksum && kind == SyncEntryKind::File {
            Some(files::sha1(path).map_err(failed)?)
        } else {
            None
        };
        let (user, uid) = self.owner(meta)?;
        let (group, gid) = self.group(meta)?;
        self.entries.push(SyncEntry {
            kind,
            size: if kind == SyncEntryKind::File {
                meta.size()
            } else {
                0
            },
            mtime: (meta.mtime(), meta.mtime_nsec()),
            mode: self.mode(meta),
            uid,
            gid,
            user,
            group,
            target,
            sum,
            name,
        });
        Ok(())
    }

    fn mode(&self, meta: &Metadata) -> u32 {
        let is_dir = meta.is_dir();
        let fitting = self.chmod.iter().filter(|chmod| {
            if is_dir {
                chmod.dirs
            } else {
                chmod.files && meta.is_file()
            }
        });
        fitting.fold(meta.mode() & 0o7777, |mode, chmod| {
            chmod.mode.apply(mode, is_dir)
        })
    }

    /// By name and number; without a name where numbers count.
    fn owner(&mut self, meta: &Metadata) -> Result<(String, u32), ModuleFailure> {
        match &self.chown.0 {
            None if self.options.numeric_ids => Ok((String::new(), meta.uid())),
            None => Ok((self.names.user(meta.uid()), meta.uid())),
            Some(name) => match users::uid_of(name) {
                Some(uid) => Ok((name.clone(), uid)),
                None => Ok((name.clone(), meta.uid())),
            },
        }
    }

    fn group(&mut self, meta: &Metadata) -> Result<(String, u32), ModuleFailure> {
        match &self.chown.1 {
            None if self.options.numeric_ids => Ok((String::new(), meta.gid())),
            None => Ok((self.names.group(meta.gid()), meta.gid())),
            Some(name) => match users::gid_of(name) {
                Some(gid) => Ok((name.clone(), gid)),
                None => Ok((name.clone(), meta.gid())),
            },
        }
    }
}

fn chmod(text: &str) -> Result<ChmodRule, ModuleFailure> {
    let (dirs, files, mode) = match text.split_at_checked(1) {
        Some(("D", mode)) => (true, false, mode),
        Some(("F", mode)) => (false, true, mode),
        _ => (true, true, text),
    };
    let mode = FileMode::parse(mode)
        .ok_or_else(|| ModuleFailure::new(format!("--chmod: {text:?} is not a valid mode")))?;
    Ok(ChmodRule { dirs, files, mode })
}

/// A manifest that came as JSON.
pub(super) fn read(value: Value) -> Result<SyncManifest, ModuleFailure> {
    serde_json::from_value(value)
        .map_err(|error| ModuleFailure::new(format!("cannot read the source's file list: {error}")))
}
