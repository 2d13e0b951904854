//! Draws the events of a run for people: plays as ansible-playbook prints them, operations as numbered steps.

use super::callback::{CallbackSet, CallbackSettings};
use super::color::{AnsiPainter, LineTone};
use super::failure_hints::FailureHints;
use super::result_text::escape_control;
use super::terminal::TerminalOutput;
use super::{adhoc, plan};
use crate::journal::{
    EventRecord, MessageLevel, NO_HOSTS, NO_MORE_HOSTS, RunEnd, RunEvent, StepOutcome,
};
use std::io::{self, Write};

/// How runs are drawn.
#[derive(Debug, Clone)]
pub struct TextStyle {
    pub color: bool,
    /// Progress is drawn over itself.
    pub terminal: bool,
    /// Only what fails is told, and how the run ends.
    pub quiet: bool,
    /// Width of banners.
    pub columns: usize,
    /// 1: also the results of tasks that went well.
    pub verbosity: u8,
    /// How plays are drawn.
    pub callbacks: CallbackSettings,
}

/// Draws one record after the other.
pub struct TextRenderer<W> {
    screen: TerminalOutput<W>,
    paint: AnsiPainter,
    style: TextStyle,
    callbacks: CallbackSet,
    /// The run is a task by itself (`kopsrun exec`): what it printed is what was asked for.
    ad_hoc: bool,
    /// The run is of plays only.
    plays: bool,
    steps: usize,
    step: usize,
    /// A progress line stands and must be cleared before the next line.
    progress: bool,
    advice: FailureHints,
}

impl<W: Write> TextRenderer<W> {
    /// Warnings, and failures where the settings of callbacks want it, go to `err`.
    pub fn new(out: W, err: Box<dyn Write + Send>, style: TextStyle) -> Self {
        let paint = AnsiPainter { on: style.color };
        Self {
            screen: TerminalOutput {
                out,
                err,
                paint,
                columns: style.columns,
            },
            paint,
            callbacks: CallbackSet::new(style.callbacks.clone()),
            style,
            ad_hoc: false,
            plays: false,
            steps: 0,
            step: 0,
            progress: false,
            advice: FailureHints::default(),
        }
    }

    /// Draws one record. Fails when the output can't be written, as on a closed pipe.
    pub fn draw(&mut self, record: &EventRecord) -> io::Result<()> {
        let drawn = self.lines(record);
        // On a terminal it stands below the line itself. Who has read enough of the lines may still want it.
        if !self.style.terminal && !self.ad_hoc {
            let aside = self.advice.stderr_lines(&record.event);
            self.screen
                .err
                .write_all(escape_control(&aside).as_bytes())?;
        }
        drawn
    }

    fn lines(&mut self, record: &EventRecord) -> io::Result<()> {
        if self.style.quiet && self.is_routine(&record.event) {
            return Ok(());
        }
        if let RunEvent::Progress {
            text, done, total, ..
        } = &record.event
        {
            return self.progress(text, *done, *total);
        }
        self.clear_progress()?;
        match &record.event {
            RunEvent::RunStarted { id, command, .. } => {
                self.ad_hoc = command == "exec";
                self.plays = command == "play";
                self.run_started(id, command)?;
            }
            RunEvent::RunResumed { user, host, .. } => {
                self.line(LineTone::Dim, &format!("resumed by {user} on {host}"))?;
            }
            RunEvent::HostResult { hints, .. } if self.ad_hoc => {
                let text = adhoc::draw(&record.event, self.callbacks.module(), self.paint);
                self.screen
                    .out
                    .write_all(escape_control(&text).as_bytes())?;
                for line in self.advice.new_lines(None, hints) {
                    self.line(LineTone::Plain, &format!("  {line}"))?;
                }
            }
            RunEvent::PlaybookStarted { .. }
            | RunEvent::PlayStarted { .. }
            | RunEvent::TaskStarted { .. }
            | RunEvent::HostStarted { .. }
            | RunEvent::HostResult { .. }
            | RunEvent::LoopFinished { .. }
            | RunEvent::Included { .. }
            | RunEvent::Retrying { .. }
            | RunEvent::Polled { .. }
            | RunEvent::Notified { .. }
            | RunEvent::Asked { .. }
            | RunEvent::Stats { .. } => match self.ad_hoc {
                true => self.callbacks.follow(&record.event),
                false => self.callbacks.draw(record, &mut self.screen)?,
            },
            RunEvent::Note { text, .. } if text == NO_HOSTS || text == NO_MORE_HOSTS => {
                if !self.ad_hoc {
                    self.callbacks.draw(record, &mut self.screen)?;
                }
            }
            RunEvent::Plan {
                title,
                notes,
                steps,
            } => {
                self.steps = steps.len();
                self.step = 0;
                let text = plan::draw(title, notes, steps, self.paint);
                self.screen
                    .out
                    .write_all(escape_control(&text).as_bytes())?;
            }
            RunEvent::StepStarted { title, .. } => {
                self.step += 1;
                let number = format!("[{}/{}]", self.step, self.steps.max(self.step));
                self.line(LineTone::Strong, &format!("{number} {title}"))?;
            }
            RunEvent::StepSucceeded {
                outcome,
                message,
                duration,
                ..
            } => {
                self.step_succeeded(*outcome, message.as_deref(), *duration)?;
            }
            RunEvent::StepFailed { message, hints, .. } => {
                self.line(LineTone::Bad, &format!("      failed: {message}"))?;
                self.hints(hints)?;
            }
            RunEvent::UndoStarted { title, .. } => {
                self.line(LineTone::Warning, &format!("undoing: {title}"))?;
            }
            RunEvent::UndoFinished { message, .. } => {
                self.line(
                    LineTone::Plain,
                    &format!("      undone{}", tail(message.as_deref())),
                )?;
            }
            RunEvent::UndoFailed { message, hints, .. } => {
                self.line(
                    LineTone::Bad,
                    &format!("      could not be undone: {message}"),
                )?;
                self.hints(hints)?;
            }
            RunEvent::Note { level, text, host } => self.note(*level, text, host.as_deref())?,
            RunEvent::Progress { .. } => {}
            RunEvent::RunFinished {
                end, message, next, ..
            } => self.show_run_end(*end, message.as_deref(), next)?,
        }
        self.screen.out.flush()
    }

