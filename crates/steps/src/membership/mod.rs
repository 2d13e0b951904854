//! Adds an etcd member, and removes the member that it replaces: the etcd part of `add-node` and
//! `replace-node`. `remove-node` shares the step that removes a member.
//!
//! Work that can fail without affecting the cluster (preparing the machine and its certificates) is
//! done before the first member changes.

mod certificate_source;
mod decide;
mod facts;
#[cfg(any(test, feature = "test-support"))]
mod findings_for_tests;
mod foreign_data;
mod issue_certificates;
mod member_places;
mod member_settings;
mod member_survey;
mod member_urls;
mod membership_context;
mod plan;
mod planned_member;
mod prepare;
#[cfg(test)]
mod simulation;
mod step_file;
mod step_rules;
mod steps;

pub use decide::decide;
pub use plan::tolerance;
pub use prepare::prepare;
pub(crate) use steps::remove_member;

use crate::host_key::UnconfirmedKey;
use crate::order::MemberParts;
use crate::update_apiservers::UpdateApiServers;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_facts::etcd::events;
use kopsrun_facts::node;
use kopsrun_journal::RunEnd;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::{self, ETCD};
use kopsrun_step_engine::report::OperationReport;
use kopsrun_step_engine::{OperationError, PlanPart, RunContext, StepsEnd};
use membership_context::MembershipContext;
use plan::describe_voters;
use planned_member::CheckedMemberChange;
use std::time::Duration;

/// Returns the name of the file in which a run stores its intent.
fn intent_file(site: &ClusterSite) -> &'static str {
    match site.etcd_cluster {
        EtcdClusterKind::Main => "intent.json",
        EtcdClusterKind::Events => "events-intent.json",
    }
}

/// The change that an operation asks for.
#[derive(Debug, Clone, Default)]
pub struct MembershipRequest {
    /// The host whose member is added or replaced.
    pub node: String,
    /// Another host, never `node` itself, that gets the new member.
    pub with: Option<String>,
    /// True if a member is only added, and none is replaced.
    pub adds: bool,
    pub in_place: bool,
    pub discard_data: bool,
    pub key_consent: crate::host_key::KeyConsent,
    /// The maximum age of the required verified backup, or `None` if no backup is required.
    pub backup_age: Option<Duration>,
}

impl MembershipRequest {
    /// Returns the host that gets the new member.
    fn target_host(&self) -> &str {
        self.with.as_deref().unwrap_or(&self.node)
    }

    /// Returns true if `host` loses or gets the member.
    fn changes_host(&self, host: &str) -> bool {
        host == self.node || host == self.target_host()
    }

    /// Returns the sorted hosts of the group `etcd`, together with the old and the new host.
    fn list_hosts(&self, site: &ClusterSite) -> Vec<String> {
        let mut hosts = groups::etcd_hosts(site);
        hosts.extend([self.node.clone(), self.target_host().to_owned()]);
        hosts.sort();
        hosts.dedup();
        hosts
    }

    /// Refuses if the inventory has no etcd hosts, or lacks the old or the new host.
    fn check_inventory(&self, site: &ClusterSite) -> Result<(), OperationError> {
        let group = groups::require_etcd_hosts(site).map_err(|why| {
            why.hint("list the etcd hosts in this group, as in a kubespray inventory")
        })?;
        for name in [self.node.as_str(), self.target_host()] {
            if !site.inventory.has_host(name) {
                return Err(
                    OperationError::new(format!("{name} is not in the inventory"))
                        .suggest(name, &site.inventory.hosts())
                        .hint(format!(
                            "hosts of the group '{ETCD}' are: {}",
                            group.join(", ")
                        )),
                );
            }
        }
        Ok(())
    }
}

/// The change of a member, ready to be run.
pub struct MemberFindings {
    pub title: String,
    /// False if Kubernetes is absent or unreachable. Then only etcd changes.
    pub has_kubernetes: bool,
    /// The host key of the new machine, if it is not confirmed. Then only a plan is shown.
    pub new_key: Option<UnconfirmedKey>,
    /// True if the member moves away from a reachable machine that is not a Kubernetes node.
    pub leaves_etcd_host: bool,
    /// Notes for the plan, in addition to those of `main` and `for_events`.
    notes: Vec<String>,
    main: CheckedMemberChange,
    for_events: Option<CheckedMemberChange>,
    api_servers: Option<UpdateApiServers>,
    next: Vec<String>,
}

impl MemberFindings {
    /// Refuses if an empty machine would get no certificates for its member.
    pub fn require_certificates(&self) -> Result<(), OperationError> {
        self.main.missing_certificates.clone().map_or(Ok(()), Err)
    }

    pub fn plan_parts(&self) -> MemberParts {
        let plan = &self.main.plan;
        let key = self.new_key.as_ref().map(UnconfirmedKey::plan_part);
        let events = self.for_events.as_ref().map(|change| {
            PlanPart::from_notes(change.plan.notes.clone()).followed_by(change.plan_part())
        });
        MemberParts {
            opening: PlanPart::from_notes(plan.notes.clone())
                .followed_by(key.unwrap_or_default())
                .followed_by(PlanPart::from_notes(self.notes.clone())),
            change: self.main.plan_part(),
            replaces_dead: self.main.replaces_dead(),
            is_voter: plan.new.as_ref().is_some_and(|new| !new.learner),
            events: events::label_part(events.unwrap_or_default()),
            api_servers: PlanPart::from_steps(self.api_servers.clone().map(UpdateApiServers::step)),
        }
    }

    pub async fn report(&self, cx: &RunContext, mut ended: StepsEnd) -> OperationReport {
        let mut verified = String::new();
        if let Some(context) = &self.main.context {
            if let (RunEnd::Stuck, Some((_, failure))) = (ended.end, &mut ended.failure) {
                failure.hints.push(describe_state(context).await.into());
            }
            if ended.is_done() {
                node::forget_facts(cx, &context.target.host);
            }
            verified = context.verified.get().cloned().unwrap_or_default();
        }

        if let Some(events) = self
            .for_events
            .as_ref()
            .and_then(|change| change.context.as_ref())
            && events.verified.get().is_some()
        {
            verified = format!("{verified}; {} healthy voters for events", events.voters);
        }

        let done = OperationReport::done(verified).hints(self.next.clone());
        ended.into_report(cx, done, "the etcd members are unchanged")
    }
}

fn title(options: &MembershipRequest) -> String {
    let node = &options.node;
    let target = options.target_host();
    if target != node {
        format!("Replace the etcd member of {node} with one on {target}")
    } else if options.adds {
        format!("Add {node} as an etcd member")
    } else {
        format!("Replace the etcd member of {node}")
    }
}

async fn describe_state(member_change: &MembershipContext) -> String {
    match member_change.read_view().await {
        Ok(view) => {
            let target = match member_change
                .target
                .find(view.members.iter().map(|s| &s.member))
            {
                None => format!("{} is not an etcd member", member_change.target.host),
                Some(m) if m.learner => format!("{} is a learner", member_change.target.host),
                Some(_) => format!("{} is a voter", member_change.target.host),
            };
            format!("now: {target}; {}", describe_voters(view.voters()))
        }
        Err(error) => format!("the current cluster state can't be read: {error}"),
    }
}
