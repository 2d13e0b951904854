//! Start the members of a stopped etcd together: none of them serves before there is a majority, so one after the other
//! would wait for ever.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::locks;
use crate::engine::poll::poll_until;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::StepFileRun;
use crate::engine::{StepCheck, StepFailure};
use crate::etcd::etcd_service::no_kubelet;
use crate::etcd::restore_etcd::detect_quorum;
use crate::etcd::restore_etcd::member_host::{self, RestoreHost};
use crate::etcd::status;
use crate::etcd::stored_data;
use crate::node::replace::{DataDirState, GROUP};
use futures::future::{join_all, try_join_all};
use kopsrun_cluster::etcd::quorum::quorum;
use kopsrun_journal::{EventSink, MessageLevel, RecordedRun, RunEnd, RunEvent};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "etcd coldstart";
const STEP_FILE: &str = "restore-etcd.yml";
/// How long the members may take to find each other.
const FORMING: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(1);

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
    let (hosts, mut notes) = hosts_with_data(site).await?;
    let names: Vec<String> = hosts.iter().map(|host| host.remote.name.clone()).collect();
    notes.insert(
        0,
        format!("data of one cluster are on {}", names.join(", ")),
    );
    let work = Arc::new(ColdstartContext {
        site: site.clone(),
        run: Arc::clone(run),
        hosts,
        stop: stop.clone(),
    });
    // What was started stays started: it is where it belongs.
    let steps = [
        StepDefinition::new(
            "start",
            ColdstartContext::check_started,
            ColdstartContext::start,
        )
        .title("Start all members together")
        .sentence("start etcd on all of them, now and at boot, until a majority serves"),
        StepDefinition::new(
            "control-plane",
            ColdstartContext::check_control_plane,
            ColdstartContext::start_control_plane,
        )
        .title("Start the control plane")
        .sentence("start what should run and doesn't, until every API server is ready"),
    ];
    let part = PlanPart::new(
        notes,
        steps
            .map(|step| step.point_of_no_return().bind_context(&work))
            .into(),
    );
    let title = "Start all members of etcd together".to_owned();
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
        "no data were changed",
    ))
}

/// Hosts with data of the cluster, and what a person should know. Refused where a majority can't come of them.
async fn hosts_with_data(
    site: &ClusterSite,
) -> Result<(Vec<RestoreHost>, Vec<String>), StepFailure> {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    let connected = join_all(group.iter().map(|name| site.host(name))).await;
    let (mut hosts, mut notes) = (Vec::new(), Vec::new());
    for (name, result) in group.iter().zip(connected) {
        let remote = match result {
            Ok(remote) => remote,
            Err(why) => {
                notes.push(format!(
                    "{name} can't be reached, and is left out: {}",
                    StepFailure::from(why).message
                ));
                continue;
            }
        };
        let Some(host) = stored_data::member_host(&remote).await? else {
            notes.push(format!("{name} has no settings of etcd, and is left out"));
            continue;
        };
        match host.data {
            Some(DataDirState::Of(_)) if !host.machine.can_run => return Err(no_kubelet(name)),
            Some(DataDirState::Of(_)) => hosts.push(host),
            _ => notes.push(format!(
                "{name} has no data of etcd: it would begin a cluster of its own, and is left out"
            )),
        }
    }
    let remotes: Vec<_> = hosts.iter().map(|host| host.remote.clone()).collect();
    let census = detect_quorum::majority(&remotes).await;
    let voters = match census.quorum {
        Some(majority) => majority.voters,
        None => stored_data::voters(site, &census.members, hosts.first()).await,
    };
    check_hosts(&hosts, voters)?;
    Ok((hosts, notes))
}

fn check_hosts(hosts: &[RestoreHost], all: usize) -> Result<(), StepFailure> {
    let clusters: Vec<(String, u64)> = hosts
        .iter()
        .filter_map(|host| match host.data {
            Some(DataDirState::Of(identity)) => Some((host.remote.name.clone(), identity.cluster)),
            _ => None,
        })
        .collect();
    check_majority(&clusters, all)
}

/// Pure: enough hosts, of one cluster.
fn check_majority(clusters: &[(String, u64)], all: usize) -> Result<(), StepFailure> {
    if let Some((first, id)) = clusters.first()
        && let Some((host, other)) = clusters.iter().find(|(_, other)| other != id)
    {
        return Err(StepFailure::new(format!(
            "the data of {first} are of the cluster {id:x}, those of {host} of {other:x}: they never form one"
        )));
    }
    match clusters.len() >= quorum(all) {
        true => Ok(()),
        false => Err(StepFailure::new(format!(
            "{} of {all} hosts of the members have data of etcd and can be reached; {} are needed",
            clusters.len(),
            quorum(all)
        ))
        .hint("bring the others back; or, when they are lost: kopsrun etcd recover")),
    }
}

