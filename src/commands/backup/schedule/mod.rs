//! `kopsrun backup schedule`: runs backups on a schedule.

mod install;
mod job;
mod job_key;

pub(super) use job_key::name_key;

use super::create::BackupJobArgs;
use crate::backup::store::BackupStore;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::values::parse_interval;
use crate::connection::ConnectionMethod;
use crate::output::table::TextTable;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::{quote_value, suggest_command, suggest_options};
use crate::tools::backup::schedule::JobDirectory;
use crate::tools::backup::schedule::{
    self, CalendarTiming, JobAccount, PodOptions, ScheduledJob, SystemdUnit, UNITS, cronjob,
    crontab, unit_names,
};
use clap::{Args, Subcommand, ValueEnum};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Schedule backups with systemd timers on the controller
#[derive(Debug, Args)]
pub(crate) struct ScheduleArgs {
    #[command(subcommand)]
    verb: ScheduleCommand,
}

#[derive(Debug, Subcommand)]
enum ScheduleCommand {
    Add(Box<AddScheduleArgs>),
    #[command(after_help = "Examples:\n  kopsrun backup schedule list")]
    List(ListSchedulesArgs),
    Run(RunScheduleArgs),
    Remove(RemoveScheduleArgs),
}

const EXAMPLES: &str = "\
Examples:
  kopsrun backup schedule add etcd-backup --every 6h -i inventory.yml --drill --keep last=4,daily=14 --metrics /var/lib/prometheus/node-exporter/kopsrun.prom
  kopsrun backup schedule add nightly --cron '30 3 * * *' -i inventory.yml
  kopsrun backup schedule add nightly --every 1d -i inventory.yml --print cron
  kopsrun backup schedule add nightly --every 1d -i inventory.yml --print kubernetes --image registry.example.org/kopsrun:1

Installs a hardened systemd service and a timer with a random delay. The job
runs as you, with your keys; sudo is used only to install it. It is run once
first, and installed only if that works.

A job never runs twice at the same time. A run that was missed while the
controller was powered off is started later.

After each run, curl requests the URL of --ping or of --ping-failure. For
Prometheus, use --metrics with docs/monitoring/backup-alerts.yml.";

/// Install a systemd timer that creates backup sets
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
struct AddScheduleArgs {
    /// Job name: letters, digits and dashes
    name: String,
    /// Interval, such as 15m, 6h, 1d or 1w
    #[arg(long, value_name = "TIME", required_unless_present = "cron", value_parser = parse_interval)]
    every: Option<std::time::Duration>,
    /// Schedule in crontab format, such as '30 3 * * 1-5'
    #[arg(long, value_name = "FIELDS", conflicts_with = "every")]
    cron: Option<String>,
    #[command(flatten)]
    job: BackupJobArgs,
    /// Write metrics to this file, for node_exporter's textfile collector
    #[arg(long, value_name = "FILE")]
    metrics: Option<PathBuf>,
    /// Request this URL after each successful run
    #[arg(long, value_name = "URL")]
    ping: Option<String>,
    /// Request this URL after each failed run
    #[arg(long, value_name = "URL")]
    ping_failure: Option<String>,
    /// Save the job, and print what starts it instead of installing a timer
    ///
    /// That is systemd units, a crontab line or a Kubernetes CronJob.
    #[arg(long, value_enum, value_name = "WHAT")]
    print: Option<PrintFormat>,
    /// With --print kubernetes: the container image that has kopsrun
    #[arg(
        long,
        hide_short_help = true,
        value_name = "IMAGE",
        required_if_eq("print", "kubernetes")
    )]
    image: Option<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum PrintFormat {
    Systemd,
    Cron,
    Kubernetes,
}

/// List the jobs and their last results
#[derive(Debug, Args)]
struct ListSchedulesArgs {
    #[command(flatten)]
    cluster: JobFilterArgs,
}

/// People type `-i` after every command. A job has its own inventory, so here the option selects.
#[derive(Debug, Args)]
struct JobFilterArgs {
    /// Only jobs of this inventory
    #[arg(short, long, value_name = "PATH")]
    inventory: Vec<PathBuf>,
}

