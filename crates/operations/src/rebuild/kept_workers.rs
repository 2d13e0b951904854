//! Finds the workers that have outlived their control plane. A rebuild keeps them: they are not
//! reset, marked or joined again, and their pods keep running.

use super::configuration::RecordedCluster;
use super::set_contents::SetContents;
use kopsrun_backup::manifest::SetManifest;
use kopsrun_cluster::kube::{Node, PORT};
use kopsrun_facts::api_route::NodeRoute;
use kopsrun_facts::api_route::declared_endpoint::{ServerAddress, parse_endpoint};
use kopsrun_facts::creation::{CreationMark, CreationState};
use kopsrun_facts::node;
use kopsrun_facts::spec::{ApiEndpoint, ClusterSpec};
use kopsrun_state::{ClusterHost, ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, groups, variables};
use kopsrun_steps::create::{has_fixed_endpoint, local_balancer};
use std::collections::BTreeSet;

/// The workers of the inventory that a rebuild doesn't join.
#[derive(Default)]
pub(super) struct KeptWorkers {
    /// The workers whose kubelet trusts the CA of the backup set, each with its route to the API.
    pub(super) living: Vec<NodeRoute>,
    /// The workers that can't be asked. They may be alive, so their nodes stay.
    pub(super) unreachable: Vec<String>,
}

impl KeptWorkers {
    /// Asks all workers. Refuses one whose kubelet works with other CAs than the backup set has.
    pub(super) fn find_workers(
        site: &ClusterSite,
        contents: &SetContents,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let authorities = contents.list_authorities();
        Self::ask_workers(site, &contents.set.manifest.set, &authorities, state)
    }

    /// Does the work of [`Self::find_workers`]. `authorities` are the key hashes of the CAs in the set.
    fn ask_workers(
        site: &ClusterSite,
        set: &str,
        authorities: &[String],
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let servers = groups::control_plane_hosts(site);
        let marks = servers
            .iter()
            .map(|host| state.host(host).creation_state().map(CreationState::mark));
        let marks: Vec<_> = collect_all(marks)?.into_iter().flatten().collect();

        let workers = groups::plain_workers(site);
        let answers = workers.iter().map(|name| -> PlanResult<Self> {
            let host = state.host(name);
            let mut kept = Self::default();
            match host.creation_state().attempt()? {
                Ok(machine) if is_living_worker(machine, &marks) => {
                    let route = host.route();
                    require_same_authority(host, set, authorities)?;
                    kept.living.push(route?.clone());
                }
                Ok(_) => {}
                // The machine answers, and the operator only has to confirm its key.
                Err(why) if host.untrusted_key()?.is_some() => return Err(why.into()),
                Err(_) => kept.unreachable.push(name.clone()),
            }
            Ok(kept)
        });

        let mut all = Self::default();
        for kept in collect_all(answers)? {
            all.living.extend(kept.living);
            all.unreachable.extend(kept.unreachable);
        }
        Ok(all)
    }

    /// Returns the living workers, followed by the unreachable ones.
    pub(super) fn list_hosts(&self) -> Vec<String> {
        let living = self.living.iter().map(|route| &route.host);
        living.chain(&self.unreachable).cloned().collect()
    }

    /// Returns the names of the workers' nodes. A node may have another name than its host.
    ///
    /// If a worker lives, so may the nodes that no inventory has had, such as those of an
    /// autoscaler. They are kept too. `set` shows which hosts the inventory had.
    pub(super) fn list_nodes(
        &self,
        site: &ClusterSite,
        set: &SetManifest,
        nodes: &[Node],
    ) -> BTreeSet<String> {
        let hosts = self.list_hosts();
        let mut kept: Vec<&Node> = hosts
            .iter()
            .flat_map(|host| node::list_candidates(site, nodes, host))
            .collect();

        if !self.living.is_empty() {
            let former: BTreeSet<_> = set.list_hosts().map(|host| host.to_lowercase()).collect();
            let unlisted = node::list_unlisted(site, nodes).into_iter();
            kept.extend(unlisted.filter(|one| !former.contains(node::name(one))));
        }

        kept.retain(|one| !node::is_control_plane(one));
        let names = kept.into_iter().map(node::name);
        names.map(str::to_owned).collect()
    }

    /// Returns the API endpoint of the rebuilt cluster. An inventory that names none would give each
    /// worker a local load balancer. Kept workers stay with the endpoint of the backup set instead.
    /// The choice stays once `kubeadm init` has finished on the machine `init`.
    pub(super) fn choose_endpoint(
        &self,
        site: &ClusterSite,
        declared: &ClusterSpec,
        old: &RecordedCluster,
        init: &CreationState,
    ) -> Result<ApiEndpoint, OperationError> {
        let init_host = init.host.as_str();
        let switch = site.variable(init_host, variables::LOADBALANCER_APISERVER_LOCALHOST)?;
        let is_declared =
            switch == Some(true) || matches!(declared.endpoint, ApiEndpoint::External { .. });
        if is_declared || has_fixed_endpoint(init, &declared.endpoint) {
            return Ok(declared.endpoint.clone());
        }

        let adopted = old.adopt_endpoint(node::address(site, init_host));
        let adopted = adopted
            .filter(|endpoint| !self.list_hosts().is_empty() || has_fixed_endpoint(init, endpoint));
        Ok(adopted.unwrap_or_else(|| declared.endpoint.clone()))
    }

