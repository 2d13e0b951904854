//! Finds the add-ons that have their own address of the API server. A network add-on that replaces
//! kube-proxy needs one, and people often give it that of the first control-plane node.

use crate::settings::{items, to_text};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// Every client of Kubernetes takes the API server's address from this variable.
pub const API_HOST_VARIABLE: &str = "KUBERNETES_SERVICE_HOST";

/// The addresses that each object sets. An object is written as the arguments of kubectl.
pub type FixedAddresses = BTreeMap<String, BTreeSet<String>>;

/// The place from which a container gets [`API_HOST_VARIABLE`].
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AddressSource {
    Written(String),
    ConfigMap { name: String, key: String },
}

fn list_sources(pod: &Json) -> BTreeSet<AddressSource> {
    let mut sources = BTreeSet::new();
    for container in items(&pod["initContainers"]).chain(items(&pod["containers"])) {
        let Some(variable) = items(&container["env"]).find(|one| one["name"] == API_HOST_VARIABLE)
        else {
            let names =
                items(&container["envFrom"]).filter_map(|one| one["configMapRef"]["name"].as_str());
            sources.extend(names.map(|name| AddressSource::ConfigMap {
                name: name.to_owned(),
                key: API_HOST_VARIABLE.to_owned(),
            }));
            continue;
        };

        let reference = &variable["valueFrom"]["configMapKeyRef"];
        if let Some(address) = variable["value"].as_str() {
            sources.insert(AddressSource::Written(address.to_owned()));
        } else if reference.is_object() {
            sources.insert(AddressSource::ConfigMap {
                name: to_text(&reference["name"]),
                key: to_text(&reference["key"]),
            });
        }
    }
    sources
}

/// Reads the workloads in the hosts' network. A tenant's ordinary pods don't count, because they
/// must not be able to stop a removal.
pub async fn read_fixed_addresses(kube: &KubeClient) -> Result<FixedAddresses, OperationError> {
    let mut workloads = Vec::new();
    for kind in ["daemonset", "deployment"] {
        let path = format!("/apis/apps/v1/{kind}s");
        kube.for_each_object(&path, |workload| {
            let workload: Json = workload.use_to_refuse_or_wait();
            let pod = &workload["spec"]["template"]["spec"];
            if pod["hostNetwork"] == true {
                let [namespace, name] =
                    ["namespace", "name"].map(|key| to_text(&workload["metadata"][key]));
                workloads.push((namespace, format!("{kind}/{name}"), list_sources(pod)));
            }
        })
        .await?;
    }

    let mut found = FixedAddresses::new();
    for (namespace, own, sources) in workloads {
        for source in sources {
            let (object, address) = match source {
                AddressSource::Written(address) => (own.clone(), Some(address)),
                AddressSource::ConfigMap { name, key } => {
                    let path = format!("/api/v1/namespaces/{namespace}/configmaps/{name}");
                    let map = kube.object(&path).await?.unwrap_or_default();
                    let address = map["data"][key].as_str().map(str::to_owned);
                    (format!("configmap/{name}"), address)
                }
            };
            if let Some(address) = address {
                let addresses = found.entry(format!("-n {namespace} {object}"));
                addresses.or_default().insert(address);
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_address_is_written_or_comes_from_a_config_map() {
        let by_key = json!({ "configMapKeyRef": { "name": "own", "key": "host" } });
        let all = json!([{ "configMapRef": { "name": "all" } }]);
        let overruled = json!([{ "configMapRef": { "name": "overruled" } }]);
        let pod = json!({
            "initContainers": [{ "env": [{ "name": API_HOST_VARIABLE, "value": "10.0.0.1" }], "envFrom": overruled }],
            "containers": [{ "env": [{ "name": API_HOST_VARIABLE, "valueFrom": by_key }] }, { "envFrom": all }],
        });
        let in_map = |name: &str, key: &str| AddressSource::ConfigMap {
            name: name.to_owned(),
            key: key.to_owned(),
        };

        let expected = [
            AddressSource::Written("10.0.0.1".to_owned()),
            in_map("all", API_HOST_VARIABLE),
            in_map("own", "host"),
        ];
        assert_eq!(list_sources(&pod), expected.into());
    }
}
