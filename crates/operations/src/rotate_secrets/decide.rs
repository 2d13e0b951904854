//! Decides from the state of the cluster whether the key can be rotated, and to which. No I/O.

use super::{KeyRotation, RotateOptions, RotatedNode, RotationFindings, phases};
use kopsrun_cluster::kube::Node;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::KUBESPRAY_PKI;
use kopsrun_facts::configuration::declared::ENCRYPT;
use kopsrun_facts::configuration::update::ComponentUpdate;
use kopsrun_facts::encryption::{EncryptionKey, InstalledKeys, NodeEncryption};
use kopsrun_facts::{encryption_faults, node};
use kopsrun_state::{ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::OperationReport;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use kopsrun_steps::change_settings;
use kopsrun_steps::readiness::ReadinessConditions;
use kopsrun_steps::rolling::RollingTarget;
use std::sync::Arc;

/// Returns everything that the steps need, or all reasons to refuse the rotation.
pub(super) fn decide(
    cx: &RunContext,
    options: &RotateOptions,
    state: &ClusterState,
) -> PlanResult<RotationFindings> {
    let site = &cx.site;
    let hosts = groups::control_plane_hosts(site);
    let servers = state.encryption_of(&hosts);
    PlanChecks::default()
        .and(&refuse_unlisted_control_plane(site, state))
        .and(&state.check_other_maintenance(options.rolling.despite_others))
        .and(&servers)
        .finish()?;

    let servers = servers?;
    encryption_faults::check_nodes(&servers)?;
    if options.only_turns_on && state.encryption_gap(&servers)?.is_none() {
        return Err(OperationReport::done("Secrets are encrypted already").into());
    }

    let is_marked = state.has_key_rotation_mark();
    let nodes = collect_all(
        servers
            .iter()
            .map(|server| check_server(site, server, state)),
    )?;

    let files: Vec<_> = nodes.iter().map(|node| &node.file.content).collect();
    let unfinished = phases::find_unfinished(&files, is_marked?);
    let meant = files.iter().take(1).flat_map(|file| file.meant_entries());
    let resources: Vec<_> = meant.flat_map(|entry| entry.resources.clone()).collect();
    let notes = list_notes(&nodes, &resources, unfinished.as_ref());

    let key = unfinished.unwrap_or_else(|| phases::generate_key(&files));
    let final_file = files.first().map(|file| phases::finish(file, &key));
    let registry = servers.first().map(|server| server.registry());
    let rotation = KeyRotation {
        cx: cx.clone(),
        key,
        final_file: final_file.unwrap_or_default(),
        registry: registry.unwrap_or_default(),
        resources,
    };
    Ok(RotationFindings {
        rotation: Arc::new(rotation),
        notes,
        nodes,
    })
}

fn refuse_unlisted_control_plane(site: &ClusterSite, state: &ClusterState) -> PlanResult<()> {
    let nodes = state.nodes()?;
    let listed = groups::control_plane_hosts(site);
    let is_unlisted = |one: &&Node| {
        node::is_control_plane(one)
            && node::host(site, nodes, node::name(one)).is_none_or(|host| !listed.contains(&host))
    };

    let Some(other) = nodes.iter().find(is_unlisted) else {
        return Ok(());
    };
    Err(OperationError::new(format!(
        "the control-plane node {} is not in the inventory's group, and would not get the new key",
        node::name(other)
    ))
    .into())
}

/// Refuses an API server whose keys kopsrun can't change, or that it can't restart.
fn check_server(
    site: &ClusterSite,
    server: &NodeEncryption,
    state: &ClusterState,
) -> PlanResult<RotatedNode> {
    let restart = ComponentUpdate {
        kind: ComponentKind::ApiServer,
        files: Vec::new(),
        restarts: true,
        changes: Vec::new(),
    };
    let file = require_keys(server)?;
    change_settings::check_components(state.host(&server.host), &[restart])?;
    let node = node::require_node(site, state.nodes()?, &server.host)?;

    let target = RollingTarget {
        name: node::name(node).to_owned(),
        host: server.host.clone(),
        is_node: false,
        is_control_plane: true,
        ready: ReadinessConditions::default(),
    };
    Ok(RotatedNode {
        target,
        file: file.clone(),
        retired: server.retired.clone(),
        is_loaded: server.is_loaded,
    })
}

/// Returns the node's encryption configuration.
///
/// # Errors
/// kopsrun doesn't have the node's keys, or can't find all values that are encrypted with them.
fn require_keys(node: &NodeEncryption) -> Result<&InstalledKeys, OperationError> {
    let host = &node.host;
    if !node.has_api_server {
        let purpose = "take it out of the inventory, or join it first";
        return Err(OperationError::new(format!("{host} has no API server"))
            .hint(suggest_command(purpose, "kopsrun add-node").value(host)));
    }

    let file = node.file.as_ref().ok_or_else(|| {
        OperationError::new(format!(
            "the API server on {host} has no encryption configuration"
        ))
        .hint(suggest_command(
            format!("to turn the encryption on, set `{ENCRYPT}: true` in the inventory, then"),
            "kopsrun apply",
        ))
    })?;
    if file.content.has_kms() {
        return Err(OperationError::new(format!(
            "the API server on {host} uses a KMS plugin, so its keys are rotated in the KMS"
        )));
    }

    let has_events = file
        .content
        .meant_entries()
        .flat_map(|entry| &entry.resources)
        .any(|name| name.contains('*') || name.starts_with("events"));
    if has_events && node.api_server.flag("etcd-servers-overrides").is_some() {
        return Err(OperationError::new(format!(
            "the API server on {host} encrypts in a second etcd, so kopsrun can't check that no value has the old key"
        )));
    }

    if file.content.meant_entries().next().is_none() {
        return Err(OperationError::new(format!(
            "{host}: {} names no resource to encrypt",
            file.path
        )));
    }
    Ok(file)
}

/// Returns the notes of the plan. `unfinished` is the key of an interrupted rotation.
fn list_notes(
    nodes: &[RotatedNode],
    resources: &[String],
    unfinished: Option<&EncryptionKey>,
) -> Vec<String> {
    let mut notes = vec![format!("the new key is for: {}", resources.join(", "))];
    notes.extend(unfinished.map(|key| {
        format!(
            "this finishes the rotation to {}, and makes no further key",
            key.name
        )
    }));

    let mut paths = nodes.iter().map(|node| &node.file.path);
    if paths.any(|path| path.starts_with(KUBESPRAY_PKI)) {
        notes.push("the next run of kubespray may overwrite the file with its own key, and then no Secret can be read: copy the file into its template first".to_owned());
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_backup::find_certificates::HostFile;
    use kopsrun_cluster::machine::ComponentConfig;
    use kopsrun_facts::encryption::EncryptionFile;
    use kopsrun_safe_types::secret::Secret;

    fn find_refusal(resource: &str, providers: &str, flags: &[(&str, &str)]) -> Option<String> {
        let text = format!("resources: [{{resources: [{resource}], providers: [{providers}]}}]");
        let file = InstalledKeys {
            path: "/keys".to_owned(),
            found: HostFile {
                mode: 0o600,
                owner: "root".to_owned(),
                group: "root".to_owned(),
                bytes: Secret::new(Vec::new()),
            },
            content: EncryptionFile::parse(text.as_bytes()).expect("a file"),
        };

        let flags = flags
            .iter()
            .map(|flag| (flag.0.to_owned(), flag.1.to_owned()));
        let node = NodeEncryption {
            host: "node1".to_owned(),
            has_api_server: true,
            api_server: ComponentConfig {
                flags: flags.collect(),
                ..ComponentConfig::default()
            },
            file: Some(file),
            retired: None,
            is_loaded: true,
        };
        require_keys(&node).err().map(|why| why.message)
    }

    #[test]
    fn keys_in_a_kms_and_values_in_a_second_etcd_are_refused() {
        let own = "{aescbc: {keys: [{name: a, secret: b}]}}";
        assert_eq!(
            find_refusal("secrets", own, &[("etcd-prefix", "/other")]),
            None
        );

        let second = find_refusal("events", own, &[("etcd-servers-overrides", "/events#a")]);
        assert!(second.expect("a refusal").contains("a second etcd"));
        let kms = find_refusal("secrets", "{kms: {name: vault}}", &[]);
        assert!(
            kms.expect("a refusal")
                .contains("so its keys are rotated in the KMS")
        );
    }

    #[test]
    fn a_file_that_only_exempts_resources_is_refused() {
        assert_eq!(find_refusal("secrets", "{identity: {}}", &[]), None);

        let text = find_refusal("configmaps", "{identity: {}}", &[]).expect("a refusal");
        assert_eq!(text, "node1: /keys names no resource to encrypt");
    }
}
