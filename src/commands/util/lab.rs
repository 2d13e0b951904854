//! `kopsrun util lab`: the scripts that make real machines on this one, for who has only the program.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use clap::Args;
use sha2::{Digest, Sha256};
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

type EmbeddedFile = (&'static str, &'static [u8], bool);

/// Name below the lab's directory, content, whether it is a program.
const FILES: &[EmbeddedFile] = include!(concat!(env!("OUT_DIR"), "/lab.rs"));

/// Run a local test cluster for practice
///
/// Creates the machines on this computer. Requires root and Debian 12 or newer.
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    after_help = "Examples:\n  kopsrun util lab help\n  kopsrun util lab up node1 node2 node3 && kopsrun util lab etcd 35 node1 node2 node3\n  kopsrun util lab inventory >inventory.yml\n  kopsrun util lab in kopsrun etcd status -i inventory.yml\n  kopsrun util lab down"
)]
pub(crate) struct LabArgs {
    /// Lab command (see `kopsrun util lab help`)
    #[arg(
        value_name = "VERB",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    words: Vec<OsString>,
}

/// The lab's script, unpacked.
pub(crate) fn unpack_script(context: &CommandContext) -> Result<PathBuf, CliFailure> {
    if !host::platform::IS_LINUX {
        return Err(CliFailure::new(ExitKind::Input, "the lab needs Linux")
            .hint("run it in a virtual machine with Debian 12 or newer"));
    }
    let dir = context.state().join(format!("lab-{}", version()));
    unpack(&dir).map_err(|error| {
        let dir = dir.display();
        CliFailure::new(
            ExitKind::Broken,
            format!("the lab scripts can't be unpacked to {dir}: {error}"),
        )
    })?;
    Ok(dir.join("lab"))
}

pub(super) fn run(args: &LabArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let mut lab = Command::new(unpack_script(context)?);
    lab.args(&args.words);
    // The machines are to be worked on by this very program.
    if let Ok(program) = std::env::current_exe() {
        lab.env("KOPSRUN_PROGRAM", program);
    }
    let error = lab.exec();
    Err(CliFailure::new(
        ExitKind::Broken,
        format!("the lab can't be started: {error}"),
    ))
}

/// The same for the same scripts, so that a new kopsrun doesn't run old ones.
fn version() -> String {
    let mut hash = Sha256::new();
    for (name, content, _) in FILES {
        hash.update(name);
        hash.update(content);
    }
    hex::encode(&hash.finalize()[..6])
}

/// All files or none: another process may do the same.
fn unpack(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        return Ok(());
    }
    let mut new = dir.as_os_str().to_owned();
    new.push(format!(".{}", std::process::id()));
    let new = PathBuf::from(new);
    for (name, content, runs) in FILES {
        let path = new.join(name);
        fs::create_dir_all(path.parent().unwrap_or(&new))?;
        fs::write(&path, content)?;
        fs::set_permissions(
            &path,
            Permissions::from_mode(if *runs { 0o755 } else { 0o644 }),
        )?;
    }
    // The first to come wins.
    match fs::rename(&new, dir) {
        Err(_) if dir.exists() => fs::remove_dir_all(&new),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_scripts_are_there_and_can_be_run() {
        let home = tempfile::tempdir().expect("a directory");
        let dir = home.path().join("lab");
        unpack(&dir).expect("unpacked");
        unpack(&dir).expect("the second time nothing is done");
        let ran = Command::new(dir.join("lab")).arg("help").output();
        let said = String::from_utf8_lossy(&ran.expect("it starts").stdout).into_owned();
        assert!(said.contains("usage: lab"), "{said}");
        assert_eq!(fs::read_dir(home.path()).expect("readable").count(), 1);
    }
}
