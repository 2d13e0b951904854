//! `authorized_key`: who may log in as a user with which key.

mod line;

use crate::files::{self, FileAttributes, parent};
use crate::modules::ownership::describe;
use crate::modules::replace_file;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
    users,
};
use line::{AuthorizedKeysLine, PublicKey};
use serde::Deserialize;
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

#[derive(Deserialize)]
pub struct AuthorizedKey {
    user: String,
    key: String,
    path: Option<String>,
    manage_dir: bool,
    state: String,
    key_options: Option<String>,
    exclusive: bool,
    comment: Option<String>,
    validate_certs: bool,
    follow: bool,
}

impl Module for AuthorizedKey {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "authorized_key",
        "Adds and removes a user's authorized SSH keys.",
        &[
            ArgSpec::new("user", ArgKind::Str, "The user whose authorized_keys file is changed.").required(),
            ArgSpec::new(
                "key",
                ArgKind::Str,
                "Public keys, one per line, or an http(s) URL from which the host's curl downloads them.",
            )
            .required(),
            ArgSpec::new(
                "path",
                ArgKind::Path,
                "File to use instead of .ssh/authorized_keys in the user's home directory.",
            ),
            ArgSpec::new(
                "manage_dir",
                ArgKind::Bool,
                "Create the file's directory, owned by the user and with mode 0700.",
            )
            .default("yes"),
            ArgSpec::new("state", ArgKind::Str, "Whether the keys should be in the file.")
                .choices(&["absent", "present"])
                .default("present"),
            ArgSpec::new(
                "key_options",
                ArgKind::Str,
                "Options to put before the keys. They replace the keys' own options.",
            ),
            ArgSpec::new("exclusive", ArgKind::Bool, "Remove all other keys.").default("no"),
            ArgSpec::new("comment", ArgKind::Str, "Comment for the keys. It replaces their own comment."),
            ArgSpec::new(
                "validate_certs",
                ArgKind::Bool,
                "Verify the TLS certificate of the server that provides the keys.",
            )
            .default("yes"),
            ArgSpec::new("follow", ArgKind::Bool, "If the file is a symbolic link, write to its target.")
                .default("no"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("keyfile", "Path of the file."),
        ReturnSpec::new("state", "The value of the argument. With path: the file type, returned with mode, owner, group and size."),
        ReturnSpec::new("user, key, key_options, path, exclusive, comment, manage_dir, follow, validate_certs", "The values of these arguments."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let new = self.requested_keys(cx)?;
        let user = users::user_by_name(&self.user);
        let path = match (&self.path, &user) {
            (Some(path), _) => cx.expand(path),
            (None, Some(user)) => Path::new(&user.home).join(".ssh/authorized_keys"),
            (None, None) if cx.check() => {
                return Ok(self.outcome(
                    ModuleOutcome::changed(self.state == "present")
                        .msg("Either user must exist or you must provide full path to key file in check mode"),
                    None,
                ));
            }
            (None, None) => {
                return Err(ModuleFailure::new(format!(
                    "Failed to lookup user {}: there is no such user on this host (create it first with the user module)",
                    self.user
                )).words(format!("Failed to lookup user {0}: \"getpwnam(): name not found: '{0}'\"", self.user)));
            }
        };
        let real = if self.follow {
            files::resolve(&path)
                .map_err(|error| ModuleFailure::io("cannot follow the link", &path, &error))?
        } else {
            path.clone()
        };
        let before = replace_file::read(&real)?.unwrap_or_default();
        let before = String::from_utf8(before)
            .map_err(|_| ModuleFailure::new(format!("{} is not UTF-8", real.display())))?;
        let old = line::read(&before);
        let lines = self.edit_lines(old.clone(), &new);
        let changed = lines != old;
        let mut outcome = ModuleOutcome::changed(changed);
        if changed {
            let after = line::format_lines(&lines);
            if cx.diff() {
                outcome = outcome.diff(&real.to_string_lossy(), &before, &after);
            }
            if !cx.check() {
                self.write(&real, after.as_bytes(), user.as_ref())?;
            }
        }
        Ok(self.outcome(outcome, Some(&path)))
    }
}

impl AuthorizedKey {
    /// The keys of the task, with the options and the comment that it gives them.
    fn requested_keys(&self, cx: &ModuleContext) -> Result<Vec<PublicKey>, ModuleFailure> {
        let text = if self.key.starts_with("http://") || self.key.starts_with("https://") {
            download(cx, &self.key, self.validate_certs)?
        } else {
            self.key.clone()
        };
        text.lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(|line| {
                let mut key = PublicKey::parse(line)
                    .ok_or_else(|| ModuleFailure::new(format!("invalid key specified: {line}")))?;
                if let Some(options) = &self.key_options {
                    key.options = line::options(options);
                }
                if let Some(comment) = &self.comment {
                    key.comment.clone_from(comment);
                }
                Ok(key)
            })
            .collect()
    }

    /// The lines of the file as they shall be. A key that changes goes to the end, as in Ansible.
    fn edit_lines(
        &self,
        mut lines: Vec<AuthorizedKeysLine>,
        new: &[PublicKey],
    ) -> Vec<AuthorizedKeysLine> {
        for key in new {
            let at = lines.iter().position(|line| line.has_key(key));
            if self.state == "absent" {
                lines.retain(|line| !line.has_key(key));
                continue;
            }
            match at {
                Some(at) if lines[at].equals_entry(key) => {}
                Some(at) => {
                    lines.remove(at);
                    lines.push(AuthorizedKeysLine::Key(key.clone()));
                }
                None => lines.push(AuthorizedKeysLine::Key(key.clone())),
            }
        }
        if self.exclusive && self.state == "present" {
            lines.retain(|line| new.iter().any(|key| line.has_key(key)));
        }
        lines
    }

    fn write(
        &self,
        path: &Path,
        content: &[u8],
        user: Option<&users::PasswdEntry>,
    ) -> Result<(), ModuleFailure> {
        let dir = parent(path);
        if self.manage_dir {
            self.own_dir(dir, user)?;
        }
        let attributes = FileAttributes {
            mode: Some(0o600),
            owner: user.map(|user| user.uid),
            group: user.map(|user| user.gid),
        };
        let failed = |error: &std::io::Error| {
            replace_file::write_failure(path, content.len() as u64, path.exists(), error)
        };
        let mut file =
            files::AtomicFile::replace(path, attributes).map_err(|error| failed(&error))?;
        std::io::Write::write_all(&mut file, content).map_err(|error| failed(&error))?;
        file.commit_or_overwrite().map_err(|error| failed(&error))
    }

    /// sshd reads the file only where nobody else can write its directory.
    fn own_dir(&self, dir: &Path, user: Option<&users::PasswdEntry>) -> Result<(), ModuleFailure> {
        let failed = |error: &std::io::Error| {
            ModuleFailure::io("cannot prepare the directory", dir, error).os_words(|cause| {
                format!(
                    "Failed to create directory {} : {}",
                    dir.display(),
                    cause.at_text(dir)
                )
            })
        };
        if !dir.is_dir() {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(dir)
                .map_err(|error| failed(&error))?;
        }
        if let Some(user) = user {
            chown(dir, Some(user.uid), Some(user.gid)).map_err(|error| failed(&error))?;
        }
        fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(|error| failed(&error))
    }

    fn outcome(&self, outcome: ModuleOutcome, keyfile: Option<&PathBuf>) -> ModuleOutcome {
        let outcome = outcome
            .with("user", self.user.as_str())
            .with("key", self.key.as_str())
            .with("key_options", self.key_options.clone())
            .with("path", self.path.clone())
            .with("manage_dir", self.manage_dir)
            .with("state", self.state.as_str())
            .with("exclusive", self.exclusive)
            .with("comment", self.comment.clone())
            .with("validate_certs", self.validate_certs)
            .with("follow", self.follow);
        let Some(keyfile) = keyfile else {
            return outcome;
        };
        let mut outcome = outcome.with("keyfile", keyfile.to_string_lossy());
        if self.path.is_some() {
            outcome.data.extend(describe(keyfile));
        }
        outcome
    }
}

/// What an address answers, by the host's curl. The address goes by standard input, like those of `get_url`.
fn download(cx: &ModuleContext, url: &str, validate: bool) -> Result<String, ModuleFailure> {
    let quoted = url.replace('\\', "\\\\").replace('"', "\\\"");
    let mut process = cx
        .process("curl")
        .args(["--fail", "--silent", "--show-error", "--location"])
        .args([
            "--proto",
            "=http,https",
            "--max-time",
            "30",
            "--config",
            "-",
        ])
        .stdin(format!("url = \"{quoted}\"\n").into_bytes());
    if !validate {
        process = process.arg("--insecure");
    }
    let output = process
        .system()
        .run()?
        .check(&format!("Error getting key from: {url}"))?;
    Ok(output.stdout_text())
}

#[cfg(test)]
mod tests {
    use crate::modules::test::{check, mode, run};
    use serde_json::json;

    const ONE: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOne one@host";
    const TWO: &str = "from=\"10.0.0.1,10.0.0.2\",no-pty ssh-rsa AAAAB3NzaC1yc2EAAAA two words";

    #[test]
    fn keys_come_once_and_go() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("ssh/authorized_keys");
        let user = crate::users::user_by_id(rustix::process::geteuid().as_raw()).expect("a user");
        let args = |key: &str, state: &str| json!({"user": user.name, "path": file, "key": key, "state": state});
        assert!(check("authorized_key", args(ONE, "present")).changed && !file.exists());
        assert!(run("authorized_key", args(ONE, "present")).changed);
        assert_eq!((mode(&file), mode(dir.path().join("ssh"))), (0o600, 0o700));
        assert!(!run("authorized_key", args(ONE, "present")).changed);
        assert!(run("authorized_key", args(TWO, "present")).changed);
        let both = std::fs::read_to_string(&file).expect("there");
        assert_eq!(both, format!("{ONE}\n{TWO}\n"));
        assert!(!run("authorized_key", args(&both, "present")).changed);
        assert!(run("authorized_key", args(ONE, "absent")).changed);
        assert!(!run("authorized_key", args(ONE, "absent")).changed);
        assert_eq!(
            std::fs::read_to_string(&file).expect("there"),
            format!("{TWO}\n")
        );
        assert!(run("authorized_key", args("ssh-rsa", "present")).failed);
        assert!(run("authorized_key", args("no key", "present")).failed);
    }
}
