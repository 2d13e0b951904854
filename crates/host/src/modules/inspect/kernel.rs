//! What the kernel says of the whole machine, from proc(5).

use super::read_text;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelState {
    /// Another one after each boot.
    pub boot_id: String,
    /// In KiB: all memory, and what programs can still get. None: the kernel doesn't say.
    pub memory: Option<[u64; 2]>,
    pub has_swap: bool,
}

impl KernelState {
    /// Of the machine that this code runs on.
    pub fn read_local() -> Self {
        let read = |path| read_text(path).unwrap_or_default();
        let meminfo = read("/proc/meminfo");
        let amount = |name| {
            let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
            line.split_whitespace().next()?.parse().ok()
        };
        Self {
            boot_id: read("/proc/sys/kernel/random/boot_id").trim().to_owned(),
            memory: (amount("MemTotal:").zip(amount("MemAvailable:"))).map(Into::into),
            // The first line is a heading.
            has_swap: read("/proc/swaps").lines().count() > 1,
        }
    }
}
