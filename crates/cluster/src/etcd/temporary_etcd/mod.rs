//! A temporary etcd. Started from a snapshot, it proves that the snapshot can be restored. Started
//! from a copy of a member's data, it gives a snapshot when there is no quorum. It runs on the
//! controller if that has the programs, otherwise on a node.
//!
//! It listens on Unix sockets in its own private directory, so nobody else on the machine can read
//! what it serves.

mod node;
mod root_user;

pub use node::NodeEtcd;

use crate::ReleaseVersion;
use crate::error::EtcdError;
use crate::etcd::wal::WalEnding;
use crate::remote_host::RemoteHostError;
use etcd_client::{Channel, Client, CompactionOptions, GetOptions};
use hyper_util::rt::TokioIo;
use kopsrun_safe_types::foreign::JoinName;
use root_user::{ROOT, ROOT_FLAGS, ROOT_SOCKET, RootCertificate};
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

/// The backend quota in bytes. An API server writes when it starts, and etcd's default of 2 GiB
/// would refuse that on a larger snapshot.
const QUOTA: &str = "34359738368";
/// The timeout for restoring a snapshot. etcd hashes and rewrites the whole file.
const RESTORE_LIMIT: Duration = Duration::from_secs(1800);
/// The timeout for etcd to serve its first read. It must first read the whole database.
const READY_LIMIT: Duration = Duration::from_secs(600);
const CALL_LIMIT: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_millis(100);
const SOCKET: &str = "client:1";
const PEER: &str = "unix://peer:1";

/// Programs of one version of etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdBinaries {
    pub etcd: PathBuf,
    /// The program that restores a snapshot: `etcdutl`, or `etcdctl` before 3.5.
    pub restorer: PathBuf,
    pub version: ReleaseVersion,
}

/// etcd's rules for the compatibility of its data between versions.
impl ReleaseVersion {
    /// Returns grep patterns for the versions that can start from this version's data, the
    /// preferred one first.
    pub fn fitting_releases(self) -> [String; 2] {
        [self.minor, self.minor.saturating_add(1)]
            .map(|minor| format!("{}.{minor}[.].*", self.major))
    }

    /// Returns true if this version can start from data of `other`. It must be the same minor
    /// version or the next one.
    pub fn can_start_from(self, other: Self) -> bool {
        self.major == other.major && (self.minor == other.minor || self.minor == other.minor + 1)
    }
}

impl EtcdBinaries {
    /// Finds the programs in a directory. Returns `None` if etcd is missing or doesn't run, if no
    /// program can restore, or if the controller doesn't run Linux.
    pub async fn find(dir: &Path) -> Option<Self> {
        // Programs that run on macOS must not be copied to nodes, and `connect` needs /proc.
        if !host::platform::IS_LINUX {
            return None;
        }

        let etcd = dir.join("etcd");
        let restorer = ["etcdutl", "etcdctl"]
            .iter()
            .map(|name| dir.entry(name))
            .find(|path| path.is_file())?;

        let output = Command::new(&etcd)
            .arg("--version")
            .env_clear()
            .stdin(Stdio::null())
            .output()
            .await
            .ok()?;
        let version = ReleaseVersion::parse(&String::from_utf8_lossy(&output.stdout))?;

        // Since 3.6 etcdctl can't restore.
        (version.minor < 6 || restorer.ends_with("etcdutl")).then_some(Self {
            etcd,
            restorer,
            version,
        })
    }
}

impl EtcdBinaries {
    /// Returns true if the restorer can raise the revision (3.5.13 and later, 3.6).
    pub async fn can_raise_revision(&self) -> bool {
        let output = Command::new(&self.restorer)
            .args(["snapshot", "restore", "--help"])
            .env_clear()
            .env("ETCDCTL_API", "3")
            .stdin(Stdio::null())
            .output()
            .await;
        output.is_ok_and(|o| String::from_utf8_lossy(&o.stdout).contains("bump-revision"))
    }
}

/// A temporary etcd on the controller. It is killed on drop.
pub struct TemporaryEtcd {
    child: Child,
    client: Client,
}

/// The reason why a temporary etcd can't serve a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum TemporaryEtcdError {
    #[error("{0}: {1}")]
    Io(String, io::Error),
    /// A program failed with this output.
    #[error("{program} failed: {said}")]
    Failed { program: String, said: String },
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Node(#[from] RemoteHostError),
}

/// The machine on which a temporary etcd can be started.
pub enum TemporaryEtcdHost {
    /// On the controller, with programs that the operator has installed.
    Here(EtcdBinaries),
    Node(NodeEtcd),
}

