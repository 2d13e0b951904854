//! Installs the etcd binary, the settings and the service, as the other members have them.

use super::{MembershipStep, StepForecast, StepNames};
use crate::membership::membership_context::MembershipContext;
use kopsrun_cluster::RemoteHost;
use kopsrun_facts::copy_binary;
use kopsrun_facts::host::find_owning_packages;
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::host_files;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use serde_json::{Value as Json, json};

/// The programs whose packages a new machine gets, if etcd runs in Docker.
pub(in crate::membership) const DOCKER_PROGRAMS: [&str; 3] =
    ["/usr/sbin/dockerd", "/usr/bin/dockerd", "/usr/bin/docker"];

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "prepare",
    foresee: |input| StepForecast::Needed.unless(input.is_promoted()),
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames { target, .. } = names;
    let sentence = format!(
        "install the etcd binary, settings and service on {target} as on the other members, without starting etcd"
    );
    StepDefinition::new(STEP.id, check, run)
        .title(format!("Install and configure etcd on {target}"))
        .sentence(sentence)
}

async fn check(member_change: &MembershipContext) -> Result<StepCheck, OperationError> {
    Ok(match member_change.missing_prerequisite().await? {
        None => StepCheck::Done("binary, settings and service are in place".to_owned()),
        Some(_) => StepCheck::Needed,
    })
}

async fn run(member_change: &MembershipContext) -> Result<(), OperationError> {
    let inspection = member_change.inspect_target().await?;
    let service = &member_change.template_member.service;

    let mut more = Vec::new();
    // The operator may name a program with -e etcd_binary=PATH.
    if member_change.lacks_program(&inspection)
        && !member_change
            .cx
            .site
            .request
            .extra_vars
            .contains_key("etcd_binary")
    {
        more.push((
            "etcd_programs",
            json!(fetch_binaries(member_change, true).await?),
        ));
    } else if service.is_in_docker() {
        more.push((
            "etcd_programs",
            json!(fetch_binaries(member_change, false).await?),
        ));
    }
    if service.is_in_docker() && !inspection.has_runtime {
        let packages = find_docker_packages(&member_change.connect_template().await?).await?;
        more.push(("etcd_packages", json!(packages)));
    }
    if !service.pod {
        more.push(("etcd_files", list_files(member_change).await?));
    }

    member_change
        .run_playbook_tag(&member_change.target.host, "prepare", &more)
        .await
}

/// Returns the packages that provide Docker's programs on a healthy member's host, or an empty list
/// if no package does.
async fn find_docker_packages(remote: &RemoteHost) -> Result<Vec<String>, OperationError> {
    Ok(find_owning_packages(remote, &DOCKER_PROGRAMS)
        .await?
        .into_iter()
        .take(2)
        .collect())
}

/// Lists the new member's files, with the mode and the owner that they have on the template member.
async fn list_files(member_change: &MembershipContext) -> Result<Json, OperationError> {
    let files = member_change.member_files(&member_change.read_members().await?)?;
    let paths: Vec<&str> = files.iter().map(|(path, _)| path.as_str()).collect();
    let originals = host_files::files(&member_change.connect_template().await?, &paths).await?;
    let entry = |(path, text): &(String, String)| {
        // The defaults are for a file whose original is a link.
        let usual = || {
            [
                if text.starts_with("#!") {
                    "0755"
                } else {
                    "0640"
                },
                "root",
                "root",
            ]
            .map(str::to_owned)
        };
        let [mode, owner, group] = originals.get(path).map_or_else(usual, |file| file.rights());
        json!({ "dest": path, "content": text, "mode": mode, "owner": owner, "group": group })
    };
    Ok(files.iter().map(entry).collect())
}

/// Downloads etcd (if `with_etcd` is true), and the etcdctl and etcdutl beside it, from the
/// template member. These tools restore snapshots: without a copy, no host would have them once all
/// members have been replaced.
async fn fetch_binaries(
    member_change: &MembershipContext,
    with_etcd: bool,
) -> Result<Vec<Json>, OperationError> {
    let remote = &member_change.connect_template().await?;
    let target = member_change.connect_target().await?;
    let program = member_change.template_member.service.program();
    let fits = copy_binary::check_same_architecture(remote, &target).await;
    fits.map_err(|why| {
        why.hint("install the same etcd version on the new machine, or give the path of a binary: -e etcd_binary=PATH")
    })?;

    let text = format!("copying etcd from {}", member_change.template_member.host);
    member_change.cx.progress(text);
    let directory = program.rsplit_once('/').map_or("", |(above, _)| above);
    let mut paths = Vec::new();
    for path in ["etcdctl", "etcdutl"].map(|name| format!("{directory}/{name}")) {
        if remote
            .stat(&path)
            .await?
            .is_some_and(|tool| tool.executable)
        {
            paths.push(path);
        }
    }
    if with_etcd {
        paths.push(program.clone());
    }

    let cache_dir = copy_binary::binary_cache_dir(&member_change.cx.run);
    let mut fetched = Vec::new();
    for path in paths {
        let copy = cache_dir.entry(path.rsplit('/').next().unwrap_or(&path));
        copy_binary::download_binary(remote, &path, &copy).await?;
        fetched.push(json!({ "src": copy, "dest": path }));
    }
    Ok(fetched)
}
