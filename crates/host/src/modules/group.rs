//! `group`: groups of the host.

use super::user::change;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
    users,
};
use serde::Deserialize;

#[derive(Deserialize)]
pub struct GroupArgs {
    name: String,
    gid: Option<u32>,
    state: String,
    system: bool,
    non_unique: bool,
    force: bool,
    local: bool,
    gid_min: Option<u32>,
    gid_max: Option<u32>,
}

impl Module for GroupArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "group",
        "Adds, changes and removes groups.",
        &[
            ArgSpec::new("name", ArgKind::Str, "Name of the group.").required(),
            ArgSpec::new("gid", ArgKind::Int, "The GID."),
            ArgSpec::new("state", ArgKind::Str, "Whether the group should exist.")
                .choices(&["present", "absent"])
                .default("present"),
            ArgSpec::new(
                "system",
                ArgKind::Bool,
                "Create a new group as a system group.",
            )
            .default("no"),
            ArgSpec::new(
                "non_unique",
                ArgKind::Bool,
                "Allow a GID that another group already has.",
            )
            .default("no"),
            ArgSpec::new(
                "force",
                ArgKind::Bool,
                "With state absent: remove the group even if it is a user's primary group.",
            )
            .default("no"),
            ArgSpec::new(
                "local",
                ArgKind::Bool,
                "Change only local files, with lgroupadd and the other libuser tools.",
            )
            .default("no"),
            ArgSpec::new("gid_min", ArgKind::Int, "Lowest GID for a new group."),
            ArgSpec::new("gid_max", ArgKind::Int, "Highest GID for a new group."),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("name, state", "The values of these arguments."),
        ReturnSpec::new(
            "gid, system",
            "The GID and the value of system, if the group exists.",
        ),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        self.check_arguments()?;
        let old = if self.local {
            users::local_group(&self.name)
        } else {
            users::group_by_name(&self.name)
        };
        let mut arguments: Vec<String> = Vec::new();
        let program = match (&old, self.state.as_str()) {
            (None, "absent") => return Ok(self.outcome(false)),
            (Some(_), "absent") => {
                if self.force {
                    arguments.push("--force".to_owned());
                }
                "groupdel"
            }
            (Some(group), _) if self.gid.is_none_or(|gid| gid == group.gid) => {
                return Ok(self.outcome(false));
            }
            (Some(_), _) => "groupmod",
            (None, _) => {
                if self.system {
                    arguments.push("--system".to_owned());
                }
                for (name, value) in [("GID_MIN", self.gid_min), ("GID_MAX", self.gid_max)] {
                    if let Some(value) = value {
                        arguments.extend(["--key".to_owned(), format!("{name}={value}")]);
                    }
                }
                "groupadd"
            }
        };
        if let (Some(gid), true) = (self.gid, program != "groupdel") {
            arguments.extend(["--gid".to_owned(), gid.to_string()]);
            if self.non_unique {
                arguments.push("--non-unique".to_owned());
            }
        }
        change(cx, program, self.local, &self.name, &arguments)?;
        Ok(self.outcome(true))
    }
}

impl GroupArgs {
    /// Refuses what libuser can't do, in the words of Ansible's module.
    fn check_arguments(&self) -> Result<(), ModuleFailure> {
        let message = if !self.local {
            return Ok(());
        } else if self.force {
            "force is not a valid option for local, force=True and local=True are mutually exclusive"
        } else if self.gid_min.is_some() {
            "'gid_min' can not be used with 'local'"
        } else if self.gid_max.is_some() {
            "'gid_max' can not be used with 'local'"
        } else {
            return Ok(());
        };
        Err(ModuleFailure::new(message))
    }

    fn outcome(&self, changed: bool) -> ModuleOutcome {
        let outcome = ModuleOutcome::changed(changed)
            .with("name", self.name.clone())
            .with("state", self.state.clone());
        match users::group_by_name(&self.name) {
            Some(group) => outcome.with("gid", group.gid).with("system", self.system),
            None => outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::modules::test::check;
    use serde_json::json;

    #[test]
    fn what_would_change_is_told_without_changing_it() {
        assert!(!check("group", json!({"name": "root"})).changed);
        assert!(!check("group", json!({"name": "root", "gid": 0})).changed);
        assert!(check("group", json!({"name": "root", "gid": 4242})).changed);
        assert!(check("group", json!({"name": "kopsrun-no-such"})).changed);
        assert!(
            !check(
                "group",
                json!({"name": "kopsrun-no-such", "state": "absent"})
            )
            .changed
        );
        assert!(check("group", json!({"name": "root", "state": "absent"})).changed);
    }
}
