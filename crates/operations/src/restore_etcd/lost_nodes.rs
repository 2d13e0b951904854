//! Plans how empty machines become the control-plane nodes of a kubespray cluster again. No I/O.
//!
//! Each gets the files of its own archive. The set has no programs, but it has their checksums. So
//! they can come from workers, which can't choose what a control-plane node runs.

use kopsrun_backup::BackupSet;
use kopsrun_backup::manifest::{NodeArchive, SetGap};
use kopsrun_cluster::etcd::etcd_settings::host_of;
use kopsrun_cluster::machine::layout::{
    ADMIN_KUBECONFIG, API_SERVER_MANIFEST, CONTROL_PLANE_SETTINGS, KUBE_DIR, KUBEADM_PKI,
    KUBELET_UNIT, KUBESPRAY_ETCD_PKI, KUBESPRAY_PKI, KUBESPRAY_SETTINGS, MACHINE_SETTINGS,
    MANIFESTS_ASIDE, NODE_SETTINGS, UNIT_DIRECTORY,
};
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_facts::node::kubeconfig;
use kopsrun_facts::template::node_system::{NodeProgram, NodeSystem, is_plain_word};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, groups};
use kopsrun_steps::join;
use kopsrun_steps::set_changes::ChangesSinceSet;
use kopsrun_tools::backup::record::SYSTEM_FILE;
use std::collections::{BTreeMap, BTreeSet};

/// The file that a machine has from the start of its installation until its API server is ready.
/// Such a machine is not empty any more, and may already have the manifest of an API server. The
/// file holds the name of the set.
pub(crate) const INSTALL_MARK: &str = "/var/lib/kopsrun-reinstall";
pub(super) const RUNTIME_UNIT: &str = "containerd.service";
/// The programs without which no static pod starts.
const NEEDED_PROGRAMS: [&str; 5] = [
    "kubelet",
    "containerd",
    "containerd-shim-runc-v2",
    "runc",
    "crun",
];
/// The number of workers that are asked for programs.
const MAX_SOURCES: usize = 10;

/// The SHA-256 of a host's files, by path.
type FileChecksums = BTreeMap<String, String>;
/// Programs, by the workers that say they have them, in the order in which these are tried.
type ProgramSources = BTreeMap<Vec<String>, Vec<NodeProgram>>;

/// The hosts that get their control plane from a set.
#[derive(Default)]
pub(crate) struct LostHosts<'a> {
    /// The machines that must be installed.
    pub(crate) machines: Vec<LostMachine<'a>>,
    /// The hosts that have the mark of the set, but are nodes already. They keep their files.
    pub(crate) started: Vec<String>,
    /// What remains to be done for the hosts that are left out.
    pub(super) notes: Vec<String>,
}

impl LostHosts<'_> {
    /// Returns the hosts whose marks are removed once their API servers are ready.
    pub(crate) fn list_marked(&self) -> Vec<String> {
        let hosts = self.machines.iter().map(|machine| &machine.archive.node);
        hosts.chain(&self.started).cloned().collect()
    }
}

/// What a set has of a lost machine.
pub(crate) struct LostMachine<'a> {
    archive: &'a NodeArchive,
    system: NodeSystem,
}

/// A control-plane node whose machine is empty, and what it gets.
#[derive(Clone)]
pub(crate) struct LostNode {
    pub(crate) archive: NodeArchive,
    /// The system of the lost machine.
    pub(super) system: NodeSystem,
    /// The paths at and below which the machine gets the files of `archive`.
    pub(super) paths: Vec<String>,
    /// The programs that the machine lacks.
    pub(super) programs: ProgramSources,
    /// The packages of the commands that the machine lacks.
    pub(super) tools: BTreeSet<String>,
    /// The entries for `/etc/hosts`: by name, the address.
    pub(super) host_entries: BTreeMap<String, String>,
    pub(crate) notes: Vec<String>,
}

/// Returns the set from which an installation was begun on the host, and not finished by kopsrun.
pub(crate) fn find_marked_set(host: ClusterHost<'_>) -> PlanResult<Option<&str>> {
    let text = host.text_of_file(INSTALL_MARK)?;
    Ok(text.map(str::trim).filter(|name| is_plain_word(name)))
}

