//! Runs the operator's programs: executable inventories and the command lines of lookups.

use super::context::CommandContext;
use crate::language::inventory::RunProgram;
use crate::language::template::RunCommand;
use std::process::{Command, Stdio};
use std::sync::Arc;

/// Returns a function that runs a program with the command's environment and working directory.
pub(crate) fn runner(context: &CommandContext) -> RunProgram {
    let directory = context.directory.clone();
    Arc::new(move |program, args| {
        let output = Command::new(program)
            .args(args)
            .current_dir(&directory)
            .stdin(Stdio::null())
            .output()
            .map_err(|error| format!("it can't be started: {error}"))?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            return Err(format!("{}: {}", output.status, stderr.trim()));
        }
        String::from_utf8(output.stdout).map_err(|_| "its output is not valid UTF-8".to_owned())
    })
}

/// Returns a function that runs the command line of `lookup('pipe')` with the shell, in a given
/// directory. The standard error of the command is passed through.
pub(crate) fn shell() -> RunCommand {
    Arc::new(|line, directory| {
        let mut command = Command::new("/bin/sh");
        if directory.is_dir() {
            command.current_dir(directory);
        }
        let output = command
            .args(["-c", line])
            .stdin(Stdio::null())
            .stderr(Stdio::inherit())
            .output()
            .map_err(|error| format!("/bin/sh can't be started: {error}"))?;

        match output.status.code() {
            Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            Some(code) => Err(format!("lookup_plugin.pipe({line}) returned {code}")),
            None => Err(format!(
                "lookup_plugin.pipe({line}) was killed: {}",
                output.status
            )),
        }
    })
}
