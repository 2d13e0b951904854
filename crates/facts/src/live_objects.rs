//! Reads live Kubernetes objects of any kind, as JSON.

use crate::settings::{items, to_text};
use http::Method;
use kopsrun_cluster::kube::{KubeClient, KubeError};
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, WaitControl};
use serde_json::Value as Json;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Twice the usual grace period of a pod.
const DELETION_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);

/// A map from the API path of an object to its live UID.
pub type ObjectUids = BTreeMap<String, Json>;

/// The place of an object in the API.
pub struct ObjectLocation {
    /// The name of the object in messages.
    pub label: String,
    pub path: String,
}

/// A request that creates or replaces an object.
pub struct ObjectWrite {
    /// The description of the request in an error.
    pub what: String,
    pub method: Method,
    /// The API path. It has a query already.
    pub path: String,
    pub body: Json,
}

impl ObjectWrite {
    pub async fn send(&self, kube: &KubeClient) -> Result<Json, KubeError> {
        kube.send(&self.what, self.method.clone(), &self.path, &self.body)
            .await
    }

    /// Has the API server check the request, without storing anything.
    pub async fn send_dry_run(mut self, kube: &KubeClient) -> Result<Json, KubeError> {
        self.path.push_str("&dryRun=All");
        self.send(kube).await
    }
}

/// Returns the objects that the API lists at `path`. A resource that is not served has none.
pub async fn list_objects(kube: &KubeClient, path: &str) -> Result<Vec<Json>, KubeError> {
    let objects = kube.objects(path).await?.use_to_refuse_or_wait();
    Ok(objects.unwrap_or_default())
}

/// Returns the live object at each location, as soon as it is not being deleted. Once one deletion
/// has taken too long, all objects are returned as they are.
pub async fn read_after_deletions(
    kube: &KubeClient,
    locations: &[ObjectLocation],
    wait: WaitControl<'_>,
) -> Result<Vec<Option<Json>>, OperationError> {
    let is_overdue = Cell::new(false);
    let read = async |location: &ObjectLocation| -> Result<Option<Json>, OperationError> {
        let mut waiting = wait.begin(&format!("the deletion of {} to end", location.label));
        loop {
            let live = kube.object(&location.path).await?;
            let Some(reason) = live.as_ref().and_then(describe_deletion) else {
                return Ok(live);
            };
            if is_overdue.get() || waiting.duration() > DELETION_LIMIT {
                is_overdue.set(true);
                return Ok(live);
            }
            waiting.pause(PAUSE, &reason).await?;
        }
    };
    try_join_hosts(locations.iter().map(&read).collect()).await
}

/// Describes what the deletion of an object waits for. Returns `None` if it is not being deleted.
pub fn describe_deletion(live: &Json) -> Option<String> {
    live["metadata"].get("deletionTimestamp")?;
    let finalizers =
        items(&live["metadata"]["finalizers"]).map(|name| format!("finalizer {}", to_text(name)));
    let conditions = items(&live["status"]["conditions"])
        .filter(|condition| live["kind"] == "Namespace" && condition["status"] == "True");
    Some(list_some(finalizers.chain(
        conditions.map(|condition| to_text(&condition["message"])),
    )))
}

/// Reads the UIDs of the objects at `paths`. Objects that are being deleted are left out, because
/// their children would be deleted with them.
pub async fn read_uids(
    kube: &KubeClient,
    paths: BTreeSet<String>,
) -> Result<ObjectUids, OperationError> {
    let reads = paths.into_iter().map(async |path| {
        let object = kube
            .object(&path)
            .await?
            .filter(|object| object["metadata"]["deletionTimestamp"].is_null());
        Ok::<_, OperationError>(object.map(|object| (path, object["metadata"]["uid"].clone())))
    });
    Ok(try_join_hosts(reads.collect())
        .await?
        .into_iter()
        .flatten()
        .collect())
}

/// The fields of a Service's `spec` that hold its addresses.
pub const ADDRESS_FIELDS: [&str; 2] = ["clusterIP", "clusterIPs"];

/// Returns the addresses and node ports that the API server has allocated to a Service. Each comes
/// as a description, the JSON pointer of the mapping that holds it, and the names of its fields.
pub fn list_allocations(service: &Json) -> Vec<(String, String, &'static [&'static str])> {
    let spec = &service["spec"];
    let addresses = items(&spec["clusterIPs"]).filter(|address| *address != "None");
    let addresses = addresses.map(|address| {
        (
            format!("address {}", to_text(address)),
            "/spec".to_owned(),
            &ADDRESS_FIELDS[..],
        )
    });

    let ports = items(&spec["ports"]).enumerate().map(|(index, port)| {
        (
            &port["nodePort"],
            format!("/spec/ports/{index}"),
            &["nodePort"],
        )
    });
    let ports = ports.chain([(
        &spec["healthCheckNodePort"],
        "/spec".to_owned(),
        &["healthCheckNodePort"],
    )]);

    addresses
        .chain(
            ports
                .filter(|(port, ..)| port.is_u64())
                .map(|(port, place, fields)| (format!("node port {port}"), place, &fields[..])),
        )
        .collect()
}

/// Returns the addresses and node ports in use, each with its Service as `NAMESPACE/NAME`.
pub async fn read_allocations(
    kube: &KubeClient,
) -> Result<BTreeMap<String, String>, OperationError> {
    let mut taken = BTreeMap::new();
    let mut note = |service: Json| {
        let name = ["namespace", "name"]
            .map(|field| to_text(&service["metadata"][field]))
            .join("/");
        taken.extend(
            list_allocations(&service)
                .into_iter()
                .map(|(allocation, ..)| (allocation, name.clone())),
        );
    };
    kube.for_each_object("/api/v1/services", |item| {
        note(item.use_to_refuse_or_wait());
    })
    .await?;
    Ok(taken)
}
