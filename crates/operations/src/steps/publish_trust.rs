//! The two ConfigMaps with CAs that Kubernetes doesn't keep true by itself: after a rotation, and after a restore of older data.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::{RunContext, StepFailure};
use crate::facts::certs::credential_file::{PemBlock, format_sections, parse_sections};
use crate::facts::node;
use kopsrun_cluster::kube::{KubeClient, WriteResult};
use std::time::Duration;

/// New nodes read the first. The controller manager, the scheduler and aggregated API servers accept clients by the second: API servers
/// add their CAs to it, and never remove one (<https://github.com/kubernetes/kubernetes/issues/82429>).
const CLUSTER_INFO: (&str, &str) = ("kube-public", "cluster-info");
const CLIENT_AUTHORITIES: (&str, &str) = ("kube-system", "extension-apiserver-authentication");

/// False: somebody else has written it meanwhile.
async fn edit_bundles(
    kube: &KubeClient,
    (namespace, name): (&str, &str),
    edit: impl Fn(&mut Vec<PemBlock>),
) -> Result<bool, StepFailure> {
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

/// `cluster-info` gets the CAs of `admin.conf`, and the other loses those that are retired.
pub(crate) async fn publish_authorities(
    cx: &RunContext,
    is_retired: impl Fn(&PemBlock) -> bool,
) -> Result<(), StepFailure> {
    // A kubeconfig on the controller may have the CA of a proxy.
    let site = ClusterSite {
        kubeconfig: None,
        ..cx.site.clone()
    };
    let write = async || {
        let kube = node::open(&site).await?;
        let live = Vec::from_iter(
            kube.authorities()
                .iter()
                .map(|der| PemBlock::new("CERTIFICATE", der.clone())),
        );
        let is_ours =
            |one: &PemBlock| is_retired(one) || live.iter().any(|ca| ca.has_same_key(one));
        let follow = |bundle: &mut Vec<PemBlock>| {
            if bundle.iter().any(is_ours) {
                bundle.clone_from(&live);
            }
        };
        let has_info = edit_bundles(&kube, CLUSTER_INFO, follow).await?;
        let has_clients = edit_bundles(&kube, CLIENT_AUTHORITIES, |bundle| {
            bundle.retain(|one| !is_retired(one));
        })
        .await?;
        (has_info && has_clients)
            .then_some(())
            .ok_or_else(|| StepFailure::new("somebody else changes them too"))
    };
    let look = async || Ok(write().await.map_err(|why| why.message));
    let late = |why| {
        StepFailure::new(format!(
            "the ConfigMaps with the CAs can't be written: {why}"
        ))
    };
    let times = (Duration::from_secs(1), Duration::from_secs(60));
    cx.wait()
        .until("the ConfigMaps with the CAs", times, look, late)
        .await
}
