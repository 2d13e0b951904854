//! One file a step. What was started stays started: it is where it belongs.

mod control_plane;
mod kubelets;
mod start;

use super::ColdstartContext;
use crate::engine::SharedStep;
use std::sync::Arc;

pub(super) fn steps(startup: &Arc<ColdstartContext>) -> Vec<SharedStep> {
    [start::step(), control_plane::step(), kubelets::step()]
        .map(|step| step.point_of_no_return().bind_context(startup))
        .into()
}
