//! The work that an earlier run has begun on a node.

use super::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::intents::NodeIntent;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct ObservedIntent<T> {
    exists: bool,
    /// It is not recorded, because it may have the annotations of a node.
    #[serde(skip, default = "Option::default")]
    content: Option<NodeIntent<T>>,
}

impl ClusterState {
    /// Returns the intent `file` that an unfinished run has saved about `node`, on any controller.
    /// `node_of` returns the node that an intent is about. Refuses if this run is resumed after
    /// another one has finished its work.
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
                exists: !matches!(content, NodeIntent::Absent),
                content: Some(content),
            })
        })?;

        match &intent.content {
            Some(NodeIntent::Unfinished(content)) => Ok(Some(content)),
            Some(NodeIntent::Overtaken) => {
                let text = format!(
                    "another run has replaced, added or removed {node} since this one stopped; nothing was changed"
                );
                let hint = suggest_command("see how the cluster is now", "kopsrun status");
                Err(OperationError::new(text).hint(hint).into())
            }
            None if intent.exists => {
                let text = format!("a run on {node} is unfinished, and a report lacks its details");
                Err(OperationError::new(text).into())
            }
            Some(NodeIntent::Absent) | None => Ok(None),
        }
    }
}
