//! `user`: users of the host.

mod aging;
mod home;
mod libuser;
mod password;
mod ssh_key;

use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
    users,
};
use aging::ShadowEntry;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::Path;

#[derive(Deserialize)]
pub struct UserArgs {
    name: String,
    state: String,
    uid: Option<u32>,
    non_unique: bool,
    group: Option<String>,
    groups: Option<Vec<String>>,
    append: bool,
    comment: Option<String>,
    home: Option<String>,
    create_home: bool,
    move_home: bool,
    shell: Option<String>,
    skeleton: Option<String>,
    system: bool,
    password: Option<String>,
    update_password: String,
    password_lock: Option<bool>,
    remove: bool,
    force: bool,
    local: bool,
    seuser: Option<String>,
    umask: Option<String>,
    uid_min: Option<u32>,
    uid_max: Option<u32>,
    expires: Option<f64>,
    password_expire_max: Option<i64>,
    password_expire_min: Option<i64>,
    password_expire_warn: Option<i64>,
    password_expire_account_disable: Option<i64>,
    generate_ssh_key: bool,
    ssh_key_bits: Option<u32>,
    ssh_key_type: String,
    ssh_key_file: Option<String>,
    ssh_key_comment: Option<String>,
    ssh_key_passphrase: Option<String>,
}

impl Module for UserArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "user",
        "Adds, changes and removes users.",
        &[
            ArgSpec::new("name", ArgKind::Str, "Name of the user.")
                .aliases(&["user"])
                .required(),
            ArgSpec::new("state", ArgKind::Str, "Whether the user should exist.")
                .choices(&["present", "absent"])
                .default("present"),
            ArgSpec::new("uid", ArgKind::Int, "The UID."),
            ArgSpec::new(
                "non_unique",
                ArgKind::Bool,
                "Allow a UID that another user already has.",
            )
            .default("no"),
            ArgSpec::new("group", ArgKind::Str, "The primary group. It must exist."),
            ArgSpec::new(
                "groups",
                ArgKind::List,
                "Supplementary groups. An empty list means none.",
            ),
            ArgSpec::new("append", ArgKind::Bool, "Keep groups that aren't listed.").default("no"),
            ArgSpec::new("comment", ArgKind::Str, "The full name."),
            ArgSpec::new("home", ArgKind::Path, "The home directory."),
            ArgSpec::new(
                "create_home",
                ArgKind::Bool,
                "Create the home directory if it is missing.",
            )
            .aliases(&["createhome"])
            .default("yes"),
            ArgSpec::new(
                "move_home",
                ArgKind::Bool,
                "Move the home directory when it changes.",
            )
            .default("no"),
            ArgSpec::new("shell", ArgKind::Path, "The login shell."),
            ArgSpec::new(
                "skeleton",
                ArgKind::Path,
                "Skeleton directory for a new home directory.",
            ),
            ArgSpec::new(
                "system",
                ArgKind::Bool,
                "Create a new user as a system user.",
            )
            .default("no"),
            ArgSpec::new("password", ArgKind::Str, "The hash of the password."),
            ArgSpec::new("update_password", ArgKind::Str, "When to set the password.")
                .choices(&["always", "on_create"])
                .default("always"),
            ArgSpec::new("password_lock", ArgKind::Bool, "Lock the password, which disables password login."),
            ArgSpec::new(
                "remove",
                ArgKind::Bool,
                "With state absent: also remove the home directory and mail spool.",
            )
            .default("no"),
            ArgSpec::new(
                "force",
                ArgKind::Bool,
                "With state absent: remove the user even if logged in. With generate_ssh_key: overwrite an existing key.",
            )
            .default("no"),
            ArgSpec::new("local", ArgKind::Bool, "Change only local files, with luseradd and the other libuser tools.").default("no"),
            ArgSpec::new("seuser", ArgKind::Str, "SELinux user for the login."),
            ArgSpec::new("umask", ArgKind::Str, "umask for the new home directory."),
            ArgSpec::new("uid_min", ArgKind::Int, "Lowest UID for a new user."),
            ArgSpec::new("uid_max", ArgKind::Int, "Highest UID for a new user."),
            ArgSpec::new("expires", ArgKind::Float, "When the account expires, in seconds since 1970. A negative value means never."),
            ArgSpec::new("password_expire_max", ArgKind::Int, "Maximum password age in days."),
            ArgSpec::new("password_expire_min", ArgKind::Int, "Minimum days between password changes."),
            ArgSpec::new("password_expire_warn", ArgKind::Int, "Days of warning before the password expires."),
            ArgSpec::new(
                "password_expire_account_disable",
                ArgKind::Int,
                "Days after the password expires until the account is disabled.",
            ),
            ArgSpec::new("generate_ssh_key", ArgKind::Bool, "Generate an SSH key, unless one exists.").default("no"),
            ArgSpec::new("ssh_key_bits", ArgKind::Int, "Key length in bits."),
            ArgSpec::new("ssh_key_type", ArgKind::Str, "Type of the key.").default("rsa"),
            ArgSpec::new("ssh_key_file", ArgKind::Path, "Path of the key file. A relative path is below the home directory."),
            ArgSpec::new("ssh_key_comment", ArgKind::Str, "Comment of the key. Default: ansible-generated on HOST."),
            ArgSpec::new("ssh_key_passphrase", ArgKind::Str, "Passphrase of the key."),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("name, state", "The values of these arguments."),
        ReturnSpec::new("uid, group, comment, home, shell", "Returned if the user exists. uid and group are numbers."),
        ReturnSpec::new("groups, append, move_home, force, remove", "The values of these arguments, where they apply."),
        ReturnSpec::new("create_home, system", "The values of these arguments, for a new user."),
        ReturnSpec::new("password", "NOT_LOGGING_PASSWORD, if one was given."),
        ReturnSpec::new("ssh_key_file, ssh_fingerprint, ssh_public_key", "The key, with generate_ssh_key."),
    ]);

    fn run(mut self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let paths = [&mut self.home, &mut self.shell, &mut self.ssh_key_file];
        for path in paths.into_iter().flatten() {
            *path = cx.expand(path).to_string_lossy().into_owned();
        }
        self.check_arguments(cx)?;
        let old = self.find_user();
        let mut changed = match (&old, self.state.as_str()) {
            (None, "absent") => false,
            (Some(_), "absent") => self.delete(cx)?,
            (None, _) => self.add(cx)?,
            (Some(old), _) => self.modify(cx, old)?,
        };
        let now = self.find_user();
        if let Some(user) = now.as_ref().filter(|_| self.state == "present") {
            changed |= self.create_home && self.make_home(cx, user)?;
            changed |= self.generate_ssh_key && self.make_key(cx, user)?;
        }
        Ok(self.outcome(cx, changed, old.is_some(), now.as_ref()))
    }
}

