//! Everything that kopsrun takes from its surroundings, read once.

use super::config::AnsibleConfig;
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
use crate::cli::vault_secrets::{self, VaultSecretArgs, WhenNoSecret};
use crate::language::inventory::{self, BrokenSourcePolicy, GroupVarsSource, Inventory};
use crate::language::python_modules::InstalledAnsible;
use crate::language::value::Value;
use crate::language::vault::VaultKeyring;
use crate::language::yaml::{DuplicateKeyPolicy, to_nice_yaml};
use crate::operations::engine::cluster_site::JobDirectory;
use crate::operations::engine::groups;
use crate::output::color::AnsiPainter;
use crate::output::report::ReportText;
use crate::output::result_text::escape_control;
use crate::output::table;
use crate::output::text::TextStyle;
use crate::runner::BecomeSettings;
use crate::secret::Secret;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use tokio_util::sync::CancellationToken;

/// The surroundings of one command.
pub(crate) struct CommandContext {
    pub environment: Arc<BTreeMap<String, String>>,
    /// What was typed after the verb, options that came before it included.
    pub typed: Vec<String>,
    /// kopsrun was called by the name of one of Ansible's programs.
    pub as_ansible: bool,
    /// ansible.cfg and ANSIBLE_* variables.
    pub config: AnsibleConfig,
    pub home: PathBuf,
    pub directory: PathBuf,
    pub format: OutputFormat,
    /// What machines get is written as YAML.
    pub yaml: bool,
    /// Results take one line a host.
    pub one_line: bool,
    /// Runs tell only what fails.
    pub quiet: bool,
    pub verbosity: u8,
    pub color: bool,
    /// Standard output is a terminal.
    pub terminal: bool,
    /// A person can answer questions.
    pub interactive: bool,
    /// Cancelled by Ctrl-C and SIGTERM.
    pub cancel: CancellationToken,
    pub(super) runtime: CommandRuntime,
    keyring: OnceLock<Arc<VaultKeyring>>,
    ansible: OnceLock<Arc<InstalledAnsible>>,
    /// Set by the command that runs playbooks.
    pub python_callbacks: OnceLock<super::python_callbacks::PythonCallbacks>,
    /// Asked for once, whoever needs it first.
    login_password: OnceLock<Option<Secret<String>>>,
    /// Only files are read: what settings name isn't run. For those who look at what others have written.
    pub only_reads: bool,
    /// Warnings that were shown: each is shown once.
    pub warned: Mutex<BTreeSet<String>>,
    /// `log_path`, once a command has opened it.
    pub(super) log: OnceLock<super::log_file::LogFile>,
}

