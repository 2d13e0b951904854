//! Memory that programs can still get.

pub const SCRIPT: &str =
    r#"awk '/^MemTotal/ { all = $2 } /^MemAvailable/ { print "memory", $2, all }' /proc/meminfo"#;
/// Below this kubelets evict pods.
pub const LIMIT_MIB: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct MemoryUse {
    pub free_mib: u64,
    /// What is left, from 0 to 1.
    pub share: f64,
}

pub fn read(output: &str) -> Option<MemoryUse> {
    let (free, all) = crate::readings(output, "memory").next()?.split_once(' ')?;
    let free: u64 = free.parse().ok()?;
    Some(MemoryUse {
        free_mib: free / 1024,
        share: crate::share([all.parse().ok()?, free]),
    })
}
