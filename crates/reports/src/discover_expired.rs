//! Discovers the servers of a cluster whose certificates have expired, from the disk of one
//! control-plane node. No API server and no etcd member answers then.

use crate::discover::is_plain;
use jiff::Timestamp;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_settings::host_of;
use kopsrun_cluster::machine::{ComponentKind, ComponentState};
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::etcd::etcd_service::EtcdService;
use kopsrun_facts::etcd::{locate_database, stored_data};
use kopsrun_facts::machine::read_machine;
use kopsrun_language::inventory::import::{ImportedInventory, ImportedMachine};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, host_files};

/// Returns the hosts that `certs renew` needs, or `None` if the API server's certificate on `host`
/// has not expired.
pub async fn discover_expired(
    site: &ClusterSite,
    host: &str,
) -> Result<Option<ImportedInventory>, OperationError> {
    let remote = site.host(host).await?;
    let machine = read_machine(&remote).await?;
    let Some(server) = machine.component(ComponentKind::ApiServer) else {
        return Ok(None);
    };
    if !has_expired(&remote, server).await? {
        return Ok(None);
    }

    let make_server = |name: &str, url: &str, plane: bool| ImportedMachine {
        plane,
        etcd: true,
        ..ImportedMachine::new(name, host_of(url), None)
    };
    let mut machines = Vec::new();
    if let Some(service) = EtcdService::read(&remote).await? {
        let path = locate_database(service.data_dir());
        let stored = stored_data::database(site, host, &path).await?;
        let stored = stored.map_err(|why| OperationError::new(format!("{host}: {why}")))?;
        for (name, url) in &stored.peers {
            if is_plain(name) && is_plain(host_of(url)) {
                machines.push(make_server(name, url, true));
            }
        }
    } else {
        let urls = server.config.flag("etcd-servers").unwrap_or_default();
        let urls = urls.split(',').filter(|url| is_plain(host_of(url)));
        machines.extend(urls.map(|url| make_server(host_of(url), url, false)));
        machines.push(ImportedMachine {
            plane: true,
            ..ImportedMachine::new(host, host, None)
        });
    }

    let notes = [
        "The certificates have expired, so only etcd's hosts were found. Check which of them are control-plane nodes.",
        "Run kopsrun certs renew with this inventory. Then kopsrun init finds all nodes: give it another --output-file.",
    ];
    Ok(Some(ImportedInventory {
        machines,
        notes: notes.map(str::to_owned).into(),
        ..ImportedInventory::default()
    }))
}

async fn has_expired(remote: &RemoteHost, server: &ComponentState) -> Result<bool, OperationError> {
    let Some(path) = server.config.flag("tls-cert-file") else {
        return Ok(false);
    };
    let files = host_files::files(remote, &[path]).await?;
    let mut certificates = files
        .values()
        .filter_map(|file| IssuedCertificate::read(file.bytes.expose()));
    Ok(certificates.any(|one| one.not_after < Timestamp::now()))
}
