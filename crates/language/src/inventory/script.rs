//! Executable inventories: programs that print JSON for `--list`, and for `--host NAME` unless `_meta` holds all.

use super::reader::SourceReader;
use super::settings::RunProgram;
use crate::source_location::{Diagnostic, SourceLocation};
use crate::yaml::{self, YamlNode};
use indexmap::IndexSet;
use std::path::Path;
use std::sync::Arc;

/// Adds what a program says.
pub fn read(reader: &mut SourceReader, path: &Path, run: &RunProgram) -> Result<(), Diagnostic> {
    let file: Arc<Path> = Arc::from(path);
    let ask = |args: &[&str]| answer(path, &file, run, args);
    let root = ask(&["--list"])?;
    let Some(groups) = root.as_map() else {
        return Err(bad_output_error(
            path,
            "--list",
            &format!("a mapping of groups, this is {}", root.describe()),
        ));
    };
    let mut hosts: IndexSet<String> = IndexSet::new();
    for (key, value) in groups {
        let name = name_of(key, path)?;
        if name != "_meta" {
            group(reader, name, value, &mut hosts, path)?;
        }
    }
    let meta = root.get("_meta").map(|meta| meta.get("hostvars"));
    for host in &hosts {
        let vars = match meta {
            Some(all) => all.and_then(|all| all.get(host)).cloned(),
            None => Some(ask(&["--host", host])?),
        };
        let entries = vars.as_ref().and_then(YamlNode::as_map).unwrap_or_default();
        for (key, value) in entries {
            reader.set_host_var(host, name_of(key, path)?, value)?;
        }
    }
    Ok(())
}

/// A group: a list of hosts, or a mapping of `hosts`, `children` and `vars`. Any other mapping is a host with its
/// variables, as Ansible takes it.
fn group(
    reader: &mut SourceReader,
    name: &str,
    value: &YamlNode,
    hosts: &mut IndexSet<String>,
    path: &Path,
) -> Result<(), Diagnostic> {
    let place = SourceLocation::file(path);
    reader.add_group(name);
    if value.as_seq().is_some() {
        return members(reader, name, value, hosts, path);
    }
    let Some(entries) = value.as_map() else {
        return Err(bad_output_error(
            path,
            "--list",
            &format!(
                "group `{name}` as a list or a mapping, this is {}",
                value.describe()
            ),
        ));
    };
    let is_group = entries
        .iter()
        .any(|(key, _)| matches!(key.as_str(), Some("hosts" | "children" | "vars")));
    if !is_group {
        reader.add_host(name, name, None, &place)?;
        hosts.insert(name.to_owned());
        for (key, value) in entries {
            reader.set_group_var(name, name_of(key, path)?, value)?;
        }
        return Ok(());
    }
    if let Some(list) = value.get("hosts") {
        members(reader, name, list, hosts, path)?;
    }
    for (key, value) in value
        .get("vars")
        .and_then(YamlNode::as_map)
        .unwrap_or_default()
    {
        reader.set_group_var(name, name_of(key, path)?, value)?;
    }
    for child in value
        .get("children")
        .and_then(YamlNode::as_seq)
        .unwrap_or_default()
    {
        let child = name_of(child, path)?;
        reader.add_group(child);
        reader.add_child(name, child, &place)?;
    }
    Ok(())
}

fn members(
    reader: &mut SourceReader,
    group: &str,
    list: &YamlNode,
    hosts: &mut IndexSet<String>,
    path: &Path,
) -> Result<(), Diagnostic> {
    let Some(names) = list.as_seq() else {
        return Err(bad_output_error(
            path,
            "--list",
            &format!(
                "the hosts of group `{group}` as a list, this is {}",
                list.describe()
            ),
        ));
    };
    for name in names {
        let name = name_of(name, path)?;
        reader.add_host(name, group, None, &SourceLocation::file(path))?;
        hosts.insert(name.to_owned());
    }
    Ok(())
}

/// What the program prints, as JSON; nothing at all is an empty answer.
fn answer(
    path: &Path,
    file: &Arc<Path>,
    run: &RunProgram,
    args: &[&str],
) -> Result<YamlNode, Diagnostic> {
    let failed = |why: &str| {
        Diagnostic::new(format!(
            "the inventory script {} {} failed: {why}",
            path.display(),
            args.join(" ")
        ))
        .at(&SourceLocation::file(path))
        .hint("if the file is not a script, it must not be executable or begin with `#!`")
    };
    let printed = run(path, args).map_err(|why| failed(&why))?;
    if printed.trim().is_empty() {
        let empty = yaml::parse_one("{}", file, &mut Vec::new())?;
        return if args[0] == "--host" {
            Ok(empty)
        } else {
            Err(failed("it printed nothing"))
        };
    }
    if let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(&printed) {
        return Err(failed(&format!("it printed no JSON: {error}")));
    }
    let mut node = yaml::parse_one(&printed, file, &mut Vec::new())?;
    node.place = SourceLocation::file(path);
    Ok(node)
}

fn name_of<'a>(node: &'a YamlNode, path: &Path) -> Result<&'a str, Diagnostic> {
    node.as_str().ok_or_else(|| {
        bad_output_error(
            path,
            "--list",
            &format!("a name, this is {}", node.describe()),
        )
    })
}

fn bad_output_error(path: &Path, option: &str, expected: &str) -> Diagnostic {
    Diagnostic::new(format!("{} {option} must print {expected}", path.display()))
        .at(&SourceLocation::file(path))
}
