//! Checks that etcd has nothing in plain text that the API servers or the inventory encrypt.

use super::FindingSeverity::Warning;
use super::{ClusterCheckup, DoctorFinding, FindingCheck};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::suggest_command;

impl ClusterCheckup<'_> {
    pub(super) fn check_encryption(&self) -> PlanResult<Vec<DoctorFinding>> {
        // A report has no keys. Other checks name a lost quorum, and hosts that can't be read.
        let etcd = self.overview.etcd.as_ref();
        if self.site.recording.is_some() || etcd.is_none_or(|etcd| etcd.view.stale) {
            return Ok(Vec::new());
        }
        let mut hosts = groups::control_plane_hosts(self.site);
        hosts.retain(|host| self.hosts.has_root(host));

        let spec = ClusterSpec::read(self.site);
        let is_declared = spec.is_ok_and(|spec| spec.encrypts_secrets == Some(true));
        let checked = find_gap(&hosts, is_declared, self.state).attempt()?;
        let finding = checked.unwrap_or_else(|why| {
            let message = format!("the encryption of Secrets was not checked: {why}");
            Some(FindingCheck::Secrets.on_cluster(Warning, message))
        });
        Ok(finding.into_iter().collect())
    }
}

/// Returns `None` if all objects are encrypted that are meant to be. `is_declared` is true if
/// the inventory turns the encryption on.
fn find_gap(
    hosts: &[String],
    is_declared: bool,
    state: &ClusterState,
) -> PlanResult<Option<DoctorFinding>> {
    let mut nodes = state.encryption_of(hosts)?;
    nodes.retain(|node| node.has_api_server);
    let is_on = nodes.iter().any(|node| node.encrypts_secrets());
    if nodes.is_empty() {
        return Ok(None);
    }

    let advice = if nodes.iter().any(|node| node.uses_kms()) {
        "write them all again, as for Secrets: kubectl get secrets -A -o json | kubectl replace -f -".into()
    } else if is_on || !is_declared {
        suggest_command("encrypt them all", "kopsrun secrets rotate")
    } else {
        suggest_command("turn the encryption on", "kopsrun apply")
    };
    let gap = if is_on || is_declared {
        state.encryption_gap(&nodes)?
    } else {
        state.describe_plain_values(&nodes)?
    };
    Ok(gap.map(|gap| {
        FindingCheck::Secrets
            .on_cluster(Warning, gap)
            .advise(advice)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets_status::tests::{INVENTORY, plant_values};
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn plain_values_are_found_behind_api_servers_that_encrypt() {
        let cluster = TestCluster::with_inventory(INVENTORY);
        let hosts = groups::control_plane_hosts(&cluster.cx.site);
        let find = |prefix, resource, is_plain| {
            let mut state = PlantedState::new(&cluster.cx);
            plant_values(&mut state, prefix, resource, is_plain);
            state.result(|state| find_gap(&hosts, false, state))
        };

        assert_eq!(find("/own/secrets/", "secrets", false), None);
        let finding = find("/own/secrets/", "secrets", true).expect("a finding");
        assert_eq!(finding.message, "etcd has Secrets in plain text");
        assert!(finding.advice[0].ends_with_command("secrets rotate"));

        let finding = find("/own/", "configmaps", true).expect("a finding");
        assert_eq!(finding.message, "etcd has configmaps in plain text");
    }
}
