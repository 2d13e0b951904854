//! Decides where the new member's certificates come from: the machine, a backup set, or the etcd CA.

use super::facts::CertificateSource;
use kopsrun_cluster::machine::layout::KUBESPRAY_ETCD_CA;
use kopsrun_facts::certificate_order::{CertificateOrder, usual_directories};
use kopsrun_facts::certs::etcd_files::named_paths;
use kopsrun_facts::certs::etcd_member_certs::FileVerdict;
use kopsrun_facts::certs::shared_files::list_restored_keys;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::OperationError;
use std::collections::BTreeSet;

/// Chooses the source. If `may_overwrite` is true, unusable certificates on the machine count as
/// missing, whichever CA has signed them.
pub(super) fn choose_source(
    order: &CertificateOrder,
    may_overwrite: bool,
    state: &ClusterState,
) -> PlanResult<CertificateSource> {
    if named_paths(&order.template_settings).is_empty() {
        return Ok(CertificateSource::OnMachine);
    }

    let template = state.host(&order.template_host);
    let target = state.host(&order.target_host);
    let live = template.etcd_authorities(&order.template_settings);
    let unreachable = target.why_unreachable();
    let ca_path = locate_authority(order);
    if template.certificate_at(ca_path)?.is_none() {
        let text = format!("{} has no etcd CA certificate at {ca_path}", template.name);
        return Err(OperationError::new(text).into());
    }
    let live = live?;

    let mut on_machine = None;
    if unreachable?.is_none() {
        let verdicts =
            target.member_certificates(&order.target_settings, &BTreeSet::new(), live)?;
        on_machine = CertificateProblem::find(&verdicts);
        if on_machine.is_none() {
            return Ok(CertificateSource::OnMachine);
        }
    }

    // A backup that is missing or can't be read is no obstacle if the CA can issue certificates.
    let without_backup = match find_in_backup(order, state).attempt()? {
        Ok(set) => return Ok(CertificateSource::Backup(set)),
        Err(why) => why,
    };

    // Another member may have the CA's key, so the caller goes on after a failure here.
    let unissued = match state.issuing_obstacle(order).attempt()? {
        Ok(obstacle) => obstacle.map(str::to_owned),
        Err(why) => Some(why.message),
    };
    if unissued.is_none() {
        let may_write = match &on_machine {
            Some(wrong) if !may_overwrite && !wrong.absent => is_outdated(order, wrong, state)?,
            _ => true,
        };
        if may_write {
            return Ok(CertificateSource::New(order.template_host.clone()));
        }
    }

    let host = &order.target_host;
    let why = describe_missing(host, without_backup, on_machine, unissued);
    Ok(CertificateSource::Missing(why))
}

fn locate_authority(order: &CertificateOrder) -> &str {
    let path = order.template_settings.get("TRUSTED_CA_FILE");
    path.unwrap_or(KUBESPRAY_ETCD_CA)
}

/// Returns the name of the newest backup set of the host. Refuses if its certificates are unusable.
fn find_in_backup(order: &CertificateOrder, state: &ClusterState) -> PlanResult<String> {
    let host = &order.target_host;
    let newest = state.newest_archive(host)?;
    let name = &newest.set_name;
    if !newest.is_of_member {
        return Err(OperationError::new(format!(
            "{host} was a worker when {name} was taken, so an etcd member gets nothing from its archive"
        ))
        .into());
    }

    // A report doesn't have the set. The check against the live CAs below still applies to it.
    let set = newest.set.as_ref();
    if let Some(archive) = set.and_then(|set| set.manifest.member_archive(host)) {
        let template = state.host(&order.template_host);
        let written = usual_directories(&order.target_settings).into_iter();
        let written: Vec<_> = written.chain(named_paths(&order.target_settings)).collect();
        let keys = template.newer_files(list_restored_keys(archive, &written))?;
        keys.check_archive(archive)?;
    }

    match CertificateProblem::find(state.archived_certificates(order)?) {
        None => Ok(name.clone()),
        Some(wrong) => {
            Err(OperationError::new(format!("in backup set {name}, {}", wrong.why)).into())
        }
    }
}

