//! Single values of keywords.

use super::defaults;
use super::keywords::{self, KeywordLevel, KeywordMatch, KeywordType};
use super::load::LoadContext;
use super::model::Keywords;
use crate::inventory::{InventoryVar, InventoryVars};
use crate::source_location::{Diagnostic, SourceLocation};
use crate::value::{TextOrigin, Value};
use crate::yaml::{YamlNode, YamlNodeKind};
use std::sync::Arc;

/// The value, with its place.
pub(super) fn var(node: &YamlNode) -> Result<InventoryVar, Diagnostic> {
    Ok(InventoryVar {
        value: node.value()?,
        place: node.place.clone(),
    })
}

/// Text as a value that may be templated.
pub(super) fn text(text: &str, place: &SourceLocation) -> Value {
    Value::from_operator(text, TextOrigin::File(place))
}

/// A list, or one value as a list of one; nothing is an empty list.
pub(super) fn list(node: &YamlNode) -> Result<Vec<InventoryVar>, Diagnostic> {
    match &node.kind {
        YamlNodeKind::Null => Ok(Vec::new()),
        YamlNodeKind::Seq(items) => items.iter().map(var).collect(),
        _ => Ok(vec![var(node)?]),
    }
}

/// Like [`list`], with text cut at commas, as `tags: a, b`.
pub(super) fn comma_list(node: &YamlNode) -> Result<Vec<InventoryVar>, Diagnostic> {
    let mut found = Vec::new();
    for item in list(node)? {
        match &item.value {
            Value::Str(words) if !words.text.contains("{{") => {
                for word in words.text.split(',') {
                    found.push(InventoryVar {
                        value: text(word.trim(), &item.place),
                        place: item.place.clone(),
                    });
                }
            }
            _ => found.push(item),
        }
    }
    Ok(found)
}

/// A mapping of variables; nothing is an empty one.
pub(super) fn vars(node: &YamlNode) -> Result<InventoryVars, Diagnostic> {
    let mut found = InventoryVars::new();
    match &node.kind {
        YamlNodeKind::Null => {}
        YamlNodeKind::Map(entries) => {
            for (key, value) in entries.iter() {
                found.insert(name(key)?, var(value)?);
            }
        }
        _ => {
            return Err(Diagnostic::new(format!(
                "variables must be a mapping of names to values, this is {}",
                node.describe()
            ))
            .words("Vars must be specified as a dictionary")
            .at(&node.place));
        }
    }
    Ok(found)
}

/// A key that is text; numbers and booleans are taken as they are written.
pub(super) fn name(key: &YamlNode) -> Result<String, Diagnostic> {
    match &key.kind {
        YamlNodeKind::Str(text) => Ok(text.to_string()),
        YamlNodeKind::Int(number) => Ok(number.to_string()),
        YamlNodeKind::Bool(value) => Ok(if *value { "True" } else { "False" }.to_owned()),
        _ => Err(Diagnostic::new(format!(
            "a name was expected here, this is {}",
            key.describe()
        ))
        .at(&key.place)),
    }
}

/// A plain word that is never a template: names of variables.
pub(super) fn identifier(node: &YamlNode, what: &str) -> Result<Arc<str>, Diagnostic> {
    let valid = node.as_str().filter(|text| {
        let mut letters = text.chars();
        letters
            .next()
            .is_some_and(|c| c.is_alphabetic() || c == '_')
            && letters.all(|c| c.is_alphanumeric() || c == '_')
    });
    valid.map(Arc::from).ok_or_else(|| {
        Diagnostic::new(format!("`{what}` needs the name of a variable"))
            .at(&node.place)
            .hint("Variable names contain only letters, digits and underscores, and don't start with a digit.")
    })
}

/// The items of a list of names are no mappings.
fn names(items: Vec<InventoryVar>, field: &str) -> Result<Vec<InventoryVar>, Diagnostic> {
    match items
        .iter()
        .find(|item| matches!(item.value, Value::Dict(_)))
    {
        None => Ok(items),
        Some(wrong) => Err(Diagnostic::new(format!(
            "`{field}` must be a list of names, this is {}",
            wrong.value.repr()
        ))
        .at(&wrong.place)),
    }
}

/// Words of Python, which are no names of variables in `vars:`.
const RESERVED: &[&str] = &[
    "False", "None", "True", "and", "as", "assert", "async", "await", "break", "class", "continue",
    "def", "del", "elif", "else", "except", "finally", "for", "from", "global", "if", "import",
    "in", "is", "lambda", "nonlocal", "not", "or", "pass", "raise", "return", "try", "while",
    "with", "yield",
];

