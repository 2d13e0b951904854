//! The files that one call of ssh needs until it has logged in.

use kopsrun_safe_types::secret::Secret;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;

/// How ssh begins its question for a passphrase. The path of the key follows.
pub(super) const PASSPHRASE_QUESTION: &str = "Enter passphrase for key '";

/// The one question of ssh that is answered. One about a host key never is.
#[derive(Clone)]
pub(super) enum AskPassAnswer {
    Password(Secret<String>),
    /// `None`: the question only goes to standard error, where it names a key that the host would accept.
    Passphrase(Option<Secret<String>>),
}

/// A private directory. Dropping it removes it.
pub(crate) struct LoginFiles {
    folder: PathBuf,
}

impl LoginFiles {
    pub(super) fn new() -> io::Result<Self> {
        let folder = PathBuf::from(format!("/tmp/kopsrun-ssh-{:016x}", rand::random::<u64>()));
        std::fs::DirBuilder::new().mode(0o700).create(&folder)?;
        Ok(Self { folder })
    }

    pub(super) fn known_hosts(&self) -> PathBuf {
        self.folder.join("known_hosts")
    }

    /// Returns a script for SSH_ASKPASS. It reads the secret from a pipe, so that no argv, environment or file keeps it.
    pub(super) fn write_ask_pass(&self, answer: &AskPassAnswer) -> io::Result<PathBuf> {
        let (pattern, secret) = match answer {
            AskPassAnswer::Password(password) => {
                ("*assword*|*assphrase*".to_owned(), Some(password))
            }
            AskPassAnswer::Passphrase(passphrase) => {
                (format!("\"{PASSPHRASE_QUESTION}\"*"), passphrase.as_ref())
            }
        };
        let action = match secret {
            Some(secret) => {
                self.offer_secret(secret.clone())?;
                // A second reader of the pipe would wait for ever.
                r#"mkdir "${0%/*}/asked" 2>/dev/null && exec cat "${0%/*}/pipe""#
            }
            None => r#"printf '%s\n' "$1" >&2"#,
        };

        let path = self.folder.join("ask");
        let mut script = std::fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o700)
            .open(&path)?;
        let text = format!("#!/bin/sh\ncase \"$1\" in {pattern}) {action};; esac\nexit 1\n");
        script.write_all(text.as_bytes())?;
        Ok(path)
    }

    fn offer_secret(&self, secret: Secret<String>) -> io::Result<()> {
        let pipe = self.folder.join("pipe");
        host::platform::create_fifo(&pipe)?;
        // Opening waits for the script, and ends when the folder's owner gives up by opening it too.
        std::thread::spawn(move || {
            if let Ok(mut pipe) = std::fs::OpenOptions::new().write(true).open(&pipe) {
                drop(
                    pipe.write_all(secret.expose().as_bytes())
                        .and_then(|()| pipe.write_all(b"\n")),
                );
            }
        });
        Ok(())
    }
}

impl Drop for LoginFiles {
    fn drop(&mut self) {
        // Ends a thread that still waits for a reader.
        let open = rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::NONBLOCK;
        drop(rustix::fs::open(self.folder.join("pipe"), open, 0.into()));
        drop(std::fs::remove_dir_all(&self.folder));
    }
}
