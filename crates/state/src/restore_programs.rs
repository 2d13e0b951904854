//! The facts about etcd binaries that a restore can upload to hosts that lack them. They are files
//! on the controller, so none is recorded.

use super::{ClusterState, PlanResult};
use kopsrun_facts::copy_binary::{EtcdPrograms, binary_cache_dir};
use std::path::Path;

impl ClusterState {
    /// Returns the binaries that an earlier attempt of this run has copied, or `None` if it has
    /// copied none.
    pub fn cached_restore_programs(&self) -> PlanResult<Option<&EtcdPrograms>> {
        self.read_input(&["restore_programs", "cache"], |reader| {
            let cache = binary_cache_dir(&reader.require_run()?.run);
            Ok(EtcdPrograms::from_cache(&cache))
        })
        .map(Option::as_ref)
    }

    /// Returns the binaries in a directory of the controller, or `None` if it lacks them.
    pub fn restore_programs_in(&self, dir: &Path) -> PlanResult<Option<&EtcdPrograms>> {
        let key = ["restore_programs", "directory", &dir.to_string_lossy()];
        let owned_dir = dir.to_owned();
        self.observe_secret(&key, async move |_| {
            Ok(EtcdPrograms::from_directory(&owned_dir).await)
        })
        .map(Option::as_ref)
    }

    /// Returns a copy of the host's binaries of this release, or `None` if the host lacks one.
    ///
    /// All copies go into the same directory of the run. So ask one host at a time, and no further
    /// host once one has them.
    pub fn restore_programs_on(
        &self,
        host: &str,
        release: &str,
    ) -> PlanResult<Option<&EtcdPrograms>> {
        let key = ["restore_programs", "host", host, release];
        let host = host.to_owned();
        let release = release.to_owned();
        let programs = self.observe_secret(&key, async move |reader| {
            let cache = binary_cache_dir(&reader.require_run()?.run);
            EtcdPrograms::copy_from_host(&reader.site.host(&host).await?, &release, &cache).await
        })?;
        Ok(programs.as_ref())
    }
}
