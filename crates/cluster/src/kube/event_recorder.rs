//! Writes Kubernetes events about nodes, which `kubectl describe node` shows.

use super::{KubeClient, KubeError};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Event, EventSource, Node, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// The namespace for events about objects that have no namespace.
const NAMESPACE: &str = "default";
/// An event that repeats within this time raises the count of the first one.
const REPEAT_WINDOW: SignedDuration = SignedDuration::from_mins(10);

/// Something that has happened to a node.
#[derive(Debug, Clone)]
pub struct NodeEvent<'a> {
    pub node: &'a Node,
    /// True if the event has the type `Warning` instead of `Normal`.
    pub warning: bool,
    /// A machine-readable word, such as `NodeRestarted`.
    pub reason: &'a str,
    pub message: &'a str,
}

/// Writes events, and remembers the latest of them.
pub struct EventRecorder {
    kube: KubeClient,
    /// The name of the reporting program, such as `kopsrun-heal`.
    component: String,
    /// The machine on which that program runs.
    instance: String,
    /// The recent events, by node UID and reason.
    recorded: Mutex<BTreeMap<(String, String), EventSeries>>,
}

#[derive(Debug, Clone)]
struct EventSeries {
    event: String,
    count: i32,
    last: Timestamp,
}

impl EventRecorder {
    pub fn new(kube: KubeClient, component: &str, instance: &str) -> Self {
        Self {
            kube,
            component: component.to_owned(),
            instance: instance.to_owned(),
            recorded: Mutex::default(),
        }
    }

    /// Records an event. It needs the permission to create and patch events, but not to read them.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn record(&self, what: &NodeEvent<'_>) -> Result<(), KubeError> {
        let metadata = &what.node.metadata;
        let uid = metadata.uid.clone().unwrap_or_default();
        let key = (uid, what.reason.to_owned());
        let now = Timestamp::now();

        let previous = self.recent(&key, now);
        let repeated = match previous {
            Some(series) => self.repeat_event(series, what, now).await?,
            None => None,
        };
        let series = match repeated {
            Some(series) => series,
            None => self.start_series(what, now).await?,
        };

        self.lock_recorded().insert(key, series);
        Ok(())
    }

    /// Returns the recent event with this key, if any. Forgets all events that are no longer recent.
    fn recent(&self, key: &(String, String), now: Timestamp) -> Option<EventSeries> {
        let mut recorded = self.lock_recorded();
        recorded.retain(|_, series| now.duration_since(series.last) < REPEAT_WINDOW);
        recorded.get(key).cloned()
    }

    fn lock_recorded(&self) -> std::sync::MutexGuard<'_, BTreeMap<(String, String), EventSeries>> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the event's count. Returns `None` if the cluster has deleted the event.
    async fn repeat_event(
        &self,
        series: EventSeries,
        what: &NodeEvent<'_>,
        now: Timestamp,
    ) -> Result<Option<EventSeries>, KubeError> {
        let api = self.events();
        let params = PatchParams::default();
        let count = series.count.saturating_add(1);
        let patch = Patch::Merge(json!({
            "count": count,
            "message": what.message,
            "lastTimestamp": Time(now),
        }));

        let patched = self.kube.call("update an event", || {
            api.patch(&series.event, &params, &patch)
        });
        match patched.await {
            Err(error) if error.code() == 404 => Ok(None),
            Err(error) => Err(error),
            Ok(_) => Ok(Some(EventSeries {
                count,
                last: now,
                ..series
            })),
        }
    }

    async fn start_series(
        &self,
        what: &NodeEvent<'_>,
        now: Timestamp,
    ) -> Result<EventSeries, KubeError> {
        let api = self.events();
        let params = PostParams::default();
        let event = self.event(what, now);
        let series = EventSeries {
            event: event.metadata.name.clone().unwrap_or_default(),
            count: 1,
            last: now,
        };

        let creation = self
            .kube
            .call("write an event", || api.create(&params, &event));
        super::made_once(creation.await)?;
        Ok(series)
    }

    fn event(&self, what: &NodeEvent<'_>, now: Timestamp) -> Event {
        let metadata = &what.node.metadata;
        let node = metadata.name.clone().unwrap_or_default();

        Event {
            metadata: ObjectMeta {
                // Kubernetes' own components name their events this way.
                name: Some(format!("{node}.{:x}", now.as_nanosecond())),
                namespace: Some(NAMESPACE.to_owned()),
                ..ObjectMeta::default()
            },
            involved_object: ObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Node".to_owned()),
                name: Some(node),
                uid: metadata.uid.clone(),
                ..ObjectReference::default()
            },
            type_: Some(if what.warning { "Warning" } else { "Normal" }.to_owned()),
            reason: Some(what.reason.to_owned()),
            message: Some(what.message.to_owned()),
            count: Some(1),
            first_timestamp: Some(Time(now)),
            last_timestamp: Some(Time(now)),
            source: Some(EventSource {
                component: Some(self.component.clone()),
                host: Some(self.instance.clone()),
            }),
            reporting_component: Some(self.component.clone()),
            reporting_instance: Some(self.instance.clone()),
            ..Event::default()
        }
    }

    fn events(&self) -> Api<Event> {
        Api::namespaced(self.kube.client.clone(), NAMESPACE)
    }
}
