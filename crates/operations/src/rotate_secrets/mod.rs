//! `secrets rotate`, and the part of `apply` that turns on encryption at rest: encrypts all objects
//! with a new key, and removes the old keys.
//!
//! The order is that of <https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/#rotating-a-decryption-key>.

mod decide;
mod phases;
mod rewrite;

pub(crate) use rewrite::rewrite_objects;

use crate::Operation;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::configuration::update::{ComponentUpdate, FileUpdate};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::encryption::{
    self, EncryptionFile, EncryptionKey, InstalledKeys, RETIRED_FILE, ROTATION_MARK,
};
use kopsrun_facts::registry_prefix::RegistryPrefix;
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{
    OperationError, OperationPlan, PlanPart, RunContext, SharedStep, StepCheck, StepsEnd, groups,
};
use kopsrun_steps::change_settings::{self, prepare_rollout};
use kopsrun_steps::members;
use kopsrun_steps::rolling::{RollingOptions, RollingTarget, steps};
use kopsrun_tools::backup::safety_set;
use phases::RotationPhase;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = kopsrun_step_engine::overtaken::ROTATE_SECRETS;

/// Options of `secrets rotate`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RotateOptions {
    /// Only turn encryption on: generate no new key if Secrets are already encrypted.
    pub only_turns_on: bool,
    /// Options of the rolling restarts. Their host list is ignored: all API servers take part.
    #[serde(flatten)]
    pub rolling: RollingOptions,
}

pub(crate) struct KeyRotation {
    cx: RunContext,
    key: EncryptionKey,
    /// The resources that are encrypted, as the encryption configuration names them.
    resources: Vec<String>,
    /// The encryption configuration after the rotation.
    final_file: EncryptionFile,
    registry: RegistryPrefix,
}

pub(crate) struct RotationFindings {
    rotation: Arc<KeyRotation>,
    notes: Vec<String>,
    nodes: Vec<RotatedNode>,
}

struct RotatedNode {
    target: RollingTarget,
    file: InstalledKeys,
    retired: Option<InstalledKeys>,
    is_loaded: bool,
}

impl RotatedNode {
    /// Returns the update of this node for each phase, or `None` where the phase changes nothing.
    fn list_updates(&self, key: &EncryptionKey) -> [Option<ComponentUpdate>; 3] {
        let mut content = self.file.content.clone();
        let mut found = self.file.found.clone();
        RotationPhase::ALL.map(|phase| {
            let next = phase.advance(&content, key);
            // No API server may write with the key before all have loaded it.
            if next == content && (self.is_loaded || phase != RotationPhase::Add) {
                return None;
            }

            let mut files = Vec::new();
            if phase == RotationPhase::Remove {
                let old = content
                    .keys()
                    .filter(|old| next.keys().all(|kept| kept != *old));
                let retired = self.retired.as_ref();
                let all = retired.map_or_else(
                    || EncryptionFile::for_secrets(Vec::new()),
                    |file| file.content.clone(),
                );
                let all = all.with_readers(old).to_bytes();
                files.push(FileUpdate::new(
                    RETIRED_FILE,
                    retired.map(|file| &file.found),
                    Some(&all),
                ));
            }
            files.push(FileUpdate::new(
                &self.file.path,
                Some(&found),
                Some(&next.to_bytes()),
            ));

            found.bytes = Secret::new(next.to_bytes());
            content = next;
            Some(ComponentUpdate {
                kind: ComponentKind::ApiServer,
                files,
                restarts: true,
                changes: Vec::new(),
            })
        })
    }
}

impl KeyRotation {
    async fn check_mark(&self) -> Result<StepCheck, OperationError> {
        Ok(StepCheck::done_if(
            encryption::is_rotation_begun(self.cx.etcd().await?).await?,
            "noted in etcd",
        ))
    }

    async fn set_mark(&self) -> Result<(), OperationError> {
        let etcd = self.cx.etcd().await?;
        let mark = encryption::format_mark(etcd).await?;
        Ok(etcd.put(ROTATION_MARK, &mark).await?)
    }

    async fn back_up(&self) -> Result<String, OperationError> {
        safety_set::take_decryptable(&self.cx, groups::servers(&self.cx.site), &self.resources)
            .await
    }

