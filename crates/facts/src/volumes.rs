//! Data stored on one machine: local and hostPath volumes, and volumes of drivers such as TopoLVM.

use crate::node;
use crate::node::selector::{NodeIndex, selects_node};
use crate::workloads::{has_finished, pod_label, workload_name};
use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume};
use kopsrun_cluster::kube::{KubeClient, Node, Pod, Redacted, node_of};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::wording::list_some;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Host paths that pods mount to work with the machine, not to store data.
const SYSTEM_PATHS: &str = "/dev /etc /lib /proc /run /sys /tmp /usr /var/lib/containerd /var/lib/docker /var/lib/kubelet /var/log /var/run";

/// The PersistentVolumes that are or were bound to a claim, sorted by the claim's `namespace/name`.
/// Other PersistentVolumes hold no data.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ClaimedVolumes(Vec<(String, Redacted<PersistentVolume>)>);

/// Data on the machine of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalVolume {
    /// The kind and location, such as `hostPath /srv/db` or `PersistentVolume db at /srv/db`.
    pub name: String,
    /// The name, followed by the claim and the pods that use the volume.
    pub description: String,
    /// The namespace and name of the claim, or `None` for a hostPath or a released volume.
    pub claim: Option<(String, String)>,
    pub workloads: BTreeSet<String>,
}

impl LocalVolume {
    /// Returns the claim as `namespace/name`, or `None` if the volume has none.
    pub fn name_claim(&self) -> Option<String> {
        let (namespace, name) = self.claim.as_ref()?;
        Some(format!("{namespace}/{name}"))
    }
}

impl ClaimedVolumes {
    pub async fn read(kube: &KubeClient) -> Result<Self, OperationError> {
        let mut all = Vec::new();
        let mut keep = |volume| all.push(serde_json::from_value(volume));
        kube.for_each_object("/api/v1/persistentvolumes", |one| {
            keep(one.trust_as_admin_written());
        })
        .await?;
        let all: Result<Vec<_>, _> = all.into_iter().collect();
        all.map(Self::new).map_err(|error| {
            OperationError::new(format!("a PersistentVolume can't be read: {error}"))
        })
    }

    pub fn new(all: Vec<PersistentVolume>) -> Self {
        let with_claim = |volume: PersistentVolume| {
            let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
            Some((
                format!("{}/{}", claim.namespace.as_ref()?, claim.name.as_ref()?),
                Redacted::new(volume),
            ))
        };
        let mut all: Vec<_> = all.into_iter().filter_map(with_claim).collect();
        all.sort_by(|a, b| a.0.cmp(&b.0));
        Self(all)
    }

    /// Returns the volumes of the pod's claims, including released ones, which still name their
    /// claim.
    fn list_volumes(&self, pod: &Pod) -> Vec<&PersistentVolume> {
        let of_claim = |claim: String| {
            let from_there = &self.0[self.0.partition_point(|(name, _)| *name < claim)..];
            from_there
                .iter()
                .take_while(move |(name, _)| *name == claim)
        };
        let volumes = list_claims(pod).flat_map(of_claim);
        volumes.map(|(_, volume)| &**volume).collect()
    }

    /// Returns the node affinities of the pod's volumes, which limit where they can be mounted.
    pub(crate) fn list_affinities(&self, pod: &Pod) -> Vec<&NodeSelector> {
        let volumes = self.list_volumes(pod).into_iter();
        volumes
            .filter(|one| !is_released(one))
            .filter_map(node_affinity)
            .collect()
    }

    /// Returns true if two nodes may mount all disks and claims of the pod at the same time.
    pub(crate) fn are_shared_by_nodes(&self, pod: &Pod) -> bool {
        let mut own = pod
            .spec
            .iter()
            .flat_map(|spec| spec.volumes.iter().flatten());
        let has_disk = own.any(|one| {
            one.aws_elastic_block_store.is_some()
                || one.azure_disk.is_some()
                || one.cinder.is_some()
                || one.fc.is_some()
                || one.gce_persistent_disk.is_some()
                || one.iscsi.is_some()
                || one.rbd.is_some()
                || one.vsphere_volume.is_some()
        });

        let mut claimed = self.list_volumes(pod);
        claimed.retain(|volume| !is_released(volume));
        let is_shared = |volume: &&PersistentVolume| {
            let modes = volume.spec.iter().flat_map(|spec| &spec.access_modes);
            let modes: Vec<_> = modes.flatten().map(String::as_str).collect();
            modes.contains(&"ReadWriteMany") || modes == ["ReadOnlyMany"]
        };
        !has_disk && claimed.len() >= list_claims(pod).count() && claimed.iter().all(is_shared)
    }

