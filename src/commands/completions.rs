//! `kopsrun completions`: what shells want to know, made from the grammar itself.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::Args;

/// Print a shell completion script
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun completions bash >/etc/bash_completion.d/kopsrun\n  kopsrun completions zsh >/usr/local/share/zsh/site-functions/_kopsrun\n  kopsrun completions fish >~/.config/fish/completions/kopsrun.fish"
)]
pub(crate) struct CompletionsArgs {
    shell: clap_complete::Shell,
}

pub(super) fn run(args: &CompletionsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let mut script = Vec::new();
    clap_complete::generate(
        args.shell,
        &mut crate::cli::grammar(),
        "kopsrun",
        &mut script,
    );
    context.print(&String::from_utf8_lossy(&script))?;
    Ok(0)
}
