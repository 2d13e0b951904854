//! What a host had a part in isn't taken for the name of a setting, and leads to no file that runs on the controller.

use super::become_user::BECOME_VARIABLES;
use super::keywords::as_text;
use super::module_call::{ModuleCall, REACH};
use super::written_names::{GROUP_LISTS, follow_names, list_identifiers, list_inputs};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::template::Templar;
use kopsrun_language::value::Value;
use kopsrun_safe_types::foreign::is_fetched;
use std::collections::HashSet;
use std::path::Path;

impl ModuleCall<'_> {
    /// Names that came from a host can't be those of settings: `add_host` and `set_fact` would make them some.
    pub(super) fn refuse_setting(&self, name: &str) -> Result<(), Diagnostic> {
        if is_plain_name(name) {
            Ok(())
        } else {
            Err(refused_name(name).at(&self.attempt.task.place))
        }
    }

    /// A host doesn't choose among the groups of the inventory: it would get their plays and their variables. `group` is a name in the
    /// argument `arg`, and `host` is about to join it.
    ///
    /// A group without hosts may be joined if the operator wrote a part of its name, as in `os_{{ ansible_distribution }}`.
    pub(super) fn refuse_group(
        &self,
        arg: &str,
        group: &str,
        host: &str,
    ) -> Result<(), Diagnostic> {
        // Other arguments are lists, in which a comma of the host would begin a name of its own.
        let written = self.attempt.task.args.get(arg).filter(|_| arg == "key");
        let written = written.and_then(|var| var.value.as_str()).map(str::trim);
        let is_partly_written =
            written.is_some_and(|text| !text.starts_with('{') || !text.ends_with('}'));
        if !self.is_foreign(arg) || group == "all" {
            return Ok(());
        }

        let run = &self.attempt.batch.run;
        let is_allowed = match run.request.inventory.group_hosts(group) {
            Some(members) => {
                members.iter().any(|member| &**member == host)
                    || members.is_empty() && is_partly_written
            }
            // A file in `group_vars/` needs no group in the inventory, and may say how a host is reached.
            None if is_partly_written => true,
            None => {
                let inputs = list_connection_inputs(self.templar);
                let is_input =
                    |name: &String| name.starts_with("ansible_") || inputs.contains(name);
                let vars = run.store.inventory().group_vars(group)?;
                !inputs.contains(group) && !vars.keys().any(is_input)
            }
        };
        if is_allowed {
            return Ok(());
        }
        Err(Diagnostic::new(format!(
            "{host} can't join the inventory's group `{group}`: that name came from a host"
        ))
        .at(self.place(arg))
        .hint("Put a prefix before the name, such as `os_{{ ansible_distribution }}`. Or write the group's name, and use `when`."))
    }

    /// Tasks, variables and templates run on the controller. A path that a host had a part in leads to none outside of the playbook.
    pub(super) fn own_file(&self, arg: &str, path: &Path) -> Result<(), Diagnostic> {
        // Variables are data then; tasks and templates would run.
        if &*self.does != "include_vars" && is_fetched(path) {
            return Err(Diagnostic::new(format!(
                "{} isn't read: it came from a host",
                path.display()
            ))
            .at(self.place(arg))
            .hint("Review its content, then copy it into the playbook's directory."));
        }
        if !self.is_foreign(arg) {
            return Ok(());
        }
        let frame = &self.attempt.task.frame;
        let roles = frame.role().map(|role| role.path.clone());
        let dirs = frame.search.iter().cloned().chain(roles);
        let mut dirs = dirs.chain([self.attempt.batch.dir.clone()]);
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        if dirs.any(|dir| dir.canonicalize().is_ok_and(|dir| real.starts_with(dir))) {
            return Ok(());
        }
        Err(Diagnostic::new(format!(
            "{} isn't read: part of its path came from a host, and it is outside the playbook's directory",
            path.display()
        ))
        .at(self.place(arg))
        .hint("Write the directory into the playbook, or put the file below it."))
    }

    /// Applies [`refuse_chosen_settings`] to a file that the argument `arg` leads to.
    pub(super) fn check_vars_file(
        &self,
        arg: &str,
        file: &Path,
        set: &[&String],
    ) -> Result<(), Diagnostic> {
        if !self.is_foreign(arg) {
            return Ok(());
        }
        // The loop's terms are among the inputs, and say more than its item.
        let mut names = list_inputs(&self.attempt.task);
        names.retain(|name| !self.locals.contains_key(name));
        refuse_chosen_settings(names, file, set, self.templar)
            .map_err(|fault| fault.at(self.place(arg)))
    }

    /// A host may choose a name in `certs/{{ ansible_hostname }}.pem`, but not the way up from there: a path of the controller that it
    /// had a part in has no more `..` than the operator wrote for it.
    pub(super) fn refuse_climbing(&self, arg: &str, path: &str) -> Result<(), Diagnostic> {
        let climbs = path.split('/').filter(|part| *part == "..").count();
        if climbs == 0 || !self.is_foreign(arg) || climbs <= self.written_climbs(arg) {
            return Ok(());
        }
        Err(Diagnostic::new(format!(
            "{path} is refused: its `..` came from a host or a lookup"
        ))
        .at(self.place(arg))
        .hint("Write the `..` into this argument, or use an absolute directory."))
    }

    /// How often `..` stands in the argument, in the task's loop, and in the definitions of all variables that they name.
    fn written_climbs(&self, arg: &str) -> usize {
        let (task, extra) = (
            &self.attempt.task,
            &self.attempt.batch.run.request.extra_vars,
        );
        let Some(unrendered) = self.templar.raw_variable("vars") else {
            return 0;
        };
        let argument = task.args.get(arg).or(task.args.free_form.as_ref());
        let terms = task.looping.as_ref().map(|looping| &looping.terms);
        let mut open: Vec<String> = argument
            .into_iter()
            .chain(terms)
            .map(|var| as_text(&var.value))
            .collect();
        let (mut count, mut visited) = (0, HashSet::new());
        while let Some(text) = open.pop() {
            count += text.matches("..").count();
            let names = list_identifiers(&text);
            for name in names.filter(|name| visited.insert(name.to_string())) {
                // Operations pass the operator's paths on as extra variables, which are data.
                let is_written = |value: &Value| {
                    !matches!(value, Value::Object(_))
                        && (!value.holds_untrusted() || extra.contains_key(name))
                };
                open.extend(
                    unrendered
                        .get(name)
                        .filter(is_written)
                        .as_ref()
                        .map(as_text),
                );
            }
        }
        count
    }

    fn is_foreign(&self, arg: &str) -> bool {
        self.args
            .get(arg)
            .map_or(self.free_foreign, |value| value.holds_untrusted())
    }

    /// As [`Self::own_file`], for an argument that names something below a directory of its own.
    pub(super) fn own_name(&self, arg: &str) -> Result<(), Diagnostic> {
        match self.args.get(arg) {
            Some(value) if value.holds_untrusted() && as_text(value).contains(['/', '\\']) => {
                let message = format!(
                    "`{}` is refused: it came from a host and contains a path separator",
                    as_text(value)
                );
                Err(Diagnostic::new(message).at(self.place(arg)).hint(format!(
                    "Write the directory into the playbook: `{arg}` of `{}` can only be a name if it comes from a host.",
                    self.does
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the variables that say how a host is reached, and the names that their values mention.
fn list_connection_inputs(templar: &Templar) -> HashSet<String> {
    let own = REACH
        .iter()
        .chain(BECOME_VARIABLES)
        .chain(&["ansible_connection"]);
    let own = own.map(|name| (*name).to_owned()).collect();
    follow_names(own, templar, |_| Vec::new())
}

/// A host may choose among files, as in `{{ ansible_os_family }}.yml`, but not one that says how it
/// is reached, such as `group_vars/local.yml`. `names` are those in the text that leads to `file`,
/// and `set` has the variables that it sets.
pub(super) fn refuse_chosen_settings(
    names: Vec<String>,
    file: &Path,
    set: &[&String],
    templar: &Templar,
) -> Result<(), Diagnostic> {
    // `vars` is mostly a part of the path.
    let is_data = |name: &String| {
        let value = templar.raw_variable(name);
        name != "vars"
            && !GROUP_LISTS.contains(&name.as_str())
            && value.is_some_and(|value| value.holds_untrusted())
    };
    if is_fetched(file)
        || !follow_names(names, templar, |_| Vec::new())
            .iter()
            .any(is_data)
    {
        return Ok(());
    }

    let inputs = list_connection_inputs(templar);
    let Some(name) = set.iter().find(|name| inputs.contains(**name)) else {
        return Ok(());
    };
    Err(Diagnostic::new(format!(
        "{} isn't read: part of its path came from a host, and its `{name}` says how hosts are reached",
        file.display()
    ))
    .hint("Put that variable into the inventory. Or write the file's name, and use `when`."))
}

/// Whether a host may choose this as the name of a variable or an argument.
pub(super) fn is_plain_name(name: &str) -> bool {
    name.chars().all(|c| c.is_alphanumeric() || c == '_') && !is_setting(name)
}

pub(super) fn refused_name(name: &str) -> Diagnostic {
    Diagnostic::new(format!(
        "the name `{name}` came from a host, so it is refused as a variable or argument name"
    ))
    .hint("Write the name into the playbook; its value may come from a host.")
}

/// True for names under which variables say how a host is reached, and who works on it.
fn is_setting(name: &str) -> bool {
    name.starts_with("ansible_") || name.starts_with("kopsrun_")
}

/// Whether an honest host returns this fact from this module. Facts win over the inventory and over defaults of roles, so a host
/// that could name any would set any variable, with `run_once` for all hosts.
pub(super) fn is_fact_of(module: &str, name: &str) -> bool {
    match module {
        "setup" => name.starts_with("ansible_") || name == "gather_subset",
        "hostname" => name.starts_with("ansible_"),
        "getent" => name.starts_with("getent_"),
        "package_facts" => name == "packages",
        "service_facts" => name == "services",
        // Modules of the playbook name their facts themselves, and any module may have run as a job. Where the inventory lies is never one.
        "_program" | "async_status" => !name.starts_with("inventory_") && name != "group_names",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::is_fact_of;

    /// Proves docs/security.md: "A host cannot set your variables".
    #[test]
    fn modules_return_their_own_facts_only() {
        assert!(is_fact_of("setup", "ansible_distribution") && is_fact_of("_program", "mine"));
        assert!(!is_fact_of("setup", "etcd_binary") && !is_fact_of("command", "ansible_env"));
        assert!(!is_fact_of("_program", "inventory_dir"));
    }
}
