//! The settings with which a kubelet runs. They can differ from its configuration file: a flag or a
//! drop-in overrides the file, and the kubelet reads the file only when it starts.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::variables;
use crate::facts::machine::read_machine;
use crate::facts::settings::{self, SettingMap};
use crate::facts::spec::ClusterSpec;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use serde_json::{Value as Json, json};

/// Returns the parsed configuration file of the kubelet, or an empty object if there is none.
pub(super) fn read_file(machine: &MachineModel) -> Json {
    let state = machine.component(ComponentKind::Kubelet);
    let text = state.and_then(|kubelet| kubelet.file(kubelet.config_file.as_ref()?));
    let document = text.and_then(|text| settings::parse_document(text.as_bytes()));
    document.unwrap_or_else(|| json!({}))
}

/// Returns `name: value` for each of the `wanted` settings that has another value in the running
/// kubelet. Returns `None` if the kubelet's configuration can't be fetched.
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
        let name = path.join(".");
        let now = live.get(path)?;
        // An unset value gets a default, and the kubelet shows lists and masked values differently.
        let is_comparable = !value.is_array() && !settings::is_same(&name, value, &Json::Null);
        (is_comparable && !settings::is_same(&name, now, value)).then(|| format!("{name}: {now}"))
    };
    Some(wanted.iter().filter_map(describe).collect())
}

/// Runs [`find_overridden`] for the declared settings, with the values that they have in the host's
/// configuration file.
pub(crate) async fn compare_with_file(
    site: &ClusterSite,
    kube: &KubeClient,
    spec: &ClusterSpec,
    host: &str,
    node: &str,
) -> Result<Option<Vec<String>>, StepFailure> {
    let mut declared = settings::list_settings(&spec.kubelet_overrides);
    let host_overrides = site
        .variable(host, variables::KUBELET_CONFIGURATION)?
        .filter(Json::is_object);
    declared.extend(host_overrides.iter().flat_map(settings::list_settings));
    if declared.is_empty() {
        return Ok(Some(Vec::new()));
    }

    let machine = read_machine(&site.host(host).await?).await?;
    let mut written = settings::list_settings(&read_file(&machine));
    written.retain(|path, _| declared.contains_key(path));
    Ok(find_overridden(kube, node, &written).await)
}
