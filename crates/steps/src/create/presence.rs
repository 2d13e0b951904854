//! Finds out if the inventory's machines hold a cluster. It reads their disks and asks no API
//! server, because a cluster that is down still exists.

use kopsrun_facts::creation::{CreationState, DIR};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;

/// The state of the cluster on the inventory's machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterPresence {
    /// Every machine was asked, and none has a trace of Kubernetes or etcd.
    Absent,
    /// The machines carry the mark of an unfinished creation, which `build_steps` finishes.
    /// `origin` identifies the seed with which the creation began, and is `None` without a seed.
    HalfMade {
        init_host: String,
        origin: Option<String>,
    },
    /// A cluster exists, running or down. An example of `evidence`:
    /// "node1 has /etc/kubernetes/pki/ca.crt".
    Exists { evidence: String },
}

/// Finds out if the inventory's machines hold a cluster.
///
/// # Errors
/// An unreachable machine may hold the cluster, or the machines don't belong to the same cluster.
pub fn find_cluster(site: &ClusterSite, state: &ClusterState) -> PlanResult<ClusterPresence> {
    find_cluster_without(site, &[], false, state)
}

/// Like [`find_cluster`], but doesn't ask the workers `kept`. If `keeps_etcd` is true, an etcd
/// member is no sign of a cluster.
pub fn find_cluster_without(
    site: &ClusterSite,
    kept: &[String],
    keeps_etcd: bool,
    state: &ClusterState,
) -> PlanResult<ClusterPresence> {
    // Ask the control plane first: if a cluster exists, there is no need to wait for its workers.
    // One machine is enough to show that, so the unreachable ones are left out.
    let mut servers = list_control_planes(site);
    let answers = servers
        .iter()
        .map(|host| state.host(host).creation_state().cloned().attempt());
    let mut reachable: Vec<_> = collect_all(answers)?.into_iter().flatten().collect();

    // No refusal may advise a reset of the etcd members that an unfinished rebuild uses.
    let is_marked = |machine: &CreationState| machine.mark().is_some_and(|mark| mark.keeps_etcd);
    let keeps_etcd = keeps_etcd || reachable.iter().any(is_marked);
    if keeps_etcd {
        servers = groups::control_plane_hosts(site);
        reachable.retain(|machine| servers.contains(&machine.host));
    }
    let classify_nodes = |machines: Vec<CreationState>| {
        let nodes = machines.into_iter().map(|machine| {
            if keeps_etcd && groups::is_member(site, &machine.host) {
                machine.hide_etcd_traces()
            } else {
                machine
            }
        });
        classify(&nodes.collect::<Vec<_>>(), &servers)
    };

    match classify_nodes(reachable) {
        Ok(found @ ClusterPresence::Exists { .. }) => Ok(found),
        _ => Ok(classify_nodes(list_machines(site, &servers, kept, state)?)?),
    }
}

/// Returns the control-plane hosts, followed by the hosts that are only etcd members.
fn list_control_planes(site: &ClusterSite) -> Vec<String> {
    let mut control_plane_hosts = groups::control_plane_hosts(site);
    let mut members = groups::require_etcd_hosts(site).unwrap_or_default();
    members.retain(|member| !control_plane_hosts.contains(member));
    control_plane_hosts.extend(members);
    control_plane_hosts
}

/// Returns the state of the `servers` and of all workers except those `kept`. Refuses if one is
/// unreachable.
fn list_machines(
    site: &ClusterSite,
    servers: &[String],
    kept: &[String],
    state: &ClusterState,
) -> PlanResult<Vec<CreationState>> {
    let mut hosts = servers.to_vec();
    let mut workers = groups::workers(site);
    workers.retain(|worker| !hosts.contains(worker) && !kept.contains(worker));
    hosts.extend(workers);

    let machines = hosts
        .iter()
        .map(|host| state.host(host).creation_state().cloned());
    collect_all(machines).map_refusals(|why| {
        why.hint("a cluster is created only when all machines are reachable, because any of them may hold an existing one")
    })
}

