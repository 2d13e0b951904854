//! Jinja2's language: text to a tree, which is kept for the next time.
//!
//! This is a parser of our own. minijinja's machinery was meant to serve here and doesn't fit: its tree borrows the
//! text (it can't be kept beside it without copying the whole tree), its constants are minijinja's values (whole
//! numbers end at 128 bits), it folds `{{ 'a' 'b' }}` and numbers after dots differently, `import … with context` and
//! `include … without context` aren't in its tree, and Ansible's rule for backslashes inside `{{ }}` needs the lexer.
//! The grammar is that of Jinja2 3.1, with `do`, `break` and `continue` always on.

pub mod ast;
mod expr;
mod lex;
mod stmt;
#[cfg(test)]
mod tests;

pub use lex::unescape;

use super::TemplateError;
use super::eval::literal;
use crate::value::{Value, read, write};
use ast::{Expr, ExprKind, Stmt, Template};
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, RwLock};

/// How the text of a template is cut into tags.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SyntaxOptions {
    pub block: (String, String),
    pub variable: (String, String),
    pub comment: (String, String),
    pub trim_blocks: bool,
    pub lstrip_blocks: bool,
    /// Ansible: inside `{{ }}` of YAML a backslash is a backslash.
    pub keep_backslashes: bool,
}

impl Default for SyntaxOptions {
    /// As Ansible sets Jinja2 for text in YAML.
    fn default() -> Self {
        let pair = |begin: &str, end: &str| (begin.to_owned(), end.to_owned());
        Self {
            block: pair("{%", "%}"),
            variable: pair("{{", "}}"),
            comment: pair("{#", "#}"),
            trim_blocks: true,
            lstrip_blocks: false,
            keep_backslashes: true,
        }
    }
}

impl SyntaxOptions {
    /// As Ansible sets Jinja2 for files of templates.
    pub fn file() -> Self {
        Self {
            keep_backslashes: false,
            ..Self::default()
        }
    }

    /// Takes a first line `#jinja2: name: value, …` off a text and applies what it says.
    pub fn header<'a>(&mut self, text: &'a str) -> Result<&'a str, TemplateError> {
        let Some(rest) = text.strip_prefix("#jinja2:") else {
            return Ok(text);
        };
        let (line, rest) = rest.split_once('\n').unwrap_or((rest, ""));
        for part in split_header(line) {
            let wrong = |why: &str| {
                TemplateError::new(format!(
                    "failed to parse jinja2 override '{}': {why}",
                    part.trim()
                ))
                .with_position(1, 1)
                .hint("Write it as `#jinja2: trim_blocks: True, variable_start_string: '[['`.")
            };
            let (name, value) = part
                .split_once(':')
                .ok_or_else(|| wrong("it has no colon"))?;
            let value = literal::parse_python(value.trim())
                .ok_or_else(|| wrong("the value is no Python literal"))?;
            self.set(name.trim(), &value)?;
        }
        Ok(rest)
    }

    /// Sets an option by the name that Jinja2 has for it. For a flag Python's truth counts: the text `"False"` is true.
    pub fn set(&mut self, name: &str, value: &Value) -> Result<(), TemplateError> {
        let text = value.to_text();
        match name {
            "trim_blocks" => self.trim_blocks = value.truthy(),
            "lstrip_blocks" => self.lstrip_blocks = value.truthy(),
            "newline_sequence" if text == "\n" => {}
            "line_statement_prefix" | "line_comment_prefix" if *value == Value::None => {}
            // The lexer would find it at every position, and never get on.
            _ if name.ends_with("_string") && text.is_empty() => {
                let why = format!("'#jinja2:' header: {name} can't be empty");
                return Err(TemplateError::new(why).with_position(1, 1));
            }
            "block_start_string" => self.block.0 = text,
            "block_end_string" => self.block.1 = text,
            "variable_start_string" => self.variable.0 = text,
            "variable_end_string" => self.variable.1 = text,
            "comment_start_string" => self.comment.0 = text,
            "comment_end_string" => self.comment.1 = text,
            // Nothing else is ever kept, or escaped.
            "keep_trailing_newline" | "autoescape" | "optimized" | "auto_reload" => {}
            _ => {
                return Err(TemplateError::new(format!(
                    "'#jinja2:' header: '{name}' isn't supported"
                ))
                .with_position(1, 1)
                .hint(
                    "Known: trim_blocks, lstrip_blocks, block_start_string, block_end_string, \
                     variable_start_string, variable_end_string, comment_start_string, \
                     comment_end_string.",
                ));
            }
        }
        Ok(())
    }
}

