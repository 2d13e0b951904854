//! Lookups that put values together: `merge_variables`, `dependent`, and those that are filters too.

use super::words;
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::template::filters::{self, CompiledPattern, RegexFlags};
use crate::template::syntax;
use crate::value::{Key, Value};
use indexmap::IndexMap;

/// How names of variables are compared with what is looked for.
enum NameComparison {
    Prefix,
    Suffix,
    Regex,
}

/// All variables whose names fit, merged in the order of their names.
pub(super) fn merge_variables(
    interp: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let initial = args
        .take("initial_value")
        .filter(|value| !matches!(value, Value::None));
    let strict = match args
        .take("override")
        .map(|value| value.to_text())
        .as_deref()
    {
        None | Some("error") => true,
        Some("warn" | "ignore") => false,
        Some(other) => {
            return Err(TemplateError::new(format!(
                "merge_variables: override must be error, warn or ignore, not {other}"
            )));
        }
    };
    let kind = match args
        .take("pattern_type")
        .map(|kind| kind.to_text())
        .as_deref()
    {
        None | Some("regex") => NameComparison::Regex,
        Some("prefix") => NameComparison::Prefix,
        Some("suffix") => NameComparison::Suffix,
        Some(other) => {
            return Err(TemplateError::new(format!(
                "merge_variables: pattern_type must be prefix, suffix or regex, not {other}"
            )));
        }
    };
    let groups = args.take("groups").filter(Value::truthy);
    args.no_more_names(
        "merge_variables",
        &["initial_value", "override", "pattern_type", "groups"],
    )?;
    let mut found = Vec::new();
    for term in words(args)? {
        let mut merged = initial.clone();
        for (name, value) in matching_variables(interp, &term, &kind, groups.as_ref())? {
            merged = Some(match merged {
                None => value,
                Some(known) => merge_values(&name, &known, &value, strict)?,
            });
        }
        found.push(merged.unwrap_or(Value::None));
    }
    Ok(found)
}

