//! Gives empty machines the packages with which the cluster was created. Copied binaries alone
//! could never be upgraded.

use super::choose_template::has_packages;
use super::join_context::parse_template_version;
use crate::create::{self, prepare::MachinePreparation};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::RunContext;
use kopsrun_step_engine::variables;
use std::sync::Arc;

/// Plans the installation of the packages, or returns `None` if no host gets them. `version` is
/// that of the template node, so that its binaries match the packages.
pub(super) fn decide(
    cx: &RunContext,
    new_hosts: &[String],
    version: &str,
    state: &ClusterState,
) -> PlanResult<Option<Arc<MachinePreparation>>> {
    let mut hosts = Vec::new();
    for host in new_hosts {
        let provisioner = cx.site.variable(host, variables::PROVISIONER)?;
        if provisioner.is_none_or(|name| name == "kubeadm") && !has_packages(&cx.site, host)? {
            hosts.push(host.clone());
        }
    }
    if hosts.is_empty() {
        return Ok(None);
    }

    let version = parse_template_version(version)?;
    create::prepare_machines(cx, &ClusterSpec::read(&cx.site)?, &hosts, version, state).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn packages_need_the_version_of_the_template_node() {
        let cluster = TestCluster::new();
        let hosts = ["node7".to_owned()];

        let text = PlantedState::new(&cluster.cx)
            .refusal(|state| decide(&cluster.cx, &hosts, "devel", state).map(drop));

        assert!(
            text.contains("the template node reports the invalid kubelet version 'devel'"),
            "{text}"
        );
    }
}
