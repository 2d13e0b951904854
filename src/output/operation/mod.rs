//! Draws an operation: its plan, one line for each step, and a summary.
//!
//! Each step is listed once. On a terminal, the plan's table is replaced by the finished steps, a
//! live line, and the remaining steps. In a log, the table is left out unless a user has to confirm
//! it.

mod screen;
mod summary;
mod tasks;
#[cfg(test)]
mod tests;

use super::color::{AnsiPainter, LineTone};
use super::plan;
use super::result_text::escape_control;
use super::terminal::{truncate_line, width};
use crate::journal::{
    EventRecord, MessageLevel, NO_HOSTS, NO_MORE_HOSTS, PlannedStep, RunEvent, StepOutcome,
};
use crate::step_engine::OperationError;
use crate::step_engine::wording::format_duration;
use jiff::Timestamp;
use screen::LiveScreen;
use std::io::Write;
use summary::OperationSummary;
use tasks::StepTasks;

/// Log collectors show only complete lines. The line of a step that is still running is therefore
/// ended after this many seconds.
const OPEN_LINE_SECONDS: f64 = 5.0;
/// A log has no live line. It gets a progress message, or the name of a task, once that has not
/// changed for this many seconds.
const LONG_WAIT_SECONDS: f64 = 15.0;
/// The message of a step is left out if it would have to be cut to fewer columns than this.
const USEFUL_COLUMNS: usize = 24;
const INDENT: &str = "    ";

#[derive(Debug, Clone, Copy)]
pub struct TerminalSize {
    pub columns: usize,
    pub rows: usize,
}

/// Options for drawing an operation.
#[derive(Debug, Clone, Copy, Default)]
pub struct OperationStyle {
    pub color: bool,
    /// The size of the terminal, or `None` if lines cannot be redrawn.
    pub terminal: Option<TerminalSize>,
    /// Always show the plan's table, because a user may have to confirm it, or reads a run record.
    pub needs_plan: bool,
    /// Show only failures and the summary.
    pub quiet: bool,
    /// 1 shows the details of the plan, and tasks. 2 also shows the results of tasks.
    pub verbosity: u8,
}

/// A step that runs, or is being undone.
struct RunningStep {
    /// The number and the title of the step.
    head: String,
    since: Timestamp,
    /// True if `head` has been printed.
    is_announced: bool,
}

/// The table of a plan, which is replaced by the lines of the steps.
enum PlanTable {
    /// Not printed yet. It is printed only if no step follows.
    Deferred(String),
    /// Printed. The last `rows` lines, including questions, can be erased. The `rows_above` lines
    /// of the plan before them stay.
    Shown { rows: usize, rows_above: usize },
}

/// Draws the event records of an operation as they arrive.
pub struct OperationRenderer<W: Write> {
    screen: LiveScreen<W>,
    style: OperationStyle,
    /// The ID of the run, or `None` if its record is not kept.
    run: Option<String>,
    command: String,
    /// The start time of the run, or `None` if the run has ended.
    since: Option<Timestamp>,
    /// The time of the plan, until its first step starts. The wait for confirmation is not counted
    /// in the duration of the run.
    planned_at: Option<Timestamp>,
    planned: Vec<PlannedStep>,
    table: Option<PlanTable>,
    steps_started: usize,
    step: Option<RunningStep>,
    /// The current activity, for the live line.
    activity: String,
    /// The time at which `activity` began. `None` if it is already in the log.
    progress_at: Option<Timestamp>,
    tasks: StepTasks,
    summary: OperationSummary,
}

impl<W: Write> OperationRenderer<W> {
    pub fn new(out: W, style: OperationStyle, run: Option<&str>, command: &str) -> Self {
        Self {
            screen: LiveScreen::new(out),
            style,
            run: run.map(str::to_owned),
            command: command.to_owned(),
            since: None,
            planned_at: None,
            planned: Vec::new(),
            table: None,
            steps_started: 0,
            step: None,
            activity: String::new(),
            progress_at: None,
            tasks: StepTasks::default(),
            summary: OperationSummary::default(),
        }
    }

