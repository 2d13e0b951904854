//! Finds ports that a firewall closes between machines.
//! <https://kubernetes.io/docs/reference/networking/ports-and-protocols/>

use crate::engine::StepFailure;
use crate::facts::configuration::group_by_text;
use crate::wording::list_some;
use futures::future::{join_all, select_all};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::io::AsyncReadExt;

pub(crate) const KUBELET_PORT: u16 = 10250;
pub(crate) const ETCD_PORTS: [u16; 2] = [2379, 2380];
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

const FIND_FIREWALL: &str = "if systemctl -q is-active firewalld; then echo firewalld; elif LC_ALL=C ufw status 2>/dev/null | grep -q ': active'; then echo ufw; fi";

/// A TCP connection that a node needs, and that can't be made.
pub(crate) struct ClosedPort {
    pub(crate) from: String,
    pub(crate) to: RemoteHost,
    pub(crate) port: u16,
}

pub(crate) async fn can_connect(from: &RemoteHost, address: &str, port: u16) -> bool {
    matches!(
        tokio::time::timeout(CONNECT_LIMIT, from.connect_port(address, port)).await,
        Ok(Ok(_))
    )
}

/// Runs `probe` while each machine listens on its ports. Without a listener, an open port can't be
/// distinguished from one that a firewall rejects.
///
/// # Errors
/// A machine can't listen, or the probe takes longer than a minute.
pub(crate) async fn while_listening<T>(
    machines: &[(&RemoteHost, Vec<u16>)],
    probe: impl Future<Output = T>,
) -> Result<T, StepFailure> {
    let mut readers = Vec::new();
    let mut listeners = Vec::new();
    for (remote, ports) in machines {
        let (mut writer, reader) = tokio::io::duplex(1);
        readers.push(reader);
        listeners.push(Box::pin(async move {
            let task = remote.task("_listen", json!({ "ports": ports }));
            match remote.link.fetch(task, &mut writer).await {
                Ok(ended) => {
                    StepFailure::from(remote.module_error("the check of the ports", &ended))
                }
                Err(error) => error.into(),
            }
        }));
    }
    if listeners.is_empty() {
        return Ok(probe.await);
    }

    let probe = async {
        for reader in &mut readers {
            reader.read_u8().await.ok();
        }
        probe.await
    };
    tokio::select! {
        found = probe => Ok(found),
        (why, ..) = select_all(listeners) => Err(why),
    }
}

/// Refuses to continue if `closed` is not empty.
///
/// # Errors
/// There are closed ports. The hints have the commands that open them, where a machine has firewalld or ufw.
pub(crate) async fn refuse_closed(closed: &[ClosedPort]) -> Result<(), StepFailure> {
    if closed.is_empty() {
        return Ok(());
    }

    let mut by_host: BTreeMap<&str, (&RemoteHost, BTreeSet<u16>)> = BTreeMap::new();
    for one in closed {
        let (_, ports) = by_host
            .entry(&one.to.name)
            .or_insert_with(|| (&one.to, BTreeSet::new()));
        ports.insert(one.port);
    }

    let scripts: Vec<_> = by_host
        .values()
        .map(|(remote, _)| remote.script(FIND_FIREWALL))
        .collect();
    let firewalls = join_all(scripts).await;
    let advice: Vec<_> = by_host
        .iter()
        .zip(firewalls)
        .map(|((host, (_, ports)), firewall)| {
            (*host, advise_opening(&firewall.unwrap_or_default(), ports))
        })
        .collect();

    let all = closed
        .iter()
        .map(|one| format!("{} from {} to {}", one.port, one.from, one.to.name));
    Err(StepFailure {
        message: format!("these TCP ports are closed: {}", list_some(all)),
        hints: group_by_text(advice),
    })
}

/// Returns notes for the machines with firewalld or ufw. Both also drop what pods send to other
/// nodes, which can't be tested before there are pods.
pub(crate) async fn warn_of_firewalls(machines: &[&RemoteHost], pods: &str) -> Vec<String> {
    let scripts: Vec<_> = machines
        .iter()
        .map(|remote| remote.script(FIND_FIREWALL))
        .collect();
    let firewalls = join_all(scripts).await;

    let notes = machines.iter().zip(firewalls).filter_map(|(remote, firewall)| {
        let firewall = firewall.ok()?;
        let commands = pods.split(',').map(|range| match firewall.as_str() {
            "firewalld" => Some(run_firewall_cmd(&format!("--zone=trusted --add-source={range}"))),
            "ufw" => Some(format!("ufw allow from {range} && ufw route allow from {range}")),
            _ => None,
        });
        let command = commands.collect::<Option<Vec<_>>>()?.join(" && ");
        Some((&*remote.name, format!("{firewall} is on; open the ports of the network add-on, and let pods pass: {command}")))
    });
    group_by_text(notes)
}

/// Returns a command that changes both the running and the permanent rules. A reload instead would
/// drop the rules that are not permanent.
fn run_firewall_cmd(options: &str) -> String {
    format!("firewall-cmd {options} && firewall-cmd --permanent {options}")
}

fn advise_opening(firewall: &str, ports: &BTreeSet<u16>) -> String {
    let list = |format: fn(&u16) -> String| ports.iter().map(format).collect::<Vec<_>>();
    match firewall {
        "firewalld" => format!(
            "firewalld is on; open them there: {}",
            run_firewall_cmd(&list(|port| format!("--add-port={port}/tcp")).join(" "))
        ),
        "ufw" => format!(
            "ufw is on; open them there: ufw allow {}/tcp",
            list(u16::to_string).join(",")
        ),
        _ => format!(
            "open {} for the other nodes, in the rules of nftables or iptables, or in the network's firewall",
            list(u16::to_string).join(", ")
        ),
    }
}
