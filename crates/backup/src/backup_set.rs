//! Backup sets on disk. A set is written under a temporary name, and is listed only when it is complete.

use super::error::{BackupError, if_there};
use super::manifest::SetManifest;
use super::set_directory::SetDirectory;
use super::sign;
use super::trusted_signers::SignatureDoubt;
use host::modules::inspect::{ProcessSelector, ProcessSignal, ProcessesArgs};
use jiff::Timestamp;
use kopsrun_safe_types::foreign::JoinName;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The name of the file that lists a set's contents.
pub const MANIFEST: &str = "manifest.json";
/// The prefix of the sets that `restore objects --deleted` takes.
pub const HISTORY_KIND: &str = "history";
/// The prefix of an ordinary set, which has the whole cluster.
pub const CLUSTER_KIND: &str = "cluster";
/// The prefixes of the sets that have a snapshot. A set named `etcd-…` has nothing else.
pub(super) const SNAPSHOT_KINDS: [&str; 3] = [CLUSTER_KIND, "etcd", HISTORY_KIND];

/// A set on the disk: its directory and manifest.
#[derive(Debug, Clone)]
pub struct BackupSet {
    /// The set's own directory, which has its files.
    pub dir: PathBuf,
    pub manifest: SetManifest,
    /// The directory of sets that contains this one.
    pub directory: SetDirectory,
}

/// A set that is being written. It is in the state directory, where nobody else can change it. Its process holds a lock on it.
pub(super) struct IncompleteSet {
    pub(super) set: String,
    pub(super) directory: SetDirectory,
    pub(super) part: PathBuf,
    _lock: File,
}

impl IncompleteSet {
    /// Starts a new set, named after `kind` and the time `taken`.
    pub(super) fn new(
        directory: &SetDirectory,
        kind: &str,
        taken: Timestamp,
    ) -> Result<Self, BackupError> {
        // Clusters that share a store often have one schedule, so the second alone is not unique.
        // `taken` may be a file's time, without a fraction.
        let moment = Timestamp::new(taken.as_second(), Timestamp::now().subsec_nanosecond());
        let id = kopsrun_journal::new_id(moment.unwrap_or(taken));
        Self::with_name(directory, &format!("{kind}-{id}"))
    }

    /// Starts a set that already has a name, such as one that is downloaded from a store.
    pub(super) fn with_name(directory: &SetDirectory, set: &str) -> Result<Self, BackupError> {
        private_dir(&directory.path)?;
        let part = prepare_private(directory)?.entry(format!(".{set}.part"));
        DirBuilder::new()
            .mode(0o700)
            .create(&part)
            .map_err(BackupError::io(&part))?;

        let lock = File::open(&part).map_err(BackupError::io(&part))?;
        lock.lock().map_err(BackupError::io(&part))?;
        Ok(Self {
            set: set.to_owned(),
            directory: directory.clone(),
            part,
            _lock: lock,
        })
    }

    /// Signs the manifest, and gives the set the name under which it is found.
    pub(super) fn finish(&self, manifest: SetManifest) -> Result<BackupSet, BackupError> {
        let text = serde_json::to_vec_pretty(&manifest).map_err(|e| BackupError::Damaged {
            path: self.part.join(MANIFEST),
            reason: e.to_string(),
        })?;
        self.directory
            .signer
            .write_signed(&self.part, MANIFEST, &text)?;
        self.publish(manifest)
    }

    /// Moves the finished set to its final name, under which it is listed.
    pub(super) fn publish(&self, manifest: SetManifest) -> Result<BackupSet, BackupError> {
        let root = &self.directory.path;
        let dir = root.entry(&self.set);
        if !self.directory.is_private() {
            remove_unlocked(root, ".")?;
        }

        File::open(&self.part)
            .and_then(|part| part.sync_all())
            .and_then(|()| match fs::rename(&self.part, &dir) {
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => self.copy_to(&dir),
                renamed => renamed,
            })
            .and_then(|()| File::open(root)?.sync_all())
            .map_err(BackupError::io(&dir))?;

        Ok(BackupSet {
            dir,
            manifest,
            directory: self.directory.clone(),
        })
    }

