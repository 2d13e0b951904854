//! Tells an unmounted mount point from a plain directory. Copies that are written to the former lie
//! on the wrong disk, and its listing lacks the sets.

use crate::backup_set::private_dir;
use crate::set_directory::is_mount_point;
use kopsrun_safe_types::foreign::JoinName;
use sha2::{Digest, Sha256};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

const FSTAB: &str = "/etc/fstab";
const UNITS: &str = "/etc/systemd/system";
/// The time for which the declared mounts are remembered. A listing asks once for each set, and a
/// daemon must still notice an edit.
const DECLARED_MOUNTS_AGE: Duration = Duration::from_secs(2);

/// A store's directory and each directory above it, with the id of its file system.
///
/// Mounts are recognised by these ids. The list of mounts would mislead: in a scheduled job, systemd
/// mounts each writable directory onto itself.
pub(super) struct FileSystemChain(pub(super) Vec<(PathBuf, u64)>);

impl FileSystemChain {
    fn read_local(dir: &Path) -> io::Result<Self> {
        let dir = dir.canonicalize()?;
        let read_id = |path: &Path| Ok((path.to_owned(), path.metadata()?.dev()));
        dir.ancestors()
            .map(read_id)
            .collect::<io::Result<_>>()
            .map(Self)
    }

    /// Returns the nearest directory at which a file system is mounted, or `None` if that is `/`.
    fn find_mount(&self) -> Option<&Path> {
        let mut pairs = self.0.array_windows();
        let [(path, _), _] = pairs.find(|[(_, own), (_, parent)]| own != parent)?;
        Some(path)
    }

    /// Returns true if the store is at or below `point`, and nothing is mounted there.
    fn is_unmounted(&self, point: &Path) -> bool {
        let mut pairs = self.0.array_windows();
        pairs.any(|[(path, own), (_, parent)]| path == point && own == parent)
    }
}

/// The file in which the controller remembers the mount point of one store.
pub struct MountRecord {
    dir: PathBuf,
    file: PathBuf,
    /// The declared mounts, and the time at which they were read.
    declared: Mutex<Option<(Instant, Arc<[DeclaredMount]>)>>,
}

impl MountRecord {
    /// Returns the record of the store `name`, in the controller's state directory.
    pub fn in_state(state: &Path, name: &str) -> Self {
        let dir = state.join("store-mounts");
        let file = dir.entry(hex::encode(&Sha256::digest(name)[..8]));
        Self {
            dir,
            file,
            declared: Mutex::default(),
        }
    }

    fn read_declared_mounts(&self) -> Arc<[DeclaredMount]> {
        let mut known = self.declared.lock().unwrap_or_else(PoisonError::into_inner);
        known.take_if(|(time, _)| time.elapsed() > DECLARED_MOUNTS_AGE);
        let (_, mounts) =
            known.get_or_insert_with(|| (Instant::now(), list_declared_mounts().into()));
        Arc::clone(mounts)
    }

    /// Fails if the store was on a mounted file system before, and that is not mounted now.
    pub(super) fn check_chain(&self, chain: &FileSystemChain) -> io::Result<()> {
        let known = match fs::read_to_string(&self.file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => PathBuf::new(),
            known => known?.into(),
        };
        if chain.is_unmounted(&known) {
            return Err(refuse_unmounted(
                &known,
                &format!("delete {}", self.file.display()),
            ));
        }

        // The record would vanish with a mount that it lies on.
        if let Some(point) = chain.find_mount()
            && point != known
            && !self.file.starts_with(point)
            && private_dir(&self.dir).is_ok()
        {
            // A full controller must still reach its stores. The next call writes the record.
            let text = point.as_os_str().as_encoded_bytes();
            let _best_effort = host::files::put(&self.file, text, 0o600);
        }
        Ok(())
    }

    /// Checks a directory of the controller, also against the mounts that the system declares.
    pub(super) fn check_local(&self, dir: &Path) -> io::Result<()> {
        let chain = FileSystemChain::read_local(dir)?;
        let is_above =
            |point: &Path| dir.starts_with(point) || chain.0.iter().any(|(path, _)| path == point);
        // Other mounts are not touched: they may hang.
        for mount in self
            .read_declared_mounts()
            .iter()
            .filter(|mount| is_above(&mount.point))
        {
            let point = mount.point.canonicalize()?;
            if chain.is_unmounted(&point) && !(mount.is_bind && is_mount_point(&point)) {
                let instead = format!("remove it from {}", mount.file.display());
                return Err(refuse_unmounted(&point, &instead));
            }
        }
        self.check_chain(&chain)
    }
}

fn refuse_unmounted(point: &Path, instead: &str) -> io::Error {
    io::Error::other(format!(
        "{} is not mounted: mount it, or if it is a plain directory now, {instead}",
        point.display()
    ))
}

/// A mount in fstab or in a mount unit.
struct DeclaredMount {
    point: PathBuf,
    /// True for a bind mount, which may have the file system of its parent.
    is_bind: bool,
    file: PathBuf,
}

fn list_declared_mounts() -> Vec<DeclaredMount> {
    let mut mounts = Vec::new();
    let mut add = |point: &str, options: &str, file: &Path| {
        if point.starts_with('/') {
            mounts.push(DeclaredMount {
                point: point.into(),
                is_bind: options
                    .split(',')
                    .any(|option| ["bind", "rbind"].contains(&option)),
                file: file.to_owned(),
            });
        }
    };

    for line in fs::read_to_string(FSTAB).unwrap_or_default().lines() {
        let fields: Vec<_> = line.split_whitespace().collect();
        if let [source, point, rest @ ..] = &fields[..]
            && !source.starts_with('#')
        {
            let options = rest.get(1).unwrap_or(&"");
            add(&point.replace("\\040", " "), options, Path::new(FSTAB));
        }
    }

    let units = fs::read_dir(UNITS).into_iter().flatten().flatten();
    let units = units.map(|entry| entry.path());
    for unit in units.filter(|unit| unit.extension().is_some_and(|end| end == "mount")) {
        let text = fs::read_to_string(&unit).unwrap_or_default();
        let read_setting = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            value.unwrap_or_default().trim()
        };
        add(read_setting("Where="), read_setting("Options="), &unit);
    }
    mounts
}
