//! Creates a verified backup set from the data of a stopped etcd member.

use super::RecoverEtcdOptions;
use super::select_survivor::SurvivingData;
use kopsrun_backup::manifest::{HashKv, SnapshotManifest};
use kopsrun_backup::snapshot::{FILE, check};
use kopsrun_backup::{EtcdWorkDirectory, PlainFile, SnapshotSource};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::temporary_etcd::{TemporaryEtcd, TemporaryEtcdHost, TrialResult};
use kopsrun_cluster::etcd::wal;
use kopsrun_facts::etcd::etcd_service::read_instances;
use kopsrun_facts::etcd::stored_data::read_log;
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::{FileName, HostPath, JoinName};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_tools::backup::{self, CreateBackupOptions, drill};
use serde_json::json;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

/// The time limit for etcd to stop.
const STOP_LIMIT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(500);
const STEP_FILE: &str = "restore-etcd.yml";

/// Stops the surviving member, takes a snapshot from a copy of its data, and creates and verifies a
/// backup set with it. Returns the name of the set.
pub(super) async fn rescue(
    cx: &RunContext,
    options: &RecoverEtcdOptions,
    survivor: &SurvivingData,
) -> Result<String, OperationError> {
    let name = &survivor.host.name;
    let remote = &cx.site.host(name).await?;
    let version = survivor.host.version.ok_or_else(|| {
        OperationError::new(format!("the etcd version of the data on {name} is unknown")).hint(
            "start etcd on that host, or reinstall the etcd binary, then run this command again",
        )
    })?;
    let wanted = drill::DrillPrograms {
        image: None,
        release: None,
        configured: options.programs.clone(),
        path: options.path.clone(),
    };
    // Choose where the temporary etcd runs before the member is stopped: the binaries of a static
    // pod disappear with the pod.
    let place = drill::place(&cx.site, version, &wanted, Some(remote), cx).await?;

    run_playbook_tag(cx, survivor, "stop").await?;
    let mut wait = cx
        .wait()
        .uninterruptible()
        .begin(&format!("etcd on {name} to stop"));
    while let instances = read_instances(remote).await?
        && instances.may_run()
    {
        if wait.duration() > STOP_LIMIT {
            return Err(OperationError::new(format!(
                "etcd is still running on {name} {} s after it was stopped",
                STOP_LIMIT.as_secs()
            ))
            .hint(survivor.host.service.advice()));
        }
        kopsrun_steps::supervise::stop_disabled_pods(remote, &instances.machine).await?;
        wait.pause(PAUSE, "").await?;
    }
    drop(wait);

    let failed = |error: &dyn std::fmt::Display| {
        OperationError::new(format!(
            "etcd doesn't start from the data on {name}: {error}"
        ))
        .hint(suggest_command(
            "use another host's data (--from HOST), or restore a backup",
            "kopsrun restore etcd SET",
        ))
    };

    let ending = read_log(remote, &survivor.host, wal::commit_all).await?;
    let (content, into) = PlainFile::create(&cx.site.backups)?;
    let mut directory = None;
    let mut etcd = match place {
        TemporaryEtcdHost::Here(programs) => {
            let directory = directory.insert(copy(cx, survivor).await?);
            let etcd =
                TemporaryEtcd::start_from_data_dir(&programs, directory.path(), ending).await;
            TrialResult::Here(Box::new(etcd.map_err(|error| failed(&error))?))
        }
        TemporaryEtcdHost::Node(mut node) => {
            match node
                .start_from_data_dir(
                    &survivor.host.data_dir,
                    &survivor.host.service.wal_dir(),
                    ending,
                )
                .await
            {
                Ok(()) => TrialResult::Node(Box::new(node)),
                Err(error) => {
                    node.stop().await;
                    return Err(failed(&error));
                }
            }
        }
    };

    let taken = etcd.snapshot(into).await;
    let snapshot_manifest = match taken {
        Ok(()) => describe(survivor, &mut etcd, content.path(), version).await,
        Err(error) => Err(failed(&error)),
    };
    etcd.stop().await;
    drop(directory);
    let snapshot_manifest = snapshot_manifest?;

    cx.inform(
        None,
        format!(
            "the data on {name} has {} at revision {}",
            count_of(snapshot_manifest.summary.keys, "key"),
            snapshot_manifest.summary.revision
        ),
    );

    let create = CreateBackupOptions {
        hosts: survivor.hosts.clone(),
        more: Vec::new(),
        seal: backup::safety_set::choose_encryption(&cx.site, cx)?,
    };
    let origin = SnapshotSource::File {
        content,
        snapshot_manifest: Box::new(snapshot_manifest),
    };
    let set = backup::take_set(&cx.site, &create, origin, cx).await?;
    drill::drill(&cx.site, &set, &wanted, cx).await?;
    Ok(set.manifest.set)
}