    /// Copies the set to `dir` on another file system, under a temporary name until it is complete.
    fn copy_to(&self, dir: &Path) -> io::Result<()> {
        let beside = self.directory.path.entry(format!(".{}.part", self.set));
        DirBuilder::new().mode(0o700).create(&beside)?;
        let lock = File::open(&beside)?;
        lock.lock()?;

        let copy_all = || {
            for entry in fs::read_dir(&self.part)? {
                let entry = entry?;
                // Our own path is trusted, so `join` needs no check for `..`.
                let to = beside.join(entry.file_name());
                let mut copy = private_file(&to).map_err(io::Error::other)?;
                io::copy(&mut File::open(entry.path())?, &mut copy)?;
                copy.sync_all()?;
            }
            lock.sync_all()?;
            fs::rename(&beside, dir)
        };
        copy_all().inspect_err(|_| drop(fs::remove_dir_all(&beside)))
    }
}

/// Returns the private directory, after removing the leftovers of killed processes.
pub(super) fn prepare_private(directory: &SetDirectory) -> Result<&Path, BackupError> {
    let private = directory.private();
    private_dir(private)?;
    remove_unlocked(private, ".")?;
    Ok(private)
}

/// Removes the leftovers of killed processes: the directories `PREFIX*.part` that nobody has locked.
pub(super) fn remove_unlocked(root: &Path, prefix: &str) -> Result<(), BackupError> {
    for entry in fs::read_dir(root).map_err(BackupError::io(root))? {
        let path = entry.map_err(BackupError::io(root))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with(prefix)
            && name.ends_with(".part")
            && path.symlink_metadata().is_ok_and(|meta| meta.is_dir())
            && let Ok(left) = File::open(&path)
            && left.try_lock().is_ok()
        {
            end_orphan(&path, &left);
            fs::remove_dir_all(&path).map_err(BackupError::io(&path))?;
        }
    }
    Ok(())
}

/// Kills the temporary etcd of a run whose watchdog was killed too. It is found by its working directory.
fn end_orphan(dir: &Path, opened: &File) {
    // Others can write to a share or to /dev/shm, and must not choose which processes are killed.
    let user = rustix::process::geteuid().as_raw();
    let is_private = |meta: fs::Metadata| meta.uid() == user && meta.mode() & 0o777 == 0o700;
    if opened.metadata().is_ok_and(is_private)
        && let Some(name) = dir.file_name()
        && let Some(Ok(parent)) = dir.parent().map(fs::canonicalize)
    {
        // Our own path is trusted, so `join` needs no check for `..`.
        let dir = parent.join(name).to_string_lossy().into_owned();
        let kill = ProcessesArgs {
            selector: ProcessSelector::Directory(dir),
            signal: Some(ProcessSignal::Kill),
        };
        let _best_effort = kill.run_locally();
    }
}

/// Returns the timestamp in a set's name. It orders sets whose manifest can't be read.
pub fn find_stamp(name: &str) -> &str {
    name.split_once('-').map_or(name, |(_, stamp)| stamp)
}

impl Drop for IncompleteSet {
    /// Removes the files of a set that was not finished.
    fn drop(&mut self) {
        if self.part.exists() {
            let _swept_later = fs::remove_dir_all(&self.part);
        }
    }
}

/// Returns true if `dir` has room for the manifests of a store.
fn has_room(dir: &Path) -> bool {
    const NEEDED_BYTES: u64 = 32 << 20;
    // The free space says nothing of quotas and inodes.
    let written = tempfile::tempfile_in(dir).and_then(|mut file| io::Write::write(&mut file, b"x"));
    written.is_ok() && measure_free_space(dir).is_none_or(|free| free >= NEEDED_BYTES)
}

/// Returns the free bytes of the file system of `dir`, or `None` if they are unknown.
pub(super) fn measure_free_space(dir: &Path) -> Option<u64> {
    let space = rustix::fs::statvfs(dir).ok()?;
    Some(space.f_bavail.saturating_mul(space.f_frsize))
}

pub(super) const SHARED_MEMORY: &str = "/dev/shm";

/// A private temporary directory. It is removed on drop, or after a kill by the next backup.
/// Secrets belong in a [`crate::PlainFile`].
#[derive(Debug)]
pub struct UnpackDirectory {
    path: PathBuf,
    _lock: File,
}

