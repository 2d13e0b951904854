//! Reports for operators, such as `status`, `doctor` and `certs check`. They change no host.

#![warn(clippy::too_many_lines)]

pub mod check_certs;
pub mod cluster_status;
pub mod discover;
pub mod discover_expired;
pub mod doctor;
pub mod etcd_status;
pub mod finding;
pub mod list_certs;
pub mod recorded_plans;
pub mod secrets_status;

use kopsrun_facts::addresses;
use kopsrun_journal::{RecordedRun, RunMeta};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, RunContext, RunMode};
use std::fmt::Display;
use std::sync::Arc;
use tempfile::TempDir;

/// Finds the hosts' addresses in the cluster. A recording has them already.
async fn observe_addresses(site: &ClusterSite) {
    if site.recording.is_none() {
        addresses::observe(site, None).await;
    }
}

/// The run in which a report makes plans. It leaves no record.
struct ReportRun {
    cx: RunContext,
    _records: TempDir,
}

impl ReportRun {
    async fn start(site: &ClusterSite) -> Result<Self, OperationError> {
        let describe = |why: &dyn Display| {
            OperationError::new(format!("a temporary directory can't be written: {why}"))
        };
        let records = tempfile::tempdir().map_err(|why| describe(&why))?;
        let meta = RunMeta::new("doctor", &[], Vec::new());
        let run = RecordedRun::create(records.path(), meta, None).map_err(|why| describe(&why))?;

        let cx = RunContext::new(
            site.clone(),
            Arc::new(run),
            RunMode::default(),
            Default::default(),
        );
        // The site of a new run would wait for a dead host again for each fact.
        let cx = cx.with_site(cx.site.for_report()).for_preview();
        observe_addresses(&cx.site).await;
        Ok(Self {
            cx,
            _records: records,
        })
    }
}
