//! Filters: a file for each kind, one line for each filter in the table of its file.
//!
//! The example in a filter's line is what documents it, and is run as its test.

mod ansible;
mod bcrypt;
mod certificates;
mod dicts;
mod encoding;
mod fact_diff;
mod general;
mod ip_address;
mod jmespath;
mod keys;
mod lists;
mod nested_values;
mod network;
mod numbers;
mod passwords;
mod patch;
mod paths;
mod pprint;
mod random;
mod regex;
mod select;
mod subnets;
mod tables;
mod text;
mod time;
mod urlize;
mod vault;
mod windows;
mod wrap;
mod yaml;

pub use dicts::subelement_pairs;
pub use ip_address::NetworkAddress;
pub use numbers::parse_size;
pub use passwords::{HashOptions, hash_password, random_salt};
pub use paths::files;
pub use random::RandomSource;
pub use regex::{CompiledPattern, RegexFlags};

use super::eval::args::CallArgs;
use super::eval::{EvalResult, TemplateInterpreter};
use super::{TemplateError, plugins};
use crate::python_plugins::PluginKind;
use crate::value::{OperatorText, Value, ValueError};
use host::suggestions::nearest;
use std::collections::HashMap;
use std::sync::LazyLock;

type FilterFunction = fn(&mut TemplateInterpreter, &Value, CallArgs) -> EvalResult;

/// One filter.
pub struct FilterEntry {
    pub name: &'static str,
    run: FilterFunction,
    /// An expression, and how its value prints.
    #[cfg_attr(not(test), expect(dead_code, reason = "read by the tests"))]
    example: (&'static str, &'static str),
}

/// A line of a table.
const fn filter(
    name: &'static str,
    run: FilterFunction,
    example: (&'static str, &'static str),
) -> FilterEntry {
    FilterEntry { name, run, example }
}

const TABLES: [&[FilterEntry]; 28] = [
    ansible::FILTERS,
    certificates::FILTERS,
    dicts::FILTERS,
    encoding::FILTERS,
    fact_diff::FILTERS,
    general::FILTERS,
    nested_values::FILTERS,
    jmespath::FILTERS,
    keys::FILTERS,
    lists::FILTERS,
    network::FILTERS,
    numbers::FILTERS,
    passwords::FILTERS,
    patch::FILTERS,
    paths::FILTERS,
    select::FILTERS,
    pprint::FILTERS,
    random::FILTERS,
    regex::FILTERS,
    subnets::FILTERS,
    tables::FILTERS,
    text::FILTERS,
    time::FILTERS,
    urlize::FILTERS,
    vault::FILTERS,
    windows::FILTERS,
    wrap::FILTERS,
    yaml::FILTERS,
];

/// Other names of filters.
const ALIASES: [(&str, &str); 4] = [
    ("d", "default"),
    ("e", "escape"),
    ("count", "length"),
    ("json", "to_json"),
];

/// Filters of Ansible and of its collections that this program doesn't have, and what to do instead. The table in
/// docs/language.md is made from this one.
pub const REFUSED: &[(&str, &str)] = &[
    (
        "hashids_decode",
        "It needs a Python library; store the number itself instead of a hash ID.",
    ),
    (
        "hashids_encode",
        "It needs a Python library; store the number itself instead of a hash ID.",
    ),
    (
        "jc",
        "It needs a Python library; make the command print JSON and use `from_json`.",
    ),
    (
        "json_diff",
        "It needs a Python library; compare the two values with `==`.",
    ),
    (
        "reveal_ansible_type",
        "kopsrun has no Python classes; use `type_debug`.",
    ),
    (
        "to_prettytable",
        "It formats tables for display; use `to_nice_yaml`.",
    ),
    (
        "from_xml",
        "Ask for JSON, or read the file with the module `community.general.xml`.",
    ),
    ("to_xml", "Write XML with the module `template`."),
    ("consolidate", "Use `combine` and `dict2items`."),
    (
        "param_list_compare",
        "Use `union`, `difference` and `intersect`.",
    ),
    ("validate", "Use `validate_argument_spec` and `assert`."),
    ("gpg_fingerprint", "Use `gpg --show-keys` in a task."),
    ("openssl_csr_info", "Use `openssl req` in a task."),
    ("openssl_privatekey_info", "Use `openssl pkey` in a task."),
    (
        "openssl_publickey_info",
        "Use `openssl pkey -pubin` in a task.",
    ),
    ("x509_crl_info", "Use `openssl crl` in a task."),
    (
        "parse_cli",
        "It parses the output of network devices, which kopsrun does not manage.",
    ),
    (
        "parse_cli_textfsm",
        "It parses the output of network devices, which kopsrun does not manage.",
    ),
    (
        "parse_xml",
        "It parses the output of network devices, which kopsrun does not manage.",
    ),
    (
        "comp_type5",
        "It is for network devices, which kopsrun does not manage.",
    ),
    (
        "hash_salt",
        "It is for network devices, which kopsrun does not manage.",
    ),
    (
        "pop_ace",
        "It is for network devices, which kopsrun does not manage.",
    ),
    (
        "type5_pw",
        "It is for network devices, which kopsrun does not manage.",
    ),
    (
        "vlan_expander",
        "It is for network devices, which kopsrun does not manage.",
    ),
    (
        "vlan_parser",
        "It is for network devices, which kopsrun does not manage.",
    ),
];

