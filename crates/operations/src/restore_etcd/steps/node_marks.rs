//! The step that gives the nodes their newest roles, taints and cordons. The backup set has old
//! ones, and lacks the nodes that have joined since.
//!
//! A kubelet whose Node is missing registers it at its next start, without role and taints. So such
//! a Node is created here, before the kubelets restart. The kubelet then takes it over.
//!
//! The ConfigMaps that describe the machines are recorded and written together with the marks.

use super::config_maps::{read_live_maps, redirect_kubeadm, write_newest_maps};
use crate::restore_etcd::COMMAND;
use crate::restore_etcd::restore_context::{PAUSE, RestoreContext};
use http::Method;
use jiff::Timestamp;
use kopsrun_backup::BackupSet;
use kopsrun_backup::snapshot::objects;
use kopsrun_cluster::etcd::kube_object;
use kopsrun_cluster::kube::{
    self, BootstrapToken, CORDON, ConfigMap, KubeClient, Node, NodeTaint, cordoned_by,
};
use kopsrun_facts::fence::OUT_OF_SERVICE;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node;
use kopsrun_facts::template::container_runtime::SOCKET_ANNOTATION;
use kopsrun_journal::MessageLevel;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::fan_out::join_hosts;
use kopsrun_step_engine::intents::read_intent;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, groups, pause};
use kopsrun_steps::labels_taints::{NodeMarks, ROLE, is_temporary};
use kopsrun_steps::maintenance_cordon::is_maintenance_label;
use kopsrun_steps::taints::retaint;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The file in the run record that holds the [`NewestObjects`], or `null` if they are unknown.
/// It also becomes `null` once the marks are set, because the operator may change them afterwards.
pub(crate) const INTENT: &str = "nodes.json";

/// The objects that a restore must not set back, as they were before the restore stopped Kubernetes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NewestObjects {
    read_at: Timestamp,
    nodes: Vec<Node>,
    /// The ConfigMaps that describe the machines, or `None` if they could not be read.
    pub(crate) config_maps: Option<Vec<ConfigMap>>,
    /// The bootstrap tokens, or `None` if they could not be read.
    pub(crate) tokens: Option<Vec<BootstrapToken>>,
}

impl NewestObjects {
    /// Returns the note for a resumed restore, whose cluster may have been changed by hand since.
    pub(crate) fn describe_reset(&self) -> String {
        let time = self.read_at.strftime("%Y-%m-%d %H:%M:%S UTC");
        let maps = if self.config_maps.is_some() {
            ". So is cluster-info. So are kubeadm-config, kubelet-config and kube-proxy's endpoint, unless they were edited since the restore"
        } else {
            ""
        };
        format!(
            "the roles, taints and cordons of the nodes are set to what they were at {time}, which undoes later changes{maps}. Taints and roles that the backup lacks and that were added since stay"
        )
    }
}

/// Returns the live nodes if `is_live` is true and Kubernetes answers, or else those that an
/// unfinished attempt has recorded. Returns `None` if no nodes newer than the set are known.
pub(crate) fn find_newest_objects(
    set: &BackupSet,
    is_live: bool,
    state: &ClusterState,
) -> PlanResult<Option<NewestObjects>> {
    if is_live
        && state.has_kubernetes().attempt()? == Ok(true)
        && let Ok(nodes) = state.nodes().attempt()?
    {
        return Ok(Some(NewestObjects {
            read_at: state.now(),
            nodes: nodes.to_vec(),
            config_maps: read_live_maps(state)?,
            tokens: state.bootstrap_tokens().attempt()?.ok().map(<[_]>::to_vec),
        }));
    }

    let recorded = state.read_input(&["restore_nodes"], |reader| {
        let cx = reader.require_run()?;
        let found = cx.find_intent::<Option<NewestObjects>>(&[COMMAND], INTENT, |_| true)?;
        Ok(found.and_then(|(_, nodes)| nodes))
    })?;
    let is_newer = |newest: &NewestObjects| newest.read_at >= set.manifest.taken;
    Ok(recorded.clone().filter(is_newer))
}