impl UnpackDirectory {
    /// Creates a directory for the manifests of a store. It is in the state directory, or in memory
    /// if that is full: a full controller must still find its sets, and prune them.
    ///
    /// # Errors
    /// The directory can't be created or locked.
    pub fn new(directory: &SetDirectory) -> Result<Self, BackupError> {
        if !prepare_private(directory).is_ok_and(has_room)
            && let Some(in_memory) = Self::create_in_memory(".kopsrun-open-")
        {
            return Ok(in_memory);
        }
        Self::create_on_disk(directory)
    }

    pub(super) fn create_on_disk(directory: &SetDirectory) -> Result<Self, BackupError> {
        Self::create_in(prepare_private(directory)?, ".open-")
    }

    /// Creates the directory in shared memory. Returns `None` if that fails.
    pub(super) fn create_in_memory(prefix: &str) -> Option<Self> {
        let root = Path::new(SHARED_MEMORY);
        // Another user's directory with this prefix can't be removed.
        let _best_effort = remove_unlocked(root, prefix);
        Self::create_in(root, prefix).ok()
    }

    pub(super) fn create_in(root: &Path, prefix: &str) -> Result<Self, BackupError> {
        let path = root.entry(format!("{prefix}{:x}.part", rand::random::<u64>()));
        let create = || {
            DirBuilder::new().mode(0o700).create(&path)?;
            let lock = File::open(&path)?;
            lock.lock()?;
            Ok(lock)
        };
        let lock = create().map_err(BackupError::io(&path))?;
        Ok(Self { path, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for UnpackDirectory {
    fn drop(&mut self) {
        let _swept_later = fs::remove_dir_all(&self.path);
    }
}

pub(super) fn private_dir(path: &Path) -> Result<(), BackupError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(BackupError::io(path))
}

pub(super) fn private_file(path: &Path) -> Result<File, BackupError> {
    fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(BackupError::io(path))
}

/// Writes a small private file atomically and durably. `dir` may be on a share, so neither `dir` nor the file is followed if it is a link.
pub(super) fn write_private(dir: &Path, name: &str, text: &[u8]) -> Result<(), BackupError> {
    use rustix::fs::{AtFlags, Mode, OFlags};
    let write = || -> io::Result<()> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir = File::from(rustix::fs::open(dir, flags, Mode::empty())?);
        let part = format!(".{name}.{:x}", rand::random::<u64>());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut file = File::from(rustix::fs::openat(
            &dir,
            &part,
            flags,
            Mode::RUSR | Mode::WUSR,
        )?);
        io::Write::write_all(&mut file, text)
            .and_then(|()| file.sync_all())
            .and_then(|()| Ok(rustix::fs::renameat(&dir, &part, &dir, name)?))
            .inspect_err(|_| {
                let _best_effort = rustix::fs::unlinkat(&dir, &part, AtFlags::empty());
            })?;
        dir.sync_all()
    };
    write().map_err(BackupError::io(&dir.entry(name)))
}

/// The contents of a directory of backup sets.
#[derive(Debug, Default)]
pub struct SetListing {
    /// The readable sets, oldest first.
    pub sets: Vec<BackupSet>,
    /// Sets whose manifest can't be read or isn't trusted: name and reason.
    pub damaged: Vec<(String, BackupError)>,
}

/// Lists all sets of a directory.
///
/// # Errors
/// The directory can't be read. A damaged set is no error: it is in [`SetListing::damaged`].
pub fn list(directory: &SetDirectory) -> Result<SetListing, BackupError> {
    let mut listing = SetListing::default();
    for name in list_folders(&directory.path)? {
        listing.add(directory, &name, &directory.path);
    }
    listing.sort();
    Ok(listing)
}

/// Returns the names in `root`. A missing directory has none.
pub(super) fn list_folders(root: &Path) -> Result<Vec<String>, BackupError> {
    let Some(entries) = if_there(fs::read_dir(root)).map_err(BackupError::io(root))? else {
        return Ok(Vec::new());
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names
        .collect::<io::Result<_>>()
        .map_err(BackupError::io(root))
}

impl SetListing {
    /// Adds the folder `name`, unless it is no set. Errors name `origin` as its location.
    pub(super) fn add(&mut self, directory: &SetDirectory, name: &str, origin: &Path) {
        let dir = directory.path.entry(name);
        if name.starts_with('.')
            || !(is_named_like_set(name) && dir.is_dir() || dir.join(MANIFEST).exists())
        {
            return;
        }
        match load_as(directory, name, origin) {
            Ok(set) => self.sets.push(set),
            Err(error) => self.damaged.push((name.to_owned(), error)),
        }
    }

    pub(super) fn sort(&mut self) {
        self.sets.sort_by_key(|set| set.manifest.taken);
        self.damaged.sort_by(|a, b| a.0.cmp(&b.0));
    }
}

/// Returns true if `name` begins like the name of a set.
pub fn is_named_like_set(name: &str) -> bool {
    name.split_once('-')
        .is_some_and(|(kind, _)| kind == "certs" || SNAPSHOT_KINDS.contains(&kind))
}

/// Loads the set with this name.
///
/// # Errors
/// Its manifest can't be read, is another set's, or has no trusted signature.
pub fn load(directory: &SetDirectory, name: &str) -> Result<BackupSet, BackupError> {
    load_as(directory, name, &directory.path)
}

fn load_as(directory: &SetDirectory, name: &str, origin: &Path) -> Result<BackupSet, BackupError> {
    let dir = directory.path.entry(name);
    let Some((text, doubt)) = read_signed(directory, name, MANIFEST)? else {
        return Err(BackupError::Damaged {
            path: origin.entry(name).join(MANIFEST),
            reason: "there is no manifest, so the contents of the set are unknown".to_owned(),
        });
    };
    let manifest = parse_manifest(&text, name, origin)?;
    match doubt {
        Some(doubt) => Err(doubt.error(name, &origin.to_string_lossy())),
        None => Ok(BackupSet {
            dir,
            manifest,
            directory: directory.clone(),
        }),
    }
}

/// Parses and validates the manifest of the set `name`. Errors name `origin` as its location.
pub(super) fn parse_manifest(
    text: &[u8],
    name: &str,
    origin: &Path,
) -> Result<SetManifest, BackupError> {
    let damaged = |file: &str, reason: String| BackupError::Damaged {
        path: origin.entry(name).entry(file),
        reason,
    };
    let manifest: SetManifest =
        serde_json::from_slice(text).map_err(|error| damaged(MANIFEST, error.to_string()))?;

    // A signature doesn't cover the directory's name. Without this check, copies of one set would
    // count as several sets.
    if manifest.set != name {
        let reason = format!(
            "it belongs to {}: sets were swapped, copied or renamed",
            manifest.set
        );
        return Err(damaged(MANIFEST, reason));
    }

    if let Some(open) = manifest.open_file() {
        let reason = "this file is not encrypted, but the rest of the set is: the set may have been tampered with";
        return Err(damaged(open, reason.to_owned()));
    }
    Ok(manifest)
}

/// A file's content and, if its signature isn't trusted, the reason.
type SignedFile = (Vec<u8>, Option<SignatureDoubt>);

/// Reads a manifest or a drill's verification, and checks its signature. Returns `None` if the file doesn't exist.
pub(super) fn read_signed(
    directory: &SetDirectory,
    set: &str,
    file: &str,
) -> Result<Option<SignedFile>, BackupError> {
    let dir = directory.path.entry(set);
    let Some(text) = read_small(&dir.entry(file))? else {
        return Ok(None);
    };
    let signature = read_small(&dir.entry(sign::signature_file(file)))?;
    // Older versions of kopsrun signed only the sets that went to a store.
    if signature.is_none() && directory.is_private() {
        return Ok(Some((text, None)));
    }
    let doubt = directory
        .signer
        .check_signature(set, &text, signature.as_deref())?;
    // The controller may have signed it with a key that this command wasn't given.
    if directory.is_private() && matches!(doubt, Some(SignatureDoubt::Stranger(_))) {
        return Ok(Some((text, None)));
    }
    Ok(Some((text, doubt)))
}

/// The largest size of a manifest, in bytes.
pub(super) const MAX_MANIFEST_BYTES: u64 = 256 << 20;

/// Refuses a manifest or a signature that is too large. A part of it would look forged.
pub(super) fn require_small(size: u64) -> io::Result<()> {
    if size <= MAX_MANIFEST_BYTES {
        return Ok(());
    }
    let why = format!(
        "it is larger than the limit of {} MiB",
        MAX_MANIFEST_BYTES >> 20
    );
    Err(io::Error::new(io::ErrorKind::FileTooLarge, why))
}

/// Reads a regular file of at most [`MAX_MANIFEST_BYTES`] bytes. Returns `None` if it doesn't exist.
pub(super) fn read_small(path: &Path) -> Result<Option<Vec<u8>>, BackupError> {
    let mut text = Vec::new();
    match open_regular(path).and_then(|file| {
        require_small(file.metadata()?.len())?;
        io::Read::read_to_end(&mut io::Read::take(file, MAX_MANIFEST_BYTES), &mut text)
    }) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(|_| Some(text)).map_err(BackupError::io(path)),
    }
}

/// Opens only a regular file: a link may lead to a secret of the controller, and a pipe or device may never end.
pub(super) fn open_regular(path: &Path) -> io::Result<File> {
    let flags = rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK;
    let mut options = fs::OpenOptions::new();
    let file = options
        .read(true)
        .custom_flags(flags.bits().cast_signed())
        .open(path)?;
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::other("it is not a regular file"))
    }
}

