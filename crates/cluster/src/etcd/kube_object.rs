//! Decodes parts of the objects that Kubernetes stores in etcd. A value is the letters `k8s`, a
//! zero byte, and the object as protobuf inside a `runtime.Unknown` (k8s.io/apimachinery
//! pkg/runtime/serializer/protobuf).

use crate::etcd::protobuf::{
    MapEntry, Message, ObjectEnvelope, StoredConfigMap, StoredKubeObject, StoredNode, StoredSecret,
};
use crate::kube::NodeTaint;
use serde::Serialize;
use std::collections::BTreeMap;

/// The key of a namespace that every cluster has from the start. Its UID identifies the cluster.
pub const KUBE_SYSTEM: &str = "/registry/namespaces/kube-system";
/// The prefix of the keys of Nodes, which Kubernetes once called minions.
pub const NODES: &str = "/registry/minions/";

const MAGIC: &[u8] = b"k8s\0";

/// The metadata of any Kubernetes object, and the data of a ConfigMap or Secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct KubeObject {
    #[serde(rename = "apiVersion")]
    pub api_version: String,
    pub kind: String,
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The data of a ConfigMap or Secret.
    #[serde(skip)]
    pub data: BTreeMap<String, Vec<u8>>,
}

/// Decodes an object. Returns `None` if the value isn't Kubernetes' protobuf, or is encrypted.
pub fn object(value: &[u8]) -> Option<KubeObject> {
    let envelope = ObjectEnvelope::decode(value.strip_prefix(MAGIC)?).ok()?;
    let kind = envelope.type_meta?;
    let raw = envelope.raw.as_slice();
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    let texts = |entries| {
        pairs(entries)
            .map(|(name, value)| (name, text(value)))
            .collect()
    };

    // If the metadata can't be decoded, the object's kind is still reported.
    let meta = StoredKubeObject::decode(raw).unwrap_or_default().metadata;
    let meta = meta.unwrap_or_default();
    let data = match (kind.api_version.as_slice(), kind.kind.as_slice()) {
        (b"v1", b"ConfigMap") => {
            let map = StoredConfigMap::decode(raw).unwrap_or_default();
            pairs(map.data).chain(pairs(map.binary_data)).collect()
        }
        (b"v1", b"Secret") => pairs(StoredSecret::decode(raw).unwrap_or_default().data).collect(),
        _ => BTreeMap::new(),
    };

    Some(KubeObject {
        api_version: text(kind.api_version),
        kind: text(kind.kind),
        name: text(meta.name),
        namespace: text(meta.namespace),
        uid: text(meta.uid),
        labels: texts(meta.labels),
        annotations: texts(meta.annotations),
        data,
    })
}

/// Returns the taints of a stored Node, or `None` if it can't be decoded.
pub fn read_taints(value: &[u8]) -> Option<Vec<NodeTaint>> {
    let envelope = ObjectEnvelope::decode(value.strip_prefix(MAGIC)?).ok()?;
    let spec = StoredNode::decode(envelope.raw.as_slice()).ok()?.spec?;
    let taints = spec.taints.into_iter().map(|taint| {
        Some(NodeTaint {
            key: String::from_utf8(taint.key).ok()?,
            value: String::from_utf8(taint.value).ok()?,
            effect: String::from_utf8(taint.effect).ok()?,
        })
    });
    taints.collect()
}

/// The facts in an object's metadata that concern its deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LifecycleMarks {
    pub is_terminating: bool,
    pub has_owner: bool,
}

/// Reads the marks from an object in protobuf, or from the JSON of a custom resource. Returns
/// `None` if the value can't be decoded, as when it is encrypted.
pub fn read_marks(value: &[u8]) -> Option<LifecycleMarks> {
    #[derive(serde::Deserialize)]
    struct JsonObjectHead {
        metadata: BTreeMap<String, Option<serde::de::IgnoredAny>>,
    }

    let Some(envelope) = value.strip_prefix(MAGIC) else {
        let metadata = serde_json::from_slice::<JsonObjectHead>(value)
            .ok()?
            .metadata;
        let has = |field| metadata.get(field).is_some_and(Option::is_some);
        return Some(LifecycleMarks {
            is_terminating: has("deletionTimestamp"),
            has_owner: has("ownerReferences"),
        });
    };

    let metadata = StoredKubeObject::decode(&*ObjectEnvelope::decode(envelope).ok()?.raw)
        .ok()?
        .metadata?;
    Some(LifecycleMarks {
        is_terminating: metadata.deletion_timestamp.is_some(),
        has_owner: !metadata.owner_references.is_empty(),
    })
}

