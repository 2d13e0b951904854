//! Finds files and objects that still depend on the retiring keys, and that kopsrun doesn't change.

use super::RotationGoal;
use super::context::RotateContext;
use super::phase::{KeySuccession, TrustPhase};
use jiff::Timestamp;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::NETWORK_DIRECTORIES;
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_facts::certs::key_dependents::{ACCOUNT_TOKEN, RetiringKey, find_dependency};
use kopsrun_facts::certs::rotation::KeyPurpose;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::groups;
use kopsrun_step_engine::wording::list_some;

fn list_retiring_keys(changes: &[KeySuccession<'_>]) -> Vec<RetiringKey> {
    let keys = changes.iter().filter_map(|change| {
        let name = change.key.purposes.first()?.describe();
        let article = if change.is_back { "the new" } else { "the old" };
        Some(RetiringKey {
            retiring: change.retiring().clone(),
            successor: change.successor().clone(),
            name: name.replacen("the", article, 1),
        })
    });
    keys.collect()
}

impl RotateContext {
    /// Returns a sentence for each file of the host that depends on a retiring key or stays valid.
    /// The flag is true if the host's pod network depends on that file.
    pub(super) fn list_host_dependents(&self, host: &HostCredentials) -> Vec<(bool, String)> {
        let state = self.state();
        let changes = self.list_changes(&state);
        let mut dependents = Vec::new();

        for change in &changes {
            for leaf in change.list_outdated(
                TrustPhase::Sign,
                &host.files,
                self.identify_host(&host.name),
            ) {
                dependents.extend(
                    leaf.key
                        .err()
                        .map(|why| (false, format!("{} keeps its certificate, {why}", leaf.path))),
                );
            }
            if let Some((path, _)) = host
                .find_by_flag(ComponentKind::ApiServer, "oidc-ca-file")
                .filter(|(_, file)| file.trusts(change.retiring()))
            {
                dependents.push((false, format!("--oidc-ca-file is {path}, so the identity provider needs a certificate from the CA that stays")));
            }
        }

        if let Some((path, _)) = host.find_by_flag(ComponentKind::ApiServer, "token-auth-file") {
            dependents.push((false, format!("STAYS VALID: every token in {path}")));
        }

        let keys = list_retiring_keys(&changes);
        for (path, file) in &host.foreign {
            let dependency = find_dependency(file.found.bytes.expose(), &keys);
            dependents.extend(dependency.map(|(is_credential, text)| {
                (
                    is_credential
                        && NETWORK_DIRECTORIES
                            .iter()
                            .any(|directory| path.starts_with(directory)),
                    format!("{path} {text}"),
                )
            }));
        }
        dependents
    }

    /// Returns a note for each object that depends on a retiring key or may stay valid. The notes
    /// contain only names, never the content of an object.
    pub(super) fn list_cluster_dependents(&self, state: &ClusterState) -> PlanResult<Vec<String>> {
        let rotation = self.state();
        let is_commit = self.options.goal == RotationGoal::Commit;
        let objects = state.credential_objects(&list_retiring_keys(&self.list_changes(&rotation)));
        let requests = if is_commit {
            state.signed_requests()
        } else {
            Ok(&[][..])
        };
        let stale_tokens = self.find_stale_token_use(state);

        let is_recent = |created: Option<Timestamp>| {
            is_commit && created.is_some_and(|created| created >= rotation.record.began)
        };
        let mut notes = Vec::new();
        let mut recent = Vec::new();
        for object in objects? {
            let name = &object.name;
            if let Some(text) = &object.dependency {
                notes.push(format!("the {} {name} {text}", object.kind));
            }
            if object.secret_type == ACCOUNT_TOKEN && is_recent(object.created) {
                recent.push(format!("the token Secret {name}"));
            }
        }

        for request in requests? {
            if is_recent(request.created) {
                let name = &request.name;
                recent.push(format!("the certificate {name} for {}", request.user));
            }
        }
        notes.extend(
            recent
                .iter()
                .map(|what| format!("issued during the rotation, so it may stay valid: {what}")),
        );
        notes.extend(stale_tokens?);
        Ok(notes)
    }

    /// Returns a note if the service account key is rotated, and the metrics of an API server show
    /// that pods use stale tokens.
    fn find_stale_token_use(&self, state: &ClusterState) -> PlanResult<Option<String>> {
        let rotation = self.state();
        if rotation
            .record
            .find_key(KeyPurpose::ServiceAccount)
            .is_none()
        {
            return Ok(None);
        }

        // This is only advice, so an API server without metrics is left out.
        let all = groups::control_plane_hosts(&self.cx.site);
        let answers = collect_all(
            all.iter()
                .map(|host| state.host(host).has_seen_stale_tokens().attempt()),
        )?;
        let hosts: Vec<_> = all
            .iter()
            .zip(answers)
            .filter(|(_, answer)| matches!(answer, Ok(true)))
            .map(|(host, _)| host)
            .collect();

        Ok((!hosts.is_empty()).then(|| {
            format!(
                "some pods never read their token again, and need a restart: an audit log on {} names them under authentication.k8s.io/stale-token",
                list_some(&hosts)
            )
        }))
    }
}