    /// Returns true if the pod uses a volume that [`Self::list_unpinned`] would list.
    pub fn has_unpinned(&self, pod: &Pod) -> bool {
        let is_unpinned = |volume: &PersistentVolume| {
            node_affinity(volume).is_none() && local_path(volume).is_some()
        };
        list_data_paths(pod).next().is_some() || self.list_volumes(pod).into_iter().any(is_unpinned)
    }

    /// Returns the volumes whose data is on the machine of the node `own`.
    ///
    /// `evicted` are the pods that leave the node. The hostPath volumes of pods that stay are not
    /// listed: they belong to the node, as a DaemonSet does.
    pub fn find_local(&self, own: &Node, nodes: &[Node], evicted: &[Pod]) -> Vec<LocalVolume> {
        let pods: Vec<_> = evicted
            .iter()
            .filter(|pod| node_of(pod) == Some(node::name(own)))
            .collect();

        let mut found = Vec::new();
        for (claim, volume) in &self.0 {
            let users = list_users(&pods, claim);
            let is_here = match node_affinity(volume) {
                None => local_path(volume).is_some() && !users.is_empty(),
                Some(affinity) => {
                    let selected = nodes.iter().filter(|one| selects_node(affinity, one));
                    selects_node(affinity, own) && is_on_machine(volume, || selected.count())
                }
            };
            if is_here {
                found.push(describe_claimed(volume, claim, &users));
            }
        }

        found.extend(list_host_paths(&pods).into_iter().map(|(_, volume)| volume));
        found
    }

    /// Does the work of [`Self::find_local`] for all nodes at once, and returns the volumes by the
    /// name of their node. `pods` must include those for which [`Self::has_unpinned`] is true.
    pub fn group_local(&self, nodes: &[Node], pods: &[Pod]) -> BTreeMap<String, Vec<LocalVolume>> {
        let mut by_node = BTreeMap::<String, Vec<LocalVolume>>::new();
        let index = NodeIndex::new(nodes);
        for (claim, volume) in &self.0 {
            if let Some(affinity) = node_affinity(volume)
                && is_on_machine(volume, || index.list_selected(affinity).len())
            {
                for own in index.list_selected(affinity) {
                    let volumes = by_node.entry(node::name(own).to_owned()).or_default();
                    volumes.push(describe_claimed(volume, claim, &[]));
                }
            }
        }

        for pod in pods.iter().filter(|pod| !has_finished(pod)) {
            let Some(name) = node_of(pod) else { continue };
            let claimed = self.list_volumes(pod).into_iter().cloned().collect();
            let own = Self::new(claimed);
            let pod = [pod];
            let unpinned = own
                .list_unpinned(&pod)
                .into_iter()
                .map(|(_, volume)| volume);
            by_node.entry(name.to_owned()).or_default().extend(unpinned);
        }
        by_node
    }

    /// Returns the volumes that don't pin a pod to its node, with their paths. On another node,
    /// such a pod starts with an empty directory. Each description names those of `pods` that use
    /// it.
    pub fn list_unpinned<'a>(&'a self, pods: &[&'a Pod]) -> Vec<(&'a str, LocalVolume)> {
        let unpinned = self
            .0
            .iter()
            .filter(|(_, volume)| node_affinity(volume).is_none());
        let claimed = unpinned.filter_map(|(claim, volume)| {
            let path = local_path(volume)?;
            let users = list_users(pods, claim);
            Some((path, describe_claimed(volume, claim, &users)))
        });
        claimed.chain(list_host_paths(pods)).collect()
    }