/// Collections whose names may stand before a filter's or test's own.
const COLLECTIONS: [&str; 8] = [
    "ansible.builtin.",
    "ansible.legacy.",
    "ansible.utils.",
    "ansible.netcommon.",
    "ansible.posix.",
    "community.general.",
    "community.crypto.",
    "kubernetes.core.",
];

/// The name without its collection.
pub fn short_name(name: &str) -> &str {
    let prefix = COLLECTIONS
        .iter()
        .find_map(|prefix| name.strip_prefix(prefix));
    prefix.unwrap_or(name)
}

static TABLE: LazyLock<HashMap<&'static str, &'static FilterEntry>> = LazyLock::new(|| {
    let filters = TABLES.iter().flat_map(|table| table.iter());
    let mut table: HashMap<&str, &FilterEntry> =
        filters.map(|filter| (filter.name, filter)).collect();
    for (alias, name) in ALIASES {
        if let Some(filter) = table.get(name).copied() {
            table.insert(alias, filter);
        }
    }
    table
});

fn find(name: &str) -> Option<&'static FilterEntry> {
    // Some names are those of different filters in different collections: the full name first.
    TABLE
        .get(name)
        .or_else(|| TABLE.get(short_name(name)))
        .copied()
}

/// Why a name is no filter; None when it is one.
pub fn problem(name: &str) -> Option<TemplateError> {
    if find(name).is_some() {
        return None;
    }
    let own = short_name(name);
    if let Some((_, advice)) = REFUSED.iter().find(|(refused, _)| *refused == own) {
        return Some(
            TemplateError::new(format!("the filter '{name}' isn't supported")).hint(*advice),
        );
    }
    let error = TemplateError::new(format!("there is no filter named '{name}'"));
    let near = nearest(own, TABLE.keys().copied(), 3);
    Some(if near.is_empty() {
        error
    } else {
        let near: Vec<String> = near.iter().map(|name| format!("`{name}`")).collect();
        error.hint(format!("Did you mean {}?", near.join(" or ")))
    })
}

/// True for filters whose text is never taken for a list or a dictionary.
fn writes_text(name: &str) -> bool {
    matches!(
        name,
        "string" | "to_json" | "to_nice_json" | "to_yaml" | "to_nice_yaml" | "ppretty" | "json"
    )
}

/// Filters that know what to do with something undefined.
fn takes_undefined(name: &str) -> bool {
    matches!(name, "default" | "d" | "mandatory" | "type_debug")
}

/// Text that filters make. Some double it, and nothing else would end forty of them.
const LONGEST: usize = 256 << 20;

/// Applies a filter by name.
pub fn apply(
    interp: &mut TemplateInterpreter,
    name: &str,
    value: Value,
    args: CallArgs,
) -> EvalResult {
    let built_in = find(name);
    if plugins::is_plugin(interp, PluginKind::Filter, name, built_in.is_some())? {
        return plugins::apply(interp, PluginKind::Filter, name, value, args);
    }
    let Some(filter) = built_in else {
        return Err(problem(name)
            .unwrap_or_else(|| TemplateError::new(format!("there is no filter named '{name}'"))));
    };
    let value = match value {
        Value::Undefined(missing) if !takes_undefined(filter.name) => {
            if !missing.lenient {
                return Err(ValueError::undefined(&missing).into());
            }
            Value::from("")
        }
        other => other,
    };
    interp.note_input_trust(Some(&value), &args);
    let result = (filter.run)(interp, &value, args)?;
    let result = interp.with_input_trust(result);
    if result.as_str().is_some()
        && !matches!(filter.name, "first" | "last" | "random" | "type_debug")
    {
        super::core_219::check_entries(interp.templar, &value)?;
    }
    if result.as_str().is_some_and(|text| text.len() > LONGEST) {
        let message = format!("the result of the filter '{name}' is too long");
        return Err(TemplateError::new(message));
    }
    Ok(match result {
        Value::Str(text) if writes_text(filter.name) => Value::Str(OperatorText {
            stays_text: true,
            ..text
        }),
        other => other,
    })
}

/// What the filters' examples write.
#[cfg(test)]
pub(super) fn examples() -> impl Iterator<Item = &'static str> {
    TABLES
        .iter()
        .copied()
        .flatten()
        .map(|filter| filter.example.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::testing::templar;

    #[test]
    fn every_example_holds() {
        let templar = templar(&serde_json::json!({}));
        for filter in TABLES.iter().flat_map(|table| table.iter()) {
            let (expression, expected) = filter.example;
            match templar.expr(expression) {
                Ok(value) => assert_eq!(value.repr(), expected, "{expression}"),
                Err(error) => panic!("{expression}: {error} {:?}", error.hints),
            }
        }
    }

    #[test]
    fn no_name_stands_twice() {
        let mut names: Vec<&str> = TABLES
            .iter()
            .flat_map(|table| table.iter())
            .map(|f| f.name)
            .collect();
        names.sort_unstable();
        let count = names.len();
        names.dedup();
        assert_eq!(count, names.len());
        assert!(REFUSED.iter().all(|(name, _)| !names.contains(name)));
    }

    #[test]
    fn unknown_filters_name_what_was_meant() {
        let error = problem("regex_replac").unwrap();
        assert!(
            error.hints[0].contains("`regex_replace`"),
            "{:?}",
            error.hints
        );
        assert!(
            problem("community.general.jc")
                .unwrap()
                .message
                .contains("isn't supported")
        );
        assert!(problem("ansible.builtin.combine").is_none());
    }
}