pub(super) fn step(restore: &RestoreContext) -> StepDefinition<RestoreContext> {
    let sentence = if restore.newest_objects.is_some() {
        "keep the roles, taints and cordons from before the restore, and delete the nodes that were removed since the backup"
    } else {
        "give control-plane nodes that are newer than the backup the role and the taint of the others"
    };
    StepDefinition::once("node-marks", run)
        .title("Set the roles and taints of the nodes")
        .sentence(sentence)
}

/// Sets the marks. A failure is only a warning: its cause may be a webhook whose pods can't start
/// before the kubelets restart. The last step tries again, and fails if it can't.
async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    match connect_and_set(restore).await {
        Ok(result) => Ok(result),
        Err(why) => {
            let text = format!("roles, taints or ConfigMaps are not up to date yet: {why}");
            restore.note(MessageLevel::Warning, text);
            Ok("left to the last step".to_owned())
        }
    }
}

/// Sets the marks as soon as one API server answers, because a kubelet that has restarted by itself
/// registers at that moment. The scheduler must first wait for the Lease in the set to expire.
pub(super) async fn set_early(restore: &RestoreContext) {
    while connect_and_set(restore).await.is_err() {
        pause("an API server", PAUSE).await;
    }
}

async fn connect_and_set(restore: &RestoreContext) -> Result<String, OperationError> {
    let Some(kube) = node::open_if_there(&restore.cx.site).await? else {
        return Ok("there is no API server".to_owned());
    };
    let nodes = kube.nodes().await?;
    update_objects(restore, &kube, &nodes).await?;
    Ok(String::new())
}

/// Makes the `restored` nodes and the ConfigMaps describe the machines as they are now.
pub(super) async fn update_objects(
    restore: &RestoreContext,
    kube: &KubeClient,
    restored: &[Node],
) -> Result<(), OperationError> {
    set_marks(restore, kube, restored).await?;
    redirect_kubeadm(restore, kube).await
}

/// Brings the `restored` nodes up to date. It writes only where something differs, and does not set
/// the newest marks again after it has succeeded.
async fn set_marks(
    restore: &RestoreContext,
    kube: &KubeClient,
    restored: &[Node],
) -> Result<(), OperationError> {
    let site = &restore.cx.site;
    let mut hosts = groups::control_plane_hosts(site);
    let Some(newest) = &restore.newest_objects else {
        return copy_roles(restore, kube, restored, &hosts).await;
    };
    let run = &restore.cx.run;
    if read_intent::<Json>(site, run.id(), INTENT)? == Some(Json::Null) {
        return Ok(());
    }
    set_newest_marks(restore, kube, restored, newest).await?;

    // A Node that its kubelet has registered again had no role before the restore either.
    hosts.retain(|host| {
        node::find(site, &newest.nodes, host).is_none_or(|own| !node::has_control_plane_label(own))
    });
    if !hosts.is_empty() {
        let nodes = kube.nodes().await?;
        copy_roles(restore, kube, &nodes, &hosts).await?;
    }

    let maps = newest.config_maps.as_deref().unwrap_or_default();
    write_newest_maps(restore, kube, maps).await?;
    run.write_file(INTENT, b"null").map_err(|error| {
        OperationError::new(format!("{INTENT} of this run can't be written: {error}"))
    })
}

async fn copy_roles(
    restore: &RestoreContext,
    kube: &KubeClient,
    nodes: &[Node],
    hosts: &[String],
) -> Result<(), OperationError> {
    let copies = hosts
        .iter()
        .map(|host| copy_role(restore, kube, nodes, host));
    let results = join_hosts(copies.collect()).await;
    results.into_iter().collect()
}

