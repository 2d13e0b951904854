//! Builds the inputs of an operation from its arguments, the inventory and the environment.

use super::backup_stores;
use super::block_on;
use super::child_options::{ChildOptions, OptionWords};
use super::connection_pool;
use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::playbook_request;
use super::run_record;
use super::shared_args::{BecomeArgs, ConnectionArgs, HostArgs, RecordArgs};
use super::stderr_progress::StderrProgress;
use super::team_keys::TeamKeys;
use super::warnings;
use crate::backup::store::SftpLogin;
use crate::backup::{DecryptionKeys, IdentityFile, SetDirectory, encryption};
use crate::cli::inventory_scope::InventoryHostVars;
use crate::connection::{ConnectionPool, ConnectionTarget};
use crate::facts::inventory_names;
use crate::journal::{RecordedRun, RunMeta};
use crate::language::inventory::{Inventory, InventoryVars};
use crate::language::template::{Templar, TemplateSettings};
use crate::language::value::Value;
use crate::operations::OperationRequest;
use crate::runner::{BecomeSettings, PlaySource, PlaybookRequest, SshTransport};
use crate::secret::Secret;
use crate::step_engine::cluster_site::{
    ClusterSite, ConfirmPlan, InventoryLookups, MakeLookups, NoConfirmation,
};
use crate::step_engine::host_variables::HostVariables;
use crate::step_engine::playbook_path::{self, StepFiles};
use crate::step_engine::shared_host_keys::SharedHostKeys;
use crate::step_engine::{OperationError, RunContext, RunMode, cluster_facts, groups};
use clap::Args;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

/// What every operation takes.
#[derive(Debug, Clone, Args)]
pub(crate) struct OperationArgs {
    #[command(flatten)]
    pub hosts: HostArgs,
    #[command(flatten)]
    pub escalation: BecomeArgs,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub records: RecordArgs,
    /// Use your edited playbooks and roles from this directory
    ///
    /// `kopsrun util eject DIR` writes them. A file that is missing there is the built-in one. The default is the inventory variable kopsrun_steps.
    #[arg(help_heading = "Step files", long, value_name = "DIR")]
    pub steps: Option<PathBuf>,
    /// Directory for backup sets on the controller
    #[arg(
        help_heading = "Backup sets",
        long = "backups-dir",
        value_name = "DIR",
        env = "KOPSRUN_BACKUPS"
    )]
    pub backups_dir: Option<PathBuf>,
    /// Backup store: a directory, sftp://HOST/PATH or s3://BUCKET/PREFIX
    ///
    /// A store keeps copies of backup sets. Can be repeated. The default is the inventory variable kopsrun_stores.
    #[arg(help_heading = "Backup sets", long = "store", value_name = "STORE")]
    pub stores: Vec<String>,
    /// Use this kubeconfig instead of SSH to a control-plane node
    #[arg(
        help_heading = "Connection",
        long,
        value_name = "FILE",
        env = "KOPSRUN_KUBECONFIG"
    )]
    pub kubeconfig: Option<PathBuf>,
    /// age identity file to decrypt and sign backup sets (can be repeated)
    #[arg(help_heading = "Backup sets", long = "identity", value_name = "FILE", value_parser = super::values::KeyFileParser)]
    pub identities: Vec<PathBuf>,
    /// Read the backup passphrase from the first line of this file
    #[arg(
        help_heading = "Backup sets",
        long = "passphrase-file",
        value_name = "FILE",
        env = "KOPSRUN_BACKUP_PASSPHRASE_FILE"
    )]
    pub passphrase_file: Option<PathBuf>,
    /// Refuse if the steps differ from the plan of this run (for `kopsrun serve`)
    #[arg(long = "shown-plan", value_name = "RUN", hide = true)]
    pub shown_plan: Option<String>,
}

impl OperationArgs {
    /// Returns the options of a command that has none for backup sets and step files.
    pub(crate) fn for_play(
        hosts: &HostArgs,
        escalation: &BecomeArgs,
        connection: &ConnectionArgs,
        records: &RecordArgs,
    ) -> Self {
        Self {
            hosts: hosts.clone(),
            escalation: escalation.clone(),
            connection: connection.clone(),
            records: records.clone(),
            steps: None,
            backups_dir: None,
            stores: Vec::new(),
            kubeconfig: None,
            identities: Vec::new(),
            passphrase_file: None,
            shown_plan: None,
        }
    }

