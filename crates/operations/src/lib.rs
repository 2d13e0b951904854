//! Cluster operations: gates, a pure plan from facts, steps that can be repeated and undone, and the engine for them.

pub mod backup;
pub mod certs;
pub mod checks;
pub mod cluster;
pub mod dashboard;
pub mod engine;
pub mod etcd;
mod machine;
pub mod node;
pub mod recovery;
mod saved_files;
pub mod tunnel;
pub mod wording;

use crate::etcd::upgrade as etcd_upgrade;
use crate::node::patch;
use certs::renew;
use cluster::apply;
use cluster::rebuild;
use engine::StepFailure;
use engine::cluster_site::ClusterSite;
use engine::report::{OperationReport, OperationStop};
use etcd::{recover, restore_etcd, start_all};
use kopsrun_journal::{RecordedRun, RunEnd};
use node::{add, remove, replace, upgrade};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Run an operation and record its end as `run_finished`. The error is one of the record itself.
pub async fn run<O>(
    operation: impl AsyncFnOnce(
        &ClusterSite,
        &O,
        &Arc<RecordedRun>,
        &CancellationToken,
    ) -> Result<OperationReport, OperationStop>,
    site: &ClusterSite,
    options: &O,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> std::io::Result<OperationReport> {
    let ended = match checks::run_identity::record(site, run).await {
        Ok(()) => operation(site, options, run, stop).await,
        Err(why) => Err(why.into()),
    };
    let report = engine::report::record(ended, run)?;
    match report.end {
        RunEnd::Done => node::copy_binary::clear(site, run),
        // Nothing was begun that could be gone on with.
        RunEnd::Refused => drop(std::fs::remove_dir_all(
            node::copy_binary::binary_cache_dir(run),
        )),
        _ => {}
    }
    Ok(report)
}

/// The commands whose runs [`resume`] continues.
pub const RESUMABLE: [&str; 13] = [
    apply::COMMAND,
    replace::COMMAND,
    restore_etcd::COMMAND,
    add::COMMAND,
    remove::REMOVE,
    remove::DRAIN,
    recover::COMMAND,
    start_all::COMMAND,
    renew::COMMAND,
    upgrade::COMMAND,
    patch::COMMAND,
    etcd_upgrade::COMMAND,
    rebuild::COMMAND,
];

/// Go on with a run that was reopened: the same look at the live cluster, the same steps, whatever is true is skipped.
///
/// The outer error is one of the record; the inner one says why this run can't be resumed.
pub async fn resume(
    site: &ClusterSite,
    run: &Arc<RecordedRun>,
    yes: bool,
    stop: &CancellationToken,
) -> std::io::Result<Result<OperationReport, StepFailure>> {
    let meta = run.meta();
    let command = meta.command.as_str();
    // What was confirmed once needn't be confirmed again.
    macro_rules! again {
        ($verb:ident, $options:ident $(.$part:ident)?) => {{
            let mut options: $verb::$options = match serde_json::from_value(meta.options.clone()) {
                Ok(options) => options,
                Err(error) => {
                    return Ok(Err(StepFailure::new(format!(
                        "the settings of run {} can't be read: {error}",
                        meta.id
                    ))));
                }
            };
            options$(.$part)?.yes |= yes;
            self::run($verb::run, site, &options, run, stop)
                .await
                .map(Ok)
        }};
    }
    match command {
        apply::COMMAND => again!(apply, ApplyOptions.rolling),
        replace::COMMAND => again!(replace, ReplaceOptions),
        restore_etcd::COMMAND => again!(restore_etcd, RestoreEtcdOptions),
        add::COMMAND => again!(add, AddOptions),
        remove::REMOVE | remove::DRAIN => again!(remove, RemoveOptions),
        recover::COMMAND => again!(recover, RecoverOptions),
        start_all::COMMAND => again!(start_all, ColdstartOptions),
        renew::COMMAND => again!(renew, RenewOptions),
        upgrade::COMMAND => again!(upgrade, UpgradeOptions.rolling),
        patch::COMMAND => again!(patch, PatchOptions.rolling),
        etcd_upgrade::COMMAND => again!(etcd_upgrade, EtcdUpgradeOptions),
        rebuild::COMMAND => again!(rebuild, RebuildOptions),
        _ => Ok(Err(StepFailure::new(format!(
            "a '{command}' run can't be resumed: run the command again, it skips completed steps"
        )))),
    }
}
