//! Hosts get packages and images from the bundle that their variable `kube_bundle` names.

use futures::{StreamExt, TryStreamExt, stream};
use kopsrun_facts::copy_binary;
use kopsrun_facts::platform::MachinePlatform;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::variables;
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_tools::bundle::archive::BundleArchive;
use kopsrun_tools::bundle::image_name::ImageName;
use kopsrun_tools::bundle::image_store::NodeImageStore;
use kopsrun_tools::bundle::refuse_platform;
use std::fs;
use std::path::{Path, PathBuf};

/// The directory for packages on the hosts. It has a subdirectory for each version, with the
/// packages and the script `install`. The roles look for that script.
const PACKAGES: &str = "/var/lib/kopsrun/bundle";
/// The limit of hosts that receive files at once. All hosts share the controller's network link.
const HOSTS_AT_ONCE: usize = 10;
const FILES_AT_ONCE: usize = 4;

/// The Kubernetes version that a bundle must or should have.
#[derive(Debug, Clone, Copy)]
pub enum BundleVersion<'a> {
    /// Exactly this version, with or without a `v`.
    Required(&'a str),
    /// This version if a bundle has it. Another version is enough to install the container runtime,
    /// because binaries and images can come from a healthy node.
    Preferred(&'a str),
}

/// A host and its bundle, which is unpacked and verified.
#[derive(Clone)]
pub struct HostBundle {
    host: String,
    is_control_plane: bool,
    archive: BundleArchive,
    unpacked: PathBuf,
}

/// The hosts that have a bundle. Without `kube_bundle`, it is empty and its methods do nothing.
#[derive(Clone, Default)]
pub struct BundleSupply(Vec<HostBundle>);

impl BundleSupply {
    /// Finds and unpacks the bundle of each host, and changes nothing on the hosts. Refuses a
    /// bundle that is damaged, or made for another platform.
    pub fn find(
        cx: &RunContext,
        hosts: &[String],
        version: BundleVersion<'_>,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let found = hosts
            .iter()
            .map(|host| find_bundle(cx, host, version, state));
        let supply = Self(collect_all(found)?.into_iter().flatten().collect());

        let unpack = |bundle: &HostBundle| {
            let archive = bundle.archive.clone();
            let dir = bundle.unpacked.clone();
            let key = ["unpacked_bundle", &bundle.unpacked.to_string_lossy()];
            state.read_slow_input(&key, move || archive.unpack(&dir))
        };
        collect_all(supply.distinct_bundles().into_iter().map(unpack))?;
        Ok(supply)
    }

    fn distinct_bundles(&self) -> Vec<&HostBundle> {
        let mut all: Vec<&HostBundle> = self.0.iter().collect();
        all.sort_by_key(|bundle| &bundle.unpacked);
        all.dedup_by_key(|bundle| bundle.unpacked.clone());
        all
    }

    /// Returns one note for the plan about each bundle that is used.
    pub fn notes(&self) -> Vec<String> {
        let describe = |bundle: &HostBundle| {
            let path = bundle.archive.path.display();
            let version = &bundle.archive.manifest.version;
            let platform = &bundle.archive.manifest.platform;
            format!("the bundle {path} is used (v{version}, {platform}); its hashes are verified")
        };
        self.distinct_bundles().into_iter().map(describe).collect()
    }

    pub fn for_host(&self, host: &str) -> Option<&HostBundle> {
        self.0.iter().find(|bundle| bundle.host == host)
    }

    pub async fn copy_packages(&self, site: &ClusterSite) -> Result<(), OperationError> {
        let copies = self.0.iter().map(|bundle| bundle.copy_packages(site));
        run_limited(copies.collect(), HOSTS_AT_ONCE).await
    }

    /// Imports the missing images on all hosts. containerd must be running.
    pub async fn import_images(&self, site: &ClusterSite) -> Result<(), OperationError> {
        let imports = self.0.iter().map(|bundle| bundle.import_images(site));
        run_limited(imports.collect(), HOSTS_AT_ONCE).await
    }
}

async fn run_limited(
    transfers: Vec<impl Future<Output = Result<(), OperationError>>>,
    at_once: usize,
) -> Result<(), OperationError> {
    stream::iter(transfers)
        .buffer_unordered(at_once)
        .try_collect()
        .await
}

impl HostBundle {
    pub(crate) fn has_version(&self, version: &str) -> bool {
        self.archive.manifest.version == version.trim_start_matches('v')
    }

    pub(crate) fn list_images(&self) -> Vec<&ImageName> {
        let files = self.archive.manifest.files.iter();
        files.filter_map(|file| file.image.as_ref()).collect()
    }

    fn directory(&self) -> String {
        format!("{PACKAGES}/v{}", self.archive.manifest.version)
    }

    /// Copies the packages to the host, but installs nothing. The script `install` is written last,
    /// so a directory that has it is complete.
    pub async fn copy_packages(&self, site: &ClusterSite) -> Result<(), OperationError> {
        let remote = &site.host(&self.host).await?;
        let dir = self.directory();
        let manifest = &self.archive.manifest;
        remote.make_directories(&[&dir], "755").await?;
        remote.remove(&format!("{dir}/install")).await?;

        let dir = &dir;
        let packages = manifest.files.iter().filter(|file| file.image.is_none());
        let sent = packages.map(|file| async move {
            let to = format!("{dir}/{}", file.name);
            let from = self.unpacked.entry(&file.name);
            Ok(remote.send(&to, &from, "0644").await?)
        });
        run_limited(sent.collect(), FILES_AT_ONCE).await?;

        let script = format!(
            "#!/bin/sh\nmanager={} version={}\n{}",
            manifest.platform.format.manager(),
            manifest.version,
            include_str!("../../tools/src/bundle/install.sh")
        );
        let path = format!("{dir}/install");
        let rights = ["0755", "root", "root"];
        remote.write(&path, script.as_bytes(), rights).await?;
        Ok(())
    }

    /// Returns the path of the script that installs packages by name. The script exists after
    /// [`Self::copy_packages`].
    pub(crate) fn installer(&self) -> String {
        format!("{}/install", self.directory())
    }

    /// Imports the images that the host lacks. containerd must be running.
    pub async fn import_images(&self, site: &ClusterSite) -> Result<(), OperationError> {
        let store = NodeImageStore {
            remote: &site.host(&self.host).await?,
            architecture: &self.archive.manifest.platform.architecture,
        };
        let present = store.list_images().await?;
        for file in &self.archive.manifest.files {
            if let Some(image) = &file.image
                && !present.contains_key(image)
                && (self.is_control_plane || !image.is_of_control_plane())
            {
                store
                    .import_archive(image, &self.unpacked.entry(&file.name))
                    .await?;
            }
        }
        Ok(())
    }
}

/// Chooses the bundle of `host`. Returns `None` if the host has no `kube_bundle`.
fn find_bundle(
    cx: &RunContext,
    host: &String,
    version: BundleVersion<'_>,
    state: &ClusterState,
) -> PlanResult<Option<HostBundle>> {
    let Some(named) = cx.site.variable(host, variables::KUBE_BUNDLE)? else {
        return Ok(None);
    };

    let path = cx.site.resolve_path(host, &named);
    let key = ["bundles", &path.display().to_string()];
    let bundles = state.read_input(&key, move |_| open_bundles(&path));
    let platform = state.host(host).platform();
    PlanChecks::default()
        .and(&bundles)
        .and(&platform)
        .finish()?;

    let platform = platform?.ok_or_else(|| refuse_platform(host))?;
    let archive = choose_bundle(bundles?, host, platform, version)?.clone();
    let name = format!("bundle{}", archive.path.display());
    Ok(Some(HostBundle {
        host: host.clone(),
        unpacked: copy_binary::binary_cache_dir(&cx.run).entry(name),
        is_control_plane: groups::control_plane_hosts(&cx.site).contains(host),
        archive,
    }))
}

/// Opens the bundle at `path`, or all `*.tar` files if `path` is a directory.
fn open_bundles(path: &Path) -> Result<Vec<BundleArchive>, OperationError> {
    let Ok(entries) = fs::read_dir(path) else {
        return Ok(vec![BundleArchive::open(path)?]);
    };
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|end| end == "tar"));
    files.sort();
    if files.is_empty() {
        let why = format!(
            "`kube_bundle` names {}, which has no *.tar file",
            path.display()
        );
        return Err(OperationError::new(why).hint(suggest_command(
            "create a bundle on a connected machine",
            "kopsrun bundle",
        )));
    }
    files.iter().map(|file| BundleArchive::open(file)).collect()
}

