//! Finds expired certificates. They are renewed first, because with them no component can be
//! queried, and none that is started works.

use super::RecoverOptions;
use crate::engine::{RunContext, StepFailure, groups};
use crate::ops::renew_certs::{self, RenewOptions};
use crate::ops::rotate_certs;
use futures::future::join_all;
use kopsrun_journal::EventSink;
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
    pub(super) async fn find_expired_hosts(
        &self,
        cx: &RunContext,
    ) -> Result<Vec<String>, StepFailure> {
        let mut hosts = groups::control_planes_and_workers(&cx.site);
        hosts.extend(groups::etcd_hosts(&cx.site));
        let connections =
            hosts
                .iter()
                .filter(|host| !self.fenced.contains(host))
                .map(async |host| {
                    cx.site
                        .host_within(host, CONNECT_LIMIT)
                        .await?
                        .ok()
                        .map(|_| host.clone())
                });
        let options = renew_options(join_all(connections).await.into_iter().flatten().collect());

        rotate_certs::refuse_expired_authority(&cx.site, &options.hosts).await?;
        Ok(
            match renew_certs::find_due_certificates(&cx.site, &options, Some(cx)).await {
                Ok(due) if due.hosts.is_empty() => Vec::new(),
                // Return all hosts, so that a later attempt has the same options and finishes an
                // interrupted renewal.
                Ok(_) => options.hosts,
                Err(why) => {
                    cx.warn(None, format!("no certificate is renewed: {why}"));
                    Vec::new()
                }
            },
        )
    }
}
