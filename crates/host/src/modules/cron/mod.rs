//! `cron`: jobs and variables of a crontab, a user's own or a file of /etc/cron.d.

mod table;

use crate::files::{self, FileAttributes, random_hex};
use crate::modules::replace_file;
use crate::process::missing_program_words;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
    users,
};
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};
use table::{CronTable, job_line};

#[derive(Deserialize)]
pub struct CronArgs {
    name: String,
    user: Option<String>,
    job: Option<String>,
    cron_file: Option<String>,
    state: String,
    backup: bool,
    minute: String,
    hour: String,
    day: String,
    month: String,
    weekday: String,
    special_time: Option<String>,
    disabled: bool,
    env: bool,
    insertafter: Option<String>,
    insertbefore: Option<String>,
}

impl Module for CronArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "cron",
        "Manages jobs and variables in a crontab. A job is identified by its name, stored in a comment above it.",
        &[
            ArgSpec::new("name", ArgKind::Str, "Name of the job, or of the variable with env.").required(),
            ArgSpec::new("user", ArgKind::Str, "The user whose crontab is changed. With cron_file: the user who runs the job."),
            ArgSpec::new("job", ArgKind::Str, "The command, or the value of the variable.")
                .aliases(&["value"]),
            ArgSpec::new(
                "cron_file",
                ArgKind::Path,
                "Use this cron file, which has a user column, instead of a crontab. A relative path is below /etc/cron.d.",
            ),
            ArgSpec::new("state", ArgKind::Str, "Whether the job or variable should exist.")
                .choices(&["absent", "present"])
                .default("present"),
            ArgSpec::new(
                "backup",
                ArgKind::Bool,
                "Keep a backup of the old crontab in the temporary directory.",
            )
            .default("no"),
            ArgSpec::new("minute", ArgKind::Str, "0-59, *, */2 and so on.").default("*"),
            ArgSpec::new("hour", ArgKind::Str, "0-23.").default("*"),
            ArgSpec::new("day", ArgKind::Str, "Day of the month, 1-31.").aliases(&["dom"]).default("*"),
            ArgSpec::new("month", ArgKind::Str, "1-12.").default("*"),
            ArgSpec::new("weekday", ArgKind::Str, "Day of the week, 0-6. Sunday is 0.").aliases(&["dow"]).default("*"),
            ArgSpec::new("special_time", ArgKind::Str, "A named schedule, instead of the time fields.").choices(&[
                "reboot", "yearly", "annually", "monthly", "weekly", "daily", "hourly",
            ]),
            ArgSpec::new("disabled", ArgKind::Bool, "Comment the job out.").default("no"),
            ArgSpec::new("env", ArgKind::Bool, "Manage a variable instead of a job.").default("no"),
            ArgSpec::new("insertafter", ArgKind::Str, "Insert a new variable after this variable."),
            ArgSpec::new("insertbefore", ArgKind::Str, "Insert a new variable before this variable."),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("jobs", "Names of the jobs after the task."),
        ReturnSpec::new("envs", "Names of the variables after the task."),
        ReturnSpec::new("cron_file", "The file, if one was given."),
        ReturnSpec::new("backup_file", "Path of the backup file, with backup: true and a change."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        self.check()?;
        let place = self.place(cx);
        let before = place.read(cx)?;
        let mut table = CronTable::parse(&before);
        let mut changed = if self.env {
            self.variable(&mut table)?
        } else {
            self.task(cx, &mut table)
        };
        // cron ignores a last line that doesn't end.
        changed |= !before.is_empty() && !before.ends_with(['\n', '\r']);
        let after = table.text();
        let gone = matches!(place, CrontabLocation::File(_))
            && !self.env
            && self.state == "absent"
            && changed
            && after.trim().is_empty();
        let mut outcome = ModuleOutcome::changed(changed)
            .with("jobs", table.jobs())
            .with("envs", table.variables());
        if let CrontabLocation::File(_) = &place {
            outcome = outcome.with("cron_file", self.cron_file.clone());
        }
        if !changed {
            return Ok(outcome);
        }
        if gone {
            outcome = outcome.with("state", "absent");
        }
        if cx.diff() {
            let header = place.header();
            let to = if gone {
                "/dev/null".to_owned()
            } else {
                header.clone()
            };
            outcome = outcome.with(
                "diff",
                serde_json::json!({"before_header": header, "after_header": to, "before": before, "after": after}),
            );
        }
        if cx.check() {
            return Ok(outcome);
        }
        if self.backup {
            let backup = std::env::temp_dir().join(format!("crontab{}", &random_hex()[..8]));
            put(&backup, &before, 0o600)?;
            outcome = outcome.with("backup_file", backup.to_string_lossy());
        }
        match &place {
            CrontabLocation::File(path) if gone => {
                fs::remove_file(path)
                    .map_err(|error| ModuleFailure::io("cannot remove", path, &error))?;
            }
            CrontabLocation::File(path) => put(path, &after, 0o644)?,
            CrontabLocation::Of(user) => install(cx, user.as_deref(), &after)?,
        }
        Ok(outcome)
    }
}

