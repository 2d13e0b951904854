//! Declared settings of a cluster whose configuration kubespray or another tool writes. They are only compared.

use super::documents::{SettingDocuments, merge_settings, section_name};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::machine::read_machine;
use crate::facts::settings;
use kopsrun_cluster::machine::ComponentKind;
use serde_json::{Value as Json, json};

/// A sentence for each declared flag or kubelet setting that the host's components don't have.
pub(super) async fn compare_host(
    site: &ClusterSite,
    declared: &SettingDocuments,
    host: &str,
) -> Result<Vec<String>, StepFailure> {
    let mut kubelet = declared.kubelet.clone();
    let own = (site.value)(host, "kubelet_configuration")?.filter(Json::is_object);
    settings::merge_over(&mut kubelet, &own.unwrap_or_else(|| json!({})));
    let sections =
        ComponentKind::CONTROL_PLANE.map(|kind| (kind, &declared.cluster[section_name(kind)]));
    let sections = sections
        .into_iter()
        .chain([(ComponentKind::Etcd, &declared.cluster["etcd"]["local"])]);
    let flags = Vec::from_iter(sections.flat_map(|(kind, section)| {
        settings::list_extra_flags(section)
            .into_iter()
            .map(move |flag| (kind, flag))
    }));
    if flags.is_empty() && kubelet == json!({}) {
        return Ok(Vec::new());
    }
    let machine = read_machine(&site.host(host).await?).await?;
    let mut texts = Vec::new();
    for (kind, flag) in flags {
        if (machine.component(kind)).is_some_and(|one| !one.current_config().flags.contains(&flag))
        {
            texts.push(format!("{} lacks --{}={}", kind.program(), flag.0, flag.1));
        }
    }
    let state = machine.component(ComponentKind::Kubelet);
    let text = state.and_then(|one| one.file(one.config_file.as_ref()?));
    let live = text.and_then(|text| settings::parse_document(text.as_bytes()));
    let live = live.unwrap_or_else(|| json!({}));
    let found = settings::compare_documents(&live, &merge_settings(&live, &Json::Null, &kubelet));
    texts.extend(
        found
            .iter()
            .map(|one| format!("the kubelet lacks {}: {}", one.name(), one.to)),
    );
    Ok(texts)
}
