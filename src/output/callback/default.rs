//! Prints the events of a playbook run in the format of Ansible's `default` stdout callback.

use super::loop_results::with_failure_message;
use super::{CallbackSettings, TaskUnderWay, label};
use crate::journal::{
    AsyncPollState, DelegateHost, HostRecap, NO_HOSTS, NO_MORE_HOSTS, ResultDetail, RunEvent,
    TaskStatus,
};
use crate::output::color::LineTone;
use crate::output::failure_hints::FailureHints;
use crate::output::terminal::TerminalOutput;
use crate::output::{diff, results};
use indexmap::IndexMap;
use serde_json::Value;
use std::io::{self, Write};

/// The number of output lines of a failed command that are shown on a terminal.
const MAX_TAIL_LINES: usize = 20;

/// Prints events as they come.
#[derive(Default)]
pub(super) struct DefaultCallback {
    /// True if the banner of the current task has been printed.
    bannered: bool,
    /// True if the run is in check mode.
    check: bool,
    /// The results of loop items by host. Ansible prints them again if a loop ends with an
    /// unreachable host.
    items: IndexMap<String, Vec<Value>>,
    failure_hints: FailureHints,
}

/// A result of a task or of one item.
struct ShownResult<'a> {
    host: &'a str,
    item: Option<&'a str>,
    status: TaskStatus,
    result: Value,
    delegate: &'a DelegateHost,
    detail: ResultDetail,
}

impl DefaultCallback {
    pub(super) fn draw<W: Write>(
        &mut self,
        event: &RunEvent,
        task: &TaskUnderWay,
        settings: &CallbackSettings,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        match event {
            RunEvent::PlaybookStarted { path, plays, check } => {
                self.check = *check;
                self.print_playbook_start(path, *plays, settings, screen)
            }
            RunEvent::PlayStarted { name, check, .. } => {
                let mark = format_check_mark(*check && settings.check_mode_markers);
                match name.trim() {
                    "" => screen.banner(&format!("PLAY{mark}")),
                    name => screen.banner(&format!("PLAY [{name}]{mark}")),
                }
            }
            RunEvent::TaskStarted { .. } => {
                self.bannered = false;
                self.items.clear();
                if settings.display_skipped_hosts && settings.display_ok_hosts {
                    self.banner(task, settings, screen)?;
                }
                Ok(())
            }
            RunEvent::HostStarted {
                host,
                task,
                handler,
            } if settings.show_per_host_start => {
                let kind = if *handler { "HANDLER" } else { "TASK" };
                let line = format!(" [started {kind}: {task} on {host}]");
                screen.line(LineTone::Good, &line)
            }
            RunEvent::HostResult { .. } => self.print_result(event, task, settings, screen),
            RunEvent::LoopFinished { .. } => self.show_loop_end(event, task, settings, screen),
            RunEvent::Included { path, hosts, item } => {
                let item = item.as_ref().map(|item| format!(" => (item={item})"));
                let line = format!(
                    "included: {path} for {}{}",
                    hosts.join(", "),
                    item.unwrap_or_default()
                );
                screen.line(LineTone::Skipped, &line)
            }
            RunEvent::Stats { hosts, custom } => self.recap(hosts, custom, settings, screen),
            other => print_other_event(other, settings, screen),
        }
    }

    fn print_playbook_start<W: Write>(
        &mut self,
        path: &str,
        plays: usize,
        settings: &CallbackSettings,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        if settings.format.verbosity > 1 {
            let name = path.rsplit('/').next().unwrap_or(path);
            screen.banner(&format!("PLAYBOOK: {name}"))?;
        }
        if self.check && settings.check_mode_markers {
            screen.banner("DRY RUN")?;
        }
        if settings.format.verbosity > 1 {
            screen.line(LineTone::Verbose, &format!("{plays} plays in {path}"))?;
        }
        Ok(())
    }

    /// Prints the banner of the current task, unless it has been printed already.
    fn banner<W: Write>(
        &mut self,
        task: &TaskUnderWay,
        settings: &CallbackSettings,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        if std::mem::replace(&mut self.bannered, true) {
            return Ok(());
        }

        let kind = if task.handler {
            "RUNNING HANDLER"
        } else {
            "TASK"
        };
        let arguments = match &task.arguments {
            Some(text) if settings.display_args => format!(" {text}"),
            _ => String::new(),
        };
        let mark = format_check_mark(task.check && settings.check_mode_markers);
        screen.banner(&format!("{kind} [{}{arguments}]{mark}", task.title()))?;
        if settings.format.verbosity > 1 {
            task_path(task, screen)?;
        }
        Ok(())
    }

