//! The settings with which a kubelet runs. They can differ from its configuration file: a flag or a
//! drop-in overrides the file, and the kubelet reads the file only when it starts.

use crate::settings::{self, SettingMap};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use serde_json::{Value as Json, json};

/// Returns the parsed configuration file of the kubelet, or an empty object if there is none.
pub fn read_file(machine: &MachineModel) -> Json {
    let state = machine.component(ComponentKind::Kubelet);
    let text = state.and_then(|kubelet| kubelet.file(kubelet.config_file.as_ref()?));
    let document = text.and_then(|text| settings::parse_document(text.as_bytes()));
    document.unwrap_or_else(|| json!({}))
}

/// Returns the configuration with which the node's kubelet runs, or `None` if it can't be fetched.
pub async fn read_running(kube: &KubeClient, node: &str) -> Option<Json> {
    let path = format!("/api/v1/nodes/{node}/proxy/configz");
    let answer = kube.object(&path).await.ok()??;
    Some(answer["kubeletconfig"].clone())
}

/// Returns `name: value` for each of the `wanted` settings that has another value in `running`, the
/// result of [`read_running`].
pub fn list_overridden(running: &Json, wanted: &SettingMap) -> Vec<String> {
    let live = settings::list_settings(running);
    let describe = |(path, value): (&Vec<String>, &Json)| {
        let name = path.join(".");
        let now = live.get(path)?;
        // An unset value gets a default, and the kubelet shows lists and masked values differently.
        let is_comparable = !value.is_array() && !settings::is_same(&name, value, &Json::Null);
        (is_comparable && !settings::is_same(&name, now, value)).then(|| format!("{name}: {now}"))
    };
    wanted.iter().filter_map(describe).collect()
}
