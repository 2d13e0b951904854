//! The differences in settings and in the encryption of Secrets, for the comparison of `apply`.

use super::ApplyOptions;
use super::collect_facts::LiveCluster;
use super::compare::{DifferenceKind, HostDifference};
use super::facts::{DeclaredHost, MachineFinding, SettingsFindings};
use kopsrun_facts::api_route::declared_endpoint::compare_endpoint;
use kopsrun_facts::configuration::declared::ENCRYPT;
use kopsrun_facts::configuration::{CLUSTER, group_by_text};
use kopsrun_facts::encryption::{EncryptionFile, EncryptionKey, NodeEncryption};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_facts::{encryption_faults, kubespray_variables, node};
use kopsrun_state::{ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;
use kopsrun_steps::create::prepare::has_own_packages;
use kopsrun_steps::machine_rules;
use kopsrun_steps::settings_drift::{self, DriftScope, SettingsDrift};

pub(super) fn compare_settings(
    live: &LiveCluster<'_>,
    spec: &ClusterSpec,
    options: &ApplyOptions,
    hosts: &[DeclaredHost],
) -> PlanResult<SettingsFindings> {
    let LiveCluster { site, state, .. } = *live;
    let all = spec.hosts();
    let list_usable = |is_node: bool| -> Vec<String> {
        let usable = hosts.iter().filter(|host| {
            host.machine == MachineFinding::Reachable
                && host.node.is_some() == is_node
                && all.contains(&host.name)
        });
        usable.map(|host| host.name.clone()).collect()
    };
    let nodes = list_usable(true);
    let mut control_plane_hosts = nodes.clone();
    control_plane_hosts.retain(|host| spec.is_control_plane(host));

    let scope = DriftScope {
        hosts: &nodes,
        is_limited: options.is_limited,
        discards_edits: options.discard_edits,
    };
    let drift = SettingsDrift::decide(site, spec, &scope, state);
    let kubelets = compare_kubelets(live, spec, &nodes);
    let strays = find_stray_manifests(&control_plane_hosts, state);
    let encryption = compare_encryption(site, spec, &control_plane_hosts, state);
    PlanChecks::default()
        .and(&drift)
        .and(&kubelets)
        .and(&strays)
        .and(&encryption)
        .finish()?;

    let drift = drift?;
    let mut found = SettingsFindings::from_drift(&drift);
    if drift.foreign_owner.is_none() {
        let new_nodes = compare_new_nodes(spec, &drift, &list_usable(false), state);
        let endpoint = compare_api_endpoint(site, spec, options, state);
        found.append(new_nodes?);
        found.append(endpoint?);
    }
    add_inventory_notes(site, spec, &all, &mut found)?;
    found.append(kubelets?);
    found.append(strays?);
    found.append(restrict_encryption(encryption?, &drift, options));
    Ok(found)
}

/// Finds the hosts whose settings must be changed after they have joined. A new node is copied from
/// a template node, which may have other patches.
fn compare_new_nodes(
    spec: &ClusterSpec,
    drift: &SettingsDrift,
    hosts: &[String],
    state: &ClusterState,
) -> PlanResult<SettingsFindings> {
    let has_patches = drift.nodes.iter().any(|node| node.has_patches);
    let answers = collect_all(hosts.iter().map(|host| {
        Ok(has_patches || !state.host(host).declared_files(spec)?.patches.is_empty())
    }))?;

    let mut found = SettingsFindings::default();
    for (host, _) in hosts.iter().zip(answers).filter(|(_, differs)| *differs) {
        let text = "gets its own settings after it has joined".to_owned();
        found.add(DifferenceKind::Configure, host.clone(), text);
    }
    Ok(found)
}

fn compare_api_endpoint(
    site: &ClusterSite,
    spec: &ClusterSpec,
    options: &ApplyOptions,
    state: &ClusterState,
) -> PlanResult<SettingsFindings> {
    let mut found = SettingsFindings::default();
    if let Some(endpoint) = compare_endpoint(site, state.configured_endpoint()?, spec)? {
        found.add(
            DifferenceKind::Endpoint,
            CLUSTER.to_owned(),
            endpoint.description,
        );
        if options.is_limited {
            let why = "the API endpoint can't be moved with --limit: all nodes take part";
            found.problems.push(why.to_owned());
        }
    }
    Ok(found)
}

/// Adds notes about inventory variables that kopsrun doesn't use, and the warning about IPVS.
fn add_inventory_notes(
    site: &ClusterSite,
    spec: &ClusterSpec,
    hosts: &[String],
    found: &mut SettingsFindings,
) -> Result<(), OperationError> {
    found
        .notes
        .extend(kopsrun_facts::inventory_names::warn_of_ignored(site));

    // If kubespray installed the cluster, the variables that kopsrun doesn't read did have an
    // effect.
    let consequence = if has_own_packages(site)? {
        "have no effect"
    } else {
        "were not compared"
    };
    let uncompared = kubespray_variables::warn_of_unused(site, hosts, consequence);
    found.has_uncompared = uncompared.is_some();
    found.notes.extend(uncompared);

    found
        .notes
        .extend(machine_rules::warn_of_ipvs(&spec.proxy_overrides));
    Ok(())
}

impl SettingsFindings {
    fn from_drift(drift: &SettingsDrift) -> Self {
        let mut found = Self {
            restarts_control_plane: drift.restarts_control_plane(),
            problems: drift.refusals.clone(),
            notes: drift.notes.clone(),
            ..Self::default()
        };
        for (host, text) in drift.differences.iter().cloned() {
            found.add(DifferenceKind::Configure, host, text);
        }
        for (host, text) in drift.reported.iter().cloned() {
            found.add(DifferenceKind::Manual, host, text);
        }
        found
    }

    fn add(&mut self, kind: DifferenceKind, host: String, text: String) {
        self.differences.push(HostDifference { host, kind, text });
    }

    /// Adds the differences, problems and notes of `other`.
    fn append(&mut self, other: Self) {
        self.differences.extend(other.differences);
        self.problems.extend(other.problems);
        self.notes.extend(other.notes);
    }
}

/// Reports each stray copy of a static pod manifest. Even if the manifest is correct, the kubelet
/// may run such a copy with other flags.
fn find_stray_manifests(hosts: &[String], state: &ClusterState) -> PlanResult<SettingsFindings> {
    let machines = collect_all(hosts.iter().map(|host| state.host(host).machine()))?;

    let mut found = SettingsFindings::default();
    for (host, machine) in hosts.iter().zip(machines) {
        for component in &machine.components {
            let program = component.kind.program();
            for copy in &component.copies {
                let text = format!(
                    "the kubelet may run {program} from {copy}: move that file out of its directory"
                );
                found.add(DifferenceKind::Manual, host.clone(), text);
            }
        }
    }
    Ok(found)
}

/// Reports kubelets that run with other settings than their configuration files have.
fn compare_kubelets(
    live: &LiveCluster<'_>,
    spec: &ClusterSpec,
    hosts: &[String],
) -> PlanResult<SettingsFindings> {
    let comparisons = collect_all(hosts.iter().map(|host| {
        let name = node::name(live.state.require_node(live.site, live.nodes, host)?);
        settings_drift::compare_running_kubelet(live.site, spec, host, name, live.state)
    }))?;

    let mut found = SettingsFindings::default();
    let mut unreachable = Vec::new();
    for (host, settings) in hosts.iter().zip(comparisons) {
        let Some(settings) = settings else {
            unreachable.push((
                &**host,
                "the kubelet can't be asked, so only its file is compared".to_owned(),
            ));
            continue;
        };
        for setting in settings {
            let text = format!(
                "the kubelet runs with {setting}, which its file doesn't have; remove the flag or drop-in that sets it, if there is one, and restart the kubelet"
            );
            found.add(DifferenceKind::Manual, host.clone(), text);
        }
    }
    found.notes.extend(group_by_text(unreachable));
    Ok(found)
}

/// Compares the encryption of Secrets on these control-plane hosts with the inventory.
fn compare_encryption(
    site: &ClusterSite,
    spec: &ClusterSpec,
    hosts: &[String],
    state: &ClusterState,
) -> PlanResult<SettingsFindings> {
    let mut found = SettingsFindings::default();
    let Some(is_wanted) = spec.encrypts_secrets else {
        return Ok(found);
    };

    let nodes = state.encryption_of(hosts)?;
    if is_wanted && !nodes.is_empty() {
        return find_encryption_gaps(site, &nodes, state);
    }
    if nodes.iter().any(|node| node.encrypts_secrets()) {
        let text = format!("Secrets are encrypted, and `{ENCRYPT}: false` doesn't turn that off");
        found.add(DifferenceKind::Manual, CLUSTER.to_owned(), text);
    }
    Ok(found)
}

/// Returns the findings about the encryption as far as this run may act on them. It only reports
/// them if another tool writes the settings, and it can't act with `--limit`.
fn restrict_encryption(
    mut found: SettingsFindings,
    drift: &SettingsDrift,
    options: &ApplyOptions,
) -> SettingsFindings {
    let mut differences = found.differences.iter_mut();
    let Some(gap) = differences.find(|one| one.kind == DifferenceKind::Encrypt) else {
        return found;
    };

    if drift.foreign_owner.is_some() {
        gap.kind = DifferenceKind::Manual;
    } else if options.is_limited {
        let why = "the encryption of Secrets can't be turned on or finished with --limit: all API servers take part";
        found.problems.push(why.to_owned());
    }
    found
}

/// Reports what keeps the Secrets from being encrypted as the inventory wants. `nodes` must not be
/// empty.
fn find_encryption_gaps(
    site: &ClusterSite,
    nodes: &[&NodeEncryption],
    state: &ClusterState,
) -> PlanResult<SettingsFindings> {
    let mut found = SettingsFindings::default();
    let disagreement = encryption_faults::check_nodes(nodes).err();
    found.problems.extend(disagreement.map(|why| why.to_line()));
    for (host, text) in encryption_faults::list_file_faults(nodes) {
        found.add(DifferenceKind::Manual, host, text);
    }

    // If there is no key yet, compare with the file that a rotation would write.
    let file = nodes
        .iter()
        .filter(|node| node.encrypts_secrets())
        .find_map(|node| node.file.as_ref());
    let file = file.map_or_else(
        || EncryptionFile::for_secrets(vec![EncryptionKey::generate(1)]),
        |file| file.content.clone(),
    );
    if let Some(gap) = state.encryption_gap(nodes)? {
        let kind = if file.has_kms() {
            DifferenceKind::Manual
        } else {
            DifferenceKind::Encrypt
        };
        found.add(kind, CLUSTER.to_owned(), gap);
    }

    // kopsrun applies neither of these kubespray variables, so it reports where the cluster
    // differs.
    let host = &nodes[0].host;
    let resources = site.variable(host, variables::KUBE_ENCRYPTION_RESOURCES)?;
    for name in resources.unwrap_or_default() {
        let mut meant = file.meant_entries().flat_map(|entry| &entry.resources);
        if !meant.any(|one| *one == name || one.contains('*')) {
            let text = format!(
                "`kube_encryption_resources` has {name}, which are not encrypted; kopsrun turns the encryption on only for Secrets"
            );
            found.add(DifferenceKind::Manual, CLUSTER.to_owned(), text);
        }
    }

    if let Some(wanted) = site.variable(host, variables::KUBE_ENCRYPTION_ALGORITHM)?
        && let Some(key) = file.meant_entries().find_map(|entry| entry.keys.first())
        && key.provider != wanted
    {
        let text = format!(
            "`kube_encryption_algorithm` is {wanted}, but the key is for {}; kopsrun makes only keys for secretbox",
            key.provider
        );
        found.add(DifferenceKind::Manual, CLUSTER.to_owned(), text);
    }
    Ok(found)
}