fn describe_trace(machine: &CreationState) -> String {
    let trace = machine.traces.first().map_or("", String::as_str);
    format!("{} has {trace}", machine.host)
}

fn refuse_machine(machine: &CreationState, why: &str) -> OperationError {
    OperationError::new(format!("{}, {why}", describe_trace(machine)))
        .hint("if the machine belongs to another cluster, remove it from the inventory")
        .hint(format!(
            "if its data is no longer needed, reinstall it, or run on it: {}",
            super::RESET
        ))
}

/// Finds out what the `machines` hold. `servers` are the hosts of the control plane and of etcd.
fn classify(
    machines: &[CreationState],
    servers: &[String],
) -> Result<ClusterPresence, OperationError> {
    let is_server = |machine: &CreationState| servers.contains(&machine.host);
    let used = || machines.iter().filter(|machine| !machine.traces.is_empty());
    let Some(any) = used().next() else {
        return Ok(ClusterPresence::Absent);
    };

    // A mark counts only while the machine of `kubeadm init`, which it names, has it too.
    let begun = used().filter_map(CreationState::mark).find_map(|mark| {
        let init = machines.iter().find(|machine| {
            is_server(machine)
                && machine.host == mark.init_host
                && machine.machine_id() == mark.init_machine
                && machine.mark().as_ref() == Some(&mark)
        })?;
        Some((init, mark))
    });
    let Some((init, mark)) = begun else {
        return match used().find(|machine| is_server(machine) && machine.mark().is_none()) {
            Some(server) => Ok(ClusterPresence::Exists {
                evidence: describe_trace(server),
            }),
            None => Err(refuse_machine(
                any,
                "but the control plane of its cluster is not on the inventory's machines",
            )),
        };
    };

    // Skip these checks for a verified cluster: some of its marks may be removed already.
    if !init.is_verified() {
        // A rebuild keeps living workers without a mark, and checks their CAs itself.
        let is_kept = |machine: &CreationState| {
            mark.origin.is_some()
                && !is_server(machine)
                && machine.is_worker_node()
                && machine.mark().is_none()
        };
        let new = || used().filter(|machine| !is_kept(machine));
        if let Some(other) = new().find(|machine| machine.mark().as_ref() != Some(&mark)) {
            let why = format!(
                "but is not part of the cluster that was begun on {}",
                init.host
            );
            return Err(refuse_machine(other, &why).hint(format!(
                "if you have completed that cluster yourself, run on all its machines: rm -r {DIR}"
            )));
        }

        let has_run = |machine: &&CreationState| machine.has_kubelet() || machine.has_etcd_data();
        let mut others = new().filter(|machine| machine.host != init.host);
        if let Some(other) = others.find(has_run)
            && !init.has_joined()
        {
            let why = format!("but {} no longer has the cluster that it joined", init.host);
            return Err(refuse_machine(other, &why));
        }
    }

    Ok(ClusterPresence::HalfMade {
        init_host: mark.init_host,
        origin: mark.origin,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    const MARK: &str = r#"mark {"init_host":"cp2","init_machine":"id-cp2","origin":null}"#;
    const NODE: &str = "trace /etc/kubernetes/kubelet.conf";
    const DATA: &str = "trace /var/lib/etcd/member";

    /// Classifies the machines cp1, cp2 and w1, given the lines of their states in that order.
    fn classify_lines(lines: [&[&str]; 3]) -> Result<ClusterPresence, OperationError> {
        let machines = ["cp1", "cp2", "w1"]
            .into_iter()
            .zip(lines)
            .map(|(host, lines)| {
                CreationState::parse(host, &format!("id id-{host}\n{}", lines.join("\n")))
            });
        let servers = ["cp1", "cp2"].map(str::to_owned);
        classify(&machines.collect::<Vec<_>>(), &servers)
    }

    #[test]
    fn only_machines_without_any_trace_are_empty() {
        assert_eq!(classify_lines([&[], &[], &[]]), Ok(ClusterPresence::Absent));
        // After `kubeadm reset`.
        let reset = classify_lines([&[MARK], &[MARK, "joined", "verified"], &[]]);
        assert_eq!(reset, Ok(ClusterPresence::Absent));
        let evidence = "cp2 has /var/lib/etcd/member".to_owned();
        let down = classify_lines([&[], &[DATA], &[]]);
        assert_eq!(down, Ok(ClusterPresence::Exists { evidence }));
        assert!(classify_lines([&[], &[], &[NODE]]).is_err());
    }

    #[test]
    fn a_half_made_cluster_is_known_by_its_marks_only() {
        let half = Ok(ClusterPresence::HalfMade {
            init_host: "cp2".to_owned(),
            origin: None,
        });
        assert_eq!(classify_lines([&[MARK], &[MARK, DATA], &[]]), half);
        let joined: &[&str] = &[MARK, NODE, "joined"];
        assert_eq!(classify_lines([&[MARK, DATA], joined, &[MARK, NODE]]), half);
        assert_eq!(
            classify_lines([&[NODE], &[MARK, NODE, "joined", "verified"], &[NODE]]),
            half
        );
        // A worker can't make a cluster look unfinished.
        let claimed = classify_lines([&[NODE], &[NODE], &[MARK, NODE]]);
        assert!(matches!(claimed, Ok(ClusterPresence::Exists { .. })));
    }

    #[test]
    fn only_a_rebuild_has_workers_without_a_mark() {
        assert!(classify_lines([&[MARK], &[MARK, DATA], &[NODE]]).is_err());

        let mark = MARK.replace("null", r#""set""#);
        let found = classify_lines([&[mark.as_str()], &[mark.as_str(), DATA], &[NODE]]);
        assert!(matches!(found, Ok(ClusterPresence::HalfMade { .. })));
    }

    #[test]
    fn an_etcd_that_is_kept_is_no_sign_of_a_cluster() {
        let cluster = TestCluster::with_inventory("[kube_control_plane]\ncp2\n[etcd]\ncp2\ne1\n");
        let find = |lines: &[&str], keeps_etcd: bool| {
            let mut state = PlantedState::new(&cluster.cx);
            for (host, text) in [("cp2", lines.join("\n")), ("e1", DATA.to_owned())] {
                let machine = CreationState::parse(host, &format!("id id-{host}\n{text}"));
                state.plant(&["hosts", host, "creation_state"], machine);
            }
            state.result(|state| find_cluster_without(&cluster.cx.site, &[], keeps_etcd, state))
        };

        let restored = [DATA, "trace /etc/kubernetes/pki/ca.crt"];
        assert_eq!(find(&restored, true), ClusterPresence::Absent);
        assert_ne!(find(&restored, false), ClusterPresence::Absent);
        assert_ne!(find(&[DATA, NODE], true), ClusterPresence::Absent);

        let mark = MARK.replace("null", r#""set","keeps_etcd":true"#);
        let found = find(&[mark.as_str(), DATA, NODE], false);
        assert!(matches!(found, ClusterPresence::HalfMade { .. }));
    }

    #[test]
    fn machines_that_do_not_belong_together_are_refused() {
        let joined: &[&str] = &[MARK, NODE, "joined"];
        let foreign = classify_lines([&[DATA], joined, &[]]).expect_err("foreign data");
        assert!(foreign.message.starts_with("cp1 has"), "{foreign}");
        // The machine of `kubeadm init` was reinstalled, replaced or reset.
        for init in [&[][..], &[MARK, "id other"], &[MARK, "joined"]] {
            assert!(
                classify_lines([&[MARK, DATA], init, &[]]).is_err(),
                "{init:?}"
            );
        }
    }
}
