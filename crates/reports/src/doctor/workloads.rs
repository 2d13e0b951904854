//! Finds problems that keep applications from running, or from coming back after a drain.

use super::FindingSeverity::{Bad, Fine, Warning};
use super::{ClusterCheckup, DoctorFinding, FindingCheck};
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::kube::{Node, is_unreachable};
use kopsrun_facts::{controllers, node};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{quote_value, suggest_command};
use kopsrun_step_engine::wording::list_some;
use kopsrun_steps::waiting_taint::{WAITING_TAINT, is_waiting};
use std::collections::BTreeSet;

impl ClusterCheckup<'_> {
    /// Checks workloads, webhooks, volumes, and the components of each node.
    pub(super) fn check_applications(&self) -> PlanResult<Vec<DoctorFinding>> {
        let state = self.state;
        let nodes = state.nodes()?;
        let of_hosts = self.check_components(nodes);
        let of_objects = collect_all([
            check_pods(state),
            check_drain_marks(nodes, state),
            check_webhooks(state),
            check_api_services(state),
            check_volumes(nodes, state),
            check_copy_settings(state),
        ]);

        let mut findings = of_hosts?;
        match of_objects.attempt()? {
            Ok(of_objects) => findings.extend(of_objects.concat()),
            Err(why) => {
                let message = format!("not checked: {why}");
                findings.push(FindingCheck::Workloads.on_cluster(Warning, message));
            }
        }
        findings.extend(check_inventory(self.site, nodes, state));
        Ok(findings)
    }
}

fn check_pods(state: &ClusterState) -> PlanResult<Vec<DoctorFinding>> {
    let mut findings = Vec::new();
    for program in state.stalled_controllers_now()? {
        let failure = controllers::describe_stalled(program);
        findings.push(FindingCheck::Controller.fail_cluster(failure));
    }
    for line in shorten_list(state.workload_survey()?.short.clone()) {
        let finding = FindingCheck::Workloads.on_cluster(Warning, line);
        findings
            .push(finding.advise("see why: kubectl get events -A --field-selector type=Warning"));
    }

    if findings.is_empty() {
        findings.push(FindingCheck::Workloads.on_cluster(Fine, "all have their pods Ready"));
    }
    Ok(findings)
}

/// Finds the extra pods and the taints of a run that is at work, or was killed.
fn check_drain_marks(nodes: &[Node], state: &ClusterState) -> PlanResult<Vec<DoctorFinding>> {
    let again = "if no run is at work, run the interrupted command again; or";
    let warning = |message: String| FindingCheck::Workloads.on_cluster(Warning, message);
    let mut findings = Vec::new();

    let pods = list_some(&state.workload_survey()?.detached);
    if !pods.is_empty() {
        let finding = warning(format!(
            "a drain has taken these pods from their ReplicaSets: {pods}"
        ));
        let advice = suggest_command(
            format!("{again}, for each of their nodes"),
            "kopsrun node uncordon NODE",
        );
        findings.push(finding.advise(advice));
    }

    let waiting = list_some(nodes.iter().filter(|one| is_waiting(one)).map(node::name));
    if !waiting.is_empty() {
        let finding = warning(format!(
            "these nodes have the taint of a rollout: {waiting}"
        ));
        findings.push(finding.advise(format!(
            "{again}: kubectl taint nodes --all {WAITING_TAINT}-"
        )));
    }
    Ok(findings)
}

/// Finds unavailable webhooks whose failure policy rejects all requests that they cover.
fn check_webhooks(state: &ClusterState) -> PlanResult<Vec<DoctorFinding>> {
    let mut findings = Vec::new();
    let services = state.webhook_services()?.iter();
    for dead in services.filter(|service| !service.has_backend) {
        let message = format!(
            "the webhook {} rejects all requests that it covers: its Service {} has no Ready pod",
            dead.webhook, dead.service
        );
        let advice = format!(
            "repair its pods; if its application is gone: kubectl delete {} {}",
            quote_value(&format!("{}webhookconfiguration", dead.kind)),
            quote_value(&dead.webhook)
        );
        findings.push(
            FindingCheck::Webhook
                .on_cluster(Bad, message)
                .advise(advice),
        );
    }

    // A pod may be Ready and not answer. Only a request shows that.
    if findings.is_empty()
        && let Some(why) = state.webhook_call_failure()?
    {
        let message = format!("no pod can be created: {why}");
        findings.push(FindingCheck::Webhook.on_cluster(Bad, message).advise(
            "repair the pods of this webhook, or the network between them and the API servers",
        ));
    }
    Ok(findings)
}

