//! The inventory's manifests of add-ons.

use crate::engine::StepFailure;
use kopsrun_language::yaml;
use kopsrun_safe_types::secret::Secret;
use sha2::{Digest, Sha256};
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct ManifestText {
    pub(crate) path: PathBuf,
    /// `Network` of flannel's configuration, if this is its manifest.
    pub(crate) flannel_network: Option<String>,
    /// It may have Secrets.
    pub(crate) text: Secret<String>,
}

impl ManifestText {
    pub(crate) fn checksum(&self) -> String {
        hex::encode(Sha256::digest(self.text.expose()))
    }
}

pub(crate) fn read_manifests<'a>(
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
