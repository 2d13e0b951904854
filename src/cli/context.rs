//! The environment, configuration and terminal state of a command, read once at its start.

use super::config::AnsibleConfig;
use super::default_inventory;
use super::failure::{CliFailure, ExitKind};
use super::output_settings;
use super::resource_limits;
use super::run_programs;
use super::runtime::CommandRuntime;
use super::shared_args::{
    BecomeArgs, ColorWhen, ConnectionArgs, HostArgs, OutputArgs, OutputFormat, OutputStyle,
};
use super::warnings;
use crate::backup::KeyDirectory;
use crate::backup::store::StoreWatches;
use crate::cli::vault_secrets::{self, VaultSecretArgs, WhenNoSecret};
use crate::language::inventory::{self, BrokenSourcePolicy, GroupVarsSource, Inventory};
use crate::language::python_modules::InstalledAnsible;
use crate::language::value::Value;
use crate::language::vault::VaultKeyring;
use crate::language::yaml::{DuplicateKeyPolicy, to_nice_yaml};
use crate::output::color::AnsiPainter;
use crate::output::report::ReportText;
use crate::output::result_text::escape_control;
use crate::output::table;
use crate::output::text::TextStyle;
use crate::runner::BecomeSettings;
use crate::secret::Secret;
use crate::step_engine::cluster_site::DefaultInventories;
use crate::step_engine::groups;
use crate::step_engine::hint::{HintCompleter, suggest_command};
use crate::tools::backup::schedule::JobDirectory;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use tokio_util::sync::CancellationToken;

/// The environment, configuration and output options of one command.
pub(crate) struct CommandContext {
    pub environment: Arc<BTreeMap<String, String>>,
    /// The arguments after the command's name, including the options that were typed before it.
    pub command_line: Vec<String>,
    /// The source of the typed options that a suggested command repeats.
    pub hint_completer: HintCompleter,
    /// True if kopsrun was called by the name of one of Ansible's programs.
    pub as_ansible: bool,
    /// The settings from ansible.cfg and from `ANSIBLE_*` variables.
    pub config: AnsibleConfig,
    pub home: PathBuf,
    pub directory: PathBuf,
    pub format: OutputFormat,
    /// Write machine-readable output as YAML instead of JSON.
    pub yaml: bool,
    /// Print results with one line per host.
    pub one_line: bool,
    /// Report only the failures of a run.
    pub quiet: bool,
    pub verbosity: u8,
    pub color: bool,
    /// True if standard output is a terminal.
    pub terminal: bool,
    /// True if standard input and standard error are terminals, so that prompts can be answered.
    pub interactive: bool,
    /// The token that Ctrl-C and SIGTERM cancel.
    pub cancel: CancellationToken,
    /// The time limits of the backup stores.
    pub store_watches: StoreWatches,
    pub(super) runtime: CommandRuntime,
    keyring: OnceLock<Arc<VaultKeyring>>,
    ansible: OnceLock<Arc<InstalledAnsible>>,
    /// The Python callback plugins. The command that runs playbooks sets them.
    pub python_callbacks: OnceLock<super::python_callbacks::PythonCallbacks>,
    /// The SSH password. It is asked for only once, on first use.
    login_password: OnceLock<Option<Secret<String>>>,
    /// The contents of key files. Each is read once, because it may be a pipe.
    secret_files: Mutex<BTreeMap<PathBuf, Secret<String>>>,
    /// Only read files, and run no program that the settings name. This is for commands that
    /// inspect untrusted input.
    pub only_reads: bool,
    /// The warnings that were already shown, so that each is shown only once.
    pub warned: Mutex<BTreeSet<String>>,
    /// The log file of the setting `log_path`, once a command has opened it.
    pub(super) log: OnceLock<super::log_file::LogFile>,
}

