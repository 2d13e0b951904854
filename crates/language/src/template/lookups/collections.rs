//! Lookups that arrange what they are given: the loops `with_items`, `with_nested` and their like.

use super::terms;
use crate::template::TemplateError;
use crate::template::eval::args::CallArgs;
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::template::filters;
use crate::value::{Key, Value, write};

/// Lists become their items, one level deep.
fn flatten_one_level(items: &[Value]) -> EvalResult<Vec<Value>> {
    let mut found = Vec::new();
    for item in items {
        match item {
            Value::List(_) | Value::Tuple(_) => found.extend(item.iterate()?),
            other => found.push(other.clone()),
        }
    }
    Ok(found)
}

pub(super) fn items(_: &mut TemplateInterpreter, args: &mut CallArgs) -> EvalResult<Vec<Value>> {
    flatten_one_level(&terms(args))
}

pub(super) fn list(_: &mut TemplateInterpreter, args: &mut CallArgs) -> EvalResult<Vec<Value>> {
    Ok(std::mem::take(&mut args.positional))
}

pub(super) fn flattened(
    _: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let mut found = std::mem::take(&mut args.positional);
    strip(&mut found)?;
    while found
        .iter()
        .any(|item| matches!(item, Value::List(_) | Value::Tuple(_)))
    {
        found = flatten_one_level(&found)?;
        strip(&mut found)?;
    }
    Ok(found)
}

/// Text loses the blanks around it.
fn strip(items: &mut [Value]) -> EvalResult<()> {
    for item in items {
        if let Value::Str(text) = item {
            let trimmed = text.text.trim().to_owned();
            *item = Value::Str(crate::value::OperatorText::new(trimmed, text.trusted));
        }
    }
    Ok(())
}

pub(super) fn dict(_: &mut TemplateInterpreter, args: &mut CallArgs) -> EvalResult<Vec<Value>> {
    let mut found = Vec::new();
    for term in &args.positional {
        term.require_all_entries()?;
        let Some(entries) = term.entries() else {
            return Err(TemplateError::new("with_dict expects a dict"));
        };
        for (key, value) in entries {
            found.push(Value::record([("key", key.0), ("value", value)]));
        }
    }
    Ok(found)
}

pub(super) fn indexed_items(
    _: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let items = flatten_one_level(&args.positional)?.into_iter();
    Ok((0..)
        .zip(items)
        .map(|(at, item)| Value::tuple(vec![Value::Int(at), item]))
        .collect())
}

/// One term as a list, as Ansible's `listify_lookup_plugin_terms`: a mapping gives its keys, text is stripped.
fn term_items(term: &Value) -> EvalResult<Vec<Value>> {
    if matches!(term, Value::List(_) | Value::Tuple(_)) || term.is_mapping() {
        return Ok(term.iterate()?);
    }
    let mut single = vec![term.clone()];
    strip(&mut single)?;
    Ok(single)
}

/// Every combination of an item of each list, the last one fastest.
pub(super) fn nested(_: &mut TemplateInterpreter, args: &mut CallArgs) -> EvalResult<Vec<Value>> {
    if args.positional.is_empty() {
        return Err(TemplateError::new(
            "with_nested requires at least one element in the nested list",
        ));
    }
    let mut rows = term_items(&args.positional[0])?;
    for term in &args.positional[1..] {
        let next = term_items(term)?;
        let mut longer = Vec::with_capacity(rows.len() * next.len());
        for row in &rows {
            for item in &next {
                longer.push(Value::list(flatten_one_level(&[
                    row.clone(),
                    item.clone(),
                ])?));
            }
        }
        rows = longer;
    }
    // A row of a single list is what it is, text its letters.
    let last = |row: &Value| match row {
        Value::Str(_) => Ok(Value::list(row.iterate()?)),
        row => Ok(Value::list(flatten_one_level(&row.iterate()?)?)),
    };
    rows.iter().map(last).collect()
}