impl CronArgs {
    fn check(&self) -> Result<(), ModuleFailure> {
        let refuse = |text: &str, words: &str| Err(ModuleFailure::new(text).words(words));
        let present = self.state == "present";
        let fields = [
            &self.minute,
            &self.hour,
            &self.day,
            &self.month,
            &self.weekday,
        ];
        if self.special_time.is_some() && fields.iter().any(|field| *field != "*") {
            return refuse(
                "special_time cannot be combined with minute, hour, day, month or weekday",
                "You must specify time and date fields or special time.",
            );
        }
        if self.cron_file.is_some() && present && self.user.is_none() {
            return refuse(
                "cron_file needs user: each line names the user who runs the job",
                "To use cron_file=... parameter you must specify user=... as well",
            );
        }
        if present && self.job.is_none() {
            return refuse(
                "job is needed to add a job or a variable (state: present)",
                "You must specify 'job' to install a new cron job or variable",
            );
        }
        if (self.insertafter.is_some() || self.insertbefore.is_some()) && !(self.env && present) {
            return refuse(
                "insertafter and insertbefore work only with env: true and state: present",
                "Insertafter and insertbefore parameters are valid only with env=yes",
            );
        }
        if self.insertafter.is_some() && self.insertbefore.is_some() {
            return refuse(
                "only one of insertafter and insertbefore can be given",
                "parameters are mutually exclusive: insertafter|insertbefore",
            );
        }
        if self.env && self.name.contains(' ') {
            return refuse(
                "a variable name must not contain spaces",
                "Invalid name for environment variable",
            );
        }
        Ok(())
    }

