//! `known_hosts`: keys of hosts that a user's ssh trusts.

mod line;

use crate::files::{self, FileAttributes, parent};
use crate::modules::ownership::describe;
use crate::modules::replace_file;
use crate::os_error::OsError;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use line::KnownHostsEntry;
use serde::Deserialize;
use std::path::Path;

#[derive(Deserialize)]
pub struct KnownHostsModule {
    name: String,
    key: Option<String>,
    path: String,
    hash_host: bool,
    state: String,
}

impl Module for KnownHostsModule {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "known_hosts",
        "Adds and removes host keys in a known_hosts file.",
        &[
            ArgSpec::new(
                "name",
                ArgKind::Str,
                "The host. Use [host]:port for a port other than 22.",
            )
            .aliases(&["host"])
            .required(),
            ArgSpec::new(
                "key",
                ArgKind::Str,
                "The line: host, type and key. With state absent and no key, all lines of the host are removed.",
            ),
            ArgSpec::new("path", ArgKind::Path, "Path of the known_hosts file.").default("~/.ssh/known_hosts"),
            ArgSpec::new("hash_host", ArgKind::Bool, "Write a hash instead of the host's name.")
                .default("no"),
            ArgSpec::new("state", ArgKind::Str, "Whether the key should be in the file.")
                .choices(&["absent", "present"])
                .default("present"),
        ],
    )
    .rules(&[ArgRule::If("state", "present", &["key"])])
    .with_return_values(&[
        ReturnSpec::new("name", "The value of the argument. key, path and hash_host are returned too."),
        ReturnSpec::new("state", "The file type, returned with mode, owner, group and size."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let path = cx.expand(&self.path);
        let name = self.name.to_lowercase();
        if name.contains(',') {
            return Err(ModuleFailure::new(
                "Comma separated list of names is not supported. Please pass a single name to lookup in the known_hosts file.",
            ));
        }
        let before = replace_file::read(&path)?.unwrap_or_default();
        let before = String::from_utf8(before)
            .map_err(|_| ModuleFailure::new(format!("{} is not UTF-8", path.display())))?;
        let new = self
            .key
            .as_deref()
            .map(|key| requested_entry(&name, key))
            .transpose()?;
        let after = match (&new, self.state.as_str()) {
            (Some(new), "present") => self.add_key(&before, &name, new),
            (new, _) => remove_key(&before, &name, new.as_ref()),
        };
        let changed = after.as_ref().is_some_and(|after| *after != before);
        let mut outcome = ModuleOutcome::changed(changed)
            .with("name", self.name)
            .with("key", self.key)
            .with("path", path.to_string_lossy())
            .with("hash_host", self.hash_host)
            .with("state", self.state);
        // As in Ansible, whether or not a diff is asked for.
        let there = path.exists();
        let from = if there {
            path.to_string_lossy()
        } else {
            "/dev/null".into()
        };
        let after = after.unwrap_or_else(|| before.clone());
        outcome = outcome.with(
            "diff",
            serde_json::json!({
                "before_header": from, "after_header": path.to_string_lossy(),
                "before": before, "after": after,
            }),
        );
        if changed && !cx.check() {
            write(&path, &after)?;
        }
        outcome.data.extend(describe(&path));
        Ok(outcome)
    }
}

/// The line of the task, which has to be about the host that the task names.
fn requested_entry(name: &str, key: &str) -> Result<KnownHostsEntry, ModuleFailure> {
    let key = key.trim();
    if key.contains('\n') {
        return Err(ModuleFailure::new(
            "key must be one line; use a loop or separate tasks for several keys",
        ));
    }
    let line = KnownHostsEntry::parse(key).ok_or_else(|| {
        ModuleFailure::new(format!(
            "invalid host key format: expected HOST TYPE KEY, got {key:?}"
        ))
    })?;
    if !line.is_about(name) {
        return Err(ModuleFailure::new(format!(
            "the key is for {}, not for {name}: name and the host in key must be the same",
            line.hosts()
        ))
        .words("Host parameter does not match hashed host field in supplied key"));
    }
    Ok(line)
}

impl KnownHostsModule {
    /// The file with the key; `None` when it has it already. A line of the host with another key of the same type goes.
    fn add_key(&self, before: &str, name: &str, new: &KnownHostsEntry) -> Option<String> {
        let fits = |known: &KnownHostsEntry| known.is_about(name) && known.same_kind(new);
        let found = before
            .lines()
            .filter_map(KnownHostsEntry::parse)
            .find(|line| fits(line));
        if let Some(found) = &found
            && found.same_key(new)
            && found.is_hashed() == self.hash_host
            && (self.hash_host || found.hosts() == new.hosts())
        {
            return None;
        }
        let mut after = String::with_capacity(before.len() + 512);
        let mut replaced = false;
        for line in before.split_inclusive('\n') {
            if !replaced && KnownHostsEntry::parse(line).is_some_and(|line| fits(&line)) {
                replaced = true;
                continue;
            }
            after.push_str(line);
        }
        if !after.is_empty() && !after.ends_with('\n') {
            after.push('\n');
        }
        after.push_str(&if self.hash_host {
            new.hashed_line(name)
        } else {
            new.text().to_owned()
        });
        after.push('\n');
        Some(after)
    }
}

/// The file without the key of the host of this type (whichever it is, as in Ansible), or without all of its keys;
/// `None` when there is none.
fn remove_key(before: &str, name: &str, key: Option<&KnownHostsEntry>) -> Option<String> {
    let goes = |line: &str| {
        KnownHostsEntry::parse(line)
            .is_some_and(|line| line.is_about(name) && key.is_none_or(|key| line.same_kind(key)))
    };
    before.lines().any(goes).then(|| {
        before
            .split_inclusive('\n')
            .filter(|line| !goes(line))
            .collect()
    })
}

fn write(path: &Path, content: &str) -> Result<(), ModuleFailure> {
    let words = |cause: OsError| {
        format!(
            "Failed to write to file {}: {}",
            path.display(),
            cause.at_text(path)
        )
    };
    if !parent(path).is_dir() {
        return Err(ModuleFailure::new(format!(
            "{} does not exist: create the directory first",
            parent(path).display()
        ))
        .words(words(OsError::NOT_FOUND)));
    }
    files::write(path, content.as_bytes(), FileAttributes::default()).map_err(|error| {
        replace_file::write_failure(path, content.len() as u64, path.exists(), &error)
            .os_words(words)
    })
}

#[cfg(test)]
mod tests {
    use crate::modules::test::{check, run};
    use serde_json::json;

    const KEY: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIOne";

    #[test]
    fn keys_come_change_and_go() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("known");
        let args = |name: &str, key: &str, state: &str, hash: bool| json!({"name": name, "path": file, "key": key, "state": state, "hash_host": hash});
        let one = format!("[n1]:2222 ssh-ed25519 {KEY}");
        let add = args("[n1]:2222", &one, "present", false);
        assert!(check("known_hosts", add.clone()).changed && !file.exists());
        assert!(run("known_hosts", add.clone()).changed);
        assert!(!run("known_hosts", add).changed);
        // Hashed it is the same key, in another line.
        assert!(run("known_hosts", args("[n1]:2222", &one, "present", true)).changed);
        assert!(!run("known_hosts", args("[n1]:2222", &one, "present", true)).changed);
        let text = std::fs::read_to_string(&file).expect("there");
        assert!(
            text.starts_with("|1|") && text.lines().count() == 1,
            "{text}"
        );
        let other = "n2,10.0.0.2 ssh-rsa AAAAB3";
        assert!(run("known_hosts", args("n2", other, "present", false)).changed);
        assert!(
            run(
                "known_hosts",
                json!({"name": "[n1]:2222", "path": file, "state": "absent"})
            )
            .changed
        );
        assert!(
            !run(
                "known_hosts",
                json!({"name": "[n1]:2222", "path": file, "state": "absent"})
            )
            .changed
        );
        assert!(
            run(
                "known_hosts",
                args("10.0.0.2", "10.0.0.2 ssh-rsa AAAAB4", "present", false)
            )
            .changed
        );
        assert_eq!(
            std::fs::read_to_string(&file).expect("there"),
            "10.0.0.2 ssh-rsa AAAAB4\n"
        );
        assert!(run("known_hosts", args("n3", other, "present", false)).failed);
        assert!(run("known_hosts", json!({"name": "n3", "path": file})).failed);
    }
}
