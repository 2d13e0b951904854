//! Compares the data of another etcd cluster on the new member's machine with the running one. After
//! a recovery, the running cluster may be the outdated side. No I/O.

use super::facts::MembershipFacts;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_facts::etcd::inspect_member_machine::{DataDirState, MachineState};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::{OperationError, PlanImpact};

/// Returns the LOST note for such data, or `None` if the machine has none. Refuses if it is newer,
/// unless the operator `discards` it.
pub(super) fn describe_foreign_data(
    facts: &MembershipFacts,
    kind: EtcdClusterKind,
    discards: bool,
    state: &ClusterState,
) -> PlanResult<Option<String>> {
    let MachineState::Reachable {
        data: DataDirState::Of(identity),
        ..
    } = facts.machine
    else {
        return Ok(None);
    };
    if identity.cluster == facts.view.cluster_id {
        return Ok(None);
    }

    let host = &facts.target.host;
    let read_revision = || -> PlanResult<Option<i64>> {
        let Some(member) = state.host(host).member_host(kind)? else {
            return Ok(None);
        };
        let stored = state.host(host).stored_database(&member)?.as_ref();
        Ok(stored.ok().map(|stored| stored.revision))
    };
    let own = read_revision().attempt()?.unwrap_or_default();
    Ok(Some(compare(host, own, facts.view.revision(), discards)?))
}

fn compare(
    host: &str,
    own: Option<i64>,
    running: i64,
    discards: bool,
) -> Result<String, OperationError> {
    let data = match own {
        None => "of unknown age".to_owned(),
        Some(own) if own <= running => format!("up to revision {own}"),
        Some(own) if discards => format!("which are NEWER: up to revision {own}"),
        Some(own) => {
            let why = format!(
                "{host} has NEWER data than the running etcd: revision {own} of another etcd cluster, against {running}"
            );
            let keep = "to keep the newer data, stop the running members, then";
            return Err(OperationError::new(why)
                .hint(suggest_command(keep, "kopsrun recover --from").value(host))
                .hint(suggest_options("to give it up, add", "--discard-data")));
        }
    };
    Ok(PlanImpact::Lost.describe(format!(
        "the writes of another etcd cluster on {host}, {data}. The running one has revision {running}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_data_is_discarded_only_by_name() {
        let refusal = compare("n1", Some(1_000), 50, false).expect_err("a refusal");
        assert!(refusal.hints[0].ends_with("recover --from n1"), "{refusal}");

        for (own, text) in [
            (Some(1_000), "NEWER"),
            (Some(7), "revision 7"),
            (None, "unknown"),
        ] {
            let note = compare("n1", own, 50, true).expect("a note");
            assert!(note.starts_with("LOST: ") && note.contains(text), "{note}");
        }
    }
}
