//! What differs between Linux and macOS. Hosts are always Linux. A controller can be either, and runs modules for `connection: local`.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(target_os = "macos", path = "macos.rs")]
mod system;

pub use system::{
    CLOCK_WITH_SLEEP, avoid_huge_pages, bypass_cache, create_fifo, keep_memory_private, umask,
};
pub(crate) use system::{
    ENTRY_FLAGS, NOEXEC_FLAG, chmod_entry, chown_entry, open_netlink, own_executable,
    read_file_flags, write_file_flags,
};

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

pub const IS_LINUX: bool = cfg!(target_os = "linux");

/// Whether a process has this id, which is text because it comes from a file name. Processes of other users count.
pub fn process_exists(id: &str) -> bool {
    let id = id.parse().ok().filter(|id| *id > 0).and_then(Pid::from_raw);
    id.is_some_and(|id| test_kill_process(id) != Err(Errno::SRCH))
}

#[cfg(test)]
mod tests {
    use super::process_exists;

    #[test]
    fn only_live_processes_exist() {
        assert!(process_exists(&std::process::id().to_string()));
        assert!(process_exists("1"));
        // To `kill`, 0 and -1 mean groups of processes.
        for id in ["2147483647", "0", "-1", "self", ""] {
            assert!(!process_exists(id), "{id}");
        }
    }
}
