//! Finds what keeps the members from running a newer release. No I/O.

use super::{EtcdUpgrade, UpgradedMember, settings};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::configuration::documents::DocumentKind;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::etcd::v2_data::{self, V2Data};
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use std::collections::BTreeSet;

pub(super) const ROLLBACK_NOTE: &str =
    "until the last member runs a new version, you can roll back: kopsrun etcd upgrade --rollback";

/// The results of the checks of all members.
#[derive(Default)]
struct UpgradeRemarks {
    /// Notes on what the upgrade changes or checks again.
    changes: BTreeSet<String>,
    /// The obstacles that the operator has to remove.
    problems: Vec<String>,
}

/// Checks that all members can take the releases of `route`, and returns notes for the plan. The
/// refusal lists every obstacle, on all members.
pub(super) fn check_hosts(
    etcd_upgrade: &EtcdUpgrade,
    route: &[ReleaseVersion],
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let Some(&goal) = route.last() else {
        return Ok(Vec::new());
    };
    let members = &etcd_upgrade.members;
    let hosts = members.iter().map(|member| &member.host);
    collect_all(hosts.map(|host| Ok(host.service.check_restart(&host.name)?)))?;

    // The members are read one after the other, because each may cost the download of a database.
    let mut remarks = UpgradeRemarks::default();
    for member in members {
        if goal.minor >= 6
            && member.running.is_some_and(|running| running.minor < 6)
            && !member.is_restarting_with(route[0])
        {
            check_data_format(member, &mut remarks, state)?;
        }
        check_installation(&member.host, goal, &mut remarks, state)?;
    }
    remarks
        .problems
        .extend(check_kubeadm(members, goal, state)?);
    if !remarks.problems.is_empty() {
        let why = OperationError::new(format!("etcd {goal} can't be installed yet"));
        return Err(why.hints(remarks.problems).into());
    }

    let mut notes: Vec<_> = remarks.changes.into_iter().collect();
    if members.len() < 3 {
        notes.push(
            "with fewer than three members, etcd is unavailable while a member restarts".to_owned(),
        );
    }
    notes.push(ROLLBACK_NOTE.to_owned());
    Ok(notes)
}

/// Lists what must be repaired in the data of the members before one of them runs etcd 3.6.
pub(super) fn list_data_obstacles(
    members: &[UpgradedMember],
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let mut obstacles = Vec::new();
    for member in members {
        if member.running.is_some_and(|running| running.minor < 6) {
            let mut remarks = UpgradeRemarks::default();
            check_data_format(member, &mut remarks, state)?;
            obstacles.extend(remarks.problems);
            if !remarks.changes.is_empty() {
                obstacles.push(format!(
                    "the data on {} must be checked or repaired first",
                    member.host.name
                ));
            }
        }
    }
    Ok(obstacles)
}

/// Checks the two things in a member's data that matter from etcd 3.6 on.
fn check_data_format(
    member: &UpgradedMember,
    remarks: &mut UpgradeRemarks,
    state: &ClusterState,
) -> PlanResult<()> {
    let name = &member.host.name;
    let kind = member.host.service.instance.cluster_kind();
    let stored = state.host(name).stored_members(kind, member.id);
    let v2_keys = state.host(name).v2_data(&member.host);

    let differences = &stored?.differences;
    if !differences.is_empty() {
        remarks.changes.insert(format!(
            "in the database of {name}, {}: this will be repaired and checked before the upgrade to 3.6",
            differences.join(", ")
        ));
    }
    match v2_keys? {
        V2Data::Absent => {}
        V2Data::Present => {
            let problem = format!("{name} has v2 data; {}", v2_data::ADVICE);
            remarks.problems.push(problem);
        }
        V2Data::InLog => {
            remarks.changes.insert(format!(
                "{name} has v2 writes in its log, which etcd 3.6 may refuse. They are checked again before that upgrade, if the host has etcdutl 3.5.32 or newer by then"
            ));
        }
    }
    Ok(())
}

/// Checks that the settings can be translated for `goal`, and that the program can be replaced.
fn check_installation(
    host: &RestoreHost,
    goal: ReleaseVersion,
    remarks: &mut UpgradeRemarks,
    state: &ClusterState,
) -> PlanResult<()> {
    let name = &host.name;
    let file = &host.settings.file;
    let text = state.host(name).etcd_settings_text(file);
    let program_problems = check_program(host, state);

    let mut untranslated = String::new();
    match settings::translate(text?, goal.minor) {
        Ok((text, changes)) => {
            untranslated = text;
            remarks.changes.extend(changes);
        }
        Err(why) => remarks.problems.push(format!(
            "{name}: {why}: move the clients to the v3 API, then remove the setting from {file}"
        )),
    }

    let component = &host.service.instance.state;
    let others = component.files.iter().filter(|(path, _)| path != file);
    untranslated.extend(others.map(|(_, text)| format!("\n{text}")));
    if component.config_file.is_some() {
        // A configuration file is not translated. Its keys are the names of the flags.
        let keys = host.settings.values.keys();
        untranslated.extend(keys.map(|name| format!("\nETCD_{name}")));
    }

    remarks.problems.extend(program_problems?);
    if let Some(flag) = settings::find_removed(&untranslated, goal.minor) {
        remarks.problems.push(format!(
            "{name}: the new etcd no longer supports {flag}, and kopsrun can't convert it where it is set: move it to its own line in {file}"
        ));
    }
    Ok(())
}