impl JobFilterArgs {
    /// Returns whether the job is one of those selected, or `None` if its inventory is unknown.
    fn selects(&self, job: &ScheduledJob, context: &CommandContext) -> Option<bool> {
        if self.inventory.is_empty() {
            return Some(true);
        }
        let paths = self.inventory.iter();
        let paths: Vec<PathBuf> = paths.map(|path| context.path(path)).collect();
        job.is_for_inventory(&paths, &*context.job_inventories())
    }

    fn check(&self, job: &ScheduledJob, context: &CommandContext) -> Result<(), CliFailure> {
        let name = &job.name;
        let message = match self.selects(job, context) {
            Some(true) => return Ok(()),
            Some(false) => format!("the job {name} is for another inventory"),
            None => {
                let directory = job.directory.display();
                let why = format!(
                    "the job {name} may be another cluster's: it finds no inventory in {directory}"
                );
                return Err(CliFailure::new(ExitKind::Input, why)
                    .hint("if you mean this job, leave out -i"));
            }
        };
        Err(
            CliFailure::new(ExitKind::Input, message).hint(suggest_command(
                "list the jobs",
                "kopsrun backup schedule list",
            )),
        )
    }
}

/// Run a job now, as its timer does
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun backup schedule run etcd-backup")]
struct RunScheduleArgs {
    name: String,
    /// Wait for a random time first, as the systemd timer does
    #[arg(long, hide = true)]
    spread: bool,
    /// Run the job that `backup schedule add` is trying
    #[arg(long, hide = true)]
    trial: bool,
    #[command(flatten)]
    cluster: JobFilterArgs,
}

/// Remove a job and its units, but keep its backup sets
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun backup schedule remove etcd-backup")]
struct RemoveScheduleArgs {
    name: String,
    #[command(flatten)]
    cluster: JobFilterArgs,
}

pub(super) fn run(args: &ScheduleArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let has_own_jobs = context
        .schedules()
        .list_names()
        .is_ok_and(|jobs| !jobs.is_empty());
    if matches!(args.verb, ScheduleCommand::Add(_)) || !has_own_jobs {
        install::leave_sudo(context)?;
    }
    match &args.verb {
        ScheduleCommand::Add(args) => add(args, context),
        ScheduleCommand::List(args) => list(args, context),
        ScheduleCommand::Run(args) => job::run(args, context),
        ScheduleCommand::Remove(args) => remove(args, context),
    }
}

/// Refuses options that no job can have, or that don't work on this controller.
fn check_add_args(args: &AddScheduleArgs) -> Result<(), CliFailure> {
    if !JobDirectory::valid(&args.name) {
        return Err(CliFailure::new(
            ExitKind::Input,
            format!("'{}' is not a valid job name", args.name),
        )
        .hint("use only letters, digits and dashes"));
    }

    if args.print.is_none() && !host::platform::IS_LINUX {
        return Err(
            CliFailure::new(ExitKind::Input, "systemd timers need a Linux controller")
                .hint(suggest_options("for a crontab line, add", "--print cron")),
        );
    }

    if let Some(host) = args.operation.connection.accept_new_host_key.first() {
        return Err(
            CliFailure::new(ExitKind::Input, "a job can't accept new host keys").hint(
                suggest_command(
                    "accept the key once, before you add the job",
                    "kopsrun status --accept-new-host-key",
                )
                .value(&host),
            ),
        );
    }

    if args.print == Some(PrintFormat::Kubernetes) && args.operation.hosts.inventory.is_empty() {
        return Err(CliFailure::new(
            ExitKind::Input,
            "a CronJob needs its inventory in its Secret",
        )
        .hint("name the inventory: -i FILE"));
    }
    Ok(())
}

