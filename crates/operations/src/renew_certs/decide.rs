//! Decides from the state of the cluster what a renewal does, or why it is refused. No I/O.

use super::collect_facts::collect_certificates;
use super::facts::{self, RenewIntent, RenewOptions, RenewPlan, RenewTarget};
use super::health::HealthBefore;
use super::renew_context::RenewContext;
use super::{COMMAND, INTENT, RenewFindings, processes};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::machine::refuse_obstacles;
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::ETCD;
use kopsrun_step_engine::hint::OperatorHint;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, RunContext};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// The time for which an unfinished renewal can be continued.
const MAX_RENEWAL_AGE: SignedDuration = SignedDuration::from_hours(24);

pub(super) fn decide(
    cx: &RunContext,
    options: &RenewOptions,
    state: &ClusterState,
) -> PlanResult<RenewFindings> {
    require_signing_hosts(&cx.site)?;
    let (mut intent, plan) = choose_certificates(&cx.site, options, Some(cx), state)?;

    let members = list_members(&cx.site);
    let health = HealthBefore::check_health(&members, &plan.targets, state);
    let faults = find_control_plane_faults(&plan.targets, state);
    PlanChecks::default().and(&health).and(&faults).finish()?;
    let health = health?;

    let summary = facts::summarize_targets(&plan.targets).into_iter();
    let mut findings = RenewFindings {
        context: None,
        unrenewed: describe_unrenewed(options, &plan),
        notes: summary.chain(plan.notes).chain(health.notes()).collect(),
        details: facts::describe_targets(&plan.targets),
        is_incomplete: plan.is_incomplete,
    };
    if plan.targets.is_empty() {
        return Ok(findings);
    }

    let mut unwell = BTreeSet::new();
    for (host, fault) in faults? {
        let Some(fault) = fault else {
            intent.healthy_hosts.insert(host);
            continue;
        };
        let note = if intent.healthy_hosts.contains(&host) {
            "it worked before an earlier try, so the run stops there unless it comes back"
        } else {
            unwell.insert(host.clone());
            "its control plane is not checked after the renewal"
        };
        findings.notes.push(format!("{host}: {fault}; {note}"));
    }

    findings.context = Some(Arc::new(RenewContext {
        // The clients of the plan may have certificates that the steps replace.
        cx: cx.with_new_clients(),
        unwell,
        restarted_kubelets: tokio::sync::Mutex::default(),
        first_remaining: plan.remaining.first,
        signed: tokio::sync::Mutex::default(),
        hosts: order_hosts(&plan.targets, &members),
        targets: plan.targets,
        intent,
        health,
        quorum_of_damaged_etcd: OnceLock::new(),
        done: OnceLock::new(),
    }));
    Ok(findings)
}

/// The hosts that need a renewal, and hints for the due certificates that it would leave.
pub(crate) struct DueCertificates {
    /// The hosts on which a renewal would make a certificate valid for more than `within` days, or
    /// would finish an earlier attempt.
    pub(crate) hosts: BTreeSet<String>,
    /// Hints for the certificates that are also due, but that kopsrun cannot renew.
    pub(crate) hints: Vec<OperatorHint>,
}

/// Finds the certificates that are due. Earlier attempts are considered only if `cx` is given.
pub(crate) fn find_due_certificates(
    site: &ClusterSite,
    options: &RenewOptions,
    cx: Option<&RunContext>,
    state: &ClusterState,
) -> PlanResult<DueCertificates> {
    let (_, plan) = choose_certificates(site, options, cx, state)?;

    // Skip a certificate that is short-lived or whose CA expires soon: it would be due again at
    // once.
    let limit = state.now() + facts::hours(options.within.unwrap_or_default());
    let due = plan
        .targets
        .into_iter()
        .filter(|target| target.not_after > limit);
    Ok(DueCertificates {
        hosts: due
            .flat_map(|target| target.places)
            .map(|place| place.host)
            .collect(),
        hints: plan.remaining.hints(),
    })
}

pub(super) fn list_members(site: &ClusterSite) -> Vec<String> {
    let group = site.inventory.group_hosts(ETCD).unwrap_or_default();
    group.iter().map(ToString::to_string).collect()
}

fn require_signing_hosts(site: &ClusterSite) -> Result<(), OperationError> {
    let roles = site.roles();
    let hosts = site.inventory.hosts();
    if hosts.iter().all(|host| roles(host).is_worker()) {
        let why = "the inventory has no control-plane node and no etcd member, and only their CAs may sign";
        let hint = "put those hosts into the groups kube_control_plane and etcd";
        return Err(OperationError::new(why).hint(hint));
    }
    Ok(())
}

/// Returns the intent of this run or of the newest unfinished one, if it is recent and has the same
/// options.
fn find_intent(
    cx: &RunContext,
    options: &RenewOptions,
    state: &ClusterState,
) -> PlanResult<Option<RenewIntent>> {
    let run = cx.clone();
    let earlier = state.read_input(&["renewal_intent"], move |_| {
        let found = run.find_intent::<RenewIntent>(&[COMMAND], INTENT, |_| true)?;
        Ok(found.map(|(_, intent)| intent))
    })?;

    Ok(earlier.clone().filter(|intent| {
        intent.options == *options && state.now().duration_since(intent.begin) < MAX_RENEWAL_AGE
    }))
}

