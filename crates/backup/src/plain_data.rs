//! Where unencrypted snapshots and keys lie on the controller while they are used. Nothing of them outlives the process, also after a kill.

use super::backup_set::{UnpackDirectory, private_dir, private_file, remove_unlocked};
use super::error::BackupError;
use super::set_directory::SetDirectory;
use kopsrun_cluster::machine::KernelState;
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const SHARED_MEMORY: &str = "/dev/shm";
const PREFIX: &str = ".kopsrun-etcd-";
/// Bytes for etcd's write-ahead log, and for what an API server writes when it starts.
const LOG: u64 = 512 << 20;

/// Waits for the end of its input, which comes when this process ends in any way. Then it kills the processes that work in the directory
/// `$1`, and removes it. This is shell because it has to outlive this process.
const WATCHDOG: &str = r#"trap '' HUP INT TERM; read -r _
for p in /proc/[0-9]*; do [ ! "$p/cwd" -ef "$1" ] || kill -KILL "${p#/proc/}"; done
rm -rf "$1" || { sleep 1; rm -rf "$1"; }"#;

/// The unencrypted content of a snapshot or an archive.
///
/// A file from [`Self::create`] has no name in any directory, so the kernel frees it when it is dropped or the process ends. macOS can't
/// open such a file again. There it lies in a private directory, which the next backup removes after a kill.
#[derive(Debug)]
pub struct PlainFile {
    path: PathBuf,
    _nameless: Option<File>,
    _directory: Option<UnpackDirectory>,
}

impl PlainFile {
    /// An empty file on the file system of the state directory, and the handle that writes it.
    ///
    /// # Errors
    /// The state directory can't be written.
    pub fn create(directory: &SetDirectory) -> Result<(Self, File), BackupError> {
        if !host::platform::IS_LINUX {
            return Self::create_named(UnpackDirectory::new(directory)?);
        }
        private_dir(directory.private())?;
        Self::create_nameless(directory.private()).map_err(BackupError::io(directory.private()))
    }

    fn create_nameless(near: &Path) -> io::Result<(Self, File)> {
        let file = tempfile::tempfile_in(near)?;
        file.set_permissions(Permissions::from_mode(0o600))?;
        let writer = file.try_clone()?;
        let plain = Self {
            path: format!("/proc/self/fd/{}", file.as_raw_fd()).into(),
            _nameless: Some(file),
            _directory: None,
        };
        Ok((plain, writer))
    }

    fn create_named(directory: UnpackDirectory) -> Result<(Self, File), BackupError> {
        let path = directory.path().join("plain");
        let writer = private_file(&path)?;
        let plain = Self {
            path,
            _nameless: None,
            _directory: Some(directory),
        };
        Ok((plain, writer))
    }

    /// A file of a set that the operator wants unencrypted. It stays.
    pub(crate) fn in_set(path: PathBuf) -> Self {
        Self {
            path,
            _nameless: None,
            _directory: None,
        }
    }

    /// Valid only in this process, and only while `self` lives. It is no name for a message.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// The private directory of a temporary etcd on the controller, which needs files with names.
///
/// It is in memory if there is room, and else in the state directory. A watchdog process removes it when this process is killed.
#[derive(Debug)]
pub struct EtcdWorkDirectory {
    directory: UnpackDirectory,
    watchdog: Child,
}

impl EtcdWorkDirectory {
    /// `size` is that of the snapshot or of the member's data, in bytes.
    ///
    /// # Errors
    /// The directory can't be created, or `/bin/sh` doesn't start.
    pub fn create(sets: &SetDirectory, size: u64) -> Result<Self, BackupError> {
        let directory = match create_in_memory(size) {
            Some(directory) => directory,
            None => UnpackDirectory::new(sets)?,
        };
        let watchdog = Command::new("/bin/sh")
            .args(["-c", WATCHDOG, "kopsrun-watchdog"])
            .arg(directory.path())
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // A signal to this process's group must not reach it.
            .process_group(0)
            .spawn()
            .map_err(BackupError::io(Path::new("/bin/sh")))?;
        Ok(Self {
            directory,
            watchdog,
        })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    pub fn is_on_disk(&self) -> bool {
        !self.path().starts_with(SHARED_MEMORY)
    }
}

impl Drop for EtcdWorkDirectory {
    fn drop(&mut self) {
        // Waiting closes the watchdog's input first, so it cleans up as it would after a kill.
        let _removed_by_the_field_too = self.watchdog.wait();
    }
}

/// None: the data would not fit, or would leave too little memory for etcd and an API server.
fn create_in_memory(size: u64) -> Option<UnpackDirectory> {
    let root = Path::new(SHARED_MEMORY);
    // Another user's directory of that name can't be removed, and must not send the data to the disk.
    let _best_effort = remove_unlocked(root, PREFIX);

    let needed = size.saturating_mul(2).saturating_add(LOG);
    let space = rustix::fs::statvfs(root).ok()?;
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    // The daemon's sandbox hides /proc/meminfo.
    let available = KernelState::read_local()
        .memory
        .map_or(free, |[_, kib]| kib.saturating_mul(1024));
    if free < needed || available < needed.saturating_mul(3) {
        return None;
    }
    UnpackDirectory::create_in(root, PREFIX).ok()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn a_plain_file_can_be_read_and_has_no_name() {
        let state = tempfile::tempdir().expect("a directory");
        let sets = SetDirectory::in_state(state.path());

        let (plain, mut writer) = PlainFile::create(&sets).expect("a file");
        writer.write_all(b"secret").expect("written");

        assert_eq!(std::fs::read(plain.path()).expect("read"), b"secret");
        assert_eq!(std::fs::read_dir(&sets.path).expect("listed").count(), 0);
    }

    #[test]
    fn data_that_is_too_large_for_memory_goes_with_its_processes() {
        let state = tempfile::tempdir().expect("a directory");
        let sets = SetDirectory::in_state(state.path());
        let mut work = EtcdWorkDirectory::create(&sets, u64::MAX).expect("a directory");
        assert!(work.is_on_disk());
        let mut etcd = Command::new("sleep");
        let mut etcd = etcd
            .arg("60")
            .current_dir(work.path())
            .spawn()
            .expect("started");

        // All that a kill does to the watchdog is to close its input.
        work.watchdog.wait().expect("it ends");

        assert!(!work.path().exists());
        assert_eq!(etcd.wait().expect("it ends").code(), None);
    }
}
