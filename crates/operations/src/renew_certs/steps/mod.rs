//! The steps of a renewal, one in each file.

pub(super) mod renew_node;
pub(super) mod verify;
