//! One node gets its new certificates, and what reads them starts again.

use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::vars;
use crate::engine::{SharedStep, StepCheck, StepFailure};
use crate::facts::machine::read_machine;
use crate::ops::renew_certs::collect_facts::{certificate, replace_certificate};
use crate::ops::renew_certs::facts::CertificateLocation;
use crate::ops::renew_certs::processes;
use crate::ops::renew_certs::renew_context::RenewContext;
use crate::steps::reconfigure::{GateRule, Reconfigure};
use crate::steps::{credentials, supervise};
use crate::wording::count_of;
use kopsrun_backup::find_certificates::BEFORE;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_safe_types::secret::Secret;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// How long etcd may take to show a new certificate: it reads its files for every connection.
const SHOWN: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(300);

type NodeRenewal = (Arc<RenewContext>, String);

pub(in crate::ops::renew_certs) fn step(renewal: &Arc<RenewContext>, host: &str) -> SharedStep {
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
        .bind_context(&Arc::new((Arc::clone(renewal), host.to_owned())))
}

async fn check((renewal, host): &NodeRenewal) -> Result<StepCheck, StepFailure> {
    if renewal.needs_kubelet_restart(host).await || renewal.unfinished_on(host).await?.is_some() {
        return Ok(StepCheck::Needed);
    }
    let files = count_of(renewal.places(host).count(), "file");
    let health = renewal.health.gate(&renewal.cx).await?;
    Ok(StepCheck::Done(format!("{files} renewed; {health}")))
}

async fn run((renewal, host): &NodeRenewal) -> Result<(), StepFailure> {
    let remote = renewal.remote(host)?;
    // All of them before the first is written: what can't be signed changes nothing.
    let mut new = Vec::new();
    for (target, place) in renewal.places(host) {
        new.push((place, renewal.successor(target).await?));
    }
    renewal.health.gate(&renewal.cx).await?;
    renewal.cx.check_cancelled()?;
    let paths = renewal.paths(host);
    // Without etcd no API server comes back, so none is waited for.
    let mut restarts = Vec::new();
    if !renewal.health.comes_later() {
        restarts = processes::list_readers(&read_machine(remote).await?, &paths);
    }
    let has_restarts = !restarts.is_empty() && !renewal.unwell.contains(host);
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
    if has_restarts {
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
) -> Result<(), StepFailure> {
    let host = &remote.name;
    let look = || async { Ok(renewal.stale_endpoint(remote).await?.map_or(Ok(()), Err)) };
    let late = |url| {
        StepFailure::new(format!(
            "{host}: {url} still serves the old certificate {} s after the new one was installed",
            SHOWN.as_secs()
        ))
        .hint("etcd reloads certificates for every connection: check that it uses the files in its configuration")
    };
    renewal
        .cx
        .wait()
        .uninterruptible()
        .until(
            "the new certificate to be served",
            (PAUSE, SHOWN),
            look,
            late,
        )
        .await
}

/// One file: the old one is kept beside, the new one takes its place by a rename.
async fn install(
    renewal: &RenewContext,
    remote: &RemoteHost,
    place: &CertificateLocation,
    new: &IssuedCertificate,
) -> Result<(), StepFailure> {
    let content = renewal.content(place).await?;
    let there = certificate(content.expose());
    if there.as_ref() == Some(new) {
        return Ok(());
    }
    let of_it = there.is_some_and(|there| there.identity == new.identity);
    let text = replace_certificate(content.expose(), new).map(Secret::new);
    let (true, Some(text)) = (of_it, text) else {
        return Err(StepFailure::new(format!(
            "{}: {} was changed by something else during this run",
            remote.name, place.path
        ))
        .hint("find out what else renews certificates on this host, then run this command again"));
    };
    run_tag(renewal, &remote.name, "save", &[&place.path]).await?;
    let [mode, owner, group] = &place.rights;
    remote
        .write(&place.path, text.expose(), [mode, owner, group], false)
        .await?;
    Ok(())
}

fn saved_suffix(renewal: &RenewContext) -> String {
    format!("{BEFORE}{}", renewal.cx.run.id())
}

async fn run_tag(
    renewal: &RenewContext,
    host: &str,
    tag: &str,
    files: &[&str],
) -> Result<(), StepFailure> {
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

/// Old certificates come back, unless the new ones serve: those stay.
async fn undo(node_renewal: &NodeRenewal) -> Result<String, StepFailure> {
    if let Ok(StepCheck::Done(_)) = check(node_renewal).await {
        return Ok("the new certificates work and are kept".to_owned());
    }
    let (renewal, host) = node_renewal;
    let remote = renewal.remote(host)?;
    let mut files = Vec::new();
    for (_, place) in renewal.places(host) {
        // Only what this renewal has written.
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
    // Files have the times that they had, so whoever has read the new ones meanwhile doesn't show: those that were
    // ended for them have read a certificate that is good too.
    Ok(format!(
        "old certificates restored in {}",
        count_of(files.len(), "file")
    ))
}