    pub fn draw(&mut self, record: &EventRecord) {
        let now = record.time;
        match &record.event {
            RunEvent::RunStarted { .. } => self.start_run(now, ""),
            RunEvent::RunResumed { user, host, .. } => {
                self.start_run(now, &format!(", resumed by {user} on {host}"));
            }
            RunEvent::Plan {
                title,
                notes,
                details,
                steps,
            } => {
                let mut notes = notes.clone();
                if self.style.verbosity > 0 {
                    notes.extend_from_slice(details);
                }
                self.show_plan(title, &notes, steps, now);
            }
            RunEvent::StepStarted { title, .. } => {
                self.replace_table(now);
                self.steps_started += 1;
                self.start_step(&self.step_label(self.steps_started), title, now);
            }
            RunEvent::StepSucceeded {
                outcome,
                message,
                duration,
                ..
            } => {
                self.summary.add_success(*outcome);
                let took = format_duration(*duration);
                let (tone, result) = match outcome {
                    StepOutcome::Done => (LineTone::Good, format!("done in {took}")),
                    StepOutcome::AlreadyTrue => (LineTone::Skipped, "already done".to_owned()),
                };
                self.finish_step(tone, &result, message.as_deref());
            }
            RunEvent::StepFailed {
                message,
                hints,
                duration,
                ..
            } => {
                self.summary.add_failure(message, hints);
                let word = if message == OperationError::STOPPED {
                    "stopped"
                } else {
                    "FAILED"
                };
                let result = format!("{word} after {}", format_duration(*duration));
                self.finish_step(LineTone::Bad, &result, None);
            }
            RunEvent::UndoStarted { title, .. } => {
                self.start_step("[undo]", title, now);
                let cause = self.summary.first_cause();
                cause.unwrap_or_default().clone_into(&mut self.activity);
            }
            RunEvent::UndoFinished { message, .. } => {
                self.summary.add_undo();
                self.finish_step(LineTone::Warning, "undone", message.as_deref());
            }
            RunEvent::UndoFailed { message, hints, .. } => {
                self.summary.add_failure(message, hints);
                self.finish_step(LineTone::Bad, "NOT UNDONE", None);
            }
            RunEvent::Note { level, text, host } => self.show_note(*level, text, host.as_deref()),
            RunEvent::Progress {
                text, done, total, ..
            } => {
                self.activity = progress_text(text, *done, *total);
                self.progress_at = Some(now);
            }
            RunEvent::RunFinished {
                end, message, next, ..
            } => {
                self.print_deferred_table();
                let seconds = self
                    .since
                    .take()
                    .map_or(0.0, |since| seconds_between(since, now));
                let message = message.as_deref().map(|text| self.strip_step_id(text));
                let summary = std::mem::take(&mut self.summary);
                let lines = summary.end_lines(*end, message, next, self.run.as_deref(), seconds);
                self.step = None;
                self.print_lines(lines);
            }
            event => {
                if let Some(activity) = self.tasks.follow(event) {
                    self.activity = activity;
                    self.progress_at = Some(now);
                }
                let style = self.style;
                let lines = self.tasks.result_lines(event, style.verbosity, style.quiet);
                self.print_lines(lines);
            }
        }
    }

    /// Updates the output as time passes. `terminal` is the current size of the terminal.
    pub fn tick(&mut self, now: Timestamp, terminal: Option<TerminalSize>) {
        self.style.terminal = terminal;
        let is_slow = |step: &RunningStep| seconds_between(step.since, now) >= OPEN_LINE_SECONDS;
        let is_long = |since| seconds_between(since, now) >= LONG_WAIT_SECONDS;
        match terminal {
            _ if self.style.quiet => {}
            Some(size) => self.screen.show_live(self.live_lines(now, size)),
            None if self.progress_at.is_some_and(is_long) && !self.activity.is_empty() => {
                self.progress_at = None;
                self.print_lines(vec![(LineTone::Dim, self.activity.clone())]);
            }
            None if self.step.as_ref().is_some_and(is_slow) => self.screen.finish_line(" ..."),
            None => {}
        }
    }

    /// Leaves the terminal to another writer until `resume` is called. A question takes one line.
    /// Other output has an unknown height, so the plan's table can no longer be erased.
    pub fn pause(&mut self, is_question: bool) {
        match &mut self.table {
            Some(PlanTable::Shown { rows, .. }) if is_question => *rows += 1,
            Some(PlanTable::Shown { .. }) => self.table = None,
            _ => self.print_deferred_table(),
        }
        self.screen.pause();
    }

    pub fn resume(&mut self) {
        self.screen.resume();
    }

    /// Returns true if the terminal shows the whole plan, and has room for a question below it.
    pub fn shows_plan(&self) -> bool {
        matches!(self.table, Some(PlanTable::Shown { rows, rows_above }) if self.has_rows(rows + rows_above + 1))
    }

    /// Returns true if `rows` lines above the cursor are still visible on the terminal.
    fn has_rows(&self, rows: usize) -> bool {
        self.style.terminal.is_some_and(|size| rows < size.rows)
    }

