//! Single facts of a host that several operations ask for.

use crate::engine::StepFailure;
use kopsrun_cluster::RemoteHost;

/// Kubernetes knows the machines of its nodes by it.
pub(crate) async fn read_machine_id(remote: &RemoteHost) -> Result<String, StepFailure> {
    let id = remote.command(&["cat", "/etc/machine-id"]).await?;
    Ok(id.trim().to_owned())
}

/// In lower case, as a kubelet registers it.
pub(crate) async fn read_hostname(remote: &RemoteHost) -> Result<String, StepFailure> {
    Ok(remote.command(&["uname", "-n"]).await?.to_ascii_lowercase())
}

/// As `uname -m` prints it: `x86_64`.
pub(crate) async fn read_architecture(remote: &RemoteHost) -> Result<String, StepFailure> {
    Ok(remote.command(&["uname", "-m"]).await?)
}

/// The IP addresses of all interfaces, the virtual ones too.
pub(crate) async fn list_addresses(remote: &RemoteHost) -> Result<Vec<String>, StepFailure> {
    let table = remote.command(&["ip", "-o", "addr"]).await?;
    let addresses = table
        .lines()
        .filter_map(|row| row.split_whitespace().nth(3)?.split('/').next());
    Ok(addresses.map(str::to_owned).collect())
}

/// The paths of the entries of a directory whose names match a shell pattern, sorted. Empty if the directory is missing.
pub(crate) async fn list_matching(
    remote: &RemoteHost,
    directory: &str,
    pattern: &str,
) -> Result<Vec<String>, StepFailure> {
    let args =
        serde_json::json!({ "paths": [directory], "patterns": [pattern], "file_type": "any" });
    let outcome = remote
        .run(remote.task("find", args), indexmap::IndexMap::new())
        .await?;
    let files = outcome.data.get("files").and_then(|files| files.as_array());
    let paths = files
        .into_iter()
        .flatten()
        .filter_map(|file| file["path"].as_str());
    let mut paths = Vec::from_iter(paths.map(str::to_owned));
    paths.sort();
    Ok(paths)
}

/// The last lines that a unit's own processes have logged, the newest first. For hints, so it is empty if they can't be read.
pub(crate) async fn read_unit_log(remote: &RemoteHost, unit: &str) -> Vec<String> {
    let selector = format!("_SYSTEMD_UNIT={unit}");
    let argv = [
        "journalctl",
        &selector,
        "-q",
        "-r",
        "-n",
        "200",
        "-o",
        "cat",
        "--no-pager",
    ];
    let log = remote.command(&argv).await.unwrap_or_default();
    log.lines().map(|line| format!("{line:.500}")).collect()
}
