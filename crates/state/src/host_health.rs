//! The facts about the health of hosts, and of the programs on them.

use super::{ClusterHost, ClusterState, PlanResult};
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_facts::control_plane;
use kopsrun_facts::etcd::stored_learners::list_stored_learners;
use kopsrun_facts::machine_readings::{AccessFault, MachineReadings};
use kopsrun_facts::node::api;
use kopsrun_facts::template::diff;
use kopsrun_facts::unrecorded::UnrecordedFailure;
use kopsrun_step_engine::WaitControl;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time for which a control plane is watched. A slow host needs seconds for each probe.
const WATCH_LIMIT: Duration = Duration::from_secs(12);

impl<'a> ClusterHost<'a> {
    /// Returns why no task runs on the host, or `None` if tasks run. Unlike
    /// [`Self::require_reachable`], it also runs a task, and says whether the inventory, the login
    /// or sudo is at fault.
    pub fn access_fault(self) -> PlanResult<Option<&'a AccessFault>> {
        self.observe_by_name(&["access_fault"], async |reader, host| {
            Ok(AccessFault::find(&reader.site, host).await)
        })
        .map(Option::as_ref)
    }

    /// Returns the state of clock, disks, memory and units. Ask for it after [`Self::access_fault`]:
    /// the first task copies the agent, and is too slow to measure a clock.
    pub fn readings(self) -> PlanResult<&'a MachineReadings> {
        self.observe(&["readings"], async |remote| {
            MachineReadings::read(remote).await
        })
    }

    /// Watches the control plane for some seconds. Returns why it doesn't stay up, or `None` if it
    /// does. A single look, as in [`Self::control_plane_fault`], can miss a program that keeps
    /// crashing.
    pub fn why_unstable(self) -> PlanResult<Option<&'a str>> {
        let fault = self.observe_by_name(&["why_unstable"], async |reader, host| {
            let site = &reader.site;
            let watch = control_plane::find_unstable(site, host, WATCH_LIMIT, WaitControl::SILENT);
            Ok(watch.await?.map(UnrecordedFailure::new))
        })?;
        Ok(fault.as_ref().map(|fault| fault.why.message.as_str()))
    }

    /// Probes the API server once more, after [`Self::is_api_server_ready`] has returned false.
    /// Returns why it is not ready, or `None` if it is ready now.
    pub fn why_api_server_unready(self) -> PlanResult<Option<&'a str>> {
        let fault = self.observe_by_name(&["why_api_server_unready"], async |reader, host| {
            let readiness = api::readiness(&reader.site, host).await;
            Ok(readiness.err().map(UnrecordedFailure::new))
        })?;
        Ok(fault.as_ref().map(|fault| fault.why.message.as_str()))
    }

    /// Returns true if an API server is ready at the address that the kubelet uses.
    pub fn has_working_route(self) -> PlanResult<bool> {
        self.route()?;
        self.observe_by_name(&["has_working_route"], async |reader, host| {
            let route = reader.state.host(host).route()?;
            // Ask twice: an API server that waits two seconds for etcd says "not ready" once,
            // although the route to it works.
            Ok(route.answers(&reader.site).await || route.answers(&reader.site).await)
        })
        .copied()
    }

    /// Returns the IDs of the members that the host's etcd database has as learners. `settings` are
    /// those of the host's member.
    pub fn stored_learners(self, settings: &EtcdSettings) -> PlanResult<&'a [u64]> {
        let settings = settings.clone();
        self.observe(&["stored_learners"], async move |remote| {
            list_stored_learners(remote, &settings).await
        })
        .map(Vec::as_slice)
    }
}

/// A node that differs from every other node of its role.
#[derive(Debug, Serialize, Deserialize)]
pub struct OddNodeSummary {
    pub host: String,
    /// The host with which it was compared.
    pub peer: String,
    /// The names of the first differences, without their values.
    pub differences: String,
}

impl ClusterState {
    /// Compares the Ready nodes of all hosts other than `skipped`. Only the result is kept, because
    /// the files and packages of thousands of nodes don't fit into memory.
    pub fn odd_nodes(&self, skipped: &[String]) -> PlanResult<&[OddNodeSummary]> {
        self.nodes()?;
        let key = format!("without {skipped:?}");
        let skipped = skipped.to_vec();

        self.observe(&["odd_nodes", &key], async move |reader| {
            let inventory = reader.site.inventory.hosts();
            let mut hosts: Vec<&str> = inventory.iter().map(|host| &**host).collect();
            hosts.retain(|host| !skipped.iter().any(|other| other == host));

            let odd = diff::find_odd_nodes(&reader.site, &hosts, reader.state.nodes()?).await;
            let summarize = |odd: diff::OddNode| OddNodeSummary {
                differences: diff::summarize_differences(&odd.differences),
                host: odd.host,
                peer: odd.peer,
            };
            Ok(odd.into_iter().map(summarize).collect())
        })
        .map(Vec::as_slice)
    }
}
