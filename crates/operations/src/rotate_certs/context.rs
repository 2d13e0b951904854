//! The state that all steps of a rotation share.

use super::key_store::KeyStore;
use super::new_keys::SuppliedAuthority;
use super::phase::{FileOwner, KeySuccession};
use super::{RotateCertsOptions, RotationGoal};
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_facts::certs::rotation::RotationRecord;
use kopsrun_state::{ClusterState, PlanResult, StateReader};
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::{OperationError, RunContext};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

pub(super) struct RotationState {
    pub(super) record: RotationRecord,
    pub(super) store: KeyStore,
}

/// The context of a rotation. It keeps no etcd or Kubernetes client, because their certificates
/// change during the run.
pub(super) struct RotateContext {
    pub(super) cx: RunContext,
    pub(super) options: RotateCertsOptions,
    pub(super) supplied: Option<SuppliedAuthority>,
    /// The control-plane and etcd hosts, in the order in which they are changed.
    pub(super) servers: Vec<String>,
    pub(super) workers: Vec<String>,
    /// A map from each host to the name of its node.
    pub(super) nodes: BTreeMap<String, String>,
    pub(super) has_kubernetes: bool,
    /// See [`FileOwner::api_names`].
    pub(super) api_names: Vec<String>,
    /// See [`FileOwner::hosts_by_name`].
    pub(super) hosts_by_name: BTreeMap<String, String>,
    /// True if a CA has expired, and etcd or the Kubernetes API can't be used.
    pub(super) is_cluster_down: bool,
    pub(super) state: Mutex<Arc<RotationState>>,
    /// The result text of the check that the ports reject the dropped keys.
    pub(super) proof: OnceLock<String>,
}

impl RotateContext {
    pub(super) fn state(&self) -> Arc<RotationState> {
        Arc::clone(&self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn set_state(&self, state: RotationState) {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(state);
    }

    pub(super) fn list_changes<'a>(&self, state: &'a RotationState) -> Vec<KeySuccession<'a>> {
        let is_back = self.options.goal == RotationGoal::Back;
        state
            .record
            .keys
            .iter()
            .map(|key| KeySuccession { key, is_back })
            .collect()
    }

    pub(super) fn list_hosts(&self) -> impl Iterator<Item = &String> {
        self.servers.iter().chain(&self.workers)
    }

    pub(super) fn identify_host<'a>(&'a self, host: &'a str) -> FileOwner<'a> {
        let roles = self.cx.site.roles()(host);
        FileOwner {
            api_names: &self.api_names,
            hosts_by_name: &self.hosts_by_name,
            names: [host, self.nodes.get(host).map_or(host, String::as_str)],
            roles,
        }
    }

    /// Applies a rule of the plan to the cluster as it is now, through new clients.
    pub(super) async fn decide_now<T>(
        &self,
        rule: impl Fn(&ClusterState) -> PlanResult<T>,
    ) -> Result<T, OperationError> {
        let mut reader = StateReader::new(&self.cx.with_new_clients());
        Ok(reader.decide(rule).await?)
    }

    pub(super) async fn read_host(&self, host: &str) -> Result<HostCredentials, OperationError> {
        Box::pin(HostCredentials::read(&self.cx.site, host)).await
    }

    pub(super) async fn read_servers(&self) -> Result<Vec<HostCredentials>, OperationError> {
        try_join_hosts(
            self.servers
                .iter()
                .map(|host| self.read_host(host))
                .collect(),
        )
        .await
    }
}
