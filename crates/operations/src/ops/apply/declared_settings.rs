//! The differences in settings and in the encryption of Secrets, for the comparison of `apply`.

use super::ApplyOptions;
use super::collect_facts::LiveCluster;
use super::compare::{DifferenceKind, HostDifference};
use super::facts::{DeclaredHost, MachineFinding, SettingsFindings};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::variables;
use crate::facts::api_route::declared_endpoint::compare_endpoint;
use crate::facts::configuration::declared::{DeclaredNodeFiles, ENCRYPT};
use crate::facts::configuration::{CLUSTER, SettingsDrift, group_by_text, running_kubelet};
use crate::facts::encryption::{EncryptionFile, EncryptionKey, NodeEncryption};
use crate::facts::etcd::status;
use crate::facts::machine::read_machine;
use crate::facts::spec::ClusterSpec;
use crate::facts::{encryption_faults, kubespray_variables, node};
use crate::steps::create::prepare::has_own_packages;
use crate::steps::machine_rules;
use futures::future::try_join_all;
use kopsrun_cluster::kube::KubeClient;

pub(super) async fn read_settings(
    live: &LiveCluster<'_>,
    kube: &KubeClient,
    spec: &ClusterSpec,
    options: &ApplyOptions,
    hosts: &[DeclaredHost],
) -> Result<SettingsFindings, StepFailure> {
    let site = live.site;
    let all = spec.hosts();
    let usable = || {
        hosts
            .iter()
            .filter(|host| host.machine == MachineFinding::Reachable && all.contains(&host.name))
    };
    let nodes: Vec<_> = usable()
        .filter(|host| host.node.is_some())
        .map(|host| host.name.clone())
        .collect();

    let drift = SettingsDrift::read(
        site,
        kube,
        spec,
        &nodes,
        options.is_limited,
        options.discard_edits,
    )
    .await?;
    let mut found = SettingsFindings {
        restarts_control_plane: drift.restarts_control_plane(),
        ..SettingsFindings::default()
    };
    for (host, text) in drift.differences {
        found.add(DifferenceKind::Configure, host, text);
    }
    for (host, text) in drift.reported {
        found.add(DifferenceKind::Manual, host, text);
    }

    // A new node is copied from a template node, which may have other patches.
    for host in usable().filter(|host| host.node.is_none() && drift.foreign_owner.is_none()) {
        let has_patches = drift.nodes.iter().any(|node| node.has_patches);
        if has_patches
            || !DeclaredNodeFiles::read(site, spec, &host.name)?
                .patches
                .is_empty()
        {
            found.add(
                DifferenceKind::Configure,
                host.name.clone(),
                "gets its own settings after it has joined".to_owned(),
            );
        }
    }
    found.problems = drift.refusals;
    found.notes = drift.notes;

    if drift.foreign_owner.is_none()
        && let Some(endpoint) = compare_endpoint(site, kube, spec).await?
    {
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

    add_inventory_notes(site, spec, &all, &mut found)?;

    compare_kubelets(live, kube, spec, &nodes, &mut found).await?;
    let planes = nodes.iter().filter(|host| spec.is_control_plane(host));
    let strays = try_join_all(planes.map(|host| find_stray_manifests(site, host))).await?;
    for (host, text) in strays.into_iter().flatten() {
        found.add(DifferenceKind::Manual, host, text);
    }

    if let Some(wanted) = spec.encrypts_secrets {
        let planes = nodes.iter().filter(|host| spec.is_control_plane(host));
        let planes = planes.map(async |host| NodeEncryption::read(site.host(host).await?).await);
        let planes = try_join_all(planes.collect::<Vec<_>>()).await?;
        if wanted && !planes.is_empty() {
            compare_encryption(site, &planes, drift.foreign_owner.is_none(), &mut found).await?;
        } else if planes.iter().any(NodeEncryption::encrypts_secrets) {
            let text =
                format!("Secrets are encrypted, and `{ENCRYPT}: false` doesn't turn that off");
            found.add(DifferenceKind::Manual, CLUSTER.to_owned(), text);
        }
    }

    let mut differences = found.differences.iter();
    if options.is_limited
        && differences.any(|difference| difference.kind == DifferenceKind::Encrypt)
    {
        found.problems.push(
            "the encryption of Secrets can't be turned on or finished with --limit: all API servers take part"
                .to_owned(),
        );
    }
    Ok(found)
}

/// Adds notes about inventory variables that kopsrun doesn't use, and the warning about IPVS.
fn add_inventory_notes(
    site: &ClusterSite,
    spec: &ClusterSpec,
    hosts: &[String],
    found: &mut SettingsFindings,
) -> Result<(), StepFailure> {
    found
        .notes
        .extend(crate::facts::inventory_names::warn_of_ignored(site));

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
    fn add(&mut self, kind: DifferenceKind, host: String, text: String) {
        self.differences.push(HostDifference { host, kind, text });
    }
}

/// Returns the host and a message for each stray copy of a static pod manifest. Even if the
/// manifest is correct, the kubelet may run such a copy with other flags.
async fn find_stray_manifests(
    site: &ClusterSite,
    host: &str,
) -> Result<Vec<(String, String)>, StepFailure> {
    let machine = read_machine(&site.host(host).await?).await?;
    let mut found = Vec::new();
    for component in &machine.components {
        let program = component.kind.program();
        for copy in &component.copies {
            found.push((
                host.to_owned(),
                format!(
                    "the kubelet may run {program} from {copy}: move that file out of its directory"
                ),
            ));
        }
    }
    Ok(found)
}

/// Reports kubelets that run with other settings than their configuration files have.
async fn compare_kubelets(
    live: &LiveCluster<'_>,
    kube: &KubeClient,
    spec: &ClusterSpec,
    hosts: &[String],
    found: &mut SettingsFindings,
) -> Result<(), StepFailure> {
    let site = live.site;
    let comparisons = hosts.iter().map(async |host| {
        let name = node::name(node::require_node(site, &live.nodes, host)?);
        running_kubelet::compare_with_file(site, kube, spec, host, name).await
    });

    let mut unreachable = Vec::new();
    for (host, settings) in hosts
        .iter()
        .zip(try_join_all(comparisons.collect::<Vec<_>>()).await?)
    {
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
    Ok(())
}

/// Compares the encryption of Secrets with the inventory. `planes` must not be empty. `is_ours` is
/// true if no other tool writes this cluster's settings.
async fn compare_encryption(
    site: &ClusterSite,
    planes: &[NodeEncryption],
    is_ours: bool,
    found: &mut SettingsFindings,
) -> Result<(), StepFailure> {
    let disagreement = encryption_faults::check_nodes(planes).err();
    found.problems.extend(disagreement.map(|why| why.to_line()));
    for (host, text) in encryption_faults::list_file_faults(planes) {
        found.add(DifferenceKind::Manual, host, text);
    }

    // If there is no key yet, compare with the file that a rotation would write.
    let file = planes
        .iter()
        .filter(|node| node.encrypts_secrets())
        .find_map(|node| node.file.as_ref());
    let file = file.map_or_else(
        || EncryptionFile::for_secrets(vec![EncryptionKey::generate(1)]),
        |file| file.content.clone(),
    );
    if let Some(gap) = encryption_faults::find_gap(planes, &status::open(site).await?.0).await? {
        let kind = if is_ours && !file.has_kms() {
            DifferenceKind::Encrypt
        } else {
            DifferenceKind::Manual
        };
        found.add(kind, CLUSTER.to_owned(), gap.to_owned());
    }

    // kopsrun applies neither of these kubespray variables, so it reports where the cluster
    // differs.
    let host = &planes[0].remote.name;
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
    Ok(())
}
