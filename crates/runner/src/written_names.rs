//! The names that stand in what the operator wrote, found without rendering it.

use kopsrun_language::playbook::Task;
use kopsrun_language::template::Templar;
use kopsrun_language::value::{Value, read};
use std::collections::HashSet;

/// These name all groups, whichever of them an expression asks for.
pub(super) const GROUP_LISTS: [&str; 2] = ["groups", "group_names"];

/// Returns the words of a text that may be names of variables.
pub(super) fn list_identifiers(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.filter(|word| !word.is_empty())
}

/// Calls `visit` for everything in a value that is neither a list nor a mapping.
pub(super) fn visit_leaves(value: &Value, visit: &mut dyn FnMut(&Value)) {
    match value {
        Value::List(items) => read(items)
            .iter()
            .for_each(|item| visit_leaves(item, visit)),
        Value::Dict(entries) => read(entries)
            .values()
            .for_each(|item| visit_leaves(item, visit)),
        leaf => visit(leaf),
    }
}

/// Returns the names in a task's arguments, variables, loop and conditions, and in those of the
/// includes that lead to it.
pub(super) fn list_inputs(task: &Task) -> Vec<String> {
    let includes = task
        .frame
        .chain()
        .filter_map(|frame| frame.included_by.as_deref());
    let mut names = Vec::new();
    for task in includes.chain([task]) {
        let args = &task.args;
        let inputs = (args.map.values())
            .chain(&args.free_form)
            .chain(&args.whole)
            .chain(task.frame.keywords.vars.values())
            .chain(task.looping.iter().map(|looping| &looping.terms))
            .chain(task.frame.conditions());
        for input in inputs {
            add_names(&input.value, &mut names);
        }
    }
    names
}

/// Adds the names in the texts of a value. Data, such as a fact, names nothing.
pub(super) fn add_names(value: &Value, names: &mut Vec<String>) {
    visit_leaves(value, &mut |leaf| {
        if let Value::Str(text) = leaf
            && text.trusted
        {
            names.extend(list_identifiers(&text.text).map(str::to_owned));
        }
    });
}

/// Returns these names, those in their definitions, and so on. `list_more` returns further names
/// that a variable depends on.
pub(super) fn follow_names(
    mut pending: Vec<String>,
    templar: &Templar,
    list_more: impl Fn(&str) -> Vec<String>,
) -> HashSet<String> {
    let mut visited = HashSet::new();
    while let Some(name) = pending.pop() {
        if visited.insert(name.clone()) && !GROUP_LISTS.contains(&name.as_str()) {
            pending.extend(list_more(&name));
            if let Some(definition) = templar.raw_variable(&name) {
                add_names(&definition, &mut pending);
            }
        }
    }
    visited
}
