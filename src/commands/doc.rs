//! `kopsrun doc`: documents the arguments of modules and actions, from the same specifications that
//! validate them.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::shared_args::OutputFormat;
use crate::language::playbook::{documented_specs, near_modules};
use crate::output::table::TextTable;
use clap::Args;
use host::{ArgRule, ArgSpec, ModuleSpec};
use serde_json::{Value, json};

const EXAMPLES: &str = "\
Examples:
  kopsrun doc -l
  kopsrun doc copy ansible.posix.sysctl
  kopsrun --output json doc uri";

/// Show the documentation of modules
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DocArgs {
    /// List all modules and actions
    #[arg(short, long, conflicts_with = "modules")]
    list: bool,
    /// Module names, with or without their collection
    #[arg(value_name = "MODULE", required_unless_present = "list")]
    modules: Vec<String>,
}

pub(super) fn run(args: &DocArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if args.list {
        return list(context);
    }
    let mut specs = Vec::new();
    for name in &args.modules {
        specs.push(find(name)?);
    }
    match context.format {
        OutputFormat::Json => {
            context.print_json(&specs.iter().map(|spec| json_of(spec)).collect())?;
        }
        OutputFormat::Text => {
            let texts: Vec<String> = specs.iter().map(|spec| text_of(spec)).collect();
            context.print(&texts.join("\n"))?;
        }
    }
    Ok(0)
}

fn list(context: &CommandContext) -> Result<u8, CliFailure> {
    let mut specs = documented_specs();
    specs.sort_by_key(|spec| spec.name);
    if context.format == OutputFormat::Json {
        context.print_json(
            &specs
                .iter()
                .map(|spec| json!({"name": spec.name, "doc": spec.doc}))
                .collect(),
        )?;
        return Ok(0);
    }
    let mut table = TextTable::new(["MODULE", "DESCRIPTION"]);
    for spec in specs {
        table.row([spec.name.to_owned(), spec.doc.to_owned()]);
    }
    context.print(&table.text())?;
    Ok(0)
}

/// Returns the documentation of all modules as one Markdown page.
pub(super) fn page() -> String {
    let mut specs = documented_specs();
    specs.sort_by_key(|spec| spec.name);
    let mut page =
        "# Modules and actions\n\nThe output of `kopsrun doc MODULE` for every module.\n"
            .to_owned();
    for spec in specs {
        page += &format!("\n## {}\n\n```text\n{}```\n", spec.name, text_of(spec));
    }
    page
}

fn find(name: &str) -> Result<&'static ModuleSpec, CliFailure> {
    let short = name.rsplit('.').next().unwrap_or(name);
    documented_specs()
        .into_iter()
        .find(|spec| spec.name == short || spec.aliases.contains(&short))
        .ok_or_else(|| {
            let near = near_modules(short);
            let hint = if near.is_empty() {
                "list all modules: kopsrun doc -l".to_owned()
            } else {
                format!("did you mean {}?", near.join(" or "))
            };
            CliFailure::new(
                ExitKind::Input,
                format!("there is no module named {name}: {hint}"),
            )
        })
}

fn text_of(spec: &ModuleSpec) -> String {
    let mut text = format!("{}\n  {}\n", spec.name.to_uppercase(), spec.doc);
    if !spec.aliases.is_empty() {
        text.push_str(&format!("  Also called {}.\n", spec.aliases.join(", ")));
    }
    if spec.free_form {
        text.push_str("  Also accepts a free-form argument.\n");
    }
    if !spec.check_mode {
        text.push_str("  Skipped in check mode.\n");
    }
    for rule in spec.rules {
        text.push_str(&format!("  {}\n", sentence(rule)));
    }

    text.push('\n');
    for arg in public_arguments(spec) {
        let mut facts = vec![kind_of(arg)];
        if arg.required {
            facts.push("required".to_owned());
        }
        if let Some(default) = arg.default.filter(|default| !default.is_empty()) {
            facts.push(format!("default {default}"));
        }
        if !arg.choices.is_empty() {
            facts.push(format!("one of {}", arg.choices.join(", ").escape_debug()));
        }
        if !arg.aliases.is_empty() {
            facts.push(format!("also {}", arg.aliases.join(", ")));
        }
        text.push_str(&format!(
            "  {} ({})\n      {}\n",
            arg.name,
            facts.join("; "),
            arg.doc
        ));
    }

    if !spec.returns.is_empty() {
        text.push_str("\n  Returns\n");
        for key in spec.returns {
            text.push_str(&format!("  {}\n      {}\n", key.name, key.doc));
        }
    }
    text.push_str(&example(spec));
    text
}

