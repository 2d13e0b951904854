//! `kopsrun serve`: runs the daemon with its web UI, and creates access tokens.

use super::heal::daemon as heal;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::{runtime, self_exec};
use crate::journal::{LockHolder, RunMeta};
use crate::server::{self, LocalHealing, ServerDependencies, ServerSettings};
use clap::{Args, Subcommand, ValueEnum};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  kopsrun serve -i inventory.yml                   # web UI at http://127.0.0.1:8620
  kopsrun serve --config serve.yml -i inventory.yml      # with schedules, users and TLS
  kopsrun serve token alice --role viewer

See docs/serve.md for the settings, the API and how to run several daemons.";

/// The pause between two attempts to start healing.
const HEALING_RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Serve the web UI and API, and run scheduled jobs
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct ServeArgs {
    #[command(subcommand)]
    verb: Option<ServeCommand>,
    /// Settings file with users, schedules and the listen address
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

#[derive(Debug, Subcommand)]
enum ServeCommand {
    Token(TokenArgs),
}

/// Create an access token for a user or a program
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun serve token alice --role viewer")]
struct TokenArgs {
    /// Name of the user or program
    name: String,
    #[arg(long, value_enum, default_value_t = TokenRole::Viewer)]
    role: TokenRole,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum TokenRole {
    Viewer,
    Operator,
}

pub(super) fn run(args: &ServeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if let Some(ServeCommand::Token(args)) = &args.verb {
        return token(args, context);
    }

    let settings = read(args.config.as_ref(), context)?;
    heal::log(context);
    context.store_watches.allow_retries();
    let site = args.operation.site(context)?;
    let healing = settings.heal.as_ref().map(|path| heal::read(path, context));
    let healing = healing.transpose()?;

    let mut meta = RunMeta::new("serve", &context.command_line, Vec::new());
    meta.user = run_record::user(context);
    let commands = self_exec::commands(&args.operation, context)?;
    let (evaluated, evaluations) = tokio::sync::watch::channel(None);
    let parts = ServerDependencies {
        local_healing: healing.clone().map(|settings| LocalHealing {
            settings,
            evaluations,
        }),
        // The sign-in link is a secret. Output that does not go to a terminal ends up in a log.
        wants_link: context.terminal,
        site: site.clone(),
        spawn: Arc::new(move |words| {
            let mut command = commands(words);
            command.env(runtime::SUPERVISED, std::process::id().to_string());
            command
        }),
        holder: LockHolder::from_run(&meta),
        state: context.state().join("serve"),
        namespace: healing
            .as_ref()
            .map_or_else(|| "kube-system".to_owned(), |heal| heal.namespace.clone()),
    };

    let scheme = if settings.tls.is_some() {
        "https"
    } else {
        "http"
    };
    block_on(context, async {
        let served = server::start(settings, parts, context.cancel.clone()).await;
        let served = served.map_err(|why| CliFailure::new(ExitKind::Broken, why))?;
        tracing::info!("the web UI is at {scheme}://{}", served.address);
        if let Some(fingerprint) = &served.fingerprint {
            tracing::info!("SHA-256 fingerprint of the TLS certificate: {fingerprint}");
        }
        if let Some(file) = &served.token {
            tracing::info!("sign in with the token in {}", file.display());
        }
        if let Some(link) = &served.sign_in_link {
            context.print(&format!(
                "\nOpen this link to sign in. It works once, within 15 minutes:\n  {scheme}://{}{link}\n\n",
                served.address
            ))?;
        }

        let heal = async {
            let Some(settings) = healing else { return };
            while let Err(why) = heal::heal_until_cancelled(
                settings.clone(),
                &site,
                &args.operation,
                None,
                Some(&evaluated),
                context,
            )
            .await
            {
                let why = why.faults.first().map(|fault| fault.message.clone());
                let why = why.unwrap_or_default();
                tracing::error!("cannot start healing, will retry: {why}");
                let pause = tokio::time::sleep(HEALING_RETRY_PAUSE);
                if context.cancel.run_until_cancelled(pause).await.is_none() {
                    return;
                }
            }
        };
        tokio::join!(served.run(), heal);
        Ok(0)
    })
}

/// Reads the settings file. Returns the default settings if no file is named.
fn read(config: Option<&PathBuf>, context: &CommandContext) -> Result<ServerSettings, CliFailure> {
    let Some(path) = config else {
        return Ok(ServerSettings::default());
    };
    let file = context.path(path);
    let text = fs::read_to_string(&file).map_err(|error| {
        CliFailure::new(ExitKind::Input, format!("{}: {error}", file.display()))
    })?;
    Ok(server::read(&text, &file)?)
}

fn token(args: &TokenArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let (token, hash) = server::new_token();
    let role = match args.role {
        TokenRole::Viewer => "viewer",
        TokenRole::Operator => "operator",
    };
    let name = &args.name;
    context.print(&format!(
        "Token (it is shown once and is not stored):\n  {token}\n\n\
         Add this to the settings of kopsrun serve:\n  people:\n  - {{name: {name}, role: {role}, token: '{hash}'}}\n"
    ))?;
    Ok(0)
}
