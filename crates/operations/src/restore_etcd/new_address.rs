//! Moves one member of a backup set to the new address of its empty machine, if no member can be
//! restored where it was. The other machines join it afterwards, like any new member.

use kopsrun_backup::BackupSet;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_backup::manifest::{EntryKind, NodeArchive};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::etcd::etcd_settings::{EtcdSettings, host_of};
use kopsrun_cluster::machine::layout::{API_SERVER_MANIFEST, KUBESPRAY_PKI};
use kopsrun_facts::api_route::former_address;
use kopsrun_facts::certificate_order::usual_directories;
use kopsrun_facts::certs::etcd_files::{directory_of, named_paths};
use kopsrun_facts::control_plane;
use kopsrun_facts::etcd::etcd_service::EtcdService;
use kopsrun_facts::etcd::member_host::{RestoreHost, SettingsSource};
use kopsrun_facts::etcd::stored_data;
use kopsrun_facts::node::rewrite_settings::replace_whole_word;
use kopsrun_facts::urls::host_and_port;
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterHost, ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_tools::sign_certs::{CertificateWithNames, sign_with_names};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

pub(super) fn list_peer_addresses(settings: &EtcdSettings) -> Vec<String> {
    let urls = settings.peer_urls();
    urls.iter().map(|url| host_of(url).to_owned()).collect()
}

/// Returns true if the machine is not at the address that the `settings` from a set have for it.
pub(super) fn has_new_address(
    site: &ClusterSite,
    name: &str,
    settings: &EtcdSettings,
    state: &ClusterState,
) -> PlanResult<bool> {
    let host = state.host(name);
    let is_wildcard = |text: &String| text.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    let listens = stored_data::listen_addresses(settings);
    if !listens.iter().any(is_wildcard) {
        return host.lacks_listen_address(settings);
    }

    // This etcd would start anywhere, but nobody would find it. The inventory's addresses count
    // too, because they may reach the machine through NAT.
    let Ok(actual) = host.addresses().attempt()? else {
        return Ok(false);
    };
    let listed = site.addresses(name);
    let listed = listed.by_kind_for_etcd().into_iter().flatten();
    let mut own = actual.to_vec();
    own.extend(listed.map(str::to_owned));
    let advertised = list_peer_addresses(settings);
    Ok(former_address::has_none_of(&own, &advertised))
}

/// Returns the member to move, with its new settings. Returns `None` if one of the `reachable` hosts
/// has a member or its old address. Refuses if none of them can get its member.
pub(super) fn choose_moved_member(
    site: &ClusterSite,
    set: &BackupSet,
    reachable: &[String],
    state: &ClusterState,
) -> PlanResult<Option<RestoreHost>> {
    let mut moves = Vec::new();
    for name in reachable {
        let host = state.host(name);
        let mut is_free = host.is_empty_of_etcd()?;
        if let Some(service) = state.archived_etcd_service(set, name)? {
            if !has_new_address(site, name, &service.instance.settings, state)? {
                return Ok(None);
            }
            let moved = plan_move(site, set, name, service, state).attempt()?;
            if let Ok(moved) = &moved {
                is_free = is_free || is_half_written(host, &moved.service)?;
            }
            moves.push(moved);
        }
        if !is_free {
            return Ok(None);
        }
    }

    moves.sort_by_key(Result::is_err);
    Ok(moves.into_iter().next().transpose()?)
}

/// Returns true if an interrupted restore has written only some of the files of `service`.
fn is_half_written(host: ClusterHost<'_>, service: &EtcdService) -> PlanResult<bool> {
    let files = service.files();
    let found = collect_all(files.iter().map(|(path, _)| host.text_of_file(path)))?;
    let mut pairs = found.iter().zip(&files);
    let is_ours = pairs.all(|(text, file)| text.is_none_or(|text| text.trim() == file.1.trim()));
    Ok(is_ours && found.contains(&None) && found.iter().any(Option::is_some))
}

