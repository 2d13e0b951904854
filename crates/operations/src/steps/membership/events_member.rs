//! Decides if the host's member of the etcd cluster for events changes too.

use super::collect_facts::{self, ClusterAccess};
use super::planned_member::{PlannedMember, choose_overrides, has_healthy_member};
use super::{MembershipRequest, plan};
use crate::engine::{RunContext, StepFailure};
use crate::facts::etcd::{events, status};

/// Plans the change of the host's member for events. Returns `None` if that member is healthy and
/// stays, or if the host isn't meant to have one.
pub(super) async fn plan(
    cx: &RunContext,
    options: &MembershipRequest,
    main: &ClusterAccess,
) -> Result<Option<PlannedMember>, StepFailure> {
    let cx = &cx.with_site(events::select_site(&cx.site));
    let access = main.open_events(&cx.site).await?;
    collect_facts::majority(cx, &access).await?;
    let (facts, template_member, set) = collect_facts::facts(cx, &access).await?;

    let members = facts.view.members.iter().map(|seen| &seen.member);
    let is_wanted = facts.node.find(members).is_some()
        || facts.earlier.is_some()
        || access.count_other_hosts() >= main.count_other_hosts();
    let is_healthy = options.with.is_none() && has_healthy_member(&facts);
    if !is_wanted || is_healthy && facts.earlier.is_none() {
        return Ok(None);
    }

    let mut overrides = choose_overrides(options, &facts, &access);
    // An interrupted run has added this healthy member, and the API servers may not know it yet.
    overrides.adds |= is_healthy;
    status::require_no_split(&access.etcd).await?;
    Ok(Some(PlannedMember {
        plan: plan::plan(&facts, overrides)?,
        cx: cx.clone(),
        access,
        facts,
        template_member,
        set,
    }))
}