    fn print_result<W: Write>(
        &mut self,
        event: &RunEvent,
        task: &TaskUnderWay,
        settings: &CallbackSettings,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        let RunEvent::HostResult {
            host,
            item,
            status,
            message,
            result,
            diff: changes,
            delegate,
            detail,
            place,
            hints,
            ..
        } = event
        else {
            return Ok(());
        };

        if item.is_some() {
            let items = self.items.entry(host.clone()).or_default();
            items.push(result.clone());
        }

        if !settings.without_diff
            && *status == TaskStatus::Changed
            && let Some(changes) = changes
        {
            let text = diff::draw(changes, settings.format, screen.paint);
            if !text.is_empty() {
                self.banner(task, settings, screen)?;
                screen.line(LineTone::Plain, &text)?;
            }
        }

        let shown = ShownResult {
            host,
            item: item.as_deref(),
            status: *status,
            result: with_failure_message(result.clone(), message.as_deref(), *status),
            delegate,
            detail: *detail,
        };
        // A successful include has no status line. `RunEvent::Included` prints its own line.
        if task.is_include() && *status == TaskStatus::Ok {
            return match item {
                Some(_) => Ok(()),
                None => self.banner(task, settings, screen),
            };
        }
        self.print_status(shown, task, settings, screen)?;

        // Extra details are only for terminals. Programs must get exactly what Ansible prints.
        if settings.advice && is_bad(*status) {
            print_output_tail(result, screen)?;
            for line in self.failure_hints.new_lines(place.as_deref(), hints) {
                screen.line(LineTone::Plain, &format!("  {line}"))?;
            }
        }
        if *status == TaskStatus::Ignored && item.is_none() {
            screen.line(LineTone::Skipped, "...ignoring")?;
        }
        Ok(())
    }

    /// Prints the status line of a result, unless the settings hide results of that status.
    fn print_status<W: Write>(
        &mut self,
        shown: ShownResult<'_>,
        task: &TaskUnderWay,
        settings: &CallbackSettings,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        let hidden = match shown.status {
            TaskStatus::Ok => !settings.display_ok_hosts,
            TaskStatus::Skipped => !settings.display_skipped_hosts,
            _ => false,
        };
        if hidden {
            return Ok(());
        }
        self.banner(task, settings, screen)?;

        let mut result = shown.result;
        // The result of a skipped loop is shown without the results of its items.
        if let (TaskStatus::Skipped, Some(map)) = (shown.status, result.as_object_mut()) {
            map.shift_remove("results");
        }
        let label = label(shown.host, shown.delegate);
        if shown.status != TaskStatus::Skipped {
            print_warnings(&mut result, screen)?;
        }
        if task.is_module("debug") {
            result = results::of_debug(&result);
        }

        let dumped = |result: &Value| {
            settings
                .format
                .result(result, shown.detail == ResultDetail::Always, None)
        };
        let bad = is_bad(shown.status);
        let is_unreachable = result.get("unreachable") == Some(&Value::Bool(true));
        let head = match (shown.status, shown.item) {
            (TaskStatus::Ok, None) => format!("ok: [{label}]"),
            (TaskStatus::Ok, Some(item)) => format!("ok: [{label}] => (item={item})"),
            (TaskStatus::Changed, None) => format!("changed: [{label}]"),
            (TaskStatus::Changed, Some(item)) => format!("changed: [{label}] => (item={item})"),
            (TaskStatus::Skipped, None) => format!("skipping: [{}]", shown.host),
            (TaskStatus::Skipped, Some(item)) => {
                format!("skipping: [{}] => (item={item}) ", shown.host)
            }
            (_, Some(item)) => format!("failed: [{label}] (item={item})"),
            (_, None) if is_unreachable => format!("fatal: [{label}]: UNREACHABLE!"),
            (_, None) => format!("fatal: [{label}]: FAILED!"),
        };

        let tone = match shown.status {
            TaskStatus::Ok => LineTone::Good,
            TaskStatus::Changed => LineTone::Changed,
            TaskStatus::Skipped => LineTone::Skipped,
            _ if is_unreachable && shown.item.is_none() => LineTone::Unreachable,
            _ => LineTone::Bad,
        };

        if !bad {
            let verbose = match shown.detail {
                ResultDetail::Always => true,
                ResultDetail::Normal => settings.format.verbosity > 0,
                ResultDetail::Never => false,
            };
            if verbose {
                return screen.line(tone, &format!("{head} => {}", dumped(&result)));
            }
            return screen.line(tone, &head);
        }

        let shows_path = settings.show_task_path_on_failure && settings.format.verbosity < 2;
        if shows_path && !is_unreachable && shown.item.is_none() {
            task_path(task, screen)?;
        }
        let line = format!("{head} => {}", dumped(&result));
        if settings.display_failed_stderr {
            return screen.error(tone, &line);
        }
        screen.line(tone, &line)
    }

