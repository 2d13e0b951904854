//! Filters of regular expressions, in Python's dialect.

use super::text::with_trust_of;
use super::{FilterEntry, filter};
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, flag, optional_int, require_argument, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::value::{OperatorText, Value, read, write};
pub use host::regex::RegexFlags;
use host::regex::{PythonRegex, RegexMatch, RegexReplacement};
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, RwLock};

pub(super) const FILTERS: &[FilterEntry] = &[
    filter(
        "regex_replace",
        regex_replace,
        ("'abc' | regex_replace('(b)', '[\\\\1]')", "'a[b]c'"),
    ),
    filter(
        "regex_search",
        regex_search,
        (
            "'abc-12' | regex_search('([a-z]+)-([0-9]+)', '\\\\2')",
            "['12']",
        ),
    ),
    filter(
        "regex_findall",
        regex_findall,
        ("'a1b2' | regex_findall('[0-9]')", "['1', '2']"),
    ),
    filter(
        "regex_escape",
        regex_escape,
        ("'a.b' | regex_escape", "'a\\\\.b'"),
    ),
];

/// How many expressions are kept ready.
const CACHED: usize = 10_000;

/// A regular expression of Python, ready to use.
#[derive(Clone)]
pub struct CompiledPattern(Arc<PythonRegex>);

type PatternCache = LazyLock<RwLock<HashMap<(String, RegexFlags), CompiledPattern>>>;
static CACHE: PatternCache = LazyLock::new(RwLock::default);

impl CompiledPattern {
    pub fn new(pattern: &str, flags: RegexFlags) -> EvalResult<Self> {
        let key = (pattern.to_owned(), flags);
        if let Some(known) = read(&CACHE).get(&key) {
            return Ok(known.clone());
        }
        let regex = PythonRegex::text(pattern, flags).map_err(|error| {
            TemplateError::new(format!("'{pattern}' isn't a regular expression: {error}"))
        })?;
        let made = Self(Arc::new(regex));
        let mut cache = write(&CACHE);
        if cache.len() >= CACHED {
            cache.clear();
        }
        cache.insert(key, made.clone());
        Ok(made)
    }

    /// Python's `search`: anywhere in the text.
    pub fn is_found(&self, text: &str) -> EvalResult<bool> {
        self.0.is_in(text).map_err(TemplateError::new)
    }

    /// Python's `match`: only at the start of the text.
    pub fn is_at_start(&self, text: &str) -> EvalResult<bool> {
        self.0.matches_at_start(text).map_err(TemplateError::new)
    }

    /// Python's `fullmatch`.
    pub fn is_whole(&self, text: &str) -> EvalResult<bool> {
        self.0.matches_whole(text).map_err(TemplateError::new)
    }

    /// The groups of the first match, the whole first. None for a group that took no part.
    pub fn search<'t>(&self, text: &'t str) -> EvalResult<Option<Vec<Option<&'t str>>>> {
        let found = self.0.find(text.as_bytes()).map_err(TemplateError::new)?;
        Ok(found.map(|found| self.groups(text, &found)))
    }

    fn groups<'t>(&self, text: &'t str, found: &RegexMatch<'_>) -> Vec<Option<&'t str>> {
        let group = |at: usize| found.span(at).and_then(|(from, to)| text.get(from..to));
        (0..self.0.groups().len()).map(group).collect()
    }
}

fn regex_replace(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [
        pattern,
        replacement,
        ignore_case,
        multi_line,
        count,
        mandatory,
    ] = args.bind(
        "regex_replace",
        [
            "pattern",
            "replacement",
            "ignorecase",
            "multiline",
            "count",
            "mandatory_count",
        ],
    )?;
    let flags = RegexFlags {
        ignore_case: flag(ignore_case.as_ref(), false)?,
        multi_line: flag(multi_line.as_ref(), false)?,
        ..RegexFlags::default()
    };
    let pattern_text = match pattern {
        Some(pattern) => text_of(&pattern)?,
        None => String::new(),
    };
    let pattern = CompiledPattern::new(&pattern_text, flags)?;
    let replacement = replacement.unwrap_or_else(|| "".into());
    let template = RegexReplacement::parse(&text_of(&replacement)?, &pattern.0)
        .map_err(|error| TemplateError::new(format!("{error} in the replacement")))?;
    let limit = match optional_int("count", count)? {
        None | Some(0) => usize::MAX,
        Some(count) => usize::try_from(count).unwrap_or(0),
    };
    let text = text_of(value)?;
    let replaced = pattern.0.replace_first(&text, &template, limit);
    let (out, made) = replaced.map_err(TemplateError::new)?;
    let mandatory = optional_int("mandatory_count", mandatory)?.unwrap_or(0);
    if mandatory != 0 && usize::try_from(mandatory) != Ok(made) {
        return Err(TemplateError::new(format!(
            "'{pattern_text}' should match {mandatory} times, but matches {made} times in '{text}'"
        )));
    }
    let trusted = !value.holds_untrusted() && !replacement.holds_untrusted();
    Ok(Value::Str(OperatorText::new(out, trusted)))
}