    /// Returns the name and the claim of each volume that none of these nodes can mount.
    pub fn find_orphans(&self, nodes: &[Node]) -> Vec<(&str, &str)> {
        let index = NodeIndex::new(nodes);
        let is_orphan = |volume: &PersistentVolume| {
            !is_released(volume)
                && node_affinity(volume).is_some_and(|affinity| !index.selects_any(affinity))
        };
        let orphans = self.0.iter().filter(|(_, volume)| is_orphan(volume));
        orphans
            .map(|(claim, volume)| {
                (
                    volume.metadata.name.as_deref().unwrap_or_default(),
                    claim.as_str(),
                )
            })
            .collect()
    }
}

fn list_users<'a>(pods: &[&'a Pod], claim: &str) -> Vec<&'a Pod> {
    let users = pods
        .iter()
        .filter(|pod| list_claims(pod).any(|one| one == claim));
    users.copied().collect()
}

/// Returns the hostPath volumes in which these pods may store data, with their paths.
pub fn list_host_paths<'a>(pods: &[&'a Pod]) -> Vec<(&'a str, LocalVolume)> {
    let mut all = BTreeMap::<&str, Vec<&Pod>>::new();
    for pod in pods.iter().filter(|pod| !has_finished(pod)) {
        for path in list_data_paths(pod) {
            all.entry(path).or_default().push(pod);
        }
    }
    all.into_iter()
        .map(|(path, users)| {
            // A tenant chooses the path, which may be very long or have line breaks.
            let escaped = path.escape_debug().to_string();
            let cut = escaped.chars().nth(100).map_or("", |_| "…");
            let name = format!("hostPath {escaped:.100}{cut}");
            (path, describe_volume(&name, None, &users))
        })
        .collect()
}

fn describe_claimed(volume: &PersistentVolume, claim: &str, users: &[&Pod]) -> LocalVolume {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let path = local_path(volume)
        .map(|path| format!(" at {path}"))
        .unwrap_or_default();
    let name = format!("PersistentVolume {name}{path}");
    // A claim of the same name may have another volume by now.
    if is_released(volume) {
        return describe_volume(&name, None, &[]);
    }
    describe_volume(&name, Some(claim), users)
}

fn describe_volume(volume: &str, claim: Option<&str>, users: &[&Pod]) -> LocalVolume {
    let pods = list_some(users.iter().map(|pod| pod_label(pod)));
    let details = [
        claim.map(|claim| format!("claim {claim}")),
        (!users.is_empty()).then(|| format!("used by {pods}")),
    ];
    let details = details.into_iter().flatten().collect::<Vec<_>>().join(", ");
    let claim = claim.and_then(|claim| claim.split_once('/'));

    LocalVolume {
        name: volume.to_owned(),
        description: format!(
            "{volume} ({})",
            if details.is_empty() {
                "released"
            } else {
                &details
            }
        ),
        claim: claim.map(|(namespace, name)| (namespace.to_owned(), name.to_owned())),
        workloads: users.iter().filter_map(|pod| workload_name(pod)).collect(),
    }
}

/// Returns the pod's PersistentVolumeClaims as `namespace/name`.
pub fn list_claims(pod: &Pod) -> impl Iterator<Item = String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(move |one| {
        Some(format!(
            "{namespace}/{}",
            one.persistent_volume_claim.as_ref()?.claim_name
        ))
    })
}

/// Returns the host paths in which a pod may store data: those that it mounts writable and that
/// don't belong to the system.
fn list_data_paths(pod: &Pod) -> impl Iterator<Item = &str> {
    pod.spec.iter().flat_map(|spec| {
        spec.volumes.iter().flatten().filter_map(|volume| {
            let source = volume.host_path.as_ref()?;
            let mut mounts = spec
                .containers
                .iter()
                .flat_map(|one| one.volume_mounts.iter().flatten());
            let is_written =
                mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true));
            let is_of_system = source.path == "/"
                || SYSTEM_PATHS
                    .split(' ')
                    .any(|path| Path::new(&source.path).starts_with(path))
                || matches!(source.type_.as_deref(), Some("Socket" | "CharDevice"));
            (is_written && !is_of_system).then_some(source.path.as_str())
        })
    })
}

fn is_released(volume: &PersistentVolume) -> bool {
    volume
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref())
        == Some("Released")
}

