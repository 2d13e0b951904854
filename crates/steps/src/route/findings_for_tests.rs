//! Made-up findings for the tests of whole plans.

use super::RouteFindings;
use super::keepalived_peers::PeerChange;
use super::move_endpoint::EndpointMove;
use super::virtual_address::AddressHandOver;
use kopsrun_facts::api_route::endpoint_change::{EndpointChange, LeavingControlPlane};
use kopsrun_step_engine::test_cluster::TestCluster;
use std::sync::Arc;

impl RouteFindings {
    /// Returns findings in which kubeconfigs and keepalived name `leaving`, which also holds the
    /// virtual IP.
    pub fn for_test(cluster: &TestCluster, leaving: &str) -> Self {
        let cx = &cluster.cx;
        let leaving_node = LeavingControlPlane::with_all_addresses(leaving);
        Self {
            notes: Vec::new(),
            virtual_address: Some(Arc::new(AddressHandOver {
                leaving: leaving.to_owned(),
                clients: Vec::new(),
                cx: cx.clone(),
            })),
            endpoint: Some(Arc::new(EndpointMove {
                cx: cx.clone(),
                leaving: leaving.to_owned(),
                successor: None,
                change: EndpointChange {
                    old: leaving_node.names(&cx.site),
                    new: "10.0.0.1".to_owned(),
                },
            })),
            keepalived: Some(Arc::new(PeerChange::new(cx, Some(leaving_node), None))),
            ..Self::default()
        }
    }
}