fn regex_search(_: &mut TemplateInterpreter, value: &Value, mut args: CallArgs) -> EvalResult {
    let flags = RegexFlags {
        ignore_case: args.take_flag("ignorecase", false),
        multi_line: args.take_flag("multiline", false),
        ..RegexFlags::default()
    };
    args.no_more_names("regex_search", &["ignorecase", "multiline"])?;
    let mut given = args.positional.into_iter();
    let pattern = text_of(&require_argument("regex_search", "regex", given.next())?)?;
    let pattern = CompiledPattern::new(&pattern, flags)?;
    let text = text_of(value)?;
    let mut names = Vec::new();
    for group in given {
        let group = text_of(&group)?;
        let name = group
            .strip_prefix("\\g<")
            .and_then(|rest| rest.strip_suffix('>'))
            .or_else(|| {
                let rest = group.strip_prefix('\\')?;
                let end = rest.find(|c: char| !c.is_ascii_digit());
                Some(&rest[..end.unwrap_or(rest.len())]).filter(|digits| !digits.is_empty())
            })
            .ok_or_else(|| {
                TemplateError::new(format!("Unknown argument '{group}'"))
                    .hint("Groups are written '\\\\1' or '\\\\g<name>'.")
            })?;
        names.push(name.to_owned());
    }
    let Some(found) = pattern.search(&text)? else {
        return Ok(Value::None);
    };
    if names.is_empty() {
        return Ok(with_trust_of(value, found[0].unwrap_or_default()));
    }
    let known = pattern.0.groups();
    let mut groups = Vec::new();
    for name in names {
        let by_name = || known.iter().position(|known| *known == Some(name.as_str()));
        let at = name.parse::<usize>().ok().or_else(by_name);
        let group = at.and_then(|at| found.get(at));
        let group = group.ok_or_else(|| TemplateError::new("no such group"))?;
        groups.push(group.map_or(Value::None, |group| with_trust_of(value, group)));
    }
    Ok(Value::list(groups))
}

fn regex_findall(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [pattern, multi_line, ignore_case] =
        args.bind("regex_findall", ["regex", "multiline", "ignorecase"])?;
    let flags = RegexFlags {
        ignore_case: flag(ignore_case.as_ref(), false)?,
        multi_line: flag(multi_line.as_ref(), false)?,
        ..RegexFlags::default()
    };
    let pattern = text_of(&require_argument("regex_findall", "regex", pattern)?)?;
    let pattern = CompiledPattern::new(&pattern, flags)?;
    let text = text_of(value)?;
    let mut out = Vec::new();
    for found in pattern.0.find_all(&text) {
        let found = pattern.groups(&text, &found.map_err(TemplateError::new)?);
        let group = |at: usize| with_trust_of(value, found[at].unwrap_or_default());
        out.push(match found.len() {
            0 | 1 => group(0),
            2 => group(1),
            groups => Value::tuple((1..groups).map(group).collect()),
        });
    }
    Ok(Value::list(out))
}

fn regex_escape(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [kind] = args.bind("regex_escape", ["re_type"])?;
    let kind = match kind {
        Some(kind) => text_of(&kind)?,
        None => "python".to_owned(),
    };
    let special = match kind.as_str() {
        "python" => "()[]{}?*+-|^$\\.&~# \t\n\r\x0b\x0c",
        "posix_basic" => "].[^$*\\",
        other => {
            return Err(TemplateError::new(format!("Invalid regex type ({other})"))
                .hint("Known: python, posix_basic."));
        }
    };
    let mut out = String::new();
    for c in text_of(value)?.chars() {
        if special.contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    Ok(with_trust_of(value, out))
}