    fn place(&self, cx: &ModuleContext) -> CrontabLocation {
        let Some(file) = &self.cron_file else {
            return CrontabLocation::Of(self.user.clone());
        };
        let path = Path::new("/etc/cron.d").join(cx.expand(file));
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if !name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter))
        {
            cx.warn(format!(
                "Filename portion of cron_file ({name:?}) should consist solely of upper- and lower-case letters, digits, underscores, and hyphens: cron ignores other files"
            ));
        }
        CrontabLocation::File(path)
    }

    /// The line of the job.
    fn line(&self) -> String {
        let user = self.cron_file.as_ref().and(self.user.as_deref());
        let job = self.job.as_deref().unwrap_or_default();
        let job = job.trim_matches(['\r', '\n']);
        let time = match &self.special_time {
            Some(name) => format!("@{name}"),
            None => format!(
                "{} {} {} {} {}",
                self.minute, self.hour, self.day, self.month, self.weekday
            ),
        };
        job_line(self.disabled, &time, user, job)
    }

    fn task(&self, cx: &ModuleContext, table: &mut CronTable) -> bool {
        if self.state == "absent" {
            return table.remove_job(&self.name);
        }
        if self
            .job
            .as_deref()
            .is_some_and(|job| job.trim_matches(['\r', '\n']).contains(['\r', '\n']))
        {
            cx.warn("Job should not contain line breaks");
        }
        table.put_job(&self.name, &self.line())
    }

    fn variable(&self, table: &mut CronTable) -> Result<bool, ModuleFailure> {
        if self.state == "absent" {
            return Ok(table.remove_variable(&self.name));
        }
        let line = format!(
            "{}=\"{}\"",
            self.name,
            self.job.as_deref().unwrap_or_default()
        );
        let beside = match (&self.insertafter, &self.insertbefore) {
            (Some(name), _) => Some((name.as_str(), 1)),
            (None, Some(name)) => Some((name.as_str(), 0)),
            (None, None) => None,
        };
        table
            .put_variable(&self.name, &line, beside)
            .map_err(|name| ModuleFailure::new(format!("Variable named '{name}' not found.")))
    }
}

/// Where the lines are.
enum CrontabLocation {
    /// The crontab of this user, or of whom the task runs as.
    Of(Option<String>),
    File(PathBuf),
}

impl CrontabLocation {
    fn header(&self) -> String {
        match self {
            Self::File(path) => path.to_string_lossy().into_owned(),
            Self::Of(Some(user)) => user.clone(),
            Self::Of(None) => "crontab".to_owned(),
        }
    }

    fn read(&self, cx: &ModuleContext) -> Result<String, ModuleFailure> {
        let user = match self {
            Self::File(path) => {
                let bytes = replace_file::read(path)?.unwrap_or_default();
                return String::from_utf8(bytes)
                    .map_err(|_| ModuleFailure::new(format!("{} is not UTF-8", path.display())));
            }
            Self::Of(user) => user.as_deref(),
        };
        let output = crontab(cx, user)?.arg("-l").system().run()?;
        // 1: there is none yet, or cron doesn't know the user.
        if output.rc > 1 || (output.rc == 1 && !output.stderr_text().contains("no crontab")) {
            output
                .check("cannot read the crontab")
                .map_err(|failure| failure.words("Unable to read crontab"))?;
            return Ok(String::new());
        }
        let text = if output.rc == 0 {
            output.stdout_text()
        } else {
            String::new()
        };
        Ok(table::without_header(&text))
    }
}

/// The program of cron, for a user.
fn crontab<'c>(
    cx: &'c ModuleContext,
    user: Option<&str>,
) -> Result<crate::HostProcess<'c>, ModuleFailure> {
    let program = cx.find_program("crontab").ok_or_else(|| {
        ModuleFailure::new(
            "crontab is not installed on this host: install cron first, or set cron_file",
        )
        .words(missing_program_words(cx, "crontab"))
    })?;
    let process = cx.process(program);
    let Some(user) = user else {
        return Ok(process);
    };
    let me = rustix::process::geteuid().as_raw();
    Ok(match users::user_by_name(user) {
        Some(known) if known.uid == me => process,
        _ => process.args(["-u", user]),
    })
}

fn install(cx: &ModuleContext, user: Option<&str>, text: &str) -> Result<(), ModuleFailure> {
    crontab(cx, user)?
        .arg("-")
        .stdin(text.as_bytes().to_vec())
        .system()
        .run()?
        .check("cannot install the crontab; the old one is unchanged")
        .map_err(|failure| failure.stderr_words(str::to_owned))?;
    Ok(())
}

fn put(path: &Path, text: &str, mode: u32) -> Result<(), ModuleFailure> {
    let attributes = FileAttributes::for_new_file(path, mode);
    files::write(path, text.as_bytes(), attributes).map_err(|error| {
        replace_file::write_failure(path, text.len() as u64, path.exists(), &error)
    })
}