    pub(crate) fn backups(&self, context: &CommandContext) -> SetDirectory {
        let mut directory = SetDirectory::in_state(&context.state());
        // `backup_keys` reports a file that can't be read.
        let files = self.identities.iter().filter_map(|file| {
            Some(IdentityFile {
                text: context.read_secret_file(file).ok()?,
                path: context.path(file),
            })
        });
        directory.signer.given_identities = files.collect();
        match &self.backups_dir {
            Some(dir) => directory.at(context.path(dir)),
            None => directory,
        }
    }

    /// Returns these options for another kopsrun process, with absolute paths.
    ///
    /// # Errors
    /// Fails if an option prompts for a password, because that process has no terminal.
    pub(crate) fn for_child(&self, context: &CommandContext) -> Result<ChildOptions, CliFailure> {
        // Don't use `..` here or in the functions called below: the compiler then forces a decision
        // on whether to pass each new option to the child. Hints repeat it too, unless
        // `hint_options` excludes it.
        let Self {
            hosts,
            escalation,
            connection,
            // The child gets the directory of run records through its environment.
            records: _,
            steps,
            backups_dir,
            stores,
            kubeconfig,
            identities,
            passphrase_file,
            shown_plan: _,
        } = self;

        let mut own = OptionWords::new(context);
        own.add_paths("--backups-dir", backups_dir);
        own.add_paths("--passphrase-file", passphrase_file);
        own.add_paths("--kubeconfig", kubeconfig);
        own.add_paths("--steps", steps);
        own.add_paths("--identity", identities);
        own.add_values("--store", stores);

        let mut login = OptionWords::new(context);
        login.add_hosts(hosts)?;
        login.add_connection(connection)?;
        login.add_escalation(escalation)?;
        Ok(ChildOptions {
            words: [login.words, own.words].concat(),
        })
    }

    /// Returns the keys that can decrypt backup sets.
    pub(crate) fn backup_keys(
        &self,
        context: &CommandContext,
    ) -> Result<DecryptionKeys, CliFailure> {
        let mut keys = DecryptionKeys::of_controller(context.backup_key());
        for file in &self.identities {
            let text = secret_file(file, context)?;
            let found =
                encryption::identities(text.expose()).map_err(|why| file_failure(file, &why))?;
            keys.identities.extend(found);
        }

        if let Some(file) = &self.passphrase_file {
            let text = secret_file(file, context)?;
            let line = text.expose().lines().next().unwrap_or_default();
            if line.is_empty() {
                return Err(file_failure(file, "its first line is empty"));
            }
            keys.passphrase = Some(Secret::new(line.to_owned()));
        }
        Ok(keys)
    }

    /// Runs an operation, with a run record from which `kopsrun resume` can continue. Returns the
    /// exit code.
    pub(crate) fn execute(
        &self,
        request: impl Into<OperationRequest>,
        mode: RunMode,
        site: &ClusterSite,
        context: &CommandContext,
    ) -> Result<u8, CliFailure> {
        let request: &OperationRequest = &request.into();
        if request.can_wait() {
            inventory_names::check_variable_names(site)?;
        }

        let sources = match site.recording {
            Some(_) => Vec::new(),
            None => context.sources(&self.hosts)?,
        };
        let mut meta = RunMeta::new(
            request.command(),
            &context.command_line,
            run_record::absolute(&sources),
        );
        meta.user = run_record::user(context);
        meta.steps = playbook_path::find_directory(site)?;
        meta.options = request.to_record(mode);

        let observer = match site.recording {
            Some(_) => run_record::observe_without_record(&meta, context)?,
            None => run_record::observer(&meta, context)?,
        };
        let run = RecordedRun::create(&site.runs, meta, Some(observer))?;
        run_request(request, mode, site, run, context)
    }

    /// Builds everything that an operation needs from the arguments and the inventory.
    pub(crate) fn site(&self, context: &CommandContext) -> Result<ClusterSite, CliFailure> {
        // Huge pages speed up a play by 4%. An operation mostly waits, and would need 30 MB more.
        host::avoid_huge_pages();

        let inventory = context.whole_inventory(&self.hosts)?;
        for path in inventory.list_unused_group_vars() {
            let text = format!(
                "{} is ignored: the inventory has no group of that name",
                path.display()
            );
            warnings::show(&text, context);
        }

        let site = self.site_of(inventory, self.cluster(context)?, context)?;
        warn_of_unchecked_host_keys(&site, context);
        for variable in inventory_names::list_unread_variables(&site) {
            warnings::show(&variable.to_string(), context);
        }
        Ok(site)
    }

