//! `kopsrun util shadow record`: runs the real ansible-playbook with the callback plugin.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::output::result_text::escape_for_terminal;
use crate::runner::shadow::AnsibleRecording;
use clap::Args;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::Command;

const EXAMPLES: &str = "\
Examples:
  kopsrun util shadow record run.jsonl -- ansible-playbook site.yml -i inventory.yml --check
  kopsrun util shadow record run.jsonl -- ./deploy.sh staging";

/// Run ansible-playbook and record what it does
///
/// This is a real run: without --check, Ansible changes the hosts. The exit code is that of the command.
///
/// The recording holds arguments, results and facts, and so it holds secrets. It gets mode 0600. Of tasks with `no_log`, only the
/// outcome is recorded.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RecordShadowArgs {
    /// New file for the recording
    #[arg(value_name = "RECORDING")]
    recording: PathBuf,
    /// ansible-playbook with its arguments, or a program that runs it once
    #[arg(required = true, last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub(super) fn run(args: &RecordShadowArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let error = |message: String| CliFailure::new(ExitKind::Error, message);
    let path = context.directory.join(context.path(&args.recording));
    let shown = args.recording.display();

    // Check first that the file can be created. Ansible only warns about a plugin that fails, and
    // would change the hosts without a recording.
    File::create_new(&path)
        .and_then(|_| fs::remove_file(&path))
        .map_err(|cause| {
            error(format!("the recording {shown} can't be created: {cause}"))
                .hint("name a file that does not exist yet")
        })?;

    let plugins = install_plugin(context)
        .map_err(|cause| error(format!("the callback plugin can't be written: {cause}")))?;
    let program = &args.command[0];
    let status = Command::new(program)
        .args(&args.command[1..])
        .env("ANSIBLE_CALLBACK_PLUGINS", plugins)
        .env("KOPSRUN_SHADOW_RECORDING", &path)
        .status()
        .map_err(|cause| {
            error(format!("{program} can't be started: {cause}"))
                .hint("write the whole command after --, beginning with ansible-playbook")
        })?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());

    if !path.exists() {
        return Err(error(format!(
            "{program} started no play, so nothing was recorded"
        )));
    }

    let options = AnsibleRecording::read(&path)?.header.options;
    let options = escape_for_terminal(&options);
    eprintln!(
        "The run is recorded in {shown}. The file may hold secrets: delete it after the replay."
    );
    eprintln!("Replay it with the same options: kopsrun util shadow replay {shown} {options}");
    Ok(code.unwrap_or(ExitKind::Interrupted.code()))
}

/// Writes the plugin, and returns the value for `ANSIBLE_CALLBACK_PLUGINS`. That variable overrides
/// the configured plugin path, so the value includes the configured directories too.
fn install_plugin(context: &CommandContext) -> io::Result<OsString> {
    let dir = context.state().join("shadow");
    DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    let plugin = super::PLUGIN.as_bytes();
    host::files::put(&dir.join("kopsrun_shadow.py"), plugin, 0o600)?;
    let configured = context.config.paths("DEFAULT_CALLBACK_PLUGIN_PATH");
    std::env::join_paths([dir].into_iter().chain(configured)).map_err(io::Error::other)
}
