//! Targets and contexts of a rollout, for the tests of whole plans.

use super::{NodeChange, RollingContext, RollingTarget};
use kopsrun_step_engine::groups;
use kopsrun_step_engine::test_cluster::TestCluster;
use std::sync::Arc;

pub fn make_target(cluster: &TestCluster, host: &str) -> RollingTarget {
    RollingTarget {
        name: host.to_owned(),
        host: host.to_owned(),
        is_node: true,
        is_control_plane: groups::is_member(&cluster.cx.site, host),
        ready: Default::default(),
    }
}

pub fn make_rollout(
    cluster: &TestCluster,
    command: &'static str,
    step_suffix: &str,
    change: Arc<dyn NodeChange>,
) -> Arc<RollingContext> {
    Arc::new(RollingContext {
        command,
        step_suffix: step_suffix.to_owned(),
        cx: cluster.cx.clone(),
        options: Default::default(),
        change,
        progress: Arc::default(),
    })
}
