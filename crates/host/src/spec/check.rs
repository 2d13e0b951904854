//! Checking the arguments of one task against the specification of its module.

use super::RAW_PARAMS;
use super::convert::{convert_arg, convert_at};
use crate::suggestions::nearest;
use crate::{ArgError, ArgKind, ArgRule, ModuleSpec};
use serde_json::{Map, Value};

/// Checks arguments before anything is connected. Values that still hold templates are accepted for any type.
pub fn validate(spec: &ModuleSpec, args: &Map<String, Value>) -> Result<(), ArgError> {
    check(spec, args, TemplatePolicy::Accepted).map(drop)
}

/// The same check on rendered arguments, and the arguments as [`crate::Module`] takes them: real names instead of
/// aliases, values of the specified types, defaults filled in, null left out.
pub fn normalise(
    spec: &ModuleSpec,
    args: &Map<String, Value>,
) -> Result<Map<String, Value>, ArgError> {
    check(spec, args, TemplatePolicy::Rendered)
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum TemplatePolicy {
    Accepted,
    Rendered,
}

fn check(
    spec: &ModuleSpec,
    args: &Map<String, Value>,
    templates: TemplatePolicy,
) -> Result<Map<String, Value>, ArgError> {
    let mut wrong = Vec::new();
    let mut typed = Map::new();
    for (name, value) in args {
        match check_argument(spec, name, value, templates) {
            Ok(None) => {}
            Ok(Some((own, value))) => {
                // Where both are given, Ansible takes the value of the alias.
                if own != name || !typed.contains_key(own) {
                    typed.insert(own.to_owned(), value);
                }
            }
            Err(found) => wrong.push(found),
        }
    }
    wrong.extend(find_missing(spec, args));
    for rule in spec.rules {
        wrong.extend(check_rule(spec, rule, &typed, templates));
    }
    if let Some(error) = first_problem(wrong) {
        return Err(error);
    }
    for arg in spec.args {
        if let (false, Some(default)) = (typed.contains_key(arg.name), arg.default) {
            let default = convert_arg(arg, arg.name, &Value::from(default), templates);
            typed.insert(arg.name.to_owned(), default.map_err(|wrong| wrong.error)?);
        }
    }
    Ok(typed)
}

/// When Ansible's modules look at something: they tell the first that is wrong.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CheckMoment {
    Exclusive,
    Required,
    Type,
    Choice,
    Together,
    OneOf,
    If,
    Unknown,
}

/// Something wrong, and when Ansible would tell it.
pub(super) struct ArgumentProblem {
    pub(super) look: CheckMoment,
    pub(super) error: ArgError,
}

impl ArgumentProblem {
    /// `message` in our words, `words` in Ansible's.
    pub(super) fn new(look: CheckMoment, arg: &str, message: String, words: String) -> Self {
        let arg = Some(arg.to_owned());
        Self {
            look,
            error: ArgError {
                arg,
                message,
                words,
            },
        }
    }
}

/// The first thing in our order, with Ansible's words for the first in Ansible's order.
fn first_problem(wrong: Vec<ArgumentProblem>) -> Option<ArgError> {
    let first = wrong.iter().min_by_key(|wrong| wrong.look)?;
    let words = first.error.words.clone();
    let error = wrong.into_iter().next()?.error;
    Some(ArgError { words, ..error })
}

/// The real name of an argument and its value in its type; none for one that is null.
fn check_argument<'a>(
    spec: &ModuleSpec,
    name: &'a str,
    value: &Value,
    templates: TemplatePolicy,
) -> Result<Option<(&'a str, Value)>, ArgumentProblem> {
    if spec.free_form && name == RAW_PARAMS {
        return Ok(Some((name, convert_at(name, ArgKind::Str, value)?)));
    }
    let mut known = spec.args.iter();
    let arg = known
        .find(|arg| arg.answers_to(name))
        .ok_or_else(|| unknown(spec, name))?;
    if value.is_null() {
        return Ok(None);
    }
    let value = if templates == TemplatePolicy::Accepted && is_template(value) {
        value.clone()
    } else {
        convert_arg(arg, name, value, templates)?
    };
    Ok(Some((arg.name, value)))
}