impl UserArgs {
    /// With `local`, a user of a directory service doesn't count.
    fn find_user(&self) -> Option<users::PasswdEntry> {
        if self.local {
            users::local_user(&self.name)
        } else {
            users::user_by_name(&self.name)
        }
    }

    /// Refuses and warns in the words of Ansible's module.
    fn check_arguments(&self, cx: &ModuleContext) -> Result<(), ModuleFailure> {
        for (name, is_given) in [
            ("umask", self.umask.is_some()),
            ("uid_min", self.uid_min.is_some()),
            ("uid_max", self.uid_max.is_some()),
        ] {
            if is_given && self.local {
                let message = format!("'{name}' can not be used with 'local'");
                return Err(ModuleFailure::new(message));
            }
        }
        if self.append && self.groups.is_none() {
            cx.warn(
                "'append' is set, but no 'groups' are specified. Use 'groups' for appending new groups.\
                 This will change to an error in Ansible 2.14.",
            );
        }
        if self.password.as_deref().is_some_and(password::is_plain) {
            cx.warn(
                "The input password appears not to have been hashed. \
                 The 'password' argument must be encrypted for this module to work properly.",
            );
        }
        Ok(())
    }

    fn add(&self, cx: &ModuleContext) -> Result<bool, ModuleFailure> {
        // Not every useradd makes the directories above a home. `make_home` does, afterwards.
        let has_parent = |home: &str| crate::files::parent(Path::new(home)).is_dir();
        let create_home = self.create_home && self.home.as_deref().is_none_or(has_parent);
        // In check mode an earlier task may be the one that makes the groups.
        let groups = if cx.check() {
            None
        } else {
            self.wanted_groups()?
        };
        let mut arguments = Vec::new();
        let mut option = |name: &str, value: &Option<String>| {
            if let Some(value) = value {
                arguments.extend([name.to_owned(), value.clone()]);
            }
        };
        option("--uid", &self.uid.map(|uid| uid.to_string()));
        option("--gid", &self.group);
        option("--groups", &groups.map(join_groups));
        option("--comment", &self.comment);
        option("--home-dir", &self.home);
        option("--shell", &self.shell);
        if create_home {
            option("--skel", &self.skeleton);
        }
        arguments.push(
            if create_home {
                "--create-home"
            } else {
                "--no-create-home"
            }
            .to_owned(),
        );
        if self.group.is_none() && users::group_by_name(&self.name).is_some() {
            // useradd refuses to make a group that is there already. As in Ansible, the user gets the host's default group.
            arguments.push("-N".to_owned());
        }
        if self.system {
            arguments.push("--system".to_owned());
        }
        for (name, value) in [
            ("UMASK", self.umask.clone()),
            ("UID_MIN", self.uid_min.map(|uid| uid.to_string())),
            ("UID_MAX", self.uid_max.map(|uid| uid.to_string())),
        ] {
            if let Some(value) = value {
                arguments.extend(["--key".to_owned(), format!("{name}={value}")]);
            }
        }
        if let Some(seuser) = &self.seuser {
            arguments.extend(["--selinux-user".to_owned(), seuser.clone()]);
        }
        arguments.extend(self.expiry(None)?);
        if self.uid.is_some() && self.non_unique {
            arguments.push("--non-unique".to_owned());
        }
        self.call(cx, "useradd", &arguments)?;
        if let Some(password) = &self.password {
            self.set_password(cx, password)?;
        }
        if !cx.check() {
            self.age(cx, &ShadowEntry::for_user(&self.name))?;
        }
        Ok(true)
    }

