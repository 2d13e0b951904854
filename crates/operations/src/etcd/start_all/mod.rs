//! Start the members of a stopped etcd together: none of them serves before there is a majority, so one after the other
//! would wait for ever.

mod collect_facts;
mod steps;

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::tagged_playbook::StepFileRun;
use crate::etcd::restore_etcd::member_host::RestoreHost;
use crate::etcd::{separate_planes, status};
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_journal::{EventSink, MessageLevel, RecordedRun, RunEnd, RunEvent};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "etcd coldstart";
const STEP_FILE: &str = "restore-etcd.yml";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ColdstartOptions {
    /// Show the plan and change nothing.
    pub plan_only: bool,
    /// Don't ask before the first change.
    pub yes: bool,
}

/// Start, or go on with a start that was interrupted.
pub async fn run(
    site: &ClusterSite,
    options: &ColdstartOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let (hosts, mut notes) = collect_facts::hosts_with_data(site).await?;
    let (planes, unreached) = separate_planes::connect(site).await;
    notes.extend(
        unreached
            .iter()
            .map(|name| format!("control-plane node {name} is unreachable and is left out")),
    );
    let names: Vec<String> = hosts.iter().map(|host| host.remote.name.clone()).collect();
    notes.insert(
        0,
        format!("hosts with this cluster's etcd data: {}", names.join(", ")),
    );
    let work = Arc::new(ColdstartContext {
        site: site.clone(),
        run: Arc::clone(run),
        hosts,
        planes,
        stop: stop.clone(),
    });
    let part = PlanPart::new(notes, steps::steps(&work));
    let title = "Start all etcd members together".to_owned();
    let manner = RunManner {
        plan_only: options.plan_only,
        yes: options.yes,
    };
    let ended = driver::plan_confirm_run(site, run, title, part, manner, stop).await?;
    let done = match ended.end {
        RunEnd::Done => work.describe_voters().await.unwrap_or_default(),
        _ => String::new(),
    };
    Ok(driver::report(
        run,
        ended,
        (done, Vec::new()),
        "no data was changed",
    ))
}

struct ColdstartContext {
    site: ClusterSite,
    run: Arc<RecordedRun>,
    hosts: Vec<RestoreHost>,
    /// Control-plane nodes without a member.
    planes: Vec<RemoteHost>,
    stop: CancellationToken,
}

impl ColdstartContext {
    fn step_file(&self) -> StepFileRun<'_> {
        StepFileRun {
            site: &self.site,
            run: &self.run,
            file: STEP_FILE,
        }
    }

    async fn parts(&self, part: &str) -> Result<(), StepFailure> {
        let parts = self.step_file();
        let all = self.hosts.iter();
        let all = all.map(|host| parts.run(&host.remote.name, part, host.service.vars()));
        join_all(all).await.into_iter().collect()
    }

    async fn describe_voters(&self) -> Option<String> {
        let (etcd, _) = status::open(&self.site).await.ok()?;
        let view = etcd.cluster_view().await.ok()?;
        for seen in view.members.iter().filter(|seen| !seen.healthy()) {
            self.run.emit(RunEvent::Note {
                level: MessageLevel::Warning,
                text: format!("{} is not healthy", seen.member.label()),
                host: None,
            });
        }
        let voters = view.voters();
        Some(format!(
            "{} of {} voters are healthy, {} more may fail",
            voters.healthy,
            voters.total,
            voters.tolerance()
        ))
    }
}
