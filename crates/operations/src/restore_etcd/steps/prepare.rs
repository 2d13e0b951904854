//! The step that installs missing etcd binaries, settings and certificates on the hosts.

use crate::restore_etcd::new_address::{finish_move, list_unchanged_paths};
use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_backup::RestoreOptions;
use kopsrun_backup::archive::digest;
use kopsrun_backup::manifest::NodeArchive;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_facts::certs::etcd_files::named_paths;
use kopsrun_facts::etcd::inspect_member_machine;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::host::read_checksums;
use kopsrun_journal::{MessageLevel, NullSink};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::collections::BTreeMap;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "install missing binaries, users, certificates, settings and the etcd service, from another host and from the backup set";
    StepDefinition::new("prepare", check, run)
        .title("Install missing etcd binaries and files")
        .sentence(sentence)
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    let hosts = hosts_to_prepare(restore).await?;
    if hosts.is_empty() {
        return Ok(StepCheck::Done(
            "all hosts already have the restored data".to_owned(),
        ));
    }
    for host in hosts {
        if let Some(what) = missing_prerequisite(restore, host).await? {
            restore.note(MessageLevel::Info, format!("{} lacks {what}", host.name));
            return Ok(StepCheck::Needed);
        }
    }
    Ok(StepCheck::Done(
        "binaries, settings and certificates in place".to_owned(),
    ))
}

/// Prepares each host that lacks something, with files from the backup set where necessary.
async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    let mut lacking = Vec::new();
    for host in hosts_to_prepare(restore).await? {
        if missing_prerequisite(restore, host).await?.is_some() {
            lacking.push(host);
        }
    }
    for host in &lacking {
        // Certificates that exist are kept: they may be newer than those of the backup set.
        let remote = restore.cx.site.host(&host.name).await?;
        if host.bare || lacks_certificates(&remote, host).await? {
            files_of_set(restore, &remote, host).await?;
        }
    }
    restore.parts_on(lacking, "prepare").await
}

/// Returns the hosts that don't have the restored data yet. The others were prepared before: if
/// they got the restore tool once more, no later step would remove it.
async fn hosts_to_prepare(restore: &RestoreContext) -> Result<Vec<&RestoreHost>, OperationError> {
    let unrestored = restore.unrestored_hosts().await?;
    Ok(unrestored.into_iter().map(|(host, _)| host).collect())
}

/// Names the first thing that the host lacks for the restore. Returns `None` if it lacks nothing.
async fn missing_prerequisite(
    restore: &RestoreContext,
    host: &RestoreHost,
) -> Result<Option<&'static str>, OperationError> {
    let remote = &restore.cx.site.host(&host.name).await?;
    let machine = inspect_member_machine::inspect_machine(remote, &host.service).await?;
    if !machine.directory {
        return Ok(Some("the data directory"));
    }
    // A static pod needs neither binary nor unit: its image has the binary, and its manifest is
    // written together with the restored data.
    if host.service.image().is_none() && machine.program.is_none() {
        return Ok(Some("etcd"));
    }
    if !host.service.pod && !machine.unit {
        return Ok(Some("the etcd service"));
    }
    if restore.moved_host.as_ref() == Some(&host.name) {
        for (path, _) in host.service.files() {
            if remote.stat(&path).await?.is_none() {
                return Ok(Some("the settings for its new address"));
            }
        }
    }

    let tool = remote.stat(&host.restorer).await?;
    if !tool.is_some_and(|tool| tool.executable) {
        return Ok(Some("the restore tool (etcdutl or etcdctl)"));
    }
    for (from, to) in &host.bring {
        let (sum, _) = digest(from)
            .map_err(|error| OperationError::new(format!("{}: {error}", from.display())))?;
        if read_checksums(remote, &[to]).await?.get(to) != Some(&sum) {
            return Ok(Some("etcd binaries that match the snapshot version"));
        }
    }
    Ok(lacks_certificates(remote, host)
        .await?
        .then_some("certificates"))
}

async fn lacks_certificates(
    remote: &RemoteHost,
    host: &RestoreHost,
) -> Result<bool, OperationError> {
    for path in named_paths(&host.settings) {
        let content = remote.read(&path).await;
        if content
            .map_err(|e| OperationError::new(e.to_string()))?
            .is_none()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the paths at and below which the host gets the files of its archive.
pub(crate) fn list_restored_paths(archive: &NodeArchive, host: &RestoreHost) -> Vec<String> {
    let mut only: Vec<String> = kopsrun_backup::PATHS
        .iter()
        .map(|&p| p.to_owned())
        .collect();
    only.extend(
        archive
            .etcd_files
            .certificates
            .iter()
            .map(ToString::to_string),
    );
    // An older backup set has these files if it was taken with `--path`.
    only.extend(named_paths(&host.settings));
    // The manifest of a static pod is left out, because the kubelet would start the pod at once.
    if host.bare && !host.service.pod {
        only.extend(host.service.files().into_iter().map(|(path, _)| path));
    }
    only
}

/// Restores the certificates from the backup set, and on a bare host also the settings and the
/// service. Creates the users first, because the archive identifies file owners by name.
async fn files_of_set(
    restore: &RestoreContext,
    remote: &RemoteHost,
    host: &RestoreHost,
) -> Result<(), OperationError> {
    let name = &host.name;
    let Some(archive) = restore.set.manifest.member_archive(name) else {
        return Err(OperationError::new(format!(
            "{name} lacks certificates, and backup set {} has no archive of it",
            restore.set.manifest.set
        )));
    };
    restore.run_playbook_tag(host, "prepare").await?;

    let is_moved = restore.moved_host.as_ref() == Some(name);
    let only = if is_moved {
        list_unchanged_paths(archive, host)
    } else {
        list_restored_paths(archive, host)
    };

    let options = RestoreOptions {
        check: false,
        only,
        api_server_files: false,
        // The plan has already checked the origin of the set, and compared more than the CA.
        force_ca: true,
        keys: restore.cx.site.backup_keys.clone(),
    };
    let written =
        kopsrun_backup::restore(&restore.set, remote, &BTreeMap::new(), &options, &NullSink)
            .await
            .map_err(|halfway| OperationError::from(halfway.error))?;
    if is_moved {
        Box::pin(finish_move(remote, archive, host)).await?;
    }

    restore.note(
        MessageLevel::Info,
        format!(
            "restored {} from the backup set to {name}",
            count_of(written.len(), "file")
        ),
    );
    Ok(())
}
