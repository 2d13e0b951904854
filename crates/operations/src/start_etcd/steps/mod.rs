//! The steps of `start etcd`, one per file. None is undone, because everything that they start is
//! meant to run.

mod control_plane;
mod kubelets;
mod start;

use super::StartEtcdContext;
use kopsrun_step_engine::SharedStep;
use std::sync::Arc;

pub(super) fn steps(startup: &Arc<StartEtcdContext>) -> Vec<SharedStep> {
    [start::step(), control_plane::step(), kubelets::step()]
        .map(|step| step.point_of_no_return().bind_context(startup))
        .into()
}
