//! Restores the snapshot as the data of a single-member etcd cluster. kubeadm then starts this
//! member, and the other members join it.

use super::{ETCD_DATA, RebuildContext};
use crate::restore_etcd::raised_revision;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::programs::find_programs_script;
use kopsrun_facts::etcd::locate_database;
use kopsrun_facts::host::list_matching;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, StepCheck};
use kopsrun_steps::create;
use serde_json::json;

/// The free space that a restore needs, in snapshot sizes: the snapshot and the data made from it.
const SNAPSHOT_SIZE_FACTOR: u64 = 2;
/// The additional free space for etcd's write-ahead log, in bytes.
const LOG_RESERVE: u64 = 256 << 20;

/// The pattern of the temporary directories into which runs restore the snapshot.
const STAGING: &str = "restoring-*";

pub(super) fn step(host: &str) -> StepDefinition<RebuildContext> {
    StepDefinition::new("restore-snapshot", check, run)
        .title(format!("Restore the snapshot on {host}"))
        .sentence("as the only member of a new etcd cluster, with a raised revision so that watchers resync")
}

/// Reports the step as done if the machine has etcd data and no unfinished restore. The machine was
/// empty when this rebuild marked it, so any data on it comes from this set.
async fn check(rebuild_context: &RebuildContext) -> Result<StepCheck, OperationError> {
    let remote = rebuild_context
        .cx
        .site
        .host(&rebuild_context.init_host)
        .await?;
    let is_done =
        has_data(&remote).await? && list_matching(&remote, ETCD_DATA, STAGING).await?.is_empty();
    let summary = &rebuild_context.contents.snapshot_manifest.summary;
    Ok(StepCheck::done_if(
        is_done,
        format!("{} keys of revision {}", summary.keys, summary.revision),
    ))
}

async fn has_data(remote: &RemoteHost) -> Result<bool, OperationError> {
    let database = remote.stat(&locate_database(ETCD_DATA)).await?;
    Ok(database.is_some_and(|file| file.size > 0))
}

/// Refuses if the disk is too small for the restore. `table` is the output of `df -Pk`.
fn check_free_space(host: &str, table: &str, snapshot_size: u64) -> Result<(), OperationError> {
    let free = table
        .lines()
        .nth(1)
        .and_then(|row| row.split_whitespace().nth(3)?.parse::<u64>().ok());
    let free = free.ok_or_else(|| {
        OperationError::new(format!(
            "{host}: the free space in {ETCD_DATA} can't be read"
        ))
    })?;

    let needed = snapshot_size
        .saturating_mul(SNAPSHOT_SIZE_FACTOR)
        .saturating_add(LOG_RESERVE);
    if free < needed >> 10 {
        return Err(OperationError::new(format!(
            "{host} has {} MiB free in {ETCD_DATA}, but the restore needs {} MiB",
            free >> 10,
            needed >> 20
        )));
    }
    Ok(())
}

async fn run(rebuild_context: &RebuildContext) -> Result<(), OperationError> {
    let host = &rebuild_context.init_host;
    let snapshot = &rebuild_context.contents.snapshot_manifest;
    let remote = rebuild_context.cx.site.host(host).await?;
    let pods = &rebuild_context.pods;
    pods.read_hosts_early(&rebuild_context.cx).await;

    // Each run has its own directory, because the restore of a killed run may still be writing.
    let staging = format!("{ETCD_DATA}/restoring-{}", rebuild_context.cx.run.id());
    for leftover in list_matching(&remote, ETCD_DATA, STAGING).await? {
        remote.remove(&leftover).await?;
    }
    if remote.stat(&format!("{ETCD_DATA}/member")).await?.is_some() {
        return Ok(());
    }

    remote
        .make_directories(&[ETCD_DATA, &staging], "700")
        .await?;
    let table = remote.command(&["df", "-Pk", ETCD_DATA]).await?;
    check_free_space(host, &table, snapshot.size)?;

    let file = format!("{staging}/snapshot.db");
    remote
        .send(
            &file,
            rebuild_context.contents.unpacked.snapshot.path(),
            "0600",
        )
        .await?;
    let revision = snapshot.summary.revision;
    let bump = raised_revision(revision, jiff::Timestamp::now().as_second()) - revision;
    let version = ReleaseVersion::parse(&snapshot.etcd_version).unwrap_or_default();

    // The machine was empty and has never run a kubelet, so it has only the images that this
    // rebuild installed.
    let images = remote
        .command(&["ctr", "-n", "k8s.io", "images", "list", "-q"])
        .await?;
    let image = images.lines().find(|image| image.contains("/etcd:"));

    let name = host.to_lowercase();
    let url = format!("https://{}:2380", rebuild_context.init_address()?);
    let arguments = [
        format!("--name={name}"),
        format!("--initial-cluster={name}={url}"),
        format!("--initial-advertise-peer-urls={url}"),
        format!(
            "--initial-cluster-token=kopsrun-{}",
            rebuild_context.cx.run.id()
        ),
    ];

    for release in version.fitting_releases() {
        let find = find_programs_script(&remote, &release, image).await?;
        let variables = vars([
            ("cluster_find_etcd", json!(find)),
            ("cluster_restore_directory", json!(staging)),
            ("cluster_restore_arguments", json!(arguments)),
            ("cluster_revision_bump", json!(bump)),
        ]);
        rebuild_context
            .cx
            .step_file(create::STEP_FILE)
            .run(host, "restore-etcd", variables)
            .await?;
        if has_data(&remote).await? {
            return Ok(());
        }
    }

    Err(OperationError::new(format!(
        "{host} has no etcd image that can start from the data of etcd {version}"
    ))
    .hint(format!(
        "set it in the inventory: kubeadm_cluster_configuration: {{etcd: {{local: {{imageTag: {version}-0}}}}}}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_must_hold_the_snapshot_twice_and_the_log() {
        let check = |free: &str| {
            let table = format!(
                "Filesystem 1024-blocks Used Available Capacity Mounted on\n/dev/vda1 900000 1 {free} 1% /\n"
            );
            check_free_space("node1", &table, 100 << 20)
        };

        assert!(check("466944").is_ok());
        assert_eq!(
            check("466943").expect_err("1 KiB too little").message,
            format!("node1 has 455 MiB free in {ETCD_DATA}, but the restore needs 456 MiB")
        );
        assert_eq!(
            check("-").expect_err("no number").message,
            format!("node1: the free space in {ETCD_DATA} can't be read")
        );
    }
}
