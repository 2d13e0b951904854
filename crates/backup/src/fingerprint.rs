//! Identifies the cluster of a backup set, by values that stay the same over a cluster's life.

use super::manifest::NodeArchive;
use constcat::concat;
use kopsrun_cluster::machine::layout::{
    KUBEADM_ETCD_PKI, KUBEADM_PKI, KUBESPRAY_ETCD_CA, KUBESPRAY_PKI,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The values that distinguish one cluster from another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFingerprint {
    /// The etcd cluster id in hexadecimal. A restore creates a new id.
    pub etcd_cluster_id: String,
    /// Maps the path of each CA certificate to the SHA-256 of its public key.
    #[serde(default)]
    pub authorities: BTreeMap<String, String>,
    /// The UID of the namespace kube-system, which is the usual identifier of a Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kube_system_uid: Option<String>,
    /// The key hashes, as in `authorities`, of all CAs that rotations have replaced or introduced.
    /// They are read from hosts. Backup sets don't have them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ca_history: BTreeSet<String>,
    /// The peer URLs of the etcd members. A manifest has them only in its snapshot's entry.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub peer_urls: BTreeSet<String>,
}

/// The result of comparing two fingerprints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FingerprintMatch {
    Same,
    /// The fingerprints belong to different clusters, for this reason.
    Other(String),
}

/// The CAs that identify a cluster: those of etcd and Kubernetes, at the paths of kubespray and kubeadm. A CA at another path may be shared
/// by a whole company.
pub const AUTHORITIES: &[&str] = &[
    KUBESPRAY_ETCD_CA,
    concat!(KUBEADM_ETCD_PKI, "/ca.crt"),
    concat!(KUBESPRAY_PKI, "/etcd/ca.crt"),
    concat!(KUBESPRAY_PKI, "/ca.crt"),
    concat!(KUBEADM_PKI, "/ca.crt"),
];

/// Returns the path of the file beside a CA certificate in which `certs rotate` records the key
/// hashes that this CA has had, one on each line.
pub fn history_path(authority: &str) -> String {
    format!("{authority}.history")
}

/// Returns the key hashes in a file at [`history_path`]. Other lines are ignored.
pub fn parse_history(content: &[u8]) -> BTreeSet<String> {
    let is_key =
        |line: &&str| line.len() == 64 && line.bytes().all(|byte| byte.is_ascii_hexdigit());
    String::from_utf8_lossy(content)
        .lines()
        .filter(is_key)
        .map(str::to_owned)
        .collect()
}

impl ClusterFingerprint {
    /// Returns true if the two key hashes are equal, or if the CA history of one fingerprint has
    /// both, which means that a rotation replaced one key with the other.
    fn is_same_ca(&self, other: &Self, key: &str, other_key: &str) -> bool {
        let has_both =
            |print: &Self| print.ca_history.contains(key) && print.ca_history.contains(other_key);
        key == other_key || has_both(self) || has_both(other)
    }

    /// Returns a short name for the cluster, which stays the same over restores.
    pub fn name_cluster(&self) -> String {
        let name = (self.kube_system_uid.as_ref()).or(self.authorities.values().next());
        let name = name.unwrap_or(&self.etcd_cluster_id);
        name.chars().take(8).collect()
    }

    /// Returns [`Self::name_cluster`], and the addresses by which a person knows the cluster.
    pub fn describe_cluster(&self) -> String {
        let urls = self
            .peer_urls
            .iter()
            .filter_map(|url| url::Url::parse(url).ok());
        let hosts: Vec<_> = urls
            .filter_map(|url| Some(url.host_str()?.to_owned()))
            .collect();
        match hosts.join(", ").as_str() {
            "" => self.name_cluster(),
            hosts => format!("{} (etcd on {hosts})", self.name_cluster()),
        }
    }

    /// Returns true if the fingerprints have different CAs at the same path.
    pub fn has_other_ca(&self, other: &Self) -> bool {
        self.authorities.iter().any(|(path, key)| {
            other
                .authorities
                .get(path)
                .is_some_and(|theirs| !self.is_same_ca(other, theirs, key))
        })
    }

    /// Returns true if the fingerprints share a CA and a member's address, and no CA differs.
    pub fn has_same_machines(&self, other: &Self) -> bool {
        let mut paths = self.authorities.keys();
        paths.any(|path| other.authorities.contains_key(path))
            && !self.has_other_ca(other)
            && !self.peer_urls.is_disjoint(&other.peer_urls)
    }