    fn paint(&self, tone: LineTone, text: &str) -> String {
        let paint = AnsiPainter {
            on: self.style.color,
        };
        paint.text(tone, &escape_control(text))
    }

    fn start_run(&mut self, now: Timestamp, by_whom: &str) {
        self.abandon_run();
        self.since = Some(now);
        // A log needs the run id at once, because the process may be killed before its summary.
        if let Some(run) = &self.run
            && !self.style.quiet
            && (self.style.terminal.is_none() || !by_whom.is_empty())
        {
            let line = format!("run {run}{by_whom}");
            self.print_lines(vec![(LineTone::Dim, line)]);
        }
    }

    /// Prints the table and the failures that were held back, for a run that has no end event.
    fn abandon_run(&mut self) {
        self.screen.clear();
        self.step = None;
        self.print_deferred_table();
        let lines = std::mem::take(&mut self.summary).failure_lines(&[]);
        self.print_lines(lines);
    }

    fn show_plan(&mut self, title: &str, notes: &[String], steps: &[PlannedStep], now: Timestamp) {
        self.print_deferred_table();
        let style = self.style;
        let columns = style.terminal.map(|size| size.columns);
        let mut head = format!("{}\n", self.paint(LineTone::Strong, title));
        head += &plan::draw_notes(notes, columns);
        let mut table = plan::draw_steps(steps, style.verbosity > 0, columns);
        if style.quiet {
            table = std::mem::take(&mut head) + &table;
        }

        self.screen.print(&head);
        if style.terminal.is_none() && !style.needs_plan && style.verbosity == 0 {
            self.table = Some(PlanTable::Deferred(table));
        } else {
            self.screen.print(&table);
            // The first line of the table is never erased. An answer that was typed ahead takes no
            // line, and a note of the plan must not be erased in its place.
            self.table = Some(PlanTable::Shown {
                rows: table.lines().count().saturating_sub(1),
                rows_above: head.lines().count() + 1,
            });
        }

        self.planned = steps.to_vec();
        self.planned_at = Some(now);
        self.steps_started = 0;
        self.activity.clear();
    }

    fn print_deferred_table(&mut self) {
        if let Some(PlanTable::Deferred(table)) = self.table.take() {
            self.screen.print(&table);
        }
    }

    /// Erases the plan's table when a step starts, and takes the wait for confirmation out of the
    /// duration of the run.
    fn replace_table(&mut self, now: Timestamp) {
        if let Some(PlanTable::Shown { rows, .. }) = self.table.take()
            && self.style.verbosity == 0
            && self.has_rows(rows)
        {
            self.screen.erase_lines(rows);
        }
        if let (Some(planned_at), Some(since)) = (self.planned_at.take(), self.since) {
            self.since = since.checked_add(now.duration_since(planned_at)).ok();
        }
    }

    fn step_label(&self, number: usize) -> String {
        format!("[{number}/{}]", self.planned.len().max(number))
    }

    fn step_head(&self, label: &str, title: &str) -> String {
        let columns = self.step_label(self.planned.len()).len();
        format!("{label:>columns$} {title}")
    }

    /// Returns the spaces after `head` that align the results of all steps in one column.
    fn gap_after(&self, head: &str) -> String {
        let titles = self.planned.iter().map(|step| width(&step.title));
        let longest = titles.max().unwrap_or(0).min(plan::TITLE_COLUMNS);
        let columns = width(&self.step_head("", "")) + longest;
        " ".repeat(columns.saturating_sub(width(head)) + 2)
    }

    fn start_step(&mut self, label: &str, title: &str, now: Timestamp) {
        let head = self.step_head(label, title);
        let is_announced = self.style.terminal.is_none() && !self.style.quiet;
        if is_announced {
            self.screen.open_line(&escape_control(&head));
        }
        self.step = Some(RunningStep {
            head,
            since: now,
            is_announced,
        });
        self.tasks = StepTasks::default();
        self.progress_at = None;
        self.activity.clear();
    }

    fn finish_step(&mut self, tone: LineTone, result: &str, message: Option<&str>) {
        self.activity.clear();
        let Some(RunningStep { head, .. }) = self.step.take() else {
            return;
        };
        if self.style.quiet && !matches!(tone, LineTone::Bad | LineTone::Warning) {
            return;
        }

        let gap = self.gap_after(&head);
        let mut detail = message.map(|text| format!(": {text}")).unwrap_or_default();
        if self.style.verbosity == 0
            && let Some(size) = self.style.terminal
        {
            let room = size
                .columns
                .saturating_sub(width(&head) + gap.len() + result.len());
            detail = if width(&detail) <= room || room >= USEFUL_COLUMNS {
                truncate_line(&detail, room)
            } else {
                String::new()
            };
        }

        let rest = format!(
            "{gap}{}{}",
            self.paint(tone, result),
            escape_control(&detail)
        );
        if self.screen.is_line_open() {
            self.screen.finish_line(&rest);
        } else {
            self.screen
                .print(&format!("{}{rest}\n", escape_control(&head)));
        }
    }

