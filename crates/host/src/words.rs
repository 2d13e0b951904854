//! Splitting command lines, host lines of inventories and lines of ssh_config into words.

use crate::ModuleFailure;

/// A word without its quotes.
#[derive(Debug, PartialEq, Eq)]
pub struct ShellWord {
    pub text: String,
    /// Where it starts, in characters from 0.
    pub column: usize,
}

/// Whose rules a line follows. They differ in comments and in what a backslash escapes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WordSyntax {
    /// Python's `shlex.split`.
    Shlex,
    /// The same with `comments=True`: `#` starts a comment even inside a word.
    ShlexWithComments,
    /// OpenSSH's `argv_split`: `#` starts a comment between words only.
    SshConfig,
}

impl WordSyntax {
    /// Whether a backslash before `next` is an escape, inside this quote.
    fn escapes(self, next: Option<char>, quote: Option<char>) -> bool {
        match (self, quote) {
            (_, Some('\'')) => false,
            (Self::SshConfig, None) => matches!(next, Some('"' | '\'' | '\\' | ' ')),
            (Self::SshConfig, Some(_)) => matches!(next, Some('"' | '\'' | '\\')),
            (_, None) => true,
            (_, Some(_)) => matches!(next, Some('"' | '\\')),
        }
    }

    /// Splits a line: quotes group, a backslash takes the next letter as it is.
    ///
    /// # Errors
    /// A sentence, and the column of the quote or backslash that it is about.
    pub fn split(self, line: &str) -> Result<Vec<ShellWord>, (String, usize)> {
        let mut words = Vec::new();
        let mut word: Option<ShellWord> = None;
        let (mut quote, mut opened_at) = (None, 0);
        let mut letters = line.chars().enumerate().peekable();
        while let Some((column, letter)) = letters.next() {
            let next = letters.peek().map(|(_, next)| *next);
            let kept = match (letter, quote) {
                ('\\', _) if self.escapes(next, quote) => {
                    letters.next();
                    Some(next.ok_or_else(|| ("the line ends with a backslash".to_owned(), column))?)
                }
                (_, Some(open)) if letter == open => {
                    quote = None;
                    None
                }
                ('"' | '\'', None) => {
                    (quote, opened_at) = (Some(letter), column);
                    None
                }
                (' ' | '\t' | '\r' | '\n', None) => {
                    words.extend(word.take());
                    continue;
                }
                ('#', None) if self == Self::ShlexWithComments => break,
                ('#', None) if self == Self::SshConfig && word.is_none() => break,
                _ => Some(letter),
            };
            let text = String::new();
            word.get_or_insert(ShellWord { text, column })
                .text
                .extend(kept);
        }
        if let Some(quote) = quote {
            return Err((format!("the quote {quote} is never closed"), opened_at));
        }
        words.extend(word);
        Ok(words)
    }

    /// As [`Self::split`], without columns. The error shows the line.
    pub fn split_texts(self, line: &str) -> Result<Vec<String>, String> {
        let words = self
            .split(line)
            .map_err(|(why, _)| format!("{why}: {line}"))?;
        Ok(words.into_iter().map(|word| word.text).collect())
    }
}

/// The words of a module's command line.
pub fn split(line: &str) -> Result<Vec<String>, ModuleFailure> {
    WordSyntax::Shlex
        .split_texts(line)
        .map_err(ModuleFailure::new)
}

/// A word as a POSIX shell reads it back.
pub fn quote(word: &str) -> String {
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "_@%+=:,./-".contains(letter);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\"'\"'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_pythons() {
        let words = |line: &str| split(line).expect("sound");
        assert_eq!(
            words(r#"a 'b c' "d \"e\" \n" f\ g """#),
            ["a", "b c", r#"d "e" \n"#, "f g", ""]
        );
        assert_eq!(words("  "), Vec::<String>::new());
        for wrong in ["'a", "\"a", "a\\"] {
            assert!(split(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn quotes_escapes_and_comments() {
        let syntax = WordSyntax::ShlexWithComments;
        let texts = |line| syntax.split_texts(line).expect("splits");
        assert_eq!(texts("a b='c d' # e"), ["a", "b=c d"]);
        assert_eq!(texts(r#"a b="c \"d\" \n""#), ["a", r#"b=c "d" \n"#]);
        assert_eq!(texts(r"a\ b 'c\d'"), ["a b", r"c\d"]);
        assert_eq!(texts("a#b"), ["a"]);
        assert_eq!(texts("a ''"), ["a", ""]);
        assert_eq!(syntax.split("ab 'c").expect_err("open").1, 3);
    }

    proptest::proptest! {
        #[test]
        fn quoted_words_come_back(words in proptest::collection::vec("\\PC{0,8}", 0..5)) {
            let line = words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ");
            proptest::prop_assert_eq!(split(&line).expect("sound"), words);
        }
    }
}
