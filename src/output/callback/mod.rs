//! Prints plays as Ansible's callback plugins do. One callback owns standard output, and others can
//! run in addition.

mod default;
mod json;
mod junit;
mod loop_results;
mod minimal;
mod oneline;
mod profile;

use super::results::ResultFormat;
use super::terminal::TerminalOutput;
use crate::journal::{DelegateHost, EventRecord, RunEvent};
use std::io::{self, Write};
use std::path::PathBuf;

/// The plugin that prints plays.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StdoutCallbackKind {
    #[default]
    Default,
    Minimal,
    Oneline,
    /// Prints one JSON document at the end.
    Json,
    /// Prints nothing.
    Null,
}

/// Settings of callbacks, as Ansible names them.
#[derive(Debug, Clone)]
pub struct CallbackSettings {
    pub kind: StdoutCallbackKind,
    pub format: ResultFormat,
    pub display_skipped_hosts: bool,
    pub display_ok_hosts: bool,
    pub display_failed_stderr: bool,
    pub show_custom_stats: bool,
    pub show_per_host_start: bool,
    pub check_mode_markers: bool,
    pub show_task_path_on_failure: bool,
    /// Show the arguments of tasks in their banners.
    pub display_args: bool,
    /// Hide diffs, like the callback `default_without_diff`.
    pub without_diff: bool,
    pub timer: bool,
    pub profile: Option<ProfileTasksSettings>,
    pub junit: Option<JunitSettings>,
    /// Add output and hints to failures, which Ansible does not print. Set for terminals.
    pub advice: bool,
}

/// Settings of the callback `profile_tasks`.
#[derive(Debug, Clone, Copy)]
pub struct ProfileTasksSettings {
    /// The maximum number of tasks that are listed, or `None` for all.
    pub limit: Option<usize>,
    pub order: ProfileSortOrder,
    /// Leave out the timing line of each task.
    pub summary_only: bool,
    /// Also list the file and line of each task.
    pub paths: bool,
}

/// The order in which `profile_tasks` lists tasks, by their duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProfileSortOrder {
    None,
    Descending,
    Ascending,
}

/// Settings of the callback `junit`, which writes one file for each playbook.
#[derive(Debug, Clone)]
pub struct JunitSettings {
    pub dir: PathBuf,
    /// The directory that the paths of tasks are made relative to.
    pub relative_to: Option<PathBuf>,
    /// Name the class of a test case after its `.yml` file, without the extension and the line.
    pub by_task_class: bool,
    pub fail_on_change: bool,
    pub fail_on_ignore: bool,
    pub include_setup_tasks: bool,
    pub hide_task_arguments: bool,
    pub test_case_prefix: String,
}

impl Default for CallbackSettings {
    fn default() -> Self {
        Self {
            kind: StdoutCallbackKind::Default,
            format: ResultFormat::default(),
            display_skipped_hosts: true,
            display_ok_hosts: true,
            display_failed_stderr: false,
            show_custom_stats: false,
            show_per_host_start: false,
            check_mode_markers: false,
            show_task_path_on_failure: false,
            display_args: false,
            without_diff: false,
            timer: false,
            profile: None,
            junit: None,
            advice: false,
        }
    }
}

/// All callbacks of one run.
pub struct CallbackSet {
    settings: CallbackSettings,
    task: TaskUnderWay,
    collector: loop_results::LoopResultCollector,
    main: StdoutCallback,
    profile: Option<profile::ProfileTasksCallback>,
    timer: Option<profile::TimerCallback>,
    junit: Option<junit::JunitCallback>,
}

enum StdoutCallback {
    Default(default::DefaultCallback),
    Minimal,
    Oneline,
    Json(Box<json::JsonDocument>),
    Null,
}

/// The task that is currently running.
#[derive(Debug, Clone, Default)]
struct TaskUnderWay {
    name: String,
    module: Option<String>,
    /// The module name as it is written in the task.
    action: Option<String>,
    role: Option<String>,
    handler: bool,
    check: bool,
    arguments: Option<String>,
    /// The location of the task, as `file:line:column`.
    place: Option<String>,
}

