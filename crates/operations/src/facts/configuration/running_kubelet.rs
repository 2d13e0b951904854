//! The settings with which a kubelet runs. A flag or a drop-in wins over its file, and the file is read only at the start.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::variables;
use crate::facts::machine::read_machine;
use crate::facts::settings::{self, SettingMap};
use crate::facts::spec::ClusterSpec;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use serde_json::{Value as Json, json};

/// The document in the kubelet's configuration file; empty if there is none.
pub(super) fn read_file(machine: &MachineModel) -> Json {
    let state = machine.component(ComponentKind::Kubelet);
    let text = state.and_then(|one| one.file(one.config_file.as_ref()?));
    let document = text.and_then(|text| settings::parse_document(text.as_bytes()));
    document.unwrap_or_else(|| json!({}))
}

/// `name: value` for each of the `wanted` settings that has another value in the kubelet. None: the kubelet can't be asked.
pub(crate) async fn find_overridden(
    kube: &KubeClient,
    node: &str,
    wanted: &SettingMap,
) -> Option<Vec<String>> {
    let live = kube
        .object(&format!("/api/v1/nodes/{node}/proxy/configz"))
        .await
        .ok()??;
    let live = settings::list_settings(&live["kubeletconfig"]);
    let describe = |(path, value): (&Vec<String>, &Json)| {
        let (name, now) = (path.join("."), live.get(path)?);
        // What is not set gets a default, and the kubelet shows lists and masked values in its own way.
        let is_comparable = !value.is_array() && !settings::is_same(&name, value, &Json::Null);
        (is_comparable && !settings::is_same(&name, now, value)).then(|| format!("{name}: {now}"))
    };
    Some(wanted.iter().filter_map(describe).collect())
}

/// The same for the declared settings, with the values that the host's file has for them.
pub(crate) async fn compare_with_file(
    site: &ClusterSite,
    kube: &KubeClient,
    spec: &ClusterSpec,
    (host, node): (&str, &str),
) -> Result<Option<Vec<String>>, StepFailure> {
    let mut declared = settings::list_settings(&spec.kubelet_overrides);
    let own = site
        .variable(host, variables::KUBELET_CONFIGURATION)?
        .filter(Json::is_object);
    declared.extend(own.iter().flat_map(settings::list_settings));
    if declared.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let machine = read_machine(&site.host(host).await?).await?;
    let mut written = settings::list_settings(&read_file(&machine));
    written.retain(|path, _| declared.contains_key(path));
    Ok(find_overridden(kube, node, &written).await)
}