    /// Prints the end of a loop. In most cases the lines of its items have already shown
    /// everything.
    fn show_loop_end<W: Write>(
        &mut self,
        event: &RunEvent,
        task: &TaskUnderWay,
        settings: &CallbackSettings,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        let RunEvent::LoopFinished {
            host,
            status,
            result,
            delegate,
            ..
        } = event
        else {
            return Ok(());
        };

        let items = self.items.shift_remove(host).unwrap_or_default();
        let loop_result = |result| ShownResult {
            host,
            item: None,
            status: *status,
            result,
            delegate,
            detail: ResultDetail::Normal,
        };
        let is_unreachable = result.get("unreachable") == Some(&Value::Bool(true));

        match status {
            // A censored result has no item results, so it is printed like any other result.
            _ if result.get("censored").is_some() => {
                self.print_status(loop_result(result.clone()), task, settings, screen)?;
            }
            TaskStatus::Ok | TaskStatus::Changed => {
                return if task.is_include() {
                    self.banner(task, settings, screen)
                } else {
                    Ok(())
                };
            }
            // A debug task shows only its message, so its result is printed as if it had no items.
            TaskStatus::Failed | TaskStatus::Rescued | TaskStatus::Ignored
                if task.is_module("debug") && !is_unreachable =>
            {
                self.print_status(loop_result(result.clone()), task, settings, screen)?;
            }
            TaskStatus::Skipped => {
                self.print_status(loop_result(result.clone()), task, settings, screen)?;
            }
            _ if is_unreachable => {
                let mut result = result.clone();
                if let Some(map) = result.as_object_mut() {
                    map.insert("results".to_owned(), items.into());
                }
                self.print_status(loop_result(result), task, settings, screen)?;
            }
            _ => {}
        }

        if *status == TaskStatus::Ignored {
            screen.line(LineTone::Skipped, "...ignoring")?;
        }
        Ok(())
    }

    fn recap<W: Write>(
        &mut self,
        hosts: &IndexMap<String, HostRecap>,
        custom: &IndexMap<String, Value>,
        settings: &CallbackSettings,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        screen.banner("PLAY RECAP")?;

        let mut hosts: Vec<_> = hosts.iter().collect();
        hosts.sort_by(|a, b| a.0.cmp(b.0));
        for (host, counts) in hosts {
            let line = recap_line(host, *counts, screen);
            screen.line(LineTone::Plain, &line)?;
        }
        screen.line(LineTone::Plain, "")?;

        if settings.show_custom_stats && !custom.is_empty() {
            custom_stats(custom, settings, screen)?;
        }
        if self.check && settings.check_mode_markers {
            screen.banner("DRY RUN")?;
        }
        Ok(())
    }
}

fn format_check_mark(check: bool) -> &'static str {
    if check { " [CHECK MODE]" } else { "" }
}

fn is_bad(status: TaskStatus) -> bool {
    !matches!(
        status,
        TaskStatus::Ok | TaskStatus::Changed | TaskStatus::Skipped
    )
}

/// Prints the events that are not results, such as retries, async polls and notified handlers.
fn print_other_event<W: Write>(
    event: &RunEvent,
    settings: &CallbackSettings,
    screen: &mut TerminalOutput<W>,
) -> io::Result<()> {
    match event {
        RunEvent::Retrying {
            host,
            task: name,
            left,
            result,
            detail,
            delegate,
        } => {
            let label = label(host, delegate);
            let mut line = format!("FAILED - RETRYING: [{label}]: {name} ({left} retries left).");
            let always = *detail == ResultDetail::Always;
            if settings.format.verbosity > 2 || always {
                let result = settings.format.result(result, always, None);
                line += &format!("Result was: {result}");
            }
            screen.line(LineTone::Debug, &line)
        }
        RunEvent::Polled { host, jid, state } => {
            let line = match state {
                AsyncPollState::Running => {
                    format!("ASYNC POLL on {host}: jid={jid} started=1 finished=0")
                }
                AsyncPollState::Ok => format!("ASYNC OK on {host}: jid={jid}"),
                AsyncPollState::Failed => format!("ASYNC FAILED on {host}: jid={jid}"),
            };
            screen.line(LineTone::Debug, &line)
        }
        RunEvent::Asked { question } => screen.banner(question),
        RunEvent::MetaResult { message } if settings.format.verbosity > 1 => {
            screen.line(LineTone::Verbose, &format!("META: {message}"))
        }
        RunEvent::Notified { handler, host } if settings.format.verbosity > 1 => screen.line(
            LineTone::Verbose,
            &format!("NOTIFIED HANDLER {handler} for {host}"),
        ),
        RunEvent::Note { text, .. } if text == NO_HOSTS => {
            screen.line(LineTone::Skipped, "skipping: no hosts matched")
        }
        RunEvent::Note { text, .. } if text == NO_MORE_HOSTS => screen.banner("NO MORE HOSTS LEFT"),
        _ => Ok(()),
    }
}

