//! `kopsrun util eject`: writes the built-in step files to a directory, for the operator to edit.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::shared_args::OutputFormat;
use crate::step_engine::step_directory::{self, StepFileState};
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun util eject steps
  # then edit steps/roles/etcd_member/tasks/prepare.yml
  kopsrun replace-node node3 --steps steps --plan";

/// Write the built-in playbooks and roles to a directory
///
/// Operations change hosts with these step files. With --steps DIR, each file that you have edited replaces the built-in one.
/// Run it again after an update of kopsrun: it renews the files that you have not edited, and keeps the others.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct EjectArgs {
    /// Directory for playbooks/ and roles/
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

pub(super) fn run(args: &EjectArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let dir = context.path(&args.dir);
    let files =
        step_directory::eject(&dir).map_err(|why| CliFailure::new(ExitKind::Error, why.message))?;
    if context.format != OutputFormat::Text {
        context.print_json(&serde_json::json!({ "directory": dir, "files": files }))?;
        return Ok(0);
    }

    let mut written = 0;
    let mut text = String::new();
    for (name, state) in &files {
        match state {
            StepFileState::Missing | StepFileState::Outdated => written += 1,
            StepFileState::Unchanged => {}
            StepFileState::Edited => text += &format!("{name}: kept, because you have edited it\n"),
            StepFileState::Diverged => {
                text += &format!(
                    "{name}: kept, because you have edited it. The built-in file has changed since. \
                 Move yours away, eject again, and repeat your edit.\n"
                );
            }
        }
    }

    let all = files.len();
    let dir = args.dir.display();
    context.print(&format!(
        "{text}wrote {written} of {all} step files to {dir}\nto use your edits, add to an operation: --steps {dir}\n"
    ))?;
    Ok(0)
}
