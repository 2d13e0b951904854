//! Installs the new certificates on one node, and restarts the components that read them.

use crate::renew_certs::facts::CertificateLocation;
use crate::renew_certs::file_content::{certificate, replace_certificate};
use crate::renew_certs::processes;
use crate::renew_certs::renew_context::RenewContext;
use kopsrun_backup::find_certificates::BEFORE;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::machine::read_machine;
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use kopsrun_steps::reconfigure::{GateRule, Reconfigure};
use kopsrun_steps::{credentials, supervise};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The time limit for etcd to serve a new certificate. etcd needs no restart for that, because it
/// reads its certificate files for every connection.
const RELOAD_LIMIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(300);

/// The context of the step for one host.
struct NodeRenewal {
    renewal: Arc<RenewContext>,
    host: String,
}

pub(in crate::renew_certs) fn step(renewal: &Arc<RenewContext>, host: &str) -> SharedStep {
    let readers = match renewal.kubelet_target(host) {
        Some(_) => "the kubelet and other components",
        None => "control-plane components",
    };
    StepDefinition::new(&format!("renew-{host}"), check, run)
        .title(format!("Renew the certificates on {host}"))
        .sentence(format!(
            "back up the old files on {host}, install the new ones, restart {readers} that use them, and check health"
        ))
        .undo(undo)
        .bind_context(&Arc::new(NodeRenewal {
            renewal: Arc::clone(renewal),
            host: host.to_owned(),
        }))
}

async fn check(NodeRenewal { renewal, host }: &NodeRenewal) -> Result<StepCheck, OperationError> {
    if renewal.needs_kubelet_restart(host).await || renewal.unfinished_on(host).await?.is_some() {
        return Ok(StepCheck::Needed);
    }
    let files = count_of(renewal.places(host).count(), "file");
    let health = renewal.health.gate(&renewal.cx).await?;
    Ok(StepCheck::Done(format!("{files} renewed; {health}")))
}

async fn run(NodeRenewal { renewal, host }: &NodeRenewal) -> Result<(), OperationError> {
    let remote = &renewal.cx.site.host(host).await?;

    // Sign all certificates before writing any, so that a failure to sign changes nothing.
    let mut new = Vec::new();
    for (target, place) in renewal.places(host) {
        new.push((place, renewal.successor(target).await?));
    }
    renewal.health.gate(&renewal.cx).await?;
    renewal.health.require_lock(&renewal.cx).await?;
    renewal.cx.check_cancelled()?;

    let paths = renewal.paths(host);
    // `comes_later` means that etcd is down until more nodes have new certificates. No API server
    // can become healthy before that, so none is restarted or waited for.
    let mut restarts = Vec::new();
    if !renewal.health.comes_later() {
        restarts = processes::list_readers(&read_machine(remote).await?, &paths);
    }
    // A control plane that was already unhealthy for another reason is not waited for.
    let must_stabilise = !restarts.is_empty() && !renewal.unwell.contains(host);
    let reconfigure = Reconfigure {
        restarts,
        gate: GateRule::Repair,
        ..Reconfigure::new(&renewal.cx, host)
    };

    let change = async {
        for (place, new) in &new {
            install(renewal, remote, place, new).await?;
        }
        processes::restart_mounting_pods(&renewal.cx, remote, &paths).await?;
        renewal.restart_kubelet(host).await?;
        wait_for_etcd_ports(renewal, remote).await?;
        processes::prepare_restart(&renewal.cx, remote, &paths).await
    };
    reconfigure.run(change).await?;

    if !renewal.health.comes_later() {
        renewal.wait_for_control_plane(host).await?;
    }
    if must_stabilise {
        supervise::wait_until_stable(
            &renewal.cx.site,
            host,
            supervise::START_LIMIT,
            renewal.cx.wait(),
        )
        .await?;
    }
    renewal.health.gate(&renewal.cx).await.map(drop)
}