    /// What nobody misses while all goes well. Who is to confirm a plan at a terminal sees it.
    fn is_routine(&self, event: &RunEvent) -> bool {
        match event {
            RunEvent::Progress { .. }
            | RunEvent::RunResumed { .. }
            | RunEvent::StepStarted { .. }
            | RunEvent::StepSucceeded { .. } => true,
            RunEvent::Plan { .. } => !self.style.terminal,
            RunEvent::Note { level, .. } => *level == MessageLevel::Info,
            _ => false,
        }
    }

    fn line(&mut self, tone: LineTone, text: &str) -> io::Result<()> {
        writeln!(
            self.screen.out,
            "{}",
            self.paint.text(tone, &escape_control(text))
        )
    }

    fn run_started(&mut self, id: &str, command: &str) -> io::Result<()> {
        if command != "play" && (self.style.verbosity > 0 || command != "exec") {
            self.line(LineTone::Dim, &format!("run {id}"))?;
        }
        Ok(())
    }

    fn step_succeeded(
        &mut self,
        outcome: StepOutcome,
        message: Option<&str>,
        duration: f64,
    ) -> io::Result<()> {
        match outcome {
            StepOutcome::Done => self.line(
                LineTone::Good,
                &format!("      done in {duration:.1} s{}", tail(message)),
            ),
            StepOutcome::AlreadyTrue => self.line(
                LineTone::Skipped,
                &format!("      already done{}", tail(message)),
            ),
        }
    }

    fn hints(&mut self, hints: &[String]) -> io::Result<()> {
        for hint in hints {
            self.line(LineTone::Plain, &format!("  hint: {hint}"))?;
        }
        Ok(())
    }

    fn note(&mut self, level: MessageLevel, text: &str, host: Option<&str>) -> io::Result<()> {
        let (prefix, tone) = match level {
            MessageLevel::Debug if self.style.verbosity < 3 => return Ok(()),
            MessageLevel::Debug => ("", LineTone::Dim),
            MessageLevel::Info => ("", LineTone::Plain),
            MessageLevel::Warning => ("[WARNING]: ", LineTone::Warning),
            MessageLevel::Error => ("error: ", LineTone::Bad),
        };
        let host = host.map(|host| format!("{host}: ")).unwrap_or_default();
        // As Ansible, which keeps its standard output for what plays say.
        if level == MessageLevel::Warning && (self.plays || self.ad_hoc) {
            return self.screen.error(tone, &format!("{prefix}{host}{text}"));
        }
        if level == MessageLevel::Error && self.plays {
            return self.screen.error(tone, &format!("[ERROR]: {host}{text}"));
        }
        let indent = if self.step > 0 && prefix.is_empty() {
            "      "
        } else {
            ""
        };
        self.line(tone, &format!("{indent}{prefix}{host}{text}"))
    }

    fn progress(&mut self, text: &str, done: Option<u64>, total: Option<u64>) -> io::Result<()> {
        if !self.style.terminal {
            return Ok(());
        }
        let share = match (done, total) {
            (Some(done), Some(total)) if total > 0 => format!(" {done}/{total}"),
            _ => String::new(),
        };
        let text = escape_control(text).replace('\n', " ");
        write!(self.screen.out, "\r\x1b[2K      {text}{share}")?;
        self.progress = true;
        self.screen.out.flush()
    }

