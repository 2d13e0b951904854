//! The machine gets what the other members have.

use super::{MembershipStep, StepForecast, StepNames};
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::etcd::membership::membership_context::MembershipContext;
use crate::node::copy_binary;
use kopsrun_cluster::quote;
use kopsrun_safe_types::foreign::JoinName;

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "prepare",
    foresee: |input| StepForecast::Needed.unless(input.is_promoted()),
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames { home, .. } = names;
    let sentence = format!(
        "install the etcd binary, settings and service on {home} as on the other members, without starting etcd"
    );
    StepDefinition::new(STEP.id, check, run)
        .title(format!("Install and configure etcd on {home}"))
        .sentence(sentence)
}

async fn check(work: &MembershipContext) -> Result<StepCheck, StepFailure> {
    Ok(match work.missing_prerequisite().await? {
        None => StepCheck::Done("binary, settings and service are in place".to_owned()),
        Some(_) => StepCheck::Needed,
    })
}

async fn run(work: &MembershipContext) -> Result<(), StepFailure> {
    let look = work.inspect_target().await?;
    let mut more = Vec::new();
    if work.lacks_program(&look) {
        // The operator may name a program with -e etcd_binary=PATH.
        if !work.site.request.extra_vars.contains_key("etcd_binary") {
            more.push(("etcd_binary", install_binaries(work).await?));
        }
    }
    work.run_playbook_tag(&work.home.host, "prepare", &more)
        .await
}

/// With what lies beside it and restores snapshots: when all members have been replaced in time, nobody else would have that.
async fn install_binaries(work: &MembershipContext) -> Result<String, StepFailure> {
    let (remote, program) = (&work.template_member.remote, &work.template_member.program);
    let fits = copy_binary::check_same_architecture(remote, &work.remote).await;
    fits.map_err(|why| {
        why.hint("install the same etcd version on the new machine, or give the path of a binary: -e etcd_binary=PATH")
    })?;
    let text = format!("copying etcd from {}", work.template_member.host);
    work.progress("prepare", text, None, None);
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