fn find_missing(spec: &ModuleSpec, args: &Map<String, Value>) -> Option<ArgumentProblem> {
    let given = |arg: &&crate::ArgSpec| {
        args.iter()
            .any(|(name, value)| arg.answers_to(name) && !value.is_null())
    };
    let required = spec.args.iter().filter(|arg| arg.required);
    let missing: Vec<_> = required.filter(|arg| !given(arg)).collect();
    let first = missing.first()?;
    let doc = match first.doc {
        "" => String::new(),
        doc => format!(" ({doc})"),
    };
    let mut names: Vec<&str> = missing.iter().map(|arg| arg.name).collect();
    names.sort_unstable();
    Some(ArgumentProblem::new(
        CheckMoment::Required,
        first.name,
        format!("{}: the argument {} is missing{doc}", spec.name, first.name),
        format!("missing required arguments: {}", names.join(", ")),
    ))
}

fn check_rule(
    spec: &ModuleSpec,
    rule: &ArgRule,
    args: &Map<String, Value>,
    templates: TemplatePolicy,
) -> Option<ArgumentProblem> {
    let given = |names: &[&str]| {
        names
            .iter()
            .filter(|name| args.contains_key(**name))
            .count()
    };
    // A template may come out as `omit`.
    let surely = |names: &[&str]| {
        names
            .iter()
            .filter_map(|name| args.get(*name))
            .filter(|value| templates == TemplatePolicy::Rendered || !is_template(value))
            .count()
    };
    let wrong = |look: CheckMoment, name: &str, text: String, words: String| {
        Some(ArgumentProblem::new(
            look,
            name,
            format!("{}: {text}", spec.name),
            words,
        ))
    };
    match *rule {
        ArgRule::OneOf(names) if given(names) == 0 => wrong(
            CheckMoment::OneOf,
            names[0],
            format!("one of these arguments is needed: {}", names.join(", ")),
            format!("one of the following is required: {}", names.join(", ")),
        ),
        ArgRule::Exclusive(names) if surely(names) > 1 => wrong(
            CheckMoment::Exclusive,
            names[0],
            format!(
                "only one of these arguments can be given: {}",
                names.join(", ")
            ),
            format!("parameters are mutually exclusive: {}", names.join("|")),
        ),
        ArgRule::Together(names) if surely(names) > 0 && given(names) < names.len() => wrong(
            CheckMoment::Together,
            names[0],
            format!(
                "these arguments must be given together: {}",
                names.join(", ")
            ),
            format!("parameters are required together: {}", names.join(", ")),
        ),
        ArgRule::If(name, value, needed)
            if given_value(spec, args, name) == Some(value) && given(needed) < needed.len() =>
        {
            let absent: Vec<&str> = needed
                .iter()
                .copied()
                .filter(|name| !args.contains_key(*name))
                .collect();
            wrong(
                CheckMoment::If,
                needed[0],
                format!("{name}={value} needs {}", needed.join(" and ")),
                format!(
                    "{name} is {value} but all of the following are missing: {}",
                    absent.join(", ")
                ),
            )
        }
        _ => None,
    }
}

fn given_value<'a>(spec: &ModuleSpec, args: &'a Map<String, Value>, name: &str) -> Option<&'a str> {
    match args.get(name) {
        Some(value) => value.as_str(),
        None => spec.args.iter().find(|arg| arg.name == name)?.default,
    }
}

pub(super) fn is_template(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains("{{") || text.contains("{%"),
        _ => false,
    }
}

fn unknown(spec: &ModuleSpec, name: &str) -> ArgumentProblem {
    let known = spec.known_names();
    let near = spec
        .args
        .iter()
        .flat_map(|arg| std::iter::once(arg.name).chain(arg.aliases.iter().copied()));
    let hint = nearest(name, near, 1)
        .first()
        .map(|near| format!("; did you mean {near}?"))
        .unwrap_or_default();
    let list = if known.is_empty() {
        "it takes none".to_owned()
    } else {
        format!("it takes {}", known.join(", "))
    };
    let left_out = spec.left_out.iter().find(|(known, _)| *known == name);
    let message = match left_out {
        Some((_, why)) => format!("{} doesn't support {name} in kopsrun: {why}", spec.name),
        None => format!("{} has no argument {name}{hint} ({list})", spec.name),
    };
    let mut supported = known.clone();
    supported.sort_unstable();
    let mut aliases: Vec<&str> = spec
        .args
        .iter()
        .flat_map(|arg| arg.aliases.iter().copied())
        .collect();
    aliases.sort_unstable();
    let aliases = match aliases.as_slice() {
        [] => String::new(),
        all => format!(" ({})", all.join(", ")),
    };
    ArgumentProblem::new(
        CheckMoment::Unknown,
        name,
        message,
        format!(
            "Unsupported parameters for ({}) module: {name}. Supported parameters include: {}{aliases}.",
            spec.name,
            supported.join(", ")
        ),
    )
}
