//! The differences in settings and in the encryption of Secrets, for the comparison of `apply`.

use super::ApplyOptions;
use super::compare::{DifferenceKind, HostDifference};
use super::facts::{DeclaredHost, MachineFinding, SettingsFindings};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::configuration::declared::{DeclaredNodeFiles, ENCRYPT};
use crate::facts::configuration::{CLUSTER, SettingsDrift};
use crate::facts::encryption::{self, NodeEncryption};
use crate::facts::etcd::status;
use crate::facts::spec::ClusterSpec;
use futures::future::try_join_all;
use kopsrun_cluster::kube::KubeClient;

pub(super) async fn read_settings(
    site: &ClusterSite,
    kube: &KubeClient,
    (spec, options): (&ClusterSpec, &ApplyOptions),
    hosts: &[DeclaredHost],
) -> Result<SettingsFindings, StepFailure> {
    let all = spec.hosts();
    let usable = || {
        (hosts.iter())
            .filter(|host| host.machine == MachineFinding::Reachable && all.contains(&host.name))
    };
    let nodes = Vec::from_iter(
        usable()
            .filter(|host| host.node.is_some())
            .map(|host| host.name.clone()),
    );
    let drift = SettingsDrift::read(
        site,
        kube,
        spec,
        (&nodes, options.is_limited),
        options.discard_edits,
    )
    .await?;
    let mut found = SettingsFindings {
        restarts_control_plane: drift.restarts_control_plane(),
        ..SettingsFindings::default()
    };
    let mut add = |kind, (host, text)| found.differences.push(HostDifference { host, kind, text });
    for one in drift.differences {
        add(DifferenceKind::Configure, one);
    }
    for one in drift.reported {
        add(DifferenceKind::Manual, one);
    }
    // A new node is made like another one, which may have other patches.
    for host in usable().filter(|host| host.node.is_none() && drift.foreign_owner.is_none()) {
        let has_patches = drift.nodes.iter().any(|node| node.has_patches);
        if has_patches
            || !DeclaredNodeFiles::read(site, spec, &host.name)?
                .patches
                .is_empty()
        {
            add(
                DifferenceKind::Configure,
                (
                    host.name.clone(),
                    "gets its own settings after it has joined".to_owned(),
                ),
            );
        }
    }
    if let Some(wanted) = spec.encrypts_secrets {
        let planes = nodes.iter().filter(|host| spec.is_plane(host));
        let planes = planes.map(async |host| NodeEncryption::read(site.host(host).await?).await);
        let planes = try_join_all(Vec::from_iter(planes)).await?;
        let at_cluster = |text: &str| (CLUSTER.to_owned(), text.to_owned());
        let is_ours = drift.foreign_owner.is_none();
        let kind = if is_ours {
            DifferenceKind::Encrypt
        } else {
            DifferenceKind::Manual
        };
        if !wanted && planes.iter().any(NodeEncryption::encrypts_secrets) {
            add(
                DifferenceKind::Manual,
                at_cluster(&format!(
                    "Secrets are encrypted, and `{ENCRYPT}: false` doesn't turn that off"
                )),
            );
        } else if wanted && !planes.iter().all(NodeEncryption::encrypts_secrets) {
            add(kind, at_cluster("Secrets are not encrypted"));
        } else if wanted
            && is_ours
            && !options.is_limited
            && encryption::is_rotation_begun(&status::open(site).await?.0).await?
        {
            add(
                kind,
                at_cluster("the rotation of the Secrets' key is not finished"),
            );
        }
    }
    (found.problems, found.notes) = (drift.refusals, drift.notes);
    if options.is_limited
        && found
            .differences
            .iter()
            .any(|one| one.kind == DifferenceKind::Encrypt)
    {
        found.problems.push(
            "the encryption of Secrets can't be turned on with --limit: all API servers take part"
                .to_owned(),
        );
    }
    Ok(found)
}
