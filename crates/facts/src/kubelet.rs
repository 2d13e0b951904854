//! The kubelet of a host: whether it runs, and which cluster it works for.

use crate::certs::credential_file::PemBlock;
use crate::machine::read_machine;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use kopsrun_cluster::{ReleaseVersion, RemoteHost};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use x509_parser::pem::Pem;

/// Returns the first value of `key` in the kubelet's kubeconfig, or an empty string if there is
/// none. The private key in that file stays on the host.
///
/// # Errors
/// The host can't be reached.
pub async fn read_kubeconfig_value(
    remote: &RemoteHost,
    machine: &MachineModel,
    key: &'static str,
) -> Result<String, OperationError> {
    let pattern = format!("s/^ *{key}: *//p");
    let path = machine.kubelet_kubeconfig();
    let values = remote
        .query(&["sed", "-n", &pattern, "--", &path])
        .await?
        .output;
    Ok(values
        .lines()
        .next()
        .unwrap_or_default()
        .trim()
        .trim_matches(['"', '\''])
        .to_owned())
}

/// Returns the CA in the kubelet's kubeconfig as base64-encoded PEM, or an empty string.
pub async fn read_authority(remote: &RemoteHost) -> Result<String, OperationError> {
    read_kubeconfig_value(
        remote,
        &read_machine(remote).await?,
        "certificate-authority-data",
    )
    .await
}

/// Returns the key hashes of the CAs that the kubelet's kubeconfig holds, or names as a file.
pub async fn list_authority_keys(remote: &RemoteHost) -> Result<Vec<String>, OperationError> {
    let machine = read_machine(remote).await?;
    let data = read_kubeconfig_value(remote, &machine, "certificate-authority-data").await?;
    let pem = if data.is_empty() {
        let path = read_kubeconfig_value(remote, &machine, "certificate-authority").await?;
        let certificates = "/^-----BEGIN CERTIFICATE/,/^-----END CERTIFICATE/p";
        let answer = remote
            .query(&["sed", "-n", certificates, "--", &path])
            .await?;
        answer.output.into_bytes()
    } else {
        STANDARD.decode(data).unwrap_or_default()
    };
    Ok(PemBlock::parse_all(&pem)
        .iter()
        .map(PemBlock::key_hash)
        .collect())
}

/// Returns the version of the kubelet program that runs after the next restart.
pub async fn read_version(remote: &RemoteHost) -> Result<ReleaseVersion, OperationError> {
    let machine = read_machine(remote).await?;
    let kubelet = machine.component(ComponentKind::Kubelet);
    let program = kubelet.and_then(ComponentState::program_on_host);
    let program = program.as_deref().unwrap_or("kubelet");

    let output = remote.query(&[program, "--version"]).await?.output;
    ReleaseVersion::parse(&output).ok_or_else(|| {
        OperationError::new(format!("{}: the kubelet shows no version", remote.name))
    })
}

/// Returns the reachable nodes whose kubelet should run but doesn't, each with the unit's name.
pub async fn find_stopped(site: &ClusterSite) -> Vec<(RemoteHost, String)> {
    let hosts = groups::control_planes_and_workers(site);
    let probes = hosts.iter().map(|host| async move {
        let remote = site.host(host).await.ok()?;
        let unit = find_stopped_unit(&remote).await.ok()??;
        Some((remote, unit))
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Returns the name of the kubelet's unit if it should run but doesn't, and otherwise `None`.
pub async fn find_stopped_unit(remote: &RemoteHost) -> Result<Option<String>, OperationError> {
    let machine = read_machine(remote).await?;
    // A disabled kubelet was stopped on purpose. One without a kubeconfig has not joined a cluster
    // yet, or has left it.
    let unit = machine.kubelet_unit();
    let Some(unit) = unit.filter(|unit| unit.is_enabled && !unit.is_active) else {
        return Ok(None);
    };
    let kubeconfig = remote.stat(&machine.kubelet_kubeconfig()).await?;
    Ok(kubeconfig.map(|_| unit.name.clone()))
}

/// Returns whether a kubelet trusts none of the CAs in `ours` (DER). `authority` is the CA that it
/// trusts, as base64-encoded PEM. Returns false if either side is empty.
pub fn is_of_another_cluster(authority: &str, ours: &[Vec<u8>]) -> bool {
    let pem = STANDARD.decode(authority.trim()).unwrap_or_default();
    let blocks = Pem::iter_from_buffer(&pem).filter_map(Result::ok);
    let trusted: Vec<Vec<u8>> = blocks.map(|block| block.contents).collect();
    !trusted.is_empty() && !ours.is_empty() && !trusted.iter().any(|ca| ours.contains(ca))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_of_another_cluster_is_known_by_its_authority() {
        let encode_pem = |der: &[u8]| {
            let pem = format!(
                "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
                STANDARD.encode(der)
            );
            STANDARD.encode(pem)
        };
        let ours = [b"ours".to_vec()];
        assert!(is_of_another_cluster(&encode_pem(b"theirs"), &ours));
        assert!(!is_of_another_cluster(&encode_pem(b"ours"), &ours));
        // The CA is empty if the kubelet has no kubeconfig, or if that names a CA file.
        assert!(!is_of_another_cluster("", &ours));
    }
}
