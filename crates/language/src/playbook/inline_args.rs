//! Arguments on one line: `copy: src=a dest="b c"`, `command: uptime chdir=/tmp`.

/// A word of a line, or the white space between two.
#[derive(Debug, PartialEq, Eq, Clone, Copy)]
enum LinePiece<'a> {
    Word(&'a str),
    Space(&'a str),
}

/// Options that may stand inside the free-form line of a command.
const COMMAND_OPTIONS: &[&str] = &[
    "creates",
    "removes",
    "chdir",
    "executable",
    "warn",
    "stdin",
    "stdin_add_newline",
    "strip_empty_ends",
];

/// What was found on a line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct InlineArgs {
    pub options: Vec<(String, String)>,
    /// What isn't an option, as it was written.
    pub free: Option<String>,
}

/// Splits a line into `key=value` and the rest. Quotes and `{{ }}`, `{% %}`, `{# #}` keep words together. With
/// `command`, only the options of commands are taken out of the line and everything else stays as it is.
/// The error is a sentence: quotes or braces that are not closed.
pub fn split(line: &str, command: bool) -> Result<InlineArgs, String> {
    let mut found = InlineArgs::default();
    let mut free = String::new();
    let (mut goes_on, mut after_option) = (false, false);
    for piece in pieces(line)? {
        let word = match piece {
            // The space behind an option goes with it.
            LinePiece::Space(_) if after_option => {
                after_option = false;
                continue;
            }
            // The space before the backslash stays, so what follows it is never glued to the word before.
            LinePiece::Space(space) if goes_on => {
                goes_on = false;
                match space.contains('\n') {
                    true => free.push_str(&space.replacen('\n', "", 1)),
                    false => free.push_str(&space[1..]),
                }
                continue;
            }
            LinePiece::Space(space) => {
                free.push_str(space);
                continue;
            }
            // The line goes on. Where YAML has folded lines into one, a shell would take it for an escaped space.
            LinePiece::Word("\\") => {
                (goes_on, after_option) = (true, false);
                continue;
            }
            LinePiece::Word(word) => word,
        };
        let decoded = decode_escapes(word);
        match option(&decoded) {
            Some((key, value)) if !command || COMMAND_OPTIONS.contains(&key) => {
                found.options.push((key.to_owned(), unquote(value.trim())));
                after_option = true;
            }
            Some(_) => free.push_str(word),
            None => free.push_str(&if command {
                word.to_owned()
            } else {
                word.replace("\\=", "=")
            }),
        }
    }
    let free = free.trim();
    if !free.is_empty() {
        found.free = Some(free.to_owned());
    }
    Ok(found)
}

/// `key=value`: whatever stands before the first `=` that no backslash escapes.
fn option(word: &str) -> Option<(&str, &str)> {
    let at = word
        .match_indices('=')
        .map(|(at, _)| at)
        .find(|&at| at > 0 && !word[..at].ends_with('\\'))?;
    Some((word[..at].trim(), &word[at + 1..]))
}

/// A word with what escapes in it stand for, those of Python's texts: a backslash and one of `abfnrtv`, itself or a
/// quote, or the number of a letter (`xhh`, `uhhhh`, `Uhhhhhhhh`). Others stay as they are.
fn decode_escapes(word: &str) -> String {
    let mut text = String::with_capacity(word.len());
    let mut rest = word;
    while let Some(at) = rest.find('\\') {
        text.push_str(&rest[..at]);
        let tail = &rest[at + 1..];
        let (letter, length) = escape(tail).unwrap_or(('\\', 0));
        text.push(letter);
        rest = &tail[length..];
    }
    text.push_str(rest);
    text
}

/// The letter for what follows a backslash, and how many bytes that is.
fn escape(tail: &str) -> Option<(char, usize)> {
    let first = tail.chars().next()?;
    let one = match first {
        '\\' | '\'' | '"' => Some(first),
        'a' => Some('\u{7}'),
        'b' => Some('\u{8}'),
        'f' => Some('\u{c}'),
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        'v' => Some('\u{b}'),
        _ => None,
    };
    if let Some(letter) = one {
        return Some((letter, 1));
    }
    let digits = match first {
        'x' => 2,
        'u' => 4,
        'U' => 8,
        _ => return None,
    };
    let code = u32::from_str_radix(tail.get(1..=digits)?, 16).ok()?;
    Some((char::from_u32(code)?, 1 + digits))
}

/// Without the quotes around it, when they match.
fn unquote(value: &str) -> String {
    for quote in ['"', '\''] {
        if let Some(inner) = value
            .strip_prefix(quote)
            .and_then(|rest| rest.strip_suffix(quote))
            && !inner.ends_with('\\')
        {
            return inner.to_owned();
        }
    }
    value.to_owned()
}

/// The first word of a line, quotes and templates kept together, and what follows it. A line that can't be split is one
/// word.
pub(super) fn first_word(line: &str) -> (&str, &str) {
    let line = line.trim();
    match pieces(line).unwrap_or_default().first() {
        Some(LinePiece::Word(word)) => (word, line[word.len()..].trim_start()),
        _ => (line, ""),
    }
}

const SPACES: [char; 2] = [' ', '\n'];
/// What keeps words together wherever it stands, also inside quotes.
const BLOCKS: [(&str, &str); 3] = [("{{", "}}"), ("{%", "%}"), ("{#", "#}")];

