//! `kopsrun play`: runs playbooks.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::list_tasks;
use crate::cli::operation_args::OperationArgs;
use crate::cli::playbook_request;
use crate::cli::profile::ProfileFormat;
use crate::cli::python_callbacks::PythonCallbacks;
use crate::cli::run_playbooks;
use crate::cli::run_record;
use crate::cli::shard_args::ShardArgs;
use crate::cli::shared_args::{
    BecomeArgs, ConnectionArgs, HostArgs, OutputFormat, RecordArgs, RunArgs,
};
use crate::runner::{PlaySource, PlaybookRequest, PromptAnswerer, RetryFiles};
use clap::Args;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const EXAMPLES: &str = "\
Examples:
  kopsrun play site.yml -i inventory.yml
  kopsrun play site.yml -i inventory.yml -l 'kube_node:!node5' --check --diff
  kopsrun play site.yml -i inventory.yml -t etcd -e version=3.5.16 -e @site-vars.yml
  kopsrun play site.yml -i inventory.yml --list-tasks";

/// Run Ansible playbooks
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PlayArgs {
    #[command(flatten)]
    play: PlaybookArgs,
    /// Ask for confirmation before each task
    #[arg(long)]
    step: bool,
    /// Clear the cached facts of the hosts first
    #[arg(long = "flush-cache")]
    flush_cache: bool,
    /// Show a timing profile after the run
    ///
    /// A trace for chrome://tracing is written to FILE, or by default to the run record.
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    profile: Option<String>,
    #[command(flatten)]
    shards: ShardArgs,
    #[command(flatten)]
    only: OnlyArgs,
    #[command(flatten)]
    records: RecordArgs,
}

// Shared with `util shadow replay`. A doc comment here would become the help text of both.
#[derive(Debug, Args)]
pub(super) struct PlaybookArgs {
    /// Playbooks to run, in order
    #[arg(required = true, value_name = "PLAYBOOK")]
    pub playbooks: Vec<PathBuf>,
    #[command(flatten)]
    hosts: HostArgs,
    #[command(flatten)]
    run: RunArgs,
    /// Run only plays, roles, blocks and tasks with one of these tags
    #[arg(short, long, value_name = "TAGS", value_delimiter = ',')]
    tags: Vec<String>,
    /// Skip plays, roles, blocks and tasks with one of these tags
    #[arg(long = "skip-tags", value_name = "TAGS", value_delimiter = ',')]
    skip_tags: Vec<String>,
    /// Start at the task with this name
    #[arg(long = "start-at-task", value_name = "NAME")]
    start_at: Option<String>,
    /// Colon-separated directories with Python modules (can be repeated)
    #[arg(short = 'M', long = "module-path", value_name = "PATH")]
    module_path: Vec<String>,
    /// Run notified handlers even on failed hosts
    #[arg(long = "force-handlers")]
    force_handlers: bool,
    #[command(flatten)]
    escalation: BecomeArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Debug, Args)]
#[group(multiple = true)]
struct OnlyArgs {
    /// Check the playbooks for errors without connecting to any host
    #[arg(help_heading = "Inspect without running", long = "syntax-check")]
    syntax_check: bool,
    /// List the tasks that would run
    #[arg(help_heading = "Inspect without running", long = "list-tasks")]
    list_tasks: bool,
    /// List the hosts of each play
    #[arg(help_heading = "Inspect without running", long = "list-hosts")]
    list_hosts: bool,
    /// List the tags
    #[arg(help_heading = "Inspect without running", long = "list-tags")]
    list_tags: bool,
}

