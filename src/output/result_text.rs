//! Makes text safe for a terminal. Output of hosts is shown on the operator's screen, and a name
//! with control sequences could rewrite the plan above the confirmation prompt.

use kopsrun_safe_types::foreign::is_steering;
use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};

/// Colours and weights that kopsrun and Ansible's modules write. None of them hides text or moves the cursor.
const COLOURS: [&str; 14] = [
    "0", "1", "2", "93", "31", "32", "33", "34", "35", "36", "91", "92", "94", "96",
];
/// The code for grey. It is allowed only in this form: `30` alone is black, which can hide text, as
/// white and background colours can.
const GREY: &str = "1;30";

/// True if the output goes to a terminal.
static WATCHED: AtomicBool = AtomicBool::new(false);

/// Records whether the output goes to a terminal. Called once, by the code that detects it.
pub fn set_terminal(yes: bool) {
    WATCHED.store(yes, Ordering::Relaxed);
}

/// Escapes the control characters that a terminal would interpret. Logs are escaped too, because
/// they are later shown on terminals. They get JSON escapes, so that JSON keeps its meaning.
pub fn escape_control(text: &str) -> Cow<'_, str> {
    escape(text, !WATCHED.load(Ordering::Relaxed))
}

/// Makes control characters visible. Colours, tabs and line ends are kept.
pub(crate) fn escape_for_terminal(text: &str) -> Cow<'_, str> {
    escape(text, false)
}

fn escape(text: &str, as_json: bool) -> Cow<'_, str> {
    let is_unsafe = |c: char| is_steering(c) && !matches!(c, '\n' | '\t');
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }

    let mut out = String::with_capacity(text.len() + 16);
    let mut rest = text;
    while let Some(at) = rest.find(is_unsafe) {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        if let Some(length) = colour(rest) {
            out.push_str(&rest[..length]);
            rest = &rest[length..];
            continue;
        }
        let c = rest.chars().next().unwrap_or_default();
        if rest.starts_with("\r\n") {
            // Drop the `\r` of a Windows line end.
        } else if as_json {
            out.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            out.extend(c.escape_default());
        }
        rest = &rest[c.len_utf8()..];
    }
    out.push_str(rest);
    Cow::Owned(out)
}

/// Returns the length of the allowed colour sequence at the start of `text`, or `None` if there is
/// none.
fn colour(text: &str) -> Option<usize> {
    let codes = text.strip_prefix("\x1b[")?;
    let end = codes.find(|c: char| !c.is_ascii_digit() && c != ';')?;
    let is_allowed =
        &codes[..end] == GREY || codes[..end].split(';').all(|code| COLOURS.contains(&code));
    (codes[end..].starts_with('m') && is_allowed).then_some(end + 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves docs/security.md: "A host cannot manipulate your terminal".
    #[test]
    fn a_terminal_gets_colours_and_nothing_else_that_it_obeys() {
        let fine = "a\tb\n\x1b[0;32mgreen\x1b[0m größe";
        assert_eq!(escape_for_terminal(fine), fine);
        for (input, shown) in [
            ("x\x1b[2Ay", "x\\u{1b}[2Ay"),
            ("\x1b]0;title\x07", "\\u{1b}]0;title\\u{7}"),
            ("a\rb", "a\\rb"),
            ("a\r\nb", "a\nb"),
            ("\x1b[8mhidden", "\\u{1b}[8mhidden"),
            ("\x1b[008m\x1b[30;40m", "\\u{1b}[008m\\u{1b}[30;40m"),
            ("\u{9b}2J", "\\u{9b}2J"),
            ("\u{202e}txt", "\\u{202e}txt"),
            ("\x1b[", "\\u{1b}["),
        ] {
            assert_eq!(escape_for_terminal(input), shown);
        }
    }
}
