//! Whether a scheduler and a controller manager are at work. Without them no evicted pod comes back.

use crate::engine::{StepFailure, WaitControl};
use futures::future::try_join_all;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::KubeClient;
use std::collections::BTreeMap;
use std::time::Duration;

/// The programs, and their Leases in `kube-system`.
pub const LEASES: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
/// A leader renews its Lease every two seconds, and another takes over after fifteen.
pub const TAKEOVER: Duration = Duration::from_secs(20);
const RENEWED_WITHIN: SignedDuration = SignedDuration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(500);

/// The programs whose Lease nobody renews within `limit`. One that runs without leader election has no Lease, and is never among them.
///
/// # Errors
/// The Leases can't be read, or the operator stops the run.
pub(crate) async fn find_stalled(
    kube: &KubeClient,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<Vec<&'static str>, StepFailure> {
    let mut stalled = read_renewals(kube).await?;
    stalled.retain(|_, renewed| Timestamp::now().duration_since(*renewed).abs() > RENEWED_WITHIN);
    // Our clock may be wrong, so a change counts too.
    let mut wait = wait.begin("a leader");
    while !stalled.is_empty() && wait.duration() < limit {
        wait.pause(PAUSE, &Vec::from_iter(stalled.keys().copied()).join(", "))
            .await?;
        let now = read_renewals(kube).await?;
        stalled.retain(|name, renewed| now.get(name) == Some(renewed));
    }
    Ok(stalled.into_keys().collect())
}

async fn read_renewals(
    kube: &KubeClient,
) -> Result<BTreeMap<&'static str, Timestamp>, StepFailure> {
    let renewals = LEASES.map(|name| kube.lease_renewal("kube-system", name));
    let each = LEASES.into_iter().zip(try_join_all(renewals).await?);
    Ok(each
        .filter_map(|(name, renewed)| Some((name, renewed?)))
        .collect())
}

/// # Errors
/// One of them has no leader within `limit`, or that can't be checked.
pub async fn require_leaders(
    kube: &KubeClient,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    match find_stalled(kube, limit, wait).await?.first() {
        Some(program) => Err(describe_stalled(program)),
        None => Ok(()),
    }
}

pub(crate) fn describe_stalled(program: &str) -> StepFailure {
    StepFailure::new(format!(
        "no {program} is at work, so no pod is replaced: nobody renews its Lease"
    ))
    .hint(advise_start(program))
}

pub(crate) fn advise_start(program: &str) -> String {
    format!(
        "if it was only stopped: kopsrun recover; {}",
        advise_log(program)
    )
}

pub(crate) fn advise_log(program: &str) -> String {
    format!(
        "if it is disabled or fails, look on the control-plane nodes: systemctl status {program} (for a static pod: crictl logs)"
    )
}
