//! Finds expired certificates. They are renewed first, because with them no component can be
//! queried, and none that is started works.

use super::RecoverOptions;
use crate::renew_certs::{self, RenewOptions};
use crate::rotate_certs;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::{RunContext, groups};
use std::time::Duration;

/// The time limit for connecting to a host. A powered-off host delays the recovery by this much. It
/// is reported later, by the assessment.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);

pub(super) fn renew_options(hosts: Vec<String>) -> RenewOptions {
    RenewOptions {
        hosts,
        within: Some(0),
        is_best_effort: true,
        ..RenewOptions::default()
    }
}

impl RecoverOptions {
    /// Returns all reachable hosts if one of them has an expired certificate that can be renewed,
    /// and no host otherwise. A failure to find that out is only a warning.
    ///
    /// # Errors
    /// A CA has expired, so a restored cluster would not work.
    pub(super) fn find_expired_hosts(
        &self,
        cx: &RunContext,
        state: &ClusterState,
    ) -> PlanResult<Vec<String>> {
        let mut hosts = groups::control_planes_and_workers(&cx.site);
        hosts.extend(groups::etcd_hosts(&cx.site));
        hosts.retain(|host| !self.fenced.contains(host));
        let reachable = collect_all(hosts.iter().map(|host| {
            let is_reachable = state.host(host).is_reachable_within(CONNECT_LIMIT)?;
            Ok(is_reachable.then(|| host.clone()))
        }))?;
        let options = renew_options(reachable.into_iter().flatten().collect());

        rotate_certs::refuse_expired_authority(&cx.site, &options.hosts, state)?;
        let due = renew_certs::find_due_certificates(&cx.site, &options, Some(cx), state);
        Ok(match due.attempt()? {
            Ok(due) if due.hosts.is_empty() => Vec::new(),
            // Return all hosts, so that a later attempt has the same options and finishes an
            // interrupted renewal.
            Ok(_) => options.hosts,
            Err(why) => {
                state.warn(None, format!("no certificate is renewed: {why}"));
                Vec::new()
            }
        })
    }
}
