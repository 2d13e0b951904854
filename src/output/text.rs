//! Draws plays as `ansible-playbook` does, and ad hoc tasks as `ansible` does. Operations are drawn
//! by the module `operation`.

use super::adhoc;
use super::callback::{CallbackSet, CallbackSettings};
use super::color::{AnsiPainter, LineTone};
use super::failure_hints::FailureHints;
use super::result_text::escape_control;
use super::terminal::TerminalOutput;
use crate::journal::{EventRecord, MessageLevel, NO_HOSTS, NO_MORE_HOSTS, RunEnd, RunEvent};
use std::io::{self, Write};

/// Options for drawing a run.
#[derive(Debug, Clone)]
pub struct TextStyle {
    pub color: bool,
    /// True if standard output is a terminal.
    pub terminal: bool,
    /// Report only failures and the end of the run.
    pub quiet: bool,
    /// Width of banners.
    pub columns: usize,
    /// From 1 on, the results of successful tasks are shown too.
    pub verbosity: u8,
    /// The settings for drawing plays.
    pub callbacks: CallbackSettings,
}

/// Draws the event records of a run as they arrive.
pub struct TextRenderer<W> {
    screen: TerminalOutput<W>,
    paint: AnsiPainter,
    style: TextStyle,
    callbacks: CallbackSet,
    /// True if the run is an ad hoc task (`kopsrun exec`), whose output is what the user wants to
    /// see.
    ad_hoc: bool,
    /// True if the run consists only of plays (`kopsrun play`).
    plays: bool,
    advice: FailureHints,
}

fn is_about_no_hosts(note: &str) -> bool {
    note == NO_HOSTS || note == NO_MORE_HOSTS
}

impl<W: Write> TextRenderer<W> {
    /// Creates a renderer. Warnings go to `err`, and so do failures if the callback settings say
    /// so.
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
            advice: FailureHints::default(),
        }
    }

    /// Draws one record. Fails when the output can't be written, as on a closed pipe.
    pub fn draw(&mut self, record: &EventRecord) -> io::Result<()> {
        let drawn = self.lines(record);
        // On a terminal, the hints are already printed below the result. Otherwise they go to
        // standard error, even if the reader of standard output has closed the pipe.
        if !self.style.terminal && !self.ad_hoc {
            let aside = self.advice.stderr_lines(&record.event);
            self.screen
                .err
                .write_all(escape_control(&aside).as_bytes())?;
        }
        drawn
    }

    fn lines(&mut self, record: &EventRecord) -> io::Result<()> {
        let is_info = matches!(
            record.event,
            RunEvent::Note {
                level: MessageLevel::Info,
                ..
            }
        );
        if self.style.quiet && is_info {
            return Ok(());
        }

        match &record.event {
            RunEvent::RunStarted { id, command, .. } => {
                self.ad_hoc = command == "exec"
                    && self.style.callbacks.kind != super::callback::StdoutCallbackKind::Oneline;
                self.plays = command == "play";
                self.run_started(id, command)?;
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
            | RunEvent::MetaResult { .. }
            | RunEvent::Notified { .. }
            | RunEvent::Asked { .. }
            | RunEvent::Stats { .. } => {
                if self.ad_hoc {
                    self.callbacks.follow(&record.event);
                } else {
                    self.callbacks.draw(record, &mut self.screen)?;
                }
            }
            RunEvent::Note { text, .. } if is_about_no_hosts(text) && self.ad_hoc => {}
            RunEvent::Note { text, .. } if is_about_no_hosts(text) => {
                self.callbacks.draw(record, &mut self.screen)?;
            }
            RunEvent::Note { level, text, host } => self.note(*level, text, host.as_deref())?,
            // Any other end of a run is visible in the recap.
            RunEvent::RunFinished {
                end: RunEnd::Interrupted,
                ..
            } => self.line(LineTone::Warning, "interrupted")?,
            // Only operations have plans and steps.
            _ => {}
        }
        self.screen.out.flush()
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

    fn note(&mut self, level: MessageLevel, text: &str, host: Option<&str>) -> io::Result<()> {
        let (prefix, tone) = match level {
            MessageLevel::Debug if self.style.verbosity < 3 => return Ok(()),
            MessageLevel::Debug => ("", LineTone::Dim),
            MessageLevel::Info => ("", LineTone::Plain),
            MessageLevel::Warning => ("[WARNING]: ", LineTone::Warning),
            MessageLevel::Error => ("error: ", LineTone::Bad),
        };
        let host = host.map(|host| format!("{host}: ")).unwrap_or_default();
        // Like Ansible, keep standard output for the output of plays.
        if level == MessageLevel::Warning && (self.plays || self.ad_hoc) {
            return self.screen.error(tone, &format!("{prefix}{host}{text}"));
        }
        if level == MessageLevel::Error && self.plays {
            return self.screen.error(tone, &format!("[ERROR]: {host}{text}"));
        }
        self.line(tone, &format!("{prefix}{host}{text}"))
    }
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
        let mut renderer = TextRenderer::new(&mut out, Box::new(io::sink()), quiet());
        for (seq, event) in events.into_iter().enumerate() {
            let time = "2026-11-20T22:40:00Z".parse().unwrap();
            renderer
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
}