    /// Compares this fingerprint with that of the `target` cluster. `earlier` are the etcd cluster
    /// ids that the target had before restores.
    ///
    /// A different kube-system UID or a different CA means another cluster. Otherwise the UID or
    /// the etcd cluster id must be equal, or else a CA and a member's address. Those outlast a restore,
    /// also one that this controller has not seen.
    pub fn compare(&self, target: &Self, earlier: &BTreeSet<String>) -> FingerprintMatch {
        if let (Some(ours), Some(theirs)) = (&self.kube_system_uid, &target.kube_system_uid)
            && ours != theirs
        {
            return FingerprintMatch::Other(format!(
                "its kube-system namespace has the UID {ours}, but this cluster has {theirs}"
            ));
        }

        for (path, ours) in &self.authorities {
            if let Some(theirs) = target.authorities.get(path)
                && !self.is_same_ca(target, ours, theirs)
            {
                return FingerprintMatch::Other(format!(
                    "its CA {path} has the key {}, but this cluster has {}",
                    abbreviate_key(ours),
                    abbreviate_key(theirs)
                ));
            }
        }

        let same_uid =
            self.kube_system_uid.is_some() && self.kube_system_uid == target.kube_system_uid;
        let known_id = self.etcd_cluster_id == target.etcd_cluster_id
            || earlier.contains(&self.etcd_cluster_id);
        if same_uid || known_id || self.has_same_machines(target) {
            FingerprintMatch::Same
        } else {
            FingerprintMatch::Other(format!(
                "its etcd cluster id is {}, but this cluster has {}",
                self.etcd_cluster_id, target.etcd_cluster_id
            ))
        }
    }
}

/// Collects the CAs that identify the cluster from the nodes' archives.
///
/// # Errors
/// Two nodes have different CAs at the same path.
pub fn authorities(nodes: &[NodeArchive]) -> Result<BTreeMap<String, String>, String> {
    let mut found: BTreeMap<String, (String, String)> = BTreeMap::new();
    // The archives of worker nodes are used only if the set has no other nodes.
    let has_others = nodes.iter().any(|node| !node.is_of_worker());
    for node in nodes
        .iter()
        .filter(|node| !has_others || !node.is_of_worker())
    {
        for (path, key) in node.authorities() {
            if !AUTHORITIES.contains(&path) {
                continue;
            }
            let (first, first_node) = found
                .entry(path.to_owned())
                .or_insert_with(|| (key.to_owned(), node.node.clone()));
            if first != key {
                return Err(format!(
                    "the CA {path} differs between {first_node} and {}",
                    node.node
                ));
            }
        }
    }

    Ok(found
        .into_iter()
        .map(|(path, (key, _))| (path, key))
        .collect())
}

pub(crate) fn abbreviate_key(key: &str) -> &str {
    key.get(..16).unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn print(id: &str, ca: Option<&str>, uid: Option<&str>) -> ClusterFingerprint {
        ClusterFingerprint {
            etcd_cluster_id: id.to_owned(),
            authorities: ca
                .map(|key| (AUTHORITIES[0].to_owned(), key.to_owned()))
                .into_iter()
                .collect(),
            kube_system_uid: uid.map(str::to_owned),
            ..ClusterFingerprint::default()
        }
    }

    #[test]
    fn without_a_uid_the_ca_and_an_address_outlast_a_restore() {
        let at = |url: &str, print: ClusterFingerprint| ClusterFingerprint {
            peer_urls: [url.to_owned()].into(),
            ..print
        };
        let live = at("a", print("new", Some("ca"), None));
        let is_same = |set: ClusterFingerprint| {
            set.compare(&live, &BTreeSet::new()) == FingerprintMatch::Same
        };

        assert!(is_same(at("a", print("old", Some("ca"), None))));
        assert!(!is_same(at("b", print("old", Some("ca"), None))));
        assert!(!is_same(at("a", print("old", Some("other"), None))));
        assert!(!is_same(at("a", print("old", None, None))));
    }

    #[test]
    fn set_from_before_a_rotation_is_of_the_same_cluster() {
        let mut now = print("1", Some("new"), Some("uid"));
        now.ca_history = ["old", "new"].map(str::to_owned).into();
        for (key, is_same) in [("old", true), ("other", false)] {
            let set = print("1", Some(key), Some("uid"));
            assert_eq!(
                set.compare(&now, &BTreeSet::new()) == FingerprintMatch::Same,
                is_same
            );
            assert_eq!(now.has_other_ca(&set), !is_same);
        }
    }

    #[test]
    fn fingerprints_of_different_clusters_do_not_match() {
        let none = BTreeSet::new();
        let live = print("a1", Some("ca"), Some("uid"));
        let same =
            |other: &ClusterFingerprint| other.compare(&live, &none) == FingerprintMatch::Same;
        assert!(same(&live));
        assert!(
            same(&print("b2", Some("ca"), Some("uid"))),
            "restored since"
        );
        assert!(same(&print("a1", None, None)));
        assert!(
            !same(&print("b2", Some("ca"), None)),
            "one authority for two clusters"
        );
        assert!(!same(&print("a1", Some("other"), Some("uid"))));
        assert!(!same(&print("a1", Some("ca"), Some("other"))));
        let earlier = BTreeSet::from(["b2".to_owned()]);
        assert_eq!(
            print("b2", Some("ca"), None).compare(&live, &earlier),
            FingerprintMatch::Same
        );
    }
}
