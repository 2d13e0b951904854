//! Support for clusters without access to package repositories and registries.
//!
//! This file creates a bundle on a connected machine. `steps::bundle_supply` copies its content to hosts.
//! `peer_images` copies images between nodes, without a bundle.

pub mod archive;
mod connected_machine;
pub mod image_name;
pub mod image_store;
pub mod peer_images;
mod wanted_content;

use archive::{BundleArchive, BundleFile, BundleManifest};
use connected_machine::ConnectedMachine;
use image_name::ImageName;
use kopsrun_backup::archive::digest;
use kopsrun_facts::proxy::{self, ProxyEnvironment};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_safe_types::foreign::{FileName, JoinName};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde::Serialize;
use std::fs;
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;
use wanted_content::WantedContent;

#[derive(Debug, Clone)]
pub struct BundleOptions {
    /// The Kubernetes version: `v1.35` or `v1.35.1`. `None` means the value of `kube_version`.
    pub to: Option<String>,
    /// The connected machine: a host of the inventory, or `localhost`.
    pub host: String,
    /// Images to add to those that the cluster itself needs.
    pub images: Vec<String>,
    /// Packages to add to those that the cluster itself needs.
    pub packages: Vec<String>,
    /// Leave out the images, for nodes that can reach a registry.
    pub no_images: bool,
    /// The output directory on the controller. The file is named after its version and platform.
    pub directory: PathBuf,
}

#[derive(Debug, Clone, Serialize)]
pub struct BundleSummary {
    pub file: PathBuf,
    pub sha256: String,
    pub size: u64,
    pub version: String,
    pub platform: String,
    pub packages: Vec<String>,
    pub images: Vec<String>,
}

/// Creates a bundle. Connects only to the connected machine, not to the nodes. An earlier bundle of
/// the same name is replaced when the new one is complete.
pub async fn create_bundle(
    site: &ClusterSite,
    options: &BundleOptions,
    sink: &dyn EventSink,
    stop: &CancellationToken,
) -> Result<BundleSummary, OperationError> {
    let wanted = WantedContent::read(site, &ClusterSpec::read(site)?, options)?;
    for image in &wanted.images.always_pulled {
        let text = format!(
            "a manifest always pulls {image}, so its pods won't start without a registry: set imagePullPolicy to IfNotPresent"
        );
        emit_note(sink, MessageLevel::Warning, text);
    }

    let mut remote = site.host(&options.host).await?;
    // The nodes' `ansible_user` is no reason to use sudo on the controller.
    if options.host == "localhost" && !site.request.escalate.enabled {
        remote.escalate = None;
    }

    let directory =
        fs::create_dir_all(&options.directory).and_then(|()| options.directory.canonicalize());
    let directory = directory.map_err(|error| file_failure(&options.directory, &error))?;
    let name = format!(".kopsrun-bundle-{}", std::process::id());
    let collected = directory.entry(name);

    let creation = async {
        // The nodes' proxy doesn't apply to a controller that the inventory doesn't list.
        let proxy = if site.inventory.has_host(&options.host) {
            proxy::for_packages(site, &options.host)?
        } else {
            ProxyEnvironment::new()
        };
        let machine =
            ConnectedMachine::begin(remote, proxy, &wanted.repository, &wanted.minor()).await?;
        let download = download_content(&machine, &wanted, &collected, sink);
        let manifest = stop.run_until_cancelled(download).await;
        if let Err(why) = machine.remove_directory().await {
            emit_note(sink, MessageLevel::Warning, why.message);
        }
        let manifest = manifest.unwrap_or_else(|| Err(OperationError::stopped_by_operator()))?;
        write_archive(manifest, &collected, &directory)
    };
    let creation = creation.await;
    fs::remove_dir_all(&collected).ok();
    creation
}

fn emit_note(sink: &dyn EventSink, level: MessageLevel, text: String) {
    let host = None;
    sink.emit(RunEvent::Note { level, text, host });
}

fn file_failure(path: &Path, error: &std::io::Error) -> OperationError {
    OperationError::new(format!("{}: {error}", path.display()))
}

async fn download_content(
    machine: &ConnectedMachine,
    wanted: &WantedContent,
    into: &Path,
    sink: &dyn EventSink,
) -> Result<BundleManifest, OperationError> {
    let describe = |name: FileName, image: Option<ImageName>| {
        let path = into.entry(&name);
        let (sha256, _) = digest(&path).map_err(|error| file_failure(&path, &error))?;
        Ok::<_, OperationError>(BundleFile {
            name,
            sha256,
            image,
        })
    };

    let offered = machine.list_versions().await.map_err(|why| {
        why.hint(format!("check that {} is released, and that the machine reaches its package sources and `kube_package_repository`", wanted.minor()))
    })?;
    let version = wanted.choose_version(&offered)?;
    let text = format!(
        "downloading the packages of v{version} for {}",
        machine.platform
    );
    emit_note(sink, MessageLevel::Info, text);

    let mut files = Vec::new();
    for name in machine
        .download_packages(version, &wanted.packages(machine.platform.format))
        .await?
    {
        machine
            .fetch_file(&format!("packages/{name}"), &into.entry(&name))
            .await?;
        files.push(describe(name, None)?);
    }

    let mut images = wanted.images.names.clone();
    if wanted.has_images {
        images.extend(
            machine
                .list_images(&wanted.kubeadm_configuration(version))
                .await?,
        );
    }
    machine.set_mirrors(&wanted.mirrors).await?;
    for (number, image) in (1..).zip(images) {
        emit_note(sink, MessageLevel::Info, format!("downloading {image}"));
        let name = FileName::made_of(&format!("image-{number}.tar"));
        machine.download_image(&image, &into.entry(&name)).await?;
        files.push(describe(name, Some(image))?);
    }

    Ok(BundleManifest {
        format: archive::FORMAT,
        version: version.to_string(),
        platform: machine.platform.clone(),
        files,
    })
}

fn write_archive(
    manifest: BundleManifest,
    from: &Path,
    directory: &Path,
) -> Result<BundleSummary, OperationError> {
    let version = format!("v{}", manifest.version);
    let platform = manifest.platform.to_string();
    let path = directory.entry(format!(
        "kubernetes-{version}-{}.tar",
        platform.replace(' ', "-")
    ));

    let bundle = BundleArchive { path, manifest };
    let written = bundle.write(from).and_then(|()| digest(&bundle.path));
    let (sha256, size) = written.map_err(|error| file_failure(&bundle.path, &error))?;

    let files = &bundle.manifest.files;
    let is_package = |name: &String| matches!(name.rsplit('.').next(), Some("deb" | "rpm"));
    Ok(BundleSummary {
        packages: files
            .iter()
            .map(|file| file.name.to_string())
            .filter(is_package)
            .collect(),
        images: files
            .iter()
            .filter_map(|file| Some(file.image.as_ref()?.to_string()))
            .collect(),
        file: bundle.path,
        sha256,
        size,
        version,
        platform,
    })
}

pub fn refuse_platform(host: &str) -> OperationError {
    OperationError::new(format!(
        "{host}: bundles need a distribution with apt or dnf"
    ))
}
