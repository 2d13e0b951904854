//! Applies the inventory's manifests with the kubectl of a control-plane node.

use crate::create::create_context::CreateContext;
use kopsrun_facts::manifests::{ManifestText, read_manifests};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use sha2::{Digest, Sha256};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) enum ManifestKind {
    /// Applied before the other nodes join, so that each becomes Ready as soon as it can.
    Network,
    /// Applied after all nodes have joined, because one add-on may need the running pods of another.
    Addons,
}

struct ManifestBatch {
    creation: Arc<CreateContext>,
    stage: &'static str,
    files: Vec<ManifestText>,
}

/// Returns the step that applies the manifests of this kind, or `None` if there are none or the
/// cluster is created from a seed.
pub(super) fn step(
    creation: &Arc<CreateContext>,
    kind: ManifestKind,
) -> Result<Option<SharedStep>, OperationError> {
    let (stage, title, paths) = match kind {
        ManifestKind::Network => (
            "network",
            "Install the network add-on",
            creation.spec.network_manifests.as_slice(),
        ),
        ManifestKind::Addons => (
            "addons",
            "Install the other add-ons",
            creation.spec.addon_manifests.as_slice(),
        ),
    };
    if creation.has_seed() || paths.is_empty() {
        return Ok(None);
    }

    let names: Vec<_> = paths
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    let batch = ManifestBatch {
        creation: Arc::clone(creation),
        stage,
        files: read_manifests(paths)?,
    };
    let step = StepDefinition::new(
        &format!("apply-{stage}"),
        ManifestBatch::check_hash,
        ManifestBatch::apply_all,
    )
    .title(title)
    .sentence(format!("apply {}", names.join(", ")));
    Ok(Some(step.bind_context(&Arc::new(batch))))
}

impl ManifestBatch {
    /// Returns the hash of all manifests, so that a manifest that was corrected after a failure is
    /// applied again.
    fn hash_files(&self) -> String {
        let mut sum = Sha256::new();
        for file in &self.files {
            sum.update(file.text.expose());
        }
        hex::encode(sum.finalize())
    }

    async fn check_hash(&self) -> Result<StepCheck, OperationError> {
        let state = self.creation.read_state(self.creation.init_node()).await?;
        Ok(StepCheck::done_if(
            state.stage(self.stage) == Some(&self.hash_files()),
            "applied",
        ))
    }

    async fn apply_all(&self) -> Result<(), OperationError> {
        let creation = &self.creation;
        let node = creation.init_node();
        for file in &self.files {
            creation
                .write_file(node, "manifest.yaml", file.text.expose())
                .await?;
            let what = format!("the manifest {}", file.path.display());
            let apply = async || {
                let applied = creation.run_tag(node, "manifest").await;
                applied.map_err(|why| {
                    OperationError::new(format!("{what} can't be applied: {why}"))
                })?;
                let state = creation.read_state(node).await?;
                Ok(state
                    .stage("pending")
                    .map_or(Ok(()), |why| Err(why.to_owned())))
            };
            creation
                .wait_until(&format!("something that {what} needs"), apply)
                .await?;
        }
        creation.record_stage(self.stage, &self.hash_files()).await
    }
}
