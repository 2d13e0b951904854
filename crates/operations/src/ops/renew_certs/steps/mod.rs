//! One file a step.

pub(super) mod renew_node;
pub(super) mod verify;
