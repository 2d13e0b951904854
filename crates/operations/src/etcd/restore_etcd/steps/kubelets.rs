//! Kubelets forget the cluster of before.

use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::etcd::restore_etcd::restore_context::RestoreContext;
use crate::node;
use futures::future::join_all;
use kopsrun_journal::MessageLevel;
use std::collections::BTreeSet;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "what they know of the cluster is of before the restore; pods go on meanwhile";
    StepDefinition::new("kubelets", check, run)
        .title("Restart the kubelets of all nodes")
        .sentence(sentence)
}

async fn check(work: &RestoreContext) -> Result<StepCheck, StepFailure> {
    Ok(work
        .kubelets
        .get()
        .cloned()
        .map_or(StepCheck::Needed, StepCheck::Done))
}

/// They watch from a revision of the cluster that is gone. Nothing else tells them that: all nodes would be ready, and new pods
/// wait for ever.
async fn run(work: &RestoreContext) -> Result<(), StepFailure> {
    let mut names: BTreeSet<String> = node::planes(&work.site).into_iter().collect();
    names.extend(node::workers(&work.site));
    names.extend(work.hosts.iter().map(|host| host.remote.name.clone()));
    let script = "systemctl is-active -q kubelet && systemctl restart kubelet && echo yes; exit 0";
    let restart = names.iter().map(async |name| {
        let remote = work.site.host(name).await.map_err(StepFailure::from)?;
        Ok::<_, StepFailure>(remote.script(script).await?.trim() == "yes")
    });
    let mut count = 0;
    for (name, restarted) in names.iter().zip(join_all(restart).await) {
        match restarted {
            Ok(restarted) => count += usize::from(restarted),
            Err(why) => work.note(
                MessageLevel::Warning,
                format!(
                    "the kubelet of {name} has to be restarted when the machine is back (systemctl restart kubelet): {}",
                    why.message
                ),
            ),
        }
    }
    work.kubelets.get_or_init(|| format!("{count} restarted"));
    Ok(())
}
