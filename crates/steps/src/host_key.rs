//! Confirms the host key of a machine that is new at its address. The key is stored once an
//! option, the inventory or the operator confirms it.

use futures::future::join_all;
use kopsrun_connection::HostKey;
use kopsrun_facts::addresses;
use kopsrun_facts::host_key::{UntrustedKey, is_key_rejected, scan};
use kopsrun_journal::{EventSink, MessageLevel, PlannedStep, RunEvent};
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::hint::suggest_options;
use kopsrun_step_engine::variables::KOPSRUN_HOST_KEY;
use kopsrun_step_engine::{OperationError, PlanPart, RunContext};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

const COMPARE: &str =
    "compare it on the machine's console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub";

/// The file of a plan's run record that holds its [`UnconfirmedKey`].
const FILE: &str = "host-key.json";

/// The new host key that the command line confirms.
#[derive(Debug, Clone, Default)]
pub enum KeyConsent {
    #[default]
    None,
    /// Any key, with `--accept-new-host-key`.
    AnyKey,
    /// The key with this fingerprint, with `--host-key`.
    Fingerprint(String),
}

/// A host key that nobody has confirmed. Only a run that just shows a plan continues with one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UnconfirmedKey {
    host: String,
    /// The fingerprint and algorithm of the key that the machine presents. Empty if the machine is
    /// only assumed.
    presented: String,
    /// The fingerprint and algorithm of each of the host's keys in `known_hosts`.
    known: Vec<String>,
}

impl UnconfirmedKey {
    /// Refuses a revoked key, which nobody can confirm.
    fn new(host: &str, key: &UntrustedKey) -> Result<Self, OperationError> {
        if key.is_revoked {
            return Err(OperationError::new(format!(
                "{host} presents a revoked host key: {}",
                key.fingerprint
            ))
            .hint("don't connect: generate new host keys on the machine's console"));
        }
        Ok(Self {
            host: host.to_owned(),
            presented: format!("{} {}", key.fingerprint, key.algorithm)
                .trim()
                .to_owned(),
            known: key.known.clone(),
        })
    }

    /// Writes the key into the run record. The web page reads it there, so that it needn't parse
    /// the fingerprint out of messages.
    fn write_to_record(&self, cx: &RunContext) -> Result<(), OperationError> {
        let text = serde_json::to_vec(self).unwrap_or_default();
        cx.run.write_file(FILE, &text).map_err(|error| {
            OperationError::new(format!("cannot write {FILE} to the run record: {error}"))
        })
    }

    /// Reads the key from the run record of a plan. Returns `None` if the record has no such key.
    pub fn from_record(dir: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(dir.join(FILE)).ok()?).ok()
    }

    /// Returns one line for each known key and for the new key, aligned for comparison.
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

    /// Returns the first step of a plan that is only shown. A real run asks before it plans.
    pub fn plan_part(&self) -> PlanPart {
        let host = &self.host;
        let mut notes = if self.presented.is_empty() {
            vec![format!(
                "no machine answers at the address of {host} yet: this plan holds once a new one does"
            )]
        } else {
            self.fingerprints()
        };
        notes.push(format!(
            "{host} is not inspected yet: the plan assumes a new, empty machine"
        ));

        let title = format!("Confirm the host key of {host}");
        let step = PlannedStep {
            id: "confirm-host-key".to_owned(),
            sentence:
                "compare the new host key with the one on the machine's console, then store it"
                    .to_owned(),
            title,
            done: false,
            point_of_no_return: false,
            tolerance: None,
            hosts: Vec::new(),
        };
        PlanPart {
            notes,
            planned: vec![step],
            ..PlanPart::default()
        }
    }

    fn refusal(&self) -> OperationError {
        let host = &self.host;
        let failure = OperationError::new(format!("{host}: its host key is not confirmed"));
        self.fingerprints()
            .into_iter()
            .fold(failure, OperationError::hint)
            .hint(COMPARE)
            .hint(suggest_options("if it is the new machine", "--accept-new-host-key").value(&host))
    }
}

/// Has the host key of the new machine of `host` confirmed, and learns its address in the cluster.
/// An unreachable machine is no error here.
///
/// # Errors
/// The host key is revoked, isn't the one that `consent` names, or the operator doesn't confirm it.
pub async fn prepare(
    cx: &RunContext,
    host: &str,
    consent: &KeyConsent,
) -> Result<(), OperationError> {
    let consent = &match (consent, cx.site.variable(host, KOPSRUN_HOST_KEY)?) {
        (KeyConsent::None, Some(listed)) => KeyConsent::Fingerprint(listed),
        _ => consent.clone(),
    };

    // Pin the key: neither a known key nor a lax policy may admit another machine, now or on a
    // reconnect.
    if let KeyConsent::Fingerprint(fingerprint) = consent {
        confirm(cx, host, &scan(&cx.site, host).await?, consent).await?;
        let target = (cx.site.target)(host)?;
        cx.site.pool.pin_host_key(&target, fingerprint).await;
    }

    // A plan asks no question. It shows the key, which `decide` reads.
    let is_only_shown = cx.mode.plan_only && matches!(consent, KeyConsent::None);
    if is_key_rejected(&cx.site, host).await && !is_only_shown {
        confirm(cx, host, &scan(&cx.site, host).await?, consent).await?;
    }
    addresses::observe(&cx.site, Some(host)).await;
    Ok(())
}

