//! The tool that installs a node's software, as the host variable `provisioner` names it.

use crate::kubespray::KubesprayCheckout;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeProvisioner {
    /// kopsrun installs the binaries and the settings itself.
    Binaries,
    /// kubeadm sets up the node, from packages or binaries.
    Kubeadm,
    /// The operator's checkout of kubespray, used unchanged.
    Kubespray(KubesprayCheckout),
    /// The path of the operator's own playbook, which has the same parts as kopsrun's.
    Own(String),
}

impl NodeProvisioner {
    /// Returns the provisioner that the inventory names for this host, or `None` if it names none.
    /// `choices` is the hint that lists the valid values.
    pub fn for_host(
        site: &ClusterSite,
        host: &str,
        choices: &str,
        state: &ClusterState,
    ) -> PlanResult<Option<Self>> {
        let setting = site
            .variable(host, variables::PROVISIONER)?
            .unwrap_or_default();
        Ok(Some(match setting.as_str() {
            "" => return Ok(None),
            "binaries" => Self::Binaries,
            "kubeadm" => Self::Kubeadm,
            "kubespray" => Self::Kubespray(KubesprayCheckout::for_host(site, host, state)?),
            path if path.starts_with('/') => Self::Own(path.to_owned()),
            other => {
                let why = format!("{host}: unknown provisioner '{other}'");
                return Err(OperationError::new(why).hint(choices).into());
            }
        }))
    }
}
