//! The key that a user has for ssh: made by ssh-keygen when it isn't there.

use super::UserArgs;
use crate::files::random_hex;
use crate::{ModuleContext, ModuleFailure, ModuleOutcome, users};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};

impl UserArgs {
    fn key_file(&self, user: &users::PasswdEntry) -> PathBuf {
        let name = match &self.ssh_key_file {
            Some(file) => file.clone(),
            None => format!(".ssh/id_{}", self.ssh_key_type),
        };
        Path::new(&user.home).join(name)
    }

    /// Makes the key. Whether it had to be made.
    pub(super) fn make_key(
        &self,
        cx: &ModuleContext,
        user: &users::PasswdEntry,
    ) -> Result<bool, ModuleFailure> {
        let is_absolute = self
            .ssh_key_file
            .as_ref()
            .is_some_and(|file| file.starts_with('/'));
        if !is_absolute && !Path::new(&user.home).exists() && !cx.check() {
            return Err(ModuleFailure::new(format!(
                "User {} home directory does not exist: it is needed for an SSH key",
                self.name
            )));
        }
        let file = self.key_file(user);
        let public = public(&file);
        for (half, path) in [("private", &file), ("public", &public)] {
            if path.symlink_metadata().is_err() {
                continue;
            }
            let what = format!("existing ssh key {half} file \"{}\"", path.display());
            if !self.force {
                cx.warn(format!(
                    "Found {what}, no force, so skipping ssh-keygen generation"
                ));
                return Ok(false);
            }
            cx.warn(format!("Overwriting {what}"));
        }
        if cx.check() {
            return Ok(true);
        }
        let dir = crate::files::parent(&file);
        if !dir.exists() {
            DirBuilder::new()
                .mode(0o700)
                .create(dir)
                .and_then(|()| lchown(dir, Some(user.uid), Some(user.gid)))
                .map_err(|error| ModuleFailure::io("cannot create the directory", dir, &error))?;
        }
        // ssh-keygen would write to wherever the user's links lead, and keep the mode of a readable file.
        let exists = |file: &&PathBuf| file.symlink_metadata().is_ok();
        for file in [&file, &public].into_iter().filter(exists) {
            fs::remove_file(file)
                .map_err(|error| ModuleFailure::io("cannot remove", file, &error))?;
        }
        self.generate(cx, &file)?;
        for made in [file, public] {
            lchown(&made, Some(user.uid), Some(user.gid))
                .map_err(|error| ModuleFailure::io("cannot change the owner of", &made, &error))?;
        }
        Ok(true)
    }

    fn generate(&self, cx: &ModuleContext, file: &Path) -> Result<(), ModuleFailure> {
        let comment = match &self.ssh_key_comment {
            Some(comment) => comment.clone(),
            None => format!(
                "ansible-generated on {}",
                rustix::system::uname().nodename().to_string_lossy()
            ),
        };
        let mut process = cx.process("ssh-keygen").system().args([
            "-q",
            "-t",
            &self.ssh_key_type,
            "-C",
            &comment,
        ]);
        if let Some(bits) = self.ssh_key_bits.filter(|bits| *bits > 0) {
            process = process.args(["-b", &bits.to_string()]);
        }
        let asked = match &self.ssh_key_passphrase {
            None => process.args(["-N", ""]).arg("-f").arg(file).run()?,
            Some(passphrase) => {
                // ssh-keygen asks a program for the passphrase, so that it is in no list of processes.
                let ask = AskPassScript::new(passphrase)?;
                process
                    .env("SSH_ASKPASS", &ask.0)
                    .env("SSH_ASKPASS_REQUIRE", "force")
                    .env("DISPLAY", "none")
                    .arg("-f")
                    .arg(file)
                    .run()?
            }
        };
        asked.check("cannot generate the SSH key")?;
        Ok(())
    }

    /// What is told of a key.
    pub(super) fn describe_key(
        &self,
        cx: &ModuleContext,
        outcome: ModuleOutcome,
        user: &users::PasswdEntry,
    ) -> ModuleOutcome {
        let file = self.key_file(user);
        let text = fs::read_to_string(public(&file)).ok();
        let keygen = cx.process("ssh-keygen").args(["-l", "-f"]).arg(&file);
        // Ansible returns the complaint in the place of a fingerprint.
        let fingerprint = match file.exists().then(|| keygen.system().run()) {
            Some(Ok(output)) if output.ok() => output.stdout_text(),
            Some(Ok(output)) => output.stderr_text(),
            _ => String::new(),
        };
        outcome
            .with("ssh_key_file", file.to_string_lossy())
            .with("ssh_public_key", text.as_deref().map(str::trim))
            .with("ssh_fingerprint", fingerprint.trim())
    }
}

fn public(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".pub");
    PathBuf::from(name)
}

/// A program, only for this user, that prints the passphrase; gone with the value.
struct AskPassScript(PathBuf);

impl AskPassScript {
    fn new(passphrase: &str) -> Result<Self, ModuleFailure> {
        let path = std::env::temp_dir().join(format!(".kopsrun-ask-{}", random_hex()));
        let quoted = passphrase.replace('\'', "'\\''");
        let failed = |error: &std::io::Error| ModuleFailure::io("cannot write", &path, error);
        let mut file = fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o700)
            .open(&path)
            .map_err(|error| failed(&error))?;
        let ask = Self(path.clone());
        std::io::Write::write_all(
            &mut file,
            format!("#!/bin/sh\nprintf '%s\\n' '{quoted}'\n").as_bytes(),
        )
        .map_err(|error| failed(&error))?;
        Ok(ask)
    }
}

impl Drop for AskPassScript {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.0));
    }
}