/// Variables whose names fit, with their values; of other hosts too where groups are named.
fn matching_variables(
    interp: &mut TemplateInterpreter,
    term: &str,
    kind: &NameComparison,
    groups: Option<&Value>,
) -> EvalResult<Vec<(String, Value)>> {
    let pattern = match kind {
        NameComparison::Regex => Some(CompiledPattern::new(term, RegexFlags::default())?),
        _ => None,
    };
    let fits = |name: &str| -> EvalResult<bool> {
        Ok(match (kind, &pattern) {
            (NameComparison::Prefix, _) => name.starts_with(term),
            (NameComparison::Suffix, _) => name.ends_with(term),
            (NameComparison::Regex, Some(pattern)) => pattern.is_found(name)?,
            (NameComparison::Regex, None) => false,
        })
    };
    let mut found = Vec::new();
    let Some(groups) = groups else {
        let mut names = interp.templar.names();
        names.sort_unstable();
        names.dedup();
        for name in names {
            if fits(&name)?
                && let Some(value) = interp.lookup_variable(&name)?
            {
                found.push((name, value));
            }
        }
        return Ok(found);
    };
    let (Some(hostvars), Some(all)) = (
        interp.lookup_variable("hostvars")?,
        interp.lookup_variable("groups")?,
    ) else {
        return Ok(found);
    };
    let mut hosts: Vec<Value> = Vec::new();
    for group in groups.iterate()? {
        for host in all
            .get_item(&group)
            .into_iter()
            .flat_map(|hosts| hosts.iterate())
            .flatten()
        {
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
    }
    for host in hosts {
        let Some(vars) = hostvars.get_item(&host) else {
            continue;
        };
        let mut names: Vec<String> = vars.iterate()?.iter().map(Value::to_text).collect();
        names.sort_unstable();
        for name in names {
            if fits(&name)?
                && let Some(value) = vars.get(&name)
            {
                found.push((name, value));
            }
        }
    }
    Ok(found)
}

/// Dictionaries key by key, lists one after the other. `strict`: a value that would be replaced is an error.
fn merge_values(name: &str, known: &Value, new: &Value, strict: bool) -> EvalResult {
    if let (Some(low), Some(high)) = (known.entries(), new.entries()) {
        let mut all = low;
        for (key, value) in high {
            let value = match all.get(&key) {
                None => value,
                Some(old) => merge_values(&key.0.to_text(), old, &value, strict)?,
            };
            all.insert(key, value);
        }
        return Ok(Value::dict(all));
    }
    if let (Value::List(low), Value::List(high)) = (known, new) {
        let low = crate::value::read(low).clone();
        let high = crate::value::read(high).clone();
        return Ok(Value::list([low, high].concat()));
    }
    if strict && known != new {
        return Err(TemplateError::new(format!(
            "The key '{name}' with value '{}' will be overwritten with value '{}'",
            known.to_text(),
            new.to_text()
        ))
        .hint("With override='ignore' the later one wins."));
    }
    Ok(new.clone())
}

/// Nested loops in which what an inner one goes through may depend on the item of an outer one.
pub(super) fn dependent(
    interp: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    args.no_more_names("dependent", &[])?;
    let mut levels = Vec::new();
    for term in &args.positional {
        let entries = term.entries().filter(|entries| entries.len() == 1);
        let Some((name, source)) = entries.and_then(|mut entries| entries.pop()) else {
            return Err(TemplateError::new(
                "dependent: every term must be a dictionary with one entry: a name and the items to loop over",
            ));
        };
        levels.push((name, source));
    }
    let mut found = Vec::new();
    if !levels.is_empty() {
        expand_level(interp, &levels, &IndexMap::new(), &mut found)?;
    }
    Ok(found)
}

fn expand_level(
    interp: &mut TemplateInterpreter,
    levels: &[(Key, Value)],
    item: &IndexMap<Key, Value>,
    found: &mut Vec<Value>,
) -> EvalResult<()> {
    let Some(((name, source), rest)) = levels.split_first() else {
        found.push(Value::dict(item.clone()));
        return Ok(());
    };
    let values = match source {
        Value::Str(expression) if !expression.trusted => {
            return Err(TemplateError::new(
                "dependent: an expression that came from a host is never evaluated",
            )
            .hint("Write the expression without `{{ }}`, or give a list."));
        }
        Value::Str(expression) => {
            let text = expression.expression_as_template().to_text();
            let parsed = syntax::template(&text, &syntax::SyntaxOptions::default())?;
            let vars = IndexMap::from([("item".to_owned(), Value::dict(item.clone()))]);
            interp.render_other(&vars, &parsed, &text, true)?
        }
        other => other.clone(),
    };
    let values = match values.entries() {
        Some(entries) => entries
            .into_iter()
            .map(|(key, value)| {
                let pair = [(Key::from("key"), key.0), (Key::from("value"), value)];
                Value::dict(IndexMap::from(pair))
            })
            .collect(),
        None => values.iterate()?,
    };
    for value in values {
        let mut item = item.clone();
        item.insert(name.clone(), value);
        expand_level(interp, rest, &item, found)?;
    }
    Ok(())
}

/// A filter of `ansible.utils` that is a lookup too: the value comes first.
pub(super) fn as_filter(
    name: &str,
    interp: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    if args.positional.is_empty() {
        let data = args.take("data").or_else(|| args.take("var"));
        args.positional.extend(data);
    }
    let args = std::mem::take(args);
    let mut positional = args.positional;
    if positional.is_empty() {
        return Err(TemplateError::new(format!("{name}: the value is missing")));
    }
    let value = positional.remove(0);
    text_of(&value)?;
    let args = CallArgs {
        positional,
        named: args.named,
    };
    let found = filters::apply(interp, name, value, args)?;
    Ok(match &found {
        Value::List(_) => found.iterate()?,
        _ => vec![found],
    })
}
