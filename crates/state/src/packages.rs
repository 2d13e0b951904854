//! The facts about the packages of a machine, and about its package sources.

use super::{ClusterHost, PlanResult};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::host::read_package_versions;
use kopsrun_facts::package_manager::{self, BrokenSource, ContainerdOffer, KubernetesRepository};
use kopsrun_facts::platform::MachinePlatform;
use kopsrun_facts::system_packages::{HostPackages, SystemState, UpdateSelection};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{RunContext, WaitControl};
use std::collections::{BTreeMap, BTreeSet};

impl<'a> ClusterHost<'a> {
    /// Returns the distribution and architecture, or `None` if the machine has neither apt nor dnf.
    pub fn platform(self) -> PlanResult<Option<&'a MachinePlatform>> {
        self.observe(&["platform"], async |remote| {
            MachinePlatform::read_from(remote).await
        })
        .map(Option::as_ref)
    }

    /// Returns the version of each of the packages that is installed, by name.
    pub fn package_versions(self, names: &[&str]) -> PlanResult<&'a BTreeMap<String, String>> {
        let key = ["package_versions", &names.join(" ")];
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        self.observe(&key, async move |remote| {
            let names: Vec<_> = names.iter().map(String::as_str).collect();
            read_package_versions(remote, &names).await
        })
    }

    /// Returns the updates that the machine lacks. Its package lists are refreshed for that, as soon
    /// as no other program has their lock.
    pub fn pending_updates(self, selection: &UpdateSelection) -> PlanResult<&'a SystemState> {
        let scope = if selection.only_security {
            "security"
        } else {
            "all"
        };
        let key = ["pending_updates", scope, &selection.named.join(" ")];
        let selection = selection.clone();
        self.observe_by_name(&key, async move |reader, host| {
            reader.show_progress("checking the hosts for updates");
            let mut packages = HostPackages::open(&reader.site, host, &selection).await?;
            let wait = reader
                .require_run()
                .map_or(WaitControl::SILENT, RunContext::wait);
            package_manager::wait_until_free(&packages.remote, wait).await?;
            packages.refresh().await?;
            packages.state("updates; kept").await
        })
    }

    /// Returns the Kubernetes repository among the machine's sources, or `None` if it lists none.
    pub fn listed_repository(self) -> PlanResult<Option<&'a str>> {
        self.observe(&["listed_repository"], async |remote| {
            package_manager::find_listed_repository(remote).await
        })
        .map(Option::as_deref)
    }

    /// Returns the releases that the repository has of the minor version of `version`, or `None` if
    /// it has only a compressed list. `what` names the repository in a failure.
    pub fn repository_versions(
        self,
        repository: &KubernetesRepository,
        what: &str,
        version: ReleaseVersion,
    ) -> PlanResult<Option<&'a BTreeSet<ReleaseVersion>>> {
        let minor = format!("v{}.{}", version.major, version.minor);
        let key = ["repository_versions", repository.public_name(), &minor];
        let url = repository.url().to_owned();
        let what = what.to_owned();
        self.observe_by_name(&key, async move |reader, host| {
            let remote = reader.site.host(host).await?;
            package_manager::list_repository(&reader.site, &remote, &url, &what, version).await
        })
        .map(Option::as_ref)
    }

    /// Returns the versions of Kubernetes in the machine's own sources, after a refresh of its lists.
    pub fn own_source_versions(self) -> PlanResult<&'a BTreeSet<ReleaseVersion>> {
        self.observe_by_name(&["own_source_versions"], async |reader, host| {
            let remote = reader.site.host(host).await?;
            package_manager::list_own_sources(&reader.site, &remote).await
        })
    }

    /// Returns a source that makes `apt-get update` fail, or `None` if there is none.
    fn broken_apt_source(self) -> PlanResult<Option<&'a BrokenSource>> {
        self.observe_by_name(&["broken_apt_source"], async |reader, host| {
            BrokenSource::find(&reader.site, &reader.site.host(host).await?).await
        })
        .map(Option::as_ref)
    }

    /// Returns the containerd that the machine has, or would get as `package`.
    fn containerd_offer(self, package: &str) -> PlanResult<&'a ContainerdOffer> {
        let name = package.to_owned();
        self.observe_by_name(&["containerd_offer", package], async move |reader, host| {
            ContainerdOffer::read(&reader.site, &reader.site.host(host).await?, &name).await
        })
    }
}

/// The rules for a machine with apt or dnf that is about to get the packages of a node. They
/// download package lists, so a report does without them.
impl ClusterHost<'_> {
    /// Refuses if the machine can't get this version of Kubernetes from `kube_package_repository`.
    pub fn check_repository(self, site: &ClusterSite, version: ReleaseVersion) -> PlanResult<()> {
        if self.state.is_for_report() {
            return Ok(());
        }
        let url = package_manager::read_repository(site, self.name)?;
        if url.is_empty() {
            return Ok(());
        }

        let repository = KubernetesRepository::Declared(url);
        match self.repository_versions(&repository, "`kube_package_repository`", version)? {
            Some(offered) => Ok(package_manager::require_offered(
                self.name, version, offered,
            )?),
            None => Ok(()),
        }
    }

    /// Refuses if one of the machine's own sources is broken, and a node needs its packages.
    pub fn check_own_sources(self) -> PlanResult<()> {
        if self.state.is_for_report() {
            return Ok(());
        }
        match self.broken_apt_source()? {
            Some(source) => Err(source.to_refusal(self.name).into()),
            None => Ok(()),
        }
    }

    /// Returns the version of containerd that the machine will run, or `None` if it can't be known
    /// before the installation. Refuses if it has none, and dnf finds none or can't install it.
    pub fn find_containerd(self, site: &ClusterSite) -> PlanResult<Option<ReleaseVersion>> {
        if self.state.is_for_report() {
            return Ok(None);
        }
        let Some(package) = package_manager::read_containerd_package(site, self.name)? else {
            return Ok(None);
        };
        let offer = self.containerd_offer(&package)?;
        Ok(offer.require_version(self.name, &package)?)
    }
}
