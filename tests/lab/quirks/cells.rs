//! The columns: what is done to the cluster before each operation, its command, and what must be true afterwards.

use super::cluster::QuirkyCluster;
use crate::machines::FinishedCommand;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum QuirkOperation {
    Status,
    Doctor,
    ReplaceMachine,
    Upgrade,
    Backup,
    Drill,
    Renew,
    Rotate,
    ReplaceInPlace,
    Restore,
}

/// The new machine comes before any backup, so its certificates must be issued. It then has to stand all that follows.
pub const OPERATIONS: [QuirkOperation; 10] = [
    QuirkOperation::Status,
    QuirkOperation::Doctor,
    QuirkOperation::ReplaceMachine,
    QuirkOperation::Upgrade,
    QuirkOperation::Backup,
    QuirkOperation::Drill,
    QuirkOperation::Renew,
    QuirkOperation::ReplaceInPlace,
    QuirkOperation::Restore,
    QuirkOperation::Rotate,
];

impl QuirkOperation {
    pub fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Doctor => "doctor",
            Self::ReplaceMachine => "replace",
            Self::Upgrade => "upgrade",
            Self::Backup => "backup",
            Self::Drill => "drill",
            Self::Renew => "renew",
            Self::Rotate => "rotate",
            Self::ReplaceInPlace => "discard",
            Self::Restore => "restore",
        }
    }
}

/// The error says why the cell has failed.
type CellResult<T = ()> = Result<T, String>;

fn require(is_true: bool, fault: impl FnOnce() -> String) -> CellResult {
    is_true.then_some(()).ok_or_else(fault)
}

pub fn run_cell(cluster: &mut QuirkyCluster<'_>, operation: QuirkOperation) -> CellResult {
    match operation {
        QuirkOperation::Status => show_status(cluster),
        QuirkOperation::Doctor => run_doctor(cluster),
        QuirkOperation::ReplaceMachine | QuirkOperation::ReplaceInPlace => {
            replace_member(cluster, operation)
        }
        QuirkOperation::Upgrade => upgrade_etcd(cluster),
        QuirkOperation::Backup => create_backup(cluster),
        QuirkOperation::Drill => drill_backup(cluster),
        QuirkOperation::Renew => renew_certificates(cluster),
        QuirkOperation::Rotate => rotate_authority(cluster),
        QuirkOperation::Restore => restore_etcd(cluster),
    }
}

/// Runs the command. None: it has refused as the table says. Else it has succeeded, and the cluster is whole.
fn run_operation(
    cluster: &QuirkyCluster<'_>,
    operation: QuirkOperation,
    words: &[&str],
) -> CellResult<Option<FinishedCommand>> {
    if let Some(name) = cluster.row.refusal(operation) {
        return check_refusal(cluster, operation, words, name).map(|()| None);
    }
    let ran = cluster.kopsrun(words);
    require(ran.code != 124, || format!("the time ran out: {ran}"))?;
    require(ran.code == 0, || format!("it didn't work: {ran}"))?;
    let faults = cluster.await_health();
    require(faults.is_empty(), || {
        format!("done, but {faults:#?}: {ran}")
    })?;
    Ok(Some(ran))
}

fn check_refusal(
    cluster: &QuirkyCluster<'_>,
    operation: QuirkOperation,
    words: &[&str],
    name: &str,
) -> CellResult {
    let before = cluster.take_fingerprint();
    let plan = [words, &["--plan"]].concat();
    for words in [&plan[..], words] {
        let ran = cluster.kopsrun(words);
        // A certificate that is due and stays is a failure for whoever runs `certs renew` by a timer.
        let is_refused = ran.code == 5 || ran.code == 2 && operation == QuirkOperation::Renew;
        require(is_refused && names_setting(&ran.text(), name), || {
            format!("{words:?} must refuse, and name {name}: {ran}")
        })?;
        if operation != QuirkOperation::Restore {
            check_hints(&ran)?;
        }
    }
    let after = cluster.take_fingerprint();
    let changed = Vec::from_iter(before.symmetric_difference(&after));
    require(changed.is_empty(), || {
        format!("refused, but these have changed: {changed:#?}")
    })
}

/// As a flag or as a variable.
fn names_setting(text: &str, name: &str) -> bool {
    text.to_lowercase().replace('_', "-").contains(name)
}

/// For commands that have met a cluster with a quorum.
fn check_hints(ran: &FinishedCommand) -> CellResult {
    let hints = ["recover", "restore etcd"];
    let is_given = |hint: &&str| ran.text().contains(&format!("kopsrun {hint}"));
    require(!hints.iter().any(is_given), || {
        format!("etcd runs, and the hint is for a disaster: {ran}")
    })
}

fn show_status(cluster: &QuirkyCluster<'_>) -> CellResult {
    let Some(ran) = run_operation(cluster, QuirkOperation::Status, &["etcd", "status"])? else {
        return Ok(());
    };
    let all = format!("{0} of {0} voters healthy", cluster.hosts.len());
    require(ran.text().contains(&all), || format!("not {all}: {ran}"))?;
    check_hints(&ran)
}