fn choose_bundle<'a>(
    bundles: &'a [BundleArchive],
    host: &str,
    platform: &MachinePlatform,
    wanted: BundleVersion<'_>,
) -> Result<&'a BundleArchive, OperationError> {
    let (BundleVersion::Required(version) | BundleVersion::Preferred(version)) = wanted;
    let version = version.trim_start_matches('v');
    let mut usable = bundles
        .iter()
        .filter(|bundle| bundle.manifest.platform == *platform);
    let exact = usable
        .clone()
        .find(|bundle| bundle.manifest.version == version);
    let other = match wanted {
        BundleVersion::Preferred(_) => usable.next_back(),
        BundleVersion::Required(_) => None,
    };

    exact.or(other).ok_or_else(|| {
        let failure = OperationError::new(format!(
            "{host} needs a bundle with v{version} for {platform}"
        ));
        let found = bundles.iter().map(|BundleArchive { path, manifest }| {
            format!(
                "{} has v{} for {}",
                path.display(),
                manifest.version,
                manifest.platform
            )
        });
        found.fold(failure, OperationError::hint).hint(
            suggest_command(
                "create it on a connected machine of that kind",
                "kopsrun bundle --to",
            )
            .value(&format!("v{version}")),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::BundleVersion::{Preferred, Required};
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use kopsrun_tools::bundle::archive::write_bundle;

    #[test]
    fn a_host_gets_only_a_bundle_for_its_distribution_and_architecture() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(open_bundles(dir.path()).is_err());
        let debian = "debian 12 x86_64 apt";
        for (version, platform) in [
            ("1.35.1", debian),
            ("1.36.2", debian),
            ("1.37.0", "rocky 9 x86_64 dnf"),
        ] {
            write_bundle(dir.path(), version, platform);
        }

        let bundles = open_bundles(dir.path()).expect("bundles");
        let choose = |platform, wanted| {
            let platform = MachinePlatform::parse(platform).expect("a platform");
            let found = choose_bundle(&bundles, "node1", &platform, wanted);
            found.ok().map(|bundle| bundle.manifest.version.as_str())
        };

        assert_eq!(choose(debian, Required("v1.35.1")), Some("1.35.1"));
        assert_eq!(choose(debian, Preferred("v1.35.1")), Some("1.35.1"));
        assert_eq!(choose(debian, Required("1.37.0")), None);
        assert_eq!(choose(debian, Preferred("1.37.0")), Some("1.36.2"));
        assert_eq!(choose("debian 13 x86_64 apt", Preferred("1.35.1")), None);
        assert_eq!(choose("debian 12 aarch64 apt", Preferred("1.35.1")), None);
    }

    #[test]
    fn a_host_without_apt_or_dnf_gets_no_bundle() {
        let cluster = TestCluster::with_inventory("[kube_node]\nnode4 kube_bundle=/bundles\n");
        let mut state = PlantedState::new(&cluster.cx);
        state.plant(&["bundles", "/bundles"], Vec::<BundleArchive>::new());
        state.plant_json(&["hosts", "node4", "platform"], serde_json::Value::Null);

        let host = "node4".to_owned();
        let text = state
            .refusal(|state| find_bundle(&cluster.cx, &host, Required("1.35.1"), state).map(drop));
        assert!(
            text.contains("node4: bundles need a distribution with apt or dnf"),
            "{text}"
        );
    }
}