    fn clear_progress(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.progress) {
            write!(self.screen.out, "\r\x1b[2K")?;
        }
        Ok(())
    }

    fn show_run_end(
        &mut self,
        end: RunEnd,
        message: Option<&str>,
        next: &[String],
    ) -> io::Result<()> {
        let (word, tone) = match end {
            RunEnd::Done => ("done", LineTone::Good),
            RunEnd::Refused => ("refused, nothing was changed", LineTone::Bad),
            RunEnd::Unwound => ("failed and rolled back", LineTone::Bad),
            RunEnd::Stuck => ("STUCK half-way, your decision is needed", LineTone::Bad),
            RunEnd::Failed => ("failed", LineTone::Bad),
            RunEnd::Interrupted => ("interrupted", LineTone::Warning),
        };
        // A play that went through has said so in its recap.
        if self.steps > 0 || end == RunEnd::Interrupted || message.is_some() || !next.is_empty() {
            match message {
                Some(message) => self.line(tone, &format!("{word}: {message}"))?,
                None => self.line(tone, word)?,
            }
        }
        if !next.is_empty() {
            self.line(LineTone::Plain, "Next steps:")?;
            for step in next {
                self.line(LineTone::Plain, &format!("  - {step}"))?;
            }
        }
        Ok(())
    }
}

fn tail(message: Option<&str>) -> String {
    message
        .map(|message| format!(": {message}"))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::{HostRecap, TaskStatus};
    use indexmap::IndexMap;
    use serde_json::{Value, json};

    fn quiet() -> TextStyle {
        TextStyle {
            quiet: false,
            color: false,
            terminal: false,
            columns: 79,
            verbosity: 0,
            callbacks: CallbackSettings::default(),
        }
    }

    fn drawn(events: Vec<RunEvent>) -> String {
        let mut out = Vec::new();
        let mut human = TextRenderer::new(&mut out, Box::new(io::sink()), quiet());
        for (seq, event) in events.into_iter().enumerate() {
            let time = "2026-11-20T22:40:00Z".parse().unwrap();
            human
                .draw(&EventRecord {
                    seq: seq as u64,
                    time,
                    event,
                })
                .unwrap();
        }
        String::from_utf8(out).unwrap()
    }

    fn result(status: TaskStatus, result: Value) -> RunEvent {
        RunEvent::HostResult {
            host: "node1".into(),
            task: "restart".into(),
            item: None,
            status,
            message: None,
            result,
            diff: None,
            delegate: Default::default(),
            detail: Default::default(),
            place: Some("site.yml:4:7".into()),
            hints: vec![],
            duration: 0.1,
        }
    }

    #[test]
    fn a_play_looks_as_in_ansible() {
        let text = drawn(vec![
            RunEvent::PlayStarted {
                name: "all".into(),
                hosts: vec!["node1".into()],
                check: false,
                place: None,
            },
            RunEvent::TaskStarted {
                name: "restart".into(),
                module: Some("command".into()),
                action: None,
                check: false,
                arguments: None,
                role: Some("etcd".into()),
                handler: false,
                hosts: 1,
                place: None,
            },
            result(TaskStatus::Changed, json!({})),
            result(
                TaskStatus::Failed,
                json!({"rc": 1, "msg": "non-zero return code", "stderr": "no such unit\n"}),
            ),
            RunEvent::Stats {
                hosts: IndexMap::from([(
                    "node1".to_owned(),
                    HostRecap {
                        ok: 1,
                        failed: 1,
                        ..HostRecap::default()
                    },
                )]),
                custom: IndexMap::new(),
            },
        ]);
        insta::assert_snapshot!(text, @r#"
        PLAY [all] *********************************************************************

        TASK [etcd : restart] **********************************************************
        changed: [node1]
        fatal: [node1]: FAILED! => {"msg": "non-zero return code", "rc": 1, "stderr": "no such unit\n", "stderr_lines": ["no such unit"]}

        PLAY RECAP *********************************************************************
        node1                      : ok=1    changed=0    unreachable=0    failed=1    skipped=0    rescued=0    ignored=0
        "#);
    }

    #[test]
    fn a_stuck_run_says_how_to_go_on() {
        let text = drawn(vec![RunEvent::RunFinished {
            end: RunEnd::Stuck,
            exit_code: 3,
            message: Some("the new member does not catch up".into()),
            next: vec!["kopsrun resume 7".into()],
        }]);
        insta::assert_snapshot!(text, @r"
        STUCK half-way, your decision is needed: the new member does not catch up
        Next steps:
          - kopsrun resume 7
        ");
    }

    #[test]
    fn progress_is_left_out_where_no_terminal_is() {
        let progress = RunEvent::Progress {
            step: None,
            text: "waiting".into(),
            done: None,
            total: None,
        };
        assert_eq!(drawn(vec![progress]), "");
    }
}
