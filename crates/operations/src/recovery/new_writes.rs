//! The rule that keeps a resumed recovery from discarding what etcd has written since it began.

use crate::recover_etcd::select_survivor::LogEnd;
use crate::restore_etcd::decide::find_earlier_intent;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use std::collections::BTreeMap;

/// Refuses if a log has grown between `then` and `now`, or may have. The log of `survivor` does not
/// count, because its data is kept. `set` is the backup set to restore.
pub(super) fn check_log_ends(
    then: &BTreeMap<String, LogEnd>,
    now: &BTreeMap<String, Result<LogEnd, OperationError>>,
    survivor: Option<&str>,
    set: &str,
    state: &ClusterState,
) -> PlanResult<()> {
    let mut readable = Vec::new();
    for (host, end) in now {
        match end {
            _ if Some(host.as_str()) == survivor => {}
            Ok(end) => readable.push((host, end)),
            Err(why) if then.contains_key(host) => {
                let why = format!(
                    "{host} may have newer etcd data than when this run began, and they can't be read: {why}"
                );
                let hint = suggest_command(
                    "try again, or see what a new recovery would keep",
                    "kopsrun recover --plan",
                );
                return Err(OperationError::new(why).hint(hint).into());
            }
            // The host was already unreadable when the run began, and the operator accepted that.
            Err(_) => {}
        }
    }

    // Ignore the data that an interrupted restore of this set has written itself.
    let begun = find_earlier_intent(state)?.filter(|begun| begun.set == set);
    let restored = begun.map(|begun| begun.cluster_id());
    for (host, end) in readable {
        let has_grown = then
            .get(host)
            .is_none_or(|before| before.cluster != end.cluster || before.index < end.index);
        if has_grown && Some(end.cluster) != restored {
            let why =
                format!("this run can't be resumed: {host} has newer etcd data than when it began");
            let hint = suggest_command(
                "see what a new recovery would keep",
                "kopsrun recover --plan",
            );
            return Err(OperationError::new(why).hint(hint).into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore_etcd::facts::RestoreIntent;
    use kopsrun_journal::RunSummary;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn a_log_that_has_grown_or_has_become_unreadable_stops_a_resumed_run() {
        let cluster = TestCluster::new();
        let mut planted = PlantedState::new(&cluster.cx);
        let no_restore: Option<(RunSummary, RestoreIntent)> = None;
        planted.plant(&["restore_intent", "unfinished"], no_restore);

        let end_at = |index| LogEnd { cluster: 1, index };
        let then = BTreeMap::from([("node1".to_owned(), end_at(10))]);
        let grown = BTreeMap::from([("node1".to_owned(), Ok(end_at(11)))]);
        let unread = BTreeMap::from([("node1".to_owned(), Err(OperationError::new("no disk")))]);

        let refusal = planted.refusal(|state| check_log_ends(&then, &grown, None, "", state));
        assert!(refusal.contains("node1 has newer etcd data"), "{refusal}");
        let refusal = planted.refusal(|state| check_log_ends(&then, &unread, None, "", state));
        assert!(refusal.contains("node1 may have newer"), "{refusal}");

        planted.result(|state| check_log_ends(&then, &grown, Some("node1"), "", state));
        planted.result(|state| check_log_ends(&BTreeMap::new(), &unread, None, "", state));
    }
}