/// Returns those of the reachable `candidates` that get their control plane from the set. While one
/// control-plane node has an API server, that is none: `replace-node` copies its newer files.
/// It is also none if the set can't install them, because etcd must be restored all the same.
pub(crate) fn list_lost_hosts<'a>(
    site: &ClusterSite,
    set: &'a BackupSet,
    candidates: &[String],
    state: &ClusterState,
) -> PlanResult<LostHosts<'a>> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let archives = candidates
        .iter()
        .filter(|host| control_plane_hosts.contains(host))
        .filter_map(|host| set.manifest.member_archive(host))
        .filter(|one| one.file(API_SERVER_MANIFEST).is_some() && one.is_of_kubespray());
    let archives: Vec<_> = archives.collect();
    if archives.is_empty() {
        return Ok(LostHosts::default());
    }

    let (hosts, _) = state.split_reachable(control_plane_hosts)?;
    let machines = collect_all(hosts.iter().map(|host| state.host(host).machine()))?;
    let has_api_server = machines
        .iter()
        .any(|machine| machine.component(ComponentKind::ApiServer).is_some());
    let marks = archives.iter();
    let marks = collect_all(marks.map(|archive| find_marked_set(state.host(&archive.node))))?;

    let name = set.manifest.set.as_str();
    let mut lost = LostHosts::default();
    let mut unfinished = Vec::new();
    for (archive, mark) in archives.into_iter().zip(marks) {
        let host = &archive.node;
        let machine = state.host(host).machine()?;
        let is_empty = !has_api_server && machine.component(ComponentKind::Kubelet).is_none();
        if mark == Some(name) && has_started(machine) {
            lost.started.push(host.clone());
        } else if is_empty || mark == Some(name) {
            unfinished.push(archive);
        } else if let Some(other) = mark {
            // The mark of another set may be a leftover on a node that was finished by hand.
            lost.notes.push(format!(
                "{host} keeps its files: its installation was begun from another set, {other}. If it works as a node, delete {INSTALL_MARK} there"
            ));
        }
    }

    let machines = collect_all(unfinished.iter().map(|&archive| {
        let system = find_system(set, archive, state)?;
        Ok(system.map(|system| LostMachine { archive, system }))
    }))?;
    let machines: Result<Vec<_>, String> = machines.into_iter().collect();
    match machines {
        Ok(machines) => lost.machines = machines,
        Err(why) => {
            let hosts: Vec<_> = unfinished.iter().map(|one| one.node.as_str()).collect();
            lost.notes.push(format!(
                "only etcd is restored: {why}. Afterwards, install the control plane on {} with kubespray and the keys of the set",
                hosts.join(", ")
            ));
        }
    }
    Ok(lost)
}

/// Returns true if the machine has become a control-plane node, whatever its mark says. The start
/// of the kubelet is the end of an installation. The API server needn't be ready: it isn't while
/// etcd is down, or while a restore has moved its manifest aside.
fn has_started(machine: &MachineModel) -> bool {
    let server = machine.component(ComponentKind::ApiServer);
    server.is_some_and(|server| server.process.is_some() || machine.is_kubelet_running())
}

/// Plans the `machines` of [`list_lost_hosts`]. Refuses if a machine can't get all that it needs.
pub(crate) fn plan_nodes(
    site: &ClusterSite,
    changes: &ChangesSinceSet<'_>,
    machines: Vec<LostMachine<'_>>,
    state: &ClusterState,
) -> PlanResult<Vec<LostNode>> {
    let Some(first) = machines.first().map(|machine| machine.archive) else {
        return Ok(Vec::new());
    };
    state.check_step_file(
        join::STEP_FILE,
        &first.node,
        &["prepare", "tools", "runtime"],
    )?;

    let restores_etcd = groups::is_member(site, &first.node);
    let (mut workers, _) = state.split_reachable(groups::plain_workers(site))?;
    workers.truncate(MAX_SOURCES);
    let nodes = collect_all(machines.into_iter().map(|machine| {
        let archive = machine.archive;
        let mut node = plan_node(changes.set, machine, &workers, state)?;
        if !groups::is_member(site, &archive.node) {
            node.paths.extend(list_client_paths(archive));
        }
        changes.check_archive(archive, &node.paths, None)?;
        Ok(node)
    }));
    if !restores_etcd {
        return nodes;
    }
    nodes.map_refusals(|why| {
        why.hint("or restore only etcd: remove these hosts from the group 'kube_control_plane' for this run, then install them with kubespray and the keys of the set")
    })
}

