//! Reads the machine model from a host or from its archive.

use super::layout::{
    ETCD_ENVIRONMENT_FILES, ETCD_UNIT, MANIFESTS, MANIFESTS_ASIDE, UNIT_DIRECTORY,
};
use super::recognise::recognise;
use super::{ComponentKind, KernelState, MachineModel};
use crate::host_access::HostAccess;
use crate::{RemoteHost, RemoteHostError};
use futures::future::try_join_all;
use host::modules::inspect::{HostInspection, InspectedUnit, LARGEST_FILE};
use serde_json::json;
use std::io;

/// The limit on rounds of reading files. A unit may name a script, which names an environment file,
/// which names a configuration file. Each takes one round.
const MAX_ROUNDS: usize = 4;
const MAX_ENTRIES: usize = 512;

impl MachineModel {
    /// Reads the model, usually in one round trip. Scripts, stopped components and an unusual `staticPodPath` need more.
    ///
    /// # Errors
    /// The host can't be reached, or its answer is no inspection.
    pub async fn read(host_access: &dyn HostAccess) -> io::Result<Self> {
        let read = || read_components(host_access, &ComponentKind::ALL);
        match host_access.model_cache() {
            Some(cache) => cache.get_or_try_init(read).await.cloned(),
            None => read().await,
        }
    }

    /// Like [`Self::read`], but includes the container runtime and never uses the cache.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub async fn read_with_runtime(host_access: &dyn HostAccess) -> io::Result<Self> {
        read_components(
            host_access,
            &[&ComponentKind::ALL[..], &ComponentKind::RUNTIME].concat(),
        )
        .await
    }
}

async fn read_components(
    host_access: &dyn HostAccess,
    kinds: &[ComponentKind],
) -> io::Result<MachineModel> {
    let programs: Vec<_> = kinds.iter().map(|kind| kind.program()).collect();
    let model = read_model(host_access, &programs, MANIFESTS).await?;
    match model.unusual_pod_path() {
        Some(path) => read_model(host_access, &programs, &path).await,
        None => Ok(model),
    }
}

impl RemoteHost {
    /// Reads only the kernel's state. It needs no systemd and starts no process.
    ///
    /// # Errors
    /// The host can't be reached, or its answer is no inspection.
    pub async fn read_kernel(&self) -> Result<KernelState, RemoteHostError> {
        let inspection = inspect_host(self, &[], &[]).await?;
        Ok(inspection.unwrap_or_default().kernel)
    }
}

async fn read_model(
    host_access: &dyn HostAccess,
    programs: &[&str],
    manifests: &str,
) -> io::Result<MachineModel> {
    let mut inspection =
        match inspect_host(host_access, programs, &[manifests, MANIFESTS_ASIDE]).await? {
            Some(inspection) => inspection,
            None => inspect_files(host_access).await?,
        };

    for _ in 0..MAX_ROUNDS {
        let (model, unread) = recognise(inspection);
        if unread.is_empty() {
            return Ok(model);
        }
        inspection = model.inspection;
        read_files(host_access, unread.into_iter().take(32), &mut inspection).await?;
    }
    Ok(recognise(inspection).0)
}

/// Runs the module `_inspect` and limits the size of its answer. Returns `None` for an archive.
async fn inspect_host(
    host_access: &dyn HostAccess,
    programs: &[&str],
    manifest_directories: &[&str],
) -> io::Result<Option<HostInspection>> {
    let args = json!({
        "programs": programs,
        "manifest_directories": manifest_directories,
        "tools": ["docker", "openssl"],
    });
    let Some(mut outcome) = host_access.inspect(args).await? else {
        return Ok(None);
    };

    let Some(answer) = outcome.data.remove("inspection") else {
        let why = outcome.data.get("msg").and_then(|why| why.as_str());
        let why = why.unwrap_or("no answer");
        return Err(io::Error::other(format!(
            "its services can't be read: {why:.300}"
        )));
    };

    let inspection: HostInspection = serde_json::from_value(answer).map_err(io::Error::other)?;
    let counts = [
        inspection.units.len(),
        inspection.manifests.len(),
        inspection.processes.len(),
        inspection.files.len(),
    ];
    let mut texts = inspection.files.values().flatten();
    if counts.iter().any(|count| *count > MAX_ENTRIES)
        || texts.any(|text| text.len() > LARGEST_FILE)
    {
        return Err(io::Error::other("its list of services is too long"));
    }
    Ok(Some(inspection))
}

/// Builds an inspection from the files that an archive lists. Without a list, it reads only etcd's
/// files, at the paths of kubespray and kubeadm.
async fn inspect_files(host_access: &dyn HostAccess) -> io::Result<HostInspection> {
    let usual_unit = format!("{UNIT_DIRECTORY}/{ETCD_UNIT}");
    let mut paths = host_access.list_configuration();
    if paths.is_empty() {
        paths
            .extend([MANIFESTS, MANIFESTS_ASIDE].map(|directory| format!("{directory}/etcd.yaml")));
        paths.extend(ETCD_ENVIRONMENT_FILES.map(str::to_owned));
        paths.push(usual_unit.clone());
    }
    paths.truncate(32);

    let mut inspection = HostInspection::default();
    read_files(host_access, paths.iter().cloned(), &mut inspection).await?;
    paths.retain(|path| matches!(inspection.files.get(path), Some(Some(_))));
    // Files that are not pod manifests are skipped later.
    inspection.manifests.clone_from(&paths);

    let has_unit = paths.iter().any(|path| path.ends_with(".service"));
    let environment = paths
        .iter()
        .find(|path| ETCD_ENVIRONMENT_FILES.contains(&path.as_str()));
    // Older backup sets lack a unit that a package had installed. Its environment file still
    // identifies the member.
    if !has_unit && let Some(file) = environment {
        let unit = format!("[Service]\nEnvironmentFile={file}\nExecStart=/usr/local/bin/etcd\n");
        inspection.files.insert(usual_unit.clone(), Some(unit));
        paths.push(usual_unit);
    }

    for path in paths.iter().filter(|path| path.ends_with(".service")) {
        let name = path.rsplit('/').next().unwrap_or_default();
        let drop_ins = paths
            .iter()
            .filter(|other| other.contains(&format!("/{name}.d/")));
        inspection.units.push(InspectedUnit {
            name: name.to_owned(),
            paths: [path].into_iter().chain(drop_ins).cloned().collect(),
            is_enabled: true,
            ..InspectedUnit::default()
        });
    }
    Ok(inspection)
}

/// Reads these files concurrently into the inspection. A file that is too large counts as missing.
async fn read_files(
    host_access: &dyn HostAccess,
    paths: impl Iterator<Item = String>,
    into: &mut HostInspection,
) -> io::Result<()> {
    let reads = paths.map(|path| async move {
        let content = host_access.read(&path).await?;
        let bytes = content.as_ref().map(|content| content.expose());
        let bytes = bytes.filter(|bytes| bytes.len() <= LARGEST_FILE);
        let text = bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Ok::<_, io::Error>((path, text))
    });
    let reads: Vec<_> = reads.collect();
    into.files.extend(try_join_all(reads).await?);
    Ok(())
}
