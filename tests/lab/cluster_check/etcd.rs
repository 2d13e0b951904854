//! Members, alarms and data of etcd, by etcdctl.

use super::{ClusterCheck, STORED_LEARNER};
use crate::machines::finish;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

impl ClusterCheck<'_> {
    pub(super) fn etcd(&self) -> Vec<String> {
        let first = &self.members[0];
        let ask = |words: &[&str]| -> Value {
            let text = self.lab.etcdctl(first, &[words, &["-w", "json"]].concat());
            serde_json::from_str(&text).expect("JSON")
        };
        let members = ask(&["member", "list"]);
        let members = members["members"].as_array().expect("members");
        let mut found = Vec::new();
        let at: BTreeSet<String> = members
            .iter()
            .map(|member| {
                member["peerURLs"][0]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned()
            })
            .collect();
        let wanted = self
            .members
            .iter()
            .map(|host| format!("https://{}:2380", self.address(host)));
        let wanted: BTreeSet<String> = wanted.collect();
        if at != wanted {
            found.push(format!(
                "the members of etcd are at {at:?} instead of {wanted:?}"
            ));
        }
        if members.iter().any(|member| member["isLearner"] == true) {
            found.push("a member of etcd is a learner".to_owned());
        }
        if !ask(&["alarm", "list"])["alarms"]
            .as_array()
            .is_none_or(Vec::is_empty)
        {
            found.push("etcd has an alarm".to_owned());
        }
        if !ask(&["get", "/kopsrun/lock"])["kvs"].is_null() {
            found.push("the lock is left behind".to_owned());
        }
        found.extend(self.stored_learner(first));
        // At one revision, because the cluster goes on writing.
        let revision = ask(&["endpoint", "status", "--cluster"]);
        let revisions = revision.as_array().expect("members").iter();
        let revisions = revisions.filter_map(|one| one["Status"]["header"]["revision"].as_i64());
        let revision = revisions.min().unwrap_or_default().to_string();
        let hashes = ask(&["endpoint", "hashkv", "--cluster", "--rev", &revision]);
        let hashes = hashes.as_array().expect("members").iter();
        let hashes: BTreeSet<String> = hashes
            .map(|one| one["HashKV"]["hash"].to_string())
            .collect();
        if hashes.len() != 1 {
            found.push(format!("the members of etcd have other data: {hashes:?}"));
        }
        found
    }

    /// What etcd 3.6 would begin with: the member list in the database, which may differ from the one that is served.
    fn stored_learner(&self, host: &str) -> Option<String> {
        let copy = tempfile::tempdir().expect("a directory");
        let database = copy.path().join("member/snap/db");
        fs::create_dir_all(copy.path().join("member/snap")).expect("made");
        let (disk, data) = (self.lab.disk(host), Path::new("/var/lib/etcd"));
        let on_disk = |path: &Path| disk.join(path.strip_prefix("/").expect("an absolute path"));
        // A link is meant for the host's own root.
        let data = fs::read_link(on_disk(data)).unwrap_or(data.to_owned());
        fs::copy(on_disk(&data).join("member/snap/db"), &database).expect("a database");
        // Free pages hold members of before.
        let etcdutl = format!("{}/etcdutl", self.lab.run(&["fetch-etcd"]).trim_end());
        let defrag = finish(
            Command::new(etcdutl)
                .args(["defrag", "--data-dir"])
                .arg(copy.path()),
        );
        if defrag.code != 0 {
            return Some(format!("the database of {host} can't be read: {defrag}"));
        }
        let grep = finish(
            Command::new("grep")
                .args(["-qF", r#""isLearner":true"#])
                .arg(database),
        );
        (grep.code != 1).then(|| format!("{host}: {STORED_LEARNER}"))
    }
}
