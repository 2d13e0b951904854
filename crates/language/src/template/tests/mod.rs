//! Tests: what stands after `is`.

mod ansible;
mod networks;
mod version;

pub use version::order as loose_order;

use super::eval::args::{CallArgs, require_argument, truth};
use super::eval::compare_values;
use super::eval::{EvalResult, TemplateInterpreter};
use super::filters::{self, short_name};
use super::syntax::ast::Comparison;
use super::{TemplateError, eval, plugins};
use crate::python_plugins::PluginKind;
use crate::value::{Value, ValueError};
use host::suggestions::nearest;

type TestFunction = fn(&mut TemplateInterpreter, &Value, CallArgs) -> EvalResult<bool>;

/// One test: its name, and what it does.
type TestEntry = (&'static str, TestFunction);

const JINJA: &[TestEntry] = &[
    ("boolean", |_, value, args| {
        args.none("boolean")
            .map(|()| matches!(value, Value::Bool(_)))
    }),
    ("callable", |_, value, args| {
        args.none("callable").map(|()| eval::is_callable(value))
    }),
    ("defined", |_, value, args| {
        args.none("defined").map(|()| !value.is_undefined())
    }),
    ("undefined", |_, value, args| {
        args.none("undefined").map(|()| value.is_undefined())
    }),
    ("divisibleby", |_, value, args| {
        let rest = crate::value::rem(value, &single_argument("divisibleby", args)?)?;
        Ok(!rest.truthy())
    }),
    ("even", |_, value, args| {
        args.none("even")
            .and_then(|()| remainder(value))
            .map(|rest| rest == 0)
    }),
    ("odd", |_, value, args| {
        args.none("odd")
            .and_then(|()| remainder(value))
            .map(|rest| rest == 1)
    }),
    ("eq", |_, value, args| compare(Comparison::Eq, value, args)),
    ("ne", |_, value, args| compare(Comparison::Ne, value, args)),
    ("lt", |_, value, args| compare(Comparison::Lt, value, args)),
    ("le", |_, value, args| compare(Comparison::Le, value, args)),
    ("gt", |_, value, args| compare(Comparison::Gt, value, args)),
    ("ge", |_, value, args| compare(Comparison::Ge, value, args)),
    ("in", |_, value, args| compare(Comparison::In, value, args)),
    ("escaped", |_, _, args| args.none("escaped").map(|()| false)),
    ("true", |_, value, args| {
        args.none("true")
            .map(|()| matches!(value, Value::Bool(true)))
    }),
    ("false", |_, value, args| {
        args.none("false")
            .map(|()| matches!(value, Value::Bool(false)))
    }),
    ("none", |_, value, args| {
        args.none("none").map(|()| matches!(value, Value::None))
    }),
    ("filter", |interp, value, args| {
        args.none("filter")?;
        let name = value.as_str().unwrap_or_default();
        Ok(filters::problem(name).is_none()
            || plugins::is_plugin(interp, PluginKind::Filter, name, false)?)
    }),
    ("test", |interp, value, args| {
        args.none("test")?;
        let name = value.as_str().unwrap_or_default();
        Ok(problem(name).is_none() || plugins::is_plugin(interp, PluginKind::Test, name, false)?)
    }),
    ("float", |_, value, args| {
        args.none("float")
            .map(|()| matches!(value, Value::Float(_)))
    }),
    ("integer", |_, value, args| {
        args.none("integer")
            .map(|()| matches!(value, Value::Int(_) | Value::BigInt(_)))
    }),
    ("number", |_, value, args| {
        args.none("number").map(|()| value.to_float().is_some())
    }),
    ("iterable", |_, value, args| {
        args.none("iterable")?;
        if let Value::Undefined(missing) = value {
            return Err(ValueError::undefined(missing).into());
        }
        Ok(value.iterate().is_ok())
    }),
    ("lower", |_, value, args| {
        args.none("lower")
            .and_then(|()| has_only_case(value, char::is_lowercase, char::is_uppercase))
    }),
    ("upper", |_, value, args| {
        args.none("upper")
            .and_then(|()| has_only_case(value, char::is_uppercase, char::is_lowercase))
    }),
    ("mapping", |_, value, args| {
        args.none("mapping").map(|()| value.is_mapping())
    }),
    ("sequence", |_, value, args| {
        args.none("sequence").map(|()| value.length().is_some())
    }),
    ("string", |_, value, args| {
        args.none("string").map(|()| matches!(value, Value::Str(_)))
    }),
    ("sameas", |_, value, args| {
        Ok(is_identical(value, &single_argument("sameas", args)?))
    }),
];

/// Other names of tests.
const ALIASES: [(&str, &str); 25] = [
    ("==", "eq"),
    ("equalto", "eq"),
    ("!=", "ne"),
    ("<", "lt"),
    ("lessthan", "lt"),
    ("<=", "le"),
    (">", "gt"),
    ("greaterthan", "gt"),
    (">=", "ge"),
    ("succeeded", "success"),
    ("successful", "success"),
    ("failure", "failed"),
    ("change", "changed"),
    ("skip", "skipped"),
    ("version_compare", "version"),
    ("issubset", "subset"),
    ("issuperset", "superset"),
    ("is_abs", "abs"),
    ("is_dir", "directory"),
    ("is_file", "file"),
    ("is_link", "link"),
    ("link_exists", "link"),
    ("is_mount", "mount"),
    ("is_same_file", "same_file"),
    ("isnan", "nan"),
];

fn single_argument(what: &str, args: CallArgs) -> EvalResult {
    let [other] = args.bind(what, ["other"])?;
    require_argument(what, "other", other)
}

fn remainder(value: &Value) -> EvalResult<i64> {
    let rest = crate::value::rem(value, &Value::Int(2))?;
    Ok(rest.as_int().unwrap_or(-1))
}

fn compare(comparison: Comparison, value: &Value, args: CallArgs) -> EvalResult<bool> {
    Ok(compare_values(
        comparison,
        value,
        &single_argument("comparison", args)?,
    )?)
}

fn has_only_case(
    value: &Value,
    wanted: fn(char) -> bool,
    unwanted: fn(char) -> bool,
) -> EvalResult<bool> {
    let text = super::eval::args::text_of(value)?;
    Ok(text.chars().any(wanted) && !text.chars().any(unwanted))
}

/// The same object; for what can't be told apart in Python, the same value of the same type.
fn is_identical(one: &Value, other: &Value) -> bool {
    use std::sync::Arc;
    match (one, other) {
        (Value::List(one), Value::List(other)) => Arc::ptr_eq(one, other),
        (Value::Dict(one), Value::Dict(other)) => Arc::ptr_eq(one, other),
        (Value::Object(one), Value::Object(other)) => Arc::ptr_eq(one, other),
        (Value::Undefined(_), _) | (_, Value::Undefined(_)) => false,
        (one, other) => one.type_name() == other.type_name() && one == other,
    }
}

fn find(name: &str) -> Option<TestFunction> {
    let name = short_name(name);
    let name = ALIASES
        .iter()
        .find(|(alias, _)| *alias == name)
        .map_or(name, |(_, name)| name);
    let mut tests = JINJA.iter().chain(ansible::TESTS).chain(networks::TESTS);
    tests.find(|(known, _)| *known == name).map(|(_, run)| *run)
}

/// Tests of collections that this program doesn't have, and what to do instead. The table in docs/language.md is made
/// from this one.
pub const REFUSED: &[(&str, &str)] = &[
    (
        "a_module",
        "kopsrun reports missing modules before a run starts.",
    ),
    (
        "ansible_type",
        "kopsrun has no Python classes; use `type_debug`.",
    ),
    ("resolvable", "Run `getent hosts NAME` in a task."),
    ("validate", "Use `validate_argument_spec` and `assert`."),
];

/// Why a name is no test; None when it is one.
pub fn problem(name: &str) -> Option<TemplateError> {
    if find(name).is_some() {
        return None;
    }
    if let Some((_, advice)) = REFUSED
        .iter()
        .find(|(refused, _)| *refused == short_name(name))
    {
        let message = format!("the test '{name}' isn't supported");
        return Some(TemplateError::new(message).hint(*advice));
    }
    let known = JINJA.iter().chain(ansible::TESTS).chain(networks::TESTS);
    let known = known.map(|(name, _)| *name);
    let known = known.chain(ALIASES.iter().map(|(alias, _)| *alias));
    let near = nearest(short_name(name), known, 2);
    let error = TemplateError::new(format!("there is no test named '{name}'"));
    Some(if near.is_empty() {
        error
    } else {
        error.hint(format!("Did you mean `is {}`?", near.join("` or `is ")))
    })
}

/// Applies a test by name.
pub fn apply(
    interp: &mut TemplateInterpreter,
    name: &str,
    value: &Value,
    args: CallArgs,
) -> EvalResult<bool> {
    if let Value::Undefined(missing) = value
        && interp.templar.settings().is_219()
        && !missing.lenient
        && !matches!(short_name(name), "defined" | "undefined")
    {
        return Err(ValueError::undefined(missing).into());
    }
    let built_in = find(name);
    if plugins::is_plugin(interp, PluginKind::Test, name, built_in.is_some())? {
        let result = plugins::apply(interp, PluginKind::Test, name, value.clone(), args)?;
        return Ok(truth(&result)?);
    }
    match built_in {
        Some(run) => run(interp, value, args),
        None => Err(problem(name)
            .unwrap_or_else(|| TemplateError::new(format!("there is no test named '{name}'")))),
    }
}

/// True when a list holds a value.
fn in_list(items: &[Value], value: &Value) -> bool {
    items.contains(value)
}

/// All items of both sides, for tests of sets.
fn both_operands(
    what: &str,
    value: &Value,
    args: CallArgs,
) -> EvalResult<(Vec<Value>, Vec<Value>)> {
    let other = single_argument(what, args)?;
    Ok((value.iterate()?, other.iterate()?))
}

/// The truth of every item.
fn truths(value: &Value) -> EvalResult<Vec<bool>> {
    let items = value.iterate()?;
    Ok(items.iter().map(truth).collect::<Result<_, _>>()?)
}
