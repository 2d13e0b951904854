//! Tests that need a controlled clock or two concurrent hosts. The output of real runs is in
//! `tests/vectors/messages.snap`.

use super::*;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::rc::Rc;

#[derive(Clone, Default)]
struct SharedBuffer(Rc<RefCell<Vec<u8>>>);

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A run of two steps, at the beginning of the first.
struct DrawnRun {
    renderer: OperationRenderer<SharedBuffer>,
    out: SharedBuffer,
}

const NARROW: Option<TerminalSize> = Some(TerminalSize {
    columns: 40,
    rows: 24,
});

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).expect("a time")
}

impl DrawnRun {
    fn new(style: OperationStyle) -> Self {
        let out = SharedBuffer::default();
        let renderer = OperationRenderer::new(out.clone(), style, Some("7"), "add-node");
        let mut run = Self { renderer, out };
        let step = |id, title| json!({"id": id, "title": title, "sentence": ""});
        let steps = [step("prepare", "Prepare"), step("join", "Join")];
        run.draw(json!({"event": "run_resumed", "user": "", "host": "", "pid": 1, "version": ""}));
        run.draw(json!({"event": "plan", "title": "Add", "steps": steps}));
        run.take_text();
        run.draw(json!({"event": "step_started", "step": "prepare", "title": "Prepare"}));
        run
    }

    fn draw(&mut self, event: Value) {
        let event = serde_json::from_value(event).expect("an event");
        self.renderer.draw(&EventRecord {
            seq: 0,
            time: at(0),
            event,
        });
    }

    fn draw_task(&mut self, host: &str, status: &str, detail: &str, result: &Value) {
        self.draw(json!({
            "event": "host_result", "host": host, "task": "Restart", "status": status,
            "detail": detail, "result": result, "duration": 0.1,
        }));
    }

    fn succeed(&mut self) {
        self.draw(json!({"event": "step_succeeded", "step": "prepare", "outcome": "done", "duration": 0.5}));
    }

    fn take_text(&self) -> String {
        String::from_utf8(self.out.0.take()).expect("text")
    }
}

#[test]
fn a_log_gets_one_line_for_a_quick_step_and_two_for_a_slow_one() {
    for (seconds, begin) in [(4, ""), (5, "[1/2] Prepare ...\n")] {
        let mut run = DrawnRun::new(OperationStyle::default());
        run.draw_task("node1", "changed", "normal", &json!({}));
        run.renderer.tick(at(seconds), None);
        run.succeed();
        assert_eq!(
            run.take_text(),
            format!("{begin}[1/2] Prepare  done in 0.5 s\n")
        );
    }
}

#[test]
fn a_log_is_told_once_about_a_long_wait() {
    let mut run = DrawnRun::new(OperationStyle::default());
    run.draw(json!({"event": "progress", "text": "waiting for w1"}));
    for (seconds, is_told) in [(10, false), (20, true), (40, false)] {
        run.renderer.tick(at(seconds), None);
        assert_eq!(run.take_text().contains("waiting for w1"), is_told);
    }
}

#[test]
fn the_live_line_ticks_within_the_terminal_and_leaves_a_question_alone() {
    let mut run = DrawnRun::new(OperationStyle {
        terminal: NARROW,
        ..OperationStyle::default()
    });
    run.take_text();
    let text = format!("a\x1b[9Ab\n{}", "界".repeat(40));
    run.draw(json!({"event": "progress", "text": text, "done": 1, "total": 4}));
    run.renderer.tick(at(12), NARROW);
    assert_eq!(
        run.take_text(),
        "\r\x1b[J[1/2] Prepare  12 s\n  25% a [9Ab 界界界界界界界界界界界界…\n[2/2] Join\x1b[2A\r"
    );

    run.renderer.pause(true);
    assert_eq!(run.take_text(), "\r\x1b[J");
    run.renderer.tick(at(13), NARROW);
    run.succeed();
    assert_eq!(run.take_text(), "");
    run.renderer.resume();
    assert_eq!(run.take_text(), "[1/2] Prepare  done in 0.5 s\n");
}

#[test]
fn tasks_of_two_hosts_are_told_apart() {
    let mut run = DrawnRun::new(OperationStyle {
        verbosity: 1,
        ..OperationStyle::default()
    });
    run.draw_task("node2", "changed", "normal", &json!({}));
    run.draw_task("node1", "ok", "normal", &json!({}));
    assert_eq!(
        run.take_text(),
        "[1/2] Prepare ...\n    node2: changed: Restart\n    node1: ok: Restart\n"
    );
}

#[test]
fn debug_tasks_are_shown_and_assertions_are_not() {
    let mut run = DrawnRun::new(OperationStyle::default());
    run.draw_task("node1", "ok", "always", &json!({"msg": "drained"}));
    run.draw(json!({"event": "task_started", "name": "Restart", "module": "assert"}));
    run.draw_task(
        "node1",
        "ok",
        "always",
        &json!({"msg": "All assertions passed"}),
    );
    assert_eq!(
        run.take_text(),
        "[1/2] Prepare ...\n    node1: Restart\n      drained\n"
    );
}

#[test]
fn a_quiet_run_shows_a_failed_task_in_full_and_the_cause_once() {
    let mut run = DrawnRun::new(OperationStyle {
        quiet: true,
        ..OperationStyle::default()
    });
    run.succeed();
    run.draw(json!({"event": "step_started", "step": "join", "title": "Join"}));
    run.draw_task(
        "node1",
        "failed",
        "normal",
        &json!({"rc": 1, "stderr": "one\ntwo\n"}),
    );
    run.draw(json!({"event": "step_failed", "step": "join", "message": "no unit", "hints": ["install it"], "duration": 2.0}));
    run.draw(json!({"event": "run_finished", "end": "stuck", "exit_code": 3, "message": "join: no unit", "next": ["install it"]}));
    insta::assert_snapshot!(run.take_text(), @r"
    [2/2] Join ...
        node1: FAILED: Restart
          rc: 1
          stderr:
            one
            two
    [2/2] Join     FAILED after 2.0 s
    STUCK half-way, your decision is needed: no unit
    Next steps:
      - install it
    1 step done in 0.0 s; record: kopsrun runs show 7
    ");
}

#[test]
fn a_record_without_an_end_still_shows_the_cause() {
    let mut run = DrawnRun::new(OperationStyle::default());
    run.draw(
        json!({"event": "step_failed", "step": "prepare", "message": "no unit", "duration": 2.0}),
    );
    let out = run.out.clone();
    drop(run);
    assert!(
        out.0
            .take()
            .ends_with(b"FAILED after 2.0 s\nerror: no unit\n")
    );
}
