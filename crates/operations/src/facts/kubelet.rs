//! The kubelet of a host: whether it runs, and which cluster it works for.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::facts::machine::read_machine;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::MachineModel;
use x509_parser::pem::Pem;

/// The first value of `key` in the kubelet's kubeconfig; empty without one. The private key in that file stays on the host.
///
/// # Errors
/// The host can't be reached.
pub async fn read_kubeconfig_value(
    remote: &RemoteHost,
    machine: &MachineModel,
    key: &'static str,
) -> Result<String, StepFailure> {
    let (pattern, path) = (format!("s/^ *{key}: *//p"), machine.kubelet_kubeconfig());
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

/// The CA of the cluster that a kubelet there has access to: PEM in base64, or empty.
pub(crate) async fn read_authority(remote: &RemoteHost) -> Result<String, StepFailure> {
    read_kubeconfig_value(
        remote,
        &read_machine(remote).await?,
        "certificate-authority-data",
    )
    .await
}

/// Reachable nodes of the inventory whose kubelet should run and doesn't, each with its unit.
pub(crate) async fn find_stopped(site: &ClusterSite) -> Vec<(RemoteHost, String)> {
    let hosts = groups::planes_and_workers(site);
    let look = hosts.iter().map(|host| async move {
        let remote = site.host(host).await.ok()?;
        let machine = read_machine(&remote).await.ok()?;
        // One that is disabled was stopped on purpose. One without a kubeconfig has no cluster yet, or no more.
        let unit = machine
            .kubelet_unit()
            .filter(|unit| unit.is_enabled && !unit.is_active)?;
        remote.stat(&machine.kubelet_kubeconfig()).await.ok()??;
        Some((remote, unit.name.clone()))
    });
    join_all(look).await.into_iter().flatten().collect()
}

/// The authority that a kubelet trusts, PEM in base64, is none of these (DER).
pub(crate) fn is_of_another_cluster(authority: &str, ours: &[Vec<u8>]) -> bool {
    let pem = STANDARD.decode(authority.trim()).unwrap_or_default();
    let blocks = Pem::iter_from_buffer(&pem).filter_map(Result::ok);
    let trusted: Vec<Vec<u8>> = blocks.map(|block| block.contents).collect();
    !trusted.is_empty() && !ours.is_empty() && !trusted.iter().any(|one| ours.contains(one))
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
        // Its kubelet has no access, or names a file.
        assert!(!is_of_another_cluster("", &ours));
    }
}
