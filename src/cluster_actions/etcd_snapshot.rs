//! `etcd_snapshot`: saves one member's database as a backup set on the controller. The set counts
//! only after it has been read back.

use super::{failure_result, open};
use crate::backup::SetDirectory;
use crate::backup::snapshot::{SnapshotMember, take};
use crate::journal::{EventSink, MessageLevel, RunEvent};
use crate::language::source_location::Diagnostic;
use crate::runner::{ActionCall, TaskResult};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// A sink that collects warnings and drops progress events, because a task has only one result.
#[derive(Default)]
struct WarningSink(Mutex<Vec<String>>);

impl EventSink for WarningSink {
    fn emit(&self, event: RunEvent) {
        if let RunEvent::Note {
            level: MessageLevel::Warning,
            text,
            ..
        } = event
        {
            self.0
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(text);
        }
    }

    fn emit_synced(&self, _: RunEvent) -> std::io::Result<()> {
        Ok(())
    }
}

pub(super) async fn run(call: ActionCall<'_>, state: &Path) -> Result<TaskResult, Diagnostic> {
    let sink = WarningSink::default();
    let done = take_snapshot(call, state, &sink).await;
    for text in sink.0.into_inner().unwrap_or_else(PoisonError::into_inner) {
        call.warn(&text);
    }
    done
}

async fn take_snapshot(
    call: ActionCall<'_>,
    state: &Path,
    sink: &WarningSink,
) -> Result<TaskResult, Diagnostic> {
    let missing =
        || Diagnostic::new("etcd_snapshot: the argument dest is missing").at(call.place());
    let dest = call
        .playbook_dir()
        .join(call.text("dest").ok_or_else(missing)?);
    let dest = SetDirectory::in_state(state).at(dest);

    let etcd = match open(call).await? {
        Ok(etcd) => etcd,
        Err(done) => return Ok(done),
    };
    let view = match etcd.cluster_view().await {
        Ok(view) => view,
        Err(error) => return Ok(failure_result(&error)),
    };

    let source = match SnapshotMember::choose_member(&etcd, &view, sink).await {
        Ok(Some(source)) => source,
        Ok(None) => {
            return Ok(TaskResult::failed(
                "no etcd member answers, so no snapshot can be taken",
            ));
        }
        Err(difference) => return Ok(TaskResult::failed(difference)),
    };
    if source.without_majority && !call.flag("without_quorum", false) {
        return Ok(TaskResult::failed(
            "quorum is lost, so a snapshot may miss the latest writes; to take it anyway, set without_quorum: true",
        ));
    }

    let from = source.member.label().to_owned();
    if call.is_check_mode() {
        return Ok(TaskResult::changed(true)
            .with("member", from)
            .with("msg", "a snapshot would be taken"));
    }

    let set = match take(&dest, &etcd, &source, sink).await {
        Ok(set) => set,
        Err(error) => return Ok(TaskResult::failed(error.to_string()).with("member", from)),
    };
    let mut done = TaskResult::changed(true)
        .with("member", from)
        .with("set", set.manifest.set.as_str())
        .with("dest", set.dir.to_string_lossy().into_owned());
    if let Some(snapshot) = &set.manifest.snapshot {
        let path = set.dir.join(&snapshot.file).to_string_lossy().into_owned();
        done = done
            .with("path", path)
            .with("size", snapshot.size)
            .with("sha256", snapshot.sha256.as_str())
            .with("revision", snapshot.summary.revision)
            .with("key_count", snapshot.summary.keys);
    }
    Ok(done)
}