/// Returns the host `name` with the `archived` service at its new address, or the obstacle.
fn plan_move(
    site: &ClusterSite,
    set: &BackupSet,
    name: &str,
    archived: &EtcdService,
    state: &ClusterState,
) -> PlanResult<RestoreHost> {
    if archived.pod {
        return Err(OperationError::new("its etcd is a static pod").into());
    }

    // Such a control plane is installed from its archives, which name the old addresses.
    let authority = format!("{KUBESPRAY_PKI}/ca.crt");
    let mut nodes = set.manifest.nodes.iter();
    if nodes.any(|one| one.file(API_SERVER_MANIFEST).is_some() && one.file(&authority).is_some()) {
        return Err(OperationError::new("the cluster has kubespray's layout").into());
    }

    let host = state.host(name);
    let actual = host.addresses()?;
    let mut listed = site.addresses(name).for_etcd();
    listed.retain(|address| actual.contains(address));
    let service = move_service(name, archived, &listed)?;

    let moved = host.member_host_as(service, SettingsSource::BackupSet)?;
    if !moved.machine.can_run {
        return Err(moved.service.refuse_missing_runtime(name).into());
    }
    moved.service.check_restart(name)?;
    control_plane::check_stop(name, host.machine()?)?;
    check_archive(set, &moved, state)?;
    Ok(moved)
}

/// Returns the service with one of the addresses `listed` in the place of its old one.
fn move_service(
    name: &str,
    archived: &EtcdService,
    listed: &BTreeSet<String>,
) -> Result<EtcdService, OperationError> {
    let instance = &archived.instance;
    let old = list_peer_addresses(&instance.settings);
    let old = old.first().map_or("", String::as_str);
    let mut candidates = listed.iter();
    let Some(new) = candidates.find(|new| new.contains(':') == old.contains(':')) else {
        return Err(OperationError::new(format!(
            "the inventory has no address of {name} that can replace {old}; set its variable 'ip'"
        )));
    };

    let mut files = archived.files();
    for (_, text) in &mut files {
        *text = replace_whole_word(text, old, new);
    }
    let machine = instance.machine.with_files(&files);
    let instances = EtcdInstances::from_machine(machine, instance.cluster_kind());

    // With a second network or a DNS name, the new place of the other URLs is not known.
    let is_moved = |service: &EtcdService| {
        let values = service.instance.settings.values.iter();
        let lists = values.filter(|(key, _)| key.ends_with("_URLS"));
        let urls = lists.flat_map(|(_, list)| list.split(','));
        let mut hosts = urls.map(|url| host_of(url.trim()).to_owned());
        list_peer_addresses(&service.instance.settings) == [new.as_str()]
            && !hosts.any(|host| former_address::has_none_of(std::slice::from_ref(new), [&host]))
    };
    let service = EtcdService::from_instances(name, instances)?;
    service
        .filter(is_moved)
        .ok_or_else(|| OperationError::new(format!("etcd on {name} had more addresses than {old}")))
}

/// Returns the paths at and below which a moved member gets the files of its archive unchanged.
/// The certificates of Kubernetes are left out, because they are for the old address too.
pub(super) fn list_unchanged_paths(archive: &NodeArchive, host: &RestoreHost) -> Vec<String> {
    let mut paths = named_paths(&host.settings);
    paths.extend(usual_directories(&host.settings));
    let related = archive.etcd_files.certificates.iter();
    paths.extend(related.map(ToString::to_string));
    // An empty list would select all files.
    paths.insert(host.data_dir.clone());
    paths.into_iter().collect()
}

fn list_served_paths(host: &RestoreHost) -> BTreeSet<String> {
    let served = host.settings.served_certificates();
    served.map(|(path, _)| path.to_owned()).collect()
}