    /// Builds the site like [`Self::site`], but refuses an inventory without hosts. This is for
    /// commands that would otherwise report success, or create a key, without a single host.
    pub(crate) fn site_with_hosts(
        &self,
        context: &CommandContext,
    ) -> Result<ClusterSite, CliFailure> {
        let site = self.site(context)?;
        if site.inventory.hosts().is_empty() {
            return Err(
                CliFailure::new(ExitKind::Input, "the inventory has no hosts")
                    .hint("name its file: -i FILE"),
            );
        }
        Ok(site)
    }

    /// Builds the site for work that needs no host. The inventory is empty if there is none.
    pub(crate) fn site_or_none(&self, context: &CommandContext) -> Result<ClusterSite, CliFailure> {
        if !context.named_sources(&self.hosts).is_empty() {
            return self.site(context);
        }
        let cluster = "kubernetes".to_owned();
        self.site_of(Arc::new(Inventory::default()), cluster, context)
    }

    pub(crate) fn site_of(
        &self,
        inventory: Arc<Inventory>,
        cluster: String,
        context: &CommandContext,
    ) -> Result<ClusterSite, CliFailure> {
        let pool = connection_pool::pool(&self.connection, context)?;
        let mut request = self.request(&inventory, &cluster, context)?;
        let variables = RenderedVariables::new(&request);
        let declared = match variables.of_all(backup_stores::VARIABLE) {
            Err(_) if !self.stores.is_empty() => Vec::new(),
            declared => backup_stores::names(declared?),
        };
        let all_stores = [&declared[..], &self.stores].concat();
        let inventory = backup_stores::hide_store_hosts(&inventory, &all_stores);
        request.inventory = Arc::clone(&inventory);

        let make_lookups = variables.lookup_maker(
            &pool,
            self.connection.user.clone(),
            request.escalate.clone(),
        );
        let lookups = make_lookups(&inventory);

        let reach = |login: &SftpLogin| {
            // The variables of `all` are for the inventory's hosts: they may have the nodes' password.
            if !inventory.has_host(&login.host) {
                return backup_stores::link_outside_host(login, &pool);
            }
            let in_url = |name: &str| backup_stores::find_login_variable(login, name);
            Ok(pool.lazy_link(
                &variables
                    .of_host(&login.host)?
                    .resolve_target(&pool, &in_url)?,
            ))
        };
        let stores = if self.stores.is_empty() {
            &declared
        } else {
            &self.stores
        };
        let stores = backup_stores::open(stores, &reach, context)?;

        let team = TeamKeys::read(&inventory, &|name| variables.of_all(name))?;
        let mut backups = self.backups(context);
        backups.signer.listed = team.signers;

        let site = ClusterSite {
            target: lookups.target,
            variables: HostVariables::new(lookups.render),
            escalate: lookups.escalate,
            make_lookups,
            connect: Arc::new(SshTransport::new(pool.clone())),
            request,
            steps: StepFiles::new(self.steps.as_deref().map(|dir| context.path(dir))),
            runs: run_record::root(&self.records, context),
            locks: context.state().join("locks"),
            backups,
            schedules: context.schedules().0,
            default_inventories: context.job_inventories(),
            stores,
            kubeconfig: self.kubeconfig.as_deref().map(|file| context.path(file)),
            backup_keys: self.backup_keys(context)?,
            recipients: team.recipients,
            host_keys: SharedHostKeys::new(&context.state(), &cluster, Arc::new(StderrProgress)),
            cluster,
            hint_completer: context.hint_completer.clone(),
            shown_plan: self.shown_plan.clone(),
            consent: if context.interactive {
                Arc::new(TerminalConfirm)
            } else {
                Arc::new(NoConfirmation)
            },
            model_caches: Arc::default(),
            on_change: None,
            pending: Default::default(),
            down: Default::default(),
            is_for_report: false,
            recording: None,
            etcd_cluster: kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind::Main,
            inventory,
            pool,
        };

        site.check_addresses().map_err(|why| CliFailure {
            kind: ExitKind::Input,
            ..why.into()
        })?;
        Ok(site)
    }

    /// Builds the request from which those of kubespray, hooks and step files are made.
    fn request(
        &self,
        inventory: &Arc<Inventory>,
        cluster: &str,
        context: &CommandContext,
    ) -> Result<PlaybookRequest, CliFailure> {
        let mut request = playbook_request::build_runnable(
            PlaySource::Playbooks(Vec::new()),
            Arc::clone(inventory),
            &self.connection,
            &self.escalation,
            context,
        )?;
        request.facts.cache = Some(cluster_facts::directory(&context.state(), cluster));
        Ok(request)
    }