    fn modify(&self, cx: &ModuleContext, old: &users::PasswdEntry) -> Result<bool, ModuleFailure> {
        let mut arguments = Vec::new();
        let mut option = |name: &str, wanted: Option<String>, is: &str| {
            if let Some(wanted) = wanted.filter(|wanted| wanted != is) {
                arguments.extend([name.to_owned(), wanted]);
            }
        };
        option(
            "--uid",
            self.uid.map(|uid| uid.to_string()),
            &old.uid.to_string(),
        );
        option("--comment", self.comment.clone(), &old.gecos);
        option("--shell", self.shell.clone(), &old.shell);
        option("--home", self.home.clone(), &old.home);
        if let Some(group) = &self.group {
            let gid = users::gid_of(group)
                .ok_or_else(|| ModuleFailure::new(format!("Group {group} does not exist")))?;
            option("--gid", Some(gid.to_string()), &old.gid.to_string());
        }
        if arguments.iter().any(|argument| argument == "--home") && self.move_home {
            arguments.push("--move-home".to_owned());
        }
        if arguments.iter().any(|argument| argument == "--uid") && self.non_unique {
            arguments.push("--non-unique".to_owned());
        }
        arguments.extend(self.group_change()?);
        let shadow = ShadowEntry::for_user(&self.name);
        arguments.extend(self.expiry(Some(&shadow))?);
        if let Some(seuser) = self.seuser.as_ref().filter(|_| !arguments.is_empty()) {
            arguments.extend(["--selinux-user".to_owned(), seuser.clone()]);
        }
        let hash = shadow.hash.as_deref();
        let password = self.new_password(hash);
        // A new password brings its own lock.
        let lock = self.password_lock.filter(|_| password.is_none());
        match (lock, hash.map(|hash| hash.starts_with('!'))) {
            (Some(true), Some(false)) => arguments.push("--lock".to_owned()),
            (Some(false), Some(true)) => arguments.push("--unlock".to_owned()),
            _ => {}
        }
        let mut changed = !arguments.is_empty();
        if changed {
            self.call(cx, "usermod", &arguments)?;
        }
        if let Some(password) = password {
            self.set_password(cx, password)?;
            changed = true;
        }
        changed |= self.age(cx, &shadow)?;
        Ok(changed)
    }

    /// The names of the supplementary groups that are asked for. The primary group may be one of them.
    fn wanted_groups(&self) -> Result<Option<BTreeSet<String>>, ModuleFailure> {
        let Some(groups) = &self.groups else {
            return Ok(None);
        };
        let find = |group: &str| {
            users::group_by_name(group)
                .or_else(|| users::group_by_id(group.parse().ok()?))
                .map(|group| group.name)
                .ok_or_else(|| ModuleFailure::new(format!("Group {group} does not exist")))
        };
        let names = groups.iter().flat_map(|names| names.split(','));
        let names = names.map(str::trim).filter(|name| !name.is_empty());
        names.map(find).collect::<Result<_, _>>().map(Some)
    }

    /// Options for usermod when the other groups aren't those that are asked for.
    fn group_change(&self) -> Result<Vec<String>, ModuleFailure> {
        let Some(wanted) = self.wanted_groups()? else {
            return Ok(Vec::new());
        };
        let is: BTreeSet<String> = users::groups_with(&self.name)
            .into_iter()
            .map(|group| group.name)
            .collect();
        let same = if self.append {
            wanted.is_subset(&is)
        } else {
            wanted == is
        };
        if same {
            return Ok(Vec::new());
        }
        let mut options = vec!["--groups".to_owned(), join_groups(wanted)];
        if self.append {
            options.insert(0, "--append".to_owned());
        }
        Ok(options)
    }

