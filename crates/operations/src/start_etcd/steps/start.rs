//! The step that starts all etcd members at once, because none serves before there is a quorum.

use crate::start_etcd::StartEtcdContext;
use futures::future::try_join_all;
use kopsrun_facts::etcd::status;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::time::Duration;

/// The time limit for the members to form a cluster.
const QUORUM_LIMIT: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(1);

pub(super) fn step() -> StepDefinition<StartEtcdContext> {
    StepDefinition::new("start", check, run)
        .tolerate_lost_answer()
        .title("Start all etcd members together")
        .sentence("start and enable etcd on all hosts with data, then wait for quorum")
}

/// Returns the reason why the cluster doesn't serve yet, or `None` if all started members serve.
async fn why_not_formed(startup: &StartEtcdContext) -> Option<String> {
    let view = match status::open(&startup.cx.site).await {
        Ok((etcd, _)) => match etcd.cluster_view().await {
            Ok(view) => view,
            Err(error) => return Some(error.to_string()),
        },
        Err(why) => return Some(why.message),
    };

    let voters = view.voters();
    if view.stale || view.leader.is_none() || !voters.has_quorum() {
        return Some(format!(
            "{} of {} voters are healthy, {} are needed",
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
    let late = startup
        .hosts
        .iter()
        .find(|host| !started(host.settings.peer_urls()))?;
    Some(format!("{} is not healthy yet", late.name))
}

async fn check(startup: &StartEtcdContext) -> Result<StepCheck, OperationError> {
    let hosts = startup.hosts.iter();
    let running = try_join_all(hosts.map(|host| host.may_run_etcd(&startup.cx.site))).await?;
    if running.contains(&false) {
        return Ok(StepCheck::Needed);
    }
    Ok(match why_not_formed(startup).await {
        None => StepCheck::Done(format!(
            "{} healthy",
            count_of(startup.hosts.len(), "member")
        )),
        Some(_) => StepCheck::Needed,
    })
}

async fn run(startup: &StartEtcdContext) -> Result<(), OperationError> {
    startup.parts("start").await?;
    let probe = async || {
        let Some(why) = why_not_formed(startup).await else {
            return Ok(Ok(()));
        };
        Ok(Err(why))
    };
    let on_timeout = |why| {
        OperationError::new(format!(
            "the etcd cluster didn't form within {} s: {why}",
            QUORUM_LIMIT.as_secs()
        ))
        .hint(
            startup
                .hosts
                .first()
                .map(|host| host.service.advice())
                .unwrap_or_default(),
        )
        .hint(suggest_command(
            "if some members can't start from their data, recover from one that can",
            "kopsrun recover --from NODE",
        ))
    };

    startup
        .cx
        .wait()
        .until(
            "etcd to form a cluster",
            PAUSE,
            QUORUM_LIMIT,
            probe,
            on_timeout,
        )
        .await
}
