//! Space and inodes of a file system.

use std::collections::BTreeMap;

/// Defines the shell function `disk PATH`.
pub const FUNCTION: &str = r#"disk() { [ ! -e "$1" ] || echo "disk $1 $(stat -Lc %d "$1") $(for of in -Pk -Pi; do df $of "$1" | awk 'NR == 2 { printf "%s %s ", $2, $4 }'; done)"; }"#;
/// Below these shares kubelets evict pods (<https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/>).
pub const SPACE: f64 = 0.10;
pub const INODES: f64 = 0.05;
/// Below this share nothing can be relied on.
pub const FULL: f64 = 0.02;

#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct DiskUse {
    pub device: u64,
    pub free_mib: u64,
    /// The free shares of space and inodes, from 0 to 1.
    pub space: f64,
    pub inodes: f64,
}

/// Parses the output of [`FUNCTION`] into the disk use of each path.
pub fn read(output: &str) -> BTreeMap<String, DiskUse> {
    crate::readings(output, "disk")
        .filter_map(read_line)
        .collect()
}

fn read_line(line: &str) -> Option<(String, DiskUse)> {
    let mut words = line.trim_end().rsplitn(6, ' ');
    // Some file systems have no count of inodes, and say `-`.
    let [free_inodes, inodes, free, blocks, device] =
        [(); 5].map(|()| words.next().and_then(|word| word.parse().ok()).unwrap_or(0));
    let disk = DiskUse {
        device,
        free_mib: free / 1024,
        space: crate::share([blocks, free]),
        inodes: crate::share([inodes, free_inodes]),
    };
    Some((words.next()?.to_owned(), disk))
}
