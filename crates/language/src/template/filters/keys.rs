//! Filters that keep, remove or rename keys. `ansible.utils` has them for data of any depth, `community.general` for
//! lists of dictionaries: only their full names tell them apart.

use super::regex::{CompiledPattern, RegexFlags};
use super::{FilterEntry, filter};
use crate::template::TemplateError;
use crate::template::eval::EvalResult;
use crate::template::eval::args::{CallArgs, require_argument, text_of};
use crate::value::{Key, Value};
use indexmap::IndexMap;

pub(super) const FILTERS: &[FilterEntry] = &[
    filter(
        "keep_keys",
        |_, value, args| {
            KeySelector::from_args("keep_keys", args)?.apply_recursively(
                "keep_keys",
                value,
                KeySelector::keep_selected,
            )
        },
        (
            "{'a': 1, 'b': {'a': 2, 'c': 3}} | ansible.utils.keep_keys(target=['c'])",
            "{'b': {'c': 3}}",
        ),
    ),
    filter(
        "remove_keys",
        |_, value, args| {
            KeySelector::from_args("remove_keys", args)?.apply_recursively(
                "remove_keys",
                value,
                KeySelector::remove,
            )
        },
        (
            "{'a': 1, 'b': {'a': 2}} | ansible.utils.remove_keys(target=['a'])",
            "{'b': {}}",
        ),
    ),
    filter(
        "replace_keys",
        |_, value, args| {
            KeySelector::from_args("replace_keys", args)?.apply_recursively(
                "replace_keys",
                value,
                KeySelector::replace,
            )
        },
        (
            "{'a': {'a': 1}} | ansible.utils.replace_keys(target=[{'before': 'a', 'after': 'z'}])",
            "{'z': {'z': 1}}",
        ),
    ),
    filter(
        "community.general.keep_keys",
        |_, value, args| filter_keys("keep_keys", value, args, true),
        (
            "[{'a': 1, 'b': 2}] | community.general.keep_keys(target=['a'])",
            "[{'a': 1}]",
        ),
    ),
    filter(
        "community.general.remove_keys",
        |_, value, args| filter_keys("remove_keys", value, args, false),
        (
            "[{'a': 1, 'b': 2}] | community.general.remove_keys(target=['a'])",
            "[{'b': 2}]",
        ),
    ),
    filter(
        "community.general.replace_keys",
        |_, value, args| {
            KeySelector::from_args("replace_keys", args)?.rename_keys(value, |keys, name| {
                let found = keys.targets.iter().find(|target| target.matches_key(name));
                Some(
                    found
                        .and_then(|target| target.after.clone())
                        .unwrap_or_else(|| name.to_owned()),
                )
            })
        },
        (
            "[{'a': 1}] | community.general.replace_keys(target=[{'before': 'a', 'after': 'b'}])",
            "[{'b': 1}]",
        ),
    ),
];

/// The keys that match, or those that don't.
fn filter_keys(what: &str, value: &Value, args: CallArgs, wanted: bool) -> EvalResult {
    let keep =
        |keys: &KeySelector, name: &str| (keys.matches(name) == wanted).then(|| name.to_owned());
    KeySelector::from_args(what, args)?.rename_keys(value, keep)
}

enum KeyMatch {
    Equal,
    StartsWith,
    EndsWith,
    Regex(CompiledPattern),
}

struct KeyTarget {
    text: String,
    how: KeyMatch,
    /// The new name.
    after: Option<String>,
}

impl KeyTarget {
    fn matches_key(&self, name: &str) -> bool {
        match &self.how {
            KeyMatch::Equal => name == self.text,
            KeyMatch::StartsWith => name.starts_with(&self.text),
            KeyMatch::EndsWith => name.ends_with(&self.text),
            KeyMatch::Regex(pattern) => pattern.is_at_start(name).unwrap_or(false),
        }
    }
}

struct KeySelector {
    targets: Vec<KeyTarget>,
}

impl KeySelector {
    fn from_args(what: &str, args: CallArgs) -> EvalResult<Self> {
        let [target, how] = args.bind(what, ["target", "matching_parameter"])?;
        let target = require_argument(what, "target", target)?;
        let how = how.map_or_else(|| Ok("equal".to_owned()), |how| text_of(&how))?;
        let given = match &target {
            Value::Str(_) => vec![target.clone()],
            other => other.iterate()?,
        };
        let mut targets = Vec::new();
        for item in given {
            let (text, after) = match (item.get("before"), item.get("after")) {
                (Some(before), Some(after)) if item.is_mapping() => {
                    (text_of(&before)?, Some(text_of(&after)?))
                }
                _ if what == "replace_keys" => {
                    return Err(TemplateError::new(format!(
                        "{what}: each target needs `before` and `after`"
                    )));
                }
                _ => (text_of(&item)?, None),
            };
            let how = match how.as_str() {
                "equal" | "equality" => KeyMatch::Equal,
                "starts_with" => KeyMatch::StartsWith,
                "ends_with" => KeyMatch::EndsWith,
                "regex" => KeyMatch::Regex(CompiledPattern::new(&text, RegexFlags::default())?),
                other => {
                    return Err(TemplateError::new(format!(
                        "{what}: matching_parameter can't be '{other}'"
                    ))
                    .hint("Known: equality, starts_with, ends_with, regex."));
                }
            };
            targets.push(KeyTarget { text, how, after });
        }
        Ok(Self { targets })
    }

