//! Compares the software of the new machines with that of the old ones.

use super::RebuildContext;
use crate::rebuild::differences::compare_software;
use futures::future::try_join_all;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_tools::backup::record::InstalledSoftware;
use std::collections::BTreeMap;

pub(super) fn step() -> StepDefinition<RebuildContext> {
    StepDefinition::once("compare-software", run)
        .title("Compare the software with the backup set")
        .sentence(
            "report where system, packages or hashes of programs differ from the old machines",
        )
}

async fn run(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let recorded = &rebuild_context.contents.unpacked.software;
    let Some(usual) = recorded.get(&rebuild_context.contents.source_node) else {
        return Ok("the backup set has nothing to compare with".to_owned());
    };

    let kept = rebuild_context.kept.list_hosts();
    let mut hosts = rebuild_context.spec.hosts();
    hosts.retain(|host| !kept.contains(host));
    let read = hosts.iter().map(|host| async move {
        InstalledSoftware::read_from_host(&rebuild_context.cx.site.host(host).await?).await
    });
    let mut differences = BTreeMap::<String, Vec<&str>>::new();
    for (host, new) in hosts.iter().zip(try_join_all(read).await?) {
        for difference in compare_software(recorded.get(host).unwrap_or(usual), &new) {
            differences.entry(difference).or_default().push(host);
        }
    }

    for (difference, hosts) in &differences {
        rebuild_context
            .cx
            .warn(None, format!("{}: {difference}", hosts.join(", ")));
    }
    Ok(match differences.len() {
        0 => "same system, packages and hashes as before".to_owned(),
        count => count_of(count, "difference"),
    })
}