impl CommandContext {
    pub(crate) fn new(
        output: &OutputArgs,
        typed: Vec<String>,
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
            typed,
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
            runtime: CommandRuntime::default(),
            keyring: OnceLock::new(),
            ansible: OnceLock::new(),
            python_callbacks: OnceLock::new(),
            login_password: OnceLock::new(),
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

    /// How runs are drawn; those of plays by the callback that settings name, which may not be there.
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

    /// Columns of standard output, one less than it has; those of Ansible where it is no terminal.
    pub(crate) fn columns(&self) -> usize {
        terminal_width(self.terminal)
            .map_or(0, |columns| columns - 1)
            .max(warnings::COLUMNS)
    }

    /// Where state is kept that outlives a command: records of runs, facts, backups.
    ///
    /// `$XDG_STATE_HOME/kopsrun`, or `~/.local/state/kopsrun`.
    pub(crate) fn state(&self) -> PathBuf {
        self.variable("XDG_STATE_HOME")
            .map_or_else(|| self.home.join(".local/state"), PathBuf::from)
            .join("kopsrun")
    }

    /// What encrypts and opens backup sets when no option says otherwise.
    pub(crate) fn backup_key(&self) -> KeyDirectory {
        KeyDirectory::in_state(&self.state())
    }

    /// The scheduled backups of this user.
    pub(crate) fn schedules(&self) -> JobDirectory {
        JobDirectory(self.state().join("schedules"))
    }

    /// The inventory that was named; without a name, that of the settings, else the first of the usual ones.
    pub(crate) fn inventory(&self, hosts: &HostArgs) -> Result<Arc<Inventory>, CliFailure> {
        self.read_inventory(hosts, &self.sources(hosts)?, BrokenSourcePolicy::Fails, &[])
    }

    /// The same as operations see it: with kubespray's derived groups, and with the variables of all hosts read, so that an operation
    /// doesn't stop halfway for a missing password.
    pub(crate) fn whole_inventory(&self, hosts: &HostArgs) -> Result<Arc<Inventory>, CliFailure> {
        let sources = self.sources(hosts)?;
        let inventory =
            self.read_inventory(hosts, &sources, BrokenSourcePolicy::Fails, groups::DERIVED)?;
        inventory.read_var_files()?;
        warnings::show_of_var_files(&inventory, self);
        Ok(inventory)
    }

    /// The same for commands that may work on this machine alone, as Ansible's do: without any inventory there is
    /// only the implicit localhost.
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
            // The code of ansible-playbook for sources that may not be broken.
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

    /// The setting `precedence`, without the words that Ansible doesn't know either.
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

    /// The ansible-core of the controller. The whole command shares its one process, which starts on first use.
    pub(crate) fn ansible(&self) -> &Arc<InstalledAnsible> {
        let describe = || Arc::new(super::installed_ansible::describe(self));
        self.ansible.get_or_init(describe)
    }

    /// Makes the plugins and collections beside playbooks known. As in Ansible, inventories can use them too.
    pub(crate) fn add_playbook_dirs(&self, playbooks: &[PathBuf]) {
        for playbook in playbooks {
            let playbook = self.directory.join(self.path(playbook));
            let dir = playbook.parent().unwrap_or(&self.directory);
            self.ansible().plugins.add_playbook_dir(dir);
        }
    }

    /// `hash_behaviour=merge`.
    pub(crate) fn merge_hashes(&self) -> bool {
        self.config.text("DEFAULT_HASH_BEHAVIOUR") == "merge"
    }

    /// The secrets of vaults; people are asked once.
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

    /// The secrets that were unlocked; none before that.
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
            .hint("create one for an existing cluster: kopsrun init")
            .hint("or specify one: -i inventory.yml (a file, a directory, or \"host1,host2,\"), or set KOPSRUN_INVENTORY"));
        }
        Ok(sources)
    }

    pub(crate) fn named_sources(&self, hosts: &HostArgs) -> Vec<PathBuf> {
        const USUAL: [&str; 5] = [
            "inventory.yml",
            "inventory.yaml",
            "inventory.ini",
            "inventory/hosts.yml",
            "inventory",
        ];
        if !hosts.inventory.is_empty() {
            let typed = hosts.inventory.iter();
            return typed.map(|path| self.path(path)).collect();
        }
        if let Some(text) = self.config.given_value("DEFAULT_HOST_LIST") {
            // A list of hosts (`h1,h2,`) isn't a list of paths.
            let list = text.contains(',')
                && !text
                    .split(',')
                    .any(|path| self.directory.join(path.trim()).exists());
            return if list {
                vec![PathBuf::from(text)]
            } else {
                self.config.paths("DEFAULT_HOST_LIST")
            };
        }
        let system = PathBuf::from(inventory::SYSTEM_INVENTORY);
        if self.as_ansible {
            // Also if it is missing: `group_vars/` beside it still count.
            return vec![system];
        }
        let usual = USUAL.iter().map(PathBuf::from);
        let found = usual.chain([system]).find(|path| path.exists());
        found.into_iter().collect()
    }

    /// Writes text to standard output. A reader that went away is no error.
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

    /// The same for a report, in colour where that is wanted.
    pub(crate) fn print_report(&self, report: &ReportText) -> Result<(), CliFailure> {
        self.print(&report.paint(AnsiPainter { on: self.color }))
    }

    /// What a line of JSON begins with, so that a stream of them is YAML too where that is wanted.
    pub(crate) fn line_begin(&self) -> &'static str {
        if self.yaml { "--- " } else { "" }
    }

    /// Writes a document for machines, over several lines.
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

    /// The login password, from a file or a person.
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

    /// How users are changed on hosts. Passwords are asked for, that of the login first, as Ansible does.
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
                login.filter(|_| typed.expose().is_empty()).or(Some(typed))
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

    /// How many hosts work at the same time: as typed, as settings say, else what this machine can do.
    pub(crate) fn forks(&self, typed: Option<usize>) -> usize {
        let configured = self.config.given_value("DEFAULT_FORKS");
        let configured = configured.and_then(|forks| forks.trim().parse().ok());
        typed
            .or(configured)
            .unwrap_or_else(resource_limits::forks)
            .max(1)
    }

    /// A path as it was typed, with `~` resolved.
    pub(crate) fn path(&self, typed: &Path) -> PathBuf {
        match typed.strip_prefix("~") {
            Ok(rest) => self.home.join(rest),
            Err(_) => typed.to_owned(),
        }
    }

    /// The same for a run record: it may be resumed in another directory.
    pub(crate) fn absolute_path(&self, path: &Path) -> PathBuf {
        let path = self.path(path);
        std::path::absolute(&path).unwrap_or(path)
    }
}

/// Columns of standard output, where it is a terminal that knows them.
fn terminal_width(terminal: bool) -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok();
    let columns = size.filter(|_| terminal)?.ws_col;
    (columns > 0).then_some(columns.into())
}