async fn set_newest_marks(
    restore: &RestoreContext,
    kube: &KubeClient,
    restored: &[Node],
    newest: &NewestObjects,
) -> Result<(), OperationError> {
    let site = &restore.cx.site;
    let stored = read_stored_nodes(restore).await?;

    // Delete first, because a newer node may have the pod CIDR of a removed one.
    let taken = restore.set.manifest.taken;
    let mut removed = list_removed(site, &newest.nodes, restored, taken);
    removed.extend(list_reset(site, &newest.nodes, restored, taken).await);
    let deletions = removed.iter().map(|name| kube.delete_node(name));
    let deletions = join_hosts(deletions.collect()).await;

    let by_name: BTreeMap<_, _> = restored.iter().map(|one| (node::name(one), one)).collect();
    let updates = newest.nodes.iter().map(|wanted| {
        let present = by_name.get(node::name(wanted)).copied();
        let kept = KeptMarks::choose(site, &newest.nodes, wanted, present);
        let later = present.and_then(|present| add_later_marks(wanted, present, &stored));
        async move {
            update_node(
                restore,
                kube,
                later.as_ref().unwrap_or(wanted),
                present,
                kept,
            )
            .await
        }
    });
    let updates = join_hosts(updates.collect()).await;

    for result in deletions {
        result?;
    }
    if !removed.is_empty() {
        let names = list_some(&removed);
        let text = format!("deleted the nodes that were removed since the backup: {names}");
        restore.note(MessageLevel::Warning, text);
    }
    updates.into_iter().collect()
}

/// Returns the encoded Nodes of the set by name. Only a resumed restore reads them, because only
/// its cluster has served long enough to be changed by hand.
async fn read_stored_nodes(
    restore: &RestoreContext,
) -> Result<BTreeMap<String, Vec<u8>>, OperationError> {
    if !restore.running {
        return Ok(BTreeMap::new());
    }

    let snapshot = Arc::clone(&restore.snapshot);
    let read = move || objects::read_prefix(snapshot.path(), kube_object::NODES);
    let found = tokio::task::spawn_blocking(read).await;
    let found = found.map_err(|why| OperationError::new(why.to_string()))?;
    found.map_err(|why| OperationError::new(format!("the set's nodes can't be read: {why}")))
}

/// Returns `wanted` with the taints and roles that `present` has and the set's Node lacks. They
/// were added after the restore, so they are the newest. Returns `None` if that can't be known.
fn add_later_marks(
    wanted: &Node,
    present: &Node,
    stored: &BTreeMap<String, Vec<u8>>,
) -> Option<Node> {
    let of_set = match stored.get(node::name(present)) {
        Some(value) => NodeMarks {
            labels: kube_object::object(value)?.labels,
            taints: kube_object::read_taints(value)?,
        },
        None if stored.is_empty() => return None,
        None => NodeMarks::default(),
    };

    let mut taints = kube::taints(wanted);
    for taint in kube::taints(present) {
        if is_lasting(&taint) && !of_set.taints.contains(&taint) {
            taints.retain(|old| old.key != taint.key || old.effect != taint.effect);
            taints.push(taint);
        }
    }
    let mut later = wanted.clone();
    later.spec.get_or_insert_default().taints = serde_json::from_value(json!(taints)).ok()?;

    for (key, value) in kube::labels(present).use_for_this_node_only() {
        if key.starts_with(ROLE) && of_set.labels.get(key) != Some(value) {
            let labels = later.metadata.labels.get_or_insert_default();
            labels.insert(key.clone(), value.clone());
        }
    }
    Some(later)
}

/// Returns true if the node is older than the set, so it has not registered after the restore.
fn is_from_set(node: &Node, taken: Timestamp) -> bool {
    let created = node.metadata.creation_timestamp.as_ref();
    created.is_some_and(|time| time.0 <= taken)
}

