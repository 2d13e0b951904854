//! The fact about the decrypted contents of a backup set.

use super::{ClusterState, PlanResult};
use kopsrun_tools::backup::unpacked_set::UnpackedSet;
use std::sync::Arc;

impl ClusterState {
    /// Returns the snapshot of the set `name`, and the files of its control-plane node `node`.
    pub fn unpacked_set(&self, name: &str, node: &str) -> PlanResult<&Arc<UnpackedSet>> {
        self.backup_set(name)?;
        let key = ["unpacked_set", name, node];
        let name = name.to_owned();
        let node = node.to_owned();
        self.observe_secret(&key, async move |reader| {
            let set = reader.state.backup_set(&name)?.clone();
            let keys = reader.site.backup_keys.clone();
            Ok(Arc::new(UnpackedSet::open(set, node, keys).await?))
        })
    }
}
