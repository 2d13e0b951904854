//! Checks that each fence device answers, and that it controls the machine of its host.

use super::{DoctorFinding, FindingState};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::fan_out::join_hosts;
use crate::facts::fence::{self, HostPower};
use crate::facts::node;
use kopsrun_cluster::kube::Node;
use kopsrun_power::PowerState;

const WHAT: &str = "fence";

/// Checks all fence devices. `nodes` is empty if Kubernetes is down. `running` has the hosts that
/// answer over SSH.
pub(super) async fn check_devices(
    site: &ClusterSite,
    nodes: &[Node],
    running: &[&str],
) -> Vec<DoctorFinding> {
    let hosts = site.inventory.hosts();
    let checks = hosts
        .iter()
        .filter(|host| fence::has_device(site, host))
        .map(async |host| {
            let checked = check_device(
                site,
                host,
                node::find(site, nodes, host),
                running.contains(&&**host),
            )
            .await;
            checked.unwrap_or_else(|why| Some(DoctorFinding::from_failure(host, WHAT, why)))
        });
    let mut findings: Vec<_> = join_hosts(checks.collect())
        .await
        .into_iter()
        .flatten()
        .collect();

    findings.extend(fence::list_shared_devices(site).iter().map(|hosts| {
        DoctorFinding::from_failure(super::CLUSTER, WHAT, fence::describe_shared_device(hosts))
    }));

    for name in nodes
        .iter()
        .filter(|node| fence::is_out_of_service(node))
        .map(node::name)
    {
        let host = node::host(site, nodes, name).unwrap_or_else(|| name.to_owned());
        findings.push(
            DoctorFinding::new(
                &host,
                WHAT,
                FindingState::Warning,
                "it is tainted as out of service, so it gets no pods",
            )
            .advise(format!("to bring it back: kopsrun node unfence {host}")),
        );
    }
    findings
}

async fn check_device(
    site: &ClusterSite,
    host: &str,
    node: Option<&Node>,
    is_running: bool,
) -> Result<Option<DoctorFinding>, StepFailure> {
    let Some(power) = HostPower::from_inventory(site, host, node)? else {
        return Ok(None);
    };
    let identity = if power.compare_uuid().await? {
        "its UUID matches"
    } else {
        "no UUID was compared"
    };

    let state = power.read_state().await?;
    let report = format!(
        "{} reports that the machine is {}",
        power.device_name(),
        fence::describe_state(&state)
    );
    if is_running && state != PowerState::Running {
        return Err(StepFailure::new(format!("{report}, but the host answers"))
            .hint("`fence` probably leads to another machine: correct it in the inventory"));
    }

    Ok(Some(DoctorFinding::new(
        host,
        WHAT,
        FindingState::Fine,
        format!("{report}; {identity}"),
    )))
}
