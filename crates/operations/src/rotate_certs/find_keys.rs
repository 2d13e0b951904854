//! Finds the keys of a cluster among those that its hosts use.

use kopsrun_backup::HostRoles;
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_facts::certs::host_keys::list_host_keys;
use kopsrun_facts::certs::rotation::{KeyPurpose, RotatedKey};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;

/// Refuses if the CA of Kubernetes or etcd that one of these hosts uses has expired.
pub(crate) fn refuse_expired_authority(
    site: &ClusterSite,
    hosts: &[String],
    state: &ClusterState,
) -> PlanResult<()> {
    let roles = site.roles();
    let servers = hosts.iter().filter(|host| !roles(host).is_worker());
    // A host that can't be read is left out, because it must not stop a recovery.
    let servers = collect_all(servers.map(|host| state.host(host).authority_expiries().attempt()))?;

    for authority in servers.into_iter().flatten().flatten() {
        if authority.purpose != KeyPurpose::FrontProxy && authority.not_after <= state.now() {
            let day = authority.not_after.strftime("%F");
            let failure = OperationError::new(format!("{} expired on {day}", authority.name));
            return Err(failure
                .hint(suggest_command(
                    "renew it first",
                    "kopsrun certs renew --ca",
                ))
                .into());
        }
    }
    Ok(())
}

/// Returns the keys that have a purpose for which `is_wanted` is true. A key with several purposes
/// is rotated for all of them.
///
/// # Errors
/// A wanted key can't be identified on one of these control-plane and etcd hosts.
pub(super) fn find_keys(
    servers: &[&HostCredentials],
    roles: impl Fn(&str) -> HostRoles,
    is_wanted: impl Fn(KeyPurpose) -> bool,
) -> Result<Vec<RotatedKey>, OperationError> {
    let mut keys: Vec<RotatedKey> = Vec::new();
    for host in servers {
        let name = &host.name;
        for (purpose, result) in list_host_keys(host, roles(name)) {
            match result {
                Ok(key) => match keys
                    .iter_mut()
                    .find(|known| known.old.has_same_key(&key.old))
                {
                    Some(known) => {
                        known.purposes.insert(purpose);
                        known.trust_paths.extend(key.trust_paths);
                    }
                    None => keys.push(key),
                },
                Err(why) if is_wanted(purpose) => {
                    let failure = OperationError::new(format!(
                        "{name}: {} can't be found: {why}",
                        purpose.describe()
                    ));
                    return Err(failure.hint("to leave it as it is, name the others with --only"));
                }
                Err(_) => {}
            }
        }
    }

    keys.retain(|key| key.purposes.iter().any(|purpose| is_wanted(*purpose)));
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::certs::host_keys::AuthorityExpiry;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn an_expired_ca_is_refused_unless_it_is_the_front_proxy_ca() {
        let cluster = TestCluster::new();
        let site = &cluster.cx.site;
        let mut state = PlantedState::new(&cluster.cx);
        for (host, purpose) in [
            ("node1", KeyPurpose::FrontProxy),
            ("node2", KeyPurpose::Etcd),
        ] {
            let expiry = AuthorityExpiry {
                purpose,
                name: purpose.describe().to_owned(),
                not_after: jiff::Timestamp::UNIX_EPOCH,
            };
            state.plant(&["hosts", host, "authority_expiries"], vec![expiry]);
        }

        let hosts = ["node1", "node2"].map(str::to_owned);
        state.result(|state| refuse_expired_authority(site, &hosts[..1], state));
        let text = state.refusal(|state| refuse_expired_authority(site, &hosts, state));
        assert!(text.contains("the etcd CA expired on 1970-01-01"), "{text}");
    }
}
