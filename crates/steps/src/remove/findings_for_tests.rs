//! Made-up findings for the tests of whole plans.

use super::{RemoveContext, RemoveFacts, RemoveFindings, RemoveOptions};
use crate::route::RouteFindings;
use kopsrun_step_engine::test_cluster::TestCluster;
use std::sync::Arc;

impl RemoveFacts {
    /// Returns the facts of a Ready worker node with three pods.
    pub fn for_test(node: &str) -> Self {
        Self {
            node: node.to_owned(),
            there: true,
            ready: "True".to_owned(),
            in_inventory: true,
            evict: 3,
            ..Self::default()
        }
    }
}

impl RemoveFindings {
    pub fn for_test(cluster: &TestCluster, facts: RemoveFacts, options: RemoveOptions) -> Self {
        let context = RemoveContext {
            cx: cluster.cx.clone(),
            drain: options.drain.clone(),
            host: facts.node.clone(),
            node: facts.node.clone(),
            has_machine: false,
            is_retired: false,
            keeps_last_copies: false,
            has_successor: false,
            is_server: facts.is_control_plane,
            own_units: Vec::new(),
            member_id: facts.membership.is_some().then_some(3),
            mark: String::new(),
        };
        let routes = if facts.takes_address_away(&options) {
            RouteFindings::for_test(cluster, &facts.node)
        } else {
            RouteFindings::default()
        };

        Self {
            facts,
            options,
            notes: Vec::new(),
            context: Arc::new(context),
            for_events: None,
            fence: None,
            routes,
        }
    }
}