impl CommandContext {
    pub(crate) fn new(
        output: &OutputArgs,
        command_line: Vec<String>,
        only_reads: bool,
    ) -> Result<Self, CliFailure> {
        let environment: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, _)| !only_reads || super::confine::keeps_variable(name))
            .collect();

        let terminal = io::stdout().is_terminal();
        crate::output::result_text::set_terminal(terminal || io::stderr().is_terminal());
        // `watch` gives its command a pipe, and its width in COLUMNS.
        let exported = || environment.get("COLUMNS")?.parse().ok().filter(|n| *n > 0);
        if let Some(columns) = terminal_width(terminal).or_else(exported) {
            table::fit_to(columns);
        }

        let directory = std::env::current_dir().map_err(|error| {
            CliFailure::new(
                ExitKind::Broken,
                format!("the current directory can't be read: {error}"),
            )
        })?;
        let home = environment
            .get("HOME")
            .map_or_else(|| PathBuf::from("/root"), PathBuf::from);
        let config = AnsibleConfig::load(&environment, &directory, &home)?;

        let color = match output.color {
            ColorWhen::Always => true,
            ColorWhen::Never => false,
            ColorWhen::Auto if config.flag("ANSIBLE_FORCE_COLOR") => true,
            ColorWhen::Auto
                if config
                    .given_value("ANSIBLE_NOCOLOR")
                    .is_some_and(|text| !text.is_empty()) =>
            {
                !config.flag("ANSIBLE_NOCOLOR")
                    && !config.is_from("ANSIBLE_NOCOLOR", "NO_COLOR")
                    && terminal
            }
            ColorWhen::Auto => terminal,
        };

        let configured = config
            .integer("DEFAULT_VERBOSITY")
            .and_then(|level| u8::try_from(level).ok());
        let verbosity = output.verbose.max(configured.unwrap_or(0));

        Ok(Self {
            command_line,
            hint_completer: HintCompleter::default(),
            as_ansible: false,
            home,
            directory,
            config,
            environment: Arc::new(environment),
            format: match output.output {
                OutputStyle::Text | OutputStyle::Oneline => OutputFormat::Text,
                OutputStyle::Json | OutputStyle::Yaml => OutputFormat::Json,
            },
            yaml: output.output == OutputStyle::Yaml,
            one_line: output.output == OutputStyle::Oneline,
            quiet: output.quiet,
            verbosity,
            color,
            terminal,
            interactive: io::stdin().is_terminal() && io::stderr().is_terminal(),
            cancel: CancellationToken::new(),
            store_watches: StoreWatches::default(),
            runtime: CommandRuntime::default(),
            keyring: OnceLock::new(),
            ansible: OnceLock::new(),
            python_callbacks: OnceLock::new(),
            login_password: OnceLock::new(),
            secret_files: Mutex::default(),
            only_reads,
            warned: Mutex::default(),
            log: OnceLock::new(),
        })
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.environment
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// Returns the style in which a run is printed. With `plays`, it follows the configured stdout
    /// callback, and it is an error if that callback does not exist.
    pub(crate) fn style(&self, plays: bool) -> Result<TextStyle, CliFailure> {
        let callbacks = if plays {
            output_settings::settings(self)?
        } else {
            output_settings::for_operations(self)
        };
        Ok(TextStyle {
            color: self.color,
            terminal: self.terminal,
            quiet: self.quiet,
            columns: self.columns(),
            verbosity: self.verbosity,
            callbacks,
        })
    }

    /// Returns the width for output: one column less than the terminal has, but at least Ansible's
    /// default width, which also applies without a terminal.
    pub(crate) fn columns(&self) -> usize {
        terminal_width(self.terminal)
            .map_or(0, |columns| columns - 1)
            .max(warnings::COLUMNS)
    }

    /// Returns the directory for state that outlives a command: run records, facts and backups.
    ///
    /// It is `$XDG_STATE_HOME/kopsrun`, or else `~/.local/state/kopsrun`.
    pub(crate) fn state(&self) -> PathBuf {
        self.variable("XDG_STATE_HOME")
            .map_or_else(|| self.home.join(".local/state"), PathBuf::from)
            .join("kopsrun")
    }

    /// Returns the directory of the key that encrypts and decrypts backup sets by default.
    pub(crate) fn backup_key(&self) -> KeyDirectory {
        KeyDirectory::in_state(&self.state())
    }

    /// Reads a file with a key or a passphrase, whose path is from the command line.
    pub(crate) fn read_secret_file(&self, typed: &Path) -> io::Result<Secret<String>> {
        let files = self.secret_files.lock();
        let mut files = files.unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some(text) = files.get(typed) {
            return Ok(text.clone());
        }
        let text = Secret::new(std::fs::read_to_string(self.path(typed))?);
        files.insert(typed.to_owned(), text.clone());
        Ok(text)
    }

    /// Returns the directory of this user's scheduled backups.
    pub(crate) fn schedules(&self) -> JobDirectory {
        JobDirectory(self.state().join("schedules"))
    }

    /// Loads the inventory that the command line names, or else the one that the settings name, or
    /// else the first default file that exists.
    pub(crate) fn inventory(&self, hosts: &HostArgs) -> Result<Arc<Inventory>, CliFailure> {
        self.read_inventory(hosts, &self.sources(hosts)?, BrokenSourcePolicy::Fails, &[])
    }

    /// Loads the inventory for an operation, with kubespray's derived groups. Reads the variables
    /// of all hosts now, so that the operation doesn't stop halfway for a missing vault password.
    pub(crate) fn whole_inventory(&self, hosts: &HostArgs) -> Result<Arc<Inventory>, CliFailure> {
        let sources = self.sources(hosts)?;
        let inventory =
            self.read_inventory(hosts, &sources, BrokenSourcePolicy::Fails, groups::DERIVED)?;
        inventory.read_var_files()?;
        warnings::show_of_var_files(&inventory, self);
        Ok(inventory)
    }

    /// Loads the inventory for commands that can work on the controller alone, as Ansible's can.
    /// Without any inventory, there is only the implicit localhost.
    pub(crate) fn inventory_or_none(&self, hosts: &HostArgs) -> Result<Arc<Inventory>, CliFailure> {
        let sources = self.named_sources(hosts);
        let broken = if self.config.flag("INVENTORY_ANY_UNPARSED_IS_FAILED") {
            BrokenSourcePolicy::Fails
        } else if self.config.flag("INVENTORY_UNPARSED_IS_FAILED") {
            BrokenSourcePolicy::FailsWhenAll
        } else {
            BrokenSourcePolicy::Warns
        };

        let inventory = self.read_inventory(hosts, &sources, broken, &[]);
        let inventory = inventory.map_err(|failure| CliFailure {
            // Use the exit code of ansible-playbook for a source that fails to parse.
            kind: ExitKind::Error,
            ..failure
        })?;

        warnings::show_of_group_names(&inventory, self);
        let nothing = sources.is_empty() || inventory.nothing_read;
        if nothing && self.config.flag("INVENTORY_UNPARSED_WARNING") {
            warnings::show(
                "No inventory was parsed, only implicit localhost is available",
                self,
            );
        }
        Ok(inventory)
    }

    fn read_inventory(
        &self,
        hosts: &HostArgs,
        sources: &[PathBuf],
        broken: BrokenSourcePolicy,
        derived_groups: &'static [(&'static str, &'static [&'static str])],
    ) -> Result<Arc<Inventory>, CliFailure> {
        let settings = inventory::InventorySettings {
            vault: self.unlock(&hosts.secrets)?,
            ignored_ends: self.config.list("INVENTORY_IGNORE_EXTS"),
            ignored_patterns: self.config.list("INVENTORY_IGNORE_PATTERNS"),
            merge: self.merge_hashes(),
            ansible: Some(Arc::clone(self.ansible())),
            enabled_plugins: self.config.list("INVENTORY_ENABLED"),
            yaml_extensions: self.config.list("YAML_FILENAME_EXTENSIONS"),
            duplicate_keys: DuplicateKeyPolicy::from_setting(
                &self.config.text("DUPLICATE_YAML_DICT_KEY"),
            ),
            precedence: self.group_precedence(),
            broken,
            derived_groups,
            program: (!self.only_reads).then(|| run_programs::runner(self)),
        };

        let inventory = Arc::new(Inventory::load_with(sources, settings)?);
        for warning in &inventory.warnings {
            warnings::show_fault(warning, self);
        }
        Ok(inventory)
    }

    /// Parses the setting `precedence`. Entries that are unknown to Ansible too are skipped with a
    /// warning.
    fn group_precedence(&self) -> Vec<GroupVarsSource> {
        let known = |word: &String| {
            let source = GroupVarsSource::from_word(word);
            if source.is_none() {
                let text = format!("Ignoring unknown variable precedence entry: {word}");
                warnings::show(&text, self);
            }
            source
        };
        let words = self.config.list("VARIABLE_PRECEDENCE");
        words.iter().filter_map(known).collect()
    }

    /// Returns the ansible-core of the controller. The whole command shares one process of it,
    /// which starts on first use.
    pub(crate) fn ansible(&self) -> &Arc<InstalledAnsible> {
        let describe = || Arc::new(super::installed_ansible::describe(self));
        self.ansible.get_or_init(describe)
    }

    /// Registers the plugins and collections next to the playbooks. As in Ansible, inventories can
    /// use them too.
    pub(crate) fn add_playbook_dirs(&self, playbooks: &[PathBuf]) {
        for playbook in playbooks {
            let playbook = self.directory.join(self.path(playbook));
            let dir = playbook.parent().unwrap_or(&self.directory);
            self.ansible().plugins.add_playbook_dir(dir);
        }
    }

    /// Returns whether `hash_behaviour=merge` is configured.
    pub(crate) fn merge_hashes(&self) -> bool {
        self.config.text("DEFAULT_HASH_BEHAVIOUR") == "merge"
    }

    /// Loads the vault secrets. Later calls reuse them, so that the operator is asked only once.
    pub(crate) fn unlock(
        &self,
        secrets: &VaultSecretArgs,
    ) -> Result<Arc<VaultKeyring>, CliFailure> {
        if let Some(ring) = self.keyring.get() {
            return Ok(Arc::clone(ring));
        }
        let ring = Arc::new(vault_secrets::load(secrets, WhenNoSecret::Never, self)?);
        Ok(Arc::clone(self.keyring.get_or_init(|| ring)))
    }

    /// Returns the vault secrets that [`Self::unlock`] has loaded, or an empty keyring before that.
    pub(crate) fn keyring(&self) -> Arc<VaultKeyring> {
        self.keyring.get().cloned().unwrap_or_default()
    }

    pub(crate) fn sources(&self, hosts: &HostArgs) -> Result<Vec<PathBuf>, CliFailure> {
        let sources = self.named_sources(hosts);
        if sources.is_empty() {
            return Err(CliFailure::new(
                ExitKind::Input,
                "no inventory was found",
            )
            .hint(suggest_command("create one for an existing cluster", "kopsrun init"))
            .hint("or specify one: -i inventory.yml (a file, a directory, or \"host1,host2,\"), or set KOPSRUN_INVENTORY"));
        }
        Ok(sources)
    }

    /// Returns the inventory sources from the command line, or else from the settings, or else the
    /// first default file that exists. The list is empty if there is none.
    pub(crate) fn named_sources(&self, hosts: &HostArgs) -> Vec<PathBuf> {
        if !hosts.inventory.is_empty() {
            let typed = hosts.inventory.iter();
            return typed.map(|path| self.path(path)).collect();
        }
        if let Some(sources) = default_inventory::read_setting(&self.config, &self.directory) {
            return sources;
        }
        if self.as_ansible {
            // Use it even if it is missing: a `group_vars/` next to it still applies.
            return vec![PathBuf::from(inventory::SYSTEM_INVENTORY)];
        }
        default_inventory::find_file(Path::new(""))
    }

    /// Returns the function that finds the inventories of a scheduled job without `-i`.
    pub(crate) fn job_inventories(&self) -> Arc<DefaultInventories> {
        let home = self.home.clone();
        Arc::new(move |directory| default_inventory::find_for_job(directory, &home))
    }

    /// Writes text to standard output. A broken pipe is not an error.
    pub(crate) fn print(&self, text: &str) -> Result<(), CliFailure> {
        let _pause = super::live_output::pause();
        match io::stdout()
            .lock()
            .write_all(escape_control(text).as_bytes())
        {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(CliFailure::new(
                ExitKind::Broken,
                format!("standard output can't be written: {error}"),
            )),
            _ => Ok(()),
        }
    }

    /// Writes a report to standard output, in colour if colour is enabled.
    pub(crate) fn print_report(&self, report: &ReportText) -> Result<(), CliFailure> {
        self.print(&report.paint(AnsiPainter { on: self.color }))
    }

    /// Returns the prefix that turns a stream of JSON lines into YAML, if YAML output is selected.
    pub(crate) fn line_begin(&self) -> &'static str {
        if self.yaml { "--- " } else { "" }
    }

    /// Writes a machine-readable document as indented JSON, or as YAML if that is selected.
    pub(crate) fn print_json(&self, document: &serde_json::Value) -> Result<(), CliFailure> {
        if self.yaml {
            self.print(&to_nice_yaml(&Value::from_json(document))?)
        } else {
            self.print(&format!("{document:#}\n"))
        }
    }

    /// Asks for a secret on the terminal.
    pub(crate) fn ask_secret(&self, prompt: &str) -> Result<Secret<String>, CliFailure> {
        if !self.interactive {
            return Err(CliFailure::new(
                ExitKind::Input,
                format!("can't prompt for {prompt}: there is no terminal"),
            )
            .hint("pass it as a variable in a protected file: -e @secrets.yml"));
        }
        super::prompt::ask_hidden(&format!("{prompt}: "))
            .map(Secret::new)
            .map_err(|error| {
                CliFailure::new(ExitKind::Broken, format!("{prompt} can't be read: {error}"))
            })
    }

    /// Returns the SSH password from a file or from a prompt, or `None` if neither is configured.
    pub(crate) fn login_password(
        &self,
        args: &ConnectionArgs,
    ) -> Result<Option<Secret<String>>, CliFailure> {
        if let Some(known) = self.login_password.get() {
            return Ok(known.clone());
        }

        let config = &self.config;
        let file = args.connection_password_file.as_deref();
        let file = file.map(|path| self.path(path));
        let file = file.or_else(|| config.path("CONNECTION_PASSWORD_FILE"));
        let password = match file {
            Some(file) if !args.ask_pass => Some(vault_secrets::password_file(&file)?),
            _ if self.asks_login(args) => Some(self.ask_secret("SSH password")?),
            _ => None,
        };
        Ok(self.login_password.get_or_init(|| password).clone())
    }

    fn asks_login(&self, args: &ConnectionArgs) -> bool {
        args.ask_pass || self.config.flag("DEFAULT_ASK_PASS")
    }

    /// Returns the settings for privilege escalation. If passwords are prompted for, the SSH
    /// password comes first, as in Ansible.
    pub(crate) fn escalation(
        &self,
        connection: &ConnectionArgs,
        args: &BecomeArgs,
    ) -> Result<BecomeSettings, CliFailure> {
        let config = &self.config;
        let login = self.login_password(connection)?;

        let file = args
            .become_password_file
            .as_deref()
            .map(|path| self.path(path));
        let file = file.or_else(|| config.path("BECOME_PASSWORD_FILE"));
        let ask = args.ask_become_pass || config.flag("DEFAULT_BECOME_ASK_PASS");
        let password = match file {
            Some(file) if !args.ask_become_pass => Some(vault_secrets::password_file(&file)?),
            _ if ask && self.asks_login(connection) => {
                let typed = self.ask_secret("BECOME password[defaults to SSH password]")?;
                if typed.expose().is_empty() && login.is_some() {
                    login
                } else {
                    Some(typed)
                }
            }
            _ if ask => Some(self.ask_secret("BECOME password")?),
            _ => None,
        };

        let typed =
            |typed: &Option<String>, name| typed.clone().or_else(|| config.given_value(name));
        Ok(BecomeSettings {
            enabled: args.escalate || config.flag("DEFAULT_BECOME"),
            user: typed(&args.become_user, "DEFAULT_BECOME_USER"),
            method: typed(&args.become_method, "DEFAULT_BECOME_METHOD"),
            password,
            exe: config.given_value("DEFAULT_BECOME_EXE"),
            flags: config.given_value("DEFAULT_BECOME_FLAGS"),
        })
    }

    /// Returns the number of hosts to work on in parallel: from the command line, or else from the
    /// settings, or else from the resources of the controller.
    pub(crate) fn forks(&self, typed: Option<usize>) -> usize {
        let configured = self.config.given_value("DEFAULT_FORKS");
        let configured = configured.and_then(|forks| forks.trim().parse().ok());
        typed
            .or(configured)
            .unwrap_or_else(resource_limits::forks)
            .max(1)
    }

    /// Expands a leading `~` in a path from the command line.
    pub(crate) fn path(&self, typed: &Path) -> PathBuf {
        match typed.strip_prefix("~") {
            Ok(rest) => self.home.join(rest),
            Err(_) => typed.to_owned(),
        }
    }

    /// Expands `~` and makes the path absolute. Run records need that, because a run may be resumed
    /// in another directory.
    pub(crate) fn absolute_path(&self, path: &Path) -> PathBuf {
        let path = self.path(path);
        std::path::absolute(&path).unwrap_or(path)
    }
}

/// Returns the width of standard output, or `None` if it is not a terminal or reports no width.
fn terminal_width(terminal: bool) -> Option<usize> {
    if !terminal {
        return None;
    }
    let columns = rustix::termios::tcgetwinsize(io::stdout()).ok()?.ws_col;
    (columns > 0).then_some(columns.into())
}
