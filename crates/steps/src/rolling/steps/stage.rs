//! Stages a change on the machines before they go out of service.
//!
//! The step stages the first [`HOSTS_AT_ONCE`] machines, so missing software is found before any
//! change. The others are staged while the nodes before them are changed. With thousands of
//! machines, the first node would otherwise wait for minutes.

use crate::rolling::{RollingContext, RollingTarget};
use kopsrun_step_engine::fan_out::HOSTS_AT_ONCE;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The hosts that the step has left for later.
#[derive(Default)]
pub(in crate::rolling) struct LateStaging {
    /// The hosts of each change, by its step suffix.
    unstaged: Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// Held during a staging, so that no host is staged twice at once.
    turn: tokio::sync::Mutex<()>,
}

impl LateStaging {
    fn lock_unstaged(&self) -> MutexGuard<'_, BTreeMap<String, BTreeSet<String>>> {
        self.unstaged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct FirstStaging {
    rollout: Arc<RollingContext>,
    hosts: Vec<String>,
    later: BTreeSet<String>,
}

/// Builds the step. `hosts` are those of the waves, in their order.
pub fn step(rollout: &Arc<RollingContext>, what: &str, mut hosts: Vec<String>) -> SharedStep {
    let later: BTreeSet<_> = hosts.drain(hosts.len().min(HOSTS_AT_ONCE)..).collect();
    let step = StepDefinition::once(&format!("stage{}", rollout.step_suffix), run);
    let step = if later.is_empty() {
        step.title(format!("Stage {what} on the selected machines"))
            .sentence(format!(
                "put {what} on all selected machines; nothing is installed yet"
            ))
    } else {
        step.title(format!(
            "Stage {what} on the first {HOSTS_AT_ONCE} machines"
        ))
        .sentence(format!(
            "nothing is installed yet; each of the other machines gets {what} before its drain"
        ))
    };

    step.bind_context(&Arc::new(FirstStaging {
        rollout: Arc::clone(rollout),
        hosts,
        later,
    }))
}

async fn run(staging: &FirstStaging) -> Result<String, OperationError> {
    let rollout = &*staging.rollout;
    let late = &rollout.progress.staging;
    late.lock_unstaged()
        .insert(rollout.step_suffix.clone(), staging.later.clone());

    let is_first = |host: &str| !staging.later.contains(host);
    rollout.wait_for_package_managers(is_first).await?;
    rollout.change.stage_cluster(rollout).await?;
    rollout.change.stage_hosts(rollout, &staging.hosts).await?;
    Ok("staged and checked".to_owned())
}

impl RollingContext {
    fn list_unstaged(&self, targets: &[RollingTarget]) -> Vec<String> {
        let all = self.progress.staging.lock_unstaged();
        let unstaged = all.get(&self.step_suffix);
        let hosts = targets.iter().map(|target| &target.host);
        hosts
            .filter(|host| unstaged.is_some_and(|unstaged| unstaged.contains(*host)))
            .cloned()
            .collect()
    }

    /// Stages those of `targets` that are not staged yet.
    pub(super) async fn stage_targets(
        &self,
        targets: &[RollingTarget],
    ) -> Result<(), OperationError> {
        if self.list_unstaged(targets).is_empty() {
            return Ok(());
        }
        let late = &self.progress.staging;
        let _turn = late.turn.lock().await;
        let hosts = self.list_unstaged(targets);

        self.wait_for_package_managers(|host| hosts.iter().any(|own| own == host))
            .await?;
        self.change.stage_hosts(self, &hosts).await?;
        if let Some(unstaged) = late.lock_unstaged().get_mut(&self.step_suffix) {
            unstaged.retain(|host| !hosts.contains(host));
        }
        Ok(())
    }

    /// Awaits `changes`, and meanwhile stages `targets` in their order. A failure ends only this
    /// staging: [`Self::stage_targets`] tries again, and reports it, when the node's turn comes.
    pub(super) async fn stage_beside<T>(
        &self,
        targets: &[RollingTarget],
        changes: impl Future<Output = T>,
    ) -> T {
        let has_ended = Cell::new(false);
        let change = async {
            let result = changes.await;
            has_ended.set(true);
            result
        };
        let stage = async {
            for group in targets.chunks(HOSTS_AT_ONCE) {
                if has_ended.get() || self.stage_targets(group).await.is_err() {
                    break;
                }
            }
        };

        // Let both finish, so that no package manager is killed.
        tokio::join!(change, stage).0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rolling::findings_for_tests::{make_rollout, make_target};
    use crate::rolling::{ChangeResult, NodeChange};
    use kopsrun_step_engine::test_cluster::TestCluster;

    /// A change that records its stagings. That of `w150` fails.
    #[derive(Default)]
    struct RecordedChange(Mutex<Vec<String>>);

    impl NodeChange for RecordedChange {
        fn stage_hosts<'a>(
            &'a self,
            _: &'a RollingContext,
            hosts: &'a [String],
        ) -> ChangeResult<'a, ()> {
            Box::pin(async {
                if hosts.contains(&"w150".to_owned()) {
                    return Err(OperationError::new("w150: the disk is full"));
                }
                self.0.lock().expect("a lock").extend_from_slice(hosts);
                Ok(())
            })
        }

        fn is_applied<'a>(
            &'a self,
            _: &'a RollingContext,
            _: &'a RollingTarget,
        ) -> ChangeResult<'a, bool> {
            unreachable!("a staging checks nothing")
        }

        fn apply<'a>(
            &'a self,
            _: &'a RollingContext,
            _: &'a RollingTarget,
        ) -> ChangeResult<'a, ()> {
            unreachable!("a staging applies nothing")
        }
    }

    #[tokio::test]
    async fn each_host_is_staged_once_and_a_failure_is_reported_at_its_turn() {
        let cluster = TestCluster::new();
        let change = Arc::new(RecordedChange::default());
        let rollout = make_rollout(&cluster, "patch", "", Arc::clone(&change) as _);
        let hosts: Vec<_> = (0..200).map(|number| format!("w{number}")).collect();
        let targets: Vec<_> = hosts
            .iter()
            .map(|host| make_target(&cluster, host))
            .collect();
        let list_staged = || change.0.lock().expect("a lock").clone();

        let first = step(&rollout, "it", hosts.clone());
        first.run().await.expect("staged");
        assert_eq!(list_staged(), hosts[..64]);

        rollout
            .stage_beside(&targets, tokio::task::yield_now())
            .await;
        assert_eq!(list_staged(), hosts[..128]);

        assert_eq!(rollout.stage_targets(&targets[100..150]).await, Ok(()));
        assert_eq!(list_staged(), hosts[..150]);
        assert!(rollout.stage_targets(&targets[150..151]).await.is_err());
    }
}
