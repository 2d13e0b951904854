//! Tries an SSH login on all hosts concurrently. Nothing is run on them or copied to them.

use super::ask;
use crate::connection::LinkError;
use crate::step_engine::OperationError;
use crate::step_engine::cluster_site::{ClusterSite, LinkFailure};
use crate::step_engine::hint::list_texts;
use crate::step_engine::wording::count_of;
use futures::future::join_all;
use indexmap::IndexMap;
use std::mem::{Discriminant, discriminant};

/// The hosts that were tried, each with its error if the login failed. A host is tried only once,
/// so that the user isn't asked again about a host key that they refused.
#[derive(Default)]
pub(super) struct HostLogins(IndexMap<String, Option<LinkFailure>>);

impl HostLogins {
    pub(super) async fn try_new_hosts(&mut self, site: &ClusterSite) {
        let mut hosts: Vec<String> = site
            .inventory
            .hosts()
            .iter()
            .map(ToString::to_string)
            .collect();
        hosts.retain(|host| !self.0.contains_key(host));
        if hosts.is_empty() {
            return;
        }
        ask::show(&format!(
            "Connecting to {}\n",
            count_of(hosts.len(), "host")
        ));
        let results = join_all(hosts.iter().map(|host| site.host(host))).await;
        let errors = results.into_iter().map(Result::err);
        self.0.extend(hosts.into_iter().zip(errors));
    }

    pub(super) fn error(&self, host: &str) -> Option<&LinkFailure> {
        self.0.get(host)?.as_ref()
    }

    pub(super) fn has_any_login(&self) -> bool {
        self.0.values().any(Option::is_none)
    }

    /// Describes on how many hosts the login works. Returns `None` if no host was tried.
    pub(super) fn summary(&self) -> Option<String> {
        let reachable = self.0.values().filter(|error| error.is_none()).count();
        let tried = count_of(self.0.len(), "host");
        (!self.0.is_empty()).then(|| format!("login works on {reachable} of {tried}"))
    }

    /// Groups the failed hosts by cause. Each group has the error of its first host.
    pub(super) fn failures_by_cause(&self) -> Vec<(Vec<&str>, &LinkFailure)> {
        let mut causes: IndexMap<Option<Discriminant<LinkError>>, (Vec<&str>, &LinkFailure)> =
            IndexMap::new();
        for (host, error) in &self.0 {
            let Some(error) = error else { continue };
            let cause = match error {
                LinkFailure::Link(error) => Some(discriminant(error)),
                LinkFailure::Config(_) => None,
            };
            causes
                .entry(cause)
                .or_insert((Vec::new(), error))
                .0
                .push(host);
        }
        causes.into_values().collect()
    }
}

/// Returns the error's message, followed by its hints.
pub(super) fn explain(error: &LinkFailure) -> Vec<String> {
    let OperationError { message, hints } = error.clone().into();
    [vec![message], list_texts(&hints)].concat()
}