    /// Returns a key made of the inventory's paths. It identifies the cluster if its hosts can't.
    pub(crate) fn cluster(&self, context: &CommandContext) -> Result<String, CliFailure> {
        Ok(crate::facts::cluster_identity::inventory_key(
            &context.sources(&self.hosts)?,
        ))
    }
}

/// Warns if SSH host keys are not checked. kubespray's own ansible.cfg turns the check off, and
/// operations send the cluster's keys to the hosts.
fn warn_of_unchecked_host_keys(site: &ClusterSite, context: &CommandContext) {
    let is_unchecked = |host: &String| {
        (site.target)(host).is_ok_and(|target| target.connection.accepts_any_host_key())
    };
    if !groups::servers(site).iter().any(is_unchecked) {
        return;
    }

    let advice = match &context.config.file {
        _ if context.config.flag("HOST_KEY_CHECKING") => {
            "remove StrictHostKeyChecking from the SSH options".to_owned()
        }
        Some(file) => format!(
            "turn host_key_checking on, or run kopsrun where {} does not apply",
            file.display()
        ),
        None => "unset ANSIBLE_HOST_KEY_CHECKING".to_owned(),
    };
    let text = format!(
        "SSH host keys are not checked, so another machine can pose as a node. To check them, {advice}"
    );
    warnings::show(&text, context);
}

/// Runs an operation with a run record that is already open. Returns the exit code.
pub(crate) fn run_request(
    request: &OperationRequest,
    mode: RunMode,
    site: &ClusterSite,
    run: RecordedRun,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    super::span_log::start(context);
    let cx = RunContext::new(site.clone(), Arc::new(run), mode, context.cancel.clone());
    block_on(context, async {
        let report = request.run(&cx).await;
        Ok(report.map_err(run_record::unwritable)?.exit_code)
    })
}

fn secret_file(typed: &Path, context: &CommandContext) -> Result<Secret<String>, CliFailure> {
    let text = context.read_secret_file(typed);
    text.map_err(|error| file_failure(&context.path(typed), &error.to_string()))
}

pub(crate) fn file_failure(path: &Path, why: &str) -> CliFailure {
    CliFailure::new(ExitKind::Input, format!("{}: {why}", path.display()))
}

/// The variables of the inventory, rendered on demand.
struct RenderedVariables {
    inventory: Arc<Inventory>,
    /// The value of `--connection`: the connection type for hosts that set none in the inventory.
    connection: Option<String>,
    settings: Arc<TemplateSettings>,
}

impl RenderedVariables {
    /// Renders as step files do, so that both see the same values.
    fn new(request: &PlaybookRequest) -> Self {
        let mut request = request.clone().with_default_settings();
        // An undo reads variables too, after the operator has stopped the run.
        request.cancel = CancellationToken::new();
        Self {
            settings: request.template_settings(),
            inventory: request.inventory,
            connection: request.connection,
        }
    }

    /// Returns a function that builds the lookups for any inventory, with these same settings.
    fn lookup_maker(
        &self,
        pool: &ConnectionPool,
        user: Option<String>,
        escalation: BecomeSettings,
    ) -> Arc<MakeLookups> {
        let connection = self.connection.clone();
        let settings = Arc::clone(&self.settings);
        let pool = pool.clone();

        Arc::new(move |inventory| {
            let variables = Arc::new(Self {
                inventory: Arc::clone(inventory),
                connection: connection.clone(),
                settings: Arc::clone(&settings),
            });
            let of_target = Arc::clone(&variables);
            let of_become = Arc::clone(&variables);
            let become_pool = pool.clone();
            let pool = pool.clone();
            let user = user.clone();
            let escalation = escalation.clone();

            InventoryLookups {
                target: Arc::new(move |host| {
                    of_target.of_host(host)?.resolve_target(&pool, &|_| None)
                }),
                render: Arc::new(move |host, name| {
                    let value = variables.of_host(host)?.value(name)?;
                    Ok(value.map(|value| value.to_json()))
                }),
                escalate: Arc::new(move |host| {
                    let own = of_become.of_host(host)?;
                    let target = own.resolve_target(&become_pool, &|_| None)?;
                    let user = target.configured_user.or_else(|| user.clone());
                    own.escalation(user.as_deref(), &escalation)
                }),
            }
        })
    }

