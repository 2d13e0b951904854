//! The contents and owners of files that are copied to a new node. They may be secret, so they
//! never go into `doctor --report`. A plan that is made from a report doesn't ask for them, because
//! there the template (the existing node that is copied) has no files.

use super::{ClusterHost, PlanResult};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_facts::host::read_checksums;
use kopsrun_step_engine::OperationError;
use std::collections::BTreeMap;

impl<'a> ClusterHost<'a> {
    /// Returns the text of a file, or `None` if it doesn't exist.
    pub fn text_of_file(self, path: &str) -> PlanResult<Option<&'a str>> {
        let file = path.to_owned();
        self.observe_secret(&["text_of_file", path], async move |remote| {
            let content = remote.read(&file).await;
            let content =
                content.map_err(|error| OperationError::from_host_io(&remote.name, error))?;
            Ok(content.map(|bytes| String::from_utf8_lossy(bytes.expose()).into_owned()))
        })
        .map(Option::as_deref)
    }

    /// Returns the SHA-256 of each of the `paths` that exists.
    pub fn checksums_of_paths(self, paths: &[&str]) -> PlanResult<&'a BTreeMap<String, String>> {
        let key = ["checksums_of_paths", &format!("{paths:?}")];
        let paths: Vec<_> = paths.iter().map(ToString::to_string).collect();
        self.observe_secret(&key, async move |remote| {
            let paths: Vec<_> = paths.iter().map(String::as_str).collect();
            read_checksums(remote, &paths).await
        })
    }

    /// Returns a line for each of the `paths` that exists: its mode, owner, group and path.
    pub fn rights_of_paths(self, paths: &[&str]) -> PlanResult<&'a str> {
        let key = ["rights_of_paths", &format!("{paths:?}")];
        let paths: Vec<_> = paths.iter().map(ToString::to_string).collect();
        self.observe_secret(&key, async move |remote| {
            let mut argv = vec!["stat", "-L", "-c", "%a %U %G %n", "--"];
            argv.extend(paths.iter().map(String::as_str));
            Ok(remote.query(&argv).await?.output)
        })
        .map(String::as_str)
    }
}
