//! Finds problems that keep applications from running, or from coming back after a drain.

use super::{CLUSTER, DoctorFinding, FindingState};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{StepFailure, WaitControl, groups};
use crate::facts::machine::{check_start_at_boot, read_machine};
use crate::facts::node::{self, own_machine};
use crate::facts::volumes::ClaimedVolumes;
use crate::facts::workloads::WorkloadSet;
use crate::facts::{addresses, api_requests, control_plane, controllers};
use crate::steps::{supervise, update_apiservers};
use crate::wording::list_some;
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::kube::{KubeClient, Node};
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::time::Duration;

/// The age below which a process may be part of a crash loop. The value allows for a host's clock
/// that is somewhat behind.
const YOUNG_SECONDS: i64 = 30;
/// The time for which a young process is watched. A slow host needs seconds for each probe.
const WATCH_LIMIT: Duration = Duration::from_secs(12);

/// Checks workloads, webhooks, volumes and each of `hosts`, the hosts on which tasks run as root.
pub(super) async fn check(
    site: &ClusterSite,
    hosts: &[&str],
    etcd: Option<&ClusterView>,
) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let all = async {
        let kube = node::open(site).await?;
        let nodes = addresses::list_nodes(site, &kube).await?;
        let machines = join_all(
            hosts
                .iter()
                .map(|host| check_host(site, &kube, &nodes, host)),
        );
        let cluster = async {
            tokio::try_join!(
                check_pods(&kube, &nodes),
                check_webhooks(&kube),
                check_api_services(&kube),
                check_volumes(&kube, &nodes)
            )
        };
        let likeness = super::check_likeness(site, hosts, &nodes);
        let devices = Box::pin(super::fence::check_devices(site, &nodes, hosts));
        let (machines, cluster, drift, devices) =
            tokio::join!(machines, cluster, likeness, devices);

        findings.extend(devices);
        findings.extend(drift);
        let (pods, webhooks, apis, volumes) = cluster?;
        let unlisted: Vec<_> = check_inventory(site, &nodes).into_iter().collect();
        Ok::<_, StepFailure>([machines.concat(), pods, webhooks, apis, volumes, unlisted].concat())
    };
    let all = all.await.unwrap_or_else(|why| {
        vec![DoctorFinding::new(
            CLUSTER,
            "workloads",
            FindingState::Warning,
            format!("not checked: {why}"),
        )]
    });
    findings.extend(all);

    if let Some(view) = etcd.filter(|view| !view.stale) {
        let mut planes = groups::control_plane_hosts(site);
        planes.retain(|host| hosts.contains(&host.as_str()));
        for host in update_apiservers::find_outdated_hosts(site, view, &planes).await {
            let message = "--etcd-servers of its API server differs from the list of etcd members";
            findings.push(
                DoctorFinding::new(&host, "api", FindingState::Warning, message)
                    .advise("update it: kopsrun recover"),
            );
        }
    }
    findings
}

async fn check_host(
    site: &ClusterSite,
    kube: &KubeClient,
    nodes: &[Node],
    host: &str,
) -> Vec<DoctorFinding> {
    let Ok(remote) = site.host(host).await else {
        return Vec::new();
    };
    if let Some(own) = node::find(site, nodes, host)
        && let Err(why) = own_machine::check_machine(kube, own, nodes, &remote).await
    {
        return vec![DoctorFinding::from_failure(host, "inventory", why)];
    }

    let machine = read_machine(&remote).await.unwrap_or_default();
    let at_boot = check_start_at_boot(host, &machine).err().map(|why| {
        DoctorFinding::new(host, "services", FindingState::Warning, why.message)
            .advise(why.hints.concat())
    });
    if !groups::control_plane_hosts(site)
        .iter()
        .any(|plane| plane == host)
    {
        return at_boot.into_iter().collect();
    }

    // The API server has a check of its own.
    let stopped = control_plane::list_stopped(&machine)
        .into_iter()
        .map(|one| one.kind);
    let stopped = stopped
        .filter(|kind| *kind != ComponentKind::ApiServer)
        .map(ComponentKind::program);
    let finding = |program| {
        DoctorFinding::new(
            host,
            "controller",
            FindingState::Bad,
            format!("{program} is not running"),
        )
        .advise(controllers::advise_start(program))
    };
    let crash_loop = check_crash_loop(site, host, &machine).await;
    let findings = stopped.map(finding).chain(crash_loop);
    findings.chain(at_boot).collect()
}

