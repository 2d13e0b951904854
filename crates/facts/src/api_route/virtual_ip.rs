//! Reads whether a host can hold a virtual IP with keepalived or kube-vip.

use crate::host::{has_path, list_matching};
use crate::restart_mark::RestartMark;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::{KEEPALIVED_CONFIG, KUBE_DIR, MANIFESTS};
use kopsrun_step_engine::{OperationError, host_files};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The peers in keepalived's configuration.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeepalivedConfig {
    /// The file, with an `x` for each word other than `unicast_peer` and IP addresses. The other
    /// words are hidden, because one of them may be the VRRP password.
    pub outline: String,
    /// True if a run has begun to change the peers, and has not reloaded keepalived yet.
    pub is_reload_due: bool,
}

impl KeepalivedConfig {
    /// Returns `None` if the host has no such file.
    pub async fn read(remote: &RemoteHost) -> Result<Option<Self>, OperationError> {
        let reload_mark = RestartMark::KeepalivedPeers.path();
        let files = host_files::files(remote, &[KEEPALIVED_CONFIG, reload_mark]).await?;
        Ok(files.get(KEEPALIVED_CONFIG).map(|file| Self {
            outline: outline_config(&String::from_utf8_lossy(file.bytes.expose())),
            is_reload_due: files.contains_key(reload_mark),
        }))
    }
}

fn outline_config(text: &str) -> String {
    const SYNTAX: [char; 4] = ['{', '}', '#', '!'];

    let hide_word = |word: &str| {
        let bare = word.trim_matches(SYNTAX);
        if bare.is_empty() || bare == "unicast_peer" || bare.parse::<IpAddr>().is_ok() {
            word.to_owned()
        } else {
            word.replace(bare, "x")
        }
    };
    let hide_line = |line: &str| {
        let words: Vec<_> = line.split_whitespace().map(hide_word).collect();
        words.join(" ") + "\n"
    };
    text.lines().map(hide_line).collect()
}

pub async fn runs_keepalived(remote: &RemoteHost) -> Result<bool, OperationError> {
    let state = remote
        .query(&["systemctl", "is-active", "keepalived"])
        .await?;
    Ok(state.is_success)
}

/// Returns true if keepalived or kube-vip runs.
pub async fn may_hold_address(remote: &RemoteHost) -> Result<bool, OperationError> {
    Ok(runs_keepalived(remote).await?
        || !list_matching(remote, MANIFESTS, "kube-vip.y*ml")
            .await?
            .is_empty())
}

/// Returns true if keepalived or kube-vip runs, or was only stopped, maybe by an earlier run.
pub async fn is_set_up(remote: &RemoteHost) -> Result<bool, OperationError> {
    Ok(may_hold_address(remote).await?
        || has_path(remote, KEEPALIVED_CONFIG).await?
        || !list_matching(remote, KUBE_DIR, "kube-vip.y*ml.stopped")
            .await?
            .is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outline_has_the_peers_and_no_password() {
        let config =
            "authentication { auth_pass hun#ter2 }\n  unicast_peer {\n    10.0.0.2 #second\n  }\n";
        assert_eq!(
            outline_config(config),
            "x { x x }\nunicast_peer {\n10.0.0.2 #x\n}\n"
        );
    }
}
