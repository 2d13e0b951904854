//! Arguments on one line: `copy: src=a dest="b c"`, `command: uptime chdir=/tmp`, and the terms of lookups.
//! The rules are those of `ansible.parsing.splitter`.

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
    for word in words(line)? {
        let decoded = decode_escapes(&word);
        let word = match option(&decoded) {
            Some((key, value)) if !command || COMMAND_OPTIONS.contains(&key) => {
                let option = (key.trim().to_owned(), unquote(value.trim()).to_owned());
                found.options.push(option);
                continue;
            }
            // A word that only looks like an option loses its escapes, also in a command.
            None if decoded.contains('=') => decoded.replace("\\=", "="),
            _ => word,
        };
        if !free.is_empty() && !free.ends_with('\n') {
            free.push(' ');
        }
        free.push_str(&word);
    }
    found.free = Some(free).filter(|free| !free.trim().is_empty());
    Ok(found)
}

/// `key=value`: whatever stands before the first `=` that no backslash escapes.
fn option(word: &str) -> Option<(&str, &str)> {
    let at = word
        .match_indices('=')
        .map(|(at, _)| at)
        .find(|&at| at > 0 && !word[..at].ends_with('\\'))?;
    Some((&word[..at], &word[at + 1..]))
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
    let number = tail.get(1..=digits).filter(|text| !text.starts_with('+'))?;
    let code = u32::from_str_radix(number, 16).ok()?;
    Some((char::from_u32(code)?, 1 + digits))
}

/// Without the quotes around it, when they match.
pub fn unquote(value: &str) -> &str {
    let inner = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    inner('"')
        .or_else(|| inner('\''))
        .filter(|inner| !inner.ends_with('\\'))
        .unwrap_or(value)
}

/// The first word of a line, quotes and templates kept together, and what follows it. A line that can't be split is one
/// word.
pub(super) fn first_word(line: &str) -> (String, String) {
    match words(line.trim_start()).unwrap_or_default().split_first() {
        Some((first, rest)) => (first.trim().to_owned(), rest.join(" ")),
        None => (line.trim().to_owned(), String::new()),
    }
}

/// What keeps words together wherever it stands, also inside quotes.
const BLOCKS: [(&str, &str); 3] = [("{{", "}}"), ("{%", "%}"), ("{#", "#}")];

/// The quote and the blocks that are open. Each is counted for itself: in `msg="{{ a["b c"] }}"` the quotes of the template
/// close and open those around it, and still nothing is cut.
#[derive(Default)]
struct OpenMarks {
    quote: Option<char>,
    depths: [usize; BLOCKS.len()],
}

impl OpenMarks {
    fn is_empty(&self) -> bool {
        self.quote.is_none() && self.depths == [0; BLOCKS.len()]
    }

    /// Takes what stands between two spaces. Only the sum of its marks counts, not their order.
    fn count_marks(&mut self, piece: &str) {
        for (at, letter) in piece.char_indices() {
            if matches!(letter, '"' | '\'') && !piece[..at].ends_with('\\') {
                self.quote = match self.quote {
                    None => Some(letter),
                    open => open.filter(|quote| *quote != letter),
                };
            }
        }
        for (depth, (begin, end)) in self.depths.iter_mut().zip(BLOCKS) {
            let opened = *depth + piece.matches(begin).count();
            *depth = opened.saturating_sub(piece.matches(end).count());
        }
    }
}

/// The words of a text. Tabs don't separate. A word keeps the line end behind it, and all spaces behind it but one.
fn words(text: &str) -> Result<Vec<String>, String> {
    fn extend_last(words: &mut Vec<String>, text: &str) {
        match words.last_mut() {
            Some(last) => last.push_str(text),
            None => words.push(text.to_owned()),
        }
    }
    let mut words = Vec::new();
    let mut open = OpenMarks::default();
    let mut lines = text.split('\n').peekable();
    while let Some(line) = lines.next() {
        let mut continues = false;
        for (at, piece) in line.split(' ').enumerate() {
            // Where YAML has folded lines into one, a shell would take the backslash for an escaped space.
            if piece == "\\" && open.quote.is_none() {
                continues = true;
                continue;
            }
            if open.is_empty() && !piece.is_empty() {
                words.push(piece.to_owned());
            } else if at > 0 {
                extend_last(&mut words, &format!(" {piece}"));
            } else if !piece.is_empty() {
                extend_last(&mut words, piece);
            }
            open.count_marks(piece);
        }
        if lines.peek().is_some() && !continues {
            extend_last(&mut words, "\n");
        }
    }
    if open.quote.is_some() {
        return Err("a quote is opened and never closed".to_owned());
    }
    match open.depths.iter().position(|&depth| depth > 0) {
        Some(kind) => Err(format!("`{}` is missing", BLOCKS[kind].1)),
        None => Ok(words),
    }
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
            ("echo a \\\n  b", "echo a  b"),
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
