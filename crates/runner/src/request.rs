//! What a run of playbooks is asked to do, and what comes of it.

use super::profile::RunProfile;
use super::program_actions::ProgramActions;
use super::shadow::ShadowReplay;
use super::shards::ShardOptions;
use futures::future::BoxFuture;
use indexmap::IndexMap;
use kopsrun_journal::HostRecap;
use kopsrun_language::inventory::Inventory;
use kopsrun_language::python_modules::InstalledAnsible;
use kopsrun_language::semantics::AnsibleSemantics;
use kopsrun_language::source_location::{Diagnostic, DiagnosticCause, SourceLocation};
use kopsrun_language::template::{RunCommand, TemplateSettings};
use kopsrun_language::value::Value;
use kopsrun_language::vault::VaultKeyring;
use kopsrun_safe_types::secret::Secret;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// One run of one or more playbooks. `PlaybookRequest::new` gives Ansible's defaults; the caller changes what the user asked for.
#[derive(Clone)]
pub struct PlaybookRequest {
    pub source: PlaySource,
    pub inventory: Arc<Inventory>,
    /// A host pattern that every play is cut down to (`@file` included).
    pub limit: Option<String>,
    /// The operation knows that its host is powered off: being unreachable ends nothing, also under `run_once`.
    pub host_is_off: bool,
    /// For step files: see [`host::ModuleTask::system_path`].
    pub system_path: bool,
    /// Tags to run; empty means all.
    pub tags: Vec<String>,
    pub skip_tags: Vec<String>,
    /// `-e`: win over everything.
    pub extra_vars: IndexMap<String, Value>,
    pub check: bool,
    pub diff: bool,
    /// How many hosts work at the same time. None: 50.
    pub forks: Option<usize>,
    /// Only a part of the hosts; other processes have the rest.
    pub shard: Option<ShardOptions>,
    /// Skip every task before the first of this name (a glob, as in Ansible).
    pub start_at: Option<String>,
    pub escalate: BecomeSettings,
    /// `-u`: the user where the inventory names none.
    pub remote_user: Option<String>,
    /// `-c`: the connection where the inventory names none.
    pub connection: Option<String>,
    /// Searched for roles after those beside the playbook.
    pub roles_path: Vec<PathBuf>,
    /// Searched for collections after `collections/` beside the playbook.
    pub collections_path: Vec<PathBuf>,
    /// Directories of Python modules, searched after `library/` beside playbooks and in roles.
    pub library: Vec<PathBuf>,
    /// Packs modules of Python that kopsrun doesn't bring. None: they are refused.
    pub ansible: Option<Arc<InstalledAnsible>>,
    pub facts: FactSettings,
    /// Run notified handlers also on hosts that failed.
    pub force_handlers: bool,
    pub verbosity: u8,
    pub tell: OptionalEvents,
    /// Where a list of the hosts that failed is written (`NAME.retry`), for `--limit @NAME.retry`.
    pub retry: RetryFiles,
    /// Opens what ansible-vault encrypted.
    pub vault: Arc<VaultKeyring>,
    /// Runs command lines on the controller, for `lookup('pipe', …)`; None: refused.
    pub command: Option<RunCommand>,
    /// `jinja2_native`.
    pub native: bool,
    /// `ansible_semantics`.
    pub semantics: AnsibleSemantics,
    /// The variable `ansible_version`, for a playbook that accepts only an older release than that of `semantics`.
    pub older_release: Option<[i64; 3]>,
    /// `private_role_vars`, where it was set: Ansible tells `false` from its default.
    pub private_role_vars: Option<bool>,
    /// `allow_broken_conditionals`, where it was set: its default depends on `semantics`.
    pub broken_conditionals: Option<bool>,
    /// No Python module or plugin replaces a built-in one of the same name.
    pub prefers_built_in: bool,
    /// `hash_behaviour=merge`.
    pub merge_hashes: bool,
    /// The ansible.cfg that was read.
    pub config_file: Option<PathBuf>,
    /// Settings by their names in Ansible, for `lookup('config', …)`.
    pub config: Arc<BTreeMap<String, Value>>,
    /// The controller's environment, for `lookup('env', …)`.
    pub environment: Arc<BTreeMap<String, String>>,
    /// Where relative paths start that no playbook gives a place (ad hoc).
    pub working_directory: PathBuf,
    /// Actions beside Ansible's.
    pub actions: Option<Arc<dyn ProgramActions>>,
    /// `--step`: who decides before every task whether it is run.
    pub step: Option<Arc<dyn PromptAnswerer>>,
    /// Called with the name of each handler that has run. The play goes on when it has ended.
    pub after_handler: Option<HandlerFollowUp>,
    /// The person who answers when `pause` asks; none: nobody is there.
    pub asker: Option<Arc<dyn PromptAnswerer>>,
    /// Collects where the time goes.
    pub profile: Option<Arc<RunProfile>>,
    /// Answers in the place of hosts. Set by [`crate::shadow::replay`].
    pub shadow: Option<Arc<ShadowReplay>>,
    /// Show values that `no_log` hides. Only ever set by tests.
    pub show_no_log: bool,
    /// Cancelled by Ctrl-C: running tasks are cancelled on their hosts, the rest is not started.
    pub cancel: CancellationToken,
}

