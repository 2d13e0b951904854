//! A temporary etcd on a node, with the node's own programs. A program from a host never runs on
//! the controller.
//!
//! It is queried with its own `etcdctl`, as root, over a Unix socket in a private directory. So no
//! other user on the node can read its data. The directory is removed when etcd is stopped, or by
//! the next run if this one was killed.

use super::root_user::{ROOT_FLAGS, ROOT_SOCKET, RootCertificate};
use super::{PEER, QUOTA, ReleaseVersion, SOCKET};
use crate::etcd::wal::WalEnding;
use crate::machine::layout::TEMPORARY_ETCD;
use crate::machine::programs::find_programs_script;
use crate::machine::{ProcessSelector, ProcessSignal};
use crate::{RemoteHost, RemoteHostError, quote};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::path::Path;

/// A restore needs this many times the snapshot's size on disk.
const SNAPSHOT_SIZE_FACTOR: u64 = 3;
/// The additional disk space for etcd's write-ahead log, in bytes.
const LOG_RESERVE_BYTES: u64 = 512 << 20;

/// Copies of a node's programs in a private directory on it, and the etcd that was started there.
pub struct NodeEtcd {
    pub remote: RemoteHost,
    pub version: ReleaseVersion,
    pub dir: String,
    /// The free bytes on the file system of `dir`.
    free: u64,
}

/// Returns the prefix of this controller's directories on nodes. The next run uses it to find what
/// a killed run has left behind.
fn prefix() -> String {
    let machine = std::fs::read("/etc/machine-id").unwrap_or_default();
    let sum = Sha256::digest([b"kopsrun-etcd ", machine.as_slice()].concat());
    let sum: String = hex::encode(&sum[..6]);
    format!("{TEMPORARY_ETCD}{sum}")
}

impl NodeEtcd {
    /// Copies the node's etcd programs of this `release` (a grep pattern), possibly from `image`.
    /// Returns `None` if the node has none that can restore.
    ///
    /// # Errors
    /// The host is unreachable, or the script fails.
    pub async fn prepare(
        remote: &RemoteHost,
        release: &str,
        image: Option<&str>,
    ) -> Result<Option<Self>, RemoteHostError> {
        let prefix = prefix();
        let me = std::process::id();
        Self::clean_up_killed(remote, &prefix).await?;

        let find = find_programs_script(remote, release, image).await?;
        let script = format!(
            "{find} [ -x $found/etcdctl ] || exit 0; umask 077; \
             t=$(mktemp -d {prefix}.{me}.XXXXXXXX) || exit 1; \
             for p in etcd etcdctl etcdutl; do [ ! -x $found/$p ] || cp -L $found/$p $t/ || {{ rm -rf $t; exit 1; }}; done; \
             echo $t; df -Pk $t | awk 'NR == 2 {{ print $4 }}'; $t/etcd --version | sed -n 1p"
        );
        let output = remote.script(&script).await?;

        let mut lines = output.lines().map(str::trim);
        let (Some(dir), Some(free), Some(version)) = (lines.next(), lines.next(), lines.next())
        else {
            return Ok(None);
        };
        // The directory is removed later, so the host's answer must be a path with our prefix.
        if dir
            .strip_prefix(&prefix)
            .is_none_or(|rest| rest.contains('/'))
        {
            return Ok(None);
        }

        let found = Self {
            remote: remote.clone(),
            dir: dir.to_owned(),
            free: free.parse::<u64>().unwrap_or(0).saturating_mul(1024),
            version: ReleaseVersion::parse(version).unwrap_or_default(),
        };
        if found.version == ReleaseVersion::default() {
            found.stop().await;
            return Ok(None);
        }
        Ok(Some(found))
    }

    /// Stops and removes the temporary etcds that killed runs of this controller left on the node.
    async fn clean_up_killed(remote: &RemoteHost, prefix: &str) -> Result<(), RemoteHostError> {
        let script = format!("for d in {prefix}.*; do [ ! -d $d ] || echo $d; done");
        for dir in remote.script(&script).await?.lines().map(str::trim) {
            let Some(rest) = dir.strip_prefix(prefix) else {
                continue;
            };
            let process = rest.split('.').nth(1);
            if process.is_some_and(host::platform::process_exists) {
                continue;
            }
            let left = Self {
                remote: remote.clone(),
                version: ReleaseVersion::default(),
                dir: dir.to_owned(),
                free: 0,
            };
            left.stop().await;
        }
        Ok(())
    }