/// Refuses a job that conflicts with an existing job or its units. If the job is to be installed,
/// also checks that systemd can be used.
fn check_job_conflicts(
    args: &AddScheduleArgs,
    job: &ScheduledJob,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let existing = context.schedules().list().map_err(CliFailure::internal)?;
    job.check_conflicts(&existing, &*context.job_inventories())?;

    let [service, timer, _] = unit_names(&job.name);
    let has_timer = install::unit_path(&timer).exists();
    if args.print.is_some() && has_timer && context.schedules().read(&job.name).is_ok() {
        let why = format!(
            "--print saves the job, and that would change what the timer of {} runs",
            job.name
        );
        return Err(CliFailure::new(ExitKind::Input, why).hint(
            suggest_command(
                "choose another name, or remove that job first",
                "kopsrun backup schedule remove",
            )
            .value(&job.name),
        ));
    }

    if args.print.is_none() {
        install::require_systemd(context)?;
        let service = install::unit_path(&service);
        if service.exists() && context.schedules().read(&job.name).is_err() {
            let why = format!("another user has a job {}: {}", job.name, service.display());
            return Err(CliFailure::new(ExitKind::Input, why).hint("choose another name"));
        }
    }
    Ok(())
}

fn add(args: &AddScheduleArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    check_add_args(args)?;
    let mut job = describe(args, context)?;

    // Report a fault in the inventory or a key now, not in an unattended run.
    let site = args.operation.site_with_hosts(context)?;
    crate::facts::inventory_names::check_variable_names(&site)?;
    let stores = site.stores.clone();
    check_self_contained(&stores, context)?;
    check_job_conflicts(args, &job, context)?;

    if let Some(file) = &job.metrics {
        crate::cli::output_file::keep_other_content(file, b"kopsrun_", context)?;
    }
    job.key = job_key::settle_key(args, &site, context)?;

    let program = std::env::current_exe().map_err(CliFailure::internal)?;
    let writable = writable(args, &stores, context);
    let id = rustix::process::geteuid().as_raw();
    let account = JobAccount {
        user: &host::users::user_by_id(id).map_or_else(|| id.to_string(), |user| user.name),
        home: &state_directory(context)?,
        state_home: context.variable("XDG_STATE_HOME"),
        is_on_cluster_host: site.inventory.hosts().iter().any(|host| {
            (site.target)(host)
                .is_ok_and(|target| matches!(target.connection, ConnectionMethod::Local))
        }),
    };
    let units = schedule::units(&job, &program, &account, &writable);

    match args.print {
        Some(PrintFormat::Kubernetes) => print_cronjob(args, &job, &site, context)?,
        Some(PrintFormat::Cron) => context.print(&crontab(&job, &program))?,
        Some(PrintFormat::Systemd) => {
            let [service, timer, _] = &units;
            for unit in [service, timer] {
                context.print(&format!("# {UNITS}/{}\n{}\n", unit.name, unit.text))?;
            }
        }
        None => {
            // Don't create a store's directory: it may be on a disk that isn't mounted now.
            let own = |path: &&PathBuf| !stores.iter().any(|store| store.directory() == Some(path));
            for path in writable.iter().filter(own) {
                prepare_directory(path, account.user)?;
            }
            return try_and_install(&job, &units, account.user, context);
        }
    }

    context
        .schedules()
        .write(&job)
        .map_err(CliFailure::internal)?;
    Ok(0)
}

/// Prints the job as a Kubernetes CronJob, with the keys and other files that its pod needs.
fn print_cronjob(
    args: &AddScheduleArgs,
    job: &ScheduledJob,
    site: &ClusterSite,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let mut files = implicit_files(context);
    // Without the backup key, the pod would create its own, on a volume in the cluster.
    files.extend(job.key.as_ref().and(context.backup_key().active_file()));
    // Without the signing key, the pod would create one that nobody trusts.
    let signing = site.backups.signer.key_file();
    files.push(signing.map_err(crate::step_engine::OperationError::from)?);
    // The drill opens the set with the controller's copy of one of the inventory's keys.
    if job.drill.is_some() && !site.recipients.is_empty() {
        files.extend(Some(context.backup_key().identity_file()).filter(|file| file.exists()));
    }
    files.sort();
    files.dedup();

    let pod = PodOptions {
        image: args.image.as_deref().unwrap_or_default(),
        home: &state_directory(context)?,
        files: &files,
        state: &context.state(),
    };
    let manifest = cronjob(job, &pod);
    context.print(&manifest.map_err(|why| CliFailure::new(ExitKind::Input, why))?)
}

