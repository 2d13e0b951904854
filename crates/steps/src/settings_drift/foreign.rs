//! Compares the declared settings with a cluster whose configuration kubespray or another tool
//! writes. kopsrun changes no settings in such a cluster.

use super::node::find_missing_names;
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind};
use kopsrun_facts::configuration::documents::{SettingDocuments, merge_settings, section_name};
use kopsrun_facts::configuration::running_kubelet;
use kopsrun_facts::settings::{self, items, to_text};
use kopsrun_state::{ClusterHost, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;
use serde_json::{Value as Json, json};
use std::path::Path;

/// Returns a sentence for each declared setting that the host's components don't have.
pub(super) fn compare_host(
    site: &ClusterSite,
    declared: &SettingDocuments,
    host: ClusterHost<'_>,
) -> PlanResult<Vec<String>> {
    let kubelet = read_kubelet_variables(site, &declared.kubelet, host.name)?;
    let sections =
        ComponentKind::CONTROL_PLANE.map(|kind| (kind, &declared.cluster[section_name(kind)]));
    let sections: Vec<_> = sections
        .into_iter()
        .chain([(ComponentKind::Etcd, &declared.cluster["etcd"]["local"])])
        .filter(|(_, section)| !section.is_null())
        .collect();
    if sections.is_empty() && kubelet == json!({}) {
        return Ok(Vec::new());
    }

    let machine = host.machine()?;
    let mut texts = Vec::new();
    for (kind, section) in sections {
        let Some(state) = machine.component(kind) else {
            continue;
        };
        let program = kind.program();
        let config = state.current_config();
        let missing = find_missing(section, &config, &state.config).into_iter();
        texts.extend(missing.map(|what| format!("{program} lacks {what}")));

        let path = config
            .flag("tls-cert-file")
            .and_then(|path| state.config.host_path(path));
        if !section["certSANs"].is_null()
            && let Some(path) = path
        {
            let names = find_missing_names(host, &path, &section["certSANs"])?;
            let describe = |name| format!("{program}'s certificate lacks {name}");
            texts.extend(names.iter().map(describe));
        }
    }

    let live = running_kubelet::read_file(machine);
    let desired = merge_settings(&live, &Json::Null, &kubelet);
    for setting in settings::compare_documents(&live, &desired) {
        texts.push(format!(
            "the kubelet lacks {}: {}",
            setting.name(),
            setting.to
        ));
    }
    Ok(texts)
}

/// Returns the `shared` kubelet settings, overridden by the host's inventory variables.
fn read_kubelet_variables(
    site: &ClusterSite,
    shared: &Json,
    host: &str,
) -> Result<Json, OperationError> {
    let mut kubelet = shared.clone();
    for (variable, key) in [
        (variables::DNS_DOMAIN, "clusterDomain"),
        (variables::KUBELET_CGROUP_DRIVER, "cgroupDriver"),
    ] {
        if let Some(value) = site.variable(host, variable)? {
            kubelet[key] = json!(value);
        }
    }

    let host_overrides = site
        .variable(host, variables::KUBELET_CONFIGURATION)?
        .filter(Json::is_object);
    settings::merge_over(&mut kubelet, &host_overrides.unwrap_or_else(|| json!({})));
    Ok(kubelet)
}

/// Describes the flags, environment variables and mounts of a ClusterConfiguration section that a
/// component lacks.
///
/// Flags are looked up in `running`. Variables and mounts are visible only in the manifest or unit,
/// `written`. The value of a variable may be a password, so it is not quoted.
fn find_missing(
    section: &Json,
    running: &ComponentConfig,
    written: &ComponentConfig,
) -> Vec<String> {
    let mut flags = settings::list_extra_flags(section);
    flags.retain(|flag| !running.flags.contains(flag));
    let mut missing: Vec<_> = flags
        .iter()
        .map(|(name, value)| format!("--{name}={value}"))
        .collect();

    for variable in items(&section["extraEnvs"]).filter(|variable| !variable["value"].is_null()) {
        let name = to_text(&variable["name"]);
        if written.environment.get(&name) != Some(&to_text(&variable["value"])) {
            missing.push(format!(
                "the declared value of the environment variable {name}"
            ));
        }
    }

    for volume in items(&section["extraVolumes"]) {
        let [from, to] = ["hostPath", "mountPath"].map(|key| to_text(&volume[key]));
        if written
            .host_path(&to)
            .is_none_or(|path| Path::new(&path) != Path::new(&from))
        {
            missing.push(format!("a mount of {from} at {to}"));
        }
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::configuration::pod::read_config;

    #[test]
    fn component_needs_the_declared_flags_variables_and_mounts() {
        let section = json!({
            "extraArgs": [{ "name": "v", "value": "4" }],
            "extraEnvs": [{ "name": "A", "value": "secret" }],
            "extraVolumes": [{ "name": "v", "hostPath": "/a/", "mountPath": "/b" }],
        });
        let container = json!({ "command": ["etcd", "--v=4"], "env": section["extraEnvs"], "volumeMounts": [{ "name": "v", "mountPath": "/b" }] });
        let pod = json!({ "spec": { "containers": [container], "volumes": [{ "name": "v", "hostPath": { "path": "/a" } }] } });
        let config = read_config(&pod, ComponentKind::Etcd);
        let empty = ComponentConfig::default();

        assert!(find_missing(&section, &config, &config).is_empty());
        let missing = find_missing(&section, &empty, &empty);
        assert!(
            missing.len() == 3 && !missing.concat().contains("secret"),
            "{missing:?}"
        );
    }
}
