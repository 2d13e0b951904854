//! Before all else: with expired certificates nothing can be asked, and nothing that is started works.

use super::RecoverOptions;
use crate::engine::{RunContext, StepFailure, groups};
use crate::ops::renew_certs::{self, RenewOptions};
use crate::ops::rotate_certs;
use futures::future::join_all;
use kopsrun_journal::EventSink;
use std::time::Duration;

/// A host that is off costs this once more. The assessment names it.
const CONNECT: Duration = Duration::from_secs(10);

pub(super) fn renew_options(hosts: Vec<String>) -> RenewOptions {
    RenewOptions {
        hosts,
        within: Some(0),
        is_best_effort: true,
        ..RenewOptions::default()
    }
}

impl RecoverOptions {
    /// The reachable hosts with a certificate that has expired and can be renewed. What keeps that from being known stops no recovery.
    ///
    /// # Errors
    /// A CA has expired. Whatever is restored would not work.
    pub(super) async fn find_expired_hosts(
        &self,
        cx: &RunContext,
    ) -> Result<Vec<String>, StepFailure> {
        let mut hosts = groups::planes_and_workers(&cx.site);
        hosts.extend(groups::etcd_hosts(&cx.site));
        let each = hosts
            .iter()
            .filter(|host| !self.fenced.contains(host))
            .map(async |host| {
                cx.site
                    .host_within(host, CONNECT)
                    .await?
                    .ok()
                    .map(|_| host.clone())
            });
        let options = renew_options(join_all(each).await.into_iter().flatten().collect());
        rotate_certs::refuse_expired_authority(&cx.site, &options.hosts).await?;
        Ok(
            match renew_certs::find_due_certificates(&cx.site, &options, Some(cx)).await {
                Ok(due) if due.hosts.is_empty() => Vec::new(),
                // All of them, so that a later try has the same options, and finishes this one.
                Ok(_) => options.hosts,
                Err(why) => {
                    cx.warn(None, format!("no certificate is renewed: {why}"));
                    Vec::new()
                }
            },
        )
    }
}
