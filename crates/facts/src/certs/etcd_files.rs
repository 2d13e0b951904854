//! Finds the files that etcd's settings refer to on one host, in whatever directory. Certificate
//! lists, renewals, backups and new members all use this module.
//!
//! The paths are text from that host. They are read only from that host, and never from a worker.

use crate::etcd::etcd_service::{EtcdService, read_instances};
use crate::etcd::events;
use crate::machine::is_in_usual_directory;
use futures::future::join_all;
use indexmap::IndexMap;
use kopsrun_backup::find_certificates::{HostFile, find_authorities, find_key};
use kopsrun_backup::manifest::EtcdFileList;
use kopsrun_backup::{EtcdFilesOfNodes, clean_path};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::host_files;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The most files that the settings may name. Two instances with every option name about 40.
const MAX_FILES: usize = 100;
const MAX_NEIGHBOURS: usize = 256;
const MAX_LINKS: usize = 8;

/// Returns the paths of the certificates, keys and revocation lists that `settings` name.
pub fn named_paths(settings: &EtcdSettings) -> BTreeSet<String> {
    let files = settings
        .values
        .iter()
        .filter(|(name, _)| name.ends_with("_FILE") && *name != "CONFIG_FILE")
        .map(|(_, path)| path.as_str());
    // The value looks like `jwt,pub-key=/a,priv-key=/b,sign-method=RS256`.
    let token = settings.get("AUTH_TOKEN").unwrap_or_default().split(',');
    let token_keys = token.filter_map(|option| Some(option.split_once("-key=")?.1));
    let paths = files.chain(token_keys).filter(|path| !path.is_empty());
    paths.map(str::to_owned).collect()
}

pub fn directory_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// The files that etcd needs on one host.
#[derive(Default)]
pub(crate) struct EtcdFiles {
    /// The regular files: those that the settings name and, from the same directories, the CAs that
    /// signed them, with the keys and the other certificates of those CAs.
    pub(crate) files: BTreeMap<String, HostFile>,
    /// The named paths that are links, and the links that they lead to, each with its target.
    links: BTreeMap<String, String>,
    pub(super) named: BTreeSet<String>,
    configuration: Vec<String>,
    /// A sentence for each named file that is not among `files`.
    problems: Vec<String>,
}

impl EtcdFiles {
    pub(crate) async fn read(
        site: &ClusterSite,
        remote: &RemoteHost,
    ) -> Result<Self, OperationError> {
        if site.roles()(&remote.name).is_worker() {
            return Ok(Self::default());
        }

        let instances = read_instances(remote).await?;
        let settings = list_settings(&instances);
        let members = instances
            .member
            .iter()
            .chain(events::find_member(&instances));
        let files = members.flat_map(|member| EtcdService::new(member.clone()).files());
        let configuration = files.map(|(path, _)| path).collect();

        Ok(Self {
            configuration,
            ..Self::read_for(remote, &settings).await?
        })
    }

    /// Like [`Self::read`], for a caller that reads the usual directories itself. If the settings
    /// name no file elsewhere, the result has only their names, which saves round trips.
    pub(super) async fn find_outside_usual(
        site: &ClusterSite,
        remote: &RemoteHost,
        instances: &EtcdInstances,
    ) -> Result<Self, OperationError> {
        if site.roles()(&remote.name).is_worker() {
            return Ok(Self::default());
        }

        let settings = list_settings(instances);
        let named = settings.iter().flat_map(named_paths);
        let named: BTreeSet<String> = named.filter_map(|path| validate(&path)).collect();
        if named.len() <= MAX_FILES && named.iter().all(|path| is_in_usual_directory(path)) {
            return Ok(Self {
                named,
                ..Self::default()
            });
        }
        Self::read_for(remote, &settings).await
    }