/// Returns a finding if a control-plane process keeps crashing, which a single probe may miss. The
/// host is watched only if a process is young, because watching takes seconds.
async fn check_crash_loop(
    site: &ClusterSite,
    host: &str,
    machine: &MachineModel,
) -> Option<DoctorFinding> {
    let since = Timestamp::now().as_second() - YOUNG_SECONDS;
    let has_young = ComponentKind::CONTROL_PLANE
        .into_iter()
        .filter_map(|kind| machine.component(kind)?.process.as_ref())
        .any(|process| process.started > since);
    if !has_young || control_plane::find_stopped(machine).is_some() {
        return None;
    }
    let watch = supervise::find_unstable(site, host, WATCH_LIMIT, WaitControl::SILENT);
    let why = Box::pin(watch).await.ok()??;
    Some(DoctorFinding::new(host, "controller", FindingState::Bad, why).advise(supervise::LOG_HINT))
}

async fn check_pods(kube: &KubeClient, nodes: &[Node]) -> Result<Vec<DoctorFinding>, StepFailure> {
    let (stalled, workloads) = tokio::try_join!(
        controllers::find_stalled_now(kube),
        WorkloadSet::read(kube, nodes, None)
    )?;
    let stalled = stalled.into_iter().map(controllers::describe_stalled);
    let mut findings: Vec<_> = stalled
        .map(|why| DoctorFinding::from_failure(CLUSTER, "controller", why))
        .collect();
    let short = shorten_list(workloads.find_short().into_values().collect());
    findings.extend(short.map(|line| {
        DoctorFinding::new(CLUSTER, "workloads", FindingState::Warning, line)
            .advise("see why: kubectl get events -A --field-selector type=Warning")
    }));

    if findings.is_empty() {
        findings.push(DoctorFinding::new(
            CLUSTER,
            "workloads",
            FindingState::Fine,
            "all have their pods Ready",
        ));
    }
    Ok(findings)
}

fn list_items(value: &Json) -> impl Iterator<Item = &Json> {
    value.as_array().into_iter().flatten()
}

/// Finds unavailable webhooks whose failure policy rejects all requests that they cover.
async fn check_webhooks(kube: &KubeClient) -> Result<Vec<DoctorFinding>, StepFailure> {
    let mut findings = Vec::new();
    for kind in ["mutating", "validating"] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations");
        for object in kube
            .objects(&path)
            .await?
            .take_to_show()
            .unwrap_or_default()
        {
            let strict = list_items(&object["webhooks"])
                .filter(|webhook| webhook["failurePolicy"] != "Ignore");
            let services: BTreeSet<_> = strict
                .filter_map(|webhook| {
                    let service = &webhook["clientConfig"]["service"];
                    service["namespace"].as_str().zip(service["name"].as_str())
                })
                .collect();
            for (namespace, service) in services {
                if !has_backend(kube, namespace, service).await? {
                    let name = object["metadata"]["name"].as_str().unwrap_or_default();
                    let message = format!(
                        "the webhook {name} rejects all requests that it covers: its Service {namespace}/{service} has no Ready pod"
                    );
                    findings.push(DoctorFinding::new(CLUSTER, "webhook", FindingState::Bad, message).advise(format!(
                        "repair its pods; if its application is gone: kubectl delete {kind}webhookconfiguration {name}"
                    )));
                }
            }
        }
    }

    // A pod may be Ready and not answer. Only a request shows that.
    if findings.is_empty()
        && let Err(why) = api_requests::admit_pod(kube).await
        && why.contains("failed calling webhook")
    {
        let message = format!("no pod can be created: {why}");
        findings.push(
            DoctorFinding::new(CLUSTER, "webhook", FindingState::Bad, message).advise(
                "repair the pods of this webhook, or the network between them and the API servers",
            ),
        );
    }
    Ok(findings)
}

