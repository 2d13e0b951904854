//! Fills the fact cache for kubespray. With `--limit` it still needs the names and addresses of
//! all hosts, also of those that are dead.

use super::{FACTS, KubesprayCheckout};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{Node, is_ready};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node;
use kopsrun_journal::EventSink;
use kopsrun_runner::PlaySource;
use kopsrun_runner::facts::FactCache;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::fan_out::join_hosts;
use kopsrun_step_engine::host_addresses::is_ip;
use kopsrun_step_engine::tagged_playbook::play_installer;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext, groups, variables};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeSet;
use std::time::SystemTime;

impl KubesprayCheckout {
    /// Gathers the facts of all hosts that answer, and changes none of them. The others keep their
    /// cached facts, or get them from the inventory and their Nodes.
    ///
    /// # Errors
    /// A host of `required` is unreachable, or the address of a dead host is unknown.
    pub async fn gather_facts(
        &self,
        cx: &RunContext,
        version: ReleaseVersion,
        required: &[&str],
    ) -> Result<(), OperationError> {
        let site = &cx.site;
        let nodes = cx.kube().await?.nodes().await?;
        let mut hosts = groups::control_planes_and_workers(site);
        hosts.extend(groups::etcd_hosts(site));
        let reflectors = site.inventory.group_hosts("calico_rr").unwrap_or_default();
        hosts.extend(reflectors.iter().map(ToString::to_string));

        let dead = list_dead(site, &nodes, &hosts, required).await;
        let mut request = self.prepare_request(site, FACTS, version)?;
        if let Some(cache) = FactCache::from_settings(&request.facts) {
            for host in &dead {
                complete_facts(&cache, site, host, node::find(site, &nodes, host))?;
            }
        }
        if !dead.is_empty() {
            let text = format!("no facts are gathered from {}", list_some(&dead));
            cx.inform(None, text);
        }

        let living: Vec<_> = hosts.difference(&dead).map(String::as_str).collect();
        let living = living.join(",");
        request.limit = Some(living.clone());
        // kubespray's own gathering trusts the cache, which may describe a replaced machine.
        let mut setup = request.clone();
        setup.facts.flush = true;
        setup.source = PlaySource::Task {
            pattern: "all".to_owned(),
            module: "gather_facts".to_owned(),
            args: String::new(),
        };
        play_installer(cx, &setup, &living, "the gathering of facts").await?;

        // Without a tag, the playbook would also install packages and set hostnames.
        request.tags = vec!["always".to_owned()];
        play_installer(cx, &request, &living, "kubespray").await
    }
}