    /// Returns the notes of the plan. Refuses a worker that can't get the load balancer that it needs.
    pub(super) fn list_notes(
        &self,
        endpoint: &ApiEndpoint,
        keeps_etcd: bool,
        state: &ClusterState,
    ) -> PlanResult<Vec<String>> {
        let mut notes = Vec::new();
        if !self.living.is_empty() {
            notes.push(format!(
                "living workers are kept, and nothing is reset there: {}",
                list_some(self.living.iter().map(|route| &route.host))
            ));
        }
        if !self.living.is_empty() && !keeps_etcd {
            notes.push(
                "their pods keep running, but Kubernetes stops or replaces those that are newer than the backup set"
                    .to_owned(),
            );
        }

        let living = self.living.iter();
        let moving: Vec<_> = living
            .filter(|route| needs_new_server(route, endpoint))
            .map(|route| route.host.as_str())
            .collect();
        if !moving.is_empty() {
            notes.push(format!(
                "these kubelets get the API endpoint {}: {}",
                endpoint.host_and_port(),
                list_some(&moving)
            ));
        }
        if let ApiEndpoint::LocalBalancer { .. } = endpoint {
            let hosts = moving.iter().map(|host| state.host(host));
            collect_all(hosts.map(local_balancer::refuse_other_nginx))?;
        }

        if !self.unreachable.is_empty() {
            notes.push(format!(
                "kopsrun can't reach {}, and leaves each as it is, with its Node object: {}",
                count_of(self.unreachable.len(), "worker"),
                list_some(&self.unreachable)
            ));
        }
        Ok(notes)
    }

    /// Returns a hint with the package repository that a living worker lists, or `None` if it lists
    /// none or the inventory names one. It is only a hint: a worker must not choose the programs
    /// that run beside the CA keys.
    pub(super) fn suggest_repository(
        &self,
        site: &ClusterSite,
        state: &ClusterState,
    ) -> PlanResult<Option<String>> {
        let Some(route) = self.living.first() else {
            return Ok(None);
        };
        let host = &route.host;
        if site
            .variable(host, variables::KUBE_PACKAGE_REPOSITORY)?
            .is_some()
        {
            return Ok(None);
        }

        let listed = state.host(host).listed_repository().attempt()?;
        Ok(listed.unwrap_or_default().map(|url| {
            format!("if you trust the repository that {host} uses, set in the inventory: kube_package_repository: '{url}'")
        }))
    }
}

/// Returns true if the machine is a worker node that this rebuild has not joined. `marks` are those
/// of the control-plane machines.
fn is_living_worker(machine: &CreationState, marks: &[CreationMark]) -> bool {
    machine.is_worker_node() && machine.mark().is_none_or(|mark| !marks.contains(&mark))
}

/// Refuses a worker that doesn't trust the signing CA of the set, or that trusts a CA which the set
/// lacks. The first of `authorities` is the signing CA.
fn require_same_authority(
    host: ClusterHost<'_>,
    set: &str,
    authorities: &[String],
) -> PlanResult<()> {
    let trusted = host.kubelet_authorities()?;
    let name = host.name;
    let why = if authorities.first().is_none_or(|key| !trusted.contains(key)) {
        format!("{name} has a kubelet that doesn't trust the CA of {set}")
    } else if trusted.iter().any(|key| !authorities.contains(key)) {
        format!("{name} has a kubelet that trusts a CA which {set} lacks")
    } else {
        return Ok(());
    };

    Err(OperationError::new(why)
        .hint("if the machine belongs to another cluster, remove it from the inventory")
        .hint(suggest_command(
            "if the CA was rotated since the backup, choose a newer set",
            "kopsrun backup list",
        ))
        .hint("if there is no newer set, reinstall the machine, so that it joins again")
        .into())
}

/// Returns true if the kubelet's kubeconfig must get the endpoint as its server. A worker with a
/// local load balancer keeps that.
pub(super) fn needs_new_server(route: &NodeRoute, endpoint: &ApiEndpoint) -> bool {
    !route.has_balancer && route.kubelet != Some(to_server_address(endpoint))
}

