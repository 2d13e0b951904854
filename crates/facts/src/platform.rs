//! The kind of machine that a bundle's packages and images are for.

use kopsrun_cluster::RemoteHost;
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BundleFormat {
    Apt,
    Dnf,
}

impl BundleFormat {
    pub fn manager(self) -> &'static str {
        match self {
            Self::Apt => "apt",
            Self::Dnf => "dnf",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachinePlatform {
    pub distribution: String,
    pub release: String,
    /// The architecture as Kubernetes names it, such as `amd64`.
    pub architecture: String,
    pub format: BundleFormat,
}

impl MachinePlatform {
    /// Returns `None` if the machine has neither apt nor dnf.
    pub async fn read_from(remote: &RemoteHost) -> Result<Option<Self>, OperationError> {
        let (system, machine, dnf) = tokio::try_join!(
            remote.command(&["cat", "/etc/os-release"]),
            remote.command(&["uname", "-m"]),
            remote.stat("/usr/bin/dnf")
        )?;
        Ok(Self::from_os_release(&system, &machine, dnf.is_some()))
    }

    fn from_os_release(text: &str, machine: &str, has_dnf: bool) -> Option<Self> {
        let value = |name: &str| {
            let value = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            value
                .map(|value| value.trim_matches(['"', '\'']))
                .filter(|value| !value.is_empty())
        };

        let id = value("ID")?;
        let release = value("VERSION_ID")
            .or(value("VERSION_CODENAME"))
            .unwrap_or("unknown");

        let mut family = value("ID_LIKE").unwrap_or_default().split(' ').chain([id]);
        // Minor releases of an RPM distribution share their packages. Ubuntu 24.04 and 24.10 don't.
        let (release, manager) = if family.any(|name| name == "debian") {
            (release, "apt")
        } else {
            (release.split('.').next()?, has_dnf.then_some("dnf")?)
        };
        Self::parse(&format!("{id} {release} {machine} {manager}"))
    }

    /// Parses four words, such as `debian 12 x86_64 apt`. Returns `None` for an unknown package
    /// manager, and for special characters: the words become part of a file name on the controller.
    pub fn parse(text: &str) -> Option<Self> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let words: Vec<&str> = text.split_whitespace().collect();
        let [distribution, release, machine, manager] = words[..] else {
            return None;
        };

        let architecture = match machine {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let mut formats = [BundleFormat::Apt, BundleFormat::Dnf].into_iter();
        let platform = Self {
            distribution: distribution.to_owned(),
            release: release.to_owned(),
            architecture: architecture.to_owned(),
            format: formats.find(|format| format.manager() == manager)?,
        };
        words.concat().chars().all(is_plain).then_some(platform)
    }
}

impl fmt::Display for MachinePlatform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let distribution = &self.distribution;
        let release = &self.release;
        write!(f, "{distribution} {release} {}", self.architecture)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rpm_distributions_share_packages_between_minor_releases() {
        let read = |text, has_dnf| {
            Some(MachinePlatform::from_os_release(text, "x86_64", has_dnf)?.to_string())
        };
        let ubuntu = read("ID=ubuntu\nID_LIKE=debian\nVERSION_ID=\"24.04\"", false);
        assert_eq!(ubuntu.as_deref(), Some("ubuntu 24.04 amd64"));
        let rocky = "ID_LIKE=\"rhel fedora\"\nID=\"rocky\"\nVERSION_ID=\"9.4\"";
        assert_eq!(read(rocky, true).as_deref(), Some("rocky 9 amd64"));
        assert_eq!(read(rocky, false), None);
    }

    #[test]
    fn only_plain_words_and_known_managers_are_a_platform() {
        let read = |text| MachinePlatform::parse(text).map(|found| found.to_string());
        let found = read("rocky 9 aarch64 dnf\n");
        assert_eq!(found.as_deref(), Some("rocky 9 arm64"));
        assert_eq!(read("alpine 3 x86_64 "), None);
        assert_eq!(read("../etc 12 x86_64 apt"), None);
    }
}