/// Returns the names of the restored nodes that are known to be gone: neither the newest nodes nor
/// the inventory have them. A node that may belong to an autoscaler is left out.
fn list_removed(
    site: &ClusterSite,
    newest: &[Node],
    restored: &[Node],
    taken: Timestamp,
) -> Vec<String> {
    let names: BTreeSet<_> = newest.iter().map(node::name).collect();
    let mut returned = restored.to_vec();
    returned.retain(|one| {
        !names.contains(node::name(one))
            && is_from_set(one, taken)
            && kube::provider_id(one).use_for_this_node_only().is_none()
    });
    // If working nodes were missing from the inventory, it proves nothing about the others.
    if returned.is_empty() || !node::list_unlisted(site, newest).is_empty() {
        return Vec::new();
    }

    // The newest nodes take part in the search, because one may have the address of a removed node.
    let all = [newest, returned.as_slice()].concat();
    let names = returned.iter().map(node::name);
    names
        .filter(|name| !site.inventory.has_host(name) && node::host(site, &all, name).is_none())
        .map(str::to_owned)
        .collect()
}

/// Returns the names of the restored nodes that were removed, but whose hosts are still in the
/// inventory: the newest nodes lack them, and their machines are no longer set up as nodes. A node
/// whose machine can't be read stays.
async fn list_reset(
    site: &ClusterSite,
    newest: &[Node],
    restored: &[Node],
    taken: Timestamp,
) -> Vec<String> {
    let names: BTreeSet<_> = newest.iter().map(node::name).collect();
    let returned = restored
        .iter()
        .filter(|one| !names.contains(node::name(one)) && is_from_set(one, taken));
    let checks = returned.map(|one| async move {
        let name = node::name(one);
        let host = node::host(site, restored, name)?;
        let remote = site.host(&host).await.ok()?;
        let machine = read_machine(&remote).await.ok()?;
        let is_node = node::has_kubeconfig(&remote, &machine).await.ok()?;
        (!is_node).then(|| name.to_owned())
    });
    let found = join_hosts(checks.collect()).await;
    found.into_iter().flatten().collect()
}

/// Returns true for a taint that a person or kopsrun sets. Controllers maintain the others.
fn is_lasting(taint: &NodeTaint) -> bool {
    !is_temporary(taint) || taint.key == OUT_OF_SERVICE
}

/// The restored roles and taints that stay although the newest Node lacks them. A Node that was
/// deleted and has registered again has lost its marks, but nobody has removed them on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeptMarks {
    Nothing,
    All,
    /// The host is no control-plane host in the inventory, so it must not get that role back.
    OfWorker,
}

impl KeptMarks {
    fn choose(site: &ClusterSite, newest: &[Node], wanted: &Node, present: Option<&Node>) -> Self {
        if present.is_none_or(|present| present.metadata.uid == wanted.metadata.uid) {
            return Self::Nothing;
        }
        match node::host(site, newest, node::name(wanted)) {
            Some(host) if !groups::control_plane_hosts(site).contains(&host) => Self::OfWorker,
            _ => Self::All,
        }
    }

    fn has_key(self, key: &str) -> bool {
        match self {
            Self::Nothing => false,
            Self::All => key != OUT_OF_SERVICE,
            Self::OfWorker => key != OUT_OF_SERVICE && !node::is_control_plane_role(key),
        }
    }
}

/// Returns the taints `present`, with the lasting ones that are not `kept` replaced by those of
/// `wanted`.
fn merge_taints(present: &[NodeTaint], wanted: &Node, kept: KeptMarks) -> Vec<NodeTaint> {
    let mut added = kube::taints(wanted);
    let mut merged = present.to_vec();
    merged.retain(|taint| {
        // The API refuses two taints with the same key and effect.
        let is_rival = |new: &NodeTaint| new.key == taint.key && new.effect == taint.effect;
        let stays = kept.has_key(&taint.key) && !added.iter().any(is_rival);
        stays || !is_lasting(taint) || added.contains(taint)
    });
    added.retain(|taint| is_lasting(taint) && !present.contains(taint));
    merged.extend(added);
    merged
}

