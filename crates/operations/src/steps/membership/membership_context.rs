//! What all steps share.

use super::facts::{MemberHost, MembershipOrder};
use super::member_settings;
use crate::engine::{RunContext, StepFailure};
use crate::facts::etcd::etcd_service::EtcdService;
use crate::facts::etcd::inspect_machine::DataDirState;
use crate::facts::etcd::inspect_machine::{self, MachineInspection};
use indexmap::IndexMap;
use kopsrun_backup::BackupSet;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_cluster::{EtcdCluster, EtcdMember, RemoteHost, time_for_database};
use std::sync::Arc;
use std::time::Duration;

/// How a healthy member is set up; the new one becomes the same.
pub(super) struct TemplateMember {
    pub(super) host: String,
    pub(super) remote: RemoteHost,
    pub(super) settings: EtcdSettings,
    pub(super) service: EtcdService,
    /// Its host's addresses in the inventory, each with that of the new member's host.
    pub(super) address_pairs: Vec<(String, String)>,
    /// First line of `etcd --version` there.
    pub(super) version: Option<String>,
}

impl TemplateMember {
    /// `ETCD_…` settings of a member at `target`.
    pub(super) fn environment_for(
        &self,
        target: &MemberHost,
        initial_cluster: &str,
    ) -> IndexMap<String, String> {
        let mut made = member_settings::environment(
            &self.settings,
            (&self.host, &self.address_pairs),
            target,
            initial_cluster,
        );
        for name in self.service.instance.one_start_settings() {
            made.shift_remove(&format!("ETCD_{name}"));
        }
        made
    }
}

/// Everything that the steps of one run work with.
pub(super) struct MembershipContext {
    pub(super) cx: RunContext,
    pub(super) etcd: Arc<EtcdCluster>,
    pub(super) node: MemberHost,
    pub(super) target: MemberHost,
    pub(super) branch: MembershipOrder,
    /// The member that goes.
    pub(super) old: Option<EtcdMember>,
    /// Voters when all is done.
    pub(super) voters: usize,
    pub(super) remote: RemoteHost,
    /// The old machine, where it is another one and can be reached.
    pub(super) old_remote: Option<RemoteHost>,
    pub(super) template_member: TemplateMember,
    pub(super) set: Option<BackupSet>,
    /// Its certificates are signed anew.
    pub(super) issues: bool,
    /// What this run wrote into the cluster before it changed anything. None: the etcd for events holds no lock.
    pub(super) mark: Option<String>,
    pub(super) verified: std::sync::OnceLock<String>,
}

impl MembershipContext {
    /// `limit`, and time for the largest database: a learner shows no progress while it gets that from the leader.
    pub(super) async fn allow_for_database(&self, limit: Duration) -> Duration {
        let view = self.etcd.cluster_view().await;
        let size = view.ok().and_then(|view| view.largest_database());
        limit + time_for_database(size.unwrap_or(0).unsigned_abs())
    }

    /// The member that lives at home now, when it isn't the old one.
    pub(super) async fn new_member(&self) -> Result<Option<EtcdMember>, StepFailure> {
        let members = self.etcd.members().await?;
        let found = self.target.find(members.iter()).cloned();
        Ok(found.filter(|m| Some(m.id) != self.old.as_ref().map(|o| o.id)))
    }

    pub(super) async fn inspect_target(&self) -> Result<MachineInspection, StepFailure> {
        inspect_machine::inspect_machine(&self.remote, &self.template_member.service).await
    }

    /// The settings that the new member has to have now.
    pub(super) async fn environment(&self) -> Result<IndexMap<String, String>, StepFailure> {
        let members = self.etcd.members().await?;
        let leaves = |m: &EtcdMember| {
            self.branch != MembershipOrder::LearnerFirst
                && self.old.as_ref().is_some_and(|o| o.id == m.id)
        };
        let staying = members.iter().filter(|m| !leaves(m));
        let initial = member_settings::initial_cluster(staying, &self.target);
        Ok(self.template_member.environment_for(&self.target, &initial))
    }

    /// It has no program, or one of another version. An image is its runtime's matter.
    pub(super) fn lacks_program(&self, look: &MachineInspection) -> bool {
        let version = &self.template_member.version;
        self.template_member.service.image().is_none()
            && (look.program.is_none() || (version.is_some() && look.program != *version))
    }

    /// What is missing for the member to be started; none: the machine is ready.
    pub(super) async fn missing_prerequisite(&self) -> Result<Option<&'static str>, StepFailure> {
        let look = self.inspect_target().await?;
        if self.lacks_program(&look) {
            return Ok(Some("etcd of the same version"));
        }
        if !self.template_member.service.pod && !look.unit {
            return Ok(Some("the service"));
        }
        if self.template_member.service.is_in_docker() && !look.has_runtime {
            return Ok(Some("Docker"));
        }
        if !look.directory {
            return Ok(Some("the data directory"));
        }
        let mut wanted = self.environment().await?;
        // etcd reads it only without data, and the members may be others by now.
        if is_new(look.data(), self.new_member().await?.as_ref()) {
            wanted.shift_remove("ETCD_INITIAL_CLUSTER");
        }
        let same = look.member.is_some_and(|own| {
            let there = &own.instance.configured;
            let has_value = |(name, value): (&String, &String)| {
                there
                    .get(name.trim_start_matches("ETCD_"))
                    .unwrap_or_default()
                    == value
            };
            wanted.iter().all(has_value) && !there.is_on("FORCE_NEW_CLUSTER")
        });
        Ok((!same).then_some("the settings"))
    }
}

/// Old data, of which nothing is left to lose: of nobody who is in the member list and answers.
pub(super) fn is_new(data: DataDirState, new: Option<&EtcdMember>) -> bool {
    matches!((data, new), (DataDirState::Of(identity), Some(m)) if identity.member == m.id)
}
