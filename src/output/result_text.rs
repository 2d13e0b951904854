//! Text as a terminal may get it. What hosts say goes to the operator's screen, and a terminal obeys it: a name with control sequences
//! could rewrite the plan above the question whether to go on.

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};

/// Colours and weights that kopsrun and Ansible's modules write. None of them hides text or moves the cursor.
const COLOURS: [&str; 14] = [
    "0", "1", "2", "93", "31", "32", "33", "34", "35", "36", "91", "92", "94", "96",
];
/// Grey. Without its weight it is black, which hides text as white and backgrounds do.
const GREY: &str = "1;30";

/// A terminal gets what is written.
static WATCHED: AtomicBool = AtomicBool::new(false);

/// Set once, by the code that knows the terminal.
pub fn set_terminal(yes: bool) {
    WATCHED.store(yes, Ordering::Relaxed);
}

/// The text without what a terminal would obey. Logs are shown on terminals too. They get JSON's escapes, so that JSON keeps its meaning.
pub fn escape_control(text: &str) -> Cow<'_, str> {
    escape(text, !WATCHED.load(Ordering::Relaxed))
}

/// Control characters become visible; colours, tabs and ends of lines stay.
pub(crate) fn escape_for_terminal(text: &str) -> Cow<'_, str> {
    escape(text, false)
}

fn escape(text: &str, as_json: bool) -> Cow<'_, str> {
    let acts = |c: char| {
        c.is_control() && !matches!(c, '\n' | '\t')
            || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200e}' | '\u{200f}')
    };
    if !text.contains(acts) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    let mut rest = text;
    while let Some(at) = rest.find(acts) {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        if let Some(length) = colour(rest) {
            out.push_str(&rest[..length]);
            rest = &rest[length..];
            continue;
        }
        let c = rest.chars().next().unwrap_or_default();
        if rest.starts_with("\r\n") {
            // The end of a line that came from Windows.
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

/// The length of the colour that the text begins with.
fn colour(text: &str) -> Option<usize> {
    let codes = text.strip_prefix("\x1b[")?;
    let end = codes.find(|c: char| !c.is_ascii_digit() && c != ';')?;
    let shows =
        &codes[..end] == GREY || codes[..end].split(';').all(|code| COLOURS.contains(&code));
    (codes[end..].starts_with('m') && shows).then_some(end + 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves docs/security.md: "A host cannot manipulate your terminal".
    #[test]
    fn a_terminal_gets_colours_and_nothing_else_that_it_obeys() {
        let fine = "a\tb\n\x1b[0;32mgreen\x1b[0m größe";
        assert_eq!(escape_for_terminal(fine), fine);
        for (said, shown) in [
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
            assert_eq!(escape_for_terminal(said), shown);
        }
    }
}
