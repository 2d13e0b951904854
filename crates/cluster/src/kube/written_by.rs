//! Marks values from Kubernetes with who can write them. A field is only as trustworthy as its
//! writers.
//!
//! A value that only an administrator can write is a plain value, and may trigger an action. Every
//! other value comes as [`WrittenBy`], whose methods are the allowed uses. If no method fits a use,
//! the code must get the value from a more trusted source. docs/security.md lists the fields.

use k8s_openapi::api::core::v1::Pod;
use kube::Resource;
use std::marker::PhantomData;

/// A node's kubelet, or anyone who is root on that node and so has its credentials. Both can write
/// that Node's status, annotations, cordon and most labels.
#[derive(Debug, Clone, Copy)]
pub struct Kubelet;

/// The owner of a namespace, who can write every field of the objects in it, including names,
/// labels, owners and priority classes.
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

    /// Returns the value for display only. No decision may depend on it.
    pub fn use_for_display(self) -> T {
        self.0
    }

    /// Returns the value as a reason to refuse or to wait. The message has to name the object, and
    /// the operator needs a way to continue anyway.
    pub fn use_to_refuse_or_wait(self) -> T {
        self.0
    }

    /// Returns the value for a check that also uses a source which this writer doesn't control.
    pub fn use_with_cross_check(self) -> T {
        self.0
    }

    /// Returns a value that an administrator must have written, because of its kind, its namespace
    /// or its key, or because the node is a control-plane node.
    pub fn trust_as_admin_written(self) -> T {
        self.0
    }
}

impl<T> WrittenBy<Kubelet, T> {
    /// Returns the value for a decision that affects only that node, or the node that replaces it.
    pub fn use_for_this_node_only(self) -> T {
        self.0
    }
}

impl<T> WrittenBy<Tenant, T> {
    /// Returns the value for a decision that affects only that object.
    pub fn use_for_this_object_only(self) -> T {
        self.0
    }
}

impl<T: Resource> WrittenBy<Tenant, Vec<T>> {
    /// Returns the objects in these namespaces, which have to belong to an administrator.
    pub fn keep_namespaces(self, namespaces: &[&str]) -> Vec<T> {
        let mut objects = self.0;
        objects.retain(|object| {
            object
                .meta()
                .namespace
                .as_deref()
                .is_some_and(|namespace| namespaces.contains(&namespace))
        });
        objects
    }
}

impl WrittenBy<Tenant, Vec<Pod>> {
    /// Returns the pods in `kube-system`, and those with access to their node. An ordinary tenant
    /// can't create the latter, because the baseline standard forbids them:
    /// <https://kubernetes.io/docs/concepts/security/pod-security-standards/>
    pub fn keep_system_pods(self) -> Vec<Pod> {
        let mut pods = self.0;
        pods.retain(|pod| {
            pod.metadata.namespace.as_deref() == Some("kube-system") || reaches_host(pod)
        });
        pods
    }
}

/// Returns true if the pod uses the host's network, processes or paths, or is privileged.
fn reaches_host(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| {
        let mut contexts = spec
            .containers
            .iter()
            .filter_map(|container| container.security_context.as_ref());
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