fn node_affinity(volume: &PersistentVolume) -> Option<&NodeSelector> {
    volume
        .spec
        .as_ref()?
        .node_affinity
        .as_ref()?
        .required
        .as_ref()
}

fn local_path(volume: &PersistentVolume) -> Option<&str> {
    let spec = volume.spec.as_ref()?;
    let local = spec.local.as_ref().map(|one| one.path.as_str());
    local.or(spec.host_path.as_ref().map(|one| one.path.as_str()))
}

/// Returns true if a volume with a node affinity is on the machines that it selects. A cloud disk
/// may also fit only one node, but its affinity names a zone, and the disk outlives the machine.
fn is_on_machine(volume: &PersistentVolume, count_selected: impl FnOnce() -> usize) -> bool {
    let terms = node_affinity(volume)
        .into_iter()
        .flat_map(|one| &one.node_selector_terms);
    let mut keys = terms.flat_map(|term| term.match_expressions.iter().flatten());
    let names_machine = keys.any(|one| ["node", "host"].iter().any(|word| one.key.contains(word)));
    local_path(volume).is_some() || names_machine && count_selected() <= 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::selector::HOSTNAME;
    use crate::test_objects::{make_node, make_pod, make_volume, use_claim};
    use serde_json::json;

    fn describe(volumes: Vec<PersistentVolume>, pods: &[Pod]) -> Vec<String> {
        let nodes = ["a", "b"].map(|name| make_node(name, json!({})));
        let volumes = ClaimedVolumes::new(volumes);
        let found = volumes.find_local(&nodes[0], &nodes, pods);

        let grouped = volumes
            .group_local(&nodes, pods)
            .remove("a")
            .unwrap_or_default();
        let names =
            |all: &[LocalVolume]| all.iter().map(|one| one.name.clone()).collect::<Vec<_>>();
        assert_eq!(names(&grouped), names(&found), "both ways must agree");
        found.into_iter().map(|one| one.description).collect()
    }

    #[test]
    fn volumes_of_one_machine_are_named_with_claim_and_pods() {
        let local = json!({ "local": { "path": "/data" } });
        let driver = json!({ "csi": { "driver": "d", "volumeHandle": "h" } });
        let pods = [make_pod("db", "a", use_claim())];

        assert_eq!(
            describe(vec![make_volume(local.clone(), HOSTNAME, "a")], &pods),
            ["PersistentVolume pv at /data (claim default/data, used by default/db-a)"]
        );
        assert_eq!(
            describe(vec![make_volume(driver.clone(), HOSTNAME, "a")], &[]).len(),
            1
        );
        assert!(describe(vec![make_volume(local, HOSTNAME, "b")], &[]).is_empty());
        assert!(
            describe(
                vec![make_volume(driver, "topology.kubernetes.io/zone", "a")],
                &pods
            )
            .is_empty()
        );
    }

    #[test]
    fn a_released_volume_is_not_used_by_the_pod_of_its_former_claim() {
        let mut volume = make_volume(json!({ "local": { "path": "/data" } }), HOSTNAME, "a");
        volume.status.get_or_insert_default().phase = Some("Released".to_owned());

        assert_eq!(
            describe(vec![volume], &[make_pod("db", "a", use_claim())]),
            ["PersistentVolume pv at /data (released)"]
        );
    }

    #[test]
    fn only_host_paths_that_may_hold_data_count() {
        let pod = |path: &str, is_read_only: bool| {
            let mount = json!({ "name": "v", "mountPath": "/v", "readOnly": is_read_only });
            let spec = json!({ "volumes": [{ "name": "v", "hostPath": { "path": path } }], "containers": [{ "name": "c", "volumeMounts": [mount] }] });
            make_pod("db", "a", spec)
        };
        let pods = [
            pod("/srv/db", false),
            pod("/srv/static", true),
            pod("/var/run/docker.sock", false),
        ];
        assert_eq!(
            describe(Vec::new(), &pods),
            ["hostPath /srv/db (used by default/db-a)"]
        );

        let forged = pod(&format!("/x\nnode9{}", "A".repeat(100_000)), false);
        let line = describe(Vec::new(), &[forged]).concat();
        assert!(line.len() < 200 && !line.contains('\n'), "{line}");
    }
}
