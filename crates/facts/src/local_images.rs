//! Finds the images that a pod never pulls, and that the nodes to which it would move lack.

use crate::node;
use crate::placement::PodPlacement;
use crate::pod_census::PodCensus;
use crate::volumes::ClaimedVolumes;
use kopsrun_cluster::kube::{KubeClient, Node, Pod};
use kopsrun_step_engine::OperationError;

/// By default a kubelet reports only its largest images, and this many of them.
const REPORTED_IMAGES: usize = 50;
/// The most nodes that are read for one pod.
const MAX_NODES: usize = 20;

/// Returns the images of the pod that have `imagePullPolicy: Never`.
pub fn list_local_images(pod: &Pod) -> Vec<&str> {
    let containers = pod.spec.iter().flat_map(|spec| {
        let first = spec.init_containers.iter().flatten();
        first.chain(&spec.containers)
    });
    containers
        .filter(|container| container.image_pull_policy.as_deref() == Some("Never"))
        .filter_map(|container| container.image.as_deref())
        .collect()
}

/// Returns false only if the node's status shows that it lacks the image.
fn may_have(node: &Node, image: &str) -> bool {
    let images = node.status.iter().flat_map(|status| &status.images);
    let images: Vec<_> = images.flatten().collect();
    let has_tag = image
        .rsplit('/')
        .next()
        .is_some_and(|name| name.contains(':'));
    let end = match image.split_once('@') {
        Some((_, digest)) => format!("@{digest}"),
        None if has_tag => format!("/{image}"),
        None => format!("/{image}:latest"),
    };

    let mut names = images.iter().flat_map(|one| one.names.iter().flatten());
    !(1..REPORTED_IMAGES).contains(&images.len())
        || names.any(|name| format!("/{name}").ends_with(&end))
}

/// Returns a local image of the pod if each other node that could get the pod lacks one. Returns
/// `None` also if there is no such node, because the pod then waits for its own.
pub async fn find_missing_image(
    kube: &KubeClient,
    pod: &Pod,
    nodes: &[Node],
    volumes: &ClaimedVolumes,
) -> Result<Option<String>, OperationError> {
    let no_pods = PodCensus::default();
    let placement = PodPlacement::new(nodes, &no_pods, volumes);
    let images = list_local_images(pod);

    let mut missing = None;
    for listed in placement.list_other_nodes(pod).take(MAX_NODES) {
        // A list of nodes has no images.
        let whole = kube.node(node::name(listed)).await?.unwrap_or_default();
        missing = images.iter().find(|image| !may_have(&whole, image));
        if missing.is_none() {
            break;
        }
    }
    Ok(missing.map(|image| (*image).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn a_node_lacks_an_image_only_if_its_list_is_complete() {
        let make_node = |count: usize| -> Node {
            let image = json!({ "names": ["docker.io/library/web:latest", "a.io/web@sha256:1"] });
            from_value(json!({ "status": { "images": vec![image; count] } })).expect("a node")
        };

        for image in ["web", "library/web:latest", "a.io/web:2@sha256:1"] {
            assert!(may_have(&make_node(1), image), "{image}");
        }
        assert!(!may_have(&make_node(1), "web:2") && !may_have(&make_node(1), "eb"));
        assert!(may_have(&make_node(0), "web:2") && may_have(&make_node(50), "web:2"));
    }
}