/// Runs the job once, and installs it if that succeeds. The trial run has its own unit and files,
/// so an earlier job of the same name is unchanged if the trial fails or this command is killed.
fn try_and_install(
    job: &ScheduledJob,
    [service, timer, trial]: &[SystemdUnit; 3],
    user: &str,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let jobs = context.schedules();
    let name = &job.name;
    let trials = jobs.trials();
    let earlier_history = jobs.history(name);
    let save = |into: &JobDirectory, job, history| {
        let saved = into.write(job).and_then(|()| into.remember(name, history));
        saved.map_err(CliFailure::internal)
    };

    // The trial run continues if this command is killed, so it must not remove sets, raise an
    // alarm, or write the installed job's metrics.
    let mut harmless = job.clone();
    if let Some(words) = &mut harmless.prune {
        words.push("--plan".to_owned());
    }
    harmless.ping_failure = None;
    harmless.metrics = job
        .metrics
        .as_ref()
        .map(|file| file.with_added_extension("trial"));
    save(&trials, &harmless, &earlier_history)?;

    eprintln!("running {name} once as {user}, as its timer will");
    let has_worked = install::try_service(trial, context);
    let history = trials.history(name);
    trials.remove(name).map_err(CliFailure::internal)?;
    if let Some(file) = &harmless.metrics {
        let _never_written = std::fs::remove_file(file);
    }

    if !has_worked? {
        let why = if history.started == earlier_history.started {
            "it did not start, or the installed job was running"
        } else if history.failures == 0 {
            "it took a set, but --ping or --metrics failed"
        } else {
            &history.message
        };
        let state = if jobs.read(name).is_ok() {
            "changed"
        } else {
            "installed"
        };
        let message = format!("{name} is not {state}, because its first run failed: {why}");
        return Err(CliFailure::new(ExitKind::Failed, message)
            .hint("a job can't answer questions, and has no SSH agent and none of your environment")
            .hint(format!("see its output: sudo journalctl -u {}", trial.name)));
    }

    save(&jobs, job, &history)?;
    job::write_metrics(job, &history)?;
    for unit in [service, timer] {
        install::set_unit(&unit.name, Some(&unit.text), context)?;
    }
    install::systemctl(&["daemon-reload"], context)?;
    install::systemctl(&["enable", "--now", &timer.name], context)?;

    let set = history.set.unwrap_or_default();
    context.print(&format!(
        "{} is installed; its first run took {set}\n",
        timer.name
    ))?;
    if !history.missing_hosts.is_empty() {
        context.print(&format!("{}\n", jobs.read_overview(job).describe()))?;
    }
    Ok(0)
}

/// Creates a directory that the job writes to, and checks that `user` may do that.
fn prepare_directory(path: &Path, user: &str) -> Result<(), CliFailure> {
    let may_write = |()| Ok(rustix::fs::access(path, rustix::fs::Access::WRITE_OK)?);
    let prepared = std::fs::create_dir_all(path).and_then(may_write);
    prepared.map_err(|error: io::Error| {
        if error.kind() != io::ErrorKind::PermissionDenied {
            return file_failure(path, &error);
        }

        let why = format!(
            "the job runs as {user}, who can't write to {}",
            path.display()
        );
        CliFailure::new(ExitKind::Input, why).hint(format!(
            "give {user} that directory: sudo install -d -o {} {}",
            quote_value(user),
            quote_value(&path.display())
        ))
    })
}

fn file_failure(path: &Path, error: &std::io::Error) -> CliFailure {
    CliFailure::new(ExitKind::Broken, format!("{}: {error}", path.display()))
}

/// Returns the user's home directory, from `HOME`.
fn state_directory(context: &CommandContext) -> Result<PathBuf, CliFailure> {
    let home = context.variable("HOME").map(PathBuf::from);
    home.ok_or_else(|| CliFailure::new(ExitKind::Input, "HOME isn't set"))
}

