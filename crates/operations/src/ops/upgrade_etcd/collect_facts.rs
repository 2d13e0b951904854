//! Reads the etcd members and the given releases, and finds what blocks the upgrade. Read-only.

use super::v2_data::{self, V2Data};
use super::{
    EtcdRelease, EtcdUpgrade, EtcdUpgradeOptions, UpgradedMember, releases, settings,
    stored_members,
};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::host_files;
use crate::facts::etcd::member_host::RestoreHost;
use crate::facts::etcd::status;
use crate::facts::etcd::stored_data;
use crate::facts::host::find_owning_packages;
use crate::facts::node;
use crate::facts::node::api;
use kopsrun_backup::find_certificates::FileRights;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::temporary_etcd::EtcdBinaries;
use std::collections::BTreeMap;
use std::collections::BTreeSet;

pub(super) const ROLLBACK_NOTE: &str =
    "until the last member runs a new version, you can roll back: kopsrun etcd upgrade --back";

/// Returns the members in the order of the upgrade. Refuses a cluster with an alarm, a learner, or
/// more than one member down.
pub(super) async fn members(
    site: &ClusterSite,
    etcd: &EtcdCluster,
) -> Result<Vec<UpgradedMember>, StepFailure> {
    let view = status::after_election(etcd).await?;
    let voters = view.voters();
    if view.stale
        || !view.alarms.is_empty()
        || voters.learners > 0
        || voters.healthy + 1 < voters.total
    {
        return Err(
            StepFailure::new("etcd has an alarm, a learner, or members that are down")
                .hint("see what to do: kopsrun doctor"),
        );
    }

    let mut members = Vec::new();
    for remote in status::remotes(site).await {
        if let Some((host, identity)) = stored_data::member_with_data(&remote).await?
            && let Some(seen) = view.by_id(identity.member)
        {
            members.push(UpgradedMember {
                id: identity.member,
                host,
                running: running_version(seen),
                serves_api: api::answers(site, &remote.name).await,
            });
        }
    }

    if let Some(seen) = view
        .members
        .iter()
        .find(|seen| !members.iter().any(|member| member.id == seen.member.id))
    {
        return Err(StepFailure::new(format!(
            "etcd member {} is on no reachable host of the group 'etcd'",
            seen.member.label()
        ))
        .hint("see why: kopsrun doctor"));
    }

    // A member whose manifest a killed run has changed may stop at any moment, so no running member
    // may be upgraded before it.
    members.sort_by_key(|member| {
        (
            member.running.is_some(),
            member.running == member.host.version,
            view.leader == Some(member.id),
        )
    });
    Ok(members)
}

/// Returns the reasons why the host's etcd program can't be replaced. Empty if it can be.
async fn check_program(host: &RestoreHost) -> Result<Vec<String>, StepFailure> {
    let remote = &host.remote;
    let program = host.program.as_str();
    let mut reasons = Vec::new();

    // Only an ELF binary is asked for its version: a script may start etcd, whatever its arguments.
    let is_binary = remote
        .query(&["od", "-An", "-tx1", "-N4", "--", program])
        .await?
        .output
        .trim()
        == "7f 45 4c 46";
    if !is_binary
        || !remote
            .query(&[program, "--version"])
            .await?
            .output
            .lines()
            .any(|line| line.starts_with("etcd Version"))
    {
        reasons.push(format!("{program} isn't etcd itself"));
    }

    if !find_owning_packages(remote, &[program]).await?.is_empty() {
        reasons.push(format!(
            "{program} belongs to a package, whose next update would bring the old version back"
        ));
    }
    Ok(reasons)
}

/// Returns the version that the member runs, or `None` unless the member is healthy.
pub(super) fn running_version(seen: &ObservedMember) -> Option<ReleaseVersion> {
    if !seen.healthy() {
        return None;
    }
    ReleaseVersion::parse(&seen.status.as_ref()?.version)
}

