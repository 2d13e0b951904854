//! The steps of a drain or removal, one in each file. `plan` chooses among them.

pub(super) mod cordon;
pub(super) mod delete_node;
pub(super) mod evict_pods;
pub(super) mod forget_pods;
pub(super) mod gate;
pub(super) mod reset;
pub(super) mod stop_kubelet;
pub(super) mod volumes;
