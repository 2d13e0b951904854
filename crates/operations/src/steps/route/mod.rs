//! The steps that move clients from one API server to another.

pub(crate) mod balancers;
mod collect_facts;
#[cfg(test)]
mod findings_for_tests;
mod keepalived_peers;
pub(crate) mod move_endpoint;
mod virtual_address;

pub(crate) use collect_facts::observe;

use crate::engine::PlanPart;
use std::sync::Arc;

const STEP_FILE: &str = "api-route.yml";

/// What names a control-plane node that leaves. Empty for a worker.
#[derive(Default)]
pub(crate) struct RouteFindings {
    /// What people have to change themselves.
    notes: Vec<String>,
    virtual_address: Option<Arc<virtual_address::AddressHandOver>>,
    endpoint: Option<Arc<move_endpoint::EndpointMove>>,
    keepalived: Option<Arc<keepalived_peers::PeerChange>>,
}

impl RouteFindings {
    /// Before the node leaves.
    pub(crate) fn move_clients(&self) -> PlanPart {
        PlanPart::from_notes(self.notes.clone())
            .ends_with(self.virtual_address.as_ref().map(virtual_address::step))
            .ends_with(self.endpoint.as_ref().map(move_endpoint::step))
    }

    /// After it has left for good.
    pub(crate) fn update_keepalived(&self) -> PlanPart {
        PlanPart::from_steps(self.keepalived.as_ref().map(keepalived_peers::step))
    }
}