/// Starts etcd and the control plane on the survivor's host again.
pub(super) async fn start_again(
    cx: &RunContext,
    survivor: &SurvivingData,
) -> Result<String, OperationError> {
    let name = &survivor.host.name;
    run_playbook_tag(cx, survivor, "start").await?;
    run_playbook_tag(cx, survivor, "control-plane").await?;
    Ok(format!("etcd on {name} was started again"))
}

async fn run_playbook_tag(
    cx: &RunContext,
    survivor: &SurvivingData,
    part: &str,
) -> Result<(), OperationError> {
    let parts = cx.step_file(STEP_FILE);
    let host = &survivor.host;
    parts.run(&host.name, part, host.service.vars()).await
}

/// Copies the member's data directory to `data` in a new work directory on the controller, which
/// other users cannot read.
async fn copy(
    cx: &RunContext,
    survivor: &SurvivingData,
) -> Result<EtcdWorkDirectory, OperationError> {
    let remote = &cx.site.host(&survivor.host.name).await?;
    let io = |error: std::io::Error| {
        OperationError::new(format!(
            "the etcd data on {} can't be copied: {error}",
            remote.name
        ))
    };
    let (tar, file) = PlainFile::create(&cx.site.backups)?;
    let mut file = tokio::fs::File::from_std(file);
    let below = format!("{}/member", survivor.host.data_dir);
    let wal = survivor.host.service.own_wal_dir().map(str::to_owned);
    let paths: Vec<&String> = [&below].into_iter().chain(&wal).collect();
    let task = remote.task("_archive", json!({ "paths": paths }));
    remote.fetch(task, &mut file).await?;

    let size = file.metadata().await.map_err(io)?.len();
    let directory = drill::create_work_directory(&cx.site, size, cx)?;
    let data = directory.path().join("data");
    let prefix = below.trim_start_matches('/').to_owned();
    let unpack = move || -> std::io::Result<()> {
        std::fs::create_dir(&data)?;
        let mut archive = tar::Archive::new(std::fs::File::open(tar.path())?);
        for entry in archive.entries()? {
            let mut entry = entry?;
            let path = entry.path()?.into_owned();
            let in_wal = wal
                .as_ref()
                .and_then(|wal| path.strip_prefix(wal.trim_start_matches('/')).ok());
            let (base, rest) = match (in_wal, path.strip_prefix(&prefix)) {
                (Some(rest), _) => (data.join("member/wal"), rest),
                // With a separate WAL directory, a log at the default path is only a leftover.
                (None, Ok(rest)) if wal.is_none() || !rest.starts_with("wal") => {
                    (data.join("member"), rest)
                }
                _ => continue,
            };

            if HostPath::new(&format!("/{}", path.display())).is_none() {
                return Err(std::io::Error::other(format!(
                    "the archive has an unsafe path: {path:?}"
                )));
            }

            let kind = entry.header().entry_type();
            let to = rest
                .iter()
                .fold(base, |dir, name| dir.entry(name.display()));
            if kind.is_dir() {
                std::fs::create_dir_all(&to)?;
            } else if kind.is_file() {
                if let Some(dir) = to.parent() {
                    std::fs::create_dir_all(dir)?;
                }
                let mut file = std::fs::OpenOptions::new()
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(&to)?;
                std::io::copy(&mut entry, &mut file)?;
            }
        }
        Ok(())
    };

    tokio::task::spawn_blocking(unpack)
        .await
        .map_err(|error| OperationError::new(error.to_string()))?
        .map_err(io)?;
    Ok(directory)
}

/// Checks the snapshot and builds its entry for the manifest of the backup set.
async fn describe(
    survivor: &SurvivingData,
    etcd: &mut TrialResult,
    path: &Path,
    version: ReleaseVersion,
) -> Result<SnapshotManifest, OperationError> {
    let file = path.to_owned();
    let checked = tokio::task::spawn_blocking(move || check(&file))
        .await
        .map_err(|error| OperationError::new(error.to_string()))?
        .map_err(|why| {
            OperationError::new(format!("the snapshot of the copied data is damaged: {why}"))
        })?;
    let hash = etcd.hash_kv(checked.summary.revision).await.ok();

    Ok(SnapshotManifest {
        file: FileName::made_of(FILE),
        size: checked.size,
        sha256: checked.sha256,
        cluster_id: format!("{:x}", survivor.identity.cluster),
        member_id: format!("{:x}", survivor.identity.member),
        member: survivor.host.machine.place.member.clone(),
        etcd_version: version.to_string(),
        revision_before: checked.summary.revision,
        raft_index: survivor.position.index,
        without_majority: true,
        comparison: None,
        witness: None,
        is_unchecked: false,
        hash_kv: hash.map(|(hash, compact_revision)| HashKv {
            revision: checked.summary.revision,
            compact_revision,
            hash,
        }),
        summary: checked.summary,
        members: survivor.members.clone(),
    })
}
