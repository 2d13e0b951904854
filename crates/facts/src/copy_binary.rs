//! Copies programs from a healthy node to the controller, so that other hosts get identical ones.

use crate::host::read_architecture;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::temporary_etcd::EtcdBinaries;
use kopsrun_cluster::machine::programs::{UNPACKED_PROGRAMS, find_programs_script};
use kopsrun_journal::{RecordedRun, RunState};
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::{OperationError, RunContext};
use serde_json::{Value, json};
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A shell function that prints the SHA-256 of a file. It prefers OpenSSL, because `sha256sum`
/// takes six times as long and programs are large.
pub const SHA256: &str = r#"sha256() { { openssl sha256 -r "$1" || sha256sum "$1"; } 2>/dev/null | cut -c -64 | grep .; }"#;

const PROGRAMS: &str = "programs";

/// Returns the directory in which a run keeps copied programs as long as it needs them.
pub fn binary_cache_dir(run: &RecordedRun) -> PathBuf {
    run.dir().join(PROGRAMS)
}

/// Removes the copied programs of a finished run and of its earlier attempts, which nobody will
/// resume.
pub fn clear(cx: &RunContext) {
    let lately = Timestamp::now() - SignedDuration::from_hours(24);
    let tries = cx.list_tries(&[&cx.run.meta().command], lately);
    let tries = tries
        .iter()
        .flatten()
        .filter(|run| run.state != RunState::Running);
    let tries = tries.map(|run| cx.site.runs.entry(&run.meta.id).join(PROGRAMS));
    for cache_dir in tries.chain([binary_cache_dir(&cx.run)]) {
        // Most runs have no such directory.
        fs::remove_dir_all(cache_dir).ok();
    }
}

/// etcd and its restore tool (`etcdutl` or `etcdctl`), for hosts that lack them.
pub struct EtcdPrograms {
    pub programs: EtcdBinaries,
    /// The path of `etcdctl`, or `None` if it is missing or is the restore tool itself.
    pub client: Option<PathBuf>,
    /// True if the restore tool can raise the revision (`--bump-revision`).
    pub can_bump_revision: bool,
}

/// The file that records what the source host reported about the programs, because they are not
/// run on the controller.
const DESCRIPTION_FILE: &str = "etcd-programs.json";

impl EtcdPrograms {
    fn new(programs: EtcdBinaries, can_bump_revision: bool) -> Self {
        let client = programs.etcd.with_file_name("etcdctl");
        Self {
            client: (client != programs.restorer && client.is_file()).then_some(client),
            programs,
            can_bump_revision,
        }
    }

    /// Returns the programs in a directory that the operator named, or `None` if it lacks them.
    pub async fn from_directory(dir: &Path) -> Option<Self> {
        let programs = EtcdBinaries::find(dir).await?;
        let can_bump_revision = programs.can_raise_revision().await;
        Some(Self::new(programs, can_bump_revision))
    }

    /// Returns the programs that were copied to `into` earlier, or `None` if there are none.
    pub fn from_cache(into: &Path) -> Option<Self> {
        let description: Value =
            serde_json::from_slice(&fs::read(into.join(DESCRIPTION_FILE)).ok()?).ok()?;
        let restorer = ["etcdutl", "etcdctl"]
            .into_iter()
            .find(|name| description["restorer"] == *name)?;
        let programs = EtcdBinaries {
            etcd: into.join("etcd"),
            restorer: into.entry(restorer),
            version: ReleaseVersion::parse(description["version"].as_str()?)?,
        };
        Some(Self::new(programs, description["bumps"] == true))
    }

    /// Copies a host's programs to `into`. Returns `None` if the host lacks one of them.
    pub async fn copy_from_host(
        remote: &RemoteHost,
        release: &str,
        into: &Path,
    ) -> Result<Option<Self>, OperationError> {
        let find = find_programs_script(remote, release, None).await?;
        let script = format!(
            "{find} keep=yes; r=etcdutl; [ -x $found/$r ] || r=etcdctl; echo $found; echo $r; \
             $found/etcd --version | sed -n 1p; \
             ETCDCTL_API=3 $found/$r snapshot restore --help 2>&1 | grep -c bump-revision; exit 0"
        );
        let output = remote.script(&script).await?;

        let lines: Vec<&str> = output.lines().map(str::trim).collect();
        let [dir, restorer, version, can_bump_revision] = lines[..] else {
            return Ok(None);
        };
        if !["etcdutl", "etcdctl"].contains(&restorer) {
            return Ok(None);
        }

        let download = async {
            // Hosts that run etcd from an image have their etcdctl in it.
            let has_client = restorer != "etcdctl"
                && !dir.starts_with(UNPACKED_PROGRAMS)
                && remote.stat(&format!("{dir}/etcdctl")).await?.is_some();
            for name in ["etcd", restorer]
                .into_iter()
                .chain(has_client.then_some("etcdctl"))
            {
                download_binary(remote, &format!("{dir}/{name}"), &into.entry(name)).await?;
            }
            Ok::<_, OperationError>(())
        };
        let downloaded = download.await;

        if dir
            .strip_prefix(UNPACKED_PROGRAMS)
            .is_some_and(|name| !name.contains('/'))
        {
            // The image may still be mounted below it.
            remote
                .command(&["rm", "-rf", "--one-file-system", dir])
                .await?;
        }
        downloaded?;

        let output =
            json!({ "restorer": restorer, "version": version, "bumps": can_bump_revision != "0" });
        let path = into.join(DESCRIPTION_FILE);
        fs::write(&path, output.to_string())
            .map_err(|error| OperationError::new(format!("{}: {error}", path.display())))?;
        Ok(Self::from_cache(into))
    }
}

/// Refuses hosts with different CPU architectures: programs copied from `from` must run on `to`.
pub async fn check_same_architecture(
    from: &RemoteHost,
    to: &RemoteHost,
) -> Result<(), OperationError> {
    let (has, needs) = tokio::try_join!(read_architecture(from), read_architecture(to))?;
    if has == needs {
        Ok(())
    } else {
        Err(OperationError::new(format!(
            "{} is {}, so it can't run the binaries from {} ({})",
            to.name,
            needs.trim(),
            from.name,
            has.trim()
        )))
    }
}

/// Downloads the file at `path` on `remote` to `to`, which appears only when it is complete.
pub async fn download_binary(
    remote: &RemoteHost,
    path: &str,
    to: &Path,
) -> Result<(), OperationError> {
    download(remote, remote.task("fetch", json!({ "src": path })), to).await
}

/// Writes all that a task streams to the file `to`, which appears only when it is complete.
pub async fn download(
    remote: &RemoteHost,
    task: host::ModuleTask,
    to: &Path,
) -> Result<(), OperationError> {
    let part = to.with_extension("part");
    let failed = |error: io::Error| OperationError::new(format!("{}: {error}", part.display()));
    if let Some(dir) = to.parent() {
        fs::create_dir_all(dir).map_err(failed)?;
    }
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o700)
        .open(&part)
        .map_err(failed)?;

    let mut file = tokio::fs::File::from_std(file);
    remote.fetch(task, &mut file).await?;
    file.sync_all().await.map_err(failed)?;
    fs::rename(&part, to).map_err(failed)
}