pub type HandlerFollowUp = Arc<dyn Fn(String) -> BoxFuture<'static, ()> + Send + Sync>;

/// A person at a terminal. Called on a blocking thread.
pub trait PromptAnswerer: Send + Sync {
    /// Shows the question and reads one line; `echo`: what is typed shows.
    fn read_answer(&self, question: &str, echo: bool) -> std::io::Result<String>;
}

/// Where the plays come from.
#[derive(Clone)]
pub enum PlaySource {
    Playbooks(Vec<PathBuf>),
    /// One task on the hosts of a pattern: `kopsrun exec PATTERN -m MODULE -a ARGS`.
    Task {
        pattern: String,
        module: String,
        args: String,
    },
}

/// `-b` and its companions.
#[derive(Clone, Default)]
pub struct BecomeSettings {
    pub enabled: bool,
    /// Default: root.
    pub user: Option<String>,
    /// Default: sudo.
    pub method: Option<String>,
    pub password: Option<Secret<String>>,
    /// The program in the place of sudo or su.
    pub exe: Option<String>,
    /// Its flags in the place of the usual ones.
    pub flags: Option<String>,
}

/// Lists of hosts that failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RetryFiles {
    #[default]
    Never,
    BesidePlaybook,
    In(PathBuf),
}

/// Events that only some want to see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OptionalEvents {
    /// When a task begins on each host.
    pub starts: bool,
    /// The arguments of tasks, as they were written.
    pub arguments: bool,
}

/// When plays gather facts that don't say so themselves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GatheringPolicy {
    /// In every play.
    #[default]
    Implicit,
    /// Only where a play says `gather_facts: true`.
    Explicit,
    /// Once a run, and not at all while the cache is fresh.
    Smart,
}

/// How facts are gathered and kept.
#[derive(Clone, Debug)]
pub struct FactSettings {
    pub gathering: GatheringPolicy,
    /// Directory of the jsonfile cache; none keeps facts for this run only.
    pub cache: Option<PathBuf>,
    /// Begins the names of the files in it.
    pub prefix: String,
    /// Older facts are not used. Zero: they never get old.
    pub ttl: Duration,
    /// Forget the facts of the hosts in question before the run.
    pub flush: bool,
}

impl Default for FactSettings {
    fn default() -> Self {
        Self {
            gathering: GatheringPolicy::default(),
            cache: None,
            prefix: String::new(),
            ttl: Duration::from_secs(86_400),
            flush: false,
        }
    }
}

/// Hosts at a time where nobody says how many.
const FORKS: usize = 50;

impl PlaybookRequest {
    /// The playbooks may be anybody's: none of their code runs.
    pub(crate) fn only_reads(&self) -> bool {
        (self.ansible.as_ref()).is_some_and(|ansible| !ansible.runs_plugins())
    }

    /// How many hosts are worked on at a time.
    pub(super) fn width(&self) -> usize {
        self.forks.filter(|forks| *forks > 0).unwrap_or(FORKS)
    }

    /// A text of ansible.cfg; none for an empty one.
    pub(super) fn config_text(&self, name: &str) -> Option<String> {
        let text = self.config.get(name)?.as_str()?;
        (!text.is_empty()).then(|| text.to_owned())
    }

    /// A list of ansible.cfg.
    pub(super) fn config_list(&self, name: &str) -> Option<Vec<String>> {
        let items = self.config.get(name)?.iterate().ok()?;
        Some(items.iter().map(Value::to_text).collect())
    }

    /// A switch of ansible.cfg.
    pub(super) fn config_flag(&self, name: &str) -> Option<bool> {
        self.config.get(name).map(Value::truthy)
    }

