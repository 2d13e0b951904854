//! Builds the connection pool from the command line, the configuration and the environment.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::run_record;
use super::shared_args;
use crate::connection::{
    AgentBinaries, AgentProgram, ConnectionPool, ConnectionSettings, HostKeyPolicy,
    HostKeyQuestion, LocalAgent, SshPrompt,
};
use crate::secret::Secret;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Creates the connection pool for one command.
pub(crate) fn pool(
    args: &shared_args::ConnectionArgs,
    context: &CommandContext,
) -> Result<ConnectionPool, CliFailure> {
    let config = &context.config;
    let mut settings = ConnectionSettings::new(&context.home, run_record::login(context));

    let configured = config.integer("DEFAULT_TIMEOUT");
    let configured = configured.and_then(|seconds| u64::try_from(seconds).ok());
    let timeout = args.timeout.or(configured).unwrap_or(1);
    settings.connect_timeout = Duration::from_secs(timeout.max(1));
    settings.is_timeout_chosen =
        args.timeout.is_some() || config.given_value("DEFAULT_TIMEOUT").is_some();
    settings.parallel = context.forks(args.forks).max(64);
    settings.parallel_sockets = super::resource_limits::count_sockets(settings.parallel);

    settings
        .accept_new
        .extend(args.accept_new_host_key.iter().cloned());
    settings.ssh_auth_sock = context.variable("SSH_AUTH_SOCK").map(PathBuf::from);
    // A daemon's user has a shell that runs nothing.
    let shell = context.variable("SHELL").map(PathBuf::from);
    let is_usable = |shell: &PathBuf| {
        shell.is_file() && !shell.ends_with("nologin") && !shell.ends_with("false")
    };
    if let Some(shell) = shell.filter(is_usable) {
        settings.shell = shell;
    }
    let user = args.user.clone();
    settings.user = user.or_else(|| config.given_value("DEFAULT_REMOTE_USER"));
    let key = args.private_key.as_deref().map(|path| context.path(path));
    settings.private_key = key.or_else(|| config.path("DEFAULT_PRIVATE_KEY_FILE"));
    settings.password = context.login_password(args)?;
    settings.variables = variables(args, context);
    if !config.flag("HOST_KEY_CHECKING") {
        settings.host_key_policy = Some(HostKeyPolicy::Off);
    }

    let program = std::env::current_exe().map_err(|error| {
        CliFailure::new(
            ExitKind::Broken,
            format!("kopsrun can't find its own executable: {error}"),
        )
    })?;
    settings.agents = agents(&program);
    settings.local_agent = Some(LocalAgent {
        program,
        args: vec!["agent".into(), "--stdio".into()],
    });

    if context.interactive {
        settings.prompt = Arc::new(TerminalPrompt);
    }
    Ok(ConnectionPool::new(settings))
}

/// Returns the connection variables that apply unless the inventory sets them.
fn variables(
    args: &shared_args::ConnectionArgs,
    context: &CommandContext,
) -> BTreeMap<String, String> {
    let config = &context.config;
    let typed = [
        ("ansible_ssh_args", None, "SSH_ARGS"),
        (
            "ansible_ssh_common_args",
            args.ssh_common_args.as_ref(),
            "SSH_COMMON_ARGS",
        ),
        (
            "ansible_ssh_extra_args",
            args.ssh_extra_args.as_ref(),
            "SSH_EXTRA_ARGS",
        ),
        ("ansible_port", None, "DEFAULT_REMOTE_PORT"),
    ];

    let values = typed.into_iter().filter_map(|(name, typed, setting)| {
        let value = typed.cloned().or_else(|| config.given_value(setting))?;
        Some((name.to_owned(), value))
    });
    values.filter(|(_, value)| !value.is_empty()).collect()
}

/// Returns the available agent binaries: the files next to `program`, and the embedded ones.
fn agents(program: &Path) -> AgentBinaries {
    const PREFIX: &str = "kopsrun-agent-";
    let mut agents = AgentBinaries::default();
    let beside = program
        .parent()
        .and_then(|directory| std::fs::read_dir(directory).ok());

    // The agent runs as root on every host, so it must belong to root or to this program's owner.
    let owner = |path: &Path| std::fs::metadata(path).map(|meta| meta.uid()).ok();
    let is_trusted = |path: &Path| {
        let uid = owner(path);
        uid.is_some() && (uid == Some(0) || uid == owner(program))
    };

    for entry in beside.into_iter().flatten().flatten() {
        if let Some(arch) = entry
            .file_name()
            .to_str()
            .and_then(|name| name.strip_prefix(PREFIX))
            && is_trusted(&entry.path())
        {
            agents.add(arch, AgentProgram::File(entry.path()));
        }
    }

    for &(arch, bytes) in crate::embedded_agent::EMBEDDED_AGENTS {
        agents.add(arch, AgentProgram::Embedded(bytes));
    }
    agents
}

/// Asks for SSH passphrases and host key confirmations on the terminal.
struct TerminalPrompt;

impl SshPrompt for TerminalPrompt {
    fn passphrase(&self, key: &Path, wrong_before: bool) -> Option<Secret<String>> {
        let again = if wrong_before {
            "Wrong passphrase. "
        } else {
            ""
        };
        super::prompt::ask_hidden(&format!("{again}Passphrase for {}: ", key.display()))
            .ok()
            .map(Secret::new)
    }

    fn accept_host_keys(&self, keys: &[HostKeyQuestion]) -> bool {
        let _pause = super::live_output::pause();
        let (details, question) = crate::output::host_keys::unknown_keys_text(keys);
        super::prompt::confirm(&format!("{details}{question}"))
    }
}
