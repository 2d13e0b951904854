//! Builds the request of every playbook from the options and the settings: for `play`, and for
//! kubespray, hooks and step files in an operation.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::shared_args::{BecomeArgs, ConnectionArgs, RunArgs};
use super::{extra_vars, output_settings, run_playbooks, run_programs, warnings};
use crate::cluster_actions::ClusterActions;
use crate::language::inventory::Inventory;
use crate::runner::{OptionalEvents, PlaySource, PlaybookRequest, PromptAnswerer};
use std::io;
use std::sync::Arc;

/// Builds a request with everything that is needed to read playbooks.
pub(crate) fn build(
    source: PlaySource,
    inventory: Arc<Inventory>,
    context: &CommandContext,
) -> PlaybookRequest {
    let config = &context.config;
    let mut request = PlaybookRequest::new(source, inventory);
    request.vault = context.keyring();
    request.roles_path = config.paths("DEFAULT_ROLES_PATH");
    request.collections_path = run_playbooks::collections_path(context);
    request.library = config.paths("DEFAULT_MODULE_PATH");

    let ansible = context.ansible();
    if !matches!(request.source, PlaySource::Playbooks(_)) {
        ansible.plugins.add_collections(&context.directory);
    }
    request.ansible = Some(Arc::clone(ansible));

    request.native = config.flag("DEFAULT_JINJA2_NATIVE");
    request.private_role_vars = config.given_flag("DEFAULT_PRIVATE_ROLE_VARS");
    request.broken_conditionals = config.given_flag("ALLOW_BROKEN_CONDITIONALS");
    request.force_handlers = config.flag("DEFAULT_FORCE_HANDLERS");
    request.merge_hashes = context.merge_hashes();
    request.config_file.clone_from(&config.file);
    request.config = Arc::new(config.values());
    request.environment = Arc::clone(&context.environment);
    request.working_directory.clone_from(&context.directory);

    if let Some(warning) = request.select_release() {
        warnings::show(&warning, context);
    }
    request
}

/// Builds a request like [`build`], with everything that is needed to run it too.
pub(crate) fn build_runnable(
    source: PlaySource,
    inventory: Arc<Inventory>,
    connection: &ConnectionArgs,
    escalation: &BecomeArgs,
    context: &CommandContext,
) -> Result<PlaybookRequest, CliFailure> {
    let mut request = build(source, inventory, context);
    request.forks = Some(context.forks(connection.forks));
    request.escalate = context.escalation(connection, escalation)?;
    let user = connection.user.clone();
    request.remote_user = user.or_else(|| context.config.given_value("DEFAULT_REMOTE_USER"));
    request.connection.clone_from(&connection.connection);

    request.actions = Some(Arc::new(ClusterActions {
        state: context.state(),
    }));
    request.command = Some(run_programs::shell());
    request.asker = context
        .interactive
        .then(|| Arc::new(TerminalAnswerer) as Arc<dyn PromptAnswerer>);
    request.verbosity = context.verbosity;
    request.cancel = context.cancel.clone();
    Ok(request)
}

/// Adds what only Ansible's own commands have: `-e`, `--check`, `--diff`, and the configured
/// transport, fact cache and output. An operation decides these itself.
pub(crate) fn add_run_options(
    request: &mut PlaybookRequest,
    run: &RunArgs,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    check_settings(context)?;
    request.extra_vars = extra_vars::parse(&run.extra_vars, context)?;
    request.check = run.check;
    request.diff = run.diff || context.config.flag("DIFF_ALWAYS");
    request.facts = run_playbooks::facts(context);
    if request.connection.is_none() {
        request.connection = context.config.given_value("DEFAULT_TRANSPORT");
    }

    // An unknown callback doesn't matter for a listing. A run refuses it later.
    let output = output_settings::settings(context)
        .unwrap_or_else(|_| output_settings::for_operations(context));
    request.tell = OptionalEvents {
        starts: output.show_per_host_start,
        arguments: output.display_args || output.junit.is_some(),
    };
    Ok(())
}

/// Refuses the settings that kopsrun can't honour, and warns about those that it ignores.
pub(crate) fn check_settings(context: &CommandContext) -> Result<(), CliFailure> {
    extensions(context)?;
    warn_of_ignored_settings(context);
    Ok(())
}

/// Warns about each ignored setting that would change Ansible's behaviour.
fn warn_of_ignored_settings(context: &CommandContext) {
    let config = &context.config;
    for ignored in &config.ignored {
        if config.changes_meaning(ignored) {
            let name = &ignored.name;
            let origin = &ignored.origin;
            let reason = ignored.reason.unwrap_or_default();
            warnings::show(&format!("{name} ({origin}) is ignored. {reason}"), context);
        }
    }
}

/// The Jinja2 extensions that are always enabled.
const EXTENSIONS: [&str; 4] = [
    "jinja2.ext.do",
    "jinja2.ext.loopcontrols",
    "jinja2.ext.with_",
    "jinja2.ext.autoescape",
];

/// Refuses configured Jinja2 extensions that kopsrun doesn't support.
fn extensions(context: &CommandContext) -> Result<(), CliFailure> {
    let named = context.config.list("DEFAULT_JINJA2_EXTENSIONS");
    let unknown = named
        .iter()
        .find(|name| !EXTENSIONS.contains(&name.as_str()));
    match unknown {
        None => Ok(()),
        Some(name) => Err(CliFailure::new(
            ExitKind::Usage,
            format!("jinja2_extensions: {name} isn't supported"),
        )
        .hint("only jinja2.ext.do and jinja2.ext.loopcontrols are supported, and they are always enabled")),
    }
}

/// Reads the answers to a playbook's prompts from the terminal.
struct TerminalAnswerer;

impl PromptAnswerer for TerminalAnswerer {
    fn read_answer(&self, question: &str, echo: bool) -> io::Result<String> {
        let _pause = super::live_output::pause();
        if echo {
            super::prompt::ask_line(question)
        } else {
            super::prompt::ask_hidden(question)
        }
    }
}
