//! Tells a namespace that a restore has made from one that somebody else has made. Anyone who may
//! create namespaces could take the name of a deleted one, and wait for its Secrets to be restored.
//! That person also controls all that is in it, so only this controller's records count.

use jiff::Timestamp;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::hint::{quote_value, suggest_options};
use kopsrun_step_engine::intents::read_intent;
use kopsrun_step_engine::{OperationError, RunContext};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};

/// Returns the file of a run record whose presence shows that the run has made this namespace.
fn name_record(uid: &Json) -> String {
    format!(
        "namespace-{}.json",
        hex::encode(Sha256::digest(uid.to_string()))
    )
}

pub(super) fn record_creation(cx: &RunContext, namespace: &Json) {
    let file = name_record(&namespace["metadata"]["uid"]);
    if let Err(why) = cx.run.write_file(&file, b"true") {
        tracing::warn!(
            "the new namespace can't be recorded, so a second try needs --trust-namespace: {why}"
        );
    }
}

/// Refuses the namespace with this `uid`, unless a restore on this controller has made it.
pub(super) fn require_own(name: &str, uid: &Json, state: &ClusterState) -> PlanResult<()> {
    let file = name_record(uid);
    let is_own = state.read_input(&["own_namespace", name], move |reader| {
        let cx = reader.require_run()?;
        let runs = cx.list_tries(&[super::COMMAND], Timestamp::UNIX_EPOCH)?;
        let mut records = runs
            .iter()
            .map(|run| read_intent(&cx.site, &run.meta.id, &file));
        Ok(records.any(|record| matches!(record, Ok(Some(true)))))
    })?;
    if *is_own {
        return Ok(());
    }

    Err(OperationError::new(format!(
        "the namespace {name} was made again after the backup, and its new users could read what is restored"
    ))
    .hint(suggest_options("if an administrator or another controller's restore has made it, add", "--trust-namespace"))
    .hint(format!(
        "otherwise find out whose it is, and delete it: kubectl get rolebindings,pods -o wide -n {}",
        quote_value(name)
    ))
    .into())
}
