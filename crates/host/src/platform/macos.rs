//! macOS: controllers only. `linux.rs` says what each item is for.

use rustix::fs::{OFlags, StatVfsMountFlags, fcntl_nocache};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::ClockId;
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// Unlike on Linux, this one counts sleep.
pub const CLOCK_WITH_SLEEP: ClockId = ClockId::Monotonic;

/// There is no `O_PATH`, so the entry must be readable. A named pipe must not make the call wait.
pub(crate) const ENTRY_FLAGS: OFlags = OFlags::SYMLINK.union(OFlags::NONBLOCK);

/// `statvfs` doesn't report it.
pub(crate) const NOEXEC_FLAG: StatVfsMountFlags = StatVfsMountFlags::empty();

/// macOS itself asks before a debugger attaches.
pub fn keep_memory_private() {
    let limit = Rlimit {
        current: Some(0),
        ..getrlimit(Resource::Core)
    };
    setrlimit(Resource::Core, limit).ok();
}

/// macOS has no transparent huge pages.
pub fn avoid_huge_pages() {}

/// Pages that are already cached stay there.
pub fn bypass_cache(file: &File) {
    fcntl_nocache(file, true).ok();
}

/// rustix has no call for it on macOS.
pub fn create_fifo(path: &Path) -> io::Result<()> {
    let mut mkfifo = Command::new("/usr/bin/mkfifo");
    let output = mkfifo.args(["-m", "600"]).arg(path).output()?;
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).trim(),
        ))
    }
}

/// The system call can't read it without changing it, but a child inherits it.
pub fn umask() -> u32 {
    static UMASK: LazyLock<Option<u32>> = LazyLock::new(|| {
        let shell = Command::new("/bin/sh").args(["-c", "umask"]).output();
        u32::from_str_radix(String::from_utf8_lossy(&shell.ok()?.stdout).trim(), 8).ok()
    });
    UMASK.unwrap_or(0o022)
}

/// Empty where the system doesn't know it: opening that fails.
pub(crate) fn own_executable() -> PathBuf {
    std::env::current_exe().unwrap_or_default()
}

pub(crate) fn chown_entry(entry: &File, owner: Option<u32>, group: Option<u32>) -> io::Result<()> {
    fchown(entry, owner, group)
}

pub(crate) fn chmod_entry(entry: &File, mode: u32) -> io::Result<()> {
    entry.set_permissions(Permissions::from_mode(mode))
}

pub(crate) fn read_file_flags(_file: &File) -> io::Result<u32> {
    Err(needs_linux())
}

pub(crate) fn write_file_flags(_file: &File, _flags: u32) -> io::Result<()> {
    Err(needs_linux())
}

pub(crate) fn open_netlink() -> io::Result<OwnedFd> {
    Err(needs_linux())
}

fn needs_linux() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "this feature needs Linux")
}