/// The parts of a header between commas that aren't quoted.
fn split_header(line: &str) -> Vec<&str> {
    let mut quote = None;
    let mut parts = Vec::new();
    let mut from = 0;
    for (at, c) in line.char_indices() {
        match (quote, c) {
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (None, ',') => {
                parts.push(&line[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&line[from..]);
    parts
}

/// Whether text is only a way into a value, as in `a.b[0]['c d']`: as an expression it calls nothing and names one variable at most.
pub fn is_plain_path(text: &str) -> bool {
    let is_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.');
    let mut rest = text.trim_start_matches(is_name);
    while let Some((key, after)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        let quoted = ['\'', '"'].map(|mark| key.strip_prefix(mark)?.strip_suffix(mark));
        let is_constant = match quoted.into_iter().flatten().next() {
            Some(inner) => !inner.contains(['\'', '"', '\\', '{', '}']),
            None => key.parse::<i64>().is_ok(),
        };
        if !is_constant {
            return false;
        }
        rest = after.trim_start_matches(is_name);
    }
    rest.is_empty()
}

/// True when the text may hold a tag; without one it is itself.
pub fn may_be_template(text: &str) -> bool {
    text.contains("{{")
        || text.contains("{%")
        || text.contains("{#")
        || text.starts_with("#jinja2:")
}

/// A text in YAML, parsed by the rules of its header, and what follows the header. None when it has no tags.
pub fn inline_template(text: &str) -> Result<Option<(Arc<Template>, &str)>, TemplateError> {
    if !may_be_template(text) {
        return Ok(None);
    }
    let mut options = SyntaxOptions::default();
    let body = options.header(text)?;
    let marks = [&options.variable, &options.block, &options.comment];
    if !marks.iter().any(|(begin, _)| body.contains(begin)) {
        return Ok(None);
    }
    Ok(Some((template(body, &options)?, body)))
}

/// How many parsed texts are kept. Beyond that all are dropped: they can only come from generated text then.
const CACHED: usize = 50_000;

type CachedTemplate = Result<Arc<Template>, TemplateError>;
type TemplateCache =
    LazyLock<RwLock<HashMap<(SyntaxOptions, bool), HashMap<Arc<str>, CachedTemplate>>>>;

static CACHE: TemplateCache = LazyLock::new(RwLock::default);

/// A template, parsed once for each text.
pub fn template(text: &str, options: &SyntaxOptions) -> CachedTemplate {
    parse_cached(text, options, false, parse_template)
}

/// A bare expression as a template that prints it, parsed once for each text.
pub fn expression(text: &str) -> CachedTemplate {
    parse_cached(text, &SyntaxOptions::file(), true, parse_expression)
}

fn parse_cached(
    text: &str,
    options: &SyntaxOptions,
    bare: bool,
    parse: fn(&str, &SyntaxOptions) -> Result<Template, TemplateError>,
) -> CachedTemplate {
    let known = |cache: &HashMap<(SyntaxOptions, bool), HashMap<Arc<str>, CachedTemplate>>| {
        cache.get(&(options.clone(), bare))?.get(text).cloned()
    };
    if let Some(found) = known(&read(&CACHE)) {
        return found;
    }
    let parsed = parse(text, options).map(Arc::new);
    let mut cache = write(&CACHE);
    let texts = cache.entry((options.clone(), bare)).or_default();
    if texts.len() >= CACHED {
        texts.clear();
    }
    texts.insert(Arc::from(text), parsed.clone());
    parsed
}

fn parse_template(text: &str, options: &SyntaxOptions) -> Result<Template, TemplateError> {
    let mut parser = expr::Parser::new(lex::template(text, options)?);
    let body = parser.body(&[])?;
    let single = match body.as_slice() {
        [
            Stmt::Print(Expr {
                kind: ExprKind::Name(name),
                ..
            }),
        ] if is_bare(text) => Some(Arc::clone(name)),
        _ => None,
    };
    Ok(Template {
        body,
        changes_values: parser.changes_values,
        single,
    })
}

/// True when the tag has no signs that strip white space: then `{{ name }}` isn't printed but is the variable.
fn is_bare(text: &str) -> bool {
    let tag = text.strip_suffix('\n').unwrap_or(text);
    let inner = tag
        .strip_prefix("{{")
        .and_then(|rest| rest.strip_suffix("}}"));
    inner.is_some_and(|inner| {
        inner
            .trim()
            .chars()
            .all(|c| c == '_' || c.is_alphanumeric())
    })
}

fn parse_expression(text: &str, options: &SyntaxOptions) -> Result<Template, TemplateError> {
    let mut parser = expr::Parser::new(lex::expression(text, options)?);
    let value = parser.tuple(true, None)?;
    if *parser.peek() != lex::Token::End {
        return Err(parser.unexpected_token("the end of the expression"));
    }
    Ok(Template {
        body: vec![Stmt::Print(value)],
        changes_values: parser.changes_values,
        single: None,
    })
}
