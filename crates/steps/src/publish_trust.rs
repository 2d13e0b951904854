//! Updates the two ConfigMaps with CAs that Kubernetes doesn't keep current by itself. This is
//! needed after a CA rotation, and after a restore of older data. Kubernetes itself updates
//! `kube-root-ca.crt`, which is only waited for.

use kopsrun_cluster::kube::{KubeClient, WriteResult};
use kopsrun_facts::certs::credential_file::{
    PemBlock, PemSection, format_sections, parse_sections,
};
use kopsrun_facts::node;
use kopsrun_facts::settings::to_text;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext};
use std::collections::BTreeMap;
use std::time::Duration;

/// The namespace and the name of the ConfigMap from which new nodes read the CA.
const CLUSTER_INFO: (&str, &str) = ("kube-public", "cluster-info");
/// The namespace and the name of the ConfigMap by which the controller manager, the scheduler and
/// aggregated API servers accept clients. API servers add their CAs to it, and never remove one
/// (<https://github.com/kubernetes/kubernetes/issues/82429>).
const CLIENT_AUTHORITIES: (&str, &str) = ("kube-system", "extension-apiserver-authentication");
const ROOT_MAPS: &str = "/api/v1/configmaps?fieldSelector=metadata.name%3Dkube-root-ca.crt";

/// Applies `edit` to each CA bundle in the ConfigMap, if that exists. Returns false if somebody
/// else has written the ConfigMap meanwhile.
async fn edit_bundles(
    kube: &KubeClient,
    namespace: &str,
    name: &str,
    edit: impl Fn(&mut Vec<PemBlock>),
) -> Result<bool, OperationError> {
    let Some(before) = kube.config_map(namespace, name).await? else {
        return Ok(true);
    };
    let mut map = before.clone();
    for (_, text) in map.data.iter_mut().flatten() {
        let mut sections = parse_sections(text.as_bytes());
        sections
            .iter_mut()
            .for_each(|section| edit(&mut section.blocks));
        *text = String::from_utf8_lossy(format_sections(text.as_bytes(), &sections).expose())
            .into_owned();
    }
    Ok(map == before || matches!(kube.replace_config_map(&map).await?, WriteResult::Done(_)))
}

/// Writes the CAs of `admin.conf` into `cluster-info`, and removes the retired CAs from
/// `extension-apiserver-authentication`.
pub async fn publish_authorities(
    cx: &RunContext,
    is_retired: impl Fn(&PemBlock) -> bool,
) -> Result<(), OperationError> {
    // A kubeconfig on the controller may have the CA of a proxy.
    let site = ClusterSite {
        kubeconfig: None,
        ..cx.site.clone()
    };

    let write = async || {
        let kube = node::open(&site).await?;
        let live: Vec<_> = kube
            .authorities()
            .iter()
            .map(|der| PemBlock::new("CERTIFICATE", der.clone()))
            .collect();
        let is_ours =
            |block: &PemBlock| is_retired(block) || live.iter().any(|ca| ca.has_same_key(block));
        let follow = |bundle: &mut Vec<PemBlock>| {
            if bundle.iter().any(is_ours) {
                bundle.clone_from(&live);
            }
        };

        let (namespace, name) = CLUSTER_INFO;
        let has_info = edit_bundles(&kube, namespace, name, follow).await?;
        let (namespace, name) = CLIENT_AUTHORITIES;
        let has_clients = edit_bundles(&kube, namespace, name, |bundle| {
            bundle.retain(|block| !is_retired(block));
        })
        .await?;
        (has_info && has_clients)
            .then_some(())
            .ok_or_else(|| OperationError::new("somebody else changes them too"))
    };

    let attempt = async || Ok(write().await.map_err(|why| why.message));
    let on_timeout = |why| {
        OperationError::new(format!(
            "the ConfigMaps with the CAs can't be written: {why}"
        ))
    };
    let pause = Duration::from_secs(1);
    let limit = Duration::from_secs(60);
    cx.wait()
        .until(
            "the ConfigMaps with the CAs",
            pause,
            limit,
            attempt,
            on_timeout,
        )
        .await
}

/// Waits until `kube-root-ca.crt` is outdated in no namespace, for at most `limit`. Returns the
/// namespaces that are still late. The value is false if the ConfigMap is immutable.
pub async fn wait_for_root_maps(
    cx: &RunContext,
    kube: &KubeClient,
    limit: Duration,
    is_outdated: &(dyn Fn(&PemSection) -> bool + Sync),
) -> Result<BTreeMap<String, bool>, OperationError> {
    let pause = Duration::from_secs(1);
    let mut wait = cx.wait().begin("kube-root-ca.crt in all namespaces");
    while let Ok(late) = list_late_namespaces(kube, is_outdated).await {
        let awaited: Vec<&String> = late.keys().filter(|name| late[*name]).collect();
        if awaited.is_empty() || wait.duration() > limit {
            return Ok(late);
        }
        wait.pause(pause, &list_some(awaited)).await?;
    }

    // The list has failed, perhaps because an API server restarts. It gets one more try.
    list_late_namespaces(kube, is_outdated).await
}

/// Returns the namespaces whose copy of the CAs is out of date. The value is true if the controller
/// manager can still update the copy, that is, if the ConfigMap is not immutable.
async fn list_late_namespaces(
    kube: &KubeClient,
    is_outdated: &(dyn Fn(&PemSection) -> bool + Sync),
) -> Result<BTreeMap<String, bool>, OperationError> {
    let mut late = BTreeMap::new();
    kube.for_each_object(ROOT_MAPS, |map| {
        let map = map.use_to_refuse_or_wait();
        let bundles = parse_sections(to_text(&map["data"]["ca.crt"]).as_bytes());
        if bundles.iter().any(is_outdated) {
            late.insert(
                to_text(&map["metadata"]["namespace"]),
                map["immutable"] != true,
            );
        }
    })
    .await?;
    Ok(late)
}