/// Returns true if the `wrong` certificates on the machine are of this cluster, and new ones would
/// replace them all. Certificates of another CA must not be overwritten.
fn is_outdated(
    order: &CertificateOrder,
    wrong: &CertificateProblem,
    state: &ClusterState,
) -> PlanResult<bool> {
    let find_authority_key = |host: &str| -> PlanResult<Option<String>> {
        let authority = state.host(host).certificate_at(locate_authority(order))?;
        Ok(authority.map(|authority| authority.spki_sha256.clone()))
    };

    let written = state.paths_to_issue(order);
    let has_same_authority =
        find_authority_key(&order.target_host)? == find_authority_key(&order.template_host)?;
    let written = written?;
    Ok(has_same_authority && wrong.paths.iter().all(|path| written.contains(path)))
}

/// The reason why certificates can't be used.
struct CertificateProblem {
    why: String,
    paths: Vec<String>,
    /// True if some files are missing. An earlier run may have stopped while it installed them.
    absent: bool,
}

impl CertificateProblem {
    /// Returns `None` if all certificates can be used.
    fn find(verdicts: &[FileVerdict]) -> Option<Self> {
        let wrong = || verdicts.iter().filter(|verdict| !verdict.wrong.is_empty());
        let reasons: Vec<String> = wrong()
            .map(|verdict| format!("{}: {}", verdict.path, verdict.wrong.join(", ")))
            .collect();
        (!reasons.is_empty()).then(|| Self {
            why: reasons.join("; "),
            paths: wrong().map(|verdict| verdict.path.clone()).collect(),
            absent: wrong().any(|verdict| verdict.absent),
        })
    }
}

fn describe_missing(
    host: &str,
    why: OperationError,
    on_machine: Option<CertificateProblem>,
    unissued: Option<String>,
) -> OperationError {
    let unissued = unissued.map(|why| format!("; new ones can't be issued: {why}"));
    let mut failure = OperationError::new(format!(
        "there are no usable certificates for {host}: {}{}",
        why.message,
        unissued.as_deref().unwrap_or_default()
    ));
    failure.hints = why.hints;
    if unissued.is_some() {
        failure = failure.hint("kopsrun issues them if a healthy member has the CA's private key beside the CA's certificate");
    }
    let on_machine = on_machine.iter().filter(|wrong| !wrong.absent);
    on_machine
        .fold(failure, |failure, wrong| failure.hint(format!("on the machine: {}", wrong.why)))
        .hint(format!(
            "without a backup: issue certificates for {host} with the etcd CA, copy them to the machine, then run this command again"
        ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::certs::etcd_member_certs::LiveAuthorities;
    use kopsrun_facts::node::rewrite_settings::HostSubstitution;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    #[test]
    fn the_refusal_gives_the_reason_for_each_source() {
        let on_machine = CertificateProblem {
            why: "member.pem: it has another CA".to_owned(),
            paths: Vec::new(),
            absent: false,
        };

        let without_backup = OperationError::new("there is no set");
        let unissued = Some("node1 has no CA key".to_owned());
        let text = describe_missing("node3", without_backup, Some(on_machine), unissued).to_line();

        for reason in [
            "there is no set",
            "node1 has no CA key",
            "it has another CA",
        ] {
            assert!(text.contains(reason), "{text}");
        }
    }

    #[test]
    fn a_backup_set_with_an_expired_certificate_is_no_source() {
        let cluster = TestCluster::new();
        let order = CertificateOrder {
            template_host: "node1".to_owned(),
            template_settings: Default::default(),
            target_host: "node3".to_owned(),
            target_settings: Default::default(),
            names: HostSubstitution {
                from: Default::default(),
                to: Default::default(),
            },
        };
        let paths = LiveAuthorities::describe_paths(&order.template_settings);
        let newest = json!({ "set_name": "monday", "is_of_member": true });
        let verdicts = json!([{ "path": "peer.crt", "sans": [], "wrong": ["expired"] }]);

        let mut state = PlantedState::new(&cluster.cx);
        state.plant(
            &["hosts", "node1", "etcd_authorities", &paths],
            LiveAuthorities::default(),
        );
        state.plant_json(&["hosts", "node3", "newest_archive"], newest);
        state.plant_json(&["archived_certificates", &order.to_key()], verdicts);

        let text = state.refusal(|state| find_in_backup(&order, state));
        assert!(
            text.contains("in backup set monday, peer.crt: expired"),
            "{text}"
        );
    }
}
