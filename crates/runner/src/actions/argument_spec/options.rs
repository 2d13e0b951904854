//! Values checked against options, level by level.

use super::types::{class, class_name, convert};
use super::{JsonObject, is_equal, is_true, names_of, python_text, rules};
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// An error for everything that doesn't fit.
pub(super) fn validate(options: &JsonObject, given: JsonObject) -> Vec<String> {
    let mut check = OptionCheck::default();
    check.check_level(options, &Json::Null, given);
    if !check.unknown.is_empty() {
        let unknown = Vec::from_iter(check.unknown).join(", ");
        let supported = check.supported;
        let error = format!("{unknown}. Supported parameters include: {supported}.");
        check.errors.push(error);
    }
    check.errors
}

#[derive(Default)]
struct OptionCheck {
    /// The options that lead to the level that is being checked.
    path: Vec<String>,
    errors: Vec<String>,
    /// Names that are no options, of all levels.
    unknown: BTreeSet<String>,
    /// The options of the last level that had such a name.
    supported: String,
}

impl OptionCheck {
    /// `parent` is the option that holds the level, and has the rules between its options.
    fn check_level(&mut self, options: &JsonObject, parent: &Json, mut given: JsonObject) {
        self.resolve_aliases(options, &mut given);
        self.errors.extend(malformed_level(options, &given));
        self.note_unknown(options, &given);
        self.add_error(rules::mutually_exclusive(parent, &given));
        for (name, option) in options {
            if !option["default"].is_null() {
                given.entry(name).or_insert(option["default"].clone());
            }
        }
        self.add_error(rules::required(options, &given));
        for (name, option) in options {
            if let Some(value) = given.get_mut(name) {
                self.convert_value(name, option, value);
            }
        }
        for (name, option) in options {
            let value = given.get(name);
            self.add_error(value.and_then(|value| wrong_choice(name, option, value)));
        }
        self.add_error(rules::required_together(parent, &given));
        self.add_error(rules::required_one_of(parent, &given));
        self.add_error(rules::required_if(parent, &given));
        self.add_error(rules::required_by(parent, &given));
        for (name, option) in options {
            self.check_suboptions(name, option, given.get(name).unwrap_or(&Json::Null));
        }
    }

    /// Adds an error, with the level that it is about.
    fn add_error(&mut self, error: Option<String>) {
        let level = if self.path.is_empty() {
            String::new()
        } else {
            format!(" found in {}", self.path.join(" -> "))
        };
        self.errors.extend(error.map(|error| error + &level));
    }

    /// The level as errors about types name it.
    fn level_in_quotes(&self, end: &str) -> String {
        if self.path.is_empty() {
            String::new()
        } else {
            format!(" found in '{}'{end}", self.path.join(" -> "))
        }
    }

    /// A value under an alias wins over the one under the option's name.
    fn resolve_aliases(&mut self, options: &JsonObject, given: &mut JsonObject) {
        for (name, option) in options {
            if is_true(&option["required"]) && !option["default"].is_null() {
                return self.errors.push(format!(
                    "internal error: required and default are mutually exclusive for {name}"
                ));
            }
            for alias in names_of(&option["aliases"]) {
                if let Some(value) = given.get(alias).cloned() {
                    given.insert(name.clone(), value);
                }
            }
        }
    }

    fn note_unknown(&mut self, options: &JsonObject, given: &JsonObject) {
        let aliases = options.values().map(|option| &option["aliases"]);
        let aliases: BTreeSet<&str> = aliases.flat_map(names_of).collect();
        for name in given.keys() {
            if options.contains_key(name) || aliases.contains(name.as_str()) {
                continue;
            }
            let path = [&self.path[..], std::slice::from_ref(name)].concat();
            self.unknown.insert(path.join("."));
            let names: BTreeSet<&str> = options.keys().map(String::as_str).collect();
            let names = Vec::from_iter(names).join(", ");
            let aliases: Vec<&str> = aliases.iter().copied().collect();
            self.supported = if aliases.is_empty() {
                names
            } else {
                format!("{names} ({})", aliases.join(", "))
            };
        }
    }

