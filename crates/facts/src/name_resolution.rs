//! Reads how a machine resolves names.

use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};

/// A script that prints the path of the `resolv.conf` that the kubelet will give to pods, and its
/// name servers. kubeadm avoids the stub of systemd-resolved by itself.
const READ_RESOLVER: &str = r#"[ -n "$file" ] || { file=/etc/resolv.conf; ! systemctl -q is-active systemd-resolved || file=/run/systemd/resolve/resolv.conf; }
echo "$file"; awk '$1 == "nameserver" {print $2}' "$file" 2>/dev/null || true"#;

/// The `resolv.conf` that a kubelet gives to its pods.
#[derive(Debug, Serialize, Deserialize)]
pub struct PodResolver {
    pub file: String,
    pub name_servers: Vec<String>,
}

impl PodResolver {
    /// Reads `file` or, if that is empty, the file that kubeadm would choose.
    pub async fn read(remote: &RemoteHost, file: &str) -> Result<Self, OperationError> {
        let script = format!("file={}\n{READ_RESOLVER}", quote(file));
        let text = remote.script(&script).await?;
        let mut lines = text.lines().map(str::to_owned);
        Ok(Self {
            file: lines.next().unwrap_or_default(),
            name_servers: lines.collect(),
        })
    }
}

pub async fn can_resolve(remote: &RemoteHost, name: &str) -> Result<bool, OperationError> {
    let answer = remote.query(&["getent", "ahosts", "--", name]).await?;
    Ok(answer.is_success)
}
