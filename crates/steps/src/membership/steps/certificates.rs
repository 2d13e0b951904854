//! Installs the new member's certificates, from a backup or newly issued, if the machine has none.

use super::{MembershipStep, StepForecast, StepNames};
use crate::credentials;
use crate::membership::facts::CertificateSource;
use crate::membership::issue_certificates::{new_member_settings, order_certificates};
use crate::membership::membership_context::MembershipContext;
use kopsrun_backup::{BackupSet, RestoreOptions};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_facts::certificate_order::{CertificateOrder, usual_directories};
use kopsrun_facts::certs::etcd_files::{directory_of, named_paths};
use kopsrun_facts::certs::etcd_member_certs::{LiveAuthorities, check_member_certificates};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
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
    let StepNames { target, .. } = names;
    let sentence =
        format!("put the member's certificates on {target}, checked against the current etcd CA");
    StepDefinition::new(STEP.id, check, run)
        .title(format!("Install the etcd certificates on {target}"))
        .sentence(sentence)
}

/// Returns `Done` if the machine has all files that the settings name, and those from a backup are
/// equal to the backup's.
async fn check(member_change: &MembershipContext) -> Result<StepCheck, OperationError> {
    if member_change.issues {
        let missing = order(member_change)
            .list_missing(&member_change.cx.site)
            .await?;
        return Ok(if missing.is_empty() {
            StepCheck::Done(format!("issued on {}", member_change.template_member.host))
        } else {
            StepCheck::Needed
        });
    }

    let missing = absent(member_change).await?;
    if !missing.is_empty() {
        return Ok(match &member_change.set {
            Some(_) => StepCheck::Needed,
            None => StepCheck::Blocked(
                OperationError::new(format!("certificates are missing: {}", missing.join(", ")))
                    .hint(suggest_command(
                        "back up certificates while the nodes are healthy",
                        "kopsrun backup create --only certs",
                    )),
            ),
        });
    }

    let Some(set) = &member_change.set else {
        return Ok(StepCheck::Done("present on the machine".to_owned()));
    };
    let (_opened, archive) = set.read_verified_archive(
        &member_change.target.host,
        &member_change.cx.site.backup_keys,
    )?;
    let remote = member_change.connect_target().await?;
    for entry in kopsrun_backup::select_entries(archive, &paths_in_set(member_change, set)) {
        if entry.sha256.is_empty() {
            continue;
        }
        let content = read(&remote, &entry.path).await?;
        let hash: Option<String> = content.map(|c| hex::encode(Sha256::digest(c.expose())));
        if hash.as_ref() != Some(&entry.sha256) {
            return Ok(StepCheck::Needed);
        }
    }
    Ok(StepCheck::Done(format!(
        "from backup set {}",
        set.manifest.set
    )))
}

/// Installs the certificates, and fails if any is still unusable. etcd itself would start even with
/// certificates that its peers refuse.
async fn run(member_change: &MembershipContext) -> Result<(), OperationError> {
    install(member_change).await?;

    let template = &member_change.template_member;
    let signer = member_change.connect_template().await?;
    let live = LiveAuthorities::read(&signer, &template.settings).await?;
    let settings = new_member_settings(template, &member_change.target);
    let remote = member_change.connect_target().await?;
    let verdicts = check_member_certificates(&remote, &settings, &BTreeSet::new(), &live).await?;
    let faulty = verdicts.iter().filter(|verdict| !verdict.wrong.is_empty());
    let mut faults: Vec<String> = faulty
        .map(|verdict| format!("{}: {}", verdict.path, verdict.wrong.join(", ")))
        .collect();

    if faults.is_empty() && member_change.issues {
        let missing = order(member_change)
            .list_missing(&member_change.cx.site)
            .await?;
        let describe = |path| format!("{path} differs from what was written");
        faults.extend(missing.iter().map(describe));
    } else if faults.is_empty() {
        faults.extend(
            absent(member_change)
                .await?
                .iter()
                .map(|path| format!("{path} is missing")),
        );
    }

    if faults.is_empty() {
        Ok(())
    } else {
        Err(OperationError::new(format!(
            "the certificates on {} can't be used: {}",
            member_change.target.host,
            faults.join("; ")
        )))
    }
}

fn order(member_change: &MembershipContext) -> CertificateOrder {
    let template = &member_change.template_member;
    order_certificates(&member_change.cx.site, template, &member_change.target)
}

async fn install(member_change: &MembershipContext) -> Result<(), OperationError> {
    let cx = &member_change.cx;
    let remote = member_change.connect_target().await?;
    if member_change.issues {
        let order = order(member_change);
        let files = order.list_files(&cx.site).await?;
        let signer = member_change.connect_template().await?;
        return credentials::place(cx, &files, &remote, &signer, &order.names).await;
    }

    let Some(set) = &member_change.set else {
        return Ok(());
    };
    let options = RestoreOptions {
        only: paths_in_set(member_change, set),
        keys: member_change.cx.site.backup_keys.clone(),
        ..RestoreOptions::default()
    };
    // The certificates were already checked against the current CA when the plan was made.
    let live = BTreeMap::new();
    kopsrun_backup::restore(
        set,
        &remote,
        &live,
        &options,
        &DetailSink(&member_change.cx.run),
    )
    .await
    .map(drop)
    .map_err(|halfway| halfway.error.into())
}

/// An event sink that lowers notes from info to debug level. The note for each restored file
/// belongs in the run record, but on the screen only with `-v`.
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

/// Returns the paths to restore from a backup set. The lost machine may have listed any path, so
/// the healthy member's settings decide which directories are allowed.
fn paths_in_set(member_change: &MembershipContext, set: &BackupSet) -> Vec<String> {
    let settings = new_member_settings(&member_change.template_member, &member_change.target);
    let named = named_paths(&settings);
    let archive = set.manifest.node(&member_change.target.host);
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

/// Returns the files that etcd's settings name and that the machine lacks.
async fn absent(member_change: &MembershipContext) -> Result<Vec<String>, OperationError> {
    let remote = member_change.connect_target().await?;
    let mut missing = Vec::new();
    for path in named_paths(&new_member_settings(
        &member_change.template_member,
        &member_change.target,
    )) {
        if read(&remote, &path).await?.is_none() {
            missing.push(path);
        }
    }
    Ok(missing)
}

async fn read(
    remote: &RemoteHost,
    path: &str,
) -> Result<Option<kopsrun_safe_types::secret::Secret<Vec<u8>>>, OperationError> {
    remote
        .read(path)
        .await
        .map_err(|e| OperationError::new(format!("{}: {e}", remote.name)))
}
