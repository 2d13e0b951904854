//! Steps that look at or shape a machine.

use super::facts::{DataDirState, ReplaceStrategy};
use super::replace_context::ReplaceContext;
use super::{inspect_machine, issue_certificates, step_rules};
use crate::engine::{StepCheck, StepFailure};
use crate::node::add::credentials;
use crate::node::copy_binary;
use kopsrun_backup::RestoreOptions;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::{MemberHealth, RemoteHost, quote};
use kopsrun_safe_types::foreign::DirectoryEntry;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long a member may take from its start until it has told its name: an election may come in between, and for a static pod
/// its image is fetched first.
const START: Duration = Duration::from_secs(90);
const START_POD: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_millis(200);

/// Done: nothing of an earlier member runs or lies on the machine of the new one.
pub(super) async fn check_fence(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    let look = work.inspect_target().await?;
    let view = work.etcd.cluster_view().await?;
    let new = work.new_member().await?;
    let found = (look.running, look.data());
    Ok(step_rules::check_fence(
        &work.home.host,
        found,
        &view,
        new.as_ref(),
    ))
}

pub(super) async fn fence(work: &ReplaceContext) -> Result<(), StepFailure> {
    work.shape(&work.home.host, "fence", &[]).await
}

pub(super) async fn check_prepared(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    Ok(match work.unprepared().await? {
        None => StepCheck::Done("program, settings and service are in place".to_owned()),
        Some(_) => StepCheck::Needed,
    })
}

pub(super) async fn prepare(work: &ReplaceContext) -> Result<(), StepFailure> {
    let look = work.inspect_target().await?;
    let mut more = Vec::new();
    if work.lacks_program(&look) {
        // The operator may name a program with -e etcd_binary=PATH.
        if !work.site.request.extra_vars.contains_key("etcd_binary") {
            more.push(("etcd_binary", bring_program(work).await?));
        }
    }
    work.shape(&work.home.host, "prepare", &more).await
}

/// With what lies beside it and restores snapshots: when all members have been replaced in time, nobody else would have that.
async fn bring_program(work: &ReplaceContext) -> Result<String, StepFailure> {
    let text = format!("bringing etcd from {}", work.template_member.host);
    work.progress("prepare", text, None, None);
    let (remote, program) = (&work.template_remote, &work.template_member.program);
    let directory = program.rsplit_once('/').map_or("", |(above, _)| above);
    let beside = format!(
        "for p in {0}/etcdctl {0}/etcdutl; do [ -x \"$p\" ] && echo \"$p\"; done; exit 0",
        quote(directory)
    );
    let beside = remote.script(&beside).await?;
    let cache_dir = copy_binary::binary_cache_dir(&work.run);
    for path in beside.lines().chain([program.as_str()]) {
        let name = path.rsplit('/').next().unwrap_or(path);
        copy_binary::download_binary(remote, path, &cache_dir.entry(name)).await?;
    }
    let name = program.rsplit('/').next().unwrap_or(program);
    Ok(cache_dir.entry(name).display().to_string())
}

/// Done: all files that the settings name are there, and those of the backup are as they were.
pub(super) async fn check_certificates(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    if work.issues {
        let (shares, adoption) = issue_certificates::issue(
            &work.site,
            &work.template_member,
            &work.template_remote,
            &work.home,
        )
        .await?;
        let missing = credentials::missing(&shares, &work.remote, &adoption).await?;
        return Ok(match missing.is_empty() {
            true => StepCheck::Done(format!("signed on {}", work.template_member.host)),
            false => StepCheck::Needed,
        });
    }
    let missing = absent(work).await?;
    if !missing.is_empty() {
        return Ok(match &work.set {
            Some(_) => StepCheck::Needed,
            None => StepCheck::Blocked(
                StepFailure::new(format!("certificates are missing: {}", missing.join(", ")))
                    .hint("take backups while nodes are well: kopsrun backup certs"),
            ),
        });
    }
    let Some(set) = &work.set else {
        return Ok(StepCheck::Done("they are on the machine".to_owned()));
    };
    let (_opened, archive) = set.verified(&work.home.host, &work.site.backup_keys)?;
    for entry in kopsrun_backup::chosen(archive, &directories(work).await?) {
        if entry.sha256.is_empty() {
            continue;
        }
        let there = read(&work.remote, &entry.path).await?;
        let hash: Option<String> = there.map(|c| hex::encode(Sha256::digest(c.expose())));
        if hash.as_ref() != Some(&entry.sha256) {
            return Ok(StepCheck::Needed);
        }
    }
    Ok(StepCheck::Done(format!(
        "as in the backup {}",
        set.manifest.set
    )))
}

/// Files that etcd's settings name.
async fn files(work: &ReplaceContext) -> Result<BTreeSet<String>, StepFailure> {
    let settings = work.environment().await?.into_iter();
    let files = settings.filter(|(name, path)| name.ends_with("_FILE") && !path.is_empty());
    Ok(files.map(|(_, path)| path).collect())
}

/// The directories of etcd's certificates.
async fn directories(work: &ReplaceContext) -> Result<Vec<String>, StepFailure> {
    let files = files(work).await?;
    let above = files.iter().filter_map(|path| path.rsplit_once('/'));
    let above: BTreeSet<String> = above.map(|(dir, _)| dir.to_owned()).collect();
    Ok(above.into_iter().collect())
}

