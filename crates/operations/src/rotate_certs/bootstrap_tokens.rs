//! Deletes all bootstrap tokens in the commit. They depend on no key, and a thief of any key may
//! have read or created one. With it, the new CA would sign a certificate for any node.

use super::RotationGoal;
use super::context::RotateContext;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::hint::quote_value;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, PlanImpact};

pub(super) fn step() -> StepDefinition<RotateContext> {
    StepDefinition::once("bootstrap-tokens", run)
        .title("Delete all bootstrap tokens")
        .sentence("delete their Secrets, now that the old keys can't create another")
}

async fn run(rotation: &RotateContext) -> Result<String, OperationError> {
    let kube = node::open(&rotation.cx.site).await?;
    let tokens = kube.list_bootstrap_tokens().await?;
    // An API server rejects a token whose deletion has begun, so a finalizer can't keep it valid.
    for token in &tokens {
        kube.delete_bootstrap_token(token).await?;
    }
    Ok(format!("{} deleted", count_of(tokens.len(), "token")))
}

impl RotateContext {
    pub(super) fn deletes_bootstrap_tokens(&self) -> bool {
        self.has_kubernetes && self.options.goal == RotationGoal::Commit
    }

    /// Returns the plan's note on the tokens, or `None` if this run deletes none.
    pub(super) fn describe_bootstrap_tokens(
        &self,
        state: &ClusterState,
    ) -> PlanResult<Option<String>> {
        if !self.deletes_bootstrap_tokens() {
            return Ok(None);
        }

        let tokens = state.bootstrap_tokens()?;
        if tokens.is_empty() {
            let note = "all bootstrap tokens are deleted; there is none now";
            return Ok(Some(note.to_owned()));
        }
        let names = list_some(tokens.iter().map(|token| quote_value(&token.name)));
        Ok(Some(PlanImpact::Lost.describe(format!(
            "all bootstrap tokens are deleted: {names}"
        ))))
    }
}