    /// Reads the files that the settings of `instances` name, and the related ones. Follows links.
    pub(crate) async fn read_for(
        remote: &RemoteHost,
        instances: &[EtcdSettings],
    ) -> Result<Self, OperationError> {
        let named: BTreeSet<String> = instances.iter().flat_map(named_paths).collect();
        if named.len() > MAX_FILES {
            let host = &remote.name;
            return Err(OperationError::new(format!(
                "etcd's settings on {host} name more than {MAX_FILES} files"
            )));
        }

        let mut found = Self {
            named: named.iter().filter_map(|path| validate(path)).collect(),
            ..Self::default()
        };
        let mut pending = found.named.clone();
        pending.extend(list_neighbours(remote, &found.named).await?);
        let mut all: BTreeMap<String, HostFile> = BTreeMap::new();
        for _ in 0..MAX_LINKS {
            if pending.is_empty() {
                break;
            }
            let paths: Vec<_> = pending.iter().map(String::as_str).collect();
            let (mut files, mut links) = host_files::files_and_links(remote, &paths).await?;
            files.retain(|path, _| pending.contains(path));
            links.retain(|path, _| pending.contains(path));
            pending = links.values().cloned().collect();
            all.extend(files);
            found.links.extend(links);
        }

        let targets = found
            .named
            .iter()
            .map(|path| found.resolve(path).to_owned());
        let kept = select_related(&all, targets.collect());
        all.retain(|path, _| kept.contains(path));
        found.files = all;

        for path in &named {
            let why = match validate(path) {
                None => "its path is not valid in a backup",
                Some(valid) if found.files.contains_key(found.resolve(&valid)) => continue,
                Some(_) => "it does not exist, or is not a regular file of at most 1 MiB",
            };
            let path: String = path.chars().take(200).collect();
            let problem = format!("{path} (etcd's settings) is not in the backup set: {why}");
            found.problems.push(problem);
        }
        Ok(found)
    }

    fn resolve<'a>(&'a self, path: &'a str) -> &'a str {
        let steps = std::iter::successors(Some(path), |at| self.links.get(*at).map(String::as_str));
        steps.take(MAX_LINKS).last().unwrap_or(path)
    }

    /// Returns true if etcd reads the regular file `path`, directly or through links.
    pub(crate) fn is_named(&self, path: &str) -> bool {
        self.named.iter().any(|named| self.resolve(named) == path)
    }

    /// Returns the files to copy to another machine. A named link is replaced by the file that it
    /// leads to.
    pub(crate) fn into_files_without_links(self) -> BTreeMap<String, HostFile> {
        let named = self.named.iter().map(|path| (path, self.resolve(path)));
        let others = self.files.keys().filter(|path| !self.is_named(path));
        named
            .chain(others.map(|path| (path, path.as_str())))
            .filter_map(|(path, file)| Some((path.clone(), self.files.get(file)?.clone())))
            .collect()
    }
}

fn list_settings(instances: &EtcdInstances) -> Vec<EtcdSettings> {
    let all = instances.member.iter().chain(&instances.others);
    all.map(|instance| instance.settings.clone()).collect()
}

/// Returns the normalized path, or `None` if it is relative or not valid in a backup.
fn validate(path: &str) -> Option<String> {
    clean_path("/", path).filter(|clean| path.starts_with('/') && HostPath::new(clean).is_some())
}

/// Lists the files beside the `named` ones that may be a CA or its key. Whole directories are never
/// read, because a named file may be in `/etc`, or beside etcd's data.
async fn list_neighbours(
    remote: &RemoteHost,
    named: &BTreeSet<String>,
) -> Result<Vec<String>, OperationError> {
    let directories: BTreeSet<&str> = named.iter().map(|path| directory_of(path)).collect();
    let directories: Vec<_> = directories
        .into_iter()
        .filter(|path| !path.is_empty())
        .collect();
    if directories.is_empty() {
        return Ok(Vec::new());
    }

    let patterns = ["*.pem", "*.crt", "*.cer", "*.cert", "*.key"];
    let args = json!({ "paths": directories, "patterns": patterns, "size": "-1m" });
    let outcome = remote
        .run(remote.task("find", args), IndexMap::new())
        .await?;

    let files = outcome.data.get("files").and_then(|files| files.as_array());
    let paths = files.into_iter().flatten();
    Ok(paths
        .filter_map(|file| validate(file.get("path")?.as_str()?))
        .filter(|path| directories.contains(&directory_of(path)))
        .take(MAX_NEIGHBOURS)
        .collect())
}

