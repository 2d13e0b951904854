//! The YAML form of an inventory.

use super::address;
use super::reader::SourceReader;
use crate::source_location::Diagnostic;
use crate::yaml::{YamlNode, YamlNodeKind};

/// What a group may hold.
const SECTIONS: [&str; 3] = ["hosts", "children", "vars"];

/// Adds what a YAML inventory says.
pub fn read(reader: &mut SourceReader, root: &YamlNode) -> Result<(), Diagnostic> {
    let Some(groups) = root.as_map() else {
        return Err(Diagnostic::new(format!(
            "an inventory must be a mapping of groups, this is {}",
            root.describe()
        ))
        .at(&root.place)
        .hint("start it with `all:`, and below it `hosts:` and `children:`"));
    };
    for (key, value) in groups {
        group(reader, key, value)?;
    }
    Ok(())
}

/// One group; answers its name.
fn group(
    reader: &mut SourceReader,
    key: &YamlNode,
    value: &YamlNode,
) -> Result<String, Diagnostic> {
    let name = text_key(key, "name of a group")?;
    reader.add_group(name);
    let entries: &[(YamlNode, YamlNode)] = match &value.kind {
        YamlNodeKind::Null => &[],
        YamlNodeKind::Map(entries) => entries,
        _ => {
            return Err(Diagnostic::new(format!(
                "group `{name}` must be a mapping, this is {}",
                value.describe()
            ))
            .at(&value.place)
            .hint("a group holds `hosts:`, `children:` and `vars:`")
            .hint("a file of variables belongs beside the inventory, in group_vars/all/"));
        }
    };
    for (section, content) in entries {
        let title = text_key(section, "key of a group")?;
        match title {
            "vars" => {
                for (variable, value) in &entries_of(name, title, content)? {
                    let variable = text_key(variable, "name of a variable")?;
                    reader.set_group_var(name, variable, value)?;
                }
            }
            "children" => {
                for (child, value) in &entries_of(name, title, content)? {
                    let child_name = group(reader, child, value)?;
                    reader.add_child(name, &child_name, &child.place)?;
                }
            }
            "hosts" => {
                for (pattern, vars) in &entries_of(name, title, content)? {
                    hosts(reader, name, pattern, vars)?;
                }
            }
            unknown => return Err(unknown_key(name, unknown, section)),
        }
    }
    Ok(name.to_owned())
}

/// Entries of a section of a group: a mapping, nothing, or one name.
fn entries_of(
    group: &str,
    section: &str,
    content: &YamlNode,
) -> Result<Vec<(YamlNode, YamlNode)>, Diagnostic> {
    match &content.kind {
        YamlNodeKind::Null => Ok(Vec::new()),
        YamlNodeKind::Map(entries) => Ok(entries.to_vec()),
        YamlNodeKind::Str(_) => {
            let nothing = YamlNode {
                kind: YamlNodeKind::Null,
                tag: None,
                ..content.clone()
            };
            Ok(vec![(content.clone(), nothing)])
        }
        _ => {
            let fault = Diagnostic::new(format!(
                "`{section}` of group `{group}` must be a mapping, this is {}",
                content.describe()
            ))
            .at(&content.place);
            Err(match content.as_seq().and_then(<[YamlNode]>::first) {
                Some(first) if section != "vars" => fault.hint(format!(
                    "write `{}:` instead of `- {0}`, each on its own line",
                    first.as_str().unwrap_or("name")
                )),
                _ => fault,
            })
        }
    }
}

/// The hosts of one name or range, with their variables.
pub fn hosts(
    reader: &mut SourceReader,
    group: &str,
    pattern: &YamlNode,
    vars: &YamlNode,
) -> Result<(), Diagnostic> {
    let written = text_key(pattern, "name of a host")?;
    let (names, port) = address::split_port(written).unwrap_or((written, None));
    let names = address::expand(names).map_err(|wrong| {
        Diagnostic::new(format!("host `{written}`: {wrong}")).at(&pattern.place)
    })?;
    let entries: &[(YamlNode, YamlNode)] = match &vars.kind {
        YamlNodeKind::Null => &[],
        YamlNodeKind::Map(entries) => entries,
        YamlNodeKind::Str(text) if text.is_empty() => &[],
        _ => {
            return Err(Diagnostic::new(format!(
                "variables of host `{written}` must be a mapping, this is {}",
                vars.describe()
            ))
            .at(&vars.place)
            .hint(format!(
                "write them below `{written}:`, indented, each as `name: value`"
            )));
        }
    };
    for name in &names {
        reader.add_host(name, group, port, &pattern.place)?;
        for (variable, value) in entries {
            let variable = text_key(variable, "name of a variable")?;
            reader.set_host_var(name, variable, value)?;
        }
    }
    Ok(())
}

fn text_key<'a>(key: &'a YamlNode, what: &str) -> Result<&'a str, Diagnostic> {
    let empty = |text: &str| text.trim().is_empty();
    match key.as_str() {
        Some(text) if !empty(text) => Ok(text),
        Some(_) => Err(Diagnostic::new(format!("the {what} is empty")).at(&key.place)),
        None => Err(
            Diagnostic::new(format!("a {what} must be text, this is {}", key.describe()))
                .at(&key.place)
                .hint("put it in quotation marks"),
        ),
    }
}

fn unknown_key(group: &str, key: &str, node: &YamlNode) -> Diagnostic {
    let fault = Diagnostic::new(format!(
        "unknown key `{key}` in group `{group}`; a group holds hosts, children and vars"
    ))
    .at(&node.place);
    match host::suggestions::nearest(key, SECTIONS.iter().copied(), 1).first() {
        Some(meant) => fault.hint(format!("did you mean `{meant}`?")),
        None => fault.hint(format!(
            "if `{key}` is a group, put it below `children:`; if it is a host, below `hosts:`; if a variable, below `vars:`"
        )),
    }
}
