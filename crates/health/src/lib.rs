//! One file a check, for `doctor`, the preconditions of operations, and healing.
//!
//! A check of a clock or disk is a line of shell, what reads its output, and its limits. Callers join the lines that they need into one
//! script, so a host is asked once. Nodes and etcd members are judged where they are read: `kube::ready` and `MemberHealth` of the crate
//! `cluster`.
//!
//! ```
//! use kopsrun_health::disk;
//!
//! // The shell function `disk::FUNCTION` prints the path, the device, all and free KiB, and all and free inodes.
//! let disks = disk::read("disk /var/lib/etcd 2049 1000000 50000 1000 900");
//! assert!(disks["/var/lib/etcd"].space < disk::SPACE);
//! ```

pub mod api_server;
pub mod certificate;
pub mod clock;
pub mod disk;
pub mod http_client;
pub mod memory;
pub mod prometheus;
pub mod window;

/// What follows `word` in the lines that begin with it.
fn readings<'a>(output: &'a str, word: &'a str) -> impl Iterator<Item = &'a str> {
    output
        .lines()
        .filter_map(move |line| line.strip_prefix(word)?.strip_prefix(' '))
}

/// What is left, from 0 to 1. Some file systems have no end of inodes, and say 0.
#[expect(clippy::cast_precision_loss, reason = "a share, for a limit")]
fn share([all, left]: [u64; 2]) -> f64 {
    match all {
        0 => 1.0,
        all => left as f64 / all as f64,
    }
}
