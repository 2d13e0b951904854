//! Regular expressions as Python's `re` reads and applies them, for text and for bytes.

mod dialect;
mod replacement;

pub use replacement::RegexReplacement;

use fancy_regex::{BytesMode, Captures, RegexBuilder, RegexInput};
use std::sync::OnceLock;

/// Longest search in a text, in steps back.
const BACKTRACKS: usize = 5_000_000;

/// `re.IGNORECASE`, `re.MULTILINE`, `re.DOTALL`, `re.VERBOSE` and `re.ASCII`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct RegexFlags {
    pub ignore_case: bool,
    pub multi_line: bool,
    pub dot_all: bool,
    pub verbose: bool,
    pub ascii: bool,
}

/// A pattern, ready to use. One for text is used on text, one for bytes on bytes.
#[derive(Debug)]
pub struct PythonRegex {
    inner: fancy_regex::Regex,
    /// The same without empty matches; None when it has no others.
    not_empty: OnceLock<Option<Box<fancy_regex::Regex>>>,
    /// The same from the start to the end of a text.
    whole: OnceLock<Result<Box<fancy_regex::Regex>, String>>,
    source: String,
    bytes: bool,
    flags: RegexFlags,
}

/// Groups of a match in bytes, with their places.
pub struct RegexMatch<'t>(Captures<'t, [u8]>);

impl<'t> RegexMatch<'t> {
    /// Start and end of a group in what was searched; `None` when it took no part.
    pub fn span(&self, group: usize) -> Option<(usize, usize)> {
        self.0.get(group).map(|found| (found.start(), found.end()))
    }

    /// Start and end of a named group.
    pub fn span_of(&self, name: &str) -> Option<(usize, usize)> {
        self.0.name(name).map(|found| (found.start(), found.end()))
    }

    /// The replacement for this match.
    pub fn expand(&self, replacement: &RegexReplacement) -> Vec<u8> {
        let mut text = Vec::new();
        self.expand_into(replacement, &mut text);
        text
    }

    fn expand_into(&self, replacement: &RegexReplacement, into: &mut Vec<u8>) {
        let all = self.0.input_as_bytes();
        let group = |number: usize| {
            self.span(number)
                .map_or(&[][..], |(from, to)| &all[from..to])
        };
        replacement.expand(group, into);
    }

    fn all(&self) -> (usize, usize) {
        self.span(0).unwrap_or_default()
    }
}

impl PythonRegex {
    /// A pattern for text: `\w` and its kin know all of Unicode.
    ///
    /// The error says what of the pattern can't be understood, without naming the pattern.
    pub fn text(pattern: &str, flags: RegexFlags) -> Result<Self, String> {
        Self::build(pattern, flags, false)
    }

    /// A pattern for bytes, as `re.compile(b"…")`: a letter is a byte, `\w` and its kin are ASCII.
    pub fn bytes(pattern: &str, flags: RegexFlags) -> Result<Self, String> {
        Self::build(pattern, flags, true)
    }

    fn build(pattern: &str, flags: RegexFlags, bytes: bool) -> Result<Self, String> {
        let translated = dialect::translate(pattern, flags, bytes)?;
        Ok(Self {
            inner: compile(&translated.source, bytes, false)?,
            not_empty: OnceLock::new(),
            whole: OnceLock::new(),
            source: translated.source,
            bytes,
            flags: translated.flags,
        })
    }

    fn inner(&self) -> &fancy_regex::Regex {
        &self.inner
    }

    /// The names of its groups; the first is the whole.
    pub fn groups(&self) -> Vec<Option<&str>> {
        self.inner.capture_names().collect()
    }

    /// The flags, with those that the pattern itself sets at its start.
    pub fn flags(&self) -> RegexFlags {
        self.flags
    }

    /// Python's `search` in text: anywhere.
    pub fn is_in(&self, text: &str) -> Result<bool, String> {
        self.inner.is_match(text).map_err(too_long)
    }

