//! One step a node, and a last look at all of them.

use super::renew_context::RenewContext;
use crate::engine::OperationStep;
use crate::engine::StepCheck;
use crate::engine::StepFailure;
use crate::engine::step::StepDefinition;
use std::sync::Arc;

type NodeRenewal = (Arc<RenewContext>, String);

pub(super) fn node(host: &str, work: &Arc<RenewContext>) -> Box<dyn OperationStep> {
    let sentence = format!(
        "back up the old files on {host}, install the new ones, restart control-plane components that use them, and check health"
    );
    StepDefinition::new(&format!("renew-{host}"), check, run)
        .title(format!("Renew the certificates on {host}"))
        .sentence(sentence)
        .undo(undo)
        .bind_context(&Arc::new((Arc::clone(work), host.to_owned())))
}

async fn check((work, host): &NodeRenewal) -> Result<StepCheck, StepFailure> {
    work.check_node(host).await
}

async fn run((work, host): &NodeRenewal) -> Result<(), StepFailure> {
    work.renew(host).await
}

async fn undo((work, host): &NodeRenewal) -> Result<String, StepFailure> {
    work.undo(host).await
}

pub(super) fn verify(work: &Arc<RenewContext>) -> Box<dyn OperationStep> {
    StepDefinition::new("verify", RenewContext::check_verified, RenewContext::verify)
        .title("Verify all certificates and the cluster")
        .sentence("check that every file and port has its new certificate and that etcd is healthy")
        .bind_context(work)
}