/// Lists the hosts that are unreachable, apart from the `required` ones. A worker that is NotReady
/// is not tried, which spares its timeout.
async fn list_dead(
    site: &ClusterSite,
    nodes: &[Node],
    hosts: &BTreeSet<String>,
    required: &[&str],
) -> BTreeSet<String> {
    let servers = groups::servers(site);
    let unready = nodes.iter().filter(|one| !is_ready(one));
    let mut untried: BTreeSet<_> = unready
        .filter_map(|one| node::host(site, nodes, node::name(one)))
        .collect();
    untried.retain(|host| !servers.contains(host));

    let required: BTreeSet<_> = required.iter().copied().collect();
    let optional = hosts
        .iter()
        .filter(|host| !required.contains(host.as_str()));
    let attempts = optional.map(async |host| {
        let is_dead = untried.contains(host) || site.host(host).await.is_err();
        is_dead.then(|| host.clone())
    });
    join_hosts(attempts.collect())
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Adds to the cached facts of a dead host those that kubespray reads of other hosts.
fn complete_facts(
    cache: &FactCache,
    site: &ClusterSite,
    host: &str,
    node: Option<&Node>,
) -> Result<(), OperationError> {
    let unwritable =
        |error| OperationError::new(format!("{host}: its facts can't be cached: {error}"));
    let cached = cache.load(host).map_err(unwritable)?.unwrap_or_default();
    let mut facts = derive_facts(site, host, node, &cached)?;
    if let Some(all) = facts.as_object_mut() {
        all.extend(cached);
    }
    cache
        .put(host, &facts, SystemTime::now())
        .map_err(unwritable)
}

/// Returns the facts that follow from the inventory, or else from the cache or the Node. The Node
/// is its kubelet's word, so only its IP addresses are taken.
fn derive_facts(
    site: &ClusterSite,
    host: &str,
    node: Option<&Node>,
    cached: &Map<String, Json>,
) -> Result<Json, OperationError> {
    let known = site.addresses(host);
    let last_resort = known.in_cluster();
    let of_node = node
        .into_iter()
        .flat_map(|node| node::internal_addresses(node).use_for_this_node_only());
    let of_cache = cached.get("ansible_default_ipv4");
    let of_cache = of_cache.and_then(|default| default["address"].as_str());
    let candidates: Vec<_> = [known.ip.as_deref(), known.ip6.as_deref(), of_cache]
        .into_iter()
        .flatten()
        .chain(of_node)
        .chain(last_resort.as_deref())
        .filter(|address| is_ip(address))
        .collect();

    let [ipv4, ipv6] = [false, true].map(|is_ipv6| {
        let mut all = candidates.iter().copied();
        all.find(|address| address.contains(':') == is_ipv6)
    });
    let main: Vec<_> = ipv4.into_iter().chain(ipv6).collect();
    if main.is_empty() {
        return Err(OperationError::new(format!(
            "{host} is unreachable, and kubespray needs its IP address"
        ))
        .hint("set `ip` for that host in the inventory, or remove the host from it"));
    }

    let access_ipv4 = site.variable(host, variables::ACCESS_IP)?;
    let access_ipv6 = site.variable(host, variables::ACCESS_IP6)?;
    let access = [
        access_ipv4.as_deref().or(ipv4),
        access_ipv6.as_deref().or(ipv6),
    ];
    let access: Vec<_> = access.into_iter().flatten().collect();
    let describe =
        |address: Option<&str>| address.map_or(json!({}), |one| json!({ "address": one }));
    Ok(json!({
        "ansible_hostname": host.split('.').next(),
        "ansible_fqdn": host,
        "ansible_default_ipv4": describe(ipv4),
        "ansible_default_ipv6": describe(ipv6),
        "main_ip": main[0],
        "main_ips": main,
        "main_access_ip": access[0],
        "main_access_ips": access,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use std::time::Duration;

    fn complete(variables: &str, cached: Json, address: &str) -> Result<Json, OperationError> {
        let cluster = TestCluster::with_inventory(&format!("[kube_node]\nnode4 {variables}\n"));
        let dir = tempfile::tempdir().expect("a directory");
        let cache = FactCache::new(dir.path(), "", Duration::ZERO);
        cache
            .put("node4", &cached, SystemTime::UNIX_EPOCH)
            .expect("written");
        let status = json!({ "addresses": [{ "type": "InternalIP", "address": address }] });
        let node = serde_json::from_value(json!({ "status": status })).expect("a node");

        complete_facts(&cache, &cluster.cx.site, "node4", Some(&node))?;
        Ok(json!(cache.load("node4").expect("read")))
    }

    #[test]
    fn a_dead_host_gets_its_address_from_the_most_trusted_source() {
        let cached =
            json!({ "ansible_default_ipv4": { "address": "10.0.0.2" }, "ansible_hostname": "old" });
        let facts =
            complete("ip=10.0.0.1 access_ip=1.2.3.4", cached.clone(), "10.0.0.3").expect("facts");
        assert_eq!(facts["main_ips"], json!(["10.0.0.1"]));
        assert_eq!(facts["main_access_ip"], "1.2.3.4");
        assert_eq!(facts["ansible_hostname"], "old");

        let find_address =
            |cached| complete("", cached, "10.0.0.3").expect("facts")["main_ip"].take();
        assert_eq!(find_address(cached), "10.0.0.2");
        assert_eq!(find_address(json!({})), "10.0.0.3");
    }

    #[test]
    fn a_kubelet_cannot_pass_other_text_off_as_its_address() {
        let refusal = complete("", json!({}), "10.0.0.3 registry.k8s.io").expect_err("no address");
        assert!(
            refusal.message.contains("needs its IP address"),
            "{refusal:?}"
        );
    }
}
