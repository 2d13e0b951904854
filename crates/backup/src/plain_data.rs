//! Temporary storage on the controller for unencrypted snapshots and keys. The data is removed when
//! the process ends, even if it is killed.

use super::backup_set::{
    SHARED_MEMORY, UnpackDirectory, measure_free_space, private_dir, private_file,
};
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

const PREFIX: &str = ".kopsrun-etcd-";
/// The extra bytes for etcd's write-ahead log, and for what an API server writes when it starts.
const LOG_RESERVE_BYTES: u64 = 512 << 20;

/// A script that waits until its input is closed, which happens however this process ends. It then
/// kills the processes whose working directory is `$1`, and removes that directory. It is a shell
/// script because it has to outlive this process.
const WATCHDOG: &str = r#"trap '' HUP INT TERM; read -r _
for p in /proc/[0-9]*; do [ ! "$p/cwd" -ef "$1" ] || kill -KILL "${p#/proc/}"; done
rm -rf "$1" || { sleep 1; rm -rf "$1"; }"#;

/// The unencrypted content of a snapshot or an archive.
///
/// A file from [`Self::create`] has no name in any directory, so the kernel frees it when it is
/// dropped or the process ends. macOS can't reopen such a file, so there it is kept in a private
/// directory. If the process is killed, the next backup removes that directory.
#[derive(Debug)]
pub struct PlainFile {
    path: PathBuf,
    _nameless: Option<File>,
    _directory: Option<UnpackDirectory>,
}

impl PlainFile {
    /// Creates an empty file on the file system of the state directory. Returns it with a handle
    /// for writing.
    ///
    /// # Errors
    /// The state directory can't be written.
    pub fn create(directory: &SetDirectory) -> Result<(Self, File), BackupError> {
        if !host::platform::IS_LINUX {
            return Self::create_named(UnpackDirectory::create_on_disk(directory)?);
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

    /// Refers to a file of a set that the operator wants unencrypted. The file is not removed on
    /// drop.
    pub(crate) fn in_set(path: PathBuf) -> Self {
        Self {
            path,
            _nameless: None,
            _directory: None,
        }
    }

    /// Returns a path that is valid only in this process, and only while `self` lives. Don't show
    /// it in messages.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// The private directory of a temporary etcd on the controller. etcd can't use nameless files.
///
/// It is in memory if there is room, and else in the state directory. A watchdog process removes it when this process is killed.
#[derive(Debug)]
pub struct EtcdWorkDirectory {
    directory: UnpackDirectory,
    watchdog: Child,
}

impl EtcdWorkDirectory {
    /// Creates the directory and starts its watchdog. `size` is the size of the snapshot or of the
    /// member's data, in bytes.
    ///
    /// # Errors
    /// The directory can't be created, or `/bin/sh` doesn't start.
    pub fn create(sets: &SetDirectory, size: u64) -> Result<Self, BackupError> {
        let directory = match create_in_memory(size) {
            Some(directory) => directory,
            None => UnpackDirectory::create_on_disk(sets)?,
        };
        let watchdog = Command::new("/bin/sh")
            .args(["-c", WATCHDOG, "kopsrun-watchdog"])
            .arg(directory.path())
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // A signal to the process group of kopsrun must not reach the watchdog.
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
        // `wait` closes the watchdog's input first, so the watchdog cleans up as it would after a
        // kill.
        let _removed_by_the_field_too = self.watchdog.wait();
    }
}

/// Creates a directory in shared memory. Returns `None` if that fails, if the data would not fit,
/// or if it would leave too little memory for etcd and an API server.
fn create_in_memory(size: u64) -> Option<UnpackDirectory> {
    // This comes first, because it frees what killed processes have left.
    let directory = UnpackDirectory::create_in_memory(PREFIX)?;

    let needed = size.saturating_mul(2).saturating_add(LOG_RESERVE_BYTES);
    let free = measure_free_space(Path::new(SHARED_MEMORY))?;
    // The daemon's sandbox hides /proc/meminfo.
    let available = KernelState::read_local()
        .memory
        .map_or(free, |[_, kib]| kib.saturating_mul(1024));
    if free < needed || available < needed.saturating_mul(3) {
        return None;
    }
    Some(directory)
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

        // For the watchdog, a kill of this process only closes its input, as `wait` does.
        work.watchdog.wait().expect("it ends");

        assert!(!work.path().exists());
        assert_eq!(etcd.wait().expect("it ends").code(), None);
    }
}