/// Words and the spaces between them, which are no tabs. As in Ansible quotes and blocks are counted each for themselves: in
/// `msg="{{ a["b c"] }}"` the quotes of the template close and open those around it, and still nothing is cut.
fn pieces(line: &str) -> Result<Vec<LinePiece<'_>>, String> {
    let mut pieces = Vec::new();
    let (mut start, mut at) = (0, 0);
    let (mut quote, mut open) = (None, [0_usize; BLOCKS.len()]);
    while let Some(letter) = line[at..].chars().next() {
        let rest = &line[at..];
        if quote.is_none() && open == [0; BLOCKS.len()] && SPACES.contains(&letter) {
            if start < at {
                pieces.push(LinePiece::Word(&line[start..at]));
            }
            let space = rest.len() - rest.trim_start_matches(SPACES).len();
            pieces.push(LinePiece::Space(&rest[..space]));
            at += space;
            start = at;
            continue;
        }
        if let Some(kind) = BLOCKS.iter().position(|(begin, _)| rest.starts_with(begin)) {
            open[kind] += 1;
            at += 2;
            continue;
        }
        if let Some(kind) = BLOCKS.iter().position(|(_, end)| rest.starts_with(end)) {
            open[kind] = open[kind].saturating_sub(1);
            at += 2;
            continue;
        }
        if matches!(letter, '"' | '\'') && !line[..at].ends_with('\\') {
            quote = match quote {
                None => Some(letter),
                Some(first) if first == letter => None,
                other => other,
            };
        }
        at += letter.len_utf8();
    }
    if quote.is_some() {
        return Err("a quote is opened and never closed".to_owned());
    }
    if let Some(kind) = open.iter().position(|&count| count > 0) {
        return Err(format!("`{}` is missing", BLOCKS[kind].1));
    }
    if start < line.len() {
        pieces.push(LinePiece::Word(&line[start..]));
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(options: &[(&str, &str)], free: Option<&str>) -> InlineArgs {
        InlineArgs {
            options: options
                .iter()
                .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
                .collect(),
            free: free.map(str::to_owned),
        }
    }

    #[test]
    fn options_keep_quotes_and_templates_together() {
        assert_eq!(
            split(
                "src=a dest=\"b c\" mode='0644' owner={{ x | default('a b') }}",
                false
            ),
            Ok(line(
                &[
                    ("src", "a"),
                    ("dest", "b c"),
                    ("mode", "0644"),
                    ("owner", "{{ x | default('a b') }}")
                ],
                None
            ))
        );
    }

    #[test]
    fn a_command_line_stays_as_it_was_written() {
        assert_eq!(
            split("grep -e  a=b 'x  y'\n  | wc chdir=/tmp", true),
            Ok(line(
                &[("chdir", "/tmp")],
                Some("grep -e  a=b 'x  y'\n  | wc")
            ))
        );
        assert_eq!(
            split("creates=/x touch /x", true),
            Ok(line(&[("creates", "/x")], Some("touch /x")))
        );
    }

    #[test]
    fn a_backslash_alone_only_says_that_the_line_goes_on() {
        for (text, free) in [
            (
                "apt-get update && \\ A=b apt-get install",
                "apt-get update && A=b apt-get install",
            ),
            ("echo a \\\n  b", "echo a   b"),
            ("rm -r /srv/a \\\n/srv/b", "rm -r /srv/a /srv/b"),
            ("a \\\n| b \\\n&& c", "a | b && c"),
            ("a\n\\\nb", "a\nb"),
            ("a \\ \nb", "a  b"),
            ("a \\\r\nb", "a \\\r\nb"),
            ("echo 'a \\ b' c\\ d", "echo 'a \\ b' c\\ d"),
        ] {
            assert_eq!(split(text, true), Ok(line(&[], Some(free))));
        }
    }

    #[test]
    fn templates_with_quotes_stay_whole_in_quotes() {
        assert_eq!(
            split(r#"msg="x {{ d["k"] ~ "a b" }} y" b=c"#, false),
            Ok(line(
                &[("msg", r#"x {{ d["k"] ~ "a b" }} y"#), ("b", "c")],
                None
            ))
        );
    }

    #[test]
    fn options_take_the_space_behind_them_along() {
        for (text, free) in [
            ("echo a\nchdir=/tmp pwd", "echo a\npwd"),
            ("./configure chdir=/tmp\nmake", "./configure make"),
        ] {
            assert_eq!(
                split(text, true),
                Ok(line(&[("chdir", "/tmp")], Some(free)))
            );
        }
        let tab = "dest=/etc/fstab line=/dev/sdb1\t/data content=abc\\n";
        let options = [
            ("dest", "/etc/fstab"),
            ("line", "/dev/sdb1\t/data"),
            ("content", "abc"),
        ];
        assert_eq!(split(tab, false), Ok(line(&options, None)));
    }

    #[test]
    fn what_is_not_closed_is_named() {
        assert_eq!(
            split("echo 'x", true),
            Err("a quote is opened and never closed".to_owned())
        );
        assert_eq!(split("msg={{ x", false), Err("`}}` is missing".to_owned()));
    }

    proptest::proptest! {
        #[test]
        fn never_panics(text in ".{0,60}") {
            drop(split(&text, true));
            drop(split(&text, false));
        }

        #[test]
        fn plain_words_come_back(words in proptest::collection::vec("[a-zé/-]{1,8}", 1..6)) {
            let text = words.join(" ");
            proptest::prop_assert_eq!(split(&text, true).expect("no quotes").free, Some(text));
        }
    }
}
