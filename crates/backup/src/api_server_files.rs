//! Reads the flags of a node's API server and every file that they lead to: from the node for a new
//! backup set, and from a set for a drill or a rebuild. The API server need not run.
//!
//! Flags and paths are untrusted text from that node. Any node can claim to have an API server, so
//! read only those of control-plane nodes.

use super::api_server_references::{clean_path, paths_in_file, paths_of_flag};
use super::backup_set::BackupSet;
use super::encryption::DecryptionKeys;
use super::error::BackupError;
use super::node_files::NodeFiles;
use futures::future::join_all;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::config::{ComponentConfig, unit_values};
use kopsrun_cluster::machine::layout::API_SERVER_MANIFEST;
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_safe_types::secret::Secret;
use std::collections::BTreeSet;

/// The limit on named files. An API server with every option set names about 40.
const MAX_FILES: usize = 100;
/// The number of files that are read concurrently. Each read is a process on the host.
const AT_ONCE: usize = 8;

/// A file that an API server needs.
#[derive(Debug, Clone)]
pub struct ApiServerFile {
    /// The flag that names this file, directly or through another file. It is empty for the manifest, the unit and its environment files.
    pub flag: String,
    /// The path as the API server sees it: absolute, without `..`.
    pub path: HostPath,
    /// The path on the node. It differs from `path` when a pod mounts the file elsewhere.
    pub host_path: HostPath,
    /// The path of the archive entry, which has the mode and owner. It differs from `host_path` when that is a link.
    pub archive_path: HostPath,
    pub content: Secret<Vec<u8>>,
}

/// The command and the files of one node's API server.
#[derive(Debug, Clone, Default)]
pub struct ApiServerFiles {
    pub command: ComponentConfig,
    /// The files that were read. A file that several flags name is listed once for each.
    pub files: Vec<ApiServerFile>,
    /// One sentence for each file that is named and is not among `files`.
    pub problems: Vec<String>,
}

impl BackupSet {
    /// Reads the API server that `node` had when the set was taken. Returns `None` if it had none.
    ///
    /// # Errors
    /// Its archive is damaged or can't be opened.
    pub async fn read_api_server(
        &self,
        node: crate::ControlPlaneArchive<'_>,
        keys: &DecryptionKeys,
    ) -> Result<Option<ApiServerFiles>, BackupError> {
        let (tar, archive) = self.read_verified_archive(&node.node, keys)?;
        Ok(ApiServerFiles::read(&NodeFiles::Archived(tar.path(), archive)).await)
    }
}

impl ApiServerFiles {
    /// Returns the file that a flag names directly.
    pub fn file_of_flag(&self, flag: &str) -> Option<&ApiServerFile> {
        let path = clean_path(&self.command.directory, self.command.flag(flag)?)?;
        self.files.iter().find(|file| *file.path == *path)
    }

    /// Reads the API server's command and files. Returns `None` if the node has no API server.
    pub(crate) async fn read(node: &NodeFiles<'_>) -> Option<Self> {
        let mut found = Self::default();
        let machine = match node.read_model().await {
            Ok(machine) => machine,
            Err(why) => {
                found
                    .problems
                    .push(format!("the search for an API server failed: {why}"));
                return Some(found);
            }
        };

        let mut settings = Vec::new();
        if let Some(server) = machine.component(ComponentKind::ApiServer) {
            found.command = server.config.clone();
            settings.extend(server.files.iter().map(|(path, _)| path.clone()));
            let texts: Vec<_> = server.files.iter().map(|(_, text)| text.as_str()).collect();
            let named = unit_values(&texts.join("\n"), "EnvironmentFile")
                .into_iter()
                .take(16);
            // The model leaves out missing environment files, but they are a gap in the set.
            settings
                .extend(named.filter(|path| !path.starts_with('-') && server.file(path).is_none()));
        } else {
            // A manifest that can't be parsed is a gap too.
            node.read(&HostPath::new(API_SERVER_MANIFEST)?)
                .await
                .ok()??;
            settings.push(API_SERVER_MANIFEST.to_owned());
        }

        for path in &settings {
            match read_file(node, &ComponentConfig::default(), "", path).await {
                Ok(Some(file)) => found.files.push(file),
                Ok(None) => found.add_problem("", path, "it does not exist"),
                Err(why) => found.add_problem("", path, &why),
            }
        }
        if found.command.flags.is_empty() {
            found.problems.push(format!(
                "no API server flags were found in {}",
                settings.first()?
            ));
        }

        found.follow_flags(node).await;
        Some(found)
    }

    fn add_problem(&mut self, flag: &str, path: &str, why: &str) {
        let shorten = |text: &str| text.chars().take(200).collect::<String>();
        let path = shorten(path);
        let why = shorten(why);
        self.problems.push(match flag {
            "" => format!("{path} (API server settings) is not in the backup set: {why}"),
            flag => format!(
                "{path} (--{}) is not in the backup set: {why}",
                shorten(flag)
            ),
        });
    }

    /// Reads the files that the flags name, and the files that those name in turn.
    async fn follow_flags(&mut self, node: &NodeFiles<'_>) {
        let command = self.command.clone();
        let resolve = |directory: &str, path: &str| {
            clean_path(directory, path).unwrap_or_else(|| path.to_owned())
        };

        let mut pending: Vec<(&str, String)> = Vec::new();
        for (flag, value) in &command.flags {
            let paths = paths_of_flag(flag, value).into_iter();
            pending.extend(paths.map(|path| (flag.as_str(), resolve(&command.directory, path))));
        }

        let mut seen = BTreeSet::new();
        while !pending.is_empty() {
            let mut batch: Vec<_> = pending.drain(..pending.len().min(AT_ONCE)).collect();
            batch.retain(|named| seen.insert(named.clone()));
            if seen.len() > MAX_FILES {
                let problem = format!(
                    "the API server names more than {MAX_FILES} files: the rest is not in the backup set"
                );
                return self.problems.push(problem);
            }

            let reads = batch
                .iter()
                .map(|(flag, path)| read_file(node, &command, flag, path));
            let results = join_all(reads).await;
            for ((flag, path), result) in batch.into_iter().zip(results) {
                match result {
                    Ok(Some(file)) => {
                        let directory =
                            path.rsplit_once('/').map_or("", |(directory, _)| directory);
                        let inner = paths_in_file(flag, file.content.expose());
                        let inner = inner.iter().take(MAX_FILES + 1);
                        pending.extend(inner.map(|inner| (flag, resolve(directory, inner))));
                        self.files.push(file);
                    }
                    Ok(None) => self.add_problem(flag, &path, "it does not exist"),
                    Err(why) => self.add_problem(flag, &path, &why),
                }
            }
        }
    }
}

async fn read_file(
    node: &NodeFiles<'_>,
    command: &ComponentConfig,
    flag: &str,
    path: &str,
) -> Result<Option<ApiServerFile>, String> {
    let validate = |path: &str| {
        let valid = clean_path("/", path).and_then(|path| HostPath::new(&path));
        valid.ok_or("its path is not valid in a backup")
    };
    let path = validate(path)?;
    let host_path = command.host_path(&path);
    let host_path = validate(&host_path.ok_or("the pod has no hostPath volume for it")?)?;
    Ok(node.read(&host_path).await?.map(|file| ApiServerFile {
        flag: flag.to_owned(),
        path,
        host_path,
        archive_path: file.path,
        content: file.content,
    }))
}
