//! Text broken into lines as Python's `textwrap` does it, for the filter `wordwrap` and for Ansible's warnings.

use fancy_regex::Regex;
use std::sync::LazyLock;

/// Lines of at most `width` columns, broken at white space and behind hyphens between letters; longer words are cut.
/// White space within stays as it is; line ends of the text count as blanks.
pub fn fill(text: &str, width: usize) -> String {
    let line = text.replace(|letter: char| letter.is_ascii_whitespace(), " ");
    wrap(&line, width, true, true).join("\n")
}

/// Blanks, dashes between words, and words up to a hyphen between letters.
static CHUNKS: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let word = r#"[\w!"'&.,?]"#;
    let letter = r"[^\d\W]";
    let hyphen =
        format!(r"-(?:(?<={letter}{letter}-)|(?<={letter}-{word}-))(?={letter}-?{letter})");
    Regex::new(&format!(
        r"[\t\n\x0b\x0c\r ]+|(?<={word})-{{2,}}(?=\w)|[^\t\n\x0b\x0c\r ]+?(?:{hyphen}|(?=[\t\n\x0b\x0c\r ]|\z)|(?<={word})(?=-{{2,}}\w))"
    ))
    .ok()
});

fn chunks(line: &str, hyphens: bool) -> Vec<String> {
    if let (true, Some(regex)) = (hyphens, &*CHUNKS) {
        let found = regex.find_iter(line).filter_map(Result::ok);
        return found.map(|found| found.as_str().to_owned()).collect();
    }
    let mut found: Vec<String> = Vec::new();
    let mut blank = None;
    for c in line.chars() {
        let is_blank = c.is_ascii_whitespace();
        match found.last_mut().filter(|_| blank == Some(is_blank)) {
            Some(last) => last.push(c),
            None => found.push(c.to_string()),
        }
        blank = Some(is_blank);
    }
    found
}

fn is_blank(chunk: &str) -> bool {
    chunk.trim().is_empty()
}

/// `cut` is Python's `break_long_words`, `hyphens` its `break_on_hyphens`.
pub(crate) fn wrap(line: &str, width: usize, cut: bool, hyphens: bool) -> Vec<String> {
    let mut rest: std::collections::VecDeque<String> = chunks(line, hyphens).into();
    let mut wrapped: Vec<String> = Vec::new();
    while !rest.is_empty() {
        if !wrapped.is_empty() && rest.front().is_some_and(|chunk| is_blank(chunk)) {
            rest.pop_front();
        }
        let mut current: Vec<String> = Vec::new();
        let mut used = 0;
        while let Some(chunk) = rest.pop_front() {
            let size = chunk.chars().count();
            if used + size <= width {
                used += size;
                current.push(chunk);
                continue;
            }
            if size <= width {
                rest.push_front(chunk);
                break;
            }
            if !cut {
                if current.is_empty() {
                    current.push(chunk);
                } else {
                    rest.push_front(chunk);
                }
                break;
            }
            let room = width.saturating_sub(used).max(1);
            let (head, tail) = split_long(&chunk, room, hyphens);
            current.push(head);
            rest.push_front(tail);
            break;
        }
        if current.last().is_some_and(|chunk| is_blank(chunk)) {
            current.pop();
        }
        if !current.is_empty() {
            wrapped.push(current.concat());
        }
    }
    wrapped
}

/// A word that is too long for any line, cut behind a hyphen when it has one in time.
fn split_long(chunk: &str, room: usize, hyphens: bool) -> (String, String) {
    let letters: Vec<char> = chunk.chars().collect();
    let hyphen = letters[..room.min(letters.len())]
        .iter()
        .rposition(|c| *c == '-');
    let hyphen = hyphen.filter(|at| hyphens && *at > 0 && letters[..*at].iter().any(|c| *c != '-'));
    let end = hyphen.map_or(room, |at| at + 1);
    (
        letters[..end].iter().collect(),
        letters[end..].iter().collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::fill;

    #[test]
    fn lines_are_broken_as_pythons_textwrap_breaks_them() {
        let warning =
            "[WARNING]: Could not match supplied host pattern, ignoring: _kubespray_needs_etcd";
        let wrapped =
            "[WARNING]: Could not match supplied host pattern, ignoring:\n_kubespray_needs_etcd";
        assert_eq!(fill(warning, 79), wrapped);
        assert_eq!(fill("a well-known word", 8), "a well-\nknown\nword");
        assert_eq!(fill("abcdefgh ij", 4), "abcd\nefgh\nij");
        assert_eq!(fill("short", 79), "short");
    }
}