/// Returns the releases that `options` name, by version.
pub(super) async fn releases(
    options: &EtcdUpgradeOptions,
) -> Result<BTreeMap<ReleaseVersion, EtcdRelease>, StepFailure> {
    let mut all = BTreeMap::<_, EtcdRelease>::new();
    for dir in &options.programs {
        let has_tools = || dir.join("etcdutl").is_file() && dir.join("etcdctl").is_file();
        let version = match EtcdBinaries::find(dir).await {
            Some(binaries) if has_tools() => binaries.version,
            _ => {
                return Err(StepFailure::new(format!(
                    "{} must contain etcd, etcdctl and etcdutl binaries for Linux that run on the controller",
                    dir.display()
                )));
            }
        };
        all.entry(version).or_default().programs = Some(dir.clone());
    }

    for image in &options.images {
        let tag_version = image
            .rsplit_once(':')
            .and_then(|(_, tag)| ReleaseVersion::parse(tag));
        let version = match tag_version {
            Some(version) if !image.contains(char::is_whitespace) => version,
            _ => {
                return Err(StepFailure::new(format!(
                    "image '{image}' has no version tag (example: registry.k8s.io/etcd:3.6.5-0)"
                )));
            }
        };
        all.entry(version).or_default().image = Some(image.clone());
    }
    Ok(all)
}

/// Returns the releases to install, in order. A member that is down is accepted only if a run may
/// have been killed while that member restarted.
pub(super) fn route(
    etcd_upgrade: &EtcdUpgrade,
    oldest: ReleaseVersion,
    to: &str,
    prefix: &str,
) -> Result<Vec<ReleaseVersion>, StepFailure> {
    let available: Vec<_> = etcd_upgrade.releases.keys().copied().collect();
    let mut route = releases::route(oldest, to, &available, prefix)?;

    for member in &etcd_upgrade.members {
        let name = &member.host.remote.name;
        let installed = member.host.version;
        if let Some(newer) = member
            .running
            .filter(|own| own > route.last().unwrap_or(&oldest))
        {
            return Err(
                StepFailure::new(format!("{name} already runs the newer etcd {newer}"))
                    .hint("upgrade to that version, or roll back: kopsrun etcd upgrade --back"),
            );
        }

        if member.running.is_some() || installed.is_some() && installed.as_ref() == route.first() {
            continue;
        }
        if installed != Some(oldest) || !etcd_upgrade.releases.contains_key(&oldest) {
            return Err(
                StepFailure::new(format!("the etcd member on {name} is down"))
                    .hint("bring it back first: kopsrun recover"),
            );
        }
        route.insert(0, oldest);
    }
    Ok(route)
}

