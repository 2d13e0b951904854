//! Reads what a checkout will do from its variables: its defaults, with the inventory over them.

use super::{KubesprayCheckout, UPGRADE, find_file};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_runner::PlayVariables;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::variables::{Variable, VariableType};

/// The tasks with which releases up to 2.29 choose their first control-plane node.
const FIRST_BY_NAME: &[&str] =
    &["roles/kubernetes/control-plane/tasks/define-first-kube-control.yml"];

/// The variables of a checkout's upgrade to one version.
pub struct KubespraySettings {
    variables: PlayVariables,
    /// True if `first_kube_control_plane` is the first Node by name, whatever the inventory says.
    pub is_first_by_name: bool,
}

impl KubesprayCheckout {
    /// Loads the playbook that upgrades to `version`.
    pub fn read_settings<'a>(
        &self,
        version: ReleaseVersion,
        state: &'a ClusterState,
    ) -> PlanResult<&'a KubespraySettings> {
        let checkout = self.clone();
        let key = [
            "kubespray_settings",
            &self.0.to_string_lossy(),
            &version.to_string(),
        ];
        state.read_input(&key, move |reader| {
            let request = checkout.prepare_request(&reader.site, UPGRADE, version)?;
            let variables = PlayVariables::load(request, &checkout.require_file(UPGRADE)?);
            Ok(KubespraySettings {
                variables: variables.map_err(|error| checkout.describe_faults(&error))?,
                is_first_by_name: find_file(&checkout.0, FIRST_BY_NAME).is_some(),
            })
        })
    }
}

impl KubespraySettings {
    /// Returns the value for a host, or `None` if neither the checkout nor the inventory has one.
    pub fn get<T: VariableType>(
        &self,
        host: &str,
        variable: Variable<T>,
    ) -> Result<Option<T>, OperationError> {
        let value =
            self.variables
                .render(host, variable.name())
                .map_err(|fault| {
                    OperationError::new(format!(
                "{host}: kubespray's variable {variable} can't be rendered: {}",
                fault.message
            ))
            .hint("check that the release in `kubespray_dir` supports this version of Kubernetes")
            .hint(format!("or set `{variable}` in the inventory, without facts"))
                })?;
        variable.parse(value.map(|value| value.to_json()))
    }

    /// Returns true if the switch is on for a host.
    pub fn is_on(&self, host: &str, switch: Variable<bool>) -> Result<bool, OperationError> {
        Ok(self.get(host, switch)? == Some(true))
    }
}
