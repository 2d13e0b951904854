//! Derives the content of a bundle from the inventory and the options. Contacts no host.

use super::BundleOptions;
use super::image_name::{ContainerImages, ImageName};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::package_manager;
use kopsrun_facts::platform::BundleFormat;
use kopsrun_facts::spec::{ApiEndpoint, ClusterSpec};
use kopsrun_language::yaml;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;
use serde_json::{Value as Json, json};
use std::path::Path;
use std::sync::Arc;

/// Returns the system packages that kubeadm, the kubelet and the roles use. The Kubernetes packages
/// no longer depend on all of them.
fn system_packages(format: BundleFormat) -> impl Iterator<Item = &'static str> {
    let specific = match format {
        BundleFormat::Apt => "conntrack iproute2 procps",
        BundleFormat::Dnf => "conntrack-tools iproute procps-ng",
    };
    specific.split(' ').chain([
        "ethtool", "iptables", "kmod", "nftables", "openssl", "socat",
    ])
}

pub(super) struct WantedContent {
    /// The major and minor version, and the patch version if one was given.
    version: Vec<u32>,
    pub(super) repository: String,
    pub(super) mirrors: Json,
    pub(super) has_images: bool,
    /// The images that are needed in addition to those that kubeadm lists.
    pub(super) images: ContainerImages,
    packages: Vec<String>,
    spec: ClusterSpec,
}

impl WantedContent {
    pub(super) fn read(
        site: &ClusterSite,
        spec: &ClusterSpec,
        options: &BundleOptions,
    ) -> Result<Self, OperationError> {
        if options.host != "localhost" && !site.inventory.has_host(&options.host) {
            let why = OperationError::new(format!("{} is not in the inventory", options.host));
            return Err(why.suggest(&options.host, &site.inventory.hosts()));
        }

        let version = match &options.to {
            Some(to) => to.clone(),
            None => spec
                .require_version()
                .map_err(|why| why.hint("or pass --to"))?
                .to_string(),
        };
        let images = if options.no_images {
            ContainerImages::default()
        } else {
            list_own_images(spec, &options.images)?
        };

        // Use the variables of a node, not those of the connected machine.
        let host = &spec.control_plane_hosts[0];
        let runtime = site.variable(host, variables::CONTAINER_RUNTIME_PACKAGES)?;
        let runtime = runtime.unwrap_or_else(|| vec!["containerd".to_owned()]);
        Ok(Self {
            version: parse_version(&version)?,
            repository: package_manager::read_repository(site, host)?,
            mirrors: site
                .variable(host, variables::CONTAINERD_REGISTRIES_MIRRORS)?
                .unwrap_or_default(),
            has_images: !options.no_images,
            images,
            packages: [runtime, options.packages.clone()].concat(),
            spec: spec.clone(),
        })
    }

    /// Returns the minor version, such as `v1.35`.
    pub(super) fn minor(&self) -> String {
        format!("v{}.{}", self.version[0], self.version[1])
    }

    pub(super) fn choose_version(
        &self,
        offered: &[ReleaseVersion],
    ) -> Result<ReleaseVersion, OperationError> {
        newest_matching(&self.version, offered).ok_or_else(|| {
            let wanted: Vec<String> = self.version.iter().map(u32::to_string).collect();
            let why = OperationError::new(format!("no package source offers kubeadm {}", wanted.join(".")));
            match newest_matching(&self.version[..2], offered) {
                Some(newest) => why.hint(format!("the newest release of {} is v{newest}", self.minor())),
                None => why.hint("check the version, and that the connected machine reaches `kube_package_repository`"),
            }
        })
    }

    /// Returns the packages that are needed in addition to kubeadm, kubelet and kubectl.
    pub(super) fn packages(&self, format: BundleFormat) -> Vec<String> {
        let system = system_packages(format).map(str::to_owned);
        system.chain(self.packages.clone()).collect()
    }

    /// Returns a `ClusterConfiguration` with only the settings that choose images. The connected
    /// machine needs to know nothing else about the cluster.
    pub(super) fn kubeadm_configuration(&self, version: ReleaseVersion) -> Json {
        let overrides = &self.spec.cluster_overrides;
        let image_of = |part: &Json| json!({ "imageRepository": part["imageRepository"], "imageTag": part["imageTag"] });
        json!({
            "apiVersion": format!("kubeadm.k8s.io/v1beta{}", if version.minor < 31 { 3 } else { 4 }),
            "kind": "ClusterConfiguration",
            "kubernetesVersion": format!("v{version}"),
            "imageRepository": overrides["imageRepository"].as_str().unwrap_or(&self.spec.image_repository),
            "dns": image_of(&overrides["dns"]),
            "etcd": { "local": image_of(&overrides["etcd"]["local"]) },
        })
    }
}

