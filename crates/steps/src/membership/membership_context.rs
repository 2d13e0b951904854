//! The state that all steps of a membership change share.

use super::facts::{MemberHost, MembershipOrder};
use super::member_settings;
use indexmap::IndexMap;
use kopsrun_backup::BackupSet;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_cluster::{ClusterView, EtcdMember, RemoteHost, time_for_database};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::etcd_service::EtcdService;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_facts::etcd::inspect_member_machine::{self, MachineInspection};
use kopsrun_step_engine::{OperationError, RunContext};
use std::time::Duration;

/// A healthy member whose setup is copied for the new member.
pub(super) struct TemplateMember {
    pub(super) host: String,
    pub(super) settings: EtcdSettings,
    pub(super) service: EtcdService,
    /// The inventory addresses of this host, each paired with that of the new member's host.
    pub(super) address_pairs: Vec<(String, String)>,
    /// The first line of `etcd --version` on this host.
    pub(super) version: Option<String>,
}

impl TemplateMember {
    /// Returns the `ETCD_…` settings for a member at `target`.
    pub(super) fn environment_for(
        &self,
        target: &MemberHost,
        initial_cluster: &str,
    ) -> IndexMap<String, String> {
        let mut variables = member_settings::environment(
            &self.settings,
            &self.host,
            &self.address_pairs,
            target,
            initial_cluster,
        );
        for name in self.service.instance.one_start_settings() {
            variables.shift_remove(&format!("ETCD_{name}"));
        }
        variables
    }
}

/// Everything that the steps of one run work with.
pub(super) struct MembershipContext {
    /// The run, with the site and the client of the member's etcd cluster.
    pub(super) cx: RunContext,
    pub(super) node: MemberHost,
    pub(super) target: MemberHost,
    pub(super) branch: MembershipOrder,
    /// The member to remove, or `None` if there is none.
    pub(super) old: Option<EtcdMember>,
    /// The number of voters after the last step.
    pub(super) voters: usize,
    /// True if the old machine is a different one, and was reachable when the plan was made.
    pub(super) reaches_old_machine: bool,
    pub(super) template_member: TemplateMember,
    pub(super) set: Option<BackupSet>,
    /// True if new certificates are issued for the new member.
    pub(super) issues: bool,
    pub(super) verified: std::sync::OnceLock<String>,
    /// Why the unhealthy old member could not be stopped on its machine.
    pub(super) retire_failure: std::sync::OnceLock<OperationError>,
}

impl MembershipContext {
    pub(super) async fn connect_target(&self) -> Result<RemoteHost, OperationError> {
        Ok(self.cx.site.host(&self.target.host).await?)
    }

    pub(super) async fn connect_template(&self) -> Result<RemoteHost, OperationError> {
        Ok(self.cx.site.host(&self.template_member.host).await?)
    }

    pub(super) async fn read_view(&self) -> Result<ClusterView, OperationError> {
        Ok(self.cx.etcd().await?.cluster_view().await?)
    }

    pub(super) async fn read_members(&self) -> Result<Vec<EtcdMember>, OperationError> {
        Ok(self.cx.etcd().await?.members().await?)
    }

    /// Returns `limit` plus the time to transfer the largest database. A learner shows no progress
    /// while it receives the database from the leader.
    pub(super) async fn allow_for_database(&self, limit: Duration) -> Duration {
        let view = self.read_view().await;
        let size = view.ok().and_then(|view| view.largest_database());
        limit + time_for_database(size.unwrap_or(0).unsigned_abs())
    }

    /// Returns the member on the target host, or `None` if there is none or it is the old member.
    pub(super) async fn new_member(&self) -> Result<Option<EtcdMember>, OperationError> {
        let members = self.read_members().await?;
        let found = self.target.find(members.iter()).cloned();
        Ok(found.filter(|m| Some(m.id) != self.old.as_ref().map(|o| o.id)))
    }

    pub(super) async fn inspect_target(&self) -> Result<MachineInspection, OperationError> {
        let remote = self.connect_target().await?;
        inspect_member_machine::inspect_machine(&remote, &self.template_member.service).await
    }

    /// Returns the settings that the new member needs, given the current `members`.
    pub(super) fn environment(&self, members: &[EtcdMember]) -> IndexMap<String, String> {
        let leaves = |m: &EtcdMember| {
            self.branch != MembershipOrder::LearnerFirst
                && self.old.as_ref().is_some_and(|o| o.id == m.id)
        };
        let staying = members.iter().filter(|m| !leaves(m));
        let initial = member_settings::initial_cluster(staying, &self.target);
        self.template_member.environment_for(&self.target, &initial)
    }

    /// Returns true if the machine has no etcd binary, or one of another version. Always false if
    /// etcd runs from an image, which the container runtime provides.
    pub(super) fn lacks_program(&self, inspection: &MachineInspection) -> bool {
        let version = &self.template_member.version;
        self.template_member.service.image().is_none()
            && (inspection.program.is_none()
                || (version.is_some() && inspection.program != *version))
    }

    /// Returns the first thing that the machine lacks to start etcd, or `None` if it is ready.
    pub(super) async fn missing_prerequisite(
        &self,
    ) -> Result<Option<&'static str>, OperationError> {
        let inspection = self.inspect_target().await?;
        if self.lacks_program(&inspection) {
            return Ok(Some("etcd of the same version"));
        }
        if !self.template_member.service.pod && !inspection.unit {
            return Ok(Some("the service"));
        }
        if self.template_member.service.is_in_docker() && !inspection.has_runtime {
            return Ok(Some("Docker"));
        }
        if !inspection.directory {
            return Ok(Some("the data directory"));
        }

        let mut wanted = self.environment(&self.read_members().await?);
        // etcd reads this setting only while it has no data, and the members may have changed.
        if is_new(inspection.data(), self.new_member().await?.as_ref()) {
            wanted.shift_remove("ETCD_INITIAL_CLUSTER");
        }
        let same = inspection.member.is_some_and(|service| {
            let configured = &service.instance.configured;
            let has_value = |(name, value): (&String, &String)| {
                configured
                    .get(name.trim_start_matches("ETCD_"))
                    .unwrap_or_default()
                    == value
            };
            wanted.iter().all(has_value) && !configured.is_on("FORCE_NEW_CLUSTER")
        });
        Ok((!same).then_some("the settings"))
    }
}

/// Returns true if the data directory belongs to the new member `new`.
pub(super) fn is_new(data: DataDirState, new: Option<&EtcdMember>) -> bool {
    matches!((data, new), (DataDirState::Of(identity), Some(m)) if identity.member == m.id)
}
