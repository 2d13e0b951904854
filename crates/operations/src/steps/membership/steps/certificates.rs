//! From the machine, from a backup, or newly issued.

use super::{MembershipStep, StepForecast, StepNames};
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::facts::certs::etcd_files::{directory_of, named_paths};
use crate::facts::certs::etcd_member_certs::{LiveAuthorities, check_member_certificates};
use crate::steps::credentials;
use crate::steps::membership::facts::CertificateSource;
use crate::steps::membership::issue_certificates::{issue, new_member_settings, usual_directories};
use crate::steps::membership::membership_context::MembershipContext;
use kopsrun_backup::{BackupSet, RestoreOptions};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "certificates",
    foresee: |input| {
        StepForecast::Needed
            .unless(input.is_promoted() || input.facts.certificates == CertificateSource::OnMachine)
    },
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames { home, .. } = names;
    let sentence =
        format!("put the member's certificates on {home}, checked against the current etcd CA");
    StepDefinition::new(STEP.id, check, run)
        .title(format!("Install the etcd certificates on {home}"))
        .sentence(sentence)
}

/// Done: all files that the settings name are there, and those of the backup are as they were.
async fn check(work: &MembershipContext) -> Result<StepCheck, StepFailure> {
    if work.issues {
        let (shares, adoption) = issue(&work.cx.site, &work.template_member, &work.home).await?;
        let missing = credentials::missing_files(&shares, &work.remote, &adoption).await?;
        return Ok(match missing.is_empty() {
            true => StepCheck::Done(format!("issued on {}", work.template_member.host)),
            false => StepCheck::Needed,
        });
    }
    let missing = absent(work).await?;
    if !missing.is_empty() {
        return Ok(match &work.set {
            Some(_) => StepCheck::Needed,
            None => StepCheck::Blocked(
                StepFailure::new(format!("certificates are missing: {}", missing.join(", ")))
                    .hint("back up certificates while the nodes are healthy: kopsrun backup certs"),
            ),
        });
    }
    let Some(set) = &work.set else {
        return Ok(StepCheck::Done("present on the machine".to_owned()));
    };
    let (_opened, archive) =
        set.read_verified_archive(&work.home.host, &work.cx.site.backup_keys)?;
    for entry in kopsrun_backup::select_entries(archive, &paths_in_set(work, set)) {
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
        "from backup set {}",
        set.manifest.set
    )))
}

/// etcd would start with certificates that its peers refuse, so what is still wrong is said here.
async fn run(work: &MembershipContext) -> Result<(), StepFailure> {
    install(work).await?;
    let template = &work.template_member;
    let live = LiveAuthorities::read(&template.remote, &template.settings).await?;
    let settings = new_member_settings(template, &work.home);
    let verdicts =
        check_member_certificates(&work.remote, &settings, &BTreeSet::new(), &live).await?;
    let faulty = verdicts.iter().filter(|verdict| !verdict.wrong.is_empty());
    let mut faults = Vec::from_iter(
        faulty.map(|verdict| format!("{}: {}", verdict.path, verdict.wrong.join(", "))),
    );
    if faults.is_empty() && work.issues {
        let (shares, adoption) = issue(&work.cx.site, template, &work.home).await?;
        let missing = credentials::missing_files(&shares, &work.remote, &adoption).await?;
        faults.extend(
            missing
                .iter()
                .map(|file| format!("{} differs from what was written", file.path())),
        );
    } else if faults.is_empty() {
        faults.extend(
            absent(work)
                .await?
                .iter()
                .map(|path| format!("{path} is missing")),
        );
    }
    match faults.is_empty() {
        true => Ok(()),
        false => Err(StepFailure::new(format!(
            "the certificates on {} can't be used: {}",
            work.home.host,
            faults.join("; ")
        ))),
    }
}

async fn install(work: &MembershipContext) -> Result<(), StepFailure> {
    if work.issues {
        let (shares, adoption) = issue(&work.cx.site, &work.template_member, &work.home).await?;
        let signer = &work.template_member.remote;
        return credentials::place(&shares, &work.remote, signer, &adoption).await;
    }
    let Some(set) = &work.set else {
        return Ok(());
    };
    let options = RestoreOptions {
        only: paths_in_set(work, set),
        keys: work.cx.site.backup_keys.clone(),
        ..RestoreOptions::default()
    };
    // Compared with the live authority when the plan was made.
    let live = BTreeMap::new();
    kopsrun_backup::restore(
        set,
        &work.remote,
        &live,
        &options,
        &DetailSink(&work.cx.run),
    )
    .await
    .map(drop)
    .map_err(|halfway| halfway.error.into())
}

/// A note for each file belongs in the record, and on the screen only with `-v`.
struct DetailSink<'a>(&'a dyn EventSink);

impl EventSink for DetailSink<'_> {
    fn emit(&self, mut event: RunEvent) {
        if let RunEvent::Note { level, .. } = &mut event
            && *level == MessageLevel::Info
        {
            *level = MessageLevel::Debug;
        }
        self.0.emit(event);
    }

    fn emit_synced(&self, event: RunEvent) -> std::io::Result<()> {
        self.0.emit_synced(event)
    }
}

/// What the machine gets from a set. The lost machine may have named any path, so the healthy member's settings choose the directories.
fn paths_in_set(work: &MembershipContext, set: &BackupSet) -> Vec<String> {
    let settings = new_member_settings(&work.template_member, &work.home);
    let named = named_paths(&settings);
    let archive = set.manifest.node(&work.home.host);
    let listed = archive
        .into_iter()
        .flat_map(|archive| &archive.etcd_files.certificates);
    let beside = listed.filter(|path| {
        named
            .iter()
            .any(|own| directory_of(own) == directory_of(path))
    });
    let mut paths = usual_directories(&settings);
    paths.extend(beside.map(ToString::to_string));
    paths.into_iter().chain(named).collect()
}

/// Of the files that etcd's settings name, those that the machine lacks.
async fn absent(work: &MembershipContext) -> Result<Vec<String>, StepFailure> {
    let mut missing = Vec::new();
    for path in named_paths(&new_member_settings(&work.template_member, &work.home)) {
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