impl TemporaryEtcdHost {
    pub fn version(&self) -> ReleaseVersion {
        match self {
            Self::Here(programs) => programs.version,
            Self::Node(node) => node.version,
        }
    }
}

impl fmt::Display for TemporaryEtcdHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Here(programs) => write!(f, "{} on the controller", programs.etcd.display()),
            Self::Node(node) => write!(f, "{} (running on that node)", node.remote.name),
        }
    }
}

/// A running temporary etcd.
pub enum TrialResult {
    Here(Box<TemporaryEtcd>),
    Node(Box<NodeEtcd>),
}

impl TrialResult {
    /// Returns the current revision and the number of keys at it, from a linearizable read.
    ///
    /// # Errors
    /// The temporary etcd refuses the request, or doesn't answer.
    pub async fn count(&mut self) -> Result<(i64, u64), TemporaryEtcdError> {
        Ok(match self {
            Self::Here(etcd) => etcd.count().await?,
            Self::Node(etcd) => etcd.count().await?,
        })
    }

    /// Returns etcd's hash of the keys and their history up to `revision`, and the revision at
    /// which that history begins.
    ///
    /// # Errors
    /// The temporary etcd refuses the request, or doesn't answer.
    pub async fn hash_kv(&mut self, revision: i64) -> Result<(u32, i64), TemporaryEtcdError> {
        Ok(match self {
            Self::Here(etcd) => etcd.hash_kv(revision).await?,
            Self::Node(etcd) => etcd.hash_kv(revision).await?,
        })
    }

    /// Compacts the history before `revision`, to match the member that it is compared with.
    ///
    /// # Errors
    /// The temporary etcd refuses the request, or doesn't answer.
    pub async fn compact(&mut self, revision: i64) -> Result<(), TemporaryEtcdError> {
        match self {
            Self::Here(etcd) => etcd.compact(revision).await?,
            Self::Node(etcd) => etcd.compact(revision).await?,
        }
        Ok(())
    }

    /// Writes a snapshot with its checksum to `into` on the controller, as `etcdctl snapshot save`
    /// does.
    ///
    /// # Errors
    /// The temporary etcd refuses the request or doesn't answer, or `into` can't be written.
    pub async fn snapshot(&mut self, into: File) -> Result<(), TemporaryEtcdError> {
        match self {
            Self::Here(etcd) => etcd.snapshot(into).await,
            Self::Node(etcd) => Ok(etcd.snapshot(into).await?),
        }
    }

    /// Stops etcd, and waits until it has exited.
    pub async fn stop(self) {
        match self {
            Self::Here(etcd) => etcd.stop().await,
            Self::Node(etcd) => etcd.stop().await,
        }
    }
}

impl TemporaryEtcd {
    /// Restores `snapshot` below `dir`, an empty private directory, and starts etcd from it.
    /// Returns when etcd has served a linearizable read.
    ///
    /// # Errors
    /// The snapshot can't be restored, or etcd exits or serves no read in time.
    pub async fn start(
        programs: &EtcdBinaries,
        snapshot: &Path,
        dir: &Path,
    ) -> Result<Self, TemporaryEtcdError> {
        restore(programs, snapshot, dir).await?;
        let mut etcd = Self::launch(programs, dir, &[]).await?;
        // The drill's API server has no etcd user. Turning authentication off is harmless, because
        // this copy of the data is discarded.
        timeout(CALL_LIMIT, etcd.client.auth_disable())
            .await
            .map_err(|_| EtcdError::timeout("turn authentication off", CALL_LIMIT))?
            .map_err(|e| EtcdError::call("turn authentication off", e))?;
        Ok(etcd)
    }

    /// Starts a single-member etcd from `dir/data`, a copy of a member's data directory. With the
    /// `ending` from `wal::commit_all`, every entry in its log counts as committed. Authentication
    /// is not changed, so a snapshot of this etcd keeps it too.
    ///
    /// # Errors
    /// The log can't be changed, or etcd exits or serves no read in time.
    pub async fn start_from_data_dir(
        programs: &EtcdBinaries,
        dir: &Path,
        ending: Option<WalEnding>,
    ) -> Result<Self, TemporaryEtcdError> {
        if let Some(ending) = ending {
            end_log(&dir.join("data/member/wal"), &ending)
                .map_err(|error| TemporaryEtcdError::Io(dir.display().to_string(), error))?;
        }
        Self::launch(programs, dir, &["--force-new-cluster"]).await
    }