fn task_path<W: Write>(task: &TaskUnderWay, screen: &mut TerminalOutput<W>) -> io::Result<()> {
    match task.path() {
        Some(path) => screen.line(LineTone::Debug, &format!("task path: {path}")),
        None => Ok(()),
    }
}

/// Prints the warnings of a module to standard error. Removes them and deprecations from `result`.
fn print_warnings<W: Write>(result: &mut Value, screen: &mut TerminalOutput<W>) -> io::Result<()> {
    let Some(map) = result.as_object_mut() else {
        return Ok(());
    };
    let nothing =
        |value: &Value| matches!(value, Value::Null) || value.as_array().is_some_and(Vec::is_empty);
    if map.get("warnings").is_some_and(|value| !nothing(value)) {
        let warnings = map.shift_remove("warnings");
        let warnings = warnings.as_ref().and_then(Value::as_array);
        for warning in warnings.into_iter().flatten().filter_map(Value::as_str) {
            screen.error(LineTone::Warning, &format!("[WARNING]: {warning}"))?;
        }
    }
    if map.get("deprecations").is_some_and(|value| !nothing(value)) {
        map.shift_remove("deprecations");
    }
    Ok(())
}

fn recap_line<W: Write>(host: &str, c: HostRecap, screen: &TerminalOutput<W>) -> String {
    let tone = match (c.failed + c.unreachable, c.changed) {
        (0, 0) => LineTone::Good,
        (0, _) => LineTone::Changed,
        _ => LineTone::Bad,
    };

    // Both are 26 columns wide on the screen: the colour codes take 11 characters.
    let name = if screen.paint.on {
        format!("{:<37}", screen.paint.text(tone, host))
    } else {
        format!("{host:<26}")
    };

    let figure = |name: &str, count: u32, tone: LineTone| {
        let text = format!("{name}={count:<4}");
        if count == 0 {
            text
        } else {
            screen.paint.text(tone, &text)
        }
    };
    format!(
        "{name} : {} {} {} {} {} {} {}",
        figure("ok", c.ok, LineTone::Good),
        figure("changed", c.changed, LineTone::Changed),
        figure("unreachable", c.unreachable, LineTone::Unreachable),
        figure("failed", c.failed, LineTone::Bad),
        figure("skipped", c.skipped, LineTone::Skipped),
        figure("rescued", c.rescued, LineTone::Good),
        figure("ignored", c.ignored, LineTone::Warning)
    )
}

/// Prints the data of `set_stats`: first by host, then for the whole run.
fn custom_stats<W: Write>(
    custom: &IndexMap<String, Value>,
    settings: &CallbackSettings,
    screen: &mut TerminalOutput<W>,
) -> io::Result<()> {
    const RUN: &str = "_run";
    let dumped = |value: &Value| {
        // The arguments are `always` and `indent`. The line breaks go, but the indentation stays.
        let text = settings.format.format_value(value, false, Some(1));
        text.replace('\n', "")
    };

    screen.banner("CUSTOM STATS: ")?;
    let mut names: Vec<&String> = custom.keys().filter(|name| *name != RUN).collect();
    names.sort();
    for name in names {
        screen.line(
            LineTone::Plain,
            &format!("\t{name}: {}", dumped(&custom[name])),
        )?;
    }
    if let Some(run) = custom.get(RUN) {
        screen.line(LineTone::Plain, "")?;
        screen.line(LineTone::Plain, &format!("\tRUN: {}", dumped(run)))?;
    }
    screen.line(LineTone::Plain, "")
}

/// Prints the last lines of the stdout and stderr of a failed command.
fn print_output_tail<W: Write>(result: &Value, screen: &mut TerminalOutput<W>) -> io::Result<()> {
    for stream in ["stdout", "stderr"] {
        let text = result.get(stream).and_then(Value::as_str);
        let text = text.unwrap_or_default().trim_end();
        if text.is_empty() {
            continue;
        }
        let lines: Vec<&str> = text.lines().collect();
        let left_out = lines.len().saturating_sub(MAX_TAIL_LINES);
        let more = if left_out > 0 {
            format!(" (the last {MAX_TAIL_LINES} of {} lines)", lines.len())
        } else {
            String::new()
        };
        screen.line(LineTone::Plain, &format!("  {stream}{more}:"))?;
        for line in &lines[left_out..] {
            screen.line(LineTone::Plain, &format!("    {line}"))?;
        }
    }
    Ok(())
}
