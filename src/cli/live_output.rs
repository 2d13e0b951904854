//! Refreshes the live progress lines of an operation, and pauses them while anything else writes to
//! the terminal.

use super::context::CommandContext;
use crate::journal::{EventObserver, EventRecord};
use crate::output::operation::{OperationRenderer, OperationStyle, TerminalSize};
use jiff::Timestamp;
use std::io::{self, Stdout};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::time::Duration;

const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// The shared renderer. The slot is empty once the run has ended.
type RendererSlot = Mutex<Option<OperationRenderer<Stdout>>>;

/// The renderer that is drawing now. It is global because the process has one terminal, on which
/// one operation draws at a time.
static CURRENT: Mutex<Weak<RendererSlot>> = Mutex::new(Weak::new());

/// Drops the renderer as soon as the run ends, without waiting for the refresh thread.
struct RendererOwner(Arc<RendererSlot>);

impl RendererOwner {
    fn draw(&self, record: &EventRecord) {
        if let Some(renderer) = lock(&self.0).as_mut() {
            renderer.draw(record);
        }
    }
}

impl Drop for RendererOwner {
    fn drop(&mut self) {
        lock(&self.0).take();
    }
}

/// Returns the style for standard output, without live lines.
pub(crate) fn style(context: &CommandContext) -> OperationStyle {
    OperationStyle {
        color: context.color,
        terminal: None,
        needs_plan: context.interactive,
        quiet: context.quiet,
        verbosity: context.verbosity,
    }
}

/// Returns an observer that draws the operation on standard output. `run` is the ID of its run, or
/// `None` if the record is not kept.
pub(super) fn observer(
    run: Option<&str>,
    command: &str,
    context: &CommandContext,
) -> EventObserver {
    let is_live = context.terminal && context.variable("TERM") != Some("dumb");
    let style = OperationStyle {
        terminal: is_live.then(terminal_size),
        ..style(context)
    };
    let renderer = OperationRenderer::new(io::stdout(), style, run, command);

    let slot = Arc::new(Mutex::new(Some(renderer)));
    *lock(&CURRENT) = Arc::downgrade(&slot);
    let owner = RendererOwner(Arc::clone(&slot));

    std::thread::spawn(move || {
        loop {
            std::thread::sleep(TICK_INTERVAL);
            match lock(&slot).as_mut() {
                Some(renderer) => renderer.tick(Timestamp::now(), is_live.then(terminal_size)),
                None => return,
            }
        }
    });
    Box::new(move |record| owner.draw(record))
}

/// A guard that keeps the operation from drawing until it is dropped.
#[must_use]
pub(crate) struct OutputPause(Option<Arc<RendererSlot>>);

/// Pauses the live lines. Call it before writing to the terminal while an operation may be running.
pub(crate) fn pause() -> OutputPause {
    OutputPause::begin(false)
}

/// Pauses the live lines for a question that takes one line.
pub(crate) fn pause_for_question() -> OutputPause {
    OutputPause::begin(true)
}

impl OutputPause {
    fn begin(is_question: bool) -> Self {
        let slot = lock(&CURRENT).upgrade();
        if let Some(slot) = &slot
            && let Some(renderer) = lock(slot).as_mut()
        {
            renderer.pause(is_question);
        }
        Self(slot)
    }
}

impl Drop for OutputPause {
    fn drop(&mut self) {
        if let Some(slot) = &self.0
            && let Some(renderer) = lock(slot).as_mut()
        {
            renderer.resume();
        }
    }
}

/// Erases the live lines permanently. Waits only briefly, because a reader that blocks the output
/// must not keep the process from exiting.
pub(crate) fn pause_before_exit() {
    let (sender, is_paused) = mpsc::channel();
    std::thread::spawn(move || sender.send(pause()));
    std::mem::forget(is_paused.recv_timeout(TICK_INTERVAL));
}

/// Returns whether a complete plan is the last output on the terminal, so that a question need not
/// repeat the plan's notes.
pub(crate) fn shows_plan() -> bool {
    let slot = lock(&CURRENT).upgrade();
    slot.is_some_and(|slot| {
        lock(&slot)
            .as_ref()
            .is_some_and(OperationRenderer::shows_plan)
    })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the size of the terminal, or 80x24 if it reports none, as serial consoles do.
fn terminal_size() -> TerminalSize {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok();
    let size = size.filter(|size| size.ws_col > 0 && size.ws_row > 0);
    let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col, size.ws_row));
    TerminalSize {
        columns: columns.into(),
        rows: rows.into(),
    }
}
