//! `local: true`: the programs of libuser change only the host's files. They have other options than useradd and its like,
//! and leave groups and the expiry date to programs of their own.

use super::run_program;
use crate::process::missing_program_words;
use crate::{ModuleContext, ModuleFailure, users};
use std::collections::BTreeSet;

/// One run of a program of libuser.
#[derive(Debug)]
struct LibuserCall {
    program: String,
    options: Vec<String>,
    /// The user or group.
    name: String,
}

/// Does what `program` would do with these options.
pub(super) fn change(
    cx: &ModuleContext,
    program: &str,
    name: &str,
    options: &[String],
) -> Result<(), ModuleFailure> {
    let groups = users::groups_with(name).into_iter();
    let groups = groups.map(|group| group.name).collect();
    let calls = translate(program, name, options, &groups)?;
    let mut programs = calls.iter().map(|call| &call.program);
    if let Some(missing) = programs.find(|program| cx.find_program(program).is_none()) {
        return Err(ModuleFailure::new(format!(
            "local: true needs {missing} from libuser, which is not installed on this host"
        ))
        .words(missing_program_words(cx, missing)));
    }
    for call in &calls {
        run_program(cx, &call.program, &call.name, &call.options)?;
    }
    Ok(())
}

/// `groups`: those that the user is in now. An option that libuser lacks is passed on, so its program refuses it, as in Ansible.
fn translate(
    program: &str,
    name: &str,
    options: &[String],
    groups: &BTreeSet<String>,
) -> Result<Vec<LibuserCall>, ModuleFailure> {
    let call = |program: &str, options: &[&str], name: &str| LibuserCall {
        program: format!("l{program}"),
        options: options.iter().map(|&option| option.to_owned()).collect(),
        name: name.to_owned(),
    };
    let (mut own, mut calls) = (Vec::new(), Vec::new());
    let mut keeps_groups = program == "useradd";
    let mut options = options.iter().map(String::as_str);
    while let Some(option) = options.next() {
        let mut value = || options.next().unwrap_or_default();
        match option {
            "--comment" => own.extend(["-c", value()]),
            "--home" | "--home-dir" => own.extend(["-d", value()]),
            "--skel" => own.extend(["-k", value()]),
            "--uid" | "--gid" | "--shell" => own.extend([option, value()]),
            "--create-home" => {}
            "--no-create-home" => own.push("-M"),
            "--move-home" => own.push("-m"),
            "-N" => own.push("-n"),
            "--system" | "--remove" => own.push("-r"),
            "--expiredate" => calls.push(call("chage", &["-E", &day_number(value())?], name)),
            "--append" => keeps_groups = true,
            "--groups" => {
                let wanted = value().split(',').filter(|group| !group.is_empty());
                let wanted: BTreeSet<String> = wanted.map(str::to_owned).collect();
                let added = wanted.difference(groups);
                calls.extend(added.map(|group| call("groupmod", &["-M", name], group)));
                let left = groups.difference(&wanted).filter(|_| !keeps_groups);
                calls.extend(left.map(|group| call("groupmod", &["-m", name], group)));
            }
            other => own.push(other),
        }
    }
    if program != "usermod" || !own.is_empty() {
        calls.insert(0, call(program, &own, name));
    }
    Ok(calls)
}

/// A date of useradd as lchage takes it: days since 1970, or -1 for never.
fn day_number(date: &str) -> Result<String, ModuleFailure> {
    if date.is_empty() {
        return Ok("-1".to_owned());
    }
    let days = date
        .parse::<jiff::civil::Date>()
        .and_then(|date| date.since(jiff::civil::date(1970, 1, 1)))
        .map_err(|error| ModuleFailure::new(format!("Invalid value for 'expires': {error}")))?;
    Ok(days.get_days().to_string())
}

#[cfg(test)]
mod tests {
    fn commands(program: &str, options: &str) -> Vec<String> {
        let options: Vec<String> = options.split(' ').map(str::to_owned).collect();
        let calls = super::translate(program, "ann", &options, &["old".to_owned()].into());
        let calls = calls.expect("valid options").into_iter();
        calls
            .map(|call| format!("{} {} {}", call.program, call.options.join(" "), call.name))
            .collect()
    }

    #[test]
    fn options_become_those_of_libuser() {
        assert_eq!(
            commands(
                "useradd",
                "--groups adm --comment --system --create-home -N --expiredate 2024-10-04"
            ),
            [
                "luseradd -c --system -n ann",
                "lgroupmod -M ann adm",
                "lchage -E 20000 ann"
            ]
        );
        assert_eq!(
            commands("usermod", "--groups adm"),
            ["lgroupmod -M ann adm", "lgroupmod -m ann old"]
        );
        assert_eq!(
            commands("usermod", "--home /a --move-home --append --groups adm"),
            ["lusermod -d /a -m ann", "lgroupmod -M ann adm"]
        );
        assert_eq!(commands("usermod", "--expiredate "), ["lchage -E -1 ann"]);
        assert_eq!(commands("userdel", "--remove"), ["luserdel -r ann"]);
    }
}