    async fn erase_history(&self) -> Result<String, OperationError> {
        members::erase_history(&self.cx, self.cx.etcd().await?).await
    }

    async fn finish(&self) -> Result<String, OperationError> {
        let result = self.back_up().await?;
        self.cx.etcd().await?.delete_prefix(ROTATION_MARK).await?;
        Ok(result)
    }
}

impl RotationFindings {
    fn plan_phases(&self, options: &RollingOptions) -> [Vec<SharedStep>; 3] {
        let KeyRotation { cx, key, .. } = &*self.rotation;
        let all: Vec<_> = self
            .nodes
            .iter()
            .map(|node| (&node.target, node.list_updates(key)))
            .collect();

        RotationPhase::ALL.map(|phase| {
            let (suffix, title) = match phase {
                RotationPhase::Add => ("-add", "Add the new key on"),
                RotationPhase::Promote => ("-promote", "Write with the new key on"),
                RotationPhase::Remove => ("-remove", "Remove the old keys on"),
            };

            let due: Vec<_> = all
                .iter()
                .filter_map(|(target, updates)| Some((*target, updates[phase as usize].clone()?)))
                .collect();
            let updates: BTreeMap<_, _> = due
                .iter()
                .map(|(target, update)| (target.host.clone(), vec![update.clone()]))
                .collect();
            let rollout = prepare_rollout(cx, "rotate", suffix, options, updates);

            let what =
                "write the file, restart kube-apiserver, and put the old file back if that fails";
            let step = |(target, _): (&RollingTarget, _)| {
                steps::wave::step(
                    &rollout,
                    vec![target.clone()],
                    format!("{title} {}", target.host),
                    what,
                )
            };
            due.into_iter().map(step).collect()
        })
    }
}

impl Operation for RotateOptions {
    type Facts = RotationFindings;

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        change_settings::wait_for_reverts(cx, &groups::control_plane_hosts(&cx.site)).await?;
        // An unreachable API explains more than a failure of the lock would.
        cx.kube().await?;
        cx.lock_etcd(cx.etcd().await?).await?;
        Ok(())
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, self, state)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let rotation = &facts.rotation;
        let [add, promote, remove] = facts.plan_phases(&self.rolling);
        let mark = StepDefinition::new("mark", KeyRotation::check_mark, KeyRotation::set_mark)
            .title("Note that a rotation has begun")
            .sentence("write a key to etcd, so that a later run also does the last steps");
        let first_backup = StepDefinition::once("backup-keys", KeyRotation::back_up)
            .title("Take a backup with the new key")
            .sentence("take a set and verify it: from the next step on, the key can't be replaced");
        let erase = StepDefinition::once("erase-history", KeyRotation::erase_history)
            .title("Compact and defragment etcd")
            .sentence("remove the old values from the database of each member, one at a time");
        let last_backup = StepDefinition::once("backup", KeyRotation::finish)
            .title("Take a new backup and verify it")
            .sentence("take the first set that has only values with the new key");

        // The mark says that the newest key belongs to this rotation, so it must not be written
        // before that key is added.
        let part = PlanPart::new(facts.notes.clone(), add)
            .ends_with(Some(mark.bind_context(rotation)))
            .ends_with((!promote.is_empty()).then(|| first_backup.bind_context(rotation)))
            .followed_by(PlanPart::from_steps(promote))
            .ends_with(Some(rewrite::step(rotation)))
            .followed_by(PlanPart::from_steps(remove))
            .followed_by(PlanPart::from_steps(
                [erase, last_backup].map(|step| step.bind_context(rotation)),
            ))
            .with_notes([
                PlanImpact::Restart.describe("each API server, up to three times, one at a time")
            ])
            .with_time(10);
        Ok(OperationPlan::new(
            "Encrypt the Secrets with a new key",
            part,
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let done = OperationReport::done(format!("all encrypted values in etcd have the key {}", facts.rotation.key.name))
            .hint("older backup sets and etcd's write-ahead logs still have the old values; if those have leaked, change the Secrets too");
        Ok(ended.into_report(cx, done, "all API servers can read all objects"))
    }
}
