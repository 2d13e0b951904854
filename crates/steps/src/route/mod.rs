//! The steps that move clients from one API server to another.

pub mod balancers;
mod decide;
#[cfg(any(test, feature = "test-support"))]
mod findings_for_tests;
pub(crate) mod keepalived_peers;
mod lend_address;
pub mod move_endpoint;
mod virtual_address;

pub(crate) use decide::choose_endpoint;
pub use decide::{check_movable_clients, decide};
pub use lend_address::{lend_address, reclaim_address, select_kube_vip};

use kopsrun_step_engine::PlanPart;
use kopsrun_step_engine::RunContext;
use std::sync::Arc;

const STEP_FILE: &str = "api-route.yml";

/// The clients that must be updated when a control-plane node leaves or joins. Empty for a worker.
#[derive(Default)]
pub struct RouteFindings {
    /// Notes on what the operator must change by hand.
    notes: Vec<String>,
    virtual_address: Option<Arc<virtual_address::AddressHandOver>>,
    endpoint: Option<Arc<move_endpoint::EndpointMove>>,
    keepalived: Option<Arc<keepalived_peers::PeerChange>>,
    /// True if another control-plane node runs keepalived.
    has_keepalived: bool,
}

impl RouteFindings {
    /// Returns the steps that move clients off the node. They must run before it leaves.
    pub fn move_clients(&self) -> PlanPart {
        PlanPart::from_notes(self.notes.clone())
            .ends_with(self.virtual_address.as_ref().map(virtual_address::step))
            .ends_with(self.endpoint.as_ref().map(move_endpoint::step))
    }

    /// Returns the step that starts keepalived on a new control-plane node. It must run after the
    /// node has joined, and after [`Self::update_keepalived`].
    pub fn start_keepalived(&self, cx: &RunContext, host: &str) -> PlanPart {
        if !self.has_keepalived {
            return PlanPart::default();
        }
        let holder = virtual_address::NewHolder {
            cx: cx.clone(),
            host: host.to_owned(),
        };
        PlanPart::from_steps([virtual_address::NewHolder::step(&Arc::new(holder))])
    }

    /// Returns the step that updates the keepalived peers. It must run after a node has left for
    /// good, or has joined.
    pub fn update_keepalived(&self) -> PlanPart {
        PlanPart::from_steps(self.keepalived.as_ref().map(keepalived_peers::step))
    }
}