    /// Merges the variables of `host`, which takes much longer than to look one up.
    fn of_host<'a>(&'a self, host: &'a str) -> Result<RenderedHost<'a>, OperationError> {
        let vars = self.inventory.vars(host).map_err(|fault| {
            OperationError::new(format!(
                "{host}: its variables can't be read: {}",
                fault.message
            ))
            .hint(FIX_INVENTORY)
        })?;
        Ok(RenderedHost {
            name: host,
            templar: self.make_templar(vars),
            connection: self.connection.as_deref(),
        })
    }

    /// Renders a variable of the group `all`. Returns `None` if it is not defined.
    fn of_all(&self, name: &str) -> Result<Option<Value>, CliFailure> {
        self.make_templar(self.inventory.group_vars("all")?)
            .variable(name)
            .map_err(|why| {
                let message = format!("the variable {name} can't be rendered: {why}");
                CliFailure::new(ExitKind::Input, message)
            })
    }

    fn make_templar(&self, vars: InventoryVars) -> Templar {
        let scope = InventoryHostVars {
            inventory: Arc::clone(&self.inventory),
            settings: Arc::clone(&self.settings),
            depth: 0,
        };
        scope.templar(vars)
    }
}

const FIX_INVENTORY: &str =
    "fix it in the inventory (this command can't use facts or playbook variables)";

/// The variables of one host, rendered on demand.
struct RenderedHost<'a> {
    name: &'a str,
    templar: Templar,
    connection: Option<&'a str>,
}

impl RenderedHost<'_> {
    /// Returns the connection target. The variables that `preferred` returns come first. A variable
    /// that can't be rendered is an error: without it, the connection could bypass a bastion and
    /// reach another machine.
    fn resolve_target(
        &self,
        pool: &ConnectionPool,
        preferred: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ConnectionTarget, OperationError> {
        let failure = OnceLock::new();
        let variable = |name: &str| {
            let text = preferred(name).map_or_else(|| self.text(name), |text| Ok(Some(text)));
            text.map_err(|why| failure.set(why)).ok()?
        };
        let target = ConnectionTarget::resolve(self.name, &variable, pool.settings());
        failure.into_inner().map_or(Ok(()), Err)?;
        Ok(target?)
    }

    /// Returns the privilege escalation to root. Returns `None` if the login user is
    /// root, or if neither a login user nor escalation is configured.
    fn escalation(
        &self,
        user: Option<&str>,
        typed: &BecomeSettings,
    ) -> Result<Option<host::BecomeUser>, OperationError> {
        let login = match self.text("ansible_user")? {
            None => self.text("ansible_ssh_user")?,
            named => named,
        };
        let login = login.as_deref().or(user);
        if login == Some("root") {
            return Ok(None);
        }

        let wanted = self.value("ansible_become")?;
        let wanted = wanted.is_some_and(|value| BecomeSettings::is_enabled_by(&value));
        if !typed.enabled && !wanted && login.is_none() {
            return Ok(None);
        }

        let variable = |name: &str| {
            let is_set = |value: &Value| !matches!(value, Value::None) && !Templar::is_omit(value);
            let value = self.value(name)?.filter(is_set);
            Ok::<_, OperationError>(value.map(|value| value.to_text()))
        };
        Ok(Some(host::BecomeUser {
            user: "root".to_owned(),
            ..typed.resolve_user(variable, |_| Ok(None))?
        }))
    }

    fn text(&self, name: &str) -> Result<Option<String>, OperationError> {
        Ok(match self.value(name)? {
            None if name == "ansible_connection" => self.connection.map(str::to_owned),
            value => value.map(|value| value.to_text()),
        })
    }

    fn value(&self, name: &str) -> Result<Option<Value>, OperationError> {
        self.templar.variable(name).map_err(|why| {
            let host = self.name;
            OperationError::new(format!(
                "{host}: the variable {name} can't be rendered: {why}"
            ))
            .hint(FIX_INVENTORY)
        })
    }
}

/// Asks for the confirmation of a plan on the terminal.
struct TerminalConfirm;

impl ConfirmPlan for TerminalConfirm {
    fn confirm(&self, question: &str, details: &[String]) -> bool {
        if super::live_output::shows_plan() {
            return super::prompt::confirm(question);
        }
        let _pause = super::live_output::pause();
        let details: String = details.iter().map(|line| format!("  {line}\n")).collect();
        super::prompt::confirm(&format!("{details}{question}"))
    }
}

impl From<OperationError> for CliFailure {
    fn from(failure: OperationError) -> Self {
        failure.hints.into_iter().fold(
            CliFailure::new(ExitKind::Refused, failure.message),
            CliFailure::hint,
        )
    }
}
