//! The work that an earlier run has begun on a node.

use super::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct ObservedIntent<T> {
    exists: bool,
    /// It is not recorded, because it may have the annotations of a node.
    #[serde(skip, default = "Option::default")]
    content: Option<T>,
}

impl ClusterState {
    /// Returns the intent `file` that an unfinished run has saved about `node`, on any controller.
    /// `node_of` returns the node that an intent is about.
    pub fn node_intent<T: DeserializeOwned + 'static>(
        &self,
        file: &'static str,
        node: &str,
        node_of: fn(&T) -> &str,
    ) -> PlanResult<Option<&T>> {
        let name = node.to_owned();
        let intent = self.observe(&["intents", node, file], async move |reader| {
            let cx = reader.require_run()?;
            let content = cx.find_node_intent(file, &name, node_of).await?;
            Ok(ObservedIntent {
                exists: content.is_some(),
                content,
            })
        })?;

        if intent.exists && intent.content.is_none() {
            let text = format!("a run on {node} is unfinished, and a report lacks its details");
            return Err(OperationError::new(text).into());
        }
        Ok(intent.content.as_ref())
    }
}
