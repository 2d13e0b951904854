//! Lookups: `lookup('file', 'x')`, `query('fileglob', '*.conf')` and the loops `with_…`.

mod chance;
mod collections;
mod config;
mod files;
mod gather;
mod password;
mod sequence;
mod tables;
mod tree;
mod url;
mod variables;

use super::eval::args::{CallArgs, text_of};
use super::eval::{EvalResult, TemplateInterpreter};
use super::filters::short_name;
use super::{TemplateError, eval, plugins};
use crate::playbook::inline_args::{self, InlineArgs};
use crate::python_plugins::PluginKind;
use crate::value::{Value, ValueError};
pub(super) use files::FOLDER;
use host::suggestions::nearest;

type LookupFunction = fn(&mut TemplateInterpreter, &mut CallArgs) -> EvalResult<Vec<Value>>;

const LOOKUPS: &[(&str, LookupFunction)] = &[
    ("collection_version", tree::collection_version),
    ("config", config::config),
    ("csvfile", tables::csvfile),
    ("dependent", gather::dependent),
    ("dict", collections::dict),
    ("env", variables::env),
    ("file", files::file),
    ("filetree", tree::filetree),
    ("fileglob", files::fileglob),
    ("first_found", files::first_found),
    ("get_path", |interp, args| {
        gather::as_filter("get_path", interp, args)
    }),
    ("index_of", |interp, args| {
        gather::as_filter("index_of", interp, args)
    }),
    ("indexed_items", collections::indexed_items),
    ("ini", tables::entries),
    ("inventory_hostnames", variables::inventory_hostnames),
    ("items", collections::items),
    ("lines", files::lines),
    ("list", collections::list),
    ("merge_variables", gather::merge_variables),
    ("nested", collections::nested),
    ("cartesian", collections::nested),
    ("flattened", collections::flattened),
    ("password", password::password),
    ("pipe", files::pipe),
    ("random_choice", collections::random_choice),
    ("random_string", chance::random_string),
    ("sequence", sequence::sequence),
    ("subelements", collections::subelements),
    ("template", files::template),
    ("to_paths", |interp, args| {
        gather::as_filter("to_paths", interp, args)
    }),
    ("together", collections::zip_lists),
    ("url", url::url),
    ("unvault", files::unvault),
    ("varnames", variables::varnames),
    ("vars", variables::vars),
];

/// Lookups that only regroup their terms or list the inventory's names: each item keeps its mark. All others give data.
const KEEP_MARKS: [&str; 11] = [
    "cartesian",
    "dict",
    "flattened",
    "indexed_items",
    "inventory_hostnames",
    "items",
    "list",
    "nested",
    "random_choice",
    "subelements",
    "together",
];

/// With those above, all that `kopsrun lint` evaluates: they read no content of a file, and change nothing. Its environment has no secrets.
const ALSO_IN_LINT: [&str; 6] = [
    "env",
    "fileglob",
    "first_found",
    "sequence",
    "varnames",
    "vars",
];

/// The names of the built-in lookups.
pub fn names() -> impl Iterator<Item = &'static str> {
    LOOKUPS.iter().map(|(name, _)| *name)
}