async fn wait_for_etcd_ports(
    renewal: &RenewContext,
    remote: &RemoteHost,
) -> Result<(), OperationError> {
    let host = &remote.name;
    // An inner `Err(url)` means that the wait continues. An outer `Err` ends it.
    let probe = || async { Ok(renewal.stale_endpoint(remote).await?.map_or(Ok(()), Err)) };
    let on_timeout = |url| {
        OperationError::new(format!(
            "{host}: {url} still serves the old certificate {} s after the new one was installed",
            RELOAD_LIMIT.as_secs()
        ))
        .hint("etcd reloads certificates for every connection: check that it uses the files in its configuration")
    };

    renewal
        .cx
        .wait()
        .uninterruptible()
        .until(
            "the new certificate to be served",
            PAUSE,
            RELOAD_LIMIT,
            probe,
            on_timeout,
        )
        .await
}

/// Installs the new certificate in one file by a rename, after saving the old file beside it.
async fn install(
    renewal: &RenewContext,
    remote: &RemoteHost,
    place: &CertificateLocation,
    new: &IssuedCertificate,
) -> Result<(), OperationError> {
    let content = renewal.content(place).await?;
    let current = certificate(content.expose());
    if current.as_ref() == Some(new) {
        return Ok(());
    }

    let has_same_identity = current.is_some_and(|current| current.identity == new.identity);
    let text = match replace_certificate(content.expose(), new).map(Secret::new) {
        Some(text) if has_same_identity => text,
        _ => {
            return Err(OperationError::new(format!(
                "{}: {} was changed by something else during this run",
                remote.name, place.path
            ))
            .hint(
                "find out what else renews certificates on this host, then run this command again",
            ));
        }
    };

    run_tag(renewal, &remote.name, "save", &[&place.path]).await?;
    let [mode, owner, group] = &place.rights;
    remote
        .write(&place.path, text.expose(), [mode, owner, group])
        .await?;
    Ok(())
}

fn saved_suffix(renewal: &RenewContext) -> String {
    format!("{BEFORE}{}", renewal.cx.run.id())
}

/// Runs the tasks with this tag in the step file for certificates. `save` copies each of the
/// `files` to a name with [`saved_suffix`], and `back` moves those copies back.
async fn run_tag(
    renewal: &RenewContext,
    host: &str,
    tag: &str,
    files: &[&str],
) -> Result<(), OperationError> {
    let variables = vars([
        ("certificate_files", json!(files)),
        ("certificate_saved_suffix", json!(saved_suffix(renewal))),
    ]);
    renewal
        .cx
        .step_file(credentials::STEP_FILE)
        .run(host, tag, variables)
        .await
}

/// Restores the old certificates, unless the new ones work. In that case the new ones are kept.
async fn undo(node_renewal: &NodeRenewal) -> Result<String, OperationError> {
    if let Ok(StepCheck::Done(_)) = check(node_renewal).await {
        return Ok("the new certificates work and are kept".to_owned());
    }

    let NodeRenewal { renewal, host } = node_renewal;
    let remote = &renewal.cx.site.host(host).await?;
    let mut files = Vec::new();
    for (_, place) in renewal.places(host) {
        // Restore only the files that this renewal has written.
        let content = renewal.content(place).await?;
        if !certificate(content.expose()).is_some_and(|issued| renewal.is_new(&issued)) {
            continue;
        }
        let saved = format!("{}{}", place.path, saved_suffix(renewal));
        if remote.stat(&saved).await?.is_some_and(|file| file.size > 0) {
            files.push(place.path.as_str());
        }
    }
    if files.is_empty() {
        return Ok("nothing to undo".to_owned());
    }

    run_tag(renewal, host, "back", &files).await?;
    // Nothing is restarted: a process that has loaded a new certificate can keep it, since it is
    // valid. Nor could such a process be found, because the restored files have their old
    // modification times.
    Ok(format!(
        "old certificates restored in {}",
        count_of(files.len(), "file")
    ))
}
