//! Installs a job's systemd units. Only these changes are made as root: the job runs as the user
//! who added it.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::step_engine::hint::suggest_options;
use crate::tools::backup::schedule::{SystemdUnit, UNITS};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Restarts the command as the calling user if it was started as `sudo kopsrun …`, which would use
/// root's keys and backup sets by mistake. In any other case, also in a root shell, it does
/// nothing.
pub(super) fn leave_sudo(context: &CommandContext) -> Result<(), CliFailure> {
    let program = std::env::current_exe().map_err(CliFailure::internal)?;
    let typed = context.variable("SUDO_COMMAND").unwrap_or_default();
    let typed = Path::new(typed.split(' ').next().unwrap_or_default()).canonicalize();
    let user = context.variable("SUDO_USER").filter(|user| *user != "root");
    let Some(user) = user else {
        return Ok(());
    };
    let is_direct_sudo = is_root() && typed.is_ok_and(|typed| typed == program);
    if !is_direct_sudo {
        return Ok(());
    }

    let mut again = Command::new("sudo");
    again.args(["-H", "-u", user, "--"]).arg(program);
    let error = again.args(std::env::args_os().skip(1)).exec();
    Err(CliFailure::new(ExitKind::Broken, format!("sudo: {error}"))
        .hint("run this command without sudo"))
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

pub(super) fn unit_path(name: &str) -> PathBuf {
    Path::new(UNITS).join(name)
}

/// Checks that systemd can be used as root. If sudo needs a password, it asks now, while nothing
/// has been created yet.
pub(super) fn require_systemd(context: &CommandContext) -> Result<(), CliFailure> {
    as_root(&["systemctl", "show", "--property=Version"], "", context).map_err(|failure| {
        failure.hint(suggest_options(
            "a timer needs systemd, and root or sudo; for a line of your own crontab, add",
            "--print cron",
        ))
    })
}

/// Writes the unit, or removes it if `text` is `None`.
pub(super) fn set_unit(
    name: &str,
    text: Option<&str>,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    const WRITE: &str = r#"umask 022; cat >"$1.new" && sync "$1.new" && mv -fT "$1.new" "$1""#;
    let path = unit_path(name).to_string_lossy().into_owned();
    match text {
        Some(text) => as_root(&["sh", "-c", WRITE, "sh", &path], text, context),
        None => as_root(&["rm", "-f", &path], "", context),
    }
}

/// Runs the service once as a timer would, without a terminal, an SSH agent or the user's
/// environment, and removes it. Returns whether the service succeeded.
pub(super) fn try_service(
    service: &SystemdUnit,
    context: &CommandContext,
) -> Result<bool, CliFailure> {
    set_unit(&service.name, Some(&service.text), context)?;
    systemctl(&["daemon-reload"], context)?;
    // Not `start`: it would only wait for a trial run that a killed command left behind.
    let has_worked = systemctl(&["restart", &service.name], context).is_ok();
    if !has_worked {
        let _never_loaded = systemctl(&["reset-failed", &service.name], context);
    }
    set_unit(&service.name, None, context)?;
    systemctl(&["daemon-reload"], context)?;
    Ok(has_worked)
}

pub(super) fn systemctl(words: &[&str], context: &CommandContext) -> Result<(), CliFailure> {
    as_root(&[&["systemctl"], words].concat(), "", context)
}

/// Runs a command as root, through sudo if needed, with `input` on its standard input.
fn as_root(words: &[&str], input: &str, context: &CommandContext) -> Result<(), CliFailure> {
    let sudo: &[&str] = match (is_root(), context.interactive) {
        (true, _) => &[],
        (false, true) => &["sudo", "--"],
        (false, false) => &["sudo", "--non-interactive", "--"],
    };
    let line = [sudo, words].concat();
    let broken = |error| CliFailure::new(ExitKind::Broken, format!("{}: {error}", line[0]));

    let mut child = Command::new(line[0])
        .args(&line[1..])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(broken)?;
    if let Some(mut pipe) = child.stdin.take() {
        // Ignore a closed pipe: a program that exited early reports its own error.
        let _closed = pipe.write_all(input.as_bytes());
    }

    let output = child.wait_with_output().map_err(broken)?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let message = format!("{} failed: {}", words[..2].join(" "), stderr.trim());
    Err(CliFailure::new(ExitKind::Failed, message))
}
