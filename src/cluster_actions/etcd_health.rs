//! `etcd_health`: checks the health of the etcd members with a linearizable read on each.

use super::{add_cluster_facts, failure_result, open};
use crate::cluster::{ClusterView, MemberHealth};
use crate::language::source_location::Diagnostic;
use crate::runner::{ActionCall, TaskResult};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between two health checks.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(call: ActionCall<'_>) -> Result<TaskResult, Diagnostic> {
    let require = call.text("require").unwrap_or_else(|| "all".to_owned());
    let wait = call
        .text("wait")
        .and_then(|text| text.parse().ok())
        .unwrap_or(0);
    let until = Instant::now() + Duration::from_secs(wait);

    loop {
        let done = check_etcd_health(call, &require).await?;
        if !done.is_failed() || Instant::now() >= until {
            return Ok(done);
        }
        sleep(PAUSE).await;
    }
}

async fn check_etcd_health(call: ActionCall<'_>, require: &str) -> Result<TaskResult, Diagnostic> {
    let etcd = match open(call).await? {
        Ok(etcd) => etcd,
        Err(done) => return Ok(done),
    };
    let view = match etcd.cluster_view().await {
        Ok(view) => view,
        Err(error) => return Ok(failure_result(&error)),
    };

    let wrong = unmet_requirements(&view, require);
    let done = if wrong.is_empty() {
        TaskResult::changed(false).with("msg", "etcd is healthy")
    } else {
        TaskResult::failed(wrong.join("; ")).with("changed", false)
    };
    Ok(add_cluster_facts(done, &view))
}

/// Returns the reasons why the cluster doesn't meet `require` (`quorum` or `all`). The list is
/// empty if it does.
fn unmet_requirements(view: &ClusterView, require: &str) -> Vec<String> {
    let voters = view.voters();
    let mut wrong = Vec::new();
    if view.stale || !voters.has_quorum() {
        wrong.push(format!(
            "quorum is lost: {} of {} voters are healthy, {} are needed",
            voters.healthy,
            voters.total,
            voters.quorum()
        ));
    }
    if require == "quorum" {
        return wrong;
    }

    for seen in &view.members {
        let label = seen.member.label();
        match &seen.health {
            MemberHealth::Healthy { .. } => {}
            MemberHealth::Learning => wrong.push(format!("{label} is a learner")),
            MemberHealth::Unstarted => wrong.push(format!("{label} never started")),
            MemberHealth::Sick { reason } => wrong.push(format!("{label}: {reason}")),
        }
    }
    wrong.extend(view.alarms.iter().map(|alarm| format!("alarm {alarm}")));
    if view.leader.is_none() && wrong.is_empty() {
        wrong.push("the members don't agree on a leader".to_owned());
    }
    wrong
}
