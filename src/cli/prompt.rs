//! Prompts on the terminal. Ctrl-C and SIGTERM end any prompt at once.

use crate::output::result_text::escape_control;
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The interval at which a prompt checks for a signal.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

// These flags are global because signals and the terminal belong to the whole process.
static SIGNAL_RECEIVED: AtomicBool = AtomicBool::new(false);
static PROMPT_OPEN: AtomicBool = AtomicBool::new(false);
static PROMPT_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Ends the open prompt and all later ones. Returns true if one was open or has been interrupted.
pub(crate) fn interrupt() -> bool {
    let was_open = PROMPT_OPEN.load(Ordering::SeqCst) || was_interrupted();
    SIGNAL_RECEIVED.store(true, Ordering::SeqCst);
    was_open
}

/// Returns whether a prompt was ended by a signal instead of an answer.
pub(crate) fn was_interrupted() -> bool {
    PROMPT_INTERRUPTED.load(Ordering::SeqCst)
}

/// Asks until the answer is yes or no. A signal and the end of input mean no.
pub(crate) fn confirm(question: &str) -> bool {
    let mut question = format!("{question} [y/n] ");
    while let Ok(answer) = ask_line(&question) {
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => return true,
            "n" | "no" => return false,
            _ => "Answer yes or no: ".clone_into(&mut question),
        }
    }
    false
}

/// Asks on standard error and reads one line.
pub(crate) fn ask_line(question: &str) -> io::Result<String> {
    let question = escape_control(question).into_owned();
    wait_for_answer(move || {
        write!(io::stderr(), "{question}")?;
        read_input_line()
    })
}

/// Asks without showing what is typed.
pub(crate) fn ask_hidden(question: &str) -> io::Result<String> {
    let terminal = File::open("/dev/tty")?;
    let modes = tcgetattr(&terminal)?;
    let question = escape_control(question).into_owned();
    let answer = wait_for_answer(move || rpassword::prompt_password(question));
    // Restore the modes here, because an interrupted reader can't turn the echo on again.
    tcsetattr(&terminal, OptionalActions::Now, &modes)?;
    answer
}

/// Reads the answer to a question that was already shown.
pub(crate) fn read_line() -> io::Result<String> {
    wait_for_answer(read_input_line)
}

fn read_input_line() -> io::Result<String> {
    let mut line = String::new();
    if io::stdin().read_line(&mut line)? == 0 {
        let why = "standard input is closed";
        return Err(io::Error::new(ErrorKind::UnexpectedEof, why));
    }
    line.truncate(line.trim_end_matches(['\r', '\n']).len());
    Ok(line)
}

/// Runs `read` and waits for its answer or for a signal. A blocking read can't be cancelled, so it
/// runs in a thread that may be abandoned.
fn wait_for_answer(
    read: impl FnOnce() -> io::Result<String> + Send + 'static,
) -> io::Result<String> {
    let _pause = super::live_output::pause_for_question();
    PROMPT_OPEN.store(true, Ordering::SeqCst);
    let (sender, answers) = mpsc::channel();
    if !SIGNAL_RECEIVED.load(Ordering::SeqCst) {
        std::thread::spawn(move || sender.send(read()));
    }

    let answer = loop {
        match answers.recv_timeout(POLL_INTERVAL) {
            Ok(answer) => break answer,
            Err(RecvTimeoutError::Timeout) if !SIGNAL_RECEIVED.load(Ordering::SeqCst) => {}
            Err(_) => break Err(io::Error::new(ErrorKind::Interrupted, "interrupted")),
        }
    };

    let is_interrupted = matches!(&answer, Err(error) if error.kind() == ErrorKind::Interrupted);
    if is_interrupted && !PROMPT_INTERRUPTED.swap(true, Ordering::SeqCst) {
        // End the line, because the cursor is still behind the question.
        let _closed = writeln!(io::stderr());
    }
    PROMPT_OPEN.store(false, Ordering::SeqCst);
    answer
}