/// Returns the key and value of each entry whose key is valid UTF-8.
fn pairs(entries: Vec<MapEntry>) -> impl Iterator<Item = (String, Vec<u8>)> {
    let entries = entries.into_iter();
    entries.filter_map(|entry| Some((String::from_utf8(entry.key).ok()?, entry.value)))
}

/// Returns an object's `metadata.uid`. Returns `None` if the value isn't Kubernetes' protobuf, or
/// is encrypted.
pub fn uid(value: &[u8]) -> Option<String> {
    Some(object(value)?.uid).filter(|uid| !uid.is_empty())
}

/// The key of a Lease that a running cluster renews every few seconds.
pub const LEADER_LEASE: &str = "/registry/leases/kube-system/kube-controller-manager";

/// Returns `spec.renewTime` of a stored Lease, or `None` if it can't be decoded.
pub fn lease_renew_time(value: &[u8]) -> Option<jiff::Timestamp> {
    #[derive(prost::Message)]
    struct SecondField {
        #[prost(bytes, tag = 2)]
        content: Vec<u8>,
    }

    #[derive(prost::Message)]
    struct StoredLeaseSpec {
        // This is a `MicroTime` message, whose field 1 has the seconds. prost decodes an `i64`
        // message as `Int64Value`, which reads that field and skips the nanoseconds.
        #[prost(message, tag = 4)]
        renew_time: Option<i64>,
    }

    // Field 2 is first the envelope's `raw`, then the Lease's `spec`.
    let lease = SecondField::decode(value.strip_prefix(b"k8s\0")?)
        .ok()?
        .content;
    let spec = SecondField::decode(&*lease).ok()?.content;
    jiff::Timestamp::from_second(StoredLeaseSpec::decode(&*spec).ok()?.renew_time?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a protobuf field of wire type 2, which is a length followed by the content.
    fn field(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = u8::try_from(content.len()).expect("short");
        [&[tag << 3 | 2, length], content].concat()
    }

    #[test]
    fn config_map_is_decoded_with_its_data() {
        let entry = |name: &str, value: &str| {
            [field(1, name.as_bytes()), field(2, value.as_bytes())].concat()
        };
        let meta = [
            field(1, b"settings"),
            field(3, b"default"),
            field(11, &entry("app", "web")),
        ]
        .concat();
        let raw = [
            field(1, &meta),
            field(2, &entry("a", "one")),
            field(2, &entry("b", "")),
        ]
        .concat();
        let kind = [field(1, b"v1"), field(2, b"ConfigMap")].concat();
        let value = [b"k8s\0", &*field(1, &kind), &field(2, &raw)].concat();

        let found = object(&value).expect("an object");
        assert_eq!(
            (found.name.as_str(), found.namespace.as_str()),
            ("settings", "default")
        );
        assert_eq!(found.labels["app"], "web");
        assert_eq!(found.data["a"], b"one");
        assert_eq!(found.data["b"], b"");
    }

    #[test]
    fn taints_of_a_node_are_decoded() {
        let taint = [field(1, b"gpu"), field(2, b"yes"), field(3, b"NoSchedule")].concat();
        let node = field(2, &field(5, &taint));
        let value = [MAGIC, &field(2, &node)].concat();

        let taints = read_taints(&value).expect("a node");
        assert_eq!(taints[0].to_string(), "gpu=yes:NoSchedule");
        assert_eq!(read_taints(b"k8s:enc:aescbc:v1:key1:xyz"), None);
    }

    #[test]
    fn namespace_uid_is_decoded() {
        let id = "3f0f2a56-25ba-4d2a-a3c2-0f6b0a1d2c3e";
        let metadata = [field(1, b"kube-system"), field(5, id.as_bytes())].concat();
        let kind = field(1, b"v1");
        let unknown = [field(1, &kind), field(2, &field(1, &metadata))].concat();
        let value = [&b"k8s\0"[..], &unknown].concat();
        assert_eq!(uid(&value).as_deref(), Some(id));
        for other in [
            &b"k8s:enc:aescbc:v1:key1:xyz"[..],
            b"{\"kind\":1}",
            b"",
            b"k8s\0",
        ] {
            assert_eq!(uid(other), None);
        }
    }
}
