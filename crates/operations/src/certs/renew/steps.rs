//! The steps as the engine sees them: one a node, and a last look at all of them.

use super::renew_context::RenewContext;
use crate::engine::{OperationStep, StepCheck, StepFailure};
use futures::future::BoxFuture;
use std::sync::Arc;

const VERIFY: &str = "verify";

pub(super) struct RenewStep {
    id: String,
    /// None: the last step.
    host: Option<String>,
    work: Arc<RenewContext>,
}

impl RenewStep {
    pub(super) fn node(host: &str, work: &Arc<RenewContext>) -> Box<dyn OperationStep> {
        Box::new(Self {
            id: id(host),
            host: Some(host.to_owned()),
            work: Arc::clone(work),
        })
    }

    pub(super) fn verify(work: &Arc<RenewContext>) -> Box<dyn OperationStep> {
        Box::new(Self {
            id: VERIFY.to_owned(),
            host: None,
            work: Arc::clone(work),
        })
    }
}

fn id(host: &str) -> String {
    format!("renew-{host}")
}

fn title(host: Option<&str>) -> String {
    host.map_or_else(
        || "Verify all certificates and the cluster".to_owned(),
        |host| format!("Put new certificates on {host}"),
    )
}

fn sentence(host: Option<&str>) -> String {
    host.map_or_else(
        || "every file and every port holds the new one, every member serves".to_owned(),
        |host| {
            format!("on {host}: old files kept beside, new ones in place, shown at its ports; go on only when all are well")
        },
    )
}

impl OperationStep for RenewStep {
    fn id(&self) -> &str {
        &self.id
    }

    fn title(&self) -> String {
        title(self.host.as_deref())
    }

    fn sentence(&self) -> String {
        sentence(self.host.as_deref())
    }

    fn check(&self) -> BoxFuture<'_, Result<StepCheck, StepFailure>> {
        Box::pin(async move {
            match &self.host {
                Some(host) => self.work.check_node(host).await,
                None => self.work.check_verified().await,
            }
        })
    }

    fn run(&self) -> BoxFuture<'_, Result<(), StepFailure>> {
        Box::pin(async move {
            match &self.host {
                Some(host) => self.work.renew(host).await,
                None => self.work.verify().await,
            }
        })
    }

    fn undo(&self) -> Option<BoxFuture<'_, Result<String, StepFailure>>> {
        let host = self.host.as_deref()?;
        Some(Box::pin(self.work.undo(host)))
    }
}