/// Finds unavailable aggregated APIs. While one doesn't answer, no namespace can be deleted, and
/// Helm and the garbage collector fail.
fn check_api_services(state: &ClusterState) -> PlanResult<Vec<DoctorFinding>> {
    let findings = state.unavailable_apis()?.iter().map(|api| {
        let name = &api.name;
        let reason = api.reason.as_deref().unwrap_or("no reason given");
        let message = format!(
            "the APIService {name} is not available ({reason}), so no namespace can be deleted"
        );
        FindingCheck::Api
            .on_cluster(Warning, message)
            .advise(format!(
                "repair its pods; if its application is gone: kubectl delete apiservice {}",
                quote_value(name)
            ))
    });
    Ok(findings.collect())
}

fn check_volumes(nodes: &[Node], state: &ClusterState) -> PlanResult<Vec<DoctorFinding>> {
    let warning = |message: String| FindingCheck::Volume.on_cluster(Warning, message);
    let attachments = state.attachment_ages();
    let mut findings = Vec::new();

    let orphans = state.volumes()?.find_orphans(nodes).into_iter();
    let orphans = list_some(orphans.map(|(name, claim)| format!("{name} (claim {claim})")));
    if !orphans.is_empty() {
        findings.push(
            warning(format!("no node can mount these PersistentVolumes: {orphans}"))
                .advise("bring their node back; or, to start without the data, delete the claim and then its pods"),
        );
    }

    let stale = attachments?.iter().filter(|one| one.is_stale(nodes));
    let stale = list_some(stale.map(|one| &one.name));
    if !stale.is_empty() {
        findings.push(
            warning(format!("these VolumeAttachments are older than their node, or it is gone: {stale}"))
                .advise("if a volume is attached to a machine that is powered off: kubectl delete volumeattachment NAME"),
        );
    }
    Ok(findings)
}

/// Finds rules for the copies of data that are wrong, or that have no effect.
fn check_copy_settings(state: &ClusterState) -> PlanResult<Vec<DoctorFinding>> {
    let data = match state.data_copies().attempt()? {
        Ok(data) => data,
        Err(why) => return Ok(vec![FindingCheck::Copies.fail_cluster(why)]),
    };
    let findings = data.unused_settings.iter().map(|message| {
        let finding = FindingCheck::Copies.on_cluster(Warning, message);
        finding.advise("correct the name in the inventory, or remove it")
    });
    Ok(findings.collect())
}

/// Returns the nodes that belong to no host of the inventory.
pub(super) fn list_unlisted<'a>(
    site: &ClusterSite,
    nodes: &'a [Node],
    state: &ClusterState,
) -> Vec<&'a Node> {
    let hosts = site.inventory.hosts();
    let listed: BTreeSet<_> = hosts
        .iter()
        .filter_map(|host| state.find_node(site, nodes, host))
        .map(node::name)
        .collect();
    let is_unlisted = |one: &&Node| !listed.contains(node::name(one));
    nodes.iter().filter(is_unlisted).collect()
}

fn check_inventory(
    site: &ClusterSite,
    nodes: &[Node],
    state: &ClusterState,
) -> Option<DoctorFinding> {
    let mut unlisted = list_unlisted(site, nodes, state);
    // A node that has stopped reporting has a finding of its own, with the advice that fits it.
    unlisted.retain(|one| !is_unreachable(one));
    let unlisted = list_some(unlisted.into_iter().map(node::name));
    (!unlisted.is_empty()).then(|| {
        FindingCheck::Inventory
            .on_cluster(
                Warning,
                format!("these nodes are not in the inventory: {unlisted}"),
            )
            .advise(suggest_command(
                "add them to it; if one is a replaced machine that came back, add it too, then",
                "kopsrun remove-node NODE",
            ))
    })
}