struct ColdstartContext {
    site: ClusterSite,
    run: Arc<RecordedRun>,
    hosts: Vec<RestoreHost>,
    stop: CancellationToken,
}

impl ColdstartContext {
    async fn parts(&self, part: &str) -> Result<(), StepFailure> {
        let parts = StepFileRun {
            site: &self.site,
            run: &self.run,
            file: STEP_FILE,
        };
        let all = self.hosts.iter();
        let all = all.map(|host| parts.run(&host.remote.name, part, host.service.vars()));
        join_all(all).await.into_iter().collect()
    }

    /// Why it doesn't serve yet; none: all that were started do.
    async fn why_not_formed(&self) -> Option<String> {
        let view = match status::open(&self.site).await {
            Ok((etcd, _)) => match etcd.cluster_view().await {
                Ok(view) => view,
                Err(error) => return Some(error.to_string()),
            },
            Err(why) => return Some(why.message),
        };
        let voters = view.voters();
        if view.stale || view.leader.is_none() || !voters.has_quorum() {
            return Some(format!(
                "{} of {} members serve, {} are needed",
                voters.healthy,
                voters.total,
                voters.quorum()
            ));
        }
        let started = |urls: Vec<String>| {
            let mut seen = view.members.iter();
            seen.find(|s| s.member.peer_urls.iter().any(|url| urls.contains(url)))
                .is_none_or(|s| s.healthy() || s.member.learner)
        };
        let late = self
            .hosts
            .iter()
            .find(|host| !started(host.settings.peer_urls()))?;
        Some(format!("{} doesn't serve yet", late.remote.name))
    }

    async fn check_started(&self) -> Result<StepCheck, StepFailure> {
        let running = try_join_all(self.hosts.iter().map(RestoreHost::running_processes)).await?;
        if running.iter().any(|running| !running.etcd) {
            return Ok(StepCheck::Needed);
        }
        Ok(match self.why_not_formed().await {
            None => StepCheck::Done(format!("{} members serve", self.hosts.len())),
            Some(_) => StepCheck::Needed,
        })
    }

    async fn start(&self) -> Result<(), StepFailure> {
        self.parts("start").await?;
        let look = async || {
            let Some(why) = self.why_not_formed().await else {
                return Ok(Ok(()));
            };
            self.run.emit(RunEvent::Progress {
                step: Some("start".to_owned()),
                text: why.clone(),
                done: None,
                total: None,
            });
            Ok(Err(why))
        };
        let late = |why| {
            StepFailure::new(format!(
                "the cluster doesn't form within {} s: {why}",
                FORMING.as_secs()
            ))
            .hint(self.hosts.first().map_or("", |host| host.service.advice()))
            .hint("when data are lost: kopsrun etcd recover")
        };
        poll_until(look, (PAUSE, FORMING), &self.stop, late).await
    }

    async fn check_control_plane(&self) -> Result<StepCheck, StepFailure> {
        member_host::check_control_plane(&self.hosts).await
    }

    async fn start_control_plane(&self) -> Result<(), StepFailure> {
        self.parts("control-plane").await?;
        member_host::start_control_planes(&self.hosts, &self.stop).await
    }

    async fn describe_voters(&self) -> Option<String> {
        let (etcd, _) = status::open(&self.site).await.ok()?;
        let view = etcd.cluster_view().await.ok()?;
        for seen in view.members.iter().filter(|seen| !seen.healthy()) {
            self.run.emit(RunEvent::Note {
                level: MessageLevel::Warning,
                text: format!("{} doesn't serve", seen.member.label()),
                host: None,
            });
        }
        let voters = view.voters();
        Some(format!(
            "{} of {} voters serve, {} more may fail",
            voters.healthy,
            voters.total,
            voters.tolerance()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_than_a_majority_are_not_started() {
        let clusters = |ids: &[u64]| -> Vec<(String, u64)> {
            ids.iter()
                .enumerate()
                .map(|(n, id)| (format!("node{n}"), *id))
                .collect()
        };
        assert!(check_majority(&clusters(&[7, 7]), 3).is_ok());
        let few = check_majority(&clusters(&[7, 7]), 4).expect_err("2 of 4");
        assert!(few.message.contains("3 are needed") && few.hints[0].contains("recover"));
        let two = check_majority(&clusters(&[7, 8, 7]), 3).expect_err("two clusters");
        assert!(two.message.contains("never form one"));
    }
}