/// Checks that all members can take the releases of `route`, and returns notes for the plan. The
/// error lists every obstacle, on all members.
pub(super) async fn check_hosts(
    etcd_upgrade: &EtcdUpgrade,
    route: &[ReleaseVersion],
) -> Result<Vec<String>, StepFailure> {
    let Some(goal) = route.last() else {
        return Ok(Vec::new());
    };

    let mut changes = BTreeSet::new();
    let mut problems = Vec::new();
    for member @ UpgradedMember { host, running, .. } in &etcd_upgrade.members {
        let name = &host.remote.name;
        let file = &host.settings.file;
        host.service.check_restart(name)?;

        if goal.minor >= 6
            && running.is_some_and(|now| now.minor < 6)
            && !member.is_restarting_with(route[0])
        {
            let stored = stored_members::read(etcd_upgrade, member)
                .await?
                .differences;
            if !stored.is_empty() {
                changes.insert(format!(
                    "in the database of {name}, {}: this will be repaired and checked before the upgrade to 3.6",
                    stored.join(", ")
                ));
            }
            match v2_data::find(host).await? {
                V2Data::Absent => {}
                V2Data::Present => problems.push(format!("{name} has v2 data; {}", v2_data::ADVICE)),
                V2Data::InLog => drop(changes.insert(format!(
                    "{name} has v2 writes in its log, which etcd 3.6 may refuse. They are checked again before that upgrade, if the host has etcdutl 3.5.32 or newer by then"
                ))),
            }
        }

        let (text, _) = read_settings(host).await?;
        let mut untranslated = String::new();
        match settings::translate(&text, goal.minor) {
            Ok((text, made)) => {
                untranslated = text;
                changes.extend(made);
            }
            Err(why) => problems.push(format!(
                "{name}: {why}: move the clients to the v3 API, then remove the setting from {file}"
            )),
        }

        let state = &host.service.instance.state;
        let others = state.files.iter().filter(|(path, _)| path != file);
        untranslated.extend(others.map(|(_, text)| format!("\n{text}")));
        if state.config_file.is_some() {
            // A configuration file is not translated. Its keys are the names of the flags.
            let keys = host.settings.values.keys();
            untranslated.extend(keys.map(|name| format!("\nETCD_{name}")));
        }

        if host.service.is_in_docker() && state.script.as_ref().is_none_or(|script| script == file)
        {
            problems.push(format!(
                "{name}: etcd's image can be changed only in a script of its own: move `docker run` into a script, and the settings into its --env-file"
            ));
        }
        if host.service.image().is_none() {
            problems.extend(check_program(host).await?.iter().map(|why| {
                format!("{name}: {why}: copy the etcd binary to /usr/local/bin and make {} start that copy", host.service.unit())
            }));
        }
        problems.extend(
            settings::find_removed(&untranslated, goal.minor)
                .map(|flag| format!("{name}: the new etcd no longer supports {flag}, and kopsrun can't convert it where it is set: move it to its own line in {file}")),
        );
    }

    problems.extend(check_kubeadm(etcd_upgrade, *goal).await?);
    if !problems.is_empty() {
        return Err(StepFailure {
            message: format!("etcd {goal} can't be installed yet"),
            hints: problems,
        });
    }

    let mut notes: Vec<_> = changes.into_iter().collect();
    if etcd_upgrade.members.len() < 3 {
        notes.push(
            "with fewer than three members, etcd is unavailable while a member restarts".to_owned(),
        );
    }
    notes.push(ROLLBACK_NOTE.to_owned());
    Ok(notes)
}

/// Returns the reason why etcd `goal` would not start with the next manifest that kubeadm writes,
/// or `None` if there is no such reason.
async fn check_kubeadm(
    etcd_upgrade: &EtcdUpgrade,
    goal: ReleaseVersion,
) -> Result<Option<String>, StepFailure> {
    if !etcd_upgrade
        .members
        .iter()
        .any(|member| member.host.service.pod)
    {
        return Ok(None);
    }
    let Some(kube) = node::open_if_there(&etcd_upgrade.cx.site).await? else {
        return Ok(None);
    };

    let map = kube.config_map("kube-system", "kubeadm-config").await?;
    let text = map
        .and_then(|map| map.data?.remove("ClusterConfiguration"))
        .unwrap_or_default();

    let kubernetes = text
        .lines()
        .find_map(|line| ReleaseVersion::parse(line.strip_prefix("kubernetesVersion:")?));
    if goal.minor >= 7 && kubernetes.is_some_and(|version| version.minor < 34) {
        return Ok(Some(
            "kubeadm before 1.34 writes flags that etcd 3.7 refuses: upgrade Kubernetes first"
                .to_owned(),
        ));
    }

    let section = text
        .lines()
        .skip_while(|line| *line != "etcd:")
        .skip(1)
        .take_while(|line| line.starts_with(' '));
    let removed = section
        .flat_map(|line| line.split([' ', ':']))
        .find(|word| settings::is_removed(word, goal.minor));
    Ok(removed.map(|flag| {
        format!("the new etcd no longer supports {flag}: change etcd's extraArgs in the ConfigMap kubeadm-config")
    }))
}

/// Reads the current environment file or manifest of etcd, with its mode, owner and group.
pub(super) async fn read_settings(host: &RestoreHost) -> Result<(String, FileRights), StepFailure> {
    let path = &host.settings.file;
    let file = host_files::files(&host.remote, &[path])
        .await?
        .remove(path)
        .ok_or_else(|| {
            StepFailure::new(format!(
                "{}: {path} is not a regular file",
                host.remote.name
            ))
        })?;
    Ok((
        String::from_utf8_lossy(file.bytes.expose()).into_owned(),
        file.rights(),
    ))
}
