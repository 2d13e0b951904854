//! `add_host` and `group_by`: hosts and groups that exist from here on.

use crate::module_call::ModuleCall;
use crate::run_state::lock;
use crate::task_result::{TaskEffect, TaskProblem, TaskResult};
use kopsrun_language::inventory::{names, split_port};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::value::Value;
use serde_json::{Map, json};

/// Arguments that name the host, and those that name its groups. The first one that is given counts.
const NAMES: [&str; 3] = ["name", "hostname", "host"];
const GROUPS: [&str; 3] = ["groupname", "groups", "group"];
/// All other arguments become variables: in Ansible also `host` and `group`.
const NO_VARIABLES: [&str; 4] = ["name", "hostname", "groupname", "groups"];

pub(super) fn add_host(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    if call.free.is_some() {
        let message =
            "Invalid raw parameters passed, requires a dictionary/mapping got a  <class 'str'>";
        return Err(call.fault(message).into());
    }
    let address = NAMES
        .iter()
        .find_map(|name| call.text(name))
        .ok_or_else(|| call.fault("name, host or hostname needs to be provided"))?;
    // A range isn't expanded here: it stays a part of the name, and so does its port.
    let parts = split_port(&address).filter(|(name, _)| !name.contains('['));
    let (name, port) = parts.unwrap_or((&address, None));
    names::check("host", name)?;
    let groups = group_names(call)?;
    // A playbook that takes new hosts from an API takes their groups from there too.
    let is_from_data = |arg: &&str| call.args.get(*arg).is_some_and(Value::holds_untrusted);
    let is_named_by_data = NAMES.iter().any(is_from_data);
    let is_discovered =
        is_named_by_data && !call.attempt.batch.run.request.inventory.has_host(name);
    if is_named_by_data && !is_discovered && port.is_some() {
        let message = format!("the inventory's host {name} gets no port from a host's text");
        let advice = "Give the port as `ansible_port`, if that is what you want.";
        return Err(call.fault(message).hint(advice).into());
    }
    if let Some(arg) = GROUPS.iter().find(|arg| call.args.contains_key(**arg))
        && !is_discovered
    {
        for group in &groups {
            call.refuse_group(arg, group, name)?;
        }
    }
    let mut vars = call.args.clone();
    vars.retain(|arg, _| !NO_VARIABLES.contains(&arg.as_str()));
    if let Some(port) = port.filter(|port| *port != 0) {
        vars.insert("ansible_ssh_port".to_owned(), Value::Int(port.into()));
    }
    // At once: only then is known whether it changes anything.
    let batch = &call.attempt.batch;
    let shown = json!({
        "host_name": name,
        "groups": groups,
        "host_vars": vars.iter().map(|(name, value)| (name.clone(), value.to_json())).collect::<Map<_, _>>(),
    });
    let changed = batch.run.store.add_host(name, &groups, vars)?;
    if changed {
        batch.add(name);
    }
    Ok(TaskResult::changed(changed).with("add_host", shown))
}

/// The groups of `add_host`, each once.
fn group_names(call: &ModuleCall<'_>) -> Result<Vec<String>, Diagnostic> {
    let given = GROUPS.iter().find_map(|arg| call.args.get(*arg));
    let listed = match given.filter(|groups| groups.truthy()) {
        None => Vec::new(),
        Some(groups @ (Value::List(_) | Value::Str(_))) => crate::keywords::names(groups),
        Some(_) => return Err(call.fault("Groups must be specified as a list.")),
    };
    let unique: indexmap::IndexSet<&str> = listed.iter().map(|group| group.trim()).collect();
    Ok(unique.into_iter().map(str::to_owned).collect())
}

pub(super) fn group_by(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let clean = |name: &str| name.replace(' ', "-");
    let key = call
        .text("key")
        .ok_or_else(|| call.fault("group_by: the argument key is missing"))?;
    let mut parents = call.list("parents");
    if parents.is_empty() {
        parents.push("all".to_owned());
    }
    let parents: Vec<String> = parents.iter().map(|name| clean(name)).collect();
    let group = clean(&key);
    // The task fails on this host, and the others go on.
    for name in parents.iter().chain([&group]) {
        names::check("group", name)?;
    }
    if group == "all" && parents.iter().any(|parent| parent != "all") {
        return Err(call
            .fault("group_by: the group `all` can't have a parent")
            .into());
    }
    call.refuse_group("key", &group, call.host())?;
    for parent in &parents {
        call.refuse_group("parents", parent, call.host())?;
    }
    let store = &call.attempt.batch.run.store;
    let changed = store.would_join(&group, &parents, call.host());
    let attempt = &call.attempt;
    let follows_result =
        lock(&store.origins).depends_on_result(&attempt.batch.play, &attempt.task, call.templar);
    Ok(TaskResult::changed(changed)
        .with("add_group", group.as_str())
        .with("parent_groups", parents.clone())
        .effect(TaskEffect::GroupBy {
            group,
            parents,
            follows_result,
        }))
}
