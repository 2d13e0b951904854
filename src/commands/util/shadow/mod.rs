//! `kopsrun util shadow`: checks whether kopsrun would do the same as a recorded ansible-playbook
//! run.

mod record;
mod replay;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::{Args, Subcommand};

/// The callback plugin that writes recordings.
const PLUGIN: &str = include_str!("kopsrun_shadow.py");

const EXAMPLES: &str = "\
Examples:
  kopsrun util shadow record run.jsonl -- ansible-playbook site.yml -i inventory.yml --check
  kopsrun util shadow replay run.jsonl site.yml -i inventory.yml";

const PLUGIN_EXAMPLES: &str = "\
Examples:
  mkdir -p callback_plugins
  kopsrun util shadow plugin > callback_plugins/kopsrun_shadow.py
  KOPSRUN_SHADOW_RECORDING=run.jsonl ansible-playbook site.yml";

/// Compare kopsrun with a recorded Ansible run
///
/// Record a run of ansible-playbook, then replay it. The replay contacts no host and runs no module.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ShadowArgs {
    #[command(subcommand)]
    verb: ShadowCommand,
}

#[derive(Debug, Subcommand)]
enum ShadowCommand {
    Record(record::RecordShadowArgs),
    Replay(Box<replay::ReplayShadowArgs>),
    /// Print the callback plugin that records a run
    ///
    /// Use it where Ansible runs without kopsrun. It records only if `KOPSRUN_SHADOW_RECORDING` names a new file.
    #[command(after_help = PLUGIN_EXAMPLES)]
    Plugin,
}

pub(super) fn run(args: &ShadowArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        ShadowCommand::Record(args) => record::run(args, context),
        ShadowCommand::Replay(args) => replay::run(args, context),
        ShadowCommand::Plugin => context.print(PLUGIN).map(|()| 0),
    }
}

#[cfg(test)]
mod tests {
    use crate::runner::shadow::LIVE_LOOKUPS;

    #[test]
    fn the_plugin_records_all_lookups_that_a_replay_does_not_run() {
        let list = format!(r#"LIVE_LOOKUPS = """{LIVE_LOOKUPS}""".split()"#);
        assert!(super::PLUGIN.contains(&list), "the plugin lacks {list}");
    }
}