    fn matches(&self, name: &str) -> bool {
        self.targets.iter().any(|target| target.matches_key(name))
    }

    /// Each dictionary of a list with new names for its keys; None drops one.
    fn rename_keys(
        &self,
        value: &Value,
        rename: impl Fn(&Self, &str) -> Option<String>,
    ) -> EvalResult {
        let mut found = Vec::new();
        for item in value.iterate()? {
            let Some(entries) = item.entries().filter(|_| item.is_mapping()) else {
                let shown = item.repr();
                return Err(TemplateError::new(format!(
                    "The data items must be dictionaries, not {shown}"
                )));
            };
            let mut kept = IndexMap::new();
            for (key, value) in entries {
                if let Some(name) = rename(self, &text_of(&key.0)?) {
                    kept.insert(Key::text(name), value);
                }
            }
            found.push(Value::dict(kept));
        }
        Ok(Value::list(found))
    }

    fn apply_recursively(
        &self,
        what: &str,
        value: &Value,
        run: fn(&Self, &Value) -> EvalResult,
    ) -> EvalResult {
        if matches!(value, Value::List(_)) || value.is_mapping() {
            return run(self, value);
        }
        Err(TemplateError::new(format!(
            "{what} takes a list or a dictionary, not {}",
            value.type_name()
        )))
    }

    fn keep_selected(&self, value: &Value) -> EvalResult {
        if let Value::List(_) = value {
            let items: Result<_, _> = value
                .iterate()?
                .iter()
                .map(|item| self.keep_selected(item))
                .collect();
            return Ok(Value::list(items?));
        }
        let Some(entries) = value.entries().filter(|_| value.is_mapping()) else {
            return Ok(value.clone());
        };
        let mut kept = IndexMap::new();
        for (key, value) in entries {
            let nested = matches!(value, Value::List(_)) || value.is_mapping();
            let name = key.0.to_text();
            let named = self.targets.iter().any(|target| target.text == name);
            if named || (!nested && self.matches(&name)) {
                kept.insert(key, value);
            } else if nested {
                let inner = self.keep_selected(&value)?;
                let inner = match &inner {
                    Value::List(_) if !self.targets.is_empty() => {
                        let full = inner.iterate()?.into_iter();
                        Value::list(full.filter(|item| !is_hollow(item)).collect())
                    }
                    _ => inner,
                };
                if !is_hollow(&inner) {
                    kept.insert(key, inner);
                }
            }
        }
        Ok(Value::dict(kept))
    }

    /// Without the keys; empty items of lists go, too.
    fn remove(&self, value: &Value) -> EvalResult {
        if let Value::List(_) = value {
            let mut kept = Vec::new();
            for item in value.iterate()? {
                let item = self.remove(&item)?;
                if item.truthy() {
                    kept.push(item);
                }
            }
            return Ok(Value::list(kept));
        }
        let Some(entries) = value.entries().filter(|_| value.is_mapping()) else {
            return Ok(value.clone());
        };
        let mut kept = IndexMap::new();
        for (key, value) in entries {
            if !self.matches(&key.0.to_text()) {
                kept.insert(key, self.remove(&value)?);
            }
        }
        Ok(Value::dict(kept))
    }

    /// Renamed keys move to the end.
    fn replace(&self, value: &Value) -> EvalResult {
        if let Value::List(_) = value {
            let items: Result<_, _> = value
                .iterate()?
                .iter()
                .map(|item| self.replace(item))
                .collect();
            return Ok(Value::list(items?));
        }
        let Some(mut entries) = value.entries().filter(|_| value.is_mapping()) else {
            return Ok(value.clone());
        };
        for target in &self.targets {
            let names: Vec<Key> = entries.keys().cloned().collect();
            for key in names {
                if target.matches_key(&key.0.to_text())
                    && let Some(found) = entries.shift_remove(&key)
                {
                    let name = target.after.clone().unwrap_or_default();
                    entries.insert(Key::text(name), found);
                }
            }
        }
        for value in entries.values_mut() {
            *value = self.replace(value)?;
        }
        Ok(Value::dict(entries))
    }
}

/// An empty list or dictionary.
fn is_hollow(value: &Value) -> bool {
    (matches!(value, Value::List(_)) || value.is_mapping()) && !value.truthy()
}
