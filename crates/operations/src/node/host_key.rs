//! The host key of a machine that is new at its address. It is stored once an option, the inventory or the operator confirms it.

use crate::engine::StepFailure;
use crate::engine::cluster_site::{ClusterSite, LinkFailure};
use crate::engine::driver::PlanPart;
use kopsrun_cluster::RemoteHost;
use kopsrun_connection::{HostKeyVerdict, LinkError};
use kopsrun_journal::{EventSink, MessageLevel, PlannedStep, RecordedRun, RunEvent};

const COMPARE: &str =
    "compare it on the machine's console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub";

/// A key that nobody has confirmed. Only a run that shows a plan gets this far with one.
#[derive(Debug, Clone)]
pub(crate) struct UnconfirmedKey {
    host: String,
    /// Algorithm and fingerprint.
    presented: String,
    /// The same for the keys in `known_hosts`.
    known: Vec<String>,
}

impl UnconfirmedKey {
    /// One below the other, so that they can be compared.
    fn fingerprints(&self) -> Vec<String> {
        let known = self
            .known
            .iter()
            .map(|key| format!("known host key: {key}"));
        let mut lines: Vec<String> = known.collect();
        if lines.is_empty() {
            lines.push("known host key: none".to_owned());
        }
        lines.push(format!("new host key:   {}", self.presented));
        lines
    }

    /// The first step of a plan. A real run has asked before it plans.
    pub(crate) fn plan_part(&self) -> PlanPart {
        let host = &self.host;
        let mut notes = self.fingerprints();
        notes.push(format!(
            "{host} is not inspected until its host key is confirmed"
        ));
        let title = format!("Confirm the host key of {host}");
        let step = PlannedStep {
            id: "confirm-host-key".to_owned(),
            sentence: title.clone(),
            title,
            done: false,
            point_of_no_return: false,
            tolerance: None,
        };
        PlanPart {
            notes,
            planned: vec![step],
            ..PlanPart::default()
        }
    }

    fn refusal(&self) -> StepFailure {
        let host = &self.host;
        let failure = StepFailure::new(format!("{host}: its host key is not confirmed"));
        (self.fingerprints().into_iter())
            .fold(failure, StepFailure::hint)
            .hint(COMPARE)
            .hint(format!(
                "if it is the new machine: --accept-new-host-key {host}"
            ))
    }
}

/// Connects to the new machine of `host`. `accepts`: `--accept-new-host-key` names it.
///
/// # Errors
/// Its key is revoked, or the operator doesn't confirm it.
pub(crate) async fn enter(
    site: &ClusterSite,
    run: &RecordedRun,
    host: &str,
    accepts: bool,
) -> Result<(Result<RemoteHost, LinkFailure>, Option<UnconfirmedKey>), StepFailure> {
    let entered = site.host(host).await;
    let is_about_key = |error: &LinkError| {
        matches!(
            error,
            LinkError::HostKeyChanged { .. } | LinkError::UnknownHostKey { .. }
        )
    };
    if !matches!(&entered, Err(LinkFailure::Link(error)) if is_about_key(error)) {
        return Ok((entered, None));
    }
    Ok(match confirm(site, run, host, accepts).await? {
        None => (site.host(host).await, None),
        unconfirmed => (entered, unconfirmed),
    })
}

async fn confirm(
    site: &ClusterSite,
    run: &RecordedRun,
    host: &str,
    accepts: bool,
) -> Result<Option<UnconfirmedKey>, StepFailure> {
    let target = (site.target)(host)?;
    let scanned = kopsrun_connection::scan_host_key(&target, &site.pool).await?;
    let known = match &scanned.verdict {
        HostKeyVerdict::Known => return Ok(None),
        HostKeyVerdict::Revoked => {
            return Err(StepFailure::new(format!(
                "{host} presents a revoked host key: {}",
                scanned.fingerprint
            ))
            .hint("don't connect: generate new host keys on the machine's console"));
        }
        HostKeyVerdict::Unknown => Vec::new(),
        HostKeyVerdict::Changed(known) => (known.iter())
            .map(|key| format!("{} {}", key.fingerprint, key.algorithm))
            .collect(),
    };
    let key = UnconfirmedKey {
        host: host.to_owned(),
        presented: format!("{} {}", scanned.fingerprint, scanned.algorithm),
        known,
    };
    let pinned = (site.variable)(host, "kopsrun_host_key");
    let by = if accepts {
        "--accept-new-host-key"
    } else if pinned.as_deref() == Some(scanned.fingerprint.as_str()) {
        "the inventory (kopsrun_host_key)"
    } else if run.meta().only_plans() {
        return Ok(Some(key));
    } else {
        let question = format!("Is the machine at {} the new {host}?", scanned.name);
        let details = [key.fingerprints(), vec![COMPARE.to_owned()]].concat();
        if !site.confirm(question, details).await {
            return Err(key.refusal());
        }
        "the operator"
    };
    kopsrun_connection::replace_known_host(&target, &scanned)?;
    let replaced = key.known.iter().map(|old| format!("; previous key: {old}"));
    run.emit(RunEvent::Note {
        level: MessageLevel::Info,
        text: format!(
            "new host key {} confirmed by {by}{}",
            key.presented,
            replaced.collect::<String>()
        ),
        host: Some(host.to_owned()),
    });
    Ok(None)
}