    /// Returns the request for playbooks that mean the same on every controller. It keeps how hosts
    /// are reached, the vault secrets, and where further roles, collections and plugins are found.
    /// All other settings have Ansible's defaults, and no facts are cached.
    #[must_use]
    pub fn with_default_settings(self) -> Self {
        let python = self.config.get_key_value("INTERPRETER_PYTHON");
        let python = python.map(|(name, value)| (name.clone(), value.clone()));
        Self {
            limit: self.limit,
            extra_vars: self.extra_vars,
            forks: self.forks,
            escalate: self.escalate,
            remote_user: self.remote_user,
            connection: self.connection,
            roles_path: self.roles_path,
            collections_path: self.collections_path,
            library: self.library,
            ansible: self.ansible,
            prefers_built_in: true,
            verbosity: self.verbosity,
            vault: self.vault,
            command: self.command,
            config: Arc::new(python.into_iter().collect()),
            environment: self.environment,
            working_directory: self.working_directory,
            actions: self.actions,
            asker: self.asker,
            cancel: self.cancel,
            ..Self::new(self.source, self.inventory)
        }
    }

    /// Returns how templates are rendered outside of any playbook.
    pub fn template_settings(&self) -> Arc<TemplateSettings> {
        super::task_variables::template_settings(self, Vec::new(), &self.working_directory)
    }

    pub fn new(source: PlaySource, inventory: Arc<Inventory>) -> Self {
        Self {
            source,
            inventory,
            limit: None,
            host_is_off: false,
            system_path: false,
            tags: Vec::new(),
            skip_tags: Vec::new(),
            extra_vars: IndexMap::new(),
            check: false,
            diff: false,
            forks: None,
            shard: None,
            start_at: None,
            escalate: BecomeSettings::default(),
            remote_user: None,
            connection: None,
            roles_path: Vec::new(),
            collections_path: Vec::new(),
            library: Vec::new(),
            ansible: None,
            facts: FactSettings::default(),
            force_handlers: false,
            verbosity: 0,
            tell: OptionalEvents::default(),
            retry: RetryFiles::default(),
            vault: Arc::default(),
            command: None,
            native: false,
            semantics: AnsibleSemantics::default(),
            older_release: None,
            private_role_vars: None,
            broken_conditionals: None,
            prefers_built_in: false,
            merge_hashes: false,
            config_file: None,
            config: Arc::default(),
            environment: Arc::default(),
            working_directory: PathBuf::from("."),
            actions: None,
            step: None,
            after_handler: None,
            asker: None,
            profile: None,
            shadow: None,
            show_no_log: false,
            cancel: CancellationToken::new(),
        }
    }
}

/// What came of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlaybookSummary {
    /// The recap, in the order of the inventory; hosts on which nothing ran are not in it.
    pub hosts: IndexMap<String, HostRecap>,
    /// Ansible's: 0 ok, 2 tasks failed, 4 hosts unreachable.
    pub exit_code: u8,
    /// Stopped by Ctrl-C.
    pub interrupted: bool,
    /// A play had a host, even if no task ran there.
    pub matched_hosts: bool,
}

/// Why a run didn't start, or had to stop as a whole.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PlayError {
    /// What people wrote is wrong. All faults that were found, at least one; nothing was changed on any host.
    #[error("{}", first(.0))]
    Refused(Vec<Diagnostic>),
    /// Something that could only be known on the way (a play's own pattern, a file that vanished). Exit code 1.
    #[error("{0}")]
    Stopped(Diagnostic),
}

impl PlayError {
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Refused(faults) => match faults.first().map(|fault| fault.cause) {
                Some(DiagnosticCause::Absent) => 1,
                Some(DiagnosticCause::Choice) => 5,
                _ => 4,
            },
            Self::Stopped(fault) if fault.cause == DiagnosticCause::Locked => 6,
            Self::Stopped(_) => 1,
        }
    }

    pub fn faults(&self) -> &[Diagnostic] {
        match self {
            Self::Refused(faults) => faults,
            Self::Stopped(fault) => std::slice::from_ref(fault),
        }
    }

    /// The place of the first fault.
    pub fn place(&self) -> Option<&SourceLocation> {
        self.faults().first().and_then(|fault| fault.place.as_ref())
    }
}

fn first(faults: &[Diagnostic]) -> String {
    let Some(fault) = faults.first() else {
        return String::new();
    };
    match faults.len() {
        1 => fault.message.clone(),
        n => format!("{} (and {} more)", fault.message, n - 1),
    }
}