/// Variables that decide which bucket is reached, and how.
const AWS: [&str; 10] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_PROFILE",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AWS_CA_BUNDLE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_CONFIG_FILE",
    "AWS_ALLOW_HTTP",
];

/// Ansible's variables for the login, each with the option that a job keeps.
const LOGIN_VARIABLES: [(&str, &str); 4] = [
    ("ANSIBLE_REMOTE_USER", "--user"),
    ("ANSIBLE_BECOME", "--become"),
    ("ANSIBLE_PRIVATE_KEY_FILE", "--private-key"),
    ("ANSIBLE_VAULT_PASSWORD_FILE", "--vault-password-file"),
];

/// Refuses a job that would depend on an environment variable: scheduled runs won't have it.
fn check_self_contained(
    stores: &[Arc<dyn BackupStore>],
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let is_set = |name: &str| context.variable(name).is_some();
    let refuse = |name: &str| {
        CliFailure::new(
            ExitKind::Input,
            format!("a scheduled job won't have {name} from your environment"),
        )
    };

    let has_bucket = stores.iter().any(|store| store.name().starts_with("s3://"));
    if has_bucket && let Some(name) = AWS.into_iter().find(|name| is_set(name)) {
        return Err(refuse(name)
            .hint("put the keys in ~/.aws/credentials, and region, endpoint_url and ca_bundle in ~/.aws/config")
            .hint("then unset the AWS_* variables and run this command again"));
    }
    if let Some((name, option)) = LOGIN_VARIABLES.into_iter().find(|(name, _)| is_set(name)) {
        return Err(refuse(name).hint(format!(
            "unset it, and run this command again with {option}"
        )));
    }
    Ok(())
}

/// Returns the existing files among those that every command reads by default.
fn implicit_files(context: &CommandContext) -> Vec<PathBuf> {
    let usual = [
        ".ssh/id_ed25519",
        ".ssh/id_ecdsa",
        ".ssh/id_rsa",
        ".ssh/known_hosts",
        ".ssh/config",
        ".aws/credentials",
        ".aws/config",
    ];
    let paths = usual.iter().map(|name| context.home.join(name));
    paths
        .chain(context.config.file.clone())
        .filter(|path| path.is_file())
        .collect()
}

/// Returns the directories to which a run of the job writes.
fn writable(
    args: &AddScheduleArgs,
    stores: &[Arc<dyn BackupStore>],
    context: &CommandContext,
) -> Vec<PathBuf> {
    let disks = stores.iter().filter_map(|store| store.directory());
    let mut paths: Vec<PathBuf> = disks.map(Path::to_owned).collect();
    paths.extend([context.state(), args.operation.backups(context).path]);
    let metrics = args.metrics.as_deref().map(|file| context.path(file));
    paths.extend(metrics.and_then(|file| file.parent().map(Path::to_owned)));
    paths
}

/// Builds the job from the options. Its key is chosen later.
fn describe(args: &AddScheduleArgs, context: &CommandContext) -> Result<ScheduledJob, CliFailure> {
    let timing = match args.every {
        Some(every) => CalendarTiming::every(every),
        None => CalendarTiming::cron(args.cron.as_deref().unwrap_or_default()),
    };
    let timing = timing.map_err(|why| CliFailure::new(ExitKind::Input, why))?;

    let shared = args.operation.for_child(context)?;
    let words = |verb: &str, more: &[String]| -> Vec<String> {
        let own = ["backup".to_owned(), verb.to_owned()];
        [&own, shared.select(&own).as_slice(), more].concat()
    };

    Ok(ScheduledJob {
        name: args.name.clone(),
        timing,
        directory: context.directory.clone(),
        create: words("create", &args.job.encryption.words(context)?),
        drill: args.job.drill.then(|| words("drill", &[])),
        prune: args
            .job
            .keep
            .map(|keep| words("prune", &[format!("--keep={keep}")])),
        metrics: args.metrics.as_deref().map(|file| context.path(file)),
        ping: args.ping.clone(),
        ping_failure: args.ping_failure.clone(),
        key: None,
    })
}