impl TaskUnderWay {
    /// Returns the title for banners: `role : name`, or only the name.
    fn title(&self) -> String {
        match &self.role {
            Some(role) => format!("{role} : {}", self.name),
            None => self.name.clone(),
        }
    }

    fn is_module(&self, module: &str) -> bool {
        self.module.as_deref() == Some(module)
    }

    fn is_include(&self) -> bool {
        self.is_module("include_tasks") || self.is_module("include_role")
    }

    /// Returns true for modules whose output is shown instead of their result.
    fn is_command(&self) -> bool {
        ["command", "shell", "raw", "script"]
            .iter()
            .any(|name| self.is_module(name))
    }

    /// Returns the location of the task as `file:line`, or `None` if it is unknown.
    fn path(&self) -> Option<&str> {
        let place = self.place.as_deref()?;
        place.rsplit_once(':').map(|(path, _)| path)
    }
}

impl CallbackSet {
    pub fn new(settings: CallbackSettings) -> Self {
        let main = match settings.kind {
            StdoutCallbackKind::Default => {
                StdoutCallback::Default(default::DefaultCallback::default())
            }
            StdoutCallbackKind::Minimal => StdoutCallback::Minimal,
            StdoutCallbackKind::Oneline => StdoutCallback::Oneline,
            StdoutCallbackKind::Json => StdoutCallback::Json(Box::default()),
            StdoutCallbackKind::Null => StdoutCallback::Null,
        };
        Self {
            main,
            task: TaskUnderWay::default(),
            collector: loop_results::LoopResultCollector::default(),
            profile: settings.profile.map(profile::ProfileTasksCallback::new),
            timer: settings.timer.then(profile::TimerCallback::default),
            junit: settings.junit.clone().map(junit::JunitCallback::new),
            settings,
        }
    }

    /// Returns the module of the current task.
    pub fn module(&self) -> Option<&str> {
        self.task.module.as_deref()
    }

    /// Remembers the task that `event` starts, because later events refer to it.
    pub fn follow(&mut self, event: &RunEvent) {
        if let RunEvent::TaskStarted {
            name,
            module,
            action,
            role,
            handler,
            check,
            arguments,
            place,
            ..
        } = event
        {
            self.task = TaskUnderWay {
                name: name.clone(),
                module: module.clone(),
                action: action.clone(),
                role: role.clone(),
                handler: *handler,
                check: *check,
                arguments: arguments.clone(),
                place: place.clone(),
            };
        }
    }

    /// Prints one record of a play.
    pub fn draw<W: Write>(
        &mut self,
        record: &EventRecord,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        self.follow(&record.event);
        let task = &self.task;
        let settings = &self.settings;
        let whole = self.collector.take(&record.event);
        if let Some(junit) = &mut self.junit {
            junit.take(record, whole.as_ref(), task, settings)?;
        }

        match (&mut self.main, whole) {
            (StdoutCallback::Default(default), _) => {
                default.draw(&record.event, task, settings, screen)?;
            }
            (StdoutCallback::Minimal, Some(whole)) => {
                minimal::draw(&whole, task, settings, screen)?;
            }
            (StdoutCallback::Oneline, Some(whole)) => {
                oneline::draw(&whole, task, settings, screen)?;
            }
            (StdoutCallback::Json(document), whole) => {
                document.take(record, whole, task, settings, screen)?;
            }
            (StdoutCallback::Minimal | StdoutCallback::Oneline | StdoutCallback::Null, _) => {}
        }

        if let Some(profile) = &mut self.profile {
            profile.draw(record, task, screen)?;
        }
        if let Some(timer) = &mut self.timer {
            timer.draw(record, screen)?;
        }
        Ok(())
    }
}

/// Returns the host of a result, followed by the host that the task is delegated to, if any.
fn label(host: &str, delegate: &DelegateHost) -> String {
    match (&delegate.name, &delegate.address) {
        (Some(name), Some(address)) if name != host => format!("{host} -> {name}({address})"),
        (Some(name), None) if name != host => format!("{host} -> {name}"),
        _ => host.to_owned(),
    }
}