/// Returns `named`, the CAs above their certificates, the keys of those CAs, and the other
/// certificates that they signed, with their keys. Other files of a shared directory belong to
/// other programs.
fn select_related(files: &BTreeMap<String, HostFile>, named: BTreeSet<String>) -> BTreeSet<String> {
    let certificates: Vec<(&String, IssuedCertificate)> = files
        .iter()
        .flat_map(|(path, file)| {
            let all = IssuedCertificate::read_all(file.bytes.expose()).into_iter();
            all.map(move |issued| (path, issued))
        })
        .collect();
    let is_used = |ca: &IssuedCertificate| {
        let mut used = certificates
            .iter()
            .filter(|(path, _)| named.contains(*path));
        used.any(|(_, issued)| issued == ca || !issued.ca && issued.signed_by(ca))
    };

    let mut related: Vec<String> = Vec::new();
    for authority in find_authorities(files)
        .iter()
        .filter(|ca| is_used(&ca.issued))
    {
        related.extend([authority.path.clone(), authority.key.clone()]);
        for (path, issued) in &certificates {
            if !issued.ca && issued.signed_by(&authority.issued) {
                related.push((*path).clone());
                related.extend(find_key(path, files));
            }
        }
    }
    named.into_iter().chain(related).collect()
}

/// The kinds of etcd's files that go into a backup set.
#[derive(Clone, Copy)]
pub enum EtcdFileScope {
    Certificates,
    CertificatesAndConfiguration,
}

/// Returns etcd's files that a backup set must hold, by host.
pub async fn list_for_backup(
    site: &ClusterSite,
    remotes: &[&RemoteHost],
    scope: EtcdFileScope,
) -> EtcdFilesOfNodes {
    let reads = remotes.iter().map(|remote| async move {
        let found = EtcdFiles::read(site, remote)
            .await
            .unwrap_or_else(|why| EtcdFiles {
                problems: vec![format!("etcd's files can't be listed: {}", why.message)],
                ..EtcdFiles::default()
            });

        let certificates = found.files.keys().chain(found.links.keys());
        let configuration: &[String] = match scope {
            EtcdFileScope::Certificates => &[],
            EtcdFileScope::CertificatesAndConfiguration => &found.configuration,
        };
        let list = EtcdFileList {
            certificates: certificates
                .filter_map(|path| HostPath::new(path))
                .collect(),
            configuration: configuration
                .iter()
                .filter_map(|path| HostPath::new(&validate(path)?))
                .take(MAX_FILES)
                .collect(),
        };
        (remote.name.clone(), (list, found.problems))
    });
    join_all(reads).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::test_pki::{TestCertificate, host_files};

    /// Proves docs/security.md: "A path in etcd's settings is read only from that host, and never from a worker".
    #[test]
    fn a_shared_directory_gives_only_what_belongs_to_etcd() {
        let root = TestCertificate::authority("root", None);
        let middle = TestCertificate::authority("middle", Some(&root));
        let [peer, client] = ["peer", "client"].map(|name| TestCertificate::leaf(name, &middle));
        let other = TestCertificate::authority("other", None);
        let web = TestCertificate::leaf("web", &other);
        let files = host_files(&[
            ("/p/root.crt", &root.pem),
            ("/p/peer.crt", &format!("{}{}", peer.pem, middle.pem)),
            ("/p/peer.key", &peer.key),
            ("/p/signing.key", &middle.key),
            ("/p/client.crt", &client.pem),
            ("/p/client.key", &client.key),
            ("/p/other.crt", &other.pem),
            ("/p/other.key", &other.key),
            ("/p/web.crt", &web.pem),
            ("/p/web.key", &web.key),
        ]);

        let named = ["/p/root.crt", "/p/peer.crt", "/p/peer.key"].map(str::to_owned);
        let kept: Vec<_> = select_related(&files, named.into()).into_iter().collect();
        let kept = kept.join(" ");
        assert_eq!(
            kept.replace("/p/", ""),
            "client.crt client.key peer.crt peer.key root.crt signing.key"
        );
    }

    /// Proves docs/security.md: "A path in etcd's settings is read only from that host, and never from a worker".
    #[test]
    fn etcd_names_only_plain_absolute_paths() {
        let values = [
            ("PEER_CRL_FILE", "/a/../crl.pem"),
            ("CERT_FILE", "/dev/zero"),
            ("KEY_FILE", "relative.key"),
            ("CLIENT_CRL_FILE", ""),
            ("CONFIG_FILE", "/etcd.yml"),
            ("AUTH_TOKEN", "jwt,priv-key=/jwt.key,sign-method=RS256"),
        ];
        let mut settings = EtcdSettings::default();
        let values = values.map(|(name, value)| (name.to_owned(), value.to_owned()));
        settings.values.extend(values);

        let named = named_paths(&settings);
        let valid: Vec<_> = named.iter().filter_map(|path| validate(path)).collect();
        assert_eq!(valid, ["/crl.pem", "/jwt.key"]);
    }
}