    /// Python's `match` in text: at its start.
    pub fn matches_at_start(&self, text: &str) -> Result<bool, String> {
        // The leftmost match is at the start if any is.
        let found = self.inner.find(text).map_err(too_long)?;
        Ok(found.is_some_and(|found| found.start() == 0))
    }

    /// Python's `fullmatch` in text.
    pub fn matches_whole(&self, text: &str) -> Result<bool, String> {
        let build = || compile(&format!("\\A(?:{})\\z", self.source), self.bytes, false);
        let whole = self.whole.get_or_init(|| build().map(Box::new)).as_ref()?;
        whole.is_match(text).map_err(too_long)
    }

    /// Python's `search` in bytes.
    pub fn find<'t>(&self, bytes: &'t [u8]) -> Result<Option<RegexMatch<'t>>, String> {
        self.find_from(bytes, 0)
    }

    fn find_from<'t>(
        &self,
        bytes: &'t [u8],
        start: usize,
    ) -> Result<Option<RegexMatch<'t>>, String> {
        // A pattern for text may only see bytes that are text, from a place between two letters.
        self.inner
            .captures_from_pos(bytes, start)
            .map(|found| found.map(RegexMatch))
            .map_err(too_long)
    }

    /// Python's `subn` of text: what it becomes, and how many replacements were made.
    pub fn replace_all(
        &self,
        text: &str,
        replacement: &RegexReplacement,
    ) -> Result<(String, usize), String> {
        self.replace_first(text, replacement, usize::MAX)
    }

    /// The same for at most `count` matches.
    pub fn replace_first(
        &self,
        text: &str,
        replacement: &RegexReplacement,
        count: usize,
    ) -> Result<(String, usize), String> {
        let bytes = text.as_bytes();
        let mut out = Vec::with_capacity(bytes.len());
        let (mut at, mut made) = (0, 0);
        for found in self.find_all(text).take(count) {
            let found = found?;
            let (from, to) = found.all();
            out.extend_from_slice(&bytes[at..from]);
            found.expand_into(replacement, &mut out);
            at = to;
            made += 1;
        }
        out.extend_from_slice(&bytes[at..]);
        let out = String::from_utf8(out).map_err(|error| error.to_string())?;
        Ok((out, made))
    }

    /// Python's `finditer`: it takes an empty match right behind another match, but not two empty ones at one place.
    pub fn find_all<'t>(
        &self,
        text: &'t str,
    ) -> impl Iterator<Item = Result<RegexMatch<'t>, String>> {
        let mut next = Some((0, false));
        std::iter::from_fn(move || {
            let found = match next.take()? {
                (at, true) => self.find_beyond(text, at),
                (at, false) => self.find_from(text.as_bytes(), at),
            };
            if let Ok(Some(found)) = &found {
                let (from, to) = found.all();
                next = Some((to, from == to));
            }
            found.transpose()
        })
    }

    /// The next match after an empty one at `at`: one there that isn't empty, or one further on.
    fn find_beyond<'t>(&self, text: &'t str, at: usize) -> Result<Option<RegexMatch<'t>>, String> {
        let bytes = text.as_bytes();
        let Some(letter) = text[at..].chars().next() else {
            return Ok(None);
        };
        let build = || compile(&self.source, self.bytes, true).ok().map(Box::new);
        if let Some(regex) = self.not_empty.get_or_init(build) {
            let input = RegexInput::new(bytes).from_pos(at).anchored(true);
            if let Some(found) = regex.captures_input(input).map_err(too_long)? {
                return Ok(Some(RegexMatch(found)));
            }
        }
        self.find_from(bytes, at + letter.len_utf8())
    }
}

fn compile(source: &str, bytes: bool, not_empty: bool) -> Result<fancy_regex::Regex, String> {
    RegexBuilder::new(source)
        .backtrack_limit(BACKTRACKS)
        .bytes_mode(if bytes {
            BytesMode::Ascii
        } else {
            BytesMode::Unicode
        })
        .find_not_empty(not_empty)
        .build()
        .map_err(|error| error.to_string())
}

fn too_long(error: fancy_regex::Error) -> String {
    format!("the regular expression takes too long on this text: {error}")
}

#[cfg(test)]
mod tests;
