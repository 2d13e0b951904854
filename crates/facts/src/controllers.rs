//! Checks that a scheduler and a controller manager are working. Without them, no evicted pod is
//! replaced.

use crate::settings::items;
use futures::future::try_join_all;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_step_engine::hint::{OperatorHint, quote_value, suggest_command};
use kopsrun_step_engine::{OperationError, WaitControl};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The names of the two programs, which are also the names of their Leases in `kube-system`.
pub const LEASES: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
/// The time to allow for a change of leader. A leader renews its Lease every two seconds, and
/// another instance takes over after fifteen.
pub const TAKEOVER_LIMIT: Duration = Duration::from_secs(20);
/// The time to allow for the pod of a test Deployment. After a restart, a new leader has to be
/// elected and to fill its caches before it creates a pod.
pub const PROOF_LIMIT: Duration = Duration::from_secs(120);
const RENEWED_WITHIN: SignedDuration = SignedDuration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(500);

/// Returns the programs whose Lease is not renewed within `limit`. A program that runs without
/// leader election has no Lease, and is never returned.
///
/// # Errors
/// The Leases can't be read, or the operator stops the run.
pub async fn find_stalled(
    kube: &KubeClient,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<Vec<&'static str>, OperationError> {
    let mut stalled = read_renewals(kube).await?;
    stalled.retain(|_, renewed| Timestamp::now().duration_since(*renewed).abs() > RENEWED_WITHIN);

    // The local clock may be wrong, so any change of the renewal time also counts as a renewal.
    let mut wait = wait.begin("a leader");
    while !stalled.is_empty() && wait.duration() < limit {
        let names: Vec<_> = stalled.keys().copied().collect();
        wait.pause(PAUSE, &names.join(", ")).await?;
        let now = read_renewals(kube).await?;
        stalled.retain(|name, renewed| now.get(name) == Some(renewed));
    }
    Ok(stalled.into_keys().collect())
}

/// Runs [`find_stalled`] for a report: it waits only as long as a leader needs to renew its Lease
/// twice.
///
/// # Errors
/// The Leases can't be read.
pub async fn find_stalled_now(kube: &KubeClient) -> Result<Vec<&'static str>, OperationError> {
    find_stalled(kube, Duration::from_secs(5), WaitControl::SILENT).await
}

async fn read_renewals(
    kube: &KubeClient,
) -> Result<BTreeMap<&'static str, Timestamp>, OperationError> {
    let renewals = LEASES.map(|name| kube.lease_renewal("kube-system", name));
    let by_program = LEASES.into_iter().zip(try_join_all(renewals).await?);
    Ok(by_program
        .filter_map(|(name, renewed)| Some((name, renewed?)))
        .collect())
}

/// Waits until the scheduler and the controller manager each have a leader.
///
/// # Errors
/// One of them has no leader within `limit`, or that can't be checked.
pub async fn require_leaders(
    kube: &KubeClient,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    match find_stalled(kube, limit, wait).await?.first() {
        Some(program) => Err(describe_stalled(program)),
        None => Ok(()),
    }
}

/// Creates a Deployment, waits until the controllers have created its pod, and deletes it.
///
/// A Lease shows only that a process runs, not that its controllers are enabled. The pod fits no
/// node, so nothing is pulled or started.
///
/// # Errors
/// No controller acts within `limit`.
pub async fn prove_deployments(
    kube: &KubeClient,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    const ALL: &str = "/apis/apps/v1/namespaces/kube-system/deployments";
    const NAME: &str = "kopsrun-controller-probe";

    let path = format!("{ALL}/{NAME}");
    let delete = async || {
        let options = json!({ "propagationPolicy": "Background" });
        match kube
            .send(
                "delete the test Deployment",
                Method::DELETE,
                &path,
                &options,
            )
            .await
        {
            Err(error) if error.code() != 404 => Err(error),
            _ => Ok(()),
        }
    };
    // A run that was killed may have left its test Deployment behind.
    delete().await?;

    // A unique label keeps the Deployment from adopting the ReplicaSet of an earlier test.
    let labels =
        json!({ "kopsrun.io/controller-probe": Timestamp::now().as_millisecond().to_string() });
    let deployment = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": { "name": NAME },
        "spec": {
            "selector": { "matchLabels": labels },
            "template": { "metadata": { "labels": labels }, "spec": describe_unschedulable_pod(&labels) },
        },
    });
    match kube
        .send("create a test Deployment", Method::POST, ALL, &deployment)
        .await
    {
        // That says nothing about the controllers.
        Err(error) if error.is_rejected_by_policy() => return Ok(()),
        Err(error) if error.code() != 409 => return Err(error.into()),
        _ => {}
    }

    let probe = async || {
        let status = kube.object(&path).await?.unwrap_or_default()["status"].take();
        Ok(if has_been_acted_on(&status) {
            Ok(())
        } else {
            Err(String::new())
        })
    };
    let on_timeout = |_| {
        OperationError::new(format!("a test Deployment got no pod within {} s, so no pod would be replaced", limit.as_secs()))
            .hint("check the flag `controllers` of kube-controller-manager: a list without `*` turns all others off")
    };
    let proof = wait
        .until(
            "the pod of a test Deployment",
            PAUSE,
            limit,
            probe,
            on_timeout,
        )
        .await;
    delete().await?;
    proof
}

/// Returns the spec of a pod that the strictest Pod Security level admits, and that fits only nodes
/// with the labels in `selector`.
pub fn describe_unschedulable_pod(selector: &Json) -> Json {
    json!({
        "nodeSelector": selector,
        "automountServiceAccountToken": false,
        "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
        "containers": [{
            "name": "probe",
            "image": "registry.k8s.io/pause:3.10",
            "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
        }],
    })
}

/// Returns whether the Deployment has its pod, or admission has rejected the controllers' attempt
/// to create it. A rejection counts because the API server of a trial start can't reach webhooks.
fn has_been_acted_on(status: &Json) -> bool {
    let is_rejected = |condition: &Json| {
        condition["type"] == "ReplicaFailure" || condition["reason"] == "ReplicaSetCreateError"
    };
    status["replicas"].as_u64() > Some(0) || items(&status["conditions"]).any(is_rejected)
}

pub fn describe_stalled(program: &str) -> OperationError {
    OperationError::new(format!(
        "no {program} is at work, so no pod is replaced: nobody renews its Lease"
    ))
    .hint(advise_start(program))
}

pub fn advise_start(program: &str) -> OperatorHint {
    suggest_command("if it was only stopped", "kopsrun recover").followed_by(advise_log(program))
}

pub fn advise_log(program: &str) -> String {
    format!(
        "if it is disabled or fails, look on the control-plane nodes: systemctl status {} (for a static pod: crictl logs)",
        quote_value(program)
    )
}
