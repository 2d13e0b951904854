//! The only access to the variables and addresses of a host.

use crate::cluster_site::ClusterSite;
use crate::host_addresses::{HostAddresses, ObservedAddress};
use crate::variables::{self, UnreadVariable, Variable, VariableType};
use crate::{OperationError, groups};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// Returns the rendered value of a variable, given the host's name and the variable's name. Fails
/// if its template can't be rendered.
pub type RenderVariable = dyn Fn(&str, &str) -> Result<Option<Json>, OperationError> + Send + Sync;

type AddressesByHost = BTreeMap<String, Result<HostAddresses, OperationError>>;

/// The variables of one inventory. Clones share what has been read.
#[derive(Clone)]
pub struct HostVariables {
    render: Arc<RenderVariable>,
    /// The addresses in the inventory. They are cached, because matching hosts with nodes reads
    /// them many times.
    declared: Arc<Mutex<AddressesByHost>>,
    observed: Arc<Mutex<BTreeMap<String, ObservedAddress>>>,
    /// The results of [`ClusterSite::list_cluster_values`], by the name of the variable.
    cluster_values: Arc<Mutex<BTreeMap<String, Vec<Json>>>>,
    /// The result of the search for misspelt names, which reads the variables of every host.
    pub unread: Arc<OnceLock<Vec<UnreadVariable>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl HostVariables {
    pub fn new(render: Arc<RenderVariable>) -> Self {
        Self {
            render,
            declared: Arc::default(),
            observed: Arc::default(),
            cluster_values: Arc::default(),
            unread: Arc::default(),
        }
    }

    /// Returns the variables for another inventory of the same cluster. The addresses that were
    /// read from the cluster are kept.
    pub(super) fn with_source(&self, render: Arc<RenderVariable>) -> Self {
        Self {
            observed: Arc::clone(&self.observed),
            ..Self::new(render)
        }
    }
}

impl ClusterSite {
    /// Returns a variable of a host, or `None` if it is unset.
    ///
    /// # Errors
    /// Fails if the variable's template can't be rendered, or if its value has another type.
    pub fn variable<T: VariableType>(
        &self,
        host: &str,
        variable: Variable<T>,
    ) -> Result<Option<T>, OperationError> {
        let value = (self.variables.render)(host, variable.name())?;
        variable.parse(value).map_err(|why| OperationError {
            message: format!("{host}: {}", why.message),
            ..why
        })
    }

    /// Returns the different values of a variable that counts for the whole cluster, whichever host
    /// has it. The hosts are searched only once, because a rollout asks before each node.
    ///
    /// # Errors
    /// Fails if the variable's template can't be rendered for some host.
    pub fn list_cluster_values(
        &self,
        variable: Variable<Json>,
    ) -> Result<Vec<Json>, OperationError> {
        let mut known = lock(&self.variables.cluster_values);
        if let Some(values) = known.get(variable.name()) {
            return Ok(values.clone());
        }

        let mut values = Vec::new();
        for host in self.inventory.hosts() {
            if let Some(value) = self.variable(&host, variable)?
                && !values.contains(&value)
            {
                values.push(value);
            }
        }
        known.insert(variable.name().to_owned(), values.clone());
        Ok(values)
    }

    /// Returns the directory of the inventory file that names the host, or an empty string if no
    /// file does.
    pub fn inventory_dir(&self, host: &str) -> String {
        // The inventory loader sets this variable, so it is not a template and cannot fail.
        let dir = self.variable(host, variables::INVENTORY_DIR);
        dir.unwrap_or_default().unwrap_or_default()
    }

    /// Returns the addresses of a host that the inventory declares.
    pub fn declared_addresses(&self, host: &str) -> Result<HostAddresses, OperationError> {
        let mut declared = lock(&self.variables.declared);
        let entry = declared.entry(host.to_owned());
        entry
            .or_insert_with(|| HostAddresses::read(host, |variable| self.variable(host, variable)))
            .clone()
    }

    /// Returns the addresses of a host: those in the inventory or, if it has no cluster address
    /// there, also the one that was read from the cluster.
    ///
    /// If the addresses can't be rendered, the result has only the host's name. Nothing is done to
    /// such a host: [`Self::host`] fails for it, and [`Self::check_addresses`] refuses the whole
    /// inventory if the host runs etcd or the control plane.
    pub fn addresses(&self, host: &str) -> HostAddresses {
        let mut addresses = self
            .declared_addresses(host)
            .unwrap_or_else(|_| HostAddresses {
                host: host.to_owned(),
                ..HostAddresses::default()
            });
        if !addresses.has_cluster_address()
            && let Some(observed) = lock(&self.variables.observed).get(host)
        {
            addresses.ip = observed.current.map(|ip| ip.to_string());
            addresses.of_node = observed.of_node.map(|ip| ip.to_string());
        }
        addresses
    }

    /// Checks the addresses of the hosts that run etcd or the control plane.
    ///
    /// # Errors
    /// Fails if one of them can't be rendered.
    pub fn check_addresses(&self) -> Result<(), OperationError> {
        let mut servers = groups::servers(self).into_iter();
        servers.try_for_each(|host| self.declared_addresses(&host).map(drop))
    }

    /// Returns what [`Self::record_address`] has stored for the host.
    pub fn observed_address(&self, host: &str) -> ObservedAddress {
        let observed = lock(&self.variables.observed);
        observed.get(host).copied().unwrap_or_default()
    }

    /// Stores the addresses that were read from the cluster. A value that is unknown now keeps its
    /// last known state, because a replacement deletes the Node while its address is still needed.
    pub fn record_address(&self, host: &str, new: ObservedAddress) {
        let mut observed = lock(&self.variables.observed);
        let known = observed.entry(host.to_owned()).or_default();
        known.current = new.current.or(known.current);
        known.of_node = new.of_node.or(known.of_node);
    }
}
