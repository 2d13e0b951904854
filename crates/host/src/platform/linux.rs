//! Linux: every host, and most controllers.

use rustix::fs::{
    self, Advice, AtFlags, CWD, FileType, Gid, IFlags, OFlags, StatVfsMountFlags, Uid,
};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use rustix::time::ClockId;
use std::fs::{File, Permissions, read_to_string, set_permissions};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The monotonic clock that also counts while the machine sleeps.
pub const CLOCK_WITH_SLEEP: ClockId = ClockId::Boottime;

/// Opens a directory entry without following a link. Nothing of it is read, so no right to it is needed.
pub(crate) const ENTRY_FLAGS: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW);

/// How `statvfs` reports a file system from which no program can be started.
pub(crate) const NOEXEC_FLAG: StatVfsMountFlags = StatVfsMountFlags::NOEXEC;

/// Keeps what this process knows out of core dumps, and away from debuggers of the same user. Programs that it starts aren't concerned.
pub fn keep_memory_private() {
    // Where the kernel can't do it, the work is still to be done.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).ok();
}

/// Trades speed for memory, also in the programs that this process starts. Only advice.
pub fn avoid_huge_pages() {
    rustix::thread::disable_transparent_huge_pages(true).ok();
}

/// Starts to write the file to the disk, and makes the next read come from there. Only advice: a file system may ignore it.
pub fn bypass_cache(file: &File) {
    fs::fadvise(file, 0, None, Advice::DontNeed).ok();
}

/// A named pipe that only this user can open.
pub fn create_fifo(path: &Path) -> io::Result<()> {
    Ok(fs::mknodat(CWD, path, FileType::Fifo, 0o600.into(), 0)?)
}

/// The umask of this process, read without changing it (other threads create files meanwhile).
pub fn umask() -> u32 {
    read_to_string("/proc/self/status")
        .ok()
        .and_then(|status| {
            let line = status
                .lines()
                .find_map(|line| line.strip_prefix("Umask:"))?;
            u32::from_str_radix(line.trim(), 8).ok()
        })
        .unwrap_or(0o022)
}

/// A path that opens this program, even after its file was replaced.
pub(crate) fn own_executable() -> PathBuf {
    "/proc/self/exe".into()
}

pub(crate) fn chown_entry(entry: &File, owner: Option<u32>, group: Option<u32>) -> io::Result<()> {
    let (owner, group) = (owner.map(Uid::from_raw), group.map(Gid::from_raw));
    let flags = AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW;
    Ok(fs::chownat(entry, "", owner, group, flags)?)
}

/// Fails with `NotFound` where /proc isn't mounted.
pub(crate) fn chmod_entry(entry: &File, mode: u32) -> io::Result<()> {
    // fchmod refuses such a descriptor; its name in /proc doesn't.
    let name = format!("/proc/self/fd/{}", entry.as_raw_fd());
    set_permissions(name, Permissions::from_mode(mode))
}

/// The flags of `lsattr`.
pub(crate) fn read_file_flags(file: &File) -> io::Result<u32> {
    Ok(fs::ioctl_getflags(file)?.bits())
}

pub(crate) fn write_file_flags(file: &File, flags: u32) -> io::Result<()> {
    Ok(fs::ioctl_setflags(file, IFlags::from_bits_retain(flags))?)
}

/// A socket for netlink's protocol 0, which is routing.
pub(crate) fn open_netlink() -> io::Result<OwnedFd> {
    let (family, kind) = (AddressFamily::NETLINK, SocketType::RAW);
    Ok(socket_with(family, kind, SocketFlags::CLOEXEC, None)?)
}