/// Lookups of Ansible and of its collections that this program doesn't have, and what to do instead. The table in
/// docs/language.md is made from this one.
pub const REFUSED: &[(&str, &str)] = &[
    (
        "bitwarden",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "bitwarden_secrets_manager",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "credstash",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "cyberarkpassword",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "dsv",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "keyring",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "lastpass",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "manifold",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "onepassword",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "onepassword_doc",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "onepassword_raw",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "onepassword_ssh_key",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "passwordstore",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "revbitspss",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "tss",
        "It queries a secret manager; read the secret in a task.",
    ),
    (
        "chef_databag",
        "It queries an external service; read the value in a task.",
    ),
    (
        "consul_kv",
        "It queries an external service; read the value in a task.",
    ),
    (
        "etcd",
        "It queries an external service; read the value in a task.",
    ),
    (
        "etcd3",
        "It queries an external service; read the value in a task.",
    ),
    (
        "github_app_access_token",
        "It queries an external service; read the value in a task.",
    ),
    (
        "hiera",
        "It queries an external service; read the value in a task.",
    ),
    (
        "lmdb_kv",
        "It queries an external service; read the value in a task.",
    ),
    (
        "redis",
        "It queries an external service; read the value in a task.",
    ),
    ("dig", "It queries DNS; run `dig` in a task."),
    ("dnstxt", "It queries DNS; run `dig` in a task."),
    ("gpg_fingerprint", "Use `gpg --show-keys` in a task."),
    ("kustomize", "Run `kubectl kustomize` in a task."),
    ("k8s", "Run `kubectl get` in a task."),
    ("random_pet", "Use `random` on a list of names."),
    ("random_words", "Use `random` on a list of words."),
    ("shelvefile", "It reads a Python-specific file format."),
    ("validate", "Use `validate_argument_spec` and `assert`."),
];

/// Why a name is no lookup; None when it is one.
pub fn problem(name: &str) -> Option<TemplateError> {
    let own = short_name(name);
    if LOOKUPS.iter().any(|(known, _)| *known == own) {
        return None;
    }
    if let Some((_, advice)) = REFUSED.iter().find(|(refused, _)| *refused == own) {
        let message = format!("the lookup '{name}' isn't supported");
        return Some(TemplateError::new(message).hint(*advice));
    }
    let error = TemplateError::new(format!("there is no lookup named '{name}'"));
    let known = LOOKUPS.iter().map(|(known, _)| *known);
    Some(match nearest(own, known, 1).first() {
        Some(near) => error.hint(format!("Did you mean `{near}`?")),
        None => error,
    })
}

fn is_plugin(interp: &TemplateInterpreter, name: &str) -> EvalResult<bool> {
    let built_in = LOOKUPS.iter().any(|(known, _)| *known == short_name(name));
    plugins::is_plugin(interp, PluginKind::Lookup, name, built_in)
}

/// The items of a loop `with_NAME`.
pub fn loop_items(
    interp: &mut TemplateInterpreter,
    name: &str,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let keeps_marks = KEEP_MARKS.contains(&short_name(name)) && !is_plugin(interp, name)?;
    let found = run(interp, name, args)?;
    Ok(if keeps_marks {
        found
    } else {
        found.iter().map(Value::to_untrusted).collect()
    })
}

/// Runs a lookup by name on its terms. The caller marks the result.
fn run(
    interp: &mut TemplateInterpreter,
    name: &str,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    if let Some(replay) = interp.templar.settings().replay.clone() {
        let host = interp.templar.variable("inventory_hostname").ok().flatten();
        let host = host.as_ref().and_then(Value::as_str).unwrap_or_default();
        if let Some(found) = replay(short_name(name), &args.positional, &args.named, host) {
            interp.trail.changing = true;
            return found.map_err(TemplateError::new);
        }
    }
    if is_plugin(interp, name)? {
        return plugins::lookup(interp, name, std::mem::take(args));
    }
    let own = short_name(name);
    let refused = interp.templar.settings().only_reads
        && !KEEP_MARKS.contains(&own)
        && !ALSO_IN_LINT.contains(&own);
    match LOOKUPS.iter().find(|(known, _)| *known == own) {
        Some(_) if refused => Err(TemplateError::new(format!(
            "lint doesn't run the lookup '{name}'"
        ))
        .hint("Pass the value with -e NAME=VALUE.")),
        Some((_, run)) => run(interp, args),
        None => Err(problem(name)
            .unwrap_or_else(|| TemplateError::new(format!("there is no lookup named '{name}'")))),
    }
}

