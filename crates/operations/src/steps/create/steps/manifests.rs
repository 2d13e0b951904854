//! The inventory's manifests are applied, by the kubectl of a control-plane node.

use crate::engine::step::StepDefinition;
use crate::engine::{SharedStep, StepCheck, StepFailure};
use crate::steps::create::create_context::CreateContext;
use kopsrun_language::yaml;
use kopsrun_safe_types::secret::Secret;
use sha2::{Digest, Sha256};
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) enum ManifestKind {
    /// Before the joins, so that each node becomes Ready as soon as it can.
    Network,
    /// After them: one may need the running pods of another.
    Addons,
}

pub(in crate::steps::create) struct ManifestText {
    pub(in crate::steps::create) path: PathBuf,
    /// `Network` of flannel's configuration, if this is its manifest.
    pub(in crate::steps::create) flannel_network: Option<String>,
    /// It may have Secrets.
    text: Secret<String>,
}

struct ManifestBatch {
    creation: Arc<CreateContext>,
    stage: &'static str,
    files: Vec<ManifestText>,
}

pub(in crate::steps::create) fn read_manifests<'a>(
    paths: impl IntoIterator<Item = &'a PathBuf>,
) -> Result<Vec<ManifestText>, StepFailure> {
    let each = paths.into_iter().map(|path| {
        let refusal = |why: &str| StepFailure::new(format!("the manifest {} {why}", path.display()));
        let text = std::fs::read_to_string(path).map_err(|error| {
            refusal(&format!("can't be read: {error}"))
                .hint("name a file on the controller, not a URL; a relative path begins at the inventory's directory")
        })?;
        let documents = yaml::parse(&text, &Arc::from(path.as_path()))
            .map_err(|fault| refusal(&format!("is not valid YAML: {}", fault.message)))?;
        if !documents.iter().any(|document| document.get("kind").is_some()) {
            return Err(refusal("has no Kubernetes object"));
        }
        Ok(ManifestText {
            path: path.clone(),
            flannel_network: documents.iter().find_map(find_flannel_network),
            text: Secret::new(text),
        })
    });
    each.collect()
}

fn find_flannel_network(document: &yaml::YamlNode) -> Option<String> {
    let text = document.get("data")?.get("net-conf.json")?.as_str()?;
    let configuration: serde_json::Value = serde_json::from_str(text).ok()?;
    configuration["Network"].as_str().map(str::to_owned)
}

pub(super) fn step(
    creation: &Arc<CreateContext>,
    kind: ManifestKind,
) -> Result<Option<SharedStep>, StepFailure> {
    let (stage, title, paths) = match kind {
        ManifestKind::Network => (
            "network",
            "Install the network add-on",
            creation.spec.network_manifest.as_slice(),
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
    /// A manifest that was corrected after a failure is applied again.
    fn hash_files(&self) -> String {
        let mut sum = Sha256::new();
        for file in &self.files {
            sum.update(file.text.expose());
        }
        hex::encode(sum.finalize())
    }

    async fn check_hash(&self) -> Result<StepCheck, StepFailure> {
        let state = self.creation.init_node().read_state().await?;
        Ok(StepCheck::done_if(
            state.stage(self.stage) == Some(&self.hash_files()),
            "applied",
        ))
    }

    async fn apply_all(&self) -> Result<(), StepFailure> {
        let (creation, node) = (&self.creation, self.creation.init_node());
        for file in &self.files {
            node.write_file("manifest.yaml", file.text.expose()).await?;
            let what = format!("the manifest {}", file.path.display());
            let apply = async || {
                let applied = creation.run_tag(node, "manifest").await;
                applied
                    .map_err(|why| StepFailure::new(format!("{what} can't be applied: {why}")))?;
                let state = node.read_state().await?;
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
