//! The certificate files of a new etcd member, modelled on those of a healthy member.

use crate::certs::etcd_files::{EtcdFiles, directory_of, named_paths};
use crate::certs::etcd_member_certs;
use crate::machine::is_in_usual_directory;
use crate::missing_files::missing_files;
use crate::node::rewrite_settings::HostSubstitution;
use crate::template::node_files::{NodeFile, files_to_copy};
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, host_files};
use std::collections::BTreeSet;

/// The certificates that a new member needs, and the member whose host would issue them.
#[derive(Clone)]
pub struct CertificateOrder {
    pub template_host: String,
    pub template_settings: EtcdSettings,
    pub target_host: String,
    pub target_settings: EtcdSettings,
    /// Turns the template member's names into the new member's.
    pub names: HostSubstitution,
}

/// Returns the directories of etcd's files that hold only certificates, and so are handled as a
/// whole.
pub fn usual_directories(settings: &EtcdSettings) -> BTreeSet<String> {
    let named = named_paths(settings);
    let directories = named.iter().map(|path| directory_of(path));
    directories
        .filter(|path| is_in_usual_directory(path))
        .map(str::to_owned)
        .collect()
}

impl CertificateOrder {
    /// Returns a text that differs for different orders. All else follows from these names.
    pub fn to_key(&self) -> String {
        let settings = &self.target_settings;
        let urls = [settings.peer_urls(), settings.client_urls()].concat();
        let member = settings.name().unwrap_or_default();
        format!(
            "{} {} {member} {}",
            self.template_host,
            self.target_host,
            urls.join(" ")
        )
    }

    /// Returns the files that the new member's machine gets. The inner error says why they can't be
    /// made, for example because the template host doesn't have the CA's key.
    pub async fn try_files(
        &self,
        site: &ClusterSite,
    ) -> Result<Result<Vec<NodeFile>, String>, OperationError> {
        let remote = site.host(&self.template_host).await?;
        let settings = &self.template_settings;
        let directories = usual_directories(settings);
        let directories: Vec<&str> = directories.iter().map(String::as_str).collect();
        let named = EtcdFiles::read_for(&remote, std::slice::from_ref(settings)).await?;
        let mut files = named.into_files_without_links();
        if !directories.is_empty() {
            files.extend(host_files::files(&remote, &directories).await?);
        }

        let hosts = site.inventory.hosts();
        let others = hosts.iter().map(ToString::to_string);
        let others: Vec<String> = others
            .filter(|host| *host != self.template_host && *host != self.target_host)
            .collect();
        let required = etcd_member_certs::required_names(&self.target_settings);
        let new_files = files_to_copy(&files, &self.names, &others, &required);
        Ok(new_files.and_then(|files| self.require_named_files(files)))
    }

    /// Returns `files` if they include every file that the new member's settings name.
    fn require_named_files(&self, files: Vec<NodeFile>) -> Result<Vec<NodeFile>, String> {
        let is_provided = |path: &String| {
            files.iter().any(|file| {
                file.path() == path || matches!(file, NodeFile::Sibling(new) if new.key == *path)
            })
        };
        let named = named_paths(&self.target_settings);
        if let Some(path) = named.iter().find(|path| !is_provided(path)) {
            let host = &self.template_host;
            return Err(format!("{host} has no file from which {path} can be made"));
        }
        Ok(files)
    }

    /// Does the same as [`Self::try_files`], but fails if the files can't be made.
    pub async fn list_files(&self, site: &ClusterSite) -> Result<Vec<NodeFile>, OperationError> {
        self.try_files(site).await?.map_err(OperationError::new)
    }

    /// Returns the paths of the files that the new member's machine lacks, or has in another form.
    pub async fn list_missing(&self, site: &ClusterSite) -> Result<Vec<String>, OperationError> {
        let files = self.list_files(site).await?;
        let target = site.host(&self.target_host).await?;
        let missing = missing_files(&files, &target, &self.names).await?;
        Ok(missing.iter().map(|file| file.path().to_owned()).collect())
    }
}
