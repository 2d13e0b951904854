//! What installs the software of a node: the variable `provisioner` of its host.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::variables;
use crate::steps::kubespray::KubesprayCheckout;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeProvisioner {
    /// Programs and settings that kopsrun brings itself.
    Binaries,
    /// Packages or programs, and what kubeadm does with them.
    Kubeadm,
    /// The operator's checkout of kubespray, as it is.
    Kubespray(KubesprayCheckout),
    /// A playbook of the operator's with the same parts as ours.
    Own(String),
}

impl NodeProvisioner {
    /// The one that the inventory names for this host, if any. `choices` tells a person what may stand there.
    pub(crate) fn for_host(
        site: &ClusterSite,
        host: &str,
        choices: &str,
    ) -> Result<Option<Self>, StepFailure> {
        let setting = site
            .variable(host, variables::PROVISIONER)?
            .unwrap_or_default();
        Ok(Some(match setting.as_str() {
            "" => return Ok(None),
            "binaries" => Self::Binaries,
            "kubeadm" => Self::Kubeadm,
            "kubespray" => Self::Kubespray(KubesprayCheckout::for_host(site, host)?),
            path if path.starts_with('/') => Self::Own(path.to_owned()),
            other => {
                let why = format!("{host}: unknown provisioner '{other}'");
                return Err(StepFailure::new(why).hint(choices));
            }
        }))
    }
}