fn plan_node(
    set: &BackupSet,
    machine: LostMachine<'_>,
    workers: &[String],
    state: &ClusterState,
) -> PlanResult<LostNode> {
    let LostMachine { archive, system } = machine;
    let name = &archive.node;
    let host = state.host(name);
    let paths: Vec<_> = system.programs.iter().map(|one| &*one.path).collect();
    let offers = workers.iter().map(|worker| {
        let checksums = state.host(worker).checksums_of_paths(&paths).attempt()?;
        Ok(checksums.ok().map(|found| (worker.as_str(), found)))
    });
    let offers = collect_all(offers);
    let present = host.checksums_of_paths(&paths);
    let own = host.system()?;
    if own.architecture != system.architecture {
        let why = format!(
            "{name} is {}, but the lost machine was {}",
            own.architecture, system.architecture
        );
        let advice = "use a machine with the architecture of the lost one";
        return Err(OperationError::new(why).hint(advice).into());
    }

    let mut notes = vec![format!(
        "{name} gets its control plane from the backup set, and pulls its images. The lost machine must stay powered off"
    )];
    let offers: Vec<_> = offers?.into_iter().flatten().collect();
    let programs = assign_programs(name, &system, present?, &offers, &mut notes);
    PlanChecks::default()
        .and(&programs)
        .and(&require_valid_certificate(set, archive, state))
        .and(&refuse_swap(set, name, state))
        .finish()?;

    let gaps = set.manifest.gaps.iter();
    let gaps = gaps.filter(|gap| matches!(gap, SetGap::File { node, .. } if node == name));
    notes.extend(gaps.map(ToString::to_string));

    let mut tools = system.tools.clone();
    tools.retain(|command, _| !own.tools.contains_key(command));
    let mut packages = system.packages.clone();
    packages.retain(|_, package| package.is_of_distribution);
    Ok(LostNode {
        archive: archive.clone(),
        paths: list_paths(archive),
        programs: programs?,
        tools: tools.into_values().chain(packages.into_keys()).collect(),
        host_entries: find_host_entries(set, name, workers, state)?,
        system,
        notes,
    })
}

/// Returns the system of the lost machine, or why the set can't make it again. Refuses if the
/// archive can't be read.
fn find_system(
    set: &BackupSet,
    archive: &NodeArchive,
    state: &ClusterState,
) -> PlanResult<Result<NodeSystem, String>> {
    let host = &archive.node;
    let name = &set.manifest.set;
    let Some(text) = state.archived_text(set, host, SYSTEM_FILE)? else {
        let why = format!("{name} doesn't record the programs of the control-plane node {host}");
        return Ok(Err(why));
    };

    let system = NodeSystem::parse(text);
    for unit in [RUNTIME_UNIT, KUBELET_UNIT] {
        let program = unit.trim_end_matches(".service");
        let has_program = system
            .programs
            .iter()
            .any(|one| name_program(one) == program);
        if !has_program || archive.file(&format!("{UNIT_DIRECTORY}/{unit}")).is_none() {
            return Ok(Err(format!(
                "{host} can't be installed from {name}: it had no {program} as kubespray installs it, without a package"
            )));
        }
    }
    Ok(Ok(system))
}

fn name_program(program: &NodeProgram) -> &str {
    program.path.rsplit('/').next().unwrap_or_default()
}

