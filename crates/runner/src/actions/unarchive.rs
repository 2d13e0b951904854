//! `unarchive`: an archive of the controller goes to the host, unless it is there already.

use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use crate::transport::BlobsByName;

pub(super) async fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let args = call.json_args();
    // `copy: false` is how `remote_src: true` was once written.
    if call.flag("remote_src", false) || !call.flag("copy", true) {
        return call.module("unarchive", args, BlobsByName::new()).await;
    }
    let src = call
        .text("src")
        .ok_or_else(|| call.fault("unarchive: the argument src is missing"))?;
    let path = call.find("files", &src, "src")?;
    let content = super::copy::content(call, &path)?;
    let blobs = BlobsByName::from([("content".to_owned(), content)]);
    call.module("unarchive", args, blobs).await
}