fn list(args: &ListSchedulesArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let jobs = context.schedules();
    let mut all = Vec::new();
    let mut unreadable = None;
    for name in jobs.list_names().map_err(CliFailure::internal)? {
        match jobs.read(&name) {
            Ok(job) => all.push(job),
            Err(why) => unreadable = unreadable.or(Some(unreadable_job(&why, &name))),
        }
    }
    all.retain(|job| args.cluster.selects(job, context) != Some(false));

    if !all.is_empty() || unreadable.is_none() {
        print_jobs(&all, context)?;
    }
    unreadable.map_or(Ok(0), Err)
}

fn print_jobs(all: &[ScheduledJob], context: &CommandContext) -> Result<(), CliFailure> {
    let jobs = context.schedules();
    if context.format == OutputFormat::Json {
        let rows: Vec<_> = all
            .iter()
            .map(|job| serde_json::json!({ "job": job, "history": jobs.history(&job.name) }))
            .collect();
        context.print_json(&rows.into())?;
        return Ok(());
    }

    let mut table = TextTable::new([
        "JOB", "SCHEDULE", "LAST SET", "TAKEN", "VERIFIED", "FAILURES",
    ]);
    let time = |at: Option<jiff::Timestamp>| {
        at.map_or_else(
            || "never".to_owned(),
            |at| at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string(),
        )
    };

    for job in all {
        let history = jobs.history(&job.name);
        table.row([
            job.name.clone(),
            job.timing.calendar.clone(),
            history.set.unwrap_or_default(),
            time(history.succeeded),
            time(history.verified),
            history.failures.to_string(),
        ]);
    }

    context.print(&if all.is_empty() {
        "no jobs yet\n".to_owned()
    } else {
        table.text()
    })?;
    for job in all {
        context.print(&format!("{}\n", jobs.read_overview(job).describe()))?;
    }
    Ok(())
}

fn remove(args: &RemoveScheduleArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let name = &args.name;
    let jobs = context.schedules();
    if let Some(Ok(job)) = read_job(&jobs, name) {
        args.cluster.check(&job, context)?;
    }
    // A job whose file can't be read is removed too, so that the user can add it again.
    if read_job(&jobs, name).is_none() && read_job(&jobs.trials(), name).is_none() {
        return Err(missing_job(name));
    }

    let units = unit_names(name);
    let [_, timer, _] = &units;
    if install::unit_path(timer).exists() {
        install::systemctl(&["disable", "--now", timer], context)?;
    }
    if units.iter().any(|unit| install::unit_path(unit).exists()) {
        for unit in &units {
            install::set_unit(unit, None, context)?;
        }
        install::systemctl(&["daemon-reload"], context)?;
    }

    for directory in [jobs.trials(), jobs] {
        directory.remove(name).map_err(CliFailure::internal)?;
    }
    context.print(&format!("{name} was removed, its backup sets are kept\n"))?;
    Ok(0)
}

/// Reads the job `name`, and fails if it is missing or unreadable.
fn find_job(jobs: &JobDirectory, name: &str) -> Result<ScheduledJob, CliFailure> {
    let job = read_job(jobs, name).ok_or_else(|| missing_job(name))?;
    job.map_err(|why| unreadable_job(&why, name))
}

/// Reads the job `name`. Returns `None` if the name is invalid or the job has no file.
fn read_job(jobs: &JobDirectory, name: &str) -> Option<io::Result<ScheduledJob>> {
    let job = JobDirectory::valid(name).then(|| jobs.read(name));
    job.filter(|job| !matches!(job, Err(why) if why.kind() == io::ErrorKind::NotFound))
}

fn missing_job(name: &str) -> CliFailure {
    CliFailure::new(ExitKind::Input, format!("there is no job {name}"))
        .hint(suggest_command("list them", "kopsrun backup schedule list"))
}

fn unreadable_job(why: &io::Error, name: &str) -> CliFailure {
    CliFailure::new(ExitKind::Input, format!("a job can't be read: {why}")).hint(
        suggest_command(
            "repair that file, or add the job again after",
            "kopsrun backup schedule remove",
        )
        .value(&name),
    )
}
