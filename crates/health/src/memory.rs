//! A host's available memory.

/// Below this kubelets evict pods.
pub const LIMIT_MIB: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct MemoryUse {
    pub free_mib: u64,
    /// The available share, from 0 to 1.
    pub share: f64,
}

impl MemoryUse {
    pub fn from_kib([all, free]: [u64; 2]) -> Self {
        Self {
            free_mib: free / 1024,
            share: crate::share([all, free]),
        }
    }
}