    /// Uploads a snapshot from the controller, restores it, and starts etcd.
    ///
    /// # Errors
    /// The node is unreachable or lacks disk space, the snapshot can't be restored, or etcd doesn't
    /// start.
    pub async fn start(&mut self, snapshot: &Path) -> Result<(), RemoteHostError> {
        let size = std::fs::metadata(snapshot).map_or(u64::MAX, |meta| meta.len());
        self.has_room(size.saturating_mul(SNAPSHOT_SIZE_FACTOR))?;
        let to = format!("{}/snapshot.db", self.dir);
        self.remote.send(&to, snapshot, "0600").await?;

        let restore = format!(
            "r=./etcdutl; [ -x $r ] || r=./etcdctl; \
             ETCDCTL_API=3 nice -n 19 $r snapshot restore snapshot.db --data-dir data --name drill \
             --initial-cluster drill={PEER} --initial-advertise-peer-urls {PEER} --initial-cluster-token kopsrun-drill \
             >restore.log 2>&1 || {{ tail -n 3 restore.log >&2; exit 1; }}; rm -f snapshot.db"
        );
        self.run_in_directory(&restore).await?;
        self.launch("").await?;

        // The drill's API server has no etcd user. Turning authentication off is harmless, because
        // this copy of the data is discarded.
        self.run_in_directory(&format!("{CTL} auth disable"))
            .await
            .map(drop)
    }

    /// Copies the data and the write-ahead log from these directories of the node, and starts a
    /// single-member etcd from the copy.
    ///
    /// # Errors
    /// The node is unreachable or lacks disk space, the data can't be copied, or etcd doesn't
    /// start.
    pub async fn start_from_data_dir(
        &mut self,
        data_dir: &str,
        wal_dir: &str,
        ending: Option<WalEnding>,
    ) -> Result<(), RemoteHostError> {
        let [snap, wal] =
            [format!("{data_dir}/member/snap/."), format!("{wal_dir}/.")].map(|path| quote(&path));
        let size = self
            .run_in_directory(&format!("du -skc {snap} {wal} | tail -n 1 | cut -f1"))
            .await?;
        let size = size.trim().parse::<u64>().unwrap_or(u64::MAX / 1024);
        self.has_room(size.saturating_mul(1024 * 2))?;

        self.run_in_directory(&format!(
            "mkdir -p data/member && cp -a {snap} data/member/snap && cp -a {wal} data/member/wal"
        ))
        .await?;

        if let Some(WalEnding { offset, record }) = ending {
            let path = format!("{}/ending", self.dir);
            self.remote
                .write(&path, &record, ["0600", "0", "0"])
                .await?;
            // The file is replaced, not edited: if it were a link, an edit would change the
            // member's own log.
            self.run_in_directory(&format!(
                r#"f=$(ls data/member/wal/*.wal | tail -n 1); head -c {offset} "$f" >wal && cat ending >>wal && mv wal "$f""#
            )).await?;
        }

        self.launch("--force-new-cluster").await
    }

    fn has_room(&self, needed: u64) -> Result<(), RemoteHostError> {
        let needed = needed.saturating_add(LOG_RESERVE_BYTES);
        if self.free > needed {
            return Ok(());
        }
        Err(RemoteHostError {
            message: format!(
                "{} has {} MiB free in /var/lib, but a temporary etcd needs {} MiB",
                self.remote.name,
                self.free >> 20,
                needed >> 20
            ),
            hints: vec![
                "run it on the controller instead, from a directory with etcd and etcdutl: --programs DIR"
                    .to_owned(),
            ],
        })
    }

    /// Starts etcd. It exits after three hours, even if the controller is gone.
    async fn launch(&self, more: &str) -> Result<(), RemoteHostError> {
        let root = RootCertificate::generate()?;
        for (name, content) in root.files() {
            let path = format!("{}/{name}", self.dir);
            self.remote
                .write(&path, content, ["0600", "0", "0"])
                .await?;
        }

        let tls = ROOT_FLAGS.join(" ");
        let script = format!(
            "setsid nice -n 19 timeout 10800 ./etcd --name drill --data-dir data --quota-backend-bytes {QUOTA} \
             --listen-client-urls unix://{SOCKET},unixs://{ROOT_SOCKET} {tls} --advertise-client-urls unix://{SOCKET} \
             --listen-peer-urls {PEER} --initial-advertise-peer-urls {PEER} --initial-cluster drill={PEER} {more} \
             >log 2>&1 </dev/null & echo $! >pid; \
             for i in $(seq 3000); do \
             if {CTL} get health >answer 2>&1; then exit 0; fi; \
             if grep -E '^Error: .*({FINAL_ANSWERS})' answer >&2; then exit 1; fi; \
             kill -0 $(cat pid) 2>/dev/null || break; sleep 0.2; done; {{ grep -m 1 ^panic log || tail -n 3 log; }} >&2; exit 1"
        );
        self.run_in_directory(&script).await.map(drop)
    }