/// Returns the changes to the labels of roles and of maintenance. `None` removes a label.
fn compare_labels(
    present: &Node,
    wanted: &Node,
    kept: KeptMarks,
) -> BTreeMap<String, Option<String>> {
    let present = kube::labels(present).use_for_this_node_only();
    let wanted = kube::labels(wanted).use_for_this_node_only();
    let mut changes = BTreeMap::new();
    for (key, value) in present.iter().chain(wanted) {
        let is_mark = key.starts_with(ROLE) || is_maintenance_label(key, value);
        let stays = key.starts_with(ROLE) && kept.has_key(key) && !wanted.contains_key(key);
        if is_mark && !stays && present.get(key) != wanted.get(key) {
            changes.insert(key.clone(), wanted.get(key).cloned());
        }
    }
    changes
}

/// Returns the Node to create for one that the set lacks. It has no conditions, so it is not Ready
/// before its kubelet reports. It keeps its pod CIDR, in which its pods have their addresses.
fn build_node(wanted: &Node) -> Json {
    let old = json!(wanted);
    let mut new = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": { "name": node::name(wanted), "labels": old["metadata"]["labels"] },
        "spec": old["spec"],
        "status": { "addresses": old["status"]["addresses"], "nodeInfo": old["status"]["nodeInfo"] },
    });
    new["spec"]["taints"] = json!(merge_taints(&[], wanted, KeptMarks::Nothing));
    if let Some(cordon) = cordoned_by(wanted) {
        new["metadata"]["annotations"] = json!({ CORDON: cordon.by });
    }
    // Without this annotation kubeadm doesn't upgrade the node.
    if let Some(socket) = old["metadata"]["annotations"].get(SOCKET_ANNOTATION) {
        new["metadata"]["annotations"][SOCKET_ANNOTATION] = socket.clone();
    }
    new
}

/// Creates the Node, unless its kubelet is faster. Returns the Node that exists afterwards.
async fn create_node(kube: &KubeClient, name: &str, body: &Json) -> Result<Node, OperationError> {
    let what = format!("create the node {name}");
    let created = kube.send(&what, Method::POST, "/api/v1/nodes", body).await;
    if let Some(present) = kube.node(name).await? {
        return Ok(present);
    }

    created?;
    Err(OperationError::new(format!(
        "the node {name} no longer exists"
    )))
}

/// Gives a node the marks of `wanted`. `present` is `None` if the restored cluster lacks the node.
async fn update_node(
    restore: &RestoreContext,
    kube: &KubeClient,
    wanted: &Node,
    present: Option<&Node>,
    kept: KeptMarks,
) -> Result<(), OperationError> {
    let name = node::name(wanted);
    let present = match present {
        Some(present) => present.clone(),
        // An autoscaler or a cloud controller was about to delete it.
        None if wanted.metadata.deletion_timestamp.is_some() => return Ok(()),
        None => create_node(kube, name, &build_node(wanted)).await?,
    };

    // The node is cordoned first and uncordoned last, so that it takes no pod in between.
    let cordon = cordoned_by(wanted).map(|cordon| cordon.by);
    let old_cordon = cordoned_by(&present).map(|cordon| cordon.by);
    if let Some(by) = &cordon
        && cordon != old_cordon
    {
        kube.cordon(name, by).await?;
    }

    let mut changes = Vec::new();
    let old = kube::taints(&present);
    let new = merge_taints(&old, wanted, kept);
    if new != old {
        retaint(kube, name, |now: &[NodeTaint]| {
            Ok(merge_taints(now, wanted, kept))
        })
        .await?;
    }
    for taint in old.iter().filter(|taint| !new.contains(taint)) {
        changes.push(format!("taint {} removed", taint.key));
    }
    for taint in new.iter().filter(|taint| !old.contains(taint)) {
        changes.push(format!("taint {} added", taint.key));
    }

    let labels = compare_labels(&present, wanted, kept);
    if !labels.is_empty() {
        kube.label(name, &labels).await?;
    }
    for (key, value) in labels {
        let verb = if value.is_some() { "set" } else { "removed" };
        changes.push(format!("label {key} {verb}"));
    }

    if cordon.is_none() && old_cordon.is_some() {
        kube.uncordon(name).await?;
        changes.push("uncordoned".to_owned());
    } else if cordon.is_some() && old_cordon.is_none() {
        changes.push("cordoned".to_owned());
    }

    // The cluster of a resumed restore has served, so these may have been somebody's changes.
    if restore.running && !changes.is_empty() {
        let text = format!(
            "{name} is set as before the restore: {}",
            changes.join(", ")
        );
        restore.note(MessageLevel::Warning, text);
    }
    Ok(())
}

