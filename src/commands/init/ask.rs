//! Input for `init`: detects the files of installers, and asks the user.

use super::{InstallerKind, read};
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::language::inventory::import::{self, ImportedInventory, ImportedMachine};
use crate::output::result_text::escape_control;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Finds the files of RKE, kubespray or k0sctl in `dir`. Returns `None` if there are none.
pub(super) fn find_installer_files(dir: &Path) -> Option<(InstallerKind, PathBuf)> {
    let cluster = dir.join("cluster.yml");
    let inventories = dir.join("inventory");
    if read(&cluster, import::rke, "nodes").is_ok() {
        return Some((InstallerKind::Rke, cluster));
    }
    // Kubespray's cluster.yml is a playbook.
    if cluster.is_file() && inventories.is_dir() {
        return Some((InstallerKind::Kubespray, dir.to_owned()));
    }
    let files = ["k0sctl.yaml", "k0sctl.yml"].map(|name| dir.join(name));
    let file = files.into_iter().find(|file| file.is_file())?;
    Some((InstallerKind::K0sctl, file))
}

/// Asks the user at the terminal for the hosts and their roles.
pub(super) fn prompt_for_hosts(context: &CommandContext) -> Result<ImportedInventory, CliFailure> {
    if !context.interactive {
        return Err(CliFailure::new(
            ExitKind::Usage,
            "can't ask for the hosts: there is no terminal",
        )
        .hint(
            "specify the tool that installed the cluster: --from kubeadm, kubespray, rke or k0sctl",
        ));
    }

    context.print("Enter SSH host names or NAME=ADDRESS, separated by spaces.\n")?;
    let control_plane_hosts = loop {
        let control_plane_hosts = answer("Control-plane nodes: ")?
            .replace(',', " ")
            .trim()
            .to_owned();
        if !control_plane_hosts.is_empty() {
            break control_plane_hosts;
        }
    };
    let members = answer("etcd members [the control-plane nodes]: ")?
        .replace(',', " ")
        .trim()
        .to_owned();
    let workers = answer("Worker nodes: ")?
        .replace(',', " ")
        .trim()
        .to_owned();
    let user = answer("SSH user [the SSH default]: ")?;
    let members = if members.is_empty() {
        control_plane_hosts.clone()
    } else {
        members
    };

    let mut machines: Vec<ImportedMachine> = Vec::new();
    for word in [&control_plane_hosts, &members, &workers]
        .into_iter()
        .flat_map(|line| line.split_whitespace())
    {
        let (name, address) = word.split_once('=').unwrap_or((word, ""));
        if machines.iter().any(|machine| machine.name == name) {
            continue;
        }
        let is_in = |line: &str| {
            line.split_whitespace()
                .any(|other| other.split('=').next() == Some(name))
        };
        let machine = ImportedMachine {
            name: name.to_owned(),
            plane: is_in(&control_plane_hosts),
            etcd: is_in(&members),
            worker: is_in(&workers),
            ..ImportedMachine::default()
        };
        machines.push(
            machine
                .with_variable("ansible_host", Some(address.to_owned()))
                .with_variable("ansible_user", Some(user.clone())),
        );
    }
    Ok(ImportedInventory {
        machines,
        ..ImportedInventory::default()
    })
}

/// Prints progress or choices on standard error, where the questions are printed too.
pub(super) fn show(text: &str) {
    let _closed = write!(io::stderr(), "{}", escape_control(text));
}

pub(super) fn answer(question: &str) -> Result<String, CliFailure> {
    use io::ErrorKind::{Interrupted, UnexpectedEof};
    match crate::cli::prompt::ask_line(question) {
        Err(error) if matches!(error.kind(), Interrupted | UnexpectedEof) => Err(CliFailure::new(
            ExitKind::Interrupted,
            "nothing was written",
        )),
        Ok(line) => Ok(line.trim().to_owned()),
        Err(error) => Err(CliFailure::new(
            ExitKind::Broken,
            format!("the terminal can't be read: {error}"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_other_tools_are_recognised() {
        let dir = tempfile::tempdir().expect("a directory");
        let is = |from: Option<(InstallerKind, PathBuf)>| from.map(|(from, _)| format!("{from:?}"));
        let write =
            |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("written");

        assert_eq!(is(find_installer_files(dir.path())), None);
        write("k0sctl.yaml", "spec: {}\n");
        assert_eq!(
            is(find_installer_files(dir.path())).as_deref(),
            Some("K0sctl")
        );
        write("cluster.yml", "- import_playbook: playbooks/cluster.yml\n");
        std::fs::create_dir(dir.path().join("inventory")).expect("made");
        assert_eq!(
            is(find_installer_files(dir.path())).as_deref(),
            Some("Kubespray")
        );
        write(
            "cluster.yml",
            "nodes: [{address: 10.0.0.1, role: [worker]}]\n",
        );
        assert_eq!(is(find_installer_files(dir.path())).as_deref(), Some("Rke"));
    }
}