pub(super) fn to_server_address(endpoint: &ApiEndpoint) -> ServerAddress {
    let text = endpoint.host_and_port();
    parse_endpoint(&text).unwrap_or((text, PORT))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rebuild::configuration::tests::recorded_cluster;
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    const INVENTORY: &str = "[kube_control_plane]\ncp1\n[kube_node]\nw1\nw2\nw3\nw4\n";
    const MARK: &str = r#"mark {"init_host":"cp1","init_machine":"1","origin":"set"}"#;
    const NODE: &str = "trace /etc/kubernetes/kubelet.conf";

    /// Plants a living worker w1 that trusts these CAs. w2 is empty, w3 has joined in this rebuild,
    /// and w4 is unreachable.
    fn plant_workers(cluster: &TestCluster, trusted: &[&str]) -> PlantedState {
        let mut state = PlantedState::new(&cluster.cx);
        let joined = format!("{MARK}\n{NODE}");
        for (host, lines) in [
            ("cp1", MARK),
            ("w1", NODE),
            ("w2", ""),
            ("w3", joined.as_str()),
        ] {
            let machine = CreationState::parse(host, lines);
            state.plant(&["hosts", host, "creation_state"], machine);
        }
        state.plant_failure(&["hosts", "w4", "creation_state"]);
        state.plant_json(&["hosts", "w4", "untrusted_key"], json!(null));

        let route = json!({
            "host": "w1", "kubeconfig": "", "kubelet": ["10.0.0.1", 6443], "targets": [],
            "has_balancer": false, "servers": [], "restart_due": false, "holder": null, "held": [],
        });
        state.plant_json(&["hosts", "w1", "route"], route);
        state.plant_json(&["hosts", "w1", "kubelet_authorities"], json!(trusted));
        state
    }

    fn ask_workers(cluster: &TestCluster, state: &ClusterState) -> PlanResult<KeptWorkers> {
        KeptWorkers::ask_workers(&cluster.cx.site, "set", &["ours".to_owned()], state)
    }

    #[test]
    fn living_and_unreachable_workers_are_kept() {
        let cluster = TestCluster::with_inventory(INVENTORY);

        let kept = plant_workers(&cluster, &["ours"]).result(|state| ask_workers(&cluster, state));

        assert_eq!(kept.list_hosts(), ["w1", "w4"]);
        let is_moved = |host: &str| {
            let endpoint = ApiEndpoint::External {
                host: host.to_owned(),
                port: PORT,
                address: None,
            };
            needs_new_server(&kept.living[0], &endpoint)
        };
        assert!(!is_moved("10.0.0.1"));
        assert!(is_moved("10.0.0.2"));
    }

    #[test]
    fn a_node_that_no_inventory_has_had_is_kept_beside_living_workers() {
        let cluster = TestCluster::with_inventory(INVENTORY);
        let kept = plant_workers(&cluster, &["ours"]).result(|state| ask_workers(&cluster, state));
        let set = make_backup_set(&["w1", "removed"], &[]).manifest;
        let nodes = ["w1", "removed", "scaled"].map(|name| {
            serde_json::from_value(json!({ "metadata": { "name": name } })).expect("a node")
        });

        let names = kept.list_nodes(&cluster.cx.site, &set, &nodes);
        assert_eq!(json!(names), json!(["scaled", "w1"]));
        let names = KeptWorkers::default().list_nodes(&cluster.cx.site, &set, &nodes);
        assert!(names.is_empty(), "{names:?}");
    }

    #[test]
    fn a_begun_rebuild_keeps_its_endpoint_when_the_workers_change() {
        const OLD: &str = "api.example.org:6443";
        const LOCAL: &str = "127.0.0.1:6443";
        let cluster = TestCluster::with_inventory(INVENTORY);
        let site = &cluster.cx.site;
        let declared = ClusterSpec::read(site).expect("a spec");
        let mut old = recorded_cluster();
        old.configuration["controlPlaneEndpoint"] = json!(OLD);

        let choose = |kept: &KeptWorkers, begun: &str| {
            let lines = format!("{NODE}\njoined version 1.33.4, endpoint {begun}, pods");
            let init = CreationState::parse("cp1", &lines);
            let endpoint = kept.choose_endpoint(site, &declared, &old, &init);
            endpoint.expect("an endpoint").host_and_port()
        };
        let mut kept = KeptWorkers::default();
        assert_eq!(choose(&kept, OLD), OLD);
        assert_eq!(choose(&kept, LOCAL), LOCAL);
        kept.unreachable.push("w4".to_owned());
        assert_eq!(choose(&kept, LOCAL), LOCAL);
    }

    #[test]
    fn a_worker_with_other_authorities_is_refused_by_name() {
        let cluster = TestCluster::with_inventory(INVENTORY);
        let refuse = |trusted: &[&str]| {
            plant_workers(&cluster, trusted).refusal(|state| ask_workers(&cluster, state))
        };

        let text = refuse(&["theirs"]);
        assert!(text.starts_with("w1 has a kubelet that doesn't trust the CA of set"));
        let text = refuse(&["newer", "ours"]);
        assert!(text.starts_with("w1 has a kubelet that trusts a CA which set lacks"));
    }
}
