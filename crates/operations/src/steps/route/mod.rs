//! The steps that move clients from one API server to another.

pub(crate) mod balancers;
pub(crate) mod keepalived_peers;
pub(crate) mod move_endpoint;
pub(crate) mod virtual_address;

const STEP_FILE: &str = "api-route.yml";