/// Arguments with names that a lookup doesn't know are passed over, as Ansible does.
///
/// `lookup()` joins text with commas and gives a single value as it is; `query()` gives a list. What is found is
/// data: it is never templated.
pub fn call(
    interp: &mut TemplateInterpreter,
    mut args: CallArgs,
    mut want_list: bool,
) -> EvalResult {
    if args.positional.is_empty() {
        return Err(TemplateError::new("lookup() needs the name of a lookup"));
    }
    let name = text_of(&args.positional.remove(0))?;
    want_list = args.take_flag("wantlist", want_list);
    let errors = args.take("errors").map(|errors| errors.to_text());
    let trusted = interp.templar.settings().trust_lookups;
    let allow_unsafe = args.take_flag("allow_unsafe", trusted);
    for term in &args.positional {
        if let Value::Undefined(missing) = term {
            return Err(ValueError::undefined(missing).into());
        }
    }
    // As Ansible does: templates in the terms are rendered, tuples become lists.
    args.positional = interp.render_values(args.positional)?;
    for term in &args.positional {
        eval::output::ValueSurvey::from_value(term)?;
    }
    let is_python = is_plugin(interp, &name)?;
    let found = match run(interp, &name, &mut args) {
        Ok(found) => found,
        // It has Ansible's words already.
        Err(error) if is_python && !matches!(errors.as_deref(), Some("ignore" | "warn")) => {
            return Err(error);
        }
        Err(error) if error.is_undefined() || !is_python && problem(&name).is_some() => {
            return Err(error);
        }
        Err(_) if matches!(errors.as_deref(), Some("ignore" | "warn")) => {
            return Ok(if want_list {
                Value::list(Vec::new())
            } else {
                Value::None
            });
        }
        Err(mut error) => {
            error.message = failure_words(&name, &error.message);
            return Err(error);
        }
    };
    let found: Vec<Value> = if allow_unsafe {
        found
    } else {
        if !found.is_empty() {
            interp.taint();
        }
        found.iter().map(Value::to_untrusted).collect()
    };
    if want_list || found.is_empty() {
        return Ok(Value::list(found));
    }
    let texts: Option<Vec<&str>> = found.iter().map(Value::as_str).collect();
    Ok(match texts {
        Some(texts) if allow_unsafe => Value::from(texts.join(",")),
        Some(_) if found.len() == 1 => found[0].clone(),
        Some(texts) => Value::untrusted(texts.join(",")),
        None if found.len() == 1 => found[0].clone(),
        None => Value::list(found),
    })
}

/// A term with options in it, split as the line of a module is.
fn split_term(term: &str) -> EvalResult<InlineArgs> {
    inline_args::split(term, false).map_err(|what| {
        TemplateError::new(format!(
            "failed at splitting arguments, either an unbalanced jinja2 block or quotes: {what}"
        ))
    })
}

/// The terms as text.
fn words(args: &CallArgs) -> EvalResult<Vec<String>> {
    let mut words = Vec::new();
    for term in &args.positional {
        match term {
            Value::List(_) | Value::Tuple(_) => {
                for item in term.iterate()? {
                    words.push(text_of(&item)?);
                }
            }
            other => words.push(text_of(other)?),
        }
    }
    Ok(words)
}

/// The terms of a lookup that works on lists: the arguments, or the items of the only one.
fn terms(args: &CallArgs) -> Vec<Value> {
    args.positional.clone()
}

/// The message of a lookup that failed. Of a missing file it has Ansible's words, which playbooks match on.
fn failure_words(name: &str, message: &str) -> String {
    let missing = message.strip_prefix(files::NOT_LOCATED);
    match (short_name(name), missing) {
        ("file", Some(file)) => {
            format!("The 'file' lookup had an issue accessing the file '{file}'. file not found")
        }
        ("template", Some(file)) => {
            format!("the template file {file} could not be found for the lookup")
        }
        ("first_found", _) if message.starts_with("No file was found") => message.to_owned(),
        _ => format!("lookup '{name}': {message}"),
    }
}
