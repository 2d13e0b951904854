//! Finds ports that a firewall closes between machines.
//! <https://kubernetes.io/docs/reference/networking/ports-and-protocols/>

use kopsrun_facts::configuration::group_by_text;
use kopsrun_facts::ports::HostFirewall;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::wording::list_some;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const KUBELET_PORT: u16 = 10250;
pub(crate) const ETCD_PORTS: [u16; 2] = [2379, 2380];

/// A TCP connection between two hosts that a node needs, and that can't be made.
pub struct ClosedPort {
    pub from: String,
    pub to: String,
    pub port: u16,
}

/// Refuses if `closed` is not empty. The hints have the commands that open the ports, where a
/// machine has firewalld or ufw.
pub fn refuse_closed(closed: &[ClosedPort], state: &ClusterState) -> PlanResult<()> {
    if closed.is_empty() {
        return Ok(());
    }

    let mut by_host: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
    for one in closed {
        by_host.entry(&one.to).or_default().insert(one.port);
    }
    let advice = collect_all(
        by_host
            .iter()
            .map(|(host, ports)| Ok((*host, advise_opening(find_firewall(host, state)?, ports)))),
    )?;

    let all = closed
        .iter()
        .map(|one| format!("{} from {} to {}", one.port, one.from, one.to));
    let why = OperationError::new(format!("these TCP ports are closed: {}", list_some(all)));
    Err(why.hints(group_by_text(advice)).into())
}

/// Returns notes for the machines with firewalld or ufw. Both also drop what pods send to other
/// nodes, which can't be tested before there are pods.
pub(crate) fn warn_of_firewalls(
    hosts: &[&str],
    pods: &str,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let firewalls = collect_all(hosts.iter().map(|host| find_firewall(host, state)))?;
    let notes = hosts
        .iter()
        .zip(firewalls)
        .filter_map(|(host, firewall)| Some((*host, advise_passing_pods(firewall?, pods))));
    Ok(group_by_text(notes))
}

/// Returns `None` also if the firewall can't be read, because it only improves the advice.
fn find_firewall(host: &str, state: &ClusterState) -> PlanResult<Option<HostFirewall>> {
    Ok(state.host(host).firewall().attempt()?.unwrap_or_default())
}

fn advise_passing_pods(firewall: HostFirewall, pods: &str) -> String {
    let commands = pods.split(',').map(|range| match firewall {
        HostFirewall::Firewalld => {
            run_firewall_cmd(&format!("--zone=trusted --add-source={range}"))
        }
        HostFirewall::Ufw => format!("ufw allow from {range} && ufw route allow from {range}"),
    });
    let command = commands.collect::<Vec<_>>().join(" && ");

    let name = match firewall {
        HostFirewall::Firewalld => "firewalld",
        HostFirewall::Ufw => "ufw",
    };
    format!("{name} is on; open the ports of the network add-on, and let pods pass: {command}")
}

/// Returns a command that changes both the running and the permanent rules. A reload instead would
/// drop the rules that are not permanent.
fn run_firewall_cmd(options: &str) -> String {
    format!("firewall-cmd {options} && firewall-cmd --permanent {options}")
}

fn advise_opening(firewall: Option<HostFirewall>, ports: &BTreeSet<u16>) -> String {
    let list = |format: fn(&u16) -> String| ports.iter().map(format).collect::<Vec<_>>();
    match firewall {
        Some(HostFirewall::Firewalld) => format!(
            "firewalld is on; open them there: {}",
            run_firewall_cmd(&list(|port| format!("--add-port={port}/tcp")).join(" "))
        ),
        Some(HostFirewall::Ufw) => format!(
            "ufw is on; open them there: ufw allow {}/tcp",
            list(u16::to_string).join(",")
        ),
        None => format!(
            "open {} for the other nodes, in the rules of nftables or iptables, or in the network's firewall",
            list(u16::to_string).join(", ")
        ),
    }
}
