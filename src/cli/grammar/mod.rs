//! The rules that hold for all commands. docs/command-line.md states them for users, and the tests
//! here hold every command to them.

use clap::builder::ValueParser;
use clap::{Arg, Command};
use std::path::PathBuf;

/// The commands that read `--limit`.
const LIMITED: &str = "apply, play, util shadow replay, exec, inventory, facts, upgrade, patch, \
    backup create, backup diff, certs list, certs renew";

/// The commands that neither read nor write backup sets.
const WITHOUT_BACKUPS: &str = "access dashboard, access kubeconfig, access tunnel, bundle, certs list, \
    etcd add, etcd compact, etcd defrag, etcd disarm, etcd move-leader, etcd promote, etcd reclaim, \
    etcd remove, etcd status, heal now, heal pause, heal resume, init, node cordon, node diff, \
    node drain, node fence, node label, node taint, node uncordon, node unfence, secrets status";

/// The commands that run no step files.
const WITHOUT_STEP_FILES: &str = "access dashboard, access kubeconfig, access tunnel, backup copy, \
    backup create, backup diff, backup fetch, backup import, backup list, backup prune, backup show, \
    backup schedule add, backup trust, bundle, certs check, certs list, etcd status, heal now, heal pause, heal resume, \
    init, node cordon, node diff, node label, node taint, node uncordon, restore certs, \
    runs, runs dismiss, runs report, runs show, secrets status, status";

/// The commands that are also programs of Ansible. Only they have its `-c` and `--version`.
const OF_ANSIBLE: [&str; 9] = [
    "play",
    "exec",
    "lint",
    "inventory",
    "facts",
    "vault",
    "doc",
    "config",
    "util",
];

/// Applies the rules to `command` and its subcommands. `parent` is the command above it, without
/// `kopsrun`.
pub(super) fn apply_rules(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let path = path.trim_start();
    let is_listed = |list: &str| list.split(", ").any(|name| name == path);
    let is_of_ansible = OF_ANSIBLE.contains(&path.split(' ').next().unwrap_or_default());

    command
        .disable_version_flag(!is_of_ansible)
        .mut_args(|option| match option.get_long() {
            Some("plan") => option.aliases(["dry-run", "check"]),
            Some("check") => option.aliases(["dry-run", "plan"]),
            Some("connection") if !is_of_ansible => option.short(None),
            Some("limit") if !is_listed(LIMITED) => {
                refuse(option, "this command can't be limited to some hosts")
            }
            Some("backups-dir" | "store" | "identity" | "passphrase-file")
                if is_listed(WITHOUT_BACKUPS) =>
            {
                refuse(option, "this command uses no backup sets")
            }
            Some("steps") if is_listed(WITHOUT_STEP_FILES) => {
                refuse(option, "this command runs no step files")
            }
            _ => option,
        })
        .mut_subcommands(|subcommand| apply_rules(subcommand, path))
}

/// Hides and refuses an option that a command has only because it shares a group of options.
/// Input that is accepted is never ignored.
fn refuse(option: Arg, reason: &'static str) -> Arg {
    let is_path = option.get_value_parser().type_id() == ValueParser::path_buf().type_id();
    let option = option.hide(true).env(None);
    // clap checks the type of a value even if there is none.
    if is_path {
        option.value_parser(move |_: &str| Err::<PathBuf, _>(reason))
    } else {
        option.value_parser(move |_: &str| Err::<String, _>(reason))
    }
}

#[cfg(test)]
pub(super) mod tests;