/// Gives a control-plane host whose Node the set lacks the role and the taint of its peers.
async fn copy_role(
    restore: &RestoreContext,
    kube: &KubeClient,
    nodes: &[Node],
    host: &str,
) -> Result<(), OperationError> {
    let site = &restore.cx.site;
    let own = node::find(site, nodes, host);
    let role = NodeMarks::find_missing_role(site, nodes, host);
    let taken = restore.set.manifest.taken;
    if role == NodeMarks::default() || own.is_some_and(|own| is_from_set(own, taken)) {
        return Ok(());
    }

    let marks = role.with_inventory(site, host)?;
    if let Some(own) = own {
        return marks.put_on(kube, node::name(own)).await;
    }
    if !can_create_node(restore, nodes, host).await? {
        return Ok(());
    }

    let name = host.to_lowercase();
    let body = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": { "name": name, "labels": marks.labels },
        "spec": { "taints": marks.taints },
    });
    create_node(kube, &name, &body).await?;
    marks.put_on(kube, &name).await
}

/// Returns true if the host has a kubelet that would register under the host's name. A cloud
/// initializes only the nodes that their kubelets have registered, so none is created there.
async fn can_create_node(
    restore: &RestoreContext,
    nodes: &[Node],
    host: &str,
) -> Result<bool, OperationError> {
    let site = &restore.cx.site;
    let is_plain = |peer: &String| {
        node::find(site, nodes, peer).is_none_or(|own| {
            node::name(own).eq_ignore_ascii_case(peer)
                && kube::provider_id(own).trust_as_admin_written().is_none()
        })
    };
    let takes_part = restore.all_hosts().iter().any(|name| name == host);
    if !takes_part || !groups::control_plane_hosts(site).iter().all(is_plain) {
        return Ok(false);
    }

    let remote = site.host(host).await?;
    let machine = read_machine(&remote).await?;
    node::has_kubeconfig(&remote, &machine).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;

    fn make_node(name: &str, labels: &Json, spec: &Json) -> Node {
        let created = "2026-01-01T00:00:00Z";
        let metadata = json!({ "name": name, "labels": labels, "creationTimestamp": created });
        serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).expect("a node")
    }

    #[test]
    fn the_newest_marks_replace_those_of_the_set() {
        let taint = |key: &str| json!({ "key": key, "effect": "NoExecute" });
        let unreachable = "node.kubernetes.io/unreachable";
        let old = make_node(
            "node4",
            &json!({ "node-role.kubernetes.io/ingress": "", "disk": "ssd" }),
            &json!({ "taints": [taint(OUT_OF_SERVICE), taint(unreachable)] }),
        );
        let new = make_node(
            "node4",
            &json!({ "node-role.kubernetes.io/gpu": "" }),
            &json!({ "taints": [taint("gpu"), taint("node.kubernetes.io/not-ready")], "podCIDR": "10.1.0.0/24" }),
        );

        let merged = merge_taints(&kube::taints(&old), &new, KeptMarks::Nothing);
        let keys: Vec<_> = merged.iter().map(|taint| taint.key.as_str()).collect();
        assert_eq!(keys, [unreachable, "gpu"]);
        assert_eq!(merge_taints(&merged, &new, KeptMarks::Nothing), merged);
        assert_eq!(
            json!(compare_labels(&old, &new, KeptMarks::Nothing)),
            json!({ "node-role.kubernetes.io/gpu": "", "node-role.kubernetes.io/ingress": null })
        );

        assert_eq!(
            build_node(&new)["spec"],
            json!({ "taints": [taint("gpu")], "podCIDR": "10.1.0.0/24" })
        );
    }

    #[test]
    fn a_node_that_has_registered_again_keeps_the_marks_of_the_set() {
        let cluster =
            TestCluster::with_inventory("[kube_control_plane]\nnode1\n[kube_node]\nnode4\n");
        let role = "node-role.kubernetes.io/control-plane";
        let taints = [role, "gpu", OUT_OF_SERVICE];
        let taints = taints.map(|key| json!({ "key": key, "effect": "NoSchedule" }));

        for (name, expected, removed) in
            [("node1", vec![role, "gpu"], 0), ("node4", vec!["gpu"], 1)]
        {
            let old = make_node(name, &json!({ role: "" }), &json!({ "taints": taints }));
            let mut bare = make_node(name, &json!({}), &json!({}));
            bare.metadata.uid = Some("new".to_owned());
            let newest = std::slice::from_ref(&bare);
            let kept = KeptMarks::choose(&cluster.cx.site, newest, &bare, Some(&old));

            let merged = merge_taints(&kube::taints(&old), &bare, kept);
            let keys: Vec<_> = merged.iter().map(|taint| taint.key.as_str()).collect();
            assert_eq!(keys, expected);
            assert_eq!(compare_labels(&old, &bare, kept).len(), removed);
        }
    }

    #[test]
    fn a_mark_that_was_added_after_the_restore_stays() {
        let taints = ["old", "hand"].map(|key| json!({ "key": key, "effect": "NoSchedule" }));
        let role = json!({ "node-role.kubernetes.io/gpu": "" });
        let present = make_node("node4", &role, &json!({ "taints": taints }));
        let wanted = make_node("node4", &json!({}), &json!({}));
        let add = |value: &[u8]| {
            let stored = BTreeMap::from([("node4".to_owned(), value.to_vec())]);
            add_later_marks(&wanted, &present, &stored)
        };

        // This is a Node with only the taint old:NoSchedule.
        let value = b"k8s\0\x0a\0\x12\x15\x12\x13\x2a\x11\x0a\x03old\x1a\x0aNoSchedule";
        let later = add(value).expect("a node");
        let merged = merge_taints(&kube::taints(&present), &later, KeptMarks::Nothing);
        assert_eq!(json!(merged), json!([taints[1]]));
        assert!(compare_labels(&present, &later, KeptMarks::Nothing).is_empty());
        assert_eq!(add(b"k8s:enc:aescbc:v1:key1:xyz"), None);
    }

    #[test]
    fn only_a_node_that_is_known_to_be_gone_is_deleted() {
        let cluster = TestCluster::with_inventory("[kube_node]\nnode4\nnode5\n");
        let site = &cluster.cx.site;
        let plain = |name: &str| make_node(name, &json!({}), &json!({}));
        let scaled = make_node("scaled", &json!({}), &json!({ "providerID": "aws:///i-1" }));
        let restored = [plain("node4"), plain("node5"), plain("gone"), scaled];
        let taken: Timestamp = "2026-02-01T00:00:00Z".parse().expect("a time");

        let newest = [plain("node4")];
        assert_eq!(list_removed(site, &newest, &restored, taken), ["gone"]);
        assert!(list_removed(site, &newest, &restored, Timestamp::UNIX_EPOCH).is_empty());

        let with_stranger = [plain("node4"), plain("stranger")];
        assert!(list_removed(site, &with_stranger, &restored, taken).is_empty());
    }
}
