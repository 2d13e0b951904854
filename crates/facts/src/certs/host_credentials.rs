//! Reads every file of a host that holds a CA, a certificate, a key or a kubeconfig, with its
//! content.

use super::credential_file::{PemBlock, PemSection, parse_sections};
use super::credential_paths::CredentialPaths;
use crate::machine::locate_on_host;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, host_files};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone)]
pub struct CredentialFile {
    pub found: HostFile,
    pub sections: Vec<PemSection>,
}

impl CredentialFile {
    pub fn parse(found: HostFile) -> Self {
        Self {
            sections: parse_sections(found.bytes.expose()),
            found,
        }
    }

    pub fn blocks(&self) -> impl Iterator<Item = &PemBlock> {
        self.sections.iter().flat_map(|section| &section.blocks)
    }

    pub fn trusts(&self, key: &PemBlock) -> bool {
        self.sections.iter().any(|section| section.trusts(key))
    }
}

/// Credential files, keyed by their path with links resolved.
pub type CredentialFiles = BTreeMap<String, CredentialFile>;

/// Reads and parses the files at and below `paths`.
pub async fn read_credential_files(
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<CredentialFiles, OperationError> {
    let files = host_files::files(remote, paths).await?.into_iter();
    Ok(files
        .map(|(path, file)| (path, CredentialFile::parse(file)))
        .collect())
}

pub struct HostCredentials {
    pub name: String,
    pub machine: MachineModel,
    pub files: CredentialFiles,
    /// The files of network add-ons and of users, and copies elsewhere. They are never written.
    pub foreign: CredentialFiles,
    /// Maps each path that a component's settings name to its path in `files`.
    pub(super) used: BTreeMap<String, String>,
}

impl HostCredentials {
    pub async fn read(site: &ClusterSite, host: &str) -> Result<Self, OperationError> {
        let remote = site.host(host).await?;
        let search = CredentialPaths::find(site, &remote).await?;
        let own = search.list_own();
        let mut paths = own.clone();
        paths.extend(search.foreign.iter().map(String::as_str));
        let paths: Vec<_> = paths.into_iter().collect();
        let all = read_credential_files(&remote, &paths).await?;

        // A private key with any other owner counts as foreign: that owner may be the very person
        // who is to be locked out.
        let owners = search
            .used
            .values()
            .filter_map(|path| Some(all.get(path)?.found.owner.clone()));
        let owners: BTreeSet<_> = owners
            .chain(["root", "kube", "etcd"].map(str::to_owned))
            .collect();
        let is_personal = |file: &CredentialFile| {
            !owners.contains(&file.found.owner) && file.blocks().any(PemBlock::is_private)
        };

        let (files, foreign) = all
            .into_iter()
            .partition(|(path, file)| own.contains(path.as_str()) && !is_personal(file));
        Ok(Self {
            name: host.to_owned(),
            machine: Arc::unwrap_or_clone(search.machine),
            files,
            foreign,
            used: search.used,
        })
    }

    /// Returns true if a component reads `path`, which is a key of `files`.
    pub fn is_used(&self, path: &str) -> bool {
        self.used.values().any(|used| used == path)
    }

    /// Returns the file that a component's settings call `name`, with its path in `files`.
    pub fn find_named(&self, name: &str) -> Option<(&String, &CredentialFile)> {
        self.files
            .get_key_value(self.used.get(name).map_or(name, String::as_str))
    }

    /// Like [`Self::find_named`], but for the file that `flag` names at the component's next start.
    pub fn find_by_flag(
        &self,
        kind: ComponentKind,
        flag: &str,
    ) -> Option<(&String, &CredentialFile)> {
        let config = &self.machine.component(kind)?.config;
        self.find_named(&locate_on_host(config, config.flag(flag)?)?)
    }
}

/// Returns the private key of a certificate or a public key, with its path.
pub fn find_private_key<'a>(
    files: &'a CredentialFiles,
    public: &PemBlock,
) -> Option<(&'a String, &'a PemBlock)> {
    files.iter().find_map(|(path, file)| {
        Some((
            path,
            file.blocks()
                .find(|block| block.is_private_key_of(public))?,
        ))
    })
}
