//! `secrets rotate`, and the part of `apply` that turns on encryption at rest: encrypts all objects
//! with a new key, and removes the old keys.
//!
//! The order is that of <https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/#rotating-a-decryption-key>.

mod phases;
mod rewrite;

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::step::StepDefinition;
use crate::engine::{
    Operation, OperationPlan, PlanPart, RunContext, SharedStep, StepCheck, StepFailure, StepsEnd,
    groups,
};
use crate::facts::configuration::declared::ENCRYPT;
use crate::facts::configuration::update::{ComponentUpdate, FileUpdate};
use crate::facts::encryption::{
    self, EncryptionFile, EncryptionKey, InstalledKeys, NodeEncryption, RETIRED_FILE, ROTATION_MARK,
};
use crate::facts::etcd::status;
use crate::facts::{concurrent_maintenance, encryption_faults, node};
use crate::steps::change_settings::{self, prepare_rollout};
use crate::steps::members;
use crate::steps::readiness::ReadinessConditions;
use crate::steps::rolling::{RollingOptions, RollingTarget, steps};
use crate::tools::backup::safety_set;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::KUBESPRAY_PKI;
use kopsrun_safe_types::secret::Secret;
use phases::RotationPhase;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = "secrets rotate";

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
    kube: KubeClient,
    etcd: Arc<EtcdCluster>,
    key: EncryptionKey,
    /// The resources that are encrypted, as `snapshot::resource` names them.
    resources: Vec<String>,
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

/// Returns the node's encryption configuration, and its file of retired keys if it has one.
///
/// # Errors
/// kopsrun doesn't have the node's keys, or can't find all values that are encrypted with them.
fn require_keys(
    node: NodeEncryption,
) -> Result<(InstalledKeys, Option<InstalledKeys>), StepFailure> {
    let host = &node.remote.name;
    let file = node.file.ok_or_else(|| {
        StepFailure::new(format!(
            "the API server on {host} has no encryption configuration"
        ))
        .hint(format!(
            "to turn the encryption on, set `{ENCRYPT}: true` in the inventory, then: kopsrun apply"
        ))
    })?;
    if file.content.has_kms() {
        return Err(StepFailure::new(format!(
            "the API server on {host} uses a KMS plugin, so its keys are rotated in the KMS"
        )));
    }

    let has_events = file
        .content
        .meant_entries()
        .flat_map(|entry| &entry.resources)
        .any(|name| name.contains('*') || name.starts_with("events"));
    if node
        .api_server
        .flag("etcd-prefix")
        .is_some_and(|prefix| prefix.trim_matches('/') != "registry")
        || has_events && node.api_server.flag("etcd-servers-overrides").is_some()
    {
        return Err(StepFailure::new(format!(
            "the API server on {host} has --etcd-prefix or encrypts in a second etcd, so kopsrun can't check that no value has the old key"
        )));
    }

    if file.content.meant_entries().next().is_none() {
        return Err(StepFailure::new(format!(
            "{host}: {} names no resource to encrypt",
            file.path
        )));
    }
    Ok((file, node.retired))
}

impl KeyRotation {
    async fn check_mark(&self) -> Result<StepCheck, StepFailure> {
        Ok(StepCheck::done_if(
            encryption::is_rotation_begun(&self.etcd).await?,
            "noted in etcd",
        ))
    }

    async fn set_mark(&self) -> Result<(), StepFailure> {
        Ok(self
            .etcd
            .put(ROTATION_MARK, &encryption::format_mark(&self.etcd).await?)
            .await?)
    }

    async fn back_up(&self) -> Result<String, StepFailure> {
        safety_set::take_verified(&self.cx, groups::servers(&self.cx.site)).await
    }

    async fn erase_history(&self) -> Result<String, StepFailure> {
        members::erase_history(&self.cx, &self.etcd).await
    }

    async fn finish(&self) -> Result<String, StepFailure> {
        let result = self.back_up().await?;
        self.etcd.delete_prefix(ROTATION_MARK).await?;
        Ok(result)
    }
}

impl RotationFindings {
    fn plan_phases(&self, options: &RollingOptions) -> [Vec<SharedStep>; 3] {
        let KeyRotation { cx, kube, key, .. } = &*self.rotation;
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
            let rollout = prepare_rollout(cx, kube, "rotate", suffix, options, updates);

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

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let site = &cx.site;
        change_settings::wait_for_reverts(cx, &groups::control_plane_hosts(site)).await?;
        let kube = node::open(site).await?;
        let etcd = Arc::new(status::open(site).await?.0);
        cx.lock_etcd(&etcd).await?;

        let all = kube.nodes().await?;
        if let Some(other) = all.iter().find(|object| {
            node::is_control_plane(object)
                && node::host(site, &all, node::name(object))
                    .is_none_or(|host| !groups::control_plane_hosts(site).contains(&host))
        }) {
            return Err(StepFailure::new(format!("the control-plane node {} is not in the inventory's group, and would not get the new key", node::name(other))).into());
        }
        concurrent_maintenance::refuse(
            &concurrent_maintenance::find_maintenance(&kube, &all).await?,
            self.rolling.despite_others,
        )?;

        let planes = NodeEncryption::read_all(site).await?;
        encryption_faults::check_nodes(&planes)?;
        if self.only_turns_on && encryption_faults::find_gap(&planes, &etcd).await?.is_none() {
            return Err(OperationReport::done("Secrets are encrypted already").into());
        }

        let mut nodes = Vec::new();
        for plane in planes {
            let remote = plane.remote.clone();
            let is_loaded = plane.is_loaded;
            let (file, retired) = require_keys(plane)?;
            let restart = ComponentUpdate {
                kind: ComponentKind::ApiServer,
                files: Vec::new(),
                restarts: true,
                changes: Vec::new(),
            };
            change_settings::check_components(&remote, &[restart]).await?;
            let name = node::name(node::require_node(site, &all, &remote.name)?).to_owned();
            let target = RollingTarget {
                name,
                host: remote.name,
                is_node: false,
                plane: true,
                ready: ReadinessConditions::default(),
            };
            nodes.push(RotatedNode {
                target,
                file,
                retired,
                is_loaded,
            });
        }

        let files: Vec<_> = nodes.iter().map(|node| &node.file.content).collect();
        let is_marked = encryption::is_rotation_begun(&etcd).await?;
        let unfinished = phases::find_unfinished(&files, is_marked);
        let meant = files.iter().take(1).flat_map(|file| file.meant_entries());
        let resources: Vec<_> = meant.flat_map(|entry| entry.resources.clone()).collect();

        let mut notes = vec![format!("the new key is for: {}", resources.join(", "))];
        notes.extend(unfinished.as_ref().map(|key| {
            format!(
                "this finishes the rotation to {}, and makes no further key",
                key.name
            )
        }));
        if nodes
            .iter()
            .any(|node| node.file.path.starts_with(KUBESPRAY_PKI))
        {
            notes.push("the next run of kubespray may overwrite the file with its own key, and then no Secret can be read: copy the file into its template first".to_owned());
        }

        let key = unfinished.unwrap_or_else(|| phases::generate_key(&files));
        let rotation = Arc::new(KeyRotation {
            cx: cx.clone(),
            kube,
            etcd,
            key,
            resources,
        });
        Ok(RotationFindings {
            rotation,
            notes,
            nodes,
        })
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
            ));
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