/// Refuses unless the host's archive has all that [`finish_move`] needs.
fn check_archive(set: &BackupSet, host: &RestoreHost, state: &ClusterState) -> PlanResult<()> {
    let name = &host.name;
    let Some(archive) = set.manifest.member_archive(name) else {
        return Ok(());
    };
    for (path, _) in host.service.files() {
        find_rights(archive, &path)?;
    }

    let restored = list_unchanged_paths(archive, host);
    for path in list_served_paths(host) {
        let beside = archive.files.iter().filter(|entry| {
            let own = Path::new(entry.path.as_str());
            entry.kind == EntryKind::File
                && directory_of(entry.path.as_str()) == directory_of(&path)
                && restored.iter().any(|top| own.starts_with(top))
        });
        let files = collect_all(beside.map(|entry| {
            let text = state.archived_text(set, name, entry.path.as_str())?;
            let file = HostFile {
                mode: 0,
                owner: String::new(),
                group: String::new(),
                bytes: Secret::new(text.unwrap_or_default().as_bytes().to_vec()),
            };
            Ok((entry.path.to_string(), file))
        }))?;
        let files: BTreeMap<String, HostFile> = files.into_iter().collect();
        CertificateWithNames::new(name, &path, &files, &list_peer_addresses(&host.settings))?;
    }
    Ok(())
}

fn find_rights<'a>(archive: &'a NodeArchive, path: &str) -> Result<[&'a str; 3], OperationError> {
    let entry = archive.file(path);
    let entry = entry.filter(|entry| entry.kind == EntryKind::File);
    let refuse = || OperationError::new(format!("{path} is no regular file in the backup set"));
    let entry = entry.ok_or_else(refuse)?;
    Ok([&entry.mode, &entry.owner, &entry.group].map(String::as_str))
}

/// Adds the new address to the restored certificates, and writes the settings. Those come last:
/// until the host has them all, the next run begins the move again.
pub(super) async fn finish_move(
    remote: &RemoteHost,
    archive: &NodeArchive,
    host: &RestoreHost,
) -> Result<(), OperationError> {
    let addresses = list_peer_addresses(&host.settings);
    for path in list_served_paths(host) {
        let update = sign_with_names(remote, &path, &addresses).await?;
        if let Some(content) = &update.after {
            let rights = find_rights(archive, &path)?;
            remote.write(&path, content.expose(), rights).await?;
        }
    }

    for (path, text) in host.service.files() {
        let directory = directory_of(&path);
        if remote.stat(directory).await?.is_none() {
            remote.make_directories(&[directory], "755").await?;
        }
        let rights = find_rights(archive, &path)?;
        remote.write(&path, text.as_bytes(), rights).await?;
    }
    Ok(())
}

/// Returns the old peer URLs of the `reachable` hosts, if no member is restored where it was. Their
/// machines need no `--fenced` then, because no member and no API server will use those addresses.
/// Refuses if one of them still answers.
pub(super) fn list_silent_urls(
    set: &BackupSet,
    members: &[RestoreHost],
    reachable: &[String],
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let stays = |host: &RestoreHost| {
        let place = host.future_member();
        let mut old = set.manifest.snapshot.iter().flat_map(|one| &one.members);
        old.any(|old| old.name == place.member && old.peer_urls == place.peer_urls)
    };
    let Some(first) = members.first() else {
        return Ok(Vec::new());
    };
    if members.iter().any(stays) {
        return Ok(Vec::new());
    }

    let archived = reachable.iter();
    let archived = archived.map(|host| state.archived_etcd_service(set, host).attempt());
    let services = collect_all(archived)?.into_iter().flatten().flatten();
    let urls = services.flat_map(|service| service.instance.settings.peer_urls());
    let mut urls: Vec<String> = urls.collect();
    for host in members {
        urls.retain(|url| !host.future_member().peer_urls.contains(url));
    }

    let name = &first.name;
    let servers = urls.iter().filter_map(|url| host_and_port(url));
    collect_all(servers.map(|(address, port)| {
        if !state.host(name).reaches_port(&address, port)? {
            return Ok(());
        }
        let why = format!("an old etcd member may still run: {address} answers on port {port}");
        let advice = format!(
            "power that machine off; if the address is somebody else's now, block it on {name}"
        );
        Err(OperationError::new(why).hint(advice).into())
    }))?;
    Ok(urls)
}