fn list_own_images(
    spec: &ClusterSpec,
    extra: &[String],
) -> Result<ContainerImages, OperationError> {
    let mut images = ContainerImages::default();
    for file in spec.manifests() {
        images.collect_from(&read_manifest(file)?);
    }
    let balancer = match &spec.endpoint {
        ApiEndpoint::LocalBalancer { image } => Some(image),
        ApiEndpoint::External { .. } => None,
    };
    for name in extra.iter().chain(balancer) {
        images
            .names
            .insert(ImageName::try_from(name.clone()).map_err(OperationError::new)?);
    }
    Ok(images)
}

fn parse_version(text: &str) -> Result<Vec<u32>, OperationError> {
    ReleaseVersion::parse_wanted(text).ok_or_else(|| {
        OperationError::new(format!("'{text}' is not a version like v1.35 or v1.35.1"))
    })
}

fn newest_matching(wanted: &[u32], offered: &[ReleaseVersion]) -> Option<ReleaseVersion> {
    let is_match =
        |offer: &ReleaseVersion| [offer.major, offer.minor, offer.patch].starts_with(wanted);
    offered.iter().copied().filter(is_match).max()
}

/// Reads all YAML documents of the file into one JSON list.
fn read_manifest(file: &Path) -> Result<Json, OperationError> {
    let failed = |why: String| {
        OperationError::new(format!("the manifest {} can't be read: {why}", file.display()))
            .hint("check `kube_network_manifest` and `kube_addon_manifests`; relative paths begin at the inventory")
    };
    let text = std::fs::read_to_string(file).map_err(|error| failed(error.to_string()))?;
    let documents = yaml::parse(&text, &Arc::from(file)).map_err(|fault| failed(fault.message))?;
    let values = documents
        .iter()
        .map(|node| node.value().map(|value| value.to_json()));
    values
        .collect::<Result<_, _>>()
        .map_err(|fault| failed(fault.message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minor_version_means_its_newest_patch_release() {
        let offered = ["1.3.1", "1.35.9", "1.35.11", "1.35.1", "1.36.0"];
        let offered: Vec<_> = offered
            .into_iter()
            .filter_map(ReleaseVersion::parse)
            .collect();
        let choose = |text| newest_matching(&parse_version(text).expect(text), &offered);
        assert_eq!(choose("v1.35"), ReleaseVersion::parse("1.35.11"));
        assert_eq!(choose("1.35.1"), ReleaseVersion::parse("1.35.1"));
        assert_eq!(choose("1.3"), ReleaseVersion::parse("1.3.1"));
        assert_eq!(choose("1.35.2"), None);
        for text in ["1", "1.35.", "1.35.1-1", "latest"] {
            assert_eq!(
                parse_version(text).expect_err(text).message,
                format!("'{text}' is not a version like v1.35 or v1.35.1")
            );
        }
    }

    #[test]
    fn a_version_that_is_not_offered_is_refused_with_the_newest_one() {
        let wanted = WantedContent {
            version: vec![1, 35, 7],
            repository: String::new(),
            mirrors: Json::Null,
            has_images: false,
            images: ContainerImages::default(),
            packages: Vec::new(),
            spec: ClusterSpec::from_variables(&json!({})).expect("a spec"),
        };
        let offered = [ReleaseVersion::parse("1.35.2").expect("a version")];

        assert_eq!(
            wanted
                .choose_version(&offered)
                .expect_err("not offered")
                .to_line(),
            "no package source offers kubeadm 1.35.7; the newest release of v1.35 is v1.35.2"
        );
    }

    #[test]
    fn a_missing_manifest_is_refused_by_its_path() {
        let variables = json!({ "kube_network_manifest": "/nowhere/network.yml" });
        let spec = ClusterSpec::from_variables(&variables).expect("a spec");

        let why = list_own_images(&spec, &[]).map(drop).expect_err("no file");
        let expected = "the manifest /nowhere/network.yml can't be read: ";
        assert!(why.message.starts_with(expected), "{why}");
    }
}