/// Returns the programs that `host` lacks, by the workers that report the checksum of the set.
/// A program that no worker has is refused if it is needed, and is otherwise named in `notes`.
fn assign_programs(
    host: &str,
    system: &NodeSystem,
    present: &FileChecksums,
    offers: &[(&str, &FileChecksums)],
    notes: &mut Vec<String>,
) -> Result<ProgramSources, OperationError> {
    let mut assigned = ProgramSources::new();
    let mut needed = Vec::new();
    let mut omitted = Vec::new();
    for program in &system.programs {
        let is_in = |files: &FileChecksums| files.get(&*program.path) == Some(&program.sha256);
        if is_in(present) {
            continue;
        }
        let matching = offers.iter().filter(|offer| is_in(offer.1));
        let workers: Vec<_> = matching.map(|offer| offer.0.to_owned()).collect();
        if !workers.is_empty() {
            assigned.entry(workers).or_default().push(program.clone());
        } else if NEEDED_PROGRAMS.contains(&name_program(program)) {
            needed.push(format!("{} (SHA-256 {})", program.path, program.sha256));
        } else {
            omitted.push(&*program.path);
        }
    }

    if !needed.is_empty() {
        return Err(OperationError::new(format!(
            "{host} needs programs that no worker has as the backup set records them: {}",
            needed.join(", ")
        ))
        .hint(format!(
            "copy these files to {host} yourself, then run this command again"
        ))
        .hint(suggest_command(
            "if the cluster was upgraded since, find a newer set",
            "kopsrun backup list",
        )));
    }
    if !omitted.is_empty() {
        notes.push(format!(
            "{host} does NOT get these programs, because no worker has the same: {}",
            omitted.join(", ")
        ));
    }
    Ok(assigned)
}

fn require_valid_certificate(
    set: &BackupSet,
    archive: &NodeArchive,
    state: &ClusterState,
) -> Result<(), OperationError> {
    let file = archive.file(&format!("{KUBESPRAY_PKI}/apiserver.crt"));
    let certificate = file.and_then(|file| file.certificate.as_ref());
    if certificate.is_none_or(|one| one.not_after > state.now()) {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "the certificate of the API server on {} has expired in {}",
        archive.node, set.manifest.set
    ))
    .hint(suggest_command("find a newer set", "kopsrun backup list")))
}

/// Refuses a machine with swap, unless the kubelet's configuration in the set accepts it.
fn refuse_swap(set: &BackupSet, host: &str, state: &ClusterState) -> PlanResult<()> {
    if !state.host(host).machine()?.kernel().has_swap {
        return Ok(());
    }
    let text = state.archived_text(set, host, &format!("{KUBE_DIR}/kubelet-config.yaml"))?;
    if text.is_some_and(|text| text.to_lowercase().contains("failswapon: false")) {
        return Ok(());
    }
    let why = format!("{host} has swap, and its kubelet would not start");
    let advice = "run `swapoff -a` there, and remove the swap from /etc/fstab";
    Err(OperationError::new(why).hint(advice).into())
}

/// Returns the paths of the node's files. Those of etcd are left out: the restore has changed them.
fn list_paths(archive: &NodeArchive) -> Vec<String> {
    let mut paths = CONTROL_PLANE_SETTINGS.to_vec();
    paths.retain(|path| path.starts_with(KUBE_DIR) && *path != MANIFESTS_ASIDE);
    paths.extend([KUBESPRAY_PKI, KUBEADM_PKI]);
    paths.extend([NODE_SETTINGS, MACHINE_SETTINGS, KUBESPRAY_SETTINGS].concat());

    let named = archive.named_files.iter().map(|named| &*named.file);
    let named = named.filter(|path| archive.is_extra(path));
    let paths = paths.into_iter().map(str::to_owned);
    paths.chain(named.map(str::to_owned)).collect()
}

/// Returns the paths of the API server's files for etcd. A member's host gets them with etcd.
fn list_client_paths(archive: &NodeArchive) -> Vec<String> {
    let named = archive.named_files.iter().map(|named| &*named.file);
    let paths = named.chain([KUBESPRAY_ETCD_PKI]);
    paths.map(str::to_owned).collect()
}