/// Returns the host key if it is still unconfirmed after [`prepare`]. That happens only when a plan
/// is shown. The machine can't be read then.
pub fn decide(
    cx: &RunContext,
    host: &str,
    state: &ClusterState,
) -> PlanResult<Option<UnconfirmedKey>> {
    let Some(key) = state.host(host).untrusted_key()? else {
        return Ok(None);
    };

    let key = UnconfirmedKey::new(host, key)?;
    // A real run gets here only if the key has changed again since `prepare`.
    if !cx.mode.plan_only {
        return Err(key.refusal().into());
    }
    if !cx.is_preview() && !key.presented.is_empty() {
        let shown = key.clone();
        state.read_input(&["shown_host_key", host], move |reader| {
            shown.write_to_record(reader.require_run()?)
        })?;
    }
    Ok(Some(key))
}

/// Stores the new host keys that `fingerprint` or the inventory confirms, for an operation that
/// doesn't know yet which of `hosts` have new machines. Unreachable hosts are no error here.
///
/// # Errors
/// A confirmed key is revoked, or no host presents the key with `fingerprint`.
pub async fn store_confirmed_keys(
    cx: &RunContext,
    hosts: &[String],
    fingerprint: Option<&str>,
) -> Result<(), OperationError> {
    let mut listed = BTreeMap::new();
    for host in hosts {
        let key = cx.site.variable(host, KOPSRUN_HOST_KEY)?;
        if key.is_some() || fingerprint.is_some() {
            listed.insert(host, key);
        }
    }
    let scans = listed
        .keys()
        .map(async |host| scan(&cx.site, host).await.ok());
    let presented = join_all(scans).await;

    // A fingerprint confirms one machine, also if cloned machines share the key.
    let mut unused = fingerprint;
    for ((host, listed), scanned) in listed.iter().zip(presented) {
        let Some(scanned) = scanned else { continue };
        let fingerprint = &scanned.fingerprint;
        let is_given = unused.take_if(|given| given == fingerprint).is_some();
        if is_given || listed.as_ref() == Some(fingerprint) {
            let consent = KeyConsent::Fingerprint(fingerprint.clone());
            confirm(cx, host, &scanned, &consent).await?;
        }
    }

    match unused {
        Some(given) => Err(OperationError::new(format!(
            "no etcd or control-plane host presents the host key {given}"
        ))
        .hint(COMPARE)),
        None => Ok(()),
    }
}

/// Writes the first unconfirmed key of `hosts` into the run record, so that the web page can ask
/// for it. Hosts that don't answer and revoked keys are skipped, because nobody can confirm them.
///
/// # Errors
/// The run record can't be written.
pub async fn record_unconfirmed_key(
    cx: &RunContext,
    hosts: &[String],
) -> Result<(), OperationError> {
    // The plan has already waited for the dead hosts.
    let site = cx.site.for_report();
    let reads = hosts.iter().map(async |host| {
        let key = UntrustedKey::read(&site, host).await.ok()??;
        UnconfirmedKey::new(host, &key).ok()
    });
    let first = join_all(reads).await.into_iter().flatten().next();
    first.map_or(Ok(()), |key| key.write_to_record(cx))
}

/// Stores the scanned key if it is new and confirmed.
async fn confirm(
    cx: &RunContext,
    host: &str,
    scanned: &HostKey,
    consent: &KeyConsent,
) -> Result<(), OperationError> {
    if let KeyConsent::Fingerprint(confirmed) = consent
        && *confirmed != scanned.fingerprint
    {
        return Err(OperationError::new(format!(
            "{host} presents a different host key than the confirmed one"
        ))
        .hint(format!("confirmed host key: {confirmed}"))
        .hint(format!("presented host key: {}", scanned.fingerprint))
        .hint(COMPARE));
    }

    let Some(key) = UntrustedKey::from_scan(scanned) else {
        return Ok(());
    };
    let key = UnconfirmedKey::new(host, &key)?;

    let by = if cx.site.variable(host, KOPSRUN_HOST_KEY)?.as_ref() == Some(&scanned.fingerprint) {
        "the inventory (kopsrun_host_key)"
    } else if let KeyConsent::Fingerprint(_) = consent {
        "--host-key"
    } else if let KeyConsent::AnyKey = consent {
        "--accept-new-host-key"
    } else {
        let question = format!("Is the machine at {} the new {host}?", scanned.name);
        let details = [key.fingerprints(), vec![COMPARE.to_owned()]].concat();
        if !cx.site.confirm(question, details).await {
            return Err(key.refusal());
        }
        "the operator"
    };

    kopsrun_connection::replace_known_host(&(cx.site.target)(host)?, scanned)?;
    let confirmed = format!(
        "new host key {} confirmed by {by}, and stored in known_hosts",
        key.presented
    );
    let replaced = key
        .known
        .iter()
        .map(|old| (MessageLevel::Debug, format!("previous key: {old}")));
    for (level, text) in std::iter::once((MessageLevel::Info, confirmed)).chain(replaced) {
        let host = Some(host.to_owned());
        cx.emit(RunEvent::Note { level, text, host });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn a_run_refuses_a_key_that_nobody_has_confirmed() {
        let cluster = TestCluster::new();
        let key = UntrustedKey {
            fingerprint: "SHA256:new".to_owned(),
            algorithm: "ssh-ed25519".to_owned(),
            known: vec!["SHA256:old ssh-ed25519".to_owned()],
            is_revoked: false,
        };
        let mut state = PlantedState::new(&cluster.cx);
        state.plant(&["hosts", "node4", "untrusted_key"], Some(key));

        let text = state.refusal(|state| decide(&cluster.cx, "node4", state));

        for part in [
            "node4: its host key is not confirmed",
            "SHA256:old",
            "SHA256:new",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}
