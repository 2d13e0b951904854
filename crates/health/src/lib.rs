//! Health checks for `doctor`, the preconditions of operations, and healing. Each check has one file.
//!
//! A clock or disk check consists of a line of shell, a parser for its output, and limits. Callers join the lines into one script, so a
//! host is asked once. The crate `cluster` has the health of nodes and etcd members: `kube::ready` and `MemberHealth`.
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

/// Returns the rest of each line that begins with `word`.
fn readings<'a>(output: &'a str, word: &'a str) -> impl Iterator<Item = &'a str> {
    output
        .lines()
        .filter_map(move |line| line.strip_prefix(word)?.strip_prefix(' '))
}

/// Returns the free share, from 0 to 1. A file system without an inode limit reports a total of 0.
#[expect(clippy::cast_precision_loss, reason = "a share, for a limit")]
fn share([all, left]: [u64; 2]) -> f64 {
    match all {
        0 => 1.0,
        all => left as f64 / all as f64,
    }
}
