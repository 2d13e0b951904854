//! Finds keys that were written through etcd's v2 API. etcd 3.6 doesn't start with them.

use crate::etcd::member_host::RestoreHost;
use kopsrun_cluster::machine::programs::find_programs_script;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};

pub const ADVICE: &str =
    "etcd 3.6 doesn't start with v2 data: https://etcd.io/docs/v3.6/upgrades/upgrade_3_6/";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum V2Data {
    Absent,
    Present,
    /// The log has v2 writes. Only `etcdutl check v2store` can tell whether they still matter, and
    /// the host has no such `etcdutl`.
    InLog,
}

/// Checks for v2 data with the host's `etcdutl`. If that is too old, searches the files for keys
/// below `/1/`. The raft snapshot has them as JSON. In the log they follow the request's method and
/// a length, whose byte may look like the end of a line.
pub async fn find(remote: &RemoteHost, host: &RestoreHost) -> Result<V2Data, OperationError> {
    let data = quote(&host.data_dir);
    let (wal, wal_flag) = match host.settings.get("WAL_DIR").map(quote) {
        Some(dir) => (dir.to_string(), format!("--wal-dir {dir}")),
        None => (format!("{data}/member/wal"), String::new()),
    };

    let find = find_programs_script(remote, "", None).await?;
    let script = format!(
        r#"export LC_ALL=C; tool=$(
{find} [ -n "$unpacked" ] || echo $found/etcdutl)
if "$tool" check v2store --help 2>&1 | grep -q wal-dir; then
  said=$("$tool" check v2store --data-dir {data} {wal_flag} 2>&1) && exit 0
  case $said in *"detected custom"*) echo present ;; *) echo "$said" >&2; exit 1 ;; esac
elif grep -aqs '"Path":"/1/' "$(ls {data}/member/snap/*.snap 2>/dev/null | tail -n 1)"; then echo present
elif grep -zqsE "(PUT|POST)$(printf '\032')..?/1/" {wal}/*.wal; then echo in-log; fi"#
    );

    Ok(match remote.script(&script).await?.trim() {
        "" => V2Data::Absent,
        "in-log" => V2Data::InLog,
        _ => V2Data::Present,
    })
}