/// Returns the entry of the API endpoint, if the first two workers have the same in `/etc/hosts`.
/// One alone could keep the node from its API server.
fn find_host_entries(
    set: &BackupSet,
    host: &str,
    workers: &[String],
    state: &ClusterState,
) -> PlanResult<BTreeMap<String, String>> {
    let text = state.archived_text(set, host, ADMIN_KUBECONFIG)?;
    let server = text.and_then(|text| kubeconfig::value(text, "server"));
    let server = server.unwrap_or_default();
    let name = host_of(&server);

    if workers.is_empty() || !is_plain_word(name) || state.host(host).hosts_entry(name)?.is_some() {
        return Ok(BTreeMap::new());
    }

    let asked = workers.iter().take(2);
    let answers = collect_all(asked.map(|worker| state.host(worker).hosts_entry(name)))?;
    if answers.first() != answers.last() {
        return Err(OperationError::new(format!(
            "{} and {} have different entries for the API endpoint {name} in /etc/hosts",
            workers[0], workers[1]
        ))
        .hint(format!(
            "write the right one into /etc/hosts on {host}, then run this command again"
        ))
        .into());
    }
    let agreed = answers[0].iter();
    Ok(agreed
        .map(|address| (name.to_owned(), address.to_string()))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    const SYSTEM: &str = "program /usr/local/bin/kubelet 7\nsha256 ab /usr/local/bin/kubelet
program /usr/local/bin/kubectl 5\nsha256 cd /usr/local/bin/kubectl";

    #[test]
    fn a_worker_gives_only_programs_with_the_checksum_of_the_set() {
        let system = NodeSystem::parse(SYSTEM);
        let [good, bad] = ["ab", "ef"].map(|sum| {
            FileChecksums::from([("/usr/local/bin/kubelet".to_owned(), sum.to_owned())])
        });
        let empty = FileChecksums::new();
        let mut notes = Vec::new();

        let offers = [("node4", &bad), ("node5", &good), ("node6", &good)];
        let assigned = assign_programs("node1", &system, &empty, &offers, &mut notes);
        let sources: Vec<_> = assigned.expect("a plan").into_keys().collect();
        assert_eq!(sources, [["node5", "node6"]]);
        assert!(notes[0].ends_with("/usr/local/bin/kubectl"), "{notes:?}");

        let assigned = assign_programs("node1", &system, &empty, &offers[..1], &mut notes);
        let why = assigned.expect_err("another kubelet");
        assert!(why.message.contains("kubelet (SHA-256 ab)"), "{why}");

        let assigned = assign_programs("node1", &system, &good, &offers[..1], &mut notes);
        assert!(assigned.expect("a plan").is_empty());
    }

    #[test]
    fn a_set_must_say_how_the_machine_was_installed() {
        let cluster = TestCluster::new();
        let set = make_backup_set(&["node1"], &[API_SERVER_MANIFEST]);
        let mut state = PlantedState::new(&cluster.cx);
        let key = ["archived_text", "cluster-1", "node1", SYSTEM_FILE];
        let cases = [
            (None, "doesn't record the programs"),
            (Some(SYSTEM.to_owned()), "it had no containerd"),
        ];

        for (record, expected) in cases {
            state.plant(&key, record);
            let archive = &set.manifest.nodes[0];
            let why = state.result(|state| Ok(find_system(&set, archive, state)?.err()));
            let text = why.expect("a reason");
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn a_mark_counts_only_with_the_name_of_a_set() {
        let cluster = TestCluster::new();
        let mut state = PlantedState::new(&cluster.cx);
        let key = ["hosts", "node1", "text_of_file", INSTALL_MARK];
        let cases = [
            ("cluster-1\n", Some("cluster-1")),
            ("", None),
            ("a; b", None),
        ];

        for (text, expected) in cases {
            state.plant(&key, Some(text.to_owned()));
            let found =
                state.result(|state| Ok(find_marked_set(state.host("node1"))?.map(str::to_owned)));
            assert_eq!(found.as_deref(), expected);
        }
    }
}