/// Returns the second from which new certificates are valid. A later attempt knows them by it, so
/// it is none of the times in `taken`.
fn choose_begin(now: Timestamp, taken: &BTreeSet<Timestamp>) -> Timestamp {
    let latest = now - facts::SKEW;
    let mut begin = Timestamp::from_second(latest.as_second()).unwrap_or(latest);
    while taken.contains(&begin) {
        begin -= SignedDuration::from_secs(1);
    }
    begin
}

/// Chooses the certificates to renew. Earlier attempts are considered only if `cx` is given. Refuses
/// if a selected host can't be read, or if a CA that has to sign has expired.
fn choose_certificates(
    site: &ClusterSite,
    options: &RenewOptions,
    cx: Option<&RunContext>,
    state: &ClusterState,
) -> PlanResult<(RenewIntent, RenewPlan)> {
    let now = state.now();
    let options = RenewOptions {
        is_best_effort: false,
        ..options.clone()
    };
    let earlier = match cx {
        Some(cx) => find_intent(cx, &options, state)?,
        None => None,
    };
    let all = collect_certificates(site, &options, state)?;
    let taken = all.leaves.iter().map(|leaf| leaf.issued.not_before);
    let intent = earlier.unwrap_or_else(|| RenewIntent {
        options,
        begin: choose_begin(now, &taken.collect()),
        healthy_hosts: BTreeSet::new(),
    });

    let issuers = all.list_issuers();

    let mut plan = facts::plan(all.leaves, &all.authorities, &intent, now)?;
    plan.remaining.add_authorities(issuers, &all.trusted, now);
    plan.is_incomplete |= !all.damaged.is_empty();
    plan.notes.extend(all.damaged);
    Ok((intent, plan))
}

/// Returns the failure to report for due certificates that kopsrun cannot renew, or `None` if there
/// are none or they don't count.
fn describe_unrenewed(options: &RenewOptions, plan: &RenewPlan) -> Option<OperationError> {
    let due = plan.remaining.count_due();
    if options.is_best_effort || due == 0 {
        return None;
    }
    let count = count_of(due, "certificate");
    Some(OperationError {
        message: format!("{count} due for renewal can't be renewed here"),
        hints: plan.remaining.hints(),
    })
}

/// Maps each host whose control plane reads one of the files to the reason why that control plane
/// is unhealthy, or to `None` if it is healthy. The map is empty if a certificate has expired,
/// because that explains any fault. Refuses a control plane that kopsrun cannot restart.
fn find_control_plane_faults(
    targets: &[RenewTarget],
    state: &ClusterState,
) -> PlanResult<BTreeMap<String, Option<String>>> {
    let mut paths: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for place in targets.iter().flat_map(|target| &target.places) {
        let of_host = paths.entry(&place.host).or_default();
        of_host.extend(place.list_paths());
    }

    let mut ends = targets.iter().map(|target| target.issued.not_after);
    let has_expired = ends.any(|end| end <= state.now());
    let faults = collect_all(paths.iter().map(|(name, paths)| {
        let host = state.host(name);
        if !check_restart(host, paths)? || has_expired {
            return Ok(None);
        }
        let fault = host.control_plane_fault()?;
        Ok(Some((host.name.to_owned(), fault.map(str::to_owned))))
    }))?;
    Ok(faults.into_iter().flatten().collect())
}

/// Returns true if the host's control plane reads one of these files. Refuses if it does, and runs
/// in a way that kopsrun cannot restart.
fn check_restart(host: ClusterHost<'_>, paths: &[&str]) -> PlanResult<bool> {
    let machine = host.machine()?;
    let mut paths = paths.iter();
    if !paths.any(|path| processes::is_read_by_control_plane(machine, path)) {
        return Ok(false);
    }

    let obstacles = machine.unsupervised_obstacles(&ComponentKind::CONTROL_PLANE);
    refuse_obstacles(host.name, obstacles)?;
    Ok(true)
}

/// Returns the hosts with files to renew: the etcd members first, in the order of the inventory.
fn order_hosts(targets: &[RenewTarget], members: &[String]) -> Vec<String> {
    let affected: BTreeSet<&String> = targets
        .iter()
        .flat_map(|target| target.places.iter().map(|place| &place.host))
        .collect();
    let first = members.iter().filter(|host| affected.contains(host));
    let others = affected.iter().filter(|host| !members.contains(host));
    first.chain(others.copied()).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_older_certificate_passes_for_one_of_a_new_renewal() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let now = at(1000) + facts::SKEW;

        assert_eq!(choose_begin(now, &[at(999)].into()), at(1000));
        assert_eq!(choose_begin(now, &[at(999), at(1000)].into()), at(998));
    }
}
