//! `kopsrun util lab`: runs the scripts that create test machines on the controller. They are
//! embedded for users who have only the binary.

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

/// The path below the lab's directory, the content, and whether the file is executable.
type EmbeddedFile = (&'static str, &'static [u8], bool);

/// The files of the lab, embedded by the build script.
const FILES: &[EmbeddedFile] = include!(concat!(env!("OUT_DIR"), "/lab.rs"));

/// Run a local test cluster for practice
///
/// Creates the machines on this computer. Requires root and Debian 12 or newer.
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    after_help = "Examples:\n  kopsrun util lab help\n  kopsrun util lab up node1 node2 node3\n  kopsrun util lab etcd 35 node1 node2 node3\n  kopsrun util lab inventory >inventory.yml\n  kopsrun util lab in kopsrun etcd status -i inventory.yml\n  kopsrun util lab down"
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

/// Unpacks the lab's files, and returns the path of its main script.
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
    // Commands that are run inside the lab must use this same kopsrun binary.
    if let Ok(program) = std::env::current_exe() {
        lab.env("KOPSRUN_PROGRAM", program);
    }
    let error = lab.exec();
    Err(CliFailure::new(
        ExitKind::Broken,
        format!("the lab can't be started: {error}"),
    ))
}

/// Returns a hash of the embedded files, so that a new kopsrun does not run old scripts.
fn version() -> String {
    let mut hash = Sha256::new();
    for (name, content, _) in FILES {
        hash.update(name);
        hash.update(content);
    }
    hex::encode(&hash.finalize()[..6])
}

/// Writes the embedded files to `dir`, unless it exists. The directory appears atomically, because
/// another process may unpack at the same time.
fn unpack(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        return Ok(());
    }

    let mut new = dir.as_os_str().to_owned();
    new.push(format!(".{}", std::process::id()));
    let new = PathBuf::from(new);
    for (name, content, is_executable) in FILES {
        let path = new.join(name);
        fs::create_dir_all(path.parent().unwrap_or(&new))?;
        fs::write(&path, content)?;
        fs::set_permissions(
            &path,
            Permissions::from_mode(if *is_executable { 0o755 } else { 0o644 }),
        )?;
    }

    // If another process was faster, its directory is used.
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

        let output = Command::new(dir.join("lab")).arg("help").output();
        let stdout = String::from_utf8_lossy(&output.expect("it starts").stdout).into_owned();
        assert!(stdout.contains("usage: lab"), "{stdout}");
        assert_eq!(fs::read_dir(home.path()).expect("readable").count(), 1);
    }
}
