//! The facts that kubespray and hooks cache during operations. Each inventory has its own cache,
//! which records the cluster and the addresses that its facts belong to.

use crate::OperationError;
use crate::cluster_site::ClusterSite;
use crate::run_identity::RunIdentity;
use kopsrun_runner::facts::FactCache;
use kopsrun_safe_types::foreign::JoinName;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The dot keeps it apart from the files of hosts.
const OWNER_FILE: &str = ".cluster.json";

/// The cluster whose facts are in a cache.
#[derive(Default, Serialize, Deserialize)]
struct CacheOwner {
    identity: RunIdentity,
    /// The addresses that the inventory declared for each host.
    addresses: BTreeMap<String, Vec<Option<String>>>,
}

/// Returns the cache below the controller's `state` directory for [`ClusterSite::cluster`].
pub fn directory(state: &Path, cluster: &str) -> PathBuf {
    state.join("cluster-facts").entry(name_inventory(cluster))
}

/// Returns a file name for [`ClusterSite::cluster`].
pub(crate) fn name_inventory(cluster: &str) -> String {
    hex::encode(&Sha256::digest(cluster)[..16])
}

/// Drops the cached facts that may describe other machines: all of them unless they are known to
/// be of the cluster `identity`, and those of each host whose address has changed.
pub(crate) fn drop_foreign(
    site: &ClusterSite,
    identity: &RunIdentity,
) -> Result<(), OperationError> {
    let settings = &site.request.facts;
    let (Some(dir), Some(cache), None) = (
        &settings.cache,
        FactCache::from_settings(settings),
        &site.recording,
    ) else {
        return Ok(());
    };
    let failure = |error: io::Error| {
        let dir = dir.display();
        OperationError::new(format!(
            "the outdated facts in {dir} can't be deleted: {error}"
        ))
    };

    let text = fs::read(dir.join(OWNER_FILE)).unwrap_or_default();
    let mut before: CacheOwner = serde_json::from_slice(&text).unwrap_or_default();
    if !identity.shares_authority(&before.identity) {
        before = CacheOwner::default();
        if dir.exists() {
            fs::remove_dir_all(dir).map_err(failure)?;
        }
    }

    let owner = CacheOwner {
        identity: before.identity.merge(identity.clone()),
        addresses: list_addresses(site),
    };
    for cached in cache.list().unwrap_or_default() {
        let now = owner.addresses.get(&cached.host);
        if now.is_none() || now != before.addresses.get(&cached.host) {
            cache.clear(&cached.host).map_err(failure)?;
        }
    }

    // A controller that can't write here caches no facts either, and must still run operations.
    let _unwritable = write_private(
        &dir.join(OWNER_FILE),
        &serde_json::to_vec(&owner).unwrap_or_default(),
    );
    Ok(())
}

fn list_addresses(site: &ClusterSite) -> BTreeMap<String, Vec<Option<String>>> {
    let hosts = site.inventory.hosts().into_iter();
    hosts
        .filter_map(|host| site.declared_addresses(&host).ok())
        .map(|of| {
            (
                of.host,
                vec![of.ansible_host, of.ip, of.access_ip, of.ip6, of.access_ip6],
            )
        })
        .collect()
}

/// Writes a file in the state directory, and creates its directory if there is none.
///
/// # Errors
/// The directory or the file can't be written.
pub fn write_private(file: &Path, content: &[u8]) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(file.parent().unwrap_or(file))?;
    host::files::put(file, content, 0o600)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::TestCluster;
    use serde_json::json;

    const HOSTS: &str = "node1 ansible_host=10.0.0.1\nnode2 ansible_host=10.0.0.2\n";

    /// Begins an operation on a cluster with these CAs, and then caches the facts of all hosts.
    /// Returns the hosts whose earlier facts the operation could have used.
    fn run_operation(dir: &Path, inventory: &str, authorities: &[&str]) -> Vec<String> {
        let mut cluster = TestCluster::with_inventory(inventory);
        let site = &mut cluster.cx.site;
        site.request.facts.cache = Some(dir.join("facts"));
        let identity = serde_json::from_value(json!({ "authorities": authorities }));
        drop_foreign(site, &identity.expect("an identity")).expect("dropped");

        let cache = FactCache::from_settings(&site.request.facts).expect("a cache");
        let usable = cache.list().expect("listed");
        for host in site.inventory.hosts() {
            cache.save(&host, &Default::default()).expect("saved");
        }
        usable.into_iter().map(|facts| facts.host).collect()
    }

    #[test]
    fn each_inventory_has_its_own_cache() {
        let state = Path::new("/state");
        assert_ne!(
            directory(state, "/test/hosts"),
            directory(state, "/production/hosts")
        );
    }

    #[test]
    fn another_cluster_at_the_same_path_gets_no_facts() {
        let dir = tempfile::tempdir().expect("a directory");
        let run = |authorities: &[&str]| run_operation(dir.path(), HOSTS, authorities).len();

        assert_eq!(run(&["test"]), 0);
        assert_eq!(run(&["test", "rotated"]), 2);
        assert_eq!(run(&["production"]), 0);
        // New machines have no CA, and may be those of any cluster.
        assert_eq!(run(&[]), 0);
        assert_eq!(run(&[]), 0);
    }

    #[test]
    fn a_host_at_another_address_loses_its_facts() {
        let dir = tempfile::tempdir().expect("a directory");
        run_operation(dir.path(), HOSTS, &["ca"]);

        let replaced = HOSTS.replace("10.0.0.2", "10.0.0.9");
        assert_eq!(run_operation(dir.path(), &replaced, &["ca"]), ["node1"]);
    }
}
