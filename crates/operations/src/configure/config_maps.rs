//! Writes kubeadm's ConfigMaps, and kopsrun's own ConfigMap that records the applied inventory.

use super::ConfigureContext;
use kopsrun_cluster::kube::{ConfigMap, KubeClient, WriteResult};
use kopsrun_facts::configuration::documents::{
    APPLIED, AppliedSettings, DocumentKind, SettingDocuments,
};
use kopsrun_facts::configuration::find_foreign_owner;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::manifests::{ManifestText, read_manifests};
use kopsrun_facts::settings;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use serde_json::json;
use std::sync::Arc;

pub(crate) const NAMESPACE: &str = "kube-system";

/// The context of the step that writes one document to its ConfigMap.
struct DocumentUpload {
    context: Arc<ConfigureContext>,
    kind: DocumentKind,
}

/// Applies `change` to a ConfigMap in `kube-system`, and creates the ConfigMap if it is missing.
/// Nothing is written if `change` changes nothing.
pub(crate) async fn edit(
    kube: &KubeClient,
    name: &str,
    change: impl FnOnce(&mut ConfigMap) -> Result<(), OperationError>,
) -> Result<(), OperationError> {
    edit_in(kube, NAMESPACE, name, change).await
}

/// Works like [`edit`], in the given namespace.
pub(crate) async fn edit_in(
    kube: &KubeClient,
    namespace: &str,
    name: &str,
    change: impl FnOnce(&mut ConfigMap) -> Result<(), OperationError>,
) -> Result<(), OperationError> {
    let stored = settings::find_config_map(kube, namespace, name).await?;
    let before = stored.clone().unwrap_or_default();
    let mut map = before.clone();
    change(&mut map)?;
    if map == before {
        return Ok(());
    }

    map.metadata.namespace = Some(namespace.to_owned());
    map.metadata.name.get_or_insert_with(|| name.to_owned());
    let written = match stored {
        Some(_) => kube.replace_config_map(&map).await?,
        None => kube.create_config_map(&map).await?,
    };
    match written {
        WriteResult::Done(_) => Ok(()),
        WriteResult::Conflict => Err(changed_meanwhile(name)),
    }
}

fn changed_meanwhile(name: &str) -> OperationError {
    OperationError::new(format!(
        "somebody else has just changed the ConfigMap {name}"
    ))
}

/// Applies `change` to the record of the applied settings in the cluster.
pub(super) async fn record(
    kube: &KubeClient,
    change: impl FnOnce(&mut AppliedSettings),
) -> Result<(), OperationError> {
    let mut applied = AppliedSettings::read(kube).await?;
    change(&mut applied);
    let write = |map: &mut ConfigMap| {
        let text = json!(applied).to_string();
        map.data
            .get_or_insert_default()
            .insert(APPLIED.1.to_owned(), text);
        Ok(())
    };
    edit(kube, APPLIED.0, write).await
}

/// Records the inventory's settings as applied, so that those deleted from it later are removed
/// from the cluster. Call it only if the cluster matches the inventory.
pub(crate) async fn record_inventory(
    site: &ClusterSite,
    kube: &KubeClient,
) -> Result<(), OperationError> {
    let spec = ClusterSpec::read(site)?;
    let (name, key) = settings::CLUSTER_CONFIGURATION;
    let cluster = settings::read_config_map(kube, name, key).await?;
    if find_foreign_owner(site, &spec, &cluster.unwrap_or_default())?.is_some() {
        return Ok(());
    }
    let now = AppliedSettings {
        documents: SettingDocuments::from_overrides(&spec),
        manifests: read_manifests(spec.manifests())?
            .iter()
            .map(ManifestText::checksum)
            .collect(),
    };
    record(kube, |applied| *applied = now).await
}

impl ConfigureContext {
    /// Puts the new document into `map`, and returns the previous text.
    pub(super) fn set_document(
        &self,
        kind: DocumentKind,
        map: &mut ConfigMap,
    ) -> Result<String, OperationError> {
        let (name, key) = kind.config_map();
        let desired = self.drift.desired.get(kind);
        let text = map
            .data
            .get_or_insert_default()
            .entry(key.to_owned())
            .or_default();
        let live = settings::parse_document(text.as_bytes()).unwrap_or_default();
        let is_own = live == *desired || kind == DocumentKind::Proxy && self.drift.is_proxy_begun;
        if live != *self.drift.configured.get(kind) && !is_own {
            return Err(changed_meanwhile(name));
        }
        Ok(std::mem::replace(text, settings::format_document(desired)))
    }

    pub(super) async fn record_document(&self, kind: DocumentKind) -> Result<(), OperationError> {
        let declared = SettingDocuments::from_overrides(&self.spec)
            .get(kind)
            .clone();
        record(self.cx.kube().await?, |applied| {
            *applied.documents.get_mut(kind) = declared;
        })
        .await
    }
}

pub(super) fn step(context: &Arc<ConfigureContext>, kind: DocumentKind) -> Option<SharedStep> {
    let name = kind.config_map().0;
    let step = StepDefinition::new(&format!("upload-{name}"), check, run)
        .title(format!("Update the ConfigMap {name}"))
        .sentence("write the new settings where an upgrade and a new node read them");
    context.drift.uploads.contains(&kind).then(|| {
        let context = Arc::clone(context);
        step.bind_context(&Arc::new(DocumentUpload { context, kind }))
    })
}

async fn check(upload: &DocumentUpload) -> Result<StepCheck, OperationError> {
    let DocumentUpload { context, kind } = upload;
    let (name, key) = kind.config_map();
    let live = settings::read_config_map(context.cx.kube().await?, name, key).await?;
    let is_done = live.as_ref() == Some(context.drift.desired.get(*kind));
    Ok(StepCheck::done_if(is_done, "it has the new settings"))
}

async fn run(upload: &DocumentUpload) -> Result<(), OperationError> {
    let DocumentUpload { context, kind } = upload;
    let write = |map: &mut ConfigMap| context.set_document(*kind, map).map(drop);
    edit(context.cx.kube().await?, kind.config_map().0, write).await?;
    context.record_document(*kind).await
}