    fn delete(&self, cx: &ModuleContext) -> Result<bool, ModuleFailure> {
        let mut arguments = Vec::new();
        if self.force && !self.local {
            arguments.push("--force".to_owned());
        }
        if self.remove {
            arguments.push("--remove".to_owned());
        }
        self.call(cx, "userdel", &arguments)?;
        Ok(true)
    }

    fn call(
        &self,
        cx: &ModuleContext,
        program: &str,
        arguments: &[String],
    ) -> Result<(), ModuleFailure> {
        change(cx, program, self.local, &self.name, arguments)
    }

    fn outcome(
        &self,
        cx: &ModuleContext,
        changed: bool,
        was_there: bool,
        now: Option<&users::PasswdEntry>,
    ) -> ModuleOutcome {
        let mut outcome = ModuleOutcome::changed(changed)
            .with("name", self.name.clone())
            .with("state", self.state.clone());
        if self.state == "absent" {
            if was_there {
                outcome = outcome
                    .with("force", self.force)
                    .with("remove", self.remove);
            }
            return outcome;
        }
        if was_there {
            outcome = outcome
                .with("append", self.append)
                .with("move_home", self.move_home);
        } else {
            outcome = outcome
                .with("create_home", self.create_home)
                .with("system", self.system);
        }
        if let Some(groups) = &self.groups {
            outcome = outcome.with("groups", groups.join(","));
        }
        if self.password.is_some() {
            outcome = outcome.with("password", "NOT_LOGGING_PASSWORD");
        }
        let Some(user) = now else {
            return outcome;
        };
        outcome = outcome
            .with("uid", user.uid)
            .with("group", user.gid)
            .with("comment", user.gecos.clone())
            .with("home", user.home.clone())
            .with("shell", user.shell.clone());
        if self.generate_ssh_key {
            outcome = self.describe_key(cx, outcome, user);
        }
        outcome
    }
}

fn join_groups(groups: BTreeSet<String>) -> String {
    groups.into_iter().collect::<Vec<_>>().join(",")
}

/// Runs a program that changes a user or a group, but for check mode.
pub(super) fn change(
    cx: &ModuleContext,
    program: &str,
    local: bool,
    name: &str,
    arguments: &[String],
) -> Result<(), ModuleFailure> {
    if cx.check() {
        Ok(())
    } else if local {
        libuser::change(cx, program, name, arguments)
    } else {
        run_program(cx, program, name, arguments)
    }
}

fn run_program(
    cx: &ModuleContext,
    program: &str,
    name: &str,
    arguments: &[String],
) -> Result<(), ModuleFailure> {
    cx.process(program)
        .args(arguments)
        .args(["--", name])
        .system()
        .run()?
        .check(&format!("{program} {name}"))
        .map_err(|failure| failure.stderr_words(refusal_words).with("name", name))?;
    Ok(())
}

/// Ansible quotes the program, except for a missing group, which it finds out by itself.
fn refusal_words(said: &str) -> String {
    let group = said.trim_end().strip_prefix("useradd: group '");
    match group.and_then(|rest| rest.strip_suffix("' does not exist")) {
        Some(group) => format!("Group {group} does not exist"),
        None => said.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use crate::modules::test::check;
    use serde_json::json;

    #[test]
    fn what_would_change_is_told_without_changing_it() {
        let root = |more: serde_json::Value| {
            let mut args = json!({"name": "root"});
            args.as_object_mut()
                .expect("a dictionary")
                .extend(more.as_object().expect("a dictionary").clone());
            check("user", args)
        };
        assert!(!root(json!({})).changed);
        assert!(!root(json!({"uid": 0, "group": "root", "home": "/root", "groups": []})).changed);
        assert!(root(json!({"shell": "/bin/no-such"})).changed);
        assert!(!root(json!({"groups": [], "append": true})).changed);
        assert!(root(json!({"groups": "daemon"})).changed);
        assert!(root(json!({"state": "absent"})).changed);
        assert!(root(json!({"group": "kopsrun-no-such"})).failed);
        assert!(check("user", json!({"name": "kopsrun-no-such"})).changed);
        assert!(
            !check(
                "user",
                json!({"name": "kopsrun-no-such", "state": "absent"})
            )
            .changed
        );
    }
}
