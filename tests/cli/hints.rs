//! Collects the commands that operations advise, and finds the operations that point at each other.
//! tests/lab/hints.rs follows hints in their situations; src/cli/tests.rs checks that their commands and options exist.

use crate::tidy::sources;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Folders and files in `crates`, and the command that prints their hints.
const OPERATIONS: &[(&str, &str)] = &[
    ("reports/src/doctor", "doctor"),
    ("steps/src/members", "etcd remove"),
    ("steps/src/members", "etcd reclaim"),
    ("steps/src/membership", "replace-node"),
    ("operations/src/recover_etcd", "recover"),
    ("operations/src/restore_etcd", "restore etcd"),
    ("operations/src/start_etcd", "recover"),
    ("operations/src/upgrade_etcd", "etcd upgrade"),
    ("operations/src/renew_certs", "certs renew"),
    ("operations/src/rotate_certs", "certs rotate"),
    ("steps/src/join", "add-node"),
    ("operations/src/add_node.rs", "add-node"),
    ("operations/src/remove_node.rs", "remove-node"),
    ("operations/src/patch", "patch"),
    ("steps/src/remove", "remove-node"),
    ("operations/src/replace_node", "replace-node"),
    ("operations/src/upgrade", "upgrade"),
    ("operations/src/recovery", "recover"),
];

/// Pairs of operations of which each advises the other. A comment says why both hints never apply at once.
const MUTUAL: &[(&str, &str)] = &[
    // `add-node` names it after a rollback; `remove-node` asks for another node than its own.
    ("add-node", "remove-node"),
    // `certs renew` names `doctor` when the certificates are new, and `doctor` advises it only for those that expire.
    ("certs renew", "doctor"),
    // The folder of these two names `doctor` only after a learner was promoted.
    ("doctor", "etcd reclaim"),
    ("doctor", "etcd remove"),
    // `etcd upgrade` names `doctor` when etcd is unhealthy, and for that `doctor` advises no upgrade.
    ("doctor", "etcd upgrade"),
    // `recover` names `doctor` only when etcd has quorum and nothing is left that it can do.
    ("doctor", "recover"),
    // `remove-node` names `doctor` when the other API servers give no answer, and for those `doctor` advises no removal.
    ("doctor", "remove-node"),
    // `replace-node` names `doctor` for a name that is no host, and `doctor` advises it with the name of a host.
    ("doctor", "replace-node"),
    // `upgrade` names `doctor` for an API server that is not ready, and `doctor` advises it only for a version skew.
    ("doctor", "upgrade"),
    // One folder has the hints of both: `etcd reclaim` is advised by `etcd disarm`, never by `etcd remove`.
    ("etcd reclaim", "etcd remove"),
    // `recover` names these when etcd has quorum: `etcd remove` for an unhealthy member, `etcd reclaim` after its removal.
    ("etcd reclaim", "recover"),
    ("etcd remove", "recover"),
    // `replace-node` names it for learners and unhealthy members, whose removal is not refused.
    ("etcd remove", "replace-node"),
    // `recover` names `replace-node` when etcd has quorum and space, and is named when it lacks one of them.
    ("recover", "replace-node"),
    // The shared steps name `replace-node` only when they run as a part of it.
    ("remove-node", "replace-node"),
    // `replace-node` names `upgrade` only for --to, and `upgrade` advises it without that option.
    ("replace-node", "upgrade"),
    // `restore etcd` names `recover` in its plan, and when a run can't be resumed.
    ("recover", "restore etcd"),
];

/// The operations that a source advises, outside of its comments and tests.
fn find_advised(source: &str) -> Vec<&'static str> {
    let code = source.lines().take_while(|line| *line != "mod tests {");
    let code = code.filter(|line| !line.trim_start().starts_with("//"));
    let hints = code.flat_map(|line| line.split("kopsrun ").skip(1));
    let operations = hints.filter_map(|hint| {
        let mut commands = OPERATIONS.iter().map(|(_, command)| *command);
        commands.find(|command| hint.starts_with(command))
    });
    operations.collect()
}

#[test]
fn operations_point_at_each_other_only_in_different_situations() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates");
    let mut hints = BTreeSet::new();
    for (folder, command) in OPERATIONS {
        let place = root.join(folder);
        for path in sources(&root)
            .into_iter()
            .filter(|path| path.starts_with(&place))
        {
            if !path.to_string_lossy().ends_with("tests.rs") {
                let source = fs::read_to_string(&path).expect("a source");
                hints.extend(find_advised(&source).iter().map(|to| (*command, *to)));
            }
        }
    }
    assert!(hints.len() > 25, "too few were found: {hints:?}");
    let mutual = hints
        .iter()
        .filter(|(from, to)| from < to && hints.contains(&(*to, *from)));
    let unexplained: Vec<_> = mutual.filter(|pair| !MUTUAL.contains(pair)).collect();
    assert!(
        unexplained.is_empty(),
        "these advise each other; rule out a circle, and say why in MUTUAL: {unexplained:?}"
    );
}
