//! Programs of a healthy node, brought to this controller: what gets them then is the same to the byte.

use crate::engine::{RunContext, StepFailure};
use crate::facts::host::read_architecture;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::temporary_etcd::EtcdBinaries;
use kopsrun_cluster::machine::programs::{UNPACKED_PROGRAMS, find_programs_script};
use kopsrun_journal::{RecordedRun, RunState};
use kopsrun_safe_types::foreign::JoinName;
use serde_json::{Value, json};
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A function of the shell that prints the hash of a file. coreutils' takes six times as long as OpenSSL's, and programs are large.
pub(crate) const SHA256: &str = r#"sha256() { { openssl sha256 -r "$1" || sha256sum "$1"; } 2>/dev/null | cut -c -64 | grep .; }"#;

const PROGRAMS: &str = "programs";

/// Where a run keeps programs as long as it needs them.
pub(crate) fn binary_cache_dir(run: &RecordedRun) -> PathBuf {
    run.dir().join(PROGRAMS)
}

/// Removes the programs of a run that is done, and those of the tries before it: nobody will go on with them.
pub(crate) fn clear(cx: &RunContext) {
    let lately = Timestamp::now() - SignedDuration::from_hours(24);
    let tries = cx.list_tries(&[&cx.run.meta().command], lately);
    let tries = tries
        .iter()
        .flatten()
        .filter(|one| one.state != RunState::Running);
    let tries = tries.map(|one| cx.site.runs.entry(&one.meta.id).join(PROGRAMS));
    for cache_dir in tries.chain([binary_cache_dir(&cx.run)]) {
        // Most runs had none.
        fs::remove_dir_all(cache_dir).ok();
    }
}

/// etcd and what restores its data, for hosts that lack them.
pub(crate) struct EtcdPrograms {
    pub(crate) programs: EtcdBinaries,
    /// Whether it can raise the revision while restoring.
    pub(crate) bumps: bool,
}

/// What the host says of them: on this machine they are only files.
const TOLD: &str = "etcd-programs.json";

impl EtcdPrograms {
    /// Those of a directory that the operator named.
    pub(crate) async fn from_directory(dir: &Path) -> Option<Self> {
        let programs = EtcdBinaries::find(dir).await?;
        let bumps = programs.can_raise_revision().await;
        Some(Self { programs, bumps })
    }

    /// What was brought before.
    pub(crate) fn from_cache(into: &Path) -> Option<Self> {
        let description: Value = serde_json::from_slice(&fs::read(into.join(TOLD)).ok()?).ok()?;
        let restorer = ["etcdutl", "etcdctl"]
            .into_iter()
            .find(|name| description["restorer"] == *name)?;
        Some(Self {
            programs: EtcdBinaries {
                etcd: into.join("etcd"),
                restorer: into.entry(restorer),
                version: ReleaseVersion::parse(description["version"].as_str()?)?,
            },
            bumps: description["bumps"] == true,
        })
    }

    /// Copies of a host's programs in `into`; None where it lacks one.
    pub(crate) async fn copy_from_host(
        remote: &RemoteHost,
        release: &str,
        into: &Path,
    ) -> Result<Option<Self>, StepFailure> {
        let find = find_programs_script(remote, release, None).await?;
        let script = format!(
            "{find} keep=yes; r=etcdutl; [ -x $found/$r ] || r=etcdctl; echo $found; echo $r; \
             $found/etcd --version | sed -n 1p; \
             ETCDCTL_API=3 $found/$r snapshot restore --help 2>&1 | grep -c bump-revision; exit 0"
        );
        let output = remote.script(&script).await?;
        let lines: Vec<&str> = output.lines().map(str::trim).collect();
        let [dir, restorer, version, bumps] = lines[..] else {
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
            Ok::<_, StepFailure>(())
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
        let output = json!({ "restorer": restorer, "version": version, "bumps": bumps != "0" });
        let path = into.join(TOLD);
        fs::write(&path, output.to_string())
            .map_err(|error| StepFailure::new(format!("{}: {error}", path.display())))?;
        Ok(Self::from_cache(into))
    }
}

/// Programs that are copied from one machine have to run on the other.
pub(crate) async fn check_same_architecture(
    from: &RemoteHost,
    to: &RemoteHost,
) -> Result<(), StepFailure> {
    let (has, needs) = tokio::try_join!(read_architecture(from), read_architecture(to))?;
    if has == needs {
        Ok(())
    } else {
        Err(StepFailure::new(format!(
            "{} is {}, so it can't run the binaries from {} ({})",
            to.name,
            needs.trim(),
            from.name,
            has.trim()
        )))
    }
}

/// Bring the file at `path` on `remote` to `to`, which appears when it is whole.
pub(crate) async fn download_binary(
    remote: &RemoteHost,
    path: &str,
    to: &Path,
) -> Result<(), StepFailure> {
    download(remote, remote.task("fetch", json!({ "src": path })), to).await
}

/// The same for all that a task streams.
pub(crate) async fn download(
    remote: &RemoteHost,
    task: host::ModuleTask,
    to: &Path,
) -> Result<(), StepFailure> {
    let part = to.with_extension("part");
    let failed = |error: io::Error| StepFailure::new(format!("{}: {error}", part.display()));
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