/// The first items of all lists, the second ones, and so on; None where a list is shorter.
pub(super) fn zip_lists(
    _: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let mut lists = Vec::new();
    for term in &args.positional {
        lists.push(term_items(term)?);
    }
    if lists.is_empty() {
        return Err(TemplateError::new(
            "with_together requires at least one element in each list",
        ));
    }
    let len = lists.iter().map(Vec::len).max().unwrap_or(0);
    let row = |at: usize| -> EvalResult {
        let row: Vec<Value> = lists
            .iter()
            .map(|list| list.get(at).cloned().unwrap_or(Value::None))
            .collect();
        flatten_one_level(&row).map(Value::list)
    };
    (0..len).map(row).collect()
}

pub(super) fn subelements(
    _: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let wrong = |why: &str| {
        TemplateError::new(format!(
            "subelements lookup expects a list of two or three items, {why}"
        ))
    };
    let (elements, path, flags) = match args.positional.as_slice() {
        [elements, path] => (elements, path, None),
        [elements, path, flags] => (elements, path, Some(flags)),
        _ => return Err(wrong("")),
    };
    let Some(path) = path.as_str() else {
        return Err(wrong(
            "first a dict or a list, second a string pointing to the subkey",
        ));
    };
    if flags.is_some_and(|flags| !flags.is_mapping()) {
        return Err(wrong(
            "the optional third item must be a dict with flags ('skip_missing',)",
        ));
    }
    let skip = flags.and_then(|flags| flags.get("skip_missing"));
    let skip = skip.is_some_and(|skip| match skip.as_str() {
        Some(text) => host::parse_boolean(text) == Some(true),
        None => skip.to_float() == Some(1.0),
    });
    let skipped = |of: &Value| {
        of.get("skipped")
            .is_some_and(|skipped| skipped != Value::Bool(false))
    };
    let elements = match elements {
        // What a loop registered whose items were all skipped.
        Value::Dict(_) if skipped(elements) => return Ok(Vec::new()),
        Value::Dict(_) => elements
            .entries()
            .unwrap_or_default()
            .into_values()
            .collect(),
        Value::List(_) => elements.iterate()?,
        single => vec![single.clone()],
    };
    let mut pairs = Vec::new();
    for element in elements {
        if !element.is_mapping() {
            let shown = element.to_text();
            return Err(TemplateError::new(format!(
                "subelements lookup expects a dictionary, got '{shown}'"
            )));
        }
        if skipped(&element) {
            continue;
        }
        // The element comes without the list that its items came from.
        let element = element.deep_copy();
        let items = take_out(&element, path, skip)?;
        pairs.extend(
            items
                .into_iter()
                .map(|item| Value::tuple(vec![element.clone(), item])),
        );
    }
    Ok(pairs)
}

/// Removes the list at the end of a path from its mapping, and gives its items. With `skip` a part that is missing or
/// no mapping is passed over: the next one is looked for at the same place.
fn take_out(element: &Value, path: &str, skip: bool) -> EvalResult<Vec<Value>> {
    let keys: Vec<&str> = path.split('.').collect();
    let mut inside = element.clone();
    for key in &keys {
        let Some(found) = inside.get(key) else {
            if skip {
                continue;
            }
            return Err(TemplateError::new(format!(
                "could not find '{key}' key in iterated item '{}'",
                inside.to_text()
            )));
        };
        let is_last = Some(key) == keys.last();
        match (&inside, &found) {
            (Value::Dict(entries), Value::List(_)) if is_last => {
                write(entries).shift_remove(&Key::from(*key));
                return Ok(found.iterate()?);
            }
            (_, Value::Dict(_)) if !is_last => inside = found,
            _ if skip && !is_last => {}
            _ => {
                let kind = if is_last { "list" } else { "dictionary" };
                return Err(TemplateError::new(format!(
                    "the key {key} should point to a {kind}, got '{}'",
                    found.to_text()
                )));
            }
        }
    }
    Ok(Vec::new())
}

pub(super) fn random_choice(
    interp: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    if args.positional.is_empty() {
        return Ok(Vec::new());
    }
    let items = Value::list(std::mem::take(&mut args.positional));
    filters::apply(interp, "random", items, CallArgs::default()).map(|chosen| vec![chosen])
}