    fn show_note(&mut self, level: MessageLevel, text: &str, host: Option<&str>) {
        let (prefix, tone) = match level {
            _ if text == NO_HOSTS || text == NO_MORE_HOSTS => return,
            MessageLevel::Debug if self.style.verbosity == 0 => return,
            MessageLevel::Info if self.style.quiet => return,
            MessageLevel::Debug => ("", LineTone::Dim),
            MessageLevel::Info => ("", LineTone::Plain),
            MessageLevel::Warning => ("warning: ", LineTone::Warning),
            MessageLevel::Error => ("error: ", LineTone::Bad),
        };
        let host = host.map(|host| format!("{host}: ")).unwrap_or_default();
        self.print_lines(vec![(tone, format!("{prefix}{host}{text}"))]);
    }

    /// Prints lines that stay. During a step, they are indented below the step's heading.
    fn print_lines(&mut self, lines: Vec<(LineTone, String)>) {
        if lines.is_empty() {
            return;
        }
        self.print_deferred_table();
        self.screen.finish_line(" ...");

        let mut text = String::new();
        let mut indent = "";
        if let Some(step) = &mut self.step {
            indent = INDENT;
            if !std::mem::replace(&mut step.is_announced, true) {
                text = format!("{} ...\n", escape_control(&step.head));
            }
        }
        for (tone, line) in lines {
            text.extend([indent, &self.paint(tone, &line), "\n"]);
        }
        self.screen.print(&text);
    }

    /// Removes the id of the failed step from the start of a message, because the line of that step
    /// is already shown above.
    fn strip_step_id<'a>(&self, message: &'a str) -> &'a str {
        let is_step = |id: &str| self.planned.iter().any(|step| step.id == id);
        let parts = message.split_once(": ").filter(|(id, _)| is_step(id));
        parts.map_or(message, |(_, rest)| rest)
    }

    /// Returns the live lines: the running step (or the command, if no step runs), followed by the
    /// remaining steps.
    fn live_lines(&self, now: Timestamp, size: TerminalSize) -> Vec<String> {
        let (head, since) = match (&self.step, self.since) {
            (Some(step), _) => (&step.head, step.since),
            (None, Some(since)) => (&self.command, since),
            (None, None) => return Vec::new(),
        };

        // A character in the last column makes some terminals begin a new line.
        let columns = size.columns.saturating_sub(1);
        let head = truncate_line(head, columns.saturating_sub(USEFUL_COLUMNS / 2));
        let took = format_duration(seconds_between(since, now));
        let line = format!("{head}  {took}  {}", self.activity);
        let draw_line =
            |tone, line: &str| self.paint(tone, truncate_line(line, columns).trim_end());
        let mut lines = vec![draw_line(LineTone::Strong, &line)];
        // The end of the activity is the reason for a wait. To avoid cutting it off, the activity
        // gets its own line.
        if width(&line) > columns && size.rows > 4 {
            lines = vec![
                draw_line(LineTone::Strong, &format!("{head}  {took}")),
                draw_line(LineTone::Plain, &format!("  {}", self.activity)),
            ];
        }

        if self.step.is_some() && self.summary.first_cause().is_none() {
            let to_come = (1..).zip(&self.planned).skip(self.steps_started);
            // Keep half of the terminal for the earlier output.
            for (number, step) in to_come.take(size.rows / 2) {
                let mut line = self.step_head(&self.step_label(number), &step.title);
                if step.point_of_no_return && !step.done {
                    line = format!("{line}{}point of no return", self.gap_after(&line));
                }
                lines.push(draw_line(LineTone::Dim, &line));
            }
        }
        lines
    }
}

impl<W: Write> Drop for OperationRenderer<W> {
    fn drop(&mut self) {
        self.abandon_run();
    }
}

fn seconds_between(since: Timestamp, now: Timestamp) -> f64 {
    now.duration_since(since).as_secs_f64().max(0.0)
}

fn progress_text(text: &str, done: Option<u64>, total: Option<u64>) -> String {
    match done.zip(total).filter(|(_, total)| *total > 0) {
        Some((done, total)) => format!("{}% {text}", (done.saturating_mul(100) / total).min(100)),
        None => text.to_owned(),
    }
}