impl PlaybookArgs {
    /// Builds the request from the inventory, the extra variables and the settings.
    /// Call [`CommandContext::add_playbook_dirs`] first.
    pub(super) fn request(&self, context: &CommandContext) -> Result<PlaybookRequest, CliFailure> {
        let inventory = context.inventory_or_none(&self.hosts)?;
        for path in &self.playbooks {
            require_playbook(&context.path(path))?;
        }

        let playbooks = self
            .playbooks
            .iter()
            .map(|path| context.path(path))
            .collect();
        let mut request = playbook_request::build_runnable(
            PlaySource::Playbooks(playbooks),
            inventory,
            &self.connection,
            &self.escalation,
            context,
        )?;
        playbook_request::add_run_options(&mut request, &self.run, context)?;
        request.limit.clone_from(&self.hosts.limit);

        let config = &context.config;
        request.tags = config.list("TAGS_RUN");
        request.tags.extend(self.tags.iter().cloned());
        request.skip_tags = config.list("TAGS_SKIP");
        request.skip_tags.extend(self.skip_tags.iter().cloned());
        request.start_at.clone_from(&self.start_at);
        request.force_handlers |= self.force_handlers;

        if config.flag("RETRY_FILES_ENABLED") {
            let dir = config.path("RETRY_FILES_SAVE_PATH");
            request.retry = dir.map_or(RetryFiles::BesidePlaybook, RetryFiles::In);
        }
        request
            .library
            .splice(0..0, library(&self.module_path, context));

        run_playbooks::some_hosts(&request.inventory, "all", request.limit.as_deref(), context)?;
        Ok(request)
    }
}

pub(super) fn run(args: &PlayArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    crate::cli::log_file::open(context);
    context.add_playbook_dirs(&args.play.playbooks);
    let find = || PythonCallbacks::find(args.play.run.check, args.play.run.diff, context);
    context.python_callbacks.get_or_init(find);

    let mut request = args.play.request(context)?;
    request.facts.flush = args.flush_cache;
    request.step = args
        .step
        .then(|| Arc::new(StepPrompter) as Arc<dyn PromptAnswerer>);

    let only = &args.only;
    if only.syntax_check || only.list_tasks || only.list_hosts || only.list_tags {
        if only.list_tags && request.tags.is_empty() {
            // If no tags are requested, ansible-playbook also lists the tags of tasks that run only
            // on request.
            request.tags = vec!["all".to_owned(), "never".to_owned()];
        }
        let listing = list_tasks::ListingOptions {
            hosts: only.list_hosts,
            tasks: only.list_tasks,
            tags: only.list_tags,
        };
        return list_tasks::list_playbooks(&request, listing, context);
    }

    if context.verbosity > 0 && context.format == OutputFormat::Text {
        let config = &context.config.file;
        let config = config.as_ref().map(|path| path.display());
        context.print(&match config {
            Some(path) => format!("Using {path} as config file\n"),
            None => "No config file found; using defaults\n".to_owned(),
        })?;
    }

    let record = run_record::create(
        "play",
        &context.command_line,
        &context.named_sources(&args.play.hosts),
        &args.records,
        context,
    )?;
    request.shard = args.shards.read(&request, &record, context)?;
    let profile = ProfileFormat::from_option(args.profile.as_deref(), context);
    let play = &args.play;
    let options = OperationArgs::for_play(
        &play.hosts,
        &play.escalation,
        &play.connection,
        &args.records,
    );
    run_playbooks::run(request, &options, record, &profile, context)
}

/// Reads the answers for `--step` from standard input. Like ansible-playbook, it does so even if
/// that is not a terminal.
struct StepPrompter;

impl PromptAnswerer for StepPrompter {
    fn read_answer(&self, question: &str, _echo: bool) -> io::Result<String> {
        let mut out = io::stdout().lock();
        out.write_all(question.as_bytes())?;
        out.flush()?;
        crate::cli::prompt::read_line()
    }
}

/// Refuses a playbook path that is missing or is a directory.
fn require_playbook(path: &Path) -> Result<(), CliFailure> {
    // A name like `namespace.collection.playbook` is looked up in the collections later.
    let in_collection = path
        .to_str()
        .and_then(|path| path.rsplit('/').next())
        .is_some_and(|name| name.split('.').count() > 2);

    let message = match std::fs::metadata(path) {
        Err(_) if in_collection => return Ok(()),
        Err(error) => format!(
            "the playbook: {} could not be found: {error}",
            path.display()
        ),
        Ok(meta) if meta.is_dir() => format!(
            "the playbook: {} does not appear to be a file",
            path.display()
        ),
        Ok(_) => return Ok(()),
    };
    Err(CliFailure::new(ExitKind::Error, message))
}

/// Returns the directories of Python modules that the command line names.
fn library(typed: &[String], context: &CommandContext) -> Vec<PathBuf> {
    let typed = typed.iter().flat_map(|paths| paths.split(':'));
    let typed = typed.filter(|path| !path.is_empty());
    typed.map(|path| context.path(Path::new(path))).collect()
}
