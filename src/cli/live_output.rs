//! Keeps the live lines of an operation moving, and out of the way of everything else that is written to the terminal.

use super::context::CommandContext;
use crate::journal::{EventObserver, EventRecord, RunMeta};
use crate::output::operation::{OperationRenderer, OperationStyle, TerminalSize};
use jiff::Timestamp;
use std::io::{self, Stdout};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::time::Duration;

const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// Empty when the run is over.
type RendererSlot = Mutex<Option<OperationRenderer<Stdout>>>;

/// The terminal belongs to the process, and one operation at a time draws on it.
static CURRENT: Mutex<Weak<RendererSlot>> = Mutex::new(Weak::new());

/// Ends the drawing together with the run, not when the ticking thread notices it.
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

/// The style for standard output, without live lines.
pub(crate) fn style(context: &CommandContext) -> OperationStyle {
    OperationStyle {
        color: context.color,
        terminal: None,
        needs_plan: context.interactive,
        quiet: context.quiet,
        verbosity: context.verbosity,
    }
}

/// Draws the operation of this run on standard output.
pub(super) fn observer(meta: &RunMeta, context: &CommandContext) -> EventObserver {
    let is_live = context.terminal && context.variable("TERM") != Some("dumb");
    let style = OperationStyle {
        terminal: is_live.then(terminal_size),
        ..style(context)
    };
    let renderer = OperationRenderer::new(io::stdout(), style, &meta.id, &meta.command);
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

/// While it exists, an operation draws nothing.
#[must_use]
pub(crate) struct OutputPause(Option<Arc<RendererSlot>>);

/// For who writes to the terminal while an operation may run.
pub(crate) fn pause() -> OutputPause {
    OutputPause::begin(false)
}

/// The same for a question of one line.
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

/// Erases the live lines for good. A reader that blocks the output must not keep the process from ending.
pub(crate) fn pause_before_exit() {
    let (sender, is_paused) = mpsc::channel();
    std::thread::spawn(move || sender.send(pause()));
    std::mem::forget(is_paused.recv_timeout(TICK_INTERVAL));
}

/// A whole plan is the last thing on the terminal, so a question needn't repeat its notes.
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

/// Serial consoles report no size.
fn terminal_size() -> TerminalSize {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok();
    let size = size.filter(|size| size.ws_col > 0 && size.ws_row > 0);
    let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col, size.ws_row));
    TerminalSize {
        columns: columns.into(),
        rows: rows.into(),
    }
}
