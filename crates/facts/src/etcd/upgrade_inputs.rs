//! Reads what an upgrade of etcd replaces, and what it takes from the controller.

use kopsrun_backup::find_certificates::FileRights;
use kopsrun_cluster::etcd::temporary_etcd::EtcdBinaries;
use kopsrun_cluster::{ReleaseVersion, RemoteHost};
use kopsrun_step_engine::{OperationError, host_files};
use serde_json::Value as Json;
use std::path::Path;

/// Returns the release in a directory on the controller, or `None` unless the directory has etcd,
/// etcdctl and etcdutl, and they run here.
pub async fn find_release(dir: &Path) -> Option<ReleaseVersion> {
    let binaries = EtcdBinaries::find(dir).await?;
    let has_tools = dir.join("etcdutl").is_file() && dir.join("etcdctl").is_file();
    has_tools.then_some(binaries.version)
}

/// Returns true if `program` is etcd itself, and not a script that starts it.
pub async fn is_etcd_binary(remote: &RemoteHost, program: &str) -> Result<bool, OperationError> {
    // Only an ELF binary is asked for its version: a script may start etcd, whatever its arguments.
    let magic = remote
        .query(&["od", "-An", "-tx1", "-N4", "--", program])
        .await?;
    if magic.output.trim() != "7f 45 4c 46" {
        return Ok(false);
    }

    let version = remote.query(&[program, "--version"]).await?.output;
    Ok(version.lines().any(|line| line.starts_with("etcd Version")))
}

/// Reads etcd's environment file or manifest at `path`, with its mode, owner and group.
pub async fn read_settings_file(
    remote: &RemoteHost,
    path: &str,
) -> Result<(String, FileRights), OperationError> {
    let Some(file) = host_files::files(remote, &[path]).await?.remove(path) else {
        let host = &remote.name;
        return Err(OperationError::new(format!(
            "{host}: {path} is not a regular file"
        )));
    };
    let text = String::from_utf8_lossy(file.bytes.expose()).into_owned();
    Ok((text, file.rights()))
}

/// Returns the names of etcd's `extraArgs` in kubeadm's ClusterConfiguration. They are a mapping up
/// to v1beta3, and a list since.
pub fn list_kubeadm_flags(configuration: &Json) -> Vec<String> {
    match &configuration["etcd"]["local"]["extraArgs"] {
        Json::Object(flags) => flags.keys().cloned().collect(),
        Json::Array(flags) => {
            let names = flags.iter().filter_map(|flag| flag["name"].as_str());
            names.map(str::to_owned).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn flags_are_found_in_both_forms() {
        for flags in [
            json!({"proxy": "on"}),
            json!([{"name": "proxy", "value": "on"}]),
        ] {
            let configuration = json!({"etcd": {"local": {"extraArgs": flags}}});
            assert_eq!(list_kubeadm_flags(&configuration), ["proxy"]);
        }
    }
}