    async fn launch(
        programs: &EtcdBinaries,
        dir: &Path,
        more: &[&str],
    ) -> Result<Self, TemporaryEtcdError> {
        let io = |what: &Path| {
            let what = what.display().to_string();
            move |error| TemporaryEtcdError::Io(what, error)
        };

        let log = dir.join("log");
        let out = File::create(&log).map_err(io(&log))?;
        let errors = out.try_clone().map_err(io(&log))?;
        let root = RootCertificate::generate().map_err(io(dir))?;
        for (name, content) in root.files() {
            host::files::put(&dir.entry(name), content, 0o600).map_err(io(dir))?;
        }

        let client = format!("unix://{SOCKET}");
        let mut child = Command::new(&programs.etcd)
            .args(["--name", "drill", "--data-dir", "data"])
            .args(["--quota-backend-bytes", QUOTA])
            .args([
                "--listen-client-urls",
                &format!("{client},unixs://{ROOT_SOCKET}"),
            ])
            .args(ROOT_FLAGS)
            .args(["--advertise-client-urls", &client])
            .args(["--listen-peer-urls", PEER])
            .args(["--initial-advertise-peer-urls", PEER])
            .args(["--initial-cluster", &format!("drill={PEER}")])
            .args(more)
            .current_dir(dir)
            .env_clear()
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(errors)
            .kill_on_drop(true)
            .spawn()
            .map_err(io(&programs.etcd))?;

        let begin = Instant::now();
        loop {
            if let Some(status) = child.try_wait().map_err(io(&programs.etcd))? {
                let text = fs::read_to_string(&log).unwrap_or_default();
                return Err(TemporaryEtcdError::Failed {
                    program: format!("etcd ({status})"),
                    said: last_lines(&text),
                });
            }
            if let Ok(client) = connect(dir, &root).await
                && let Ok(read) = timeout(READY_LIMIT, client.clone().get("health", None)).await
            {
                match read.map_err(|e| EtcdError::call("read the restored data", e)) {
                    Ok(_) => return Ok(Self { child, client }),
                    Err(error) if error.is_final() => return Err(error.into()),
                    Err(_) => {}
                }
            }
            if begin.elapsed() > READY_LIMIT {
                return Err(
                    EtcdError::timeout("serve a read from the snapshot", READY_LIMIT).into(),
                );
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the current revision and the number of keys at it, from a linearizable read.
    ///
    /// # Errors
    /// The temporary etcd refuses the request, or doesn't answer.
    pub async fn count(&mut self) -> Result<(i64, u64), EtcdError> {
        let options = GetOptions::new().with_all_keys().with_count_only();
        let found = timeout(CALL_LIMIT, self.client.get("", Some(options)))
            .await
            .map_err(|_| EtcdError::timeout("count the keys", CALL_LIMIT))?
            .map_err(|e| EtcdError::call("count the keys", e))?;
        let revision = found
            .header()
            .map_or(0, etcd_client::ResponseHeader::revision);
        Ok((revision, found.count().unsigned_abs()))
    }

    /// Returns etcd's hash of the keys and their history up to `revision`, and the revision at
    /// which that history begins.
    ///
    /// # Errors
    /// The temporary etcd refuses the request, or doesn't answer.
    pub async fn hash_kv(&mut self, revision: i64) -> Result<(u32, i64), EtcdError> {
        let found = timeout(CALL_LIMIT, self.client.hash_kv(revision))
            .await
            .map_err(|_| EtcdError::timeout("hash the keys", CALL_LIMIT))?
            .map_err(|e| EtcdError::call("hash the keys", e))?;
        Ok((found.hash(), found.compact_version()))
    }

    /// Compacts the history before `revision`, to match the member that it is compared with.
    ///
    /// # Errors
    /// The temporary etcd refuses the request, or doesn't answer.
    pub async fn compact(&mut self, revision: i64) -> Result<(), EtcdError> {
        let options = CompactionOptions::new().with_physical();
        timeout(CALL_LIMIT, self.client.compact(revision, Some(options)))
            .await
            .map_err(|_| EtcdError::timeout("compact the history", CALL_LIMIT))?
            .map_err(|e| EtcdError::call("compact the history", e))
            .map(drop)
    }

    /// Writes a snapshot with its checksum to `into`, as `etcdctl snapshot save` does.
    ///
    /// # Errors
    /// The temporary etcd refuses the request or doesn't answer, or `into` can't be written.
    pub async fn snapshot(&mut self, into: File) -> Result<(), TemporaryEtcdError> {
        const WHAT: &str = "take a snapshot";
        let failed = |error| TemporaryEtcdError::Io("the snapshot's file".to_owned(), error);
        let mut file = tokio::fs::File::from_std(into);
        let late = |_| EtcdError::timeout(WHAT, CALL_LIMIT);
        let mut stream = timeout(CALL_LIMIT, self.client.snapshot())
            .await
            .map_err(late)?
            .map_err(|e| EtcdError::call(WHAT, e))?;
        while let Some(piece) = timeout(CALL_LIMIT, stream.message())
            .await
            .map_err(late)?
            .map_err(|e| EtcdError::call(WHAT, e))?
        {
            file.write_all(piece.blob()).await.map_err(failed)?;
        }
        file.flush().await.map_err(failed)
    }

    /// Stops etcd, and waits until it has exited.
    pub async fn stop(mut self) {
        let _gone_already = self.child.kill().await;
    }
}

/// Cuts the newest file of the write-ahead log at the offset of `ending`, and appends its record.
fn end_log(directory: &Path, ending: &WalEnding) -> std::io::Result<()> {
    let paths = std::fs::read_dir(directory)?
        .flatten()
        .map(|entry| entry.path());
    let newest = paths
        .filter(|path| path.extension().is_some_and(|end| end == "wal"))
        .max();
    let mut file = std::fs::File::options()
        .append(true)
        .open(newest.ok_or(std::io::ErrorKind::NotFound)?)?;
    file.set_len(ending.offset)?;
    std::io::Write::write_all(&mut file, &ending.record)
}

async fn restore(
    programs: &EtcdBinaries,
    snapshot: &Path,
    dir: &Path,
) -> Result<(), TemporaryEtcdError> {
    let name = programs.restorer.display().to_string();
    // The snapshot may have no path that another process can open, so it is passed as the standard
    // input.
    let snapshot = File::open(snapshot)
        .map_err(|error| TemporaryEtcdError::Io("the snapshot's file".to_owned(), error))?;

    let mut command = Command::new(&programs.restorer);
    command
        .args(["snapshot", "restore", "/proc/self/fd/0"])
        .args(["--data-dir", "data", "--name", "drill"])
        .args(["--initial-cluster", &format!("drill={PEER}")])
        .args(["--initial-advertise-peer-urls", PEER])
        .args(["--initial-cluster-token", "kopsrun-drill"])
        .current_dir(dir)
        .env_clear()
        .env("ETCDCTL_API", "3")
        .stdin(snapshot)
        .kill_on_drop(true);

    let output = timeout(RESTORE_LIMIT, command.output())
        .await
        .map_err(|_| EtcdError::timeout("restore the snapshot", RESTORE_LIMIT))?
        .map_err(|error| TemporaryEtcdError::Io(name.clone(), error))?;

    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(TemporaryEtcdError::Failed {
        program: name,
        said: last_lines(&stderr),
    })
}

fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text
        .lines()
        .filter(|line| !line.trim().is_empty())
        .collect();
    let from = lines.len().saturating_sub(3);
    lines[from..].join(" | ")
}

async fn connect(dir: &Path, root: &RootCertificate) -> Result<Client, EtcdError> {
    let fail = |error: String| EtcdError::Unreachable(error);
    // A socket's path has at most 108 bytes. The path through the open directory is always short
    // enough.
    let open = std::sync::Arc::new(File::open(dir).map_err(|e| fail(e.to_string()))?);
    let connector = tower::service_fn(move |_: tonic::transport::Uri| {
        let open = std::sync::Arc::clone(&open);
        async move {
            let path = format!("/proc/self/fd/{}/{ROOT_SOCKET}", open.as_raw_fd());
            UnixStream::connect(path).await.map(TokioIo::new)
        }
    });

    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&root.certificate))
        .identity(Identity::from_pem(&root.certificate, root.key.expose()))
        .domain_name(ROOT);
    let channel = Endpoint::from_static("https://drill")
        .tls_config(tls)
        .map_err(|e| fail(EtcdError::chain(&e)))?
        .connect_with_connector(connector)
        .await
        .map_err(|e| fail(EtcdError::chain(&e)))?;
    Client::from_channel(Channel::Tonic(channel), None)
        .await
        .map_err(|e| fail(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed_and_compared() {
        let version = |text: &str| ReleaseVersion::parse(text).expect("a version");
        let old = version("etcd Version: 3.4.23\nGit SHA: x\n");
        assert_eq!(old.to_string(), "3.4.23");
        assert_eq!(version("3.6.0-rc.1").minor, 6);
        let new = version("v3.5.16");
        assert!(new.can_start_from(old) && new.can_start_from(new) && old.can_start_from(old));
        assert!(!old.can_start_from(new) && !version("3.6.1").can_start_from(old));
        assert_eq!(ReleaseVersion::parse("etcd"), None);
    }
}