    /// Null is a value of no type but `raw`. It is allowed where the option is optional and has no default.
    fn convert_value(&mut self, name: &str, option: &Json, value: &mut Json) {
        if value.is_null() && !is_true(&option["required"]) && option["default"].is_null() {
            return;
        }
        let wanted = option["type"].as_str().unwrap_or("str");
        let level = self.level_in_quotes(".");
        match convert(wanted, value) {
            Ok(converted) => *value = converted,
            Err(why) => {
                return self.errors.push(format!(
                    "argument '{name}' is of type {}{level} and we were unable to convert to {wanted}: {why}",
                    class(value)
                ));
            }
        }
        let Some(elements) = option["elements"].as_str() else {
            return;
        };
        let Some(items) = value.as_array_mut().filter(|_| wanted == "list") else {
            return self.errors.push(format!(
                "Invalid type {wanted} for option '{}'{level}, elements value check is supported only with 'list' type",
                python_text(value)
            ));
        };
        let level = self.level_in_quotes("");
        for item in std::mem::take(items) {
            match convert(elements, &item) {
                Ok(converted) => items.push(converted),
                Err(why) => self.errors.push(format!(
                    "Elements value for option '{name}'{level} is of type {} and we were unable to convert to {elements}: {why}",
                    class(&item)
                )),
            }
        }
    }

    fn check_suboptions(&mut self, name: &str, option: &Json, value: &Json) {
        let Some(options) = suboptions(option) else {
            return;
        };
        let empty = [Json::Object(JsonObject::new())];
        let levels = if value.is_null() && is_true(&option["apply_defaults"]) {
            &empty
        } else {
            levels_of(value)
        };
        self.path.push(name.to_owned());
        for level in levels {
            match level {
                Json::Object(given) => self.check_level(options, option, given.clone()),
                _ => self.errors.push(format!(
                    "value of '{name}' must be of type dict or list of dicts"
                )),
            }
        }
        self.path.pop();
    }
}

/// The options of an option that is a mapping or a list of mappings.
fn suboptions(option: &Json) -> Option<&JsonObject> {
    let holds_mappings =
        option["type"] == "dict" || option["type"] == "list" && option["elements"] == "dict";
    option["options"].as_object().filter(|_| holds_mappings)
}

fn levels_of(value: &Json) -> &[Json] {
    match value {
        Json::Null => &[],
        Json::Array(items) => items,
        one => std::slice::from_ref(one),
    }
}

/// The error for the first value, at any depth, that stands where suboptions are expected and is no mapping.
fn malformed_level(options: &JsonObject, given: &JsonObject) -> Option<String> {
    options.iter().find_map(|(name, option)| {
        let inner = suboptions(option)?;
        let mut levels = levels_of(given.get(name)?).iter();
        levels.find_map(|level| match convert("dict", level) {
            Ok(level) => malformed_level(inner, level.as_object()?),
            Err(why) if level.is_string() => Some(why),
            Err(_) => Some(format!(
                "Value '{}' in the sub parameter field '{name}' must be a {}, not '{}'",
                python_text(level),
                python_text(&option["type"]),
                class_name(level)
            )),
        })
    })
}

fn wrong_choice(name: &str, option: &Json, value: &Json) -> Option<String> {
    let choices = option["choices"].as_array()?;
    let is_choice = |value: &Json| choices.iter().any(|choice| is_equal(choice, value));
    let listed: Vec<String> = choices.iter().map(python_text).collect();
    let listed = listed.join(", ");
    if let Json::Array(items) = value {
        let wrong = items.iter().filter(|item| !is_choice(item));
        let wrong: Vec<String> = wrong.map(python_text).collect();
        return (!wrong.is_empty()).then(|| {
            let wrong = wrong.join(", ");
            format!("value of {name} must be one or more of: {listed}. Got no match for: {wrong}")
        });
    }
    // YAML has read `yes` as a boolean, which became text: it means the one choice that is a word for it.
    let flag = matches!(value.as_str(), Some("True" | "False")).then(|| convert("bool", value));
    let means_flag = |choice: &&Json| flag.is_some() && flag == Some(convert("bool", choice));
    if is_choice(value) || choices.iter().filter(means_flag).count() == 1 {
        return None;
    }
    let got = python_text(value);
    Some(format!(
        "value of {name} must be one of: {listed}, got: {got}"
    ))
}