fn run_doctor(cluster: &QuirkyCluster<'_>) -> CellResult {
    let ran = cluster.kopsrun(&["doctor"]);
    check_hints(&ran)?;
    require([0, 2].contains(&ran.code), || format!("it failed: {ran}"))?;
    let text = ran.text();
    let lines = |level: &'static str| text.lines().filter(move |line| line.starts_with(level));
    if let Some(name) = cluster.row.finding {
        let mut findings = lines("BAD").chain(lines("warning"));
        let is_named = findings.any(|line| names_setting(line, name));
        return require(is_named, || format!("no finding names {name}: {ran}"));
    }
    // These clusters have no backup yet, and no API server.
    let is_true = |line: &str| {
        matches!(
            line.split_whitespace().nth(1),
            Some("backup" | "kubernetes")
        )
    };
    require(lines("BAD").all(is_true), || format!("etcd is well: {ran}"))
}

fn replace_member(cluster: &QuirkyCluster<'_>, operation: QuirkOperation) -> CellResult {
    let before = cluster.list_members(&["ID"]);
    let (node, option) = if operation == QuirkOperation::ReplaceMachine {
        cluster.replace_machine("node3");
        let node = cluster.inventory_name("node3");
        (node.clone(), format!("--accept-new-host-key={node}"))
    } else {
        cluster.stop_member("node2");
        (cluster.inventory_name("node2"), "--discard-data".to_owned())
    };
    // The member may have been the leader.
    cluster.lab.etcdctl("node1", &["get", "/k"]);
    let words = ["replace-node", &node, &option, "--yes"];
    let Some(ran) = run_operation(cluster, operation, &words)? else {
        return Ok(());
    };
    let new = cluster.list_members(&["ID"]).difference(&before).count();
    require(new == 1, || format!("{new} members are new: {ran}"))
}

fn upgrade_etcd(cluster: &mut QuirkyCluster<'_>) -> CellResult {
    let source = if cluster.row.has("static-pod") || cluster.row.has("docker") {
        let words = [&["etcd-image", "35"], cluster.hosts].concat();
        format!("--image={}", cluster.lab.run(&words))
    } else {
        format!("--programs={}", cluster.lab.run(&["fetch-etcd", "35"]))
    };
    let words = ["etcd", "upgrade", "--to=3.5", source.trim_end(), "--yes"];
    let Some(ran) = run_operation(cluster, QuirkOperation::Upgrade, &words)? else {
        return Ok(());
    };
    cluster.version = "35";
    let versions = cluster.list_versions();
    require(versions.iter().all(|one| one.starts_with("3.5.")), || {
        format!("done, but the members run {versions:?}: {ran}")
    })
}

/// The restore shows whether the set has the right data.
fn create_backup(cluster: &mut QuirkyCluster<'_>) -> CellResult {
    cluster.has_backup =
        run_operation(cluster, QuirkOperation::Backup, &["backup", "create"])?.is_some();
    Ok(())
}

fn drill_backup(cluster: &mut QuirkyCluster<'_>) -> CellResult {
    if !cluster.has_backup {
        create_backup(cluster).map_err(|why| format!("the backup before it: {why}"))?;
    }
    let Some(ran) = run_operation(cluster, QuirkOperation::Drill, &["backup", "drill"])? else {
        return Ok(());
    };
    let text = ran.text();
    let verdict = text
        .split_once("VERIFIED ")
        .filter(|(_, rest)| rest.contains(" 1 key"));
    let set = verdict.and_then(|(_, rest)| rest.split(':').next());
    cluster.drilled_set = set.map(str::to_owned);
    require(set.is_some(), || {
        format!("not verified with one key: {ran}")
    })
}

fn renew_certificates(cluster: &QuirkyCluster<'_>) -> CellResult {
    let before = cluster.list_served_certificates();
    let words = ["certs", "renew", "--only=etcd", "--yes"];
    let Some(ran) = run_operation(cluster, QuirkOperation::Renew, &words)? else {
        return Ok(());
    };
    for (old, (at, new)) in before.iter().zip(cluster.list_served_certificates()) {
        // No CA has signed those that etcd makes for itself.
        let is_self_made = cluster.row.has("peer-auto-tls") && at.ends_with(":2380");
        require(!new.is_empty() && (new != old.1 || is_self_made), || {
            format!("done, but {at} serves no new certificate: {ran}")
        })?;
    }
    Ok(())
}

fn rotate_authority(cluster: &QuirkyCluster<'_>) -> CellResult {
    let run = |last| {
        run_operation(
            cluster,
            QuirkOperation::Rotate,
            &["certs", "rotate", "--yes", last],
        )
    };
    if run("--skip-check=backup")?.is_none() {
        return Ok(());
    }
    let text = run("--commit")?.map(|ran| ran.text()).unwrap_or_default();
    require(
        text.contains("keys are rejected") && !text.contains("NOT CHECKED"),
        || text,
    )
}

/// The members keep their newer data, which must not come back.
fn restore_etcd(cluster: &mut QuirkyCluster<'_>) -> CellResult {
    if cluster.drilled_set.is_none() {
        drill_backup(cluster).map_err(|why| format!("the drill before it: {why}"))?;
    }
    let set = cluster.drilled_set.clone().ok_or("no set is verified")?;
    cluster.put("new");
    let mut options = Vec::new();
    for host in cluster.hosts {
        if cluster.row.loses_all_machines {
            cluster.replace_machine(host);
            options.push(format!("--accept-new-host-key={host}"));
        } else {
            cluster.stop_member(host);
        }
    }
    if cluster.row.loses_all_machines {
        let programs = cluster.lab.run(&["fetch-etcd", cluster.version]);
        options.push(format!("--programs={}", programs.trim_end()));
    }
    let mut words = vec!["restore", "etcd", &set, "--yes"];
    words.extend(options.iter().map(String::as_str));
    cluster.value = "old";
    run_operation(cluster, QuirkOperation::Restore, &words).map(drop)
}