/// Templates can only use variables whose names are Python's.
pub(super) fn names_of_variables(node: &YamlNode) -> Result<(), Diagnostic> {
    let levels = node.as_seq().unwrap_or(std::slice::from_ref(node));
    let entries = levels
        .iter()
        .flat_map(|level| level.as_map().unwrap_or_default());
    for (key, _) in entries {
        let name = name(key)?;
        let mut letters = name.chars();
        let valid = letters
            .next()
            .is_some_and(|c| c.is_ascii_alphabetic() || c == '_')
            && letters.all(|c| c.is_ascii_alphanumeric() || c == '_')
            && !RESERVED.contains(&name.as_str());
        if !valid {
            return Err(
                Diagnostic::new(format!("'{name}' is not a valid variable name"))
                    .at(&key.place)
                    .hint("Variable names contain only letters, digits and underscores, don't start with a digit, and aren't Python keywords."),
            );
        }
    }
    Ok(())
}

/// A text is neither a list nor a mapping.
pub(super) fn one_text(node: &YamlNode, field: &str) -> Result<(), Diagnostic> {
    match node.kind {
        YamlNodeKind::Seq(_) | YamlNodeKind::Map(_) => Err(Diagnostic::new(format!(
            "`{field}` must be text, this is {}",
            node.describe()
        ))
        .at(&node.place)),
        _ => Ok(()),
    }
}

/// What is common to plays, roles, blocks and tasks. True when the word was one of these.
fn common(into: &mut Keywords, value: &YamlNode, word: &KeywordMatch) -> Result<bool, Diagnostic> {
    match word {
        KeywordMatch::Inherited(keyword) => {
            if !value.is_null() {
                if keywords::keyword_type(*keyword) == KeywordType::Text {
                    one_text(value, keywords::word_of(*keyword))?;
                }
                into.set.push((*keyword, var(value)?));
            }
        }
        KeywordMatch::Own("when") => into.when.extend(list(value)?),
        KeywordMatch::Own("tags") => into.tags.extend(names(comma_list(value)?, "tags")?),
        KeywordMatch::Own("vars") => {
            let found = vars(value).map_err(|fault| fault.at(&value.place))?;
            names_of_variables(value)?;
            into.vars.extend(found);
        }
        KeywordMatch::Own("environment") => into.environment.extend(list(value)?),
        KeywordMatch::Own("module_defaults") => into.defaults.extend(defaults::defaults(value)?),
        KeywordMatch::Own("collections") => {
            into.collections.extend(names(list(value)?, "collections")?);
        }
        KeywordMatch::Own("debugger") => debugger(value)?,
        KeywordMatch::Own("notify") => into.notify.extend(list(value)?),
        _ => return Ok(false),
    }
    Ok(true)
}

impl LoadContext<'_> {
    /// [`common`], with what has to be looked up for it.
    pub(super) fn common(
        &mut self,
        into: &mut Keywords,
        value: &YamlNode,
        word: &KeywordMatch,
    ) -> Option<bool> {
        if matches!(word, KeywordMatch::Own("module_defaults")) {
            self.default_groups(into, value);
        }
        self.ok(common(into, value, word))
    }
}

/// `debugger`: only `never`, which is what happens anyway.
fn debugger(value: &YamlNode) -> Result<(), Diagnostic> {
    let words = [
        "always",
        "never",
        "on_failed",
        "on_skipped",
        "on_unreachable",
    ];
    match value.as_str() {
        None if value.is_null() => Ok(()),
        Some("never") => Ok(()),
        Some(word) if words.contains(&word) => Err(Diagnostic::new(format!(
            "`debugger: {word}` is not supported"
        ))
        .at(&value.place)
        .hint("Remove it. To see the arguments of a failed task: kopsrun runs show")
        .mark_unsupported()),
        _ => Err(Diagnostic::new(format!(
            "`debugger` must be one of {}, this is {}",
            words.join(", "),
            value.describe()
        ))
        .at(&value.place)),
    }
}

/// Recognises the key as a keyword.
pub(super) fn word(key: &YamlNode, on: KeywordLevel) -> Result<(String, KeywordMatch), Diagnostic> {
    let name = name(key)?;
    let word = keywords::recognise(&name, on);
    Ok((name, word))
}