impl BackupSet {
    /// Returns true if the set was taken to save the deleted objects in etcd's history.
    pub fn is_history(&self) -> bool {
        self.manifest.set.starts_with(HISTORY_KIND)
    }

    /// Removes the set. It is renamed first, so a half-removed set is never listed. The next backup removes the rest.
    ///
    /// # Errors
    /// The directory can't be renamed or removed.
    pub fn remove(&self) -> Result<(), BackupError> {
        let root = self.dir.parent().unwrap_or(&self.dir);
        let gone = root.entry(format!(".{}.part", self.manifest.set));
        fs::rename(&self.dir, &gone)
            .and_then(|()| File::open(root)?.sync_all())
            .and_then(|()| fs::remove_dir_all(&gone))
            .map_err(BackupError::io(&self.dir))
    }
}

/// Returns the newest set that contains `node`, or the set named by `set`.
///
/// A damaged set that may be newer is never skipped silently. The operator has to name an older set.
///
/// # Errors
/// The directory can't be read, no set matches, or a set that may be the right one is damaged.
pub fn newest(
    root: &SetDirectory,
    node: &str,
    set: Option<&str>,
) -> Result<BackupSet, BackupError> {
    newest_of(root, node, set, &|_| true)
}

/// Like [`newest`], among the sets that `wanted` accepts.
///
/// # Errors
/// As for [`newest`].
pub fn newest_of(
    root: &SetDirectory,
    node: &str,
    set: Option<&str>,
    wanted: &dyn Fn(&BackupSet) -> bool,
) -> Result<BackupSet, BackupError> {
    let SetListing { mut sets, damaged } = list(root)?;
    sets.retain(wanted);
    let names = sets.iter().map(|set| set.manifest.set.clone()).collect();

    let found = sets
        .into_iter()
        .rev()
        .filter(|s| set.is_none_or(|name| s.manifest.set == name))
        .find(|s| s.manifest.node(node).is_some());

    let newer = |name: &String| match (&found, set) {
        (_, Some(wanted)) => name == wanted,
        (Some(found), None) => find_stamp(name) > find_stamp(&found.manifest.set),
        (None, None) => true,
    };
    if let Some((name, error)) = damaged.into_iter().rev().find(|(name, _)| newer(name)) {
        let instead = found.map(|set| set.manifest.set);
        return Err(BackupError::Refused {
            message: format!("the backup set {name} can't be read: {error}"),
            hints: instead
                .map(|older| format!("to use the newest readable set, name it explicitly: {older}"))
                .into_iter()
                .collect(),
        });
    }

    found.ok_or_else(|| BackupError::NoSet {
        wanted: match set {
            Some(set) => format!(" '{set}' that contains {node}"),
            None => format!(" that contains {node}"),
        },
        sets: names,
    })
}
