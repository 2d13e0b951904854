//! Rules between the options of one level. Each gives the error for its first violation.

use super::{JsonObject, is_equal, is_true, names_of, python_text};
use serde_json::Value as Json;

pub(super) fn mutually_exclusive(rules: &Json, given: &JsonObject) -> Option<String> {
    let clashes: Vec<String> = name_groups(&rules["mutually_exclusive"])
        .filter(|names| count_present(names, given) > 1)
        .map(|names| names.join("|"))
        .collect();
    (!clashes.is_empty())
        .then(|| format!("parameters are mutually exclusive: {}", clashes.join(", ")))
}

pub(super) fn required(options: &JsonObject, given: &JsonObject) -> Option<String> {
    let mut missing: Vec<&str> = options
        .iter()
        .filter(|(name, option)| is_true(&option["required"]) && !given.contains_key(*name))
        .map(|(name, _)| name.as_str())
        .collect();
    missing.sort_unstable();
    (!missing.is_empty()).then(|| format!("missing required arguments: {}", missing.join(", ")))
}

pub(super) fn required_together(rules: &Json, given: &JsonObject) -> Option<String> {
    let names = name_groups(&rules["required_together"])
        .find(|names| (1..names.len()).contains(&count_present(names, given)))?;
    let names = names.join(", ");
    Some(format!("parameters are required together: {names}"))
}

pub(super) fn required_one_of(rules: &Json, given: &JsonObject) -> Option<String> {
    let names =
        name_groups(&rules["required_one_of"]).find(|names| count_present(names, given) == 0)?;
    let names = names.join(", ");
    Some(format!("one of the following is required: {names}"))
}

pub(super) fn required_if(rules: &Json, given: &JsonObject) -> Option<String> {
    rules["required_if"].as_array()?.iter().find_map(|rule| {
        let (key, value, mut names) = (rule[0].as_str()?, &rule[1], names_of(&rule[2]));
        let one_is_enough = is_true(&rule[3]);
        if !is_equal(given.get(key)?, value) || one_is_enough && count_present(&names, given) > 0 {
            return None;
        }
        names.retain(|name| !given.contains_key(*name));
        (!names.is_empty()).then(|| {
            format!(
                "{key} is {} but {} of the following are missing: {}",
                python_text(value),
                if one_is_enough { "any" } else { "all" },
                names.join(", ")
            )
        })
    })
}

/// Unlike the other rules, this one takes null for a missing value.
pub(super) fn required_by(rules: &Json, given: &JsonObject) -> Option<String> {
    let is_set = |name: &str| given.get(name).is_some_and(|value| !value.is_null());
    let needs = rules["required_by"].as_object()?;
    needs.iter().find_map(|(key, names)| {
        let mut names = names_of(names);
        names.retain(|name| !is_set(name));
        let list = names.join(", ");
        (is_set(key) && !names.is_empty())
            .then(|| format!("missing parameter(s) required by '{key}': {list}"))
    })
}

fn count_present(names: &[&str], given: &JsonObject) -> usize {
    let present = names.iter().filter(|name| given.contains_key(**name));
    present.count()
}

fn name_groups(groups: &Json) -> impl Iterator<Item = Vec<&str>> {
    groups.as_array().into_iter().flatten().map(names_of)
}