/// Finds unavailable aggregated APIs. While one doesn't answer, no namespace can be deleted, and
/// Helm and the garbage collector fail.
async fn check_api_services(kube: &KubeClient) -> Result<Vec<DoctorFinding>, StepFailure> {
    let services = kube
        .objects("/apis/apiregistration.k8s.io/v1/apiservices")
        .await?
        .take_to_show();
    let describe = |service: &Json| {
        let name = service["metadata"]["name"].as_str()?;
        let condition = list_items(&service["status"]["conditions"])
            .find(|one| one["type"] == "Available" && one["status"] == "False")?;
        let reason = condition["reason"].as_str().unwrap_or("no reason given");
        let message = format!(
            "the APIService {name} is not available ({reason}), so no namespace can be deleted"
        );
        Some(
            DoctorFinding::new(CLUSTER, "api", FindingState::Warning, message).advise(format!(
                "repair its pods; if its application is gone: kubectl delete apiservice {name}"
            )),
        )
    };
    Ok(services.iter().flatten().filter_map(describe).collect())
}

/// Returns true if the Service has a Ready endpoint or is an ExternalName, or if the cluster is too
/// old to tell.
async fn has_backend(kube: &KubeClient, namespace: &str, name: &str) -> Result<bool, StepFailure> {
    // Both names become part of a URL, and a webhook's configuration may have any text there.
    if ![namespace, name]
        .iter()
        .all(|word| word.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
    {
        return Ok(false);
    }

    let Some(service) = kube
        .object(&format!("/api/v1/namespaces/{namespace}/services/{name}"))
        .await?
    else {
        return Ok(false);
    };
    let path = format!(
        "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?labelSelector=kubernetes.io/service-name={name}"
    );
    // Kubernetes 1.20 doesn't serve this API version.
    let Some(slices) = kube.objects(&path).await?.take_to_show() else {
        return Ok(true);
    };

    let mut endpoints = slices
        .iter()
        .flat_map(|slice| list_items(&slice["endpoints"]));
    Ok(service["spec"]["type"] == "ExternalName"
        || endpoints.any(|one| one["conditions"]["ready"] != false))
}

async fn check_volumes(
    kube: &KubeClient,
    nodes: &[Node],
) -> Result<Vec<DoctorFinding>, StepFailure> {
    let warning =
        |message: String| DoctorFinding::new(CLUSTER, "volume", FindingState::Warning, message);
    let volumes = ClaimedVolumes::read(kube).await?;
    let orphans = volumes.find_orphans(nodes);
    let orphans = list_some(
        orphans
            .iter()
            .map(|(name, claim)| format!("{name} (claim {claim})")),
    );

    let attachments = kube
        .objects("/apis/storage.k8s.io/v1/volumeattachments")
        .await?
        .take_to_show();
    // An attachment that is older than its node was made for an earlier machine.
    let is_stale = |attachment: &&Json| {
        let made = attachment["metadata"]["creationTimestamp"]
            .as_str()
            .and_then(|time| time.parse().ok());
        let mut own = nodes
            .iter()
            .filter(|one| attachment["spec"]["nodeName"] == node::name(one));
        !own.any(|one| one.metadata.creation_timestamp.as_ref().map(|time| time.0) <= made)
    };
    let stale = attachments.iter().flatten().filter(is_stale);
    let stale = list_some(stale.filter_map(|one| one["metadata"]["name"].as_str()));

    let findings = [
        (!orphans.is_empty()).then(|| {
            warning(format!("no node can mount these PersistentVolumes: {orphans}"))
                .advise("bring their node back; or, to start without the data, delete the claim and then its pods")
        }),
        (!stale.is_empty()).then(|| {
            warning(format!("these VolumeAttachments are older than their node, or it is gone: {stale}"))
                .advise("if a volume is attached to a machine that is powered off: kubectl delete volumeattachment NAME")
        }),
    ];
    Ok(findings.into_iter().flatten().collect())
}

fn check_inventory(site: &ClusterSite, nodes: &[Node]) -> Option<DoctorFinding> {
    let hosts = site.inventory.hosts();
    let listed: BTreeSet<_> = hosts
        .iter()
        .filter_map(|host| node::find(site, nodes, host))
        .map(node::name)
        .collect();
    let unlisted = list_some(
        nodes
            .iter()
            .map(node::name)
            .filter(|name| !listed.contains(name)),
    );
    (!unlisted.is_empty()).then(|| {
        DoctorFinding::new(CLUSTER, "inventory", FindingState::Warning, format!("these nodes are not in the inventory: {unlisted}"))
            .advise("add them to it; if one is a replaced machine that came back, add it too, then: kopsrun remove-node NODE")
    })
}