/// Of the files that etcd's settings name, those that the machine lacks.
async fn absent(work: &ReplaceContext) -> Result<Vec<String>, StepFailure> {
    let mut missing = Vec::new();
    for path in files(work).await? {
        if read(&work.remote, &path).await?.is_none() {
            missing.push(path);
        }
    }
    Ok(missing)
}

async fn read(
    remote: &RemoteHost,
    path: &str,
) -> Result<Option<kopsrun_safe_types::secret::Secret<Vec<u8>>>, StepFailure> {
    remote
        .read(path)
        .await
        .map_err(|e| StepFailure::new(format!("{}: {e}", remote.name)))
}

pub(super) async fn certify(work: &ReplaceContext) -> Result<(), StepFailure> {
    if work.issues {
        let (shares, adoption) = issue_certificates::issue(
            &work.site,
            &work.template_member,
            &work.template_remote,
            &work.home,
        )
        .await?;
        credentials::place(&shares, &work.remote, &work.template_remote, &adoption).await?;
        return Ok(());
    }
    let Some(set) = &work.set else {
        return Ok(());
    };
    let options = RestoreOptions {
        only: directories(work).await?,
        keys: work.site.backup_keys.clone(),
        ..RestoreOptions::default()
    };
    // Compared with the live authority when the plan was made.
    let live = BTreeMap::new();
    kopsrun_backup::restore(set, &work.remote, &live, &options, &work.run)
        .await
        .map(drop)
        .map_err(|halfway| halfway.error.into())
}

/// Done: the new member has told its name and answers.
pub(super) async fn check_started(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    let Some(new) = work.new_member().await? else {
        return Ok(StepCheck::Blocked(StepFailure::new(
            "the new member is not in the list any more",
        )));
    };
    if !new.started() {
        return Ok(StepCheck::Needed);
    }
    let seen = work.etcd.member_health(new).await;
    Ok(match seen.health {
        MemberHealth::Healthy { .. } | MemberHealth::Learning => {
            StepCheck::Done("it has joined and answers".to_owned())
        }
        MemberHealth::Sick { .. } | MemberHealth::Unstarted => StepCheck::Needed,
    })
}

pub(super) async fn start(work: &ReplaceContext) -> Result<(), StepFailure> {
    // Data that aren't the newcomer's would keep it from joining, or worse.
    if !matches!(check_fence(work).await?, StepCheck::Done(_)) {
        return Err(StepFailure::new(format!(
            "the data directory on {} holds data of an earlier member",
            work.home.host
        )));
    }
    work.shape(&work.home.host, "start", &[]).await?;
    let (begin, mut said) = (Instant::now(), 0);
    let limit = if work.template_member.service.pod {
        START_POD
    } else {
        START
    };
    while !matches!(check_started(work).await?, StepCheck::Done(_)) {
        if begin.elapsed() > limit {
            return Err(didnt_start(work, limit).await);
        }
        work.check_cancelled()?;
        let waited = begin.elapsed().as_secs();
        if waited > said {
            said = waited;
            let text = format!("waiting for {} to join ({waited} s)", work.home.host);
            work.progress("start", text, None, None);
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

async fn didnt_start(work: &ReplaceContext, limit: Duration) -> StepFailure {
    let service = &work.template_member.service;
    let log = work.remote.script(service.log()).await.unwrap_or_default();
    let mut failure = StepFailure::new(format!(
        "etcd on {} didn't join within {} s",
        work.home.host,
        limit.as_secs()
    ))
    .hint(service.advice());
    for line in log.lines() {
        failure = failure.hint(format!("its log: {line}"));
    }
    failure
}

/// A learner's process and data are of no use once the learner is removed. A voter is left alone.
pub(super) async fn undo_start(work: &ReplaceContext) -> Result<String, StepFailure> {
    if work.new_member().await?.is_some_and(|m| !m.learner) {
        return Ok("it is a voter, so it is left running".to_owned());
    }
    let look = work.inspect_target().await?;
    // A pod that isn't there yet may come: the kubelet has its manifest.
    if !work.template_member.service.pod && !look.running && look.data() == DataDirState::None {
        return Ok("nothing runs there".to_owned());
    }
    work.shape(&work.home.host, "fence", &[]).await?;
    Ok("etcd was stopped and its data moved aside".to_owned())
}

/// Done: the removed member's etcd is stopped, or its machine is out of reach and out of the cluster.
pub(super) async fn check_retired(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    let Some(remote) = &work.old_remote else {
        return Ok(StepCheck::Done(format!(
            "{} can't be reached; its member is removed, so its etcd can't take part any more",
            work.node.host
        )));
    };
    let look = inspect_machine::inspect_machine(
        remote,
        work.template_member.data_dir(),
        &work.template_member.program,
    )
    .await?;
    Ok(match look.data() {
        DataDirState::None if !look.running => {
            StepCheck::Done("no etcd runs there and there are no data".to_owned())
        }
        DataDirState::Of(identity)
            if work
                .etcd
                .members()
                .await?
                .iter()
                .any(|m| m.id == identity.member) =>
        {
            StepCheck::Blocked(StepFailure::new(format!(
                "{} runs a member of the cluster",
                work.node.host
            )))
        }
        _ => StepCheck::Needed,
    })
}

pub(super) async fn retire(work: &ReplaceContext) -> Result<(), StepFailure> {
    debug_assert!(
        work.branch == ReplaceStrategy::LearnerFirst,
        "only a member elsewhere is retired"
    );
    work.shape(&work.node.host, "fence", &[]).await
}