/// Returns the reasons why the host's etcd program or image can't be replaced. Empty if it can be.
fn check_program(host: &RestoreHost, state: &ClusterState) -> PlanResult<Vec<String>> {
    let name = &host.name;
    let script = host.service.instance.state.script.as_ref();
    if host.service.is_in_docker() && script.is_none_or(|script| *script == host.settings.file) {
        return Ok(vec![format!(
            "{name}: etcd's image can be changed only in a script of its own: move `docker run` into a script, and the settings into its --env-file"
        )]);
    }
    if let Some(image) = host.service.image() {
        if host.service.is_in_docker()
            && let Err(why) = require_docker_script(host, image)
        {
            return Ok(vec![why.to_line()]);
        }
        return Ok(Vec::new());
    }

    let program = host.program.as_str();
    let is_etcd = state.host(name).is_etcd_binary(program);
    let packages = state.host(name).owning_packages(&[program]);
    let mut reasons = Vec::new();
    if !is_etcd? {
        reasons.push(format!("{program} isn't etcd itself"));
    }
    if !packages?.is_empty() {
        reasons.push(format!(
            "{program} belongs to a package, whose next update would bring the old version back"
        ));
    }

    let unit = host.service.unit();
    let advise = |why| {
        format!(
            "{name}: {why}: copy the etcd binary to /usr/local/bin and make {unit} start that copy"
        )
    };
    Ok(reasons.iter().map(advise).collect())
}

/// Returns the script that runs the member with Docker. Refuses if `image` can't be replaced in it.
pub(super) fn require_docker_script<'a>(
    host: &'a RestoreHost,
    image: &str,
) -> Result<&'a str, OperationError> {
    match host.service.instance.state.file(&host.program) {
        Some(script) if script.contains(image) => Ok(script),
        _ => Err(OperationError::new(format!(
            "{}: {} doesn't name the image {image} in one piece",
            host.name, host.program
        ))
        .hint("write the whole image name into that script, without a variable")),
    }
}

/// Returns the reason why etcd `goal` would not start with the next manifest that kubeadm writes,
/// or `None` if there is no such reason.
fn check_kubeadm(
    members: &[UpgradedMember],
    goal: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<Option<String>> {
    let has_pods = members.iter().any(|member| member.host.service.pod);
    if !has_pods || !state.has_kubernetes()? {
        return Ok(None);
    }

    let kubernetes = state.kubeadm_setting(DocumentKind::Cluster, "/kubernetesVersion");
    let flags = state.kubeadm_etcd_flags();
    let kubernetes = kubernetes?.as_str().and_then(ReleaseVersion::parse);
    if goal.minor >= 7 && kubernetes.is_some_and(|version| version.minor < 34) {
        return Ok(Some(
            "kubeadm before 1.34 writes flags that etcd 3.7 refuses: upgrade Kubernetes first"
                .to_owned(),
        ));
    }

    let mut flags = flags?.iter();
    let removed = flags.find(|flag| settings::is_removed(flag, goal.minor));
    Ok(removed.map(|flag| {
        format!("the new etcd no longer supports {flag}: change etcd's extraArgs in the ConfigMap kubeadm-config")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upgrade_etcd::whole_plan_tests::make_member;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn a_script_must_name_its_image_without_a_variable() {
        let cluster = TestCluster::new();
        let list_problems = |script: &str| {
            let mut host = make_member(1).host;
            host.program = "/usr/local/bin/etcd".to_owned();
            let component = &mut host.service.instance.state;
            component.config.image = Some("etcd:v3.5.21".to_owned());
            component.script = Some(host.program.clone());
            component.files = vec![(host.program.clone(), script.to_owned())];
            PlantedState::new(&cluster.cx).result(|state| check_program(&host, state))
        };

        assert!(list_problems("docker run etcd:v3.5.21").is_empty());
        let text = list_problems("docker run etcd:$TAG").concat();
        let expected = "/usr/local/bin/etcd doesn't name the image etcd:v3.5.21 in one piece";
        assert!(text.contains(expected), "{text}");
    }
}
