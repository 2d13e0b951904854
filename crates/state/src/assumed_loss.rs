//! Lets a plan see the cluster as it would be after the loss of one machine.

use super::{ClusterState, PlanResult};
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_step_engine::OperationError;

/// A machine that is assumed to be dead, with an empty one at its address.
#[derive(Clone)]
pub struct AssumedLoss {
    /// The name in the inventory.
    pub host: String,
    /// The name in Kubernetes, or `None` if the host is no node.
    pub node: Option<String>,
}

impl ClusterState {
    /// Calls `plan` as if the machine were lost: its host presents an unconfirmed key, so nothing
    /// can be read there. Its etcd members are down, and its pods are gone. Its files are not looked
    /// for in backup sets, because the caller can still read them live. All other facts stay.
    pub fn assume_lost<T>(&self, machine: AssumedLoss, plan: impl FnOnce() -> T) -> T {
        let before = self.lost_machine.replace(Some(machine));
        let result = plan();
        self.lost_machine.replace(before);
        result
    }

    /// Returns true if the plan runs under [`Self::assume_lost`] for this host.
    pub(super) fn is_lost_host(&self, host: &str) -> bool {
        let lost = self.lost_machine.borrow();
        lost.as_ref().is_some_and(|lost| lost.host == host)
    }

    pub(super) fn is_lost_node(&self, node: &str) -> bool {
        let lost = self.lost_machine.borrow();
        lost.as_ref().and_then(|lost| lost.node.as_deref()) == Some(node)
    }

    pub(super) fn refuse_lost_host(&self, host: &str) -> Result<(), OperationError> {
        if self.is_lost_host(host) {
            return Err(OperationError::new(format!("{host} is assumed to be lost")));
        }
        Ok(())
    }

    /// Returns `fact`, or what `remove_host` leaves of it if a machine is lost. `key` names the fact.
    pub(super) fn hide_lost_host<'a, T: 'static>(
        &'a self,
        key: &str,
        fact: &'a T,
        remove_host: impl FnOnce(&str) -> T,
    ) -> PlanResult<&'a T> {
        let Some(lost) = self.lost_machine.borrow().clone() else {
            return Ok(fact);
        };
        let without = remove_host(&lost.host);
        self.read_input(&["without_host", key, &lost.host], move |_| Ok(without))
    }

    /// Returns `view` of the etcd cluster `kind`, without the member of a lost machine.
    pub(super) fn hide_lost_member<'a>(
        &'a self,
        kind: EtcdClusterKind,
        view: &'a ClusterView,
    ) -> PlanResult<&'a ClusterView> {
        let key = format!("etcd {kind:?}");
        self.hide_lost_host(&key, view, |lost| view.without_hosts(&[lost]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PlantedState;

    #[test]
    fn a_machine_is_lost_only_within_the_assumption() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let mut planted = PlantedState::new(&cluster.cx);
        let describe = |state: &ClusterState| -> PlanResult<(bool, bool, usize)> {
            let is_reachable =
                |host| Ok::<_, crate::PlanStop>(state.host(host).why_unreachable()?.is_none());
            let voters = state.etcd()?.voters().healthy;
            Ok((is_reachable("node1")?, is_reachable("node2")?, voters))
        };
        let lost = AssumedLoss {
            host: "node1".to_owned(),
            node: None,
        };

        let within = planted.result(|state| state.assume_lost(lost.clone(), || describe(state)));

        assert_eq!(within, (false, true, 2));
        assert_eq!(planted.result(describe), (true, true, 3));
    }
}