/// Returns an example task with the required arguments, or an empty string if none is required.
fn example(spec: &ModuleSpec) -> String {
    let needed: Vec<&ArgSpec> = public_arguments(spec).filter(|arg| arg.required).collect();
    if needed.is_empty() {
        return String::new();
    }
    let mut text = format!("\n  - name: a task\n    {}:\n", spec.name);
    for arg in needed {
        let value = arg.choices.first().copied().unwrap_or("…");
        text.push_str(&format!("      {}: {value}\n", arg.name));
    }
    text
}

/// Returns the arguments that users may give, the required ones first. Names that begin with an
/// underscore are internal to kopsrun.
fn public_arguments(spec: &ModuleSpec) -> impl Iterator<Item = &'static ArgSpec> + use<> {
    let mut args: Vec<&ArgSpec> = spec
        .args
        .iter()
        .filter(|arg| !arg.name.starts_with('_'))
        .collect();
    args.sort_by_key(|arg| (!arg.required, arg.name));
    args.into_iter()
}

fn kind_of(arg: &ArgSpec) -> String {
    let word = |kind: host::ArgKind| match kind {
        host::ArgKind::Str => "text",
        host::ArgKind::Path => "path",
        host::ArgKind::Bool => "bool",
        host::ArgKind::Int => "int",
        host::ArgKind::Float => "float",
        host::ArgKind::List => "list",
        host::ArgKind::Dict => "dict",
        host::ArgKind::Raw => "any",
        host::ArgKind::Mode => "mode",
    };
    match arg.kind {
        host::ArgKind::List => format!("list of {}", word(arg.elements)),
        other => word(other).to_owned(),
    }
}

fn sentence(rule: &ArgRule) -> String {
    match rule {
        ArgRule::OneOf(names) => format!("One of these is required: {}.", names.join(", ")),
        ArgRule::Exclusive(names) => {
            format!("Only one of these can be given: {}.", names.join(", "))
        }
        ArgRule::Together(names) => format!("These must be given together: {}.", names.join(", ")),
        ArgRule::If(name, value, needed) => {
            format!("{name}: {value} requires {}.", needed.join(" and "))
        }
    }
}

fn json_of(spec: &ModuleSpec) -> Value {
    let args: serde_json::Map<String, Value> = public_arguments(spec)
        .map(|arg| {
            let about = json!({
                "type": kind_of(arg), "required": arg.required, "default": arg.default,
                "choices": arg.choices, "aliases": arg.aliases, "doc": arg.doc,
            });
            (arg.name.to_owned(), about)
        })
        .collect();
    let rules: Vec<String> = spec.rules.iter().map(sentence).collect();
    let returns: serde_json::Map<String, Value> = spec
        .returns
        .iter()
        .flat_map(|key| {
            key.name
                .split(", ")
                .map(|name| (name.to_owned(), key.doc.into()))
        })
        .collect();
    json!({
        "name": spec.name, "doc": spec.doc, "aliases": spec.aliases, "free_form": spec.free_form,
        "check_mode": spec.check_mode, "rules": rules, "args": args, "returns": returns,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_module_is_documented() {
        let specs = documented_specs();
        assert!(specs.len() > 50, "{}", specs.len());
        for spec in specs {
            let text = text_of(spec);
            assert!(
                spec.doc.ends_with('.') && text.contains(spec.doc),
                "{}",
                spec.name
            );
            for arg in spec.args {
                assert!(!arg.doc.is_empty(), "{}: {}", spec.name, arg.name);
            }
            assert_eq!(json_of(spec)["name"], spec.name);
        }
    }

    #[test]
    fn one_module_as_people_see_it() {
        let Ok(spec) = find("ansible.builtin.dpkg_selections") else {
            panic!("there is one")
        };
        insta::assert_snapshot!(text_of(spec), @r"
        DPKG_SELECTIONS
          Selects what dpkg does with a package.

          name (text; required)
              The package.
          selection (text; required; one of install, hold, deinstall, purge)
              The selection.

          - name: a task
            dpkg_selections:
              name: …
              selection: install
        ");
        assert!(find("kopy").is_err());
    }
}