    /// Returns the current revision and the number of keys at it, from a linearizable read.
    ///
    /// # Errors
    /// The node is unreachable, or etcdctl fails or prints something unexpected.
    pub async fn count(&self) -> Result<(i64, u64), RemoteHostError> {
        // etcdctl 3.4 has no `--count-only`. The reported count covers all keys despite the limit.
        let script = format!("{CTL} get '' --from-key --keys-only --limit=1 --write-out=fields");
        let output = self.run_in_directory(&script).await?;
        let field = |name: &str| {
            let line = output.lines().find(|line| line.starts_with(name))?;
            line.rsplit(' ').next()?.parse::<i64>().ok()
        };
        match (field("\"Revision\""), field("\"Count\"")) {
            (Some(revision), Some(count)) => Ok((revision, count.unsigned_abs())),
            _ => Err(self.unreadable_answer(&output)),
        }
    }

    /// Returns etcd's hash of the keys and their history up to `revision`, and the revision at
    /// which that history begins.
    ///
    /// # Errors
    /// The node is unreachable, or etcdctl fails or prints something unexpected.
    pub async fn hash_kv(&self, revision: i64) -> Result<(u32, i64), RemoteHostError> {
        let script = format!("{CTL} endpoint hashkv --rev={revision} --write-out=json");
        let output = self.run_in_directory(&script).await?;
        let found: Json = serde_json::from_str(&output).unwrap_or_default();
        let found = &found[0]["HashKV"];
        let hash = found["hash"]
            .as_u64()
            .and_then(|hash| u32::try_from(hash).ok());
        match hash {
            Some(hash) => Ok((hash, found["compact_revision"].as_i64().unwrap_or_default())),
            None => Err(self.unreadable_answer(&output)),
        }
    }

    /// Compacts the history before `revision`.
    ///
    /// # Errors
    /// The node is unreachable, or etcdctl fails.
    pub async fn compact(&self, revision: i64) -> Result<(), RemoteHostError> {
        let script = format!("{CTL} compact {revision} --physical");
        self.run_in_directory(&script).await.map(drop)
    }

    /// Takes a snapshot, and downloads it to `into` on the controller.
    ///
    /// # Errors
    /// The node is unreachable, etcdctl fails, or `into` can't be written.
    pub async fn snapshot(&self, into: File) -> Result<(), RemoteHostError> {
        self.run_in_directory(&format!("{CTL} snapshot save saved.db >/dev/null"))
            .await?;
        let mut file = tokio::fs::File::from_std(into);
        let from = format!("{}/saved.db", self.dir);
        let task = self
            .remote
            .task("fetch", serde_json::json!({ "src": from }));
        self.remote.fetch(task, &mut file).await
    }

    /// Kills all processes that work in the directory, and removes it.
    pub async fn stop(&self) {
        let inside = ProcessSelector::Directory(self.dir.clone());
        // If the kill fails, keep the directory: the next run finds the processes by it.
        if self
            .remote
            .select_processes(inside, Some(ProcessSignal::Kill))
            .await
            .is_ok()
        {
            let _swept_later = self
                .remote
                .script(&format!("rm -rf {}", quote(&self.dir)))
                .await;
        }
    }

    async fn run_in_directory(&self, script: &str) -> Result<String, RemoteHostError> {
        let dir = quote(&self.dir);
        let script = format!("cd {dir} || exit 1; umask 077; export ETCDCTL_API=3; {script}");
        self.remote.script(&script).await
    }

    fn unreadable_answer(&self, output: &str) -> RemoteHostError {
        RemoteHostError {
            message: format!(
                "{}: unexpected output from etcdctl: {output:.200?}",
                self.remote.name
            ),
            hints: Vec::new(),
        }
    }
}

/// The etcdctl command. It doesn't verify the server's certificate: a socket has no name that a
/// certificate could prove, and only root can create a socket in this directory.
const CTL: &str = "./etcdctl --command-timeout=300s --endpoints=unixs://root:1 --cert=root.crt --key=root.key --insecure-skip-tls-verify";

/// A grep pattern for the errors that waiting won't fix.
const FINAL_ANSWERS: &str = "permission denied|user name|user not found|corrupt cluster";
