//! Who can write what kopsrun reads from Kubernetes. A field is only as trustworthy as whoever can write it.
//!
//! What only an administrator can write is a plain value, and may order an action. All else comes as [`WrittenBy`], whose methods are the
//! uses that are allowed. A reader for whom none of them fits needs another source. docs/security.md lists the fields.

use k8s_openapi::api::core::v1::Pod;
use kube::Resource;
use std::marker::PhantomData;

/// Root on a node. With the kubelet's credentials he can write that Node's status, annotations, cordon and most labels.
#[derive(Debug, Clone, Copy)]
pub struct Kubelet;

/// Whoever has a namespace. He can write every field of the objects in it, also names, labels, owners and priority classes.
#[derive(Debug, Clone, Copy)]
pub struct Tenant;

/// A value that the writer `W` may have chosen.
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct WrittenBy<W, T>(T, PhantomData<W>);

impl<W, T> WrittenBy<W, T> {
    pub(super) fn new(value: T) -> Self {
        Self(value, PhantomData)
    }

    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> WrittenBy<W, U> {
        WrittenBy::new(change(self.0))
    }

    /// For people to read. Nothing is decided by it.
    pub fn take_to_show(self) -> T {
        self.0
    }

    /// To refuse or to wait. The message has to name the object, and the operator needs a way past.
    pub fn take_to_hold_up(self) -> T {
        self.0
    }

    /// It counts only together with a source that this writer doesn't control.
    pub fn take_to_confirm(self) -> T {
        self.0
    }

    /// An administrator has written it, because of its kind, its namespace or its key, or because the node is a control-plane node.
    pub fn take_from_administrator(self) -> T {
        self.0
    }
}

impl<T> WrittenBy<Kubelet, T> {
    /// It decides only what happens to that node, or to its successor.
    pub fn take_for_own_node(self) -> T {
        self.0
    }
}

impl<T> WrittenBy<Tenant, T> {
    /// It decides only what happens to that object.
    pub fn take_for_own_object(self) -> T {
        self.0
    }
}

impl<T: Resource> WrittenBy<Tenant, Vec<T>> {
    /// The objects in these namespaces, which have to be an administrator's.
    pub fn keep_namespaces(self, namespaces: &[&str]) -> Vec<T> {
        let mut objects = self.0;
        objects.retain(|one| {
            one.meta()
                .namespace
                .as_deref()
                .is_some_and(|own| namespaces.contains(&own))
        });
        objects
    }
}

impl WrittenBy<Tenant, Vec<Pod>> {
    /// The pods in `kube-system`, and those that reach into their node. Whoever may create one of those is no mere tenant: the baseline of
    /// <https://kubernetes.io/docs/concepts/security/pod-security-standards/> forbids them.
    pub fn keep_system_pods(self) -> Vec<Pod> {
        let mut pods = self.0;
        pods.retain(|pod| {
            pod.metadata.namespace.as_deref() == Some("kube-system") || reaches_host(pod)
        });
        pods
    }
}

fn reaches_host(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| {
        let mut contexts = spec
            .containers
            .iter()
            .filter_map(|one| one.security_context.as_ref());
        spec.host_network == Some(true)
            || spec.host_pid == Some(true)
            || spec
                .volumes
                .iter()
                .flatten()
                .any(|volume| volume.host_path.is_some())
            || contexts.any(|context| context.privileged == Some(true))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn list_pods() -> WrittenBy<Tenant, Vec<Pod>> {
        let pods = json!([
            { "metadata": { "namespace": "kube-system", "name": "kube-proxy" } },
            { "metadata": { "namespace": "calico-system", "name": "calico" }, "spec": { "containers": [], "hostNetwork": true } },
            { "metadata": { "namespace": "shop", "name": "coredns" }, "spec": { "containers": [], "priorityClassName": "system-node-critical" } },
        ]);
        WrittenBy::new(serde_json::from_value(pods).expect("pods"))
    }

    #[test]
    fn no_name_or_priority_makes_a_tenants_pod_one_of_the_system() {
        let names = |pods: Vec<Pod>| -> Vec<String> {
            pods.into_iter()
                .filter_map(|pod| pod.metadata.name)
                .collect()
        };

        assert_eq!(
            names(list_pods().keep_system_pods()),
            ["kube-proxy", "calico"]
        );
        assert_eq!(
            names(list_pods().keep_namespaces(&["kube-system"])),
            ["kube-proxy"]
        );
    }
}
